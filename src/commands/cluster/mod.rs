//! CLUSTER and the commands around it.
//!
//! What there is to know of the cluster is core 0's: most handlers run there, change the `Membership` and publish the
//! new view before their reply leaves. Keys of a slot are counted on the core that owns it.

pub(super) mod bundle;
pub mod clients;
mod flush_slot;
pub mod members;
pub mod migration;
mod scan;
mod slot_stats;
mod slots;
mod topology;

pub use slots::set_slot_of;

use crate::base::hex::HexId;
use crate::base::number::parse_i64;
use crate::base::slot::key_slot;
use crate::cluster::machine::{Machine, Now};
use crate::cluster::membership::{Durability, Membership};
use crate::cluster::node::Epoch;
use crate::cluster::state::{EpochRefusal, Reset};
use crate::commands::data::arguments::unknown_form;
use crate::engine::context::{Context, FirstContext};
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::search;
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::Args;

/// What the rows of this family have in common.
const ROW: CommandRow = CommandRow {
    name: "",
    arity: Arity::Exactly(2),
    flags: Flags::STALE,
    traits: &[],
    keys: Keys::None,
    group: Group::Cluster,
    since: "3.0.0",
    summary: "",
    complexity: "O(1)",
    syntax: "",
    run: Run::Container,
};
const ADMIN: Flags = Flags::NO_ASYNC_LOADING.and(Flags::ADMIN).and(Flags::STALE);
const ANY_TIME: Flags = Flags::LOADING.and(Flags::STALE);

pub const COMMANDS: &[CommandRow] = &[
    // It comes first, because the sub-commands of CLUSTER go on in the next families.
    CommandRow {
        name: "clusterscan",
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY.and(Flags::KEYSPACE).and(Flags::TOUCHES_ARBITRARY_KEYS),
        keys: Keys::At(1, Access::NOT_KEY),
        since: "9.1.0",
        summary: "Walks over the keys of the whole cluster, some with each call.",
        complexity: "O(1) for a call, O(N) in the number of keys for the whole walk",
        syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]",
        run: Run::OnOwner(scan::cluster_scan),
        ..ROW
    },
    CommandRow {
        name: "cluster",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        summary: "Holds the commands about the cluster.",
        complexity: "Depends on subcommand.",
        ..ROW
    },
    CommandRow {
        name: "cluster|addslots",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Assigns hash slots to this node.",
        complexity: "O(N) where N is the number of slots",
        syntax: "slot [slot ...]",
        run: Run::OnFirstCore(slots::add_slots),
        ..ROW
    },
    CommandRow {
        name: "cluster|addslotsrange",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::Audited],
        since: "7.0.0",
        summary: "Assigns ranges of hash slots to this node.",
        complexity: "O(N) where N is the number of slots in the ranges",
        syntax: "start-slot end-slot [start-slot end-slot ...]",
        run: Run::OnFirstCore(slots::add_slots_range),
        ..ROW
    },
    CommandRow {
        name: "cluster|bumpepoch",
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Gives this node a new configuration epoch unless it has the largest.",
        run: Run::OnFirstCore(bump_epoch),
        ..ROW
    },
    CommandRow {
        name: "cluster|countkeysinslot",
        arity: Arity::Exactly(3),
        traits: &[Trait::OnlyReports],
        keys: Keys::SlotNumber(2),
        summary: "Counts the keys of a hash slot.",
        syntax: "slot",
        run: Run::OnOwner(slots::count_keys_in_slot),
        ..ROW
    },
    CommandRow {
        name: "cluster|delslots",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Makes hash slots nobody's, from this node's view.",
        complexity: "O(N) where N is the number of slots",
        syntax: "slot [slot ...]",
        run: Run::OnFirstCore(slots::del_slots),
        ..ROW
    },
    CommandRow {
        name: "cluster|delslotsrange",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::Audited],
        since: "7.0.0",
        summary: "Makes ranges of hash slots nobody's, from this node's view.",
        complexity: "O(N) where N is the number of slots in the ranges",
        syntax: "start-slot end-slot [start-slot end-slot ...]",
        run: Run::OnFirstCore(slots::del_slots_range),
        ..ROW
    },
    CommandRow {
        name: "cluster|flushslot",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::ADMIN).and(Flags::NO_ASYNC_LOADING).and(Flags::KEYSPACE),
        traits: &[Trait::UsesAllDatabases, Trait::Audited],
        keys: Keys::SlotNumber(2),
        since: "9.0.0",
        summary: "Removes all keys of a hash slot.",
        complexity: "O(N) where N is the number of keys in the slot",
        syntax: "slot [ASYNC | SYNC]",
        run: Run::OnOwner(flush_slot::flush_slot),
        ..ROW
    },
    CommandRow {
        name: "cluster|flushslots",
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Gives up all hash slots of this node, which must be empty.",
        run: Run::OnFirstCoreAfterAll {
            prepare: slots::close_all,
            call_off: slots::open_all,
            part: slots::count_keys,
            merge: slots::flush_slots,
        },
        ..ROW
    },
    CommandRow {
        name: "cluster|getkeysinslot",
        arity: Arity::Exactly(4),
        keys: Keys::SlotNumber(2),
        summary: "Lists keys of a hash slot.",
        complexity: "O(N) where N is the number of keys asked for",
        syntax: "slot count",
        run: Run::OnOwner(slots::get_keys_in_slot),
        ..ROW
    },
    CommandRow {
        name: "cluster|help",
        flags: ANY_TIME,
        since: "5.0.0",
        summary: "Lists the sub-commands.",
        run: Run::OnConnection(help),
        ..ROW
    },
    CommandRow {
        name: "cluster|info",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        summary: "Shows the state of the cluster as this node sees it.",
        run: Run::OnFirstCore(topology::info),
        ..ROW
    },
    CommandRow {
        name: "cluster|keyslot",
        arity: Arity::Exactly(3),
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        summary: "Computes the hash slot of a key.",
        complexity: "O(N) where N is the length of the key",
        syntax: "key",
        run: Run::OnConnection(key_slot_of),
        ..ROW
    },
    CommandRow {
        name: "cluster|links",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        since: "7.0.0",
        summary: "Lists the connections to other nodes' buses.",
        complexity: "O(N) where N is the number of nodes",
        run: Run::OnFirstCore(topology::links),
        ..ROW
    },
    CommandRow {
        name: "cluster|myid",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        summary: "Returns this node's id.",
        run: Run::OnFirstCore(my_id),
        ..ROW
    },
    CommandRow {
        name: "cluster|myshardid",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        since: "7.2.0",
        summary: "Returns the id of this node's shard.",
        run: Run::OnFirstCore(my_shard_id),
        ..ROW
    },
    CommandRow {
        name: "cluster|nodes",
        arity: Arity::AtLeast(2),
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        summary: "Describes all known nodes, a line each.",
        complexity: "O(N) where N is the number of nodes",
        syntax: "[INTERNAL]",
        run: Run::OnFirstCore(topology::nodes),
        ..ROW
    },
    CommandRow {
        name: "cluster|reset",
        arity: Arity::AtLeast(2),
        flags: Flags::ADMIN.and(Flags::STALE).and(Flags::NOSCRIPT),
        traits: &[Trait::Audited],
        summary: "Makes this node forget the cluster.",
        complexity: "O(N) where N is the number of nodes",
        syntax: "[HARD | SOFT] [REDIRECT]",
        run: Run::OnFirstCoreAfterAll {
            prepare: slots::close_all,
            call_off: slots::open_all,
            part: slots::count_keys,
            merge: reset,
        },
        ..ROW
    },
    CommandRow {
        name: "cluster|saveconfig",
        flags: ADMIN,
        summary: "Writes nodes.conf.",
        run: Run::OnFirstCore(save_config),
        ..ROW
    },
    CommandRow {
        name: "cluster|set-config-epoch",
        arity: Arity::Exactly(3),
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Sets the configuration epoch of a new node.",
        syntax: "config-epoch",
        run: Run::OnFirstCore(set_config_epoch),
        ..ROW
    },
    CommandRow {
        name: "cluster|setslot",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::SetsSlotState, Trait::Audited],
        summary: "Says whose a hash slot is, or that it is on its way to another node or from one.",
        syntax: "slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE> [TIMEOUT timeout]",
        run: Run::OnFirstCoreAfterAll {
            prepare: |_, _| (),
            call_off: slots::open_slot,
            part: slots::count_keys_of_slot,
            merge: slots::set_slot,
        },
        ..ROW
    },
    CommandRow {
        name: "cluster|shards",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        since: "7.0.0",
        summary: "Describes the shards: their slots and their nodes.",
        complexity: "O(N) where N is the number of nodes",
        run: Run::OnFirstCore(topology::shards),
        ..ROW
    },
    CommandRow {
        name: "cluster|slot-stats",
        arity: Arity::AtLeast(4),
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        since: "8.0.0",
        summary: "Tells what is in each slot of this shard and what requests to it have cost.",
        complexity: "O(N) where N is the number of slots in the range, O(N*log(N)) with ORDERBY",
        syntax: "<SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>",
        run: Run::OnEveryCore { part: slot_stats::slot_stats_part, merge: slot_stats::slot_stats },
        ..ROW
    },
    CommandRow {
        name: "cluster|slots",
        flags: ANY_TIME,
        traits: &[Trait::OnlyReports],
        summary: "Lists ranges of slots and the nodes that serve them.",
        complexity: "O(N) where N is the number of nodes",
        run: Run::OnFirstCore(topology::slots),
        ..ROW
    },
];

/// The cluster as this node knows it. Only on core 0.
fn membership<'c>(cx: &'c mut FirstContext<'_>) -> Result<&'c mut Membership, CommandError> {
    cx.core.node_mut().cluster()
}

/// Refuses in standalone mode; on any core.
pub(super) fn needs_cluster(cx: &Context<'_>) -> CommandResult {
    if cx.core.view.cluster.enabled { Ok(()) } else { Err(CommandError::ClusterDisabled) }
}

/// Has an order synced and carried out.
fn order<T>(cx: &mut FirstContext<'_>, order: impl Fn(&mut Machine, Now) -> T) -> Result<T, CommandError> {
    membership(cx)?;
    cx.core.order(Durability::Synced, order)
}

/// CLUSTER MYID. The members of a failover group answer it too: a replica asks before it takes its primary's data.
fn my_id(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let id = cx.core.node_mut().membership().ok_or(CommandError::ClusterDisabled)?.state().myself().id;
    cx.reply.bulk(id.as_bytes());
    Ok(())
}

/// CLUSTER MYSHARDID.
fn my_shard_id(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let shard = membership(cx)?.state().myself().shard;
    cx.reply.bulk(shard.as_bytes());
    Ok(())
}

/// CLUSTER KEYSLOT key.
fn key_slot_of(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    cx.reply.integer(i64::from(key_slot(&args[2]).get()));
    Ok(())
}

/// CLUSTER BUMPEPOCH: `BUMPED epoch`, or `STILL epoch` when this node's is the largest already.
fn bump_epoch(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let bumped = order(cx, |machine, now| machine.order_epoch(now))?;
    let epoch = membership(cx)?.state().myself().config_epoch();
    cx.reply.simple(&format!("{} {epoch}", if bumped { "BUMPED" } else { "STILL" }));
    Ok(())
}

/// CLUSTER SET-CONFIG-EPOCH config-epoch.
fn set_config_epoch(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    membership(cx)?;
    let epoch = parse_i64(&args[2]).ok_or(CommandError::NotAnInteger)?;
    let Ok(epoch) = u64::try_from(epoch) else {
        return Err(CommandError::formatted(format!("ERR Invalid config epoch specified: {epoch}")));
    };
    order(cx, |machine, _| machine.set_config_epoch(Epoch(epoch)))?.map_err(|refusal| match refusal {
        EpochRefusal::NodesKnown => CommandError::text_static(
            "ERR The user can assign a config epoch only when the node does not know any other node.",
        ),
        EpochRefusal::AlreadySet => CommandError::text_static("ERR Node config epoch is already non-zero"),
    })?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER SAVECONFIG.
fn save_config(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    order(cx, |_, _| ())?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER RESET [HARD | SOFT] [REDIRECT]: forgets slots and nodes; HARD takes a new identity. With REDIRECT, clients
/// still get MOVED for the slots of other nodes.
fn reset(cx: &mut FirstContext<'_>, args: &Args<'_>, parts: Vec<crate::engine::spec::Part>) -> CommandResult {
    slots::while_closed(cx, |cx| reset_closed(cx, args, slots::total(parts)))
}

fn reset_closed(cx: &mut FirstContext<'_>, args: &Args<'_>, keys_count: u64) -> CommandResult {
    let is_primary = membership(cx)?.state().myself().is_primary();
    let redirects = args[args.len() - 1].eq_ignore_ascii_case(b"redirect");
    let hard = match args.len() - usize::from(redirects) {
        2 => false,
        3 if args[2].eq_ignore_ascii_case(b"hard") => true,
        3 if args[2].eq_ignore_ascii_case(b"soft") => false,
        3 => return Err(CommandError::Syntax),
        _ => return Err(unknown_form(args, "CLUSTER")),
    };
    if is_primary && keys_count != 0 {
        return Err(CommandError::text_static("ERR CLUSTER RESET can't be called with master nodes containing keys"));
    }
    membership(cx)?.machine().in_sync().may_reset(hard).map_err(members::leave_refusal)?;
    order(cx, |machine, now| {
        let random = machine.random();
        let kind = match hard {
            true => Reset::Hard { id: HexId::random(random), shard: HexId::random(random) },
            false => Reset::Soft { shard: HexId::random(random) },
        };
        if redirects { machine.leave(now, kind) } else { machine.reset(now, kind) }
    })?;
    if cx.core.view.cluster.enabled {
        search::note_reset(&mut cx.core);
    }
    cx.reply.ok();
    Ok(())
}

/// CLUSTER HELP.
fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    cx.help(
        "CLUSTER",
        &[
            "ADDSLOTS <slot> [<slot> ...]",
            "    Take slots that no node has.",
            "ADDSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Take all slots of the ranges.",
            "CANCELSLOTMIGRATIONS",
            "    Give up all moves of slots that were begun with MIGRATESLOTS here.",
            "BUMPEPOCH",
            "    Raise this node's config epoch above all others.",
            "COUNT-FAILURE-REPORTS <node-id>",
            "    Count who has lately said that a node does not answer.",
            "COUNTKEYSINSLOT <slot>",
            "    Count the keys in a slot.",
            "DELSLOTS <slot> [<slot> ...]",
            "    Forget who has the slots.",
            "DELSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Forget who has the slots of the ranges.",
            "FAILOVER [FORCE|TAKEOVER [ACCEPT-DATA-LOSS]]",
            "    Take over from this node's primary: with its help, without (force), or without anybody's (takeover).",
            "    With replication-mode sync, a takeover that may lose acknowledged writes needs ACCEPT-DATA-LOSS.",
            "FORGET <node-id>",
            "    Remove a node from the known ones.",
            "GETKEYSINSLOT <slot> <count>",
            "    List up to <count> keys in a slot.",
            "GETSLOTMIGRATIONS",
            "    Describe moves of slots, under way or lately over.",
            "FLUSHSLOT <slot> [ASYNC|SYNC]",
            "    Remove all keys of a slot.",
            "FLUSHSLOTS",
            "    Give up all slots of this node.",
            "INFO",
            "    Show the state of the cluster.",
            "KEYSLOT <key>",
            "    Compute the slot of a key.",
            "MEET <ip> <port> [<bus-port>]",
            "    Get to know another node, and all that it knows.",
            "MIGRATESLOTS SLOTSRANGE <start slot> <end slot> [...] NODE <node-id> [SLOTSRANGE ... NODE <node-id> ...]",
            "    Move slots to other nodes, each with all its keys at one moment.",
            "MIGRATION IMPORT <start slot> <end slot> [...] | STATUS (ID <id>|ALL) | CANCEL (ID <id>|ALL)",
            "    Move slots to this node as MIGRATESLOTS does, or show or cancel moves.",
            "MYID",
            "    Show the node id.",
            "MYSHARDID",
            "    Show the id of the node's shard.",
            "NODES [INTERNAL]",
            "    List the known nodes, one line each:",
            "    <id> <ip:port@bus-port[,hostname]> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
            "REPLICATE (<node-id>|NO ONE)",
            "    Become the replica of a node, or an empty primary again.",
            "RESET [HARD|SOFT] [REDIRECT]",
            "    Forget the cluster (default: soft); hard takes a new id too.",
            "    With REDIRECT, clients are still sent to the owners of the slots.",
            "SET-CONFIG-EPOCH <epoch>",
            "    Set the config epoch of a new node.",
            "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>) [TIMEOUT <milliseconds>]",
            "    Say whose a slot is, or where it is going.",
            "REPLICAS <node-id>",
            "    List the replicas of a node.",
            "SAVECONFIG",
            "    Write the cluster configuration to disk.",
            "SLOT-STATS SLOTSRANGE <start slot> <end slot> | ORDERBY <metric> [LIMIT <limit>] [ASC|DESC]",
            "    Show the keys of each slot and, where they are measured, time and traffic of its requests.",
            "SLOTS",
            "    List ranges of slots, each with the nodes that serve it.",
            "SHARDS",
            "    List shards, each with its slots and nodes.",
            "LINKS",
            "    List the network links to other nodes, each a map of its attributes.",
        ],
    );
    Ok(())
}
