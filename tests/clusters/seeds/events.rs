//! Events: which faults and operations a seed has, when each begins, and which node it concerns.
//!
//! Most ways to lose data need two or three events on one shard within milliseconds, which independent random times
//! would hardly ever give. So events follow each other closely, or follow a reply, or react to a line of a node's log.

use std::thread::sleep;
use std::time::Duration;

use super::administrator::OPERATIONS;
use super::faults::FAULTS;
use super::history::IncidentKind;
use super::plan::spread;
use super::stage::{BURST_MARGIN, Stage};
use super::{group, topology};
use crate::cluster::Node;
use crate::linux::{self, OutputLine};
use crate::random::Random;

/// Reactions are possible for so much longer than timed events, which includes the failovers after the last of these.
const REACTIONS_MARGIN_MS: u64 = 2500;
/// How often one reaction runs. It may cause its own cue.
const REACTIONS_MAX: usize = 2;

/// Lines of a node's log after which a short and delicate phase begins.
const CUES: &[&str] = &[
    "Starting a failover election",
    "Enough votes",
    "Failover election won",
    "Failover auth granted",
    "Manual failover requested",
    "Following the master",
    "Full resync from master",
    "Loading DB in memory",
    "Finished with success",
    "rewriting started",
    "saving started",
    "Ready to accept",
    "have all keys",
];

/// The actions that take effect at once, and so can hit such a phase. Those that are listed twice are drawn more often.
const REACTIONS: &[&str] = &[
    "kill",
    "kill",
    "power",
    "stop",
    "shard",
    "pause",
    "partition",
    "one-way",
    "reset",
    "failover",
    "failover",
    "force",
    "migrate",
];

/// Cues and reactions that are drawn more often than other pairs: an administrator who fails back or over as early as
/// possible, and a crash right after a promotion or at the start of a synchronisation.
const HASTY_REACTIONS: &[(&str, &str)] = &[
    ("Following the master", "failover"),
    ("Finished with success", "failover"),
    ("Enough votes", "kill"),
    ("Failover election won", "kill"),
    ("Full resync from master", "power"),
];

/// A kind of fault, or of operation by the administrator. It has cleaned up after itself when it returns.
pub struct Action {
    pub name: &'static str,
    /// Gets the node that it should concern, if it can.
    pub run: fn(&Stage, &Node, &mut Random),
}

/// What the events of one kind of life are drawn from.
pub struct Repertoire {
    /// Timed events begin within this time.
    pub span_ms: u64,
    pub faults: Vec<&'static Action>,
    pub operations: Vec<&'static Action>,
    /// As [`CUES`], [`REACTIONS`] and [`HASTY_REACTIONS`].
    pub cues: &'static [&'static str],
    pub reactions: &'static [&'static str],
    pub hasty_reactions: &'static [(&'static str, &'static str)],
}

impl Repertoire {
    pub fn of_data_lives() -> Repertoire {
        Repertoire {
            span_ms: 5000,
            faults: FAULTS.iter().collect(),
            operations: OPERATIONS.iter().collect(),
            cues: CUES,
            reactions: REACTIONS,
            hasty_reactions: HASTY_REACTIONS,
        }
    }
}

/// # Panics
/// No action has this name.
pub fn named(name: &str) -> &'static Action {
    let mut all = FAULTS.iter().chain(OPERATIONS).chain(topology::ACTIONS).chain(group::ACTIONS);
    all.find(|action| action.name == name).unwrap_or_else(|| panic!("{name} is no action"))
}

pub struct Event {
    /// Such as `kill-3`.
    pub name: String,
    action: &'static Action,
    trigger: Trigger,
}

/// Times count from the start of the clients.
enum Trigger {
    Time(Duration),
    /// The first reply to a client after this time. The event concerns the node that has sent it.
    Reply(Duration),
    /// A node logs one of these cues before this time. The event concerns that node, or another one of its shard.
    Cues(Vec<&'static str>, Duration),
}

/// Timed events of a few kinds, and then the reactions.
pub fn draw(repertoire: &Repertoire, random: &mut Random) -> Vec<Event> {
    let mut kinds = Vec::new();
    for table in [&repertoire.faults, &repertoire.operations] {
        for _ in 0..1 + random.below(4) {
            kinds.push(table[random.index(table.len())]);
        }
    }
    let (mut drawn, mut at) = (Vec::new(), Duration::ZERO);
    for _ in 0..3 + random.below(10) {
        at = match !at.is_zero() && random.chance(60) {
            true => at + spread(random, Duration::from_micros(300), Duration::from_millis(500)),
            false => Duration::from_millis(300 + random.below(repertoire.span_ms)),
        };
        let trigger = if random.chance(40) { Trigger::Reply(at) } else { Trigger::Time(at) };
        drawn.push((kinds[random.index(kinds.len())], trigger));
    }
    let until = Duration::from_millis(repertoire.span_ms + REACTIONS_MARGIN_MS);
    for _ in 0..random.below(4) {
        let action = named(random.pick(repertoire.reactions));
        drawn.push((action, Trigger::Cues((0..3).map(|_| random.pick(repertoire.cues)).collect(), until)));
    }
    for (cue, name) in repertoire.hasty_reactions.iter().filter(|_| random.chance(25)) {
        drawn.push((named(name), Trigger::Cues(vec![cue], until)));
    }
    let event = |(number, (action, trigger)): (usize, (&'static Action, Trigger))| Event {
        name: format!("{}-{number}", action.name),
        action,
        trigger,
    };
    drawn.into_iter().enumerate().map(event).collect()
}

impl Event {
    /// Waits for the event's trigger, and runs it.
    pub fn play(&self, stage: &Stage) {
        let random = &mut stage.plan.stream(&self.name);
        match &self.trigger {
            Trigger::Time(at) | Trigger::Reply(at) => {
                sleep(stage.time_until(*at).saturating_sub(BURST_MARGIN));
                stage.hurry();
                sleep(BURST_MARGIN / 2);
                let replier = if let Trigger::Reply(_) = self.trigger { stage.wait_for_reply() } else { None };
                self.run(stage, &replier.unwrap_or_else(|| stage.pick_node(random)), random);
            }
            Trigger::Cues(cues, until) => {
                for _ in 0..REACTIONS_MAX {
                    let Some(node) = wait_for_cue(stage, cues, *until, random) else { return };
                    self.run(stage, &node, random);
                }
            }
        }
    }

    fn run(&self, stage: &Stage, node: &Node, random: &mut Random) {
        stage.state().focus = stage.shard_of(node);
        stage.hurry();
        linux::note("begins");
        let began = linux::now();
        (self.action.run)(stage, node, random);
        if FAULTS.iter().any(|fault| fault.name == self.action.name) {
            stage.record(began, IncidentKind::Fault);
        }
        linux::note("ends");
    }
}

/// Returns a moment after a node has logged one of `cues`, with that node or another one of its shard. `None` when the
/// time for reactions is over.
fn wait_for_cue(stage: &Stage, cues: &[&str], until: Duration, random: &mut Random) -> Option<Node> {
    let is_cue =
        |line: &OutputLine| cues.iter().any(|cue| line.text.contains(cue)) && Node::index_on(line.host).is_some();
    let line = linux::wait_for_line(stage.time_until(until), is_cue)?;
    let node = stage.cluster.node(Node::index_on(line.host)?);
    stage.hurry();
    sleep(spread(random, Duration::from_micros(20), Duration::from_millis(200)));
    let mut others: Vec<Node> = stage.shard_of(&node).into_iter().filter(|other| *other != node).collect();
    Some(if others.is_empty() || random.chance(55) { node } else { others.swap_remove(random.index(others.len())) })
}
