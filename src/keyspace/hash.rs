//! Hashes: fields with a value each. A listpack of pairs while small, a `PackedMap` from then on; never back.
//!
//! Called by the hash commands, by SORT and by whatever writes values out. The limits of the small form come with every call
//! that adds: the keyspace knows no configuration.
//!
//! A field with an expiry makes the hash large, and is kept in `expiring`. A `Hash` knows no clock and shows all fields.
//! Clients see it through [`LiveHash`].

mod expiring;
mod live;

use expiring::ExpiringFields;
pub use expiring::FIELD_EXPIRY_MAX;
pub(super) use live::BEFORE_ALL;
pub use live::LiveHash;

use super::defragmentation::Mover;
use super::listpack::{self, At, Element, Listpack, Needle};
use super::packed_map::{self, PackedMap};
use super::sharing::Share;
use crate::base::clock::UnixMillis;
use crate::base::random::Random;

/// A listpack does not grow beyond this, whatever the settings say.
pub(super) const LISTPACK_MAX_BYTES: usize = 1 << 30;

/// When a hash leaves its small form.
#[derive(Clone, Copy, Debug)]
pub struct HashLimits {
    /// `hash-max-listpack-entries`: fields.
    pub entries: u64,
    /// `hash-max-listpack-value`: bytes of a field or value.
    pub value_bytes: u64,
}

/// A hash.
#[derive(Clone, Debug, Default)]
pub struct Hash {
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    /// Field, value, field, value ... in the order in which the fields came.
    Small(Listpack),
    /// The fields without an expiry, and those with one if there are any. No field is in both.
    Large(Box<PackedMap>, Option<Box<ExpiringFields>>),
}

const _: () = assert!(size_of::<Hash>() == 24);

impl Default for Form {
    fn default() -> Self {
        Form::Small(Listpack::new())
    }
}

impl Hash {
    /// A hash of the pairs in a listpack, `None` when their number is odd. That no field stands twice is the caller's to check.
    pub fn from_listpack(listpack: Listpack) -> Option<Hash> {
        listpack.len().is_multiple_of(2).then_some(Hash { form: Form::Small(listpack) })
    }

    /// A hash of fields and values that were stored one by one, in the form that Redis chooses for them when it loads
    /// them. `None` when a field is there twice.
    pub fn from_pairs<'a>(
        pairs: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone,
        limits: HashLimits,
    ) -> Option<Hash> {
        let parts = pairs.clone().flat_map(|(field, value)| [field, value]);
        let total: usize = parts.clone().map(<[u8]>::len).sum();
        let fits = pairs.len() as u64 <= limits.entries
            && parts.clone().all(|part| part.len() as u64 <= limits.value_bytes)
            && total <= LISTPACK_MAX_BYTES;
        if fits {
            let mut listpack = Listpack::new();
            listpack.push_back_all(parts.map(Needle::new));
            listpack.check_unique(2).ok()?;
            return Hash::from_listpack(listpack);
        }
        let mut hash = Hash::large();
        pairs.into_iter().all(|(field, value)| hash.set(field, value, limits)).then_some(hash)
    }

    /// An empty hash in the large form, for many fields.
    pub fn large() -> Hash {
        Hash::from_map(PackedMap::new())
    }

    /// A hash in the large form, whose fields have no expiry.
    pub fn from_map(map: PackedMap) -> Hash {
        Hash { form: Form::Large(Box::new(map), None) }
    }

    /// The pairs as a listpack, while the hash is small.
    pub fn listpack(&self) -> Option<&Listpack> {
        if let Form::Small(listpack) = &self.form { Some(listpack) } else { None }
    }

    /// What OBJECT ENCODING answers.
    pub fn encoding_name(&self) -> &'static str {
        match &self.form {
            Form::Small(_) => "listpack",
            Form::Large(..) => "hashtable",
        }
    }

    /// Fields.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Small(listpack) => listpack.len() / 2,
            Form::Large(map, expiring) => map.len() + expiring.as_ref().map_or(0, |expiring| expiring.len()),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            Form::Small(listpack) => listpack.is_empty(),
            Form::Large(map, expiring) => map.is_empty() && expiring.is_none(),
        }
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        match &self.form {
            Form::Small(listpack) => listpack.memory_bytes(),
            Form::Large(map, expiring) => {
                let expiring = expiring.as_ref().map_or(0, |expiring| expiring.memory_bytes(samples));
                size_of::<PackedMap>() + map.memory_bytes(samples) + expiring
            }
        }
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        match &self.form {
            Form::Small(_) => 1,
            Form::Large(map, expiring) => {
                map.free_effort() + expiring.as_ref().map_or(0, |expiring| expiring.free_effort())
            }
        }
    }

    /// Frees parts, for `Object::dismantle`.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        let Form::Large(map, expiring) = &mut self.form else { return true };
        map.dismantle(budget) && expiring.as_mut().is_none_or(|expiring| expiring.dismantle(budget))
    }

    /// The value of a field.
    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<Element<'_>> {
        self.get_at(field, BEFORE_ALL)
    }

    /// The value of a field, unless its expiry is before `now`.
    #[inline]
    fn get_at(&self, field: &[u8], now: UnixMillis) -> Option<Element<'_>> {
        match &self.form {
            Form::Small(listpack) => {
                let at = find_field(listpack, field)?;
                Some(listpack.get(listpack.next(at)?))
            }
            Form::Large(map, expiring) => {
                let of_expiring = || expiring.as_ref()?.get(field).filter(|(_, expiry)| *expiry >= now);
                map.get(field).or_else(|| Some(of_expiring()?.0)).map(Element::Bytes)
            }
        }
    }

    pub fn contains(&self, field: &[u8]) -> bool {
        match &self.form {
            Form::Small(listpack) => find_field(listpack, field).is_some(),
            Form::Large(..) => self.get(field).is_some(),
        }
    }

    /// Chooses the form for what is about to be set all at once, fields and values: a listpack that would have to
    /// change its form in between changes it now. Counts fields that are there already, as Redis does.
    pub fn make_room<'a>(&mut self, parts: impl ExactSizeIterator<Item = &'a [u8]>, limits: HashLimits) {
        let Form::Small(listpack) = &self.form else { return };
        let fits = parts.len() as u64 / 2 <= limits.entries && {
            let mut total_bytes = listpack.total_bytes();
            let each_fits = parts.into_iter().all(|part| {
                total_bytes = total_bytes.saturating_add(part.len());
                part.len() as u64 <= limits.value_bytes
            });
            each_fits && total_bytes <= LISTPACK_MAX_BYTES
        };
        if !fits {
            self.make_large();
        }
    }

    /// Sets the value of a field and removes its expiry; true when the field is new.
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        let longest = field.len().max(value.len()) as u64;
        if longest > limits.value_bytes && matches!(self.form, Form::Small(_)) {
            self.make_large();
        }
        match &mut self.form {
            Form::Large(map, expiring) => map.insert(field, value) && !remove_expiring(expiring, field),
            Form::Small(listpack) => {
                let found = find_field(listpack, field).and_then(|at| listpack.next(at));
                match found {
                    Some(at) => {
                        listpack.replace(at, value);
                    }
                    None => {
                        listpack.push_back(field);
                        listpack.push_back(value);
                    }
                }
                if listpack.len() as u64 / 2 > limits.entries {
                    self.make_large();
                }
                found.is_none()
            }
        }
    }

    /// Removes a field; whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        match &mut self.form {
            Form::Large(map, expiring) => map.remove(field) || remove_expiring(expiring, field),
            Form::Small(listpack) => {
                let found = find_field(listpack, field);
                if let Some(at) = found {
                    listpack.remove_range(at, 2);
                }
                found.is_some()
            }
        }
    }

    /// Every field with its value: in the order in which they came while the hash is small, in none after.
    pub fn iter(&self) -> HashIter<'_> {
        self.iter_at(BEFORE_ALL)
    }

    #[inline]
    fn iter_at(&self, now: UnixMillis) -> HashIter<'_> {
        match &self.form {
            Form::Small(listpack) => HashIter::Small(listpack.iter()),
            Form::Large(map, None) => HashIter::Large(map.iter()),
            Form::Large(map, Some(expiring)) => HashIter::Expiring(Box::new((map.iter(), expiring.iter())), now),
        }
    }

    /// Any field with its value, each as likely as the others.
    pub fn random(&self, random: &mut Random) -> Option<(Element<'_>, Element<'_>)> {
        match &self.form {
            Form::Large(_, Some(expiring)) if random.below(self.len() as u64) < expiring.len() as u64 => {
                expiring.random(random).map(|(field, value, _)| (Element::Bytes(field), Element::Bytes(value)))
            }
            Form::Large(map, _) => {
                map.random(random).map(|(field, value)| (Element::Bytes(field), Element::Bytes(value)))
            }
            Form::Small(listpack) => {
                let nth = random.below(listpack.len() as u64 / 2);
                let at = listpack.seek(nth as i64 * 2)?;
                Some((listpack.get(at), listpack.get(listpack.next(at)?)))
            }
        }
    }

    /// Visits about `count` fields from `cursor` on, all of them while the hash is small; returns where to go on, 0 at
    /// the end. A field that is there throughout the walk is visited at least once.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(Element<'_>, Element<'_>)) -> u64 {
        self.scan_with_expiries(cursor, count, &mut |field, value, _| visit(field, value))
    }

    /// As [`Hash::scan`], with the expiry of each field.
    pub fn scan_with_expiries(
        &self,
        cursor: u64,
        count: usize,
        visit: &mut impl FnMut(Element<'_>, Element<'_>, Option<UnixMillis>),
    ) -> u64 {
        match &self.form {
            Form::Large(map, None) => map.scan(cursor, count, &mut |field, value| {
                visit(Element::Bytes(field), Element::Bytes(value), None);
            }),
            Form::Large(map, Some(expiring)) => expiring.scan_with(map, cursor, count, &mut |field, value, expiry| {
                visit(Element::Bytes(field), Element::Bytes(value), expiry);
            }),
            Form::Small(_) => {
                self.iter().for_each(|(field, value)| visit(field, value, None));
                0
            }
        }
    }

    #[inline]
    fn expiring(&self) -> Option<&ExpiringFields> {
        if let Form::Large(_, expiring) = &self.form { expiring.as_deref() } else { None }
    }

    /// Whether any field has an expiry. In the keyspace, only `Entry::edit_hash` may change such a hash or make one.
    #[inline]
    pub fn has_expiries(&self) -> bool {
        self.expiring().is_some()
    }

    /// The expiry of a field. `None` if the field has none, or does not exist.
    pub fn expiry(&self, field: &[u8]) -> Option<UnixMillis> {
        self.expiring()?.get(field).map(|(_, expiry)| expiry)
    }

    #[inline]
    pub fn earliest_expiry(&self) -> Option<UnixMillis> {
        self.expiring()?.earliest()
    }

    /// The fields that have an expiry, in no particular order.
    pub fn expiries(&self) -> impl Iterator<Item = (&[u8], UnixMillis)> {
        self.expiring().into_iter().flat_map(ExpiringFields::iter).map(|(field, _, expiry)| (field, expiry))
    }

    /// Sets the value and the expiry of a field; true when the field is new. The expiry is brought into the range 1 to
    /// [`FIELD_EXPIRY_MAX`].
    pub fn set_expiring(&mut self, field: &[u8], value: &[u8], expiry: UnixMillis) -> bool {
        if matches!(self.form, Form::Small(_)) {
            self.make_large();
        }
        let Form::Large(map, expiring) = &mut self.form else { unreachable!("it is large now") };
        let was_plain = map.remove(field);
        if was_plain && map.is_empty() {
            **map = PackedMap::new();
        }
        expiring.get_or_insert_default().insert(field, value, expiry) && !was_plain
    }

    /// As [`Hash::set`], but the field keeps its expiry.
    #[inline]
    pub fn update(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        match self.expiry(field) {
            Some(expiry) => self.set_expiring(field, value, expiry),
            None => self.set(field, value, limits),
        }
    }

    /// Sets or removes the expiry of a field, if the field exists.
    pub fn set_expiry(&mut self, field: &[u8], expiry: Option<UnixMillis>) {
        let Some(value) = self.get(field).map(|value| value.to_vec()) else { return };
        match (expiry, &mut self.form) {
            (Some(expiry), _) => _ = self.set_expiring(field, &value, expiry),
            (None, Form::Large(map, expiring)) => {
                remove_expiring(expiring, field);
                map.insert(field, &value);
            }
            (None, Form::Small(_)) => {}
        }
    }

    /// Removes and returns the field with the earliest expiry, if that is before `now`.
    pub fn pop_expired(&mut self, now: UnixMillis) -> Option<Box<[u8]>> {
        let Form::Large(_, expiring) = &mut self.form else { return None };
        let field: Box<[u8]> = expiring.as_ref()?.first_before(now)?.into();
        remove_expiring(expiring, &field);
        Some(field)
    }

    fn make_large(&mut self) {
        let mut map = PackedMap::new();
        for (field, value) in self.iter() {
            map.insert(field.as_bytes(&mut Default::default()), value.as_bytes(&mut Default::default()));
        }
        self.form = Form::Large(Box::new(map), None);
    }

    /// Defragments one part, for `Object::move_part`.
    pub(super) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.form {
            Form::Small(listpack) => {
                listpack.move_blocks(mover);
                false
            }
            Form::Large(map, expiring) => {
                mover.with_first(part, map).move_part(part, mover)
                    | expiring.as_mut().is_some_and(|expiring| mover.with_first(part, expiring).move_part(part, mover))
            }
        }
    }
}

impl Share for Hash {
    fn share(&mut self) -> Self {
        match &mut self.form {
            Form::Large(map, expiring) => Hash { form: Form::Large(map.share(), expiring.as_mut().map(Share::share)) },
            Form::Small(_) => self.clone(),
        }
    }
}

/// Removes a field that has an expiry, and returns whether there was one. The last one takes the allocation with it.
#[inline]
fn remove_expiring(expiring: &mut Option<Box<ExpiringFields>>, field: &[u8]) -> bool {
    let Some(fields) = expiring else { return false };
    let was_there = fields.remove(field);
    if fields.is_empty() {
        *expiring = None;
    }
    was_there
}

fn find_field(listpack: &Listpack, field: &[u8]) -> Option<At> {
    listpack.find(listpack.first()?, Needle::new(field), 1)
}

/// Fields with their values.
#[derive(Clone)]
pub enum HashIter<'a> {
    Small(listpack::Iter<'a>),
    Large(packed_map::Iter<'a>),
    /// Leaves out the fields whose expiry is before this time.
    Expiring(Box<(packed_map::Iter<'a>, expiring::Iter<'a>)>, UnixMillis),
}

impl<'a> Iterator for HashIter<'a> {
    type Item = (Element<'a>, Element<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            HashIter::Small(elements) => Some((elements.next()?, elements.next()?)),
            HashIter::Large(pairs) => pairs.next().map(|(field, value)| (Element::Bytes(field), Element::Bytes(value))),
            HashIter::Expiring(both, now) => {
                let (plain, expiring) = &mut **both;
                let live = || expiring.find(|(.., expiry)| *expiry >= *now).map(|(field, value, _)| (field, value));
                plain.next().or_else(live).map(|(field, value)| (Element::Bytes(field), Element::Bytes(value)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const LIMITS: HashLimits = HashLimits { entries: 3, value_bytes: 5 };

    fn pairs(hash: &Hash) -> Vec<(Vec<u8>, Vec<u8>)> {
        hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect()
    }

    #[test]
    fn a_small_hash_keeps_the_order_in_which_fields_came() {
        let mut hash = Hash::default();
        for (field, value) in [("b", "1"), ("a", "2"), ("b", "3"), ("10", "x")] {
            hash.set(field.as_bytes(), value.as_bytes(), LIMITS);
        }
        let expected =
            [("b", "3"), ("a", "2"), ("10", "x")].map(|(f, v)| (f.as_bytes().to_vec(), v.as_bytes().to_vec()));
        assert_eq!((hash.encoding_name(), pairs(&hash)), ("listpack", expected.to_vec()));
        assert!(hash.set(b"c", b"", LIMITS));
        assert_eq!((hash.encoding_name(), hash.len()), ("hashtable", 4));
    }

    #[test]
    fn room_is_made_before_too_much_is_set() {
        let encoding_after = |parts: &[&'static str]| {
            let mut hash = Hash::default();
            hash.make_room(parts.iter().map(|part| part.as_bytes()), LIMITS);
            hash.encoding_name()
        };
        assert_eq!(encoding_after(&["a", "1", "b", "2", "c", "12345"]), "listpack");
        assert_eq!(encoding_after(&["a", "1", "a", "1", "a", "1", "a", "1"]), "hashtable");
        assert_eq!(encoding_after(&["a", "123456"]), "hashtable");
        assert_eq!(encoding_after(&["abcdef", ""]), "hashtable");
    }

    fn any_text() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            (-5i64..5).prop_map(|number| number.to_string().into_bytes()),
            "[a-c]{0,2}".prop_map(String::into_bytes),
            "[0-9]{4,7}".prop_map(String::into_bytes),
        ]
    }

    proptest! {
        #[test]
        fn does_what_a_map_does_in_either_form(
            steps in proptest::collection::vec((0u8..3, any_text(), any_text()), 0..60),
        ) {
            let (mut hash, mut model) = (Hash::default(), BTreeMap::new());
            for (kind, field, value) in steps {
                if kind > 0 {
                    let new = model.insert(field.clone(), value.clone()).is_none();
                    prop_assert_eq!(hash.set(&field, &value, LIMITS), new);
                } else {
                    prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some());
                }
                prop_assert_eq!(hash.get(&field).map(|value| value.to_vec()), model.get(&field).cloned());
                prop_assert_eq!(hash.contains(&field), model.contains_key(&field));
                prop_assert_eq!((hash.len(), hash.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(pairs(&hash).into_iter().collect::<BTreeMap<_, _>>(), model.clone());
                let drawn = hash.random(&mut Random::new(model.len() as u64));
                let is_there = drawn.map(|(field, value)| model.get(&field.to_vec()) == Some(&value.to_vec()));
                prop_assert_eq!(is_there, (!model.is_empty()).then_some(true));
            }
        }
    }
}
