//! Collects the samples of one metric family in the form that the `prometheus` crate encodes.

use std::ops::RangeInclusive;

use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricType};

use crate::engine::durations::{BOUNDS_NS, Buckets};

/// The value of a label for all that exceeds the label's limit.
pub const OTHER: &str = "other";
/// The longest value of a label that a client can choose.
const LABEL_CHARS_MAX: usize = 128;

/// Names and values of labels. The encoder escapes the values.
pub type Labels<'a> = &'a [(&'static str, &'a str)];

/// The samples of one family. No two may have the same labels, or Prometheus drops one.
pub struct Samples {
    kind: MetricType,
    pub metrics: Vec<Metric>,
}

impl Samples {
    pub fn new(kind: MetricType) -> Samples {
        Samples { kind, metrics: Vec::new() }
    }

    /// Adds a sample to a family of counters or gauges.
    pub fn add(&mut self, labels: Labels<'_>, value: f64) {
        let mut metric = labelled(labels);
        if self.kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        self.metrics.push(metric);
    }

    /// Adds one sample for each value, with its position as the label.
    pub fn add_numbered(&mut self, label: &'static str, values: impl Iterator<Item = f64>) {
        values.enumerate().for_each(|(number, value)| self.add(&[(label, &number.to_string())], value));
    }

    /// Adds a histogram in seconds, with those bounds of `buckets` that are within `shown_ns`.
    pub fn add_histogram(&mut self, labels: Labels<'_>, buckets: &Buckets, shown_ns: RangeInclusive<u64>) {
        let (mut shown, mut count) = (Vec::new(), 0);
        for (bound_ns, within) in BOUNDS_NS.into_iter().zip(buckets.counts) {
            count += within;
            if shown_ns.contains(&bound_ns) {
                let mut bucket = Bucket::default();
                bucket.set_upper_bound(seconds(bound_ns));
                bucket.set_cumulative_count(count);
                shown.push(bucket);
            }
        }
        let mut histogram = Histogram::default();
        histogram.set_bucket(shown);
        histogram.set_sample_count(buckets.counts.iter().sum());
        histogram.set_sample_sum(seconds(buckets.sum_ns));
        let mut metric = labelled(labels);
        metric.set_histogram(histogram);
        self.metrics.push(metric);
    }
}

fn labelled(labels: Labels<'_>) -> Metric {
    let pair = |(name, value): &(&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    Metric::from_label(labels.iter().map(pair).collect())
}

/// Makes a label's value of a client's text: cuts it, and replaces control characters, which the format cannot escape.
/// Different texts can give the same value.
pub fn label_value(text: &str) -> String {
    text.chars().take(LABEL_CHARS_MAX).map(|letter| if letter.is_control() { '_' } else { letter }).collect()
}

pub fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}
