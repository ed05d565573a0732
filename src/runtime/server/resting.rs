//! Keeps the cores that have neither clients nor slots out of all requests.
//!
//! The first cores are *working*, and the others *rest*. That changes in a relocation, while all stand at the barrier.
//!
//! - A core that begins to work gets a [`Briefing`]: a copy of all that the working cores have announced to each other.
//! - A core that begins to rest forgets that, and hands its [`Records`] in to core 0.
//! - A resting core shows its figures after each pass, and INFO reads them there.
//! - It stops ticking when it has been left alone for some seconds, and ticks again when anything wakes it.
//! - After some seconds it returns its receive buffers, its free pages and its deep stack to the system.
//!
//! The standby core begins to work while core 0 is stuck, when nobody can brief it. So it gets all announcements, but is not
//! woken for them: it reads them at its ticks, which never stop. Resting cores still take part in what concerns the node's files, role and slots.

use super::CoreServer;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hash::HashSet;
use crate::base::immutable::Immutable;
use crate::base::slot::Slot;
use crate::commands::server::info::Share;
use crate::engine::accounts::AccountsCopy;
use crate::engine::caching::Caching;
use crate::engine::command_log::LogEntry;
use crate::engine::core::Core;
use crate::engine::hot_key_session::Session;
use crate::engine::hot_keys;
use crate::engine::latency::LatencyEvents;
use crate::engine::memory::Posted;
use crate::engine::scripts::{Libraries, ScriptCache};
use crate::engine::slot_usage::SlotCost;
use crate::engine::stalls::Stalls;
use crate::engine::subscriptions::Subscriptions;
use crate::engine::tracking;
use crate::replication::machine::Receipt;
use crate::runtime::features;

/// A core that is left alone ticks for so many seconds, and so many times more. By then its buffers have shrunk, the rates in INFO
/// have fallen to zero, and its metrics are published.
const LAST_TICKS_S: u32 = 2;
const LAST_TICKS_COUNT: u32 = 20;

/// For how long a resting core has been left alone.
#[derive(Default)]
pub struct Solitude {
    ticks_count: u32,
    /// All envelopes that the core had got at its last tick.
    envelopes_count: u64,
}

/// What only the working cores and the standby core know. The default is what a resting core keeps.
#[derive(Default)]
pub struct Briefing {
    state_version: u64,
    accounts: Option<AccountsCopy>,
    /// A core that begins to rest frees its own at a tick, because the barrier must not wait for that.
    scripts: Option<(ScriptCache, Libraries)>,
    listeners: HashSet<u64>,
    subscriptions: Subscriptions,
    caching: Caching,
    monitors: Vec<ClientRef>,
    hot_keys: Option<Session>,
    stalls: Stalls,
    receipts: Vec<Receipt>,
}

impl Briefing {
    fn of(CoreServer { core, mesh, listeners, .. }: &CoreServer) -> Briefing {
        Briefing {
            state_version: mesh.state_version(),
            accounts: Some(core.view.accounts.copy()),
            scripts: Some((core.scripting.cache().clone(), core.scripting.libraries().clone())),
            listeners: listeners.ids().clone(),
            subscriptions: core.clients.subscriptions.clone(),
            caching: core.clients.caching.clone(),
            monitors: core.clients.monitors().to_vec(),
            hot_keys: blank_session(core),
            stalls: core.stalls,
            receipts: core.log.replicas().to_vec(),
        }
    }

    /// Replaces what a core knows.
    pub(super) fn apply(&self, CoreServer { core, mesh, listeners, offers, .. }: &mut CoreServer) {
        mesh.set_state_version(self.state_version);
        self.accounts.iter().for_each(|copy| core.view.adopt_accounts(copy));
        self.scripts.clone().into_iter().for_each(|(cache, libraries)| core.scripting.adopt(cache, libraries));
        listeners.reset(self.listeners.clone());
        core.clients.subscriptions.clone_from(&self.subscriptions);
        *offers = Default::default();
        core.clients.caching.clone_from(&self.caching);
        // Core 0 tells of its own keys.
        core.clients.caching.prefixes.take_news();
        tracking::prefixes_changed(core);
        core.clients.adopt_monitors(&self.monitors);
        hot_keys::replace(core, self.hot_keys.clone());
        core.stalls.adopt_client_pause(&self.stalls);
        core.log.on_replicated(self.receipts.clone());
    }
}

/// What a core has noted while it worked, and commands can show or reset.
pub struct Records {
    logged: Vec<LogEntry>,
    latency: LatencyEvents,
    hot_keys: Option<Session>,
    slot_costs: Vec<(Slot, SlotCost)>,
    dirty: u64,
    dirty_at_flush: Option<u64>,
}

impl Records {
    fn take(core: &mut Core) -> Records {
        core.memory.ledger().post(Posted::Changes, 0);
        core.offer_keys();
        Records {
            logged: core.observed.command_logs.take_all(),
            latency: core.observed.latency.take_all(),
            hot_keys: hot_keys::replace(core, blank_session(core)),
            slot_costs: core.observed.slot_usage.take_all(),
            dirty: std::mem::take(&mut core.keyspace.stats.dirty),
            dirty_at_flush: core.keyspace.stats.dirty_at_flush.take(),
        }
    }

    pub(super) fn add_to(self, core: &mut Core) {
        core.observed.command_logs.merge(self.logged, &core.view.config);
        core.observed.latency.merge(self.latency);
        self.hot_keys.into_iter().for_each(|counted| hot_keys::add_counts(core, counted));
        self.slot_costs.into_iter().for_each(|(slot, cost)| core.observed.slot_usage.add(slot, cost));
        let stats = &mut core.keyspace.stats;
        stats.dirty += self.dirty;
        self.dirty_at_flush.inspect(|dirty| *stats.dirty_at_flush.get_or_insert(0) += dirty);
    }
}

fn blank_session(core: &Core) -> Option<Session> {
    core.observed.hot_keys().map(Session::without_counts)
}

/// How many of the first cores must go on working.
pub(super) fn needed_count(CoreServer { core, mesh, census, .. }: &CoreServer) -> usize {
    let least_count = core.view.active_cores.max(core.view.owners.cores_count());
    // A slow script may have outlived its client.
    let is_needed = |index: &usize| core.scripting.parked.is_busy() || census.has_clients(CoreId::new(*index));
    (least_count..mesh.working_count()).rfind(is_needed).map_or(least_count, |last| last + 1)
}

/// On core 0: lets the needed cores work, and at least the first `count`. No message may be in flight.
pub(super) fn set_working(server: &mut CoreServer, count: usize) {
    let count = count.max(needed_count(server));
    let new = CoreSet::first(count).without(server.mesh.informed_cores());
    let needless = CoreSet::first(server.mesh.working_count()).without(CoreSet::first(count));
    if !new.is_empty() {
        server.share_settings();
        let briefing = Immutable::new(Briefing::of(server));
        server.mesh.multicast(new.iter().map(|core| (core, Message::Briefing(briefing.clone()))));
    }
    server.mesh.multicast(needless.iter().map(|core| (core, Message::Rest)));
    server.mesh.barrier.set_working_count(count);
}

/// This core rests from now on.
pub(super) fn begin(server: &mut CoreServer) {
    server.mesh.send(CoreId::FIRST, Message::Records(Box::new(Records::take(&mut server.core))));
    if server.core.view.id != CoreId::STANDBY {
        Briefing::default().apply(server);
    }
    server.census.show_figures(server.core.view.id, |_| Share::at_rest(&server.core, None));
}

/// Whether this core rests.
#[inline]
fn rests(CoreServer { core, mesh, .. }: &CoreServer) -> bool {
    core.view.id.index() >= core.view.active_cores && core.view.id.index() >= mesh.working_count()
}

/// Whether this core rests, has got no message since its last tick, and has no work that needs another one.
pub(super) fn is_left_alone(server: &CoreServer) -> bool {
    rests(server)
        && server.core.view.id != CoreId::STANDBY
        && server.solitude.envelopes_count == server.mesh.traffic.envelopes_count
        && !(server.has_waits() || server.background.has_work() || features::needs_ticks(server))
}

/// Counts a tick that is about to run. Returns true if another one must follow.
pub(super) fn count_tick(server: &mut CoreServer) -> bool {
    let ticks_count = if is_left_alone(server) { server.solitude.ticks_count + 1 } else { 0 };
    server.solitude = Solitude { ticks_count, envelopes_count: server.mesh.traffic.envelopes_count };
    ticks_count < last_ticks_count(server)
}

fn last_ticks_count(server: &CoreServer) -> u32 {
    LAST_TICKS_S * server.core.view.config.hz.clamp(1, 500) + LAST_TICKS_COUNT
}

/// Counts a tick in `rested_count`, which is how many the core has had since it began to rest. Returns true if the core must
/// release its memory now: at its last tick, and once if it is never left alone for so long.
pub(super) fn is_release_due(server: &CoreServer, rested_count: &mut u32, is_last_tick: bool) -> bool {
    let is_unused = rests(server) && server.core.clients.is_empty();
    *rested_count = if is_unused { rested_count.saturating_add(1) } else { 0 };
    is_unused && (is_last_tick || *rested_count == last_ticks_count(server))
}

/// Frees the scripts that a resting core has had.
pub(super) fn tick(server: &mut CoreServer) {
    if rests(server) && server.core.view.id != CoreId::STANDBY {
        server.core.scripting.adopt(ScriptCache::default(), Libraries::default());
    }
}

/// Shows this core's figures if it rests. That must precede its envelopes, so that INFO agrees with what it has confirmed.
#[inline]
pub(super) fn show_figures(server: &mut CoreServer) {
    if rests(server) {
        let CoreServer { core, mesh, census, .. } = server;
        core.memory.transfers.set_messages(mesh.gained_bytes());
        census.show_figures(core.view.id, |last| Share::at_rest(core, last));
    }
}
