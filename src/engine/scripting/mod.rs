//! EVAL, FCALL and their like: which scripts and libraries there are, and how one runs among the other commands of its core.
//!
//! The way of a script: the gate sends EVAL to the core that owns its keys (the first core if it has none, or may use any key:
//! see `reach`), whose handler has the engine of that core run it (`script`). Every command that the script calls is
//! judged and run in `call` as one of its client's would be, and answered to the script. What all of them have changed is one unit of the
//! journal, so that replicas and files get the effects of the script, whole, and never the script.
//!
//! A script that takes longer than `busy-reply-threshold` is *parked* (`parked`): its core goes on with it a slice at a
//! time, and tells its clients in between that it is busy, or is told to kill it.
//!
//! Every core has a machine of its own, made when it first runs a script. Scripts that one core has learnt with EVAL are told to the others
//! (`Effect::Script`), so that EVALSHA finds them everywhere. Libraries belong to core 0, which hands all of them to every core when one
//! changes (`StateUpdate::Libraries`); a core compiles a library when it first calls a function of it.

pub mod cache;
mod call;
pub mod libraries;
mod machine;
pub mod parked;
pub mod reach;
pub mod run;

use std::collections::BTreeMap;

use bytes::Bytes;
use hashbrown::HashMap;

use machine::Interpreter;
use parked::{Busy, Parked};

use super::client::Client;
use super::pubsub::Tally;
use super::spec::{CommandSpec, Flags};
use crate::base::core_id::CoreId;
use crate::resp::{Args, ArgsBuf};
use crate::script::{Digest, FunctionFacts, FunctionFlags, Shebang};
use reach::Reach;

/// One core's scripts.
#[derive(Default)]
pub struct Scripting {
    /// Made for the first script; away while one runs.
    machine: Option<Interpreter>,
    /// The number of the newest machine: an older one does not come back.
    newest_machine: u64,
    scripts: HashMap<Digest, Script>,
    /// The length of their code, in all.
    code_bytes: usize,
    /// The digests of these scripts by their code, so that EVAL need not compute them.
    digests: HashMap<Bytes, Digest>,
    /// The client of the last script's commands, whose memory the next script uses again.
    spare_client: Option<Box<Client>>,
    /// All of the node, by name.
    libraries: Libraries,
    /// For the name of a function in lower case: the name of its library, and its index there.
    by_function: HashMap<Vec<u8>, (Vec<u8>, usize)>,
    /// What runs have shown about functions, by their registered names.
    function_reach: HashMap<Vec<u8>, Reach>,
    /// For the next library (core 0).
    next_generation: u64,
    /// The script that has been running for too long.
    parked: Option<Box<Parked>>,
    /// The other cores that have one.
    busy_elsewhere: Vec<(CoreId, Busy)>,
    /// The runtime can take the reply to the script that is about to run later.
    pub may_park: bool,
    /// What the running script has published since it began or was resumed.
    pub published: Tally,
}

/// A script that EVAL or SCRIPT LOAD has brought.
struct Script {
    code: Bytes,
    /// Of scripts that say something of themselves.
    flags: Option<FunctionFlags>,
    reach: Reach,
}

impl Script {
    fn new(code: Bytes, shebang: &Shebang) -> Script {
        Script { reach: reach_of_code(&code, shebang), code, flags: shebang.flags }
    }
}

fn reach_of_code(code: &[u8], shebang: &Shebang) -> Reach {
    match Reach::of_source(code.get(shebang.length_bytes..).unwrap_or_default()) {
        Reach::Unknown => shebang.flags.map_or(Reach::Unknown, reach_of_flags),
        reach => reach,
    }
}

fn reach_of_flags(flags: FunctionFlags) -> Reach {
    if flags.has(FunctionFlags::ALLOW_CROSS_SLOT) { Reach::WholeNode } else { Reach::Unknown }
}

/// A script, or a function with its name as it was registered.
#[derive(Clone)]
pub enum ScriptName {
    Script(Digest),
    Function(Vec<u8>),
}

/// Libraries by their names.
pub type Libraries = BTreeMap<Vec<u8>, Library>;

/// A library of functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// With its first line.
    pub code: Bytes,
    /// Another one for each library that was ever loaded.
    pub generation: u64,
    pub functions: Vec<FunctionFacts>,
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
        self.scripts_bytes += other.scripts_bytes;
        self.scripts_count = self.scripts_count.max(other.scripts_count);
    }
}

impl Scripting {
    /// Takes over what core 0 has published.
    pub fn set_libraries(&mut self, libraries: Libraries) {
        let lacks = |all: &Libraries, name: &[u8], library: &Library| {
            all.get(name).is_none_or(|other| other.generation != library.generation)
        };
        for (_, gone) in self.libraries.iter().filter(|(name, library)| lacks(&libraries, name, library)) {
            gone.functions.iter().for_each(|facts| _ = self.by_function.remove(&facts.name.to_ascii_lowercase()));
            gone.functions.iter().for_each(|facts| _ = self.function_reach.remove(&facts.name));
        }
        for (name, new) in libraries.iter().filter(|(name, library)| lacks(&self.libraries, name, library)) {
            let functions = new.functions.iter().enumerate();
            self.by_function
                .extend(functions.map(|(index, facts)| (facts.name.to_ascii_lowercase(), (name.clone(), index))));
        }
        self.libraries = libraries;
        self.unload_gone();
    }

    pub fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    /// The digest of the script with this code, if there is one.
    pub fn digest_of(&self, code: &[u8]) -> Option<Digest> {
        self.digests.get(code).copied()
    }

    /// Whether there is a script with this digest.
    pub fn knows(&self, digest: Digest) -> bool {
        self.scripts.contains_key(&digest)
    }

    /// The code of the script with this digest, if there is one.
    pub fn code_of(&self, digest: Digest) -> Option<Bytes> {
        self.scripts.get(&digest).map(|script| script.code.clone())
    }

    /// How many functions all libraries have.
    pub fn functions_count(&self) -> usize {
        self.libraries.values().map(|library| library.functions.len()).sum()
    }

    /// Bytes of the code of all libraries.
    pub fn libraries_bytes(&self) -> u64 {
        self.libraries.values().map(|library| library.code.len() as u64).sum()
    }

    pub fn figures(&self) -> ScriptFigures {
        const ENTRY_BYTES: usize = size_of::<(Digest, Script)>() + size_of::<(Bytes, Digest)>();
        ScriptFigures {
            machine_bytes: self.machine.as_ref().map_or(0, |machine| machine.engine.memory_bytes() as u64),
            scripts_bytes: (self.code_bytes + self.scripts.len() * ENTRY_BYTES) as u64,
            scripts_count: self.scripts.len() as u64,
        }
    }

    /// Whether a script or function says of itself that it does not write.
    pub fn only_reads(&self, spec: &CommandSpec, args: &Args<'_>) -> bool {
        self.said(spec, args).is_some_and(|said| said.has(FunctionFlags::NO_WRITES))
    }

    /// The flags of a request: its command's, but for a script or function that says something of itself.
    pub fn flags_of(&self, spec: &CommandSpec, args: &Args<'_>) -> Flags {
        const SAID: Flags = Flags::WRITE.and(Flags::DENYOOM).and(Flags::STALE);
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
        let named = args.get(1).unwrap_or_default();
        match spec.name {
            "eval" => Shebang::of_script(named).ok().and_then(|shebang| shebang.flags),
            "evalsha" => self.scripts.get(&Digest::named(named)?)?.flags,
            _ => self.find(named).map(|(_, facts)| facts.flags),
        }
    }

    /// Which keys the script or function of a request may use. `None` if this core does not know it.
    pub fn reach_of(&self, spec: &CommandSpec, args: &Args<'_>) -> Option<Reach> {
        let named = args.get(1)?;
        let of_digest = |digest: Digest| self.scripts.get(&digest).map(|script| script.reach);
        match spec.name {
            "evalsha" | "evalsha_ro" => of_digest(Digest::named(named)?),
            "eval" | "eval_ro" => match self.digest_of(named) {
                Some(digest) => of_digest(digest),
                None => Some(reach_of_code(named, &Shebang::of_script(named).ok()?)),
            },
            _ => self.reach_of_function(named),
        }
    }

    fn reach_of_function(&self, name: &[u8]) -> Option<Reach> {
        let (_, facts) = self.find(name)?;
        Some(self.function_reach.get(&facts.name).copied().unwrap_or(reach_of_flags(facts.flags)))
    }

    /// Notes what a run has shown. Returns false if that is nothing new.
    pub fn note_reach(&mut self, name: &ScriptName, seen: Reach) -> bool {
        let known = match name {
            ScriptName::Script(digest) => self.scripts.get_mut(digest).map(|script| &mut script.reach),
            ScriptName::Function(name) => {
                self.reach_of_function(name).map(|reach| self.function_reach.entry(name.clone()).or_insert(reach))
            }
        };
        known.filter(|known| **known < seen).map(|known| *known = seen).is_some()
    }

    /// Another core has learnt this script.
    pub fn learn(&mut self, digest: Digest, code: Bytes) {
        let Ok(shebang) = Shebang::of_script(&code) else { return };
        self.keep(digest, Script::new(code, &shebang));
    }

    /// Keeps a script, unless it is there already.
    fn keep(&mut self, digest: Digest, script: Script) {
        let kept = self.scripts.entry(digest).or_insert_with(|| {
            self.code_bytes += script.code.len();
            script
        });
        self.digests.entry(kept.code.clone()).or_insert(digest);
    }

    /// Forgets all scripts, and the machine with all that they have left in it.
    pub fn flush(&mut self) {
        self.scripts.clear();
        self.code_bytes = 0;
        self.digests.clear();
        self.discard_machine();
    }

    /// The library with a function, and what it says of that.
    pub fn find(&self, function: &[u8]) -> Option<(&Library, &FunctionFacts)> {
        let found = self.by_function.get(function).or_else(|| self.by_function.get(&function.to_ascii_lowercase()));
        let (name, index) = found?;
        let library = &self.libraries[name];
        Some((library, &library.functions[*index]))
    }
}
