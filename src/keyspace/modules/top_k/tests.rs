use super::*;
use crate::keyspace::Collection;
use crate::keyspace::modules::tests::check_life_cycle;

fn sketch(k: u32, width: u32, depth: u32) -> TopK {
    TopK::new(Shape { k, width, depth, decay: 0.9 }, &mut |_| true).unwrap()
}

fn leaders(sketch: &TopK) -> Vec<(Vec<u8>, u32)> {
    let mut leaders = Vec::new();
    steps::complete(sketch.list(&mut |item, count| leaders.push((item.to_vec(), count))));
    leaders
}

#[test]
fn the_frequent_items_lead_and_are_never_counted_too_often() {
    for seed in 0..5 {
        let (mut sketch, mut random, mut counts) = (sketch(10, 60, 4), Random::new(seed), [0u32; 1000]);
        for _ in 0..20_000 {
            let end = if random.below(2) == 0 { 10 } else { 1000 };
            let (item, amount) = (random.below(end) as u16, 1 + random.below(3) as u32);
            counts[usize::from(item)] += amount;
            let expelled = sketch.add(&item.to_le_bytes(), amount);
            assert!(expelled.is_none_or(|other| !sketch.contains(&other) && sketch.contains(&item.to_le_bytes())));
        }
        assert!((0..10u16).all(|item| sketch.contains(&item.to_le_bytes())), "seed {seed}");
        assert!((0u16..).zip(counts).all(|(item, count)| sketch.count(&item.to_le_bytes()) <= count));
        assert!(leaders(&sketch).is_sorted_by(|one, next| one.1 >= next.1));
        check_life_cycle(sketch.into_object());
    }
}

#[test]
fn an_item_that_keeps_coming_takes_the_bucket_of_an_idle_one() {
    let mut sketch = sketch(1, 1, 1);
    sketch.add(b"", 40);
    assert_eq!(leaders(&sketch), [(Vec::new(), 40)]);
    assert_eq!((0..5000).find_map(|_| sketch.add(b"new", 1)).as_deref(), Some(&b""[..]));
}

#[test]
fn many_attempts_at_once_lower_a_count_as_single_ones_do() {
    let (mut random, mut sums) = (Random::new(1), [0, 0]);
    let held = |contest| if let Contest::Held(count) = contest { count } else { panic!("too few attempts for that") };
    for _ in 0..2000 {
        sums[0] += 40 - held(wear_down(40, 200, 0.9, &mut random));
        sums[1] += 40 - (0..200).fold(40, |count, _| held(wear_down(count, 1, 0.9, &mut random)));
    }
    assert!(sums[0] > 5000 && sums[0].abs_diff(sums[1]) < sums[0] / 20, "{sums:?}");
    assert_eq!(wear_down(3, 10, 1.0, &mut random), Contest::Taken(8));
}
