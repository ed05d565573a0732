//! Leases, by which a primary knows that no other node serves its slots.
//!
//! Only a member of the in-sync set can take over. So the primary asks each member for a promise: if the member takes
//! over, it answers nothing until a node timeout after the request. The primary counts from before it has asked, and
//! trusts nine tenths of that time. So the monotonic clocks of two nodes may run at rates that differ by a tenth.

use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::member::{CopyId, Member};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::sync::message::SyncMessage;

/// A lease is renewed so many times in a node timeout, as far as the ticks allow.
const RENEWALS_PER_TIMEOUT: u64 = 16;
/// A shorter node timeout acts as this one here: a lease must last for several ticks.
const TIMEOUT_MIN_MS: u64 = 500;

/// To whom this node has promised not to serve, and until which monotonic time.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises(Vec<(Option<HexId>, u64)>);

impl Promises {
    /// `None` stands for a primary that is not known.
    fn add(&mut self, primary: Option<HexId>, until_ms: u64) {
        match self.0.iter_mut().find(|(other, _)| *other == primary) {
            Some((_, earlier_ms)) => *earlier_ms = until_ms.max(*earlier_ms),
            None => self.0.push((primary, until_ms)),
        }
    }

    pub fn until_ms(&self) -> u64 {
        self.0.iter().map(|(_, until_ms)| *until_ms).max().unwrap_or(0)
    }
}

impl Machine {
    fn promise_ms(&self) -> u64 {
        self.timeout_ms().max(TIMEOUT_MIN_MS)
    }

    /// How long a member may be silent or behind. It leaves the set before its lease ends, so that reads go on.
    pub(super) fn patience_ms(&self) -> u64 {
        self.promise_ms() * 8 / 10
    }

    /// Until which monotonic time this node may answer requests about data as the primary of its set.
    pub fn lease_until_ms(&self, now_ms: u64) -> u64 {
        if !self.state.map().is_on() {
            return u64::MAX;
        }
        let may_lead = self.state.own_set().is_some() && !self.has_lost_data() && self.data.files.is_some();
        if !may_lead || self.sync.fence.is_some() || now_ms < self.sync.promises.until_ms() {
            return 0;
        }
        let electable = self.sync.followers.iter().filter(|follower| follower.may_be_elected());
        electable.map(|follower| follower.lease_until_ms).min().unwrap_or(u64::MAX)
    }

    /// This process has started. Its predecessor may have given a lease, also to a primary that it has replaced since.
    pub(super) fn assume_promise(&mut self, now: Now) {
        let until_ms = now.ms + self.promise_ms();
        if self.state.map().is_on() && self.state.myself().is_replica() {
            self.sync.promises.add(self.primary_id(), until_ms);
        }
        for member in self.state.own_set().iter().flat_map(|shard| &shard.members[1..]) {
            self.sync.promises.add(Some(member.node), until_ms);
        }
    }

    pub(super) fn ask_for_leases(&mut self, now: Now) {
        let for_ms = self.promise_ms();
        for place in 0..self.sync.followers.len() {
            let follower = &mut self.sync.followers[place];
            let node = self.state.find(&follower.member.node).map(|index| self.state.node(index));
            let link =
                node.filter(|node| node.is_connected && node.contact.sync.is_some()).and_then(|n| n.contact.link);
            // A replica may not have followed this node yet when it was first asked.
            let interval_ms = if follower.lease_until_ms > now.ms { for_ms / RENEWALS_PER_TIMEOUT } else { 1 };
            if let Some(link) = link.filter(|_| now.ms >= follower.asked_ms + interval_ms.max(TIMEOUT_MIN_MS / 50)) {
                follower.asked_ms = now.ms;
                self.send(link, Body::Sync(Box::new(SyncMessage::AskLease { asked_ms: now.ms, for_ms })));
            }
        }
    }

    /// Answers this node's primary. Any other node gets no lease.
    pub(super) fn grant_lease(&mut self, now: Now, (link, sender): (LinkId, NodeIndex), asked_ms: u64, for_ms: u64) {
        if self.state.myself().primary == Some(sender) && self.state.map().is_on() {
            // After a restart this node assumes its own node timeout, so it promises no more than that.
            let (for_ms, copy) = (for_ms.min(self.promise_ms()), self.state.sync.copy);
            self.sync.promises.add(self.primary_id(), now.ms + for_ms + 1);
            self.send(link, Body::Sync(Box::new(SyncMessage::GrantLease { asked_ms, for_ms, copy })));
        }
    }

    pub(super) fn take_lease(&mut self, granter: Member, asked_ms: u64, for_ms: u64) {
        for follower in self.sync.followers.iter_mut().filter(|follower| follower.member.node == granter.node) {
            follower.is_failing |= follower.member != granter;
            follower.granted_ms = follower.granted_ms.max(asked_ms);
            follower.lease_until_ms = follower.lease_until_ms.max(asked_ms.saturating_add(for_ms / 10 * 9));
        }
    }

    /// A packet has come. A former primary that knows of its successor uses its lease no more.
    pub(super) fn end_promise_to(&mut self, sender: NodeIndex) {
        let node = self.state.node(sender);
        let Some((shard, sync)) = self.state.shard_set().zip(node.contact.sync) else { return };
        if shard.primary().node != node.id && sync.version >= shard.version && sync.version <= self.state.map().version
        {
            self.sync.promises.0.retain(|(primary, _)| *primary != Some(node.id));
        }
    }

    /// The name of this replica's data, if its primary is to hear at once what it has.
    pub fn copy_to_acknowledge(&self) -> Option<CopyId> {
        (self.state.map().is_on() && self.data.files.is_some()).then_some(self.state.sync.copy)
    }
}
