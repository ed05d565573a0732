//! The commands that select time series by their labels. They answer for all cores and shards, as queries do.

use super::SearchCall;
use crate::engine::context::FirstContext;
use crate::engine::memory_limit;
use crate::engine::node_search::Errand;
use crate::engine::row::{CommandRow, Run};
use crate::engine::search;
use crate::engine::series_task::{self, error_of};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::modules::time_series::write_merged;
use crate::resp::Args;
use crate::search::job::{ClusterCall, Job, SeriesOrder};

/// TS.MRANGE, TS.MREVRANGE, TS.MGET and TS.QUERYINDEX. A replica in a cluster asks its primary for its own shard, unless the
/// client has sent READONLY.
fn select(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    let query = series_task::parse(args)?;
    let cluster = cx.core.view.cluster.enabled.then(|| {
        let cluster = call.for_cluster(cx);
        ClusterCall { reads_replica: cluster.reads_replica && super::may_read_replica(cx), ..cluster }
    });
    let job = Job::series(order(cx, &call, cx.caller.db.into()), cluster, call.resp, async move |partials, reply| {
        write_merged(&query, partials, reply).await.map_err(error_of)
    });
    let errand = Errand { job, timeout_ms: None, forwarded_in: None };
    search::begin(cx, errand, call.attempt).map(drop)
}

/// What the cores of this node must do for such a command.
pub(super) fn order(cx: &FirstContext<'_>, call: &SearchCall<'_>, db: usize) -> SeriesOrder {
    let accounts = &cx.core.view.accounts;
    let user = (!accounts.trusts(call.user)).then(|| accounts.get(call.user).name[..].into());
    let reply_bytes_max = memory_limit::output_bytes_max(&cx.core, &cx.caller);
    SeriesOrder { command: (&call.args).into(), db, user, touches: !cx.caller.no_touch, reply_bytes_max, scope: None }
}

const MRANGE: CommandRow = CommandRow {
    name: "ts.mrange",
    arity: Arity::AtLeast(4),
    flags: Flags::READONLY.and(Flags::MODULE),
    traits: &[],
    keys: Keys::None,
    group: Group::Module,
    since: "8.0.0",
    summary: "Returns a range of each time series with certain labels.",
    complexity: "O(N) in the number of selected series and of their samples between the times",
    syntax: "from to [LATEST] [FILTER_BY_TS timestamp [timestamp ...]] [FILTER_BY_VALUE <lowest highest>] \
        [WITHLABELS | SELECTED_LABELS label [label ...]] [COUNT count] [ALIGN alignment] \
        [AGGREGATION <aggregators bucket>] [BUCKETTIMESTAMP edge] [EMPTY] FILTER filter [filter ...] \
        [GROUPBY <label REDUCE reducer>]",
    run: Run::OnFirstCore(select),
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    MRANGE,
    CommandRow {
        name: "ts.mrevrange",
        summary: "Returns a range of each time series with certain labels, the newest sample first.",
        ..MRANGE
    },
    CommandRow {
        name: "ts.mget",
        arity: Arity::AtLeast(3),
        summary: "Returns the newest sample of each time series with certain labels.",
        complexity: "O(N) in the number of selected series",
        syntax: "[LATEST] [WITHLABELS | SELECTED_LABELS label [label ...]] FILTER filter [filter ...]",
        ..MRANGE
    },
    CommandRow {
        name: "ts.queryindex",
        arity: Arity::AtLeast(2),
        summary: "Returns the keys of the time series with certain labels.",
        complexity: "O(N) in the number of selected series",
        syntax: "filter [filter ...]",
        ..MRANGE
    },
];
