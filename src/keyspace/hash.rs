//! Hashes: fields with a value each. A listpack of pairs while small, a `PackedMap` from then on; never back.
//! A `tiny` hash keeps its listpack beside a long field or value, although its encoding is "hashtable".
//!
//! Called by the hash commands, by SORT and by whatever writes values out. The limits of the small form come with every call
//! that adds: the keyspace knows no configuration.
//!
//! While a field has an expiry, a small hash is a row of records (`small_expiring`). A large one keeps such fields
//! apart (`expiring`). That takes some hundred bytes, so a tiny hash with an expiry has records whatever the limits say.
//! A `Hash` knows no clock and shows all fields. Clients see it through [`LiveHash`].

mod expiring;
mod live;
mod small_expiring;
#[cfg(test)]
mod tests;

use hashbrown::HashSet;

use expiring::ExpiringFields;
pub use expiring::FIELD_EXPIRY_MAX;
pub(super) use live::BEFORE_ALL;
pub use live::LiveHash;
use small_expiring::{Record, SmallExpiring};

use super::block::Block;
use super::defragmentation::Mover;
use super::listpack::{self, At, Element, Listpack, Needle};
use super::packed_map::{self, PackedMap};
use super::tiny::is_tiny;
use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::base::sharing::Share;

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

impl HashLimits {
    /// Whether a hash of `count` fields is small. `parts` are its fields and values.
    fn admit<'a>(self, count: usize, parts: impl Iterator<Item = &'a [u8]> + Clone) -> bool {
        count as u64 <= self.entries
            && parts.clone().all(|part| part.len() as u64 <= self.value_bytes)
            && parts.map(<[u8]>::len).sum::<usize>() <= LISTPACK_MAX_BYTES
    }
}

/// What [`Hash::edit_fields`] does to one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldEdit {
    Keep,
    /// Sets or removes its expiry.
    Expire(Option<UnixMillis>),
    Remove,
}

/// Gets the value and the expiry of the next field, if that exists.
pub type Decide<'d> = &'d mut dyn FnMut(Option<(Element<'_>, Option<UnixMillis>)>) -> FieldEdit;

/// A hash.
#[derive(Clone, Debug, Default)]
pub struct Hash {
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    /// Field, value, field, value ... in the order in which the fields came.
    Small(Listpack),
    /// At least one field has an expiry.
    SmallExpiring(SmallExpiring),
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

    /// The same for a listpack that has been a hash.
    #[inline]
    pub(super) fn small(pairs: Listpack) -> Hash {
        Hash { form: Form::Small(pairs) }
    }

    /// The hash whose [`Hash::records`] fill this block.
    #[inline]
    pub(super) fn small_expiring(records: Block) -> Hash {
        Hash { form: Form::SmallExpiring(SmallExpiring::in_block(records)) }
    }

    /// The bytes of a small hash in which a field has an expiry.
    #[inline]
    pub(super) fn records(&self) -> Option<&[u8]> {
        if let Form::SmallExpiring(small) = &self.form { Some(small.as_bytes()) } else { None }
    }

    /// A hash of fields and values that were stored one by one, in the form that Redis chooses for them when it loads
    /// them. `None` when a field is there twice.
    pub fn from_pairs<'a>(
        pairs: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone,
        limits: HashLimits,
    ) -> Option<Hash> {
        let parts = pairs.clone().flat_map(|(field, value)| [field, value]);
        let is_admitted = limits.admit(pairs.len(), parts.clone());
        let bytes = || parts.clone().map(<[u8]>::len).sum();
        if is_admitted || pairs.len() as u64 <= limits.entries && is_tiny(pairs.len(), bytes()) {
            let mut listpack = Listpack::new().with_outgrown(!is_admitted);
            listpack.push_back_all(parts.map(Needle::new));
            listpack.check_unique(2).ok()?;
            return Hash::from_listpack(listpack);
        }
        let mut hash = Hash::large();
        pairs.into_iter().all(|(field, value)| hash.set(field, value, limits)).then_some(hash)
    }

    /// As [`Hash::from_pairs`], for fields that may have an expiry.
    pub fn from_records(records: Vec<Record<'_>>, limits: HashLimits) -> Option<Hash> {
        let pairs = records.iter().map(|&(field, value, _)| (field, value));
        if records.iter().all(|(.., expiry)| expiry.is_none()) {
            return Hash::from_pairs(pairs, limits);
        }
        if limits.admit(records.len(), pairs.flat_map(|(field, value)| [field, value])) {
            let is_unique = records.iter().map(|(field, ..)| *field).collect::<HashSet<_>>().len() == records.len();
            return is_unique.then(|| Hash { form: Form::SmallExpiring(SmallExpiring::of_records(records)) });
        }
        let mut hash = Hash::large();
        let is_unique = records.into_iter().all(|(field, value, expiry)| hash.store(field, value, expiry));
        hash.compact_if_tiny();
        is_unique.then_some(hash)
    }

    /// An empty hash in the large form, for many fields.
    pub fn large() -> Hash {
        Hash::from_map(PackedMap::new())
    }

    /// A hash in the large form, whose fields have no expiry.
    pub fn from_map(map: PackedMap) -> Hash {
        Hash { form: Form::Large(Box::new(map), None) }
    }

    /// The pairs, if the encoding is "listpack".
    #[inline]
    pub fn listpack(&self) -> Option<&Listpack> {
        self.pairs().filter(|pairs| !pairs.is_outgrown())
    }

    /// The pairs, if the hash is small and no field has an expiry, whatever the encoding is.
    #[inline]
    pub(super) fn pairs(&self) -> Option<&Listpack> {
        if let Form::Small(listpack) = &self.form { Some(listpack) } else { None }
    }

    /// The pairs, if the hash is large and no field has an expiry.
    pub(super) fn map(&self) -> Option<&PackedMap> {
        if let Form::Large(map, None) = &self.form { Some(map) } else { None }
    }

    /// Whether the hash has left its small forms.
    #[inline]
    pub fn is_large(&self) -> bool {
        matches!(self.form, Form::Large(..))
    }

    /// What OBJECT ENCODING answers: Redis's name for the like form.
    pub fn encoding_name(&self) -> &'static str {
        match &self.form {
            Form::Small(pairs) if !pairs.is_outgrown() => "listpack",
            Form::SmallExpiring(small) if !small.has_outgrown() => "listpackex",
            Form::Small(_) | Form::SmallExpiring(_) | Form::Large(..) => "hashtable",
        }
    }

    /// Whether the encoding is "hashtable".
    fn has_outgrown(&self) -> bool {
        match &self.form {
            Form::Small(pairs) => pairs.is_outgrown(),
            Form::SmallExpiring(small) => small.has_outgrown(),
            Form::Large(..) => true,
        }
    }

    /// Fields.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Small(listpack) => listpack.len() / 2,
            Form::SmallExpiring(small) => small.len(),
            Form::Large(map, expiring) => map.len() + expiring.as_ref().map_or(0, |expiring| expiring.len()),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        match &self.form {
            Form::Small(listpack) => listpack.is_empty(),
            Form::SmallExpiring(_) => false,
            Form::Large(map, expiring) => map.is_empty() && expiring.is_none(),
        }
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        match &self.form {
            Form::Small(listpack) => listpack.memory_bytes(),
            Form::SmallExpiring(small) => small.memory_bytes(),
            Form::Large(map, expiring) => {
                let expiring = expiring.as_ref().map_or(0, |expiring| expiring.memory_bytes(samples));
                size_of::<PackedMap>() + map.memory_bytes(samples) + expiring
            }
        }
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        match &self.form {
            Form::Small(_) | Form::SmallExpiring(_) => 1,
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
            Form::SmallExpiring(small) => {
                let (_, value, expiry) = small.get(field)?;
                expiry.is_none_or(|expiry| expiry >= now).then_some(Element::Bytes(value))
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
            Form::SmallExpiring(_) | Form::Large(..) => self.get(field).is_some(),
        }
    }

    /// Chooses the form for what is about to be set all at once, fields and values: a listpack that would have to
    /// change its form in between changes it now. Counts fields that are there already, as Redis does.
    pub fn make_room<'a>(&mut self, parts: impl ExactSizeIterator<Item = &'a [u8]>, limits: HashLimits) {
        let Form::Small(listpack) = &self.form else { return };
        let (count, mut total_bytes) = (parts.len() / 2, listpack.total_bytes());
        if count as u64 > limits.entries {
            return self.make_large();
        }
        let each_fits = parts.into_iter().all(|part| {
            total_bytes = total_bytes.saturating_add(part.len());
            part.len() as u64 <= limits.value_bytes
        });
        if total_bytes > LISTPACK_MAX_BYTES {
            self.make_large();
        } else if !each_fits {
            self.outgrow_listpack(count, 0);
        }
    }

    /// Makes a listpack outgrown before it gets so many fields and bytes, or large if either they or it are not tiny.
    #[inline(never)]
    fn outgrow_listpack(&mut self, count: usize, bytes: usize) {
        let Form::Small(pairs) = &mut self.form else { return };
        if is_tiny(count, bytes) && is_tiny(pairs.len() / 2, pairs.total_bytes()) {
            pairs.mark_outgrown();
        } else {
            self.make_large();
        }
    }

    /// Sets the value of a field and removes its expiry; true when the field is new.
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        let longest = field.len().max(value.len()) as u64;
        if longest > limits.value_bytes && matches!(self.form, Form::Small(_)) {
            self.outgrow_listpack(1, field.len() + value.len());
        }
        match &mut self.form {
            Form::Large(map, expiring) => map.insert(field, value) && !remove_expiring(expiring, field),
            Form::SmallExpiring(_) => self.set_within(field, value, None, limits),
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
                let count = listpack.len() / 2;
                if count as u64 > limits.entries || listpack.is_outgrown() && !is_tiny(count, listpack.total_bytes()) {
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
            Form::SmallExpiring(_) => self.edit_small_expiring(|small| small.remove(field)),
            Form::Small(listpack) => {
                let found = find_field(listpack, field);
                if let Some(at) = found {
                    listpack.remove_range(at, 2);
                }
                found.is_some()
            }
        }
    }

    /// Every field with its value: in the order in which they came while the hash is small and has no expiries.
    pub fn iter(&self) -> HashIter<'_> {
        self.iter_at(BEFORE_ALL)
    }

    #[inline]
    fn iter_at(&self, now: UnixMillis) -> HashIter<'_> {
        match &self.form {
            Form::Small(listpack) => HashIter::Small(listpack.iter()),
            Form::SmallExpiring(small) => {
                let mut records = small.iter();
                small.before(now).for_each(|_| _ = records.next());
                HashIter::SmallExpiring(records)
            }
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
            Form::SmallExpiring(small) => self.iter().nth(random.below(small.len() as u64) as usize),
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
            Form::SmallExpiring(small) => {
                small
                    .iter()
                    .for_each(|(field, value, expiry)| visit(Element::Bytes(field), Element::Bytes(value), expiry));
                0
            }
            Form::Small(_) => {
                self.iter().for_each(|(field, value)| visit(field, value, None));
                0
            }
        }
    }

    /// Whether any field has an expiry. In the keyspace, only `Entry::edit_hash` may change such a hash or make one.
    #[inline]
    pub fn has_expiries(&self) -> bool {
        matches!(self.form, Form::SmallExpiring(_) | Form::Large(_, Some(_)))
    }

    /// The expiry of a field. `None` if the field has none, or does not exist.
    pub fn expiry(&self, field: &[u8]) -> Option<UnixMillis> {
        match &self.form {
            Form::Small(_) => None,
            Form::SmallExpiring(small) => small.get(field)?.2,
            Form::Large(_, expiring) => expiring.as_ref()?.get(field).map(|(_, expiry)| expiry),
        }
    }

    #[inline]
    pub fn earliest_expiry(&self) -> Option<UnixMillis> {
        match &self.form {
            Form::Small(_) => None,
            Form::SmallExpiring(small) => small.earliest(),
            Form::Large(_, expiring) => expiring.as_ref()?.earliest(),
        }
    }

    /// Counts the fields whose expiry is before `now`.
    #[inline]
    fn count_before(&self, now: UnixMillis) -> usize {
        match &self.form {
            Form::Small(_) | Form::Large(_, None) => 0,
            Form::SmallExpiring(small) => small.before(now).count(),
            Form::Large(_, Some(expiring)) => expiring.count_before(now),
        }
    }

    /// The fields that have an expiry, in no particular order.
    pub fn expiries(&self) -> impl Iterator<Item = (&[u8], UnixMillis)> {
        let (small, large) = match &self.form {
            Form::Small(_) => (None, None),
            Form::SmallExpiring(small) => (Some(small.iter()), None),
            Form::Large(_, expiring) => (None, expiring.as_ref().map(|expiring| expiring.iter())),
        };
        let of_small = small.into_iter().flatten().map_while(|(field, _, expiry)| Some((field, expiry?)));
        of_small.chain(large.into_iter().flatten().map(|(field, _, expiry)| (field, expiry)))
    }

    /// Sets the value and the expiry of a field; true when the field is new. The expiry is brought into the range 1 to
    /// [`FIELD_EXPIRY_MAX`].
    pub fn set_expiring(&mut self, field: &[u8], value: &[u8], expiry: UnixMillis, limits: HashLimits) -> bool {
        self.set_within(field, value, Some(expiry), limits)
    }

    /// [`Hash::set_expiring`] for each pair of a field and a value. A hash that stays small is rewritten only once.
    pub fn set_all_expiring(&mut self, pairs: &[[&[u8]; 2]], expiry: UnixMillis, limits: HashLimits) {
        /// Fewer fields are inserted faster one by one.
        const PAIRS_MIN: usize = 3;
        let lengths = || pairs.as_flattened().iter().map(|text| text.len());
        let may_fit = |old_bytes: usize| {
            (PAIRS_MIN as u64..=limits.entries).contains(&(pairs.len() as u64))
                && lengths().all(|length| length as u64 <= limits.value_bytes)
                && old_bytes + lengths().sum::<usize>() <= LISTPACK_MAX_BYTES / 2
        };
        let changed = match &self.form {
            Form::Small(old) if !old.is_outgrown() && may_fit(old.total_bytes()) => {
                Some(SmallExpiring::of_pairs(old).with_all(pairs, expiry))
            }
            Form::SmallExpiring(old) if !old.has_outgrown() && may_fit(old.as_bytes().len()) => {
                Some(old.with_all(pairs, expiry))
            }
            _ => None,
        };
        match changed.filter(|small| small.len() as u64 <= limits.entries) {
            Some(small) => self.form = Form::SmallExpiring(small),
            None => pairs.iter().for_each(|[field, value]| _ = self.set_expiring(field, value, expiry, limits)),
        }
    }

    /// As [`Hash::set`], but the field keeps its expiry.
    #[inline]
    pub fn update(&mut self, field: &[u8], value: &[u8], limits: HashLimits) -> bool {
        match self.expiry(field) {
            Some(expiry) => self.set_expiring(field, value, expiry, limits),
            None => self.set(field, value, limits),
        }
    }

    /// Sets or removes the expiry of a field, if the field exists.
    pub fn set_expiry(&mut self, field: &[u8], expiry: Option<UnixMillis>) {
        if let Some(value) = self.get(field).map(|value| value.to_vec()) {
            self.store(field, &value, expiry);
            self.compact_if_tiny();
        }
    }

    /// Edits these fields one after the other, as `decide` says. Its answer for a field that does not exist is ignored.
    pub fn edit_fields(&mut self, fields: &[&[u8]], decide: Decide<'_>) {
        /// For fewer fields, a listpack is not worth a copy in another form.
        const COPIED_FIELDS_MIN: usize = 4;
        match &self.form {
            Form::SmallExpiring(_) => _ = self.edit_small_expiring(|small| small.edit_fields(fields, decide)),
            Form::Small(pairs) if fields.len() >= COPIED_FIELDS_MIN => {
                let mut small = SmallExpiring::of_pairs(pairs);
                if small.edit_fields(fields, decide) {
                    self.form = if small.earliest().is_some() {
                        Form::SmallExpiring(small)
                    } else {
                        Form::Small(small.to_pairs())
                    };
                }
            }
            _ => {
                fields.iter().for_each(|field| match decide(self.get(field).map(|value| (value, self.expiry(field)))) {
                    FieldEdit::Keep => {}
                    FieldEdit::Expire(expiry) => self.set_expiry(field, expiry),
                    FieldEdit::Remove => _ = self.remove(field),
                })
            }
        }
    }

    /// The field with the earliest expiry, if that is before `now`.
    pub fn first_expired(&self, now: UnixMillis) -> Option<&[u8]> {
        match &self.form {
            Form::Small(_) => None,
            Form::SmallExpiring(small) => small.before(now).next(),
            Form::Large(_, expiring) => expiring.as_ref()?.first_before(now),
        }
    }

    /// As [`Hash::store`], and chooses the form that the limits and the size of the hash ask for.
    #[inline(never)]
    fn set_within(&mut self, field: &[u8], value: &[u8], expiry: Option<UnixMillis>, limits: HashLimits) -> bool {
        let total_bytes = match &self.form {
            Form::Small(listpack) => listpack.total_bytes(),
            Form::SmallExpiring(small) => small.as_bytes().len(),
            Form::Large(..) => {
                let is_new = self.store(field, value, expiry);
                self.compact_if_tiny();
                return is_new;
            }
        };
        let longest = field.len().max(value.len());
        let is_too_long = longest as u64 > limits.value_bytes;
        if is_too_long && !is_tiny(1, longest) || total_bytes + field.len() + value.len() > LISTPACK_MAX_BYTES {
            self.make_large();
        }
        let is_new = self.store(field, value, expiry);
        if !self.is_large() && (self.has_outgrown() || is_too_long || self.len() as u64 > limits.entries) {
            match (self.is_tiny(), &mut self.form) {
                (true, Form::Small(pairs)) => pairs.mark_outgrown(),
                (true, Form::SmallExpiring(small)) => small.mark_outgrown(),
                _ => self.make_large(),
            }
        }
        is_new
    }

    /// Sets the value and the expiry of a field, and returns whether the field is new. Looks at no limits.
    fn store(&mut self, field: &[u8], value: &[u8], expiry: Option<UnixMillis>) -> bool {
        let Form::Large(map, expiring) = &mut self.form else {
            return self.edit_small_expiring(|small| small.insert(field, value, expiry));
        };
        let Some(expiry) = expiry else { return map.insert(field, value) && !remove_expiring(expiring, field) };
        let was_plain = map.remove(field);
        if was_plain && map.is_empty() {
            **map = PackedMap::new();
        }
        expiring.get_or_insert_default().insert(field, value, expiry) && !was_plain
    }

    /// Changes a small hash in its form with expiries. If no expiry is left, it gets its plain form again.
    #[inline(never)]
    fn edit_small_expiring(&mut self, edit: impl FnOnce(&mut SmallExpiring) -> bool) -> bool {
        if let Form::Small(pairs) = &self.form {
            self.form = Form::SmallExpiring(SmallExpiring::of_pairs(pairs));
        }
        let Form::SmallExpiring(small) = &mut self.form else { unreachable!("the hash is small") };
        let outcome = edit(small);
        if small.earliest().is_none() {
            self.form = Form::Small(small.to_pairs());
        }
        outcome
    }

    fn is_tiny(&self) -> bool {
        let bytes_of = |element: Element<'_>| element.as_bytes(&mut Default::default()).len();
        is_tiny(self.len(), 0) && is_tiny(0, self.iter().map(|(field, value)| bytes_of(field) + bytes_of(value)).sum())
    }

    /// Turns a large hash that has expiries into records, if it is tiny.
    fn compact_if_tiny(&mut self) {
        if matches!(self.form, Form::Large(_, Some(_))) && self.is_tiny() {
            let mut small = SmallExpiring::of_pairs(&Listpack::new());
            self.scan_with_expiries(0, usize::MAX, &mut |field, value, expiry| {
                small.insert(field.as_bytes(&mut Default::default()), value.as_bytes(&mut Default::default()), expiry);
            });
            small.mark_outgrown();
            self.form = Form::SmallExpiring(small);
        }
    }

    fn make_large(&mut self) {
        let mut large = Hash::large();
        self.scan_with_expiries(0, usize::MAX, &mut |field, value, expiry| {
            large.store(field.as_bytes(&mut Default::default()), value.as_bytes(&mut Default::default()), expiry);
        });
        *self = large;
    }

    /// Defragments one part, for `Object::move_part`.
    pub(super) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.form {
            Form::Small(listpack) => {
                listpack.move_blocks(mover);
                false
            }
            Form::SmallExpiring(small) => {
                small.move_blocks(mover);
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
            Form::Small(_) | Form::SmallExpiring(_) => self.clone(),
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
    SmallExpiring(small_expiring::Iter<'a>),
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
            HashIter::SmallExpiring(records) => {
                records.next().map(|(field, value, _)| (Element::Bytes(field), Element::Bytes(value)))
            }
            HashIter::Large(pairs) => pairs.next().map(|(field, value)| (Element::Bytes(field), Element::Bytes(value))),
            HashIter::Expiring(both, now) => {
                let (plain, expiring) = &mut **both;
                let live = || expiring.find(|(.., expiry)| *expiry >= *now).map(|(field, value, _)| (field, value));
                plain.next().or_else(live).map(|(field, value)| (Element::Bytes(field), Element::Bytes(value)))
            }
        }
    }
}
