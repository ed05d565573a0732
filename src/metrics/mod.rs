//! What `metrics-port` answers: the node's figures in Prometheus's text format, and the probes.
//!
//! Once a second each core makes a [`Snapshot`] with its [`Collector`]. An [`Exporter`] turns the latest snapshots into
//! text, by the tables in `families`. `probes` judges them. Neither needs a core, so both work while cores are busy.
//! This folder has no socket and no thread: `runtime::features::metrics` carries the snapshots and serves the port.

mod families;
mod lag;
mod probes;
mod samples;
mod scrape;
mod snapshot;

pub use probes::{liveness, readiness, verdict};
pub use scrape::Exporter;
pub use snapshot::{Collector, NodeView, Snapshot};
