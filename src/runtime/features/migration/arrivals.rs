//! The way of a client's words to core 0. If that core has nothing else to do, the connection of a source goes there with
//! its ESTABLISH. Otherwise one core would receive all keys, and also store its share of them.

use super::{Said, hear_word, state, state_mut, tell_first};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::arguments::is_word;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::relocation::Layout;
use crate::resp::ArgsBuf;
use crate::runtime::features::host::MovingClient;
use crate::runtime::features::{FirstHost, Host};

/// A client of this core has sent CLUSTER SYNCSLOTS.
pub(super) fn pass_on(host: &mut impl Host, client: ClientRef, words: ArgsBuf) {
    // A client that does not wait for its answer stays, so that its words keep their order.
    let earlier = state_mut(host).departing.extract_if(.., |(other, _)| *other == client).next();
    if let Some((_, earlier)) = earlier {
        stay(host, client, earlier);
    } else if is_word(&words.as_args()[2], "ESTABLISH") && should_move(host.core_mut(), client) {
        if host.connection(client.index).is_some_and(|connection| connection.receiving) {
            host.pause_receiving(client.index);
        }
        return state_mut(host).departing.push((client, words));
    }
    tell_first(host, Said::Word { client, words });
}

/// Whether the client is leaving this core, which must not receive from it any more.
pub(super) fn is_departing(host: &impl Host, index: u32) -> bool {
    state(host).departing.iter().any(|(client, _)| client.index == index)
}

/// Sends those departing clients to core 0 of which nothing is under way here.
#[cold]
pub(super) fn depart(host: &mut impl Host) {
    for (client, words) in std::mem::take(&mut state_mut(host).departing) {
        if !should_move(host.core_mut(), client) {
            stay(host, client, words);
        } else if host.connection(client.index).is_some_and(|connection| connection.pending.is_empty())
            && let Some(moving) = host.detach(client)
        {
            tell_first(host, Said::Arrival { client: Box::new(moving), words });
        } else {
            state_mut(host).departing.push((client, words));
        }
    }
}

/// A client of another core comes to core 0 with these words.
pub(super) fn arrive(host: &mut impl FirstHost, moving: MovingClient, words: &ArgsBuf) {
    let target = host.attach(moving);
    let client = target.client;
    host.answer(target, Box::default());
    // On its way it was among the clients of no core.
    match host.core().view.accounts.exists(host.core().clients[client.index as usize].user) {
        true => hear_word(host, client, words),
        false => host.close(client.index, CloseReason::Killed),
    }
}

fn should_move(core: &mut Core, client: ClientRef) -> bool {
    let is_first_free =
        Layout::present(&core.view).cores_with_slots(&core.view.config).start > 0 && !core.view.has_central_writes();
    let is_bound = |own: &Client| own.is_node() || own.has_footprint || own.monitor || own.closing.is_some();
    core.view.id != CoreId::FIRST && is_first_free && core.own_client(client).is_some_and(|own| !is_bound(own))
}

fn stay(host: &mut impl Host, client: ClientRef, words: ArgsBuf) {
    if host.core_mut().own_client(client).is_some() {
        host.resume_receiving(client.index);
    }
    tell_first(host, Said::Word { client, words });
}
