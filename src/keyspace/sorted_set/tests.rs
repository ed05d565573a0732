//! Both forms of sorted sets against a plain list.

use proptest::prelude::*;

use super::*;
use crate::base::random::Random;

const SMALL: Limits = Limits { entries: 8, value_bytes: 10 };
const NEVER: Limits = Limits { entries: 0, value_bytes: 0 };
const ALWAYS: Limits = Limits { entries: u64::MAX, value_bytes: u64::MAX };

fn entries(set: &SortedSet) -> Vec<(f64, Vec<u8>)> {
    set.iter().map(|(member, score)| (score, member.to_vec())).collect()
}

fn add(set: &mut SortedSet, score: f64, member: &str, limits: Limits) -> Added {
    set.add(score, member.as_bytes(), AddRules::default(), limits).unwrap()
}

#[test]
fn rules_decide_whether_a_score_is_set() {
    for limits in [ALWAYS, NEVER] {
        let mut set = SortedSet::default();
        add(&mut set, 5.0, "a", limits);
        let mut with = |change: fn(&mut AddRules), score: f64, member: &str| {
            let mut rules = AddRules::default();
            change(&mut rules);
            set.add(score, member.as_bytes(), rules, limits)
        };
        assert_eq!(with(|r| r.nx = true, 1.0, "a"), Ok(Added::Skipped));
        assert_eq!(with(|r| r.xx = true, 1.0, "b"), Ok(Added::Skipped));
        assert_eq!(with(|r| r.gt = true, 5.0, "a"), Ok(Added::Skipped));
        assert_eq!(with(|r| r.gt = true, 6.0, "a"), Ok(Added::Updated(6.0)));
        assert_eq!(with(|r| r.lt = true, 7.0, "a"), Ok(Added::Skipped));
        assert_eq!(with(|r| r.lt = true, 7.0, "b"), Ok(Added::New(7.0)));
        assert_eq!(with(|r| r.incr = true, 1.5, "a"), Ok(Added::Updated(7.5)));
        assert_eq!(with(|r| r.incr = true, 0.0, "a"), Ok(Added::Same(7.5)));
        assert_eq!(with(|r| r.incr = true, f64::INFINITY, "a"), Ok(Added::Updated(f64::INFINITY)));
        assert_eq!(with(|r| r.incr = true, f64::NEG_INFINITY, "a"), Err(NotANumber));
        assert_eq!(set.score(b"a"), Some(f64::INFINITY));
    }
}

#[test]
fn a_set_becomes_large_by_number_or_length_and_stays_so() {
    let encoding_after = |change: &dyn Fn(&mut SortedSet)| {
        let mut set = SortedSet::default();
        (0..8).for_each(|number| assert!(add(&mut set, 1.0, &number.to_string(), SMALL) == Added::New(1.0)));
        assert_eq!(set.encoding_name(), "listpack");
        change(&mut set);
        let names: Vec<Vec<u8>> = entries(&set).into_iter().map(|(_, member)| member).take(8).collect();
        assert_eq!(names.len(), 8);
        set.encoding_name()
    };
    assert_eq!(encoding_after(&|set| assert!(add(set, 2.0, "0", SMALL) == Added::Updated(2.0))), "listpack");
    assert_eq!(encoding_after(&|set| assert!(add(set, 2.0, "9", SMALL) == Added::New(2.0))), "skiplist");
    let long = |set: &mut SortedSet| {
        set.remove(b"0");
        add(set, 2.0, "eleven long", SMALL);
    };
    assert_eq!(encoding_after(&long), "skiplist");
    assert_eq!(encoding_after(&|set| set.expect(9, 0, SMALL)), "skiplist");
    assert_eq!(encoding_after(&|set| set.expect(8, 100, SMALL)), "listpack");
    let mut fresh = SortedSet::default();
    fresh.expect(1, 11, SMALL);
    assert_eq!(fresh.encoding_name(), "skiplist");
    assert_eq!(SortedSet::from_entries(vec![(1.0, "x"); 1], SMALL).encoding_name(), "listpack");
    assert_eq!(SortedSet::from_entries(vec![(1.0, "eleven long")], SMALL).encoding_name(), "skiplist");
}

#[test]
fn large_sets_give_ranges_of_equal_scores_by_member() {
    let names: Vec<String> = (0..1000).map(|number| format!("m{number:04}")).collect();
    let set = SortedSet::from_entries(names.iter().map(|name| (0.0, name)).collect(), SMALL);
    let range = LexRange { min: LexBound::Inclusive(b"m0100"), max: LexBound::Exclusive(b"m0200") };
    assert_eq!(set.ranks_by_member(&range, 0, false), 100..200);
    assert_eq!(set.ranks_by_member(&range, 30, false), 130..200);
    assert_eq!(set.ranks_by_member(&range, 30, true), 100..170);
    assert!(set.ranks_by_member(&range, 300, true).is_empty());
    assert_eq!(set.ranks_by_member(&LexRange { min: LexBound::Lowest, max: LexBound::Highest }, 0, false), 0..1000);
}

#[test]
fn large_sets_give_ranges_by_member_also_if_the_scores_grow_with_the_members() {
    for members_per_score in [1, 7, 300] {
        let entries = (0..1000).map(|number| (f64::from(number / members_per_score), format!("m{number:04}")));
        let set = SortedSet::from_entries(entries.collect(), SMALL);
        let ranks = |min, max| set.ranks_by_member(&LexRange { min, max }, 0, false);
        assert_eq!(ranks(LexBound::Inclusive(b"m0100"), LexBound::Exclusive(b"m0700")), 100..700);
        assert_eq!(ranks(LexBound::Lowest, LexBound::Inclusive(b"m0009")), 0..10);
    }
}

#[test]
fn a_scan_visits_every_member() {
    for limits in [ALWAYS, NEVER] {
        let set = SortedSet::from_entries((0..500).map(|n| (f64::from(n), n.to_string())).collect(), limits);
        let (mut seen, mut cursor) = (std::collections::BTreeSet::new(), 0);
        loop {
            cursor = set.scan(cursor, 10, &mut |member, score| {
                assert_eq!(member.integer().map(|number| number as f64), Some(score));
                seen.insert(member.to_vec());
            });
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(seen.len(), 500);
    }
}

/// Redis takes 104 bytes for such a member: a node of the skiplist, a string, an entry of the dictionary.
#[test]
fn a_large_set_takes_little_memory_for_a_member() {
    let bytes_per_member = |score: fn(u64) -> f64| {
        let mut set = SortedSet::default();
        for number in 0..50_000u64 {
            add(&mut set, score(number), &format!("member:{number:09}"), NEVER);
        }
        set.memory_bytes(usize::MAX) / 50_000
    };
    let in_order = bytes_per_member(|number| number as f64);
    let anyhow = bytes_per_member(|number| (number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20) as f64);
    assert!(in_order < 56 && anyhow < 60, "{in_order} {anyhow}");
}

#[test]
fn each_byte_of_a_member_is_stored_once() {
    for length in [8, 64, 129, 205, 4000] {
        let mut set = SortedSet::default();
        (0..1000)
            .for_each(|number| _ = add(&mut set, f64::from(number * 7 % 1000), &format!("{number:0length$}"), NEVER));
        let bytes_per_member = set.memory_bytes(usize::MAX) / 1000;
        assert!((length..length + 64).contains(&bytes_per_member), "{bytes_per_member} for {length}");
    }
}

#[test]
fn a_tiny_set_with_a_long_member_is_compact_and_known_as_a_skiplist() {
    let limits = Limits { entries: 128, value_bytes: 64 };
    for (short_count, long_bytes, is_compact) in [(0, 65, true), (15, 3000, true), (16, 65, false), (1, 5000, false)] {
        let long = "m".repeat(long_bytes);
        let pairs =
            Vec::from_iter((0..short_count).map(|number| (1.5, number.to_string())).chain([(-0.0, long.clone())]));
        let mut grown = SortedSet::default();
        pairs.iter().for_each(|(score, member)| _ = add(&mut grown, *score, member, limits));
        let built = SortedSet::from_entries(pairs.clone(), limits);
        for mut set in [grown, built, SortedSet::from_stored(pairs, limits).unwrap()] {
            assert_eq!((set.compact().is_some(), set.listpack()), (is_compact, None), "{short_count} and {long_bytes}");
            assert_eq!(set.remove(long.as_bytes()).map(f64::to_bits), Some((-0.0f64).to_bits()));
            assert_eq!(set.encoding_name(), "skiplist");
            (100..117).for_each(|number| _ = add(&mut set, 2.0, &number.to_string(), limits));
            assert_eq!((set.compact(), set.len()), (None, short_count + 17));
        }
    }
}

#[test]
fn a_stored_set_with_a_member_twice_is_refused() {
    let pairs = Vec::from_iter((0..5000).map(|number| (f64::from(number), number.to_string())));
    assert!(SortedSet::from_stored(pairs.clone(), NEVER).is_some());
    for score in [0.0, 0.5, 4000.5] {
        assert!(SortedSet::from_stored([&pairs[..], &[(score, "0".to_owned())]].concat(), NEVER).is_none());
    }
}

#[test]
fn a_scan_visits_once_what_stays_while_the_set_shrinks_and_grows() {
    let mut set = SortedSet::from_entries((0..6000).map(|n| (f64::from(n % 3), n.to_string())).collect(), NEVER);
    let (mut seen, mut cursor) = (Vec::new(), 0);
    for call in 0..6000 {
        cursor = set.scan(cursor, 10, &mut |member, _| seen.extend(member.integer().filter(|number| number % 20 == 0)));
        for number in (call % 30 * 200..).take(200).filter(|number| number % 20 != 0) {
            match call / 30 % 2 {
                0 => _ = set.remove(number.to_string().as_bytes()),
                _ => _ = add(&mut set, f64::from(call), &number.to_string(), NEVER),
            }
        }
        if cursor == 0 {
            break;
        }
    }
    seen.sort_unstable();
    assert!(seen.into_iter().eq((0..6000).step_by(20)));
}

#[derive(Clone, Debug)]
enum Step {
    Add(u8, i8),
    Remove(u8),
    RemoveRanks(u8, u8),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (any::<u8>(), -3i8..4).prop_map(|(member, score)| Step::Add(member, score)),
        2 => any::<u8>().prop_map(Step::Remove),
        1 => (any::<u8>(), 0u8..5).prop_map(|(rank, count)| Step::RemoveRanks(rank, count)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::base::assertions::repetitions(64)))]

    #[test]
    fn does_what_a_sorted_list_does(steps in proptest::collection::vec(any_step(), 1..200), which in 0usize..4) {
        let limits = [SMALL, NEVER, ALWAYS, Limits { entries: 128, value_bytes: 1 }][which];
        let (mut set, mut model) = (SortedSet::default(), Vec::<(f64, Vec<u8>)>::new());
        for step in steps {
            match step {
                Step::Add(member, score) => {
                    let (score, member) = (f64::from(score) / 2.0, member.to_string().into_bytes());
                    set.add(score, &member, AddRules::default(), limits).unwrap();
                    model.retain(|entry| entry.1 != member);
                    model.push((score, member));
                    model.sort_by(|one, other| leaf::order((one.0, &one.1), (other.0, &other.1)));
                }
                Step::Remove(member) => {
                    let member = member.to_string().into_bytes();
                    let at = model.iter().position(|entry| entry.1 == member);
                    prop_assert_eq!(set.remove(&member), at.map(|at| model.remove(at).0));
                }
                Step::RemoveRanks(rank, count) => {
                    let start = usize::from(rank).min(model.len());
                    let end = (start + usize::from(count)).min(model.len());
                    prop_assert_eq!(set.remove_ranks(start..end), end - start);
                    model.drain(start..end);
                }
            }
            if let Form::Large(large) = &set.form {
                large.check();
            }
            prop_assert_eq!(set.len(), model.len());
        }
        prop_assert_eq!(entries(&set), model.clone());
        for (rank, (score, member)) in model.iter().enumerate() {
            prop_assert_eq!(set.rank(member), Some((rank, *score)));
        }
        for (min, max, open) in [(-1.0, 1.0, false), (-1.0, 1.0, true), (0.5, 0.5, false), (2.0, 1.0, false)] {
            let range = ScoreRange { min, max, min_exclusive: open, max_exclusive: open };
            let inside = |score: f64| range.is_above_min(score) && range.is_below_max(score);
            let ranks = set.ranks_by_score(&range);
            let found: Vec<_> = set.walk(ranks.clone(), true).map(|(member, score)| (score, member.to_vec())).collect();
            let expected: Vec<_> = model.iter().filter(|entry| inside(entry.0)).rev().cloned().collect();
            prop_assert_eq!(found, expected);
        }
    }
}

#[test]
fn large_parts_of_a_large_set_are_removed_at_once() {
    let mut random = Random::new(19);
    let filled = || {
        let mut set = SortedSet::default();
        for number in 0..2000 {
            let member = format!("{}{}", number, "-".repeat(if number % 9 == 0 { 150 } else { 0 }));
            add(&mut set, f64::from(number % 90), &member, SMALL);
        }
        set
    };
    for _ in 0..40 {
        let (mut set, mut model) = (filled(), entries(&filled()));
        while !model.is_empty() {
            let start = random.below(model.len() as u64) as usize;
            let end = start + random.below(1 + (model.len() - start) as u64) as usize;
            assert_eq!(set.remove_ranks(start..end), end - start);
            model.drain(start..end);
            assert_eq!(entries(&set), model);
            assert!(model.iter().all(|(score, member)| set.score(member) == Some(*score)));
            if model.len() < 40 {
                break;
            }
        }
    }
}

#[test]
fn a_set_that_is_built_at_once_is_like_one_that_has_grown() {
    for count in [1, 55, 56, 57, 1792, 1793, 2200] {
        let member =
            |number: usize| if number.is_multiple_of(9) { format!("{number:0>170}") } else { number.to_string() };
        let pairs: Vec<(f64, String)> =
            (0..count).map(|number| ((number % 700) as f64 / 2.0, member(number))).collect();
        let (mut built, mut grown) = (SortedSet::from_entries(pairs.clone(), NEVER), SortedSet::default());
        pairs.iter().for_each(|(score, member)| _ = add(&mut grown, *score, member, NEVER));
        for ranks in [0..0, count - 1..count, count / 3..count / 2] {
            for set in [&mut built, &mut grown] {
                set.remove_ranks(ranks.clone());
                add(set, 1e9, &format!("new {ranks:?}"), NEVER);
            }
            let Form::Large(large) = &built.form else { panic!("no listpack is allowed") };
            large.check();
            assert_eq!(entries(&built), entries(&grown), "{count}");
        }
    }
}

#[test]
fn members_out_of_order_still_make_a_valid_set() {
    let set = SortedSet::from_sorted([(Element::Bytes(b"b"), 2.0), (Element::Integer(1), 1.0)].into_iter(), NEVER);
    assert_eq!(entries(&set), [(1.0, b"1".to_vec()), (2.0, b"b".to_vec())]);
}
