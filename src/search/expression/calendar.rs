//! Unix times as dates and texts, always in UTC.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::Offset;

/// The longest layout. A short one can ask for a wide field.
const LAYOUT_BYTES_MAX: usize = 256;

fn timestamp(seconds: f64) -> Option<Timestamp> {
    Timestamp::from_second(seconds as i64).ok().filter(|_| seconds.is_finite())
}

/// `None` outside of the years -9999 to 9999.
pub fn date_time(seconds: f64) -> Option<DateTime> {
    Some(Offset::UTC.to_datetime(timestamp(seconds)?))
}

/// The Unix time at which the month begins, in seconds.
pub fn start_of_month(time: DateTime) -> i64 {
    Offset::UTC.to_timestamp(time.first_of_month().start_of_day()).map_or(0, |start| start.as_second())
}

/// As C's `strftime`. `None` if the layout is invalid.
pub fn format(seconds: f64, layout: &[u8]) -> Option<String> {
    strtime::format(layout, timestamp(seconds).filter(|_| layout.len() <= LAYOUT_BYTES_MAX)?).ok()
}

/// As C's `strptime`, in seconds. `None` if the text does not fit the layout, or has no date.
pub fn parse(text: &[u8], layout: &[u8]) -> Option<f64> {
    let (parts, _) = BrokenDownTime::parse_prefix(layout, text).ok()?;
    let time = parts.to_timestamp().or_else(|_| Offset::UTC.to_timestamp(parts.to_datetime()?));
    time.ok().map(|time| time.as_second() as f64)
}
