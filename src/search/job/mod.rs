//! The work for a command, on core 0 or on the core of its client: it takes a view, orders shares from a core and the shards, merges them, and writes the reply.
//!
//! A [`Job`] asks for all that it needs through its `port`. `gather` gets the shares for an `order`, `wire` has what shards say to each
//! other, and `exchange` keeps their catalogs equal. `replies`, `spelling` and `info` write, and `cursors` keeps what is left,
//! or the position of a `stream`.

mod cursors;
mod exchange;
mod gather;
mod info;
mod order;
mod port;
mod replies;
mod spelling;
mod stream;
mod wire;

use std::collections::VecDeque;
use std::rc::Rc;

use cursors::Unloaded;
pub use cursors::{Cursor, Cursors};
pub use exchange::{Exchanged, UNKNOWN_SENDER, reply_to_exchange};
pub use gather::ClusterCall;
use gather::Gather;
pub use info::{Described, Uses};
pub use order::{Order, SeriesOrder};
use port::Port;
pub use port::{Answers, Job, Member, Need, Round, Stand, Supply, Topology};
use stream::Position;
use wire::Answer;
pub use wire::{Asker, Part, Question};

use super::catalog::Version;
use super::error::SearchError;
use super::index::View;
use super::plan::{Output, Plan, Request};
use super::rows::{Collect, Collector, Row, Stage, check_bytes};
use super::scan::{self, Figures, Share, Statistics, Work};
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::immutable::Immutable;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// The most rows whose shown columns one round loads.
const LOADED_ROWS_MAX: usize = 4096;
/// The rows of the first round, for a client with an output limit.
const FIRST_LOADED_ROWS: usize = 128;
/// So often a command begins again because a row cannot get the values that it was found with. Then the row is left out.
pub const STRICT_ATTEMPTS: u32 = 3;

/// How a job ends well.
pub enum Outcome {
    Reply(ReplyBuffer),
    /// The reply to FT.HYBRID. Its duration in milliseconds must be appended as a double.
    TimedReply(ReplyBuffer),
    /// A reply, and the cursor with the other rows, if there are any.
    Page(ReplyBuffer, Rc<Cursor>),
    /// The command must run again when the catalog has taken this.
    Exchanged(Exchanged),
    /// The documents of an index are deleted. The command must run again.
    Deleted,
}

/// How a job ends otherwise.
#[derive(Debug)]
pub enum Stop {
    Refused(SearchError),
    /// The command must run again.
    Interrupted,
    /// The command must run again after an exchange.
    CatalogsDiffer,
}

impl From<SearchError> for Stop {
    fn from(error: SearchError) -> Stop {
        Stop::Refused(error)
    }
}

/// What all jobs about the documents of an index need to know.
#[derive(Debug)]
pub struct Subject {
    pub index: Version,
    pub resp: RespVersion,
    /// `None` outside of a cluster.
    pub cluster: Option<ClusterCall>,
    /// The view of all rounds, if this node has all documents. Otherwise each round takes its own on each shard.
    view: Option<View>,
    is_strict: bool,
}

/// Rows in their order, and how many there were before a limit.
type Table = (VecDeque<Row>, u64);

impl Subject {
    /// `attempts_count` tells how often the command has begun before.
    pub fn new(index: Version, resp: RespVersion, cluster: Option<ClusterCall>, attempts_count: u32) -> Subject {
        Subject { index, resp, cluster, view: None, is_strict: attempts_count < STRICT_ATTEMPTS }
    }

    /// Takes one view for all plans of a request, if this node has all documents.
    async fn take_view(&mut self, port: &Port, request: &Request) -> Result<(), Stop> {
        let topology = if self.cluster.is_some() { Some(port.topology().await) } else { None };
        if topology.as_ref().is_none_or(|topology| topology.is_alone()) {
            let view = port.view(request.wish(self.index)).await?;
            let mut slots = view.slots.iter().flat_map(|slots| slots.iter());
            let is_whole = topology.is_none_or(|it| {
                view.contents.slots.without(&it.own_slots).is_empty()
                    && slots.all(|slots| slots.served == it.own_slots && slots.leaving.is_empty())
            });
            drop(slots);
            self.view = is_whole.then_some(view);
        }
        Ok(())
    }

    async fn gather(&self, port: &Port, work: Work, part: Part) -> Result<Vec<Share>, Stop> {
        let is_strict = self.is_strict && (self.view.is_some() || matches!(work, Work::Rows(..)));
        let order = Order::Index(scan::Order {
            view: self.view.clone(),
            is_strict,
            ..scan::Order::new(self.index, work, None)
        });
        Gather { port, order, part, cluster: self.cluster.as_ref().filter(|_| self.view.is_none()) }.run().await
    }

    /// Runs the plan with this index everywhere. Without `has_shown`, the rows lack their shown columns.
    async fn table(&self, port: &Port, index: usize, mut plan: Plan, has_shown: bool) -> Result<Table, Stop> {
        let mut statistics = None;
        if plan.needs_statistics() && self.view.is_none() {
            let shares = self.gather(port, Work::Count(plan.query.clone()), Part::Count(index)).await?;
            let sum: &mut Statistics = statistics.insert(Statistics::default());
            shares.iter().flat_map(|share| &share.rows).for_each(|row| sum.add_row(row));
        }
        let collect = plan.stage.collect.clone();
        let part = (if has_shown { Part::Rows } else { Part::Keys })(index, statistics.clone().unwrap_or_default());
        plan.shown.retain(|_| has_shown);
        let shares = self.gather(port, Work::Rows(Immutable::new(plan), statistics), part).await?;
        let Share { rows, total, .. } = merge(port, &collect, shares).await?;
        Ok(limited(port, &collect, rows, total).await)
    }

    /// Runs the plans of a request. Also returns the plan whose shown columns the rows still lack, if they do.
    async fn first_table(&self, port: &Port, request: &mut Request) -> Result<(Table, Option<Immutable<Plan>>), Stop> {
        let keeps_few = |plan: &Plan| match &plan.stage.collect {
            Collect::Sort(sorting) => sorting.kept_count.is_some_and(|count| count <= LOADED_ROWS_MAX),
            Collect::Group(_) => false,
        };
        // Writers have shortened each page so far. One round sees one moment of each shard, so its page is full.
        let is_contended = !self.is_strict
            && self.view.is_none()
            && !matches!(request.output, Output::Aggregate { cursor: Some(_), .. })
            && request.plans.iter().all(keeps_few);
        if request.defers_loading(first_loaded_count(port)) && !is_contended {
            let table = self.table(port, 0, request.plans[0].clone(), false).await?;
            return Ok((table, request.plans.pop().map(Immutable::new)));
        }
        let mut table = Table::default();
        for (index, plan) in request.plans.drain(..).enumerate() {
            let (rows, total) = self.table(port, index, plan, true).await?;
            table = (
                if let Some(fusion) = request.fusion.filter(|_| index > 0) {
                    fusion.combine(table.0, rows)
                } else {
                    rows
                },
                total,
            );
        }
        Ok((table, None))
    }

    /// Returns the rows with their shown columns. A row is left out if its key has gone, or does not match any more.
    async fn load(
        &self,
        port: &Port,
        plan: &Immutable<Plan>,
        output: &Output,
        mut rows: VecDeque<Row>,
    ) -> Result<VecDeque<Row>, Stop> {
        let mut loaded = VecDeque::new();
        let mut loaded_bytes = 0;
        let mut text_bytes = 0;
        while !rows.is_empty() {
            // Rounds that double their size find out early that the reply is too long.
            let count_max = loaded.len().max(first_loaded_count(port));
            let count = rows.len().min(LOADED_ROWS_MAX).min(count_max);
            let name = |row: &Row| Row {
                key: row.key.clone(),
                values: if plan.checks.is_empty() { Vec::new() } else { row.values.clone() },
                ..*row
            };
            let wanted: Immutable<[Row]> = rows.iter().take(count).map(name).collect();
            let shares = self.gather(port, Work::Load(plan.clone(), wanted.clone()), Part::Load(wanted)).await?;
            let found = shares.into_iter().flat_map(|share| share.rows);
            let mut found: HashMap<Box<[u8]>, Row> = found.map(|mut row| (std::mem::take(&mut row.key), row)).collect();
            for mut row in rows.drain(..count) {
                let Some(mut shown) = found.remove(&row.key) else { continue };
                for (column, _) in &plan.shown {
                    row.set(*column, shown.values.get_mut(*column).map(std::mem::take).unwrap_or_default());
                }
                loaded_bytes += row.memory_bytes();
                text_bytes += if port.limits_reply() { replies::text_bytes(output, &row) } else { 0 };
                loaded.push_back(row);
            }
            check_bytes(loaded_bytes)?;
            port.check_reply(text_bytes)?;
        }
        Ok(loaded)
    }

    /// Writes the next rows of a cursor. If the job stops before that, the cursor still has them.
    async fn page(mut self, port: &Port, cursor: Rc<Cursor>) -> Result<Outcome, Stop> {
        self.is_strict = false;
        self.view = cursor.unloaded.as_ref().and_then(|unloaded| unloaded.view.clone());
        let (mut rows, next) = stream::next_rows(&mut self, port, &cursor).await?;
        let count = rows.len();
        // As in Redis, the read behind the last row counts none.
        let total = if rows.is_empty() { 0 } else { cursor.total.get() };
        if let Some(Unloaded { plan, .. }) = cursor.unloaded.as_ref().filter(|unloaded| !unloaded.plan.shown.is_empty())
        {
            if self.cluster.is_some() && !port.topology().await.is_alone() {
                // The keys may be on another node by now.
                self.view = None;
            }
            rows = self.load(port, plan, &cursor.output, rows).await?;
        }
        let write = async |reply: &mut Reply<'_>| {
            reply.array(2);
            replies::write_rows(port, reply, &cursor.output, total, &mut rows).await;
            Ok(())
        };
        let mut buffer = port.make_reply(self.resp, write).await?;
        cursor.end_page(count, next);
        Reply::new(&mut buffer, self.resp).integer(if cursor.has_ended() { 0 } else { cursor.id.cast_signed() });
        Ok(Outcome::Page(buffer, cursor))
    }
}

impl Job {
    /// A command that reads documents. `cursor_id` is that of its cursor, if it gets one.
    pub fn query(mut subject: Subject, mut request: Request, cursor_id: u64) -> Job {
        Job::new(async move |port| {
            subject.take_view(&port, &request).await?;
            let has_cursor = matches!(request.output, Output::Aggregate { cursor: Some(_), .. });
            let is_stream = has_cursor && subject.view.is_some() && request.is_stream();
            let (mut table, unloaded) = match is_stream {
                true => (Table::default(), request.plans.pop().map(Immutable::new)),
                false => subject.first_table(&port, &mut request).await?,
            };
            let Request { fusion, stages, output, mut profile, .. } = request;
            profile.iter_mut().for_each(|profile| profile.note_stage(table.0.len()));
            for stage in &stages {
                table = run_stage(&port, stage, table.0).await?;
                profile.iter_mut().for_each(|profile| profile.note_stage(table.0.len()));
            }
            let (mut rows, mut total) = table;
            if let Output::Aggregate { cursor: Some(options), .. } = output {
                let view = subject.view.take().map(|view| if is_stream { view } else { view.without_documents() });
                let unloaded = unloaded.map(|plan| Unloaded { plan, view, call: subject.cluster.clone() });
                let cursor = Cursor::new(cursor_id, subject.index, output, options, unloaded);
                cursor.fill(&port, rows, total).await;
                cursor.position.set(is_stream.then(Position::default));
                return subject.page(&port, Rc::new(cursor)).await;
            }
            if let Some(plan) = unloaded {
                let count = rows.len();
                rows = subject.load(&port, &plan, &output, rows).await?;
                if rows.len() < count && subject.is_strict {
                    return Err(Stop::Interrupted);
                }
                total = total.saturating_sub((count - rows.len()) as u64);
            }
            let write = async |reply: &mut Reply<'_>| {
                match &output {
                    Output::TagValues => spelling::write_tag_values(&port, reply, rows).await,
                    Output::Spelling(spelling) => spelling::write_spelling(&port, reply, spelling, rows).await,
                    _ => replies::write_rows(&port, reply, &output, total, &mut rows).await,
                }
                Ok(())
            };
            let mut buffer = port.make_reply(subject.resp, write).await?;
            if let Some(mut profile) = profile {
                let count = async |index, plan| subject.table(&port, index, plan, true).await.map(|(_, total)| total);
                buffer = profile.finish(buffer, subject.resp, count).await?;
            }
            Ok(if fusion.is_some() { Outcome::TimedReply(buffer) } else { Outcome::Reply(buffer) })
        })
    }

    /// FT.CURSOR READ. Other shards are told the command that has opened the cursor.
    pub fn read_cursor(mut subject: Subject, cursor: Rc<Cursor>) -> Job {
        if let Some((call, first)) =
            subject.cluster.as_mut().zip(cursor.unloaded.as_ref().and_then(|it| it.call.as_ref()))
        {
            call.command = first.command.clone();
            call.asker.defaults = first.asker.defaults;
        }
        Job::new(async move |port| subject.page(&port, cursor).await)
    }

    /// A command whose reply is known already.
    pub fn ready(reply: ReplyBuffer) -> Job {
        Job::new(async move |_| Ok(Outcome::Reply(reply)))
    }

    /// FT.INFO.
    pub fn info(subject: Subject, described: Described) -> Job {
        Job::new(async move |port| {
            let mut figures = Figures::default();
            let shares = subject.gather(&port, Work::Figures, Part::Figures).await?;
            shares.iter().flat_map(|share| &share.rows).for_each(|row| figures.add_row(row));
            let mut reply = ReplyBuffer::new();
            info::write_info(&mut Reply::new(&mut reply, subject.resp), &described, &figures);
            Ok(Outcome::Reply(reply))
        })
    }

    /// A command that selects time series. `merge` writes its reply from the partial results of all cores and shards.
    pub fn series(
        order: SeriesOrder,
        cluster: Option<ClusterCall>,
        resp: RespVersion,
        merge: impl AsyncFnOnce(&[&[u8]], &mut Reply<'_>) -> Result<(), SearchError> + 'static,
    ) -> Job {
        Job::new(async move |port| {
            let (part, order) = (Part::Series(order.db), Order::Series(order));
            let shares = Gather { port: &port, order, part, cluster: cluster.as_ref() }.run().await?;
            let partials: Vec<&[u8]> = shares.iter().flat_map(|share| &share.rows).map(|row| &*row.key).collect();
            Ok(Outcome::Reply(port.make_reply(resp, async |reply| merge(&partials, reply).await).await?))
        })
    }

    /// The first half of FT.DROPINDEX DD. No shard deletes a key before all have agreed.
    pub fn delete(subject: Subject) -> Job {
        Job::new(async move |port| {
            if subject.cluster.is_some() {
                subject.gather(&port, Work::Nothing, Part::MayDelete).await?;
            }
            subject.gather(&port, Work::Delete, Part::Delete).await.map(|_| Outcome::Deleted)
        })
    }

    /// Exchanges catalogs with these primaries, or with all.
    pub fn exchange(only: Option<Vec<HexId>>) -> Job {
        Job::new(async move |port| Ok(Outcome::Exchanged(exchange::exchange(&port, only, None).await)))
    }

    /// Sends an encoded change of the catalog to all primaries, and then gives this reply.
    pub fn announce(news: Option<Vec<u8>>, reply: ReplyBuffer) -> Job {
        Job::new(async move |port| {
            exchange::exchange(&port, None, news).await;
            Ok(Outcome::Reply(reply))
        })
    }

    /// A replica's job for a command that its primary must answer.
    pub fn forward(call: ClusterCall) -> Job {
        Job::new(async move |port| {
            let mut reply = ReplyBuffer::new();
            reply.push_shared(gather::forward(&port, call).await?.into());
            Ok(Outcome::Reply(reply))
        })
    }

    /// A shard's job for a coordinator. `order` is `None` if their catalogs differ.
    pub fn answer(order: Result<Option<Order>, SearchError>) -> Job {
        Job::new(async move |port| {
            let answer = match order {
                Ok(Some(order)) => match node_share(&port, order).await {
                    Ok(share) => Answer::Share(share),
                    Err(Stop::Refused(error)) => Answer::Refused(error),
                    Err(stop) => return Err(stop),
                },
                Ok(None) => Answer::CatalogsDiffer,
                Err(error) => Answer::Refused(error),
            };
            let mut reply = ReplyBuffer::new();
            Reply::new(&mut reply, RespVersion::V2).bulk_owned(answer.encode(&port).await);
            Ok(Outcome::Reply(reply))
        })
    }
}

/// The most rows whose shown columns are loaded before the job knows their size.
fn first_loaded_count(port: &Port) -> usize {
    if port.limits_reply() { FIRST_LOADED_ROWS } else { usize::MAX }
}

/// The shares of this node as one. Only time series have several.
async fn node_share(port: &Port, order: Order) -> Result<Share, Stop> {
    let mut shares = gather::own_shares(port, order).await?;
    let coverage = Some(Box::new(gather::take_coverage(&mut shares)));
    let mut all = Share { coverage, ..shares.pop().unwrap_or_default() };
    all.rows.extend(shares.into_iter().flat_map(|share| share.rows));
    Ok(all)
}

/// Merges the partial rows of shares.
async fn merge(port: &Port, collect: &Collect, mut shares: Vec<Share>) -> Result<Share, Stop> {
    let total = shares.iter().map(|share| share.total).fold(0, u64::saturating_add);
    shares.retain(|share| !share.rows.is_empty());
    if shares.len() <= 1 && matches!(collect, Collect::Sort(_)) {
        return Ok(Share { total, ..shares.pop().unwrap_or_default() });
    }
    let mut collector = Collector::default();
    for row in shares.into_iter().flat_map(|share| share.rows) {
        collector.merge(collect, row)?;
        port.pace().await;
    }
    Ok(Share { rows: drain(port, collect, collector).await, total, ..Share::default() })
}

async fn drain(port: &Port, collect: &Collect, mut collector: Collector) -> VecDeque<Row> {
    let mut rows = VecDeque::new();
    while collector.drain_one(collect, true, &mut rows) {
        port.pace().await;
    }
    rows
}

/// Drops the rows that a stage skips. `fed_count` rows have reached its end.
async fn limited(port: &Port, collect: &Collect, mut rows: VecDeque<Row>, fed_count: u64) -> Table {
    let Collect::Sort(sorting) = collect else {
        let groups_count = rows.len() as u64;
        return (rows, groups_count);
    };
    for _ in 0..sorting.skipped_count.min(rows.len()) {
        rows.pop_front();
        port.pace().await;
    }
    (rows, fed_count)
}

async fn run_stage(port: &Port, stage: &Stage, rows: VecDeque<Row>) -> Result<Table, Stop> {
    let mut collector = Collector::default();
    let mut fed_count = 0;
    for (mut row, sequence) in rows.into_iter().zip(0..) {
        // Rows that this stage does not tell apart keep their order.
        row.sequence = sequence;
        fed_count += u64::from(stage.feed(&mut row, &mut collector)?);
        port.pace().await;
    }
    Ok(limited(port, &stage.collect, drain(port, &stage.collect, collector).await, fed_count).await)
}
