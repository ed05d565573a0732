//! One core's share of a command that selects time series by their labels. A job of `search` orders it, and merges the shares.
//!
//! A series that MIGRATE moves meanwhile may be in the shares of both nodes, and the merge counts it once. It is never in
//! neither, because the target is asked after the source has answered.

use super::accounts::Accounts;
use super::accounts::rights::Request;
use super::table::table;
use crate::base::slot::{Slot, SlotSet};
use crate::config::Config;
use crate::keyspace::Keyspace;
use crate::keyspace::modules::time_series::{Query, QueryKind, Refusal, Selection};
use crate::resp::Args;
use crate::search::error::SearchError;
use crate::search::job::SeriesOrder;
use crate::search::rows::Row;
use crate::search::scan::{Coverage, Failure, Share, SlotView};

/// The work of one core for one order.
pub struct SeriesTask {
    order: SeriesOrder,
    /// `None` before the first slice.
    running: Option<Box<Running>>,
}

struct Running {
    query: Query,
    selection: Selection,
    /// `None` outside of a cluster.
    coverage: Option<Box<Coverage>>,
}

/// Reads a command that selects time series.
///
/// # Errors
/// Its arguments are wrong, or it is another command.
pub fn parse(args: &Args<'_>) -> Result<Query, SearchError> {
    let kind = table().find_recorded(&args[0], None).and_then(|command| QueryKind::of_command(command.spec().name));
    Query::parse(kind.ok_or_else(|| SearchError("ERR syntax error".to_owned()))?, args).map_err(error_of)
}

/// The error of a job for a refusal of time series.
pub fn error_of(refusal: Refusal) -> SearchError {
    SearchError(refusal.into_owned())
}

impl SeriesTask {
    pub fn new(order: SeriesOrder) -> SeriesTask {
        SeriesTask { order, running: None }
    }

    /// The bytes of its result so far.
    pub fn memory_bytes(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.selection.memory_bytes())
    }

    /// Goes on in the core's keyspace, and in all that it has borrowed, until its slice `is_over`. `None` if the
    /// task has not ended. `slots` is only called in a cluster.
    ///
    /// # Errors
    /// The query is refused. Or it is interrupted, because its slots have left, or LATEST needs a key of another core.
    pub fn run(
        &mut self,
        (keyspace, has_slot): (&mut Keyspace, &dyn Fn(Slot) -> bool),
        (accounts, config): (&Accounts, &Config),
        slots: &dyn Fn() -> SlotView,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Option<Share>, Failure> {
        let (order, args) = (&self.order, self.order.command.as_args());
        let running = match &mut self.running {
            Some(running) => running,
            empty => empty.insert(Box::new(Running::begin(order, slots)?)),
        };
        let command = table().find_recorded(&args[0], None);
        let request = command.map(|command| Request::new(command, args, order.db as _, config));
        // A user that was deleted meanwhile may read nothing.
        let rights = order.user.as_ref().map(|name| accounts.find(name).map(|user| &accounts.get(user).rights));
        let may_read = |key: &[u8]| {
            rights.is_none_or(|own| own.zip(request.as_ref()).is_some_and(|(own, it)| own.allows_reading(it, key)))
        };
        let partial = loop {
            let no_touch = std::mem::replace(&mut keyspace.no_touch, !order.touches);
            let step = running.selection.step(&running.query, keyspace, &may_read);
            keyspace.no_touch = no_touch;
            if !running.selection.take_source_slots().all(has_slot) {
                return Err(Failure::Interrupted);
            }
            match step.map_err(|refusal| Failure::Refused(error_of(refusal)))? {
                Some(partial) => break partial,
                None if running.selection.reply_bytes_min(&running.query) > order.reply_bytes_max => {
                    return Err(Failure::Refused(SearchError::reply_too_long()));
                }
                None if is_over() => return Ok(None),
                None => {}
            }
        };
        let mut coverage = running.coverage.take();
        if let Some(coverage) = &mut coverage {
            let now = slots();
            if !coverage.searched.without(&held_slots(order, &now)).is_empty() {
                return Err(Failure::Interrupted);
            }
            coverage.leaving = coverage.leaving.with(&coverage.searched.common(&now.leaving));
        }
        let memory_bytes = partial.len();
        Ok(Some(Share {
            rows: [Row { key: partial.into(), ..Row::default() }].into(),
            total: 0,
            memory_bytes,
            coverage,
        }))
    }
}

impl Running {
    fn begin(order: &SeriesOrder, slots: &dyn Fn() -> SlotView) -> Result<Running, Failure> {
        let coverage = order.scope.as_ref().map(|scope| {
            let view = slots();
            let searched = scope.slots.common(&held_slots(order, &view));
            Box::new(Coverage { leaving: searched.common(&view.leaving), searched, ..Coverage::default() })
        });
        let selection = Selection::new(order.db, coverage.as_ref().map(|coverage| coverage.searched.clone()));
        Ok(Running { query: parse(&order.command.as_args()).map_err(Failure::Refused)?, selection, coverage })
    }
}

/// The slots whose series count. Those that are arriving key by key count only when their source has answered.
fn held_slots(order: &SeriesOrder, view: &SlotView) -> SlotSet {
    match order.scope.as_ref().is_some_and(|scope| scope.moved.is_some()) {
        true => view.served.with(&view.arriving),
        false => view.served.clone(),
    }
}
