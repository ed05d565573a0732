//! Passes requests through the gate and to the cores that run them.

use super::message::Message;
use super::{CoreServer, PREFETCH_MIN};
use crate::base::core_id::CoreId;
use crate::engine::blocking;
use crate::engine::client::{Caller, CloseReason, ReplyMode};
use crate::engine::core::Effect;
use crate::engine::execute::{self, Call};
use crate::engine::gate::plain::{self, Pass};
use crate::engine::gate::{self, Awaited, Place, Verdict};
use crate::engine::keys::likely_key;
use crate::engine::monitor;
use crate::engine::spec::{Flags, Group, Run};
use crate::keyspace::Key;
use crate::resp::{Args, ArgsBuf, LOOKAHEAD_MAX, Lookahead, Reply, ReplyBuffer, RespVersion};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::aof::recording;
use crate::runtime::features::{migration, replication};
use crate::runtime::net::connection::Connection;

impl CoreServer {
    /// Runs the requests that were read ahead, until the client is closed.
    #[inline(never)]
    pub fn run_ahead(&mut self, index: u32, connection: &mut Connection, ahead: &Lookahead, data: &[u8]) {
        let mut keys = [None; LOOKAHEAD_MAX];
        let keys = &mut keys[..ahead.len()];
        if keys.len() >= PREFETCH_MIN {
            for (place, key) in keys.iter_mut().enumerate() {
                *key = likely_key(&ahead.request(place, data)).map(Key::new);
            }
            self.core.prefetch_keys(self.core.clients[index as usize].db as usize, keys.iter().flatten().copied());
        }
        let mut place = 0;
        while place < keys.len() && self.core.clients[index as usize].closing.is_none() {
            let first = place;
            // A pass cannot make a reply wait for the disk.
            let holds_replies = recording::holds_replies(self);
            if !(connection.is_held() || holds_replies && recording::holds_reads(self))
                && let Some(pass) = &mut Pass::of(&self.core, index, !holds_replies)
            {
                while let Some(key) = keys.get(place)
                    && let Some((call, owner)) = pass.admit(&self.core, ahead.request(place, data), *key)
                {
                    self.run_plain(connection, call, owner);
                    place += 1;
                    if self.has_effects() {
                        self.follow_effects(index, connection);
                        break;
                    }
                }
            }
            if place == first {
                self.request(index, connection, &ahead.request(place, data));
                place += 1;
            }
        }
    }

    /// Runs a request that a [`Pass`] has accepted, or sends it to the core that owns its slot.
    #[inline(always)]
    fn run_plain(&mut self, connection: &mut Connection, call: &Call<'_>, owner: CoreId) {
        debug_assert!(plain::gate_agrees(&mut self.core, call, owner), "a pass has accepted {:?}", call.command);
        debug_assert!(!self.awaits_keys(call) && !call.may_wait() && self.replies_at_once(call));
        self.note_begun(call.caller.client.index);
        let (client, spec) = (&mut self.core.clients[call.caller.client.index as usize], call.command.spec());
        client.last_command = Some(spec);
        client.has_written |= spec.flags.has_any(Flags::REPLICATES);
        match owner == self.core.id {
            true => connection.reply_here(|out| execute::run(&mut self.core, call, out)),
            false => self.forward(owner, call, connection.await_reply(true)),
        }
    }

    /// Tells a simulation that the client's next request begins: it has left the gate, and will not come back there.
    #[inline(always)]
    fn note_begun(&mut self, index: u32) {
        if let Some(begun) = &mut self.begun_requests {
            std::hint::cold_path();
            begun.push(self.core.clients[index as usize].id);
        }
    }

    /// Sends a request to the core that runs it. Its reply has the place `sequence`.
    fn forward(&mut self, core: CoreId, call: &Call<'_>, sequence: u32) {
        self.core.stats.requests_forwarded += 1;
        self.mesh.requests_to(core).push(call, sequence);
    }

    /// Whether a request has left anything to do.
    #[inline(always)]
    fn has_effects(&self) -> bool {
        !self.core.effects.is_empty() || self.core.has_waiters_to_serve()
    }

    fn follow_effects(&mut self, index: u32, connection: &mut Connection) {
        self.serve_own_effects(index, connection);
        self.carry_out_effects();
        self.give_late_pushes(index, connection);
    }

    /// Passes any request through the whole gate, and does what that says.
    #[inline(never)]
    pub fn request(&mut self, index: u32, connection: &mut Connection, args: &Args<'_>) {
        if connection.is_held() {
            connection.postponed.push(ArgsBuf::from(args)); // an earlier request waits
            return;
        }
        let is_migration = self.core.clients[index as usize].migration.is_some();
        let verdict = match is_migration {
            false => gate::check(&mut self.core, index, args),
            true => migration::judge(self, index, args),
        };
        if connection.elsewhere_count() > 0 && is_about_own_writes(&verdict) && connection.hold_until_answered() {
            connection.postponed.push(ArgsBuf::from(args));
            return;
        }
        if let Verdict::Wait(awaited) = verdict {
            connection.postponed.push(ArgsBuf::from(args));
            return self.postpone(index, awaited);
        }
        self.note_begun(index);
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
        if self.has_effects() {
            self.follow_effects(index, connection);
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
    pub fn serve_own_effects(&mut self, index: u32, connection: &mut Connection) {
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
                Effect::Sync { client, request } => {
                    let sequence = connection.await_reply(true);
                    connection.hold_until(sequence);
                    replication::arrivals::asks(self, ReplyTarget { client, sequence }, request);
                }
                other => self.core.effects.push(other),
            }
        }
    }

    /// Returns whether the client wants the reply to this request, and advances the state of CLIENT REPLY.
    #[inline]
    pub fn step_reply_mode(&mut self, index: u32) -> bool {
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
    fn dispatch(&mut self, connection: &mut Connection, call: &Call<'_>, place: Place, wanted: bool) {
        let is_here = matches!(place, Place::Core(core) if core == self.core.id);
        if is_here && self.awaits_keys(call) {
            return self.hold_back(connection, call, wanted);
        }
        if call.may_wait() {
            return self.dispatch_blocking(connection, call, place, wanted);
        }
        self.send_to_place(connection, call, place, wanted);
    }

    /// Runs a request that need not wait, or sends it to the core that runs it.
    #[inline]
    pub fn send_to_place(&mut self, connection: &mut Connection, call: &Call<'_>, place: Place, wanted: bool) {
        match place {
            Place::Transaction => self.begin_exec(connection, call, wanted),
            Place::Every => self.gather(connection, call, wanted),
            Place::Core(core) if core != self.core.id => self.forward(core, call, connection.await_reply(wanted)),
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
            Place::Core(core) if core != self.core.id => self.forward(core, call, sequence),
            _ => {
                let has_run = self.run_call(call, sequence, Some(connection));
                if has_run && (!spec.run.is_for_first_core() || connection.has_arrived(sequence)) {
                    return;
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
    pub fn wait_begun(&mut self, target: ReplyTarget) {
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
    fn run_here(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        let spec = call.command.spec();
        if spec.group == Group::Connection && !spec.flags.has(Flags::FAST) {
            crate::runtime::server::tick::report(&mut self.core.clients[call.caller.client.index as usize], connection);
        }
        if !self.replies_at_once(call) {
            let sequence = connection.await_reply(wanted);
            self.run_call(call, sequence, Some(connection));
            return;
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

    /// Runs an admitted request whose reply has its place, `sequence`. `connection` is the client's, if its input is
    /// being run. Returns false if the request has begun to wait, or is a script that takes too long.
    pub fn run_call(&mut self, call: &Call<'_>, sequence: u32, connection: Option<&mut Connection>) -> bool {
        let (spec, target) = (call.command.spec(), ReplyTarget { client: call.caller.client, sequence });
        if spec.run.is_for_first_core() {
            self.run_on_first(call, target, connection);
            return true;
        }
        let scope = self.scope_of_call(call);
        let mut reply = Box::new(ReplyBuffer::new());
        if spec.runs_script() {
            // Within a transaction that is run in pieces, the next piece would overtake a script that stands still.
            self.core.scripting.may_park = !call.caller.must_not_wait;
            execute::run(&mut self.core, call, &mut reply);
            self.core.scripting.may_park = false;
            if self.core.is_busy() {
                self.script_stands(target, connection);
                return false;
            }
        } else if !call.may_wait() {
            execute::run(&mut self.core, call, &mut reply);
        } else if !blocking::run(&mut self.core, call, sequence, &mut reply) {
            self.wait_begun(target);
            return false;
        }
        self.finish(scope, target, reply, connection);
        true
    }

    /// Runs a command of core 0. If it concerns all cores, they do their shares first.
    fn run_on_first(&mut self, call: &Call<'_>, target: ReplyTarget, connection: Option<&mut Connection>) {
        let scope = self.scope_of_call(call);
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
                return self.gather_shares(call, target, own, scope);
            }
            execute::merge(&mut self.core, call, vec![own], &mut reply);
        } else {
            execute::run(&mut self.core, call, &mut reply);
        }
        self.finish_for_node(scope, target, reply, connection);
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
