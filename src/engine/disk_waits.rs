//! Lets a handler of core 0 use files while only its client waits.
//!
//! The handler asks for the work, and passes [`CommandError::AwaitsDisk`] on. When a thread has done the work, the
//! runtime runs the request again from its beginning, and the same call returns the result. So the handler must change
//! nothing before that call. A transaction cannot be put off: there the core waits.

use std::any::Any;

use super::error::CommandError;
use crate::cluster::membership::Requester;

/// What a [`FileJob`] returns.
pub type FileResult = Box<dyn Any + Send>;
/// File calls for a thread that is no core.
pub type FileJob = Box<dyn FnOnce() -> FileResult + Send>;

/// What the runtime and the handlers tell each other.
#[derive(Default)]
pub struct DiskWaits {
    /// The running request, if it may be put off.
    pub attempt: Option<Attempt>,
    /// Blocks until all jobs so far have ended.
    pub await_jobs: Option<Box<dyn Fn()>>,
    /// A job of the kind `Data` has begun. The manager of the append-only files resets this.
    pub has_used_data: bool,
}

/// One run of a request.
pub struct Attempt {
    pub requester: Requester,
    /// The result of the job of the last run.
    pub result: Option<FileResult>,
    /// Whether the request must run again, and which job must end before.
    pub is_put_off: bool,
    pub job: Option<(FileKind, FileJob)>,
    /// It runs again when no snapshot is finishing any more (`Saving::is_finishing`).
    pub awaits_snapshot: bool,
}

/// What a job works on. Jobs of different kinds do not wait for each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// The files of CONFIG, ACL and TLS.
    Settings,
    /// The append-only files.
    Data,
}

impl DiskWaits {
    /// Has the request run again. Does nothing in a transaction.
    ///
    /// # Errors
    /// `AwaitsDisk`.
    pub fn put_off(&mut self) -> Result<(), CommandError> {
        let Some(attempt) = &mut self.attempt else { return Ok(()) };
        attempt.is_put_off = true;
        Err(CommandError::AwaitsDisk)
    }

    /// Like [`DiskWaits::put_off`], until the snapshot that is finishing has ended.
    ///
    /// # Errors
    /// `AwaitsDisk`.
    pub fn await_snapshot(&mut self) -> Result<(), CommandError> {
        self.attempt.iter_mut().for_each(|attempt| attempt.awaits_snapshot = true);
        self.put_off()
    }

    /// Returns the result of `job`. Jobs run in the order in which they were asked for.
    ///
    /// # Errors
    /// `AwaitsDisk`.
    pub fn run<T: Send + 'static>(&mut self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, CommandError> {
        self.run_on(FileKind::Settings, job)
    }

    /// Like [`DiskWaits::run`], for any kind of files.
    ///
    /// # Errors
    /// `AwaitsDisk`.
    pub fn run_on<T: Send + 'static>(
        &mut self,
        kind: FileKind,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        self.has_used_data |= kind == FileKind::Data;
        let Some(attempt) = &mut self.attempt else { return Ok(self.run_now(job)) };
        if let Some(Ok(result)) = attempt.result.take().map(FileResult::downcast::<T>) {
            return Ok(*result);
        }
        attempt.job = Some((kind, Box::new(|| Box::new(job()))));
        attempt.is_put_off = true;
        Err(CommandError::AwaitsDisk)
    }

    /// Runs `job` on the core, after all earlier ones.
    pub fn run_now<T>(&self, job: impl FnOnce() -> T) -> T {
        if let Some(await_jobs) = &self.await_jobs {
            await_jobs();
        }
        job()
    }
}
