//! Brings the names of files to the disk: after a crash a folder has them as they were at its last sync.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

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

/// Exchanges the names of two files in one step.
///
/// # Errors
/// One of them is missing, or the file system cannot do that.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    let (one, other) = (CString::new(one.as_os_str().as_bytes())?, CString::new(other.as_os_str().as_bytes())?);
    let (here, flags) = (libc::AT_FDCWD, libc::RENAME_EXCHANGE);
    // SAFETY: both names end with a zero byte. musl has no function for this call before 1.2.6.
    let result = unsafe { libc::syscall(libc::SYS_renameat2, here, one.as_ptr(), here, other.as_ptr(), flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns `path` with the first of the endings for 1, 2, 3... that no file has.
pub fn unused_path(path: &Path, ending: impl Fn(u64) -> String) -> PathBuf {
    let mut number = 1;
    loop {
        let mut numbered = path.as_os_str().to_owned();
        numbered.push(ending(number));
        if Path::new(&numbered).symlink_metadata().is_err() {
            return numbered.into();
        }
        number += 1;
    }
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
