//! The two accounts of memory: data and work.
//!
//! A block belongs to the account in whose [`Scope`] it was allocated, whichever thread resizes or frees it. So a block in
//! the wrong account is an error only while it lives, and errors do not add up. Outside of any scope, blocks are work.
//!
//! Only large buffers change their account. Requests, replies and the journal share them with keys, and they are data
//! exactly while a key has them ([`DataBuffer`]). A copy of data counts as work until it is complete ([`PendingData`]).
//!
//! The allocator (`runtime::process::allocator`) reports each block here. `engine::memory_limit` applies the limits.

mod blocks;
mod buffer;
mod copy_cost;
mod pending;

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;

pub use blocks::{account_of, note_allocated, note_freed};
pub use buffer::DataBuffer;
pub use copy_cost::{CopyCost, CopyCosts};
pub use pending::PendingData;

// These are used through `try_with`, which is inlined in every profile. It cannot fail, because they need no drop.
thread_local! {
    /// The count for the copy that is being made of a large value.
    static OPEN_COPY: RefCell<Option<CopyCost>> = const { RefCell::new(None) };
    static CURRENT: Cell<Account> = const { Cell::new(Account::Work) };
    static DATA_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// What a block of memory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    /// Buffers, replies, rows of queries, subscriptions, and all else that is not data.
    Work,
    /// Keys, values, their tables and their indexes.
    Data,
}

impl Account {
    /// The account of the blocks that this thread allocates now.
    #[inline(always)]
    pub fn current() -> Account {
        CURRENT.try_with(Cell::get).unwrap_or(Account::Work)
    }

    /// Makes this the current account until the result is dropped. No computation may pause meanwhile.
    #[inline(always)]
    pub fn enter(self) -> Scope {
        Scope { outer: CURRENT.try_with(|current| current.replace(self)).unwrap_or(Account::Work), thread: PhantomData }
    }
}

/// Restores the earlier account when it is dropped.
#[must_use]
pub struct Scope {
    outer: Account,
    thread: PhantomData<*const ()>,
}

impl Drop for Scope {
    #[inline(always)]
    fn drop(&mut self) {
        _ = CURRENT.try_with(|current| current.set(self.outer));
    }
}

/// Bytes of data that this thread has allocated, minus those that it has freed. Threads free each other's blocks, so the
/// result may be negative, and only the sum of all threads is the size of the data.
#[inline(always)]
pub fn data_bytes() -> i64 {
    DATA_BYTES.try_with(Cell::get).unwrap_or_default()
}

/// Adds to [`data_bytes`].
#[inline(always)]
pub fn count_data(bytes: i64) {
    _ = DATA_BYTES.try_with(|total| total.set(total.get().wrapping_add(bytes)));
}
