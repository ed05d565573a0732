//! The names of the files that stand beside the append-only files, and that no manifest lists. Each begins with `appendfilename`.

use std::ffi::OsStr;

/// The note of a clean stop has this extension.
pub const NOTE_EXTENSION: &str = "synced";
/// The file with the replication offset has this one.
pub const OFFSET_EXTENSION: &str = "offset";
pub const TAIL_SUFFIX: &str = ".tail";

/// The name of the marker of incomplete files.
pub fn marker_name(file_name: &str) -> String {
    format!("{file_name}.incomplete")
}

/// Whether a node whose `appendfilename` is `file_name` gives such a name to a tail.
pub fn is_tail(name: &OsStr, file_name: &str) -> bool {
    let numbers =
        || name.to_str()?.strip_prefix(file_name)?.strip_prefix('.')?.strip_suffix(TAIL_SUFFIX)?.split_once('-');
    numbers().is_some_and(|(sequence, time)| sequence.parse::<u64>().is_ok() && time.parse::<u64>().is_ok())
}

/// Whether the file is any of these.
pub fn is_side_file(name: &OsStr, file_name: &str) -> bool {
    let has_extension = |extension| *name == *format!("{file_name}.{extension}");
    [NOTE_EXTENSION, OFFSET_EXTENSION].into_iter().any(has_extension)
        || *name == *marker_name(file_name)
        || is_tail(name, file_name)
}
