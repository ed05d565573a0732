//! One real node with all its cores in one thread (`slotcore::runtime::simulation`).
//!
//! `oracle` compares random runs with a node that has one core, and `query_oracle` those of search with a model. The
//! other tests are scripts for single orders of events.

mod accepting;
mod all_keys;
mod audit;
mod background;
mod barrier;
mod blocking;
mod buffers;
mod eviction;
mod guards;
mod indexing;
mod large_arguments;
pub mod memory;
mod oracle;
mod order;
mod projected;
mod pushes;
mod query_oracle;
mod queues;
#[allow(dead_code, reason = "the black-box tests use the rest")]
#[path = "../../blackbox/support/reply.rs"]
mod reply;
mod resting;
mod scaling;
mod script;
mod search;
mod split;
mod stops;
mod time;
mod waits;
