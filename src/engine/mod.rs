//! What runs commands on one core: the gate, execution, the journal, transactions, blocking, tracking and scripts.
//!
//! The runtime passes each request of a client as `Args`. `gate::check` checks the request and chooses the core that
//! runs it. On that core, `execute::run` calls the handler that the command's row names (`row`). The handlers and their
//! rows are in `commands`.
//!
//! The modules form layers, and import only downwards (`tests/structure/layers.rs` lists them): the facts of commands and
//! requests, the parts of a core, `core` itself, work that runs no command, one call of a handler, requests that last, and the
//! ways in. A feature keeps its state in a part below `core`, and has its operations above: `waiters` and `blocking`, `scripts`
//! and `scripting`, `memory` and `memory_limit`, `key_users` and `loans`.

pub mod access;
pub mod accounts;
pub mod arguments;
pub mod attention;
pub mod audit;
pub mod blocking;
pub mod caching;
pub mod call;
pub mod client;
pub mod client_figures;
pub mod clients;
pub mod command_log;
pub mod compression;
pub mod context;
pub mod core;
pub mod defragmentation;
pub mod delivery;
pub mod disk_waits;
pub mod durations;
pub mod effect;
pub mod emptied_documents;
pub mod error;
mod events;
pub mod execute;
pub mod fieldsets;
pub mod flush;
pub mod gate;
pub mod group_users;
pub mod holds;
pub mod host;
pub mod hot_key_session;
pub mod hot_keys;
pub mod key_locks;
pub mod key_moves;
pub mod key_users;
pub mod keys;
pub mod large_writes;
pub mod latency;
pub mod loans;
pub mod long_reads;
pub mod memory;
pub mod memory_limit;
pub mod migration;
pub mod monitor;
pub mod node;
pub mod node_search;
pub mod observed;
pub mod origin;
pub mod own_expiries;
pub mod placement;
pub mod primary_stream;
pub mod pubsub;
pub mod readiness;
mod redact;
pub mod relocation;
pub mod replay;
pub mod routing;
pub mod row;
pub mod rules;
pub mod running;
pub mod scheduler;
pub mod scripting;
pub mod scripts;
pub mod search;
pub mod series_task;
pub mod settings;
pub mod slot_usage;
pub mod span;
pub mod spec;
pub mod split;
pub mod stall_watch;
pub mod stalls;
pub mod stats;
pub mod subscriptions;
pub mod table;
pub mod tracking;
pub mod transaction_queue;
pub mod transactions;
pub mod updates;
pub mod verdict;
pub mod view;
pub mod waiters;
pub mod watch;
pub mod write_log;
