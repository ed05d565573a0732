//! The driver of relocations (`engine::relocation`): slots that move to another core.

use super::aof::{files, recording};
use super::{Feature, Tell, bus, loading, migration, replication, shutdown, snapshots};
use crate::base::client_ref::ClientRef;
use crate::base::clock::thread_cpu_ns;
use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::migration::End;
use crate::cluster::view::Serving;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute::Call;
use crate::engine::journal::JournalReader;
use crate::engine::relocation::load::{CoreLoad, Rebalancing};
use crate::engine::relocation::orders::{Action, Context, Obstacle, Orders};
use crate::engine::relocation::part::{Part, Turn};
use crate::engine::relocation::{self, Moved, Relocation, RelocationMessage};
use crate::engine::tracking;
use crate::persistence::aof::orders::SwitchKind;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::connection::Connection;
use crate::runtime::server::CoreServer;
use crate::runtime::server::finish::{error_reply, ok_reply};
use crate::runtime::server::message::Message;

type Said = RelocationMessage<ReplyTarget>;

/// One core's state.
#[derive(Default)]
pub struct RelocationDriver {
    part: Part,
    /// Core 0 only.
    orders: Orders<ReplyTarget>,
    rebalancing: Rebalancing,
}

impl Feature for RelocationDriver {
    type Message = Said;

    fn receive(requests: &mut CoreServer, _: CoreId, message: Said) {
        match message {
            // Its connection may be in use, so the order begins when the requests of the turn have run.
            Said::Ask { slots, to, client } => want(requests, slots, to, Some(client)),
            Said::Ready(number) => step(requests, |orders, cx| orders.giver_is_ready(cx, number)),
            Said::Marked(number) => {
                state(requests).orders.marked(number);
                mark_if_possible(requests);
            }
            Said::Refused { number, why } => step(requests, |orders, cx| orders.giver_refuses(cx, number, why)),
            Said::Tables { number, moved } => step(requests, |orders, cx| orders.tables_came(cx, number, moved)),
            Said::Installed(number) => step(requests, |orders, cx| orders.installed(cx, number)),
            Said::Passed(number) => step(requests, |orders, cx| orders.passed(cx, number)),
            Said::Safe(number) => files::giver_is_safe(requests, number),
            Said::Load(load) => load_came(requests, load),
            Said::AskLoad => {
                let load = CoreLoad::of(&requests.core, requests.core.nanos.now_ns(), thread_cpu_ns());
                tell_first(requests, Said::Load(load));
            }
            Said::Prepare { number, slots } => {
                state(requests).part.preparing = Some((number, slots));
                go_on_preparing(requests);
            }
            Said::Hold(relocation) => {
                assert!(requests.core.relocation.replace(relocation).is_none(), "one relocation at a time");
                state(requests).part.hold();
                mark_if_possible(requests);
            }
            Said::CallOff(number) => {
                if is_current(requests, number) && state(requests).part.forgo_giving() {
                    tell_first(requests, Said::Refused { number, why: "a core does not come to it" });
                }
            }
            Said::Install { number, moved } => {
                assert!(is_current(requests, number), "slots come while requests for them are held back");
                state(requests).part.arrived(moved);
                give_or_take(requests);
            }
            Said::Release { number, has_moved } => release(requests, number, has_moved),
            Said::Mark(number) => {
                state(requests).part.marked(number);
                give_or_take(requests);
            }
            Said::Behind(number) => tell_first(requests, Said::Passed(number)),
        }
    }

    /// Asks all cores how busy they are, if it is time.
    fn tick(requests: &mut CoreServer) {
        let (now_ms, core) = (requests.now_ms(), &requests.core);
        let is_wanted = core.id == CoreId::FIRST
            && core.config.slots_rebalance
            && core.config.cluster_enabled
            && !core.replication.role.is_replica();
        if requests.features.relocation.rebalancing.tick(is_wanted, now_ms, core.facts.cores_count) {
            Self::tell_all(requests, || Said::AskLoad);
        }
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        Self::naps(requests)
            && go_on_preparing(requests)
                | mark_if_possible(requests)
                | (state(requests).orders.is_busy() && step(requests, Orders::attend))
    }

    #[inline]
    fn naps(requests: &CoreServer) -> bool {
        let own = &requests.features.relocation;
        requests.is_relocating() || own.part.preparing.is_some() || own.orders.is_busy()
    }
}

fn state(requests: &mut CoreServer) -> &mut RelocationDriver {
    &mut requests.features.relocation
}

fn tell_first(requests: &mut CoreServer, message: Said) {
    RelocationDriver::tell(requests, CoreId::FIRST, message);
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// DEBUG SLOT-CORE. No later request of the client runs before the slots are on their core.
#[cold]
pub fn ask(requests: &mut CoreServer, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
    let is_order = |effect: &Effect| matches!(effect, Effect::Relocate { .. });
    if let Some((client, Effect::Relocate { slots, to })) = requests.run_for_effect(connection, call, wanted, is_order)
    {
        tell_first(requests, Said::Ask { slots, to, client });
    }
}

/// The node has lost these slots. Those that are on their way to this core are dropped when they have come.
pub fn drop_on_arrival(requests: &mut CoreServer, slots: &SlotSet) {
    if let Some(relocation) = requests.core.relocation.as_ref().filter(|relocation| relocation.to == requests.core.id) {
        requests.features.relocation.part.lose(relocation, slots);
    }
}

/// All cores are told that a client of this core has gone, or that its peer sends nothing more. A taker must hear it again
/// when it has the slots.
pub fn tell_again_that_it_left(requests: &mut CoreServer, client: ClientRef) {
    if requests.is_relocating() {
        state(requests).part.client_left(client);
    }
}

/// This core's append-only file is safe up to a position of the journal.
#[inline]
pub fn journal_is_safe(requests: &mut CoreServer, position: u64) {
    while let Some(number) = state(requests).part.next_safe(position) {
        tell_first(requests, Said::Safe(number));
    }
}

fn is_current(requests: &CoreServer, number: u64) -> bool {
    requests.core.relocation.as_ref().is_some_and(|relocation| relocation.number == number)
}

fn go_on_preparing(requests: &mut CoreServer) -> bool {
    let preparing = &mut requests.features.relocation.part.preparing;
    let ready = preparing.take_if(|(_, slots)| requests.core.keyspace.walk_first(slots));
    ready.map(|(number, _)| tell_first(requests, Said::Ready(number))).is_some()
}

/// Marks if nothing that is under way here will still send the giver or the taker something about the slots.
fn mark_if_possible(requests: &mut CoreServer) -> bool {
    let (core, own) = (&requests.core, &requests.features.relocation);
    let Some(relocation) = core.relocation.as_deref().filter(|_| !own.part.has_marked()) else { return false };
    let Relocation { number, from, to, .. } = *relocation;
    let must_wait = [from, to].contains(&core.id) && (core.is_busy() || requests.holds_shares())
        || own.orders.awaits_other_marks()
        || requests.execs.iter().any(|(_, exec)| exec.concerns(relocation, core.id));
    if must_wait {
        return false;
    }
    state(requests).part.mark();
    RelocationDriver::tell(requests, from, Said::Mark(number));
    RelocationDriver::tell(requests, to, Said::Mark(number));
    tell_first(requests, Said::Marked(number));
    true
}

fn give_or_take(requests: &mut CoreServer) {
    let core = &requests.core;
    let Some(relocation) = &core.relocation else { return };
    let Some(turn) = requests.features.relocation.part.next_turn(relocation, core.id, core.facts.cores_count) else {
        return;
    };
    let relocation = relocation.clone();
    match turn {
        Turn::Give => give(requests, &relocation),
        Turn::Take { moved, lost } => take(requests, &relocation, *moved, &lost),
    }
}

fn give(requests: &mut CoreServer, relocation: &Relocation) {
    let number = relocation.number;
    if let Some(why) = obstacle_of_giver(requests, &relocation.slots) {
        return tell_first(requests, Said::Refused { number, why });
    }
    requests.core.settle();
    if requests.core.tracking.has_news() {
        tracking::broadcast(&mut requests.core);
    }
    requests.carry_out_effects();
    replication::log::feed(requests);
    let moved = Box::new(relocation::take(&mut requests.core, &relocation.slots, relocation.to));
    RelocationDriver::tell_others(requests, || Said::Behind(number));
    tell_first(requests, Said::Tables { number, moved });
    if !requests.core.journal.is_for(JournalReader::File) {
        return tell_first(requests, Said::Safe(number));
    }
    let position = requests.core.journal.position();
    state(requests).part.await_safety(position, number);
    recording::recorder(requests).sync_until(position);
}

fn obstacle_of_giver(requests: &CoreServer, slots: &SlotSet) -> Option<&'static str> {
    let core = &requests.core;
    match () {
        () if !core.keyspace.has_walked(slots) => Some("a snapshot has not been through it"),
        () if core.is_busy() => Some("a script runs"),
        () if core.pause.is_at_barrier => Some("a request runs on all cores"),
        () if relocation::has_locked_keys(core, slots) => Some("keys of it are on their way"),
        () if requests.holds_requests_for(slots) => Some("requests wait for keys that are on their way"),
        () => None,
    }
}

fn take(requests: &mut CoreServer, relocation: &Relocation, moved: Moved, lost: &SlotSet) {
    if requests.core.journal.is_for(JournalReader::File) {
        recording::switch_file(requests, SwitchKind::HandOver(relocation.number));
    }
    relocation::put(&mut requests.core, &relocation.slots, moved);
    if !lost.is_empty() {
        bus::drop_slots(requests, lost);
    }
    requests.carry_out_effects();
    tell_first(requests, Said::Installed(relocation.number));
}

fn release(requests: &mut CoreServer, number: u64, has_moved: bool) {
    let core = &mut requests.core;
    let Some(relocation) = core.relocation.as_ref().filter(|relocation| relocation.number == number) else { return };
    let (taker, is_taker) = (relocation.to, relocation.to == core.id);
    if has_moved && is_taker {
        core.stats.slots_relocated += relocation.slots.count() as u64;
    }
    relocation::end(core, has_moved);
    for client in state(requests).part.release(number) {
        match (requests.core.own_client(client).is_some(), is_taker) {
            (true, true) => requests.end_wait(client),
            (true, false) => requests.mesh.send(taker, Message::PeerEnded(client)),
            (false, true) => requests.core.client_left(client),
            (false, false) => requests.mesh.send(taker, Message::ClientLeft(client)),
        }
    }
    requests.pause_changed = true;
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Orders these slots to a core. An order that cannot be carried out for a while is given up.
pub fn want(requests: &mut CoreServer, slots: Box<SlotSet>, to: CoreId, client: Option<ReplyTarget>) {
    assert!(requests.core.id == CoreId::FIRST, "core 0 has the orders");
    let now_ms = requests.now_ms();
    state(requests).orders.want(slots, to, client, now_ms);
}

fn load_came(requests: &mut CoreServer, load: CoreLoad) {
    let own = state(requests);
    for (to, slots) in own.rebalancing.load_came(load, own.orders.is_busy()) {
        tracing::debug!("{} slots are to go to core {}, which has less to do", slots.count(), to.index());
        want(requests, slots, to, None);
    }
}

/// Gives core 0's machine an event, and carries out its actions.
fn step<T>(
    requests: &mut CoreServer,
    event: impl FnOnce(&mut Orders<ReplyTarget>, &mut Context<'_, ReplyTarget>) -> T,
) -> T {
    let (of_node, core) = (obstacle_of_node(requests), &requests.core);
    let mut cx = Context {
        now_us: core.clock.monotonic_us(),
        cores_count: core.facts.cores_count,
        owners: &core.owners,
        is_at_barrier: core.pause.is_at_barrier,
        obstacle: &|slots| obstacle(core, slots, of_node),
        actions: Vec::new(),
    };
    let outcome = event(&mut requests.features.relocation.orders, &mut cx);
    for action in cx.actions {
        match action {
            Action::Tell(core, message) => RelocationDriver::tell(requests, core, message),
            Action::Hold(relocation) => {
                RelocationDriver::tell_all(requests, || Said::Hold(Box::new(relocation.clone())))
            }
            Action::Release { number, has_moved } => {
                RelocationDriver::tell_all(requests, || Said::Release { number, has_moved });
                migration::export::begin_walks_that_waited(requests);
            }
            Action::BeginNext => step(requests, Orders::begin_next),
            Action::Answer(client, Ok(())) => requests.answer(client, ok_reply()),
            Action::Answer(client, Err(why)) => {
                let error = CommandError::formatted(format!("ERR The slot stays on its core: {why}"));
                requests.answer(client, error_reply(&error));
            }
        }
    }
    outcome
}

/// What delays every relocation now.
fn obstacle_of_node(requests: &CoreServer) -> Option<&'static str> {
    let core = &requests.core;
    let is_scheduled = core.node.as_ref().is_some_and(|node| node.persistence.append_only.is_scheduled());
    let rewrites = core.awaits_base() || is_scheduled && snapshots::current(requests).is_none();
    match () {
        () if shutdown::is_under_way(requests) => Some("the node is about to end"),
        () if replication::primary::is_behind(requests) => Some("what has come from the primary is applied"),
        () if core.disk.loading || !loading::is_idle(requests) => Some("data are loaded"),
        () if snapshots::has_next(requests) || snapshots::is_cut_beginning(requests) => Some("a snapshot begins"),
        () if rewrites => Some("a rewrite of the append-only files begins"),
        // The records of that taker wait in its memory meanwhile.
        () if files::does_taker_wait(requests) => Some("the file of the last one is made"),
        () => None,
    }
}

fn obstacle(core: &Core, slots: &SlotSet, of_node: Option<&'static str>) -> Option<Obstacle> {
    let node = core.node.as_ref()?;
    if node.replication.upstream.is_some() || core.replication.role.is_replica() {
        return Some(Obstacle::Lasting("the node is a replica"));
    }
    if !slots.iter().all(|slot: Slot| core.cluster.serving(slot) == Serving::Here) {
        return Some(Obstacle::Lasting("it is not served by this node"));
    }
    let mut jobs = node.migrations.open(End::Export).chain(node.migrations.open(End::Import));
    let migrates = jobs.any(|job| job.slots.overlaps(slots)).then_some("it is on its way to another node");
    of_node.or(migrates).map(Obstacle::Passing)
}
