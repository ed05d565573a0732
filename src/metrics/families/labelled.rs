//! The families that are computed from the snapshots: of the node, and by core, command, database and replica.

use std::ops::RangeInclusive;

use super::Source::Computed;
use super::{Family, computed, counter, field, gauge, histogram, info_text};
use crate::base::consumers;
use crate::base::guards::{Effect, Guard};
use crate::base::verdict::Question::{self, Promotion, Reads, Writes};
use crate::commands::server::info::{CoreFigures, DatabaseFigures};
use crate::engine::stats::CommandStats;
use crate::engine::table::table;
use crate::metrics::lag::Lag;
use crate::metrics::probes;
use crate::metrics::samples::{Samples, label_value, seconds};
use crate::metrics::scrape::Scrape;

/// The bounds of the histogram of commands. It must end below a second, where the durations of commands are cut.
const COMMAND_BOUNDS_NS: RangeInclusive<u64> = 1_000..=300_000_000;
const FSYNC_BOUNDS_NS: RangeInclusive<u64> = 100_000..=10_000_000_000;

pub(super) const FAMILIES: &[Family] = &[
    // The node.
    gauge("node_info", Computed(&["redis_mode", "io_backend"], node_info), "Always 1. The labels describe the node."),
    gauge(
        "start_time_seconds",
        Computed(&["uptime_in_seconds", "uptime_in_days"], |s, out| {
            out.add(&[], s.figures.facts.started_unix_s as f64)
        }),
        "Unix time of the start.",
    ),
    gauge(
        "ready",
        computed(|s, out| out.add(&[], f64::from(probes::readiness(Some(s.view)).is_ok()))),
        "Whether the readiness probe succeeds.",
    ),
    gauge(
        Reads.fields()[0],
        Computed(&Reads.fields(), |s, out| answer(s, out, Reads)),
        "Whether the node serves reads.",
    ),
    gauge(
        Writes.fields()[0],
        Computed(&Writes.fields(), |s, out| answer(s, out, Writes)),
        "Whether the node takes writes.",
    ),
    gauge(
        Promotion.fields()[0],
        Computed(&Promotion.fields(), |s, out| answer(s, out, Promotion)),
        "Whether the node is a replica that may take over.",
    ),
    gauge("verdict_reason_info", computed(reasons), "Always 1. The labels say why the node does not do something."),
    gauge(
        "memory_policy_info",
        Computed(&["maxmemory_policy"], memory_policy),
        "Always 1. The label is maxmemory-policy.",
    ),
    gauge("memory_held_bytes", Computed(&["mem_work"], reservations), "Memory beside the data, by consumer."),
    gauge(
        "tls_certificate_expiry_timestamp_seconds",
        Computed(&["certificates"], certificates),
        "Unix time at which a certificate in use expires.",
    ),
    histogram("aof_fsync_duration_seconds", computed(fsyncs), "Durations of the fsyncs of append-only files."),
    histogram(
        "sync_wait_duration_seconds",
        Computed(&["sync_waits", "sync_waits_usec"], sync_waits),
        "How long replies have waited for the in-sync set.",
    ),
    // Copies that are set aside.
    gauge("set_aside_copies", field("set_aside_copies"), "Copies of data that the node has set aside."),
    gauge("set_aside_bytes", field("set_aside_bytes"), "Size of all copies that are set aside."),
    gauge(
        "set_aside_copy_bytes",
        Computed(&["set_aside_copy"], set_aside_copies),
        "Size of one copy that is set aside. The labels give its folder and the reason.",
    ),
    // Cores.
    gauge(
        "core_snapshot_age_seconds",
        computed(|s, out| out.add_numbered("core", s.view.ages_ms().map(|age_ms| age_ms as f64 / 1e3))),
        "Age of the core's figures in this scrape. It grows while the core is blocked.",
    ),
    gauge(
        "core_busy_script",
        computed(|s, out| out.add_numbered("core", s.view.cores.iter().map(|core| f64::from(core.has_busy_script)))),
        "Whether a script has been running for longer than busy-reply-threshold.",
    ),
    counter(
        "core_cpu_seconds_total",
        computed(|s, out| by_core(s, out, |core| seconds(core.cpu_ns))),
        "CPU time of the core.",
    ),
    counter(
        "core_commands_total",
        Computed(&["core"], |s, out| by_core(s, out, |core| core.commands as f64)),
        "Commands that the core has run.",
    ),
    counter(
        "core_hops_in_total",
        computed(|s, out| by_core(s, out, |core| core.hops_in as f64)),
        "Requests that the core has run for clients of other cores.",
    ),
    counter(
        "core_hops_out_total",
        Computed(&["requests_forwarded"], |s, out| by_core(s, out, |core| core.hops_out as f64)),
        "Requests that the core has sent to other cores.",
    ),
    gauge("core_clients", computed(|s, out| by_core(s, out, |core| core.clients as f64)), "Clients of the core."),
    gauge("core_keys", computed(|s, out| by_core(s, out, |core| core.keys as f64)), "Keys of the core."),
    gauge(
        "core_memory_bytes",
        computed(|s, out| by_core(s, out, |core| core.allocated_bytes as f64)),
        "Memory that the core holds.",
    ),
    gauge(
        "core_slots",
        computed(|s, out| {
            out.add_numbered("core", s.figures.common.slots_by_core.iter().map(|count| f64::from(*count)))
        }),
        "Slots of this shard that the core owns.",
    ),
    // Commands.
    counter(
        "command_calls_total",
        Computed(&["cmdstat"], |s, out| by_command(s, out, |stats| stats.calls as f64)),
        "Calls of the command.",
    ),
    counter(
        "command_rejected_calls_total",
        computed(|s, out| by_command(s, out, |stats| stats.rejected as f64)),
        "Requests that were refused or redirected before the command ran.",
    ),
    counter(
        "command_failed_calls_total",
        computed(|s, out| by_command(s, out, |stats| stats.failed as f64)),
        "Calls that ended with an error.",
    ),
    counter(
        "command_seconds_total",
        computed(|s, out| by_command(s, out, |stats| seconds(stats.duration_ns))),
        "Time of all calls of the command.",
    ),
    histogram(
        "command_duration_seconds",
        Computed(&["latency_percentiles_usec"], command_durations),
        "Durations of the calls, with latency-tracking.",
    ),
    counter(
        "error_replies_total",
        Computed(&["errorstat", "total_error_replies"], errors),
        "Error replies, by their first word.",
    ),
    // Guards.
    counter(
        "guard_actions_total",
        Computed(&["guard"], |s, out| by_guard(out, |guard| Some(s.figures.stats.guards.of(guard).count as f64))),
        "How often the guard has delayed, refused, closed or discarded something.",
    ),
    counter("guard_delay_seconds_total", computed(guard_delays), "The sum of the waits that the guard has caused."),
    // Databases.
    gauge("db_keys", Computed(&["db"], |s, out| by_database(s, out, |db| db.keys as f64)), "Keys of the database."),
    gauge(
        "db_expiring_keys",
        computed(|s, out| by_database(s, out, |db| db.volatile_keys as f64)),
        "Keys with a time to live.",
    ),
    gauge(
        "db_average_ttl_seconds",
        computed(|s, out| by_database(s, out, |db| db.average_ttl_ms as f64 / 1e3)),
        "The average time to live of a sample of keys.",
    ),
    // Replication.
    gauge(
        "replica_online",
        Computed(&["slave"], |s, out| by_replica(s, out, |lag| Some(f64::from(lag.is_some())))),
        "Whether the replica has loaded its snapshot and acknowledges the stream.",
    ),
    gauge(
        "replica_lag_bytes",
        computed(|s, out| by_replica(s, out, |lag| Some(lag?.bytes as f64))),
        "Bytes of the stream that the replica has not acknowledged.",
    ),
    gauge(
        "replica_lag_seconds",
        computed(|s, out| by_replica(s, out, |lag| Some(lag?.age_ms as f64 / 1e3))),
        "Age of the oldest write that the replica has not acknowledged.",
    ),
    gauge(
        "primary_address_info",
        Computed(&["master_host", "master_port"], primary_address),
        "Always 1. The labels name this replica's primary.",
    ),
    gauge(
        "replication_halted",
        Computed(&["replica_halted_command", "replica_halted_error"], halted),
        "Whether this replica has stopped at a command that it cannot apply.",
    ),
];

fn answer(scrape: &Scrape<'_>, out: &mut Samples, question: Question) {
    out.add(&[], f64::from(probes::verdict(scrape.view).allows(question)));
}

fn reasons(scrape: &Scrape<'_>, out: &mut Samples) {
    let verdict = probes::verdict(scrape.view);
    for question in Question::ALL {
        if let Some(reason) = verdict.reason(question) {
            let impact = reason.impact().name();
            out.add(&[("impact", impact), ("question", question.name()), ("reason", reason.code())], 1.0);
        }
    }
}

fn node_info(scrape: &Scrape<'_>, out: &mut Samples) {
    let [version, mode, io_backend] =
        ["slotcore_version", "redis_mode", "io_backend"].map(|name| info_text(scrape, name).unwrap_or_default());
    out.add(&[("version", &version), ("mode", &mode), ("io_backend", &io_backend)], 1.0);
}

fn memory_policy(scrape: &Scrape<'_>, out: &mut Samples) {
    out.add(&[("policy", &info_text(scrape, "maxmemory_policy").unwrap_or_default())], 1.0);
}

fn certificates(scrape: &Scrape<'_>, out: &mut Samples) {
    for (purpose, facts) in &scrape.figures.common.certificates {
        out.add(&[("certificate", purpose)], facts.not_after_s as f64);
    }
}

fn reservations(scrape: &Scrape<'_>, out: &mut Samples) {
    for row in &consumers::ROWS {
        out.add(&[("consumer", row.name)], scrape.figures.common.work.holdings[row.consumer] as f64);
    }
}

fn fsyncs(scrape: &Scrape<'_>, out: &mut Samples) {
    if scrape.figures.config.appendonly {
        out.add_histogram(&[], &scrape.figures.stats.fsyncs, FSYNC_BOUNDS_NS);
    }
}

fn set_aside_copies(scrape: &Scrape<'_>, out: &mut Samples) {
    for copy in &scrape.figures.set_aside.listed {
        out.add(&[("folder", &copy.folder), ("reason", copy.reason.name())], copy.bytes as f64);
    }
}

fn sync_waits(scrape: &Scrape<'_>, out: &mut Samples) {
    if scrape.figures.sync.version > 0 {
        out.add_histogram(&[], &scrape.figures.stats.commit_waits, FSYNC_BOUNDS_NS);
    }
}

fn by_core(scrape: &Scrape<'_>, out: &mut Samples, value: fn(&CoreFigures) -> f64) {
    out.add_numbered("core", scrape.figures.cores.iter().map(value));
}

/// Adds a sample for each command that has been used. Its label is its name in the table, whatever it is renamed to.
fn by_command(scrape: &Scrape<'_>, out: &mut Samples, value: fn(&CommandStats) -> f64) {
    for ((_, row), stats) in table().rows().zip(&scrape.figures.stats.commands) {
        if stats.calls + stats.rejected + stats.failed > 0 {
            out.add(&[("command", row.name)], value(stats));
        }
    }
}

fn command_durations(scrape: &Scrape<'_>, out: &mut Samples) {
    for (id, row) in table().rows() {
        if let Some(buckets) = scrape.durations.get(&id.index()) {
            out.add_histogram(&[("command", row.name)], buckets, COMMAND_BOUNDS_NS);
        }
    }
}

fn errors(scrape: &Scrape<'_>, out: &mut Samples) {
    scrape.errors.iter().for_each(|(code, count)| out.add(&[("code", code)], *count as f64));
}

fn by_guard(out: &mut Samples, value: impl Fn(Guard) -> Option<f64>) {
    for guard in Guard::ALL {
        if let Some(value) = value(*guard) {
            let row = guard.row();
            out.add(
                &[("effect", row.effect.name()), ("expected", &row.expected_names("+")), ("guard", row.name)],
                value,
            );
        }
    }
}

fn guard_delays(scrape: &Scrape<'_>, out: &mut Samples) {
    let seconds_of = |guard: Guard| scrape.figures.stats.guards.of(guard).delay_us as f64 / 1e6;
    by_guard(out, |guard| (guard.row().effect == Effect::Delays).then(|| seconds_of(guard)));
}

fn by_database(scrape: &Scrape<'_>, out: &mut Samples, value: fn(&DatabaseFigures) -> f64) {
    scrape.databases.iter().for_each(|(label, database)| out.add(&[("db", label)], value(database)));
}

fn by_replica(scrape: &Scrape<'_>, out: &mut Samples, value: fn(Option<Lag>) -> Option<f64>) {
    for (address, lag) in &scrape.replicas {
        if let Some(value) = value(*lag) {
            out.add(&[("replica", address)], value);
        }
    }
}

fn primary_address(scrape: &Scrape<'_>, out: &mut Samples) {
    if let Some(primary) = &scrape.figures.replication.upstream {
        out.add(&[("host", &label_value(&primary.host)), ("port", &primary.port.to_string())], 1.0);
    }
}

fn halted(scrape: &Scrape<'_>, out: &mut Samples) {
    if let Some(primary) = &scrape.figures.replication.upstream {
        out.add(&[], f64::from(primary.halt.is_some()));
    }
}
