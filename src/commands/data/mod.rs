//! The commands that read and change the values of keys, by type.
//!
//! Their handlers get a `DataContext`, so they cannot reach clients, the cluster or replication.

pub(super) mod arguments;
pub mod arrays;
pub mod bitmaps;
pub mod collection_scan;
mod elements;
pub mod expire;
pub(super) mod fields;
pub mod filters;
pub(super) mod footprints;
pub mod geo;
pub mod hashes;
pub mod hyperloglog;
pub mod json;
pub mod keys;
mod lengths;
pub mod lists;
mod multi_pop;
pub mod object;
mod sample;
pub mod sets;
pub mod sort;
pub mod sorted_sets;
pub mod streams;
pub mod strings;
pub mod suggestions;
pub mod time_series;
pub mod vector_sets;
