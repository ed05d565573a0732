//! Who has nodes.conf: core 0, or the thread that writes it. So writes never overlap, and have one order.

use std::io;

use super::journal::{Content, Journal};
use super::machine::Draft;

/// One write of the file, for a thread that is no core.
pub struct Save {
    file: Journal,
    content: Content,
    is_synced: bool,
}

/// A [`Save`] that has run.
pub struct Saved {
    file: Journal,
    outcome: io::Result<()>,
}

impl Save {
    /// Writes the file. This blocks.
    pub fn run(self) -> Saved {
        let Save { mut file, content, is_synced } = self;
        let outcome = file.write(content, is_synced);
        Saved { file, outcome }
    }
}

/// A [`Save`] under way. Its result is taken once.
pub trait SaveTask: Send {
    /// The result, if the save has ended.
    fn poll(&mut self) -> Option<Saved>;

    /// Blocks until it has ended.
    fn wait(&mut self) -> Saved;
}

/// The file, and the draft that is on its way into it.
pub(super) struct Store {
    /// `None` while a [`Save`] has it.
    file: Option<Journal>,
    task: Option<Box<dyn SaveTask>>,
    draft: Option<Draft>,
}

impl Store {
    pub fn new(file: Journal) -> Store {
        Store { file: Some(file), task: None, draft: None }
    }

    #[inline]
    pub fn is_busy(&self) -> bool {
        self.file.is_none()
    }

    /// Lends the file out. [`Store::watch`] must follow.
    pub fn begin(&mut self, content: Content, draft: Draft, is_synced: bool) -> Option<Save> {
        let file = self.file.take()?;
        self.draft = Some(draft);
        Some(Save { file, content, is_synced })
    }

    pub fn watch(&mut self, task: Box<dyn SaveTask>) {
        self.task = Some(task);
    }

    /// The outcome of the save under way, if it has ended.
    #[inline]
    pub fn poll(&mut self) -> Option<io::Result<Draft>> {
        let saved = self.task.as_mut()?.poll()?;
        self.end(saved)
    }

    /// Blocks until the file is free. Also returns the outcome of the save that was under way.
    pub fn wait(&mut self) -> (&mut Journal, Option<io::Result<Draft>>) {
        let saved = self.task.as_mut().map(|task| task.wait());
        let outcome = saved.and_then(|saved| self.end(saved));
        (self.file.as_mut().expect("every save is watched"), outcome)
    }

    fn end(&mut self, Saved { file, outcome }: Saved) -> Option<io::Result<Draft>> {
        self.file = Some(file);
        self.task = None;
        self.draft.take().map(|draft| outcome.map(|()| draft))
    }
}
