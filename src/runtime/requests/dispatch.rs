//! Passes one request through the gate and to the core that runs it.

use super::{Publishing, Requests};
use crate::base::core_id::CoreId;
use crate::command::blocking;
use crate::command::client::{Caller, CloseReason, ReplyMode};
use crate::command::core::{Effect, Publication};
use crate::command::execute::{self, Call};
use crate::command::gate::{self, Awaited, Place, Verdict};
use crate::command::monitor;
use crate::command::spec::{Flags, Group, Run};
use crate::resp::{Args, ArgsBuf, Reply, ReplyBuffer, RespVersion};
use crate::runtime::batch::ReplyTarget;
use crate::runtime::connection::Connection;
use crate::runtime::mesh::Message;

impl Requests {
    #[inline]
    pub(super) fn request(&mut self, index: u32, connection: &mut Connection, args: &Args<'_>) {
        if connection.is_held() {
            connection.postponed.push(ArgsBuf::from(args)); // an earlier request waits
            return;
        }
        let is_migration = self.core.clients[index as usize].migration.is_some();
        let verdict = match is_migration {
            false => gate::check(&mut self.core, index, args),
            true => self.judge_migration(index, args),
        };
        if connection.elsewhere_count() > 0 && is_about_own_writes(&verdict) && connection.hold_until_answered() {
            connection.postponed.push(ArgsBuf::from(args));
            return;
        }
        if let Verdict::Wait(awaited) = verdict {
            connection.postponed.push(ArgsBuf::from(args));
            return self.postpone(index, awaited);
        }
        let wanted = self.step_reply_mode(index);
        match verdict {
            Verdict::Run { command, place, slot, is_slot_open } => {
                let client = &mut self.core.clients[index as usize];
                // The confirmation of a subscription is a message, not a reply, so CLIENT REPLY does not suppress it.
                let wanted = wanted || command.spec().is_subscription();
                let caller = client.caller(self.core.id);
                let must_not_wait = is_migration || caller.must_not_wait;
                let caller =
                    Caller { wants_reply: wanted, is_slot_open, is_import: is_migration, must_not_wait, ..caller };
                client.last_command = Some(command.spec());
                client.asking = false;
                client.has_written |= command.spec().flags.has_any(Flags::REPLICATES);
                if client.tracking.is_some() {
                    client.note_request(command.spec(), connection.elsewhere_count() == 0);
                }
                let call = Call { command, caller, slot, args: *args };
                if !self.core.monitors.is_empty() && place != Place::Transaction {
                    monitor::feed_script(&mut self.core, &call);
                }
                self.dispatch(connection, &call, place, wanted);
                // The core that runs a transaction reports it to the monitors: first its commands, then EXEC.
                if !self.core.monitors.is_empty() && place != Place::Transaction {
                    monitor::feed(&mut self.core, &call);
                }
            }
            Verdict::Refused { error, command } => {
                let core = &mut self.core;
                if wanted {
                    connection.reply_here(|out| execute::refuse(core, command, &error, out));
                } else {
                    execute::refuse(core, command, &error, &mut ReplyBuffer::new());
                }
            }
            Verdict::Queued if wanted => connection.reply_here(|out| Reply::new(out, RespVersion::V2).simple("QUEUED")),
            Verdict::Queued | Verdict::Dropped => {}
            Verdict::Wait(_) => unreachable!("answered above"),
        }
        if !self.core.effects.is_empty() || self.core.blocked.has_ready() {
            self.serve_own_effects(index, connection);
            self.carry_out_effects();
        }
    }

    /// The client's next request passes the gate again when what it waits for has come.
    #[cold]
    fn postpone(&mut self, index: u32, awaited: Awaited) {
        match awaited {
            Awaited::EndOfPause => {
                self.postponed.push(index);
                self.core.clients[index as usize].postponed = true;
            }
            Awaited::Barrier => self.at_barrier.add_client(index),
        }
    }

    /// Carries out the effects that concern the client whose request has run. Its connection is available only here.
    #[cold]
    pub(super) fn serve_own_effects(&mut self, index: u32, connection: &mut Connection) {
        let client = &self.core.clients[index as usize];
        let (own, is_monitor, version) = (client.caller(self.core.id).client, client.monitor, client.resp);
        for effect in std::mem::take(&mut self.core.effects) {
            match effect {
                Effect::Push { to, bytes } if to == own => connection.push(&bytes),
                Effect::Deliver { mut to, delivery } if to.contains(&own) && !delivery.is_about_copies() => {
                    connection.push(&delivery.encoded(version));
                    to.retain(|client| *client != own);
                    self.core.effects.push(Effect::Deliver { to, delivery });
                }
                Effect::MonitorLine { to, line } if to == own && is_monitor => connection.push(&line),
                Effect::Sync { client, request } => self.client_asks_to_sync(client, request, connection),
                other => self.core.effects.push(other),
            }
        }
    }

    /// Returns whether the client wants the reply to this request, and advances the state of CLIENT REPLY.
    #[inline]
    pub(super) fn step_reply_mode(&mut self, index: u32) -> bool {
        let mode = &mut self.core.clients[index as usize].reply_mode;
        match *mode {
            ReplyMode::On => true,
            ReplyMode::SkipNext => {
                *mode = ReplyMode::Skip;
                false
            }
            ReplyMode::Skip => {
                *mode = ReplyMode::On;
                true
            }
            ReplyMode::Off => false,
        }
    }

    #[inline]
    pub(super) fn dispatch(&mut self, connection: &mut Connection, call: &Call<'_>, place: Place, wanted: bool) {
        let is_here = matches!(place, Place::Core(core) if core == self.core.id);
        if is_here && self.core.migrations.is_active() && self.core.migrations.holds(call) {
            return self.hold_back(connection, call, wanted);
        }
        if call.may_wait() {
            return self.dispatch_blocking(connection, call, place, wanted);
        }
        match place {
            Place::Transaction => self.begin_exec(connection, call, wanted),
            Place::Every => self.gather(connection, call, wanted),
            Place::Core(core) if core != self.core.id => {
                let sequence = connection.await_reply(wanted);
                self.core.stats.requests_forwarded += 1;
                self.mesh.requests_to(core).push(call, sequence);
            }
            Place::Core(_) | Place::Connection => self.run_here(connection, call, wanted),
        }
    }

    /// Starts a command that may have to wait. No later request of the client runs before the reply.
    #[cold]
    fn dispatch_blocking(&mut self, connection: &mut Connection, call: &Call<'_>, place: Place, wanted: bool) {
        let spec = call.command.spec();
        if connection.is_broken && spec.flags.has(Flags::BLOCKING) && spec.flags.has(Flags::WRITE) {
            // Nobody would get the element that it takes.
            return self.close(call.caller.client.index, CloseReason::Peer);
        }
        let sequence = connection.await_reply(wanted);
        match place {
            Place::Core(core) if core != self.core.id => {
                self.core.stats.requests_forwarded += 1;
                self.mesh.requests_to(core).push(call, sequence);
            }
            _ if spec.run.is_for_first_core() => {
                self.run_on_first(call, sequence, Some(connection));
                if connection.has_arrived(sequence) {
                    return;
                }
            }
            _ => {
                let before = self.before_call(&call.caller);
                let mut reply = Box::new(ReplyBuffer::new());
                if blocking::run(&mut self.core, call, sequence, &mut reply) {
                    let target = ReplyTarget { client: call.caller.client, sequence };
                    return self.answer_here(before, target, reply, connection);
                }
            }
        }
        connection.hold_until(sequence);
        let client = &mut self.core.clients[call.caller.client.index as usize];
        // As in Redis, a client that waits in SHUTDOWN counts as blocked. MIGRATE and SAVE do not count, because Redis
        // serves no other client meanwhile.
        (client.blocked, client.has_footprint) = (spec.flags.has(Flags::BLOCKING) || spec.name == "shutdown", true);
        client.is_wait_ahead =
            spec.flags.has(Flags::BLOCKING) && matches!(place, Place::Core(core) if core != self.core.id);
    }

    /// A request has begun to wait, here or on the core that says so. Its client shows as blocked from now on, so that
    /// whoever sees that can end the wait, or queue up behind it.
    #[cold]
    pub(super) fn wait_begun(&mut self, target: ReplyTarget) {
        if target.client.core != self.core.id {
            return self.mesh.send(target.client.core, Message::WaitBegun(target));
        }
        // The reply may have overtaken this, and the client may have sent its next request.
        let awaited = self.connection(target.client.index).and_then(|connection| connection.awaited_sequence());
        if let Some(client) = self.core.own_client(target.client).filter(|_| awaited == Some(target.sequence)) {
            client.is_wait_ahead = false;
        }
    }

    #[inline]
    pub(super) fn run_here(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        if call.command.spec().run.is_for_first_core() {
            let sequence = connection.await_reply(wanted);
            return self.run_on_first(call, sequence, Some(connection));
        }
        let spec = call.command.spec();
        if spec.group == Group::Connection && !spec.flags.has(Flags::FAST) {
            crate::runtime::tick::report(&mut self.core.clients[call.caller.client.index as usize], connection);
        }
        if spec.runs_script() {
            return self.run_script_here(connection, call, wanted);
        }
        if (spec.flags.has(Flags::WRITE) || call.caller.is_slot_open) && self.holds_replies() {
            return self.run_write_here(connection, call, wanted);
        }
        let core = &mut self.core;
        if wanted {
            connection.reply_here(|out| execute::run(core, call, out));
        } else {
            let mut scratch = ReplyBuffer::new();
            execute::run(core, call, &mut scratch);
            // CLIENT REPLY ON gets a reply although replies were off.
            if self.core.clients.get(call.caller.client.index as usize).is_some_and(|c| c.reply_mode == ReplyMode::On) {
                let length = scratch.len_bytes();
                connection.reply_here(|out| scratch.drain_into(out, length));
            }
        }
    }

    /// Runs a script. If it takes too long, it is suspended, and the reply follows when it is done. No later request of
    /// the client runs before that.
    fn run_script_here(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let sequence = connection.await_reply(wanted);
        let target = ReplyTarget { client: call.caller.client, sequence };
        if let Some((before, reply)) = self.run_script(call, target) {
            return self.answer_here(before, target, reply, connection);
        }
        connection.hold_until(sequence);
        let client = &mut self.core.clients[call.caller.client.index as usize];
        (client.blocked, client.has_footprint) = (true, true);
    }

    /// Runs a script. Returns the journal's position before it and the reply, or `None` if the script was suspended.
    pub(super) fn run_script(&mut self, call: &Call<'_>, target: ReplyTarget) -> Option<(u64, Box<ReplyBuffer>)> {
        let before = self.before_call(&call.caller);
        let mut reply = Box::new(ReplyBuffer::new());
        // Within a transaction that is run in pieces, the next one would come first.
        self.core.scripting.may_park = !call.caller.must_not_wait;
        execute::run(&mut self.core, call, &mut reply);
        self.core.scripting.may_park = false;
        if self.core.is_busy() {
            self.script_stands(target);
            return None;
        }
        Some((before, reply))
    }

    /// Runs a command whose reply must wait for the disk if the command changes anything. The reply also waits if the
    /// slot is moving between nodes.
    fn run_write_here(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let before = self.before_call(&call.caller);
        let mut reply = Box::new(ReplyBuffer::new());
        execute::run(&mut self.core, call, &mut reply);
        if !wanted {
            return;
        }
        let position = self.core.journal.position();
        if position == before {
            let length = reply.len_bytes();
            return connection.reply_here(|out| reply.drain_into(out, length));
        }
        let target = ReplyTarget { client: call.caller.client, sequence: connection.await_reply(true) };
        self.hold_reply(position, target, reply);
    }

    /// Like `answer_durably`, if the client's connection is available.
    pub(super) fn answer_here(
        &mut self,
        before: u64,
        target: ReplyTarget,
        mut reply: Box<ReplyBuffer>,
        connection: &mut Connection,
    ) {
        let position = self.core.journal.position();
        if position != before && self.holds_replies() {
            return self.hold_reply(position, target, reply);
        }
        connection.arrived(target.sequence, reply.len_bytes(), &mut reply);
    }

    /// Runs a command of core 0. If it concerns all cores, they do their shares first.
    pub(super) fn run_on_first(&mut self, call: &Call<'_>, sequence: u32, connection: Option<&mut Connection>) {
        let target = ReplyTarget { client: call.caller.client, sequence };
        let before = self.core.journal.position();
        let mut reply = Box::new(ReplyBuffer::new());
        if let Run::OnFirstCoreAfterAll { prepare, .. } = call.command.spec().run {
            let has_others = self.mesh.others().next().is_some();
            if has_others {
                prepare(&mut self.core, &call.args);
                let publications = self.take_publications();
                self.publish(publications, None);
            }
            let own = self.run_part(call);
            if has_others {
                return self.gather_shares(call, target, own, before);
            }
            execute::merge(&mut self.core, call, vec![own], &mut reply);
        } else {
            execute::run(&mut self.core, call, &mut reply);
        }
        self.answer_from_first(target, reply, connection, before);
    }

    /// Sends the reply of a command that has run on core 0. If the command has published something, the reply waits
    /// until every core has it. `before` is the journal's position before the command ran.
    pub(super) fn answer_from_first(
        &mut self,
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
        connection: Option<&mut Connection>,
        before: u64,
    ) {
        let publications: Vec<Publication> = self.take_publications();
        let Some((target, reply)) = self.hold_for_save(target, reply) else {
            return self.publish(publications, None);
        };
        if !publications.is_empty() && self.mesh.others().next().is_some() {
            // A transaction may also have recorded changes. These must be durable, too.
            return self.publish(publications, Some((before, target, reply)));
        }
        publications.into_iter().for_each(|publication| self.take_published(publication));
        match connection {
            Some(connection) => self.answer_here(before, target, reply, connection),
            None => self.answer_durably(before, target, reply),
        }
    }

    /// Sends publications to every core. The reply leaves when all cores have them.
    pub(super) fn publish(
        &mut self,
        publications: Vec<Publication>,
        answer: Option<(u64, ReplyTarget, Box<ReplyBuffer>)>,
    ) {
        assert!(self.core.id == CoreId::FIRST || publications.is_empty(), "only core 0 gives decrees their order");
        let others: Vec<CoreId> = self.mesh.others().collect();
        let missing = publications.len() * others.len();
        let ticket = (missing > 0).then(|| self.publishing.insert(Publishing { answer, missing }) as u32);
        for publication in publications {
            for (core, ticket) in others.iter().zip(std::iter::repeat(ticket)) {
                let ticket = ticket.expect("there are others");
                self.mesh.send(*core, Message::Publish { ticket, publication: publication.clone() });
            }
            self.take_published(publication);
        }
    }

    /// Applies a decree: takes over a value that core 0 has published.
    pub(super) fn take_published(&mut self, publication: Publication) {
        if let Publication::Replication(view) = &publication {
            if view.role.is_replica() != self.core.replication.role.is_replica() {
                if view.role.is_replica() {
                    self.forbid_writes_of_script();
                }
                self.do_put_off();
            }
            // What this core has recorded in its old role belongs in the log, which may end for this core now.
            self.feed_log();
        }
        self.core.apply(publication);
        self.mesh.count_decree();
    }

    pub(super) fn take_publications(&mut self) -> Vec<Publication> {
        let mut publications = Vec::new();
        let effects = std::mem::take(&mut self.core.effects);
        for effect in effects {
            match effect {
                Effect::Publish(publication) => publications.push(publication),
                other => self.core.effects.push(other),
            }
        }
        publications
    }
}

/// Whether earlier requests of the client must have run first. WAIT asks which replicas have these writes, and SAVE
/// must include them in the file.
fn is_about_own_writes(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Run { command, .. } => command.spec().flags.has(Flags::ABOUT_OWN_WRITES),
        Verdict::Wait(awaited) => *awaited == Awaited::Barrier,
        _ => false,
    }
}
