//! Measures the load of the cores, and orders the relocations that it calls for: more or fewer active cores, clients that
//! change their core, and with `slots-rebalance` single slots.

use super::relocation::gathering;
use super::relocation::{self, can_move};
use super::{Driver, Feature, Host};
use crate::base::core_id::CoreId;
use crate::config::ActiveCores;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::relocation::clients::{self, Aim, ClientLoad};
use crate::engine::relocation::load::{Rebalancing, SlotCosts};
use crate::engine::relocation::room::CoreRoom;
use crate::engine::relocation::scaling::{Context, CoreLoad, Scaler, Step};
use crate::engine::relocation::{Layout, Relocation};
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::runtime::process::scheduler::{self, IdleCpus};
use crate::runtime::process::work_time::thread_work_ns;
use crate::runtime::process::{foreign_blocks, pages};

/// The shortest period. The first tick after it ends it.
const PERIOD_MS: u64 = 80;
/// Below this share of a CPU, a core does not ask how long it has waited for one.
const IDLE_SHARE: f64 = 0.02;
/// How often the clients of the active cores are looked at for moves.
const IMPROVE_EVERY_MS: u64 = 1000;
const COLLECT_EVERY_MS: u64 = 1000;
/// All cores stand still while so many clients move at most. More clients take several relocations.
const CLIENTS_PER_RELOCATION: usize = 256;
/// A survey visits so many clients between two readings of the clock.
const CLIENTS_PER_STEP: usize = 256;
/// A core that must have no clients looks at so many indexes in each period, to find the idle ones too.
const STRAYS_PER_PERIOD: usize = 1024;
/// With `active-cores auto`, a replica spreads its slots when so much of a snapshot is coming.
const LARGE_SNAPSHOT_BYTES: u64 = 16 << 20;

/// What the cores tell each other about their load.
pub enum ScalingMessage {
    AskLoad,
    Load(CoreLoad),
    AskCosts,
    Costs(SlotCosts),
}

/// A core's counters at the end of a period.
#[derive(Clone, Copy, Default)]
struct Reading {
    at_ns: u64,
    cpu_ns: u64,
    turns_ns: u64,
    commands_ns: u64,
    idle_upkeep_ns: u64,
    commands_count: u64,
    turns_count: u64,
    all_keys_count: u64,
}

/// A core's load, while it is still adding its clients.
struct Survey {
    load: CoreLoad,
    unvisited: std::vec::IntoIter<u32>,
}

/// One core's state.
#[derive(Default)]
pub struct ScalingDriver {
    reading: Reading,
    /// How long the thread had waited for a CPU at that reading, if that was asked.
    queued_ns: Option<u64>,
    survey: Option<Survey>,
    /// Where the search for idle clients goes on.
    next_stray_index: usize,
    has_had_slots: bool,
    /// When the core last released empty pages or foreign blocks, in monotonic milliseconds.
    collected_ms: u64,
    // The rest is core 0's.
    /// By core: the loads of the period that is ending, and how many cores have not answered.
    loads: Vec<CoreLoad>,
    missing_count: usize,
    /// The value of `active-cores` in the last period.
    setting: ActiveCores,
    /// When the last period ended, and when clients were last looked at, in monotonic milliseconds.
    asked_ms: u64,
    improved_ms: u64,
    scaler: Scaler,
    idle_cpus: IdleCpus,
    rebalancing: Rebalancing,
}

impl Feature for ScalingDriver {
    type Message = ScalingMessage;

    fn receive(host: &mut impl Host, from: CoreId, message: ScalingMessage) {
        match message {
            ScalingMessage::AskLoad => begin_survey(host),
            ScalingMessage::Load(load) => {
                let own = host.state_mut::<Self>();
                own.loads[from.index()] = load;
                own.missing_count -= 1;
                if own.missing_count == 0 {
                    decide(host);
                }
            }
            ScalingMessage::AskCosts => {
                let costs = SlotCosts::of(host.core(), host.core().time.nanos.now_ns(), thread_work_ns());
                Self::send(host, CoreId::FIRST, ScalingMessage::Costs(costs));
            }
            ScalingMessage::Costs(costs) => {
                let has_orders = relocation::has_orders(host);
                let first = Layout::present(&host.core().view).cores_with_slots(&host.core().view.config).start;
                let homes = host.state_mut::<Self>().rebalancing.load_came(costs, has_orders, first);
                if !homes.is_empty() {
                    relocation::order(host, Relocation { homes, ..Relocation::default() }, None);
                }
            }
        }
    }

    fn tick(host: &mut impl Host) {
        collect_memory(host);
        if host.core().view.id != CoreId::FIRST {
            return;
        }
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        let is_wanted =
            core.view.config.slots_rebalance && core.view.cluster.enabled && !core.view.replication.role.is_replica();
        let slot_cores = core.view.owners.cores_count();
        if own.rebalancing.tick(is_wanted, now_ms, slot_cores) {
            (0..slot_cores).for_each(|core| Self::send(host, CoreId::new(core), ScalingMessage::AskCosts));
        }
        if now_ms >= host.state::<Self>().asked_ms + PERIOD_MS {
            end_period(host);
        }
    }

    /// See `collect_memory`. With `activedefrag`, core 0 wakes the core for that when there is waste.
    fn needs_ticks(host: &impl Host) -> bool {
        host.state::<Self>().has_had_slots && !host.core().view.config.activedefrag
    }

    /// Follows CONFIG SET at once.
    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let (core, own) = (host.core(), host.state::<Self>());
        core.node.is_some() && own.setting != core.view.config.active_cores && end_period(host)
    }
}

/// A core that has given its slots away still owns the pages of their keys. It must release those that have become empty.
/// A core that has taken slots gives back the foreign blocks that it has not used again.
fn collect_memory(host: &mut impl Host) {
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<ScalingDriver>());
    let has_slots = Layout::present(&core.view).cores_with_slots(&core.view.config).contains(&core.view.id.index());
    own.has_had_slots |= has_slots;
    if now_ms < own.collected_ms + COLLECT_EVERY_MS {
        return;
    }
    own.collected_ms = now_ms;
    match core.keyspace.total_len() {
        0 => foreign_blocks::set_reuse(false),
        _ => foreign_blocks::release(),
    }
    if own.has_had_slots && !has_slots {
        pages::collect();
    }
}

fn gets_clients(core: &Core) -> bool {
    Layout::present(&core.view).client_cores(core.view.has_central_writes()).contains(&core.view.id.index())
}

/// Whether this core may have clients that must go to another one, and can. Among many, only a survey finds out.
fn has_stray_clients(host: &impl Host) -> bool {
    let is_movable =
        |(_, client): (usize, &Client)| host.connection(client.index).is_some_and(|own| can_move(client, own));
    let core = host.core();
    !gets_clients(core) && (core.clients.len() > CLIENTS_PER_STEP || core.clients.iter().any(is_movable))
}

/// Measures this core and the clients that have had traffic. If they are many, that goes on in the background.
fn begin_survey(host: &mut impl Host) {
    let load = measure(host);
    let (core, own) = host.split::<ScalingDriver>();
    if !gets_clients(core) {
        let end = core.clients.capacity().min(own.next_stray_index + STRAYS_PER_PERIOD);
        core.clients.list_idle(own.next_stray_index..end);
        own.next_stray_index = if end == core.clients.capacity() { 0 } else { end };
    }
    own.survey = Some(Survey { load, unvisited: core.clients.take_active().into_iter() });
    survey_step(host);
}

#[inline]
pub fn survey_urgency(host: &impl Host) -> Option<Urgency> {
    host.state::<ScalingDriver>().survey.as_ref().map(|_| Urgency::Normal)
}

pub fn continue_survey(host: &mut impl Host, slice: TimeSlice) {
    while survey_step(host) && slice.lasts(&host.core().time.nanos) {}
}

/// Returns false when the survey has ended, and core 0 has been sent the load.
fn survey_step(host: &mut impl Host) -> bool {
    let Some(mut survey) = host.state_mut::<ScalingDriver>().survey.take() else { return false };
    let keeps_clients = gets_clients(host.core());
    for index in survey.unvisited.by_ref().take(CLIENTS_PER_STEP) {
        let Some(client) = host.core_mut().clients.get_mut(index as usize) else { continue };
        let bytes = client.traffic.measure();
        let client = &host.core().clients[index as usize];
        if (bytes > 0 || !keeps_clients) && host.connection(index).is_some_and(|own| can_move(client, own)) {
            let keys_core = client.affinity.core();
            survey.load.clients.push(ClientLoad {
                client: client.caller(host.core().view.id).client,
                bytes,
                keys_core,
            });
        }
    }
    let has_more = survey.unvisited.len() > 0;
    match has_more {
        true => host.state_mut::<ScalingDriver>().survey = Some(survey),
        false => ScalingDriver::send(host, CoreId::FIRST, ScalingMessage::Load(survey.load)),
    }
    has_more
}

/// Returns what this core has done since the last call, without its clients.
fn measure(host: &mut impl Host) -> CoreLoad {
    let (core, own) = host.split::<ScalingDriver>();
    let now = Reading {
        at_ns: core.time.nanos.now_ns(),
        cpu_ns: thread_work_ns(),
        turns_ns: core.stats.turns_ns,
        commands_ns: core.stats.commands_ns,
        idle_upkeep_ns: core.stats.idle_upkeep_ns,
        commands_count: core.stats.commands_processed,
        turns_count: core.stats.turns,
        all_keys_count: core.stats.requests_for_all_keys,
    };
    let before = std::mem::replace(&mut own.reading, now);
    let elapsed_ns = now.at_ns.saturating_sub(before.at_ns).max(1) as f64;
    // CONFIG RESETSTAT may have lowered a counter.
    let per_ns = |counter: fn(&Reading) -> u64| counter(&now).saturating_sub(counter(&before)) as f64 / elapsed_ns;
    let cpu = per_ns(|reading| reading.cpu_ns).min(1.0);
    let queued_ns = (cpu >= IDLE_SHARE).then(scheduler::queued_ns).flatten();
    let busy = match std::mem::replace(&mut own.queued_ns, queued_ns).zip(queued_ns) {
        Some((before_ns, now_ns)) => cpu + now_ns.saturating_sub(before_ns) as f64 / elapsed_ns,
        // A turn's time includes its waits for a CPU, but not the kernel's work on sockets.
        None if cpu >= IDLE_SHARE => cpu.max(per_ns(|reading| reading.turns_ns)),
        None => cpu,
    };
    let busy = (busy.min(1.0) - per_ns(|reading| reading.idle_upkeep_ns)).max(0.0);
    let cpu = cpu.min(busy);
    CoreLoad {
        busy,
        cpu,
        in_commands: per_ns(|reading| reading.commands_ns).min(busy),
        commands_per_s: per_ns(|reading| reading.commands_count) * 1e9,
        all_keys_requests_per_s: per_ns(|reading| reading.all_keys_count) * 1e9,
        turns_per_s: per_ns(|reading| reading.turns_count) * 1e9,
        clients: Vec::new(),
    }
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Asks the cores that are active or have clients for their load, unless nothing could follow from it now. Returns
/// false then.
fn end_period(host: &mut impl Host) -> bool {
    if host.state::<ScalingDriver>().missing_count > 0 || relocation::has_orders(host) {
        return false;
    }
    let fixed = fixed_layout(host);
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<ScalingDriver>());
    (own.asked_ms, own.setting) = (now_ms, core.view.config.active_cores);
    let (layout, cores_count) = (Layout::present(&core.view), core.view.facts.cores_count);
    if fixed == Some(layout) && layout.active_cores == cores_count && !has_stray_clients(host) {
        return false;
    }
    let is_asked = |core: &CoreId| core.index() < layout.active_cores || host.has_clients(*core);
    let asked: Vec<CoreId> = (0..cores_count).map(CoreId::new).filter(is_asked).collect();
    let own = host.state_mut::<ScalingDriver>();
    (own.loads, own.missing_count) = (vec![CoreLoad::default(); cores_count], asked.len());
    asked.into_iter().for_each(|core| ScalingDriver::send(host, core, ScalingMessage::AskLoad));
    true
}

/// The layout that the node must have now. `None` if the load decides.
fn fixed_layout(host: &impl Host) -> Option<Layout> {
    Layout::fixed(&host.core().view.config, host.core().view.facts.cores_count)
        .map(|layout| gathering::limit(host, layout))
}

/// The layout for a large snapshot that is coming from the primary. No slot can move once its load has begun.
fn layout_for_full_sync(host: &impl Host) -> Option<Layout> {
    let core = host.core();
    let transfer = core.node.as_ref()?.replication.upstream.as_ref()?.transfer;
    let snapshot_bytes = transfer.total_bytes.max(transfer.read_bytes);
    let may_spread = !core.view.disk.loading && Layout::may_move_slots(&core.view.config);
    (snapshot_bytes >= LARGE_SNAPSHOT_BYTES && may_spread).then(|| {
        let count =
            core_room(core, snapshot_bytes).loading_cores_count(&core.view.config, core.view.facts.usable_cores_count);
        // The room falls while the snapshot comes, and the layout must not follow each step of that.
        gathering::limit(host, Layout::of(count.max(core.view.active_cores)))
    })
}

fn core_room(core: &Core, coming_bytes: u64) -> CoreRoom {
    CoreRoom {
        system_bytes: core.memory.system_bytes,
        available_bytes: core.memory.room_bytes() as u64,
        coming_bytes,
        all_cores_count: core.view.facts.cores_count,
    }
}

/// All cores have answered. Orders what follows from the period.
fn decide(host: &mut impl Host) {
    let fixed = fixed_layout(host)
        .map(|layout| Step { layout, reason: "the settings say so" })
        .or_else(|| layout_for_full_sync(host).map(|layout| Step { layout, reason: "a snapshot is received" }));
    let is_gathered = gathering::reason(host).is_some();
    let (now_ms, (core, own)) = (host.now_ms(), host.split::<ScalingDriver>());
    let (layout, cores) = (Layout::present(&core.view), std::mem::take(&mut own.loads));

    let step = match fixed {
        Some(fixed) => {
            own.scaler = Scaler::default();
            (fixed.layout != layout).then_some(fixed)
        }
        None => {
            let cores_max = core.view.facts.usable_cores_count;
            let is_of_interest = layout.active_cores < cores_max && own.scaler.needs_idle_cpus(&cores);
            own.scaler.decide(&Context {
                now_ms,
                layout,
                cores_max,
                cores_with_room: &|| core_room(core, 0).cores_count(&core.view.config),
                may_move_slots: Layout::may_move_slots(&core.view.config) && !is_gathered,
                cores: &cores,
                idle_cpus: own.idle_cpus.measure(is_of_interest),
            })
        }
    };
    let may_improve = fixed.is_none() && !own.scaler.is_in_trial() && now_ms >= own.improved_ms + IMPROVE_EVERY_MS;
    let aim = match step {
        Some(step) => Aim::Change(step.layout),
        None if may_improve && layout.active_cores > 1 => Aim::Improve,
        None => Aim::Collect,
    };
    if aim != Aim::Collect {
        own.improved_ms = now_ms;
    }
    let mut moves = clients::plan(&cores, layout, aim, core.view.has_central_writes());
    let mut first =
        step.map(|Step { layout, reason }| Relocation { layout: Some(layout), reason, ..Default::default() });
    while first.is_some() || !moves.is_empty() {
        let clients = moves.drain(..CLIENTS_PER_RELOCATION.min(moves.len())).collect();
        relocation::order(host, Relocation { clients, ..first.take().unwrap_or_default() }, None);
    }
}
