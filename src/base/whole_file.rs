//! Reads and replaces small files as a whole. The calls wait for the disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::folder;

/// The content of a file. Empty if there is none.
///
/// # Errors
/// The system's reason.
pub fn read(path: &str) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => result,
    }
}

/// Puts new content in a file's place so that at any moment either the old or the new one is there.
///
/// # Errors
/// The system's reason.
pub fn replace(path: &str, content: &[u8]) -> io::Result<()> {
    let path = Path::new(path);
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    let temporary = folder.join(name);
    let written = write_through(&temporary, path, content).and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    written?;
    folder::sync(folder)
}

/// Writes a new file to the disk, with the permissions of the one that it will replace. At no time can more users read it than can read
/// that one: it may have passwords.
fn write_through(path: &Path, like: &Path, content: &[u8]) -> io::Result<()> {
    // One that a node which was killed has left behind has permissions of its own.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let old = fs::metadata(like).ok();
    let mode = if old.is_some() { 0o600 } else { 0o644 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content)?;
    if let Some(old) = old {
        file.set_permissions(old.permissions())?;
    }
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_replaced_is_written_where_nobody_else_can_read() {
        use std::io::Read;
        use std::os::unix::fs::PermissionsExt;
        let folder = std::env::temp_dir().join(format!("slotcore-replace-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (old, new) = (folder.join("node.conf"), folder.join("node.conf.tmp"));
        fs::write(&old, "old").unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o600)).unwrap();
        // Left behind by a node that was killed, and open in another process.
        fs::write(&new, "").unwrap();
        let mut reader = File::open(&new).unwrap();
        write_through(&new, &old, b"requirepass secret").unwrap();
        let mut seen = String::new();
        reader.read_to_string(&mut seen).unwrap();
        let mode = fs::metadata(&new).unwrap().permissions().mode();
        assert_eq!((seen.as_str(), mode & 0o777), ("", 0o600));
        fs::remove_dir_all(&folder).unwrap();
    }
}
