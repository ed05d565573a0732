//! CLUSTER FAILOVER: which of its forms this node may carry out.

use super::manual_failover::FailoverKind;
use super::{FailoverRefusal, manual_failover};
use crate::base::leadership::Condition;
use crate::cluster::machine::{Machine, Now, consensus, group};

impl Machine {
    /// CLUSTER FAILOVER.
    ///
    /// # Errors
    /// When this node cannot take over.
    pub fn fail_over(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        let myself = self.state.myself();
        if myself.is_primary() {
            return Err(FailoverRefusal::Primary);
        }
        let primary = myself.primary.ok_or(FailoverRefusal::PrimaryUnknown)?;
        let leader = self.state.node(primary);
        // The bus link may be a moment late, or be reopened. The request to the primary is repeated until it arrives.
        let is_reachable = leader.is_connected || self.data.is_linked_to_primary();
        if kind == FailoverKind::Ordered && (leader.has_failed() || !is_reachable) {
            return Err(FailoverRefusal::PrimaryDown);
        }
        if kind == FailoverKind::Takeover && (self.state.map().is_on() || self.state.is_in_group()) {
            return Err(FailoverRefusal::NeedsVoters);
        }
        // After an ordered failover the replica has everything. It joins the set while it catches up.
        if kind == FailoverKind::Force && self.state.has_all_writes() == Some(false) {
            return Err(FailoverRefusal::NotInSync);
        }
        manual_failover::begin_manual_failover(self, now, kind);
        Ok(())
    }

    /// CLUSTER FAILOVER FORCE or TAKEOVER with ACCEPT-DATA-LOSS: this node leads its shard with the data that it has.
    ///
    /// # Errors
    /// This node leads already, or cannot take over.
    pub fn fail_over_with_loss(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        if kind == FailoverKind::Takeover && self.state.is_in_group() {
            return group::take_over_group(self, now);
        }
        let is_replica = self.state.myself().is_replica();
        if !self.state.map().is_on()
            || kind == FailoverKind::Force && is_replica && self.state.has_all_writes() != Some(false)
        {
            return self.fail_over(now, kind);
        }
        if !is_replica && self.state.is_in_sync() != Some(false) {
            return Err(FailoverRefusal::Primary);
        }
        if self.data.condition(&self.state) == Condition::Loading {
            return Err(FailoverRefusal::Loading);
        }
        consensus::shard_of_own(&self.state, 0).ok_or(FailoverRefusal::PrimaryUnknown)?;
        consensus::override_set(self, now, kind == FailoverKind::Force);
        Ok(())
    }
}
