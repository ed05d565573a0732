//! A command that a script calls: judged as one of the script's client would be, and run on the core that the script runs on.

use super::attempt;
use super::run::Invocation;
use crate::engine::flush;
use crate::engine::origin::{Check, Origin};

use crate::base::slot::Slot;
use crate::engine::access;
use crate::engine::accounts::AccountRef;
use crate::engine::accounts::log::RefusalContext;
use crate::engine::accounts::rights::Request;
use crate::engine::arguments::is_word;
use crate::engine::call::{Call, Caller, NO_DESCRIPTOR};
use crate::engine::client::{Client, Endpoint};
use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::loans;
use crate::engine::memory_limit;
use crate::engine::monitor;
use crate::engine::placement::{self, Placed, RunsOn};
use crate::engine::routing::{self, Standing};
use crate::engine::rules::{self, STALE};
use crate::engine::scripts::Detour;
use crate::engine::span::{self, Span};
use crate::engine::spec::{CommandSpec, Flags, Group, RunKind, Trait};
use crate::engine::table::{CommandId, table};
use crate::resp::{Args, ArgsBuf};
use crate::script::{Command, FunctionFlags, Supply};

/// After a command that has taken so long, the script ticks at once.
const SLOW_COMMAND_NS: u64 = 100_000;

const FOREIGN_KEY: &str = "Script attempted to access a non local key in a cluster node";

/// The slots of the keys that a script has declared or used so far.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UsedSlots {
    None,
    One(Slot),
    Several,
}

impl UsedSlots {
    fn with(self, slot: Slot) -> UsedSlots {
        if self == UsedSlots::None || self == UsedSlots::One(slot) { UsedSlots::One(slot) } else { UsedSlots::Several }
    }
}

/// Why a command does not run now.
enum Halt {
    /// With an error that has its code behind a `-`, or none.
    Refused(String),
    /// It cannot be part of the running attempt.
    Undo,
    /// Other cores must answer it.
    Question,
}

/// Why a script cannot go on after a call.
pub(super) enum Interruption {
    /// It must wait for other cores.
    Detour(Box<Detour>),
    /// Its attempt has failed.
    Undo,
}

impl From<&str> for Halt {
    fn from(text: &str) -> Halt {
        Halt::Refused(text.to_owned())
    }
}

/// A script under way, as its commands see it.
pub(super) struct Run {
    caller: Caller,
    /// The user as it was when the script began, so that no change of rights ends it halfway. `None` may do everything.
    account: Option<AccountRef>,
    /// Its client while it stands still, and the client of a transaction that it is part of while it runs.
    other_guest: Option<Box<Client>>,
    /// It has called more than data commands, which may have changed its client.
    has_used_client: bool,
    used_slots: UsedSlots,
    /// The slot of the keys that the request names.
    named_slot: Option<Slot>,
    reads_only: bool,
    unit: Unit,
    /// The node became a replica while the script was suspended.
    is_demoted: bool,
    allows_cross_slot: bool,
    impact: Impact,
    /// The node was above `maxmemory` when the script or its transaction began, and nothing could go. Never set with
    /// `allow-oom`.
    lacks_memory: bool,
    /// There are other cores, and the script can wait for them. That of a file or of another node cannot.
    may_wait: bool,
    /// The slot to which an attempt of this script is confined, if the script needs one.
    attempt_slot: Option<Slot>,
    /// It has called a command that such an attempt cannot run.
    pub needs_loan: bool,
}

/// Whether a script is part of a transaction or a stream, and where it stands there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// It is not, so nothing changes if it fails before its first write.
    Own,
    BeforeWrites,
    /// Earlier commands of its transaction have changed data.
    AfterWrites,
}

/// The most that a script has done so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    None,
    Messages,
    Writes,
}

impl Run {
    /// Judges the script by what it says of itself, and puts its client in place: another one than the caller's, whose database and
    /// version of the protocol are its own.
    ///
    /// # Errors
    /// Redis's, for what the script may not do now.
    #[inline]
    pub fn begin(
        cx: &mut Context<'_>,
        order: &Invocation<'_>,
        attempt_slot: Option<Slot>,
    ) -> Result<Run, CommandError> {
        let core = &mut *cx.core;
        let is_in_transaction = cx.caller.must_not_wait;
        let lacks_memory = if is_in_transaction { cx.caller.lacks_memory } else { memory_limit::lacks_memory(core) };
        let origin = cx.caller.origin.of_script();
        judge(core, origin, order, lacks_memory && !is_in_transaction)?;
        let flags = order.flags;
        let has = |flag| flags.is_some_and(|flags: FunctionFlags| flags.has(flag));
        let client = script_client(&cx.caller, core);
        let user = cx.caller.user;
        let has_rules = origin.applies(Check::Rights) && !core.view.accounts.trusts(user);
        let mut caller = cx.caller;
        (caller.origin, caller.must_not_wait, caller.wants_reply, caller.is_slot_open) = (origin, true, false, false);
        Ok(Run {
            caller,
            account: has_rules.then(|| core.view.accounts.get(user).clone()),
            other_guest: Some(client),
            has_used_client: false,
            used_slots: cx.slot.map_or(UsedSlots::None, UsedSlots::One),
            named_slot: cx.slot,
            reads_only: order.reads_only || has(FunctionFlags::NO_WRITES),
            unit: match () {
                () if core.scripting.follows_writes => Unit::AfterWrites,
                () if is_in_transaction => Unit::BeforeWrites,
                () => Unit::Own,
            },
            is_demoted: false,
            allows_cross_slot: !core.view.cluster.enabled || flags.is_none() || has(FunctionFlags::ALLOW_CROSS_SLOT),
            impact: Impact::None,
            lacks_memory: lacks_memory && !has(FunctionFlags::ALLOW_OOM),
            may_wait: core.view.facts.cores_count > 1 && core.scripting.may_park && origin.applies(Check::ScriptReach),
            attempt_slot,
            needs_loan: false,
        })
    }

    /// The script is about to go on: its client is in place of the caller's. Returns the origin for [`Run::leave`].
    pub fn enter(&mut self, core: &mut Core) -> Origin {
        std::mem::swap(&mut core.running.guest, &mut self.other_guest);
        std::mem::replace(&mut core.running.origin, self.caller.origin)
    }

    /// The script stands still, or is done.
    pub fn leave(&mut self, core: &mut Core, outer: Origin) {
        core.running.origin = outer;
        core.scripting.published.clear();
        std::mem::swap(&mut core.running.guest, &mut self.other_guest);
    }

    /// The script is done, and has left. Its client is kept for the next one.
    #[inline]
    pub fn end(self, core: &mut Core) {
        if self.named_slot.is_none() && core.observed.slot_usage.is_measured() {
            core.scripting.undeclared_slot = self.slot();
        }
        let mut client = self.other_guest;
        if let Some(used) = client.as_deref_mut().filter(|_| self.has_used_client) {
            *used = new_client(std::mem::take(&mut used.peer), std::mem::take(&mut used.local));
        }
        core.scripting.spare_client = client;
    }

    /// The node has become a replica: the script's writes get `READONLY` from now on, which clients know how to handle.
    pub fn forbid_writes(&mut self) {
        self.is_demoted = true;
    }

    /// The slot that the script's cost counts for: that of its declared keys, or else the only one that it has used.
    pub fn slot(&self) -> Option<Slot> {
        match self.used_slots {
            UsedSlots::One(slot) => Some(slot),
            UsedSlots::None | UsedSlots::Several => self.named_slot,
        }
    }

    /// Whether it may not write, like EVAL_RO.
    pub fn only_reads(&self) -> bool {
        self.reads_only || self.is_demoted
    }

    pub fn has_written(&self) -> bool {
        self.impact == Impact::Writes
    }

    /// Whether the script or its transaction has written. Nobody must see that before both have ended.
    pub fn is_half_done(&self) -> bool {
        self.has_written() || self.unit == Unit::AfterWrites
    }

    /// Whether it may still fail for lack of memory, because it has neither written nor published.
    pub fn may_be_refused(&self) -> bool {
        self.unit == Unit::Own && self.impact == Impact::None
    }

    /// For whom the script runs.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Whether the core may serve clients before the script has ended. After a write, nothing may be under way that
    /// would see half of the script or act between its halves: the stream of a primary, or a migration.
    #[cold]
    pub fn may_be_suspended(&self, core: &Core) -> bool {
        let is_migrating = core.view.migration.hidden.is_some()
            || core.node.as_ref().is_some_and(|node| node.migrations.iter().any(|job| !job.state.is_over()));
        let is_exposed = core.view.replication.role.is_replica() || is_migrating;
        let is_loaded = core.log.journal.is_suspended();
        !self.is_half_done() || is_loaded || !is_exposed && !core.log.journal.has_taps()
    }

    /// `redis.acl_check_cmd`: whether the user may run this.
    pub fn check(&self, core: &Core, args: &ArgsBuf) -> Supply {
        let args = args.as_args();
        match (table().find_request(&args), &self.account) {
            (None, _) => Supply::Refused(b"Invalid command passed to redis.acl_check_cmd()".to_vec()),
            (Some(command), _) if !command.spec().arity.accepts(args.len()) => {
                Supply::Refused(b"Wrong number of args for redis.acl_check_cmd()".to_vec())
            }
            (Some(_), None) => Supply::Flag(true),
            (Some(command), Some(account)) => Supply::Flag(
                account.rights.check(&Request::new(command, args, self.db(core), &core.view.config)).is_ok(),
            ),
        }
    }

    /// The database that the script has selected.
    fn db(&self, core: &Core) -> u16 {
        core.running.guest.as_ref().map_or(self.caller.db, |client| client.db)
    }

    /// Refuses and logs what the user may not do.
    fn judge_rights(&self, core: &mut Core, command: CommandId, args: &Args<'_>) -> Result<(), String> {
        let Some(account) = &self.account else { return Ok(()) };
        let request = Request::new(command, *args, self.db(core), &core.view.config);
        account.rights.check(&request).map_err(|denial| {
            access::report_denial(core, self.caller.user, self.caller.client, &request, denial, RefusalContext::Script);
            format!("ACL failure in script: {}", String::from_utf8_lossy(&denial.text(&account.name, &request)))
        })
    }

    /// Runs a command, or says why not.
    ///
    /// # Errors
    /// The command needs other cores.
    pub fn call(&mut self, core: &mut Core, mut called: Box<Command>) -> Result<Supply, Interruption> {
        let Command { ref args, version, is_muted, ref mut reply, ref mut was_slow } = *called;
        let begun_ns = core.stats.last_instant_ns;
        let args = args.as_args();
        let Some(command) = table().find_request(&args) else {
            return Ok(refuse(core, "Unknown Redis command called from script".to_owned()));
        };
        core.scripting.attempt.note_command(&mut core.stats, command);
        self.has_used_client |= !matches!(command.spec().run, RunKind::OnKeys);
        let slot = match self.admit(core, command, &args) {
            Ok(slot) => slot,
            Err(halt) => return self.halt(core, command, called, halt),
        };
        core.scripting.has_muted_calls |= is_muted;
        let mut call = Call { command, caller: self.caller, slot, args };
        (call.caller.db, call.caller.resp, call.caller.is_muted) = (self.db(core), version, is_muted);
        core.memory.work.begin_part(self.may_be_refused());
        match command.spec().run {
            RunKind::OnEveryCore | RunKind::OnFirstCoreAfterAll => execute::run_alone(core, &call, reply),
            _ => execute::run(core, &call, reply),
        }
        core.memory.work.end_part();
        core.scripting.attempt.end_command(&core.memory, &core.keyspace);
        if core.scripting.attempt.has_failed() {
            return Err(Interruption::Undo);
        }
        if !core.clients.monitors().is_empty() {
            monitor::feed(core, &call, None);
        }
        *was_slow = core.stats.last_instant_ns.saturating_sub(begun_ns) >= SLOW_COMMAND_NS;
        Ok(Supply::Reply(called))
    }

    #[cold]
    fn halt(
        &self,
        core: &mut Core,
        command: CommandId,
        called: Box<Command>,
        halt: Halt,
    ) -> Result<Supply, Interruption> {
        match halt {
            Halt::Refused(text) => {
                core.scripting.attempt.end_command(&core.memory, &core.keyspace);
                core.stats.of(command).rejected += 1;
                Ok(refuse(core, text))
            }
            Halt::Undo => {
                core.scripting.attempt.fail();
                Err(Interruption::Undo)
            }
            Halt::Question => {
                let caller = Caller { db: self.db(core), resp: called.version, ..self.caller };
                Err(Interruption::Detour(Box::new(core.scripting.begin_detour(command, caller, called))))
            }
        }
    }

    /// The checks of Redis's `scriptCall`, in its order. Returns the slot of the command's keys.
    fn admit(&mut self, core: &mut Core, command: CommandId, args: &Args<'_>) -> Result<Option<Slot>, Halt> {
        const CHECKS: [Check; 5] =
            [Check::Rights, Check::SlotOwnership, Check::ReadOnly, Check::Health, Check::MaxMemory];
        const { assert!(Origin::ClientScript.enters_with(&CHECKS)) };
        let origin = self.caller.origin;
        let spec = command.spec();
        let refused = |text: String| Err(Halt::Refused(text));
        if !spec.arity.accepts(args.len()) || matches!(spec.run, RunKind::Container) {
            return refused("Wrong number of args calling Redis command from script".to_owned());
        }
        if (spec.flags.has(Flags::NOSCRIPT) && !core.view.debug.allows_all_in_scripts) || spec.flags.has(Flags::LATE) {
            return refused("This Redis command is not allowed from script".to_owned());
        }
        if rules::is_unlinked(core)
            && let Some(text) = rules::unlinked_script_refusal(core, origin, spec)
        {
            return refused(text);
        }
        self.judge_rights(core, command, args).map_err(Halt::Refused)?;
        self.judge_write(core, spec).map_err(Halt::Refused)?;
        let is_full = self.lacks_memory && !self.has_written() && origin.applies(Check::MaxMemory);
        if is_full && spec.flags.has(Flags::DENYOOM) {
            return refused(format!("-{}", CommandError::OutOfMemory.text()));
        }
        // Scripts that name their keys have waited.
        if core.key_users.active_key_moves().any(|moves| moves.is_written(spec, args)) {
            return refused("-TRYAGAIN the script writes a key that is on its way to another node".to_owned());
        }
        if (self.attempt_slot.is_some() || core.scripting.attempt.is_on()) && !self.fits_attempt(core, spec, args) {
            self.needs_loan = true;
            if core.scripting.attempt.is_on() {
                return Err(Halt::Undo);
            }
        }
        if self.may_wait && is_question(core, spec, args) {
            return Err(Halt::Question);
        }
        let slot = self.place(core, spec, args)?;
        // So have those that name their slot, or they had come before it was held.
        let is_held = |slot| {
            let held = core.view.migration.held.as_ref().filter(|_| self.named_slot != Some(slot));
            held.is_some_and(|held| held.contains(slot))
        };
        if spec.flags.has(Flags::WRITE) && slot.is_some_and(is_held) {
            return refused("-TRYAGAIN the script writes to a slot that is on its way to another node".to_owned());
        }
        if core.log.is_sync_primary() && spec.group != Group::PubSub && slot.is_some_and(is_held) {
            return refused("-TRYAGAIN the script reads a slot that is on its way to another node".to_owned());
        }
        // Only now: a script whose writes were all refused can still be killed.
        if spec.flags.has(Flags::WRITE) {
            self.impact = Impact::Writes;
        } else if spec.flags.has(Flags::PUBSUB.and(Flags::MAY_REPLICATE)) {
            self.impact = self.impact.max(Impact::Messages);
        }
        Ok(slot)
    }

    /// Whether an attempt can run this command. A script with all keys asks this too, for its habit.
    fn fits_attempt(&self, core: &mut Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
        // A proven script has no such slot. It is in an attempt only as a part of a transaction.
        let keeps_to = |slot| match span::of_arguments(spec, args) {
            _ if !attempt::is_data_command(spec) => true,
            Span::AllKeys if span::reaches_linked_keys(spec, args) => {
                span::of_named_keys(spec, args) == Span::Slot(slot) && span::are_links_within(core, spec, args, slot)
            }
            span => span == Span::Slot(slot),
        };
        !(self.needs_loan || core.scripting.attempt.has_failed())
            && self.attempt_slot.is_none_or(keeps_to)
            && attempt::can_undo(core, spec, args)
    }

    fn judge_write(&self, core: &Core, spec: &CommandSpec) -> Result<(), String> {
        let may_write = spec.flags.has(Flags::WRITE) || spec.flags.has(Flags::MAY_REPLICATE);
        if self.reads_only && may_write {
            return Err("Write commands are not allowed from read-only scripts.".to_owned());
        }
        if self.is_demoted && may_write {
            return Err(format!("-{}", CommandError::ReadOnly.text()));
        }
        if !spec.flags.has(Flags::WRITE) || self.has_written() {
            return Ok(());
        }
        let refusal = rules::script_write_refusal(core, self.caller.origin, self.unit == Unit::AfterWrites);
        refusal.map_or(Ok(()), |error| Err(format!("-{}", error.text())))
    }

    /// The slot of the command's keys, which this core must have.
    fn place(&mut self, core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Result<Option<Slot>, Halt> {
        let Some(client) = core.running.guest.as_deref() else { unreachable!("the script's client is in place") };
        if !core.view.cluster.enabled && core.has_all_keys() && !matches!(spec.run, RunKind::OnFirstCoreAfterAll) {
            return Ok(None);
        }
        if !core.view.cluster.enabled
            && self.attempt_slot.is_some()
            && core.scripting.attempt.is_on()
            && attempt::is_data_command(spec)
        {
            // `fits_attempt` has found all its keys in this slot.
            return Ok(self.attempt_slot);
        }
        let are_here =
            |slots: Vec<Slot>| slots.iter().all(|slot| loans::here(core).contains(core.view.owners.owner(*slot)));
        if !core.view.cluster.enabled
            && self.caller.needs_all_keys
            && placement::slots_of(core, spec, args).is_some_and(are_here)
        {
            return Ok(None);
        }
        // Of a slot that moves key by key, the script's own keys were looked at before it ran. It may name others, or have removed them.
        let placed = placement::place(core, spec, args, Standing::of_request(client, spec, args)).and_then(|placed| {
            if placed.is_slot_open
                && self.caller.origin.applies(Check::SlotOwnership)
                && !self.lacks_keys(core, spec, &placed)
            {
                routing::judge_call(core, &Caller { db: client.db, ..self.caller }, placed.slot, spec, args)?;
            }
            Ok(placed)
        });
        let placed @ Placed { slot, .. } = match placed {
            Ok(placed) => placed,
            Err(CommandError::ClusterDown) => {
                return Err("Script attempted to execute a command while the cluster is down".into());
            }
            Err(CommandError::Text(text)) if text.starts_with(b"CLUSTERDOWN") => {
                return Err("Script attempted to execute a write command while the cluster is down and readonly".into());
            }
            Err(_) => return Err(FOREIGN_KEY.into()),
        };
        let used_slots = slot.map_or(self.used_slots, |slot| self.used_slots.with(slot));
        if used_slots == UsedSlots::Several && !self.allows_cross_slot {
            return Err("Script attempted to access keys that do not hash to the same slot".into());
        }
        self.used_slots = used_slots;
        if core.view.facts.cores_count > 1 && self.is_elsewhere(spec, &placed) {
            self.check_other_place(core, spec, &placed)?;
        }
        Ok(slot)
    }

    /// Whether a command needs more than the slot of the declared keys.
    fn is_elsewhere(&self, spec: &CommandSpec, &Placed { place, slot, .. }: &Placed) -> bool {
        (slot.is_none() || slot != self.named_slot || place == RunsOn::Every)
            && place != RunsOn::Connection
            && spec.group != Group::PubSub
    }

    fn lacks_keys(&self, core: &Core, spec: &CommandSpec, placed: &Placed) -> bool {
        self.is_elsewhere(spec, placed) && !core.has_all_keys() && placed.place != RunsOn::Core(core.view.id)
    }

    /// Judges a command that is not about the slot of the declared keys, on a node with several cores.
    fn check_other_place(&self, core: &Core, spec: &CommandSpec, placed: &Placed) -> Result<(), Halt> {
        // These change the slots of the node, which every core must do by itself.
        let drops_slots = placed.place == RunsOn::Every && spec.flags.has(Flags::WRITE) && !flush::drops_all_keys(spec);
        if drops_slots || matches!(spec.run, RunKind::OnFirstCoreAfterAll) {
            return Err(ELSEWHERE.into());
        }
        if self.lacks_keys(core, spec, placed) { Err(OTHER_CORE.into()) } else { Ok(()) }
    }
}

/// Returns the reply to a command that all cores have answered.
#[cold]
pub(super) fn end_detour(core: &mut Core, mut detour: Detour) -> Supply {
    // The wait is no part of the command's duration.
    core.stats.last_instant_ns = core.time.nanos.now_ns();
    let shares = detour.shares.drain(..).map(|share| share.expect("each core has answered")).collect();
    execute::merge(core, &detour.question.as_call(), shares, &mut detour.called.reply);
    if !core.clients.monitors().is_empty() {
        monitor::feed(core, &detour.question.as_call(), None);
    }
    detour.called.was_slow = true;
    Supply::Reply(detour.called)
}

/// Counts the error of a command that does not run.
#[cold]
fn refuse(core: &mut Core, text: String) -> Supply {
    let line = text.strip_prefix('-').map_or_else(|| format!("ERR {text}"), str::to_owned);
    core.scripting.attempt.note_error(&core.stats);
    core.stats.error(line.as_bytes());
    Supply::Refused(text.into_bytes())
}

/// The error of a script in a file that a cluster node loads with several cores. It has no user data.
pub const OTHER_CORE: &str = "Script attempted to access keys of another core. Load this file with --cores 1";
const ELSEWHERE: &str = "This Redis command is not allowed from script: it concerns other cores of this node";

/// What the script says of itself against how the node stands: as if the script were a command with these flags
/// (Redis's `scriptFlagsToCmdFlags`).
fn judge(core: &Core, origin: Origin, order: &Invocation<'_>, lacks_memory: bool) -> Result<(), CommandError> {
    let text = |text: &'static str| Err(CommandError::text_static(text));
    let is_stale = rules::is_stale(core) && origin.applies(Check::Health);
    let Some(flags) = order.flags else { return if is_stale { Err(STALE) } else { Ok(()) } };
    if flags.has(FunctionFlags::NO_CLUSTER) && core.view.cluster.enabled {
        return text("ERR Can not run script on cluster, 'no-cluster' flag is set.");
    }
    if is_stale && !flags.has(FunctionFlags::ALLOW_STALE) {
        return Err(STALE);
    }
    if !flags.has(FunctionFlags::NO_WRITES) {
        let refusal = rules::script_write_refusal(core, origin, core.scripting.follows_writes);
        // Redis names the misuse of a read-only command before missing replicas, and after all other reasons.
        if order.reads_only && matches!(refusal, None | Some(CommandError::NoReplicas)) {
            return text("ERR Can not execute a script with write flag using *_ro command.");
        }
        if let Some(error) = refusal {
            return Err(error);
        }
        if lacks_memory && !flags.has(FunctionFlags::ALLOW_OOM) {
            return Err(CommandError::OutOfMemory);
        }
    }
    Ok(())
}

/// The client of a script's commands: found in place of the one that has sent the script. Nothing of the last one is left
/// in it but its addresses.
fn script_client(caller: &Caller, core: &mut Core) -> Box<Client> {
    let nowhere = || Endpoint::Unix(monitor::SCRIPT_SOURCE.to_owned());
    let mut client = core.scripting.spare_client.take().unwrap_or_else(|| Box::new(new_client(nowhere(), nowhere())));
    let now = core.time.clock.monotonic();
    (client.id, client.index, client.created, client.last_interaction) =
        (caller.client.id, caller.client.index, now, now);
    (client.db, client.authenticated, client.no_touch) = (caller.db, true, caller.no_touch);
    (client.user, client.routing, client.asking) = (caller.user, caller.routing, caller.asking);
    client
}

#[cold]
fn new_client(peer: Endpoint, local: Endpoint) -> Client {
    Client { peer, local, descriptor: NO_DESCRIPTOR, ..Client::default() }
}

/// Whether a script must ask the other cores for the reply to this command. A loan brings only their keys.
fn is_question(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    matches!(spec.run, RunKind::OnEveryCore)
        && !(spec.is_about_keyspace() || spec.flags.has_any(Flags::NOSCRIPT.and(Flags::NO_MULTI)))
        && (core.view.are_slots_spread() || !is_info_of_node(spec, args))
}

/// Whether this is an INFO to which cores without slots add nothing.
fn is_info_of_node(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is_of_node = |section| ["SERVER", "KEYSPACE", "CLUSTER", "MODULES"].iter().any(|name| is_word(section, name));
    spec.has(Trait::ReportsSections) && args.len() > 1 && args.iter().skip(1).all(is_of_node)
}
