//! Runs the complete units of the primary's stream, or sends them to their cores.
//!
//! A unit with keys of several cores waits for the barrier. In a cluster each of its commands has one slot, and the cores
//! apply their parts there. With append-only files each part gets a mark, so that a start finds all parts or none.
//! Without cluster mode core 0 applies it, and all that has come behind it, with the keys on loan.

use super::aside::{is_wanted, snapshot_window_bytes};
use super::{Dealer, dealer, discard, fail, needs_one_core, note_offsets, pause_if_full};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::call::{Call, Caller};
use crate::engine::client::CloseReason;
use crate::engine::compression;
use crate::engine::core::Core;
use crate::engine::flush;
use crate::engine::large_writes;
use crate::engine::monitor;
use crate::engine::origin::Origin;
use crate::engine::primary_stream::{Action, Item, Stream};
use crate::engine::replay::Destination;
use crate::engine::spec::Trait;
use crate::engine::table::table;
use crate::keyspace::PREFETCH_MAX_KEYS;
use crate::replication::chunks::divide_for_log;
use crate::replication::log::{Block, Piece};
use crate::replication::upstream::Halt;
use crate::resp::{Args, ReplyBuffer, write_request};
use crate::runtime::features::aof::offset_marks;
use crate::runtime::features::events::Condition;
use crate::runtime::features::replication::apply::{self, ApplyBatch, SpanningUnit};
use crate::runtime::features::replication::lists::List;
use crate::runtime::features::replication::{ReplicationDriver, ReplicationMessage, cluster, primary, state_mut, step};
use crate::runtime::features::{Driver, FirstHost, Host, bus};

/// A command or transaction of the primary may be so large, even if `client-query-buffer-limit` is lower.
const UNIT_BYTES_MAX: u64 = 2 << 30;

/// Runs the complete units that have come, or sends them to their cores. A unit that must wait is put aside, with
/// everything behind it. `may_wait` allows waits for the barrier. Returns false if the stream has ended with an error.
pub(super) fn deal(host: &mut impl FirstHost, client: ClientRef, may_wait: bool) -> bool {
    let has_loan = has_loan(host);
    let has_own_batch =
        may_wait && host.core().view.are_slots_spread() && !has_loan && !host.core().running.is_at_barrier();
    if !has_own_batch {
        apply::run_own(host);
    }
    dealer(host).first_core = usize::from(!has_own_batch);
    let Some(routes) = dealer(host).routes_mut(has_loan).take() else { return false };
    let flush_waits = may_wait && !Condition::ShuttingDown.holds(host) && flush::needs_barrier(host.core());
    let begin = host.node().replication.place_of_all();
    let mut stream = std::mem::take(&mut dealer(host).stream);
    // A half received transaction has been read by the other routes.
    has_loan.then(|| stream.rewind());
    let all_wait = may_wait && routes.is_spread_standalone() && needs_one_core(host);
    let unit_waits = flush_waits || routes.is_spread_standalone();
    dealer(host).aside_bytes = 0;
    let (mut halt, mut scratch) = (None, ReplyBuffer::new());
    let mut is_readable = true;
    let lacks_disk = primary::awaits_disk(host) && !host.core().view.disk.is_hung;
    let may_await_snapshot = may_wait && large_writes::is_in_snapshot(host.core()) && !is_wanted(host);
    let window_bytes = if may_wait { snapshot_window_bytes(host) } else { u64::MAX };
    let pending_bytes = stream.pending_bytes();
    let mut refuses_write = false;
    loop {
        match stream.read(&routes) {
            Ok(_) if lacks_disk && stream.runnable_items().any(|item| apply::is_write(&item.action)) => {
                stream.rewind();
                refuses_write = true;
                break;
            }
            Ok(group) if all_wait || flush_waits && group.has_flush || unit_waits && stream.spans_cores(&routes) => {
                stream.rewind();
                let dealer = dealer(host);
                (dealer.aside_bytes, dealer.awaits_barrier) = (stream.pending_bytes(), true);
                break;
            }
            Ok(_) if may_await_snapshot && awaits_snapshot(host.core_mut(), &stream) => {
                stream.rewind();
                dealer(host).aside_bytes = stream.pending_bytes();
                break;
            }
            Ok(group) => {
                if host.core().log.has_file_per_core(&host.core().view) && stream.spans_cores(&routes) {
                    number_spanning_units(host, &stream);
                }
                halt = deal_group(host, client, &stream, begin, &mut scratch).err();
                stream.pass();
                if group.is_last || halt.is_some() {
                    break;
                }
                if (pending_bytes - stream.pending_bytes()) as u64 >= window_bytes {
                    dealer(host).aside_bytes = stream.pending_bytes();
                    break;
                }
            }
            Err(reason) => {
                tracing::warn!("Protocol error from the master ({reason}): the link is given up");
                is_readable = false;
                break;
            }
        }
    }
    has_loan.then(|| stream.rewind());
    host.node_mut().replication.stream_db = stream.db();
    let lists = dealer(host).lists.take();
    stream.take_passed(!lists.is_empty(), |piece| hand_on(host, client, piece, lists));
    dealer(host).spanning.clear();
    let limit = host.core().view.config.client_query_buffer_limit.max(UNIT_BYTES_MAX);
    let is_too_long = stream.pending_bytes() as u64 > limit;
    let dealer = dealer(host);
    dealer.stream = stream;
    *dealer.routes_mut(has_loan) = Some(routes);
    let (origin, goes_on) = (dealer.origin, is_readable && !is_too_long && !refuses_write && halt.is_none());
    if !goes_on {
        discard(host);
    }
    if refuses_write {
        primary::leave_for_disk(host);
    } else if !is_readable {
        give_link_up(host, client, CloseReason::Killed);
    } else if is_too_long {
        tracing::warn!("The master sends more than {limit} bytes without an end: the link is given up");
        give_link_up(host, client, CloseReason::QueryBufferLimit);
    }
    if let Some(halt) = halt {
        fail(host, origin, *halt);
    }
    pause_if_full(host);
    note_offsets(host);
    host.carry_out_effects();
    goes_on
}

/// Whether the snapshot lacks room for the group that was just read. It takes the group's keys next then. With spread
/// slots, only the keys of this core are known.
#[cold]
fn awaits_snapshot(core: &mut Core, stream: &Stream) -> bool {
    let requests = stream.runnable_items().filter_map(|item| match item.action {
        Action::Data(Destination::Core { command, core: CoreId::FIRST, .. }) => {
            Some((item.db, command.spec(), stream.args(item)))
        }
        _ => None,
    });
    let keys = if core.key_users.is_borrowing() { Vec::new() } else { large_writes::awaited_keys(core, requests) };
    keys.iter().for_each(|(db, key)| core.keyspace.hurry_snapshot(*db, *key));
    core.keyspace.is_snapshot_awaited() && !keys.is_empty()
}

/// Gives a mark to each unit of the group that was just read, if it has keys of several cores.
#[cold]
fn number_spanning_units(host: &mut impl FirstHost, stream: &Stream) {
    let items: Vec<&Item> = stream.runnable_items().filter(|item| item.in_transaction).collect();
    let has_databases = host.core().view.config.has_cluster_databases();
    // The parts before such a flush go with their files, so what follows it is a unit of its own.
    let replaces_files = |item: &Item| match item.action {
        Action::Data(Destination::EveryCore(command)) if item.action.is_flush() => {
            !has_databases || command.spec().has(Trait::UsesAllDatabases)
        }
        _ => false,
    };
    for unit in items.split_inclusive(|item| item.ends_transaction || replaces_files(item)) {
        let mut starts = Vec::new();
        // Each core ends its transaction at any flush.
        for transaction in unit.split(|item| item.action.is_flush()) {
            let mut cores = CoreSet::default();
            for item in transaction {
                if let Action::Data(Destination::Core { core, .. }) = item.action
                    && !cores.contains(core)
                {
                    cores.insert(core);
                    starts.push(item.start);
                }
            }
        }
        if starts.len() > 1 {
            let core = host.core_mut();
            let mark = core.log.begin_spanning(starts.len(), &core.view);
            dealer(host).spanning.extend(starts.into_iter().map(|start| SpanningUnit { start, mark }));
        }
    }
}

/// Whether core 0 applies the commands for all cores now.
pub fn has_loan(host: &impl Host) -> bool {
    host.core().key_users.is_borrowing() && !host.core().view.cluster.enabled
}

/// The stream cannot be read. What this node has may be wrong as well, so it asks for all data again.
fn give_link_up(host: &mut impl FirstHost, client: ClientRef, reason: CloseReason) {
    host.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.resumes = false);
    match primary::following(host).client() == Some(client) {
        true => host.close(client.index, reason),
        // An attempt may be asking for the rest of this stream.
        false => step(host, |machines, cx| machines.following.disconnect(cx)),
    }
}

/// Runs the commands of the group that was just read, or gathers them for their cores. Stops at the first one that fails
/// here. The stream's buffer begins at the place `begin`.
fn deal_group(
    host: &mut impl FirstHost,
    client: ClientRef,
    stream: &Stream,
    begin: u64,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    let runs_here = |item: &&Item| matches!(item.action, Action::Data(Destination::Core { core: CoreId::FIRST, .. }));
    let first_core = dealer(host).first_core;
    let mut here = stream.runnable_items().filter(|item| first_core > 0 && runs_here(item)).peekable();
    if let Some(db) = here.peek().map(|first| first.db) {
        let keys = here.filter_map(|item| apply::key_to_prefetch(&stream.args(item), item.slot()));
        host.core().prefetch_keys(usize::from(db), keys.take(PREFETCH_MAX_KEYS));
    }
    let mut is_open = false;
    for item in stream.runnable_items() {
        if host.core().view.disk.refusal.is_some() && !primary::awaits_disk(host) {
            apply::without_disk(host, &item.action);
        }
        if item.in_transaction && !is_open {
            is_open = true;
            host.core_mut().log.journal.begin_transaction();
        }
        let outcome = match item.action {
            Action::Data(Destination::Core { command, core, .. }) if core.index() >= first_core => {
                dealer(host).lists.push(core, command, item);
                Ok(())
            }
            Action::Data(Destination::Core { .. }) if is_open && !dealer(host).spanning.is_empty() => {
                let (core, ReplicationDriver { dealer, .. }) = host.split();
                apply::mark_part(core, &dealer.spanning, item.start, item.db);
                run_item(host, client, item, &stream.args(item), begin, scratch)
            }
            _ => run_item(host, client, item, &stream.args(item), begin, scratch),
        };
        if item.ends_transaction || is_open && outcome.is_err() {
            is_open = false; // a group has whole units
            host.core_mut().log.journal.end_transaction();
            dealer(host).lists.end_transaction();
        }
        if !is_open && host.core().key_users.blocked.has_ready() {
            host.serve_blocked_clients();
        }
        outcome?;
    }
    Ok(())
}

/// Does what an item asks of core 0.
fn run_item(
    host: &mut impl FirstHost,
    client: ClientRef,
    item: &Item,
    args: &Args<'_>,
    begin: u64,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    if let Some(client) = host.core_mut().own_client(client) {
        client.db = item.db;
    }
    let call = |command| Call {
        command,
        caller: Caller::of_node(Origin::Primary, client, item.db),
        slot: item.slot(),
        args: *args,
    };
    match &item.action {
        Action::Data(Destination::Core { command, .. }) | Action::Node(command) => {
            apply::call(host, &call(*command), None, scratch)?;
        }
        Action::Data(Destination::EveryCore(command)) if has_loan(host) => {
            apply::call(host, &call(*command), None, scratch)?
        }
        Action::Data(Destination::EveryCore(command)) => {
            let first_core = dealer(host).first_core;
            if first_core > 0 {
                apply::call(host, &call(*command), None, scratch)?;
            }
            for core in (first_core..host.core().view.facts.cores_count).map(CoreId::new) {
                dealer(host).lists.push(core, *command, item);
            }
        }
        Action::Data(Destination::Select(_)) => {
            // Monitors see it.
            if let Some(command) =
                table().find_recorded(b"select", None).filter(|_| !host.core().clients.monitors().is_empty())
            {
                monitor::feed(host.core_mut(), &call(command), None);
            }
        }
        Action::SlotState => cluster::follow_set_slot(host, args),
        Action::SlotChanges(changes) => bus::apply_slot_changes(host, changes),
        Action::Compression(is_on) => {
            compression::setting::follow(&mut host.first_core(), *is_on);
            host.publish_effects();
        }
        // As in Redis, what is acknowledged ends where the question begins.
        Action::Acknowledge => {
            state_mut(host).machines.following.ack_is_wanted(begin + item.start as u64);
            offset_marks::hurry(host);
        }
        Action::TakeOver(id) => {
            if host.node().cluster.as_deref().is_some_and(|cluster| cluster.state().myself().id == **id) {
                let mut order = Vec::new();
                write_request(&mut order, args.iter());
                dealer(host).takeover_offset = Some(begin + (item.start + order.len()) as u64);
            }
        }
        Action::Data(Destination::Nowhere) => {}
        Action::Wrong(reason) => {
            let error = format!("ERR {reason}");
            return Err(apply::note_failure(host, args.get(0).unwrap_or_default(), error.as_bytes()));
        }
    }
    Ok(())
}

/// Gives the next bytes of the stream to the log, and to the cores that have commands in them. With lists, they are a block.
pub(super) fn hand_on(host: &mut impl FirstHost, client: ClientRef, piece: Piece<'_>, lists: Vec<List>) {
    if let (Piece::Shared(block), false) = (&piece, lists.is_empty()) {
        let begin = host.node().replication.place_of_all();
        send_batches(host, client, block, begin, lists);
    }
    let books = &mut host.node_mut().replication;
    divide_for_log(piece, |part| books.intake.put_stream(&mut books.log, CoreId::FIRST.index(), part));
}

fn send_batches(host: &mut impl Host, client: ClientRef, block: &Block, begin: u64, lists: Vec<List>) {
    let is_monitored = !host.core().clients.monitors().is_empty();
    let peer = host.core_mut().own_client(client).filter(|_| is_monitored).map(|link| Box::new(link.peer.clone()));
    let ReplicationDriver { dealer: Dealer { origin, spanning, .. }, machines, .. } = state_mut(host);
    let lists_bytes: usize = lists.iter().map(|(_, list)| size_of::<ApplyBatch>() + size_of_val(&list[..])).sum();
    let memory_bytes = (block.memory_bytes() + lists_bytes) as u64;
    let (origin, ticket) = (*origin, machines.following.applying.sent(begin, memory_bytes, lists.len()));
    let spanning = std::mem::take(spanning);
    let mut messages = Vec::with_capacity(lists.len());
    for (core, commands) in lists {
        let (block, spanning) = (block.clone(), spanning.as_slice().into());
        let batch = ApplyBatch { block, commands, spanning, client, peer: peer.clone(), origin, ticket };
        let message = if core == CoreId::FIRST {
            apply::keep_own(host, batch);
            ReplicationMessage::ApplyOwn
        } else {
            ReplicationMessage::Apply(batch)
        };
        messages.push((core, ReplicationDriver::wrap(message)));
    }
    host.multicast(messages);
}
