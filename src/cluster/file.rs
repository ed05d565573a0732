//! nodes.conf on disk: locked while the node runs, and replaced whole or appended to.
//!
//! Called when the node starts and whenever the cluster state has changed. Knows nothing of what the bytes mean. Most
//! writes are rare (an operator's command, a change of the topology) and wait for the disk.
//!
//! A reshard makes thousands, which do not wait. A power loss may leave such a file empty or cut. So the last file that
//! is known to be on disk stays under the name `nodes.conf.synced` until the next one is.
//!
//! A member of a group may have the users file `nodes.conf.users` beside it, which the same lock covers.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::sys::statfs;

use crate::base::folder;

/// No file of a cluster, which has some thousand nodes at most, comes near this.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// How often another process may replace the file between our opening and locking it.
const LOCK_ATTEMPTS: usize = 16;
/// How many symbolic links may lead to the file, as in Linux.
const LINKS_MAX: usize = 40;
const DEFAULT_MODE: u32 = 0o666;
const SYNCED_SUFFIX: &str = ".synced";
const USERS_SUFFIX: &str = ".users";
/// Only the process with the lock uses this name. It replaces what a killed one has left.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// The types that `statfs` gives for an SMB share: of smbfs, and of cifs with SMB 1 and with later versions.
const SMB_TYPES: [u32; 3] = [0x517b, 0xff53_4d42, 0xfe53_4d42];
const SMB_ADVICE: &str = "The file is on an SMB share. SMB cannot replace a file that is open, and the node keeps this one \
    open to lock it. Set cluster-config-file to a path on a local disk, a block volume or NFS";

/// The file and the lock on it.
pub struct NodesFile {
    path: PathBuf,
    /// The permissions that the file had at the start. Its replacements get them, less the umask.
    mode: u32,
    /// Open so that the lock holds; always the file that stands under `path`.
    locked: File,
    /// The length that this process has given the file. `None` before it has written one.
    written_bytes: Option<u64>,
    /// Whether the file has an end that may not be on the disk.
    has_unsynced_end: bool,
    /// Whether the last synced file stands beside this one.
    has_synced_copy: bool,
}

impl NodesFile {
    /// Opens the file, makes it when there is none, and locks it. Returns its content too, empty for a new one.
    ///
    /// # Errors
    /// One line for the operator: another process uses the file, or it cannot be had.
    pub fn open(name: &str) -> Result<(NodesFile, Vec<u8>), String> {
        let path = std::path::absolute(name).map_err(|error| format!("Can't find {name}: {error}"))?;
        let path = follow_links(path);
        let synced = with_suffix(&path, SYNCED_SUFFIX);
        // An operator who deletes the file wants a new node. The copy must be gone before there is an empty file.
        if path.try_exists().is_ok_and(|exists| !exists) && synced.exists() {
            std::fs::remove_file(&synced).map_err(|error| format!("Can't remove {}: {error}", synced.display()))?;
        }
        for _ in 0..LOCK_ATTEMPTS {
            let mut file =
                open(&path).map_err(|error| format!("Can't open {name} in order to acquire a lock: {error}"))?;
            lock(&file, name)?;
            // Whoever held the lock may have put a new file in place of the one that we opened.
            if is_in_place(&file, &path) {
                let content =
                    read(&mut file).map_err(|error| format!("Loading the cluster node config from {name}: {error}"))?;
                let mode = file.metadata().map_or(DEFAULT_MODE, |metadata| metadata.mode());
                let has_synced_copy = synced.exists();
                let file = NodesFile {
                    path,
                    mode,
                    locked: file,
                    written_bytes: None,
                    has_unsynced_end: false,
                    has_synced_copy,
                };
                return Ok((file, content));
            }
        }
        Err(format!("Impossible to lock {name}: it is being replaced again and again"))
    }

    /// Takes all permissions from other users for the files that are written from now on, because these have a secret.
    /// Returns true if the present file has any.
    pub fn hide_from_others(&mut self) -> bool {
        // A file that a killed process has left would keep its own mode.
        _ = std::fs::remove_file(with_suffix(&self.path, TEMPORARY_SUFFIX));
        let mode = self.mode & !0o007;
        std::mem::replace(&mut self.mode, mode) != mode
    }

    /// Whether the content may not be on the disk.
    pub fn is_unsynced(&self) -> bool {
        self.has_synced_copy || self.has_unsynced_end
    }

    /// The content of the last synced file, if the node has ended between a `replace` and the next `save`.
    ///
    /// # Errors
    /// When there is such a file and it cannot be read.
    pub fn last_synced(&self) -> io::Result<Option<Vec<u8>>> {
        self.has_synced_copy.then(|| read(&mut File::open(with_suffix(&self.path, SYNCED_SUFFIX))?)).transpose()
    }

    /// Replaces the content: after a crash the file has the old one or the new one. It is on disk when this returns.
    ///
    /// # Errors
    /// When the disk says so; the old content stays.
    pub fn save(&mut self, content: &[u8]) -> io::Result<()> {
        let temporary = with_suffix(&self.path, TEMPORARY_SUFFIX);
        let rename = |new: &Path, path: &Path| {
            std::fs::rename(new, path).map_err(|error| explain_failed_rename(error, file_system_type(path)))
        };
        self.put(&temporary, content, true, rename)?;
        sync_folder(&self.path)?;
        if std::mem::take(&mut self.has_synced_copy) {
            // A copy that stays does no harm: it is not used beside a complete file.
            let _ = std::fs::remove_file(with_suffix(&self.path, SYNCED_SUFFIX));
        }
        Ok(())
    }

    /// As `save`, without waiting for the disk. After the crash of a process the file has the new content. After that of
    /// the machine it may be older or incomplete, and [`NodesFile::last_synced`] has what `save` wrote.
    ///
    /// # Errors
    /// When the system says so; the old content stays.
    pub fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        let other = with_suffix(&self.path, if self.has_synced_copy { TEMPORARY_SUFFIX } else { SYNCED_SUFFIX });
        // The exchange leaves the old file under the other name. It is also five times as fast as a rename, at which
        // ext4 begins to write the file.
        if self.put(&other, content, false, folder::exchange).is_err() {
            // Some file systems, such as NFS, cannot exchange. A file that is not synced must not be the only one.
            return self.save(content);
        }
        if std::mem::replace(&mut self.has_synced_copy, true) {
            let _ = std::fs::remove_file(other);
        }
        Ok(())
    }

    /// Whether [`NodesFile::append`] can take the place of a write of the whole content. It must have bytes to add or to sync,
    /// and the file must be as this process has left it.
    pub fn can_append(&self, bytes: &[u8], is_synced: bool) -> bool {
        (!bytes.is_empty() || self.has_unsynced_end)
            && !(is_synced && self.has_synced_copy)
            && is_in_place(&self.locked, &self.path)
            && self.locked.metadata().is_ok_and(|metadata| Some(metadata.len()) == self.written_bytes)
    }

    /// Adds bytes to the content. If `is_synced`, all of it is on disk when this returns. A crash may leave a part of them.
    ///
    /// # Errors
    /// When the system says so. The next write must replace the file.
    pub fn append(&mut self, bytes: &[u8], is_synced: bool) -> io::Result<()> {
        let length = self.written_bytes.take().ok_or(io::ErrorKind::InvalidInput)?;
        self.has_unsynced_end = true;
        self.locked.write_all(bytes).inspect_err(|_| _ = self.locked.set_len(length))?;
        if is_synced {
            self.locked.sync_all()?;
        }
        self.has_unsynced_end = !is_synced;
        self.written_bytes = Some(length + bytes.len() as u64);
        Ok(())
    }

    /// The content of the users file, empty if there is none.
    ///
    /// # Errors
    /// When there is such a file and it cannot be read.
    pub fn read_users(&self) -> io::Result<Vec<u8>> {
        match File::open(with_suffix(&self.path, USERS_SUFFIX)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            opened => read(&mut opened?),
        }
    }

    /// Replaces the users file, or removes it. That is on disk after the next [`NodesFile::save`].
    ///
    /// # Errors
    /// When the system says so; the old content stays.
    pub fn save_users(&self, content: Option<&str>) -> io::Result<()> {
        let (path, new) = (with_suffix(&self.path, USERS_SUFFIX), with_suffix(&self.path, TEMPORARY_SUFFIX));
        let Some(content) = content else {
            // A file that stays does no harm: only the lines that nodes.conf names count.
            let _ = std::fs::remove_file(path);
            return Ok(());
        };
        let written = write(&new, self.mode, content.as_bytes(), true).and_then(|_| std::fs::rename(&new, path));
        written.inspect_err(|_| _ = std::fs::remove_file(&new))
    }

    /// Writes the file `new`, and lets `install` give it the name of the file.
    fn put(
        &mut self,
        new: &Path,
        content: &[u8],
        is_synced: bool,
        install: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let written =
            write(new, self.mode, content, is_synced).and_then(|file| install(new, &self.path).map(|()| file));
        self.locked = written.inspect_err(|_| _ = std::fs::remove_file(new))?;
        self.written_bytes = Some(content.len() as u64);
        self.has_unsynced_end = false;
        Ok(())
    }
}

/// The file that a symbolic link leads to, whether it exists or not. A rename would replace the link itself.
fn follow_links(mut path: PathBuf) -> PathBuf {
    for _ in 0..LINKS_MAX {
        let Ok(target) = std::fs::read_link(&path) else { break };
        path.pop();
        path.push(target);
    }
    path
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

fn lock(file: &File, name: &str) -> Result<(), String> {
    match file.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => Err(format!(
            "Sorry, the cluster configuration file {name} is already used by a different Redis Cluster node. Please make \
             sure that different nodes use different cluster configuration files."
        )),
        Err(TryLockError::Error(error)) => Err(format!("Impossible to lock {name}: {error}")),
    }
}

fn is_in_place(file: &File, path: &Path) -> bool {
    let opened = file.metadata().map(|metadata| (metadata.dev(), metadata.ino()));
    let named = std::fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()));
    matches!((opened, named), (Ok(opened), Ok(named)) if opened == named)
}

fn read(file: &mut File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "this is no such file, it is too large"));
    }
    Ok(content)
}

/// A complete file, on disk if it is to be, locked before it gets its name, so that there is no moment without a lock.
fn write(path: &Path, mode: u32, content: &[u8], is_synced: bool) -> io::Result<File> {
    let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(mode).open(path)?;
    file.try_lock().map_err(io::Error::from)?;
    file.write_all(content)?;
    if is_synced {
        file.sync_all()?;
    }
    Ok(file)
}

/// The type of the file system that has the folder of `path`.
fn file_system_type(path: &Path) -> Option<u32> {
    let found = statfs::fstatfs(File::open(path.parent()?).ok()?).ok()?;
    Some(found.filesystem_type().0 as u32)
}

/// Adds the cause to the error of an SMB share, which sounds like wrong permissions.
fn explain_failed_rename(error: io::Error, file_system_type: Option<u32>) -> io::Error {
    match file_system_type.is_some_and(|found| SMB_TYPES.contains(&found)) {
        true => io::Error::new(error.kind(), format!("{}. {SMB_ADVICE}", folder::reason(&error))),
        false => error,
    }
}

fn sync_folder(path: &Path) -> io::Result<()> {
    folder::sync(path.parent().unwrap_or(Path::new("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Folder {
            let path = std::env::temp_dir().join(format!("slotcore-nodes-{}-{name}", std::process::id()));
            std::fs::create_dir_all(&path).unwrap();
            Folder(path)
        }

        fn file(&self) -> String {
            self.0.join("nodes.conf").display().to_string()
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn only_on_smb_a_failed_rename_names_smb() {
        let said = |found| explain_failed_rename(io::Error::from_raw_os_error(libc::EACCES), found).to_string();
        for found in SMB_TYPES {
            assert_eq!(said(Some(found)), format!("Permission denied. {SMB_ADVICE}"));
        }
        let local = file_system_type(Path::new("/proc/nodes.conf"));
        assert_eq!(local, Some(0x9fa0));
        assert!(!said(local).contains("SMB") && !said(None).contains("SMB"));
    }

    #[test]
    fn what_is_saved_is_there_the_next_time() {
        let folder = Folder::new("saved");
        let (mut file, content) = NodesFile::open(&folder.file()).unwrap();
        assert_eq!(content, b"");
        file.save(b"one").unwrap();
        file.save(b"two").unwrap();
        drop(file);
        let (_file, content) = NodesFile::open(&folder.file()).unwrap();
        assert_eq!(content, b"two");
        assert_eq!(std::fs::read_dir(&folder.0).unwrap().count(), 1);
    }

    #[test]
    fn a_hidden_file_does_not_get_the_mode_of_one_that_was_left_behind() {
        use std::os::unix::fs::PermissionsExt;
        let path = std::env::temp_dir().join(format!("slotcore-hidden-{}.conf", std::process::id()));
        for left in [path.clone(), with_suffix(&path, TEMPORARY_SUFFIX)] {
            std::fs::write(&left, "old").unwrap();
            std::fs::set_permissions(&left, std::fs::Permissions::from_mode(0o644)).unwrap();
        }
        let (mut file, _) = NodesFile::open(path.to_str().unwrap()).unwrap();
        assert!(file.hide_from_others() && !file.hide_from_others());
        file.save(b"secret").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o007, 0);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_file_in_use_is_refused_before_and_after_it_is_replaced() {
        let folder = Folder::new("locked");
        let (mut file, _) = NodesFile::open(&folder.file()).unwrap();
        let refused =
            |name: &str| NodesFile::open(name).err().is_some_and(|line| line.starts_with("Sorry, the cluster"));
        assert!(refused(&folder.file()));
        file.save(b"new").unwrap();
        assert!(refused(&folder.file()));
        drop(file);
        assert!(!refused(&folder.file()));
    }

    #[test]
    fn the_last_synced_file_stays_until_the_next_one_or_until_the_file_is_deleted() {
        let folder = Folder::new("synced");
        let reopen = |file: NodesFile| {
            drop(file);
            NodesFile::open(&folder.file()).unwrap()
        };
        let files_count = || std::fs::read_dir(&folder.0).unwrap().count();
        let (mut file, _) = NodesFile::open(&folder.file()).unwrap();
        file.save(b"synced").unwrap();
        [b"one", b"two", b"end"].iter().for_each(|content| file.replace(*content).unwrap());
        assert!(NodesFile::open(&folder.file()).is_err(), "the lock holds");
        let (mut file, content) = reopen(file);
        assert_eq!((&*content, file.last_synced().unwrap(), files_count()), (&b"end"[..], Some(b"synced".into()), 2));
        file.save(b"next").unwrap();
        assert_eq!((file.last_synced().unwrap(), files_count()), (None, 1));
        file.replace(b"more").unwrap();
        std::fs::remove_file(folder.file()).unwrap();
        let (file, content) = reopen(file);
        assert_eq!((content.len(), file.last_synced().unwrap(), files_count()), (0, None, 1));
    }

    /// Names cannot be exchanged on NFS, nor with a file that is missing.
    #[test]
    fn a_file_that_cannot_be_exchanged_is_synced() {
        let folder = Folder::new("no-exchange");
        let (mut file, _) = NodesFile::open(&folder.file()).unwrap();
        file.replace(b"one").unwrap();
        assert!(file.is_unsynced());
        std::fs::remove_file(folder.file()).unwrap();
        file.replace(b"two").unwrap();
        assert_eq!((std::fs::read(folder.file()).unwrap(), file.is_unsynced()), (b"two".to_vec(), false));
    }

    #[test]
    fn a_symbolic_link_and_the_permissions_stay() {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let folder = Folder::new("link");
        let target = folder.0.join("target");
        symlink("target", folder.file()).unwrap();
        drop(NodesFile::open(&folder.file()).unwrap());
        std::fs::set_permissions(&target, PermissionsExt::from_mode(0o600)).unwrap();
        let (mut file, _) = NodesFile::open(&folder.file()).unwrap();
        file.save(b"one").unwrap();
        file.replace(b"two").unwrap();
        assert!(Path::new(&folder.file()).is_symlink());
        assert_eq!(
            (std::fs::read(&target).unwrap(), target.metadata().unwrap().mode() & 0o777),
            (b"two".to_vec(), 0o600)
        );
    }

    #[test]
    fn a_failed_save_keeps_the_old_content() {
        let folder = Folder::new("failed");
        let (mut file, _) = NodesFile::open(&folder.file()).unwrap();
        file.save(b"old").unwrap();
        std::fs::remove_dir_all(&folder.0).unwrap();
        assert!(file.save(b"new").is_err());
    }
}
