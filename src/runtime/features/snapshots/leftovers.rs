//! Removes the temporary snapshots that a killed process has left in `dir`. Each can be as large as the data.

use std::fs;
use std::path::Path;

use crate::config::Config;

/// Call this at the start, before the process makes such a file itself.
pub fn remove(config: &Config) {
    let Ok(entries) = fs::read_dir(&config.dir) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let writer = name.to_str().and_then(|name| writer_of(name, &config.dbfilename));
        // Another node may use the same folder by mistake. In a container, each start gets the same process id.
        let has_ended = |id| id == std::process::id() || !Path::new(&format!("/proc/{id}")).exists();
        if writer.is_some_and(has_ended) && fs::remove_file(entry.path()).is_ok() {
            tracing::info!("Removed {}, which an earlier process has left unfinished", name.display());
        }
    }
}

/// The id of the process that has made a temporary file of this name: `temp-<process>-<number>.<dbfilename>` for a save, or
/// `temp-<time>.<number>.<process>.<dbfilename>` for a snapshot from the primary.
fn writer_of(name: &str, file_name: &str) -> Option<u32> {
    let middle = name.strip_prefix("temp-")?.strip_suffix(file_name)?.strip_suffix('.')?;
    let numbers = |separator| middle.split(separator).map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>();
    match (numbers('-').as_deref(), numbers('.').as_deref()) {
        (Some(&[id, _]), _) | (_, Some(&[_, _, id])) => id.try_into().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_temporary_files_for_this_dbfilename_have_a_writer() {
        assert_eq!(writer_of("temp-77-1.dump.rdb", "dump.rdb"), Some(77));
        assert_eq!(writer_of("temp-1799000000.0.77.dump.rdb", "dump.rdb"), Some(77));
        for other in
            ["dump.rdb", "temp-77.rdb", "temp-77-1.6380.dump.rdb", "temp-1.0.77.6380.dump.rdb", "temp-old.dump.rdb"]
        {
            assert_eq!(writer_of(other, "dump.rdb"), None, "{other}");
        }
    }
}
