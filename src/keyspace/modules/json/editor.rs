//! All changes of a document, and the records that take them back if a script is undone.
//!
//! A record has the location of a value, and the entries that an edit has replaced there. A packed value is recorded as a whole.

use std::mem::take;
use std::ops::Range;

use super::container::Container;
use super::{Document, Entries, Form, Json, Location, Span, Step, Text, packed};
use crate::base::account::Account;
use crate::keyspace::trail::inverse;
use crate::keyspace::undo::{Room, UndoLog};

/// Mutable access to a document, or to a value within it.
pub struct Editor<'a> {
    value: &'a mut Document,
    mode: Mode<'a>,
}

enum Mode<'a> {
    Plain,
    /// With the bytes of the value's location. An edit that the log has no room for is left out.
    Recorded(&'a mut UndoLog, &'a [u8]),
    /// No container is packed, because earlier records may need the numbers of its members.
    Undoing,
}

/// What an edit has replaced.
enum Old {
    Value(Document),
    /// The length of a long string.
    Length(usize),
    /// The range of the new elements, and the old ones.
    Elements(Range<usize>, Vec<Document>),
    /// The name of a member, with its number and its value if it has existed.
    Member(Box<[u8]>, Option<(u64, Document)>),
}

impl<'a> Editor<'a> {
    /// For a document that belongs to no key.
    #[inline]
    pub fn unrecorded(value: &'a mut Document) -> Self {
        Editor { value, mode: Mode::Plain }
    }

    #[inline]
    pub(in crate::keyspace) fn new(value: &'a mut Document, log: Option<&'a mut UndoLog>) -> Self {
        Editor { value, mode: log.map_or(Mode::Plain, |log| Mode::Recorded(log, &[])) }
    }

    #[inline]
    pub fn view(&self) -> Json<'_> {
        self.value.view()
    }

    /// See [`Document::shared_copy`].
    pub fn shared_copy(&mut self) -> Document {
        self.value.shared_copy()
    }

    /// Replaces the whole value.
    pub fn set(&mut self, new: Document) {
        if self.record(|old, _| Some(Old::Value(take(old)))) {
            *self.value = new;
        }
    }

    /// Lets `change` edit the value at a location. Returns `None` if there is no such value.
    pub fn edit<R>(&mut self, location: Location<'_>, change: impl FnOnce(&mut Editor<'_>) -> R) -> Option<R> {
        let (mut change, mut result) = (Some(change), None);
        self.descend(location, &mut |target| result = change.take().map(|change| change(target)));
        result
    }

    fn descend(&mut self, mut location: Location<'_>, change: &mut dyn FnMut(&mut Editor<'_>)) {
        match location.next() {
            None => change(self),
            Some(step) => self.edit_child(step, &mut |child| child.descend(location, change)),
        }
    }

    /// Lets `change` edit an element or a member, if there is one. A packed one is copied out and put back.
    pub(super) fn edit_child(&mut self, step: Step<'_>, change: &mut dyn FnMut(&mut Editor<'_>)) {
        let mut in_place = |value: &mut Document| match &mut self.mode {
            Mode::Plain => change(&mut Editor::unrecorded(value)),
            Mode::Undoing => change(&mut Editor { value, mode: Mode::Undoing }),
            Mode::Recorded(log, parent) => {
                let mut location = parent.to_vec();
                step.push_to(&mut location);
                change(&mut Editor { value, mode: Mode::Recorded(log, &location) });
            }
        };
        if let Form::Container(container) = &mut self.value.0
            && container.edit_large_child(step, &mut in_place)
        {
            return self.pack_if_small();
        }
        if let Some(mut child) = self.view().child(step).map(Document::from) {
            change(&mut Editor::unrecorded(&mut child));
            self.replace(Span::of(step), vec![child]);
        }
    }

    /// Sets a member of an object. A new one goes to its end. Does nothing to other values.
    pub fn insert(&mut self, name: Text<'_>, value: Document) {
        if matches!(self.view(), Json::Object(_)) {
            self.replace(Span::Member(name.0), vec![value]);
        }
    }

    /// Removes an element or a member, if there is one.
    pub fn remove(&mut self, step: Step<'_>) {
        if self.view().child(step).is_some() {
            self.replace(Span::of(step), Vec::new());
        }
    }

    /// Replaces a range of the elements of an array.
    ///
    /// # Panics
    /// The value is no array, or the range is not within it.
    pub fn splice(&mut self, range: Range<usize>, values: Vec<Document>) {
        assert!(matches!(self.view(), Json::Array(array) if range.start <= range.end && range.end <= array.len()));
        self.replace(Span::Elements(range), values);
    }

    /// Appends to a string. Does nothing to other values.
    pub fn append(&mut self, more: Text<'_>) {
        let Json::String(text) = self.view() else { return };
        if self.value.as_packed().is_some() {
            return self.set(Document::of_string(&[text.0, more.0].concat()));
        }
        let length = text.0.len();
        if self.record(|_, _| Some(Old::Length(length)))
            && let Form::LongString(escaped) = &mut self.value.0
        {
            let spare_bytes = escaped.capacity() - length;
            escaped.extend_from_slice(more.0);
            if let Mode::Recorded(log, _) = &mut self.mode {
                log.note_spare(spare_bytes, escaped);
            }
        }
    }

    /// Applies a merge patch as in RFC 7396.
    pub fn merge(&mut self, patch: Json<'_>) {
        let Json::Object(members) = patch else { return self.set(Document::from(patch)) };
        if !matches!(self.view(), Json::Object(_)) {
            self.set(Document::from(Json::Object(Entries::EMPTY)));
        }
        for (name, value) in members.members() {
            if matches!(value, Json::Null) {
                self.remove(Step::Name(name));
            } else if self.view().child(Step::Name(name)).is_some() {
                self.edit_child(Step::Name(name), &mut |child| child.merge(value));
            } else {
                let mut child = Document::default();
                Editor::unrecorded(&mut child).merge(value);
                self.insert(name, child);
            }
        }
    }

    fn replace(&mut self, span: Span<'_>, values: Vec<Document>) {
        if !self.record(|old, room| Old::of_span(old, &span, values.len(), room)) {
            return;
        }
        if let Form::Packed(bytes) = &mut self.value.0 {
            match packed::replaced(bytes, &span, &values) {
                Some(new) => return *bytes = new,
                None => self.value.0 = Form::Container(Box::new(Container::unpacked(packed::decode(bytes)))),
            }
        }
        if let Form::Container(container) = &mut self.value.0 {
            container.replace(&span, values);
            self.pack_if_small();
        }
    }

    fn pack_if_small(&mut self) {
        if let Form::Container(container) = &self.value.0
            && !matches!(self.mode, Mode::Undoing)
            && let Some(bytes) = container.packed()
        {
            self.set(Document(Form::Packed(bytes)));
        }
    }

    /// Records an edit that is about to happen. Returns false if it must be left out.
    #[inline]
    fn record(&mut self, save: impl FnOnce(&mut Document, &mut Room) -> Option<Old>) -> bool {
        let Mode::Recorded(log, location) = &mut self.mode else { return true };
        let Some(old) = log.room.spend(1, location.len()).and_then(|()| save(self.value, &mut log.room)) else {
            return false;
        };
        let _scope = Account::Work.enter();
        let location = location.to_vec();
        log.add(inverse(move |value: &mut Document| {
            let found = Editor { value, mode: Mode::Undoing }.edit(Location(&location), |target| target.restore(old));
            found.expect("the later records have brought the value back");
        }));
        true
    }

    fn restore(&mut self, old: Old) {
        match (old, &mut self.value.0) {
            (Old::Value(value), _) => *self.value = value,
            (Old::Length(length), Form::LongString(escaped)) => escaped.truncate(length),
            (Old::Elements(range, values), Form::Container(array)) => array.replace(&Span::Elements(range), values),
            (Old::Member(name, old), Form::Container(object)) => object.restore_member(&name, old),
            _ => unreachable!("the later records have brought the form back"),
        }
    }
}

impl Old {
    /// What `new_count` entries are about to replace. `None` if there is no room for the copies.
    fn of_span(value: &mut Document, span: &Span<'_>, new_count: usize, room: &mut Room) -> Option<Old> {
        let Form::Container(container) = &mut value.0 else {
            return room.spend(1, value.view().size_bytes()).map(|()| Old::Value(value.clone()));
        };
        let mut copy = |container: &mut Container, step: Step<'_>| {
            let copy = container.copy_child(step)?;
            room.spend(1, copy.as_packed().map_or(0, <[u8]>::len)).map(|()| copy)
        };
        Some(match *span {
            Span::Elements(ref range) => {
                let old = range.clone().map(|index| copy(container, Step::Index(index))).collect::<Option<_>>()?;
                Old::Elements(range.start..range.start + new_count, old)
            }
            Span::Member(name) => match container.number_of(name) {
                Some(number) => Old::Member(name.into(), Some((number, copy(container, Step::Name(Text(name)))?))),
                None => Old::Member(name.into(), None),
            },
        })
    }
}
