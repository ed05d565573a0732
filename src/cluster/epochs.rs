//! The current epoch of a node, and that of its last vote. Neither ever falls, and each epoch gets one vote.

use super::node::Epoch;

/// The two epochs in the last line of nodes.conf.
#[derive(Clone, Copy, Debug)]
pub(super) struct Epochs {
    current: Epoch,
    last_vote: Epoch,
}

impl Epochs {
    /// Those of a node with a new identity.
    pub const NEW: Epochs = Epochs::stored(Epoch(0), Epoch(0));

    /// Those of a file, which may have any values.
    pub const fn stored(current: Epoch, last_vote: Epoch) -> Epochs {
        Epochs { current, last_vote }
    }

    pub fn current(self) -> Epoch {
        self.current
    }

    pub fn last_vote(self) -> Epoch {
        self.last_vote
    }

    /// This node has heard of an epoch, or begins it. Nothing else changes the current epoch.
    pub fn observe(&mut self, epoch: Epoch) {
        self.current = self.current.max(epoch);
    }

    /// Whether this node still has its vote of the current epoch.
    pub fn may_vote(self) -> bool {
        self.last_vote < self.current
    }

    /// Uses that vote.
    pub fn vote(&mut self) {
        assert!(self.may_vote(), "a node votes once in an epoch");
        self.last_vote = self.current;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "votes once"]
    fn an_older_epoch_gives_no_second_vote() {
        let mut epochs = Epochs::stored(Epoch(7), Epoch(7));
        epochs.observe(Epoch(3));
        assert_eq!(epochs.current(), Epoch(7));
        epochs.vote();
    }
}
