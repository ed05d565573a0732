//! The driver of relocations (`engine::relocation`): slots that move to another core.

use super::aof::{manager, writer};
use super::host::Pending;
use super::replies::{error_reply, ok_reply};
use super::{Driver, Feature, Host, bus, loading, migration, replication, shutdown, snapshots};
use crate::base::client_ref::ClientRef;
use crate::base::clock::thread_cpu_ns;
use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::migration::End;
use crate::cluster::view::Serving;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::journal::JournalReader;
use crate::engine::relocation::load::{CoreLoad, Rebalancing};
use crate::engine::relocation::orders::{Action, Context, Obstacle, Orders};
use crate::engine::relocation::part::{Part, Turn};
use crate::engine::relocation::{self, Moved, Relocation, RelocationMessage};
use crate::engine::tracking;
use crate::persistence::aof::orders::SwitchKind;
use crate::runtime::cores::batch::ReplyTarget;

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

    fn receive(host: &mut impl Host, _: CoreId, message: Said) {
        match message {
            // The order begins when the requests of the turn have run.
            Said::Ask { slots, to, client } => want(host, slots, to, Some(client)),
            Said::Ready(number) => step(host, |orders, cx| orders.giver_is_ready(cx, number)),
            Said::Marked(number) => {
                state_mut(host).orders.marked(number);
                mark_if_possible(host);
            }
            Said::Refused { number, why } => step(host, |orders, cx| orders.giver_refuses(cx, number, why)),
            Said::Tables { number, moved } => step(host, |orders, cx| orders.tables_came(cx, number, moved)),
            Said::Installed(number) => step(host, |orders, cx| orders.installed(cx, number)),
            Said::Passed(number) => step(host, |orders, cx| orders.passed(cx, number)),
            Said::Safe(number) => manager::giver_is_safe(host, number),
            Said::Load(load) => load_came(host, load),
            Said::AskLoad => {
                let load = CoreLoad::of(host.core(), host.core().nanos.now_ns(), thread_cpu_ns());
                tell_first(host, Said::Load(load));
            }
            Said::Prepare { number, slots } => {
                state_mut(host).part.preparing = Some((number, slots));
                go_on_preparing(host);
            }
            Said::Hold(relocation) => {
                assert!(host.core_mut().relocation.replace(relocation).is_none(), "one relocation at a time");
                state_mut(host).part.hold();
                mark_if_possible(host);
            }
            Said::CallOff(number) => {
                if is_current(host, number) && state_mut(host).part.forgo_giving() {
                    tell_first(host, Said::Refused { number, why: "a core does not come to it" });
                }
            }
            Said::Install { number, moved } => {
                assert!(is_current(host, number), "slots come while requests for them are held back");
                state_mut(host).part.arrived(moved);
                give_or_take(host);
            }
            Said::Release { number, has_moved } => release(host, number, has_moved),
            Said::Mark(number) => {
                state_mut(host).part.marked(number);
                give_or_take(host);
            }
            Said::Behind(number) => tell_first(host, Said::Passed(number)),
        }
    }

    /// Asks all cores how busy they are, if it is time.
    fn tick(host: &mut impl Host) {
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        let is_wanted = core.id == CoreId::FIRST
            && core.config.slots_rebalance
            && core.config.cluster_enabled
            && !core.replication.role.is_replica();
        if own.rebalancing.tick(is_wanted, now_ms, core.facts.cores_count) {
            Self::send_to_all(host, || Said::AskLoad);
        }
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        Self::needs_short_timer(host)
            && go_on_preparing(host)
                | mark_if_possible(host)
                | (state_mut(host).orders.is_busy() && step(host, Orders::attend))
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        let own = state(host);
        host.is_relocating() || own.part.preparing.is_some() || own.orders.is_busy()
    }
}

#[inline]
fn state(host: &impl Host) -> &RelocationDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut RelocationDriver {
    host.split().1
}

fn tell_first(host: &mut impl Host, message: Said) {
    RelocationDriver::send(host, CoreId::FIRST, message);
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Handles DEBUG SLOT-CORE. The client gets its reply when the slots are on their core.
#[cold]
pub fn request(host: &mut impl Host, slots: Box<SlotSet>, to: CoreId, client: ReplyTarget) {
    tell_first(host, Said::Ask { slots, to, client });
}

/// The node has lost these slots. Those that are on their way to this core are dropped when they have come.
pub fn drop_on_arrival(host: &mut impl Host, slots: &SlotSet) {
    let (core, own) = host.split::<RelocationDriver>();
    if let Some(relocation) = core.relocation.as_ref().filter(|relocation| relocation.to == core.id) {
        own.part.lose(relocation, slots);
    }
}

/// All cores are told that a client of this core has gone, or that its peer sends nothing more. A taker must hear it again
/// when it has the slots.
pub fn tell_again_that_it_left(host: &mut impl Host, client: ClientRef) {
    if host.is_relocating() {
        state_mut(host).part.client_left(client);
    }
}

/// Tells core 0 of the relocations whose records are safe, now that this core's file is up to this journal position.
#[inline]
pub fn on_fsynced(host: &mut impl Host, position: u64) {
    while let Some(number) = state_mut(host).part.next_safe(position) {
        tell_first(host, Said::Safe(number));
    }
}

fn is_current(host: &impl Host, number: u64) -> bool {
    host.core().relocation.as_ref().is_some_and(|relocation| relocation.number == number)
}

fn go_on_preparing(host: &mut impl Host) -> bool {
    let (core, own) = host.split::<RelocationDriver>();
    let ready = own.part.preparing.take_if(|(_, slots)| core.keyspace.walk_first(slots));
    ready.map(|(number, _)| tell_first(host, Said::Ready(number))).is_some()
}

/// Marks if nothing that is under way here will still send the giver or the taker something about the slots.
fn mark_if_possible(host: &mut impl Host) -> bool {
    let (core, own) = (host.core(), state(host));
    let Some(relocation) = core.relocation.as_deref().filter(|_| !own.part.has_marked()) else { return false };
    let Relocation { number, from, to, .. } = *relocation;
    let must_wait = [from, to].contains(&core.id) && (core.is_busy() || host.has_pending(Pending::ForAllSlots))
        || own.orders.awaits_other_marks();
    if must_wait {
        return false;
    }
    state_mut(host).part.mark();
    RelocationDriver::send(host, from, Said::Mark(number));
    RelocationDriver::send(host, to, Said::Mark(number));
    tell_first(host, Said::Marked(number));
    true
}

fn give_or_take(host: &mut impl Host) {
    let (core, own) = host.split::<RelocationDriver>();
    let Some(relocation) = &core.relocation else { return };
    let Some(turn) = own.part.next_turn(relocation, core.id, core.facts.cores_count) else {
        return;
    };
    let relocation = relocation.clone();
    match turn {
        Turn::Give => give(host, &relocation),
        Turn::Take { moved, lost } => take(host, &relocation, *moved, &lost),
    }
}

fn give(host: &mut impl Host, relocation: &Relocation) {
    let number = relocation.number;
    if let Some(why) = obstacle_of_giver(host, &relocation.slots) {
        return tell_first(host, Said::Refused { number, why });
    }
    host.core_mut().settle();
    if host.core().tracking.has_news() {
        tracking::broadcast(host.core_mut());
    }
    host.carry_out_effects();
    replication::feed::flush_journal(host);
    let moved = Box::new(relocation::take(host.core_mut(), &relocation.slots, relocation.to));
    RelocationDriver::send_to_others(host, || Said::Behind(number));
    tell_first(host, Said::Tables { number, moved });
    if !host.core().journal.is_for(JournalReader::File) {
        return tell_first(host, Said::Safe(number));
    }
    let position = host.core().journal.position();
    state_mut(host).part.await_safety(position, number);
    writer::recorder(host).sync_until(position);
}

fn obstacle_of_giver(host: &impl Host, slots: &SlotSet) -> Option<&'static str> {
    let core = host.core();
    match () {
        () if !core.keyspace.has_walked(slots) => Some("a snapshot has not been through it"),
        () if core.is_busy() => Some("a script runs"),
        () if core.pause.is_at_barrier => Some("a request runs on all cores"),
        () if relocation::has_locked_keys(core, slots) => Some("keys of it are on their way"),
        () if host.has_pending(Pending::ForSlots(slots)) => Some("requests wait for keys that are on their way"),
        () => None,
    }
}

fn take(host: &mut impl Host, relocation: &Relocation, moved: Moved, lost: &SlotSet) {
    if host.core().journal.is_for(JournalReader::File) {
        writer::switch_file(host, SwitchKind::HandOver(relocation.number));
    }
    relocation::put(host.core_mut(), &relocation.slots, moved);
    if !lost.is_empty() {
        bus::drop_slots(host, lost);
    }
    host.carry_out_effects();
    tell_first(host, Said::Installed(relocation.number));
}

fn release(host: &mut impl Host, number: u64, has_moved: bool) {
    let core = host.core_mut();
    let Some(relocation) = core.relocation.as_ref().filter(|relocation| relocation.number == number) else { return };
    let (taker, is_taker) = (relocation.to, relocation.to == core.id);
    if has_moved && is_taker {
        core.stats.slots_relocated += relocation.slots.count() as u64;
    }
    relocation::end(core, has_moved);
    for client in state_mut(host).part.release(number) {
        host.repeat_disconnect(client, taker);
    }
    host.resume_paused_clients();
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Orders these slots to a core. An order that cannot be carried out for a while is given up.
pub fn want(host: &mut impl Host, slots: Box<SlotSet>, to: CoreId, client: Option<ReplyTarget>) {
    assert!(host.core().id == CoreId::FIRST, "core 0 has the orders");
    let now_ms = host.now_ms();
    state_mut(host).orders.want(slots, to, client, now_ms);
}

fn load_came(host: &mut impl Host, load: CoreLoad) {
    let own = state_mut(host);
    for (to, slots) in own.rebalancing.load_came(load, own.orders.is_busy()) {
        tracing::debug!("{} slots are to go to core {}, which has less to do", slots.count(), to.index());
        want(host, slots, to, None);
    }
}

/// Gives core 0's machine an event, and carries out its actions.
fn step<T>(
    host: &mut impl Host,
    event: impl FnOnce(&mut Orders<ReplyTarget>, &mut Context<'_, ReplyTarget>) -> T,
) -> T {
    let (of_node, (core, own)) = (obstacle_of_node(host), host.split::<RelocationDriver>());
    let mut cx = Context {
        now_us: core.clock.monotonic_us(),
        cores_count: core.facts.cores_count,
        owners: &core.owners,
        is_at_barrier: core.pause.is_at_barrier,
        obstacle: &|slots| obstacle(core, slots, of_node),
        actions: Vec::new(),
    };
    let outcome = event(&mut own.orders, &mut cx);
    for action in cx.actions {
        match action {
            Action::Tell(core, message) => RelocationDriver::send(host, core, message),
            Action::Hold(relocation) => {
                RelocationDriver::send_to_all(host, || Said::Hold(Box::new(relocation.clone())))
            }
            Action::Release { number, has_moved } => {
                RelocationDriver::send_to_all(host, || Said::Release { number, has_moved });
                migration::export::begin_walks_that_waited(host);
            }
            Action::BeginNext => step(host, Orders::begin_next),
            Action::Answer(client, Ok(())) => host.answer(client, ok_reply()),
            Action::Answer(client, Err(why)) => {
                let error = CommandError::formatted(format!("ERR The slot stays on its core: {why}"));
                host.answer(client, error_reply(&error));
            }
        }
    }
    outcome
}

/// What delays every relocation now.
fn obstacle_of_node(host: &impl Host) -> Option<&'static str> {
    let core = host.core();
    let is_scheduled = core.node.as_ref().is_some_and(|node| node.persistence.append_only.is_scheduled());
    let rewrites = core.awaits_base() || is_scheduled && snapshots::current(host).is_none();
    match () {
        () if shutdown::is_under_way(host) => Some("the node is about to end"),
        () if replication::primary::is_behind(host) => Some("what has come from the primary is applied"),
        () if core.disk.loading || !loading::is_idle(host) => Some("data are loaded"),
        () if snapshots::has_next(host) || snapshots::is_cut_beginning(host) => Some("a snapshot begins"),
        () if rewrites => Some("a rewrite of the append-only files begins"),
        // The records of that taker wait in its memory meanwhile.
        () if manager::does_taker_wait(host) => Some("the file of the last one is made"),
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
