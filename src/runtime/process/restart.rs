//! DEBUG RESTART: when the node has ended, the process executes its program again, as it was started.
//!
//! The process keeps its id, its environment and its standard streams. `main` notes what else a start depends on before it
//! changes any of it.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::stat::umask;
use nix::unistd::{dup2_stdin, execv};

/// Set by a shutdown that is a restart: the pause between the end and the new start.
static DELAY: OnceLock<Duration> = OnceLock::new();

/// How this process was started.
pub struct Invocation {
    program: io::Result<PathBuf>,
    folder: io::Result<PathBuf>,
    /// The command line. The title of the process overwrites the original.
    words: Vec<Vec<u8>>,
    /// The configuration that was read from standard input, if any was.
    input: Option<Vec<u8>>,
}

impl Invocation {
    /// Notes the present program and folder. Must be called before the process changes its folder.
    pub fn new(words: Vec<Vec<u8>>, input: Option<Vec<u8>>) -> Invocation {
        Invocation { program: std::env::current_exe(), folder: std::env::current_dir(), words, input }
    }

    /// Replaces the process with a new start if the node has ended by a restart. Returns otherwise.
    ///
    /// # Errors
    /// One line for the operator: the program or its folder has gone.
    pub fn repeat_if_requested(self) -> Result<(), String> {
        let Some(delay) = DELAY.get() else { return Ok(()) };
        std::thread::sleep(*delay);
        super::log::flush();
        let Err(error) = self.execute();
        Err(format!("Can't restart: {error}"))
    }

    fn execute(self) -> io::Result<!> {
        let program = CString::new(self.program?.as_os_str().as_bytes())?;
        let words = self.words.into_iter().map(CString::new).collect::<Result<Vec<_>, _>>()?;
        std::env::set_current_dir(self.folder?)?;
        if let Some(given) = super::GIVEN_UMASK.get() {
            umask(*given);
        }
        if let Some(input) = self.input {
            let mut file = File::from(memfd_create(c"configuration", MFdFlags::MFD_CLOEXEC)?);
            file.write_all(&input)?;
            file.rewind()?;
            dup2_stdin(&file)?;
        }
        // The signals stay blocked, so a SIGTERM that comes meanwhile ends the new node.
        let Err(error) = execv(&program, &words);
        Err(error.into())
    }
}

/// Has the process start again `delay` after the node has ended.
pub fn request(delay: Duration) {
    let _ = DELAY.set(delay);
}
