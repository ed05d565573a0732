//! The survey of a snapshot that a primary sends (`rdb::Survey`), on as many threads as cores may load it.

use crate::base::allowances::Allowances;
use crate::base::consumers::Consumer;
use crate::persistence::rdb::{KeyHashes, RdbError, Survey};
use crate::runtime::process::pages;
use crate::runtime::process::threads::Pool;

const THREAD_NAME: &str = "survey";
/// So many bytes are checked without further threads.
const ALONE_BYTES: usize = 256 << 10;
/// About what a thread holds: its parts of the snapshot, and the pages of its heap.
const BYTES_PER_THREAD: u64 = 4 << 20;

/// Belongs to the thread that receives the snapshot.
pub struct Surveyor {
    survey: Survey,
    cores_count: usize,
    taken_bytes: usize,
    parts: Pool<Result<KeyHashes, RdbError>>,
}

impl Surveyor {
    /// How many of so many cores may check a snapshot, by the memory that loading may hold.
    pub fn threads_count(cores_count: usize, allowances: &Allowances) -> usize {
        (allowances.bytes_of(Consumer::Loading) / BYTES_PER_THREAD).clamp(1, cores_count.max(1) as u64) as usize
    }

    pub fn new(survey: Survey, cores_count: usize) -> Surveyor {
        Surveyor { survey, cores_count, taken_bytes: 0, parts: Pool::new(THREAD_NAME, cores_count) }
    }

    /// See [`Survey::writer_memory_bytes`].
    pub fn writer_memory_bytes(&self) -> Option<u64> {
        self.survey.writer_memory_bytes()
    }

    /// Takes the next bytes of the snapshot.
    ///
    /// # Errors
    /// It cannot be loaded, because of these bytes or earlier ones.
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), RdbError> {
        self.taken_bytes = self.taken_bytes.saturating_add(bytes.len());
        match self.survey.take(bytes)? {
            Some(part) if self.needs_threads() => self.parts.submit(part.len_bytes(), || part.check()),
            Some(part) => self.survey.add_keys(&part.check()?),
            None => {}
        }
        while let Some(keys) = self.parts.next_due() {
            self.survey.add_keys(&keys?);
        }
        Ok(())
    }

    /// All bytes have come. Returns the code of the snapshot's libraries.
    ///
    /// # Errors
    /// It cannot be loaded.
    pub fn finish(mut self) -> Result<Vec<Vec<u8>>, RdbError> {
        let mut checks = Pool::new(THREAD_NAME, if self.needs_threads() { self.cores_count } else { 0 });
        for keys in self.parts {
            self.survey.add_keys(&keys?);
        }
        let (libraries, groups) = self.survey.finish()?;
        // Some types are built to be checked. The load must not find their memory taken.
        pages::purge();
        groups.into_iter().for_each(|keys| checks.submit(0, || keys.check()));
        checks.collect::<Result<(), _>>().map(|()| libraries)
    }

    fn needs_threads(&self) -> bool {
        self.cores_count > 1 && self.taken_bytes > ALONE_BYTES
    }
}
