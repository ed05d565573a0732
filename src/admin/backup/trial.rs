//! Reads the snapshot of a running server as a node would, and keeps nothing. `check --for-replacement` judges by this what no
//! command shows: the stored form of search indexes, and of the rules of time series.

use super::source::Link;
use super::splitter::{Item, Splitter};
use crate::admin::Failure;
use crate::admin::client::{Credentials, HostPort};
use crate::admin::monitor::text::printable;
use crate::config::Config;
use crate::persistence::rdb::{LoadLimits, Purpose, ValueCheck};

/// Asks `node` for a snapshot, and reads it with a node's own reader and decoder. Returns why a node refuses it, if it does.
///
/// # Errors
/// The server sends no whole snapshot.
pub fn refusal_of_snapshot(node: &HostPort, credentials: &Credentials) -> Result<Option<String>, Failure> {
    let name = format!("the snapshot of {node}");
    let mut values = ValueCheck::new(LoadLimits::of(&Config::default()), Purpose::Check);
    let mut decode = |item: Item<'_>| match item {
        Item::Key(record, _) => values
            .take(record)
            .map_err(|error| Failure::line(format!("{name}: the key '{}': {}", printable(&record.key), error.reason))),
        _ => Ok(()),
    };
    let mut splitter = Splitter::like_node(name.clone(), None).in_portions();
    let mut is_refused = false;
    let mut link = Link::full_sync(node, credentials, false)?;
    match link.read_snapshot(|bytes| splitter.take(bytes, &mut decode).inspect_err(|_| is_refused = true)) {
        Err(refusal) if is_refused => Ok(Some(refusal.text())),
        outcome => outcome.and_then(|()| splitter.finish()).map(|()| None),
    }
}
