//! The source of a key-by-key move keeps its earlier snapshot until the target has saved (core 0).
//!
//! A target with only save points has moved keys in no file at first. So a source's snapshot that begins during or after such
//! a move sets the earlier one aside. The source then asks each target `CLUSTER SYNCSLOTS SECURE ms SAVED age-ms` (`safeguard`), and
//! deletes the copy when all have said `OK`. After any other outcome the copy stays.

use std::path::PathBuf;
use std::time::Duration;

use super::link::{Report, TargetAttempt};
use super::ownership::{ask_within, custody};
use super::{safeguard, state};
use crate::base::hex::HexId;
use crate::persistence::copies::Reason;
use crate::persistence::snapshots::saving::relies_on_snapshots;
use crate::runtime::features::data_dir::doubts::Doubt;
use crate::runtime::features::snapshots::own_files;
use crate::runtime::features::{FirstHost, retired};

/// The moves since one snapshot.
pub(super) struct UnsavedKeys {
    doubt: Doubt,
    /// The nodes that have not been asked, each with the time of its first move in monotonic milliseconds.
    targets: Vec<(HexId, u64)>,
    questions: Vec<(HexId, TargetAttempt)>,
    has_failed: bool,
}

/// Keys may be moving to these slotcore nodes, or have just moved.
pub(super) fn note_moves(host: &mut impl FirstHost, targets: &[HexId]) {
    if targets.is_empty() || !relies_on_snapshots(&host.core().view.config) {
        return;
    }
    let (doubt, now_ms) = (own_files::doubt_snapshot(host, Reason::MovedKeys), host.now_ms());
    let all = &mut custody(host).unsaved_keys;
    let own = match all.iter().position(|own| own.doubt.is(&doubt)) {
        Some(at) => &mut all[at],
        None => all.push_mut(UnsavedKeys { doubt, targets: Vec::new(), questions: Vec::new(), has_failed: false }),
    };
    for target in targets {
        if own.targets.iter().all(|(known, _)| known != target) {
            own.targets.push((*target, now_ms));
        }
    }
    own_files::await_targets(host, true);
}

/// Periodic work: asks the targets once a copy is made, and takes their answers.
pub(super) fn tick(host: &mut impl FirstHost) {
    if state(host).custody.as_ref().is_none_or(|custody| custody.unsaved_keys.is_empty()) {
        return;
    }
    let mut all = std::mem::take(&mut custody(host).unsaved_keys);
    all.retain_mut(|own| match own.doubt.outcome().map(Option::<&PathBuf>::cloned) {
        None => true,
        Some(None) => false,
        Some(Some(copy)) => !own.advance(host, copy),
    });
    own_files::await_targets(host, !all.is_empty());
    custody(host).unsaved_keys = all;
}

impl UnsavedKeys {
    /// Returns true if the fate of the `copy` is decided.
    fn advance(&mut self, host: &mut impl FirstHost, copy: PathBuf) -> bool {
        let mut failures = Vec::new();
        for (target, since_ms) in std::mem::take(&mut self.targets) {
            match ask(host, target, since_ms) {
                Ok(question) => self.questions.push((target, question)),
                Err(why) => failures.push((target, why)),
            }
        }
        for (target, question) in std::mem::take(&mut self.questions) {
            let Some(report) = question.outcome() else {
                self.questions.push((target, question));
                continue;
            };
            retired::join_later(host, [question.thread.retire()]);
            match report {
                Report::Made(..) => {}
                Report::Refused(why) | Report::Failed(why) => failures.push((target, why)),
                Report::Connected | Report::Answer(_) => {
                    failures.push((target, "its answer is of another kind".to_owned()))
                }
            }
        }
        for (target, why) in failures {
            self.has_failed = true;
            tracing::warn!(
                "{} stays, because node {target} has not confirmed that it has saved the moved keys: {why}",
                copy.display()
            );
        }
        if self.questions.is_empty() && !self.has_failed {
            own_files::release_copy(host, copy);
        }
        self.questions.is_empty()
    }
}

fn ask(host: &mut impl FirstHost, target: HexId, since_ms: u64) -> Result<TargetAttempt, String> {
    let [limit_ms, age_ms] = [safeguard::SYNCHRONISING_LIMIT_MS, host.now_ms() - since_ms].map(|ms| ms.to_string());
    let words = ["SECURE", &limit_ms, "SAVED", &age_ms].map(str::to_owned);
    ask_within(host, target, words, Duration::from_millis(safeguard::SYNCHRONISING_LIMIT_MS))
}
