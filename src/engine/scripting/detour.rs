//! A command of a script that needs other cores. The script is `parked` in the middle of that call.
//!
//! | The command | The script waits for |
//! |---|---|
//! | Uses keys that its core lacks (`habits`) | A *late loan* of all keys. The whole script takes that loan's place in the order |
//! | Reports of all cores, as INFO does, or needs core 0 | Their answers |
//!
//! Nothing is undone, so two late borrowers cannot wait for each other. The one with the earlier loan goes on, and the
//! other one records its first writes before it lends them.

use super::habits::Habit;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::client::Caller;
use crate::engine::core::Core;
use crate::engine::execute::{self, Call, Share};
use crate::engine::spec::{CommandSpec, Flags, Part, Run};
use crate::engine::table::CommandId;
use crate::resp::{ArgsBuf, ReplyBuffer};
use crate::script::Command;

/// What the core of a script tells other cores.
#[derive(Clone)]
pub enum ScriptMessage {
    /// The habit of the function with this name, or of the script with this digest.
    Habit {
        name: Vec<u8>,
        is_function: bool,
        habit: Habit,
    },
    Question(Question),
    /// A script has flushed this database, or all, with the borrowed keys of core 0.
    Flushed {
        client: ClientRef,
        db: Option<usize>,
    },
}

impl ScriptMessage {
    /// The cores that must get it, on a node with so many.
    pub fn receivers(&self, cores_count: usize) -> CoreSet {
        match self {
            ScriptMessage::Habit { .. } => CoreSet::first(cores_count),
            ScriptMessage::Question(question) => CoreSet::first(asked_count(question.command, cores_count)),
            ScriptMessage::Flushed { .. } => CoreSet::of(CoreId::FIRST),
        }
    }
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

    /// Runs a command of core 0 there. `None` for a command of which each core must do its share.
    pub fn answer_alone(&self, core: &mut Core) -> Option<Share> {
        self.command.spec().run.is_for_first_core().then(|| {
            let mut reply = ReplyBuffer::new();
            execute::run(core, &self.as_call(), &mut reply);
            Share { part: Ok(Part::new(reply)), duration_ns: 0, counted_bytes: 0 }
        })
    }
}

/// A question, and the answers so far by core.
pub(super) struct Answers {
    pub question: Question,
    shares: Vec<Option<Share>>,
}

impl Answers {
    /// Begins with none. The question must be sent.
    pub fn new(core: &mut Core, command: CommandId, caller: Caller, args: ArgsBuf) -> Answers {
        core.scripting.questions_count += 1;
        let caller = Caller { needs_all_keys: false, ..caller };
        let shares = (0..asked_count(command, core.facts.cores_count)).map(|_| None).collect();
        Answers { question: Question { number: core.scripting.questions_count, command, caller, args }, shares }
    }

    /// Takes an answer, if it is to this question.
    pub fn add(&mut self, from: CoreId, number: u64, share: Share) {
        if number == self.question.number {
            self.shares[from.index()] = Some(share);
        }
    }

    pub fn are_complete(&self) -> bool {
        self.shares.iter().all(Option::is_some)
    }

    /// Writes the command's reply. The answers must be complete.
    pub fn write_reply(&mut self, core: &mut Core, reply: &mut ReplyBuffer) {
        let shares = self.shares.drain(..).map(|share| share.expect("each core has answered"));
        if !self.question.command.spec().run.is_for_first_core() {
            return execute::merge(core, &self.question.as_call(), shares.collect(), reply);
        }
        for part in shares.filter_map(|share| share.part.ok()) {
            reply.take_all_of(&mut part.take::<ReplyBuffer>());
        }
    }
}

/// A call that a script waits in.
pub(super) struct Detour {
    pub called: Box<Command>,
    /// `None` if it waits for a late loan.
    pub answers: Option<Answers>,
}

/// Whether a script on this core must ask other cores for the reply to this command. A loan brings only their keys.
pub(super) fn is_question(core: &Core, spec: &CommandSpec) -> bool {
    match spec.run {
        Run::OnFirstCore(_) => core.id != CoreId::FIRST,
        Run::OnEveryCore { .. } => {
            !(spec.is_about_keyspace() || spec.flags.has_any(Flags::NOSCRIPT.and(Flags::NO_MULTI)))
        }
        _ => false,
    }
}

/// How many cores answer this command, from core 0 on.
fn asked_count(command: CommandId, cores_count: usize) -> usize {
    if command.spec().run.is_for_first_core() { 1 } else { cores_count }
}
