//! What follows from the settings: all that is made of them and kept is made anew here, before the reply to CONFIG SET leaves.
//!
//! Each core keeps some things for itself ([`Core::settings_changed`]), and core 0 some for all ([`FirstCore::publish_settings`]). All of it is made
//! anew whatever has changed. Whoever keeps something new that depends on a setting adds it to one of the two; the rest of the code reads
//! the settings when it needs them.

use super::compression;
use super::core::{Core, Effect, StateUpdate};
use super::hot_keys;
use super::memory_limit;
use super::node::FirstCore;
use super::slot_usage;
use crate::config::{Config, MaxmemoryPolicy};
use crate::keyspace::packing::{PackMode, PackSettings};
use crate::keyspace::{AccessPolicy, Disposal, LazyFree};

impl FirstCore<'_> {
    /// Gives every core the settings that core 0 has now, and what it makes of them for all. `changed`: the directives that have
    /// another value.
    pub fn publish_settings(&mut self, changed: &[&'static str]) {
        compression::setting::record_directive(self);
        let config = StateUpdate::Config(Box::new(self.node().config.clone()));
        // At once here, so that the slow log judges this very call by the new threshold.
        self.apply(config.clone());
        self.effects.push(Effect::Publish(config));
        if changed.contains(&"maxmemory") {
            memory_limit::reserve_for_idle_work(self);
            memory_limit::warn_if_exceeded(self);
            let limit_bytes = self.node().host.memory().container_limit_bytes;
            memory_limit::warn_of_container(&self.view.config, limit_bytes);
        }
        if changed.contains(&"appendonly") {
            self.append_only_changed();
        }
        self.tell_cluster_of_core_ports();

        let (clock, old) = (self.clock, self.view.disk.clone());
        let node = self.node_mut();
        node.trim_migrations();
        let disk = node.persistence.view(&node.config, &old);
        let replication = node.replication_view(clock.monotonic());
        let step = node.follow_settings(&clock);
        if disk != old {
            self.effects.push(Effect::Publish(StateUpdate::Disk(disk)));
        }
        if replication != self.view.replication {
            self.effects.push(Effect::Publish(StateUpdate::Replication(replication)));
        }
        if let Some(step) = step {
            self.take_step(step);
        }
    }

    /// `appendonly` was set; the runtime sees to the files. While data are loaded nothing is recorded in any case.
    fn append_only_changed(&mut self) {
        let begins = self.awaits_base();
        let persistence = &mut self.node_mut().persistence;
        match begins {
            true => persistence.append_only.turned_on(persistence.saving.is_under_way()),
            false => persistence.append_only.does_not_begin(),
        }
    }
}

impl Core {
    /// Makes anew what this core has made of its settings. Core 0 does it twice for each change.
    pub fn settings_changed(&mut self) {
        self.keyspace.set_access_policy(super::settings::access_policy(&self.view.config));
        self.keyspace.lazy_free = lazy_free(&self.view.config);
        let packing = pack_settings(self);
        self.keyspace.packing.configure(packing);
        if self.keyspace.packing.has_compression() {
            let data_bytes = memory_limit::counted_bytes(self);
            self.keyspace.packing.set_budget(compression::budget(self, data_bytes));
        }
        self.observed.command_logs.trim(&self.view.config);
        self.observed.slot_usage.measure(slot_usage::is_wanted(&self.view.config));
        self.update_thresholds();
        self.set_time_of_keys(self.keyspace.now());
        memory_limit::settings_changed(self);
        super::attention::settings_changed(self);
        super::tracking::limit(self);
        if !self.view.config.latency_tracking {
            self.stats.forget_latencies();
        }
    }

    /// Sets the thresholds above which a call or a request leaves the fast path, to be logged or measured.
    pub(super) fn update_thresholds(&mut self) {
        // Never reached, and small enough to be added to another size.
        const OFF: usize = usize::MAX / 4;
        let bytes = |setting: i64| usize::try_from(setting).map_or(OFF, |bytes| bytes.min(OFF));
        let measures_all = self.observed.slot_usage.is_measured() || hot_keys::is_active(self);
        self.observed.slow_threshold_ns = slow_threshold_ns(&self.view.config);
        let charged_bytes = match memory_limit::limits_clients(&self.view.config) {
            true => memory_limit::CHARGED_REPLY_BYTES_MIN,
            false => memory_limit::budget_bytes(&self.view.config).map_or(OFF, |_| memory_limit::NOTED_REPLY_BYTES_MIN),
        };
        self.limits_replies =
            charged_bytes != OFF || self.view.config.client_output_buffer_limit.normal.hard_bytes != 0;
        self.observed.reply_bytes =
            if measures_all { 0 } else { bytes(self.view.config.commandlog_reply_larger_than).min(charged_bytes) };
        self.observed.large_request_bytes = bytes(self.view.config.commandlog_request_larger_than);
    }
}

/// What the directives say about the packing of a core's values.
pub fn pack_settings(core: &Core) -> PackSettings {
    /// The samples of all cores take at most this fraction of `maxmemory`, and none is larger than this.
    const SAMPLES_DIVISOR: u64 = 32;
    const SAMPLE_BYTES_MAX: u64 = 1 << 20;
    let config = &core.view.config;
    let mode = match (config.debug_compress_all, config.compresses()) {
        (true, _) => PackMode::CompressAll,
        (_, true) => PackMode::Compress,
        _ => PackMode::Off,
    };
    let sample_bytes = match config.maxmemory.bytes {
        0 => SAMPLE_BYTES_MAX,
        bytes => (bytes / SAMPLES_DIVISOR / core.view.owners.cores_count() as u64).min(SAMPLE_BYTES_MAX),
    };
    PackSettings { mode, sample_bytes: sample_bytes as usize }
}

/// How what expires and what is replaced is freed.
fn lazy_free(config: &Config) -> LazyFree {
    let disposal = |lazy| if lazy { Disposal::Background } else { Disposal::Now };
    LazyFree { expired: disposal(config.lazyfree_lazy_expire), replaced: disposal(config.lazyfree_lazy_server_del) }
}

/// u64::MAX when neither the slow log nor the latency monitor wants anything.
fn slow_threshold_ns(config: &Config) -> u64 {
    let slow = u64::try_from(config.slowlog_log_slower_than).map_or(u64::MAX, |us| us.saturating_mul(1000));
    match config.latency_monitor_threshold {
        0 => slow,
        ms => slow.min(ms.saturating_mul(1_000_000)),
    }
}

/// The access clock that the eviction policy wants kept.
pub fn access_policy(config: &Config) -> AccessPolicy {
    match config.maxmemory_policy {
        MaxmemoryPolicy::VolatileLfu | MaxmemoryPolicy::AllkeysLfu => {
            AccessPolicy::Lfu { log_factor: config.lfu_log_factor, decay_minutes: config.lfu_decay_time }
        }
        MaxmemoryPolicy::VolatileLrm | MaxmemoryPolicy::AllkeysLrm => AccessPolicy::Lrm,
        _ => AccessPolicy::Lru,
    }
}
