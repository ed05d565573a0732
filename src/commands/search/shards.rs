//! FT._SHARD and FT._DEFINE, which nodes send each other as the user of `masteruser`. `search::job` has their arguments.

use super::definitions::apply_and_record;
use super::queries::{self, Kind};
use super::{SearchCall, series};
use crate::acl::KeyUse;
use crate::base::hex::HexId;
use crate::base::immutable::Immutable;
use crate::engine::context::FirstContext;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::origin::Check;
use crate::engine::search;
use crate::engine::spec::CommandResult;
use crate::engine::table::table;
use crate::resp::Args;
use crate::search::error::{Quoted, SearchError};
use crate::search::job::{Job, Order, Part, Question, STRICT_ATTEMPTS, SeriesOrder, UNKNOWN_SENDER, reply_to_exchange};
use crate::search::plan::Plan;
use crate::search::scan::{self, Work};

/// FT._SHARD question command [arg ...]. The command runs with the rights that its user has on this node.
pub fn answer(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let own_call = SearchCall::new(cx, args);
    let Question { asker, part, scope } = Question::decode(&args[1])?;
    let command = args.skip(2);
    let spec = table().find_recorded(&command[0], None).map(|found| found.spec());
    let spec = spec
        .filter(|spec| (spec.group == super::READ.group) != matches!(part, Part::Series(_)))
        .filter(|spec| command.len() > 1 && spec.arity.accepts(command.len()))
        .ok_or(CommandError::Syntax)?;
    if !cx.core.view.cluster.enabled {
        return Err(CommandError::ClusterDisabled);
    }
    let accounts = &cx.core.view.accounts;
    let Some(user) = accounts.find(&asker.user).filter(|user| accounts.get(*user).user.is_on) else {
        return Err(CommandError::formatted(format!("NOPERM it does not have the user '{}'", Quoted(&asker.user))));
    };
    let mut call =
        SearchCall { args: command, user, resp: asker.resp, defaults: asker.defaults, is_forwarded: true, ..own_call };
    if let Part::Whole = part {
        match queries::run_for(cx, &call, Kind::of(&command[0]).ok_or(CommandError::Syntax)?) {
            Err(error) if error != CommandError::Deferred => cx.reply.append(&mut search::wrapped(Err(error))),
            outcome => return outcome,
        }
        return Ok(());
    }
    if cx.core.view.replication.role.is_replica() {
        return Err(CommandError::text_static("TRYAGAIN it is a replica"));
    }
    call.is_forwarded = false;
    if let Part::Series(db) = part {
        let order = SeriesOrder { scope: Some(Box::new(scope)), ..series::order(cx, &call, db) };
        return call.run(cx, Job::answer(Ok(Some(Order::Series(order)))), None).map(drop);
    }
    let mut timeout_ms = super::default_timeout_ms(&cx.core).filter(|_| !matches!(part, Part::Delete));
    let order = (asker.digest == cx.core.node().search.catalog.digest()).then(|| {
        call.check_rights(cx, &command[1], KeyUse::READ)?;
        if matches!(part, Part::Delete | Part::MayDelete) {
            call.check_rights(cx, &command[1], KeyUse { reads: false, writes: true })?;
            search::write_refusal(&cx.core).map_or(Ok(()), Err)?;
        }
        let catalog = &cx.core.node().search.catalog;
        let listed = catalog.find(&command[1])?;
        let mut plan = |index| {
            let Some(Kind::Query(kind)) = Kind::of(&command[0]) else { return Err(CommandError::Syntax) };
            let request = queries::parse(&call, kind, catalog, listed)?;
            timeout_ms = request.timeout_ms.or(timeout_ms);
            request.plans.into_iter().nth(index).or_else(|| request.profile?.plan(index)).ok_or(CommandError::Syntax)
        };
        let work = match part {
            Part::Count(index) => Work::Count(plan(index)?.query),
            Part::Rows(index, statistics) => Work::Rows(Immutable::new(plan(index)?), Some(statistics)),
            Part::Keys(index, statistics) => {
                Work::Rows(Immutable::new(Plan { shown: Vec::new(), ..plan(index)? }), Some(statistics))
            }
            Part::Load(rows) => Work::Load(Immutable::new(plan(0)?), rows),
            Part::MayDelete => Work::Nothing,
            Part::Delete if spec.name == "ft.dropindex" => Work::Delete,
            Part::Figures => Work::Figures,
            Part::Delete | Part::Whole | Part::Series(_) => return Err(CommandError::Syntax),
        };
        let is_strict = matches!(work, Work::Rows(..)) && call.attempt.earlier_count < STRICT_ATTEMPTS;
        Ok(Order::Index(scan::Order { is_strict, ..scan::Order::new(listed.id, work, Some(scope)) }))
    });
    if order.is_none() {
        // This node asks for the other catalog itself, because it may refuse FT._DEFINE as it does other writes.
        cx.core.node_mut().search.has_news = true;
        cx.core.effects.push(Effect::IndexesChanged);
    }
    let order = order.transpose().map_err(|error| SearchError(error.text().into_owned()));
    call.run(cx, Job::answer(order), timeout_ms).map(drop)
}

/// FT._DEFINE update [sender digest]. Files and replicas have it as PING with the update.
pub fn define(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let senders_digest = match args.len() {
        2 => None,
        4 if knows(cx, &args[2]) => Some(&args[3]),
        4 => return Err(CommandError::text_static(UNKNOWN_SENDER)),
        _ => return Err(CommandError::Syntax),
    };
    let update = cx.core.node().search.catalog.decode_news(&args[1])?;
    apply_and_record(cx, update);
    let own = &cx.core.node().search;
    let is_wanted = cx.caller.origin.applies(Check::Consequences)
        && senders_digest != Some(&own.catalog.full_digest().to_le_bytes());
    let catalog = is_wanted.then(|| own.catalog.encode());
    let reply = reply_to_exchange(own.flushed_until_ms(cx.core.time.clock.monotonic_us() / 1000), catalog.as_deref());
    cx.reply.bulk(&reply);
    Ok(())
}

/// Whether the node with this id is in this one's cluster.
fn knows(cx: &FirstContext<'_>, id: &[u8]) -> bool {
    let cluster = cx.core.node().in_cluster();
    cluster.zip(HexId::parse(id)).is_some_and(|(cluster, id)| cluster.state().find(&id).is_some())
}
