//! The source of a key-by-key move keeps its earlier snapshot until the target has saved (core 0).
//!
//! A target with only save points has moved keys in no file at first. So a source's snapshot that begins during or after such
//! a move sets the earlier one aside. The source then asks each target `CLUSTER SYNCSLOTS SECURE ms SAVED age-ms` (`safeguard`), and
//! deletes the copy when all have said `OK`. After any other outcome the copy stays. It also asks when the moves have ended, so
//! that no copy is made if the answers come before its next snapshot.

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

/// Moves have ended if no slot has been open for so long. Each question can cost its target a snapshot.
const QUIET_MS: u64 = 1000;

/// The moves since one snapshot.
pub(super) struct UnsavedKeys {
    doubt: Doubt,
    /// The nodes that have not been asked, each with the time of its first move in monotonic milliseconds.
    targets: Vec<(HexId, u64)>,
    questions: Vec<(HexId, TargetAttempt)>,
    has_failed: bool,
    /// When a slot was last seen open, in monotonic milliseconds.
    open_ms: u64,
}

/// Keys may be moving to these slotcore nodes, or have just moved. While a slot is open, this comes on each tick.
pub(super) fn note_moves(host: &mut impl FirstHost, targets: &[HexId]) {
    if targets.is_empty() || !relies_on_snapshots(&host.core().view.config) {
        return;
    }
    let (doubt, now_ms) = (own_files::doubt_snapshot(host, Reason::MovedKeys), host.now_ms());
    let all = &mut custody(host).unsaved_keys;
    let own = match all.iter().position(|own| own.doubt.is(&doubt)) {
        Some(at) => &mut all[at],
        None => all.push_mut(UnsavedKeys {
            doubt,
            targets: Vec::new(),
            questions: Vec::new(),
            has_failed: false,
            open_ms: now_ms,
        }),
    };
    own.open_ms = now_ms;
    for target in targets {
        if own.targets.iter().all(|(known, _)| known != target) {
            own.targets.push((*target, now_ms));
        }
    }
    own_files::await_targets(host, true);
}

/// Periodic work: asks the targets, and takes their answers.
pub(super) fn tick(host: &mut impl FirstHost) {
    if state(host).custody.as_ref().is_none_or(|custody| custody.unsaved_keys.is_empty()) {
        return;
    }
    let mut all = std::mem::take(&mut custody(host).unsaved_keys);
    all.retain_mut(|own| !own.advance(host));
    own_files::await_targets(host, all.iter().any(|own| !own.has_failed));
    custody(host).unsaved_keys = all;
}

impl UnsavedKeys {
    /// Returns true if the fate of the earlier snapshot is decided.
    fn advance(&mut self, host: &mut impl FirstHost) -> bool {
        let outcome = self.doubt.outcome().map(Option::<&PathBuf>::cloned);
        if outcome.is_some() || host.now_ms() - self.open_ms >= QUIET_MS {
            self.ask_targets(host, outcome == Some(None));
        }
        if !self.targets.is_empty() || !self.questions.is_empty() {
            return false;
        }
        match outcome {
            Some(Some(copy)) if !self.has_failed => own_files::release_copy(host, copy),
            Some(_) => {}
            None => return !self.has_failed && own_files::withdraw_doubt(host, &self.doubt),
        }
        true
    }

    /// With `is_needless`, it only takes the answers to earlier questions.
    fn ask_targets(&mut self, host: &mut impl FirstHost, is_needless: bool) {
        let mut failures = Vec::new();
        for (target, since_ms) in std::mem::take(&mut self.targets).into_iter().filter(|_| !is_needless) {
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
                "Node {target} has not confirmed that it has saved the moved keys, so the snapshot with them is kept: {why}"
            );
        }
    }
}

fn ask(host: &mut impl FirstHost, target: HexId, since_ms: u64) -> Result<TargetAttempt, String> {
    let [limit_ms, age_ms] = [safeguard::SYNCHRONISING_LIMIT_MS, host.now_ms() - since_ms].map(|ms| ms.to_string());
    let words = ["SECURE", &limit_ms, "SAVED", &age_ms].map(str::to_owned);
    ask_within(host, target, words, Duration::from_millis(safeguard::SYNCHRONISING_LIMIT_MS))
}
