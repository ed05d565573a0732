//! The commands that select series by their labels, on all cores of this node. Each core does its share at once.

use super::refused;
use crate::base::steps;
use crate::engine::accounts::rights::Request;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::{CommandResult, Part, Run};
use crate::engine::table::table;
use crate::keyspace::modules::time_series::{Query, QueryKind, Selection, write_merged};
use crate::resp::Args;

pub const RANGE: Run = Run::OnEveryCore { part: |cx, args| select(cx, args, QueryKind::Range), merge };
pub const REVERSE_RANGE: Run = Run::OnEveryCore { part: |cx, args| select(cx, args, QueryKind::ReverseRange), merge };
pub const NEWEST: Run = Run::OnEveryCore { part: |cx, args| select(cx, args, QueryKind::Newest), merge };
pub const KEYS: Run = Run::OnEveryCore { part: |cx, args| select(cx, args, QueryKind::Keys), merge };

struct Share {
    query: Query,
    partial: Vec<u8>,
}

fn select(cx: &mut Context<'_>, args: &Args<'_>, kind: QueryKind) -> Result<Part, CommandError> {
    let query = Query::parse(kind, args).map_err(refused)?;
    let core = &*cx.core;
    // The borrower's own share has covered the keys of its lenders.
    if core.keys_owner() != core.id {
        return Ok(Part::new(Share { query, partial: Vec::new() }));
    }
    let user = cx.caller.user;
    let command = table().find_recorded(kind.command().as_bytes(), None);
    let request = command.map(|command| Request::new(command, *args, cx.caller.db, &core.config));
    let may_read = |key: &[u8]| {
        core.accounts.trusts(user)
            || request.as_ref().is_some_and(|request| core.accounts.get(user).rights.allows_reading(request, key))
    };
    let mut selection = Selection::new(cx.db(), None);
    loop {
        if let Some(partial) = selection.step(&query, &core.keyspace, &may_read).map_err(refused)? {
            return Ok(Part::new(Share { query, partial }));
        }
    }
}

fn merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let shares: Vec<Share> = parts.into_iter().map(Part::take).collect();
    let partials: Vec<&[u8]> = shares.iter().map(|share| &share.partial[..]).collect();
    steps::complete(write_merged(&shares[0].query, &partials, &mut cx.reply)).map_err(refused)
}
