//! The log: its settings, and the way from a `tracing` event to standard output, `logfile` and syslog.
//!
//! One event is always one line. `line` has the formats, and `base::user_data` decides which user data a message shows.

mod file;
mod line;
mod queue;
mod syslog;
mod time;

use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::base::user_data;
use crate::config::{Config, LogFormat, LogLevel, LogTimestampFormat};
use file::LogFile;
use line::{Line, OneLine, Severity};
use queue::LineQueue;
use syslog::Syslog;
use time::Timestamp;

/// The settings that CONFIG SET can change.
#[derive(Clone, Copy)]
struct Settings {
    /// The lowest severity that is logged. `None` logs nothing.
    threshold: Option<Severity>,
    format: LogFormat,
    timestamp_format: LogTimestampFormat,
    /// `crash-log-enabled`.
    has_backtraces: bool,
}

/// `None` until the log is opened.
static SETTINGS: RwLock<Option<Settings>> = RwLock::new(None);
static QUEUE: OnceLock<LineQueue<Box<dyn io::Write + Send>>> = OnceLock::new();
static IS_REPLICA: AtomicBool = AtomicBool::new(false);

/// Applies `loglevel`, `log-format`, `log-timestamp-format`, `crash-log-enabled` and `hide-user-data-from-log` to all threads.
pub fn configure(config: &Config) {
    let threshold = match config.loglevel {
        LogLevel::Debug => Some(Severity::Debug),
        LogLevel::Verbose => Some(Severity::Verbose),
        LogLevel::Notice => Some(Severity::Notice),
        LogLevel::Warning => Some(Severity::Warning),
        LogLevel::Nothing => None,
    };
    let settings = Settings {
        threshold,
        format: config.log_format,
        timestamp_format: config.log_timestamp_format,
        has_backtraces: config.crash_log_enabled,
    };
    *SETTINGS.write().unwrap_or_else(PoisonError::into_inner) = Some(settings);
    user_data::set_hidden(config.hide_user_data_from_log);
}

/// Whether the report of a crash has a backtrace.
pub fn has_backtraces() -> bool {
    settings().is_some_and(|settings| settings.has_backtraces)
}

/// Sets the role that the following lines show.
pub fn set_role(is_replica: bool) {
    IS_REPLICA.store(is_replica, Ordering::Relaxed);
}

/// Opens the log: standard output or `logfile`, and syslog with `syslog-enabled yes`.
///
/// # Errors
/// One line if the file cannot be opened.
pub fn open(config: &Config) -> Result<(), String> {
    configure(config);
    set_role(config.replicaof.is_some());
    let destination: Box<dyn io::Write + Send> = match config.logfile.as_str() {
        "" => Box::new(io::stdout()),
        path => {
            let file = LogFile::open(path).map_err(|error| format!("Can't open the log file: {path}: {error}"))?;
            Box::new(file)
        }
    };
    QUEUE.get_or_init(|| LineQueue::new(destination, describe_gap));
    let syslog = config.syslog_enabled.then(|| Syslog::new(syslog::SOCKET, config));
    let unreachable = syslog.as_ref().and_then(|syslog| syslog.connect().err());
    tracing_subscriber::registry().with(Lines.and_then(syslog).with_filter(ByLevel)).init();
    if let Some(error) = unreachable {
        tracing::warn!("syslog gets no messages until {} accepts them: {error}", syslog::SOCKET);
    }
    Ok(())
}

/// Lets a thread write the lines from now on. The process must have blocked its signals, and must not fork any more.
pub fn start_writer() {
    QUEUE.get().into_iter().for_each(LineQueue::start_writer);
}

/// Waits until all lines so far are written. Must be called before the process ends.
pub fn flush() {
    QUEUE.get().into_iter().for_each(LineQueue::flush);
}

/// Writes a fatal error to standard error. With `logfmt` and `json` it is a line of the log's format, because
/// containers and systemd merge both streams.
pub fn complain(message: &str) {
    flush();
    let text = match settings() {
        // An error in the configuration has several lines.
        None => message.to_owned(),
        Some(Settings { format: LogFormat::Legacy, .. }) => OneLine(message).to_string(),
        Some(settings) => line(settings, Severity::Warning, message).to_string(),
    };
    let _ = io::stderr().write_all((text + "\n").as_bytes());
}

fn settings() -> Option<Settings> {
    *SETTINGS.read().unwrap_or_else(PoisonError::into_inner)
}

fn line(settings: Settings, severity: Severity, message: &str) -> Line<'_> {
    Line {
        format: settings.format,
        process_id: std::process::id(),
        is_replica: IS_REPLICA.load(Ordering::Relaxed),
        timestamp: Timestamp::now(settings.timestamp_format),
        severity,
        message,
    }
}

fn severity(metadata: &Metadata<'_>) -> Severity {
    match *metadata.level() {
        Level::ERROR | Level::WARN => Severity::Warning,
        Level::INFO => Severity::Notice,
        Level::DEBUG => Severity::Verbose,
        Level::TRACE => Severity::Debug,
    }
}

/// Returns the event's message, followed by its other fields as `name=value`.
fn message(event: &Event<'_>) -> String {
    let mut message = String::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        let _ = match field.name() {
            "message" => write!(message, "{value:?}"),
            name => write!(message, " {name}={value:?}"),
        };
    });
    message
}

/// Applies `loglevel`. Of libraries, it passes only warnings.
struct ByLevel;

impl<S> Filter<S> for ByLevel {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        let severity = severity(metadata);
        settings().and_then(|settings| settings.threshold).is_some_and(|threshold| severity >= threshold)
            && (severity == Severity::Warning || metadata.target().starts_with("slotcore"))
    }
}

/// A line with its end, as `log-format` says.
fn format(severity: Severity, message: &str) -> String {
    settings().map(|settings| format!("{}\n", line(settings, severity, message))).unwrap_or_default()
}

fn describe_gap(lines_count: u64) -> String {
    format(Severity::Warning, &format!("{lines_count} lines were dropped here, because the log took them too slowly"))
}

/// Puts events into the queue.
struct Lines;

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if let Some(queue) = QUEUE.get() {
            queue.push(&format(severity(event.metadata()), &message(event)));
        }
    }
}

impl<S: Subscriber> Layer<S> for Syslog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // As with syslog(3), a message is lost if no daemon takes it. The other log has it.
        let _ = self.send(severity(event.metadata()), &message(event));
    }
}
