//! What drivers need to reply to requests.

use crate::engine::error::CommandError;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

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
