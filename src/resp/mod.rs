//! RESP on the wire: requests in (`request`, `lookahead`), replies out (`buffer`, `reply`), in both protocol versions.
//!
//! Called by the connections of the runtime and by every handler through `Args` and `Reply`. Knows nothing of
//! commands, clients or sockets.

mod args;
mod buffer;
mod lookahead;
mod reply;
mod request;
mod write;

pub use args::{Args, ArgsBuf, Span, wire_bytes};
pub use buffer::{Allowance, Mark, Overrun, ReplyBuffer, SHARED_BYTES_MIN};
pub use lookahead::{LOOKAHEAD_MAX, Lookahead, Stopped, small_number};
pub use reply::{Deferred, Reply, RespVersion};
pub use request::{LARGE_BYTES_MIN, Parse, ProtocolError, REQUEST_BYTES_MAX, RequestLimits, RequestParser};
pub use write::{write_head, write_length, write_request, write_word};

/// After CLIENT REPLY BOUNDED, a read whose reply grows beyond about so many bytes gets [`REPLY_TOO_LONG`].
pub const BOUNDED_REPLY_BYTES: usize = 1 << 20;
/// The size of an empty bulk string.
pub const BULK_BYTES_MIN: usize = b"$0\r\n\r\n".len();
pub const REPLY_TOO_LONG: &str = "ERR the reply is too long for CLIENT REPLY BOUNDED";
/// What a read gets that has stopped because its client could not take the reply.
pub const OUTPUT_LIMIT_EXCEEDED: &str = "ERR the reply would exceed client-output-buffer-limit or maxmemory-clients";
