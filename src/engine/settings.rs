//! What follows from the settings: all that is made of them and kept is made anew here, before the reply to CONFIG SET leaves.
//!
//! Each core keeps some things for itself ([`follow`]), and core 0 some for all ([`publish`]). All of it is made
//! anew whatever has changed. Whoever keeps something new that depends on a setting adds it to one of the two; the rest of the code reads
//! the settings when it needs them.

use super::compression;
use super::core::{Core, Effect, FirstCore, StateUpdate};
use super::memory_limit;
use super::slot_usage;
use crate::base::consumers::Consumer;
use crate::config::{Config, MaxmemoryPolicy};
use crate::keyspace::packing::{PackMode, PackSettings};
use crate::keyspace::{AccessPolicy, Disposal, LazyFree};

/// Gives every core the settings that core 0 has now, and what it makes of them for all. `changed`: the directives that have
/// another value.
pub fn publish(core: &mut FirstCore<'_>, changed: &[&'static str]) {
    compression::setting::record_directive(core);
    let config = Box::new(core.node().config.clone());
    // At once here, so that the slow log judges this very call by the new threshold.
    adopt(core, config.clone());
    core.view.follow_group_role();
    core.effects.push(Effect::Publish(StateUpdate::Config(config)));
    if changed.contains(&"maxmemory") {
        memory_limit::reserve_for_idle_work(core);
        memory_limit::warn_if_exceeded(core);
        let limit_bytes = core.node().host.memory().container_limit_bytes;
        memory_limit::warn_of_container(&core.view.config, limit_bytes);
    }
    if changed.contains(&"appendonly") {
        append_only_changed(core);
    }
    core.tell_cluster_of_core_ports();

    let (clock, old) = (core.time.clock, core.view.disk.clone());
    let node = core.node_mut();
    node.trim_migrations();
    let disk = node.persistence.view(&node.config, &old);
    let replication = node.replication_view(clock.monotonic());
    let step = node.follow_settings(&clock);
    if disk != old {
        core.effects.push(Effect::Publish(StateUpdate::Disk(disk)));
    }
    if replication != core.view.replication {
        core.effects.push(Effect::Publish(StateUpdate::Replication(replication)));
    }
    if let Some(step) = step {
        core.take_step(step);
    }
}

/// `appendonly` was set; the runtime sees to the files. While data are loaded nothing is recorded in any case.
fn append_only_changed(core: &mut FirstCore<'_>) {
    let begins = core.awaits_base();
    let persistence = &mut core.node_mut().persistence;
    match begins {
        true => persistence.append_only.turned_on(persistence.saving.is_under_way()),
        false => persistence.append_only.does_not_begin(),
    }
}

/// Makes anew what this core has made of its settings. Core 0 does it twice for each change.
pub fn follow(core: &mut Core) {
    memory_limit::follow_system(core);
    core.keyspace.set_access_policy(access_policy(&core.view.config));
    core.keyspace.lazy_free = lazy_free(&core.view.config);
    let packing = pack_settings(core);
    core.keyspace.packing.configure(packing);
    if core.keyspace.packing.has_compression() {
        let data_bytes = memory_limit::counted_bytes(core);
        core.keyspace.packing.set_budget(compression::budget(core, data_bytes));
    }
    core.observed.command_logs.trim(&core.view.config);
    core.observed.slot_usage.measure(slot_usage::is_wanted(&core.view.config));
    core.observed.update_thresholds(&core.view.config);
    core.set_time_of_keys(core.keyspace.now());
    memory_limit::settings_changed(core);
    core.update_notes();
    super::tracking::limit(core);
    if !core.view.config.latency_tracking {
        core.stats.forget_latencies();
    }
}

/// Takes over the settings that core 0 has published.
pub(super) fn adopt(core: &mut Core, config: Box<Config>) {
    core.view.set_config(config);
    follow(core);
    core.log.follow_file_setting(&core.view);
}

/// What the directives say about the packing of a core's values.
pub fn pack_settings(core: &Core) -> PackSettings {
    /// The sample of one core is never larger.
    const SAMPLE_BYTES_MAX: u64 = 1 << 20;
    let config = &core.view.config;
    let mode = match (config.debug_compress_all, config.compresses()) {
        (true, _) => PackMode::CompressAll,
        (_, true) => PackMode::Compress,
        _ => PackMode::Off,
    };
    let node_bytes = core.view.allowances().bytes_of(Consumer::Compression);
    let sample_bytes = (node_bytes / core.view.owners.cores_count() as u64).min(SAMPLE_BYTES_MAX);
    PackSettings { mode, sample_bytes: sample_bytes as usize }
}

/// How what expires and what is replaced is freed.
fn lazy_free(config: &Config) -> LazyFree {
    let disposal = |lazy| if lazy { Disposal::Background } else { Disposal::Now };
    LazyFree { expired: disposal(config.lazyfree_lazy_expire), replaced: disposal(config.lazyfree_lazy_server_del) }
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
