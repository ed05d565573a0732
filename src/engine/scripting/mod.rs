//! EVAL, FCALL and their like: which scripts and libraries there are, and how one runs among the other commands of its core.
//!
//! The way of a script: the gate sends EVAL to the core that owns its keys, or to core 0 if it may use any key (`reach`). Without
//! a proof that it keeps to these keys it runs as an `attempt`, which can be undone. Every command that the script calls is
//! judged and run in `call` as one of its client's would be, and answered to the script. What all of them have changed is one unit of the
//! journal, so that replicas and files get the effects of the script, whole, and never the script.
//!
//! A script that takes longer than `busy-reply-threshold` is *parked* (`parked`): its core goes on with it a slice at a
//! time, and tells its clients in between that it is busy, or is told to kill it. So is one whose command needs other
//! cores (`detour`), but then the clients only wait.
//!
//! Every core has a machine of its own, made when it first runs a script, and copies of the node's scripts (`cache`) and
//! libraries (`libraries`). A core compiles a script or library when it first runs it.

pub mod attempt;
pub mod cache;
mod call;
pub mod detour;
pub mod habits;
pub mod libraries;
mod machine;
pub mod parked;
pub mod reach;
pub mod replayed;
pub mod run;

use attempt::Attempt;
use cache::ScriptCache;
use libraries::Libraries;
use machine::Machines;
use parked::{Busy, Parked};

use super::client::Client;
use super::pubsub::Tally;
use super::spec::{CommandSpec, Flags, Trait};
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::engine::core::Core;
use crate::engine::execute::{self, Call};
use crate::resp::{Args, ArgsBuf, ReplyBuffer};
use crate::script::{Digest, FunctionFlags, Shebang};
use reach::Profile;

/// One core's scripts.
#[derive(Default)]
pub struct Scripting {
    machines: Machines,
    pub cache: ScriptCache,
    /// The client of the last script's commands, whose memory the next script uses again.
    spare_client: Option<Box<Client>>,
    libraries: Libraries,
    /// For the next library (core 0).
    next_generation: u64,
    /// The script that has been running for too long, or waits for other cores.
    parked: Option<Box<Parked>>,
    /// The other cores that have one.
    busy_elsewhere: Vec<(CoreId, Busy)>,
    /// A transaction of this core in pieces waits for a parked script of any core, or for the barrier after it.
    transaction: Option<Busy>,
    /// How many questions the scripts of this core have asked other cores.
    questions_count: u64,
    pub attempt: Attempt,
    /// The runtime can take the reply to the script that is about to run later.
    pub may_park: bool,
    /// That script is part of a transaction that has changed data.
    pub follows_writes: bool,
    /// Some script has kept a call out of the journal (`redis.set_repl`).
    pub has_muted_calls: bool,
    /// What the running script has published since it began or was resumed.
    pub published: Tally,
    /// The only slot that the last script has used, if it declared no keys. Its cost is added to that slot.
    pub undeclared_slot: Option<Slot>,
}

/// Which script runs, and since when.
#[derive(Clone, Debug)]
pub struct Running {
    /// The name of the function, or the digest of the script.
    pub name: Vec<u8>,
    pub is_function: bool,
    /// The request.
    pub words: ArgsBuf,
    begun_us: u64,
}

impl Running {
    /// How long the script has been running.
    pub fn duration_ms(&self) -> u64 {
        run::now_us().saturating_sub(self.begun_us) / 1000
    }
}

/// What INFO tells of scripts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptFigures {
    /// Memory of the Lua machines.
    pub machine_bytes: u64,
    /// Of the code of all scripts that EVAL or SCRIPT LOAD has brought, and of what it takes to find them.
    pub scripts_bytes: u64,
    pub scripts_count: u64,
}

impl ScriptFigures {
    /// The share of another core, which knows the same scripts, or will.
    pub fn add(&mut self, other: ScriptFigures) {
        self.machine_bytes += other.machine_bytes;
        self.scripts_bytes = self.scripts_bytes.max(other.scripts_bytes);
        self.scripts_count = self.scripts_count.max(other.scripts_count);
    }
}

impl Scripting {
    /// All libraries of the node.
    pub fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    pub fn figures(&self) -> ScriptFigures {
        ScriptFigures {
            machine_bytes: self.machines.idle.as_ref().map_or(0, |machine| machine.engine.memory_bytes() as u64),
            scripts_bytes: self.cache.memory_bytes() as u64,
            scripts_count: self.cache.len() as u64,
        }
    }

    /// Whether a script or function says of itself that it does not write.
    pub fn only_reads(&self, spec: &CommandSpec, args: &Args<'_>) -> bool {
        self.said(spec, args).is_some_and(|said| said.has(FunctionFlags::NO_WRITES))
    }

    /// The flags by which a request is judged. These are its command's flags, except for a function or a script with a
    /// shebang: its own flags say whether it writes, needs memory, and runs on a stale replica.
    pub fn flags_of(&self, spec: &CommandSpec, args: &Args<'_>) -> Flags {
        const SAID: Flags = Flags::REPLICATES.and(Flags::DENYOOM).and(Flags::STALE);
        let Some(said) = spec.runs_script().then(|| self.said(spec, args)).flatten() else { return spec.flags };
        let writes = !said.has(FunctionFlags::NO_WRITES);
        let flags = [
            (Flags::WRITE, writes),
            (Flags::DENYOOM, writes && !said.has(FunctionFlags::ALLOW_OOM)),
            (Flags::STALE, said.has(FunctionFlags::ALLOW_STALE)),
        ];
        let own = Flags(spec.flags.0 & !SAID.0);
        flags.into_iter().filter(|(_, is_so)| *is_so).fold(own, |flags, (flag, _)| flags.and(flag))
    }

    /// What a script or function says of itself. `None`: nothing, or it is not known.
    fn said(&self, spec: &CommandSpec, args: &Args<'_>) -> Option<FunctionFlags> {
        match spec.has(Trait::CarriesScript) {
            true => Shebang::of_script(args.get(1)?).ok()?.flags,
            false => self.profile_of(spec, args)?.flags,
        }
    }

    /// The profile of the script or function of a request. `None` if this core does not know it.
    fn profile_of(&self, spec: &CommandSpec, args: &Args<'_>) -> Option<Profile> {
        let named = args.get(1)?;
        match spec.has(Trait::CarriesScript) {
            true => self.cache.profile_of_code(named),
            false => self.profile_by_name(named, spec.has(Trait::CallsFunction)),
        }
    }

    /// The same for the name of a function, or the digest of a script.
    fn profile_by_name(&self, name: &[u8], is_function: bool) -> Option<Profile> {
        match is_function {
            true => self.libraries.profile_of(name),
            false => self.cache.get(Digest::named(name)?).map(|script| script.profile),
        }
    }

    /// Replaces all scripts and libraries by copies of another core's, with which they share their code.
    pub fn adopt(&mut self, cache: ScriptCache, libraries: Libraries) {
        self.cache = cache;
        self.libraries = libraries;
        self.discard_machine();
    }

    /// Forgets all scripts, and the machine with all that they have left in it.
    pub fn flush(&mut self) {
        self.cache.flush();
        self.discard_machine();
    }
}

/// Runs a request that runs a script. A slow script may be suspended, unless the steps of a migration count on its end.
#[inline]
pub fn run_request(core: &mut Core, call: &Call<'_>, reply: &mut ReplyBuffer) {
    core.scripting.may_park = !call.caller.origin.is_migration();
    // Only a command of a transaction finds a unit open.
    core.scripting.follows_writes = core.log.journal.has_open_unit();
    execute::run(core, call, reply);
    core.scripting.may_park = false;
    core.scripting.follows_writes = false;
}
