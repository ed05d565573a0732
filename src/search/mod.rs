//! Search: indexes over hashes and JSON documents, their queries, and vectors. Nothing here has a socket, thread or clock.
//!
//! ```text
//! core 0      `catalog` has the definitions (`schema`). A command becomes a `plan` with a `query`, and then a `job`
//! each core   `index` has the documents of its keys. A `scan` runs the plan over them, and returns `rows`
//! core 0      the job merges the rows of all cores and shards, and writes the reply
//! ```
//!
//! `keyspace::search` gives the keys as `document`s, `commands::search` has the handlers, and the driver of the same name
//! gives jobs and scans their time.

pub mod catalog;
mod codec;
pub mod document;
pub mod error;
pub mod expression;
pub mod index;
pub mod job;
mod load;
mod markup;
pub mod plan;
pub mod query;
pub mod rows;
pub mod scan;
pub mod schema;
#[cfg(test)]
mod tests;
pub mod text;
mod value;
pub mod vectors;
pub mod words;
