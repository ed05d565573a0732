//! What the monitor remembers of one address.

use std::collections::{BTreeMap, VecDeque};

use super::HISTORY_S;
use super::model::{Node, Replication, Status};
use super::poller::{Outcome, Problem, Report};
use crate::admin::client::HostPort;
use crate::admin::successor::copy_of;
use crate::admin::topology::View;
use crate::base::leadership::Condition;

/// A replica is outdated if its primary has answered more than this after the link was lost. Times are whole seconds.
const OUTDATED_AFTER_S: u64 = 3;

/// All addresses that are polled.
pub type Addresses = BTreeMap<HostPort, Watched>;

/// One address that is polled.
#[derive(Debug, Default)]
pub struct Watched {
    /// The last report, also if later polls have failed.
    pub last: Option<Report>,
    /// Why the last poll has failed.
    pub problem: Option<Problem>,
    /// The last second in which the picture has needed this address.
    pub wanted_second: u64,
    /// The replication offset in recent seconds, the oldest first.
    offsets: VecDeque<(u64, u64)>,
}

impl Watched {
    /// Records the outcome of a poll.
    pub fn record(&mut self, outcome: Outcome) {
        let mut report = match outcome {
            Ok(report) => report,
            Err(problem) => return self.problem = Some(problem),
        };
        if report.view.is_none() && report.info.is_set("cluster_enabled") {
            report.view = self.last.take().and_then(|last| last.view);
        }
        let offset = report.info.number("master_repl_offset").unwrap_or(0);
        self.offsets.retain(|(second, earlier)| *earlier <= offset && second + HISTORY_S > report.second);
        self.offsets.push_back((report.second, offset));
        (self.last, self.problem) = (Some(report), None);
    }

    /// Returns the last report, unless a later poll has failed.
    pub fn current(&self) -> Option<&Report> {
        self.last.as_ref().filter(|_| self.problem.is_none())
    }

    /// Returns the last view of the cluster that this address has given.
    pub fn view(&self) -> Option<&View> {
        self.last.as_ref()?.view.as_ref()
    }

    /// Returns the node at `address`, as far as it describes itself. `primary` is the one that it follows.
    pub fn node(&self, id: String, address: &HostPort, primary: Option<&Watched>) -> Node {
        let current = self.current();
        let verdict =
            current.map(|report| report.verdict).or(self.problem.as_ref().and_then(|problem| problem.verdict));
        let status = match current {
            Some(report) if report.info.is_set("loading") => Status::Loading,
            Some(_) => Status::Up,
            None if verdict.is_some() => Status::Busy,
            None if self.problem.is_some() => Status::Unreachable,
            None => Status::Connecting,
        };
        Node {
            id,
            host: address.host.clone(),
            ip: String::new(),
            port: address.port,
            is_replica: self.last.as_ref().is_some_and(|report| report.info.is_replica()),
            is_joining: current
                .is_some_and(|report| report.info.text("group_state") == "forming" && !report.info.is_replica()),
            status,
            problem: self.problem.as_ref().map(|problem| problem.text.clone()),
            verdict,
            stats: current.map(|report| report.stats.clone()),
            replication: current
                .filter(|report| report.info.is_replica())
                .map(|report| replication(report, address, primary)),
            sync: current.and_then(|report| report.info.sync_set()),
            compression: current.and_then(|report| report.info.compression()),
            setup: current.map(|report| report.setup.clone()).unwrap_or_default(),
        }
    }

    /// Returns the bytes and the seconds by which a replica lags that had `offset` in `second`.
    fn lag_of(&self, offset: u64, second: u64) -> Option<(u64, u64)> {
        self.current()?;
        let until_then = || self.offsets.iter().filter(|(at, _)| *at <= second);
        let (_, own) = until_then().next_back()?;
        let first_missed = until_then().find(|(_, own)| *own > offset);
        Some((own.saturating_sub(offset), first_missed.map_or(0, |(at, _)| second - at)))
    }
}

fn replication(replica: &Report, address: &HostPort, primary: Option<&Watched>) -> Replication {
    let info = &replica.info;
    let is_link_up = info.text("master_link_status") == "up";
    // This is -1 until there has been a link.
    let down_s = info.number("master_link_down_since_seconds");
    let offset = info.number("slave_repl_offset").filter(|_| is_link_up || down_s.is_some());
    let lag =
        primary.zip(offset.filter(|_| is_link_up)).and_then(|(primary, offset)| primary.lag_of(offset, replica.second));
    let mut data = copy_of(info);
    let has_outlasted_link =
        |(last, down_s): (&Report, u64)| last.second.saturating_add(down_s) > replica.second + OUTDATED_AFTER_S;
    if primary.and_then(|primary| primary.last.as_ref()).zip(down_s).is_some_and(has_outlasted_link) {
        data.condition = data.condition.min(Condition::Outdated);
    }
    // Only the primary knows that, while it waits for further replicas.
    let awaits_snapshot = !is_link_up
        && primary.and_then(Watched::current).is_some_and(|report| report.info.has_waiting_replica(address));
    Replication {
        data: Some(data),
        is_link_up,
        is_syncing: info.is_set("master_sync_in_progress") || awaits_snapshot,
        full_sync: info.full_sync(),
        offset,
        lag_bytes: lag.map(|(bytes, _)| bytes),
        lag_s: lag.map(|(_, seconds)| seconds).or(down_s),
    }
}
