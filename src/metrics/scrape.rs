//! One scrape: merges the cores' snapshots, limits the labels that clients can choose, and writes the text.

use std::collections::{BTreeMap, BTreeSet};

use prometheus::TextEncoder;

use super::families;
use super::lag::{Lag, ReplicaLag};
use super::samples::{OTHER, label_value};
use super::snapshot::NodeView;
use crate::commands::server::info::{DatabaseFigures, Figures};
use crate::engine::durations::Buckets;
use crate::engine::stats::CoreStats;

/// So many error codes, replicas and databases get a label of their own. The rest is counted as [`OTHER`].
const ERROR_CODES_MAX: usize = 128;
const REPLICAS_MAX: usize = 64;
const DATABASES_MAX: usize = 256;
/// The node's own error codes always get a label, however many scripts have invented.
const OWN_ERROR_CODES: &str = "ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT IOERR LOADING \
    MASTERDOWN MISCONF MOVED NOAUTH NOGROUP NOPERM NOPROTO NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY TRYAGAIN UNBLOCKED \
    UNKILLABLE WRONGPASS WRONGTYPE";

/// Writes the text of scrapes.
#[derive(Default)]
pub struct Exporter {
    /// The error codes that have a label. They keep it, so that no count moves to another label, and so that CONFIG
    /// RESETSTAT makes no room for new series.
    error_codes: BTreeSet<String>,
}

/// All that the families read.
pub(super) struct Scrape<'a> {
    pub view: &'a NodeView<'a>,
    /// What INFO would show.
    pub figures: Figures<'a>,
    /// By `CommandId::index`.
    pub durations: BTreeMap<usize, Buckets>,
    /// Error replies by the label of their code.
    pub errors: BTreeMap<String, u64>,
    /// By the label of their address, as in `ReplicaLag::lag`. Replicas with the same label show their worst.
    pub replicas: BTreeMap<String, Option<Lag>>,
    /// The databases that have keys, with their labels.
    pub databases: Vec<(String, DatabaseFigures)>,
}

impl Exporter {
    /// The media type of [`Exporter::text`].
    pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

    /// All metrics in Prometheus's text format.
    pub fn text(&mut self, view: &NodeView<'_>) -> String {
        let (node, shares) = (view.node, view.cores.iter().map(|core| &core.share));
        let figures = Figures::of(&node.config, &node.facts, view.cores[0].clock, node.common.clone(), shares);
        let scrape = Scrape {
            view,
            durations: durations(view, figures.stats.resets_count),
            errors: self.errors(&figures.stats),
            replicas: replicas(&node.replicas),
            databases: databases(&figures.databases),
            figures,
        };
        let families: Vec<_> = families::all().filter_map(|family| family.collect(&scrape)).collect();
        TextEncoder::new().encode_to_string(&families).expect("each family has a name and a sample")
    }

    fn errors(&mut self, stats: &CoreStats) -> BTreeMap<String, u64> {
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        for (code, count) in stats.errors() {
            let label = label_value(&String::from_utf8_lossy(code));
            let is_own = OWN_ERROR_CODES.split(' ').any(|own| own == label);
            if is_own || self.error_codes.len() < ERROR_CODES_MAX && is_error_code(&label) {
                self.error_codes.insert(label.clone());
            }
            if self.error_codes.contains(&label) {
                *counts.entry(label).or_default() += count;
            }
        }
        counts.insert(OTHER.to_owned(), stats.error_replies.saturating_sub(counts.values().sum()));
        counts
    }
}

/// Whether `word` has the form of an error code. A script's error can begin with anything, also with a key.
fn is_error_code(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_uppercase())
        && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}

/// Merges the durations of all cores, but for snapshots from before the last CONFIG RESETSTAT.
fn durations(view: &NodeView<'_>, resets_count: u64) -> BTreeMap<usize, Buckets> {
    let mut merged: BTreeMap<usize, Buckets> = BTreeMap::new();
    let current = view.cores.iter().filter(|core| core.share.resets_count() == resets_count);
    for (index, buckets) in current.flat_map(|core| &core.durations) {
        merged.entry(*index).or_default().add(buckets);
    }
    merged
}

fn replicas(list: &[ReplicaLag]) -> BTreeMap<String, Option<Lag>> {
    let mut by_label: BTreeMap<String, Option<Lag>> = BTreeMap::new();
    for (number, replica) in list.iter().enumerate() {
        let label = if number < REPLICAS_MAX { label_value(&replica.address) } else { OTHER.to_owned() };
        let worst = by_label.entry(label).or_insert(replica.lag);
        *worst = worst.zip(replica.lag).map(|(one, other)| one.max(other));
    }
    by_label
}

fn databases(all: &[DatabaseFigures]) -> Vec<(String, DatabaseFigures)> {
    let (labelled, rest) = all.split_at(all.len().min(DATABASES_MAX));
    let mut other = DatabaseFigures::default();
    rest.iter().for_each(|database| other.add(*database));
    // Database 0 is always there, so that an empty node reports 0 keys.
    let used = labelled.iter().enumerate().filter(|(number, database)| *number == 0 || database.keys > 0);
    let used = used.map(|(number, database)| (number.to_string(), *database));
    used.chain((other.keys > 0).then(|| (OTHER.to_owned(), other))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_keep_their_labels_and_the_rest_is_other() {
        let (mut exporter, mut stats) = (Exporter::default(), CoreStats::new(0));
        ["session:alice is locked", " x", "A_ x", "A_ y"].iter().for_each(|line| stats.error(line));
        assert_eq!(exporter.errors(&stats), BTreeMap::from([("A_".to_owned(), 2), (OTHER.to_owned(), 2)]));
        for (round, others_count) in [0, 73, 100].into_iter().enumerate() {
            stats.reset();
            (0..100).for_each(|number| stats.error(format!("E{round}_{number} x")));
            let errors = exporter.errors(&stats);
            assert_eq!((errors.values().sum::<u64>(), errors[OTHER]), (100, others_count));
        }
        stats.reset();
        stats.error("WRONGTYPE x");
        assert_eq!(exporter.errors(&stats)["WRONGTYPE"], 1);
    }

    #[test]
    fn replicas_with_one_label_show_their_worst() {
        let lag = |bytes| Some(Lag { bytes, age_ms: bytes });
        let replica = |address: &str, lag| ReplicaLag { address: address.to_owned(), lag };
        let mut list = vec![replica("a\n:1", lag(5)), replica("a\r:1", lag(9))];
        list.extend([replica("b:1", lag(0)), replica("b:1", None)]);
        list.extend((0..100).map(|number| replica(&format!("c:{number}"), lag(number))));
        let merged = replicas(&list);
        assert_eq!([merged["a_:1"], merged["b:1"], merged[OTHER]], [lag(9), None, lag(99)]);
        assert_eq!(merged.len(), REPLICAS_MAX - 2 + 1);
    }
}
