//! What runs commands on one core: the gate, execution, the journal, transactions, blocking, tracking and scripts.
//!
//! The runtime passes each request of a client as `Args`. `gate::check` checks the request and chooses the core that
//! runs it. On that core, `execute::run` calls the handler that the command's row names (`spec`). The handlers and their
//! rows are in `commands`.

pub mod accounts;
pub mod arguments;
mod attention;
pub mod blocking;
pub mod client;
pub mod client_figures;
pub mod command_log;
pub mod commits;
pub mod context;
pub mod core;
mod core_parts;
pub mod defragmentation;
pub mod disk_waits;
pub mod durations;
mod effect;
pub mod emptied_documents;
pub mod error;
mod events;
pub mod execute;
pub mod fieldsets;
pub mod file_waits;
pub mod flush;
pub mod followed;
pub mod gate;
pub mod host;
pub mod hot_keys;
pub mod journal;
pub mod key_moves;
pub mod keys;
pub mod large_writes;
pub mod latency;
pub mod liveness;
pub mod loans;
pub mod long_reads;
pub mod memory_limit;
pub mod migration;
pub mod monitor;
pub mod node;
pub mod own_expiries;
pub mod primary_stream;
pub mod pubsub;
pub mod readiness;
mod redact;
pub mod relocation;
pub mod replay;
pub mod routing;
pub mod scripting;
pub mod search;
pub mod series_task;
pub mod settings;
pub mod slot_usage;
pub mod spanning_units;
pub mod spec;
pub mod split;
pub mod stalls;
pub mod stamps;
pub mod stats;
pub mod table;
pub mod time;
pub mod tracking;
pub mod transactions;
pub mod verdict;
pub mod watch;
