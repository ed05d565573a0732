//! Runs MULTI, queues data commands, and runs their EXEC in place, as far as `gate::fast_transaction` admits them.
//!
//! Every other request of a transaction takes the general way through `dispatch`, and its EXEC through `exec`.

use super::dispatch::{note_begun, note_command};
use super::input::InputRun;
use super::routing::FastRouter;
use super::{CoreServer, writers};
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::gate::fast_transaction::{FastTransaction, Step};
use crate::engine::table::CommandId;
use crate::engine::transactions::{self, Exec, Ran};
use crate::engine::write_log::ReplyScope;
use crate::engine::{execute, loans};
use crate::keyspace::Key;
use crate::resp::{Args, ReplyBuffer};
use crate::runtime::features::replication::throttle;
use crate::runtime::net::connection::Connection;

/// Whether this request of the client at `index` may be a part of a transaction. A wrong guess is harmless.
#[inline(always)]
pub(super) fn is_likely(core: &Core, index: u32, args: &Args<'_>) -> bool {
    // MULTI has five letters, and no arguments.
    args.len() == 1 && args[0].len() == 5 || core.clients[index as usize].transaction.is_some()
}

impl CoreServer {
    /// Begins these requests, which come with their likely keys, as long as they belong to transactions and the fast path
    /// admits them. Returns how many have begun.
    #[inline(never)]
    pub(super) fn run_transactions<'a>(
        &mut self,
        run: InputRun,
        requests: impl Iterator<Item = (Args<'a>, Option<Key<'a>>)>,
    ) -> usize {
        let index = run.client.index;
        // The fast path cannot make a writer wait.
        let Some(gate) = FastTransaction::of(&self.core, index, !writers::may_be_slowed(self)) else { return 0 };
        let router = FastRouter::new(&self.core, &self.mesh, run.client, throttle::is_on(self));
        let (core, connection) = (&mut self.core, self.connections.at(index));
        let caller = core.clients[index as usize].caller(core.view.id);
        let mut begun_count = 0;
        for (args, key) in requests {
            if !is_likely(core, index, &args) {
                break;
            }
            match gate.admit(core, &args, key) {
                Some(Step::Begin(command)) => {
                    note_command(&mut core.clients[index as usize], command.spec());
                    connection.reply(|out| execute::run(core, &Call { command, caller, slot: None, args }, out));
                }
                Some(Step::Queued) => connection.reply(|out| out.extend(b"+QUEUED\r\n")),
                Some(Step::Run(command, slot)) if router.runs_here(core, &self.mesh, connection, slot) => {
                    let exec = take_transaction(core, command, &caller, &args);
                    run_in_place(core, connection, exec, self.spare_reply.get_or_insert_default());
                }
                Some(Step::Run(..)) | None => break,
            }
            note_begun(&mut self.begun_requests, run.client);
            begun_count += 1;
            core.advance_clock();
            if core.has_effects() || connection.unsent_bytes() > run.output_max_bytes {
                self.after_own_request(run, &caller, false);
                break;
            }
        }
        begun_count
    }
}

/// Takes the transaction from a client whose EXEC has been admitted.
#[inline(always)]
fn take_transaction(core: &mut Core, command: CommandId, caller: &Caller, args: &Args<'_>) -> Exec {
    let client = &mut core.clients[caller.client.index as usize];
    let queue = client.transaction.take().expect("the gate has found a transaction").queue;
    note_command(client, command.spec());
    queue.iter().for_each(|one| client.writes.note_command(one.command.spec().flags));
    Exec::new(command, *caller, args, queue)
}

/// Runs a transaction of data commands. It may take back all that it has written, so it gets the empty buffer `reply`.
#[inline(always)]
fn run_in_place(core: &mut Core, connection: &mut Connection, mut exec: Exec, reply: &mut ReplyBuffer) {
    let scope = ReplyScope::new(&core.log, exec.keys());
    let ran = transactions::run(core, &mut exec, reply);
    assert_eq!(ran, Ran::ToItsEnd, "only a script stops a transaction");
    let lenders = loans::lenders(core);
    core.dependencies().end_request(exec.caller.client, scope, lenders);
    connection.reply(|out| reply.drain_into(out, reply.len_bytes()));
}
