//! What a flush of all cores means for the node: for its migrations and its snapshot.

use crate::base::client_ref::ClientRef;
use crate::cluster::migration::Event;
use crate::commands::cluster::migration;
use crate::engine::core::{Core, Effect};

/// Notes that `client` flushes this database, or all. Does nothing on any core but core 0.
pub fn tell_node(core: &mut Core, client: ClientRef, db: Option<usize>) {
    let Some(first) = &mut core.first() else { return };
    // What was sent to another node is no more, and what came from one neither.
    let jobs: Vec<_> = first.node().migrations.under_way().map(|job| job.name).collect();
    jobs.iter().for_each(|job| migration::event(first, job, Event::Flushed));
    if let Some(node) = core.node.as_mut().filter(|_| db.is_none()) {
        node.persistence.saving.note_flush(&node.config);
        // A flush that is being loaded is not news, and one file serves all flushes of a transaction or a script.
        let is_asked = core.effects.iter().any(
            |effect| matches!(effect, Effect::FlushSnapshot { client: other, is_partial: false } if *other == client),
        );
        if !core.log.journal.is_suspended() && !is_asked {
            core.effects.push(Effect::FlushSnapshot { client, is_partial: false });
        }
    }
}
