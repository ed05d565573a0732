//! Reasons for which the data in memory may not cover the node's own files any more.
//!
//! Core 0 raises a doubt. The thread that next replaces the files sets them aside, and so settles it.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use crate::persistence::copies::Reason;

/// One doubt, shared with the threads that may settle it.
#[derive(Clone, Debug)]
pub struct Doubt {
    reason: Reason,
    outcome: Arc<OnceLock<Option<PathBuf>>>,
}

impl Doubt {
    /// `None` until the files have been replaced. Then the folder of their copy, if one was made for this reason and no graver one.
    pub fn outcome(&self) -> Option<Option<&PathBuf>> {
        self.outcome.get().map(Option::as_ref)
    }

    /// Whether the two are one doubt.
    pub fn is(&self, other: &Doubt) -> bool {
        Arc::ptr_eq(&self.outcome, &other.outcome)
    }
}

/// The doubts about a snapshot, or about append-only files.
#[derive(Clone, Debug, Default)]
pub struct Doubts {
    /// Those that a thread may have got.
    shared: Vec<Doubt>,
    unshared: Vec<Doubt>,
}

impl Doubts {
    /// Returns the doubt that the next files to begin will settle.
    pub fn raise(&mut self, reason: Reason) -> Doubt {
        let raised = self.unshared.iter().find(|doubt| doubt.reason == reason).cloned();
        raised.unwrap_or_else(|| self.unshared.push_mut(Doubt { reason, outcome: Arc::default() }).clone())
    }

    /// Takes a doubt back. Returns false if a thread may have got it.
    pub fn withdraw(&mut self, doubt: &Doubt) -> bool {
        self.unshared.extract_if(.., |raised| raised.is(doubt)).count() > 0
    }

    /// The doubts for new files that begin now. These files do not settle later ones, because they have the data from before those.
    pub fn share(&mut self) -> Doubts {
        self.shared.retain(|doubt| doubt.outcome().is_none());
        self.shared.append(&mut self.unshared);
        self.clone()
    }

    /// The gravest reason that is shared and not settled.
    pub fn reason(&self) -> Option<Reason> {
        self.shared.iter().filter(|doubt| doubt.outcome().is_none()).map(|doubt| doubt.reason).max()
    }

    /// The files have been replaced, and this `copy` of them was made.
    pub fn settle(&self, copy: Option<&(Reason, PathBuf)>) {
        for doubt in &self.shared {
            _ = doubt.outcome.set(copy.filter(|(reason, _)| *reason == doubt.reason).map(|(_, folder)| folder.clone()));
        }
    }
}
