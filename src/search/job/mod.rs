//! The work of core 0 for a command: it orders shares from the cores and shards, merges them, and writes the reply.
//!
//! A [`Job`] asks for all that it needs through its `port`. `gather` gets the shares, `wire` has what shards say to each
//! other, and `exchange` keeps their catalogs equal. `replies` and `info` write, and `cursors` keeps what is left.

mod cursors;
mod exchange;
mod gather;
mod info;
mod port;
mod replies;
mod wire;

use std::collections::VecDeque;

pub use cursors::{Cursor, Cursors};
pub use exchange::{Exchanged, reply_to_exchange};
pub use gather::ClusterCall;
use gather::Gather;
pub use info::Described;
use port::Port;
pub use port::{Answers, Job, Member, Need, Round, Stand, Supply, Topology};
use wire::Answer;
pub use wire::{Asker, Part, Question};

use super::catalog::Version;
use super::error::SearchError;
use super::plan::{Output, Plan, Request};
use super::rows::{Collect, Collector, Row, Stage};
use super::scan::{Figures, Order, Share, Statistics, Work};
use crate::base::hex::HexId;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// How a job ends well.
pub enum Outcome {
    Reply(ReplyBuffer),
    /// The reply to FT.HYBRID. Its duration in milliseconds must be appended as a double.
    TimedReply(ReplyBuffer),
    /// A reply, and the cursor for the other rows.
    Page(ReplyBuffer, Box<Cursor>),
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
    /// One core has all documents.
    pub is_on_one_core: bool,
}

/// Rows in their order, and how many there were before a limit.
type Table = (VecDeque<Row>, u64);

impl Subject {
    async fn gather(&self, port: &Port, work: Work, part: Part) -> Result<Vec<Share>, Stop> {
        Gather { port, index: self.index, work, part, cluster: self.cluster.as_ref() }.run().await
    }

    /// Runs the plan with this index everywhere.
    async fn table(&self, port: &Port, index: usize, plan: Plan) -> Result<Table, Stop> {
        let mut statistics = None;
        if plan.needs_statistics() && !self.is_on_one_core {
            let shares = self.gather(port, Work::Count(plan.query.clone()), Part::Count(index)).await?;
            let sum: &mut Statistics = statistics.insert(Statistics::default());
            shares.iter().flat_map(|share| &share.rows).for_each(|row| sum.add_row(row));
        }
        let collect = plan.stage.collect.clone();
        let part = Part::Rows(index, statistics.clone().unwrap_or_default());
        let shares = self.gather(port, Work::Rows(Box::new(plan), statistics), part).await?;
        let Share { rows, total, .. } = merge(port, &collect, shares, true).await?;
        Ok(limited(port, &collect, rows, total).await)
    }
}

impl Job {
    /// FT.SEARCH, FT.AGGREGATE or FT.HYBRID. `cursor_id` is that of its cursor, if it gets one.
    pub fn query(subject: Subject, request: Request, cursor_id: u64) -> Job {
        Job::new(async move |port| {
            let Request { plans, fusion, stages, output, .. } = request;
            let mut table = Table::default();
            for (index, plan) in plans.into_iter().enumerate() {
                let (rows, total) = subject.table(&port, index, plan).await?;
                table = (
                    if let Some(fusion) = fusion.filter(|_| index > 0) { fusion.combine(table.0, rows) } else { rows },
                    total,
                );
            }
            for stage in &stages {
                table = run_stage(&port, stage, table.0).await?;
            }
            let (mut rows, total) = table;
            if let Output::Aggregate { cursor: Some(options), .. } = output {
                let mut memory_bytes = 0;
                for row in &rows {
                    memory_bytes += row.memory_bytes();
                    port.pace().await;
                }
                let cursor = Cursor { id: cursor_id, index: subject.index, output, total, rows, memory_bytes };
                return Ok(page(&port, Box::new(cursor), options.count, subject.resp).await);
            }
            let mut reply = ReplyBuffer::new();
            replies::write_rows(
                &port,
                &mut Reply::new(&mut reply, subject.resp),
                &output,
                total,
                &mut rows,
                usize::MAX,
            )
            .await;
            Ok(if fusion.is_some() { Outcome::TimedReply(reply) } else { Outcome::Reply(reply) })
        })
    }

    /// FT.CURSOR READ. Without a count, that of the cursor applies.
    pub fn read_cursor(mut cursor: Box<Cursor>, count: Option<usize>, resp: RespVersion) -> Job {
        Job::new(async move |port| {
            let Output::Aggregate { cursor: Some(options), .. } = &mut cursor.output else {
                unreachable!("a cursor has options")
            };
            options.count = count.unwrap_or(options.count);
            let count = options.count;
            Ok(page(&port, cursor, count, resp).await)
        })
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

    /// The first half of FT.DROPINDEX DD.
    pub fn delete(subject: Subject) -> Job {
        Job::new(async move |port| subject.gather(&port, Work::Delete, Part::Delete).await.map(|_| Outcome::Deleted))
    }

    /// Exchanges catalogs with these primaries, or with all.
    pub fn exchange(only: Option<Vec<HexId>>) -> Job {
        Job::new(async move |port| Ok(Outcome::Exchanged(exchange::exchange(&port, only).await)))
    }

    /// Sends the catalog to all primaries, and then replies OK.
    pub fn announce() -> Job {
        Job::new(async move |port| {
            exchange::exchange(&port, None).await;
            let mut reply = ReplyBuffer::new();
            Reply::new(&mut reply, RespVersion::V2).ok();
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
            Reply::new(&mut reply, RespVersion::V2).bulk_shared(&answer.encode(&port).await.into());
            Ok(Outcome::Reply(reply))
        })
    }
}

/// The shares of this node's cores as one.
async fn node_share(port: &Port, order: Order) -> Result<Share, Stop> {
    let collect = if let Work::Rows(plan, _) = &order.work { Some(plan.stage.collect.clone()) } else { None };
    let mut shares = gather::own_shares(port, order).await?;
    let coverage = Some(Box::new(gather::take_coverage(&mut shares)));
    Ok(match collect {
        Some(collect) => Share { coverage, ..merge(port, &collect, shares, false).await? },
        None => Share { coverage, rows: shares.into_iter().flat_map(|share| share.rows).collect(), total: 0 },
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
    Ok(Share { rows: drain(port, collect, collector, is_final).await, total, coverage: None })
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

/// Writes the next rows of a cursor.
async fn page(port: &Port, mut cursor: Box<Cursor>, count: usize, resp: RespVersion) -> Outcome {
    let mut buffer = ReplyBuffer::new();
    let mut reply = Reply::new(&mut buffer, resp);
    reply.array(2);
    replies::write_rows(port, &mut reply, &cursor.output, cursor.total, &mut cursor.rows, count).await;
    reply.integer(if cursor.rows.is_empty() { 0 } else { cursor.id.cast_signed() });
    if cursor.rows.is_empty() { Outcome::Reply(buffer) } else { Outcome::Page(buffer, cursor) }
}
