//! slotcore: one Linux process that is one node of a Redis Cluster.
//!
//! A module imports only from modules further right: `main` -> `runtime` -> `metrics` -> `commands` -> `engine` ->
//! `cluster`, `replication`, `persistence`, `script` -> `keyspace` -> `search` -> `resp`, `tls` -> `config` -> `acl` ->
//! `base`. `main` also uses `admin`, which uses `resp` and the modules right of it.
//!
//! - `admin`: `slotcore cluster`, `health` and `announce`, which are clients of running nodes
//! - `runtime`: threads, rings, sockets, signals, data files, and the turn loop that drives everything else
//! - `metrics`: the node's figures in Prometheus's format, and its probes
//! - `commands`: the handlers of all commands, with their rows of the command table
//! - `engine`: what runs commands on one core: the gate, the journal, transactions, blocking, tracking, scripts
//! - `script`: Lua as scripts see it
//! - `cluster`: the members of the cluster, and which node serves which slot
//! - `replication`: the node's role, its replicas and its primary, and what replicas read
//! - `persistence`: the state and the formats of snapshots and append-only files
//! - `keyspace`: keys and values, with one table per slot; expiry and scans
//! - `search`: indexes over hashes and JSON documents, their queries, and vectors
//! - `http`: the HTTP server under the dashboard and the metrics port
//! - `tls`: certificates and TLS sessions, without I/O
//! - `config`: the table of directives
//! - `acl`: users and their rules
//! - `resp`: parsing of requests, formatting of replies
//! - `base`: slots, clocks, numbers, glob patterns, random numbers

pub mod acl;
pub mod admin;
pub mod base;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod engine;
pub mod http;
pub mod keyspace;
pub mod metrics;
pub mod persistence;
pub mod replication;
pub mod resp;
pub mod runtime;
pub mod script;
pub mod search;
pub mod tls;

// Only benches use it, but they cannot have an optional dependency of their own.
#[cfg(feature = "criterion")]
use criterion as _;
