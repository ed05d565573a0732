//! Key-by-key moves by a script that may leave a step out, repeat it, or send it to the wrong node.

use std::thread::{self, sleep};

use super::super::administrator::{order, pick, rearrange};
use super::super::events::named;
use super::super::history::IncidentKind;
use super::super::plan::spread;
use super::super::stage::Stage;
use super::{MILLISECOND, keys_of, pick_other, pick_slot};
use crate::cluster::{Node, PORT};
use crate::linux;
use crate::random::Random;

/// The steps before `SETSLOT ... NODE`: `IMPORTING`, `MIGRATING`, and one `MIGRATE` for each key.
const PREPARATIONS_COUNT: usize = 4;
/// What may happen to the source or the target between two steps.
const STRIKES: &[&str] = &["depart", "depart", "replace", "kill", "failover", "promote", "bump-epoch"];

type Step = (Node, String);

/// The target is often a primary without slots, or the one in the focus.
pub fn move_slot(stage: &Stage, _: &Node, random: &mut Random) {
    rearrange(stage, random, |stage, random| {
        let (roles, slot) = (stage.cluster.roles(), pick_slot(stage, random));
        let (source, from) = pick(&roles, random, |(_, member)| member.has_slot(slot))?;
        let knows_source = |node: &Node| node.view().is_some_and(|view| view.iter().any(|seen| seen.id == from.id));
        let others: Vec<_> = roles
            .iter()
            .filter(|(node, own)| own.is_primary() && *node != source && knows_source(node))
            .cloned()
            .collect();
        let (focus, wants_empty) = (stage.state().focus.clone(), random.chance(50));
        let preferred = pick(&others, random, |(node, member)| match wants_empty {
            true => member.slots_count() == 0,
            false => focus.contains(node),
        });
        let (target, to) = preferred.or_else(|| pick(&others, random, |_| true))?;

        let setslot = |node: &Node, words: String| (node.clone(), format!("CLUSTER SETSLOT {slot} {words}"));
        let mut steps = vec![setslot(&target, format!("IMPORTING {}", from.id))];
        steps.push(setslot(&source, format!("MIGRATING {}", to.id)));
        let migrate = |key| (source.clone(), format!("MIGRATE {} {PORT} {key} 0 1000", target.host.ip()));
        steps.extend(keys_of(slot).map(migrate));
        let ends = if random.chance(70) { [&target, &source] } else { [&source, &target] };
        steps.extend(ends.map(|node| setslot(node, format!("NODE {}", to.id))));

        let began = linux::now();
        let was_open = roles.iter().any(|(_, member)| member.open_slots.contains(&slot));
        let is_flawed = add_flaw(stage, &mut steps, random);
        let is_careless = random.chance(20);
        let is_interrupted = !run_script(stage, &steps, ends, is_careless, random);
        stage.record(began, IncidentKind::KeyMove { slots: vec![slot], target: Some(target.index), is_interrupted });
        if was_open || is_flawed || is_careless && is_interrupted {
            stage.record(began, IncidentKind::Mistake { slot: Some(slot) });
        }
        Some(())
    });
}

/// Gives most scripts one flaw. Returns whether it may lose keys, or leave the slot to the operator. A script that stops
/// early, repeats a step, or tells the new owner to only one end must do neither.
fn add_flaw(stage: &Stage, steps: &mut Vec<Step>, random: &mut Random) -> bool {
    let place = random.index(steps.len());
    match random.below(7) {
        0 => steps.truncate(place + 1),
        1 => steps.insert(place + 1 + random.index(steps.len() - place), steps[place].clone()),
        2 => _ = steps.pop(),
        3 => {
            steps.remove(place);
            return place < PREPARATIONS_COUNT;
        }
        4 => {
            steps[place].0 = pick_other(stage, &steps[place].0, random);
            return place < PREPARATIONS_COUNT;
        }
        _ => {}
    }
    false
}

/// Returns whether all steps have succeeded. Only a careless script goes on after an error.
fn run_script(stage: &Stage, steps: &[Step], ends: [&Node; 2], is_careless: bool, random: &mut Random) -> bool {
    let pause = spread(random, MILLISECOND, 300 * MILLISECOND);
    let strike_place = random.chance(35).then(|| random.index(steps.len()));
    let (strike, victim) = (named(random.pick(STRIKES)), ends[random.index(2)]);
    thread::scope(|scope| {
        let mut has_succeeded = true;
        for (place, (node, command)) in steps.iter().enumerate() {
            has_succeeded &= order(node, command).is_some();
            if !has_succeeded && !is_careless {
                break;
            }
            sleep(pause);
            if strike_place == Some(place) {
                let mut random = Random::new(random.next());
                scope.spawn(move || (strike.run)(stage, victim, &mut random));
                sleep(pause);
            }
        }
        has_succeeded
    })
}
