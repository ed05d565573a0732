//! The changes that the page can make with `--allow-changes`: failover and rebalancing. One runs at a time, on a thread
//! of its own, and goes on if the page is closed.

use std::io;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::{Duration, Instant};

use miniserde::Serialize;
use sha2::{Digest, Sha256};

use crate::admin::arguments::{Moving, Settings};
use crate::admin::members::Member;
use crate::admin::monitor::Access;
use crate::admin::output::{Message, Output};
use crate::admin::reshard::{Balance, Rebalancing};
use crate::admin::{Failure, threads};
use crate::base::hex;

/// Nodes give up a manual failover after five seconds.
const FAILOVER_LIMIT: Duration = Duration::from_secs(10);
const FAILOVER_POLL: Duration = Duration::from_millis(50);
/// The defaults of `slotcore cluster rebalance`.
const MOVING: Moving = Moving { timeout: Duration::from_secs(60), pipeline: 10, replace: false, key_by_key: false };
const THRESHOLD_PERCENT: f32 = 2.0;
const AGREEMENT_LIMIT: Duration = Duration::from_secs(60);
/// Older lines of a change are dropped.
const LINES_MAX: usize = 200;

/// What the page shows of a change.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Progress {
    /// Counts the changes from 1.
    pub number: u64,
    pub title: String,
    pub is_running: bool,
    /// Why it has failed.
    pub error: Option<String>,
    /// The share of the work that is done, from 0 to 1, if it can be told.
    pub done: Option<f64>,
    pub detail: String,
    /// What `slotcore cluster` would print.
    pub lines: Vec<String>,
}

/// The running change, or else the last one.
#[derive(Debug, Default)]
pub struct Changes {
    last: Option<Progress>,
    running: Option<Running>,
}

/// What the thread of a change sends.
#[derive(Debug)]
struct Running {
    messages: Receiver<Message>,
    result: Receiver<Result<(), Failure>>,
}

impl Changes {
    /// Returns the state of the running change, or else of the last one.
    pub fn progress(&mut self) -> Option<&Progress> {
        let progress = self.last.as_mut()?;
        if let Some(Running { messages, result }) = &self.running {
            // The result is read first, so that no message before it is missed.
            let result = result.try_recv();
            for message in messages.try_iter() {
                match message {
                    Message::Line(line) => progress.lines.push(line),
                    Message::Progress(done, detail) => (progress.done, progress.detail) = (Some(done), detail),
                }
            }
            progress.lines.drain(..progress.lines.len().saturating_sub(LINES_MAX));
            if result != Err(TryRecvError::Empty) {
                let result = result.unwrap_or_else(|_| Err(Failure::line("the change has ended without a result")));
                (progress.is_running, progress.error) = (false, result.err().map(Failure::text));
                self.running = None;
            }
        }
        Some(progress)
    }

    /// Starts `change` unless another one is running. Returns whether it has.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(
        &mut self,
        title: String,
        change: impl FnOnce(&mut Output) -> Result<(), Failure> + Send + 'static,
    ) -> io::Result<bool> {
        let (number, is_running) = self.progress().map_or((0, false), |last| (last.number, last.is_running));
        if is_running {
            return Ok(false);
        }
        let ((reader, messages), (ended, result)) = (mpsc::channel(), mpsc::channel());
        threads::spawn("change", move || drop(ended.send(change(&mut Output::to(reader)))))?;
        self.running = Some(Running { messages, result });
        self.last = Some(Progress { number: number + 1, title, is_running: true, ..Progress::default() });
        Ok(true)
    }
}

/// Makes the replica `id` the primary of its shard, without losing a write.
///
/// # Errors
/// The node is not that replica any more, has no link, refuses, or has not taken over in time.
pub fn fail_over(replica: &Access, id: &str, output: &mut Output) -> Result<(), Failure> {
    let mut member = Member::connect(&replica.address, &replica.credentials)?;
    if member.id().as_str() != id || member.is_primary() {
        return Err(Failure::line(format!("nothing was changed: {} is no longer that replica", member.name())));
    }
    // The primary would pause its clients for seconds, and wait in vain.
    if !member.client.ask(&["INFO", "replication"])?.text().contains("master_link_status:up") {
        return Err(Failure::line(format!("nothing was changed: {} has no link to its primary", member.name())));
    }
    member.client.ask(&["CLUSTER", "FAILOVER"])?;
    output.line("The primary pauses its clients until the replica has all writes.");
    let begun = Instant::now();
    while !member.is_primary() {
        if begun.elapsed() > FAILOVER_LIMIT {
            return Err(Failure::line(format!("{} has not taken over; its log says why", member.name())));
        }
        std::thread::sleep(FAILOVER_POLL);
        member.refresh()?;
    }
    output.line(&format!("[OK] {} is the primary now.", member.name()));
    Ok(())
}

/// What a rebalancing would move.
#[derive(Debug, Serialize)]
pub struct Preview {
    table: String,
    /// The hash of `table`, with which the page confirms this very plan.
    id: String,
}

impl Preview {
    fn of(plan: &Rebalancing) -> Preview {
        let (table, mut id) = (plan.table(), Vec::new());
        hex::encode(&Sha256::digest(&table), &mut id);
        Preview { table, id: String::from_utf8_lossy(&id).into_owned() }
    }
}

/// Returns the plan of `slotcore cluster rebalance` for the cluster of `node`; `None` if the cluster is even. With
/// `use_empty`, primaries without slots get some.
///
/// # Errors
/// One line: the cluster is not in order.
pub fn preview(node: &Access, use_empty: bool) -> Result<Option<Preview>, String> {
    let plan = plan(node, use_empty, &mut Output::to(mpsc::channel().0)).map_err(Failure::text)?;
    Ok(plan.as_ref().map(Preview::of))
}

/// Carries out the plan that [`preview`] has returned with `plan_id`.
///
/// # Errors
/// The plan is another one by now, or those of `slotcore cluster rebalance`.
pub fn rebalance(node: &Access, use_empty: bool, plan_id: &[u8], output: &mut Output) -> Result<(), Failure> {
    let plan = plan(node, use_empty, output)?.filter(|plan| Preview::of(plan).id.as_bytes() == plan_id);
    let changed = || Failure::line("nothing was moved: the cluster has changed since the plan was shown");
    plan.ok_or_else(changed)?.run(&MOVING, &settings(node), output)
}

fn plan(node: &Access, use_empty: bool, output: &mut Output) -> Result<Option<Rebalancing>, Failure> {
    let balance = Balance { weights: Vec::new(), use_empty, threshold_percent: THRESHOLD_PERCENT, simulate: false };
    Rebalancing::plan(&node.address, &balance, &settings(node), output)
}

fn settings(node: &Access) -> Settings {
    Settings { credentials: node.credentials.clone(), yes: false, wait: AGREEMENT_LIMIT }
}
