//! Sets: an intset while all members are integers, a listpack while small, a `PackedMap` without values from then on.
//! A `tiny` set keeps its listpack beside a long member, although its encoding is "hashtable".
//!
//! Called by the set commands, by SORT, and by the sorted sets that are made from sets. The limits of the small forms come
//! with every call that adds: the keyspace knows no configuration. A set never changes its form by itself to a smaller one.

use super::defragmentation::Mover;
use super::hash::LISTPACK_MAX_BYTES;
use super::intset::{INTSET_MAX_LEN, IntSet};
use super::listpack::{self, Digits, Element, Listpack, Needle};
use super::packed_map::{self, PackedMap};
use super::tiny::is_tiny;
use crate::base::number::parse_i64;
use crate::base::random::Random;
use crate::base::sharing::Share;

/// If one set of integers is so many times larger than another, searching it is quicker than merging the two.
const MERGED_RATIO_MAX: usize = 8;

/// When a set leaves its small forms.
#[derive(Clone, Copy, Debug)]
pub struct SetLimits {
    /// `set-max-intset-entries`.
    pub intset_entries: u64,
    /// `set-max-listpack-entries`.
    pub listpack_entries: u64,
    /// `set-max-listpack-value`: bytes of a member.
    pub listpack_value_bytes: u64,
}

impl SetLimits {
    fn intset_max(self) -> u64 {
        self.intset_entries.min(INTSET_MAX_LEN as u64)
    }

    /// Whether a set with the encoding "hashtable" may be a listpack.
    fn allow_outgrown(self, count: usize, total_bytes: usize) -> bool {
        count as u64 <= self.listpack_entries && is_tiny(count, total_bytes)
    }
}

/// A set.
#[derive(Clone, Debug, Default)]
pub struct Set {
    form: SetForm,
}

/// The form of a set.
#[derive(Clone, Debug)]
pub enum SetForm {
    Integers(IntSet),
    /// In the order in which the members came. It may be outgrown.
    Small(Listpack),
    /// Members with empty values.
    Large(Box<PackedMap>),
}

const _: () = assert!(size_of::<Set>() == 24);

impl Default for SetForm {
    fn default() -> Self {
        SetForm::Integers(IntSet::new())
    }
}

impl Set {
    /// An empty set in the form of a listpack, which its first integers do not make an intset.
    pub fn small() -> Set {
        /// Spare room is dropped when the set is stored.
        const FIRST_BYTES: usize = 256;
        Set::from_listpack(Listpack::with_capacity(FIRST_BYTES))
    }

    /// An empty set in the form that suits `first` and about `count` members more at once.
    pub fn for_first(first: &[u8], count: usize, limits: SetLimits) -> Set {
        let count = count as u64;
        if count <= limits.intset_entries && parse_i64(first).is_some() {
            Set::default()
        } else if count <= limits.listpack_entries {
            Set::small()
        } else {
            Set::large()
        }
    }

    /// A set in the form in which it was stored. That a listpack has no member twice is the caller's to check.
    #[inline]
    pub fn from_intset(integers: IntSet) -> Set {
        Set { form: SetForm::Integers(integers) }
    }

    /// The union of sets of integers, if all are in that form and the result fits it too. It merges them, where adding the
    /// members one by one would search and move for each.
    pub fn union_of_integers(sets: &[&Set], limits: SetLimits) -> Option<Set> {
        let mut union: Vec<i64> = Vec::new();
        for set in sets {
            let SetForm::Integers(integers) = &set.form else { return None };
            if integers.len() * MERGED_RATIO_MAX < union.len() {
                for integer in integers.iter() {
                    _ = union.binary_search(&integer).map_err(|place| union.insert(place, integer));
                }
            } else {
                union = integers.merge(&union, |_, _| true);
            }
            if union.len() as u64 > limits.intset_max() {
                return None;
            }
        }
        Some(Set::from_intset(IntSet::from_ascending(&union)))
    }

    /// The members of this set that are in all `others`, or without `are_common` in none of them. `None` unless all are sets of
    /// integers, and this one is within the limit of that form.
    pub fn filter_integers(&self, others: &[&Set], are_common: bool, limits: SetLimits) -> Option<Set> {
        let kept = (self.len() as u64 <= limits.intset_max()).then(|| self.filtered_integers(others, are_common))??;
        Some(Set::from_intset(IntSet::from_ascending(&kept)))
    }

    /// Like [`Set::filter_integers`], as an ascending list of any length.
    pub fn filtered_integers(&self, others: &[&Set], are_common: bool) -> Option<Vec<i64>> {
        let SetForm::Integers(own) = &self.form else { return None };
        let mut kept = own.to_vec();
        for other in others {
            let SetForm::Integers(integers) = &other.form else { return None };
            if kept.len() * MERGED_RATIO_MAX < integers.len() {
                kept.retain(|integer| integers.contains(*integer) == are_common);
            } else {
                kept = integers.merge(&kept, |is_kept, is_in_other| is_kept & (is_in_other == are_common));
            }
        }
        Some(kept)
    }

    /// See [`Set::from_intset`].
    #[inline]
    pub fn from_listpack(listpack: Listpack) -> Set {
        Set { form: SetForm::Small(listpack) }
    }

    /// A set of members that were stored one by one, in the form that Redis chooses for them when it loads them. `None`
    /// when one is there twice.
    pub fn from_members<'a>(
        members: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        limits: SetLimits,
    ) -> Option<Set> {
        let count = members.len();
        if count as u64 <= limits.intset_max() {
            if let Some(integers) = members.clone().map(parse_i64).collect::<Option<Vec<i64>>>() {
                let integers = IntSet::from_integers(integers);
                return (integers.len() == count).then_some(Set::from_intset(integers));
            }
            let total: usize = members.clone().map(<[u8]>::len).sum();
            let fits = count as u64 <= limits.listpack_entries
                && members.clone().all(|member| member.len() as u64 <= limits.listpack_value_bytes)
                && total <= LISTPACK_MAX_BYTES;
            if fits || limits.allow_outgrown(count, total) {
                let mut listpack = Listpack::new().with_outgrown(!fits);
                listpack.push_back_all(members.map(Needle::new));
                listpack.check_unique(1).ok()?;
                return Some(Set::from_listpack(listpack));
            }
        }
        let mut set = Set::large();
        members.map(Element::Bytes).all(|member| set.add(member, limits)).then_some(set)
    }

    /// An empty set in the large form, for many members.
    pub fn large() -> Set {
        Set::large_for(0)
    }

    /// The same, if so many members are about to come.
    pub fn large_for(count: usize) -> Set {
        Set::from_map(PackedMap::for_entries(count))
    }

    /// A set in the large form. The values of the map must be empty.
    pub fn from_map(map: PackedMap) -> Set {
        Set { form: SetForm::Large(Box::new(map)) }
    }

    #[inline]
    pub fn form(&self) -> &SetForm {
        &self.form
    }

    /// What OBJECT ENCODING answers.
    pub fn encoding_name(&self) -> &'static str {
        match &self.form {
            SetForm::Integers(_) => "intset",
            SetForm::Small(members) if !members.is_outgrown() => "listpack",
            SetForm::Small(_) | SetForm::Large(_) => "hashtable",
        }
    }

    /// Members.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.form {
            SetForm::Integers(integers) => integers.len(),
            SetForm::Small(listpack) => listpack.len(),
            SetForm::Large(map) => map.len(),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            SetForm::Integers(integers) => integers.is_empty(),
            SetForm::Small(listpack) => listpack.is_empty(),
            SetForm::Large(map) => map.is_empty(),
        }
    }

    /// Whether it has the large form, and so many members that no other would hold them.
    pub fn is_beyond_small_forms(&self, limits: SetLimits) -> bool {
        let small_max = limits.intset_max().max(limits.listpack_entries);
        matches!(self.form, SetForm::Large(_)) && self.len() as u64 > small_max
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        match &self.form {
            SetForm::Integers(integers) => integers.memory_bytes(),
            SetForm::Small(listpack) => listpack.memory_bytes(),
            SetForm::Large(map) => size_of::<PackedMap>() + map.memory_bytes(samples),
        }
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        match &self.form {
            SetForm::Integers(_) | SetForm::Small(_) => 1,
            SetForm::Large(map) => map.free_effort(),
        }
    }

    /// Frees parts, for `Object::dismantle`.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        if let SetForm::Large(map) = &mut self.form { map.dismantle(budget) } else { true }
    }

    #[inline]
    pub fn contains(&self, member: Element<'_>) -> bool {
        match &self.form {
            SetForm::Integers(integers) => member.integer().is_some_and(|integer| integers.contains(integer)),
            SetForm::Small(listpack) => {
                let needle = Needle::from(member);
                listpack.first().is_some_and(|first| listpack.find(first, needle, 0).is_some())
            }
            SetForm::Large(map) => map.contains(member.as_bytes(&mut Digits::new())),
        }
    }

    /// Changes the form for about `count` members that are about to be added at once: a small form that would not hold
    /// them, were they all there is, becomes the large one now.
    pub fn make_room(&mut self, count: usize, limits: SetLimits) {
        let too_many = match &self.form {
            SetForm::Integers(_) => count as u64 > limits.intset_entries,
            SetForm::Small(_) => count as u64 > limits.listpack_entries,
            SetForm::Large(_) => false,
        };
        if too_many {
            self.make_large();
        }
    }

    /// Adds a member; whether it is new.
    pub fn add(&mut self, member: Element<'_>, limits: SetLimits) -> bool {
        match &mut self.form {
            SetForm::Integers(integers) => match member.integer() {
                Some(integer) => {
                    let added = integers.add(integer);
                    if integers.len() as u64 > limits.intset_max() {
                        self.make_large();
                    }
                    added
                }
                None => {
                    let bytes = member.as_bytes(&mut Digits::new()).len();
                    if fits_listpack(integers, bytes, limits) {
                        self.make_small();
                    } else {
                        self.outgrow(bytes, limits);
                    }
                    self.push(member);
                    true
                }
            },
            SetForm::Small(listpack) => {
                let found = listpack.first().and_then(|first| listpack.find(first, Needle::from(member), 0));
                if found.is_some() {
                    return false;
                }
                let bytes = member.as_bytes(&mut Digits::new()).len();
                let fits = (listpack.len() as u64) < limits.listpack_entries
                    && bytes as u64 <= limits.listpack_value_bytes
                    && listpack.total_bytes().saturating_add(bytes) <= LISTPACK_MAX_BYTES;
                if !fits || listpack.is_outgrown() {
                    let total_bytes = listpack.total_bytes().saturating_add(bytes);
                    self.outgrow(total_bytes, limits);
                }
                self.push(member);
                true
            }
            SetForm::Large(map) => map.insert(member.as_bytes(&mut Digits::new()), b""),
        }
    }

    /// Removes a member; whether it was there.
    pub fn remove(&mut self, member: Element<'_>) -> bool {
        match &mut self.form {
            SetForm::Integers(integers) => member.integer().is_some_and(|integer| integers.remove(integer)),
            SetForm::Small(listpack) => {
                let found = listpack.first().and_then(|first| listpack.find(first, Needle::from(member), 0));
                if let Some(at) = found {
                    listpack.remove(at);
                }
                found.is_some()
            }
            SetForm::Large(map) => map.remove(member.as_bytes(&mut Digits::new())),
        }
    }

    /// Every member once: integers ascending, those of a listpack in the order in which they came, others in none.
    pub fn iter(&self) -> SetIter<'_> {
        match &self.form {
            SetForm::Integers(integers) => SetIter::Integers { integers, next: 0 },
            SetForm::Small(listpack) => SetIter::Small(listpack.iter()),
            SetForm::Large(map) => SetIter::Large(map.iter()),
        }
    }

    /// Any member, each as likely as the others.
    pub fn random(&self, random: &mut Random) -> Option<Element<'_>> {
        let mut nth = || random.below(self.len() as u64);
        match &self.form {
            SetForm::Integers(integers) => integers.get(nth() as usize).map(Element::Integer),
            SetForm::Small(listpack) => listpack.seek(nth() as i64).map(|at| listpack.get(at)),
            SetForm::Large(map) => map.random(random).map(|(member, _)| Element::Bytes(member)),
        }
    }

    /// Visits about `count` members from `cursor` on, all of them while the set is small; returns where to go on, 0 at the
    /// end. A member that is there throughout the walk is visited at least once.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(Element<'_>)) -> u64 {
        match &self.form {
            SetForm::Large(map) => map.scan(cursor, count, &mut |member, _| visit(Element::Bytes(member))),
            SetForm::Integers(_) | SetForm::Small(_) => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Makes an intset of a set whose members are all integers, if it is not too long for one.
    pub fn make_integers(&mut self, limits: SetLimits) {
        if matches!(self.form, SetForm::Integers(_)) || self.len() as u64 > limits.intset_max() {
            return;
        }
        if let Some(integers) = self.iter().map(|member| member.integer()).collect() {
            self.form = SetForm::Integers(IntSet::from_integers(integers));
        }
    }

    /// Gives a small set the encoding "hashtable", in the form that suits one more member and about so many bytes in all.
    fn outgrow(&mut self, total_bytes: usize, limits: SetLimits) {
        if !limits.allow_outgrown(self.len() + 1, total_bytes) {
            return self.make_large();
        }
        if let SetForm::Integers(_) = self.form {
            self.make_small();
        }
        if let SetForm::Small(members) = &mut self.form {
            members.mark_outgrown();
        }
    }

    fn make_small(&mut self) {
        let mut listpack = Listpack::new();
        for member in self.iter() {
            match member {
                Element::Integer(integer) => listpack.push_back_integer(integer),
                Element::Bytes(bytes) => listpack.push_back(bytes),
            };
        }
        self.form = SetForm::Small(listpack);
    }

    fn make_large(&mut self) {
        let mut map = PackedMap::new();
        for member in self.iter() {
            map.insert(member.as_bytes(&mut Digits::new()), b"");
        }
        self.form = SetForm::Large(Box::new(map));
    }

    /// Puts in a member that is not there, whatever the limits say. Not for intsets.
    fn push(&mut self, member: Element<'_>) {
        match (&mut self.form, member) {
            (SetForm::Small(listpack), Element::Integer(integer)) => {
                listpack.push_back_integer(integer);
            }
            (SetForm::Small(listpack), Element::Bytes(bytes)) => {
                listpack.push_back(bytes);
            }
            (SetForm::Large(map), member) => {
                map.insert(member.as_bytes(&mut Digits::new()), b"");
            }
            (SetForm::Integers(_), _) => unreachable!("an intset changes its form first"),
        }
    }

    /// Defragments one part, for `Object::move_part`.
    pub(super) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.form {
            SetForm::Integers(integers) => integers.move_blocks(mover),
            SetForm::Small(listpack) => listpack.move_blocks(mover),
            SetForm::Large(map) => return mover.with_first(part, map).move_part(part, mover),
        }
        false
    }
}

impl Share for Set {
    fn share(&mut self) -> Self {
        match &mut self.form {
            SetForm::Large(large) => Set { form: SetForm::Large(large.share()) },
            _ => self.clone(),
        }
    }
}

/// Whether the integers and one more member of `bytes` would make a listpack. Takes every integer to be as long as the longest.
fn fits_listpack(integers: &IntSet, bytes: usize, limits: SetLimits) -> bool {
    let ends = [integers.min(), integers.max()];
    let digits = |end: &Option<i64>| end.map_or(0, |integer| Digits::new().format(integer).len());
    let longest = ends.iter().map(digits).max().unwrap_or(0);
    (integers.len() as u64) < limits.listpack_entries
        && bytes.max(longest) as u64 <= limits.listpack_value_bytes
        && integers.len().saturating_mul(longest).saturating_add(bytes) <= LISTPACK_MAX_BYTES
}

/// Members of a set.
#[derive(Clone)]
pub enum SetIter<'a> {
    Integers { integers: &'a IntSet, next: usize },
    Small(listpack::Iter<'a>),
    Large(packed_map::Iter<'a>),
}

impl<'a> Iterator for SetIter<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            SetIter::Integers { integers, next } => {
                let integer = integers.get(*next)?;
                *next += 1;
                Some(Element::Integer(integer))
            }
            SetIter::Small(elements) => elements.next(),
            SetIter::Large(members) => members.next().map(|(member, _)| Element::Bytes(member)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const LIMITS: SetLimits = SetLimits { intset_entries: 6, listpack_entries: 4, listpack_value_bytes: 5 };

    fn texts(set: &Set) -> Vec<Vec<u8>> {
        set.iter().map(|member| member.to_vec()).collect()
    }

    fn of(members: &[&str]) -> Set {
        let mut set = Set::default();
        for member in members {
            assert!(set.add(Element::Bytes(member.as_bytes()), LIMITS));
        }
        set
    }

    #[test]
    fn the_form_follows_from_what_was_added() {
        for (members, form) in [
            (&["1", "2", "3", "4", "5", "6"][..], "intset"),
            (&["1", "2", "3", "4", "5", "6", "7"], "hashtable"),
            (&["1", "2", "x"], "listpack"),
            (&["1", "2", "3", "x"], "listpack"),
            (&["1", "2", "3", "4", "x"], "hashtable"),
            (&["x", "y", "z", "1", "2"], "hashtable"),
            (&["x", "12345"], "listpack"),
            (&["x", "123456"], "hashtable"),
            (&["123456", "x"], "hashtable"),
            (&["-12345"], "intset"),
            (&["-12345", "x"], "hashtable"),
            (&["01"], "listpack"),
        ] {
            assert_eq!(of(members).encoding_name(), form, "{members:?}");
        }
        let form = |first: &str, count| Set::for_first(first.as_bytes(), count, LIMITS).encoding_name();
        assert_eq!(
            [form("1", 6), form("1", 7), form("x", 4), form("x", 5)],
            ["intset", "hashtable", "listpack", "hashtable"]
        );
    }

    #[test]
    fn a_tiny_set_with_a_long_member_is_a_listpack_that_clients_know_as_a_table() {
        let limits = SetLimits { intset_entries: 512, listpack_entries: 128, listpack_value_bytes: 64 };
        for (short_count, long_bytes, is_small) in [(0, 65, true), (15, 3000, true), (16, 65, false), (1, 5000, false)]
        {
            let mut members: Vec<Vec<u8>> = (0..short_count).map(|number: u8| number.to_string().into()).collect();
            members.push(vec![b'm'; long_bytes]);
            let mut grown = Set::default();
            assert!(members.iter().all(|member| grown.add(Element::Bytes(member), limits)));
            for mut set in [grown, Set::from_members(members.iter().map(Vec::as_slice), limits).unwrap()] {
                assert_eq!(matches!(set.form(), SetForm::Small(_)), is_small, "{short_count} and {long_bytes}");
                assert!(set.remove(Element::Bytes(&members[usize::from(short_count)])));
                assert_eq!(set.encoding_name(), "hashtable");
                assert!((100..117).all(|number| set.add(Element::Integer(number), limits)));
                assert!(matches!(set.form(), SetForm::Large(_)));
            }
        }
    }

    #[test]
    fn only_integers_that_fit_their_form_are_merged() {
        let (odd, small) = (of(&["-1", "3", "70000"]), of(&["1", "2", "3", "4"]));
        let union = Set::union_of_integers(&[&odd, &small, &odd, &small, &odd], LIMITS).unwrap();
        assert_eq!(texts(&union), texts(&of(&["-1", "1", "2", "3", "4", "70000"])));
        assert!(Set::union_of_integers(&[&odd, &small, &of(&["5"])], LIMITS).is_none());
        assert!(Set::union_of_integers(&[&odd, &of(&["a"])], LIMITS).is_none());
        assert!(Set::union_of_integers(&[], LIMITS).unwrap().is_empty());
    }

    #[test]
    fn removing_changes_no_form() {
        let mut set = of(&["x", "1", "2"]);
        assert!(set.remove(Element::Bytes(b"x")));
        assert_eq!((set.encoding_name(), texts(&set)), ("listpack", vec![b"1".to_vec(), b"2".to_vec()]));
        set.make_integers(LIMITS);
        assert_eq!(set.encoding_name(), "intset");
    }

    fn any_member() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            (-5i64..5).prop_map(|number| number.to_string().into_bytes()),
            any::<i64>().prop_map(|number| number.to_string().into_bytes()),
            "[a-c]{0,2}".prop_map(String::into_bytes),
            "0[0-9]|[a-c]{5,7}".prop_map(String::into_bytes),
        ]
    }

    proptest! {
        #[test]
        fn does_what_a_set_does_in_every_form(
            steps in proptest::collection::vec((0u8..3, any_member()), 0..60),
            mut left in 0usize..30,
        ) {
            let (mut set, mut model) = (Set::default(), BTreeSet::new());
            for (kind, member) in steps {
                let element = Needle::new(&member).element();
                if kind > 0 {
                    prop_assert_eq!(set.add(element, LIMITS), model.insert(member.clone()));
                } else {
                    prop_assert_eq!(set.remove(Element::Bytes(&member)), model.remove(&member));
                }
                prop_assert_eq!(set.contains(element), model.contains(&member));
                prop_assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
                let mut members = texts(&set);
                members.sort();
                prop_assert!(members.iter().eq(&model));
                let mut scanned = Vec::new();
                prop_assert_eq!(set.scan(0, usize::MAX, &mut |member| scanned.push(member.to_vec())), 0);
                prop_assert_eq!(scanned.len(), model.len());
            }
            let mut random = Random::new(left as u64);
            while let Some(member) = set.random(&mut random).map(|member| member.to_vec()) && left > 0 {
                prop_assert!(model.remove(&member) && set.remove(Element::Bytes(&member)));
                left -= 1;
            }
        }
    }
}
