//! Which clients should change their core. A pure decision, made from what the cores have measured in one period.

use super::Layout;
use super::scaling::CoreLoad;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::sorting::CompactSort;

/// A core below this share of its time has room for clients that use its keys, and need not give any away.
const RELAXED: f64 = 0.6;
/// A busier core takes such clients up to this multiple of the mean load.
const TAKES_UP_TO: f64 = 1.05;
/// While the layout stays, a core gives clients away only above this multiple of the mean load.
const GIVES_ABOVE: f64 = 1.15;
/// The least that a client is taken to cost, so that idle clients are dealt out evenly too.
const COST_MIN: f64 = 1e-6;

/// A client that could move.
#[derive(Clone, Copy, Debug)]
pub struct ClientLoad {
    pub client: ClientRef,
    /// What it has sent and received in the period.
    pub bytes: u64,
    /// The core of all its recent keys.
    pub keys_core: Option<CoreId>,
}

/// How much may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// Only the clients of cores that must have none move.
    Collect,
    /// Clients also go to the core of their keys, and leave a core that is much busier than the others.
    Improve,
    /// The layout changes to this one. All its cores get the same load.
    Change(Layout),
}

/// A client with the share of a core's time that it takes, without its commands.
struct Costed {
    load: ClientLoad,
    cost: f64,
}

/// Returns the clients that must move, with their new cores. `cores` is by core, and `layout` is that of the period.
/// `has_central_writes` is as for [`Layout::client_cores`].
pub fn plan(cores: &[CoreLoad], layout: Layout, aim: Aim, has_central_writes: bool) -> Vec<(ClientRef, CoreId)> {
    let next = if let Aim::Change(next) = aim { next } else { layout };
    let client_cores = next.client_cores(has_central_writes);
    let has_strays = |(index, core): (usize, &CoreLoad)| !client_cores.contains(&index) && !core.clients.is_empty();
    if aim == Aim::Collect && !cores.iter().enumerate().any(has_strays) {
        return Vec::new();
    }
    let (mut loads, clients) = estimate(cores, layout, next);
    let mean = loads[client_cores.start..].iter().sum::<f64>() / client_cores.len() as f64;
    loads.truncate(next.active_cores);
    loads[..client_cores.start].fill(f64::INFINITY);
    let (mut staying, mut floating): (Vec<_>, Vec<_>) =
        clients.into_iter().partition(|one| client_cores.contains(&one.load.client.core.index()));
    let mut moves = Vec::new();
    if aim == Aim::Improve && layout.slot_cores > 1 {
        moves = send_to_keys(&mut loads, &mut staying, RELAXED.max(mean * TAKES_UP_TO));
    }
    let limit = match aim {
        Aim::Collect => f64::INFINITY,
        Aim::Improve => RELAXED.max(mean * GIVES_ABOVE),
        Aim::Change(_) => mean,
    };
    staying.retain(|one| loads[one.load.client.core.index()] > limit);
    // Clients that are with their keys leave last.
    let is_with_keys = |one: &Costed| layout.slot_cores > 1 && one.load.keys_core == Some(one.load.client.core);
    staying.compact_sort_by(|a, b| is_with_keys(a).cmp(&is_with_keys(b)).then(b.cost.total_cmp(&a.cost)));
    for one in staying {
        let core = one.load.client.core.index();
        if loads[core] - mean > one.cost / 2.0 {
            loads[core] -= one.cost;
            floating.push(one);
        }
    }
    floating.compact_sort_by(|a, b| b.cost.total_cmp(&a.cost));
    for Costed { load: ClientLoad { client, .. }, cost } in floating {
        let least = (0..loads.len()).min_by(|a, b| loads[*a].total_cmp(&loads[*b])).unwrap_or(0);
        loads[least] += cost;
        moves.extend((least != client.core.index()).then(|| (client, CoreId::new(least))));
    }
    moves
}

/// Returns the load that each core would have with the slots of `next` and its present clients, and these clients.
fn estimate(cores: &[CoreLoad], layout: Layout, next: Layout) -> (Vec<f64>, Vec<Costed>) {
    let commands_each = cores.iter().map(|core| core.in_commands).sum::<f64>() / next.owning_cores().len() as f64;
    let (mut loads, mut clients) = (Vec::new(), Vec::new());
    for (index, core) in cores.iter().enumerate() {
        let for_clients = (core.busy - core.in_commands).max(0.0);
        let per_byte = for_clients / core.clients.iter().map(|load| load.bytes).sum::<u64>().max(1) as f64;
        let first = clients.len();
        clients.extend(core.clients.iter().map(|&load| Costed { load, cost: COST_MIN + per_byte * load.bytes as f64 }));
        let in_commands = match () {
            () if next.slot_cores == layout.slot_cores => core.in_commands,
            () if next.owning_cores().contains(&index) => commands_each,
            () => 0.0,
        };
        loads.push(in_commands + for_clients.max(clients[first..].iter().map(|one| one.cost).sum()));
    }
    (loads, clients)
}

/// Moves the clients whose keys are on another core there, as far as that core stays below `limit`.
fn send_to_keys(loads: &mut [f64], staying: &mut Vec<Costed>, limit: f64) -> Vec<(ClientRef, CoreId)> {
    let cores_count = loads.len();
    let wanted_core =
        |one: &Costed| one.load.keys_core.filter(|core| *core != one.load.client.core && core.index() < cores_count);
    let wanting: Vec<Costed> = staying.extract_if(.., |one| wanted_core(one).is_some()).collect();
    // First all of them leave, so that busy cores can exchange clients.
    wanting.iter().for_each(|one| loads[one.load.client.core.index()] -= one.cost);
    let mut moves = Vec::new();
    for one in wanting {
        let to = wanted_core(&one).filter(|core| loads[core.index()] + one.cost <= limit);
        loads[to.unwrap_or(one.load.client.core).index()] += one.cost;
        match to {
            Some(to) => moves.push((one.load.client, to)),
            None => staying.push(one),
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn layout(active_cores: usize, slot_cores: usize) -> Layout {
        Layout { active_cores, slot_cores }
    }

    /// Each core with its load, the part of it in commands, and the core of the keys of each client.
    fn cores(of: &[(f64, f64, &[Option<usize>])]) -> Vec<CoreLoad> {
        let core = |(index, (busy, in_commands, keys)): (usize, &(f64, f64, &[Option<usize>]))| {
            let client = |(at, keys): (usize, &Option<usize>)| ClientLoad {
                client: ClientRef { core: CoreId::new(index), index: at as u32, id: (index * 1000 + at) as u64 },
                bytes: 100,
                keys_core: keys.map(CoreId::new),
            };
            let clients = keys.iter().enumerate().map(client).collect();
            CoreLoad { busy: *busy, in_commands: *in_commands, clients, ..CoreLoad::default() }
        };
        of.iter().enumerate().map(core).collect()
    }

    fn counts_after(cores: &[CoreLoad], layout: Layout, aim: Aim) -> Vec<usize> {
        let mut counts: Vec<usize> = cores.iter().map(|core| core.clients.len()).collect();
        for (client, to) in plan(cores, layout, aim, false) {
            counts[client.core.index()] -= 1;
            counts[to.index()] += 1;
        }
        counts
    }

    #[test]
    fn a_core_that_keeps_the_slots_gets_fewer_clients() {
        let cores = cores(&[(1.0, 0.2, &[None; 40]), (0.0, 0.0, &[])]);
        assert_eq!(counts_after(&cores, layout(1, 1), Aim::Change(layout(2, 2))), [20, 20]);
        assert_eq!(counts_after(&cores, layout(1, 1), Aim::Change(layout(2, 1))), [15, 25]);
    }

    #[test]
    fn idle_clients_of_inactive_cores_are_dealt_out_evenly() {
        let cores = cores(&[(0.0, 0.0, &[]), (0.0, 0.0, &[]), (0.0, 0.0, &[None; 6])]);
        assert_eq!(counts_after(&cores, layout(2, 2), Aim::Collect), [3, 3, 0]);
    }

    #[test]
    fn saturated_cores_exchange_clients_so_that_each_is_with_its_keys() {
        let keys = [Some(0), Some(1), Some(0), Some(1)];
        let moves = plan(&cores(&[(1.0, 0.5, &keys), (1.0, 0.5, &keys)]), layout(2, 2), Aim::Improve, false);
        let moves: Vec<_> = moves.iter().map(|(client, to)| (client.id, to.index())).collect();
        assert_eq!(moves, [(1, 1), (3, 1), (1000, 0), (1002, 0)]);
    }

    #[test]
    fn clients_of_a_hot_key_do_not_crowd_its_core() {
        let even = cores(&[(0.95, 0.5, &[Some(0); 4]), (0.9, 0.0, &[Some(0); 8])]);
        assert_eq!(counts_after(&even, layout(2, 2), Aim::Improve), [4, 8]);
        let uneven = cores(&[(1.0, 0.2, &[Some(0); 8]), (0.4, 0.0, &[Some(0); 4])]);
        assert_eq!(counts_after(&uneven, layout(2, 2), Aim::Improve), [5, 7]);
    }

    #[test]
    fn core_0_gives_its_clients_away_if_the_writes_of_many_cores_pass_it() {
        for (count, moved_count) in [(4, 0), (8, 7)] {
            let moves =
                plan(&cores(&vec![(0.9, 0.3, &[None; 7][..]); count]), layout(count, count), Aim::Improve, true);
            assert!(moves.len() == moved_count && moves.iter().all(|(client, _)| client.core == CoreId::FIRST));
        }
    }
}
