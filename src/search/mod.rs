//! Search.

pub mod vectors;
