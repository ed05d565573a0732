//! Ends the process at a panic or a fatal signal, with a report in the log. A failed allocation raises such a signal.
//!
//! The report replaces Rust's own, which would print user data, and lines of no `log-format`. It allocates and takes locks, which may
//! fail in a broken process. A second fault or an alarm then ends the process by the first signal.

#![allow(unsafe_code)]

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::panic::PanicHookInfo;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI32, Ordering};

use corosensei::stack::DefaultStack;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction, signal};
use nix::unistd::{alarm, pause};

use super::log;
use crate::base::version::{COMMIT, VERSION};
use crate::base::{simulated, user_data};
use crate::engine::running::last_command;

const FATAL_SIGNALS: [Signal; 5] = [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGABRT];
/// The longest time that a report may take.
const REPORT_S_MAX: u32 = 5;
/// The stack on which a report is made. That of a signal handler is too small to look up symbols.
const REPORT_STACK_BYTES: usize = 1 << 20;
const BACKTRACE_LINES_MAX: usize = 150;

/// The signal by which the process is about to end. 0 without a crash.
static ENDING_SIGNAL: AtomicI32 = AtomicI32::new(0);
/// Made at the start, since a crash may come from a lack of memory.
static REPORT_STACK: Mutex<Option<DefaultStack>> = Mutex::new(None);

thread_local! {
    static IS_REPORTING: Cell<bool> = const { Cell::new(false) };
}

/// Makes a panic on any thread end the process, and reports each crash. If a core panics, the data of its slots are lost, and the node
/// must not continue without them.
pub fn install_handlers() {
    if let Ok(mut stack) = REPORT_STACK.lock() {
        *stack = DefaultStack::new(REPORT_STACK_BYTES).ok();
    }
    std::panic::set_hook(Box::new(report_panic));
    let action = SigAction::new(SigHandler::SigAction(handle_signal), SaFlags::SA_ONSTACK, SigSet::empty());
    for fatal in FATAL_SIGNALS {
        // SAFETY: the process ends after the handler, so no interrupted code sees what that has done.
        unsafe { sigaction(fatal, &action) }.expect("these signals can be handled");
    }
}

/// Never returns once another thread has crashed. Each core asks before a turn: what it acknowledged during the report would reach
/// no replica.
#[inline]
pub fn stop_after_crash() {
    while ENDING_SIGNAL.load(Ordering::Relaxed) != 0 {
        pause();
    }
}

/// Lets the next SIGABRT end the process without a report.
pub(super) fn expect_abort() {
    restore_default(Signal::SIGABRT);
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map_or_else(|| "an unknown place".to_owned(), ToString::to_string);
    let is_debugged = simulated::must_repeat()
        || std::env::var_os("RUST_BACKTRACE").is_some_and(|value| value != "0" && !value.is_empty());
    if begin_report(Signal::SIGABRT) {
        report(&format!("panicked at {place}: {}", reason(panic.payload(), is_debugged)));
    }
    super::abort()
}

/// Returns the panic's message. One that was formatted at run time may contain user data, and is shown only if `is_debugged`.
fn reason(payload: &dyn Any, is_debugged: bool) -> String {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(fixed), _) => (*fixed).to_owned(),
        (_, Some(formatted)) if is_debugged => user_data::value(formatted.as_bytes()),
        (_, Some(_)) => "a message that may have user data".to_owned(),
        _ => "no message".to_owned(),
    }
}

extern "C" fn handle_signal(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the kernel passes a valid `info`.
    report_signal(unsafe { &*info });
}

/// Reports a fatal signal, and lets it end the process as it would have without a handler. Only for signal handlers.
pub fn report_signal(info: &libc::siginfo_t) {
    let fatal = Signal::try_from(info.si_signo).unwrap_or(Signal::SIGABRT);
    // SAFETY: with a code of 0 or less, `info` has the id of the sender.
    let sender = (info.si_code <= 0).then(|| unsafe { info.si_pid() });
    let sender = sender.filter(|id| id.cast_unsigned() != std::process::id());
    if begin_report(fatal)
        && let Some(stack) = REPORT_STACK.lock().ok().and_then(|mut stack| stack.take())
    {
        let origin = || sender.map_or_else(String::new, |id| format!(" from process {id}"));
        corosensei::on_stack(stack, || report(&format!("got {fatal}{}", origin())));
    }
    restore_default(fatal);
    if sender.is_some() {
        end_by(fatal);
    }
    // The signal is blocked until the handler returns. So a core dump shows the place of the fault.
    _ = raise(fatal);
}

/// Stops the cores, and limits the time until the process ends with `fatal`. Returns false if the report itself has crashed. On a
/// second thread that crashes, this never returns.
fn begin_report(fatal: Signal) -> bool {
    if IS_REPORTING.replace(true) {
        return false;
    }
    if ENDING_SIGNAL.compare_exchange(0, fatal as i32, Ordering::SeqCst, Ordering::SeqCst).is_err() {
        stop_after_crash();
    }
    // SAFETY: the handler makes only system calls.
    _ = unsafe { signal(Signal::SIGALRM, SigHandler::Handler(end_overdue_report)) };
    alarm::set(REPORT_S_MAX);
    true
}

/// Logs a crash. `what` completes a sentence about the thread.
fn report(what: &str) {
    let message = format!("thread '{}' {what}", std::thread::current().name().unwrap_or("unnamed"));
    let command = last_command().map_or("none", |command| command.spec().name);
    tracing::error!("=== BUG: {message}");
    tracing::error!("=== slotcore {VERSION} ({COMMIT}); the last command that this thread has begun: {command}");
    log::complain(&message);
    if log::has_backtraces() {
        let backtrace = Backtrace::force_capture().to_string();
        backtrace.lines().take(BACKTRACE_LINES_MAX).for_each(|line| tracing::error!("=== {line}"));
    }
    log::flush();
}

extern "C" fn end_overdue_report(_: c_int) {
    end_by(Signal::try_from(ENDING_SIGNAL.load(Ordering::SeqCst)).unwrap_or(Signal::SIGABRT));
}

/// Ends the process by a signal. The first process of a container cannot send itself one, and exits with the status that a shell shows.
fn end_by(fatal: Signal) -> ! {
    restore_default(fatal);
    _ = SigSet::from(fatal).thread_unblock();
    _ = raise(fatal);
    // SAFETY: it only ends the process.
    unsafe { libc::_exit(128 + fatal as c_int) }
}

fn restore_default(fatal: Signal) {
    // SAFETY: the default action runs no code of the process.
    _ = unsafe { signal(fatal, SigHandler::SigDfl) };
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use nix::sys::resource::{Resource, setrlimit};

    use super::*;
    use crate::config::Config;

    const FAULT_VARIABLE: &str = "FAULT_OF_CRASH_TEST";

    fn overflow(depth: u64) -> u64 {
        let frame = black_box([depth; 4096]);
        if black_box(depth) == u64::MAX { 0 } else { overflow(depth + 1) + black_box(frame)[0] }
    }

    /// Runs in a process of its own.
    fn crash(fault: &str) {
        setrlimit(Resource::RLIMIT_CORE, 0, 0).unwrap();
        log::open(&Config::default()).unwrap();
        install_handlers();
        match fault {
            "panic" => panic!("key {}", black_box("secret")),
            "allocation" => drop(black_box(Vec::<u8>::with_capacity(black_box(1 << 60)))),
            _ => _ = overflow(0),
        }
    }

    #[test]
    fn each_kind_of_crash_leaves_one_report_and_keeps_its_signal() {
        if let Ok(fault) = std::env::var(FAULT_VARIABLE) {
            return crash(&fault);
        }
        for (fault, fatal, what) in [
            ("panic", Signal::SIGABRT, "panicked at src/runtime/process/crash.rs"),
            ("allocation", Signal::SIGABRT, "got SIGABRT"),
            ("overflow", Signal::SIGSEGV, "got SIGSEGV"),
        ] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child
                .args(["each_kind_of_crash_leaves", "--nocapture"])
                .env(FAULT_VARIABLE, fault)
                .env_remove("RUST_BACKTRACE");
            let output = child.output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout).replace("BUG", "bug");
            assert_eq!((output.status.signal(), said.matches("=== bug: ").count()), (Some(fatal as i32), 1), "{said}");
            assert!([what, VERSION, "crash::tests::"].iter().all(|part| said.contains(part)), "{said}");
            assert!(!said.contains("secret") && !String::from_utf8_lossy(&output.stderr).contains("secret"), "{said}");
        }
    }
}
