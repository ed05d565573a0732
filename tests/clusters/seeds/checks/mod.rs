//! What must hold after the faults. Each check follows a promise of the manual, and allows only the exceptions that the
//! manual states. A check that fails panics, with the kind of the failure before the first colon.

mod contents;
mod losses;
mod memory;
mod order;
mod recovery;
mod replicas;

use std::collections::BTreeMap;

pub use memory::Baseline;
pub use recovery::{assert_running, recover, recovery_bound};

use super::clients::{Call, Ledger, Meaning, Request, SLOTS, element};
use super::history::{Answer, Exchange, History, Incident, IncidentKind};
use super::plan::{Persistence, Plan};
use super::roles::Roles;
use super::stage::Stage;
use crate::cluster::{Client, Node, Value};
use crate::linux;

/// Checks a cluster that has recovered, and whose clients have ended.
pub fn check_outcome(stage: &Stage, baseline: &Baseline) {
    contents::expire_everything(stage);
    let roles = stage.roles();
    replicas::check_elections(stage, &roles);
    replicas::check_confirmed_writes(stage, &roles);
    contents::check_replicas(stage);
    let mut reference = contents::Reference::start();
    let backups = stage.history().backups.clone();
    let from_backups: Vec<Exchange> = backups.iter().flat_map(|backup| reference.read_backup(backup)).collect();
    let history = std::mem::take(&mut *stage.history());
    let primaries = stage.cluster.roles();
    for slot in SLOTS {
        let (primary, _) = primaries.iter().find(|(_, myself)| myself.has_slot(slot)).expect("a slot has an owner");
        let mut client = primary.client();
        let last_read = read_ledgers(&mut client, slot, Some(primary.index));
        let all = history.exchanges.iter().chain(&from_backups).chain([&last_read]);
        let mut exchanges: Vec<&Exchange> = all.filter(|exchange| exchange.request.slot == slot).collect();
        exchanges.sort_by_key(|exchange| exchange.ended);
        let (last, incidents) = (reads(&last_read).collect(), &history.incidents);
        let story = Story { slot, exchanges, last, incidents, roles: &roles, plan: &stage.plan };
        let has_lost = losses::check(&story);
        // The manual: after an interrupted key-by-key move, deleted keys can come back. A loss on one of its two nodes
        // takes only the keys of that node.
        let is_torn = story.key_moves().any(|is_interrupted| is_interrupted || has_lost || story.has_crashes());
        order::check(&story, is_torn);
        if !is_torn {
            losses::check_queue(&story);
            reference.check_modelled_keys(&story, &mut client);
        }
    }
    // A restart needs the data, and the memory check must not follow one.
    if stage.plan.persistence() != Persistence::None && stage.plan.stream("ending").chance(60) {
        contents::check_restart(stage);
    } else {
        memory::check(stage, baseline);
    }
}

/// Checks a recovered cluster with `replication-mode sync`, which has no excuses. Only the `forfeited` slots are left out.
pub fn check_sync_outcome(stage: &Stage, forfeited: &[u16]) {
    contents::expire_everything(stage);
    contents::check_replicas(stage);
    let (roles, history) = (stage.roles(), std::mem::take(&mut *stage.history()));
    let (mut reference, primaries) = (contents::Reference::start(), stage.cluster.roles());
    for slot in SLOTS.into_iter().filter(|slot| !forfeited.contains(slot)) {
        let (primary, _) = primaries.iter().find(|(_, myself)| myself.has_slot(slot)).expect("a slot has an owner");
        with_story(stage, &history, &roles, primary, slot, |story| check_strictly(story, primary, &mut reference));
    }
}

/// Checks a failover group that has recovered. With `is_strict` as [`check_sync_outcome`] does. Otherwise only that no
/// write is lost in a life without a failover by force, and without a crash that takes data.
pub fn check_group_outcome(stage: &Stage, primary: &Node, is_strict: bool) {
    contents::expire_everything(stage);
    contents::check_members(stage, primary);
    let (roles, history) = (stage.roles(), std::mem::take(&mut *stage.history()));
    let mut reference = contents::Reference::start();
    let takes_files = |one: &Incident| matches!(one.kind, IncidentKind::FailingDisk(_) | IncidentKind::Departure(_));
    let has_lost_files = history.incidents.iter().any(takes_files);
    for slot in SLOTS {
        with_story(stage, &history, &roles, primary, slot, |story| match is_strict {
            true => check_strictly(story, primary, &mut reference),
            false if story.has_crashes() || has_lost_files => {}
            false => {
                for exchange in story.exchanges.iter().filter(|exchange| is_answered(exchange)) {
                    let is_kept = appends(exchange).all(|(ledger, element, _)| story.is_kept(ledger, element));
                    assert!(is_kept, "a write is lost without a cause: {exchange}");
                }
            }
        });
    }
}

/// Reads what `primary` has of a slot in the end, and gives `check` all that is known of it.
fn with_story(
    stage: &Stage,
    history: &History,
    roles: &Roles,
    primary: &Node,
    slot: u16,
    check: impl FnOnce(&Story<'_>),
) {
    let last_read = read_ledgers(&mut primary.client(), slot, Some(primary.index));
    let mut exchanges: Vec<&Exchange> = history.exchanges.iter().filter(|one| one.request.slot == slot).collect();
    exchanges.push(&last_read);
    exchanges.sort_by_key(|exchange| exchange.ended);
    let (last, incidents) = (reads(&last_read).collect(), &history.incidents);
    check(&Story { slot, exchanges, last, incidents, roles, plan: &stage.plan });
}

/// No write is lost, no read is stale, and no element is taken twice.
fn check_strictly(story: &Story<'_>, primary: &Node, reference: &mut contents::Reference) {
    order::check_strictly(story);
    let mut takes = BTreeMap::new();
    for (element, second) in story.exchanges.iter().filter_map(|exchange| Some((taken(exchange)?, exchange))) {
        let first = takes.insert(element, second);
        assert!(first.is_none(), "an element is taken twice: {element}\n{}\n{second}", first.unwrap_or(second));
    }
    reference.check_modelled_keys(story, &mut primary.client());
}

/// Everything that is known of one slot.
struct Story<'s> {
    slot: u16,
    /// In the order of their ends. The last one has read all ledgers after the recovery.
    exchanges: Vec<&'s Exchange>,
    /// What the ledgers have in the end.
    last: BTreeMap<Ledger, Vec<u64>>,
    incidents: &'s [Incident],
    roles: &'s Roles,
    plan: &'s Plan,
}

impl Story<'_> {
    fn is_kept(&self, ledger: Ledger, element: u64) -> bool {
        self.last[&ledger].contains(&element)
    }

    /// For each key-by-key move of the slot, whether it was interrupted.
    fn key_moves(&self) -> impl Iterator<Item = bool> {
        self.incidents.iter().filter_map(|incident| match &incident.kind {
            IncidentKind::KeyMove { slots, is_interrupted, .. } if slots.contains(&self.slot) => {
                Some(*is_interrupted || incident.may_be_undone(self.incidents, self.plan.persistence()))
            }
            _ => None,
        })
    }

    /// Whether keys of the slot may have moved one by one during `incident`.
    fn is_key_move(&self, incident: &Incident) -> bool {
        matches!(&incident.kind, IncidentKind::KeyMove { slots, .. } if slots.contains(&self.slot))
    }

    /// Whether anything has happened that could lose a write which no ledger shows.
    fn has_crashes(&self) -> bool {
        let loses = |incident: &Incident| match incident.kind {
            IncidentKind::Restart(_, ending) => !self.plan.persistence().survives(ending),
            _ => false,
        };
        self.incidents.iter().any(loses) || self.roles.takeovers.iter().any(|takeover| !takeover.is_orderly)
    }
}

/// Reads all ledgers of a slot from a node on which nothing changes any more.
fn read_ledgers(client: &mut Client, slot: u16, node: Option<usize>) -> Exchange {
    let (began, calls) = (linux::now(), Ledger::ALL.map(|ledger| Call::read(slot, ledger)).to_vec());
    let answer = Answer::Replies(client.ask_all(&calls.iter().map(|call| &call.command).collect::<Vec<_>>()));
    let request = Request { slot, calls };
    let exchange = Exchange { request, node, began, ended: linux::now(), answer, replicas_count: 0, is_on_disk: false };
    linux::note(&exchange);
    exchange
}

/// Each call of the request, with its reply if it has one.
fn calls(exchange: &Exchange) -> impl Iterator<Item = (&Call, Option<&Value>)> {
    let replies = if let Answer::Replies(replies) = &exchange.answer { replies.as_slice() } else { &[] };
    exchange.request.calls.iter().enumerate().map(|(index, call)| (call, replies.get(index)))
}

/// What the request appends, with the new length of the ledger if the reply tells it.
fn appends(exchange: &Exchange) -> impl Iterator<Item = (Ledger, u64, Option<usize>)> {
    calls(exchange).flat_map(|(call, reply)| match call.meaning {
        Meaning::Append(ledger, element) => vec![(ledger, element, reply.and_then(|reply| ledger.length(reply)))],
        Meaning::AppendToListAndString(element) => [(Ledger::List, 0), (Ledger::String, 1)]
            .map(|(ledger, index)| (ledger, element, reply.and_then(|reply| ledger.length(&reply.items()[index]))))
            .to_vec(),
        _ => Vec::new(),
    })
}

/// The ledgers that the request has read, with their elements.
fn reads(exchange: &Exchange) -> impl Iterator<Item = (Ledger, Vec<u64>)> {
    calls(exchange).filter_map(|(call, reply)| match call.meaning {
        Meaning::Read(ledger) => Some((ledger, ledger.elements(reply?))),
        _ => None,
    })
}

/// The element that the request has taken from the queue.
fn taken(exchange: &Exchange) -> Option<u64> {
    let (_, reply) = calls(exchange).find(|(call, _)| call.meaning == Meaning::Take)?;
    reply.filter(|reply| !reply.is_nil()).map(element)
}

fn is_answered(exchange: &Exchange) -> bool {
    matches!(exchange.answer, Answer::Replies(_))
}
