//! The commands for snapshots and append-only files.

pub mod append_only;
pub mod saving;

use crate::engine::error::CommandError;

/// Why no file is written.
pub(super) const INCOMPLETE: CommandError =
    CommandError::text_static("ERR The data could not be loaded completely: no file is written. Check server logs.");
