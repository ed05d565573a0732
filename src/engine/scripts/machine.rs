//! The Lua machine of a core, and what it has been given.
//!
//! A machine is away while a script runs in it, and for as long as that script is parked. What has to be compiled meanwhile (a replica is
//! sent a library) is given to a new machine. From then on the old one is of no use but to its script: it does not come back, and so
//! nobody finds old functions in it.

use super::Scripting;
use crate::base::hash::HashSet;
use crate::engine::error::CommandError;
use crate::script::{Demand, Digest, Engine, Job, Outcome, Supply};

/// An idle machine collects its garbage if it has grown by so much since it last did.
const IDLE_GARBAGE_BYTES_MIN: usize = 1 << 20;
/// A cycle that a script has left unfinished has marked what that script still used, so it takes another one.
const IDLE_CYCLES_COUNT: u8 = 2;

/// A machine with the books on what it knows.
pub(in crate::engine) struct Interpreter {
    pub engine: Engine,
    /// Among the machines that its core has made.
    number: u64,
    /// The digests of the scripts that it has compiled.
    compiled: HashSet<Digest>,
    /// The last of them, which saves the lookup while one script runs again and again.
    last_compiled: Option<Digest>,
    /// The generations of the libraries that it has loaded.
    loaded: HashSet<u64>,
    /// Whether it has done anything since the last collection of all garbage.
    has_run: bool,
    /// Whether it has run a script since the last tick.
    is_busy: bool,
    /// Its least size since it last collected its garbage while it was idle.
    settled_bytes: usize,
}

/// The machine that a core uses, and what it knows of those that are away.
#[derive(Default)]
pub(in crate::engine) struct Machines {
    /// Made for the first script; away while one runs. It is in a box because each script moves it several times.
    pub idle: Option<Box<Interpreter>>,
    /// The number of the newest machine: an older one does not come back.
    newest: u64,
    /// Scripts or libraries have gone while the machine was away, and it may still have them.
    is_stale: bool,
    /// The cycles of the collector that the idle machine has still to end.
    cycles_count: u8,
}

impl Interpreter {
    /// Collects all garbage in one step, if the machine has grown much since its last complete collection.
    pub(in crate::engine) fn collect_if_grown(&mut self) {
        if self.engine.memory_bytes() >= self.settled_bytes + IDLE_GARBAGE_BYTES_MIN {
            self.engine.resume(Supply::Start(Job::Collect));
            self.settled_bytes = self.engine.memory_bytes();
        }
    }
}

impl Scripting {
    /// The machine, or `new` one when it is away or was never made. It is given back with [`Scripting::put_back`].
    ///
    /// # Errors
    /// There is no memory for a machine.
    pub(in crate::engine) fn take_machine(
        &mut self,
        new: impl FnOnce() -> std::io::Result<Engine>,
    ) -> Result<Box<Interpreter>, CommandError> {
        self.machines.cycles_count = 0;
        if let Some(machine) = self.machines.idle.take() {
            return Ok(machine);
        }
        let engine = new()
            .map_err(|error| CommandError::formatted(format!("ERR no memory for the machine of scripts: {error}")))?;
        self.machines.newest += 1;
        Ok(Box::new(Interpreter {
            engine,
            number: self.machines.newest,
            compiled: HashSet::default(),
            last_compiled: None,
            loaded: HashSet::default(),
            has_run: true,
            is_busy: true,
            settled_bytes: 0,
        }))
    }

    /// Takes a machine back, unless there is a newer one.
    pub(in crate::engine) fn put_back(&mut self, mut machine: Box<Interpreter>) {
        if machine.number == self.machines.newest {
            machine.has_run = true;
            machine.is_busy = true;
            self.machines.idle = Some(machine);
            if self.machines.is_stale {
                self.forget_gone();
            }
        }
    }

    /// Forgets the machine, also one that is away.
    pub(in crate::engine) fn discard_machine(&mut self) {
        self.machines.idle = None;
        self.machines.newest += 1;
    }

    /// Whether the machine that is here has compiled a script.
    pub(in crate::engine) fn has_compiled(&self, digest: Digest) -> bool {
        let Some(machine) = &self.machines.idle else { return false };
        machine.last_compiled == Some(digest) || machine.compiled.contains(&digest)
    }

    /// The machine that is here has compiled a script.
    pub(in crate::engine) fn note_compiled(&mut self, digest: Digest) {
        if let Some(machine) = &mut self.machines.idle {
            machine.compiled.insert(digest);
            machine.last_compiled = Some(digest);
        }
    }

    /// Whether the machine that is here has loaded a library.
    pub fn has_loaded(&self, generation: u64) -> bool {
        self.machines.idle.as_ref().is_some_and(|machine| machine.loaded.contains(&generation))
    }

    /// The machine that is here has loaded a library.
    pub(in crate::engine) fn note_loaded(&mut self, generation: u64) {
        if let Some(machine) = &mut self.machines.idle {
            machine.loaded.insert(generation);
        }
    }

    /// Has the machine forget a library.
    pub(in crate::engine) fn unload(&mut self, generation: u64) {
        self.forget(Job::Unload { generation }, |machine| machine.loaded.remove(&generation));
    }

    /// Has the machine forget a script.
    pub(in crate::engine) fn forget_compiled(&mut self, digest: Digest) {
        self.forget(Job::Forget { digest }, |machine| {
            machine.last_compiled.take_if(|last| *last == digest);
            machine.compiled.remove(&digest)
        });
    }

    /// Runs a job that frees code, if `remove` finds that code in the books. A machine that is away catches up later.
    fn forget(&mut self, job: Job, remove: impl FnOnce(&mut Interpreter) -> bool) {
        let Some(machine) = &mut self.machines.idle else {
            self.machines.is_stale = true;
            return;
        };
        if remove(machine) {
            machine.engine.resume(Supply::Start(job));
            machine.has_run = true;
        }
    }

    /// Frees the garbage of a small machine, so that its size shows what is in use. A large one would take too long.
    pub fn collect_if_small(&mut self) {
        const SMALL_BYTES: usize = 256 << 10;
        if let Some(machine) = self
            .machines
            .idle
            .as_mut()
            .filter(|machine| machine.has_run && machine.engine.memory_bytes() <= SMALL_BYTES)
        {
            machine.engine.resume(Supply::Start(Job::Collect));
            machine.has_run = false;
        }
    }

    /// Begins to collect the garbage of a machine that has run no script since the last call. Lua collects only while it
    /// allocates, so each core would keep what its last script has left.
    pub fn review_garbage(&mut self) {
        let Some(machine) = self.machines.idle.as_mut().filter(|_| self.machines.cycles_count == 0) else { return };
        let bytes = machine.engine.memory_bytes();
        machine.settled_bytes = machine.settled_bytes.min(bytes);
        if !std::mem::take(&mut machine.is_busy) && bytes >= machine.settled_bytes + IDLE_GARBAGE_BYTES_MIN {
            self.machines.cycles_count = IDLE_CYCLES_COUNT;
        }
    }

    /// Whether [`Scripting::collect_some`] has work.
    #[inline]
    pub fn is_collecting(&self) -> bool {
        self.machines.cycles_count > 0
    }

    /// Takes a short step of that collection. Returns true if more must follow.
    pub fn collect_some(&mut self) -> bool {
        let Machines { idle, cycles_count, .. } = &mut self.machines;
        let Some(machine) = idle.as_mut().filter(|_| *cycles_count > 0) else {
            *cycles_count = 0;
            return false;
        };
        if !matches!(
            machine.engine.resume(Supply::Start(Job::CollectSome)),
            Demand::Done { outcome: Outcome::Collecting, .. }
        ) {
            *cycles_count -= 1;
            machine.settled_bytes =
                if *cycles_count == 0 { machine.engine.memory_bytes() } else { machine.settled_bytes };
        }
        *cycles_count > 0
    }

    /// Has the machine forget the scripts and libraries that have gone while it was away.
    #[cold]
    fn forget_gone(&mut self) {
        self.machines.is_stale = false;
        let Some(machine) = &self.machines.idle else { return };
        let there: HashSet<u64> = self.libraries.iter().map(|library| library.generation).collect();
        let generations: Vec<u64> = machine.loaded.difference(&there).copied().collect();
        let digests: Vec<Digest> = machine.compiled.iter().copied().filter(|one| !self.cache.contains(*one)).collect();
        generations.into_iter().for_each(|generation| self.unload(generation));
        digests.into_iter().for_each(|digest| self.forget_compiled(digest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(scripting: &mut Scripting) -> Box<Interpreter> {
        scripting.take_machine(|| Engine::new(1, |_| 0)).ok().unwrap()
    }

    #[test]
    fn a_machine_that_comes_back_does_not_take_the_place_of_a_newer_one() {
        let mut scripting = Scripting::new();
        let machine = take(&mut scripting);
        scripting.put_back(machine);
        scripting.note_loaded(1);
        let old = take(&mut scripting);
        assert!(!scripting.has_loaded(1));
        let new = take(&mut scripting);
        scripting.put_back(new);
        scripting.note_loaded(2);
        scripting.put_back(old);
        assert!(scripting.has_loaded(2) && !scripting.has_loaded(1));
    }

    #[test]
    fn a_machine_that_comes_back_forgets_what_has_gone_meanwhile() {
        let (mut scripting, digest) = (Scripting::new(), Digest::of(b""));
        let machine = take(&mut scripting);
        scripting.put_back(machine);
        scripting.note_compiled(digest);
        let away = take(&mut scripting);
        scripting.forget_compiled(digest);
        scripting.put_back(away);
        assert!(!scripting.has_compiled(digest));
    }

    #[test]
    fn a_machine_that_was_forgotten_while_it_was_away_does_not_come_back() {
        let mut scripting = Scripting::new();
        let old = take(&mut scripting);
        scripting.discard_machine();
        scripting.put_back(old);
        assert!(scripting.machines.idle.is_none());
    }
}
