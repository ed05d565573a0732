//! Reads the reply to INFO of slotcore, Redis and Valkey. A field that is missing or malformed counts as 0 or empty.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::model::{
    BusAuthentication, BusRefusal, Compression, Core, Failures, FullSync, Group, GroupMember, GuardActions, Load,
    MemoryAccounts, ProcessMemory, SetAside, SetAsideFolder, Stats, SyncSet,
};
use super::text::{is_host, printable, unescaped};
use crate::admin::client::HostPort;
use crate::admin::trees::CollectTree;
use crate::base::guards::Guard;
use crate::base::sorting::CompactSort;

/// More than any version has.
const GUARDS_MAX: usize = 128;
/// A finding names so many refused addresses.
const BUS_REFUSALS_MAX: usize = 3;
/// Commands that monitors and nodes send all the time. They are not counted as requests.
const NOT_REQUESTS: [&str; 12] = [
    "info", "cluster", "replconf", "slowlog", "memory", "config", "client", "auth", "hello", "ping", "acl", "function",
];
/// These error replies are normal in a cluster.
const REDIRECTIONS: [&str; 3] = ["MOVED", "ASK", "REDIRECT"];
/// So many codes of errors are kept of a node. Scripts can make up any number of them.
const ERROR_CODES_MAX: usize = 32;

/// The fields of one reply.
#[derive(Clone, Debug, Default)]
pub struct Info {
    fields: BTreeMap<String, String>,
}

/// The counters whose growth gives the load.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    requests: u64,
    requests_us: u64,
    hits: u64,
    misses: u64,
    evictions: u64,
    errors: u64,
    network_bytes: u64,
    cpu_s: f64,
    sync_waits: u64,
    sync_waits_us: u64,
}

impl Info {
    /// Reads lines of `name:value`.
    pub fn parse(reply: &[u8]) -> Info {
        let text = String::from_utf8_lossy(reply);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Info { fields: fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_tree() }
    }

    /// Returns the value of a field as the node has sent it.
    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// Returns the value of a field, if it is a number that is not negative.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// Whether the field has the value 1.
    pub fn is_set(&self, name: &str) -> bool {
        self.text(name) == "1"
    }

    /// Returns the fields whose names begin with `prefix`, without it.
    fn starting_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let from = self.fields.range(prefix.to_owned()..);
        from.map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// Returns the values of `prefix0`, `prefix1` and so on, with their numbers, in ascending order.
    fn numbered<'a>(&'a self, prefix: &'a str) -> Vec<(u64, &'a str)> {
        let fields = self.starting_with(prefix).filter_map(|(number, value)| Some((number.parse().ok()?, value)));
        let mut fields: Vec<_> = fields.collect();
        fields.compact_sort();
        fields
    }

    /// Returns the name of the program, and its version.
    pub fn server(&self) -> (&'static str, &str) {
        let programs = [("slotcore", "slotcore_version"), ("Valkey", "valkey_version"), ("Redis", "redis_version")];
        let mut versions = programs.into_iter().map(|(program, field)| (program, self.text(field)));
        versions.find(|(_, version)| !version.is_empty()).unwrap_or(("unknown", ""))
    }

    /// Whether the node follows a primary.
    pub fn is_replica(&self) -> bool {
        matches!(self.text("role"), "slave" | "replica")
    }

    /// Returns the address of the primary of a replica.
    pub fn primary(&self) -> Option<HostPort> {
        address(self.text("master_host"), self.text("master_port"))
    }

    /// Returns the addresses that the connected replicas announce.
    pub fn replicas(&self) -> Vec<HostPort> {
        let lines = self.numbered("slave").into_iter();
        lines.filter_map(|(_, line)| address(item(line, "ip"), item(line, "port"))).collect()
    }

    /// Whether the replica that announces this address waits for its snapshot.
    pub fn has_waiting_replica(&self, replica: &HostPort) -> bool {
        let is_it = |line: &str| address(item(line, "ip"), item(line, "port")).as_ref() == Some(replica);
        self.numbered("slave").into_iter().any(|(_, line)| item(line, "state") == "wait_bgsave" && is_it(line))
    }

    /// Returns the databases that have keys, with the number of keys.
    pub fn databases(&self) -> Vec<(u64, u64)> {
        self.numbered("db").into_iter().map(|(number, line)| (number, count(line, "keys"))).collect()
    }

    /// Returns the mean CPU time of a command, from the section `commandstats`. `None` if no time is known.
    pub fn mean_call_us(&self, command: &str) -> Option<f64> {
        let line = self.fields.get(&format!("cmdstat_{command}"))?;
        Some(real(item(line, "usec_per_call"))).filter(|us| *us > 0.0)
    }

    /// Returns the commands that have run since the statistics were reset, each with its number of calls.
    pub fn called_commands(&self) -> impl Iterator<Item = (&str, u64)> {
        self.starting_with("cmdstat_").map(|(name, line)| (name, count(line, "calls"))).filter(|(_, calls)| *calls > 0)
    }

    /// Returns how many keys of all databases have an expiry.
    pub fn keys_with_expiry(&self) -> u64 {
        self.numbered("db").into_iter().fold(0, |sum, (_, line)| sum.saturating_add(count(line, "expires")))
    }

    /// How many hashes have fields that expire. Redis and Valkey each have a name for it, and slotcore has both.
    pub fn hashes_with_expiries(&self) -> u64 {
        let hashes = |line| count(line, "subexpiry").max(count(line, "keys_with_volatile_items"));
        self.numbered("db").into_iter().fold(0, |sum, (_, line)| sum.saturating_add(hashes(line)))
    }

    /// Returns the codes of the error replies that are no redirections, each with its count.
    fn errors(&self) -> impl Iterator<Item = (&str, u64)> {
        let all = self.starting_with("errorstat_").map(|(code, line)| (code, count(line, "count")));
        all.filter(|(code, _)| !REDIRECTIONS.contains(code))
    }

    /// Returns the counters. They include all PINGs but the `own_pings` that the monitor has sent.
    pub fn counters(&self, own_pings: u64) -> Counters {
        let number = |name| self.number(name).unwrap_or(0);
        let is_request = |name: &str| !NOT_REQUESTS.contains(&name.split('|').next().unwrap_or_default());
        let sum = |field| {
            let requests = self.starting_with("cmdstat_").filter(|(name, _)| is_request(name));
            requests.fold(0_u64, |sum, (_, line)| sum.saturating_add(count(line, field)))
        };
        // Only differences of counters are used, so they may wrap.
        let pings = count(self.text("cmdstat_ping"), "calls").wrapping_sub(own_pings);
        Counters {
            requests: sum("calls").wrapping_add(pings),
            requests_us: sum("usec"),
            hits: number("keyspace_hits"),
            misses: number("keyspace_misses"),
            evictions: number("evicted_keys"),
            errors: self.errors().fold(0, |sum, (_, count)| sum.wrapping_add(count)),
            network_bytes: number("total_net_input_bytes").wrapping_add(number("total_net_output_bytes")),
            cpu_s: real(self.text("used_cpu_sys")) + real(self.text("used_cpu_user")),
            sync_waits: number("sync_waits"),
            sync_waits_us: number("sync_waits_usec"),
        }
    }

    /// Returns the figures that need only one reply. [`Counters::add_rates`] adds the others.
    pub fn stats(&self) -> Stats {
        let number = |name| self.number(name).unwrap_or(0);
        let (program, version) = self.server();
        let core = |(_, line): (u64, &str)| Core {
            busy_percent: real(item(line, "busy")),
            slots: count(line, "slots"),
            keys: count(line, "keys"),
            clients: count(line, "clients"),
            memory_bytes: count(line, "memory"),
        };
        // Valkey reports 0 seconds for a certificate that it does not have.
        let certificates = ["server", "client", "ca"]
            .into_iter()
            .filter(|name| self.text(&format!("tls_{name}_cert_serial")) != "none")
            .filter_map(|name| self.number(&format!("tls_{name}_cert_expires_in_seconds")));
        let mut errors: Vec<_> = self.errors().map(|(code, count)| (printable(code.as_bytes()), count)).collect();
        errors.compact_sort_by_key(|(_, count)| Reverse(*count));
        errors.truncate(ERROR_CODES_MAX);
        Stats {
            server: printable(format!("{program} {version}").as_bytes()),
            zone: printable(self.text("availability_zone").as_bytes()),
            uptime_s: number("uptime_in_seconds"),
            keys: self.databases().iter().fold(0, |sum, (_, keys)| sum.saturating_add(*keys)),
            clients: number("connected_clients"),
            clients_max: number("maxclients"),
            memory_max_bytes: number("maxmemory"),
            memory_policy: printable(self.text("maxmemory_policy").as_bytes()),
            process: ProcessMemory {
                container_limit_bytes: number("container_memory_limit"),
                memory_accounts: self.number("used_memory_data").map(|data_bytes| MemoryAccounts {
                    data_bytes,
                    work_bytes: number("used_memory_work"),
                    work_max_bytes: number("maxmemory_work"),
                    uncounted_bytes: number("mem_not_counted_for_evict"),
                }),
                resident_bytes: number("used_memory_rss"),
            },
            cpu_percent: None,
            load: Load { memory_bytes: Some(number("used_memory") as f64), ..Load::default() },
            cores: self.numbered("core").into_iter().map(core).collect(),
            certificate_left_s: certificates.min(),
            failures: Failures {
                has_save_failed: self.text("rdb_last_bgsave_status") == "err",
                has_aof_write_failed: self.text("aof_last_write_status") == "err",
                errors,
                guards: self.guards(),
                bus_refusals: self.bus_refusals(),
                set_aside: self.set_aside(),
            },
            bus: self.bus_authentication(),
        }
    }

    /// Returns the guards that have acted, the active ones first.
    fn guards(&self) -> Vec<GuardActions> {
        let actions = |(name, line): (&str, &str)| {
            let row = Guard::named(name).map(Guard::row);
            GuardActions {
                name: printable(name.as_bytes()),
                effect: row.map_or("", |row| row.effect.name()),
                cause: row.map_or("", |row| row.cause),
                directive: row.map_or("", |row| row.directive),
                remedy: row.map_or("", |row| row.remedy),
                count: count(line, "count"),
                delay_us: count(line, "usec"),
                is_active: count(line, "active") > 0,
            }
        };
        let acted = self.starting_with("guard_").map(actions).filter(|guard| guard.count > 0 || guard.delay_us > 0);
        let mut guards: Vec<GuardActions> = acted.take(GUARDS_MAX).collect();
        guards.compact_sort_by_key(|guard| !guard.is_active);
        guards
    }

    fn set_aside(&self) -> SetAside {
        let copy = |(_, line): (u64, &str)| SetAsideFolder {
            folder: unescaped(item(line, "folder")),
            reason: printable(item(line, "reason").as_bytes()),
            bytes: count(line, "bytes"),
        };
        SetAside {
            count: self.number("set_aside_copies").unwrap_or(0),
            listed: self.numbered("set_aside_copy").into_iter().map(copy).collect(),
        }
    }

    pub fn bus_refusals(&self) -> Vec<BusRefusal> {
        let refusal = |(_, line): (u64, &str)| BusRefusal {
            ip: printable(item(line, "ip").as_bytes()),
            bus_port: count(line, "bus_port"),
            is_by_peer: item(line, "refused_by") == "peer",
            is_member: item(line, "member") != "0",
            cause: printable(item(line, "cause").as_bytes()),
        };
        self.numbered("refused").into_iter().take(BUS_REFUSALS_MAX).map(refusal).collect()
    }

    /// Reads the fields of a group's member in INFO, or those of a cluster node in CLUSTER INFO.
    pub fn bus_authentication(&self) -> BusAuthentication {
        let either = |of_group, of_cluster| self.number(of_group).or(self.number(of_cluster)).unwrap_or(0);
        BusAuthentication {
            refused_count: either("group_refused_nodes", "cluster_refused_nodes"),
            unproven_count: either("group_unproven_members", "cluster_unproven_nodes"),
            first_unproven: printable(
                [self.text("group_unproven_member"), self.text("cluster_unproven_node")].concat().as_bytes(),
            ),
        }
    }

    /// Returns the progress of a replica's full synchronisation.
    pub fn full_sync(&self) -> FullSync {
        let number = |name| self.number(name).unwrap_or(0);
        let is_syncing = self.is_set("master_sync_in_progress");
        // If Redis loads straight from the link, it knows no size, and counts the bytes only as loaded.
        let is_loading = is_syncing && number("loading_total_bytes") > 0;
        let loaded_bytes = if is_syncing && !is_loading { number("loading_loaded_bytes") } else { 0 };
        FullSync {
            received_bytes: number("master_sync_read_bytes").max(loaded_bytes),
            total_bytes: number("master_sync_total_bytes"),
            loaded_percent: is_loading.then(|| real(self.text("loading_loaded_perc")).clamp(0.0, 100.0) as u64),
            // The second name is Valkey's.
            buffered_bytes: number("replica_full_sync_buffer_size").max(number("replicas_repl_buffer_size")),
            spilled_bytes: number("replica_full_sync_spill_size"),
        }
    }

    /// Returns the figures of `value-compression`, if the node has that directive.
    pub fn compression(&self) -> Option<Compression> {
        let number = |name| self.number(name).unwrap_or(0);
        Some(Compression {
            is_on: self.is_set("value_compression"),
            values: self.number("compressed_values")?,
            saved_bytes: number("compression_saved_bytes"),
            dictionaries_bytes: number("compression_dictionaries_bytes"),
            compression_us: number("total_compression_usec"),
            decompression_us: number("total_decompression_usec"),
            training_us: number("total_dictionary_training_usec"),
        })
    }

    /// Returns the node's failover group, with the members' ports for TLS or without. `None` outside of a group.
    pub fn group(&self, uses_tls: bool) -> Option<Group> {
        let number = |name| self.number(name).unwrap_or(0);
        let member = |(_, line): (u64, &str)| {
            let HostPort { host, port } =
                address(item(line, "ip"), item(line, if uses_tls { "tls_port" } else { "port" }))?;
            let (role, is_up) = (item(line, "role"), item(line, "health") == "up");
            let (is_primary, is_witness) = (role == "primary", role == "witness");
            Some(GroupMember {
                host,
                port,
                is_primary,
                is_witness,
                is_up,
                differing_users_count: count(line, "differing_users"),
            })
        };
        Some(Group {
            name: printable(self.fields.get("group_name")?.as_bytes()),
            outage: printable(self.text("group_reason").as_bytes()),
            has_formed: self.text("group_state") != "forming",
            epoch: number("group_epoch"),
            voters: number("group_voters"),
            voters_up: number("group_voters_up"),
            members: self.numbered("member").into_iter().filter_map(member).collect(),
        })
    }

    /// Returns the in-sync set of the node's shard. `None` without `replication-mode sync`.
    pub fn sync_set(&self) -> Option<SyncSet> {
        let state = self.fields.get("sync_state")?;
        let reason = if state == "pending" { self.text("sync_reason") } else { "" };
        Some(SyncSet {
            pending_reason: printable(reason.as_bytes()),
            version: self.number("sync_set_version").unwrap_or(0),
            members: self.text("sync_set").split_whitespace().map(|id| printable(id.as_bytes())).collect(),
            is_member: self.is_set("sync_member"),
            since_s: self.number("sync_since").unwrap_or(0),
        })
    }
}

impl Counters {
    /// Sets the rates in `stats` from the growth since `earlier`, which was `seconds` ago. Sets none if the counters
    /// were reset meanwhile.
    pub fn add_rates(&self, earlier: &Counters, seconds: f64, stats: &mut Stats) {
        let growth = |counter: fn(&Counters) -> u64| counter(self).wrapping_sub(counter(earlier)).cast_signed() as f64;
        let (requests, requests_us) = (growth(|all| all.requests), growth(|all| all.requests_us));
        let (hits, misses) = (growth(|all| all.hits), growth(|all| all.misses));
        let (evictions, cpu_s) = (growth(|all| all.evictions), self.cpu_s - earlier.cpu_s);
        let (errors, network_bytes) = (growth(|all| all.errors), growth(|all| all.network_bytes));
        let all = [requests, requests_us, hits, misses, evictions, errors, network_bytes, cpu_s];
        if seconds <= 0.0 || all.iter().any(|grown| *grown < 0.0) {
            return;
        }
        stats.cpu_percent = Some(100.0 * cpu_s / seconds);
        let (waits, waits_us) = (growth(|all| all.sync_waits), growth(|all| all.sync_waits_us));
        stats.load = Load {
            requests_per_s: Some(requests / seconds),
            command_us: (requests_us > 0.0 && requests > 0.0).then(|| requests_us / requests),
            lookups_per_s: Some((hits + misses) / seconds),
            hit_ratio: (hits + misses > 0.0).then(|| hits / (hits + misses)),
            evictions_per_s: Some(evictions / seconds),
            errors_per_s: Some(errors / seconds),
            network_bytes_per_s: Some(network_bytes / seconds),
            sync_wait_us: (waits > 0.0 && waits_us >= 0.0).then(|| waits_us / waits),
            ..stats.load
        };
    }
}

/// Returns the value of `name` in `name=value,name=value`.
fn item<'a>(line: &'a str, name: &str) -> &'a str {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn count(line: &str, name: &str) -> u64 {
    item(line, name).parse().unwrap_or(0)
}

fn real(text: &str) -> f64 {
    text.parse().ok().filter(|number: &f64| number.is_finite()).unwrap_or(0.0)
}

fn address(host: &str, port: &str) -> Option<HostPort> {
    let port = port.parse().ok().filter(|port| *port != 0)?;
    is_host(host).then(|| HostPort { host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> Info {
        Info::parse(fields.replace(' ', "\r\n").as_bytes())
    }

    #[test]
    fn rates_leave_out_the_commands_of_monitoring() {
        let before = info("cmdstat_get:calls=10,usec=10 cmdstat_ping:calls=1,usec=0 used_cpu_user:1.0").counters(1);
        let after = info(
            "cmdstat_get:calls=210,usec=410 cmdstat_ping:calls=2,usec=9 cmdstat_cluster|nodes:calls=5,usec=900 \
             cmdstat_info:calls=5,usec=900 keyspace_hits:150 keyspace_misses:50 evicted_keys:8 used_cpu_user:2.0 \
             errorstat_OOM:count=6 errorstat_MOVED:count=100",
        );
        let mut stats = after.stats();
        after.counters(2).add_rates(&before, 2.0, &mut stats);
        let load = stats.load;
        assert_eq!((load.requests_per_s, load.command_us), (Some(100.0), Some(2.0)));
        assert_eq!((load.errors_per_s, &stats.failures.errors[..]), (Some(3.0), &[("OOM".to_owned(), 6)][..]));
        assert_eq!((load.hit_ratio, load.evictions_per_s, stats.cpu_percent), (Some(0.75), Some(4.0), Some(50.0)));
    }

    #[test]
    fn counters_that_were_reset_give_no_rates() {
        let mut stats = Stats::default();
        let before = info("cmdstat_get:calls=10,usec=10").counters(0);
        info("cmdstat_get:calls=1,usec=1").counters(0).add_rates(&before, 1.0, &mut stats);
        assert_eq!(stats, Stats::default());
    }

    #[test]
    fn numbered_fields_are_in_order_and_their_namesakes_are_left_out() {
        let info = info(
            "cores:11 core10:busy=3.5 core2:busy=1,keys=7 db0:keys=5 db11:keys=6 slave_priority:100 \
             slave0:ip=10.0.0.2,port=6379,lag=0 slave1:ip=$(id),port=1 slave2:ip=10.0.0.3,port=0",
        );
        let stats = info.stats();
        assert_eq!(stats.cores.iter().map(|core| core.busy_percent).collect::<Vec<_>>(), [1.0, 3.5]);
        assert_eq!(stats.keys, 11);
        assert_eq!(info.replicas(), [HostPort { host: "10.0.0.2".to_owned(), port: 6379 }]);
    }

    #[test]
    fn only_certificates_in_use_count() {
        let left = |fields| info(fields).stats().certificate_left_s;
        assert_eq!(left("tls_ca_cert_serial:none tls_ca_cert_expires_in_seconds:0"), None);
        assert_eq!(left("tls_ca_cert_expires_in_seconds:90 tls_server_cert_expires_in_seconds:50"), Some(50));
    }
}
