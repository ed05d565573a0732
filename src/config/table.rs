//! The table of directives: one row each, from which the fields of [`Config`], their defaults, reading, showing and
//! rewriting follow.
//!
//! A row is
//! `field: type = default; "name" | "alias", kind, [flags], where it applies;`
//! and to add a directive is to add a row. The names, defaults, ranges and flags are those of Redis 7.2, and those of
//! Redis 8 or Valkey 9 for newer directives; the rows of our own stand last. Called by the rest of this module; others
//! read the fields. Nothing here applies a value.
//!
//! The file is longer than others because the table is one table: split, it would have to be joined again to be
//! swept, and a reader would search in two places.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::announced_ip::AnnouncedIp;
use super::choice::*;
use super::discovery;
use super::notify::{NotifyFlags, NotifyKind};
use super::time_series::{ChunkSize, CompactionPolicy, CompactionRules, Distance};
use super::value::*;
use super::words::*;
use super::{Applies, Directive, FileRow, Flags, LineOrigin, Login};
use crate::acl::User;
use crate::base::words::is_bare;
use Applies::{Later, Never, Now, Refused};

const INT: i128 = i32::MAX as i128;
const LONG: i128 = i64::MAX as i128;

/// What a group of directives waits for.
const CRASH: Applies = Later("other ends of a crash");
const ARRAYS: Applies = Never("the pages of arrays have a fixed size");
const TEMPLATES: Applies = Never("each hash has its own field names");
const FORKLESS: Applies = Never("a snapshot never forks");
const VECTOR_THREADS: Applies = Never("a vector set is always searched on the core of its key");
const SERIES_THREADS: Applies = Never("each core reads its own time series");
const RDMA: Applies = Never("there is no RDMA");
const MPTCP: Applies = Never("connections use plain TCP, to which the other end falls back");
const LOOKAHEAD: Applies = Never("a core always reads up to 16 requests ahead");
const SHARED_REPLIES: Applies = Never("the size from which a reply shares a value is fixed");
const CHILD: Applies = Never("threads beside the cores use all CPUs of the process");

/// Makes the struct, its defaults and the rows out of the table.
macro_rules! directives {
    ($(
        $(#[doc = $about:literal])*
        $field:ident : $type:ty = $default:expr; $name:literal $(| $alias:literal)*, $kind:expr, [$($flag:ident),*], $applies:expr;
    )+) => {
        /// Every setting of the node: one snapshot, plain data, a clone for each core.
        ///
        /// Made by [`super::load`], replaced whole by CONFIG SET. Seconds, bytes and counts as the name of the
        /// directive has them in Redis; where a field is empty or 0 the setting is off, unless it says otherwise.
        #[derive(Clone, PartialEq)]
        pub struct Config {
            $(
                #[doc = concat!("`", $name, "`.")]
                $(#[doc = $about])*
                pub $field: $type,
            )+
            /// The lines that a file may have but CONFIG GET never shows: `rename-command`, `user`, `loadmodule`
            /// and settings of modules, in the order of the file.
            pub file_rows: Vec<FileRow>,
            /// The last line of each directive that can turn out wrong after it was read: `aclfile` and `tls-*`.
            pub origins: Vec<(&'static str, LineOrigin)>,
            /// The default user at the start, for the node's own tools. `None` if `requirepass` says all about it.
            pub default_user: Option<User>,
            /// Of a cluster's node: passwords that the lines of its users have in plain text. The start keeps only a few, of users
            /// that may replicate.
            pub plain_passwords: Vec<Login>,
            /// The directives of the command line, which stand behind every file at the next start, too.
            pub options: Vec<u8>,
            /// The last `requirepass` among them.
            pub option_password: Option<Vec<u8>>,
            /// The folder in which the node was started, to which the paths of its arguments are relative.
            pub started_in: String,
            /// What this process itself may say in place of a password: only its own threads know it.
            pub own_secret: Vec<u8>,
            /// What the files and the replication stream last said of `value-compression`.
            pub are_data_compressed: bool,
            /// The primary of this node compresses its values.
            pub is_primary_compressed: bool,
            /// `dbfilename` as it was configured, and the name with the port that the start has put in its place.
            pub replaced_dbfilename: Option<(String, String)>,
        }

        impl Default for Config {
            /// Redis's defaults; `dir` is the working directory of the process.
            fn default() -> Config {
                Config {
                    $($field: $default,)+
                    file_rows: Vec::new(),
                    origins: Vec::new(),
                    default_user: None,
                    plain_passwords: Vec::new(),
                    options: Vec::new(),
                    option_password: None,
                    started_in: working_directory(),
                    own_secret: Vec::new(),
                    are_data_compressed: false,
                    is_primary_compressed: false,
                    replaced_dbfilename: None,
                }
            }
        }

        /// Every directive, in the order of CONFIG GET and CONFIG REWRITE.
        pub static DIRECTIVES: &[Directive] = &[$(
            Directive {
                name: $name,
                aliases: &[$($alias),*],
                flags: Flags::NONE$(.and(Flags::$flag))*,
                applies: $applies,
                parse: |config, words, origin| {
                    let new: $type = $kind.parse(words, &config.$field, origin)?;
                    if let Refused(why) = $applies && new != config.$field {
                        return Err(why.to_owned());
                    }
                    config.$field = new;
                    Ok(())
                },
                format: |config| $kind.format(&config.$field),
                rewrite: |config, name, default| $kind.rewrite(name, &config.$field, &default.$field),
                differs: |config, other| config.$field != other.$field,
            },
        )+];
    };
}

directives! {
    // Network.
    bind: Vec<String> = vec!["*".to_owned(), "-::*".to_owned()]; "bind", BindKind, [MULTI], Now;
    /// 0 is none.
    port: u16 = 6379; "port", integer(0, 65535), [], Now;
    tcp_backlog: u32 = 511; "tcp-backlog", integer(0, INT), [IMMUTABLE], Now;
    unixsocket: String = String::new(); "unixsocket", text_or_unset(), [IMMUTABLE], Now;
    /// Permission bits; 0 leaves what the umask gives.
    unixsocketperm: u32 = 0; "unixsocketperm", octal(0, 0o777), [IMMUTABLE], Now;
    /// The name of the group that owns the Unix socket; empty leaves that of the process.
    unixsocketgroup: String = String::new(); "unixsocketgroup", text_or_unset(), [IMMUTABLE], Now;
    /// Seconds.
    timeout: u32 = 0; "timeout", integer(0, INT), [], Now;
    /// Seconds.
    tcp_keepalive: u32 = 300; "tcp-keepalive", integer(0, INT), [], Now;
    protected_mode: bool = true; "protected-mode", YesNo, [], Now;
    maxclients: u32 = 10000; "maxclients", integer(1, u32::MAX as i128), [], Now;
    socket_mark_id: u32 = 0; "socket-mark-id", integer(0, u32::MAX as i128), [IMMUTABLE], Later("marked sockets");
    bind_source_addr: String = String::new(); "bind-source-addr", text_or_unset(), [], Now;
    proto_max_bulk_len: u64 = 512 << 20; "proto-max-bulk-len", memory(1 << 20, LONG), [DEBUG], Now;
    client_query_buffer_limit: u64 = 1 << 30; "client-query-buffer-limit", memory(1 << 20, LONG), [DEBUG], Now;
    client_output_buffer_limit: OutputLimits = OutputLimits::DEFAULT; "client-output-buffer-limit", OutputLimitsKind, [MULTI], Now;
    maxmemory_clients: BytesOrPercent = BytesOrPercent::Bytes(0); "maxmemory-clients", MemoryOrPercent, [], Now;
    maxmemory_work: Option<BytesOrPercent> = None; "maxmemory-work", OrAuto(MemoryOrPercent), [], Now;
    tracking_table_max_keys: u64 = 1_000_000; "tracking-table-max-keys", integer(0, LONG), [], Now;
    max_new_connections_per_cycle: u32 = 10; "max-new-connections-per-cycle", integer(1, 1000), [], Never("the node accepts up to 64 connections at a time");
    lookahead: u32 = 16; "lookahead", integer(1, INT), [], LOOKAHEAD;
    prefetch_batch_max_size: u32 = 16; "prefetch-batch-max-size", integer(0, 128), [], LOOKAHEAD;
    mptcp: bool = false; "mptcp", YesNo, [IMMUTABLE], MPTCP;
    repl_mptcp: bool = false; "repl-mptcp", YesNo, [IMMUTABLE], MPTCP;
    rdma_port: u16 = 0; "rdma-port", integer(0, 65535), [], Refused("RDMA is not supported");
    rdma_bind: Vec<String> = Vec::new(); "rdma-bind", BindKind, [MULTI], RDMA;
    rdma_rx_size: u32 = 1 << 20; "rdma-rx-size", integer(64 << 10, 16 << 20), [IMMUTABLE], RDMA;
    rdma_completion_vector: i32 = -1; "rdma-completion-vector", integer(-1, 1024), [IMMUTABLE], RDMA;
    extended_redis_compatibility: bool = false; "extended-redis-compatibility", YesNo, [], Never("HELLO and errors always name Redis");

    // Process.
    daemonize: bool = false; "daemonize", YesNo, [IMMUTABLE], Now;
    supervised: Supervised = Supervised::No; "supervised", choice(), [IMMUTABLE], Now;
    pidfile: String = String::new(); "pidfile", text_or_unset(), [IMMUTABLE], Now;
    loglevel: LogLevel = LogLevel::Notice; "loglevel", choice(), [], Now;
    /// Empty is standard output.
    logfile: String = String::new(); "logfile", text_or_empty(), [IMMUTABLE], Now;
    log_format: LogFormat = LogFormat::Legacy; "log-format", choice(), [], Now;
    log_timestamp_format: LogTimestampFormat = LogTimestampFormat::Legacy; "log-timestamp-format", choice(), [], Now;
    /// On by default, as in Valkey. In Redis it is off.
    hide_user_data_from_log: bool = true; "hide-user-data-from-log", YesNo, [], Now;
    syslog_enabled: bool = false; "syslog-enabled", YesNo, [IMMUTABLE], Now;
    syslog_ident: String = "redis".to_owned(); "syslog-ident", text_or_empty(), [IMMUTABLE], Now;
    syslog_facility: SyslogFacility = SyslogFacility::Local0; "syslog-facility", choice(), [IMMUTABLE], Now;
    databases: u32 = 16; "databases", integer(1, INT), [IMMUTABLE], Now;
    always_show_logo: bool = false; "always-show-logo", YesNo, [IMMUTABLE], Never("there is no logo");
    set_proc_title: bool = true; "set-proc-title", YesNo, [IMMUTABLE], Now;
    proc_title_template: String = "{title} {listen-addr} {server-mode}".to_owned();
        "proc-title-template", text_or_empty().checked(title_template), [], Now;
    locale_collate: String = String::new(); "locale-collate", text_or_empty(), [], Never("SORT and scripts compare text byte by byte, as in the C locale");
    crash_log_enabled: bool = true; "crash-log-enabled", YesNo, [], Now;
    crash_memcheck_enabled: bool = true; "crash-memcheck-enabled", YesNo, [], CRASH;
    use_exit_on_panic: bool = false; "use-exit-on-panic", YesNo, [HIDDEN], CRASH;
    watchdog_period: u32 = 0; "watchdog-period", integer(0, INT), [HIDDEN], Later("the watchdog");
    ignore_warnings: String = String::new(); "ignore-warnings", text_or_empty(), [], Never("no warning stops the start");
    oom_score_adj: OomScoreAdj = OomScoreAdj::No; "oom-score-adj", choice(), [], Now;
    oom_score_adj_values: [i32; 3] = [0, 200, 800]; "oom-score-adj-values", OomScoreAdjValuesKind, [MULTI], Now;
    disable_thp: bool = true; "disable-thp", YesNo, [IMMUTABLE], Now;
    shutdown_on_sigint: ShutdownOptions = ShutdownOptions::default(); "shutdown-on-sigint", ShutdownKind, [MULTI], Now;
    shutdown_on_sigterm: ShutdownOptions = ShutdownOptions::default(); "shutdown-on-sigterm", ShutdownKind, [MULTI], Now;
    /// Seconds.
    shutdown_timeout: u32 = 10; "shutdown-timeout", integer(0, INT), [], Now;
    /// Turns of the background work in a second; values outside 1..=500 are taken as the nearest of these.
    hz: u32 = 10; "hz", integer(0, INT), [], Now;
    dynamic_hz: bool = true; "dynamic-hz", YesNo, [], Never("hz does not follow the number of clients");
    io_threads: u32 = 1; "io-threads", integer(1, 256), [DEBUG, IMMUTABLE], Never("cores is the number of threads");
    io_threads_do_reads: bool = false; "io-threads-do-reads", YesNo, [DEBUG, IMMUTABLE], Never("cores is the number of threads");
    io_threads_always_active: bool = false; "io-threads-always-active", YesNo, [HIDDEN], Never("cores is the number of threads");
    min_io_threads_avoid_copy_reply: u32 = 7; "min-io-threads-avoid-copy-reply", integer(0, INT), [HIDDEN], SHARED_REPLIES;
    min_string_size_avoid_copy_reply: u32 = 16384; "min-string-size-avoid-copy-reply", integer(0, INT), [HIDDEN], SHARED_REPLIES;
    min_string_size_avoid_copy_reply_threaded: u32 = 65536; "min-string-size-avoid-copy-reply-threaded", integer(0, INT), [HIDDEN], SHARED_REPLIES;
    enable_debug_assert: bool = false; "enable-debug-assert", YesNo, [HIDDEN], Never("no assertion can be switched on or off");
    debug_context: String = String::new(); "debug-context", text_or_empty(), [HIDDEN], Never("it is only a note for whoever reads the settings");
    lua_enable_insecure_api: bool = false; "lua-enable-insecure-api" | "lua-enable-deprecated-api", YesNo, [HIDDEN], Never("scripts always have getfenv, setfenv and newproxy, in forms that cannot leave the sandbox");
    /// CPUs as in `0-3,8`; empty pins nothing.
    server_cpulist: String = String::new(); "server_cpulist" | "server-cpulist", text_or_unset(), [IMMUTABLE], Now;
    bio_cpulist: String = String::new(); "bio_cpulist" | "bio-cpulist", text_or_unset(), [IMMUTABLE], CHILD;
    aof_rewrite_cpulist: String = String::new(); "aof_rewrite_cpulist" | "aof-rewrite-cpulist", text_or_unset(), [IMMUTABLE], CHILD;
    bgsave_cpulist: String = String::new(); "bgsave_cpulist" | "bgsave-cpulist", text_or_unset(), [IMMUTABLE], CHILD;

    // Who may do what.
    requirepass: Vec<u8> = Vec::new(); "requirepass", Secret, [SENSITIVE, VOLATILE], Now;
    aclfile: String = String::new(); "aclfile", text_or_empty(), [IMMUTABLE], Now;
    acl_pubsub_default: AclPubsubDefault = AclPubsubDefault::ResetChannels; "acl-pubsub-default", choice(), [], Now;
    acllog_max_len: u64 = 128; "acllog-max-len", integer(0, LONG), [], Now;
    enable_protected_configs: ProtectedAction = ProtectedAction::No; "enable-protected-configs", choice(), [IMMUTABLE], Now;
    enable_debug_command: ProtectedAction = ProtectedAction::No; "enable-debug-command", choice(), [IMMUTABLE], Now;
    enable_module_command: ProtectedAction = ProtectedAction::No; "enable-module-command", choice(), [IMMUTABLE], Never("modules cannot be loaded");
    sanitize_dump_payload: SanitizeDumpPayload = SanitizeDumpPayload::No; "sanitize-dump-payload", choice(), [DEBUG], Never("everything read is checked in full");

    // Memory.
    /// Bytes; 0 is no limit.
    maxmemory: MemoryLimit = MemoryLimit::default(); "maxmemory", MemoryLimitKind, [], Now;
    maxmemory_policy: MaxmemoryPolicy = MaxmemoryPolicy::NoEviction; "maxmemory-policy", choice(), [], Now;
    maxmemory_samples: u32 = 5; "maxmemory-samples", integer(1, INT), [], Now;
    maxmemory_eviction_tenacity: u32 = 10; "maxmemory-eviction-tenacity", integer(0, 100), [], Now;
    lfu_log_factor: u32 = 10; "lfu-log-factor", integer(0, INT), [], Now;
    /// Minutes.
    lfu_decay_time: u32 = 1; "lfu-decay-time", integer(0, INT), [], Now;
    /// 1 to 10.
    active_expire_effort: u32 = 1; "active-expire-effort", integer(1, 10), [], Never("the time for expired keys follows from their number");
    lazyfree_lazy_eviction: bool = false; "lazyfree-lazy-eviction", YesNo, [DEBUG], Now;
    lazyfree_lazy_expire: bool = false; "lazyfree-lazy-expire", YesNo, [DEBUG], Now;
    lazyfree_lazy_server_del: bool = false; "lazyfree-lazy-server-del", YesNo, [DEBUG], Now;
    lazyfree_lazy_user_del: bool = false; "lazyfree-lazy-user-del", YesNo, [DEBUG], Now;
    lazyfree_lazy_user_flush: bool = false; "lazyfree-lazy-user-flush", YesNo, [DEBUG], Now;
    activerehashing: bool = true; "activerehashing", YesNo, [], Never("each slot has a small table of its own");
    jemalloc_bg_thread: bool = true; "jemalloc-bg-thread", YesNo, [], Never("the allocator is not jemalloc");
    activedefrag: bool = true; "activedefrag", YesNo, [DEBUG], Now;
    active_defrag_ignore_bytes: u64 = 4 << 20; "active-defrag-ignore-bytes", memory(1, LONG), [], Now;
    active_defrag_threshold_lower: u32 = 10; "active-defrag-threshold-lower", integer(0, 1000), [], Now;
    active_defrag_threshold_upper: u32 = 30; "active-defrag-threshold-upper", integer(0, 1000), [], Now;
    active_defrag_cycle_min: u32 = 1; "active-defrag-cycle-min", integer(1, 99), [], Now;
    active_defrag_cycle_max: u32 = 25; "active-defrag-cycle-max", integer(1, 99), [], Now;
    active_defrag_max_scan_fields: u64 = 1000; "active-defrag-max-scan-fields", integer(1, LONG), [], Never("every collection is defragmented in slices");
    active_defrag_cycle_us: u32 = 500; "active-defrag-cycle-us", integer(0, 100_000), [], Now;
    /// Of Valkey 8.1: a primary neither removes expired keys nor evicts, while a tool copies another server into it.
    import_mode: bool = false; "import-mode", YesNo, [], Now;
    hash_seed: String = String::new(); "hash-seed", text_or_unset(), [IMMUTABLE, SENSITIVE], Refused(NO_HASH_SEED);

    // Encodings of values.
    /// Entries of a node, or from -1 to -5 its size: 4, 8, 16, 32, 64 kb.
    list_max_listpack_size: i32 = -2; "list-max-listpack-size" | "list-max-ziplist-size", integer(i32::MIN as i128, INT), [], Now;
    list_compress_depth: u32 = 0; "list-compress-depth", integer(0, INT), [DEBUG], Now;
    hash_max_listpack_entries: u64 = 512; "hash-max-listpack-entries" | "hash-max-ziplist-entries", integer(0, LONG), [], Now;
    hash_max_listpack_value: u64 = 64; "hash-max-listpack-value" | "hash-max-ziplist-value", memory(0, LONG), [], Now;
    set_max_intset_entries: u64 = 512; "set-max-intset-entries", integer(0, LONG), [], Now;
    set_max_listpack_entries: u64 = 128; "set-max-listpack-entries", integer(0, LONG), [], Now;
    set_max_listpack_value: u64 = 64; "set-max-listpack-value", integer(0, LONG), [], Now;
    zset_max_listpack_entries: u64 = 128; "zset-max-listpack-entries" | "zset-max-ziplist-entries", integer(0, LONG), [], Now;
    zset_max_listpack_value: u64 = 64; "zset-max-listpack-value" | "zset-max-ziplist-value", memory(0, LONG), [], Now;
    hll_sparse_max_bytes: u64 = 3000; "hll-sparse-max-bytes", memory(0, LONG), [], Now;
    stream_node_max_bytes: u64 = 4096; "stream-node-max-bytes", memory(0, LONG), [], Now;
    stream_idmp_duration: u64 = 100; "stream-idmp-duration", integer(1, 86_400), [], Now;
    stream_idmp_maxsize: u64 = 100; "stream-idmp-maxsize", integer(1, 10_000), [], Now;
    stream_node_max_entries: u64 = 100; "stream-node-max-entries", integer(0, LONG), [], Now;
    ts_chunk_size_bytes: u32 = 4096; "ts-chunk-size-bytes", ChunkSize, [], Now;
    ts_compaction_policy: CompactionPolicy = CompactionPolicy::default(); "ts-compaction-policy", CompactionRules, [], Now;
    ts_duplicate_policy: DuplicatePolicy = DuplicatePolicy::Block; "ts-duplicate-policy", choice(), [], Now;
    ts_encoding: SeriesEncoding = SeriesEncoding::Compressed; "ts-encoding", choice(), [], Now;
    ts_ignore_max_time_diff: i64 = 0; "ts-ignore-max-time-diff", integer(0, LONG), [], Now;
    ts_ignore_max_val_diff: f64 = 0.0; "ts-ignore-max-val-diff", Distance, [], Now;
    ts_num_threads: u32 = 3; "ts-num-threads", integer(1, 16), [], SERIES_THREADS;
    ts_retention_policy: i64 = 0; "ts-retention-policy", integer(0, LONG), [], Now;
    search_default_dialect: u32 = 1; "search-default-dialect", integer(1, 4), [], Now;
    search_timeout: u64 = 60_000; "search-timeout", integer(0, LONG), [], Now;
    bf_error_rate: f64 = 0.01; "bf-error-rate", Fraction, [], Now;
    bf_initial_size: u64 = 100; "bf-initial-size", integer(1, 1 << 30), [], Now;
    bf_expansion_factor: u32 = 2; "bf-expansion-factor", integer(0, 32768), [], Now;
    cf_bucket_size: u8 = 2; "cf-bucket-size", integer(1, 255), [], Now;
    cf_initial_size: u64 = 1024; "cf-initial-size", integer(1, 1 << 30), [], Now;
    cf_max_iterations: u16 = 20; "cf-max-iterations", integer(1, 65535), [], Now;
    cf_expansion_factor: u16 = 1; "cf-expansion-factor", integer(0, 32768), [], Now;
    cf_max_expansions: u32 = 32; "cf-max-expansions", integer(1, 65536), [], Now;
    hash_min_template_entries: u64 = 0; "hash-min-template-entries", integer(0, LONG), [], TEMPLATES;
    hash_max_template_entries: u64 = 0; "hash-max-template-entries", integer(0, LONG), [], TEMPLATES;
    hash_rdb_load_min_template_entries: u64 = 0; "hash-rdb-load-min-template-entries", integer(0, LONG), [], TEMPLATES;
    hash_rdb_load_max_template_entries: u64 = 0; "hash-rdb-load-max-template-entries", integer(0, LONG), [], TEMPLATES;
    hash_rdb_load_template_disassembly_threshold: u64 = 0; "hash-rdb-load-template-disassembly-threshold", integer(0, LONG), [], TEMPLATES;
    bitmap_default_roaring: bool = false; "bitmap-default-roaring", YesNo, [], Never("a bitmap is always a string");
    stream_stats: bool = false; "stream-stats", YesNo, [], Never("INFO has no statistics of streams");
    json_auto_create_deep_paths: bool = false; "json-auto-create-deep-paths", YesNo, [], Refused("JSON.SET creates no missing parents");
    forkless_infrastructure_enabled: bool = false; "forkless-infrastructure-enabled", YesNo, [], FORKLESS;
    bgsave_default_method: SaveMethod = SaveMethod::Fork; "bgsave-default-method", choice(), [], FORKLESS;
    cluster_bus_port_protected_mode: bool = false; "cluster-bus-port-protected-mode", YesNo, [], Now;
    array_slice_size: u32 = 4096; "array-slice-size", integer(256, 65536), [], ARRAYS;
    array_sparse_kmax: u32 = 10; "array-sparse-kmax", integer(0, 256), [], ARRAYS;
    array_sparse_kmin: u32 = 5; "array-sparse-kmin", integer(0, 256), [], ARRAYS;
    vset_force_single_threaded_execution: bool = false; "vset-force-single-threaded-execution", YesNo, [], VECTOR_THREADS;

    // What is measured and told.
    /// Microseconds; 0 logs everything, -1 nothing.
    slowlog_log_slower_than: i64 = 10000; "slowlog-log-slower-than" | "commandlog-execution-slower-than", integer(-1, LONG), [], Now;
    slowlog_max_len: u64 = 128; "slowlog-max-len" | "commandlog-slow-execution-max-len", integer(0, LONG), [], Now;
    slowlog_entry_max_argc: u32 = 32; "slowlog-entry-max-argc", integer(2, INT), [], Now;
    slowlog_entry_max_string_len: u64 = 128; "slowlog-entry-max-string-len", integer(1, LONG), [], Now;
    /// Bytes; -1 logs nothing.
    commandlog_request_larger_than: i64 = 1 << 20; "commandlog-request-larger-than", integer(-1, LONG), [], Now;
    commandlog_large_request_max_len: u64 = 128; "commandlog-large-request-max-len", integer(0, LONG), [], Now;
    /// Bytes; -1 logs nothing.
    commandlog_reply_larger_than: i64 = 1 << 20; "commandlog-reply-larger-than", integer(-1, LONG), [], Now;
    commandlog_large_reply_max_len: u64 = 128; "commandlog-large-reply-max-len", integer(0, LONG), [], Now;
    key_memory_histograms: bool = false; "key-memory-histograms", YesNo, [], Never("INFO has no histograms of key sizes");
    cluster_compatibility_sample_ratio: u32 = 0; "cluster-compatibility-sample-ratio", integer(0, 100), [], Never("commands are not checked for whether a cluster would accept them");
    /// Milliseconds.
    latency_monitor_threshold: u64 = 0; "latency-monitor-threshold", integer(0, LONG), [], Now;
    latency_tracking: bool = true; "latency-tracking", YesNo, [], Now;
    latency_tracking_info_percentiles: Vec<f64> = vec![50.0, 99.0, 99.9]; "latency-tracking-info-percentiles", PercentilesKind, [MULTI], Now;
    notify_keyspace_events: NotifyFlags = NotifyFlags(0); "notify-keyspace-events", NotifyKind, [], Now;
    /// Milliseconds.
    busy_reply_threshold: u64 = 5000; "busy-reply-threshold" | "lua-time-limit", integer(0, LONG), [], Now;

    // Snapshots and the AOF.
    /// Absolute; the runtime enters it.
    dir: String = working_directory(); "dir", DirKind, [PROTECTED, DENY_LOADING], Now;
    save: Vec<SavePoint> = vec![
        SavePoint { seconds: 3600, changes: 1 },
        SavePoint { seconds: 300, changes: 100 },
        SavePoint { seconds: 60, changes: 10000 },
    ]; "save", SaveKind, [MULTI], Now;
    dbfilename: String = "dump.rdb".to_owned(); "dbfilename", text_or_empty().checked(rdb_file_name), [PROTECTED], Now;
    rdb_dialect: RdbDialect = RdbDialect::Auto; "rdb-dialect", choice(), [], Now;
    rdbcompression: bool = true; "rdbcompression", Compressed, [], Now;
    rdbchecksum: bool = true; "rdbchecksum", YesNo, [IMMUTABLE], Now;
    rdb_version_check: RdbVersionCheck = RdbVersionCheck::Strict; "rdb-version-check", choice(), [], Now;
    rdb_del_sync_files: bool = false; "rdb-del-sync-files", YesNo, [], Now;
    set_aside_data: bool = true; "set-aside-data", YesNo, [], Now;
    rdb_save_incremental_fsync: bool = true; "rdb-save-incremental-fsync", YesNo, [], Now;
    /// Microseconds for each key, for tests.
    rdb_key_save_delay: i32 = 0; "rdb-key-save-delay", integer(i32::MIN as i128, INT), [HIDDEN], Now;
    /// Microseconds for each key, for tests.
    key_load_delay: i32 = 0; "key-load-delay", integer(i32::MIN as i128, INT), [HIDDEN], Now;
    loading_process_events_interval_bytes: u32 = 2 << 20; "loading-process-events-interval-bytes", integer(1024, INT), [HIDDEN], Now;
    stop_writes_on_bgsave_error: bool = true; "stop-writes-on-bgsave-error", YesNo, [], Now;
    appendonly: bool = false; "appendonly", YesNo, [], Now;
    appendfilename: String = "appendonly.aof".to_owned(); "appendfilename", text_or_empty().checked(aof_file_name), [IMMUTABLE], Now;
    appenddirname: String = "appendonlydir".to_owned(); "appenddirname", text_or_empty().checked(aof_dir_name), [IMMUTABLE], Now;
    appendfsync: AppendFsync = AppendFsync::EverySecond; "appendfsync", choice(), [], Now;
    no_appendfsync_on_rewrite: bool = false; "no-appendfsync-on-rewrite", YesNo, [], Now;
    auto_aof_rewrite_percentage: u32 = 100; "auto-aof-rewrite-percentage", integer(0, INT), [], Now;
    auto_aof_rewrite_min_size: u64 = 64 << 20; "auto-aof-rewrite-min-size", memory(0, LONG), [], Now;
    aof_load_truncated: bool = true; "aof-load-truncated", YesNo, [], Now;
    aof_load_corrupt_tail_max_size: u64 = 0; "aof-load-corrupt-tail-max-size", integer(0, LONG), [], Now;
    aof_use_rdb_preamble: bool = true; "aof-use-rdb-preamble", YesNo, [], Never("the base that a rewrite makes is always an RDB file");
    aof_timestamp_enabled: bool = false; "aof-timestamp-enabled", YesNo, [], Now;
    aof_tail: bool = true; "aof-tail", YesNo, [], Now;
    aof_max_unsynced_ms: u64 = 0; "aof-max-unsynced-ms", integer(0, LONG), [], Now;
    aof_rewrite_incremental_fsync: bool = true; "aof-rewrite-incremental-fsync", YesNo, [], Now;
    aof_disable_auto_gc: bool = false; "aof-disable-auto-gc", YesNo, [HIDDEN], Now;

    // Replication.
    replicaof: Option<Primary> = None; "replicaof" | "slaveof", ReplicaOfKind, [IMMUTABLE, MULTI], Now;
    masteruser: Vec<u8> = Vec::new(); "masteruser" | "primaryuser", Secret, [SENSITIVE], Now;
    masterauth: Vec<u8> = Vec::new(); "masterauth" | "primaryauth", Secret, [SENSITIVE], Now;
    replica_serve_stale_data: bool = true; "replica-serve-stale-data" | "slave-serve-stale-data", YesNo, [], Now;
    replica_read_only: bool = true; "replica-read-only" | "slave-read-only", YesNo, [DEBUG], Now;
    replica_lazy_flush: bool = false; "replica-lazy-flush" | "slave-lazy-flush", YesNo, [], Now;
    replica_ignore_maxmemory: bool = true; "replica-ignore-maxmemory" | "slave-ignore-maxmemory", YesNo, [], Now;
    replica_ignore_disk_write_errors: bool = false; "replica-ignore-disk-write-errors", YesNo, [], Now;
    replica_priority: u32 = 100; "replica-priority" | "slave-priority", integer(0, INT), [], Now;
    replica_announced: bool = true; "replica-announced", YesNo, [], Now;
    replica_announce_ip: String = String::new(); "replica-announce-ip" | "slave-announce-ip", text_or_unset(), [], Now;
    replica_announce_port: u16 = 0; "replica-announce-port" | "slave-announce-port", integer(0, 65535), [], Now;
    min_replicas_to_write: u32 = 0; "min-replicas-to-write" | "min-slaves-to-write", integer(0, INT), [], Now;
    /// Seconds.
    min_replicas_max_lag: u32 = 10; "min-replicas-max-lag" | "min-slaves-max-lag", integer(0, INT), [], Now;
    /// Seconds.
    repl_timeout: u32 = 60; "repl-timeout", integer(1, INT), [], Now;
    /// Seconds.
    repl_ping_replica_period: u32 = 10; "repl-ping-replica-period" | "repl-ping-slave-period", integer(1, INT), [], Now;
    repl_backlog_size: u64 = 1 << 20; "repl-backlog-size", memory(1, LONG), [], Now;
    /// Seconds.
    repl_backlog_ttl: u64 = 3600; "repl-backlog-ttl", integer(0, LONG), [], Now;
    repl_disable_tcp_nodelay: bool = false; "repl-disable-tcp-nodelay", YesNo, [], Now;
    replication_mode: ReplicationMode = ReplicationMode::Async; "replication-mode", choice(), [], Now;
    replica_modules: ReplicaModules = ReplicaModules::Auto; "replica-modules", choice(), [], Now;
    repl_throttle_writes: bool = true; "repl-throttle-writes", YesNo, [], Now;
    repl_compression: bool = false; "repl-compression", Compressed, [], Now;
    repl_diskless_sync: bool = true; "repl-diskless-sync", YesNo, [DEBUG], Now;
    /// Seconds.
    repl_diskless_sync_delay: u32 = 5; "repl-diskless-sync-delay", integer(0, INT), [], Now;
    repl_diskless_sync_max_replicas: u32 = 0; "repl-diskless-sync-max-replicas", integer(0, INT), [], Now;
    repl_diskless_load: DisklessLoad = DisklessLoad::Disabled; "repl-diskless-load", choice(), [DEBUG, DENY_LOADING], Now;
    dual_channel_replication_enabled: bool = true; "dual-channel-replication-enabled", YesNo, [], Now;
    repl_rdb_channel: bool = true; "repl-rdb-channel", YesNo, [], Now;
    replica_full_sync_buffer_limit: u64 = 0; "replica-full-sync-buffer-limit", memory(0, LONG), [], Now;
    propagation_error_behavior: PropagationErrorBehavior = PropagationErrorBehavior::Ignore; "propagation-error-behavior", choice(), [], Now;

    // Cluster.
    cluster_enabled: bool = false; "cluster-enabled", YesNo, [IMMUTABLE], Now;
    cluster_config_file: String = "nodes.conf".to_owned(); "cluster-config-file", text_or_empty(), [IMMUTABLE], Now;
    cluster_config_save_behavior: ConfigSaveBehavior = ConfigSaveBehavior::Sync; "cluster-config-save-behavior", choice(), [], Never("a node that cannot write nodes.conf goes on, but does not vote or take slots");
    cluster_databases: u32 = 1; "cluster-databases", integer(1, INT), [IMMUTABLE], Now;
    /// 0 is `port` + 10000.
    cluster_port: u16 = 0; "cluster-port", integer(0, 65535), [IMMUTABLE], Now;
    /// Milliseconds.
    cluster_node_timeout: u64 = 15000; "cluster-node-timeout", integer(0, LONG), [], Now;
    /// Milliseconds.
    cluster_ping_interval: u64 = 0; "cluster-ping-interval", integer(0, LONG), [HIDDEN], Now;
    /// The share of the known nodes that a ping names, in percent.
    cluster_message_gossip_perc: u32 = 10; "cluster-message-gossip-perc", integer(1, 100), [HIDDEN], Now;
    cluster_migration_barrier: u32 = 1; "cluster-migration-barrier", integer(0, INT), [], Now;
    cluster_allow_replica_migration: bool = true; "cluster-allow-replica-migration", YesNo, [], Now;
    cluster_replica_validity_factor: u32 = 10; "cluster-replica-validity-factor" | "cluster-slave-validity-factor", integer(0, INT), [], Now;
    cluster_replica_no_failover: bool = false; "cluster-replica-no-failover" | "cluster-slave-no-failover", YesNo, [], Now;
    cluster_require_full_coverage: bool = true; "cluster-require-full-coverage", YesNo, [], Now;
    cluster_allow_reads_when_down: bool = false; "cluster-allow-reads-when-down", YesNo, [], Now;
    /// Ours: whether a primary holds writes while it hears neither from a replica nor from a majority.
    cluster_hold_writes_when_cut_off: bool = true; "cluster-hold-writes-when-cut-off", YesNo, [], Now;
    cluster_allow_pubsubshard_when_down: bool = true; "cluster-allow-pubsubshard-when-down", YesNo, [], Now;
    /// Of Valkey 9: bytes that may wait for the target when writes are held; -1 for any number.
    slot_migration_max_failover_repl_bytes: i64 = 0; "slot-migration-max-failover-repl-bytes", integer(-1, LONG), [], Now;
    /// Of Valkey 9: jobs that CLUSTER GETSLOTMIGRATIONS shows, those that are not over apart.
    cluster_slot_migration_log_max_len: u64 = 1000; "cluster-slot-migration-log-max-len", integer(0, LONG), [], Now;
    /// Of Redis 8.4: milliseconds for which a source holds writes at most, before the target has asked for the slots.
    cluster_slot_migration_write_pause_timeout: u64 = 10_000; "cluster-slot-migration-write-pause-timeout", integer(0, LONG), [], Now;
    cluster_slot_migration_handoff_max_lag_bytes: u64 = 1 << 20; "cluster-slot-migration-handoff-max-lag-bytes", memory(0, LONG), [], Never("slot-migration-max-failover-repl-bytes sets this limit");
    /// Ours: whether slots change their core by themselves, so that all cores are busy alike.
    slots_rebalance: bool = false; "slots-rebalance", YesNo, [], Now;
    /// Of Valkey 8: CLUSTER SLOT-STATS tells more than the number of keys.
    cluster_slot_stats_enabled: bool = false; "cluster-slot-stats-enabled", SlotStatsKind, [MULTI], Now;
    cluster_link_sendbuf_limit: u64 = 0; "cluster-link-sendbuf-limit", memory(0, u64::MAX as i128), [], Now;
    cluster_announce_ip: String = String::new(); "cluster-announce-ip", AnnouncedIp, [], Now;
    cluster_announce_port: u16 = 0; "cluster-announce-port", integer(0, 65535), [], Now;
    cluster_announce_tls_port: u16 = 0; "cluster-announce-tls-port", integer(0, 65535), [], Now;
    cluster_announce_bus_port: u16 = 0; "cluster-announce-bus-port", integer(0, 65535), [], Now;
    cluster_announce_hostname: String = String::new(); "cluster-announce-hostname", text_or_unset().checked(host_name), [], Now;
    cluster_announce_human_nodename: String = String::new(); "cluster-announce-human-nodename", text_or_unset().checked(node_name), [], Now;
    /// Of Valkey 8: the address that clients over IPv4 are given in place of the node's own.
    cluster_announce_client_ipv4: String = String::new(); "cluster-announce-client-ipv4", text_or_unset().checked(ipv4), [], Now;
    /// Of Valkey 8: the same for clients over IPv6.
    cluster_announce_client_ipv6: String = String::new(); "cluster-announce-client-ipv6", text_or_unset().checked(ipv6), [], Now;
    /// Of Valkey 9: the port that clients without TLS are given in place of the node's own.
    cluster_announce_client_port: u16 = 0; "cluster-announce-client-port", integer(0, 65535), [], Now;
    /// Of Valkey 9: the same for clients with TLS.
    cluster_announce_client_tls_port: u16 = 0; "cluster-announce-client-tls-port", integer(0, 65535), [], Now;
    /// Of Valkey 8.1: the zone that the node runs in.
    availability_zone: String = String::new(); "availability-zone", text_or_empty().checked(zone_name), [], Now;
    /// Of Valkey 8.1: milliseconds after which CLUSTER FAILOVER gives up.
    cluster_manual_failover_timeout: u32 = 5000; "cluster-manual-failover-timeout", integer(1, INT), [], Now;
    /// Of Valkey 8: seconds for which gossip does not bring back a node after CLUSTER FORGET.
    cluster_blacklist_ttl: u64 = 60; "cluster-blacklist-ttl", integer(0, LONG), [], Now;
    cluster_preferred_endpoint_type: EndpointType = EndpointType::Ip; "cluster-preferred-endpoint-type", choice(), [], Now;

    // TLS.
    tls_port: u16 = 0; "tls-port", integer(0, 65535), [], Now;
    tls_cluster: bool = false; "tls-cluster", YesNo, [], Now;
    tls_replication: bool = false; "tls-replication", YesNo, [], Now;
    tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes; "tls-auth-clients", choice(), [], Now;
    tls_auth_clients_user: TlsClientUser = TlsClientUser::Off; "tls-auth-clients-user", choice(), [], Now;
    /// Seconds between two looks at the files of certificates and keys; 0 is never.
    tls_auto_reload_interval: u32 = 0; "tls-auto-reload-interval", integer(0, INT), [], Now;
    /// Handshakes that a core begins in one turn.
    max_new_tls_connections_per_cycle: u32 = 1; "max-new-tls-connections-per-cycle", integer(1, 1000), [], Now;
    tls_cert_file: String = String::new(); "tls-cert-file", text_or_unset(), [VOLATILE], Now;
    tls_key_file: String = String::new(); "tls-key-file", text_or_unset(), [VOLATILE], Now;
    tls_key_file_pass: String = String::new(); "tls-key-file-pass", text_or_unset(), [SENSITIVE], Now;
    tls_client_cert_file: String = String::new(); "tls-client-cert-file", text_or_unset(), [VOLATILE], Now;
    tls_client_key_file: String = String::new(); "tls-client-key-file", text_or_unset(), [VOLATILE], Now;
    tls_client_key_file_pass: String = String::new(); "tls-client-key-file-pass", text_or_unset(), [SENSITIVE], Now;
    tls_dh_params_file: String = String::new(); "tls-dh-params-file", text_or_unset(), [VOLATILE], Now;
    tls_ca_cert_file: String = String::new(); "tls-ca-cert-file", text_or_unset(), [VOLATILE], Now;
    tls_ca_cert_dir: String = String::new(); "tls-ca-cert-dir", text_or_unset(), [VOLATILE], Now;
    tls_protocols: String = String::new(); "tls-protocols", text_or_unset(), [], Now;
    tls_ciphers: String = String::new(); "tls-ciphers", text_or_unset(), [], Now;
    tls_ciphersuites: String = String::new(); "tls-ciphersuites", text_or_unset(), [], Now;
    tls_prefer_server_ciphers: bool = false; "tls-prefer-server-ciphers", YesNo, [], Now;
    tls_session_caching: bool = true; "tls-session-caching", YesNo, [], Now;
    tls_session_cache_size: u32 = 20 << 10; "tls-session-cache-size", integer(0, INT), [], Now;
    /// Seconds.
    tls_session_cache_timeout: u32 = 300; "tls-session-cache-timeout", integer(0, INT), [], Now;

    // Ours.
    cores: Cores = Cores::Auto; "cores", CoresKind, [IMMUTABLE], Now;
    active_cores: ActiveCores = ActiveCores::Auto; "active-cores", ActiveCoresKind, [], Now;
    io_backend: IoBackend = IoBackend::Auto; "io-backend", choice(), [IMMUTABLE], Now;
    /// How long a busy core may poll for the next request. 0 is never, and `None` is `auto`.
    busy_poll_us: Option<u32> = None; "busy-poll-us", OrAuto(integer(0, 10_000)), [], Now;
    value_compression: ValueCompression = ValueCompression::Auto; "value-compression", choice(), [], Now;
    /// For tests: each value is compressed right after its change, even if it grows.
    debug_compress_all: bool = false; "debug-compress-all", YesNo, [HIDDEN], Now;
    core_ports: bool = false; "core-ports", YesNo, [IMMUTABLE], Now;
    /// The first core's port; 0 is `port` + 100.
    core_port_base: u16 = 0; "core-port-base", integer(0, 65535), [IMMUTABLE], Now;
    /// `dns:NAME[:PORT]` or `hosts:HOST:PORT,...`; read by [`super::Discovery::parse`].
    cluster_discovery: String = String::new(); "cluster-discovery", text_or_empty().checked(discovery::check), [IMMUTABLE], Now;
    cluster_discovery_replicas: u32 = 1; "cluster-discovery-replicas", integer(0, 100), [IMMUTABLE], Now;
    /// Added nodes become new shards and get slots, and leaving nodes give theirs away.
    cluster_discovery_resize: bool = false; "cluster-discovery-resize", YesNo, [], Now;
    /// The machine that the node runs on; empty for its IP address.
    cluster_discovery_host: String = String::new(); "cluster-discovery-host", text_or_unset(), [], Now;
    /// The node is about to leave for good.
    cluster_discovery_leaving: bool = false; "cluster-discovery-leaving", YesNo, [], Now;
    /// What nodes must prove on the bus: none, one, or two values.
    cluster_secret: Vec<Vec<u8>> = Vec::new(); "cluster-secret", SecretsKind, [MULTI, SENSITIVE], Now;
    /// The name of the node's failover group; empty for none.
    group_name: String = String::new(); "group-name", text_or_empty().checked(group_name), [IMMUTABLE], Now;
    /// As `cluster-discovery`.
    group_members: String = String::new(); "group-members", text_or_empty().checked(discovery::check), [], Now;
    /// How many members the group is meant to have, unless `group-members` lists more hosts.
    group_size: u32 = 3; "group-size", integer(3, 9), [], Now;
    /// The node votes, and has no data.
    group_witness: bool = false; "group-witness", YesNo, [IMMUTABLE], Now;
    /// The port that leads to the primary; 0 is none.
    group_port: u16 = 0; "group-port", integer(0, 65535), [IMMUTABLE], Now;
    /// The port for Sentinel's protocol; 0 is none.
    group_sentinel_port: u16 = 0; "group-sentinel-port", integer(0, 65535), [IMMUTABLE], Now;
    group_sentinel_password: Vec<u8> = Vec::new(); "group-sentinel-password", Secret, [SENSITIVE], Now;
    /// 0 is none.
    metrics_port: u16 = 0; "metrics-port", integer(0, 65535), [IMMUTABLE], Now;
    /// Loopback by default, because the port has no login.
    metrics_bind: Vec<String> = vec!["127.0.0.1".to_owned(), "-::1".to_owned()]; "metrics-bind", BindKind, [MULTI, IMMUTABLE], Now;
}

const NO_HASH_SEED: &str = "Each node chooses a random seed, so a cursor of SCAN is valid on one node only";

fn is_path(name: &str) -> bool {
    name.contains(['/', '\\'])
}

fn rdb_file_name(name: &str) -> Result<(), &'static str> {
    if is_path(name) { Err("dbfilename can't be a path, just a filename") } else { Ok(()) }
}

fn aof_file_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("appendfilename can't be empty"),
        name if is_path(name) => Err("appendfilename can't be a path, just a filename"),
        _ => Ok(()),
    }
}

fn aof_dir_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("appenddirname can't be empty"),
        name if is_path(name) => Err("appenddirname can't be a path, just a dirname"),
        _ => Ok(()),
    }
}

fn host_name(name: &str) -> Result<(), &'static str> {
    if name.len() >= 256 {
        return Err("Hostnames must be less than 256 characters");
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.')) {
        return Err("Hostnames may only contain alphanumeric characters, hyphens or dots");
    }
    Ok(())
}

/// The name stands in pings, in INFO and in Sentinel's events, between blanks and commas.
fn group_name(name: &str) -> Result<(), &'static str> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b':' | b'/');
    if name.len() > 128 || !name.bytes().all(fits) {
        return Err("A group's name has at most 128 letters, digits, hyphens, dots, underscores, colons or slashes");
    }
    Ok(())
}

/// These characters have a meaning in nodes.conf or are kept for one.
fn node_name(name: &str) -> Result<(), &'static str> {
    // Redis lets blanks, quotes and commas pass as well, and cannot read the nodes.conf that it then writes.
    let is_written_bare = name.is_empty() || is_bare(name.as_bytes()) && !name.contains(',');
    if !is_written_bare || name.contains(|c| "!#$%&()*+:;<>?@[]^{|}~".contains(c)) {
        return Err("Announced human node name contained invalid character");
    }
    Ok(())
}

/// A zone is written into the nodes.conf of every node. Valkey accepts any text, and then cannot read that file.
fn zone_name(name: &str) -> Result<(), &'static str> {
    if name.len() >= 256 {
        return Err("Availability zones must be less than 256 characters");
    }
    if name.contains('=') || node_name(name).is_err() {
        return Err("Availability zone contained invalid character");
    }
    Ok(())
}

fn ipv4(text: &str) -> Result<(), &'static str> {
    if text.is_empty() || text.parse::<Ipv4Addr>().is_ok() { Ok(()) } else { Err("Invalid IPv4 address") }
}

fn ipv6(text: &str) -> Result<(), &'static str> {
    if text.is_empty() || text.parse::<Ipv6Addr>().is_ok() { Ok(()) } else { Err("Invalid IPv6 address") }
}

/// A title must have only known variables, `{{` for a brace, and something to show besides `{title}`.
fn title_template(template: &str) -> Result<(), &'static str> {
    const WRONG: Result<(), &str> = Err("template format is invalid or contains unknown variables");
    let mut shows = false;
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{') {
        shows |= !before.trim_matches(' ').is_empty();
        if let Some(after) = after.strip_prefix('{') {
            shows = true;
            rest = after;
            continue;
        }
        let Some((variable, after)) = after.split_once('}') else {
            return WRONG;
        };
        match variable {
            "title" => {}
            "listen-addr" | "server-mode" | "config-file" | "port" | "tls-port" | "unixsocket" => shows = true,
            _ => return WRONG,
        }
        rest = after;
    }
    shows |= !rest.trim_matches(' ').is_empty();
    if shows { Ok(()) } else { WRONG }
}
