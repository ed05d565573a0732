//! The tables of metric families: one row each, with its name, its type, where its samples come from, and its help.
//!
//! Most rows name a field of INFO, and take the value that INFO would show. A test sweeps INFO's table: each field that
//! can change is in a row here, or in `info::NOT_EXPORTED` with the reason.

mod cluster;
mod info;
mod labelled;

use std::borrow::Cow;

use prometheus::proto::{MetricFamily, MetricType};

use super::samples::Samples;
use super::scrape::Scrape;
use super::snapshot::NodeSnapshot;
use crate::cluster::figures::ClusterFigures;
use crate::commands::server::info::FIELDS;

const PREFIX: &str = "slotcore_";

/// One row.
pub(super) struct Family {
    /// Without [`PREFIX`].
    name: &'static str,
    kind: MetricType,
    source: Source,
    help: &'static str,
}

type Names = &'static [&'static str];

/// Where the samples of a family come from.
#[derive(Clone, Copy)]
enum Source {
    /// A field of INFO. There is no sample while INFO lacks the field.
    Info(&'static str, Reading),
    /// Several fields of INFO with numbers: the name of a label, and for each of its values the field.
    InfoBy(&'static str, &'static [(&'static str, &'static str)]),
    /// The rows of INFO's table that the samples stand for, and the function that makes them.
    Computed(
        #[cfg_attr(not(test), expect(dead_code, reason = "the sweep of INFO's table reads it"))] Names,
        fn(&Scrape<'_>, &mut Samples),
    ),
    /// One sample without labels. This and the next two have no samples without cluster mode.
    Cluster(fn(&ClusterFigures) -> f64),
    /// Samples with labels.
    ClusterBy(fn(&ClusterFigures, &mut Samples)),
    /// Samples about CLUSTER MIGRATESLOTS.
    Migrations(fn(&NodeSnapshot, &mut Samples)),
}

/// How the text of a field becomes a value in base units.
#[derive(Clone, Copy)]
enum Reading {
    /// A number, of which so many make one base unit. INFO's -1 for "never" gives no sample.
    Per(f64),
    /// 1 if the text is this word, else 0.
    Is(&'static str),
}

impl Reading {
    fn value(self, text: &str) -> Option<f64> {
        match self {
            Reading::Per(_) if text == "-1" => None,
            Reading::Per(units) => Some(text.parse::<f64>().ok()? / units),
            Reading::Is(word) => Some(f64::from(text == word)),
        }
    }
}

/// A field in a base unit.
const fn field(name: &'static str) -> Source {
    Source::Info(name, Reading::Per(1.0))
}

const fn milliseconds(name: &'static str) -> Source {
    Source::Info(name, Reading::Per(1e3))
}

const fn microseconds(name: &'static str) -> Source {
    Source::Info(name, Reading::Per(1e6))
}

const fn is(name: &'static str, word: &'static str) -> Source {
    Source::Info(name, Reading::Is(word))
}

/// Samples that stand for no further row of INFO's table.
const fn computed(collect: fn(&Scrape<'_>, &mut Samples)) -> Source {
    Source::Computed(&[], collect)
}

const fn counter(name: &'static str, source: Source, help: &'static str) -> Family {
    Family { name, kind: MetricType::COUNTER, source, help }
}

const fn gauge(name: &'static str, source: Source, help: &'static str) -> Family {
    Family { name, kind: MetricType::GAUGE, source, help }
}

const fn histogram(name: &'static str, source: Source, help: &'static str) -> Family {
    Family { name, kind: MetricType::HISTOGRAM, source, help }
}

/// All families, in the order of a scrape.
pub(super) fn all() -> impl Iterator<Item = &'static Family> {
    [labelled::FAMILIES, info::FAMILIES, cluster::FAMILIES].into_iter().flatten()
}

impl Family {
    /// The family with its samples. `None` if it has none now.
    pub(super) fn collect(&self, scrape: &Scrape<'_>) -> Option<MetricFamily> {
        let mut samples = Samples::new(self.kind);
        let read = |name, reading: Reading| reading.value(&info_text(scrape, name)?);
        let node = scrape.view.node;
        match self.source {
            Source::Info(name, reading) => samples.add(&[], read(name, reading)?),
            Source::InfoBy(label, fields) => {
                for (value, name) in fields {
                    samples.add(&[(label, value)], read(name, Reading::Per(1.0))?);
                }
            }
            Source::Computed(_, collect) => collect(scrape, &mut samples),
            Source::Cluster(value) => samples.add(&[], value(node.cluster.as_ref()?)),
            Source::ClusterBy(collect) => collect(node.cluster.as_ref()?, &mut samples),
            Source::Migrations(_) if node.cluster.is_none() => return None,
            Source::Migrations(collect) => collect(node, &mut samples),
        }
        if samples.metrics.is_empty() {
            return None;
        }
        let mut family = MetricFamily::default();
        family.set_name([PREFIX, self.name].concat());
        family.set_help(self.help.to_owned());
        family.set_field_type(self.kind);
        family.set_metric(samples.metrics);
        Some(family)
    }
}

/// The value of a field as INFO would show it.
fn info_text(scrape: &Scrape<'_>, name: &str) -> Option<Cow<'static, str>> {
    FIELDS.iter().find(|field| field.name == name)?.value(&scrape.figures)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::commands::server::info::Show;

    fn fields_of(family: &Family) -> Vec<&'static str> {
        match family.source {
            Source::Info(name, _) => vec![name],
            Source::InfoBy(_, fields) => fields.iter().map(|(_, name)| *name).collect(),
            Source::Computed(names, _) => names.to_vec(),
            Source::Cluster(_) | Source::ClusterBy(_) | Source::Migrations(_) => Vec::new(),
        }
    }

    #[test]
    fn every_field_of_info_is_exported_or_has_a_reason_not_to_be() {
        let exported: BTreeSet<&str> = all().flat_map(fields_of).collect();
        let omitted: BTreeSet<&str> = info::NOT_EXPORTED.iter().flat_map(|(_, names)| names.split(' ')).collect();
        assert_eq!(exported.intersection(&omitted).collect::<Vec<_>>(), Vec::<&&str>::new());
        let changing = FIELDS.iter().filter(|field| !matches!(field.show, Show::Always(..)));
        let changing: BTreeSet<&str> = changing.map(|field| field.name).collect();
        let wrong: Vec<&str> = changing.symmetric_difference(&(&exported | &omitted)).copied().collect();
        assert!(wrong.is_empty(), "fields that only INFO's table or only the tables of metrics have: {wrong:?}");
    }

    #[test]
    fn names_are_unique_and_only_counters_end_in_total() {
        let mut seen = BTreeSet::new();
        for Family { name, kind, help, .. } in all() {
            assert!(seen.insert(name) && help.ends_with('.'), "{name}");
            assert_eq!(name.ends_with("_total"), *kind == MetricType::COUNTER, "{name}");
        }
    }

    #[test]
    fn the_manual_lists_every_family() {
        let page = include_str!("../../../docs/reference/metrics.md");
        let rows = page.lines().skip_while(|line| *line != "## Metrics").filter_map(|line| line.strip_prefix("| `"));
        let first_cells = rows.filter_map(|row| row.split('|').next());
        let listed: BTreeSet<&str> = first_cells.flat_map(|cell| cell.split('`').step_by(2)).collect();
        let known: BTreeSet<&str> = all().map(|family| family.name).collect();
        let wrong: Vec<&&str> = listed.symmetric_difference(&known).collect();
        assert!(wrong.is_empty(), "families that only docs/reference/metrics.md or only the program has: {wrong:?}");
    }

    #[test]
    fn fields_are_read_in_base_units() {
        assert_eq!(["1500", "-1", "0.5"].map(|text| Reading::Per(1e3).value(text)), [Some(1.5), None, Some(0.0005)]);
        assert_eq!(["up", "down"].map(|text| Reading::Is("up").value(text)), [Some(1.0), Some(0.0)]);
    }
}
