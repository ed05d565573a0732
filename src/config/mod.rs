//! Configuration: the table of directives and everything that reads or writes one.
//!
//! Owns the settings of the node as one value, [`Config`], plain data that the runtime clones for each core; the table
//! they follow from (`table.rs`); reading them from a file, stdin, the environment and the command line (`file.rs`,
//! `environment.rs`, `args.rs`); CONFIG GET here, CONFIG SET (`set.rs`) and CONFIG REWRITE (`rewrite.rs`). Names, defaults,
//! ranges, notations and error texts are those of Redis 7.2, and so are the directives, but for a few of our own.
//!
//! Called by `main` (load), by the handlers of CONFIG, and read everywhere. It never applies a setting: it opens no
//! port, enters no folder and writes no file; the runtime does, told by [`Change::changed`] what moved.

mod accounts;
pub mod announced_ip;
mod args;
mod choice;
mod discovery;
mod environment;
mod file;
mod include;
mod line;
pub mod modules;
mod notify;
mod number;
mod passwords;
mod rewrite;
#[cfg(test)]
mod saved_tests;
mod set;
mod table;
pub mod time_series;
mod value;
mod words;

use crate::base::glob;

pub use accounts::{DefaultLine, Login, RereadUsers};
pub use args::Arguments;
pub use choice::{
    AclPubsubDefault, ActiveCores, AppendFsync, Cores, DisklessLoad, DuplicatePolicy, EndpointType, IoBackend,
    LogFormat, LogLevel, LogTimestampFormat, MaxmemoryPolicy, OomScoreAdj, PropagationErrorBehavior, ProtectedAction,
    RdbDialect, RdbVersionCheck, ReplicaModules, ReplicationMode, SanitizeDumpPayload, SeriesEncoding, ShutdownOptions,
    Supervised, SyslogFacility, TlsAuthClients, TlsClientUser, ValueCompression,
};
pub use discovery::Discovery;
pub use environment::{Environment, Variable, password_file, process_variable, process_variables};
pub use file::{ConfigError, FileRow, LineOrigin, Loaded, Sources, load, load_for_tool};
pub use line::split_words;
pub use notify::NotifyFlags;
pub use number::bytes_of;
pub use passwords::{PASSWORD_FILE_VARIABLE, check_ignored_passwords, password_in};
pub use set::{Change, Requester, SetError};
pub use table::{Config, DIRECTIVES};
pub use value::{BytesOrPercent, Line, Origin};
pub use words::{OutputLimit, OutputLimits, Primary, SavePoint};

/// Reads words into a field of the configuration.
pub type ParseInto = fn(&mut Config, &[Vec<u8>], Origin) -> Result<(), String>;

/// One row of the table.
pub struct Directive {
    /// The name that CONFIG REWRITE writes.
    pub name: &'static str,
    /// Other names that are as good, most of them older.
    pub aliases: &'static [&'static str],
    pub flags: Flags,
    pub applies: Applies,
    /// Reads the words after the name into the field. The error is the reason.
    pub parse: ParseInto,
    /// The value as CONFIG GET shows it.
    pub format: fn(&Config) -> Vec<u8>,
    /// The lines of CONFIG REWRITE under a name, given the defaults.
    pub rewrite: fn(&Config, &str, &Config) -> Vec<Line>,
    /// Whether two snapshots have different values.
    pub differs: fn(&Config, &Config) -> bool,
}

/// Whether setting a directive does anything yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    /// It does.
    Now,
    /// It is kept and shown, and will do something once this exists.
    Later(&'static str),
    /// It is kept and shown; nothing here corresponds to it, for this reason.
    Never(&'static str),
    /// Only its default is accepted, for this reason: who sets another value relies on something that is not there.
    Refused(&'static str),
}

/// What CONFIG SET, GET and the file reader must know of a directive besides its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u16);

impl Flags {
    pub const NONE: Flags = Flags(0);
    /// Only set at start.
    pub const IMMUTABLE: Flags = Flags(1 << 0);
    /// The value is a secret: kept out of the slow log, MONITOR and the log.
    pub const SENSITIVE: Flags = Flags(1 << 1);
    /// Of interest in a crash report.
    pub const DEBUG: Flags = Flags(1 << 2);
    /// Takes several words.
    pub const MULTI: Flags = Flags(1 << 3);
    /// CONFIG GET shows it only by its exact name.
    pub const HIDDEN: Flags = Flags(1 << 4);
    /// CONFIG SET is subject to `enable-protected-configs`.
    pub const PROTECTED: Flags = Flags(1 << 5);
    /// CONFIG SET is refused while the data set loads.
    pub const DENY_LOADING: Flags = Flags(1 << 6);
    /// Applied even if the value is the same: it names a file that may have changed, or replaces what ACL has set.
    pub const VOLATILE: Flags = Flags(1 << 7);

    /// These flags and those.
    pub const fn and(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// Whether all of `other` are set.
    pub const fn has(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }
}

impl Directive {
    /// The name and the aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// Whether the value is a secret.
    pub fn is_sensitive(&self) -> bool {
        self.flags.has(Flags::SENSITIVE)
    }
}

/// Names that a redis-server 7.2 does not have, each with its reason.
pub const DIFFERENCES: &[(&str, &str)] = &[
    ("cores", "ours: the number of threads"),
    ("active-cores", "ours: how many of them get clients and slots"),
    ("io-backend", "ours: io_uring or epoll"),
    ("busy-poll-us", "ours: how long a core may poll before it sleeps"),
    ("value-compression", "ours: whether cold values are compressed"),
    ("debug-compress-all", "ours: for tests of that"),
    ("core-ports", "ours: a port for each core"),
    ("core-port-base", "ours: where those ports begin"),
    ("cluster-discovery", "ours: where a node finds the others by itself"),
    ("cluster-discovery-replicas", "ours: how many replicas a cluster that forms itself has for each primary"),
    ("cluster-discovery-resize", "ours: whether a cluster that forms itself follows the number of its nodes"),
    ("cluster-discovery-host", "ours: the machine that the node runs on"),
    ("cluster-discovery-leaving", "ours: whether the node is about to leave for good"),
    ("cluster-secret", "ours: what the nodes of a cluster prove to each other on the bus"),
    ("cluster-hold-writes-when-cut-off", "ours: whether a primary that is cut off stops acknowledging writes early"),
    ("group-name", "ours: the failover group that the node is a member of"),
    ("group-members", "ours: where the members of that group are"),
    ("group-size", "ours: how many members it is meant to have"),
    ("group-witness", "ours: whether the node only votes"),
    ("group-port", "ours: the port that leads to the group's primary"),
    ("group-sentinel-port", "ours: the port for Sentinel's protocol"),
    ("group-sentinel-password", "ours: the password of that port"),
    ("rdb-dialect", "ours: whose form files have for data that do not fit RDB version 10"),
    ("stream-idmp-duration", "Redis 8.6 has it"),
    ("stream-idmp-maxsize", "Redis 8.6 has it"),
    ("metrics-port", "ours: the port of Prometheus's metrics and of the probes"),
    ("metrics-bind", "ours: the addresses of that port"),
    ("slot-migration-max-failover-repl-bytes", "of Valkey 9, as CLUSTER MIGRATESLOTS is"),
    ("cluster-slot-stats-enabled", "of Valkey 8, as CLUSTER SLOT-STATS is"),
    ("cluster-slot-migration-log-max-len", "of Valkey 9, as CLUSTER MIGRATESLOTS is"),
    ("availability-zone", "of Valkey 8.1"),
    ("cluster-announce-client-ipv4", "of Valkey 8"),
    ("cluster-announce-client-ipv6", "of Valkey 8"),
    ("cluster-announce-client-port", "of Valkey 9"),
    ("cluster-announce-client-tls-port", "of Valkey 9"),
    ("cluster-manual-failover-timeout", "of Valkey 8.1"),
    ("cluster-blacklist-ttl", "of Valkey 8"),
    ("primaryuser", "Valkey's name for masteruser"),
    ("primaryauth", "Valkey's name for masterauth"),
    ("tls-auth-clients-user", "of Valkey 9.1"),
    ("tls-auto-reload-interval", "of Valkey 9.1"),
    ("max-new-tls-connections-per-cycle", "of Valkey 8"),
    ("log-format", "of Valkey 9.1"),
    ("log-timestamp-format", "of Valkey 8.1"),
    ("hide-user-data-from-log", "of Valkey 8"),
    ("commandlog-execution-slower-than", "of Valkey 9.1"),
    ("commandlog-slow-execution-max-len", "of Valkey 9.1"),
    ("commandlog-request-larger-than", "of Valkey 9.1"),
    ("commandlog-large-request-max-len", "of Valkey 9.1"),
    ("commandlog-reply-larger-than", "of Valkey 9.1"),
    ("commandlog-large-reply-max-len", "of Valkey 9.1"),
    ("unixsocketgroup", "of Valkey 9.1"),
    ("import-mode", "of Valkey 9.1"),
    ("hash-seed", "of Valkey 9.1"),
    ("active-defrag-cycle-us", "of Valkey 9.1"),
    ("cluster-config-save-behavior", "of Valkey 9.1"),
    ("cluster-databases", "of Valkey 9.1"),
    ("dual-channel-replication-enabled", "of Valkey 9.1"),
    ("extended-redis-compatibility", "of Valkey 9.1"),
    ("mptcp", "of Valkey 9.1"),
    ("repl-mptcp", "of Valkey 9.1"),
    ("prefetch-batch-max-size", "of Valkey 9.1"),
    ("rdb-version-check", "of Valkey 9.1"),
    ("rdma-port", "of Valkey 9.1"),
    ("rdma-bind", "of Valkey 9.1"),
    ("rdma-rx-size", "of Valkey 9.1"),
    ("rdma-completion-vector", "of Valkey 9.1"),
    ("cluster-message-gossip-perc", "of Valkey 9.1, where it is hidden too"),
    ("io-threads-always-active", "of Valkey 9.1, where it is hidden too"),
    ("min-io-threads-avoid-copy-reply", "of Valkey 9.1, where it is hidden too"),
    ("min-string-size-avoid-copy-reply", "of Valkey 9.1, where it is hidden too"),
    ("min-string-size-avoid-copy-reply-threaded", "of Valkey 9.1, where it is hidden too"),
    ("enable-debug-assert", "of Valkey 9.1, where it is hidden too"),
    ("debug-context", "of Valkey 9.1, where it is hidden too"),
    ("lua-enable-insecure-api", "of Valkey 9.1, where it is hidden too"),
    ("lua-enable-deprecated-api", "of Valkey 9.1, where it is hidden too"),
    ("aof-load-corrupt-tail-max-size", "of Redis 8.8"),
    ("hash-min-template-entries", "of Redis 8.10"),
    ("hash-max-template-entries", "of Redis 8.10"),
    ("hash-rdb-load-min-template-entries", "of Redis 8.10"),
    ("hash-rdb-load-max-template-entries", "of Redis 8.10"),
    ("hash-rdb-load-template-disassembly-threshold", "of Redis 8.10"),
    ("bitmap-default-roaring", "of a release after Redis 8.8 and Valkey 9.1"),
    ("stream-stats", "of a release after Redis 8.8 and Valkey 9.1"),
    ("json-auto-create-deep-paths", "of a release after Redis 8.8 and Valkey 9.1"),
    ("forkless-infrastructure-enabled", "of a release after Redis 8.8 and Valkey 9.1"),
    ("bgsave-default-method", "of a release after Redis 8.8 and Valkey 9.1"),
    ("cluster-bus-port-protected-mode", "of a release after Redis 8.8 and Valkey 9.1"),
    ("array-slice-size", "of Redis 8.8"),
    ("array-sparse-kmax", "of Redis 8.8"),
    ("array-sparse-kmin", "of Redis 8.8"),
    ("vset-force-single-threaded-execution", "of Redis 8.8"),
    ("cluster-compatibility-sample-ratio", "of Redis 8.8"),
    ("cluster-slot-migration-handoff-max-lag-bytes", "of Redis 8.8"),
    ("cluster-slot-migration-write-pause-timeout", "of Redis 8.8"),
    ("key-memory-histograms", "of Redis 8.8"),
    ("lookahead", "of Redis 8.8"),
    ("repl-rdb-channel", "of Redis 8.8"),
    ("replica-full-sync-buffer-limit", "of Redis 8.8"),
    ("slowlog-entry-max-argc", "of Redis 8.8"),
    ("slowlog-entry-max-string-len", "of Redis 8.8"),
    ("bio-cpulist", "of Redis 8.8 and Valkey 9.1"),
    ("aof-rewrite-cpulist", "of Redis 8.8 and Valkey 9.1"),
    ("bgsave-cpulist", "of Redis 8.8 and Valkey 9.1"),
    ("max-new-connections-per-cycle", "of Redis 8.8 and Valkey 9.1"),
    ("repl-compression", "ours: whether the link between two slotcore nodes is compressed"),
    ("repl-throttle-writes", "ours: whether a slow replica slows the writers down"),
    ("replication-mode", "ours: whether a write is answered only when the in-sync replicas have it"),
    ("replica-modules", "ours: which module types the replicas of Redis and Valkey can hold"),
    ("search-default-dialect", "of the search module of Redis 8"),
    ("search-timeout", "of the search module of Redis 8"),
    ("bf-error-rate", "of the filter module of Redis 8"),
    ("bf-initial-size", "of the filter module of Redis 8"),
    ("bf-expansion-factor", "of the filter module of Redis 8"),
    ("cf-bucket-size", "of the filter module of Redis 8"),
    ("cf-initial-size", "of the filter module of Redis 8"),
    ("cf-max-iterations", "of the filter module of Redis 8"),
    ("cf-expansion-factor", "of the filter module of Redis 8"),
    ("cf-max-expansions", "of the filter module of Redis 8"),
    ("ts-chunk-size-bytes", "of the time series module of Redis 8"),
    ("ts-compaction-policy", "of the time series module of Redis 8"),
    ("ts-duplicate-policy", "of the time series module of Redis 8"),
    ("ts-encoding", "of the time series module of Redis 8"),
    ("ts-ignore-max-time-diff", "of the time series module of Redis 8"),
    ("ts-ignore-max-val-diff", "of the time series module of Redis 8"),
    ("ts-num-threads", "of the time series module of Redis 8"),
    ("ts-retention-policy", "of the time series module of Redis 8"),
    ("aof-tail", "ours: replies wait for a copy in a mapped file, and not for the write"),
    ("set-aside-data", "ours: files that new data do not cover are kept"),
    ("aof-max-unsynced-ms", "ours: writes wait while the fsyncs of everysec are so far behind"),
    ("maxmemory-work", "ours: the budget for requests, replies and other memory that is not data"),
    ("slots-rebalance", "ours: whether slots change their core by themselves"),
    ("server-cpulist", "a second name for server_cpulist, spelled like all others"),
];

/// The row of a name in any letter case, and the name of the table that matched: the directive's or an alias.
pub fn lookup(name: &[u8]) -> Option<(&'static Directive, &'static str)> {
    position_of(name).map(|(position, matched)| (&DIRECTIVES[position], matched))
}

/// Like [`lookup`], with the index of the row.
fn position_of(name: &[u8]) -> Option<(usize, &'static str)> {
    let wanted = length_bit(name.len());
    let mut rows = NAME_LENGTHS.iter().enumerate().filter(|(_, lengths)| **lengths & wanted != 0);
    rows.find_map(|(row, _)| {
        Some((row, DIRECTIVES[row].names().find(|one| one.as_bytes().eq_ignore_ascii_case(name))?))
    })
}

/// By row: a bit for the length of each name. A search through these touches few cache lines.
static NAME_LENGTHS: [u64; DIRECTIVES.len()] = {
    let (mut all, mut row) = ([0; DIRECTIVES.len()], 0);
    while row < all.len() {
        let mut aliases = DIRECTIVES[row].aliases;
        all[row] = length_bit(DIRECTIVES[row].name.len());
        while let [alias, rest @ ..] = aliases {
            (all[row], aliases) = (all[row] | length_bit(alias.len()), rest);
        }
        row += 1;
    }
    all
};

const fn length_bit(length: usize) -> u64 {
    1 << (length % 64)
}

impl Config {
    /// Whether cold values are compressed.
    pub fn compresses(&self) -> bool {
        match self.value_compression {
            ValueCompression::Yes => true,
            ValueCompression::No => false,
            ValueCompression::Auto => self.are_data_compressed || self.is_primary_compressed,
        }
    }

    /// How many databases the node has: `cluster-databases` in cluster mode, else `databases`.
    #[inline]
    pub fn databases_count(&self) -> u32 {
        if self.cluster_enabled { self.cluster_databases } else { self.databases }
    }

    /// Whether the node is a member of a failover group.
    #[inline]
    pub fn is_in_group(&self) -> bool {
        !self.group_name.is_empty()
    }

    /// Whether the node talks to others over the cluster bus, and keeps nodes.conf: in a cluster, or in a group.
    #[inline]
    pub fn has_bus(&self) -> bool {
        self.cluster_enabled || self.is_in_group()
    }

    /// Whether replies may leave when only a tail of the append-only files has their writes.
    pub fn uses_tails(&self) -> bool {
        self.appendonly && self.aof_tail && self.appendfsync != AppendFsync::Always
    }

    /// Whether this is a cluster node with more than database 0.
    #[inline]
    pub fn has_cluster_databases(&self) -> bool {
        self.cluster_databases > 1 && self.cluster_enabled
    }

    /// Whether this is a cluster node with database 0 alone. It refuses the others in Redis's words.
    pub fn is_cluster_of_one_database(&self) -> bool {
        self.cluster_enabled && self.cluster_databases == 1
    }

    /// CONFIG GET: the names that any of the patterns matches, with their values, in the order of the table.
    ///
    /// A pattern without `*`, `?` and `[` is a name and comes back as the client wrote it; hidden directives are
    /// found only so. Nothing comes twice.
    pub fn get(&self, patterns: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        let candidates = match patterns {
            [name] if !is_pattern(name) => position_of(name).map_or(&[][..], |(row, _)| &DIRECTIVES[row..=row]),
            _ => DIRECTIVES,
        };
        for directive in candidates {
            for name in directive.names() {
                let matched = patterns.iter().find_map(|pattern| asked_as(pattern, directive, name));
                if let Some(shown) = matched {
                    found.push((shown, (directive.format)(self)));
                }
            }
        }
        found
    }

    /// Checks `cluster-bus-port-protected-mode`.
    ///
    /// # Errors
    /// It is on, and the bus asks for nothing.
    fn check_bus_protection(&self) -> Result<(), &'static str> {
        let is_protected =
            self.tls_cluster || !self.cluster_secret.is_empty() || self.is_in_group() && self.asks_password();
        match self.cluster_bus_port_protected_mode && self.has_bus() && !is_protected {
            true => {
                Err("cluster-bus-port-protected-mode needs cluster-secret or tls-cluster, or in a group a password")
            }
            false => Ok(()),
        }
    }

    /// `port`, or `tls-port` if the node has no other.
    pub fn main_port(&self) -> u16 {
        if self.port != 0 { self.port } else { self.tls_port }
    }

    /// Whether the node writes files by itself: it has save points or append-only files.
    pub fn is_persistent(&self) -> bool {
        self.appendonly || !self.save.is_empty()
    }

    /// Makes `name` the `dbfilename` of this process, because the configured one is another node's.
    pub fn use_port_snapshot(&mut self, name: String) {
        self.replaced_dbfilename = Some((std::mem::replace(&mut self.dbfilename, name.clone()), name));
    }

    /// The configured `dbfilename`, while this node uses the name with its port instead.
    pub fn shared_snapshot(&self) -> Option<&str> {
        self.replaced_dbfilename
            .as_ref()
            .filter(|(_, name)| *name == self.dbfilename)
            .map(|(shared, _)| shared.as_str())
    }

    /// Logs one line for each of the chosen directives that is set, but does nothing.
    pub fn log_settings_without_effect(&self, is_chosen: impl Fn(&str) -> bool) {
        for (name, applies) in self.not_in_effect(is_chosen) {
            match applies {
                Applies::Now | Applies::Refused(_) => {}
                Applies::Later(what) => {
                    tracing::warn!("'{name}' is accepted and not in effect yet: it waits for {what}")
                }
                Applies::Never(why) => tracing::info!("'{name}' is accepted and has no effect: {why}"),
            }
        }
    }

    /// Those directives, each once, with the reason.
    pub fn not_in_effect(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<(&'static str, Applies)> {
        let default = std::cell::LazyCell::new(Config::default);
        let idle = |directive: &&Directive| {
            directive.applies != Applies::Now && is_chosen(directive.name) && (directive.differs)(self, &default)
        };
        let mut list: Vec<_> = DIRECTIVES.iter().filter(idle).map(|one| (one.name, one.applies)).collect();
        let applies = Applies::Never("JSON, search and the filters are built in, and other modules cannot be loaded");
        for name in ["loadmodule", "settings of modules"] {
            if is_chosen(name) && self.file_rows.iter().any(|row| row.kind() == name) {
                list.push((name, applies));
            }
        }
        list
    }
}

fn is_pattern(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, b'[' | b'*' | b'?'))
}

/// The name to show if the pattern asks for this one.
fn asked_as(pattern: &[u8], directive: &Directive, name: &'static str) -> Option<Vec<u8>> {
    if !is_pattern(pattern) {
        return pattern.eq_ignore_ascii_case(name.as_bytes()).then(|| pattern.to_vec());
    }
    let shown = !directive.flags.has(Flags::HIDDEN) && glob::matches(pattern, name.as_bytes(), true);
    shown.then(|| name.as_bytes().to_vec())
}

impl std::fmt::Debug for Config {
    /// Only that it is one: the values hold passwords.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Config").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(patterns: &[&str]) -> Vec<(String, String)> {
        let patterns: Vec<&[u8]> = patterns.iter().map(|pattern| pattern.as_bytes()).collect();
        let shown = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Config::default().get(&patterns).into_iter().map(|(name, value)| (shown(name), shown(value))).collect()
    }

    fn names(patterns: &[&str]) -> Vec<String> {
        get(patterns).into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn every_default_is_read_back_from_what_is_shown() {
        let default = Config::default();
        for directive in DIRECTIVES {
            let shown = (directive.format)(&default);
            let words = match () {
                _ if !directive.flags.has(Flags::MULTI) => vec![shown.clone()],
                _ if shown.is_empty() => Vec::new(),
                _ => shown.split(|byte| *byte == b' ').map(<[u8]>::to_vec).collect(),
            };
            let mut again = default.clone();
            let parsed = (directive.parse)(&mut again, &words, Origin::Command);
            // There is no word for "follows nobody" that CONFIG GET would show.
            if directive.name != "replicaof" {
                assert_eq!(parsed, Ok(()), "{}", directive.name);
            }
            assert!(again == default, "{}", directive.name);
        }
    }

    #[test]
    fn every_line_that_is_rewritten_is_read_back() {
        let default = Config::default();
        for directive in DIRECTIVES {
            let lines = (directive.rewrite)(&default, directive.name, &default);
            let text = lines.into_iter().map(|line| line.text).collect::<Vec<_>>().join(&b'\n');
            let read = load(Sources { stdin: Some(&text), ..Sources::default() });
            assert!(
                read.is_ok_and(|read| Config { origins: Vec::new(), ..read.config } == default),
                "{}",
                directive.name
            );
        }
    }

    #[test]
    fn names_and_aliases_are_unique_and_in_lower_case() {
        let mut seen = hashbrown::HashSet::new();
        for name in DIRECTIVES.iter().flat_map(Directive::names) {
            assert!(seen.insert(name), "{name} stands twice");
            assert!(name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_')), "{name}");
        }
        // 195 names that redis-server 7.2 shows, 7 hidden ones, and ours.
        assert_eq!(seen.len(), 195 + 7 + DIFFERENCES.len());
    }

    #[test]
    fn config_get_shows_a_name_as_asked_and_nothing_twice() {
        assert_eq!(get(&["MaxMemory", "maxmemory", "max[m]emory"]), [("MaxMemory".to_owned(), "0".to_owned())]);
        assert_eq!(names(&["*-max-ziplist-value"]), ["hash-max-ziplist-value", "zset-max-ziplist-value"]);
        assert_eq!(names(&["slaveof", "replicao?"]), ["replicaof", "slaveof"]);
        assert_eq!(names(&["nothing", "no*thing"]), Vec::<String>::new());
    }

    #[test]
    fn hidden_directives_are_found_by_their_exact_name_alone() {
        assert_eq!(names(&["watchdog-period"]), ["watchdog-period"]);
        assert!(!names(&["*"]).contains(&"watchdog-period".to_owned()));
        let is_shown = |name: &str| lookup(name.as_bytes()).is_some_and(|(row, _)| !row.flags.has(Flags::HIDDEN));
        assert_eq!(names(&["*"]).len(), 195 + DIFFERENCES.iter().filter(|(name, _)| is_shown(name)).count());
        assert_eq!(names(&["cores", "server-cpulist"]), ["server-cpulist", "cores"]);
    }

    #[test]
    fn values_are_shown_as_redis_shows_them() {
        for (name, value) in [
            ("save", "3600 1 300 100 60 10000"),
            ("bind", "* -::*"),
            ("client-output-buffer-limit", "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"),
            ("latency-tracking-info-percentiles", "50 99 99.9"),
            ("oom-score-adj-values", "0 200 800"),
            ("proto-max-bulk-len", "536870912"),
            ("appendonly", "no"),
            ("unixsocketperm", "0"),
            ("cores", "auto"),
        ] {
            assert_eq!(get(&[name]), [(name.to_owned(), value.to_owned())]);
        }
    }

    #[test]
    fn what_is_not_in_effect_is_listed_once() {
        let text = b"io-threads 4\nio-threads 2\nport 1\nloadmodule a\nloadmodule b\nmaxmemory-samples 5\n";
        let config = load(Sources { stdin: Some(text), ..Sources::default() }).unwrap().config;
        let listed: Vec<_> = config.not_in_effect(|_| true).into_iter().map(|(name, _)| name).collect();
        assert_eq!(listed, ["io-threads", "loadmodule"]);
        assert_eq!(Config::default().not_in_effect(|_| true), []);
    }

    #[test]
    fn the_sample_file_is_read() {
        let text = include_bytes!("../../conf/slotcore.conf");
        let loaded = load(Sources { stdin: Some(text), ..Sources::default() }).unwrap();
        assert_eq!((loaded.config.not_in_effect(|_| true), loaded.warnings), (Vec::new(), Vec::new()));
    }

    #[test]
    fn secrets_stay_out_of_debug_output() {
        let config = Config { requirepass: b"secret".to_vec(), ..Config::default() };
        assert!(!format!("{config:?}").contains("secret"));
        assert!(lookup(b"RequirePass").is_some_and(|(directive, _)| directive.is_sensitive()));
    }
}
