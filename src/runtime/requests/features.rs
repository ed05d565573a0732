//! What the turn loop knows about the features that work in the background.
//!
//! A new feature needs a module with a [`Feature`], and one line in [`FEATURES`].

use super::Requests;
use super::bus;
use super::files;
use super::key_moves;
use super::loading;
use super::migration;
use super::relocation;
use super::replication;
use super::snapshots;
use super::standing;

/// The turn loop's view of one feature. Every core calls these functions.
pub(super) struct Feature {
    /// Does what has come and what is due, once per turn. Returns true if there was anything.
    pub attend: fn(&mut Requests) -> bool,
    /// Whether the next turn must follow at once.
    pub has_work: fn(&Requests) -> bool,
    /// Whether the next turn must follow within a millisecond, even if nothing happens.
    pub naps: fn(&Requests) -> bool,
    /// Does the periodic work, `hz` times a second.
    pub tick: fn(&mut Requests),
}

impl Feature {
    /// A feature that does nothing, for the fields that another one does not need.
    pub const IDLE: Feature = Feature { attend: |_| false, has_work: |_| false, naps: |_| false, tick: |_| () };
}

/// In the order in which they have their turn.
const FEATURES: &[Feature] = &[
    loading::FEATURE,
    standing::FEATURE,
    snapshots::FEATURE,
    files::FEATURE,
    replication::FEATURE,
    bus::FEATURE,
    migration::FEATURE,
    key_moves::FEATURE,
    relocation::FEATURE,
];

impl Requests {
    /// Gives every feature its turn. Returns true if any had something to do.
    #[inline]
    pub fn attend_features(&mut self) -> bool {
        FEATURES.iter().fold(false, |worked, feature| (feature.attend)(self) | worked)
    }

    #[inline]
    pub(super) fn have_features_work(&self) -> bool {
        FEATURES.iter().any(|feature| (feature.has_work)(self))
    }

    /// Whether the core must not sleep for longer than a millisecond.
    #[inline]
    pub fn naps(&self) -> bool {
        FEATURES.iter().any(|feature| (feature.naps)(self))
    }

    pub(super) fn tick_features(&mut self) {
        FEATURES.iter().for_each(|feature| (feature.tick)(self));
    }
}
