//! Finds out from the state of a core when a request may begin, and how it gets to the cores that run it.
//!
//! [`route`] collects the facts for `way::decide`. [`FastRouter::route`] is its short form for the fast path.

use super::message::Message;
use super::waits::Until;
use super::way::{self, Earlier, Facts, Need, Pinning, Runner, Way};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::engine::call::{self, Call};
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::gate::order::{self, PipelineOrder};
use crate::engine::memory::{HUGE_BYTES, Use};
use crate::engine::memory_limit;
use crate::engine::placement::{self, RunsOn};
use crate::engine::span;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::split::{self, Join};
use crate::engine::table::table;
use crate::engine::transaction_queue::Queued;
use crate::engine::transactions;
use crate::keyspace::Key;
use crate::resp::Args;
use crate::runtime::cores::batch::Series;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::cores::order::Sequencer;
use crate::runtime::net::connection::Connection;
use crate::runtime::net::connection::lane::{Entry, Lane};

/// A request that the gate has accepted for `place`.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub client: ClientRef,
    pub spec: &'a CommandSpec,
    pub args: &'a Args<'a>,
    pub place: RunsOn,
    pub is_slot_open: bool,
    /// A slow replica limits writes, which must be able to wait then.
    pub is_throttled: bool,
}

/// What a request must wait for because earlier requests of its client are under way.
#[inline]
pub fn earlier_requests(core: &mut Core, connection: &Connection, index: u32, args: &Args<'_>) -> Option<Until> {
    let Connection { pending, held, .. } = connection;
    if held.as_ref().is_some_and(|held| held.is_full()) {
        return Some(Until::OutputIsReleased);
    }
    if pending.is_empty() {
        let client = &core.clients[index as usize];
        let awaits_file = client.writes.awaits_file() || held.as_ref().is_some_and(|held| held.awaits_file());
        return (awaits_file && order::follows_replies(client, args)).then_some(Until::OutputIsReleased);
    }
    // Whether a command may be queued, or run, depends on the memory that earlier ones free.
    let is_queued = core.clients[index as usize].transaction.is_some();
    if is_queued && pending.has_running() && memory_limit::lacks_memory(core) {
        return Some(Until::RequestsHaveRun);
    }
    // The rest of a pipeline follows its slow script, and gets no BUSY because of it.
    if core.scripting.parked.is_busy()
        && pending.has_running()
        && !core.scripting.parked.is_busy_for(core.clients[index as usize].id)
    {
        return Some(Until::RequestsHaveRun);
    }
    match order::conflict(core, &core.clients[index as usize], args)? {
        PipelineOrder::FenceAfterReplies => Some(Until::RepliesHaveArrived),
        _ => pending.has_running().then_some(Until::RequestsHaveRun),
    }
}

/// Whether a request must not pass the gate yet, because a script waits for other cores.
#[inline]
pub fn awaits_script(core: &Core, index: u32, args: &Args<'_>) -> bool {
    // Scripts do not wait for a core without slots, so its clients might never find a gap. They queue up at the owner.
    let goes_ahead = |spec: &CommandSpec| {
        !core.view.slot_cores().contains(core.view.id)
            && (spec.run.is_for_owner() || spec.flags.has(Flags::UNORDERED))
            && !spec.is_publish()
    };
    core.scripting.parked.holds_requests()
        && !core.clients[index as usize].is_node()
        && !table().find_request(args).is_some_and(|command| goes_ahead(command.spec()))
}

/// Decides the way of a request, and notes it in the connection's lane. `None` if the client's earlier requests must run first.
#[inline]
pub fn route(
    core: &mut Core,
    mesh: &mut Mesh<Message>,
    connection: &mut Connection,
    request: Request<'_>,
) -> Option<Way> {
    let facts = request.facts(core, mesh, connection);
    let decision = way::decide(facts, || request.owners(core))?;
    connection.lane = decision.lane;
    if decision.pins {
        mesh.order.pin(request.client.id);
    }
    Some(decision.way)
}

/// Routes a series of requests of the fast path. It holds the facts that such requests cannot change.
#[derive(Clone, Copy)]
pub struct FastRouter {
    client: ClientRef,
    is_spread: bool,
    has_ties: bool,
    is_throttled: bool,
    pub series: Series,
}

impl FastRouter {
    #[inline(always)]
    pub fn new(core: &Core, mesh: &Mesh<Message>, client: ClientRef, is_throttled: bool) -> FastRouter {
        let is_spread = core.view.are_slots_spread();
        let has_ties = is_spread && !mesh.tied_slots.is_empty();
        FastRouter { client, is_spread, has_ties, is_throttled, series: mesh.order.series() }
    }

    /// Like [`route`], for a call that needs only the keys of `owner`. It decides the common cases without the other
    /// facts, and leaves the rest to [`route`] by returning `None`.
    #[inline(always)]
    pub fn route(
        self,
        core: &mut Core,
        mesh: &mut Mesh<Message>,
        connection: &mut Connection,
        call: &Call<'_>,
        owner: CoreId,
    ) -> Option<Runner> {
        if !self.is_spread {
            // As `way::without_lane`: one core has all slots, so no request can overtake another.
            return if owner == core.view.id {
                Some(Runner::Here)
            } else {
                mesh.can_forward(owner).then_some(Runner::Batch(owner))
            };
        }
        // A tied slot and a brief lock are the cases of `Pinning::Excluded` that the fast path admits.
        if self.has_ties && call.slot.is_some_and(|slot| mesh.tied_slots.contains(slot)) {
            return None;
        }
        // In this order, because the owner of a random key is not predictable.
        if !connection.pending.has_running() && owner == core.view.id {
            return Some(Runner::Here);
        }
        let may_go = mesh.can_forward(owner)
            && !call::takes_brief_lock(call.command.spec(), &call.args)
            && enter_lane(core, &mut mesh.order, (self.client, connection), Some(owner), self.is_throttled);
        may_go.then_some(Runner::Batch(owner))
    }

    /// Whether [`FastRouter::route`] would let a request for this slot run here and now.
    #[inline]
    pub fn runs_here(self, core: &Core, mesh: &Mesh<Message>, connection: &Connection, slot: Slot) -> bool {
        let must_wait = connection.pending.has_running() || self.has_ties && mesh.tied_slots.contains(slot);
        core.view.owners.owner(slot) == core.view.id && !(self.is_spread && must_wait)
    }
}

/// How many of the requests with these likely keys can run at once. All behind one for another core go through the batch.
#[inline]
pub fn direct_count(core: &Core, keys: &[Option<Key<'_>>]) -> usize {
    let is_foreign = |key: &Option<Key<'_>>| key.is_some_and(|key| core.view.owners.owner(key.slot) != core.view.id);
    core.view.are_slots_spread().then(|| keys.iter().position(is_foreign)).flatten().unwrap_or(keys.len())
}

/// What a command needs that runs as a whole. A transaction needs its connection until it is taken from there.
#[inline]
pub fn need_at(place: RunsOn) -> Need {
    match place {
        RunsOn::Connection | RunsOn::Transaction => Need::Connection,
        RunsOn::Core(core) => Need::Core(core),
        RunsOn::AllKeys => Need::Keys(None),
        RunsOn::Every => Need::Shares,
    }
}

/// Whether the requests of a connection must go through the batch, because its replies go through the merge.
#[inline]
pub fn follows_merge(core: &Core, connection: &Connection) -> bool {
    core.view.are_slots_spread() && connection.pending.is_merged()
}

/// Adds a request of the fast path for `owner` to its connection's lane. Without an owner, it pins the connection. Returns
/// false if that is not possible now.
#[inline]
pub fn enter_lane(
    core: &mut Core,
    order: &mut Sequencer,
    (client, connection): (ClientRef, &mut Connection),
    owner: Option<CoreId>,
    is_throttled: bool,
) -> bool {
    let may_pin = || !(order.is_obstructed() || limits_writes(core, is_throttled));
    let entry = connection.lane.enter(owner, order.batch(), connection.pending.has_running(), may_pin);
    if entry == Entry::Pin {
        order.pin(client.id);
    }
    entry != Entry::Wait
}

/// Whether a write may have to wait, or must see the memory that earlier requests free. It cannot be pinned then.
#[inline]
fn limits_writes(core: &mut Core, is_throttled: bool) -> bool {
    is_throttled || memory_limit::lacks_memory(core)
}

fn queue_of(client: &Client) -> &[Queued] {
    client.transaction.as_ref().map_or(&[], |transaction| &transaction.queue)
}

impl Request<'_> {
    #[inline]
    fn facts(&self, core: &mut Core, mesh: &Mesh<Message>, connection: &Connection) -> Facts {
        let (own, pending) = (self.own(core), &connection.pending);
        let need = self.need(core, mesh);
        let earlier = match connection.lane {
            _ if !pending.has_running() => Earlier::None,
            Lane::One { core: borrower, .. } if own.is_in_series => {
                Earlier::Series { borrower, takes_request: order::joins_series(own, self.spec) }
            }
            _ => Earlier::InLane,
        };
        let pinning = match core.view.are_slots_spread() && !own.is_node() {
            true => self.pinning(core, mesh, need, earlier),
            false => Pinning::Needless,
        };
        let follows_merge = follows_merge(core, connection);
        Facts {
            here: core.view.id,
            need,
            earlier,
            pinning,
            lane: connection.lane,
            batch: mesh.order.batch(),
            follows_merge,
        }
    }

    #[inline]
    fn own<'c>(&self, core: &'c Core) -> &'c Client {
        &core.clients[self.client.index as usize]
    }

    #[inline]
    fn need(&self, core: &Core, mesh: &Mesh<Message>) -> Need {
        let may_split = || split::is_allowed(core) && mesh.can_forward_to_all();
        let own = self.own(core);
        match self.place {
            RunsOn::AllKeys => Need::Keys(split::join_of(self.spec, self.args).filter(|_| may_split())),
            RunsOn::Transaction if transactions::needs_loan(core, queue_of(own), own.watch_cores) => {
                let is_split = may_split() && split::can_split_transaction(core, own, queue_of(own));
                Need::Keys(is_split.then_some(Join::Transaction))
            }
            RunsOn::Transaction => Need::Core(transactions::running_core(
                core,
                queue_of(own),
                own.watch_cores.common(core.view.slot_cores()),
            )),
            place => need_at(place),
        }
    }

    fn pinning(&self, core: &mut Core, mesh: &Mesh<Message>, need: Need, earlier: Earlier) -> Pinning {
        let is_tied = !mesh.tied_slots.is_empty()
            && (self.spec.may_write() || self.place == RunsOn::Transaction)
            && self.slots(core).is_some_and(|slots| slots.iter().any(|slot| mesh.tied_slots.contains(*slot)));
        // No limit concerns a lone read, and the other requests are never pinned.
        let depends_on_limits = match need {
            Need::Core(_) => earlier != Earlier::None,
            Need::Keys(Some(join)) => earlier != Earlier::None || join == Join::Transaction || self.spec.may_write(),
            Need::Keys(None) | Need::Connection | Need::Shares => false,
        };
        if is_tied
            || earlier != Earlier::None && self.takes_brief_lock(core)
            || self.is_slot_open
            || span::restores_series(core, self.spec, self.args)
            || matches!(need, Need::Core(_)) && self.may_be_undone(core)
        {
            Pinning::Excluded
        } else if mesh.order.is_obstructed()
            || self.may_lack_memory(core)
            || depends_on_limits && limits_writes(core, self.is_throttled)
        {
            Pinning::Refused
        } else {
            Pinning::Allowed
        }
    }

    /// Whether it must be able to wait for memory. A request takes many times its size when it is split.
    fn may_lack_memory(&self, core: &Core) -> bool {
        const PART_BYTES: usize = 512;
        let work = &core.memory.work;
        work.screens_requests()
            || self.place == RunsOn::AllKeys && self.args.len() * PART_BYTES > work.limit_bytes(Use::All) / 32
            || self.place == RunsOn::Transaction
                && self
                    .own(core)
                    .transaction
                    .as_ref()
                    .is_some_and(|own| own.memory_bytes() > HUGE_BYTES.max(work.free_bytes() / 8))
    }

    fn may_be_undone(&self, core: &Core) -> bool {
        match self.place {
            RunsOn::Transaction => transactions::may_be_undone(core, queue_of(self.own(core))),
            _ => core.scripting.may_be_undone(&core.view, self.spec, self.args),
        }
    }

    fn takes_brief_lock(&self, core: &Core) -> bool {
        call::takes_brief_lock(self.spec, self.args)
            || queue_of(self.own(core))
                .iter()
                .any(|one| call::takes_brief_lock(one.command.spec(), &one.args.as_args()))
    }

    /// The slots of its keys. `None` if it may use any key.
    fn slots(&self, core: &Core) -> Option<Vec<Slot>> {
        match self.place {
            RunsOn::Transaction => transactions::slots_of(core, queue_of(self.own(core))),
            _ => placement::slots_of(core, self.spec, self.args),
        }
    }

    /// The cores that may borrow for it. `None` if only core 0 may.
    fn owners(&self, core: &Core) -> Option<CoreSet> {
        let slots = self.slots(core).filter(|_| !self.spec.flags.has(Flags::LATE))?;
        if slots.is_empty() && self.place == RunsOn::Transaction {
            return Some(self.own(core).watch_cores.common(core.view.slot_cores()));
        }
        Some(slots.iter().map(|slot| core.view.owners.owner(*slot)).collect())
    }
}
