//! What INFO and the metrics show of the copies that a node has set aside.

use crate::base::path_text;
use crate::persistence::copies::{Reason, SetAsideCopy};

/// So many copies are listed. The node never deletes the files of other processes, so their number has no bound.
const LISTED_MAX: usize = 64;

/// The copies of one node.
#[derive(Clone, Debug, Default)]
pub struct SetAsideFigures {
    /// Of all copies, also those that are not listed.
    pub count: usize,
    pub bytes: u64,
    /// The newest copies, from the oldest to the newest.
    pub listed: Vec<ListedCopy>,
}

/// One copy.
#[derive(Clone, Debug)]
pub struct ListedCopy {
    /// As [`path_text::escape`] gives it.
    pub folder: String,
    pub reason: Reason,
    /// When the files were set aside, in Unix seconds.
    pub time_s: i64,
    pub bytes: u64,
}

impl SetAsideFigures {
    /// `copies` are given from the oldest to the newest.
    pub fn of(copies: &[SetAsideCopy]) -> SetAsideFigures {
        let listed = |copy: &SetAsideCopy| ListedCopy {
            folder: path_text::escape(copy.folder.as_bytes()),
            reason: copy.reason,
            time_s: copy.time_ms / 1000,
            bytes: copy.bytes,
        };
        SetAsideFigures {
            count: copies.len(),
            bytes: copies.iter().map(|copy| copy.bytes).fold(0, u64::saturating_add),
            listed: copies.iter().skip(copies.len().saturating_sub(LISTED_MAX)).map(listed).collect(),
        }
    }

    /// One line of INFO for each listed copy.
    pub fn lines(&self) -> Vec<String> {
        let line = |(number, copy): (usize, &ListedCopy)| {
            let ListedCopy { folder, reason, time_s, bytes } = copy;
            format!("set_aside_copy{number}:reason={},time={time_s},bytes={bytes},folder={folder}", reason.name())
        };
        self.listed.iter().enumerate().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_copies_are_counted_and_the_newest_are_listed() {
        let copy = |number: i64| SetAsideCopy {
            folder: format!("/a,b/{number}"),
            reason: Reason::NotLoaded,
            time_ms: number * 1000,
            bytes: 2,
        };
        let figures = SetAsideFigures::of(&(0..70).map(copy).collect::<Vec<_>>());
        let lines = figures.lines();
        assert_eq!((figures.count, figures.bytes, lines.len()), (70, 140, LISTED_MAX));
        assert_eq!(lines[0], r"set_aside_copy0:reason=not-loaded,time=6,bytes=2,folder=/a\x2cb/6");
    }
}
