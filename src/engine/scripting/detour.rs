//! A command of a script that reports of all cores, as INFO does. The script has all keys, and runs on core 0. It is `parked`
//! in the middle of that call until the other cores have answered.

use crate::engine::arguments::is_word;
use crate::engine::client::Caller;
use crate::engine::core::Core;
use crate::engine::execute::{self, Call, PartialResult};
use crate::engine::spec::{CommandSpec, Flags, RunKind, Trait};
use crate::engine::table::CommandId;
use crate::resp::{Args, ArgsBuf};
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
pub(super) struct Detour {
    pub called: Box<Command>,
    pub question: Question,
    pub shares: Vec<Option<PartialResult>>,
}

impl Detour {
    /// Begins without answers. The question must be sent.
    pub fn new(core: &mut Core, command: CommandId, caller: Caller, called: Box<Command>) -> Detour {
        core.scripting.questions_count += 1;
        let caller = Caller { needs_all_keys: false, ..caller };
        let question = Question { number: core.scripting.questions_count, command, caller, args: called.args.clone() };
        Detour { called, question, shares: Vec::from([None]) }
    }

    pub fn has_all_answers(&self) -> bool {
        self.shares.iter().all(Option::is_some)
    }

    /// Writes the command's reply. All cores must have answered.
    pub fn write_reply(&mut self, core: &mut Core) {
        let shares = self.shares.drain(..).map(|share| share.expect("each core has answered")).collect();
        execute::merge(core, &self.question.as_call(), shares, &mut self.called.reply);
    }
}

/// Whether a script must ask the other cores for the reply to this command. A loan brings only their keys.
pub(super) fn is_question(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    matches!(spec.run, RunKind::OnEveryCore)
        && !(spec.is_about_keyspace() || spec.flags.has_any(Flags::NOSCRIPT.and(Flags::NO_MULTI)))
        && (core.view.are_slots_spread() || !is_info_of_node(spec, args))
}

/// Whether this is an INFO to which cores without slots add nothing.
fn is_info_of_node(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is_of_node = |section| ["SERVER", "KEYSPACE", "CLUSTER", "MODULES"].iter().any(|name| is_word(section, name));
    spec.has(Trait::ReportsSections) && args.len() > 1 && args.iter().skip(1).all(is_of_node)
}
