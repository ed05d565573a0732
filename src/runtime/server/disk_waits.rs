//! Keeps the requests of core 0 that wait for a file (`engine::disk_waits`), and runs them again.
//!
//! Such a request has begun, so it runs to its end even if its client leaves.

use std::sync::mpsc::channel;

use super::CoreServer;
use super::message::Progress;
use super::state_updates::take_state_updates;
use crate::cluster::membership::Requester;
use crate::engine::call::{Call, OwnedCall};
use crate::engine::core::Core;
use crate::engine::disk_waits::{Attempt, FileJob, FileKind, FileResult};
use crate::engine::execute;
use crate::engine::gate::late;
use crate::engine::row::{Run, handler_of};
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::bus;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::host::{Cores, FirstHost, Host};
use crate::runtime::features::search;

/// A request that waits.
pub struct DiskWait {
    call: OwnedCall,
    target: ReplyTarget,
    awaited: Awaited,
}

enum Awaited {
    Job(Task<FileResult>),
    /// The request's turn with nodes.conf.
    NodesFile,
    /// The end of a snapshot that is finishing.
    Snapshot,
}

impl CoreServer {
    /// Lets `handle` run the handler of a command of core 0. Replies, or keeps the request if it waits for the disk.
    /// `result` is that of the job which it has waited for.
    pub(super) fn attempt(
        &mut self,
        call: &Call<'_>,
        (scope, target): (ReplyScope, ReplyTarget),
        result: Option<FileResult>,
        handle: impl FnOnce(&mut Core, &mut ReplyBuffer),
    ) {
        let requester = Requester::Client(target.client.id);
        if let Some(node) = self.core.node.as_mut().filter(|_| !call.caller.must_not_wait) {
            let attempt = Attempt { requester, result, is_put_off: false, job: None, awaits_snapshot: false };
            node.disk_waits.attempt = Some(attempt);
        }
        let mut reply = Box::new(ReplyBuffer::new());
        handle(&mut self.core, &mut reply);
        let attempt = self.core.node.as_mut().and_then(|node| node.disk_waits.attempt.take());
        if self.first().is_some_and(|mut host| search::take_deferred(&mut host, call, target)) {
            return self.replies().report(target, Progress::Delayed);
        }
        let Some(Attempt { is_put_off: true, job, awaits_snapshot, .. }) = attempt else {
            self.on_first(|host| bus::end_orders(host, requester));
            return self.finish_for_node(scope, target, reply);
        };
        let awaited = match job.zip(self.first()) {
            Some((job, mut host)) => Awaited::Job(start(&mut host, job)),
            None if awaits_snapshot => Awaited::Snapshot,
            None => Awaited::NodesFile,
        };
        self.disk_waits.push(DiskWait { call: OwnedCall::new(call), target, awaited });
        self.replies().report(target, Progress::Delayed);
        let updates = take_state_updates(&mut self.core);
        self.publish(updates, None);
        if is_turn_of(&self.core, target) {
            Cores::waker(self).wake();
        }
    }

    /// Runs the requests again whose wait is over. Returns true if there were any.
    #[inline]
    pub(super) fn end_disk_waits(&mut self) -> bool {
        !self.disk_waits.is_empty() && !self.core.scripting.parked.is_busy() && self.run_ready()
    }

    #[cold]
    fn run_ready(&mut self) -> bool {
        let mut has_run = false;
        for wait in std::mem::take(&mut self.disk_waits) {
            let ended = match &wait.awaited {
                Awaited::Job(task) => task.poll().map(Some),
                Awaited::NodesFile => is_turn_of(&self.core, wait.target).then_some(None),
                Awaited::Snapshot => (!self.core.is_snapshot_finishing()).then_some(None),
            };
            if let Some(result) = ended {
                self.run_again(&wait.call.as_call(), wait.target, result);
                has_run = true;
            } else {
                self.disk_waits.push(wait);
            }
        }
        has_run
    }

    fn run_again(&mut self, call: &Call<'_>, target: ReplyTarget, result: Option<FileResult>) {
        self.core.begin_requests();
        if let Err(error) = late::judge_call(&self.core, call) {
            if let Run::OnFirstCoreAfterAll { call_off, .. } = *handler_of(call.command) {
                self.core.require_first().iter_mut().for_each(|core| call_off(core, &call.args));
            }
            let scope = ReplyScope::new(&self.core.log, KeyScope::None);
            self.attempt(call, (scope, target), None, |core, reply| execute::refuse_late(core, call, &error, reply));
        } else {
            self.run_on_first(call, target, result);
        }
        self.carry_out_effects();
    }
}

fn start(host: &mut impl FirstHost, (kind, job): (FileKind, FileJob)) -> Task<FileResult> {
    if kind == FileKind::Data {
        return disk::run(host, Queue::Data, job);
    }
    let (running, ended) = channel::<()>();
    host.node_mut().disk_waits.await_jobs = Some(Box::new(move || _ = ended.recv()));
    disk::run(host, Queue::Settings, move || {
        let _running = running;
        job()
    })
}

fn is_turn_of(core: &Core, target: ReplyTarget) -> bool {
    let cluster = core.node.as_ref().and_then(|node| node.cluster.as_deref());
    cluster.is_none_or(|cluster| cluster.is_turn_of(Requester::Client(target.client.id)))
}
