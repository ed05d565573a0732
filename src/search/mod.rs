//! Search: indexes over hashes and JSON documents, their queries, and vectors. Nothing here has a socket, thread or clock.
//!
//! ```text
//! each core   its `delta` delivers the documents that it has changed
//! core 0      `catalog` has the definitions (`schema`), and `index` the documents. Any core builds its segments and links
//! core 0      a command becomes a `plan` with a `query`, and then a `job`, which takes a view of the index. While an index does
//!             not change, the core of the client can do that too
//! any core    a `scan` runs the plan over the view, and returns `rows`. The cores of the keys load their values
//! its core    the job merges the rows of all shards, and writes the reply
//! ```
//!
//! `keyspace::search` gives the keys as `document`s, `commands::search` has the handlers, and the driver of the same name
//! gives jobs and scans their time.

pub mod catalog;
mod codec;
pub mod delta;
pub mod document;
pub mod error;
pub mod expression;
pub mod index;
pub mod job;
mod load;
mod markup;
mod metaphone;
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
