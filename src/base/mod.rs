//! What everything else stands on: slots, cores, time, numbers, globs, words, randomness, ids, bits, tables that shrink, folders.
//!
//! Pure values and functions. Nothing here knows of connections, commands or keys beyond their bytes, and nothing
//! here does I/O but `clock` (reads the clock), `random` (reads a seed once), `folder` (syncs one) and `text` (reads a
//! file).
pub mod account;
pub mod allowances;
pub mod assertions;
pub mod bits;
pub mod block_size;
pub mod byte_window;
pub mod cgroups;
pub mod checkpoints;
pub mod client_ref;
pub mod clock;
pub mod consumers;
pub mod core_id;
pub mod folder;
pub mod geo;
pub mod glob;
pub mod gradual;
mod grisu;
pub mod guards;
pub mod hash;
pub mod hex;
pub mod hyperloglog;
pub mod immutable;
pub mod index_set;
pub mod leadership;
pub mod long_double;
pub mod lsn;
pub mod lzf;
pub mod member;
pub mod murmur;
pub mod number;
pub mod path_text;
pub mod random;
pub mod repeats;
pub mod shared_number;
pub mod sharing;
pub mod simulated;
pub mod slot;
pub mod slot_map;
pub mod sorting;
pub mod sparse;
pub mod spill;
pub mod steps;
pub mod system_memory;
pub mod tally;
pub mod text;
pub mod timestamp;
pub mod trail;
pub mod trie;
pub mod user_data;
pub mod vectors;
pub mod verdict;
pub mod version;
pub mod whole_file;
pub mod words;
