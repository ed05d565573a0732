//! Turns append-only files into a snapshot, so that `restore` can load them and commands keep one implementation.
//!
//! A private node of this program replays the files and saves. A start changes files: it completes them from their tails, and
//! cuts off torn ends. So the node gets a copy, in a folder in `TMPDIR` that only this user can enter. It has no port, only a
//! Unix socket in that folder. The node and the folder are gone before the first key is loaded.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::SigSet;

use super::follow::Interrupt;
use super::origins::{AppendOnlyFiles, shown};
use super::{entries_of, file_failure};
use crate::admin::Failure;
use crate::admin::monitor::text::escaped;
use crate::admin::names::{self, Names};
use crate::admin::output::Output;
use crate::admin::reply::{Reply, read_reply};
use crate::admin::stream::Stream;
use crate::base::folder::reason;
use crate::base::random::Random;
use crate::base::words::quote_into;
use crate::resp::write_request;

/// The names in the private folder.
const FILES_FOLDER: &str = "appendonlydir";
const SINGLE_FILE: &str = "appendonly.aof";
const SNAPSHOT: &str = "dump.rdb";
const SOCKET: &str = "node.sock";
const LOG: &str = "log";
const ERRORS: &str = "errors";

/// The settings of the node that wrote the files are unknown, so the limits are the widest.
const SETTINGS: &str = "\
port 0
cores 1
appendonly yes
auto-aof-rewrite-percentage 0
save \"\"
databases 65536
proto-max-bulk-len 1000gb
loglevel warning
hide-user-data-from-log no
";

/// Signals and the end of the node are noticed within this time, or after so many bytes of a file.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const COPY_STEP_BYTES: u64 = 64 << 20;

/// Returns an RDB file without a name that has what a node would load from `files`. These stay unchanged.
///
/// # Errors
/// The files are damaged, `TMPDIR` or the memory is too small, or a signal has arrived.
pub fn to_snapshot(files: &AppendOnlyFiles, output: &mut Output) -> Result<File, Failure> {
    output.begin(&format!("Replaying {}", shown(files.path())));
    // A signal must not end this process while the node and the folder exist.
    let mask = SigSet::thread_get_mask();
    let outcome = Interrupt::catch().and_then(|interrupt| replay(files, &interrupt, output));
    _ = mask.and_then(|mask| mask.thread_set_mask());
    outcome.map_err(|why| Failure::line(format!("cannot replay {}: {}", shown(files.path()), why.text())))
}

fn replay(files: &AppendOnlyFiles, interrupt: &Interrupt, output: &mut Output) -> Result<File, Failure> {
    let folder = PrivateFolder::create()?;
    let file_name = folder.fill(files, interrupt)?;
    let mut node = PrivateNode::start(&folder.0, file_name)
        .map_err(|error| Failure::line(format!("a node does not start: {}", reason(&error))))?;
    let saved = node.save(interrupt);
    // These lines say which writes are lost, as at the end of a torn file. After a failure, any line may have the cause.
    for line in folder.lines_of(LOG).iter().filter_map(|line| Some(line.split_once(" # ")?.1)) {
        if line.contains("AOF") || saved.is_err() && !line.contains(" is starting: ") {
            output.warning(&format!("the node that replays a copy of the files says: {line}"));
        }
    }
    saved.map_err(|why| folder.lines_of(ERRORS).pop().map_or(why, Failure::line))?;
    let path = folder.0.join(SNAPSHOT);
    File::open(&path).map_err(|error| file_failure(&path, &error))
}

fn check_signals(interrupt: &Interrupt) -> Result<(), Failure> {
    interrupt.take().map_or(Ok(()), |signal| Err(Failure::line(format!("stopped by {signal}"))))
}

/// The `dir` of the private node. It is removed with this value.
struct PrivateFolder(PathBuf);

impl PrivateFolder {
    fn create() -> Result<PrivateFolder, Failure> {
        let path = std::env::temp_dir().join(format!("slotcore-replay-{:016x}", Random::from_entropy().next_u64()));
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| lack_of_room(&path, &error))?;
        Ok(PrivateFolder(path))
    }

    /// Copies the files to where a node looks for them. Returns their `appendfilename`.
    fn fill<'f>(&self, files: &'f AppendOnlyFiles, interrupt: &Interrupt) -> Result<&'f OsStr, Failure> {
        let AppendOnlyFiles::Manifest(manifest) = files else {
            return copy_file(files.path(), &self.0.join(SINGLE_FILE), interrupt).map(|()| OsStr::new(SINGLE_FILE));
        };
        let to = self.0.join(FILES_FOLDER);
        fs::create_dir(&to).map_err(|error| lack_of_room(&to, &error))?;
        // A manifest may name any file beside it, and does not name the tails.
        let from = manifest.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        for file in entries_of(from)?.iter().filter(|file| file.is_file()) {
            copy_file(file, &to.join(file.file_name().unwrap_or_default()), interrupt)?;
        }
        Ok(manifest.file_stem().unwrap_or_default())
    }

    /// What the node has written to this file, safe to show.
    fn lines_of(&self, name: &str) -> Vec<String> {
        let bytes = fs::read(self.0.join(name)).unwrap_or_default();
        let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        lines.map(|line| escaped(line, usize::MAX)).collect()
    }
}

impl Drop for PrivateFolder {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

/// The copy is writable, and keeps the time of the file, by which a start judges torn ends.
fn copy_file(from: &Path, to: &Path, interrupt: &Interrupt) -> Result<(), Failure> {
    let source = File::open(from).map_err(|error| file_failure(from, &error))?;
    let failure = |error: io::Error| lack_of_room(to, &error);
    let mut copy = File::create_new(to).map_err(failure)?;
    while io::copy(&mut (&source).take(COPY_STEP_BYTES), &mut copy).map_err(failure)? > 0 {
        check_signals(interrupt)?;
    }
    source.metadata().and_then(|source| copy.set_modified(source.modified()?)).map_err(failure)
}

fn lack_of_room(path: &Path, error: &io::Error) -> Failure {
    let advice = "set TMPDIR to a folder with room for the files and a snapshot";
    Failure::line(format!("{}: {}; {advice}", shown(path), reason(error)))
}

/// The process that replays the files. It is killed with this value.
struct PrivateNode {
    process: Child,
    /// Its `dir`, open. The path in `TMPDIR` may be too long for a socket.
    folder: File,
}

impl PrivateNode {
    fn start(folder: &Path, file_name: &OsStr) -> io::Result<PrivateNode> {
        let mut settings = format!(
            "{SETTINGS}unixsocket {SOCKET}\ndbfilename {SNAPSHOT}\nappenddirname {FILES_FOLDER}\nappendfilename "
        )
        .into_bytes();
        quote_into(file_name.as_bytes(), &mut settings);
        settings.push(b'\n');
        fs::write(folder.join("node.conf"), settings)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("node.conf").current_dir(folder).stdin(Stdio::null());
        command.stdout(File::create(folder.join(LOG))?).stderr(File::create(folder.join(ERRORS))?);
        // The environment may have the settings of a real node, such as its port or its primary.
        command.env_clear().envs(std::env::var_os(names::VARIABLE).map(|renamed| (names::VARIABLE, renamed)));
        let folder = File::open(folder)?;
        Ok(PrivateNode { process: command.spawn()?, folder })
    }

    /// Waits until the node has loaded the files and has saved a snapshot. That may take any time.
    fn save(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        let mut request = Vec::new();
        write_request(&mut request, Names::from_environment().apply([&b"SAVE"[..]].into_iter()));
        loop {
            // Without a reply, the node does not listen yet, or is about to end.
            match self.ask(&request, interrupt)? {
                Some(Reply::Error(text)) if !text.starts_with(b"LOADING") => {
                    let reply = escaped(&text, usize::MAX);
                    return Err(Failure::line(format!(
                        "SAVE has failed ({reply}); does TMPDIR have room for a snapshot?"
                    )));
                }
                Some(Reply::Simple(_)) => return Ok(()),
                _ => std::thread::sleep(POLL_INTERVAL),
            }
            check_signals(interrupt)?;
            if let Ok(Some(status)) = self.process.try_wait() {
                return Err(Failure::line(format!(
                    "the node has ended ({status}); does the data set fit into memory?"
                )));
            }
        }
    }

    /// Returns `None` if the connection fails.
    fn ask(&self, request: &[u8], interrupt: &Interrupt) -> Result<Option<Reply>, Failure> {
        let socket = PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", self.folder.as_raw_fd()));
        let sent = Stream::connect_unix(&socket).and_then(|mut stream| {
            stream.write_all(request)?;
            stream.limit(POLL_INTERVAL).map(|()| stream)
        });
        let Ok(mut reader) = sent.map(BufReader::new) else { return Ok(None) };
        let is_overdue = |error: io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted);
        while reader.fill_buf().is_err_and(is_overdue) {
            check_signals(interrupt)?;
        }
        Ok(read_reply(&mut reader).ok())
    }
}

impl Drop for PrivateNode {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
