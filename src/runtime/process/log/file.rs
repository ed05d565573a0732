//! `logfile`: a file that is reopened when it has been rotated.

use std::fs::{self, File, Metadata as FileFacts, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// The open log file. logrotate renames it without a signal, so each write first checks that the name still leads to it.
pub struct LogFile {
    path: PathBuf,
    file: File,
    /// Which file it is: device and inode.
    identity: (u64, u64),
}

impl LogFile {
    /// Opens the file for appending, and creates it if it is missing.
    pub fn open(path: &str) -> io::Result<LogFile> {
        // `dir` may change.
        let path = std::path::absolute(path)?;
        let file = OpenOptions::new().append(true).create(true).open(&path)?;
        let identity = identity(&file.metadata()?);
        Ok(LogFile { path, file, identity })
    }

    /// Opens the file anew if there is another one, or none. Where that fails, the old one is written to.
    fn follow_name(&mut self) {
        if fs::metadata(&self.path).is_ok_and(|found| identity(&found) == self.identity) {
            return;
        }
        if let Ok(file) = OpenOptions::new().append(true).create(true).open(&self.path)
            && let Ok(found) = file.metadata()
        {
            (self.file, self.identity) = (file, identity(&found));
        }
    }
}

fn identity(file: &FileFacts) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Each line comes as one write.
impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.follow_name();
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_to_a_new_file_once_the_old_one_has_another_name() {
        let folder = std::env::temp_dir().join(format!("slotcore-log-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (path, old) = (folder.join("log"), folder.join("log.1"));
        let mut log = LogFile::open(path.to_str().unwrap()).unwrap();
        log.write_all(b"a\n").unwrap();
        fs::rename(&path, &old).unwrap();
        log.write_all(b"b\n").unwrap();
        log.write_all(b"c\n").unwrap();
        let text = |path| fs::read_to_string(path).unwrap();
        assert_eq!((text(&old), text(&path)), ("a\n".to_owned(), "b\nc\n".to_owned()));
        // Nobody can make a new one.
        fs::rename(&folder, folder.with_extension("moved")).unwrap();
        log.write_all(b"d\n").unwrap();
        assert_eq!(text(&folder.with_extension("moved").join("log")), "b\nc\nd\n");
        fs::remove_dir_all(folder.with_extension("moved")).unwrap();
    }
}
