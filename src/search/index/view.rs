//! An index as it was at one cut. Any core can read a view, and no later write changes it.

use super::doc_set::Doc;
use super::doc_vectors::DocVectors;
use super::live::Live;
use super::one::Failures;
use super::segment::{DOCS_MAX, DocFacts, DocId, Segment};
use super::sizes::Sizes;
use crate::base::clock::UnixMillis;
use crate::base::immutable::Immutable;
use crate::base::slot::SlotSet;
use crate::search::catalog::{Defined, Lease, Sealed, Version};
use crate::search::schema::Definition;
use crate::search::vectors::Pages;

/// What a command needs of a view.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wish {
    pub index: Version,
    /// The fields up to this index must have all documents. With `None`, no build is waited for.
    pub last_field: Option<usize>,
    pub reads_keys: bool,
    pub reads_vectors: bool,
    pub reads_status: bool,
}

/// Why a claim has no view yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// The index has gone, or the keys are being loaded.
    Index,
    /// The index lacks keys that existed before it.
    Build,
    Cut,
    /// The index has not applied all changes before the cut.
    Backlog,
}

/// The slots that a node or a core has keys of at one moment.
#[derive(Clone, Debug, Default)]
pub struct SlotView {
    pub served: SlotSet,
    /// Those of the served ones whose keys are moving to another node one by one, and those whose keys come here so.
    pub leaving: SlotSet,
    pub arriving: SlotSet,
}

/// Names the state of the keys that a view shows.
#[derive(Clone, Debug)]
pub struct Moment {
    pub index: Version,
    pub definition: Immutable<Definition>,
    pub cut: u64,
    /// Keys and fields with an earlier expiry have expired.
    pub time: UnixMillis,
    /// If keys are read: what makes the cores save the values that they change, and what makes them keep those of this cut.
    pub hold: Option<(Lease, Immutable<()>)>,
}

/// An index at one moment. A clone copies no document.
#[derive(Clone, Debug)]
pub struct View {
    pub moment: Moment,
    pub contents: Immutable<Contents>,
    /// These two are only there if the wish has asked for them.
    pub vectors: Option<Immutable<Vectors>>,
    pub status: Option<Immutable<Status>>,
    /// In a cluster: the slots when the wish arrived, and when the view was taken.
    pub slots: Option<Immutable<[SlotView; 2]>>,
}

/// An index as it is until one of its keys changes or expires. Any core can take views of it, without a word to core 0.
#[derive(Debug)]
pub struct SharedView {
    pub(super) index: Version,
    pub(super) defined: Defined,
    pub(super) sealed: Sealed,
    /// As in [`Moment`].
    pub(super) cut: u64,
    pub(super) pin: Immutable<()>,
    /// No document expires before this.
    pub(super) next_expiry: Option<UnixMillis>,
    pub(super) contents: Immutable<Contents>,
    /// `None` without documents, and unless it `has_vectors`.
    pub(super) vectors: Option<Immutable<Vectors>>,
    pub(super) has_vectors: bool,
}

/// What FT.INFO shows beside the documents.
#[derive(Debug)]
pub struct Status {
    pub sizes: Sizes,
    /// The share of the slots that the slowest core has still to go through, 0 to 1.
    pub unindexed_share: f64,
    /// By field.
    pub failures: Vec<Failures>,
}

/// The vectors of all fields.
#[derive(Debug)]
pub struct Vectors {
    pub(super) fields: Vec<Option<DocVectors>>,
    /// By id of the document.
    pub(super) places: Pages<Place>,
}

/// A segment, and its documents that have not been removed.
#[derive(Clone, Debug)]
pub struct Member {
    /// It stays the same while other segments come and go.
    pub(super) number: usize,
    pub segment: Immutable<Segment>,
    pub live: Immutable<Live>,
}

/// The documents of an index.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Sequence numbers grow within each, and from one to the next. None is empty.
    pub members: Vec<Member>,
    /// By number of a member: its index.
    indexes: Vec<Option<usize>>,
    /// At least the slots of all documents.
    pub slots: SlotSet,
}

/// The number of a member and a document of it, as one integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place(u32);

/// A document of a view. The order is that of the sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DocRef {
    /// The index of its member.
    pub member: usize,
    pub doc: Doc,
}

impl Place {
    /// That of an id which no document has.
    pub const NONE: Place = Place(u32::MAX);

    pub fn new(number: usize, doc: Doc) -> Place {
        Place(u32::try_from(number * DOCS_MAX).expect("an index has fewer than 2^17 segments") + u32::from(doc))
    }
}

impl SharedView {
    pub fn index(&self) -> Version {
        self.index
    }

    pub fn definition(&self) -> &Definition {
        &self.defined.definition
    }

    /// The view for a wish that arrives now. `None` if the index has changed, or the wish needs more than this has.
    pub fn view(&self, wish: Wish, time: UnixMillis) -> Option<View> {
        // The lease comes before the look at the seal (`Seal::tear`).
        let hold = wish.reads_keys.then(|| (self.defined.readers.lease(), self.pin.clone()));
        let is_current = self.sealed.is_intact() && self.next_expiry.is_none_or(|expiry| expiry >= time);
        (is_current && !wish.reads_status && (self.has_vectors || !wish.reads_vectors)).then(|| View {
            moment: Moment {
                index: self.index,
                definition: self.defined.definition.clone(),
                cut: self.cut,
                time,
                hold,
            },
            contents: self.contents.clone(),
            vectors: self.vectors.clone().filter(|_| wish.reads_vectors),
            status: None,
            slots: None,
        })
    }
}

impl View {
    /// A view that only loads keys. It keeps no segment and no vector alive.
    pub fn without_documents(self) -> View {
        View { contents: Immutable::default(), vectors: None, ..self }
    }

    /// The segment of the member with this index.
    pub fn segment(&self, member: usize) -> &Segment {
        &self.contents.members[member].segment
    }

    /// `None` unless the field is an indexed vector, and the index has documents.
    pub fn vectors_of(&self, field: usize) -> Option<&DocVectors> {
        self.vectors.as_ref()?.fields.get(field)?.as_ref()
    }

    /// The document of a vector with this label.
    #[inline]
    pub fn owner_of(&self, label: DocId) -> DocRef {
        self.contents.locate(self.vectors.as_ref().expect("a label comes from the vectors").places.row(label)[0])
    }
}

impl Contents {
    /// What is known of the document with this key and sequence number, even if it has been removed.
    pub fn facts_of(&self, key: &[u8], sequence: u64) -> Option<DocFacts> {
        let segment = &self.members.get(self.first_from(sequence))?.segment;
        let doc = segment.count_before(sequence) as Doc;
        Some(segment.facts(doc)).filter(|facts| facts.sequence == sequence && segment.key(doc) == key)
    }

    /// The index of the first member that has this sequence number or a later one.
    pub fn first_from(&self, sequence: u64) -> usize {
        self.members
            .partition_point(|Member { segment, .. }| segment.facts(segment.len() as Doc - 1).sequence < sequence)
    }

    #[inline]
    pub(super) fn locate(&self, Place(place): Place) -> DocRef {
        DocRef { member: self.index_of(place as usize / DOCS_MAX), doc: (place as usize % DOCS_MAX) as Doc }
    }

    #[inline]
    pub(super) fn index_of(&self, number: usize) -> usize {
        self.indexes[number].expect("a member stays while it is referred to")
    }

    pub(super) fn free_number(&self) -> usize {
        self.indexes.iter().position(Option::is_none).unwrap_or(self.indexes.len())
    }

    /// Replaces some members, and returns them.
    pub(super) fn splice(&mut self, range: std::ops::Range<usize>, new: Option<Member>) -> Vec<Member> {
        let old: Vec<Member> = self.members.splice(range.clone(), new).collect();
        old.iter().for_each(|member| self.indexes[member.number] = None);
        for (index, member) in self.members.iter().enumerate().skip(range.start) {
            self.indexes.resize(self.indexes.len().max(member.number + 1), None);
            self.indexes[member.number] = Some(index);
        }
        old
    }
}
