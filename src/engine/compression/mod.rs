//! What compression (`keyspace::packing`) needs to know of the node: whether it is on, and how much memory is free.

mod budget;
pub mod setting;

pub use budget::{budget, limit_bytes, survey_bytes};
