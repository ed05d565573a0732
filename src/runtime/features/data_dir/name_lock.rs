//! Tells the nodes of one folder which of them uses which snapshot name, and chooses the name of a node that starts.
//!
//! A node holds a shared lock on one byte of `dir` itself (`F_OFD_SETLK`). So no file is needed, and the lock ends with the
//! process, also in another container. The byte's offset is a hash of the name, followed by the node's port. A node that
//! shuts down also locks the byte after the last port.
//!
//! Where the folder cannot be locked, or the nodes are on different machines, each takes the name for its own. `place` then
//! still keeps their snapshots.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use xxhash_rust::xxh3::xxh3_64;

use super::copies::{Copies, paths_in};
use super::snapshot_file::SnapshotFile;
use super::stored_files::StoredFiles;
use crate::base::folder;
use crate::config::Config;
use crate::persistence::copies::Reason;

/// How many bytes stand for the ports. The next one stands for a shutdown.
const PORTS_COUNT: i64 = 1 << 16;
/// The pause between two looks at another node's lock.
const PAUSE: Duration = Duration::from_millis(10);
/// A node waits so many pauses for others that choose their names at the same moment.
const CHOICE_PAUSES_MAX: usize = 50;

/// The lock for one name. It is released when this is dropped.
pub struct NameLock {
    folder: File,
    /// The offset of the byte for port 0.
    first_byte: i64,
}

impl NameLock {
    /// Opens `dir`, and locks nothing yet. `None` if the folder cannot be read.
    fn open(dir: &str, name: &str) -> Option<NameLock> {
        let first_byte = ((xxh3_64(name.as_bytes()) >> 19) << 17).cast_signed();
        Some(NameLock { folder: File::open(dir).ok()?, first_byte })
    }

    /// Locks the present `dbfilename`, whoever else uses it.
    pub fn take(config: &Config) -> Option<NameLock> {
        let lock = NameLock::open(&config.dir, &config.dbfilename)?;
        lock.set(config.main_port().into(), libc::F_RDLCK).ok().map(|()| lock)
    }

    /// Says whether this node shuts down. Its successor waits for its last snapshot meanwhile.
    pub fn set_stopping(&self, is_stopping: bool) {
        _ = self.set(PORTS_COUNT, if is_stopping { libc::F_RDLCK } else { libc::F_UNLCK });
    }

    /// Whether another process uses the name.
    pub fn has_other_user(&self) -> bool {
        self.is_locked(0, PORTS_COUNT)
    }

    fn has_user_with_port(&self, port: u16) -> bool {
        self.is_locked(port.into(), 1)
    }

    fn is_user_stopping(&self) -> bool {
        self.is_locked(PORTS_COUNT, 1)
    }

    fn set(&self, byte: i64, kind: libc::c_int) -> io::Result<()> {
        fcntl(&self.folder, FcntlArg::F_OFD_SETLK(&self.range(byte, 1, kind))).map(drop).map_err(io::Error::from)
    }

    /// Whether another process has locked one of these bytes.
    fn is_locked(&self, first: i64, count: i64) -> bool {
        let mut range = self.range(first, count, libc::F_WRLCK);
        fcntl(&self.folder, FcntlArg::F_OFD_GETLK(&mut range)).is_ok() && range.l_type != libc::F_UNLCK as libc::c_short
    }

    fn range(&self, first: i64, count: i64, kind: libc::c_int) -> libc::flock {
        libc::flock {
            l_type: kind as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: self.first_byte + first,
            l_len: count,
            l_pid: 0,
        }
    }
}

/// Chooses and locks the snapshot name of a node that starts. Waits while the last user of that name shuts down.
///
/// `dbfilename` becomes the name with the node's port if that file is still needed, or if a node with another port uses the
/// configured name. A process with the same port is this node's predecessor, in another container for example.
pub fn choose(config: &mut Config) -> Option<NameLock> {
    let port = config.main_port();
    let port_name = name_with_port(&config.dbfilename, port);
    let configured = NameLock::open(&config.dir, &config.dbfilename)?;
    let with_port = NameLock::open(&config.dir, &port_name)?;
    let mut has_waited = false;
    loop {
        let turn = take_turn(&config.dir);
        if !with_port.has_other_user() {
            give_up_port_name(config, &port_name, !configured.has_other_user());
        }
        let had_port_name = with_port.has_other_user() || Path::new(&config.dir).join(&port_name).is_file();
        let (name, lock) = if had_port_name { (&port_name, &with_port) } else { (&config.dbfilename, &configured) };
        if lock.is_user_stopping() {
            if !std::mem::replace(&mut has_waited, true) {
                tracing::warn!("Waiting for the process that uses {name}, which is shutting down");
            }
            drop(turn);
            std::thread::sleep(PAUSE);
            continue;
        }
        if had_port_name {
            tracing::warn!("This node's snapshot is {port_name}, as it was when a node last ran here on this port");
            config.use_port_snapshot(port_name);
        } else if configured.has_other_user() && !configured.has_user_with_port(port) {
            tracing::warn!("Another node uses {name} in {}. This node's snapshot is {port_name}", config.dir);
            config.use_port_snapshot(port_name);
        } else if configured.has_other_user() {
            tracing::warn!("Another process with this port uses {name} in {}. The two share that name", config.dir);
        }
        return NameLock::take(config);
    }
}

/// The snapshots with a port name that no running node uses.
pub fn unused_port_snapshots(config: &Config) -> impl Iterator<Item = SnapshotFile> {
    let is_unused_port_name = |name: &str| {
        let port = name.rsplit_once(".port-").and_then(|(_, end)| end.trim_end_matches(".rdb").parse().ok());
        port.is_some_and(|port| name_with_port(&config.dbfilename, port) == name)
            && NameLock::open(&config.dir, name).is_some_and(|lock| !lock.has_other_user())
    };
    let paths = paths_in(Path::new(&config.dir));
    let paths =
        paths.filter(move |path| path.file_name().and_then(|name| name.to_str()).is_some_and(is_unused_port_name));
    paths.filter_map(|path| SnapshotFile::read(&path))
}

/// Ends the use of the name with the node's port if one of the two snapshots covers the other. `is_free` is true if no node uses
/// the configured name. A failure leaves both files as they are.
fn give_up_port_name(config: &Config, port_name: &str, is_free: bool) {
    let (dir, name) = (Path::new(&config.dir), &config.dbfilename);
    let Some(own) = SnapshotFile::read(&dir.join(port_name)) else { return };
    let Some(shared) = SnapshotFile::read(&dir.join(name)) else { return };
    // The node's snapshot says nothing about the later writes in its append-only files.
    let loads_snapshot = !(config.appendonly && StoredFiles::unused(config).exist());
    if loads_snapshot && make_way(config, &own, &shared) && own.remove().is_ok() {
        tracing::warn!("Removed {port_name}, because {name} has gone on from it");
    } else if is_free
        && own.version != shared.version
        && make_way(config, &shared, &own)
        && own.rename(&shared.path).is_ok()
    {
        tracing::warn!("Renamed {port_name} to {name}, which no node uses, and from which it has gone on");
    }
    _ = folder::sync(dir);
}

/// Returns true if the `old` snapshot may go for the `new` one of another node.
///
/// A former replica with writes of its own may be a successor, or a test that has deleted the keys. So the old snapshot is set
/// aside for it. In a cluster or a group, both nodes come back and keep their files.
fn make_way(config: &Config, old: &SnapshotFile, new: &SnapshotFile) -> bool {
    let keep = || Copies::of(config, Default::default()).duplicate_snapshot(&old.path, Reason::OtherNode).is_ok();
    new.continues(old) || new.covers(old) && !config.has_bus() && !new.head.is_empty && (old.head.is_empty || keep())
}

/// Keeps other nodes from choosing until the result is dropped. Some other program may hold this lock for long, so the
/// node goes on without it after a while.
fn take_turn(dir: &str) -> Option<File> {
    let folder = File::open(dir).ok()?;
    for _ in 0..CHOICE_PAUSES_MAX {
        match folder.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::sleep(PAUSE),
            result => return result.ok().map(|()| folder),
        }
    }
    None
}

/// `dump.rdb` becomes `dump.port-6380.rdb`. Operators often call their own files `dump-6380.rdb`, which must not be found.
fn name_with_port(name: &str, port: u16) -> String {
    match name.strip_suffix(".rdb") {
        Some(stem) => format!("{stem}.port-{port}.rdb"),
        None => format!("{name}.port-{port}"),
    }
}
