//! Chooses how a connection receives: as a stream into the backend's buffers, or in place into a large argument.
//!
//! A stream is cheapest for ordinary requests, but each of its bytes must be copied into a large argument. So a long
//! argument ends the stream, and its rest is received in place. A stream would also take most of the next long argument
//! before the core has seen its length, so the next few receives take one buffer each.
//!
//! The link to a primary always receives in place, into room that replication lends.
//!
//! A connection has at most one receive under way, and each kind is `Operation::Receive`. With TLS none is in place.

use std::mem::ManuallyDrop;

use bytes::BytesMut;

use super::Connection;
use crate::runtime::io::backend::{Backend, RECEIVE_BUFFER_BYTES};
use crate::runtime::net::read_budget::ReadBudgets;

/// The shortest argument that is received in place. For shorter ones, the additional turns cost more than the copy.
const LONG_BYTES_MIN: usize = 96 * 1024;
/// How many receives after a long argument take one buffer each. They all cost less than the copy of one such argument.
const SINGLES_AFTER_LONG: u8 = 8;
/// How many receives take one buffer each after a client has had more input than its budget.
const SINGLES_AFTER_PAUSE: u8 = 64;

/// How a connection receives.
#[derive(Default)]
pub(super) struct ReceiveState {
    /// The number of single receives before the next stream. 0 during a stream that has not been cancelled.
    singles_count: u8,
    /// A send has failed, so all receives are single ones. A stream stops at an empty socket until the next event, and
    /// misses a reset that came together with the last bytes.
    is_broken: bool,
    /// If a core stops while the kernel may write to this, it is never freed.
    in_place: Option<ManuallyDrop<Target>>,
}

/// The buffer to which a receive in place appends.
enum Target {
    /// That of the parser's large argument.
    Argument(Vec<u8>),
    Room(BytesMut),
}

impl Connection {
    /// Starts the next receive. None may be under way. `index` is the index of this connection.
    pub fn start_receive(&mut self, backend: &mut impl Backend, index: u32, budgets: &mut ReadBudgets) {
        assert!(!self.receiving, "a connection has one receive at a time");
        self.receiving = true;
        let socket = self.descriptor();
        if self.has_long_argument() {
            self.receive.singles_count = SINGLES_AFTER_LONG;
            // One buffer takes a short rest together with the bytes after it.
            let Some((buffer, room_bytes)) = self.input.lend_large(RECEIVE_BUFFER_BYTES) else {
                return backend.receive_once(index, socket);
            };
            self.receive_into(backend, index, Target::Argument(buffer), room_bytes.min(budgets.grant_in_place()));
        } else if self.receive.singles_count > 0 || self.receive.is_broken {
            self.receive.singles_count = self.receive.singles_count.saturating_sub(1);
            backend.receive_once(index, socket);
        } else {
            backend.receive(index, socket);
        }
    }

    /// Starts a receive that appends 1 to `max_bytes` to `room`, within its capacity. None may be under way.
    pub fn start_receive_in_room(&mut self, backend: &mut impl Backend, index: u32, room: BytesMut, max_bytes: usize) {
        assert!(!self.receiving, "a connection has one receive at a time");
        self.receiving = true;
        self.receive_into(backend, index, Target::Room(room), max_bytes);
    }

    fn receive_into(&mut self, backend: &mut impl Backend, index: u32, target: Target, max_bytes: usize) {
        let socket = self.descriptor();
        let spare = match &mut **self.receive.in_place.insert(ManuallyDrop::new(target)) {
            Target::Argument(buffer) => buffer.spare_capacity_mut(),
            Target::Room(room) => room.spare_capacity_mut(),
        };
        let length = spare.len().min(max_bytes);
        // SAFETY: only `end_receive` touches or frees `in_place`, and it is called after the completion.
        unsafe { backend.receive_into(index, socket, &mut spare[..length]) };
    }

    /// Returns true, once per stream, if the stream must be cancelled because a long argument has begun.
    pub fn must_end_stream(&mut self) -> bool {
        let must_end = self.receive.singles_count == 0 && self.has_long_argument();
        if must_end {
            self.receive.singles_count = SINGLES_AFTER_LONG;
        }
        must_end
    }

    /// Lets the next receives take one buffer each. A stream would take megabytes before the core can cancel it. The caller must
    /// cancel the receive under way.
    pub fn slow_receives(&mut self) {
        self.receive.singles_count = SINGLES_AFTER_PAUSE;
    }

    /// Whether the receive under way may be a stream.
    pub fn may_be_streaming(&self) -> bool {
        self.receiving && self.receive.singles_count == 0
    }

    /// Notes that the socket has failed. Returns true if the receive under way must be cancelled.
    pub fn note_broken(&mut self) -> bool {
        !std::mem::replace(&mut self.receive.is_broken, true) && self.receiving
    }

    /// Handles the last completion of a receive. Returns the number of bytes that it has added to a large argument, and the
    /// room if it had one.
    ///
    /// # Safety
    /// `result` must be the result of that completion.
    pub unsafe fn end_receive(&mut self, result: i32) -> (usize, Option<BytesMut>) {
        self.receiving = false;
        let count = usize::try_from(result).unwrap_or(0);
        match self.receive.in_place.take().map(ManuallyDrop::into_inner) {
            None => (0, None),
            Some(Target::Argument(mut buffer)) => {
                assert!(count <= buffer.capacity() - buffer.len());
                // SAFETY: the backend has written `count` bytes to the beginning of the spare capacity.
                unsafe { buffer.set_len(buffer.len() + count) };
                self.input.parser.return_large(buffer);
                (count, None)
            }
            Some(Target::Room(mut room)) => {
                assert!(count <= room.capacity() - room.len());
                // SAFETY: as above.
                unsafe { room.set_len(room.len() + count) };
                (0, Some(room))
            }
        }
    }

    fn has_long_argument(&self) -> bool {
        self.encryption.is_none() && self.input.parser.large_length() >= LONG_BYTES_MIN
    }
}
