//! Seeded comparisons with a plain map of samples.

use std::collections::BTreeMap;

use super::candidates::{Candidates, Step};
use super::range::{Aggregation, RangeReader};
use super::replies::format_value;
use super::*;
use crate::base::random::Random;
use crate::base::steps;
use crate::config::time_series::Aggregator;
use crate::keyspace::{AccessPolicy, Disposal, Key, Keyspace, KeyspaceOptions};
use crate::resp::{ArgsBuf, Reply, ReplyBuffer, RespVersion};

type Model = BTreeMap<i64, f64>;

fn series(retention_ms: i64) -> TimeSeries {
    let settings = Settings {
        retention_ms,
        chunk_bytes: 4096,
        encoding: SeriesEncoding::Compressed,
        duplicate_policy: None,
        ignored_ms: 0,
        ignored_difference: 0.0,
    };
    TimeSeries::new(settings, Labels::default())
}

fn below(random: &mut Random, end: i64) -> i64 {
    random.below(end as u64) as i64
}

fn bits(samples: &[Sample]) -> Vec<(i64, u64)> {
    samples.iter().map(|sample| (sample.time, sample.value.to_bits())).collect()
}

fn all_of(series: &TimeSeries) -> Vec<Sample> {
    let mut all = Vec::new();
    series.for_each(0, i64::MAX, &mut |run| all.extend_from_slice(run));
    all
}

fn samples_of(model: &Model) -> Vec<Sample> {
    model.iter().map(|(time, value)| Sample { time: *time, value: *value }).collect()
}

fn rows_of(series: &TimeSeries, query: &RangeQuery) -> Vec<Sample> {
    let mut reader = RangeReader::new(query, series, None);
    let mut rows = Vec::new();
    while !reader.step(query, series, &mut rows).unwrap() {}
    packing::plain_samples(&rows).collect()
}

fn range(from: i64, to: i64, direction: Direction, aggregation: Option<Aggregation>) -> RangeQuery {
    RangeQuery { from, to, direction, wants_latest: false, times: None, values: None, rows_max: u64::MAX, aggregation }
}

fn by_bucket(aggregator: Aggregator, grid: Grid, reports_empty: bool) -> Option<Aggregation> {
    Some(Aggregation { aggregators: vec![aggregator], grid, time_offset_ms: 0, reports_empty })
}

fn assert_close(found: &[Sample], expected: &[Sample], what: &str) {
    let is_close = |(one, other): (&Sample, &Sample)| {
        one.time == other.time && ((one.value - other.value).abs() < 1e-6 || one.value.is_nan() && other.value.is_nan())
    };
    assert!(
        found.len() == expected.len() && found.iter().zip(expected).all(is_close),
        "{what}: {found:?} {expected:?}"
    );
}

#[test]
fn both_codings_give_any_samples_back_to_the_bit() {
    for seed in 0..300 {
        let random = &mut Random::new(seed);
        let step_end = 1 << below(random, 54);
        let mut time = 0;
        let mut sample = |_| {
            time += 1 + below(random, step_end);
            let value = match (seed % 5, random.below(200)) {
                (0, _) | (_, 0) => f64::from_bits(random.next_u64()),
                (_, 1) => [-0.0, f64::NAN, f64::INFINITY, f64::MAX, 9e18][below(random, 5) as usize],
                (kind, _) => (below(random, 2000) - 1000) as f64 / [1.0, 100.0, 3.0, 1e9][kind as usize - 1],
            };
            Sample { time, value }
        };
        let samples: Vec<Sample> = (0..=seed).map(&mut sample).collect();
        let mut unpacked = Vec::new();
        packing::unpack(&packing::pack(&samples), samples.len(), samples[0].time, &mut unpacked);
        assert_eq!(bits(&unpacked), bits(&samples), "seed {seed}");
        let bytes: Vec<u8> = gorilla::encode(&samples).words.iter().flat_map(|word| word.to_le_bytes()).collect();
        let decoded: Vec<Sample> = gorilla::Decoder::new(samples[0], &bytes).take(samples.len() - 1).collect();
        assert_eq!(bits(&decoded), bits(&samples[1..]), "seed {seed}");
    }
}

#[test]
fn regular_samples_with_two_decimals_take_about_a_byte() {
    let random = &mut Random::new(1);
    let mut cents = 2000;
    let mut sample = |number: i64| {
        cents += below(random, 101) - 50;
        Sample { time: 1_700_000_000_000 + 1000 * number, value: cents as f64 / 100.0 }
    };
    let samples: Vec<Sample> = (0..512).map(&mut sample).collect();
    assert!(packing::pack(&samples).len() <= 528);
}

#[test]
fn a_series_equals_a_map_after_late_samples_removals_and_retention() {
    for seed in 0..20 {
        let random = &mut Random::new(seed);
        let retention_ms = [0, 2500][seed as usize % 2];
        let mut own = TimeSeries { samples: Samples::new(seed % 3 == 0), ..series(retention_ms) };
        let mut model = Model::new();
        let mut shared = (own.samples.share(), 0);
        for step in 0..1500 {
            let newest = model.last_key_value().map_or(0, |(time, _)| *time);
            let floor = if retention_ms > 0 { newest - retention_ms } else { 0 };
            let time = if random.below(3) == 0 { below(random, newest + 1) } else { newest + below(random, 20) };
            if random.below(150) == 0 {
                let from = (time - below(random, 1500)).max(0);
                let count_before = model.len();
                model.retain(|own, _| !(from..=time).contains(own));
                assert_eq!(own.remove(from, time, &mut Vec::new()), count_before - model.len(), "seed {seed}");
                continue;
            }
            let added = own.add(Sample { time, value: step as f64 }, DuplicatePolicy::Sum, &mut Vec::new());
            assert_eq!(added.is_ok(), time >= floor, "seed {seed}");
            if added.is_ok() {
                *model.entry(time).or_default() += step as f64;
                model.retain(|own, _| retention_ms == 0 || *own >= time - retention_ms);
            }
            if step == 700 {
                shared = (own.samples.share(), own.samples.count());
            }
        }
        let mut expected = samples_of(&model);
        assert_eq!(own.count_and_oldest(), (expected.len(), expected.first().copied()), "seed {seed}");
        assert_eq!(rows_of(&own, &range(0, i64::MAX, Direction::Forward, None)), expected, "seed {seed}");
        expected.retain(|sample| (3000..=6000).contains(&sample.time));
        expected.reverse();
        assert_eq!(rows_of(&own, &range(3000, 6000, Direction::Backward, None)), expected, "seed {seed}");
        let copy = TimeSeries { samples: shared.0, ..series(0) };
        assert_eq!(all_of(&copy).len(), shared.1, "seed {seed}");
    }
}

#[test]
fn a_destination_equals_the_aggregated_range_of_its_source() {
    for seed in 0..150 {
        let random = &mut Random::new(seed);
        let (aggregator, name) = Aggregator::ALL[seed as usize % Aggregator::ALL.len()];
        let grid = Grid { bucket_ms: 1 + below(random, 60), alignment_ms: below(random, 100) };
        let has_nan = aggregator != Aggregator::TimeWeightedAverage;
        let mut source = series(0);
        let mut destination = series(0);
        source.add_rule(Rule::new(b"destination", aggregator, grid));
        for _ in 0..200 {
            let newest = source.newest().unwrap_or_default().time;
            let time = if random.below(4) == 0 { below(random, newest + 1) } else { newest + below(random, 30) };
            let value = if has_nan && random.below(5) == 0 { f64::NAN } else { below(random, 50) as f64 };
            let mut updates = Vec::new();
            match random.below(15) {
                0 => _ = source.remove((time - below(random, 150)).max(0), time, &mut updates),
                _ => _ = source.add(Sample { time, value }, DuplicatePolicy::Last, &mut updates).unwrap(),
            }
            updates.into_iter().for_each(|update| _ = destination.apply(update.change));
            let mut found = all_of(&destination);
            found.extend(source.rules()[0].latest());
            let expected =
                rows_of(&source, &range(0, i64::MAX, Direction::Forward, by_bucket(aggregator, grid, false)));
            assert_close(&found, &expected, &format!("{name}, seed {seed}"));
        }
    }
}

/// A source with one rule, and its destination.
#[derive(Clone)]
struct Compaction {
    source: TimeSeries,
    destination: TimeSeries,
}

impl Compaction {
    fn new(retention_ms: i64, aggregator: Aggregator, bucket_ms: i64) -> Compaction {
        let mut source = series(retention_ms);
        source.add_rule(Rule::new(b"destination", aggregator, Grid { bucket_ms, alignment_ms: 0 }));
        Compaction { source, destination: series(0) }
    }

    fn add(&mut self, time: i64, value: f64) {
        let mut updates = Vec::new();
        self.source.add(Sample { time, value }, DuplicatePolicy::Last, &mut updates).unwrap();
        updates.into_iter().for_each(|update| _ = self.destination.apply(update.change));
    }

    fn remove(&mut self, from: i64, to: i64) {
        let mut updates = Vec::new();
        self.source.remove(from, to, &mut updates);
        for Update { destination, change } in updates {
            if let Change::Reopen(time) = change {
                self.source.resume_rule(&destination, self.destination.value_at(time).unwrap());
            }
            self.destination.apply(change);
        }
    }

    /// With the open one.
    fn buckets(&self) -> Vec<Sample> {
        all_of(&self.destination).into_iter().chain(self.source.rules()[0].latest()).collect()
    }
}

#[test]
fn long_buckets_are_corrected_to_the_same_bits_whatever_is_remembered() {
    for (seed, (aggregator, name)) in (0..).zip(Aggregator::ALL) {
        let random = &mut Random::new(seed);
        let mut own = Compaction::new(0, aggregator, 4000);
        (0..2000).for_each(|number| own.add(3 * number, below(random, 500) as f64 / 7.0));
        for step in 0..80 {
            let time = if step % 4 == 0 { 6000 + step } else { below(random, 6000 + step) };
            let value = if step % 9 == 1 { f64::NAN } else { below(random, 900) as f64 / 7.0 };
            let mut forgetful = own.clone();
            [&mut own, &mut forgetful].into_iter().for_each(|each| each.add(time, value));
            assert_eq!(bits(&own.buckets()), bits(&forgetful.buckets()), "{name}, step {step}");
            if step == 40 {
                let mut updates = Vec::new();
                own.source.remove(1000, 1500, &mut updates);
                updates.into_iter().for_each(|update| _ = own.destination.apply(update.change));
            }
        }
        let aggregation = by_bucket(aggregator, own.source.rules()[0].grid, false);
        assert_close(&own.buckets(), &rows_of(&own.source, &range(0, i64::MAX, Direction::Forward, aggregation)), name);
    }
}

#[test]
fn an_open_trimmed_bucket_equals_one_that_has_all_its_samples() {
    for seed in 0..150 {
        let random = &mut Random::new(seed);
        let (aggregator, name) = Aggregator::ALL[seed as usize % Aggregator::ALL.len()];
        let mut both = [100, 0].map(|retention_ms| Compaction::new(retention_ms, aggregator, 10_000));
        // The first two are swapped. The next two are the extremes, which a summary cannot give back.
        let mut samples = vec![(505, 7.0), (500, 8.0), (510, -1.0), (515, 99.0)];
        for time in (520..1000).step_by(5) {
            samples.push((time, below(random, 50) as f64));
            let value = if random.below(8) == 0 { f64::NAN } else { below(random, 50) as f64 };
            samples.push(((time - below(random, 40)).max(520), value));
        }
        for (time, value) in samples {
            both.iter_mut().for_each(|each| each.add(time, value));
            assert_close(&both[0].buckets(), &both[1].buckets(), &format!("{name}, seed {seed}, time {time}"));
        }
    }
}

#[test]
fn a_closed_trimmed_bucket_is_corrected_exactly_or_stays() {
    for (aggregator, name) in Aggregator::ALL {
        let mut both = [100, 0].map(|retention_ms| Compaction::new(retention_ms, aggregator, 1000));
        for time in (0..1000).step_by(10).chain([1010]) {
            both.iter_mut().for_each(|each| each.add(time, if time < 500 { 1000.0 } else { 10.0 }));
        }
        let closed = all_of(&both[0].destination);
        let is_exact = ["min", "max", "sum", "count", "first", "last", "countnan", "countall"].contains(&name);
        for (time, value) in [(1000, 20.0), (955, 3.0), (995, 2000.0), (980, 11.0), (970, f64::NAN), (975, f64::NAN)] {
            both.iter_mut().for_each(|each| each.add(time, value));
            let expected = if is_exact { all_of(&both[1].destination) } else { closed.clone() };
            assert_close(&all_of(&both[0].destination), &expected, &format!("{name}, time {time}"));
        }
        let closed = all_of(&both[0].destination);
        // Only a primary may ask for a removal within the trimmed bucket.
        let mut replica = both[0].clone();
        replica.remove(990, 1010);
        assert_close(&replica.buckets(), &closed, name);
        both.iter_mut().for_each(|each| each.remove(1000, 1010));
        assert_close(&both[0].buckets(), &closed, name);
        if is_exact {
            for (time, value) in [(997, 5.0), (998, f64::NAN), (1020, 1.0)] {
                both.iter_mut().for_each(|each| each.add(time, value));
                assert_close(&both[0].buckets(), &both[1].buckets(), name);
            }
        }
    }
}

fn query_of(kind: QueryKind, line: &str) -> Query {
    Query::parse(kind, &line.split(' ').map(str::as_bytes).collect::<ArgsBuf>().as_args()).unwrap()
}

#[test]
fn the_narrowest_filter_is_walked_wherever_it_stands() {
    let mut index = LabelIndex::default();
    for number in 0..12_000 {
        let words = ["env", "prod", "job", &(number % 10).to_string()].map(|word| word.as_bytes().to_vec());
        let labels = Labels::new(&words.each_ref().map(Vec::as_slice), Limits::OF_CLIENTS).unwrap();
        index.add(0, number.to_string().as_bytes(), &labels);
    }
    for (filters, expected) in [
        ("env=prod job=1", 1200),
        ("job=1 env=prod", 1200),
        ("env=prod job=(1,2,x) job!=2", 2400),
        ("env=prod job=x", 0),
    ] {
        let query = query_of(QueryKind::Keys, &format!("TS.QUERYINDEX {filters}"));
        let mut candidates = Candidates::new(&query);
        let steps =
            std::iter::repeat_with(|| candidates.step(&query, &index)).take_while(|step| !matches!(step, Step::Ended));
        let (found, others): (Vec<_>, Vec<_>) = steps.partition(|step| matches!(step, Step::Found(_)));
        assert!(found.len() == expected && others.len() < 50, "{filters}: {} and {}", found.len(), others.len());
    }
}

#[test]
fn many_series_are_sorted_and_grouped_in_short_steps() {
    const COUNT: usize = 5000;
    let mut partial = Vec::new();
    for number in (0..COUNT).map(|number| number * 7919 % COUNT) {
        let labels = Labels::new(&[b"half", [b"0", b"1"][number % 2]], Limits::OF_CLIENTS).unwrap();
        for field in
            [format!("{number:04}").as_bytes(), &labels.0, &packing::plain_bytes(&[Sample { time: 1, value: 1.0 }])]
        {
            partial.extend((field.len() as u32).to_le_bytes().iter().chain(field));
        }
    }
    let query = query_of(QueryKind::Range, "TS.MRANGE - + WITHLABELS FILTER a=b GROUPBY half REDUCE sum");
    let mut buffer = ReplyBuffer::new();
    let mut merge = Box::pin(async {
        write_merged(&query, &[&partial, &partial], &mut Reply::new(&mut buffer, RespVersion::V2)).await
    });
    let steps_count = std::iter::repeat_with(|| steps::resume(merge.as_mut())).take_while(Option::is_none).count();
    drop(merge);
    // The two sorts alone compare so often.
    assert!(steps_count * 1024 > 3 * COUNT * COUNT.ilog2() as usize, "{steps_count}");
    let text = String::from_utf8(buffer.into_vec()).unwrap();
    let places = [0, 1].map(|half| {
        let keys = Vec::from_iter((half..COUNT).step_by(2).map(|number| format!("{number:04}")));
        text.find(&format!("\n{}\r\n*1\r\n*2\r\n:1\r\n+2500\r\n", keys.join(","))).expect("the group")
    });
    assert!(places.is_sorted());
}

#[test]
fn a_reverse_range_has_the_buckets_of_the_forward_one() {
    for seed in 0..300 {
        let random = &mut Random::new(seed);
        let (aggregator, name) = Aggregator::ALL[seed as usize % Aggregator::ALL.len()];
        let mut own = series(0);
        for _ in 0..random.below(300) {
            let sample = Sample { time: below(random, 3000), value: below(random, 50) as f64 };
            own.add(sample, DuplicatePolicy::Last, &mut Vec::new()).unwrap();
        }
        let grid = Grid { bucket_ms: 1 + below(random, 100), alignment_ms: below(random, 100) };
        let aggregation = by_bucket(aggregator, grid, seed % 2 == 0);
        let (from, to) = (below(random, 1500), below(random, 3500));
        let mut backward = rows_of(&own, &range(from, to, Direction::Backward, aggregation.clone()));
        backward.reverse();
        assert_close(&backward, &rows_of(&own, &range(from, to, Direction::Forward, aggregation)), name);
    }
}

#[test]
fn the_highest_times_and_longest_buckets_overflow_nothing() {
    let ends = [0, 1, i64::MAX - 1, i64::MAX];
    for (bucket_ms, alignment_ms) in ends[2..].iter().flat_map(|bucket| ends.map(|alignment| (*bucket, alignment))) {
        let grid = Grid { bucket_ms, alignment_ms };
        let mut own = series(0);
        own.add_rule(Rule::new(b"destination", Aggregator::TimeWeightedAverage, grid));
        for time in [1, i64::MAX, 0, i64::MAX - 1] {
            own.add(Sample { time, value: 2.0 }, DuplicatePolicy::Block, &mut Vec::new()).unwrap();
        }
        for direction in [Direction::Forward, Direction::Backward] {
            let rows = rows_of(&own, &range(0, i64::MAX, direction, by_bucket(Aggregator::Count, grid, true)));
            assert_eq!(rows.iter().map(|row| row.value).sum::<f64>(), 4.0);
        }
        assert_eq!(own.remove(0, i64::MAX, &mut Vec::new()), 4);
    }
}

#[test]
fn values_are_written_as_redis_writes_them_and_read_back() {
    let text = |value, is_v2| {
        let mut out = Vec::new();
        format_value(value, is_v2, &mut out);
        String::from_utf8(out).unwrap()
    };
    for expected in
        "0 -0 100 -12.5 1.001 5E-1 -1.23E-2 1E-7 1.5E-7 123456.7891 1000000000000000 1E16 1.5E300 NaN".split(' ')
    {
        assert_eq!(text(expected.parse().unwrap(), true), expected);
    }
    let random = &mut Random::new(1);
    for _ in 0..10_000 {
        let digits_count = below(random, 16) as u32;
        let value = below(random, 10i64.pow(digits_count)) as f64 / 10f64.powi(below(random, 6) as i32);
        assert_eq!([true, false].map(|is_v2| text(value, is_v2).parse()), [Ok(value), Ok(value)]);
    }
}

#[test]
fn the_index_forgets_keys_and_slots() {
    let mut index = LabelIndex::default();
    let labels = |value: &str| Labels::new(&[b"room", value.as_bytes()], Limits::OF_CLIENTS).unwrap();
    for (slot, key, room) in [(1, "a", "hall"), (1, "b", "attic"), (2, "c", "hall"), (3, "d", "hall")] {
        index.add(slot, key.as_bytes(), &labels(room));
    }
    index.remove(b"c");
    assert!(index.remove_slot(1, 3));
    let keys: Vec<_> = index.members_from(index.term_of(b"room", b"hall"), 0).map(|(_, key)| key).collect();
    assert_eq!(keys, [b"d"]);
    index.remove(b"d");
    assert!(index.is_empty());
}

#[test]
fn moved_slots_are_indexed_in_short_steps_beside_writes() {
    let indexed = |keyspace: &Keyspace| -> Vec<Vec<u8>> {
        let Some(index) = keyspace.databases[0].label_index() else { return Vec::new() };
        index.members_from(index.term_of(b"room", b"hall"), 0).map(|(_, key)| key.to_vec()).collect()
    };
    for seed in 0..20 {
        let options = || KeyspaceOptions { databases: 1, hash_seeds: [1, 2, 3, seed], access: AccessPolicy::Lru };
        let (mut cores, mut owners) = ([Keyspace::new(options()), Keyspace::new(options())], [0; 3]);
        let mut random = Random::new(seed);
        for _ in 0..3000 {
            let tag = random.below(3) as usize;
            let name = format!("{{{tag}}}{}", random.below([2, 30, 600][tag]));
            let (key, owner) = (Key::new(name.as_bytes()), owners[tag]);
            match random.below(100) {
                0 => {
                    let before = cores.each_ref().map(indexed);
                    let moved = cores[owner].take_slots(&[key.slot].into_iter().collect());
                    owners[tag] = 1 - owner;
                    cores[1 - owner].put_slots(moved);
                    assert!(cores.each_ref().map(indexed) == before, "seed {seed}: the move has worked on keys");
                }
                1..30 => _ = cores[random.below(2) as usize].update_labels(),
                30..50 => _ = cores[owner].write(0, key).remove(),
                _ => {
                    let labels = Labels::new(&[b"room", b"hall"], Limits::OF_CLIENTS).unwrap();
                    cores[owner].write(0, key).set_collection(TimeSeries { labels, ..series(0) });
                }
            }
        }
        for core in &mut cores {
            while core.update_labels() {}
            let (mut found, mut keys) = (indexed(core), Vec::new());
            core.for_each(0, &mut |_, key, _| keys.push(key.to_vec()));
            found.sort();
            keys.sort();
            assert!(found == keys, "seed {seed}");
        }
    }
}

#[test]
fn a_flush_and_a_swap_free_the_index_in_steps() {
    let empty = || Keyspace::new(KeyspaceOptions { databases: 1, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru });
    let steps_count = |keyspace: &mut Keyspace| (0..1000).take_while(|_| keyspace.free_slice(100)).count();
    let mut staging = empty();
    for name in (0..1000).map(|number| format!("series{number}")) {
        let labels = Labels::new(&[b"room", b"hall"], Limits::OF_CLIENTS).unwrap();
        staging.write(0, Key::new(name.as_bytes())).set_collection(TimeSeries { labels, ..series(0) });
    }
    let mut served = empty();
    served.swap_in(staging, Disposal::Background);
    // Each series has a member and three postings.
    assert_eq!(steps_count(&mut served), 40);
    while served.update_labels() {}
    served.flush(None, Disposal::Background);
    assert!(served.databases[0].label_index().is_none());
    assert_eq!(steps_count(&mut served), 50);
}
