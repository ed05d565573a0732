//! What a blocking command waits for, for how long, and what it replies if nothing comes.

use crate::base::long_double::LongDouble;
use crate::base::lsn::Lsn;
use crate::base::number::{parse_f64, parse_i64};
use crate::engine::error::CommandError;
use crate::engine::write_log::Copies;
use crate::keyspace::ValueKind;
use crate::resp::{ArgsBuf, Reply};

/// What a command that found nothing waits for.
#[derive(Clone)]
pub struct Wait {
    /// Any of these keys, in the order in which the handler looks at them.
    pub keys: Vec<Vec<u8>>,
    /// Only a value of this kind ends the wait.
    pub kind: ValueKind,
    /// The handler is run again also when a key goes away or changes its kind (XREADGROUP).
    pub or_removed: bool,
    /// Waiters with the same name here take turns at the same entries. If one finds none, so would the others.
    pub group: Option<Box<[u8]>>,
    pub timeout: Timeout,
    /// The handler is run again after so many milliseconds, although no key has changed (XREADGROUP CLAIM).
    pub retry_ms: Option<u64>,
    /// The reply when the client must not wait. When the time is over it is a null array for all who wait for keys.
    pub nothing: Nothing,
    /// What to run in place of the request (XREAD has found out what `$` means).
    pub request: Option<ArgsBuf>,
}

impl Wait {
    /// A wait until one of `keys` has a value of this kind. The request is then run again unchanged.
    pub fn for_keys(keys: Vec<Vec<u8>>, kind: ValueKind, timeout: Timeout, nothing: Nothing) -> Wait {
        Wait { keys, kind, or_removed: false, group: None, timeout, retry_ms: None, nothing, request: None }
    }
}

/// The reply that says: nothing came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    Null,
    NullArray,
    /// Of WAIT and WAITAOF: the counts so far.
    Copies(CopiesWait),
}

/// How many copies of its writes a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// WAIT.
    Applied { replicas: usize },
    /// WAITAOF. With `here`, this node must have fsynced them too.
    Synced { here: bool, replicas: usize },
}

/// The wait of WAIT or WAITAOF for the writes up to `lsn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiesWait {
    pub lsn: Lsn,
    pub wanted: Wanted,
    pub copies: Copies,
}

impl CopiesWait {
    pub fn lacks_replicas(&self) -> bool {
        match self.wanted {
            Wanted::Applied { replicas } => self.copies.applied < replicas,
            Wanted::Synced { replicas, .. } => self.copies.synced < replicas,
        }
    }

    pub fn lacks_file(&self) -> bool {
        matches!(self.wanted, Wanted::Synced { here: true, .. }) && !self.copies.is_synced_here
    }

    pub fn is_over(&self) -> bool {
        !self.lacks_replicas() && !self.lacks_file()
    }

    /// Writes the reply with the counts so far.
    pub fn write(&self, reply: &mut Reply<'_>) {
        match self.wanted {
            Wanted::Applied { .. } => reply.integer(self.copies.applied as i64),
            Wanted::Synced { .. } => {
                reply.array(2);
                reply.integer(i64::from(self.copies.is_synced_here));
                reply.integer(self.copies.synced as i64);
            }
        }
    }
}

/// Redis refuses a timeout whose end, as a Unix time in milliseconds, overflows 63 bits. From this one on, it has done
/// so since 2023.
const TIMEOUT_OUT_OF_RANGE_MS: u64 = i64::MAX as u64 - 1_700_000_000_000;

/// How long to wait, in milliseconds; `None` for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout(pub Option<u64>);

impl Timeout {
    /// Seconds with a fraction, 0 for ever; rounded up to milliseconds.
    ///
    /// # Errors
    /// Redis's texts for what is no number, negative or too large.
    pub fn seconds(argument: &[u8]) -> Result<Timeout, CommandError> {
        let seconds = match parse_f64(argument) {
            Some(seconds) => seconds,
            // Redis reads a wider float.
            None if LongDouble::parse(argument).is_some() => f64::INFINITY,
            None => return Err(CommandError::text_static("ERR timeout is not a float or out of range")),
        };
        Timeout::of((seconds * 1000.0).ceil() as i64)
    }

    /// Whole milliseconds, 0 for ever.
    ///
    /// # Errors
    /// Redis's texts for what is no integer, negative or too large.
    pub fn milliseconds(argument: &[u8]) -> Result<Timeout, CommandError> {
        let millis =
            parse_i64(argument).ok_or(CommandError::text_static("ERR timeout is not an integer or out of range"))?;
        Timeout::of(millis)
    }

    fn of(millis: i64) -> Result<Timeout, CommandError> {
        match u64::try_from(millis) {
            Err(_) => Err(CommandError::text_static("ERR timeout is negative")),
            Ok(0) => Ok(Timeout(None)),
            Ok(TIMEOUT_OUT_OF_RANGE_MS..) => Err(CommandError::text_static("ERR timeout is out of range")),
            Ok(millis) => Ok(Timeout(Some(millis))),
        }
    }
}

impl Nothing {
    pub fn write(self, reply: &mut Reply<'_>) {
        match self {
            Nothing::Null => reply.null(),
            Nothing::NullArray => reply.null_array(),
            Nothing::Copies(wait) => wait.write(reply),
        }
    }
}

/// WAITAOF without append-only files.
pub fn no_files() -> CommandError {
    CommandError::text_static("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
}

/// A wait that no key ends.
pub fn waits(timeout: Timeout, nothing: Nothing) -> Wait {
    Wait::for_keys(Vec::new(), ValueKind::String, timeout, nothing)
}
