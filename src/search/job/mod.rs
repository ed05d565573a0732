//! The work of core 0 for a command: it orders shares from the cores and shards, merges them, and writes the reply.
//!
//! A [`Job`] asks for all that it needs through its `port`. `gather` gets the shares for an `order`, `wire` has what shards say to each
//! other, and `exchange` keeps their catalogs equal. `replies`, `spelling` and `info` write, and `cursors` keeps what is left.

mod cursors;
mod exchange;
mod gather;
mod info;
mod order;
mod port;
mod replies;
mod spelling;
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
use wire::Answer;
pub use wire::{Asker, Part, Question};

use super::catalog::Version;
use super::error::SearchError;
use super::plan::{Output, Plan, Request};
use super::rows::{Collect, Collector, Row, Stage, check_bytes};
use super::scan::{self, Figures, Share, Statistics, Work};
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::immutable::Immutable;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// The most rows whose shown columns one round loads.
const LOADED_ROWS_MAX: usize = 4096;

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
    /// A shard has an earlier release, and does not know the question. The job asks another way, and never ends with this.
    OlderShard,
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
    /// One core has all documents.
    pub is_on_one_core: bool,
}

/// Rows in their order, and how many there were before a limit.
type Table = (VecDeque<Row>, u64);

impl Subject {
    async fn gather(&self, port: &Port, work: Work, part: Part) -> Result<Vec<Share>, Stop> {
        let order = Order::Index(scan::Order { index: self.index, work, scope: None });
        Gather { port, order, part, cluster: self.cluster.as_ref() }.run().await
    }

    /// Runs the plan with this index everywhere. Without `has_shown`, the rows lack their shown columns.
    async fn table(&self, port: &Port, index: usize, mut plan: Plan, has_shown: bool) -> Result<Table, Stop> {
        let mut statistics = None;
        if plan.needs_statistics() && !self.is_on_one_core {
            let shares = self.gather(port, Work::Count(plan.query.clone()), Part::Count(index)).await?;
            let sum: &mut Statistics = statistics.insert(Statistics::default());
            shares.iter().flat_map(|share| &share.rows).for_each(|row| sum.add_row(row));
        }
        let collect = plan.stage.collect.clone();
        let part = (if has_shown { Part::Rows } else { Part::Keys })(index, statistics.clone().unwrap_or_default());
        plan.shown.retain(|_| has_shown);
        let shares = self.gather(port, Work::Rows(Box::new(plan), statistics), part).await?;
        let Share { rows, total, .. } = merge(port, &collect, shares, true).await?;
        Ok(limited(port, &collect, rows, total).await)
    }

    /// Runs the plans of a request. Also returns the plan whose shown columns the rows still lack, if they do.
    async fn first_table(&self, port: &Port, request: &mut Request) -> Result<(Table, Option<Plan>), Stop> {
        if request.defers_loading() {
            match self.table(port, 0, request.plans[0].clone(), false).await {
                Err(Stop::OlderShard) => {}
                table => return Ok((table?, request.plans.pop())),
            }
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
    async fn load(&self, port: &Port, plan: &Plan, mut rows: VecDeque<Row>) -> Result<VecDeque<Row>, Stop> {
        let mut loaded = VecDeque::new();
        let mut loaded_bytes = 0;
        while !rows.is_empty() {
            let count = rows.len().min(LOADED_ROWS_MAX);
            let name = |row: &Row| Row { sequence: row.sequence, key: row.key.clone(), ..Row::default() };
            let wanted: Immutable<[Row]> = rows.iter().take(count).map(name).collect();
            let shares =
                self.gather(port, Work::Load(Box::new(plan.clone()), wanted.clone()), Part::Load(wanted)).await?;
            let found = shares.into_iter().flat_map(|share| share.rows);
            let mut found: HashMap<Box<[u8]>, Row> = found.map(|mut row| (std::mem::take(&mut row.key), row)).collect();
            for mut row in rows.drain(..count) {
                let Some(mut shown) = found.remove(&row.key) else { continue };
                for (column, _) in &plan.shown {
                    row.set(*column, shown.values.get_mut(*column).map(std::mem::take).unwrap_or_default());
                }
                loaded_bytes += row.memory_bytes();
                loaded.push_back(row);
            }
            check_bytes(loaded_bytes)?;
        }
        Ok(loaded)
    }

    /// Writes the next rows of a cursor. If the job stops before that, the cursor still has them.
    async fn page(&self, port: &Port, cursor: Rc<Cursor>) -> Result<Outcome, Stop> {
        let mut rows = cursor.peek_page(port).await;
        // As in Redis, the read behind the last row counts none.
        let total = if rows.is_empty() { 0 } else { cursor.total };
        if let Some(Unloaded { plan, .. }) = &cursor.unloaded {
            rows = self.load(port, plan, rows).await?;
        }
        let mut buffer = ReplyBuffer::new();
        let mut reply = Reply::new(&mut buffer, self.resp);
        reply.array(2);
        replies::write_rows(port, &mut reply, &cursor.output, total, &mut rows).await;
        cursor.drop_page();
        reply.integer(if cursor.has_ended() { 0 } else { cursor.id.cast_signed() });
        Ok(Outcome::Page(buffer, cursor))
    }
}

impl Job {
    /// A command that reads documents. `cursor_id` is that of its cursor, if it gets one.
    pub fn query(subject: Subject, mut request: Request, cursor_id: u64) -> Job {
        Job::new(async move |port| {
            let (mut table, unloaded) = subject.first_table(&port, &mut request).await?;
            let Request { fusion, stages, output, mut profile, .. } = request;
            profile.iter_mut().for_each(|profile| profile.note_stage(table.0.len()));
            for stage in &stages {
                table = run_stage(&port, stage, table.0).await?;
                profile.iter_mut().for_each(|profile| profile.note_stage(table.0.len()));
            }
            let (mut rows, mut total) = table;
            if let Output::Aggregate { cursor: Some(options), .. } = output {
                let unloaded = unloaded.map(|plan| Unloaded { plan, call: subject.cluster.clone() });
                let mut cursor = Cursor::new(cursor_id, subject.index, output, options, unloaded);
                cursor.fill(&port, rows, total).await;
                return subject.page(&port, Rc::new(cursor)).await;
            }
            if let Some(plan) = unloaded {
                let count = rows.len();
                rows = subject.load(&port, &plan, rows).await?;
                total = total.saturating_sub((count - rows.len()) as u64);
            }
            let mut buffer = ReplyBuffer::new();
            let reply = &mut Reply::new(&mut buffer, subject.resp);
            match &output {
                Output::TagValues => spelling::write_tag_values(&port, reply, rows).await,
                Output::Spelling(spelling) => spelling::write_spelling(&port, reply, spelling, rows).await,
                _ => replies::write_rows(&port, reply, &output, total, &mut rows).await,
            }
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

    /// A command that selects time series. `merge` makes its reply from the partial results of all cores and shards.
    pub fn series(
        order: SeriesOrder,
        cluster: Option<ClusterCall>,
        merge: impl AsyncFnOnce(&[&[u8]]) -> Result<ReplyBuffer, SearchError> + 'static,
    ) -> Job {
        Job::new(async move |port| {
            let (part, order) = (Part::Series(order.db), Order::Series(order));
            let shares = Gather { port: &port, order, part, cluster: cluster.as_ref() }.run().await?;
            let partials: Vec<&[u8]> = shares.iter().flat_map(|share| &share.rows).map(|row| &*row.key).collect();
            Ok(Outcome::Reply(merge(&partials).await?))
        })
    }

    /// The first half of FT.DROPINDEX DD. No shard deletes a key before all have agreed.
    pub fn delete(subject: Subject) -> Job {
        Job::new(async move |port| {
            if subject.cluster.is_some() {
                match subject.gather(&port, Work::Nothing, Part::MayDelete).await {
                    Ok(_) | Err(Stop::OlderShard) => {}
                    Err(stop) => return Err(stop),
                }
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

/// The shares of this node's cores as one.
async fn node_share(port: &Port, order: Order) -> Result<Share, Stop> {
    let collect = match &order {
        Order::Index(scan::Order { work: Work::Rows(plan, _), .. }) => Some(plan.stage.collect.clone()),
        _ => None,
    };
    let mut shares = gather::own_shares(port, order).await?;
    let coverage = Some(Box::new(gather::take_coverage(&mut shares)));
    Ok(match collect {
        Some(collect) => Share { coverage, ..merge(port, &collect, shares, false).await? },
        None => Share { coverage, rows: shares.into_iter().flat_map(|share| share.rows).collect(), ..Share::default() },
    })
}

/// Merges the partial rows of shares. They stay partial unless the result `is_final`.
async fn merge(port: &Port, collect: &Collect, mut shares: Vec<Share>, is_final: bool) -> Result<Share, Stop> {
    let total = shares.iter().map(|share| share.total).fold(0, u64::saturating_add);
    shares.retain(|share| !share.rows.is_empty());
    if shares.len() <= 1 && (matches!(collect, Collect::Sort(_)) || !is_final) {
        return Ok(Share { total, ..shares.pop().unwrap_or_default() });
    }
    let mut collector = Collector::default();
    for row in shares.into_iter().flat_map(|share| share.rows) {
        collector.merge(collect, row)?;
        port.pace().await;
    }
    Ok(Share { rows: drain(port, collect, collector, is_final).await, total, ..Share::default() })
}

async fn drain(port: &Port, collect: &Collect, mut collector: Collector, is_final: bool) -> VecDeque<Row> {
    let mut rows = VecDeque::new();
    while collector.drain_one(collect, is_final, &mut rows) {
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
    Ok(limited(port, &stage.collect, drain(port, &stage.collect, collector, true).await, fed_count).await)
}
