//! Builds a large value in the target piece by piece, under a temporary name, and renames it. So neither side holds its
//! serialized form, and an interruption leaves no partial value under the key.

use super::CHUNK_BYTES;
use super::pipeline::{Pipeline, Purpose};
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::base::slot::{Slot, key_slot};
use crate::persistence::rdb::PlainType;

/// About what RESP adds to each word.
const HEADER_BYTES: usize = 16;
/// The temporary key expires so long after its first piece, in case the run is killed.
const LIFETIME_MS: i64 = 86_400_000;

/// Words in one buffer.
#[derive(Default)]
pub struct Words {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Words {
    pub fn extend(&mut self, words: &[&[u8]]) {
        for word in words {
            self.bytes.extend_from_slice(word);
            self.ends.push(self.bytes.len());
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[start..*end])
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// A value that is being built.
pub struct Partial {
    plain_type: PlainType,
    slot: Slot,
    /// The temporary key.
    pub key: Vec<u8>,
    /// Its expiry. If the target loses the key, a later piece creates it without one.
    expiry_ms: i64,
    /// The length of the whole string. 0 for other types.
    string_bytes: usize,
    /// The bytes of the elements that were sent.
    sent_bytes: usize,
    has_begun: bool,
    /// The elements of the next request.
    piece: Words,
}

impl Partial {
    /// A value for `key`. `now_ms` is the target's time.
    pub fn new(key: &[u8], plain_type: PlainType, string_bytes: usize, now_ms: i64) -> Partial {
        let slot = key_slot(key);
        Partial {
            plain_type,
            slot,
            key: temporary_key(slot),
            expiry_ms: now_ms + LIFETIME_MS,
            string_bytes,
            sent_bytes: 0,
            has_begun: false,
            piece: Words::default(),
        }
    }

    /// Adds an element, and queues a piece that is full.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn add(&mut self, words: &[&[u8]], pipeline: &mut Pipeline) -> Result<(), Failure> {
        let bytes = self.piece.bytes.len() + words.iter().map(|word| word.len()).sum::<usize>();
        if bytes + (self.piece.ends.len() + words.len()) * HEADER_BYTES > CHUNK_BYTES {
            self.flush(pipeline)?;
        }
        self.piece.extend(words);
        Ok(())
    }

    /// Queues the elements that were added.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn flush(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        if self.piece.ends.is_empty() {
            return Ok(());
        }
        if std::mem::replace(&mut self.has_begun, true) {
            return self.send_piece(pipeline);
        }
        // An interrupted run may have left the key.
        self.run(b"UNLINK", &[], pipeline)?;
        if self.plain_type == PlainType::String {
            // The string gets its whole size at once, so that the target never copies it.
            let last = self.string_bytes.saturating_sub(1).to_string();
            self.run(b"SETRANGE", &[last.as_bytes(), b"\0"], pipeline)?;
        }
        self.send_piece(pipeline)?;
        pipeline.drain()?;
        self.run(b"PEXPIREAT", &[self.expiry_ms.to_string().as_bytes()], pipeline)
    }

    /// Whether the target has kept the temporary key since the first piece. Waits for all earlier requests.
    ///
    /// # Errors
    /// Those of [`Pipeline::query`].
    pub fn is_intact(&self, pipeline: &mut Pipeline) -> Result<bool, Failure> {
        pipeline.drain()?;
        Ok(pipeline.query("PEXPIRETIME", [self.key.as_slice()].into_iter())? == [Reply::Integer(self.expiry_ms)])
    }

    /// Gives the value its key, and its expiry unless `expiry_ms` is 0. If that has passed, the target refuses the RENAME.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn rename(&self, key: &[u8], expiry_ms: i64, pipeline: &mut Pipeline) -> Result<(), Failure> {
        match expiry_ms {
            0 => self.run(b"PERSIST", &[], pipeline)?,
            _ => self.run(b"PEXPIREAT", &[expiry_ms.to_string().as_bytes()], pipeline)?,
        }
        pipeline.push(self.slot, Purpose::Write { key_hash: None }, &[b"RENAME", &self.key, key])?;
        pipeline.drain()
    }

    /// Removes the temporary key, after all earlier requests.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn remove(&self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        pipeline.drain()?;
        self.run(b"UNLINK", &[], pipeline)
    }

    /// Runs a repeatable command on the temporary key, and waits for its reply.
    fn run(&self, command: &[u8], arguments: &[&[u8]], pipeline: &mut Pipeline) -> Result<(), Failure> {
        pipeline.push(self.slot, Purpose::Repeatable, &[&[command, &self.key], arguments].concat())?;
        pipeline.drain()
    }

    fn send_piece(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let (command, purpose): (&[u8], _) = match self.plain_type {
            PlainType::String => (b"SETRANGE", Purpose::Repeatable),
            PlainType::List => (b"RPUSH", Purpose::Write { key_hash: None }),
            PlainType::Set => (b"SADD", Purpose::Repeatable),
            PlainType::SortedSet => (b"ZADD", Purpose::Repeatable),
            PlainType::Hash => (b"HSET", Purpose::Repeatable),
        };
        let offset = self.sent_bytes.to_string();
        let mut words = vec![command, &self.key];
        if self.plain_type == PlainType::String {
            words.extend([offset.as_bytes(), &self.piece.bytes]);
        } else {
            words.extend(self.piece.iter());
        }
        pipeline.push(self.slot, purpose, &words)?;
        self.sent_bytes += self.piece.bytes.len();
        self.piece.clear();
        Ok(())
    }
}

/// A key in `slot` that is the same in every run, so that a repeated run removes what an interrupted one has left.
fn temporary_key(slot: Slot) -> Vec<u8> {
    let mut names = (0_u32..).map(|number| format!("slotcore-partial-value:{number}").into_bytes());
    names.find(|name| key_slot(name) == slot).expect("the numbers reach every slot")
}
