//! What the deltas of the cores and the indexes of the node tell each other.

use super::record::{Record, Rejection};
use crate::base::clock::UnixMillis;
use crate::base::immutable::{Immutable, Observer};
use crate::base::slot::{Slot, SlotSet};
use crate::base::timestamp::Timestamp;
use crate::search::catalog::Version;
use crate::search::schema::Definition;

/// The cost of a document beside its values.
const DOC_COST: usize = 256;
/// Less text takes less time than what core 0 must do for any document.
const TEXT_COST_MIN: usize = if cfg!(test) { 1 } else { 64 };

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
    /// As [`Record::fingerprint`]. It is 0 without a record.
    pub fingerprint: u64,
    /// As in `backlog`: its cost, and the part of that which a worker can take.
    pub cost: usize,
    pub text_cost: usize,
}

impl Extract {
    pub fn new(
        (index, definition): (Version, &Definition),
        (key, slot): (Box<[u8]>, Slot),
        cause: Cause,
        outcome: Result<Record, Rejection>,
    ) -> Extract {
        let record = outcome.as_ref().ok();
        let text_cost =
            record.map(|record| record.text_cost(definition)).filter(|cost| *cost >= TEXT_COST_MIN).unwrap_or(0);
        let cost = DOC_COST + key.len() + text_cost.max(record.map_or(0, Record::memory_bytes));
        Extract {
            index,
            key,
            slot,
            cause,
            fingerprint: record.map_or(0, Record::fingerprint),
            outcome,
            cost,
            text_cost,
        }
    }
}

/// One item of a delivery.
#[derive(Debug)]
pub enum News {
    Document(Immutable<Extract>),
    /// The keys of these slots have gone without a write to each.
    Dropped(Immutable<SlotSet>),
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

/// Tells a core that the backlogs of the indexes have its deliveries up to a number.
#[derive(Debug)]
pub struct Receipt {
    pub number: u64,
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
