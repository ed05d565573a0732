//! The driver of the cluster (`cluster::machine`) on core 0. What comes over the links of the bus becomes steps of the
//! machine.
//!
//! ```text
//! a link is readable   `readable`: its messages, as many as one read has, are one step
//! nodes.conf is saved  `saving`: what has waited for it is one step
//! 100 ms have passed   `tick`
//! a client publishes   `broadcast`, on core 0: with all others of this turn, one step in `poll`
//! a client orders      `commands::cluster` makes the step itself and leaves its actions as `Effect::Cluster`
//!                      -> `take_step`: the view for every core, then `act`, the actions in their order
//! ```
//!
//! Before each step the machine hears how far this node's data are. Links that break while actions are carried out are reported in
//! a step of their own, at the end of the turn. The bus opens when the node has its data: one that loads them is not believed alive
//! before it can serve, and until then the kernel keeps those who connect.

mod credentials;
mod file_versions;
mod lifeline;
pub mod links;
mod progress;
mod saving;

use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;

use super::events::{Condition, NodeEvent, emit_on_first};
use super::host::Announcements;
use super::{Driver, Feature, FirstHost, Host};
use crate::base::clock::Clock;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::slot::SlotSet;
use crate::cluster::machine::{
    Action, Event as ClusterEvent, Fact, LinkId, Machine, Now, SetSlot, harmless_standstill_ms, standstill_ms,
};
use crate::cluster::membership::{Durability, Membership, Requester, Step};
use crate::cluster::message::{Damage, Message};
use crate::cluster::migration::GRANT_MS;
use crate::cluster::node::NodeIndex;
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::state::SlotOrder;
use crate::cluster::view::{GroupRole, SyncRole};
use crate::engine::core::StateUpdate;
use crate::engine::core::liveness::Watchdog;
use crate::engine::flush;
use crate::engine::group_users;
use crate::engine::memory::Posted;
use crate::engine::node::Lifeline;
use crate::engine::pubsub;
use crate::replication::history::HistoryFacts;
use crate::runtime::io::backend::{Backend, Operation, Timer};
use crate::runtime::net::peer_socket::IoOrder;
use crate::runtime::process::log;
use links::{Bus, Flow};

/// The cluster's periodic work is done so often, whatever `hz` is.
const TICK_MS: u64 = 100;
/// A link that was lost sooner than this after it was opened is reported with the next tick: somebody who lets this node in and throws
/// it out at once would otherwise keep it busy with connecting.
const STABLE_MS: u64 = 100;
/// So many connections that others have opened are kept beside two for each known node.
const STRANGERS_MAX: usize = 128;

/// What the cores tell each other about the cluster.
pub enum BusMessage {
    /// The sender was suspended for so long that its view of the cluster may be out of date. It needs a new one.
    StoodStill,
    /// These slots belong to another node. The receiver deletes their keys.
    DropSlots(Box<SlotSet>),
}

/// One core's state.
#[derive(Default)]
pub struct BusDriver {
    /// When the last tick ran or a standstill was noticed, in monotonic milliseconds. 0 before the first tick.
    ticked_ms: u64,
    /// Writes wait for the guard `cut_off`, and core 0 speaks. They go on in this turn, unless its view holds them.
    hears_first_again: bool,
    /// Core 0 only: another core or a claim is stuck, so this one neither ticks nor sends nor beats (`engine::core::liveness`).
    is_silent: bool,
    watchdog: Watchdog,
    /// Core 0 only, in cluster mode.
    on_bus: Option<Box<OnBus>>,
}

impl Feature for BusDriver {
    type Message = BusMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: BusMessage) {
        match message {
            BusMessage::StoodStill => host.on_first(|host| publish_view(host)),
            BusMessage::DropSlots(slots) => drop_slots(host, &slots),
        }
    }

    fn begin_tick(host: &mut impl Host) {
        state_mut(host).ticked_ms = host.now_ms();
        host.core().promise_life(host.now_ms());
    }

    /// A core that does not tick is neither stuck nor standing still.
    fn set_ticking(host: &mut impl Host, is_ticking: bool) {
        match is_ticking {
            true => Self::begin_tick(host),
            false => host.core().withdraw_promise(),
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.on_bus.is_none() && !own.hears_first_again && !host.core().view.cluster.has_bus()
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        state(host).on_bus.is_some() && host.first().as_mut().is_some_and(|host| saving::poll(host) | poll(host))
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if std::mem::take(&mut state_mut(host).hears_first_again) && !host.core().view.cluster.is_cut_off {
            host.core_mut().stalls.set(Guard::CutOff, false);
            host.resume_paused_clients();
        }
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let on_bus = state(host).on_bus.as_ref();
        on_bus.is_some_and(|bus| bus.is_open && (!bus.published.is_empty() || !bus.lost.is_empty()))
    }

    fn on_completion(host: &mut impl Host, _: &mut dyn Backend, operation: Operation, result: i32) {
        match operation {
            Operation::BusAccept => host.on_first(|host| accept(host)),
            Operation::BusRead(link) if result != -libc::ECANCELED => host.on_first(|host| readable(host, link)),
            Operation::BusWrite(link) if result != -libc::ECANCELED => host.on_first(|host| writable(host, link)),
            Operation::Timer(Timer::BusTick) => host.on_first(|host| tick(host)),
            _ => {}
        }
    }

    fn sockets_count(host: &impl Host) -> u32 {
        state(host).on_bus.as_ref().map_or(0, |on_bus| on_bus.sockets().links_count())
    }

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        look_for_standstill(host);
    }

    #[inline]
    fn submit(host: &mut impl Host, backend: &mut dyn Backend) {
        let Some(host) = &mut host.first() else { return };
        flush(host);
        if let Some(on_bus) = &state(host).on_bus {
            on_bus.sockets().orders.drain(..).for_each(|order| order.give_to(backend));
        }
    }

    /// Closes the bus.
    fn stop(host: &mut impl Host) {
        state_mut(host).on_bus = None;
    }
}

#[inline]
fn state(host: &impl Host) -> &BusDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut BusDriver {
    host.split().1
}

/// Core 0's part of the bus.
struct OnBus {
    /// Shared with the node's `Lifeline`, which uses it only while a script runs.
    bus: Rc<RefCell<Bus>>,
    /// Other nodes are let in, and the clock ticks.
    is_open: bool,
    /// What the files say that the node has loaded at its start, if it had any.
    loaded: Option<HistoryFacts>,
    /// What clients have published in this turn: channel, message, whether it is sharded.
    published: Vec<(Bytes, Bytes, bool)>,
    /// Links that are broken and have not been reported; the second with the next tick.
    lost: Vec<LinkId>,
    lost_at_once: Vec<LinkId>,
    /// Reused by every read.
    messages: Vec<Result<Message, Damage>>,
    /// The number of the last change of users that the bus's credentials have.
    users_version: Option<u64>,
}

impl OnBus {
    fn sockets(&self) -> RefMut<'_, Bus> {
        self.bus.borrow_mut()
    }
}

/// Makes this core, core 0, serve the cluster bus.
pub fn join(host: &mut impl FirstHost, bus: Bus) {
    let bus = Rc::new(RefCell::new(bus));
    host.node_mut().lifeline = Some(Lifeline::new(Box::new(Rc::downgrade(&bus))));
    let (published, lost, lost_at_once, messages, users_version) = Default::default();
    state_mut(host).on_bus = Some(Box::new(OnBus {
        bus,
        is_open: false,
        loaded: None,
        published,
        lost,
        lost_at_once,
        messages,
        users_version,
    }));
}

/// Lets the state machine take note of an event, and does what it decides (core 0). False without cluster mode.
pub fn step(host: &mut impl Host, event: ClusterEvent<'_>) -> bool {
    step_with(host, |machine, now| machine.handle(now, event)).is_some()
}

/// Like `step`, for several events, or for a call with a result. `None` without cluster mode.
pub fn step_with<T>(host: &mut impl Host, event: impl FnOnce(&mut Machine, Now) -> T) -> Option<T> {
    run_step(&mut host.require_first()?, |cluster, clock| cluster.step_with(clock, event))
}

/// Brings the facts up to date, lets `run` make a step, and carries out what that has decided.
fn run_step<T>(host: &mut impl FirstHost, run: impl FnOnce(&mut Membership, &Clock) -> (T, Step)) -> Option<T> {
    let clock = host.core().time.clock;
    progress::report(&mut host.first_core());
    if let (mut core, BusDriver { on_bus: Some(on_bus), .. }) = host.split_first() {
        credentials::refresh(&mut core, &mut on_bus.users_version);
    }
    let (outcome, step) = run(host.node_mut().cluster.as_deref_mut()?, &clock);
    take_step(host, step);
    Some(outcome)
}

/// Like `step`, for a change that must be in nodes.conf before it counts. After `Pending`, the requester must give the
/// order again ([`Membership::order`]), or call [`end_orders`].
///
/// # Errors
/// The file cannot be written, or cluster mode is off. Nothing has changed then.
pub fn order<T>(
    host: &mut impl FirstHost,
    requester: Requester,
    durability: Durability,
    order: impl Fn(&mut Machine, Now) -> T,
) -> Poll<io::Result<T>> {
    let clock = host.core().time.clock;
    progress::report(&mut host.first_core());
    let cluster = host.node_mut().cluster.as_deref_mut().ok_or_else(|| io::Error::other("cluster mode is off"))?;
    cluster.order(&clock, Some(requester), durability, order).map(|stored| {
        end_orders(host, requester);
        let (outcome, step) = stored?;
        take_step(host, step);
        Ok(outcome)
    })
}

/// Lets the next requester have its turn with nodes.conf.
pub fn end_orders(host: &mut impl FirstHost, requester: Requester) {
    if host.node_mut().cluster.as_mut().is_some_and(|cluster| cluster.end_orders(requester)) {
        host.waker().wake();
    }
}

/// Applies what the primary's stream or snapshot says of its open slots.
pub fn apply_slot_changes(host: &mut impl Host, changes: &SlotChanges) {
    step(host, ClusterEvent::SlotChanges(changes));
}

/// Carries out what the cluster's state machine has decided outside of a request.
fn take_step(host: &mut impl FirstHost, step: Step) {
    if let Some(view) = step.view {
        host.publish(vec![StateUpdate::Cluster(Box::new(view))], None);
    }
    act(host, step.actions);
    // The new view may have ended the wait of blocked clients. This sends their replies.
    host.carry_out_effects();
}

/// The beginning of a turn: a core that stood still (SIGSTOP, a machine without CPUs for it) for longer than the node timeout has
/// requests before it that were sent in the meantime, for slots that may be another node's by now.
#[inline]
fn look_for_standstill(host: &mut impl Host) {
    let core = host.core();
    if !core.view.cluster.has_bus() || state(host).ticked_ms == 0 {
        return;
    }
    let between_ms = 1000 / u64::from(core.view.config.hz.clamp(1, 500));
    let now_ms = core.time.clock.monotonic_us() / 1000;
    let late_ms = now_ms.saturating_sub(state(host).ticked_ms);
    if late_ms > standstill_ms(core.view.config.cluster_node_timeout).max(between_ms * 2) {
        stood_still(host);
    }
    listen_to_first(host);
}

/// While a long command keeps core 0 from the cluster and from replicas, writes to other cores wait: a replica that takes over would not
/// have them. Redis answers nobody meanwhile. They also wait while the cluster's machine finds this primary cut off.
#[inline]
fn listen_to_first(host: &mut impl Host) {
    let is_silent =
        if host.core().view.id == CoreId::FIRST { state(host).is_silent } else { host.is_heartbeat_missing() };
    let (core, own) = host.split::<BusDriver>();
    if is_silent || core.view.cluster.is_cut_off {
        core.stalls.set(Guard::CutOff, true);
    }
    // What it has said by now is heard first: this node may have been replaced.
    own.hears_first_again = !is_silent && core.stalls.has(Guard::CutOff);
}

#[cold]
fn stood_still(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let late_ms = now_ms.saturating_sub(std::mem::replace(&mut state_mut(host).ticked_ms, now_ms));
    if host.core().view.id == CoreId::FIRST {
        step(host, ClusterEvent::Woken);
    } else if host.is_heartbeat_fresh()
        || late_ms <= harmless_standstill_ms(host.core().view.config.cluster_node_timeout)
    {
        // Only this core was busy, or not for long: what core 0 has said meanwhile holds.
        host.receive_messages();
    } else if !host.core().view.cluster.is_alone() || host.core().view.cluster.group == GroupRole::Serving {
        // Core 0 has judged by now, or will when it wakes, and says what holds.
        host.core_mut().view.distrust_cluster();
        BusDriver::send(host, CoreId::FIRST, BusMessage::StoodStill);
    }
}

/// Gives every core the view once more.
fn publish_view(host: &mut impl FirstHost) {
    let Some(cluster) = host.node_mut().cluster.as_deref_mut() else { return };
    let view = cluster.publish();
    host.publish(vec![StateUpdate::Cluster(Box::new(view))], None);
}

/// The end of a turn: what has gathered becomes a step. True when there was anything.
fn poll(host: &mut impl FirstHost) -> bool {
    let Some(on_bus) = &mut state_mut(host).on_bus else { return false };
    if !on_bus.is_open {
        return open_if_loaded(host);
    }
    let (published, lost) = (std::mem::take(&mut on_bus.published), std::mem::take(&mut on_bus.lost));
    let is_replica = host.node().replication.upstream.is_some();
    let is_reached = is_replica && progress::report(&mut host.first_core());
    if published.is_empty() && lost.is_empty() && !is_reached {
        return false;
    }
    lost.iter().for_each(|link| close_link(host, *link));
    // With no event at all the step still goes on with a failover that has waited for the offset.
    step_with(host, |machine, now| {
        lost.into_iter().for_each(|link| machine.handle(now, ClusterEvent::LinkDown(link)));
        for (channel, message, is_sharded) in published {
            machine.handle(now, ClusterEvent::Published { channel, message, is_sharded });
        }
    });
    host.carry_out_effects();
    true
}

/// Whether a clone of this node waits for its end.
pub fn has_clone(host: &impl FirstHost) -> bool {
    host.node().cluster.as_deref().is_some_and(|cluster| cluster.machine().peers().has_clone())
}

/// Tells the members what this node leaves behind. All cores must have stopped writing, and the node must end next. `digest`
/// is that of its append-only files, if they have all writes.
pub fn tell_last_files(host: &mut impl FirstHost, digest: Option<u64>) {
    let Some(on_bus) = &state(host).on_bus else { return };
    let version = file_versions::at_end(host, on_bus.loaded, digest);
    step(host, ClusterEvent::LastFiles(version));
    flush(host);
}

/// The node has loaded files at its start.
pub fn on_history_loaded(host: &mut impl Host, facts: HistoryFacts) {
    state_mut(host).on_bus.iter_mut().for_each(|on_bus| on_bus.loaded = Some(facts));
}

/// Whether this node is a primary that waits for no replica with newer data, or a replica that is linked to its primary.
pub fn has_data_of_shard(host: &impl FirstHost) -> bool {
    let is_open = state(host).on_bus.as_ref().is_some_and(|on_bus| on_bus.is_open);
    let cluster = host.node().cluster.as_deref();
    is_open && cluster.is_some_and(|cluster| cluster.machine().failover().has_data_of_shard())
}

fn open_if_loaded(host: &mut impl FirstHost) -> bool {
    if host.core().view.disk.loading || Condition::Loading.holds(host) {
        return false;
    }
    let Some(on_bus) = &mut state_mut(host).on_bus else { return false };
    on_bus.is_open = true;
    on_bus.sockets().accept_from_now_on();
    let loaded = on_bus.loaded;
    let files = progress::files_at_start(loaded, &host.core().view.config);
    let version = file_versions::at_start(loaded, &host.core().view.config);
    let changes_count = host.core().memory.ledger().posted(Posted::Changes);
    step_with(host, |machine, now| {
        machine.note(Fact::ChangesCount(changes_count));
        machine.note(Fact::FirstFiles(version));
        machine.handle(now, ClusterEvent::Started(files));
    });
    tick(host);
    true
}

/// Tells the other cores that this one, core 0, speaks with the cluster, and whether a replica may take over when it does not.
pub fn beat(host: &mut impl FirstHost) {
    if state(host).on_bus.is_some() && !state(host).is_silent {
        host.send_heartbeat(has_replicas(host));
    }
}

fn has_replicas(host: &impl FirstHost) -> bool {
    let node = host.node();
    // One whose connection has just broken may be elected all the same, and one that has just come is not known to the cluster yet.
    let is_known = |cluster: &Membership| cluster.state().replicas_of(NodeIndex::MYSELF).next().is_some();
    node.replication.replicas.has_any() || node.cluster.as_deref().is_some_and(is_known)
}

/// Falls silent while a core is stuck and a replica can take over, or while a claim is stuck. The machine takes that for a
/// standstill afterwards. Returns whether the node is silent.
fn watch_cores(host: &mut impl FirstHost) -> bool {
    let is_replaceable = host.node().replication.upstream.is_none() && has_replicas(host);
    let is_claim_stuck = is_claim_stuck(host);
    let (core, own) = host.split::<BusDriver>();
    let is_silent = own.watchdog.finds_stuck_core(core) && is_replaceable || is_claim_stuck;
    own.is_silent = is_silent;
    own.hears_first_again = !is_silent && core.stalls.has(Guard::CutOff);
    is_silent
}

/// Whether the disk has long kept back this node's claim of slots. Their source holds writes until this node answers or fails.
fn is_claim_stuck(host: &impl FirstHost) -> bool {
    let node = host.node();
    let patience_ms = GRANT_MS.max(node.config.cluster_node_timeout / 2);
    node.cluster.as_deref().is_some_and(|cluster| !cluster.state().map().is_on())
        && node.migrations.under_way().any(|job| job.awaits_claim() && host.now_ms() > job.asked_ms + patience_ms)
}

/// The cluster's periodic work.
fn tick(host: &mut impl FirstHost) {
    let is_silent = watch_cores(host);
    beat(host);
    let (core, BusDriver { on_bus: Some(on_bus), .. }) = host.split() else { return };
    on_bus.sockets().orders.push(IoOrder::Tick(Duration::from_millis(TICK_MS)));
    if is_silent || core.view.debug.paused_tick {
        return;
    }
    on_bus.sockets().retry_accepts();
    let unreachable = on_bus.sockets().dial_waiting(core);
    on_bus.lost.extend(unreachable);
    on_bus.lost.append(&mut on_bus.lost_at_once);
    close_overrun_links(host);
    list_members(host);
    emit_on_first(host, NodeEvent::ClusterTick);
    host.first_core().tell_cluster_of_core_ports();
    host.node_mut().tell_cluster_of_settings();
    progress::report_keys(&mut host.first_core());
    let changes_count = host.core().memory.ledger().posted(Posted::Changes);
    run_step(host, |cluster, clock| {
        cluster.note(Fact::ChangesCount(changes_count));
        ((), cluster.tick(clock))
    });
    let step = progress::report_acknowledgements(&mut host.first_core());
    step.into_iter().for_each(|step| take_step(host, step));
    host.carry_out_effects();
}

/// Tells a member of a failover group which addresses `group-members` stands for now.
fn list_members(host: &mut impl FirstHost) {
    let (mut core, BusDriver { on_bus: Some(on_bus), .. }) = host.split_first() else { return };
    let now_ms = core.time.clock.monotonic_us() / 1000;
    let node = core.node_mut();
    let Some(listed) = on_bus.sockets().listed_members(&node.config, now_ms) else { return };
    if let Some(group) = &mut node.cluster {
        group.note_listed_addresses(listed.addresses, listed.is_complete);
    }
}

/// cluster-link-sendbuf-limit.
fn close_overrun_links(host: &mut impl Host) {
    let limit_bytes = host.core().view.config.cluster_link_sendbuf_limit;
    let Some(on_bus) = &state(host).on_bus else { return };
    if limit_bytes == 0 {
        return;
    }
    let links = on_bus.sockets().longer_than(limit_bytes);
    if links.is_empty() {
        return;
    }
    step_with(host, |machine, now| {
        for (id, bytes) in links {
            let link = machine.peers().link(id);
            let node = link.and_then(|link| link.node).map(|node| machine.state().node(node).id.to_string());
            tracing::warn!(
                "Freeing outbound cluster link to node {} since its send buffer of {bytes} bytes exceeds the limit of \
                 {limit_bytes} bytes",
                node.unwrap_or_default()
            );
            machine.handle(now, ClusterEvent::LinkOverran(id));
        }
    });
}

// ---- links -----------------------------------------------------------------------------------------------------

/// Other nodes want to be let in.
fn accept(host: &mut impl FirstHost) {
    let Some(on_bus) = &state(host).on_bus else { return };
    let accepted = on_bus.sockets().accept(&host.core().view.config);
    for stream in accepted {
        // One that has no addresses any more is gone.
        let Ok(ends) = Bus::ends(&stream) else { continue };
        make_room_for_link(host);
        let Some(id) = step_with(host, |machine, now| machine.accepted(now, ends)) else { return };
        if let Some(on_bus) = &state(host).on_bus {
            on_bus.sockets().adopt(id, stream, host.core());
        }
        note_link(host, id);
    }
}

/// Whoever is known has its place; of those who have not said who they are, the one that came first goes for a new one.
fn make_room_for_link(host: &mut impl FirstHost) {
    let Some(cluster) = host.node().cluster.as_deref() else { return };
    let machine = cluster.machine();
    let inbound = || machine.peers().links().filter(|(_, link)| link.is_inbound);
    if inbound().count() < 2 * machine.state().nodes().len() + STRANGERS_MAX {
        return;
    }
    let oldest = inbound().filter(|(_, link)| link.node.is_none()).map(|(id, _)| id).min();
    if let Some(id) = oldest {
        close_link(host, id);
        step(host, ClusterEvent::LinkDown(id));
    }
}

/// A link can be read from, or is broken.
fn readable(host: &mut impl FirstHost, number: u32) {
    let Some((id, is_known)) = find_link(host, number) else { return };
    let Some(on_bus) = &mut state_mut(host).on_bus else { return };
    let mut messages = std::mem::take(&mut on_bus.messages);
    let flow = on_bus.sockets().receive(id, is_known, &mut messages);
    if !messages.is_empty() {
        let bytes = on_bus.sockets().take_received_bytes(id);
        progress::report_keys(&mut host.first_core());
        run_step(host, |cluster, clock| ((), cluster.receive(clock, id, bytes, messages.drain(..))));
    }
    if let Some(on_bus) = &mut state_mut(host).on_bus {
        on_bus.messages = messages;
    }
    match flow {
        Flow::GoesOn => note_link(host, id),
        Flow::Ended => link_is_lost(host, id),
    }
    host.carry_out_effects();
}

/// A link can be written to, or has come to be, or not.
fn writable(host: &mut impl FirstHost, number: u32) {
    let Some((id, _)) = find_link(host, number) else { return };
    let Some(on_bus) = &mut state_mut(host).on_bus else { return };
    let outcome = on_bus.sockets().writable(id);
    match outcome {
        None => {}
        Some(Ok(ends)) => _ = step(host, ClusterEvent::LinkUp { link: id, ends }),
        Some(Err(_)) => link_is_lost(host, id),
    }
}

/// The link that has this number in the backend, and whether somebody known is at its other end.
fn find_link(host: &impl FirstHost, number: u32) -> Option<(LinkId, bool)> {
    let id = state(host).on_bus.as_ref()?.sockets().find(number)?;
    let machine = host.node().cluster.as_deref()?.machine();
    machine.peers().link(id).map(|link| (id, machine.peers().knows(link)))
}

/// A connection is broken: it is reported at the end of the turn, or with the next tick.
fn link_is_lost(host: &mut impl FirstHost, id: LinkId) {
    let now_ms = host.core().time.clock.monotonic_us() / 1000;
    let Some(cluster) = host.node().cluster.as_deref() else { return };
    let Some(link) = cluster.machine().peers().link(id) else { return };
    let is_young = link.is_up && !link.is_inbound && now_ms.saturating_sub(link.created_ms) < STABLE_MS;
    let Some(on_bus) = &mut state_mut(host).on_bus else { return };
    on_bus.sockets().mark_broken(id);
    if is_young { on_bus.lost_at_once.push(id) } else { on_bus.lost.push(id) }
}

fn close_link(host: &mut impl FirstHost, id: LinkId) {
    if let Some(on_bus) = &mut state_mut(host).on_bus {
        on_bus.sockets().close(id);
    }
    host.node_mut().links.remove(&id);
}

/// Brings what INFO tells up to date.
fn note_link(host: &mut impl FirstHost, id: LinkId) {
    let Some(buffers) = state(host).on_bus.as_ref().and_then(|on_bus| on_bus.sockets().buffers(id)) else {
        return;
    };
    host.node_mut().links.insert(id, buffers);
}

/// Sends what links have gathered in this turn, and begins to write nodes.conf.
#[inline]
fn flush(host: &mut impl FirstHost) {
    let (mut core, BusDriver { on_bus: Some(on_bus), is_silent, .. }) = host.split_first() else { return };
    let node = core.node_mut();
    if on_bus.sockets().has_output() && !*is_silent {
        let broken = on_bus.sockets().flush(|id, buffers| _ = node.links.insert(id, buffers));
        broken.into_iter().for_each(|id| link_is_lost(host, id));
    }
    saving::begin(host);
}

// ---- actions ---------------------------------------------------------------------------------------------------

/// Carries out what the state machine has decided.
pub fn act(host: &mut impl Host, actions: Vec<Action>) {
    let Some(host) = &mut host.require_first() else { return };
    if host.core().view.cluster.sync != SyncRole::Off {
        // Before any packet tells that this node has lost its lease.
        let lease =
            host.node().cluster.as_deref().map(|cluster| cluster.machine().in_sync().lease_until_ms(host.now_ms()));
        host.core_mut().log.limit_lease(lease.unwrap_or(0));
    }
    let mut dropped = None;
    let mut seized = None;
    for action in actions {
        match action {
            Action::Connect { link, ip, port } => connect_link(host, link, &ip, port),
            Action::Close(link) => close_link(host, link),
            Action::Send { link, packet } => {
                if let Some(on_bus) = &mut state_mut(host).on_bus {
                    on_bus.sockets().send(link, packet);
                }
            }
            Action::Follow { ip, port, is_heir } => {
                emit_on_first(host, NodeEvent::PrimaryAssigned { ip, port, is_heir })
            }
            Action::Lead => emit_on_first(host, NodeEvent::Promoted),
            Action::HoldWrites { for_ms } => emit_on_first(host, NodeEvent::FailoverStarted { for_ms }),
            Action::ReleaseWrites => emit_on_first(host, NodeEvent::FailoverEnded),
            Action::SyncFiles => emit_on_first(host, NodeEvent::FailoverCaughtUp),
            Action::MapChanged => emit_on_first(host, NodeEvent::MapChanged),
            Action::ApplyUsers(names) => {
                group_users::apply(&mut host.first_core(), &names);
                host.publish_effects();
            }
            Action::DropKeys(slots) => dropped = Some(slots),
            Action::DropSeizedKeys(slots) => seized = Some(slots),
            Action::HandOverKeys => emit_on_first(host, NodeEvent::KeysHandedOver),
            Action::ReportSlots(changes) => emit_on_first(host, NodeEvent::OpenSlotsChanged(&changes)),
            Action::Publish { channel, message, is_sharded: false } => {
                pubsub::publish(host.core_mut(), &channel, &message);
            }
            Action::Publish { channel, message, is_sharded: true } => {
                pubsub::publish_in_shard(host.core_mut(), &channel, &message);
            }
        }
    }
    // In the role that the node has by then: a primary tells its replicas.
    if let Some(slots) = dropped {
        drop_slots_on_all_cores(host, &slots);
    }
    if let Some(slots) = seized {
        emit_on_first(host, NodeEvent::SlotsSeized(slots));
    }
}

fn connect_link(host: &mut impl Host, id: LinkId, ip: &str, port: u16) {
    let (core, BusDriver { on_bus: Some(on_bus), .. }) = host.split() else { return };
    let flow = on_bus.sockets().connect(id, ip, port, core);
    if flow == Flow::Ended {
        on_bus.lost.push(id);
    }
}

/// Has each core call [`drop_slots`].
pub fn drop_slots_on_all_cores(host: &mut impl Host, slots: &SlotSet) {
    BusDriver::send_to_all(host, || BusMessage::DropSlots(Box::new(slots.clone())));
}

/// This core's keys of slots that have gone to another node.
pub fn drop_slots(host: &mut impl Host, slots: &SlotSet) {
    flush::drop_slots(host.core_mut(), slots);
    host.carry_out_effects();
}

/// Handles loaded keys of slots that this primary does not serve, as Redis does: it takes slots without an owner, and
/// marks the others as IMPORTING. No key is deleted, because only the owner could tell whether it is an old copy or
/// the only one. `slotcore cluster check` reports such slots, and `fix` compares the keys with the owner's.
pub fn claim_slots(host: &mut impl FirstHost, with_keys: &SlotSet) -> Option<StateUpdate> {
    let clock = host.core().time.clock;
    // Those that were on their way as a whole go.
    let coming = host.node().migrations.hidden_slots();
    let cluster = host.node_mut().cluster.as_deref_mut()?;
    let state = cluster.state();
    if state.myself().is_replica() || state.is_in_group() {
        return None;
    }
    let (mut claimed, mut imported) = (SlotSet::new(), Vec::new());
    // The shard map gives a slot to another shard only with its keys (`migration::ownership`).
    for slot in with_keys.without(&coming).without(&state.map().governed_slots()).iter() {
        match state.owner(slot) {
            None => {
                tracing::info!("I have keys for unassigned slot {slot}. Taking responsibility for it.");
                claimed.insert(slot);
            }
            Some(owner) if owner != NodeIndex::MYSELF && !state.is_importing(slot) => {
                tracing::info!(
                    "I have keys for slot {slot}, but the slot is assigned to another node. Setting it to importing state."
                );
                imported.push((slot, state.node(owner).id));
            }
            Some(_) => {}
        }
    }
    if claimed.is_empty() && imported.is_empty() {
        return None;
    }
    let order = |machine: &mut Machine, now| {
        machine.order_slots(SlotOrder::Assign, &claimed);
        for (slot, owner) in imported {
            if let Err(refusal) = machine.set_slot(now, slot, SetSlot::Importing(owner), true) {
                tracing::warn!("Slot {slot} is not being imported: {refusal:?}");
            }
        }
    };
    match cluster.order_now(&clock, Durability::Synced, order) {
        // Nobody is told yet: the bus is not open before the data are loaded.
        Ok(((), step)) => step.view.map(|view| StateUpdate::Cluster(Box::new(view))),
        Err(error) => {
            let line = format!("Fatal: can't update cluster config file: {error}");
            tracing::error!("{line}");
            log::complain(&line);
            std::process::exit(1);
        }
    }
}

/// A client of any core has published (core 0).
pub fn broadcast(host: &mut impl Host, channel: Bytes, message: Bytes, is_sharded: bool) {
    let Some(host) = &mut host.require_first() else { return };
    let cluster = host.node().cluster.as_deref();
    let has_others = cluster.is_some_and(|cluster| cluster.state().nodes().len() > 1);
    if let Some(on_bus) = state_mut(host).on_bus.as_mut().filter(|on_bus| has_others && on_bus.is_open) {
        on_bus.published.push((channel, message, is_sharded));
    }
}
