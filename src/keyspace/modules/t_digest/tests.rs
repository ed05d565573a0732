use super::*;
use crate::base::random::Random;
use crate::keyspace::Collection;
use crate::keyspace::modules::tests::check_life_cycle;

/// The largest distance between a quantile and the true quantile of its estimate.
fn worst_error(digest: &TDigest, sorted: &[f64]) -> f64 {
    let distribution = digest.distribution().unwrap();
    let error = |fraction: f64| {
        let estimate = distribution.quantile(fraction);
        assert!((distribution.fraction_below(estimate) - fraction).abs() < 0.001);
        (sorted.partition_point(|value| *value < estimate) as f64 / sorted.len() as f64 - fraction).abs()
    };
    (0..=200).map(|step| error(f64::from(step) / 200.0)).fold(0.0, f64::max)
}

#[test]
fn quantiles_are_close_for_any_order_and_size_of_the_writes() {
    let mut random = Random::new(1);
    let shuffled: Vec<f64> = (0..20_000).map(|_| -ln(1.0 - random.unit())).collect();
    let mut sorted = shuffled.clone();
    sorted.sort_by(f64::total_cmp);
    let reversed: Vec<f64> = sorted.iter().rev().copied().collect();
    for (values, batch_count) in [&shuffled, &sorted, &reversed].into_iter().flat_map(|all| [(all, 1), (all, 5000)]) {
        let (mut whole, mut halves) = (TDigest::new(100), [TDigest::new(100), TDigest::new(300)]);
        for (number, batch) in values.chunks(batch_count).enumerate() {
            whole.add(batch).unwrap();
            halves[number % 2].add(batch).unwrap();
        }
        let [mut merged, other] = halves;
        merged.add_digest(&other).unwrap();
        // Centroids cannot be split, so a merge of digests with other ranges is coarser.
        for (digest, error_max) in [(whole, 0.01), (merged, 0.05)] {
            let error = worst_error(&digest, &sorted);
            assert!(error < error_max && digest.centroids_count() < 100, "{error} in batches of {batch_count}");
            assert_eq!(digest.range(), Some((sorted[0], sorted[19_999])));
            check_life_cycle(digest.into_object());
        }
    }
}

#[test]
fn a_few_observations_have_their_exact_ranks() {
    let mut digest = TDigest::new(1000);
    (0..49).for_each(|number| digest.add(&[f64::from(number * 5 % 49)]).unwrap());
    let distribution = digest.distribution().unwrap();
    for rank in 0..49 {
        let value = rank as f64;
        assert_eq!([distribution.by_rank(rank), distribution.by_reverse_rank(48 - rank)], [value; 2]);
        assert_eq!([distribution.rank(value), 48 - distribution.reverse_rank(value)], [rank as i64; 2]);
    }
}

#[test]
fn the_largest_numbers_give_finite_estimates() {
    let mut digest = TDigest::new(3);
    (0..100).for_each(|_| digest.add(&[f64::MAX, f64::MIN, f64::MAX / 3.0]).unwrap());
    let distribution = digest.distribution().unwrap();
    assert!((0..300).all(|rank| distribution.by_rank(rank).is_finite()));
    assert!(distribution.trimmed_mean(0.0, 1.0).is_finite() && distribution.fraction_below(0.0).is_finite());
}

#[test]
fn a_digest_refuses_more_observations_than_it_can_store() {
    let mut digest = TDigest::new(10);
    digest.add(&[1.0, 2.0]).unwrap();
    (1..53).for_each(|_| digest.add_digest(&digest.clone()).unwrap());
    let full = digest.clone();
    assert_eq!([digest.add(&[3.0]), digest.add_digest(&full)], [Err(Overflow); 2]);
    assert_eq!(digest, full);
    check_life_cycle(digest.into_object());
}
