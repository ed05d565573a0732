//! The driver of relocations (`engine::relocation`): slots and clients that move to other cores.

pub mod gathering;
mod parking;

use parking::Parking;

use super::aof::{manager, writer};
use super::events::{Event, emit};
use super::host::{MovingClient, Pending};
use super::replies::{error_reply, ok_reply};
use super::{Driver, Feature, Host, loading, replication, shutdown, snapshots};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::simulated;
use crate::base::slot::SlotSet;
use crate::cluster::migration::End;
use crate::cluster::view::SlotOwners;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::relocation::orders::{Action, Context, Orders};
use crate::engine::relocation::{self, Layout, Moved, Relocation, Transfers};
use crate::engine::updates;
use crate::engine::write_log::journal::JournalReader;
use crate::persistence::aof::orders::SwitchKind;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::foreign_blocks;

pub use parking::can_move;

/// What the cores tell each other about relocations. Each number is that of an attempt.
pub enum RelocationMessage {
    // To core 0.
    /// A client of the sender wants this, and waits for the reply.
    Ask(Relocation, ReplyTarget),
    Ready(u64),
    /// With `has_any`, some of the sender's clients can move.
    Parked {
        number: u64,
        has_any: bool,
    },
    Refused(&'static str),
    // From core 0.
    /// Core 0 works the transfers out, so that all cores share the new table of owners.
    Prepare(u64, Relocation, Option<Transfers>),
    Park,
    Check,
    Apply,
    Cancel,
    // From any core to any, at the barrier.
    Tables(Box<Moved>),
    Client(Box<MovingClient>),
    /// A client that other cores know of has this address now.
    Arrived(ClientRef),
}

/// One core's part in the attempt under way.
struct Attempt {
    number: u64,
    relocation: Relocation,
    transfers: Option<Transfers>,
    /// The slots that this core gives away.
    leaving: Box<SlotSet>,
    /// This core has sent `Ready`.
    is_ready: bool,
}

/// One core's state.
#[derive(Default)]
pub struct RelocationDriver {
    attempt: Option<Box<Attempt>>,
    parking: Parking,
    /// Core 0 only: the orders.
    orders: Orders<ReplyTarget>,
    /// The owners before and after the last attempt. Core 0 has allocated their tables, and must be the one that frees them.
    kept_owners: Option<Box<[SlotOwners; 2]>>,
}

impl Feature for RelocationDriver {
    type Message = RelocationMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: RelocationMessage) {
        match message {
            RelocationMessage::Ask(relocation, client) => order(host, relocation, Some(client)),
            RelocationMessage::Ready(number) => step(host, |orders, cx| orders.on_ready(cx, number)),
            RelocationMessage::Parked { number, has_any } => {
                step(host, |orders, cx| orders.on_parked(cx, number, has_any));
            }
            RelocationMessage::Refused(why) => state_mut(host).orders.on_refused(why),
            RelocationMessage::Prepare(number, relocation, transfers) => prepare(host, number, relocation, transfers),
            RelocationMessage::Park => parking::begin(host),
            RelocationMessage::Check => check(host),
            RelocationMessage::Apply => apply(host),
            RelocationMessage::Cancel => {
                state_mut(host).attempt = None;
                parking::release(host);
                if let Some(host) = &mut host.first() {
                    manager::cancel_relocation(host);
                }
            }
            RelocationMessage::Tables(moved) => {
                moved.put(host.core_mut());
                // The driver of scaling ends this when the core has no keys any more.
                foreign_blocks::set_reuse(host.core().keyspace.total_len() > 0 && !simulated::must_repeat());
            }
            RelocationMessage::Client(moving) => {
                if let Some(client) = host.put_client(*moving) {
                    Self::send_to_working(host, || RelocationMessage::Arrived(client));
                }
            }
            RelocationMessage::Arrived(client) => host.core_mut().clients.note_move(client),
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        !host.core().view.are_slots_spread() && !Self::needs_short_timer(host)
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        if host.core().view.are_slots_spread() && host.core().view.id == CoreId::FIRST {
            gathering::order_if_due(host);
        }
        Self::needs_short_timer(host)
            && (state(host).orders.is_busy() && step(host, Orders::attend))
                | go_on_preparing(host)
                | parking::poll(host)
    }

    fn tick(host: &mut impl Host) {
        if host.core().view.id == CoreId::FIRST && host.can_more_cores_rest() && !has_orders(host) {
            order(host, Relocation::default(), None);
        }
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        let own = state(host);
        own.orders.is_busy() || own.parking.is_active() || own.attempt.as_ref().is_some_and(|attempt| !attempt.is_ready)
    }

    fn pauses_receiving(host: &impl Host, index: u32) -> bool {
        state(host).parking.contains(index)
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

fn tell_first(host: &mut impl Host, message: RelocationMessage) {
    RelocationDriver::send(host, CoreId::FIRST, message);
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Handles DEBUG SLOT-CORE. The client gets its reply when the relocation is done.
#[cold]
pub fn request(host: &mut impl Host, relocation: Relocation, client: ReplyTarget) {
    tell_first(host, RelocationMessage::Ask(relocation, client));
}

/// Whether this core takes part in an attempt.
pub fn is_under_way(host: &impl Host) -> bool {
    state(host).attempt.is_some()
}

/// Whether this core has stopped receiving from clients that are about to move.
pub fn has_parked_clients(host: &impl Host) -> bool {
    state(host).parking.is_active()
}

fn prepare(host: &mut impl Host, number: u64, relocation: Relocation, transfers: Option<Transfers>) {
    let core = host.core();
    let leaving = Box::new(transfers.as_ref().map_or_else(SlotSet::default, |transfers| transfers.leaving(core)));
    host.core_mut().keyspace.walk_first(&leaving);
    let attempt = Attempt { number, relocation, transfers, leaving, is_ready: false };
    state_mut(host).attempt = Some(Box::new(attempt));
}

/// Sends `Ready` when a snapshot under way has been through the slots, and core 0 has the takers' next files. Returns true then.
fn go_on_preparing(host: &mut impl Host) -> bool {
    let core = host.core();
    let is_due = |attempt: &&Attempt| !attempt.is_ready && core.keyspace.has_walked(&attempt.leaving);
    let Some(attempt) = state(host).attempt.as_deref().filter(is_due) else { return false };
    let takers = attempt.transfers.as_ref().filter(|_| has_own_file(core)).map(Transfers::takers).unwrap_or_default();
    let number = attempt.number;
    if host.first().is_some_and(|mut host| !manager::prepare_relocation(&mut host, number, takers)) {
        return false;
    }
    state_mut(host).attempt.iter_mut().for_each(|attempt| attempt.is_ready = true);
    tell_first(host, RelocationMessage::Ready(number));
    true
}

fn check(host: &mut impl Host) {
    let (core, Some(attempt)) = (host.core(), &state(host).attempt) else { unreachable!("all cores have prepared") };
    let is_concerned = |all: &Transfers| all.is_giver(core.view.id) || all.is_taker(core.view.id);
    let why = match () {
        // Also without slots: a command of all cores that is half done could miss a client.
        () if host.has_pending(Pending::ForSlots(&attempt.leaving)) => Some("requests wait for its keys"),
        () if core.view.id == CoreId::FIRST
            && attempt.relocation.layout.is_some_and(|layout| gathering::limit(host, layout) != layout) =>
        {
            Some("all slots must be on core 0")
        }
        () if !attempt.transfers.as_ref().is_some_and(is_concerned) => None,
        () if core.scripting.parked.is_busy() => Some("a script runs"),
        () if attempt.leaving.is_empty() => None,
        () => relocation::obstacle_of_giver(core, &attempt.leaving),
    };
    why.into_iter().for_each(|why| tell_first(host, RelocationMessage::Refused(why)));
}

fn apply(host: &mut impl Host) {
    let Attempt { number, relocation, transfers, .. } = *state_mut(host).attempt.take().expect("all have prepared");
    if let Some(transfers) = transfers {
        move_slots(host, number, transfers);
    }
    if let Relocation { layout: Some(layout @ Layout { active_cores, .. }), reason, .. } = relocation {
        let core = host.core_mut();
        core.view.set_active_cores(active_cores, reason);
        if core.view.id == CoreId::FIRST {
            core.stats.active_cores_changes += 1;
            tracing::info!(
                "{active_cores} core(s) are active, {} with slots: {reason}",
                layout.cores_with_slots(&core.view.config).len()
            );
        }
    }
    parking::send_away(host);
}

fn move_slots(host: &mut impl Host, number: u64, transfers: Transfers) {
    let (id, has_file) = (host.core().view.id, has_own_file(host.core()));
    let (is_giver, is_taker) = (transfers.is_giver(id), transfers.is_taker(id));
    if id == CoreId::FIRST && has_file && !transfers.givers().is_empty() {
        manager::expect_givers(host, number, transfers.givers());
    }
    emit(host, Event::JournalBoundary);
    for (taker, moved) in transfers.apply(host.core_mut()) {
        RelocationDriver::send(host, taker, RelocationMessage::Tables(moved));
    }
    updates::follow_owners(host.core_mut());
    if id == CoreId::FIRST {
        replication::stream::owners_changed(host);
    }
    if is_giver && has_file {
        writer::on_slots_left(host, number);
    }
    if is_taker && has_file {
        writer::switch_file(host, SwitchKind::HandOver(number));
        host.core_mut().log.note_new_keys();
    } else if is_taker || id == CoreId::FIRST {
        host.core_mut().log.on_keys_arrived();
    }
}

/// Whether each core records in a file of its own, so that a slot changes its file with its core.
fn has_own_file(core: &Core) -> bool {
    core.view.cluster.enabled && core.log.journal.is_for(JournalReader::File)
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Orders a relocation. One that cannot be carried out for a while is given up.
pub fn order(host: &mut impl Host, relocation: Relocation, client: Option<ReplyTarget>) {
    assert!(host.core().view.id == CoreId::FIRST, "core 0 has the orders");
    let now_ms = host.now_ms();
    state_mut(host).orders.add(relocation, client, now_ms);
}

/// Whether some order has not been carried out or given up yet.
pub fn has_orders(host: &impl Host) -> bool {
    state(host).orders.is_busy()
}

/// Whether a relocation waits for the barrier.
#[inline]
pub fn wants_barrier(host: &impl Host) -> bool {
    state(host).orders.wants_barrier()
}

/// Takes the next step of that relocation. All cores stand at the barrier, and no message is in flight. Returns true if
/// another step must follow.
pub fn step_at_barrier(host: &mut impl Host) -> bool {
    if !is_under_way(host) {
        // The slots and the clients have moved.
        host.set_working_cores(0);
    }
    step(host, Orders::step_at_barrier)
}

/// Gives core 0's machine an event, and carries out its actions.
fn step<T>(
    host: &mut impl Host,
    event: impl FnOnce(&mut Orders<ReplyTarget>, &mut Context<'_, ReplyTarget>) -> T,
) -> T {
    let (of_all, of_slots, now_ms) = (obstacle_of_all(host), obstacle_of_slots(host), host.now_ms());
    let is_forced = host.core().view.id == CoreId::FIRST && gathering::reason(host).is_some();
    let (core, own) = host.split::<RelocationDriver>();
    let obstacle = |relocation: &Relocation| {
        let is_by_load = !is_forced
            && relocation.layout.is_some()
            && Layout::fixed(&core.view.config, core.view.facts.cores_count).is_none();
        let of_slots =
            of_slots.or((is_by_load && !Layout::may_move_slots(&core.view.config)).then_some("rewrites are off"));
        of_all.or(of_slots.filter(|_| relocation.concerns_slots(core))).or_else(|| migration_of(core, relocation))
    };
    let mut cx = Context { now_ms, cores_count: core.view.facts.cores_count, obstacle: &obstacle, actions: Vec::new() };
    let outcome = event(&mut own.orders, &mut cx);
    for action in cx.actions {
        carry_out(host, action);
    }
    outcome
}

fn carry_out(host: &mut impl Host, action: Action<ReplyTarget>) {
    match action {
        Action::Prepare(number) => {
            let mut relocation = state(host).orders.current().cloned().expect("an attempt has its order");
            relocation.layout = relocation.layout.map(|layout| gathering::limit(host, layout));
            let (core, own) = host.split::<RelocationDriver>();
            let transfers = relocation.transfers(core);
            own.kept_owners = transfers.as_ref().map(|new| Box::new([core.view.owners.clone(), new.owners.clone()]));
            let message = || RelocationMessage::Prepare(number, relocation.clone(), transfers.clone());
            RelocationDriver::send_to_all(host, message);
        }
        Action::Park(cores) => {
            cores.iter().for_each(|core| RelocationDriver::send(host, core, RelocationMessage::Park))
        }
        Action::Check => RelocationDriver::send_to_all(host, || RelocationMessage::Check),
        Action::Apply => {
            let relocation = state(host).attempt.as_ref().map(|attempt| &attempt.relocation);
            host.set_working_cores(relocation.map_or(0, Relocation::needed_cores_count));
            RelocationDriver::send_to_all(host, || RelocationMessage::Apply);
        }
        Action::Cancel => RelocationDriver::send_to_all(host, || RelocationMessage::Cancel),
        Action::Answer(client, Ok(())) => host.answer(client, ok_reply()),
        Action::Answer(client, Err(why)) => {
            let error = CommandError::formatted(format!("ERR The slot stays on its core: {why}"));
            host.answer(client, error_reply(&error));
        }
    }
}

/// What delays every relocation now.
fn obstacle_of_all(host: &impl Host) -> Option<&'static str> {
    match () {
        () if shutdown::is_under_way(host) => Some("the node is about to end"),
        () if host.has_pending(Pending::Backlog) => Some("requests wait for a script or for locked keys"),
        () if snapshots::is_cut_beginning(host) => Some("a snapshot begins"),
        () => None,
    }
}

/// What delays every relocation of slots now.
fn obstacle_of_slots(host: &impl Host) -> Option<&'static str> {
    let core = host.core();
    let is_scheduled = core.node.as_ref().is_some_and(|node| node.persistence.append_only.is_scheduled());
    let rewrites = core.awaits_base() || is_scheduled && snapshots::current(host).is_none();
    match () {
        () if core.view.disk.loading || !loading::is_idle(host) => Some("data are loaded"),
        () if snapshots::has_next(host) => Some("a snapshot begins"),
        // Without cluster mode, a move does not concern the file.
        () if rewrites && core.view.cluster.enabled => Some("a rewrite of the append-only files begins"),
        () if manager::does_taker_wait(host) => Some("the file of the last one is made"),
        () => None,
    }
}

/// The obstacle, if slots of the relocation are on their way between two nodes.
fn migration_of(core: &Core, relocation: &Relocation) -> Option<&'static str> {
    let migrations = &core.node.as_ref()?.migrations;
    let mut jobs = migrations.open(End::Export).chain(migrations.open(End::Import)).peekable();
    jobs.peek()?;
    let transfers = relocation.transfers(core)?;
    let migrates = jobs.any(|job| job.slots.iter().any(|slot| transfers.moves(core, slot)));
    migrates.then_some("it is on its way to another node")
}
