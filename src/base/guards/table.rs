//! The table of guards: one row each. INFO, the metrics, the log, the dashboard and docs/reference/guards.md show these texts.

use super::Effect::{self, Closes, Delays, Discards, Refuses};
use super::Load::{self, Backup, BulkWrites, Failover, Import, LargeValues, Migration, NewReplica};

/// What users learn of a guard.
#[derive(Debug)]
pub struct Row {
    /// In INFO and in the labels of metrics.
    pub name: &'static str,
    pub effect: Effect,
    /// The directive that governs it, or the nearest one. Empty if there is none.
    pub directive: &'static str,
    /// The loads under which it may act on a healthy node.
    pub expected: &'static [Load],
    /// Whole sentences, with code between backquotes.
    pub cause: &'static str,
    pub remedy: &'static str,
}

impl Row {
    /// The names of the expected loads with `separator` between them, or `none`.
    pub fn expected_names(&self, separator: &str) -> String {
        let names: Vec<&str> = self.expected.iter().map(|load| load.name()).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(separator) }
    }
}

macro_rules! guards {
    ($($guard:ident: $name:literal, $effect:ident, $directive:literal, [$($load:ident),*], $cause:literal, $remedy:literal;)*) => {
        /// Anything by which the node delays, refuses, closes or discards where Redis would serve.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Guard {
            $(#[doc = $cause] $guard,)*
        }

        impl Guard {
            /// In the order of the table.
            pub const ALL: &[Guard] = &[$(Guard::$guard,)*];
        }

        pub(super) const ROWS: &[Row] = &[$(Row {
            name: $name,
            effect: $effect,
            directive: $directive,
            expected: &[$($load),*],
            cause: $cause,
            remedy: $remedy,
        },)*];
    };
}

guards! {
    ClientPause: "client_pause", Delays, "", [],
        "`CLIENT PAUSE` is in force.",
        "Send `CLIENT UNPAUSE`.";
    Handover: "handover", Delays, "cluster-manual-failover-timeout", [Failover],
        "Writes wait while the node hands over to a replica, or shuts down.",
        "Check the replica's lag if it lasts.";
    CutOff: "cut_off", Delays, "cluster-hold-writes-when-cut-off", [],
        "Writes wait because a failover would lose them: the primary hears neither from a replica nor from a majority, or a core is stuck.",
        "Check the network between the nodes, and look for a slow command in the slow log.";
    SlowCore: "slow_core", Delays, "", [],
        "Writes wait because a slow command on one core keeps them from the replicas.",
        "Look for that command in the slow log.";
    Disk: "disk", Delays, "aof-max-unsynced-ms", [BulkWrites, Import, LargeValues],
        "Writes wait because the append-only file is behind.",
        "Use a faster disk.";
    Compression: "compression", Delays, "value-compression", [BulkWrites, Import],
        "Writes wait on a full node while compression makes room for them.",
        "Raise `maxmemory`, or turn compression off.";
    Merge: "merge", Delays, "", [BulkWrites, Import, LargeValues],
        "Writers wait for core 0, which orders the writes for replicas or a file.",
        "Add a shard.";
    Replica: "replica", Delays, "repl-throttle-writes", [BulkWrites, Import],
        "Writers are slowed down so that a replica keeps up.",
        "Give the replica more CPU, or a faster link.";
    SyncThrottle: "sync_throttle", Delays, "repl-throttle-writes", [],
        "Heavy writers get half of their rate, because a replica's last full synchronisation has overflowed.",
        "Raise `client-output-buffer-limit` for replicas, or give the replica a faster link or disk.";
    SyncBuffer: "sync_buffer", Delays, "replica-full-sync-buffer-limit", [NewReplica],
        "This replica has no room for the stream of its full synchronisation, which waits on the primary.",
        "Give it a larger or faster disk, or raise the limit.";
    Search: "search", Delays, "", [Import],
        "The writers of a search index wait because it is far behind.",
        "Index fewer fields, or add a shard.";
    Migration: "migration", Delays, "cluster-slot-migration-write-pause-timeout", [Migration],
        "Requests wait for slots or keys that are moving to another node.",
        "Check the target and its link if it lasts.";
    Snapshot: "snapshot", Delays, "save", [Backup, NewReplica, LargeValues],
        "A write waits, because a snapshot has no room for the old values.",
        "Add memory, or use a faster disk.";
    WorkMemory: "work_memory", Delays, "maxmemory-work", [],
        "Large requests and queries take turns, because memory for work is short.",
        "Add memory, raise a `maxmemory-work` that you have set, or read in smaller parts.";
    LargeUpload: "large_upload", Delays, "maxmemory-work", [],
        "Large requests or transactions do not fit together, and take turns.",
        "Add memory, raise a `maxmemory-work` that you have set, or send fewer at a time.";
    FullContainer: "full_container", Delays, "maxmemory-work", [],
        "Writes, also those from a primary, wait because the container is full, until defragmentation or the disk has returned memory.",
        "Add memory, or lower `maxmemory`.";
    UnreadOutput: "unread_output", Delays, "maxmemory-work", [],
        "A client waits until it has read its replies, which take much of the memory for work.",
        "Use shorter pipelines.";
    CoreQueue: "core_queue", Delays, "", [BulkWrites, Import, LargeValues],
        "A client waits because it has filled the queue to another core.",
        "Look for a busy core in `INFO cores`.";
    Loading: "loading", Delays, "", [NewReplica, Failover],
        "Requests wait for a brief load of data, in place of a `LOADING` error.",
        "None is needed.";
    InSyncSet: "in_sync_set", Delays, "replication-mode", [Failover],
        "Replies have waited for over a second for the in-sync set.",
        "Check the replicas and their links.";
    WorkRefusal: "work_refusal", Refuses, "maxmemory-work", [],
        "A read, script or transaction needs more memory than there is room for.",
        "Add memory, raise a `maxmemory-work` that you have set, or read in smaller parts.";
    LargeAllocation: "large_allocation", Refuses, "maxmemory", [],
        "One command, such as `BF.RESERVE`, would allocate more than fits.",
        "Raise `maxmemory`, or reserve less.";
    CursorLimit: "cursor_limit", Refuses, "maxmemory-work", [],
        "There are too many search cursors, or their rows take too much memory.",
        "Read cursors to their end, or delete them.";
    SizeLimit: "size_limit", Refuses, "", [],
        "A query, a JSON path, a script's reply or the like exceeds the limit that its error names.",
        "Ask for less at a time.";
    MovingKey: "moving_key", Refuses, "", [Migration],
        "A script uses an undeclared key that is moving to another node.",
        "Declare the key, or repeat the call.";
    UnsafeMove: "unsafe_move", Refuses, "", [],
        "Keys that move to this node stay on their source, because a replica or the disk has not taken them in time.",
        "Check this node's replicas and its disk, and repeat the move.";
    SyncPause: "sync_pause", Refuses, "client-output-buffer-limit", [],
        "A replica must wait, because its last full synchronisations have overflowed.",
        "Raise the limit for replicas, or give the replica a faster link or disk.";
    WorkClose: "work_close", Closes, "maxmemory-work", [],
        "A client holds memory that others need, and does not read or finish its request.",
        "Add memory, raise a `maxmemory-work` that you have set, or use `CLIENT NO-EVICT`.";
    PushOverrun: "push_overrun", Closes, "client-output-buffer-limit", [],
        "Messages for a client of a busy core exceed its output limit.",
        "Raise the limit, or look for the busy core.";
    UnknownOutcome: "unknown_outcome", Closes, "replication-mode", [Failover],
        "The in-sync set cannot confirm a client's write.",
        "Let the client reconnect and check its write.";
    StalledDisk: "stalled_disk", Closes, "cluster-node-timeout", [],
        "A client waits for a disk that hangs, or has gone while the disk stalls.",
        "Replace the disk.";
    TlsHandshake: "tls_handshake", Closes, "", [],
        "A client's TLS handshake takes too long, or sends too much.",
        "Check that the client uses TLS.";
    TrackedKeys: "tracked_keys", Discards, "maxmemory-work", [],
        "Unchanged keys are invalidated, because their tracking takes half of the memory for work.",
        "Add memory, raise a `maxmemory-work` that you have set, or lower `tracking-table-max-keys`.";
    OldCursor: "old_cursor", Discards, "maxmemory-work", [],
        "The oldest cursors are closed, because they keep too much of earlier indexes.",
        "Add memory, raise a `maxmemory-work` that you have set, or read cursors sooner.";
    OldValues: "old_values", Discards, "maxmemory-work", [],
        "Cursors show present values, because the earlier ones take too much memory.",
        "Add memory, raise a `maxmemory-work` that you have set, or read cursors sooner.";
}

/// How the error replies begin by which guards refuse, and a later part that tells them from the errors of a user's script.
/// They are counted where all errors are, because most come from code that sees no core. The first row that fits counts.
pub const ERRORS: &[(&str, &str, Guard)] = &[
    ("OOM command needs more memory than", "", Guard::WorkRefusal),
    ("EXECABORT", "OOM command needs more memory than", Guard::WorkRefusal),
    ("ERR too many cursors", "", Guard::CursorLimit),
    ("ERR too many bytes in cursors", "", Guard::CursorLimit),
    ("ERR too many ", ": the limit is ", Guard::SizeLimit),
    ("ERR too many predicates", "", Guard::SizeLimit),
    ("ERR TSDB: too many ", "", Guard::SizeLimit),
    ("ERR TSDB: the result is too large", "", Guard::SizeLimit),
    ("ERR the path takes too much work", "", Guard::SizeLimit),
    ("ERR the reply would exceed proto-max-bulk-len", "", Guard::SizeLimit),
    ("ERR the document would exceed proto-max-bulk-len", "", Guard::SizeLimit),
    ("ERR the reply of the script is too long", "", Guard::SizeLimit),
    ("ERR the reply exceeds the output limit", "", Guard::SizeLimit),
    ("ERR the fieldsets of a connection must not exceed", "", Guard::SizeLimit),
    ("TRYAGAIN the script ", "", Guard::MovingKey),
];
