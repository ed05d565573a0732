//! Lets the cores sleep that have nothing to do with a request.
//!
//! | The first cores are | They have | Of listeners and of clients that leave, they learn |
//! |---|---|---|
//! | *working* | clients or slots, or may get clients | at once |
//! | then *resting*, but in use | neither, but have been active or stand by | when they next wake |
//! | then resting, and not in use | never had any | when they come into use (`listeners`) |
//!
//! INFO adds up the figures of all cores. Those of a resting core change only with its messages and its background work. So
//! a core that has asked for them uses them again, until a message or its own next tick.

use super::message::{Departure, Message};
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hash::HashMap;
use crate::commands::server::info::{self, Wanted};
use crate::engine::core::Core;
use crate::engine::execute::Call;
use crate::engine::spec::Part;
use crate::runtime::cores::census::Census;

/// The cores that must know about clients, as one core sees them. That core counts as working.
#[derive(Clone, Copy)]
pub struct Audience {
    me: CoreId,
    pub working_count: usize,
    /// The working cores are among these.
    pub used_count: usize,
}

impl Audience {
    pub fn of(core: &Core, census: &Census) -> Audience {
        let least_count = core.active_cores.max(core.owners.cores_count()).max(core.id.index() + 1);
        let used_count = census.used_cores_count(least_count);
        let last = (least_count..used_count).rfind(|index| census.has_clients(CoreId::new(*index)));
        Audience { me: core.id, working_count: last.map_or(least_count.min(used_count), |last| last + 1), used_count }
    }

    /// A message for each other core in use.
    pub fn others(self, message: impl Fn() -> Message) -> impl Iterator<Item = (CoreId, Message)> {
        CoreSet::first(self.used_count).without(CoreSet::of(self.me)).iter().map(move |core| (core, message()))
    }

    /// What tells the other cores that a client is leaving.
    pub fn departures(
        self,
        core: &Core,
        client: ClientRef,
        departure: Departure,
    ) -> impl Iterator<Item = (CoreId, Message)> + use<> {
        // All cores know the address of a client that has moved.
        let has_moved = core.caching.moved_clients.contains_key(&client.id);
        let cores = CoreSet::first(if has_moved { core.facts.cores_count } else { self.used_count });
        cores.without(CoreSet::of(self.me)).iter().map(move |to| match to.index() < self.working_count {
            true => (to, Message::Departure(client, departure)),
            false => (to, Message::QuietDeparture(client, departure)),
        })
    }
}

/// What a resting core was asked for, and its `Census::changes_count` before that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Question {
    wanted: Wanted,
    changes_count: u64,
}

/// The shares of INFO that one core has got from resting cores since its last tick.
#[derive(Default)]
pub struct RestingFigures {
    shares: HashMap<CoreId, (Question, Box<info::Share>)>,
}

impl RestingFigures {
    /// Returns the questions of a call to those of the `resting` cores whose answers can be kept, and drops other answers.
    /// This must precede the own share, which would otherwise count their memory.
    pub fn prepare(&mut self, call: &Call<'_>, resting: CoreSet, census: &Census) -> HashMap<CoreId, Question> {
        let wanted = (call.command.spec().name == "info" && !resting.is_empty()).then(|| info::wanted(&call.args));
        let Some(wanted) = wanted else { return HashMap::default() };
        // The figures by command are too large to keep.
        let kept = resting.iter().filter(|_| !(wanted.commands || wanted.latencies));
        let questions: HashMap<CoreId, Question> =
            kept.map(|core| (core, Question { wanted, changes_count: census.changes_count(core) })).collect();
        self.shares.retain(|core, (question, _)| questions.get(core) == Some(question));
        questions
    }

    /// The kept answer of a core to its question of [`RestingFigures::prepare`].
    pub fn answer(&self, core: CoreId) -> Option<Part> {
        self.shares.get(&core).map(|(_, share)| info::Share::clone(share).part())
    }

    /// Keeps a copy of an answer.
    pub fn keep(&mut self, from: CoreId, question: Question, part: Part) -> Part {
        let share: info::Share = part.take();
        self.shares.insert(from, (question, Box::new(share.clone())));
        share.part()
    }

    /// Drops all answers. Called with each tick.
    pub fn clear(&mut self) {
        self.shares.clear();
    }
}

/// Makes the figures invalid that others keep of this core, if the message may change them.
#[inline]
pub fn note_message(core: &Core, census: &Census, message: &Message) {
    let is_info = || matches!(message, Message::Work(Work::Share { call, .. }) if call.command.spec().name == "info");
    if core.id.index() >= core.active_cores && !is_info() {
        census.note_change(core.id);
    }
}
