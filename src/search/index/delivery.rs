//! What the deltas of the cores and the indexes of the node tell each other.

use super::record::{Record, Rejection};
use crate::base::clock::UnixMillis;
use crate::base::immutable::{Immutable, Observer};
use crate::base::slot::{Slot, SlotSet};
use crate::base::timestamp::Timestamp;
use crate::search::catalog::Version;

/// Why a key was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It was written, or may have gone.
    Change,
    Eviction,
    Walk,
}

/// What a key has for one index.
#[derive(Debug)]
pub struct Extract {
    pub index: Version,
    pub key: Box<[u8]>,
    pub slot: Slot,
    pub cause: Cause,
    pub outcome: Result<Record, Rejection>,
}

/// One item of a delivery.
#[derive(Debug)]
pub enum News {
    Document(Extract),
    /// The keys of these slots have gone without a write to each.
    Dropped(Box<SlotSet>),
    /// The core has delivered all its keys for the revisions of the catalog below this one.
    Built(u64),
}

/// The next changes of one core.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Counts the deliveries of the core, from 1 on.
    pub number: u64,
    /// Each with its place in the order of the node's writes. The places of one core never fall, nor those of a slot that moves.
    pub news: Vec<(Timestamp, News)>,
    /// The share of the room for waiting deliveries that it takes, from 0 to [`Delivery::FULL`].
    pub fill: usize,
    /// The cut that follows them.
    pub passed: Option<Passed>,
    /// How many changes the core has still to deliver.
    pub backlog: usize,
}

impl Delivery {
    /// Deliveries may wait for those of other cores until the sum of their `fill` reaches this. No core stops below that.
    pub const FULL: usize = 1 << 16;
}

/// Tells a core that the indexes have its deliveries up to a number.
#[derive(Debug)]
pub struct Receipt {
    pub number: u64,
    /// For the indexes of that delivery: the bytes that each has for a document, about.
    pub doc_bytes: Vec<(Version, usize)>,
}

/// The numbers of earlier cuts in ascending order, each with what tells whether a view still reads its keys.
pub type Pins = Immutable<[(u64, Observer<()>)]>;

/// Asks a core for all its changes up to one place in the order.
#[derive(Debug)]
pub struct Cut {
    /// Counts the cuts of the node, from 1 on.
    pub number: u64,
    /// The core drops this before its next change. So the node sees without a message whether there is any.
    pub seal: Immutable<()>,
    pub pins: Pins,
    /// Keys with a field that has expired before `time`. They must be read again.
    pub stale: Vec<(Box<[u8]>, Slot)>,
    pub time: UnixMillis,
    /// The most bytes of earlier values that the core may keep.
    pub versions_bytes_max: usize,
}

/// A core's answer to a cut.
#[derive(Clone, Debug)]
pub struct Passed {
    pub number: u64,
    /// The deliveries show the keys as they were at the cut. Otherwise another one is needed.
    pub is_exact: bool,
    /// In ascending order: revisions of the catalog, and the share of the slots that indexes from there on lack, 0 to 1.
    pub unwalked: Vec<(u64, f64)>,
}
