//! What a core does when news come from outside: core 0 has published a state, slots have other owners, or a client has gone.
//!
//! Each of these concerns several features, so this module stands above all of them.

use super::access;
use super::blocking;
use super::core::Core;
use super::effect::{Effect, StateUpdate};
use super::flush;
use super::migration;
use super::pubsub;
use super::search;
use super::settings;
use super::tracking;
use super::write_log::journal::{JournalReader, Route};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::view::{ClusterView, Open};
use crate::replication::state::ReplicationView;

/// Takes over a value that core 0 has published.
pub fn apply(core: &mut Core, update: StateUpdate) {
    match update {
        StateUpdate::Config(config) => settings::adopt(core, config),
        StateUpdate::Cluster(view) => follow_cluster(core, *view),
        StateUpdate::Disk(view) => {
            let has_loaded = core.view.disk.loading && !view.loading;
            if view.replaces_files && !core.view.disk.replaces_files {
                // A primary's data take the place of this node's.
                forget_writes(core);
            }
            if view.loading != core.view.disk.loading {
                search::note_loading(core);
            }
            core.view.set_disk(view);
            core.log.follow_file_setting(&core.view);
            if has_loaded {
                // Requests follow in this turn, and must not find expired keys.
                core.keyspace.expires_nothing = false;
                blocking::look_again(core);
                if core.keyspace.total_len() > 0 {
                    core.keyspace.packing.expect_misfit();
                }
            }
        }
        StateUpdate::Replication(view) => follow_role(core, view),
        StateUpdate::Migration(view) => migration::follow(core, view),
        // Core 0 has applied the change when it made it.
        StateUpdate::Libraries(_) if core.view.id == CoreId::FIRST => {}
        StateUpdate::Libraries(change) => core.scripting.change_libraries(change),
        StateUpdate::Tls(credentials) => core.view.set_credentials(credentials),
        StateUpdate::Users(changes, caller) => access::apply(core, changes, caller),
    }
    core.view.follow_group_role();
}

/// Takes over the node's role and the rest of the view of replication.
fn follow_role(core: &mut Core, view: ReplicationView) {
    let becomes_replica = view.role.is_replica() && !core.view.replication.role.is_replica();
    if core.view.replication.role.is_replica() && !view.role.is_replica() {
        core.keyspace.packing.expect_misfit();
    }
    core.view.set_replication(view);
    core.log.follow_role(&core.view);
    if core.stalls.set(Guard::Handover, view.holds_writes) {
        core.effects.push(Effect::PauseChanged);
    }
    if view.role.is_replica() {
        blocking::redirect(core);
    }
    if becomes_replica {
        blocking::on_demotion(core);
    }
    if view.feeds != core.log.journal.is_fed() {
        core.set_journal(JournalReader::Log, view.feeds);
    }
}

/// Lets the journal and the time follow the number of cores with slots. Only allowed while no records are on their way.
pub fn follow_owners(core: &mut Core) {
    core.log.journal.set_route(match core.view.config.cluster_enabled {
        _ if core.view.id == CoreId::FIRST && !core.view.are_slots_spread() => Route::Direct,
        true => Route::LogMerged,
        false => Route::AllMerged,
    });
    core.time.forget_order();
    search::views::follow_owners(core);
    core.key_users.blocked.follow_owners(&core.view.owners);
}

/// Forgets everything about a client of any core that has gone.
pub fn client_left(core: &mut Core, client: ClientRef) {
    blocking::forget(core, client.id);
    core.running.long_reads.forget(client.id);
    core.key_users.watches.end(&mut core.keyspace, client.id);
    core.clients.subscriptions.remove_client(client.id);
    core.clients.caching.prefixes.remove_client(client.id);
    core.clients.caching.redirects.set(client.id, None);
    tracking::prefixes_changed(core);
}

/// What the clients of this core have written so far may be lost. No copy counts for them until they write again.
fn forget_writes(core: &mut Core) {
    core.clients.iter_mut().for_each(|(_, client)| client.writes.forget());
}

/// Takes over a new view of the cluster. Some clients may wait for keys, or listen to channels, in slots that this node
/// no longer serves. They are told so.
fn follow_cluster(core: &mut Core, view: ClusterView) {
    let is_closed = view.is_closed;
    let old = core.view.replace_cluster(view);
    core.scripting.parked.keep_view_for_script(old, &core.view.cluster);
    core.log.follow_role(&core.view);
    if is_closed {
        return;
    }
    if core.observed.slot_usage.is_measured() {
        core.observed.slot_usage.retain(|slot| core.view.cluster.is_of_own_shard(slot));
    }
    end_dropping_of_returned(core);
    blocking::redirect(core);
    if core.view.cluster.enabled {
        pubsub::leave_slots(core);
    }
}

/// A slot may come back to this node while the removal of its old keys is still being reported. This finishes the
/// report.
fn end_dropping_of_returned(core: &mut Core) {
    let takes_keys = |slot: &Slot| {
        core.view.cluster.is_of_own_shard(*slot) || core.view.cluster.open(*slot) == Some(Open::Importing)
    };
    let returned: SlotSet = core.keyspace.leaving_slots().filter(takes_keys).collect();
    if !returned.is_empty() {
        flush::end_dropping(core, |slot| returned.contains(slot));
    }
}
