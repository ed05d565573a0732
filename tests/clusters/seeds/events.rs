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
use crate::cluster::Node;
use crate::linux::{self, OutputLine};
use crate::random::Random;

/// Timed events begin within this time.
const SPAN_MS: u64 = 5000;
/// Reactions are possible for so long, which includes the failovers after the last timed events.
const REACTIONS_SPAN: Duration = Duration::from_millis(SPAN_MS + 2500);
/// How often one reaction runs. It may cause its own cue.
const REACTIONS_MAX: usize = 2;

/// Lines of a node's log after which a short and delicate phase begins.
const CUES: &[&str] = &[
    "Starting a failover election",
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
    ("Failover election won", "kill"),
    ("Full resync from master", "power"),
];

/// A kind of fault, or of operation by the administrator. It has cleaned up after itself when it returns.
pub struct Action {
    pub name: &'static str,
    /// Gets the node that it should concern, if it can.
    pub run: fn(&Stage, &Node, &mut Random),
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
    /// A node logs one of these cues. The event concerns that node, or another one of its shard.
    Cues(Vec<&'static str>),
}

/// Timed events of a few kinds, and then the reactions.
pub fn draw(random: &mut Random) -> Vec<Event> {
    let mut kinds = Vec::new();
    for table in [FAULTS, OPERATIONS] {
        for _ in 0..1 + random.below(4) {
            kinds.push(&table[random.index(table.len())]);
        }
    }
    let (mut drawn, mut at) = (Vec::new(), Duration::ZERO);
    for _ in 0..3 + random.below(10) {
        at = match !at.is_zero() && random.chance(60) {
            true => at + spread(random, Duration::from_micros(300), Duration::from_millis(500)),
            false => Duration::from_millis(300 + random.below(SPAN_MS)),
        };
        let trigger = if random.chance(40) { Trigger::Reply(at) } else { Trigger::Time(at) };
        drawn.push((kinds[random.index(kinds.len())], trigger));
    }
    let named = |name: &str| FAULTS.iter().chain(OPERATIONS).find(|action| action.name == name).expect("an action");
    for _ in 0..random.below(4) {
        drawn.push((named(random.pick(REACTIONS)), Trigger::Cues((0..3).map(|_| random.pick(CUES)).collect())));
    }
    for (cue, name) in HASTY_REACTIONS.iter().filter(|_| random.chance(25)) {
        drawn.push((named(name), Trigger::Cues(vec![cue])));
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
            Trigger::Cues(cues) => {
                for _ in 0..REACTIONS_MAX {
                    let Some(node) = wait_for_cue(stage, cues, random) else { return };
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
fn wait_for_cue(stage: &Stage, cues: &[&str], random: &mut Random) -> Option<Node> {
    let is_cue =
        |line: &OutputLine| cues.iter().any(|cue| line.text.contains(cue)) && Node::index_on(line.host).is_some();
    let line = linux::wait_for_line(stage.time_until(REACTIONS_SPAN), is_cue)?;
    let node = stage.cluster.node(Node::index_on(line.host)?);
    stage.hurry();
    sleep(spread(random, Duration::from_micros(20), Duration::from_millis(200)));
    let mut others: Vec<Node> = stage.shard_of(&node).into_iter().filter(|other| *other != node).collect();
    Some(if others.is_empty() || random.chance(55) { node } else { others.swap_remove(random.index(others.len())) })
}
