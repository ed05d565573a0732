//! The changes that the page can make with `--allow-changes`: failover and rebalancing. One runs at a time, on a thread
//! of its own, and goes on if the page is closed.

use std::io;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::{Duration, Instant};

use miniserde::Serialize;

use crate::admin::arguments::{Moving, Settings};
use crate::admin::members::Member;
use crate::admin::monitor::Access;
use crate::admin::output::{Message, Output};
use crate::admin::reshard::{self, Balance};
use crate::admin::{Failure, threads};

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
/// The node is not that replica any more, refuses, or has not taken over in time.
pub fn fail_over(replica: &Access, id: &str, output: &mut Output) -> Result<(), Failure> {
    let mut member = Member::connect(&replica.address, &replica.credentials)?;
    if member.id().as_str() != id || member.is_primary() {
        return Err(Failure::line(format!("nothing was changed: {} is no longer that replica", member.name())));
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

/// Runs `slotcore cluster rebalance` on the cluster of `node`. With `use_empty`, primaries without slots get some.
///
/// # Errors
/// Those of that command.
pub fn rebalance(node: &Access, use_empty: bool, output: &mut Output) -> Result<(), Failure> {
    reshard::rebalance(&node.address, &balance(use_empty), &MOVING, &settings(node), output)
}

/// Returns what [`rebalance`] would move, as a table; `None` if the cluster is even.
///
/// # Errors
/// One line: the cluster is not in order.
pub fn rebalance_plan(node: &Access, use_empty: bool) -> Result<Option<String>, String> {
    let mut unread = Output::to(mpsc::channel().0);
    reshard::preview(&node.address, &balance(use_empty), &settings(node), &mut unread).map_err(Failure::text)
}

fn balance(use_empty: bool) -> Balance {
    Balance { weights: Vec::new(), use_empty, threshold_percent: THRESHOLD_PERCENT, simulate: false }
}

fn settings(node: &Access) -> Settings {
    Settings { credentials: node.credentials.clone(), yes: false, wait: AGREEMENT_LIMIT }
}
