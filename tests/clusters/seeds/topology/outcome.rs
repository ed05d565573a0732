//! What must hold after the events of a topology life.

use std::thread::sleep;

use super::super::checks::{assert_running, recovery_bound};
use super::super::clients::{SLOTS, tag};
use super::super::history::IncidentKind;
use super::super::plan::Persistence;
use super::super::stage::Stage;
use super::operator::{self, Causes};
use super::{BAN, keys_of, may_migrate};
use crate::cluster::{Member, Node, Report, Routes, Survey, check_service, eventually};
use crate::linux;

/// The operator waits so many node timeouts before each step, so that the cluster has done what it can.
const PATIENCE_IN_NODE_TIMEOUTS: u32 = 4;
const OPERATOR_STEPS_MAX: usize = 6;

/// The roles before the first event.
pub struct Beginning {
    roles: Vec<(Node, Member)>,
}

impl Beginning {
    /// Writes the keys, and waits until all replicas have them.
    pub fn write_keys(stage: &Stage) -> Beginning {
        let roles = stage.cluster.roles();
        for (primary, myself) in roles.iter().filter(|(_, myself)| myself.slots_count() > 0) {
            let keys = SLOTS.into_iter().filter(|slot| myself.has_slot(*slot)).flat_map(keys_of);
            let mut client = primary.client();
            keys.for_each(|key| assert_eq!(client.ask(&format!("SET {key} value")), "+OK"));
            let count = roles.iter().filter(|(_, other)| other.primary_id.as_ref() == Some(&myself.id)).count();
            assert_eq!(client.ask(&format!("WAIT {count} 0")).to_string(), format!(":{count}"));
        }
        Beginning { roles }
    }
}

/// A read of each key, and then a write that changes nothing for each slot.
fn probes() -> Vec<String> {
    let reads = SLOTS.into_iter().flat_map(keys_of).map(|key| format!("EXISTS {key}"));
    reads.chain(SLOTS.map(|slot| format!("DEL {}absent", tag(slot)))).collect()
}

/// Nodes that cannot reach each other cannot agree on each other's roles. But all of them must lead clients to the keys,
/// unless the cut keeps a node from the majority, or from an owner that was declared failed: only its answer clears that.
pub fn check_service_across_cut(stage: &Stage) {
    // The nodes must have noticed the cut, and drawn their conclusions.
    sleep(stage.plan.node_timeout() * PATIENCE_IN_NODE_TIMEOUTS);
    let is_cut_off = |report: &Report| {
        let voters = || report.view.iter().filter(|member| member.slots_count() > 0);
        2 * voters().filter(|voter| voter.is_healthy()).count() <= voters().count()
            || voters().any(|voter| voter.has_flag("fail"))
    };
    eventually(recovery_bound(stage), || {
        if Survey::take(&stage.cluster.nodes())?.reports.iter().any(is_cut_off) {
            return Ok(());
        }
        check_service(&stage.cluster.nodes(), &probes()).map_err(|why| format!("across a cut {why}"))
    });
}

pub fn check(stage: &Stage, beginning: &Beginning) {
    let has_forgotten = !stage.state().notes.forgotten.is_empty();
    if has_forgotten {
        // After a partition, TCP may still deliver old gossip about the forgotten nodes.
        sleep(2 * stage.plan.node_timeout());
    }
    let mut survey = wait_for_recovery(stage);
    if has_forgotten {
        sleep(BAN + 2 * stage.plan.node_timeout());
        survey = eventually(recovery_bound(stage), || check_cluster(stage, survey_members(stage)?));
    }
    check_emptied_shards(stage, beginning, &survey);
    check_keys(stage, &survey);
}

/// Waits until the cluster agrees and serves. The bound begins anew after each step of the operator.
fn wait_for_recovery(stage: &Stage) -> Survey {
    for _ in 0..=OPERATOR_STEPS_MAX {
        let patience_end = linux::now() + stage.plan.node_timeout() * PATIENCE_IN_NODE_TIMEOUTS;
        let recovered = eventually(recovery_bound(stage), || {
            let survey = survey_members(stage)?;
            operator::complete_procedures(stage, &survey);
            if linux::now() > patience_end && operator::help(stage, &survey) {
                return Ok(None);
            }
            check_cluster(stage, survey).map(Some)
        });
        if let Some(survey) = recovered {
            return survey;
        }
    }
    panic!("the operator cannot repair the cluster: see the output of the last steps");
}

/// Asks the running nodes, and leaves out the newcomers that are strangers: they list no member, and no member lists them.
fn survey_members(stage: &Stage) -> Result<Survey, String> {
    assert_running(stage);
    let newcomers = stage.state().notes.newcomers.clone();
    let all = Survey::take(&stage.cluster.nodes())?.reports;
    let (mut strangers, mut reports): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| newcomers.contains(&one.node));
    let lists = |one: &Report, other: &Report| one.line_of(&other.myself.id).is_some();
    while let Some(place) =
        strangers.iter().position(|new| reports.iter().any(|member| lists(member, new) || lists(new, member)))
    {
        reports.push(strangers.remove(place));
    }
    Ok(Survey { reports })
}

fn check_cluster(stage: &Stage, survey: Survey) -> Result<Survey, String> {
    let forgotten = stage.state().notes.forgotten.clone();
    survey.check_agreement()?;
    for id in &forgotten {
        if let Some(report) = survey.reports.iter().find(|report| report.line_of(id).is_some()) {
            return Err(format!("a forgotten node is listed: {} has {id}", report.node));
        }
    }
    check_service(&survey.nodes(), &probes())?;
    Ok(survey)
}

/// A replica that may migrate has followed its shard's last slot. This looks only at replicas that still have their first
/// primary, where neither node has been reset or reassigned, and no slot has been sent to that primary.
fn check_emptied_shards(stage: &Stage, beginning: &Beginning, survey: &Survey) {
    let causes = Causes::of(stage);
    for (primary, before) in beginning.roles.iter().filter(|(_, before)| before.slots_count() > 0) {
        let is_emptied = survey.report_of(&before.id).is_some_and(|now| now.myself.slots_count() == 0);
        for replica in survey.replicas_of(&before.id).filter(|_| is_emptied) {
            let (index, first_role) = (replica.node.index, beginning.roles.get(replica.node.index));
            let is_first = first_role.is_some_and(|(_, own)| own.primary_id.as_ref() == Some(&before.id));
            let is_disturbed = causes.has(|kind| match *kind {
                IncidentKind::Departure(node) | IncidentKind::Reassigned(node) => {
                    [primary.index, index].contains(&node)
                }
                IncidentKind::KeyMove { target, .. } => target.is_none_or(|target| target == primary.index),
                IncidentKind::Mistake { .. } => true,
                _ => false,
            }) || stage.roles().takeovers.iter().any(|takeover| takeover.to == index);
            let must_leave = is_first && may_migrate(&stage.plan, index) && !is_disturbed;
            assert!(!must_leave, "a replica stays with an emptied primary: {} with {primary}", replica.node);
        }
    }
}

/// Every key is still there, unless an operator's mistake, a broken move or a restart without files excuses its loss.
fn check_keys(stage: &Stage, survey: &Survey) {
    let causes = Causes::of(stage);
    if stage.plan.persistence() == Persistence::None && causes.has(|kind| matches!(kind, IncidentKind::Restart(..))) {
        return;
    }
    let (nodes, probes) = (survey.nodes(), probes());
    let slots = SLOTS.into_iter().flat_map(|slot| keys_of(slot).map(|_| slot));
    let checked = slots.enumerate().filter(|(_, slot)| !causes.had_mistake(*slot) && !causes.had_upset_move(*slot));
    eventually(stage.plan.node_timeout(), || {
        let routes = Routes::probe(&nodes, &probes)?;
        checked.clone().try_for_each(|(index, _)| match routes.follow(index)?.iter().all(|reply| **reply == ":1") {
            true => Ok(()),
            false => Err(format!("a key is lost: {}", probes[index])),
        })
    });
}
