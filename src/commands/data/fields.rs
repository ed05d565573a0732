//! Named fields of the replies that are maps.

use crate::resp::Reply;

pub fn integer_field(reply: &mut Reply<'_>, name: &str, value: i64) {
    reply.bulk(name.as_bytes());
    reply.integer(value);
}

pub fn bulk_field(reply: &mut Reply<'_>, name: &str, value: impl AsRef<[u8]>) {
    reply.bulk(name.as_bytes());
    reply.bulk(value.as_ref());
}
