//! The families whose values are fields of INFO, and the fields that are not exported.

use super::{Family, Source, counter, field, gauge, is, microseconds, milliseconds};

const ACCESS_DENIED: Source = Source::InfoBy(
    "reason",
    &[
        ("auth", "acl_access_denied_auth"),
        ("command", "acl_access_denied_cmd"),
        ("key", "acl_access_denied_key"),
        ("channel", "acl_access_denied_channel"),
        ("certificate", "acl_access_denied_tls_cert"),
        ("database", "acl_access_denied_db"),
    ],
);
const MEMORY_PARTS: Source = Source::InfoBy(
    "part",
    &[
        ("clients", "mem_clients_normal"),
        ("replicas", "mem_clients_slaves"),
        ("replication_backlog", "mem_replication_backlog"),
        ("cluster_links", "mem_cluster_links"),
        ("aof_buffer", "mem_aof_buffer"),
        ("lua", "used_memory_vm_total"),
        ("scripts", "used_memory_scripts_eval"),
        ("functions", "used_memory_functions"),
    ],
);
const LIMITS: Source = Source::InfoBy(
    "buffer",
    &[("query", "client_query_buffer_limit_disconnections"), ("output", "client_output_buffer_limit_disconnections")],
);
const COMPRESSION_OPERATIONS: Source = Source::InfoBy(
    "operation",
    &[
        ("compress", "total_compressions"),
        ("decompress", "total_decompressions"),
        ("train", "total_dictionary_trainings"),
    ],
);
const CPU_MODES: Source = Source::InfoBy("mode", &[("user", "used_cpu_user"), ("system", "used_cpu_sys")]);
const SYNCS: Source = Source::InfoBy(
    "kind",
    &[("full", "sync_full"), ("partial", "sync_partial_ok"), ("partial_refused", "sync_partial_err")],
);

pub(super) const FAMILIES: &[Family] = &[
    // Clients.
    gauge("connected_clients", field("connected_clients"), "Connections of clients, without replicas."),
    gauge("max_clients", field("maxclients"), "The setting maxclients."),
    gauge("blocked_clients", field("blocked_clients"), "Clients that wait in a blocking command."),
    gauge(
        "blocked_clients_with_timeout",
        field("clients_in_timeout_table"),
        "Blocked clients whose wait has a timeout.",
    ),
    gauge("blocking_keys", field("total_blocking_keys"), "Keys that blocked clients wait for."),
    gauge("blocking_keys_on_removal", field("total_blocking_keys_on_nokey"), "Keys whose removal ends a wait."),
    gauge(
        "client_input_buffer_max_bytes",
        field("client_recent_max_input_buffer"),
        "The largest recent input buffer of a client.",
    ),
    gauge(
        "client_output_buffer_max_bytes",
        field("client_recent_max_output_buffer"),
        "The largest recent output buffer of a client.",
    ),
    counter("connections_received_total", field("total_connections_received"), "Accepted connections."),
    counter("connections_rejected_total", field("rejected_connections"), "Refused connections."),
    counter(
        "evicted_clients_total",
        field("evicted_clients"),
        "Clients closed because of maxmemory-clients or maxmemory-work.",
    ),
    counter("limit_disconnections_total", LIMITS, "Clients closed because a buffer has exceeded its limit."),
    gauge("pubsub_clients", field("pubsub_clients"), "Clients with subscriptions."),
    gauge("watching_clients", field("watching_clients"), "Clients that watch keys."),
    gauge("watched_keys", field("total_watched_keys"), "Keys that clients watch."),
    counter("slow_commands_total", field("slowlog_commands_count"), "Calls that went to the slow log."),
    counter("network_received_bytes_total", field("total_net_input_bytes"), "Bytes received, with replication."),
    counter("network_sent_bytes_total", field("total_net_output_bytes"), "Bytes sent, with replication."),
    counter("network_reads_total", field("total_reads_processed"), "Reads from connections."),
    counter("network_writes_total", field("total_writes_processed"), "Writes to connections."),
    counter("access_denied_total", ACCESS_DENIED, "Logins and requests that ACL has refused."),
    gauge("pubsub_channels", field("pubsub_channels"), "Channels with subscribers."),
    gauge("pubsub_patterns", field("pubsub_patterns"), "Patterns with subscribers."),
    gauge("pubsub_shard_channels", field("pubsubshard_channels"), "Shard channels with subscribers."),
    gauge("tracking_clients", field("tracking_clients"), "Clients with client-side caching."),
    gauge("tracking_keys", field("tracking_total_keys"), "Keys that clients cache."),
    gauge("tracking_items", field("tracking_total_items"), "Pairs of a cached key and a client."),
    gauge("tracking_prefixes", field("tracking_total_prefixes"), "Prefixes that clients track."),
    // Commands and keys.
    counter("commands_processed_total", field("total_commands_processed"), "Commands that have run."),
    counter("keyspace_hits_total", field("keyspace_hits"), "Reads that found their key."),
    counter("keyspace_misses_total", field("keyspace_misses"), "Reads that did not find their key."),
    counter("expired_keys_total", field("expired_keys"), "Keys removed because they had expired."),
    counter("expired_fields_total", field("expired_fields"), "Fields of hashes removed because they had expired."),
    counter(
        "expire_cycle_seconds_total",
        milliseconds("expire_cycle_cpu_milliseconds"),
        "Time spent on finding expired keys.",
    ),
    counter(
        "expire_cycle_interruptions_total",
        field("expired_time_cap_reached_count"),
        "Searches for expired keys that ran out of time.",
    ),
    counter("evicted_keys_total", field("evicted_keys"), "Keys evicted because of maxmemory."),
    counter("evicted_scripts_total", field("evicted_scripts"), "Scripts of EVAL that newer ones have displaced."),
    gauge("lazyfree_pending_objects", field("lazyfree_pending_objects"), "Values that wait to be freed."),
    counter("lazyfreed_objects_total", field("lazyfreed_objects"), "Values freed in the background."),
    gauge("cached_scripts", field("number_of_cached_scripts"), "Scripts in the cache."),
    gauge("functions", field("number_of_functions"), "Loaded functions."),
    gauge("function_libraries", field("number_of_libraries"), "Loaded libraries of functions."),
    gauge("migrate_sockets", field("migrate_cached_sockets"), "Connections that MIGRATE keeps open."),
    // Memory.
    gauge("memory_used_bytes", field("used_memory"), "Memory allocated for keys, clients and buffers."),
    gauge("memory_max_bytes", field("maxmemory"), "The setting maxmemory. 0 means no limit."),
    gauge(
        "memory_data_bytes",
        field("used_memory_data"),
        "Memory of keys, values and indexes. Only this leads to eviction.",
    ),
    gauge(
        "memory_work_bytes",
        field("used_memory_work"),
        "Memory of buffers, replies, queries and all else that is not data.",
    ),
    gauge("memory_work_max_bytes", field("maxmemory_work"), "What maxmemory-work allows now. 0 means no limit."),
    gauge("memory_available_bytes", field("available_memory"), "What the container or machine has room for."),
    gauge("memory_peak_bytes", field("used_memory_peak"), "The most memory that has been allocated."),
    gauge("memory_resident_bytes", field("used_memory_rss"), "Physical memory of the process."),
    gauge("memory_system_bytes", field("total_system_memory"), "Physical memory of the machine."),
    gauge("memory_container_bytes", field("container_memory_limit"), "The limit of the cgroup. 0 means none."),
    gauge("memory_fragmentation_ratio", field("mem_fragmentation_ratio"), "Resident memory divided by used memory."),
    gauge("memory_startup_bytes", field("used_memory_startup"), "Memory used before the first client came."),
    gauge("memory_overhead_bytes", field("used_memory_overhead"), "Used memory that holds no data."),
    gauge("memory_dataset_bytes", field("used_memory_dataset"), "Used memory that holds data."),
    gauge(
        "memory_not_counted_bytes",
        field("mem_not_counted_for_evict"),
        "Memory that does not count against maxmemory.",
    ),
    gauge("memory_part_bytes", MEMORY_PARTS, "Memory of clients, buffers and scripts."),
    counter(
        "memory_exceeded_seconds_total",
        milliseconds("total_eviction_exceeded_time"),
        "Time spent above maxmemory.",
    ),
    counter("defrag_moves_total", field("active_defrag_hits"), "Allocations that defragmentation has moved."),
    counter(
        "defrag_seconds_total",
        milliseconds("total_active_defrag_time"),
        "Time during which defragmentation was under way.",
    ),
    gauge("compressed_values", field("compressed_values"), "Values that are compressed."),
    gauge("compression_saved_bytes", field("compression_saved_bytes"), "Memory that the compression of values saves."),
    gauge("compression_dictionaries", field("compression_dictionaries"), "Dictionaries for the compression of values."),
    gauge(
        "compression_dictionaries_bytes",
        field("compression_dictionaries_bytes"),
        "Memory of the compression dictionaries.",
    ),
    counter(
        "compression_operations_total",
        COMPRESSION_OPERATIONS,
        "Compressions and decompressions of values, and trainings of dictionaries.",
    ),
    counter("compression_seconds_total", microseconds("total_compression_usec"), "Time spent compressing values."),
    counter(
        "decompression_seconds_total",
        microseconds("total_decompression_usec"),
        "Time spent decompressing values.",
    ),
    counter(
        "dictionary_training_seconds_total",
        microseconds("total_dictionary_training_usec"),
        "Time spent training compression dictionaries.",
    ),
    // CPU and cores.
    counter("cpu_seconds_total", CPU_MODES, "CPU time of all threads."),
    gauge("cores", field("cores"), "Threads that can serve clients."),
    gauge("active_cores", field("active_cores"), "Cores that get clients."),
    gauge("slot_cores", field("slot_cores"), "Cores that own slots."),
    counter(
        "split_requests_total",
        field("split_requests"),
        "Requests that were split among the owners of their keys.",
    ),
    counter("all_keys_requests_total", field("all_keys_requests"), "Requests that may need keys of several cores."),
    counter("all_keys_stops_total", field("all_keys_stops"), "How often all cores have lent their keys for a request."),
    counter("script_reruns_total", field("script_reruns"), "Scripts that were undone and run again with all keys."),
    counter("key_loans_total", field("key_loans"), "How often a core has borrowed the keys of others."),
    counter("active_cores_changes_total", field("active_cores_changes"), "Changes of the number of active cores."),
    counter("relocated_slots_total", field("slots_relocated"), "Slots that have moved to another core."),
    counter("relocated_clients_total", field("clients_relocated"), "Clients that have moved to another core."),
    counter("turns_total", field("eventloop_cycles"), "Passes of the cores' loops that had work."),
    counter("turn_seconds_total", microseconds("eventloop_duration_sum"), "Time of the passes that had work."),
    gauge("turn_max_seconds", microseconds("eventloop_duration_max"), "The longest pass of a core's loop."),
    gauge("turn_max_commands", field("eventloop_cmd_per_cycle_max"), "The most commands of one pass."),
    counter("tick_seconds_total", microseconds("eventloop_duration_cron_sum"), "Time of the periodic work."),
    // Persistence.
    gauge("loading", field("loading"), "Whether data are being loaded."),
    gauge("async_loading", field("async_loading"), "Whether a replica serves its old data while it loads new ones."),
    gauge("loading_size_bytes", field("loading_total_bytes"), "Size of the files that are being loaded."),
    gauge("loading_loaded_bytes", field("loading_loaded_bytes"), "Bytes that have been loaded so far."),
    gauge("last_load_keys", field("rdb_last_load_keys_loaded"), "Keys that the last load has added."),
    gauge(
        "last_load_expired_keys",
        field("rdb_last_load_keys_expired"),
        "Expired keys that the last load has skipped.",
    ),
    gauge("rdb_unsaved_changes", field("rdb_changes_since_last_save"), "Changes since the last snapshot."),
    gauge("rdb_save_in_progress", field("rdb_bgsave_in_progress"), "Whether a snapshot is being saved."),
    gauge("rdb_save_keys", field("current_save_keys_total"), "Keys of the snapshot under way."),
    gauge(
        "rdb_save_processed_keys",
        field("current_save_keys_processed"),
        "Keys that the snapshot has written so far.",
    ),
    gauge("rdb_save_elapsed_seconds", field("rdb_current_bgsave_time_sec"), "Age of the snapshot under way."),
    counter("rdb_saves_total", field("rdb_saves"), "Snapshots since the start."),
    gauge("rdb_last_save_ok", is("rdb_last_bgsave_status", "ok"), "Whether the last snapshot has succeeded."),
    gauge(
        "rdb_last_save_timestamp_seconds",
        field("rdb_last_save_time"),
        "Unix time of the last snapshot, or of the start.",
    ),
    gauge("rdb_last_save_duration_seconds", field("rdb_last_bgsave_time_sec"), "Duration of the last snapshot."),
    gauge("aof_enabled", field("aof_enabled"), "Whether append-only files are on."),
    gauge("aof_size_bytes", field("aof_current_size"), "Size of the append-only files."),
    gauge("aof_base_size_bytes", field("aof_base_size"), "Size of the files at the start or after the last rewrite."),
    gauge("aof_last_write_ok", is("aof_last_write_status", "ok"), "Whether the last writes and fsyncs have succeeded."),
    gauge("aof_pending_fsyncs", field("aof_pending_bio_fsync"), "The fsyncs under way."),
    counter(
        "aof_delayed_fsyncs_total",
        field("aof_delayed_fsync"),
        "Times that the fsyncs of everysec fell two seconds behind.",
    ),
    gauge(
        "aof_unsynced_age_seconds",
        milliseconds("aof_unsynced_age_ms"),
        "Age of the oldest write that waits for an fsync.",
    ),
    gauge("aof_tail_in_use", is("aof_tail", "in-use"), "Whether replies wait only for a copy in a mapped file."),
    gauge("aof_rewrite_in_progress", field("aof_rewrite_in_progress"), "Whether the files are being rewritten."),
    gauge("aof_rewrite_scheduled", field("aof_rewrite_scheduled"), "Whether a rewrite waits to begin."),
    gauge("aof_rewrite_elapsed_seconds", field("aof_current_rewrite_time_sec"), "Age of the rewrite under way."),
    counter("aof_rewrites_total", field("aof_rewrites"), "Rewrites since the start."),
    gauge("aof_last_rewrite_ok", is("aof_last_bgrewrite_status", "ok"), "Whether the last rewrite has succeeded."),
    gauge("aof_last_rewrite_duration_seconds", field("aof_last_rewrite_time_sec"), "Duration of the last rewrite."),
    gauge("aof_rewrite_consecutive_failures", field("aof_rewrites_consecutive_failures"), "Failed rewrites in a row."),
    // Replication.
    gauge("primary", is("role", "master"), "1 on a primary, 0 on a replica."),
    gauge("connected_replicas", field("connected_slaves"), "Replicas of this node."),
    gauge("good_replicas", field("min_slaves_good_slaves"), "Replicas that count for min-replicas-to-write."),
    gauge("replication_offset_bytes", field("master_repl_offset"), "The replication offset."),
    gauge("replication_backlog_bytes", field("repl_backlog_histlen"), "Bytes in the replication backlog."),
    gauge("replication_backlog_max_bytes", field("repl_backlog_size"), "The setting repl-backlog-size."),
    counter(
        "replication_received_bytes_total",
        field("total_net_repl_input_bytes"),
        "Bytes received from the primary.",
    ),
    counter("replication_sent_bytes_total", field("total_net_repl_output_bytes"), "Bytes sent to replicas."),
    counter(
        "replication_discarded_bytes_total",
        field("repl_discarded_write_bytes"),
        "Bytes of writes that this node took as a primary, and that its successor lacked.",
    ),
    counter(
        "replication_throttled_seconds_total",
        milliseconds("repl_writes_throttled_ms"),
        "Time in which a slow replica has limited writes.",
    ),
    gauge(
        "replication_write_limit_bytes",
        field("repl_write_limit_bytes_per_sec"),
        "Bytes a second that a slow replica lets this node write. 0 without a limit.",
    ),
    gauge(
        "replication_sync_buffer_bytes",
        field("replica_full_sync_buffer_size"),
        "The stream that this replica has received during a full synchronisation, and has not applied.",
    ),
    gauge("replication_sync_spill_bytes", field("replica_full_sync_spill_size"), "The part of that on its disk."),
    gauge("sync_wanted", is("replication_mode", "sync"), "1 with the setting replication-mode sync."),
    gauge("sync_on", is("sync_state", "on"), "Whether this node's shard loses no acknowledged write."),
    gauge("sync_since_timestamp_seconds", field("sync_since"), "Unix time from which on that holds. 0 before."),
    gauge("sync_set_version", field("sync_set_version"), "The version of the shard's in-sync set."),
    gauge("sync_set_size", field("sync_set_size"), "Members of the shard's in-sync set, with its primary."),
    gauge("sync_member", field("sync_member"), "Whether this node is in the in-sync set."),
    counter(
        "sync_closed_clients_total",
        field("sync_closed_clients"),
        "Clients closed because the outcome of their requests is unknown.",
    ),
    counter("replication_syncs_total", SYNCS, "Synchronisations that replicas have asked for."),
    counter(
        "replication_errors_total",
        field("unexpected_error_replies"),
        "Commands of the primary that have failed here.",
    ),
    gauge("primary_link_up", is("master_link_status", "up"), "Whether this replica receives its primary's stream."),
    gauge("primary_link_down_seconds", field("master_link_down_since_seconds"), "Time since the link was lost."),
    gauge(
        "primary_link_idle_seconds",
        field("master_last_io_seconds_ago"),
        "Time since the primary last sent anything.",
    ),
    gauge(
        "primary_received_offset_bytes",
        field("slave_read_repl_offset"),
        "The offset that this replica has received.",
    ),
    gauge("primary_applied_offset_bytes", field("slave_repl_offset"), "The offset that this replica has applied."),
    gauge("primary_sync_in_progress", field("master_sync_in_progress"), "Whether a full synchronisation is under way."),
    gauge("primary_sync_size_bytes", field("master_sync_total_bytes"), "Size of the primary's snapshot. 0 if unknown."),
    gauge("primary_sync_received_bytes", field("master_sync_read_bytes"), "Bytes of the snapshot received so far."),
    gauge("replica_expiring_keys", field("slave_expires_tracked_keys"), "Keys whose expiry was set on this replica."),
    // Cluster.
    gauge("cluster_enabled", field("cluster_enabled"), "Whether the node is in cluster mode."),
    gauge("cluster_links", field("cluster_connections"), "Connections of the cluster bus."),
    // Failover groups.
    gauge("group_ok", is("group_state", "ok"), "Whether the group has a primary that takes writes."),
    gauge("group_epoch", field("group_epoch"), "The epoch of the group's primary. It grows with each failover."),
    gauge("group_voters", field("group_voters"), "Members of the group that vote."),
    gauge("group_voters_up", field("group_voters_up"), "Voters that answer this node."),
    gauge("group_quorum", field("group_quorum"), "Votes that elect a primary."),
    gauge("group_candidates", field("group_candidates"), "Replicas of the group that could take over."),
    gauge(
        "group_forwarded_clients",
        field("group_forwarded_clients"),
        "Clients of group-port that go to another member.",
    ),
    gauge("group_waiting_clients", field("group_waiting_clients"), "Clients of group-port that go nowhere yet."),
    gauge("group_sentinel_clients", field("group_sentinel_clients"), "Clients of group-sentinel-port."),
    gauge("group_unproven_members", field("group_unproven_members"), "Members that are admitted without a proof."),
    gauge("group_differing_users", field("group_differing_users"), "Users that this member has unlike most members."),
    gauge(
        "group_refused_nodes",
        field("group_refused_nodes"),
        "Addresses with a refusal on the bus in the last minute.",
    ),
    // Search.
    gauge("search_indexes", field("search_number_of_indexes"), "Search indexes."),
    gauge("search_indexes_bytes", field("search_used_memory_indexes"), "Memory of the search indexes."),
    gauge(
        "search_vectors_bytes",
        field("search_used_memory_vector_index"),
        "The part of it that vectors and graphs take.",
    ),
    gauge("search_results_bytes", field("search_used_memory_results"), "Memory of cursors and of running queries."),
    gauge("search_indexing", field("search_indexing"), "1 while an index gets the keys that existed before it."),
    counter(
        "search_indexing_failures_total",
        field("search_errors_indexing_failures"),
        "Documents that an index could not take.",
    ),
    gauge(
        "search_vectors_awaiting_graph",
        field("search_vectors_awaiting_graph"),
        "Vectors that queries compare one by one.",
    ),
    gauge("search_queued_writes", field("search_queued_writes"), "Written keys that are not indexed yet."),
    gauge("search_open_cursors", field("search_open_cursors"), "Open cursors of FT.AGGREGATE."),
];

/// The fields of INFO that can change and have no metric: the reason, and their names.
#[cfg(test)]
pub(super) const NOT_EXPORTED: &[(&str, &str)] = &[
    (
        "Prometheus computes rates from the counters",
        "instantaneous_ops_per_sec instantaneous_input_kbps instantaneous_output_kbps instantaneous_input_repl_kbps \
         instantaneous_output_repl_kbps instantaneous_eventloop_cycles_per_sec instantaneous_eventloop_duration_usec",
    ),
    (
        "a metric in another form",
        "used_memory_human used_memory_rss_human used_memory_peak_human total_system_memory_human maxmemory_human \
         used_memory_lua_human used_memory_vm_total_human used_memory_scripts_human allocator_allocated \
         allocator_active allocator_resident allocator_frag_ratio used_memory_lua used_memory_vm_eval \
         mem_total_replication_buffers aof_buffer_length multiplexing_api expired_subkeys expired_subkeys_active \
         search_used_memory_indexes_human",
    ),
    ("it is text, for which the probe and the orchestrator have their own labels", "readiness availability_zone"),
    ("it is text, and the other metrics of the in-sync set have its figures", "sync_reason sync_set"),
    (
        "it is text, and the other metrics of the group have its figures",
        "group_name group_reason group_unproven_member member",
    ),
    ("it is text: the address and the cause of each refusal on the bus", "refused cluster_refused"),
    ("it is text, and sums up the metrics of the link, of loading and of a halt", "replica_condition"),
    (
        "it follows from other metrics",
        "used_memory_peak_perc used_memory_dataset_perc used_memory_scripts allocator_frag_bytes \
         mem_fragmentation_bytes current_fork_perc loading_start_time loading_loaded_perc loading_eta_seconds \
         current_eviction_exceeded_time master_sync_left_bytes master_sync_perc master_sync_last_io_seconds_ago \
         repl_backlog_active repl_backlog_first_byte_offset eventloop_duration_cmd_sum used_cpu_sys_main_thread \
         used_cpu_user_main_thread",
    ),
    (
        "a name, a setting or a clock, and no measurement",
        "os process_id process_supervised run_id tcp_port server_time_usec hz configured_hz lru_clock executable \
         config_file listener loading_rdb_used_mem slave_priority slave_read_only replica_announced master_replid \
         master_replid2 second_repl_offset active_cores_reason value_compression write_stalls",
    ),
    (
        "a detail or another name that Redis 8 or Valkey 9 has for what other metrics show",
        "server_mode clients_hz paused_reason paused_actions paused_timeout_milliseconds mem_cluster_slot_import \
         mem_cluster_slot_export mem_cluster_slot_migration_input_buffer mem_cluster_slot_migration_output_buffer \
         rdb_saves_consecutive_failures expired_keys_active slowlog_commands_time_ms_max slowlog_commands_time_ms_sum \
         master_link_up_since_seconds master_current_sync_attempts master_total_sync_attempts \
         total_disconnect_time_sec cluster_info",
    ),
    (
        "a detail of defragmentation",
        "active_defrag_running active_defrag_misses active_defrag_key_hits active_defrag_key_misses \
         current_active_defrag_time",
    ),
    (
        "it concerns only a full synchronisation",
        "mem_replica_full_sync_buffer mem_replicas_repl_buffer replica_full_sync_buffer_peak \
         replicas_repl_buffer_peak replicas_repl_buffer_size",
    ),
    ("it lasts for seconds only", "shutdown_in_milliseconds master_failover_state packing_in_progress"),
    ("it is always 0 or empty", "aof_pending_rewrite used_cpu_sys_children used_cpu_user_children module"),
];
