//! Builds a large value in the target piece by piece, under a temporary name, and renames it. So neither side holds its
//! serialized form, and an interruption leaves no partial value under the key.

use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use super::CHUNK_BYTES;
use super::pipeline::{Pipeline, Purpose};
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::base::slot::{Slot, key_slot};
use crate::persistence::rdb::PlainType;

/// About what RESP adds to each word.
const HEADER_BYTES: usize = 16;
/// The temporary key expires so long after a piece, in case the run is killed.
const LIFETIME: Duration = Duration::from_secs(900);
/// Its expiry is put off so often.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// Words in one buffer.
#[derive(Clone, Default)]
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

    /// The length of all words together.
    pub fn bytes_count(&self) -> usize {
        self.bytes.len()
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// A value that is being built.
#[derive(Clone)]
pub struct Partial {
    plain_type: PlainType,
    slot: Slot,
    /// The temporary key. It has an expiry. If the target loses the key, a later piece creates it without one.
    pub key: Vec<u8>,
    /// When that expiry was last set. `None` before the first piece.
    renewed: Option<Instant>,
    /// The length of the whole string. 0 for other types.
    string_bytes: usize,
    /// The bytes and the number of the words that were sent.
    sent_bytes: usize,
    sent_count: usize,
    /// The elements of the next request.
    piece: Words,
}

impl Partial {
    /// A value for `key`.
    pub fn new(key: &[u8], plain_type: PlainType, string_bytes: usize) -> Partial {
        Partial {
            plain_type,
            slot: key_slot(key),
            key: temporary_key(key),
            renewed: None,
            string_bytes,
            sent_bytes: 0,
            sent_count: 0,
            piece: Words::default(),
        }
    }

    /// Adds an element, and queues the piece before it if that is full.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn add(&mut self, words: &[&[u8]], pipeline: &mut Pipeline) -> Result<(), Failure> {
        let bytes = self.piece.bytes.len() + words.iter().map(|word| word.len()).sum::<usize>();
        if bytes + (self.piece.ends.len() + words.len()) * HEADER_BYTES > CHUNK_BYTES && !self.piece.ends.is_empty() {
            self.flush(pipeline)?;
        }
        self.piece.extend(words);
        Ok(())
    }

    /// Sends the last piece, and waits for all. Returns false if the target has lost the key meanwhile, or has a piece twice.
    /// Refusals of pieces are left in the pipeline.
    ///
    /// # Errors
    /// Those of [`Pipeline::query`], or the target refuses the last piece of a list.
    pub fn finish(&mut self, pipeline: &mut Pipeline) -> Result<bool, Failure> {
        let mut has_right_length = true;
        if self.plain_type == PlainType::List {
            // A piece whose reply was lost has been repeated. The reply to the last one tells whether that did harm.
            pipeline.drain()?;
            let length = (self.sent_count + self.piece.ends.len()) as i64;
            has_right_length = match pipeline.ask_owner(self.slot, &self.request(""))? {
                error @ Reply::Error(_) => {
                    return Err(Failure::line(format!("the target refuses RPUSH: {}", error.text())));
                }
                reply => reply == Reply::Integer(length),
            };
            self.renew(pipeline)?;
        } else {
            self.flush(pipeline)?;
            pipeline.drain()?;
        }
        let expiry = pipeline.query("PEXPIRETIME", [self.key.as_slice()].into_iter())?;
        Ok(has_right_length && matches!(expiry[..], [Reply::Integer(1..)]))
    }

    /// Gives the value its expiry unless `expiry_ms` is 0, and then its key. Returns the reply to RENAME or RENAMENX.
    ///
    /// # Errors
    /// Those of [`Pipeline::push`].
    pub fn rename(
        &self,
        key: &[u8],
        expiry_ms: i64,
        replaces: bool,
        pipeline: &mut Pipeline,
    ) -> Result<Reply, Failure> {
        match expiry_ms {
            0 => self.run(b"PERSIST", &[], pipeline)?,
            _ => self.run(b"PEXPIREAT", &[expiry_ms.to_string().as_bytes()], pipeline)?,
        }
        pipeline.ask_owner(self.slot, &[if replaces { b"RENAME" } else { b"RENAMENX" }, &self.key, key])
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

    /// Queues the elements that were added.
    fn flush(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        if self.renewed.is_none() && self.plain_type == PlainType::String {
            // The string gets its whole size at once, so that the target never copies it.
            let last = self.string_bytes.saturating_sub(1).to_string();
            self.run(b"SETRANGE", &[last.as_bytes(), b"\0"], pipeline)?;
        }
        let purpose = if self.plain_type == PlainType::List { Purpose::Piece } else { Purpose::Repeatable };
        pipeline.push(self.slot, purpose, &self.request(&self.sent_bytes.to_string()))?;
        self.sent_bytes += self.piece.bytes.len();
        self.sent_count += self.piece.ends.len();
        self.piece.clear();
        self.renew(pipeline)
    }

    /// Gives the temporary key its expiry, or puts that off if it is due.
    fn renew(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        if self.renewed.is_some_and(|renewed| renewed.elapsed() < RENEWAL_INTERVAL) {
            return Ok(());
        }
        pipeline.drain()?;
        let lifetime = LIFETIME.as_secs().to_string();
        let condition: &[u8] = if self.renewed.replace(Instant::now()).is_some() { b"XX" } else { b"NX" };
        self.run(b"EXPIRE", &[lifetime.as_bytes(), condition], pipeline)
    }

    /// The request that adds the piece. A string needs its `offset`.
    fn request<'a>(&'a self, offset: &'a str) -> Vec<&'a [u8]> {
        let command: &[u8] = match self.plain_type {
            PlainType::String => return vec![b"SETRANGE", &self.key, offset.as_bytes(), &self.piece.bytes],
            PlainType::List => b"RPUSH",
            PlainType::Set => b"SADD",
            PlainType::SortedSet => b"ZADD",
            PlainType::Hash => b"HSET",
        };
        [command, &self.key].into_iter().chain(self.piece.iter()).collect()
    }
}

/// A name in the slot of `key` that no other run uses. It begins with `key`, so that the user's rights cover it.
fn temporary_key(key: &[u8]) -> Vec<u8> {
    let random = std::hash::RandomState::new().hash_one(key);
    let mut names = (0_u32..).map(|number| [key, format!(":slotcore-partial:{random:x}:{number}").as_bytes()].concat());
    let slot = key_slot(key);
    names.find(|name| key_slot(name) == slot).expect("the numbers reach every slot")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_key_is_new_each_time_and_has_the_beginning_and_the_slot_of_its_key() {
        for key in [&b"app:list"[..], b"", b"{tag}x", b"{}x", b"a{b"] {
            let [one, other] = [temporary_key(key), temporary_key(key)];
            assert!(one != other && one.starts_with(key) && key_slot(&one) == key_slot(key));
        }
    }
}
