//! Bundles: the commands that create some keys of one slot, as one request of a migration's source.
//!
//! ```text
//! CLUSTER SYNCSLOTS CAPA bundles               the source offers them, and a target that knows them says the same
//! CLUSTER SYNCSLOTS BUNDLE <slot> <commands>   SET, RESTORE and HPEXPIREAT, in RESP
//! ```
//!
//! On the target, the core of the connection reads only the slot. The slot's core parses, checks and runs the commands.
//! Files, replicas and statistics get these commands, and never the bundle.

use crate::base::slot::Slot;
use crate::resp::{write_head, write_word};

/// What follows CLUSTER SYNCSLOTS in the offer, and in its answer.
pub const OFFER: [&[u8]; 2] = [b"CAPA", b"bundles"];
/// What follows CLUSTER SYNCSLOTS in a bundle.
pub const WORD: &str = "BUNDLE";
/// The index of the slot among a bundle's arguments.
pub const SLOT_AT: usize = 3;
pub const COMMANDS_AT: usize = 4;

/// Longer commands go as they are. Every target accepts an argument of this size.
const BYTES_MAX: usize = 256 << 10;

/// Turns the commands from `start` to the end of `out` into a bundle, unless they are too long.
pub(super) fn wrap(slot: Slot, out: &mut Vec<u8>, start: usize) {
    let length = out.len() - start;
    if length > BYTES_MAX {
        return;
    }
    let mut number = itoa::Buffer::new();
    write_head(out, COMMANDS_AT + 1);
    for word in ["CLUSTER", "SYNCSLOTS", WORD, number.format(slot.get())] {
        write_word(out, [word.as_bytes()].into_iter());
    }
    for text in ["$", number.format(length), "\r\n"] {
        out.extend_from_slice(text.as_bytes());
    }
    out[start..].rotate_left(length);
    out.extend_from_slice(b"\r\n");
}
