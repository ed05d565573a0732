//! Sends messages to the machine's syslog daemon, one datagram each: `<133>Nov 21 06:30:00 redis[7]: Ready`.
//!
//! syslog(3) sends the same, but it would block a core for as long as the daemon does not read.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use super::line::{OneLine, Severity};
use super::time::Timestamp;
use crate::config::{Config, LogTimestampFormat, SyslogFacility};

/// Where syslog daemons and journald listen.
pub const SOCKET: &str = "/dev/log";
/// How long a message waits for room in the daemon's queue.
const SEND_MAX: Duration = Duration::from_millis(50);
/// Longer datagrams are cut, as daemons do by default.
const DATAGRAM_BYTES_MAX: usize = 8000;

/// A syslog daemon, with `syslog-ident` and `syslog-facility`.
pub struct Syslog {
    socket: PathBuf,
    ident: String,
    facility: libc::c_int,
}

impl Syslog {
    pub fn new(socket: impl Into<PathBuf>, config: &Config) -> Syslog {
        let facility = match config.syslog_facility {
            SyslogFacility::User => libc::LOG_USER,
            SyslogFacility::Local0 => libc::LOG_LOCAL0,
            SyslogFacility::Local1 => libc::LOG_LOCAL1,
            SyslogFacility::Local2 => libc::LOG_LOCAL2,
            SyslogFacility::Local3 => libc::LOG_LOCAL3,
            SyslogFacility::Local4 => libc::LOG_LOCAL4,
            SyslogFacility::Local5 => libc::LOG_LOCAL5,
            SyslogFacility::Local6 => libc::LOG_LOCAL6,
            SyslogFacility::Local7 => libc::LOG_LOCAL7,
        };
        Syslog { socket: socket.into(), ident: OneLine(&config.syslog_ident).to_string(), facility }
    }

    /// Connects to the daemon. Each message has its own connection, so the daemon may restart at any time.
    pub fn connect(&self) -> io::Result<UnixDatagram> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_MAX))?;
        socket.connect(&self.socket)?;
        Ok(socket)
    }

    /// Sends one message. It fails if no daemon listens, or if the daemon's queue stays full.
    pub fn send(&self, severity: Severity, message: &str) -> io::Result<()> {
        let level = match severity {
            Severity::Debug => libc::LOG_DEBUG,
            Severity::Verbose => libc::LOG_INFO,
            Severity::Notice => libc::LOG_NOTICE,
            Severity::Warning => libc::LOG_WARNING,
        };
        let (priority, time) = (self.facility | level, Timestamp::now(LogTimestampFormat::Legacy).for_syslog());
        let mut datagram = format!("<{priority}>{time} {}[{}]: {}", self.ident, std::process::id(), OneLine(message));
        datagram.truncate(datagram.floor_char_boundary(DATAGRAM_BYTES_MAX));
        self.connect()?.send(datagram.as_bytes()).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_datagram_of_one_line() {
        let path = std::env::temp_dir().join(format!("slotcore-syslog-{}", std::process::id()));
        let syslog = Syslog::new(&path, &Config::default());
        assert!(syslog.send(Severity::Notice, "lost").is_err());
        let daemon = UnixDatagram::bind(&path).unwrap();
        let receive = |severity, message: &str| {
            syslog.send(severity, message).unwrap();
            let mut datagram = vec![0; 2 * DATAGRAM_BYTES_MAX];
            let length = daemon.recv(&mut datagram).unwrap();
            String::from_utf8(datagram[..length].to_vec()).unwrap()
        };
        let datagram = receive(Severity::Warning, "a\n<0>b\0%s");
        assert!(datagram.starts_with("<132>"), "{datagram}");
        assert_eq!(datagram[20..], format!(" redis[{}]: a\\n<0>b\\x00%s", std::process::id()));
        assert!(receive(Severity::Debug, &"€".repeat(DATAGRAM_BYTES_MAX)).len() <= DATAGRAM_BYTES_MAX);
        std::fs::remove_file(path).unwrap();
    }
}
