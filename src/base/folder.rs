//! Brings the names of files to the disk: after a crash a folder has them as they were at its last sync.

use std::fs::File;
use std::io;
use std::path::Path;

/// Syncs the folder of this path.
///
/// # Errors
/// As [`sync_open`], or when there is no such folder.
pub fn sync(path: &Path) -> io::Result<()> {
    sync_open(&File::open(path)?)
}

/// Syncs an open folder.
///
/// # Errors
/// When its names may be lost in a crash.
pub fn sync_open(folder: &File) -> io::Result<()> {
    folder.sync_all().or_else(pass_over_unable)
}

/// Some file systems sync files and no folders, such as the shares of virtual machines. Nothing more can be done there.
fn pass_over_unable(error: io::Error) -> io::Result<()> {
    match error.raw_os_error() {
        Some(libc::EBADF | libc::EINVAL) => Ok(()),
        _ => Err(error),
    }
}

/// The system's reason, without the number.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_systems_that_sync_no_folders_will_do() {
        for (number, will_do) in
            [(libc::EBADF, true), (libc::EINVAL, true), (libc::EIO, false), (libc::ENOSPC, false), (libc::EROFS, false)]
        {
            assert_eq!(pass_over_unable(io::Error::from_raw_os_error(number)).is_ok(), will_do, "{number}");
        }
        // A pipe stands for such a folder: the kernel answers EINVAL.
        let (_, end) = io::pipe().unwrap();
        sync_open(&File::from(std::os::fd::OwnedFd::from(end))).unwrap();
        sync(&std::env::temp_dir()).unwrap();
    }
}
