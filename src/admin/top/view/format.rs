//! Figures as short text, with three significant digits.

use crate::admin::monitor::model::Range;
pub use crate::admin::output::bytes;
use crate::admin::output::scaled;

/// `999`, `1.23k`, `45.6M`.
pub fn number(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G", "T", "P", "E"])
}

/// `0.4 µs`, `250 µs`, `12.5 ms`.
pub fn microseconds(value: f64) -> String {
    if value < 10.0 { format!("{value:.1} µs") } else { scaled(value, 1000.0, &[" µs", " ms", " s"]) }
}

/// `12.3k/s`.
pub fn rate(per_s: f64) -> String {
    number(per_s) + "/s"
}

/// `99.5%` for 0.995.
pub fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

/// `42s`, `3m20s`, `2h05m`, `12d03h`.
pub fn seconds(value: u64) -> String {
    match value {
        0..60 => format!("{value}s"),
        60..3600 => format!("{}m{:02}s", value / 60, value % 60),
        3600..86_400 => format!("{}h{:02}m", value / 3600, value % 3600 / 60),
        _ => format!("{}d{:02}h", value / 86_400, value % 86_400 / 3600),
    }
}

/// `0-5460,5462`.
pub fn ranges(ranges: &[Range]) -> String {
    let text =
        |Range { first, last }: &Range| if first == last { first.to_string() } else { format!("{first}-{last}") };
    ranges.iter().map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_at_most_three_digits() {
        assert_eq!(
            [0.0, 999.4, 999.6, 9_996.0, 45.6e6, u64::MAX as f64].map(number),
            ["0", "999", "1.00k", "10.0k", "45.6M", "18.4E"]
        );
        assert_eq!([512.0, 1000.0, 1_572_864.0].map(bytes), ["512 B", "0.98 KiB", "1.50 MiB"]);
        assert_eq!([0.42, 250.0, 12_500.0, 3e6].map(microseconds), ["0.4 µs", "250 µs", "12.5 ms", "3.00 s"]);
        assert_eq!([42, 200, 7500, 1_047_600].map(seconds), ["42s", "3m20s", "2h05m", "12d03h"]);
    }
}
