//! Keeps a copy of the bytes that a start or `check-aof` cuts off an append-only file: `<file>.<number>.dropped`.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use memchr::memmem;

use super::contents::{End, Flaw, Item, ScanWindow, Scanner};
use crate::base::folder::{self, reason};
use crate::runtime::features::data_dir::owner;

/// Copies what follows the first `kept_bytes` of a file into a new file beside it, durably. Returns its path, and a
/// line for the operator.
///
/// # Errors
/// A line for the operator. Nothing is left of the copy.
pub fn keep_copy(path: &Path, kept_bytes: u64) -> Result<(PathBuf, String), String> {
    let copy = folder::unused_path(path, |number| format!(".{number}.dropped"));
    let (name, copy_name) = (path.display(), copy.display().to_string());
    match copy_rest(path, kept_bytes, &copy) {
        Ok(bytes) => {
            Ok((copy, format!("The {bytes} bytes after offset {kept_bytes} of the AOF {name} are kept in {copy_name}")))
        }
        Err(error) => {
            _ = fs::remove_file(&copy);
            Err(format!(
                "Can't keep the bytes after offset {kept_bytes} of the AOF {name} in {copy_name}: {}",
                reason(&error)
            ))
        }
    }
}

/// Whether the rest of the file is one record that a crash has left unfinished. No client has got a reply to that, so it
/// needs no copy.
///
/// Damage can look the same: a length that has grown takes in all later commands, and so does a transaction whose `EXEC`
/// is misspelt. The answer is false if either may have happened, or if the file cannot be read.
pub fn is_torn_record(path: &Path, end: End) -> bool {
    matches!(end.flaw, Flaw::TornCommand | Flaw::TornTransaction)
        && hides_commands(path, end.usable_bytes) == Some(false)
}

fn hides_commands(path: &Path, offset: u64) -> Option<bool> {
    let (mut window, _) = ScanWindow::open_at(path, offset).ok()?;
    let mut scanner = Scanner::new(offset, None);
    let mut is_first = true;
    loop {
        match scanner.next(&window.bytes, window.offset).ok()? {
            // After its `MULTI`, a transaction has hardly any command without arguments but `EXEC`.
            Some(Item::Command(args)) if !std::mem::take(&mut is_first) && args.len() == 1 => return Some(true),
            Some(_) => {}
            None => {
                if !window.feed(&scanner).ok()? {
                    return Some(has_command_start(&window.bytes));
                }
            }
        }
    }
}

/// Whether a line of these bytes is the head of a command, such as `*3`, with the length of an argument in the next.
fn has_command_start(bytes: &[u8]) -> bool {
    memmem::find_iter(bytes, b"\r\n*").any(|at| {
        let rest = &bytes[at + 3..];
        let digits_count = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        digits_count > 0 && rest[digits_count..].starts_with(b"\r\n$")
    })
}

fn copy_rest(path: &Path, offset: u64, copy_path: &Path) -> io::Result<u64> {
    let mut file = File::open(path)?;
    let model = file.metadata()?;
    let mut copy = File::options().write(true).create_new(true).mode(model.mode() & 0o777).open(copy_path)?;
    owner::hand_over(&copy, &model);
    file.seek(SeekFrom::Start(offset))?;
    let bytes = io::copy(&mut file, &mut copy)?;
    copy.sync_all()?;
    folder::sync(copy_path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
    Ok(bytes)
}
