//! The state of persistence that core 0 keeps, and the view of it that every core has.

use super::copies::SetAsideCopy;
use super::loading::Loading;
use super::snapshots::saving::Saving;
use crate::config::Config;
use crate::persistence::aof::books::AppendOnly;

/// The node's state of persistence, owned by core 0.
#[derive(Default)]
pub struct Persistence {
    pub saving: Saving,
    pub append_only: AppendOnly,
    pub loading: Loading,
    /// The copies that are set aside, from the oldest to the newest.
    pub copies: Vec<SetAsideCopy>,
}

/// What every core must know of the node's files before it lets a request pass: a snapshot that core 0 publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskView {
    /// Data are being loaded: most commands are refused.
    pub loading: bool,
    /// The data are few, so until this time these commands wait instead. Monotonic microseconds.
    pub brief_until_us: u64,
    /// They are loaded beside the old data, which clients go on using (`repl-diskless-load swapdb`).
    pub serves_old_data: bool,
    /// They are loaded, and replace the old data when CLIENT PAUSE ends or the node becomes a primary.
    pub is_swap_held: bool,
    /// The append-only files have what is being replaced by a primary's data: nothing is recorded in them, and they are begun anew.
    pub replaces_files: bool,
    /// Why commands that write are refused, if they are.
    pub refusal: Option<WriteRefusal>,
    /// The disk of the append-only files has made no progress for too long. Replies do not wait for it any more: their clients are
    /// closed.
    pub is_hung: bool,
}

impl DiskView {
    /// Whether commands wait for the end of the load at this monotonic time.
    #[inline]
    pub fn is_load_awaited(&self, now_us: u64) -> bool {
        now_us < self.brief_until_us
    }

    /// This view once no data are loaded any more.
    pub fn after_loading(&self, replaces_files: bool) -> DiskView {
        DiskView { replaces_files, refusal: self.refusal.clone(), is_hung: self.is_hung, ..DiskView::default() }
    }
}

/// Why nothing may be changed: it could not be kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteRefusal {
    /// The last snapshot failed, and `stop-writes-on-bgsave-error` says so.
    Snapshot,
    /// The append-only file cannot be written, for this reason of the system.
    AppendOnly(String),
}

impl Persistence {
    /// What every core must know now. `old` is what they know.
    pub fn view(&self, config: &Config, old: &DiskView) -> DiskView {
        let snapshot = self.saving.refuses_writes(config).then_some(WriteRefusal::Snapshot);
        let is_hung = self.append_only.is_disk_hung();
        let failure = self
            .append_only
            .failure()
            .or(is_hung.then_some("The disk makes no progress"))
            .filter(|_| config.appendonly);
        let append_only = failure.map(|reason| WriteRefusal::AppendOnly(reason.to_owned()));
        DiskView { refusal: snapshot.or(append_only), is_hung, ..*old }
    }

    /// Whether the append-only file is being rewritten, which takes the place of a snapshot.
    pub fn is_rewriting(&self) -> bool {
        self.append_only.is_rewriting()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_cannot_be_written_refuse_writes_while_there_are_to_be_files() {
        let mut persistence = Persistence::default();
        let mut refusal = |appendonly, failure: Option<&str>| {
            persistence.append_only.folder_reports(failure.map(str::to_owned));
            persistence.view(&Config { appendonly, ..Config::default() }, &DiskView::default()).refusal
        };
        assert_eq!(refusal(true, Some("full")), Some(WriteRefusal::AppendOnly("full".to_owned())));
        assert_eq!((refusal(false, Some("full")), refusal(true, None)), (None, None));
    }
}
