//! The periodic work of one core that is not about a single request: expiry, idle clients, buffers that have grown.

use super::client_walk::{self, Visited};
use super::waits::Until;
use super::{CoreServer, guards, holdings, limits, maintenance, resting, slow_clients};
use crate::base::core_id::CoreId;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::hot_keys;
use crate::engine::memory::Posted;
use crate::engine::memory_limit;
use crate::engine::readiness;
use crate::persistence::aof::budget::transit_bytes_max;
use crate::runtime::features::{self, metrics};
use crate::runtime::net::connection::Connection;
use crate::runtime::process::work_time::thread_work_ns;

impl CoreServer {
    /// Does the periodic work, `hz` times a second.
    pub fn tick(&mut self) {
        let now_ms = self.core.time.clock.monotonic_us() / 1000;
        let unheard_ms = self.client_walk.note_tick(now_ms);
        if self.core.view.id == CoreId::FIRST {
            self.census.note_first_tick(now_ms);
        }
        memory_limit::follow_system(&mut self.core);
        limits::measure_work(self);
        holdings::renew(self);
        self.core.scripting.review_garbage();
        let own_bytes = self.core.memory.allocated_bytes();
        self.core.memory.ledger().note_peak(own_bytes);
        self.core.memory.ledger().post(Posted::Changes, self.core.keyspace.stats.dirty);
        self.core
            .memory
            .ledger()
            .post(Posted::HasExpiringFields, u64::from(self.core.keyspace.all_expiring_hashes() > 0));
        self.core.memory.ledger().post(Posted::ModuleKinds, self.core.keyspace.module_kinds().0.into());
        self.core.offer_keys();
        if self.core.view.config.has_cluster_databases() {
            self.core
                .memory
                .ledger()
                .post(Posted::UsesOtherDatabases, self.core.keyspace.uses_other_databases().into());
        }
        features::begin_tick(self);
        self.precautions.forget_ended(&self.core, &mut self.mesh, &mut self.connections);
        self.share_settings();
        self.offers.tick(&self.core, &mut self.mesh);
        self.offers.catch_up(&mut self.core.clients.subscriptions);
        // Another core does not tell this one when it unlocks the target of a BLMOVE.
        self.core.key_users.blocked.resume_put_off();
        self.waits.end_all(|until| matches!(until, Until::NextTick | Until::SlotsHaveMoved | Until::SnapshotHasRoom));
        if self.core.view.debug.paused_tick {
            return;
        }
        let begun_ns = self.core.time.nanos.now_ns();
        maintenance::begin_expiry(self);
        self.core.keyspace.begin_compaction();
        hot_keys::stop_if_due(&mut self.core);
        client_walk::visit_part(self);
        let Visited { indexes, idle } = client_walk::visit_watched(self, unheard_ms);
        limits::receive_unread_pipelines(self);
        if let Some(client) =
            slow_clients::victim(&mut self.core, &self.connections, &self.limits.claims, indexes.into_iter())
        {
            limits::evict_client(self, client);
        }
        resting::tick(self);
        self.mesh.release_spares();
        self.core.log.journal.trim(self.core.view.config.hz.clamp(1, 500) as usize);
        self.mesh.limit_queues(transit_bytes_max(
            &self.core.view.config,
            self.core.view.allowances(),
            self.core.view.active_cores,
        ));
        self.standby.refresh_listeners();
        idle.into_iter().for_each(|index| self.departures().close(index, CloseReason::Timeout));
        self.with_held_output(|held| held.close_stalled_clients());
        guards::log_recent(&mut self.core, &self.census);
        self.core.stats.busy_ns = thread_work_ns();
        self.core.stats.sample(self.core.time.clock.monotonic_us());
        features::tick(self);
        if self.core.view.id == CoreId::FIRST {
            self.census.set_links_count(features::sockets_count(self));
            if let Some(mut core) = self.core.require_first() {
                let clock = core.time.clock;
                readiness::observe(core.node_mut(), &clock);
                core.node_mut().audit.tick(clock.monotonic());
            }
            // A `maxmemory` that does not fit may have been set for a container that has just been enlarged.
            let may_have_grown = self.core.view.allowances().data_limit_bytes() >= self.core.memory.system_bytes;
            self.core.memory.measure_if_due(now_ms, may_have_grown);
            follow_role_with_oom_score(&self.core);
            self.core.stats.clients_peak = self.core.stats.clients_peak.max(u64::from(self.census.clients_count()));
        }
        if metrics::is_due(self) {
            let sums = self.core.clients.figures(&self.core.time.clock);
            metrics::publish(self, sums);
        }
        let spent_ns = self.core.time.nanos.now_ns().saturating_sub(begun_ns);
        self.core.stats.ticks_ns += spent_ns;
        self.core.observed.stall_watch.note_job("periodic", spent_ns);
    }
}

/// Applies `oom-score-adj` at the start, and after each change of the node's role.
fn follow_role_with_oom_score(core: &Core) {
    let is_replica = core.view.replication.role.is_replica();
    if let Some(Err(error)) = core.node.as_ref().map(|node| node.host.adjust_oom_score(&node.config, is_replica)) {
        tracing::warn!("Unable to write oom_score_adj: {error}");
    }
}

/// Copies the connection's figures into its client.
pub fn report(client: &mut Client, connection: &Connection) {
    let traffic = &mut client.traffic;
    traffic.query_buffer_bytes = connection.input.query_buffer_bytes();
    let memory_bytes = connection.input_memory_bytes();
    traffic.query_buffer_free_bytes = memory_bytes.saturating_sub(traffic.query_buffer_bytes);
    traffic.output_bytes = connection.output_bytes();
    traffic.output_memory_bytes = connection.output_memory_bytes();
    traffic.elsewhere_count = connection.pending.len();
    traffic.largest_query_buffer_bytes = traffic.largest_query_buffer_bytes.max(traffic.query_buffer_bytes);
    traffic.largest_output_bytes = traffic.largest_output_bytes.max(traffic.output_bytes);
}
