//! The scripts and libraries of one core, its Lua machine, and the state of a script that has begun. `scripting` runs them.

mod attempt;
mod cache;
mod detour;
mod habits;
mod libraries;
mod machine;
mod parked;
pub mod reach;
mod tally;

use super::client::Client;
use super::spec::{CommandSpec, Flags, Trait};
use crate::base::clock::monotonic_us;
use crate::base::slot::Slot;
use crate::resp::{Args, ArgsBuf};
use crate::script::{Digest, Exchange, FunctionFlags, Shebang};
use machine::Machines;
use reach::Profile;

pub use attempt::{Attempt, Held};
pub use cache::{NO_SCRIPT, ScriptCache, ScriptUse};
pub(super) use detour::Detour;
pub use detour::{Question, ScriptMessage};
pub(super) use habits::Ending;
pub use libraries::{Libraries, Library, LibraryChange, RestorePolicy};
pub(super) use machine::Interpreter;
pub use parked::{BUSY_WITH_SCRIPT, Busy, ParkedScripts};
pub(super) use parked::{Parked, SLICE_US, Suspended};
pub use tally::Tally;

/// One core's scripts.
pub struct Scripting {
    machines: Machines,
    cache: ScriptCache,
    /// The client of the last script's commands, whose memory the next script uses again.
    pub(super) spare_client: Option<Box<Client>>,
    /// The same for its inputs and its reply.
    pub(super) spare_exchange: Option<Box<Exchange>>,
    libraries: Libraries,
    /// For the next library (core 0).
    next_generation: u64,
    pub parked: ParkedScripts,
    /// How many questions the scripts of this core have asked other cores.
    questions_count: u64,
    pub attempt: Attempt,
    /// The runtime can take the reply to the script that is about to run later.
    pub(super) may_park: bool,
    /// That script is part of a transaction that has changed data.
    pub(super) follows_writes: bool,
    /// Some script has kept a call out of the journal (`redis.set_repl`).
    pub(super) has_muted_calls: bool,
    /// What the running script has published since it began or was resumed.
    pub(super) published: Tally,
    /// The only slot that the last script has used, if it declared no keys. Its cost is added to that slot.
    pub(super) undeclared_slot: Option<Slot>,
}

impl Scripting {
    pub(super) fn new() -> Scripting {
        Scripting {
            machines: Machines::default(),
            cache: ScriptCache::default(),
            spare_client: None,
            spare_exchange: None,
            libraries: Libraries::default(),
            next_generation: 0,
            parked: ParkedScripts::new(),
            questions_count: 0,
            attempt: Attempt::new(),
            may_park: false,
            follows_writes: false,
            has_muted_calls: false,
            published: Tally::default(),
            undeclared_slot: None,
        }
    }

    /// The scripts of EVAL and SCRIPT LOAD.
    pub fn cache(&self) -> &ScriptCache {
        &self.cache
    }

    /// Whether some script has kept a call out of the journal (`redis.set_repl`).
    pub fn has_muted_calls(&self) -> bool {
        self.has_muted_calls
    }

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
    pub(super) fn profile_by_name(&self, name: &[u8], is_function: bool) -> Option<Profile> {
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
        self.spare_exchange = None;
        self.discard_machine();
    }
}

/// Which script runs, and since when.
#[derive(Clone, Debug)]
pub struct Running {
    /// The name of the function, or the digest of the script.
    pub name: Vec<u8>,
    pub is_function: bool,
    /// The request.
    pub words: ArgsBuf,
    pub(super) begun_us: u64,
}

impl Running {
    /// How long the script has been running.
    pub fn duration_ms(&self) -> u64 {
        monotonic_us().saturating_sub(self.begun_us) / 1000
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
