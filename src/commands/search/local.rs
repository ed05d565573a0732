//! The queries that the core of their client can run without the catalog, on a view that core 0 has offered.

use super::queries::Kind;
use super::{default_timeout_ms, defaults_of, may_use};
use crate::acl::KeyUse;
use crate::base::core_id::CoreId;
use crate::engine::call::Call;
use crate::engine::core::{Core, FirstCore};
use crate::engine::node_search::{NodeSearch, Offer};
use crate::search::catalog::Vocabulary;
use crate::search::index::SharedView;
use crate::search::job::{Job, Subject};
use crate::search::plan::{Output, QueryCommand, Request};
use crate::search::words::Words;

/// A query that is ready to run.
pub struct Prepared {
    pub job: Job,
    /// `None` for no limit.
    pub timeout_ms: Option<u64>,
    pub dialect: usize,
}

/// Reads a query of the index of this view. `None` if core 0 must run the query, or refuse it.
pub fn prepare(core: &Core, call: &Call<'_>, shared: &SharedView) -> Option<Prepared> {
    let Kind::Query(command) = Kind::of(&call.args[0])? else { return None };
    let definition = shared.definition();
    if !may_use(core, (call.caller.origin, call.caller.user), call.args, definition, KeyUse::READ) {
        return None;
    }
    let words = Words(call.args.skip(2));
    let request = Request::parse(command, words, definition, defaults_of(core), Vocabulary::default()).ok()?;
    is_local(command, &request).then(|| Prepared {
        timeout_ms: request.timeout_ms.or(default_timeout_ms(core)),
        dialect: request.dialect,
        job: Job::query(Subject::new(shared.index(), call.caller.resp, None, 0), request, 0),
    })
}

/// Offers another core a view of the index that its client has queried under this name, if it could have run that query.
pub(super) fn offer(core: &mut FirstCore<'_>, to: CoreId, name: &[u8], command: QueryCommand, request: &Request) {
    if to == CoreId::FIRST || core.view.cluster.enabled || !is_local(command, request) {
        return;
    }
    let NodeSearch { catalog, indexes, uses, offers, .. } = &mut core.node_mut().search;
    if let Ok(listed) = catalog.find(name)
        && !catalog.has_synonyms(listed.name)
        && let Some(view) = indexes.share(request.wish(listed.id))
    {
        offers.push((to, Offer { name: name.into(), view, uses: uses.entry(listed.id).or_default().clone() }));
    }
}

/// Cursors and dictionaries are on core 0.
fn is_local(command: QueryCommand, request: &Request) -> bool {
    matches!(command, QueryCommand::Search | QueryCommand::Aggregate)
        && !matches!(request.output, Output::Aggregate { cursor: Some(_), .. })
}
