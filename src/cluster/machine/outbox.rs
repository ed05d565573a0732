//! What the rules of all parts leave for the end of the step, and for the caller.

use super::Action;

/// Every part writes here, so the fields are open.
#[derive(Clone, Default)]
pub(super) struct Outbox {
    pub actions: Vec<Action>,
    /// This node has another role or has got slots. It must tell all nodes at the end of the step.
    pub has_news: bool,
    /// Whether nodes.conf is out of date.
    pub is_unsaved: bool,
    /// Whether the view by which the cores route requests is out of date.
    pub is_unpublished: bool,
    /// Whether the health of the cluster must be judged again.
    pub is_unjudged: bool,
    pub has_removed_node: bool,
}

impl Outbox {
    /// Notes that something has changed which is saved and published.
    pub fn changed(&mut self) {
        (self.is_unsaved, self.is_unpublished, self.is_unjudged) = (true, true, true);
    }

    /// Returns what has been decided since the last call, in order.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }
}
