//! The lock on a node's append-only files, which all begin with its `appendfilename`.
//!
//! Nodes may share a folder as long as these names differ. A node holds two locks while it uses its files:
//!
//! - an exclusive one on `<appendfilename>.lock` in the folder. That file is empty and stays there.
//! - a shared one on the folder. Versions that know no lock files lock the whole folder, exclusively: next to them nobody starts.
//!
//! Where the lock file cannot be locked, as on some network file systems, the node locks the whole folder, too. Where that is not possible
//! either, it starts without a lock.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

use super::owner;
use crate::base::folder::reason;

/// Holds the locks until it is dropped.
pub struct FilesLock {
    folder: File,
    _files: Option<File>,
    warning: Option<String>,
}

impl FilesLock {
    /// Locks the files in `folder` whose names begin with `file_name`, for the node that runs on them or for a tool that changes them. A tool
    /// gives one of these files as `model`: a lock file that has to be made gets its owner and permissions.
    ///
    /// # Errors
    /// One line for the operator: another process uses the files, or there is no such folder.
    pub fn take(folder: &Path, file_name: &str, model: Option<&Metadata>) -> Result<FilesLock, String> {
        let shown = folder.display();
        let folder_is_used = || {
            format!(
                "Sorry, the append-only dir {shown} is already used by a different process. Please make sure that \
                 different nodes use different folders ('dir' or 'appenddirname')."
            )
        };
        let opened = File::open(folder)
            .map_err(|error| format!("Can't lock the append-only dir {shown}: {}", reason(&error)))?;
        if let Ok(false) = is_ours(opened.try_lock_shared()) {
            return Err(folder_is_used());
        }
        let path = folder.join(lock_name(file_name));
        let files = open_lock_file(&path, model);
        let files = files.and_then(|file| Ok(is_ours(file.try_lock())?.then_some(file)));
        let warning = match files {
            Ok(Some(files)) => return Ok(FilesLock { folder: opened, _files: Some(files), warning: None }),
            Ok(None) => {
                return Err(format!(
                    "Sorry, the append-only files {file_name} in {shown} are already used by a different process. Please \
                     stop it, or make sure that different nodes use different files ('dir', 'appenddirname' or 'appendfilename')."
                ));
            }
            Err(error) => format!("Can't lock {}: {}.", path.display(), reason(&error)),
        };
        let consequence = match is_ours(opened.try_lock()) {
            Ok(true) => "The whole folder is locked instead: other nodes cannot use it.",
            Ok(false) => return Err(format!("{warning} {}", folder_is_used())),
            Err(_) => "Make sure that no other process uses these files.",
        };
        Ok(FilesLock { folder: opened, _files: None, warning: Some(format!("{warning} {consequence}")) })
    }

    /// What the operator should know of the locks.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// The folder, open.
    pub fn folder(&self) -> &File {
        &self.folder
    }
}

/// Whether the lock is ours and not another process's. An error means that there is none to be had.
fn is_ours(attempt: Result<(), TryLockError>) -> io::Result<bool> {
    match attempt {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn open_lock_file(path: &Path, model: Option<&Metadata>) -> io::Result<File> {
    let is_new = !path.exists();
    // NFS wants a file open for writing. Elsewhere reading is enough, where the file is another user's.
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path);
    let file = file.or_else(|error| File::open(path).map_err(|_| error))?;
    if let Some(model) = model.filter(|_| is_new) {
        owner::hand_over(&file, model);
    }
    Ok(file)
}

/// The file that is locked for all others that begin with `file_name`.
pub fn lock_name(file_name: &str) -> String {
    format!("{file_name}.lock")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nodes_share_a_folder_but_no_files() {
        let folder = std::env::temp_dir().join(format!("slotcore-lock-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let take = |file_name| FilesLock::take(&folder, file_name, None);
        let said = |file_name| take(file_name).map(|_| ()).unwrap_err();
        let first = take("a.aof").unwrap();
        let _second = take("b.aof").unwrap();
        assert!(said("a.aof").contains("the append-only files a.aof in"), "{}", said("a.aof"));
        // A version that locks the whole folder.
        let older = File::open(&folder).unwrap();
        assert!(matches!(older.try_lock(), Err(TryLockError::WouldBlock)));
        drop((first, _second));
        older.try_lock().unwrap();
        assert!(said("a.aof").contains("is already used by a different process"), "{}", said("a.aof"));
        drop(older);
        take("a.aof").unwrap();
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn without_a_lock_file_the_whole_folder_is_locked() {
        let folder = std::env::temp_dir().join(format!("slotcore-no-lock-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        // A link to nowhere can be neither opened nor made.
        std::os::unix::fs::symlink(folder.join("missing/file"), folder.join(lock_name("a.aof"))).unwrap();
        let take = |file_name| FilesLock::take(&folder, file_name, None);
        let first = take("a.aof").unwrap();
        assert!(first.warning().is_some_and(|line| line.contains("The whole folder is locked instead")));
        for file_name in ["a.aof", "b.aof"] {
            assert!(take(file_name).is_err_and(|line| line.contains("is already used by a different process")));
        }
        drop(first);
        let other = take("b.aof").unwrap();
        assert!(other.warning().is_none() && take("a.aof").is_err());
        fs::remove_dir_all(&folder).unwrap();
    }
}
