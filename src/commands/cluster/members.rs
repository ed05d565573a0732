//! CLUSTER's commands about nodes: who is a member, who copies whom, who takes over.

use super::{ADMIN, ANY_TIME, ROW, membership, order};
use super::{migration, slots};
use crate::base::hex::HexId;
use crate::base::number::parse_i64;
use crate::cluster::describe;
use crate::cluster::machine::{
    FailoverKind, FailoverRefusal, ForgetRefusal, LeaveRefusal, Machine, MeetRefusal, ReplicateRefusal,
};
use crate::cluster::membership::Durability;
use crate::cluster::node::NodeIndex;
use crate::cluster::settings::BUS_PORT_OFFSET;
use crate::commands::data::arguments::unknown_form;
use crate::commands::replication::upstream;
use crate::config::Primary;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Part, Trait};
use crate::replication::upstream::Halt;
use crate::resp::Args;

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "cluster|count-failure-reports",
        arity: Arity::Exactly(3),
        flags: Flags::ADMIN.and(ANY_TIME),
        summary: "Counts the nodes that have lately said that a node does not answer.",
        complexity: "O(N) where N is the number of failure reports",
        syntax: "node-id",
        run: Run::OnFirstCore(count_failure_reports),
        ..ROW
    },
    CommandRow {
        name: "cluster|failover",
        arity: Arity::AtLeast(2),
        flags: ADMIN,
        traits: &[Trait::ChangesRole, Trait::TakesOver, Trait::Audited],
        summary: "Lets this replica take over from its primary.",
        syntax: "[<FORCE | TAKEOVER> [ACCEPT-DATA-LOSS]]",
        run: Run::OnFirstCore(fail_over),
        ..ROW
    },
    CommandRow {
        name: "cluster|forget",
        arity: Arity::Exactly(3),
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Removes a node from those that this one knows.",
        syntax: "node-id",
        run: Run::OnFirstCore(forget),
        ..ROW
    },
    CommandRow {
        name: "cluster|meet",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Makes this node and another know each other.",
        syntax: "ip port [cluster-bus-port]",
        run: Run::OnFirstCore(meet),
        ..ROW
    },
    CommandRow {
        name: "cluster|replicas",
        arity: Arity::Exactly(3),
        flags: Flags::ADMIN.and(ANY_TIME),
        traits: &[Trait::OnlyReports],
        since: "5.0.0",
        summary: "Describes the replicas of a primary, a line each.",
        complexity: "O(N) where N is the number of replicas.",
        syntax: "node-id",
        run: Run::OnFirstCore(replicas),
        ..ROW
    },
    CommandRow {
        name: "cluster|replicate",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::ChangesRole, Trait::Audited],
        summary: "Makes this node the replica of a primary, or an empty primary again.",
        syntax: "<node-id | NO ONE>",
        run: Run::OnFirstCoreAfterAll {
            // A node that has slots is refused, and one without serves none.
            prepare: |_, _| (),
            call_off: |_, _| (),
            part: slots::count_keys,
            merge: replicate,
        },
        ..ROW
    },
    CommandRow {
        name: "cluster|slaves",
        arity: Arity::Exactly(3),
        flags: Flags::ADMIN.and(ANY_TIME),
        summary: "Describes the replicas of a primary, a line each.",
        complexity: "O(N) where N is the number of replicas.",
        syntax: "node-id",
        run: Run::OnFirstCore(replicas),
        ..ROW
    },
];

fn refused(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

fn unknown_node(id: &[u8]) -> CommandError {
    CommandError::quoting("ERR Unknown node ", id, "")
}

/// The id that an argument is. What is none is nobody's, and refused in the same words and at the same place as an id that nobody has.
pub fn id_of(argument: &[u8]) -> HexId {
    HexId::parse(argument).unwrap_or(HexId::ZEROS)
}

fn find(cx: &mut FirstContext<'_>, id: &[u8]) -> Result<NodeIndex, CommandError> {
    let state = membership(cx)?.state();
    HexId::parse(id).and_then(|id| state.find(&id)).ok_or_else(|| unknown_node(id))
}

/// CLUSTER MEET ip port [cluster-bus-port].
fn meet(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    membership(cx)?;
    if args.len() > 5 {
        return Err(unknown_form(args, "CLUSTER"));
    }
    let (ip, port) = (&args[2], &args[3]);
    let base_port =
        parse_i64(port).ok_or_else(|| CommandError::quoting("ERR Invalid base port specified: ", port, ""))?;
    let bus_port = match args.get(4) {
        Some(port) => {
            parse_i64(port).ok_or_else(|| CommandError::quoting("ERR Invalid bus port specified: ", port, ""))?
        }
        None => base_port.saturating_add(i64::from(BUS_PORT_OFFSET)),
    };
    let text = String::from_utf8_lossy(ip);
    cx.core.order(Durability::Lazy, |machine, now| machine.meet(now, &text, base_port, bus_port))?.map_err(
        |refusal| match refusal {
            MeetRefusal::Address => {
                let after = [b":".as_slice(), port].concat();
                CommandError::quoting("ERR Invalid node address specified: ", &[ip, after.as_slice()].concat(), "")
            }
            MeetRefusal::Full => refused("ERR This node knows as many nodes as it can"),
        },
    )?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER FORGET node-id.
fn forget(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    membership(cx)?;
    let id = id_of(&args[2]);
    order(cx, |machine, now| machine.forget(now, &id))?.map_err(|refusal| match refusal {
        ForgetRefusal::Unknown => unknown_node(&args[2]),
        ForgetRefusal::Myself => refused("ERR I tried hard but I can't forget myself..."),
        ForgetRefusal::MyPrimary => refused("ERR Can't forget my master!"),
        ForgetRefusal::GrantedTarget => migration::EXPORT_IN_PROGRESS,
        ForgetRefusal::LeadsSet => refused(
            "ERR This master has slots and an in-sync set. If its shard is lost, let an empty node replicate it, and send \
             that node CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS",
        ),
    })?;
    cx.reply.ok();
    Ok(())
}

pub(super) fn leave_refusal(refusal: LeaveRefusal) -> CommandError {
    refused(match refusal {
        LeaveRefusal::LastMember => {
            "ERR The master of this replica is down, so this may be the last copy of its in-sync set. Wait for the failover"
        }
        LeaveRefusal::TakesSlots => "ERR This node is about to take over imported slots. Please try again",
        LeaveRefusal::LostData => {
            "ERR This master has lost its data, and its replicas would copy it. Wait for the failover, or use CLUSTER RESET HARD"
        }
    })
}

/// CLUSTER REPLICATE (node-id | NO ONE).
fn replicate(cx: &mut FirstContext<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    membership(cx)?;
    if args.len() == 4 && is_word(&args[2], "NO") && is_word(&args[3], "ONE") {
        membership(cx)?.machine().in_sync().may_leave_shard().map_err(leave_refusal)?;
        order(cx, |machine, _| machine.stop_replicating())?;
        cx.reply.ok();
        return Ok(());
    }
    if args.len() > 3 {
        return Err(unknown_form(args, "CLUSTER"));
    }
    let (id, has_keys) = (id_of(&args[2]), slots::total(parts) != 0);
    order(cx, |machine, now| machine.replicate(now, &id, has_keys))?.map_err(|refusal| match refusal {
        ReplicateRefusal::Unknown => unknown_node(&args[2]),
        ReplicateRefusal::Myself => refused("ERR Can't replicate myself"),
        ReplicateRefusal::Replica => refused("ERR I can only replicate a master, not a replica."),
        ReplicateRefusal::NotEmpty => refused("ERR To set a master the node must be empty and without assigned slots."),
        ReplicateRefusal::Needed(refusal) => leave_refusal(refusal),
    })?;
    // The cluster gives no order if the primary is the same, and a halted replica needs one.
    let halted = cx.core.node().replication.upstream.as_ref().filter(|upstream| upstream.needs_order());
    if let Some(primary) = halted.map(|upstream| Primary { host: upstream.host.clone(), port: upstream.port }) {
        upstream::follow(&mut cx.core, &primary);
    }
    cx.reply.ok();
    Ok(())
}

/// CLUSTER REPLICAS node-id, and SLAVES: the lines that CLUSTER NODES has of them.
fn replicas(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let index = find(cx, &args[2])?;
    let state = cx.core.node_mut().cluster()?.state();
    if state.node(index).is_replica() {
        return Err(refused("ERR The specified node is not a master"));
    }
    let lines: Vec<String> = state
        .replicas_of(index)
        .map(|replica| describe::node_line(state, state.node(replica), cx.caller.kind))
        .collect();
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.bulk(line.as_bytes()));
    Ok(())
}

/// CLUSTER FAILOVER [<FORCE | TAKEOVER> [ACCEPT-DATA-LOSS]].
fn fail_over(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    membership(cx)?;
    let accepts_loss = args.len() == 4 && is_word(&args[3], "ACCEPT-DATA-LOSS");
    let kind = match args.get(2) {
        Some(_) if args.len() > 3 && !accepts_loss => return Err(unknown_form(args, "CLUSTER")),
        None => FailoverKind::Ordered,
        Some(word) if is_word(word, "FORCE") => FailoverKind::Force,
        Some(word) if is_word(word, "TAKEOVER") => FailoverKind::Takeover,
        Some(_) => return Err(CommandError::Syntax),
    };
    let halt = cx.core.node().replication.upstream.as_ref().and_then(|upstream| upstream.halt.as_ref());
    if let Some(Halt { command, .. }) = halt.filter(|_| kind == FailoverKind::Ordered) {
        return Err(CommandError::formatted(format!(
            "ERR This replica could not apply the command '{command}' of its master, so a failover would lose writes"
        )));
    }
    let fail_over = if accepts_loss { Machine::fail_over_with_loss } else { Machine::fail_over };
    cx.core.order(Durability::Lazy, |machine, now| fail_over(machine, now, kind))?.map_err(|refusal| {
        refused(match refusal {
            FailoverRefusal::Primary | FailoverRefusal::NoDataMember => "ERR You should send CLUSTER FAILOVER to a replica",
            FailoverRefusal::PrimaryUnknown => "ERR I'm a replica but my master is unknown to me",
            FailoverRefusal::PrimaryDown => "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE",
            FailoverRefusal::NotInSync => {
                "ERR This replica is no member of the in-sync set, so it may lack acknowledged writes. To lose them, use \
                 CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS"
            }
            FailoverRefusal::NeedsVoters => {
                "ERR With replication-mode sync, a takeover without a majority may lose acknowledged writes. Use CLUSTER \
                 FAILOVER FORCE, or CLUSTER FAILOVER TAKEOVER ACCEPT-DATA-LOSS"
            }
            FailoverRefusal::Loading => "LOADING Redis is loading the dataset in memory",
        })
    })?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER COUNT-FAILURE-REPORTS node-id.
fn count_failure_reports(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let index = find(cx, &args[2])?;
    let clock = cx.core.time.clock;
    let (count, step) = membership(cx)?.step_with(&clock, |machine, now| machine.reports_count(now, index));
    cx.core.take_step(step);
    cx.reply.integer(count as i64);
    Ok(())
}
