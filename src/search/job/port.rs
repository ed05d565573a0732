//! How a job talks to the node that runs it.
//!
//! A job is a future that never waits for anything but its port. It leaves one [`Need`] there, and is resumed with the
//! [`Supply`] for it. So it reads like a procedure, and has no socket, thread or clock.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::{Order, Outcome, Stop};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::resp::{Allowance, Reply, ReplyBuffer, RespVersion};
use crate::search::error::SearchError;
use crate::search::index::{View, Wish};
use crate::search::scan::{Failure, Share};

/// The rows that a job handles between two offers to pause.
const ROWS_PER_PAUSE: u32 = 64;

/// Another primary of the cluster.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: HexId,
    /// Its IP address or host name, and its port for clients.
    pub host: String,
    pub port: u16,
    pub slots: SlotSet,
    /// This node is its replica.
    pub is_own_primary: bool,
    /// This node or the cluster holds it to have failed.
    pub is_failing: bool,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// `None` outside of a cluster.
    pub own_id: Option<HexId>,
    /// That of this node's catalog, with its empty entries.
    pub full_digest: u64,
    pub own_slots: SlotSet,
    pub members: Vec<Member>,
    /// The cluster serves no reads.
    pub is_down: bool,
}

impl Topology {
    /// Whether this node is the only primary, and serves reads.
    pub fn is_alone(&self) -> bool {
        self.members.is_empty() && !self.is_down
    }
}

/// Work for this node's cores and for other nodes, which all do it at the same time.
#[derive(Debug, Default)]
pub struct Round {
    pub own: Option<Order>,
    pub members: Vec<Member>,
    /// The request for each of these, in RESP.
    pub request: Vec<u8>,
    /// How long these may take. Without it, they are waited for until they fail.
    pub patience_ms: Option<u64>,
}

/// The results of a round.
#[derive(Debug, Default)]
pub struct Answers {
    /// One for an index, and one of each core for time series.
    pub own: Vec<Result<Share, Failure>>,
    /// In the order of the members: the bulk string of its reply, or its error, or why there is no reply.
    pub members: Vec<Result<Vec<u8>, String>>,
}

/// What a job waits for.
#[derive(Debug)]
pub enum Need {
    /// Nothing. The job has done some work, and others may come first.
    Pause,
    Sleep {
        duration_ms: u64,
    },
    Topology,
    /// The node's encoded catalog.
    Catalog,
    View(Wish),
    Round(Box<Round>),
}

/// The answer to a need.
#[derive(Debug, Default)]
pub enum Supply {
    #[default]
    Nothing,
    Topology(Box<Topology>),
    Catalog(Vec<u8>),
    /// `None` if the index has gone.
    View(Option<View>),
    Answers(Answers),
}

#[derive(Default)]
struct Mailbox {
    need: Cell<Option<Need>>,
    supply: Cell<Supply>,
    rows_count: Cell<u32>,
    /// `None` if the client has no output limit.
    reply_bytes_max: Cell<Option<usize>>,
}

/// A job's end of the conversation.
#[derive(Clone, Default)]
pub(super) struct Port(Rc<Mailbox>);

/// The work of core 0 for one command.
pub struct Job {
    port: Port,
    future: Pin<Box<dyn Future<Output = Result<Outcome, Stop>>>>,
}

/// Where a job has stopped.
pub enum Stand {
    Needs(Need),
    Ended(Result<Outcome, Stop>),
}

impl Job {
    pub(super) fn new<F: Future<Output = Result<Outcome, Stop>> + 'static>(work: impl FnOnce(Port) -> F) -> Job {
        let port = Port::default();
        Job { future: Box::pin(work(port.clone())), port }
    }

    /// Makes the job fail as soon as it knows that its reply would be longer than this.
    pub fn limit_reply(&mut self, bytes: usize) {
        self.port.0.reply_bytes_max.set(Some(bytes).filter(|bytes| *bytes < usize::MAX));
    }

    /// Gives the job what it has last needed, at first nothing, and runs it until its next need or its end.
    pub fn resume(&mut self, supply: Supply) -> Stand {
        self.port.0.supply.set(supply);
        match self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => Stand::Ended(outcome),
            // Without a need, it has stopped at a pause of `base::steps`.
            Poll::Pending => Stand::Needs(self.port.0.need.take().unwrap_or(Need::Pause)),
        }
    }
}

impl Port {
    async fn ask(&self, need: Need) -> Supply {
        let mut need = Some(need);
        poll_fn(|_| match need.take() {
            None => Poll::Ready(self.0.supply.take()),
            need => {
                self.0.need.set(need);
                Poll::Pending
            }
        })
        .await
    }

    /// Must be called for each row that the job handles. It pauses now and then.
    pub async fn pace(&self) {
        self.0.rows_count.update(|count| count.wrapping_add(1));
        if self.0.rows_count.get().is_multiple_of(ROWS_PER_PAUSE) {
            self.ask(Need::Pause).await;
        }
    }

    /// Whether the client has an output limit.
    pub fn limits_reply(&self) -> bool {
        self.0.reply_bytes_max.get().is_some()
    }

    /// # Errors
    /// A reply of this length would exceed the client's output limit.
    pub fn check_reply(&self, bytes: usize) -> Result<(), SearchError> {
        let fits = self.0.reply_bytes_max.get().is_none_or(|bytes_max| bytes <= bytes_max);
        if fits { Ok(()) } else { Err(SearchError::reply_too_long()) }
    }

    /// Lets `write` make a reply. What exceeds the client's output limit is dropped at once.
    ///
    /// # Errors
    /// Something was dropped, or `write` has failed.
    pub async fn make_reply(
        &self,
        resp: RespVersion,
        write: impl AsyncFnOnce(&mut Reply<'_>) -> Result<(), SearchError>,
    ) -> Result<ReplyBuffer, SearchError> {
        let mut buffer = ReplyBuffer::new();
        let length_bytes = self.0.reply_bytes_max.get().unwrap_or(usize::MAX);
        buffer.allow(Allowance { length_bytes, ..Allowance::UNLIMITED });
        write(&mut Reply::new(&mut buffer, resp)).await?;
        buffer.end_allowance().map_or(Ok(buffer), |_| Err(SearchError::reply_too_long()))
    }

    pub async fn sleep(&self, duration_ms: u64) {
        self.ask(Need::Sleep { duration_ms }).await;
    }

    pub async fn topology(&self) -> Box<Topology> {
        let Supply::Topology(topology) = self.ask(Need::Topology).await else {
            unreachable!("each need has its supply")
        };
        topology
    }

    pub async fn catalog(&self) -> Vec<u8> {
        let Supply::Catalog(catalog) = self.ask(Need::Catalog).await else { unreachable!("each need has its supply") };
        catalog
    }

    /// # Errors
    /// The index has gone.
    pub async fn view(&self, wish: Wish) -> Result<View, Stop> {
        let Supply::View(view) = self.ask(Need::View(wish)).await else { unreachable!("each need has its supply") };
        view.ok_or(Stop::Interrupted)
    }

    pub async fn round(&self, mut round: Round) -> Answers {
        if let Some(Order::Index(order)) = &mut round.own
            && order.view.is_none()
        {
            let Ok(view) = self.view(order.wish()).await else {
                return Answers { own: vec![Err(Failure::Interrupted)], members: Vec::new() };
            };
            order.view = Some(view);
        }
        let Supply::Answers(answers) = self.ask(Need::Round(Box::new(round))).await else {
            unreachable!("each need has its supply")
        };
        answers
    }
}
