//! The databases of a cluster node. DBSIZE and CLUSTER COUNTKEYSINSLOT see only the selected one, so whoever counts or
//! moves keys asks here which others there are.

use super::client::{Client, Trouble};
use super::reply::Reply;
use crate::base::slot::Slot;

/// The databases other than 0 that have keys, each with their number.
///
/// # Errors
/// The node is gone, or it refuses INFO and may have such databases.
fn others(client: &mut Client) -> Result<Vec<(u64, u64)>, Trouble> {
    match client.info(&["keyspace"]) {
        Ok(info) => Ok(info.databases().into_iter().filter(|(db, _)| *db != 0).collect()),
        Err(refusal) if refusal.reply().is_some() && !may_have(client, 1)? => Ok(Vec::new()),
        Err(trouble) => Err(trouble),
    }
}

/// False if the node says that it lacks this database.
///
/// # Errors
/// The node is gone.
pub fn may_have(client: &mut Client, db: u64) -> Result<bool, Trouble> {
    match within(client, db, |_| Ok(())) {
        Ok(()) => Ok(true),
        Err(trouble) => trouble.reply().map(|reply| !reply.starts_with("ERR")).ok_or(trouble),
    }
}

/// Runs `work` with a database selected, and then selects the one from before.
///
/// # Errors
/// Those of `work`, or the node lacks the database.
pub fn within<T>(
    client: &mut Client,
    db: u64,
    work: impl FnOnce(&mut Client) -> Result<T, Trouble>,
) -> Result<T, Trouble> {
    let before = client.db();
    client.select(db)?;
    let outcome = work(client);
    // After a reply that did not come, the connection is of no use.
    if outcome.as_ref().err().is_none_or(|trouble| trouble.reply().is_some()) {
        client.select(before)?;
    }
    outcome
}

/// Database 0 and those that have keys, in ascending order.
///
/// # Errors
/// The node is gone or refuses.
pub fn in_use(client: &mut Client) -> Result<Vec<u64>, Trouble> {
    Ok([0].into_iter().chain(others(client)?.into_iter().map(|(db, _)| db)).collect())
}

/// How many keys the node has in all databases.
///
/// # Errors
/// The node is gone or refuses.
pub fn keys_count(client: &mut Client) -> Result<u64, Trouble> {
    // This waits for a node that loads its data, whose INFO would lack keys.
    let first = within(client, 0, |client| client.ask(&["DBSIZE"]))?.count().unwrap_or(0);
    Ok(others(client)?.into_iter().fold(first, |sum, (_, keys)| sum.saturating_add(keys)))
}

/// How many keys each of the slots has in one database.
///
/// # Errors
/// The node is gone or refuses.
pub fn keys_of_slots_in(client: &mut Client, db: u64, slots: &[Slot]) -> Result<Vec<u64>, Trouble> {
    let question = |slot: &Slot| vec!["CLUSTER".to_owned(), "COUNTKEYSINSLOT".to_owned(), slot.to_string()];
    let replies = within(client, db, |client| client.ask_all(&slots.iter().map(question).collect::<Vec<_>>()))?;
    Ok(replies.iter().map(|reply| reply.count().unwrap_or(0)).collect())
}

/// How many keys each of the slots has in all databases.
///
/// # Errors
/// The node is gone or refuses.
pub fn keys_of_slots(client: &mut Client, slots: &[Slot]) -> Result<Vec<u64>, Trouble> {
    let mut sums = vec![0_u64; slots.len()];
    for db in in_use(client)? {
        let counts = keys_of_slots_in(client, db, slots)?;
        sums.iter_mut().zip(counts).for_each(|(sum, keys)| *sum = sum.saturating_add(keys));
    }
    Ok(sums)
}

/// The node's `cluster-databases`, which is 1 for a server without that directive. `None` if the node does not tell.
pub fn configured(client: &mut Client) -> Option<u64> {
    match client.raw(&[b"CONFIG", b"GET", b"cluster-databases"]).ok()? {
        Reply::Array(items) => items.get(1).map_or(Some(1), |value| value.text().parse().ok()),
        _ => None,
    }
}
