//! The driver of search. Every core delivers its writes for `indexing`, is a `worker` for the indexes, and runs the `tasks` of queries.
//! Some queries of its clients are `local`. Core 0 runs the `jobs` of all other commands, has the `links` to other shards, keeps
//! their catalogs equal (`cluster`), and reads and writes the `graph_files`. A node that never has an index only tests one flag.

mod cluster;
mod graph_files;
mod indexing;
mod jobs;
mod links;
mod local;
mod tasks;
mod worker;

use cluster::Gossip;
use graph_files::GraphFiles;
pub use indexing::{index_writes, indexing_urgency, keep_indexes_up, upkeep_urgency};
use jobs::Jobs;
pub use jobs::take_deferred;
use links::Links;
use local::LocalQueries;
pub use local::begin as begin_local_query;
use tasks::{Assigned, Tasks};
use worker::Worker;

use super::host::{FirstHost, Host};
use super::{Driver, Feature};
use crate::base::client_ref::ClientRef;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::immutable::Immutable;
use crate::engine::client::Client;
use crate::engine::node_search::{Offer, Task};
use crate::engine::search::views;
use crate::engine::spec::Group;
use crate::keyspace::search::delta_mut;
use crate::runtime::io::backend::{Backend, Operation};
use crate::search::catalog::Definitions;
use crate::search::index::{Cut, Delivery, IndexTask, Receipt};
use crate::search::job::Order;
use crate::search::scan::{Failure, Fetch, Share};

/// What the cores tell each other about search. A number is that of a job.
pub enum SearchMessage {
    Follow(Immutable<Definitions>),
    /// With the client whose reply will show the result.
    Order(u64, Box<Order>, ClientRef),
    Cancel(u64),
    Share(u64, Box<Result<Share, Failure>>),
    /// The client with this id has gone.
    Left(u64),
    /// A scan that goes on at the receiver, or a batch of one.
    Task(Box<Assigned>),
    Fetched(u64, Box<Fetch>),
    Delivery(Immutable<Delivery>),
    Receipt(Box<Receipt>),
    Cut(Box<Cut>),
    /// All cores are past the place of the cut with this number.
    Settled(u64),
    /// Work for a worker, and the same when it has ended.
    IndexTask(Box<IndexTask>),
    IndexResult(Box<IndexTask>),
    Offer(Box<Offer>),
}

/// One core's state.
#[derive(Default)]
pub struct SearchDriver {
    /// The node has had an index or a job.
    is_used: bool,
    tasks: Tasks,
    worker: Worker,
    local: LocalQueries,
    /// Core 0 only. The first two say when the lingering of the backlogs ends, and when the workers were last reviewed, in
    /// monotonic milliseconds.
    lingers_until_ms: Option<u64>,
    workers_reviewed_ms: u64,
    graph_files: GraphFiles,
    jobs: Jobs,
    links: Links,
    gossip: Gossip,
}

impl Feature for SearchDriver {
    type Message = SearchMessage;

    fn receive(host: &mut impl Host, from: CoreId, message: SearchMessage) {
        let (core, own) = host.split::<Self>();
        own.is_used = true;
        match message {
            SearchMessage::Follow(definitions) => views::follow(core, &definitions),
            SearchMessage::Order(job, order, client) => own.tasks.add(Assigned::new(job, Task::new(*order), client, 0)),
            SearchMessage::Task(assigned) => own.tasks.add(*assigned),
            SearchMessage::Fetched(job, fetch) => own.tasks.supply(job, *fetch),
            SearchMessage::Cancel(job) => own.tasks.cancel(job),
            SearchMessage::Share(job, share) if own.local.has_job(job) => own.local.take_share(job, *share),
            SearchMessage::Share(job, share) => {
                own.jobs.take_share(job, *share);
                core.node.iter_mut().for_each(|node| node.search.runners.release(job));
            }
            SearchMessage::Left(client_id) => own.jobs.abandon(client_id),
            SearchMessage::Delivery(delivery) => {
                host.on_first(|host| host.node_mut().search.indexes.inbox.receive(from, delivery))
            }
            SearchMessage::Receipt(receipt) => {
                delta_mut(&mut core.keyspace).map_or((), |delta| delta.confirm(*receipt))
            }
            SearchMessage::IndexTask(task) => own.worker.add(task),
            SearchMessage::IndexResult(task) => {
                host.on_first(|host| views::with_indexes(&mut host.first_core(), |indexes| indexes.end_task(*task)))
            }
            SearchMessage::Offer(offer) => own.local.take_offer(*offer),
            SearchMessage::Cut(cut) => indexing::on_cut(host, cut),
            SearchMessage::Settled(number) => host.on_first(|host| host.node_mut().search.indexes.inbox.settle(number)),
        }
    }

    fn on_completion(host: &mut impl Host, _: &mut dyn Backend, operation: Operation, result: i32) {
        match operation {
            Operation::SearchRead(link) if result != -libc::ECANCELED => state_mut(host).links.on_readable(link),
            Operation::SearchWrite(link) if result != -libc::ECANCELED => state_mut(host).links.on_writable(link),
            _ => {}
        }
    }

    fn tick(host: &mut impl Host) {
        if !state(host).is_used {
            return;
        }
        if let Some(delta) = delta_mut(&mut host.core_mut().keyspace) {
            let lost_count = delta.take_lost_count();
            delta.review_versions();
            host.core_mut().note_guard(Guard::OldValues, lost_count);
        }
        state_mut(host).local.review_offers();
        if let Some(host) = &mut host.first() {
            indexing::tick(host);
            graph_files::tick(host);
            cluster::tick(host);
            jobs::tick(host);
        }
    }

    fn deadline_ms(host: &impl Host) -> Option<u64> {
        state(host).lingers_until_ms
    }

    fn time_out(host: &mut impl Host) {
        if state(host).lingers_until_ms.is_some_and(|until_ms| until_ms <= host.now_ms()) {
            state_mut(host).lingers_until_ms = None;
            host.on_first(|host| host.node_mut().search.indexes.end_lingering());
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        !state(host).is_used
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        state(host).is_used && poll_used(host)
    }

    fn submit(host: &mut impl Host, backend: &mut dyn Backend) {
        if state(host).is_used {
            state_mut(host).links.pool.orders.drain(..).for_each(|order| order.give_to(backend));
        }
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        own.is_used
            && (own.tasks.has_work(host.core())
                || own.jobs.has_work(host.core())
                || own.local.has_work()
                || own.links.has_work()
                || indexing::has_work(host.core()))
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        let own = state(host);
        own.is_used && (own.tasks.waits() || own.jobs.waits() || own.local.waits() || own.links.awaits_name())
    }

    fn client_left(host: &mut impl Host, client: &Client) {
        if state(host).is_used
            && client
                .last_command
                .is_some_and(|spec| matches!(spec.group, Group::Search | Group::Module) && spec.run.is_for_first_core())
        {
            state_mut(host).local.abandon(client.id);
            Self::send(host, CoreId::FIRST, SearchMessage::Left(client.id));
        }
    }
}

fn state(host: &impl Host) -> &SearchDriver {
    host.state()
}

fn state_mut(host: &mut impl Host) -> &mut SearchDriver {
    host.split().1
}

/// Jobs run before and after indexing and the tasks, so that a command whose keys are all on core 0 ends in one turn.
#[inline(never)]
fn poll_used(host: &mut impl Host) -> bool {
    let run_jobs = |host: &mut _| Host::first(host).is_some_and(|mut host| jobs::run(&mut host)) | local::run(host);
    let has_run_jobs = run_jobs(host);
    let has_indexed = indexing::poll(host);
    has_indexed.then(|| run_jobs(host));
    let has_run_tasks = tasks::run(host);
    let has_worked = (has_run_tasks && run_jobs(host))
        | has_run_tasks
        | has_run_jobs
        | has_indexed
        | host.first().is_some_and(|mut host| graph_files::poll(&mut host));
    let (core, own) = host.split::<SearchDriver>();
    if core.view.id == CoreId::FIRST {
        core.memory.ledger().set_oldest_query(own.jobs.oldest());
    }
    let cursors_bytes = core.node.as_ref().map_or(0, |node| node.search.cursors.memory_bytes());
    let rows_bytes = own.tasks.memory_bytes() + own.jobs.memory_bytes() + own.local.memory_bytes();
    core.memory.hold(Consumer::Queries, (rows_bytes + cursors_bytes) as i64);
    has_worked
}

/// Gives all cores the definitions of the catalog. While data are loaded, the cores have no indexes.
pub fn follow_catalog(host: &mut impl FirstHost) {
    state_mut(host).is_used = true;
    if !host.core().view.disk.loading {
        let definitions = host.node().search.catalog.definitions().clone();
        graph_files::remove_unused(host, definitions.clone());
        SearchDriver::send_to_all(host, || SearchMessage::Follow(definitions.clone()));
    }
}
