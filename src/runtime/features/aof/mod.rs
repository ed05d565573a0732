//! The folder of append-only files: `folder` has the files and their manifest, once per node, and holds their `lock`.

pub mod check_aof;
pub mod files;
pub mod folder;
pub mod lock;
mod owner;
pub mod recording;

pub use folder::{Folder, Loaded};
