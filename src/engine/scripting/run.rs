//! Driving the engine: a job is begun, what it demands is done, until it is done itself.

use super::attempt;
use super::call::{self, Interruption, Run};
use crate::base::consumers::Consumer;
use crate::base::slot::Slot;
use crate::base::user_data;
use crate::engine::audit;
use crate::engine::call::Caller;
use crate::engine::context::Context;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::memory::{LARGE_REQUEST_BYTES, Use, size};
use crate::engine::memory_limit;
use crate::engine::origin::Check;
use crate::engine::scripts::reach;
use crate::engine::scripts::{Detour, Ending, Held, Interpreter, NO_SCRIPT, Running, ScriptMessage};
use crate::resp::{Args, ArgsBuf};
use crate::script::{Demand, Digest, Engine, Exchange, FunctionFlags, Job, Outcome, ReplyFormat, Supply};

/// How long the code of a library may run (FUNCTION LOAD).
const LOAD_LIMIT_US: u64 = 500_000;
/// How long a script may take to compile. Some code takes Lua's parser quadratic time, and nothing else could stop it.
const COMPILE_LIMIT_US: u64 = 5_000_000;
/// Both limits grow by one microsecond for so many bytes of code. The parser is about ten times as fast.
const CODE_BYTES_PER_US: u64 = 4;

const REPLACED: CommandError = CommandError::text_static("TRYAGAIN the function was replaced while the request waited");

/// Ends a script whose attempt has failed. No client sees it.
const UNDONE: &[u8] = b"The script runs again with all keys";

/// How a script is to be run.
pub struct Invocation<'a> {
    pub job: Job,
    /// The digest, or the function's name.
    pub name: &'a [u8],
    pub is_function: bool,
    /// Of a script or function that says something of itself.
    pub flags: Option<FunctionFlags>,
    /// EVAL_RO and its like.
    pub reads_only: bool,
}

/// Has the machine do something that calls no commands: compile a script, or run the code of a library.
pub(super) fn prepare(core: &mut Core, job: Job) -> Outcome {
    let mut machine = match take_machine(core) {
        Ok(machine) => machine,
        Err(error) => return Outcome::Failed(error.line().into_owned()),
    };
    let (limit_us, code, timeout): (_, &[u8], &[u8]) = match &job {
        Job::Load { code, .. } => (LOAD_LIMIT_US, code, b"FUNCTION LOAD timeout"),
        Job::Compile { code, .. } => (COMPILE_LIMIT_US, code, b"timeout"),
        _ => unreachable!("other jobs are not prepared"),
    };
    let limit_us = limit_us + code.len() as u64 / CODE_BYTES_PER_US;
    // From the first tick on: a new machine is built before it begins its first job.
    let mut begun_us = None;
    let mut is_late = || now_us().saturating_sub(*begun_us.get_or_insert_with(now_us)) > limit_us;
    // The libraries of a snapshot are compiled outside of any command.
    let has_limit = core.running.origin.applies(Check::WorkLimits) && !core.view.hides_data();
    let mut supply = Supply::Start(job);
    let outcome = loop {
        supply = match machine.engine.resume(supply) {
            Demand::Done { outcome, .. } => break outcome,
            Demand::Log { level, line } => {
                log(level, &line);
                Supply::GoOn
            }
            Demand::Tick { .. } if has_limit && is_late() => Supply::Kill(timeout.to_vec()),
            Demand::Tick { .. } | Demand::ReplyBudget => Supply::GoOn,
            Demand::Call(_) | Demand::Check(_) => Supply::Refused(b"there are no commands here".to_vec()),
        };
    };
    core.scripting.put_back(machine);
    outcome
}

fn take_machine(core: &mut Core) -> Result<Box<Interpreter>, CommandError> {
    core.scripting.take_machine(|| Engine::new(core.random.next_u64() as u32, core.memory.counter()))
}

/// The time, which does not stand still while a script runs.
pub(super) fn now_us() -> u64 {
    crate::base::clock::monotonic_us()
}

/// Writes a line of `redis.log`. Its level goes from 0 (debug) to 3 (warning).
pub(super) fn log(level: u8, line: &[u8]) {
    let line = user_data::text(line);
    // A script must not write what looks like the node's account of a command.
    let line = if line.contains(audit::MARK) { format!("From a script: {line}") } else { line };
    match level {
        0 => tracing::trace!("{line}"),
        1 => tracing::debug!("{line}"),
        2 => tracing::info!("{line}"),
        _ => tracing::warn!("{line}"),
    }
}

/// A machine of this size reports its memory after each script, and a smaller one at each tick.
const LARGE_MACHINE_BYTES: usize = 1 << 20;

/// How far a script has come.
pub(super) enum Came {
    ToAnEnd(Outcome),
    /// It has taken as long as it was given, or has begun a detour.
    ThisFar,
}

/// A script under way.
pub(super) struct Script {
    pub machine: Box<Interpreter>,
    pub run: Run,
    /// The call in which it waits for other cores.
    pub detour: Option<Box<Detour>>,
}

impl Script {
    /// Goes on, with `supply`, until the script is done or [`now_us`] has come to `until_us`. A script that
    /// [may not be suspended](Run::may_be_suspended) goes on to its end.
    pub fn go_on(&mut self, core: &mut Core, supply: Supply, until_us: Option<u64>) -> Came {
        let outer = self.run.enter(core);
        let was_held = core.log.journal.hold();
        let before_bytes = core.memory.allocated_bytes();
        let came = match (self.detour.take(), supply) {
            (None, supply) => self.serve(core, supply, until_us),
            (Some(_), Supply::Kill(text)) => self.kill_in_call(&text),
            (Some(detour), _) => {
                let supply = call::end_detour(core, *detour);
                self.serve(core, supply, until_us)
            }
        };
        if !was_held {
            core.log.journal.end_transaction();
        }
        self.run.leave(core, outer);
        if self.run.has_written() {
            let written_bytes = size(core.memory.allocated_bytes() - before_bytes);
            if written_bytes >= LARGE_REQUEST_BYTES {
                core.memory.note_script(now_us() / 1000, written_bytes);
                memory_limit::update_budget(core);
            }
            core.dependencies().note_writing_script(self.run.caller());
        }
        came
    }

    /// Enters the memory of a script that has enlarged its machine by so much. Returns false if that does not fit.
    fn reserve(&self, core: &mut Core, grown_bytes: usize) -> bool {
        core.memory.hold(Consumer::Scripts, (self.machine.engine.memory_bytes() + grown_bytes) as i64);
        core.memory.hold(Consumer::UndoLogs, core.scripting.attempt.added_bytes().max(0));
        if grown_bytes >= LARGE_REQUEST_BYTES {
            core.memory.note_script(now_us() / 1000, grown_bytes);
            memory_limit::update_budget(core);
        }
        !core.memory.is_script_too_large(grown_bytes)
    }

    /// Enters the memory of a large machine whose script has ended. Collects its garbage at once if the container needs that.
    #[cold]
    fn release(&mut self, core: &mut Core, memory_bytes: usize) {
        core.memory.hold(Consumer::Scripts, memory_bytes as i64);
        if core.memory.must_collect_scripts() {
            self.machine.collect_if_grown();
            core.memory.hold(Consumer::Scripts, self.machine.engine.memory_bytes() as i64);
        }
    }

    /// Does what the script demands.
    fn serve(&mut self, core: &mut Core, mut supply: Supply, until_us: Option<u64>) -> Came {
        loop {
            supply = match self.machine.engine.resume(supply) {
                Demand::Done { outcome, memory_bytes } => {
                    if memory_bytes >= LARGE_MACHINE_BYTES {
                        self.release(core, memory_bytes);
                    }
                    break Came::ToAnEnd(outcome);
                }
                Demand::Log { level, line } => {
                    match core.scripting.attempt.is_on() {
                        true => core.scripting.attempt.hold(core.effects.len(), Held::Log { level, line }),
                        false => log(level, &line),
                    }
                    Supply::GoOn
                }
                Demand::Tick { .. } if core.scripting.attempt.is_overdue() => {
                    core.scripting.attempt.fail();
                    Supply::Kill(UNDONE.to_vec())
                }
                Demand::Tick { grown_bytes } if !self.reserve(core, grown_bytes) && self.run.may_be_refused() => {
                    break self.kill_for_memory();
                }
                Demand::Tick { .. } => match until_us {
                    Some(until_us) if now_us() >= until_us && self.run.may_be_suspended(core) => {
                        if self.run.is_half_done() {
                            core.log.journal.put_unit_aside();
                        }
                        break Came::ThisFar;
                    }
                    _ => {
                        core.show_life(core.time.clock);
                        Supply::GoOn
                    }
                },
                Demand::ReplyBudget if self.run.may_be_refused() => {
                    Supply::Bytes(core.memory.work.limit_bytes(Use::Copy))
                }
                Demand::ReplyBudget => Supply::GoOn,
                Demand::Check(args) => self.run.check(core, &args),
                Demand::Call(command) => match self.run.call(core, command) {
                    Ok(supply) => supply,
                    Err(Interruption::Detour(detour)) => break self.begin_detour(core, detour),
                    Err(Interruption::Undo) => break self.kill_in_call(UNDONE),
                },
            };
        }
    }

    #[cold]
    fn begin_detour(&mut self, core: &mut Core, detour: Box<Detour>) -> Came {
        core.log.journal.put_unit_aside();
        core.effects.push(Effect::Script(Box::new(ScriptMessage::Question(detour.question.clone()))));
        self.detour = Some(detour);
        Came::ThisFar
    }

    /// Only a tick can kill a script. Until the next one, its calls fail, and it logs nothing.
    #[cold]
    fn kill_in_call(&mut self, text: &[u8]) -> Came {
        self.run_until_killed(Supply::Refused(text.to_vec()), text)
    }

    /// Kills the script in a tick, and frees its memory.
    #[cold]
    fn kill_for_memory(&mut self) -> Came {
        self.run_until_killed(Supply::Kill(Vec::new()), &[]);
        self.machine.engine.resume(Supply::Start(Job::Collect));
        Came::ToAnEnd(Outcome::OverBudget)
    }

    fn run_until_killed(&mut self, mut supply: Supply, text: &[u8]) -> Came {
        loop {
            supply = match self.machine.engine.resume(supply) {
                Demand::Done { outcome, .. } => break Came::ToAnEnd(outcome),
                Demand::Log { .. } | Demand::ReplyBudget => Supply::GoOn,
                Demand::Tick { .. } => Supply::Kill(text.to_vec()),
                Demand::Call(_) | Demand::Check(_) => Supply::Refused(text.to_vec()),
            };
        }
    }
}

/// Runs a script for a client, and writes its reply unless it is parked.
///
/// # Errors
/// Why it may not run, or [`CommandError::Undone`].
pub fn run(cx: &mut Context<'_>, args: &Args<'_>, order: Invocation<'_>) -> Result<(), CommandError> {
    // A habit must fade while all slots are on one core too, because it keeps them there.
    let profile = || cx.core.scripting.profile_by_name(order.name, order.is_function);
    let has_habit =
        || cx.core.view.facts.cores_count > 1 && profile().is_some_and(|profile| profile.habit.needs_all_keys);
    let may_lack_keys = cx.core.view.are_slots_spread() || cx.core.has_all_keys() && has_habit();
    let unproven = match may_lack_keys && cx.caller.origin.applies(Check::ScriptReach) {
        true => unproven_slot(cx, args, &order)?,
        false => None,
    };
    let run = Run::begin(cx, &order, unproven.map(|(_, slot)| slot))?;
    // The commands of the script say what is recorded of it.
    cx.data().journal_nothing();
    let Invocation { job, name, is_function, .. } = order;
    let core = &mut *cx.core;
    let mut script = Script { machine: take_machine(core)?, run, detour: None };
    let is_own_attempt =
        unproven.is_some() && attempt::lacks_keys(core, cx.caller.origin) && !core.scripting.attempt.is_on();
    if is_own_attempt {
        attempt::begin(core, cx.caller.tracks);
    }
    let may_park =
        core.scripting.may_park && core.view.config.busy_reply_threshold > 0 && !core.scripting.attempt.is_on();
    let begun_us = now_us();
    let until_us =
        may_park.then(|| begun_us.saturating_add(core.view.config.busy_reply_threshold.saturating_mul(1000)));
    let came = script.go_on(core, Supply::Start(job), until_us);
    if let Some((digest, _)) = unproven {
        note_ending(core, digest, ending_of(core, &script.run, begun_us));
    }
    let Came::ToAnEnd(outcome) = came else {
        let running = Running { name: name.to_vec(), is_function, words: ArgsBuf::from(args), begun_us };
        super::parked::park(core, cx.caller, script, running, until_us);
        return Ok(());
    };
    core.scripting.put_back(script.machine);
    script.run.end(core);
    let has_failed = core.scripting.attempt.has_failed();
    if is_own_attempt {
        attempt::end(core);
    }
    if has_failed {
        return Err(CommandError::Undone);
    }
    let mut exchange = reply_of(core, &cx.caller, outcome).map_err(|failure| {
        cx.is_error_counted = failure.is_counted;
        failure.error
    })?;
    cx.reply.append(&mut exchange.reply);
    exchange.clear();
    core.scripting.spare_exchange = Some(exchange);
    Ok(())
}

/// The digest and the slot of a script that can be attempted, and has no proof that it keeps to that slot.
///
/// # Errors
/// The script needs all keys, but this core lacks them and cannot attempt it. The gate has not seen such code: it has arrived
/// while the request was under way.
fn unproven_slot(
    cx: &Context<'_>,
    args: &Args<'_>,
    order: &Invocation<'_>,
) -> Result<Option<(Digest, Slot)>, CommandError> {
    let core = &*cx.core;
    let profile = core.scripting.profile_by_name(order.name, order.is_function);
    if !profile.is_some_and(|profile| profile.leaves_declared_slots(args, core.view.cluster.enabled)) {
        return Ok(None);
    }
    let digest = Digest::named(order.name).filter(|_| !order.is_function);
    let unproven = digest.zip(cx.slot.or_else(|| reach::declared_slot(args)));
    // A transaction begins its attempt before its first command.
    let can_attempt = unproven.is_some() && (core.scripting.attempt.is_on() || !cx.caller.must_not_wait);
    match can_attempt || core.has_all_keys() {
        true => Ok(unproven),
        false if order.is_function => Err(REPLACED),
        // That was true when the request arrived.
        false => Err(NO_SCRIPT),
    }
}

/// What a script that has just ended or stopped shows of its habit. It began at `begun_us`.
fn ending_of(core: &Core, run: &Run, begun_us: u64) -> Ending {
    let is_slow = || now_us().saturating_sub(begun_us) >= attempt::duration_max_us(&core.view.config);
    match core.scripting.attempt.is_on() {
        true if !core.scripting.attempt.has_failed() => Ending::Committed,
        true if is_slow() || attempt::is_large(core) => Ending::Costly,
        true => Ending::Undone,
        false if run.needs_loan || is_slow() => Ending::NeededLoan,
        false => Ending::NeedlessLoan,
    }
}

/// The error reply of a script.
pub(super) struct Failure {
    pub error: CommandError,
    /// A command of the script has failed with it, and has it in its books.
    pub is_counted: bool,
}

/// What a script's client is answered. If the reply exceeds the client's output limit, the client is disconnected.
///
/// # Errors
/// The error reply, whether the script has failed with it or returned it.
#[inline]
pub(super) fn reply_of(core: &mut Core, caller: &Caller, outcome: Outcome) -> Result<Box<Exchange>, Failure> {
    match outcome {
        Outcome::Reply { exchange, failed: true, is_counted } => {
            let bytes = exchange.reply.into_vec();
            let line = bytes.trim_ascii_end();
            let error = CommandError::Text(line.strip_prefix(b"-").unwrap_or(line).to_vec().into());
            Err(Failure { error, is_counted })
        }
        Outcome::Reply { exchange, .. } => Ok(exchange),
        Outcome::Failed(text) => {
            Err(Failure { error: CommandError::Text([b"ERR ", &*text].concat().into()), is_counted: false })
        }
        Outcome::ReplyTooLong => {
            let error = CommandError::text_static("ERR the reply of the script is too long");
            let has_limit = memory_limit::reply_bytes_max(core, caller).is_some();
            let noted = if has_limit { memory_limit::note_cut_reply(core, caller) } else { Ok(()) };
            Err(Failure { error: noted.err().unwrap_or(error), is_counted: false })
        }
        Outcome::OverBudget => Err(Failure { error: core.memory.work.refusal(), is_counted: false }),
        Outcome::Done | Outcome::Collecting | Outcome::Loaded(_) => unreachable!("a script that was run has a reply"),
    }
}

/// How many keys there are; `not_a_number` is the error for what is none.
///
/// # Errors
/// Redis's texts.
#[inline]
pub fn keys_count(args: &Args<'_>, not_a_number: fn() -> CommandError) -> Result<usize, CommandError> {
    let count = match &args[2] {
        [digit @ b'0'..=b'9'] => i64::from(digit - b'0'),
        text => crate::base::number::parse_i64(text).ok_or_else(not_a_number)?,
    };
    let most = args.len() - 3;
    match usize::try_from(count) {
        Err(_) => Err(CommandError::text_static("ERR Number of keys can't be negative")),
        Ok(count) if count > most => {
            Err(CommandError::text_static("ERR Number of keys can't be greater than number of args"))
        }
        Ok(count) => Ok(count),
    }
}

/// The inputs of the script or function that the request `args` runs, and what its client expects of the reply.
#[inline]
pub fn exchange(cx: &mut Context<'_>, args: &Args<'_>, keys_count: usize) -> Box<Exchange> {
    let bytes_max = memory_limit::reply_bytes_max(cx.core, &cx.caller);
    let format = ReplyFormat { version: cx.reply.version(), bytes_max };
    Exchange::new(&args.skip(3), keys_count, format, cx.core.scripting.spare_exchange.take())
}

/// Counts a call of the script with this digest, and tells the other cores if its habit changes.
fn note_ending(core: &mut Core, digest: Digest, ending: Ending) {
    if let Some(needs_all_keys) = core.scripting.count_ending(digest, ending) {
        if needs_all_keys {
            let name = String::from_utf8_lossy(digest.as_bytes());
            tracing::debug!("The script {name} often needs more than the slot of its keys. It gets all keys for now");
        }
        core.effects.push(Effect::Script(Box::new(ScriptMessage::Habit { digest, needs_all_keys })));
    }
}
