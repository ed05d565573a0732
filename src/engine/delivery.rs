//! Messages and invalidations on their way to clients, and their bytes on the wire.

use bytes::Bytes;

use crate::base::client_ref::ClientRef;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// About what the protocol adds to a message.
const FRAME_BYTES: usize = 64;

/// What is delivered to many clients, in whichever version of the protocol each speaks.
#[derive(Clone, Debug)]
pub enum Delivery {
    Message {
        pattern: Option<Bytes>,
        channel: Bytes,
        payload: Bytes,
    },
    ShardMessage {
        channel: Bytes,
        payload: Bytes,
    },
    /// Keys that have changed, each with the client that did it, for clients that keep copies (see `tracking`).
    Invalidate {
        keys: Vec<(Bytes, u64)>,
        bcast: bool,
    },
    /// All keys have gone. `is_again`: only for who has read something since it was told so.
    InvalidateAll {
        is_again: bool,
    },
    /// Keys that have changed (None: all) for a client to which another, `from`, has what it is told redirected.
    Redirected {
        keys: Option<Vec<Bytes>>,
        from: ClientRef,
    },
    /// The client that was told in the receiver's place has gone.
    RedirectBroken {
        to: u64,
    },
}

impl Delivery {
    /// The bytes of the channel and the message, or of the keys.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Delivery::Message { channel, payload, .. } | Delivery::ShardMessage { channel, payload } => {
                channel.len() + payload.len()
            }
            Delivery::Invalidate { keys, .. } => keys.iter().map(|(key, _)| key.len()).sum(),
            Delivery::Redirected { keys, .. } => keys.iter().flatten().map(Bytes::len).sum(),
            Delivery::InvalidateAll { .. } | Delivery::RedirectBroken { .. } => 0,
        }
    }

    /// About the memory of the payload.
    pub fn memory_bytes(&self) -> usize {
        /// A key's place in its list, the header by which it is shared, and the rest of its block.
        const KEY_BYTES: usize = 80;
        let keys_count = match self {
            Delivery::Invalidate { keys, .. } => keys.len(),
            Delivery::Redirected { keys: Some(keys), .. } => keys.len(),
            _ => 0,
        };
        self.payload_bytes() + keys_count * KEY_BYTES
    }

    /// Whether it is for clients that keep copies of keys: what each is told depends on what it has set.
    pub fn is_about_copies(&self) -> bool {
        !matches!(self, Delivery::Message { .. } | Delivery::ShardMessage { .. })
    }

    /// The bytes on the wire.
    pub fn encoded(&self, version: RespVersion) -> Bytes {
        let mut buffer = ReplyBuffer::new();
        buffer.append(|out| out.reserve_exact(self.payload_bytes() + FRAME_BYTES));
        let mut reply = Reply::new(&mut buffer, version);
        match self {
            Delivery::Message { pattern: None, channel, payload } => bulks(&mut reply, &[b"message", channel, payload]),
            Delivery::Message { pattern: Some(pattern), channel, payload } => {
                bulks(&mut reply, &[b"pmessage", pattern, channel, payload]);
            }
            Delivery::ShardMessage { channel, payload } => bulks(&mut reply, &[b"smessage", channel, payload]),
            Delivery::Invalidate { keys, .. } => {
                let keys: Vec<Bytes> = keys.iter().map(|(key, _)| key.clone()).collect();
                return encoded_invalidation(Some(&keys), version);
            }
            Delivery::InvalidateAll { .. } => return encoded_invalidation(None, version),
            Delivery::Redirected { keys, .. } => return encoded_invalidation(keys.as_deref(), version),
            Delivery::RedirectBroken { to } => {
                reply.push(2);
                reply.bulk(b"tracking-redir-broken");
                reply.integer(*to as i64);
            }
        }
        Bytes::from(buffer.into_vec())
    }
}

/// Tells that keys (None: all) have changed: a push, or in version 2 a message on the channel for that.
pub fn encoded_invalidation(keys: Option<&[Bytes]>, version: RespVersion) -> Bytes {
    let mut buffer = ReplyBuffer::new();
    let mut reply = Reply::new(&mut buffer, version);
    if version == RespVersion::V3 {
        reply.push(2);
        reply.bulk(b"invalidate");
    } else {
        reply.push(3);
        reply.bulk(b"message");
        reply.bulk(b"__redis__:invalidate");
    }
    match keys {
        Some(keys) => {
            reply.array(keys.len());
            keys.iter().for_each(|key| reply.bulk(key));
        }
        None => reply.null(),
    }
    Bytes::from(buffer.to_vec())
}

fn bulks(reply: &mut Reply<'_>, parts: &[&[u8]]) {
    reply.push(parts.len());
    parts.iter().for_each(|part| reply.bulk(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_differ_in_the_first_byte() {
        let delivery = Delivery::ShardMessage { channel: Bytes::from_static(b"c"), payload: Bytes::from_static(b"p") };
        assert_eq!(delivery.encoded(RespVersion::V2), "*3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\np\r\n");
        assert_eq!(delivery.encoded(RespVersion::V3), ">3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\np\r\n");
    }
}
