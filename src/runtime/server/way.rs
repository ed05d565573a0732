//! Decides the way of a request that the gate has accepted: which core runs it, and how it gets there.
//!
//! [`decide`] is a pure function. `routing` collects its facts, and `dispatch` carries out its result.

use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::split::Join;
use crate::runtime::net::connection::lane::{Entry, Lane};

/// What a request needs in order to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Only its client.
    Connection,
    /// The keys or the state of this core.
    Core(CoreId),
    /// Keys of several cores. With a join, it can run in parts.
    Keys(Option<Join>),
    /// A share of every core.
    Shares,
}

/// The requests of the same connection that have not run yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Earlier {
    None,
    /// They are under way in the connection's lane.
    InLane,
    /// They wait for a loan on `borrower`. With `takes_request`, this request can share that loan whatever its keys are.
    Series {
        borrower: CoreId,
        takes_request: bool,
    },
}

/// Whether a request can be pinned to its place in the order (`net::connection::lane`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    Allowed,
    /// Not now, unless its connection is pinned in the open batch already.
    Refused,
    /// It must be free to wait: for keys that MIGRATE locks, for a loan that blocked clients may need, or for its rerun.
    /// Or it must see the time that the earlier requests take.
    Excluded,
    /// It has its order anyway: one core has all slots, or another node has sent it.
    Needless,
}

/// All that the way of a request depends on, except the owners of its keys.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// The core of the connection.
    pub here: CoreId,
    pub need: Need,
    pub earlier: Earlier,
    pub pinning: Pinning,
    pub lane: Lane,
    /// The number of the open batch.
    pub batch: u64,
    /// The client is a listener, whose request must not pass its replies and pushes in the merge.
    pub follows_merge: bool,
}

/// The core that runs a whole request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runner {
    /// That of the connection, at its present place in the order.
    Here,
    /// This one, when it opens the batch. It may be that of the connection.
    Batch(CoreId),
}

/// How a request gets to the cores that run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The connection's core answers it without any keys.
    Connection,
    /// The runner has all that it needs.
    Whole(Runner),
    /// The runner borrows the keys that it lacks.
    WithLoan(Runner),
    /// Each owner runs its part.
    Split(Join),
    /// Each core does its share.
    Shares,
}

/// A way, and what it changes for the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    pub way: Way,
    pub lane: Lane,
    /// The connection must be pinned in the open batch.
    pub pins: bool,
}

/// Returns the way of a request, or `None` if the earlier requests of its connection must run first.
///
/// `owners` returns the cores of its keys, or `None` if it may use any key. That is slow, so it is asked only for a loan.
#[inline]
pub fn decide(facts: Facts, owners: impl FnOnce() -> Option<CoreSet>) -> Option<Decision> {
    let Facts { need, earlier, pinning, lane, .. } = facts;
    let unpinned = |way, lane| Decision { way, lane, pins: false };
    match (need, earlier) {
        _ if pinning == Pinning::Needless => Some(unpinned(without_lane(facts.here, need, facts.follows_merge), lane)),
        (_, Earlier::Series { borrower, takes_request: true }) | (Need::Keys(_), Earlier::Series { borrower, .. }) => {
            (borrower == CoreId::FIRST || owners().is_some()).then(|| facts.with_loan(borrower))
        }
        (Need::Connection, _) => Some(unpinned(Way::Connection, lane)),
        (Need::Shares, _) => (earlier == Earlier::None).then(|| unpinned(Way::Shares, Lane::default())),
        (Need::Core(owner), _) if pinning == Pinning::Excluded => {
            let may_go = earlier == Earlier::None || matches!(lane, Lane::One { core, .. } if core == owner);
            let lane = Lane::One { core: owner, batch: None };
            may_go.then(|| unpinned(Way::Whole(facts.runner(owner, lane)), lane))
        }
        (Need::Core(owner), _) => facts.in_lane(Some(owner), |lane| Way::Whole(facts.runner(owner, lane))),
        (Need::Keys(join), _) => {
            let join = join.filter(|_| pinning != Pinning::Excluded);
            let split = join.and_then(|join| facts.in_lane(None, |_| Way::Split(join)));
            split.or_else(|| (earlier == Earlier::None).then(|| facts.with_loan(borrower(facts.here, owners()))))
        }
    }
}

/// The way of a request that no other request of its connection can overtake.
#[inline]
pub fn without_lane(here: CoreId, need: Need, follows_merge: bool) -> Way {
    let runner = |core| if core == here && !follows_merge { Runner::Here } else { Runner::Batch(core) };
    match need {
        Need::Connection => Way::Connection,
        Need::Core(core) => Way::Whole(runner(core)),
        Need::Keys(_) => Way::WithLoan(runner(CoreId::FIRST)),
        Need::Shares => Way::Shares,
    }
}

impl Facts {
    /// Behind running requests, the fast path puts even one for this core into the batch. No later one may overtake that.
    #[inline]
    fn runner(&self, core: CoreId, lane: Lane) -> Runner {
        let needs_batch = lane.is_pinned() || self.follows_merge || self.earlier == Earlier::InLane;
        if core == self.here && !needs_batch { Runner::Here } else { Runner::Batch(core) }
    }

    /// Adds a request for `owner`, or a split one, to the lane.
    #[inline]
    fn in_lane(&self, owner: Option<CoreId>, way: impl FnOnce(Lane) -> Way) -> Option<Decision> {
        let mut lane = self.lane;
        let entry = lane.enter(owner, self.batch, self.earlier != Earlier::None, || self.pinning == Pinning::Allowed);
        (entry != Entry::Wait).then(|| Decision { way: way(lane), lane, pins: entry == Entry::Pin })
    }

    fn with_loan(&self, borrower: CoreId) -> Decision {
        let lane = Lane::One { core: borrower, batch: None };
        Decision { way: Way::WithLoan(self.runner(borrower, lane)), lane, pins: false }
    }
}

/// The core that borrows for a request with keys of `owners`. `None` stands for any key.
fn borrower(here: CoreId, owners: Option<CoreSet>) -> CoreId {
    let Some(owners) = owners else { return CoreId::FIRST };
    // The client's core itself, or the next owner behind it. So the cores share this work.
    owners.iter().find(|owner| *owner >= here).or(owners.iter().next()).unwrap_or(here)
}

#[cfg(test)]
mod tests {
    use super::Pinning::{Allowed, Excluded, Needless, Refused};
    use super::Runner::Here;
    use super::Way::{Split, Whole, WithLoan};
    use super::*;

    const BATCH: u64 = 7;

    /// The connection is on core 2.
    fn facts(need: Need, (earlier, lane): (Earlier, Lane), pinning: Pinning) -> Facts {
        Facts { here: CoreId::new(2), need, earlier, pinning, lane, batch: BATCH, follows_merge: false }
    }

    #[test]
    fn each_request_has_one_way() {
        let core = |index| Need::Core(CoreId::new(index));
        let to = |index| Runner::Batch(CoreId::new(index));
        let open = |index| Lane::One { core: CoreId::new(index), batch: Some(BATCH) };
        let closed = |index| Lane::One { core: CoreId::new(index), batch: None };
        let pinned = Lane::Pinned { batch: BATCH };
        let idle = (Earlier::None, closed(1));
        let behind = |lane| (Earlier::InLane, lane);
        let series = |at, takes_request| (Earlier::Series { borrower: CoreId::new(at), takes_request }, closed(at));
        let (del, rename) = (Need::Keys(Some(Join::Sum)), Need::Keys(None));
        let any_key: &[usize] = &[];
        // The need, the earlier requests, the pinning and the owners. Then the way, the new lane, and whether it pins.
        let table = [
            (Need::Connection, behind(pinned), Allowed, any_key, Some((Way::Connection, pinned, false))),
            (Need::Shares, idle, Allowed, any_key, Some((Way::Shares, closed(0), false))),
            (Need::Shares, behind(open(1)), Allowed, any_key, None),
            (core(2), idle, Refused, &[2], Some((Whole(Here), open(2), false))),
            (core(3), idle, Refused, &[3], Some((Whole(to(3)), open(3), false))),
            (core(3), behind(closed(3)), Refused, &[3], Some((Whole(to(3)), closed(3), false))),
            (core(2), behind(open(3)), Allowed, &[2], Some((Whole(to(2)), pinned, true))),
            (core(2), behind(open(3)), Refused, &[2], None),
            (core(2), behind(closed(3)), Allowed, &[2], None),
            (core(2), behind(pinned), Refused, &[2], Some((Whole(to(2)), pinned, false))),
            (core(3), idle, Excluded, &[3], Some((Whole(to(3)), closed(3), false))),
            (core(3), behind(open(3)), Excluded, &[3], Some((Whole(to(3)), closed(3), false))),
            (core(2), behind(closed(2)), Excluded, &[2], Some((Whole(to(2)), closed(2), false))),
            (core(2), behind(open(2)), Allowed, &[2], Some((Whole(to(2)), open(2), false))),
            (core(3), behind(pinned), Excluded, &[3], None),
            (core(3), behind(closed(1)), Needless, &[3], Some((Whole(to(3)), closed(1), false))),
            (core(3), series(1, true), Allowed, &[3], Some((WithLoan(to(1)), closed(1), false))),
            (core(3), series(1, false), Allowed, &[3], None),
            (del, idle, Allowed, &[1, 3], Some((Split(Join::Sum), pinned, true))),
            (del, behind(pinned), Refused, &[1, 3], Some((Split(Join::Sum), pinned, false))),
            (del, idle, Refused, &[1, 3], Some((WithLoan(to(3)), closed(3), false))),
            (del, idle, Excluded, &[1, 2], Some((WithLoan(Here), closed(2), false))),
            (del, behind(pinned), Excluded, &[1, 2], None),
            (del, idle, Needless, &[1, 2], Some((WithLoan(to(0)), closed(1), false))),
            (del, series(3, false), Allowed, &[1, 2], Some((WithLoan(to(3)), closed(3), false))),
            (rename, idle, Allowed, &[0, 1], Some((WithLoan(to(0)), closed(0), false))),
            (rename, behind(open(1)), Allowed, &[0, 1], None),
            (rename, idle, Allowed, any_key, Some((WithLoan(to(0)), closed(0), false))),
            (rename, series(0, false), Allowed, any_key, Some((WithLoan(to(0)), closed(0), false))),
            (rename, series(1, false), Allowed, any_key, None),
        ];
        for (need, earlier, pinning, owners, expected) in table {
            let facts = facts(need, earlier, pinning);
            let owners = || (!owners.is_empty()).then(|| owners.iter().copied().map(CoreId::new).collect());
            assert_eq!(decide(facts, owners).map(|one| (one.way, one.lane, one.pins)), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_listener_does_not_pass_its_replies_in_the_merge() {
        let idle = facts(Need::Core(CoreId::new(2)), (Earlier::None, Lane::default()), Allowed);
        let decision = decide(Facts { follows_merge: true, ..idle }, || None).unwrap();
        assert_eq!(decision.way, Whole(Runner::Batch(CoreId::new(2))));
    }
}
