//! The end of a job of MIGRATE: the keys that the target has acknowledged are removed here.

use super::dialogue::Outcome;
use crate::base::client_ref::ClientRef;
use crate::base::slot::{Slot, key_slot};
use crate::cluster::view::{Open, Serving};
use crate::config::NotifyFlags;
use crate::engine::attention;
use crate::engine::core::{Core, Effect};
use crate::engine::effect::MigrationEffect;
use crate::engine::execute;
use crate::engine::key_locks::Job;
use crate::keyspace::{Disposal, Key};
use crate::resp::{Reply, ReplyBuffer};

/// The answer to MIGRATE, and where it goes.
pub struct Answer {
    pub client: ClientRef,
    pub sequence: u32,
    pub reply: Box<ReplyBuffer>,
}

/// Ends a job: removes those of its keys (by their places) that have moved, and makes the answer. Who has waited for them can run.
pub fn end(core: &mut Core, number: usize, moved: &[usize], outcome: Outcome) -> Answer {
    let job = core.key_users.key_moves.remove(number);
    core.running.client_id = job.caller.client.id;
    let is_short = !job.order.copies && remove_keys(core, &job, moved) < moved.len();
    let slot = job.keys.first().map(|key| key_slot(key));
    let is_migrating = |slot: &Slot| matches!(core.view.cluster.open(*slot), Some(Open::MigratingTo(_)));
    if let Some(slot) = slot.filter(|slot| core.view.cluster.enabled && !job.order.copies && !is_migrating(slot)) {
        core.effects.push(Effect::Migration(MigrationEffect::KeysLeft(slot)));
    }
    // A migration may have taken the keys along. As after a broken connection, two nodes may have them then.
    let has_left = |key: &[u8]| matches!(core.view.cluster.serving(key_slot(key)), Serving::Elsewhere { .. });
    let is_in_doubt = is_short && core.view.cluster.enabled && job.keys.first().is_some_and(|key| has_left(key));
    let outcome = if is_in_doubt { Outcome::Broken { while_writing: false } } else { outcome };
    let mut reply = Box::new(ReplyBuffer::new());
    let error = outcome.error();
    core.stats.called(job.command, 0, error.is_some(), false);
    match error {
        Some(error) => execute::refuse(core, None, &error, &mut reply),
        None => Reply::new(&mut reply, job.caller.resp).ok(),
    }
    core.key_users.blocked.resume_put_off();
    Answer { client: job.caller.client, sequence: job.sequence, reply }
}

/// Returns how many of them were there.
fn remove_keys(core: &mut Core, job: &Job, moved: &[usize]) -> usize {
    // Databases are numbered with 16 bits.
    let db_number = job.db as u16;
    let mut words: Vec<&[u8]> = vec![b"DEL"];
    for key in moved.iter().filter_map(|place| job.keys.get(*place)) {
        // Whoever has waited for this need not wait for the memory as well.
        if core.keyspace.remove(job.db, Key::new(key), Disposal::Background) {
            words.push(key);
            attention::notify(core, NotifyFlags::GENERIC, "del", db_number, key);
        }
    }
    attention::settle(core);
    let count = words.len() - 1;
    if count > 0 && core.log.journal.is_on() {
        core.log.journal.record(db_number, words.into_iter());
    }
    core.log.journal.close_unit();
    count
}
