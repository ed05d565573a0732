//! What every black-box test stands on: servers, a client that keeps bytes, tables of requests and replies.
//!
//! The tests know slotcore only by its command line and its sockets; nothing here names the crate's own types.

pub mod aof;
pub mod client;
pub mod confine;
pub mod events;
pub mod ports;
pub mod random;
pub mod reply;
mod retry;
pub mod saturation;
pub mod server;
mod skips;
pub mod small_disk;
pub mod table;

pub use client::Client;
pub use events::check_published;
pub use reply::{Reply, Value};
pub use saturation::Saturation;
pub use server::{Kind, Server};
pub use skips::skip;
pub use table::{check, on_both, on_both_with};

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Begins the message of a check that has found lost or wrong data. It makes that stand out in the
/// output. tools/retry repeats no such failure, with or without it.
pub const WRONG_DATA: &str = "WRONG DATA:";

/// Sets the flag that stops a test's threads when it is dropped. Without it they would go on after a failed
/// assertion, and their scope would never end.
pub struct StopAtEnd<Flag: Deref<Target = AtomicBool>>(pub Flag);

impl<Flag: Deref<Target = AtomicBool>> Drop for StopAtEnd<Flag> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Whether tests show that redis-server, without slotcore, does what they expect (`SLOTCORE_TEST_PROOF=1`). That is for whoever writes
/// a test: it says nothing about slotcore.
pub fn proves_itself() -> bool {
    number_from_env("SLOTCORE_TEST_PROOF", 0) > 0
}

/// What a test is run with: slotcore, and before it redis-server where the tests prove themselves.
pub fn kinds() -> impl Iterator<Item = Kind> {
    proves_itself().then_some(Kind::Redis).into_iter().chain([Kind::Slotcore])
}

/// Looks whether `condition` holds, for at most `limit`; says whether it came true. The pauses grow from 5 to 50 ms.
///
/// A condition that stays false may be a lost write, so tools/retry does not repeat a test that fails for it.
pub fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    loop {
        if condition() {
            return true;
        }
        let waited = began.elapsed();
        if waited >= limit {
            return false;
        }
        std::thread::sleep((waited / 10).clamp(Duration::from_millis(5), Duration::from_millis(50)));
    }
}

/// `SLOTCORE_SEED`, or another one for each run, which prints it.
pub fn fresh_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a clock after 1970");
    number_from_env("SLOTCORE_SEED", u64::from(now.subsec_nanos()) << 20 ^ u64::from(std::process::id()))
}

/// The number in environment variable `name`, or `default` where it is unset or empty.
pub fn number_from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) if !text.is_empty() => text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")),
        _ => default,
    }
}

/// Repeats a system call that was interrupted. On a socket with a time limit, the end of any child process can do that.
pub fn uninterrupted<T>(mut call: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
