//! The consumer groups of a stream, and their pending entries.

use super::details::{Cell, Details, field};
use super::values::{ELEMENTS_MAX, Value};
use super::{Error, Nodes};
use crate::admin::reply::Reply;

/// Adds the tables to `value`. The groups share the rows for pending entries, and show their oldest.
///
/// # Errors
/// The node refuses.
pub fn read_groups(nodes: &mut Nodes, key: &[u8], value: &mut Value) -> Result<(), Error> {
    let groups = nodes.ask(key, &[b"XINFO", b"GROUPS", key])?;
    let row = |group| {
        let [consumers, lag, pending] = ["consumers", "lag", "pending"].map(|name| Cell::number(field(group, name)));
        vec![Cell::text(field(group, "name")), Cell::text(field(group, "last-delivered-id")), consumers, lag, pending]
    };
    let heads = &["Group", "Last delivered", "Consumers", "Lag", "Pending"];
    value.details.extend(Details::new("Consumer groups", heads, groups.items().iter().map(row).collect()));

    let pending_count = |group: &Reply| field(group, "pending").count().unwrap_or(0);
    let busy = Vec::from_iter(groups.items().iter().filter(|it| pending_count(it) > 0).take(ELEMENTS_MAX as usize));
    let mut rows = Vec::new();
    for name in busy.iter().map(|group| field(group, "name")) {
        let count = (ELEMENTS_MAX / busy.len() as u64).to_string();
        for entry in nodes.ask(key, &[b"XPENDING", key, name.bytes(), b"-", b"+", count.as_bytes()])?.items() {
            let [id, consumer, idle, deliveries] = entry.items() else { continue };
            let [name, id, consumer] = [name, id, consumer].map(Cell::text);
            let idle_ms = idle.count().map(|idle_ms| if idle_ms < 1000 { idle_ms } else { idle_ms / 1000 * 1000 });
            rows.push(vec![
                name,
                id,
                consumer,
                idle_ms.map_or(Cell::Missing, Cell::Milliseconds),
                Cell::number(deliveries),
            ]);
        }
    }
    let total = groups.items().iter().map(pending_count).fold(0, u64::saturating_add);
    let pending = Details::new("Pending entries", &["Group", "Id", "Consumer", "Idle", "Deliveries"], rows);
    value.details.extend(pending.map(|pending| pending.of_total(total)));
    Ok(())
}
