//! Time series in an import: rules that cannot be read from a snapshot, and values that only Redis accepts.
//!
//! The samples are those of the snapshot, so the source's later writes fit them. Only the rules come from TS.INFO.

use crate::admin::Failure;
use crate::admin::client::{Client, Credentials, HostPort};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::config::time_series::Aggregator;
use crate::keyspace::modules::time_series::{Grid, Rule, TimeSeries, accepted_value};
use crate::keyspace::{Collection, Value};
use crate::persistence::rdb::{Encoder, KeyRecord, series};

/// Asks one shard of the source for the rules of its series.
#[derive(Default)]
pub struct Rules {
    /// `None` before the first question.
    client: Option<Client>,
    /// How many series have an open bucket that begins before their retention, and the key of the first.
    trimmed: Option<(u64, String)>,
}

impl Rules {
    /// Returns a series of [`series::has_unknown_rules`] in the form that a node writes, with the rules that `node` names.
    ///
    /// # Errors
    /// The series cannot be read, the node is gone or refuses, or the key has changed since the snapshot.
    pub fn complete<'r>(
        &mut self,
        record: &KeyRecord<'r>,
        node: &HostPort,
        credentials: &Credentials,
    ) -> Result<KeyRecord<'r>, Failure> {
        let cannot =
            |why: &str| Failure::line(format!("the time series '{}' cannot be copied: {why}", printable(&record.key)));
        let mut object = series::read_without_rules(&record.value).map_err(|error| cannot(&error.reason))?;
        let source = TimeSeries::of_mut(&mut object).expect("a series has been read");
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(Client::connect(node, credentials)?),
        };
        client.renew()?;
        client.select(record.db)?;
        let info = client.raw(&[b"TS.INFO", &record.key])?;
        let info = client.accepted("TS.INFO", info).map_err(|trouble| cannot(&trouble.to_string()))?;
        let rules: Option<Vec<Rule>> =
            info.field("rules").and_then(|all| all.items().iter().map(described_rule).collect());
        let mut is_whole = true;
        for rule in rules.ok_or_else(|| cannot("the rules in TS.INFO are not understood"))? {
            if !series::names_key(&record.value, &rule.destination) {
                return Err(cannot("its rules have changed since the snapshot; repeat the command"));
            }
            is_whole &= source.continue_rule(rule);
        }
        if !is_whole {
            self.trimmed.get_or_insert_with(|| (0, printable(&record.key))).0 += 1;
        }
        let mut typed = Vec::new();
        Encoder::new(false).value(Value::Object(&object), &mut typed);
        Ok(KeyRecord { value: typed.split_off(1).into(), ..record.clone() })
    }

    /// What the user must know about the series so far.
    pub fn warning(&self) -> Option<String> {
        let (count, key) = self.trimmed.as_ref()?;
        Some(format!(
            "in {count} time series, such as '{key}', the open bucket of a rule begins before the retention; that bucket \
             counts only the samples that are left"
        ))
    }
}

/// Cuts the values of a replicated TS.ADD or TS.MADD down to their numbers. The name is in upper case.
pub fn trim_values(name: &[u8], words: &mut [Vec<u8>]) {
    let values_count = if name == b"TS.ADD" { 1 } else { usize::MAX };
    for value in words.iter_mut().skip(3).step_by(3).take(values_count) {
        value.truncate(accepted_value(value).map_or(value.len(), |(_, text)| text.len()));
    }
}

fn described_rule(described: &Reply) -> Option<Rule> {
    let [destination, Reply::Integer(bucket_ms @ 1..), aggregator, Reply::Integer(alignment_ms @ 0..)] =
        described.items()
    else {
        return None;
    };
    let grid = Grid { bucket_ms: *bucket_ms, alignment_ms: *alignment_ms };
    Some(Rule::new(destination.bytes(), Aggregator::named(aggregator.bytes())?, grid))
}
