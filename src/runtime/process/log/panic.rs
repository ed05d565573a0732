//! Reports a panic. It replaces the standard report, which would print user data, and lines of no `log-format`.

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;

use super::complain;
use crate::base::user_data;

/// Writes the panic to standard error and to the log. With `RUST_BACKTRACE=1`, standard error also gets the stack.
pub fn report(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map_or_else(|| "an unknown place".to_owned(), ToString::to_string);
    let (thread, reason) = (std::thread::current(), reason(panic.payload(), user_data::value));
    let message = format!("thread '{}' panicked at {place}: {reason}", thread.name().unwrap_or("unnamed"));
    complain(&message);
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        backtrace.to_string().lines().for_each(complain);
    }
    tracing::error!("=== BUG: {message}");
}

/// Returns the panic's message. One that was formatted at run time may contain user data, and goes through `show`.
fn reason(payload: &dyn Any, show: fn(&[u8]) -> String) -> String {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(fixed), _) => (*fixed).to_owned(),
        (_, Some(formatted)) => show(formatted.as_bytes()),
        _ => "no message".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_formatted_message_counts_as_user_data() {
        let reason_of = |panic: fn()| reason(&*std::panic::catch_unwind(panic).unwrap_err(), |_| "hidden".to_owned());
        assert_eq!(reason_of(|| panic!("fixed")), "fixed");
        assert_eq!(reason_of(|| panic!("key {}", std::hint::black_box("secret"))), "hidden");
        assert_eq!(reason_of(|| std::panic::panic_any(1)), "no message");
    }
}
