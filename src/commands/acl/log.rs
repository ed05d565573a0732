//! ACL LOG.

use super::optional_argument;
use crate::base::client_ref::ClientRef;
use crate::commands::clients::listing::describe;
use crate::commands::data::fields::{bulk_field, integer_field};
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::FirstContext;
use crate::engine::core::Core;
use crate::engine::spec::CommandResult;
use crate::resp::Args;

const SHOWN_BY_DEFAULT: i64 = 10;

/// The line of CLIENT LIST for an entry of the log, made on the client's core. Empty if the client has gone.
pub fn client_line(core: &Core, client: ClientRef) -> Vec<u8> {
    let mut line = Vec::new();
    if let Some(client) = core.clients.get(client.index as usize).filter(|found| found.id == client.id) {
        describe(
            client,
            core.view.id,
            &core.view.accounts.get(client.user).name,
            core.time.clock.monotonic(),
            None,
            &mut line,
        );
        line.pop();
    }
    line
}

/// ACL LOG [count | RESET].
pub(super) fn show(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let now = cx.core.time.clock.unix();
    let (entries, reply) = (&mut cx.core.node_mut().refusals.entries, &mut cx.reply);
    let count = match optional_argument(args)? {
        None => SHOWN_BY_DEFAULT,
        Some(word) if is_word(word, "RESET") => {
            entries.clear();
            reply.ok();
            return Ok(());
        }
        Some(count) => integer(count)?,
    };
    let count = usize::try_from(count).unwrap_or(0).min(entries.len());
    reply.array(count);
    for entry in entries.iter().take(count) {
        let refusal = &entry.refusal;
        reply.map(10);
        integer_field(reply, "count", entry.count as i64);
        bulk_field(reply, "reason", refusal.reason.name());
        bulk_field(reply, "context", refusal.place.name());
        bulk_field(reply, "object", &refusal.object);
        bulk_field(reply, "username", &refusal.username);
        reply.bulk(b"age-seconds");
        reply.double(now.since(entry.updated) as f64 / 1000.0);
        bulk_field(reply, "client-info", &entry.client);
        integer_field(reply, "entry-id", entry.id as i64);
        integer_field(reply, "timestamp-created", entry.created.get());
        integer_field(reply, "timestamp-last-updated", entry.updated.get());
    }
    Ok(())
}
