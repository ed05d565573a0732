//! What happens to the nodes while clients are at work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::failovers::Failovers;
use super::load::TAGS;
use super::stage::{Stage, StageKind};
use crate::cluster::migrate_slots::{is_over, last_job};
use crate::cluster::moving::slot_of;
use crate::cluster::nodes::LIMIT;
use crate::support::random::Random;
use crate::support::{holds_within, saturation, server};

/// Lets cores spread and gather, slots change their core or their node, and nodes their role. Makes snapshots. Returns how often something has moved.
pub fn go_on(stage: &Stage, failovers: &mut Failovers<'_>, random: &mut Random, has_ended: &AtomicBool) -> usize {
    let mut count = 0;
    while !has_ended.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(random.below(20)));
        failovers.look();
        let (at, slot) = (random.index(stage.nodes.len()), slot_of(TAGS[random.index(TAGS.len())]));
        let mut client = stage.nodes[at].connect();
        // Each may be refused, because a core is busy.
        let is_done = match (random.below(20), stage.kind) {
            (0, _) => {
                _ = client.line("BGSAVE");
                false
            }
            (1..8, StageKind::Primaries) => failovers.during_move(at, || move_to_next(stage, at, slot)),
            (1..4, StageKind::Shard) => failovers.order(at),
            // A saturated node chooses its active cores itself.
            (13.., _) if !saturation::is_wanted() => {
                !client.line(&format!("CONFIG SET active-cores {}", 1 + random.below(server::cores()))).is_error()
            }
            _ => !client.line(&format!("DEBUG SLOT-CORE {slot} {}", random.below(server::cores()))).is_error(),
        };
        count += usize::from(is_done);
    }
    count
}

/// Moves a slot to the next node if this one has it.
fn move_to_next(stage: &Stage, at: usize, slot: u16) -> bool {
    let next = (at + 1) % stage.nodes.len();
    let (from, to) = (&stage.nodes[at], &stage.nodes[next]);
    let order = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", stage.ids[next]);
    if from.connect().line(&order).is_error() {
        return false;
    }
    let has_ended = holds_within(LIMIT, || is_over(&last_job(from, "state")) && is_over(&last_job(to, "state")));
    assert!(has_ended, "the move does not end: {} and {}", last_job(from, "state"), last_job(to, "state"));
    last_job(from, "state") == "success"
}
