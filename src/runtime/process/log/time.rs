//! The time of a log line in each `log-timestamp-format`.

use std::fmt::{self, Display, Formatter};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::config::LogTimestampFormat;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// A moment that is shown as `21 Nov 2026 06:30:00.123`, `2026-11-21T06:30:00.123+01:00` or `1795239000123`. The first
/// two are in local time.
pub struct Timestamp {
    format: LogTimestampFormat,
    since_epoch: Duration,
}

impl Timestamp {
    pub fn now(format: LogTimestampFormat) -> Timestamp {
        Timestamp { format, since_epoch: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() }
    }

    fn local(&self) -> libc::tm {
        let seconds = self.since_epoch.as_secs() as _;
        // SAFETY: all-zero is a valid tm, and localtime_r writes only to it.
        unsafe {
            let mut calendar: libc::tm = std::mem::zeroed();
            libc::localtime_r(&seconds, &mut calendar);
            calendar
        }
    }

    /// Returns the local time as the header of a syslog message has it: `Nov  1 06:30:00`.
    pub fn for_syslog(&self) -> String {
        let local = self.local();
        format!("{} {:2} {}", month(&local), local.tm_mday, time_of_day(&local))
    }
}

impl Display for Timestamp {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let local = self.local();
        let (year, day) = (local.tm_year + 1900, local.tm_mday);
        let time = format!("{}.{:03}", time_of_day(&local), self.since_epoch.subsec_millis());
        match self.format {
            LogTimestampFormat::Legacy => write!(out, "{day:02} {} {year} {time}", month(&local)),
            LogTimestampFormat::Iso8601 => {
                let (sign, minutes) = (if local.tm_gmtoff < 0 { '-' } else { '+' }, local.tm_gmtoff.abs() / 60);
                write!(
                    out,
                    "{year}-{:02}-{day:02}T{time}{sign}{:02}:{:02}",
                    local.tm_mon + 1,
                    minutes / 60,
                    minutes % 60
                )
            }
            LogTimestampFormat::Milliseconds => write!(out, "{}", self.since_epoch.as_millis()),
        }
    }
}

fn month(local: &libc::tm) -> &'static str {
    MONTHS.get(local.tm_mon as usize).unwrap_or(&"???")
}

fn time_of_day(local: &libc::tm) -> String {
    format!("{:02}:{:02}:{:02}", local.tm_hour, local.tm_min, local.tm_sec)
}
