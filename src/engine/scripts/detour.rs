//! A command of a script that reports of all cores, as INFO does. The script has all keys, and runs on core 0. It is `parked`
//! in the middle of that call until the other cores have answered.

use super::Scripting;
use crate::engine::call::{Call, Caller, PartialResult};
use crate::engine::table::CommandId;
use crate::resp::ArgsBuf;
use crate::script::{Command, Digest};

/// What the core of a script tells all cores.
#[derive(Clone)]
pub enum ScriptMessage {
    /// Whether the script with this digest skips its attempt from now on (`habits`).
    Habit {
        digest: Digest,
        needs_all_keys: bool,
    },
    Question(Question),
}

/// A command of a script, on its way to the cores that answer it.
#[derive(Clone)]
pub struct Question {
    /// Among the questions of its core. A script that is killed leaves answers behind.
    pub number: u64,
    command: CommandId,
    caller: Caller,
    args: ArgsBuf,
}

impl Question {
    pub fn as_call(&self) -> Call<'_> {
        Call { command: self.command, caller: self.caller, slot: None, args: self.args.as_args() }
    }
}

/// A call that a script waits in, and the answers so far by core.
pub(in crate::engine) struct Detour {
    pub called: Box<Command>,
    pub question: Question,
    pub shares: Vec<Option<PartialResult>>,
}

impl Detour {
    pub fn has_all_answers(&self) -> bool {
        self.shares.iter().all(Option::is_some)
    }
}

impl Scripting {
    /// Begins a detour without answers. The question must be sent.
    pub(in crate::engine) fn begin_detour(
        &mut self,
        command: CommandId,
        caller: Caller,
        called: Box<Command>,
    ) -> Detour {
        self.questions_count += 1;
        let caller = Caller { needs_all_keys: false, ..caller };
        let question = Question { number: self.questions_count, command, caller, args: called.args.clone() };
        Detour { called, question, shares: Vec::from([None]) }
    }
}
