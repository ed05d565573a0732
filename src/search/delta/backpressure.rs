//! Which writers of a core must wait, and whether its walk must. Each waits only for the indexes that it adds work to.

use crate::search::catalog::{Gauge, Pressure, Version};

/// Tells an index from nearly all others. Writers of two with the same tag would only wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexTag(u32);

/// The indexes under pressure that one core has delivered to.
#[derive(Debug, Default)]
pub struct Backpressure {
    /// It grows only between requests. So a write that finds its index here is not on the fast path.
    behind: Vec<(IndexTag, Gauge)>,
    /// That of an index which the walk has found busy.
    walk_brake: Option<Gauge>,
    /// The index whose backlog the last write has added to although it was behind.
    pub outrun: Option<IndexTag>,
}

impl IndexTag {
    pub fn of(index: Version) -> IndexTag {
        IndexTag(index.random)
    }
}

impl Backpressure {
    /// Notes that a document is delivered to an index.
    pub fn note_delivery(&mut self, index: Version, gauge: &Gauge, is_walked: bool) {
        let pressure = gauge.get();
        if is_walked && pressure > self.of_walk() {
            self.walk_brake = Some(gauge.clone());
        }
        if pressure >= Pressure::Behind && self.of(IndexTag::of(index)) < Pressure::Behind {
            self.review();
            self.behind.push((IndexTag::of(index), gauge.clone()));
        }
    }

    /// Forgets the indexes that have caught up.
    pub fn review(&mut self) {
        self.behind.retain(|(_, gauge)| gauge.get() >= Pressure::Behind);
    }

    /// Whether some index may be behind.
    #[inline]
    pub fn has_any(&self) -> bool {
        !self.behind.is_empty()
    }

    /// The pressure of an index, if it is known to be behind.
    pub fn of(&self, index: IndexTag) -> Pressure {
        self.behind.iter().filter(|(tag, _)| *tag == index).map(|(_, gauge)| gauge.get()).max().unwrap_or_default()
    }

    #[inline]
    pub fn of_walk(&self) -> Pressure {
        self.walk_brake.as_ref().map_or(Pressure::None, Gauge::get)
    }
}
