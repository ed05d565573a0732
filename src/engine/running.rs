//! What a core knows about the requests that have begun. Only the engine sets the facts about the running command.

use std::cell::Cell;

use super::client::Client;
use super::long_reads::{LongRead, LongReads};
use super::origin::Origin;
use super::table::CommandId;
use super::transaction_queue::SpareQueues;
use super::waiters::Wait;

thread_local! {
    /// A signal handler reads it, and so cannot reach the core.
    static LAST_COMMAND: Cell<Option<CommandId>> = const { Cell::new(None) };
}

/// Notes that the handler of a command begins on this thread.
#[inline(always)]
pub(super) fn note_begun(command: CommandId) {
    LAST_COMMAND.set(Some(command));
}

/// The last command whose handler has begun on this thread, for the report of a crash.
pub fn last_command() -> Option<CommandId> {
    LAST_COMMAND.get()
}

/// What is known about the command that runs now, beside its `Call`.
pub struct RunningCommand {
    /// The id of the client whose command runs. 0 in background work.
    pub(super) client_id: u64,
    /// A client of another core, while its transaction runs here.
    pub(super) guest: Option<Box<Client>>,
    /// What the last handler waits for (see `blocking`).
    pub(super) wait: Option<Wait>,
    /// The handler may leave a long read, and the one that it has left.
    pub(super) may_read_long: bool,
    pub(super) long_read: Option<LongRead>,
    /// The origin of the running command, for code that does not get its call. `Client` in background work.
    pub(super) origin: Origin,
    pub(super) spare_queues: SpareQueues,
    /// Reads that go on between other requests.
    pub long_reads: LongReads,
    is_at_barrier: bool,
}

impl RunningCommand {
    pub(super) fn new() -> RunningCommand {
        RunningCommand {
            client_id: 0,
            guest: None,
            wait: None,
            may_read_long: false,
            long_read: None,
            origin: Origin::default(),
            spare_queues: SpareQueues::default(),
            long_reads: LongReads::new(),
            is_at_barrier: false,
        }
    }

    /// Whether all cores stand between two requests, and one of them runs a request alone.
    #[inline]
    pub fn is_at_barrier(&self) -> bool {
        self.is_at_barrier
    }

    /// This core has stopped at the barrier.
    pub fn enter_barrier(&mut self) {
        self.is_at_barrier = true;
    }

    /// All cores go on.
    pub fn leave_barrier(&mut self) {
        self.is_at_barrier = false;
    }
}
