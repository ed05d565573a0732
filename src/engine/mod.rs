//! What runs commands on one core: the gate, execution, the journal, transactions, blocking, tracking and scripts.
//!
//! The runtime passes each request of a client as `Args`. `gate::check` checks the request and chooses the core that
//! runs it. On that core, `execute::run` calls the handler that the command's row names (`row`). The handlers and their
//! rows are in `commands`.

pub mod accounts;
pub mod arguments;
mod attention;
pub mod blocking;
pub mod client;
pub mod client_figures;
pub mod command_log;
pub mod compression;
pub mod context;
pub mod core;
pub mod core_parts;
pub mod defragmentation;
pub mod disk_waits;
pub mod durations;
mod effect;
pub mod emptied_documents;
pub mod error;
mod events;
pub mod execute;
pub mod fieldsets;
pub mod flush;
pub mod gate;
pub mod host;
pub mod hot_keys;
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
pub mod origin;
pub mod own_expiries;
pub mod primary_stream;
pub mod pubsub;
pub mod readiness;
mod redact;
pub mod relocation;
pub mod replay;
pub mod routing;
pub mod row;
pub mod scheduler;
pub mod scripting;
pub mod search;
pub mod series_task;
pub mod settings;
pub mod slot_usage;
pub mod spec;
pub mod split;
pub mod stalls;
pub mod stats;
pub mod table;
pub mod time;
pub mod tracking;
pub mod transactions;
pub mod verdict;
pub mod view;
pub mod watch;
pub mod write_log;
