//! What drivers need to reply to requests.

use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::persistence::aof::changed_slots::KeyScope;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// What decides whether a reply waits for the append-only file. It is taken before the request runs.
#[derive(Clone, Copy, Debug)]
pub struct ReplyScope {
    /// What the core had recorded before the request (`Journal::recorded_bytes`).
    pub start_position: u64,
    pub keys: KeyScope,
}

impl ReplyScope {
    /// The scope of the reply to a request about these keys that is about to run.
    #[inline]
    pub fn new(core: &Core, keys: KeyScope) -> ReplyScope {
        ReplyScope { start_position: core.journal.recorded_bytes(), keys }
    }
}

/// A reply that is this error.
pub fn error_reply(error: &CommandError) -> Box<ReplyBuffer> {
    let mut reply = Box::new(ReplyBuffer::new());
    Reply::new(&mut reply, RespVersion::V2).error(error.line());
    reply
}

/// A reply that is OK.
pub fn ok_reply() -> Box<ReplyBuffer> {
    let mut reply = Box::new(ReplyBuffer::new());
    Reply::new(&mut reply, RespVersion::V2).ok();
    reply
}
