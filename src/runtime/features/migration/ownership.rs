//! Keys follow ownership: a node that begins to lead deletes the keys that have moved to other nodes.
//!
//! `cluster::migration::ownership` has the rules, and `cluster::migration::receipts` the words between the nodes.
//!
//! ```text
//! core 0      begins a term. Requests for open slots wait (`MigrationView::unverified`)
//! each core   deletes the keys of slots that were seen to leave, and reports the slots of which it has keys
//! core 0      marks other shards' slots with keys as IMPORTING. Threads ask their owners, and the targets of
//!             MIGRATING slots, for receipts
//! each core   deletes the keys that have a receipt. Then the requests for these slots run
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use super::export::link_settings;
use super::link::{Peer, Report, Settings, TargetAttempt};
use super::{MigrationDriver, Said, TICK_MS, publish, revocations, send, state, state_mut, tell_first, unsaved_keys};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::cluster::machine::SetSlot;
use crate::cluster::membership::Membership;
use crate::cluster::migration::ownership::{Ownership, SlotRoles, may_be_slotcore};
use crate::cluster::migration::receipts::{self, Receipts};
use crate::engine::error::CommandError;
use crate::engine::flush;
use crate::engine::view::ConfirmedMoves;
use crate::resp::{Args, write_word};
use crate::runtime::features::events::Condition;
use crate::runtime::features::{Driver, FirstHost, Host, bus, retired};

/// Core 0's state.
#[derive(Default)]
pub(super) struct Custody {
    ownership: Ownership,
    receipts: Receipts,
    pub unsaved_keys: Vec<unsaved_keys::UnsavedKeys>,
    /// The view of the cluster at the last review.
    generation: Option<u64>,
    /// When the next review is due without a new view, in monotonic milliseconds.
    review_ms: Option<u64>,
    /// The slots that were foreign when the node had loaded its files. `None` once it has begun to serve.
    foreign_at_start: Option<SlotSet>,
    /// `None` while this node does not lead.
    term: Option<Term>,
}

/// The time in which this process leads its shard without a break.
struct Term {
    id: HexId,
    /// In monotonic milliseconds.
    begun_ms: u64,
    /// `None` when all cores have reported their slots.
    survey: Option<Survey>,
    checks: Vec<Check>,
}

struct Survey {
    /// The slots that were foreign when the term began.
    foreign: SlotSet,
    with_keys: SlotSet,
    missing_cores_count: usize,
    /// The keys come from a snapshot that an operator has made. They are left to `fix`.
    is_restore: bool,
}

/// The question to one node.
struct Check {
    node: HexId,
    /// Slots that move to that node, and slots of that node of which this one has keys.
    migrating: SlotSet,
    stray: SlotSet,
    /// `None` once it has answered.
    attempt: Option<TargetAttempt>,
    deleting_cores_count: usize,
}

impl Custody {
    /// The slots whose requests must wait if they are open on a primary.
    pub fn unverified(&self) -> SlotSet {
        let migrating = self.ownership.roles().migrating.iter();
        match &self.term {
            None => migrating.chain(self.foreign_at_start.iter().flat_map(SlotSet::iter)).collect(),
            Some(Term { survey: Some(survey), .. }) => migrating.chain(survey.foreign.iter()).collect(),
            Some(term) => term.checks.iter().flat_map(|one| one.migrating.iter().chain(one.stray.iter())).collect(),
        }
    }

    /// Whether it may yet turn out what kind of server this node's primary is, or the target of one of its slots.
    fn has_unknown_partner(&self, is_primary: bool) -> bool {
        let roles = self.ownership.roles();
        if is_primary { !roles.migrating.is_empty() } else { !roles.follows_slotcore }
    }

    pub fn confirmed_moves(&self) -> Option<Box<ConfirmedMoves>> {
        let target_ports = &self.ownership.roles().target_ports;
        let term = self.term.as_ref().filter(|_| !target_ports.is_empty())?;
        Some(Box::new(ConfirmedMoves { term: term.id, target_ports: target_ports.clone() }))
    }
}

pub(super) fn custody(host: &mut impl Host) -> &mut Custody {
    state_mut(host).custody.get_or_insert_default()
}

pub(super) fn receipts(host: &mut impl Host) -> &mut Receipts {
    &mut custody(host).receipts
}

pub(super) fn cluster(host: &impl FirstHost) -> Option<&Membership> {
    host.node().cluster.as_deref()
}

// ---- core 0: the node's own keys -------------------------------------------------------------------------------------

/// Follows the state of the cluster, and takes the answers of other nodes. Returns true if there were any.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    let Some(generation) = cluster(host).map(Membership::generation) else { return false };
    let is_current = |custody: &Custody| {
        custody.generation == Some(generation) && custody.review_ms.is_none_or(|ms| host.now_ms() < ms)
    };
    if !state(host).custody.as_deref().is_some_and(is_current) {
        follow_cluster(host);
    }
    custody(host).term.as_ref().is_some_and(|term| !term.checks.is_empty()) && poll_checks(host)
}

/// The node has loaded data. At its start, this must be called before it serves them.
pub(super) fn on_loaded(host: &mut impl FirstHost) {
    let is_start = custody(host).generation.is_none();
    review(host);
    if is_start && cluster(host).is_some_and(|cluster| cluster.state().myself().is_primary()) {
        let own = custody(host);
        own.foreign_at_start = Some(own.ownership.roles().foreign.clone());
    }
}

/// Takes note of the slots as they are now.
pub(super) fn review(host: &mut impl FirstHost) {
    let Some(cluster) = cluster(host) else { return };
    let roles = SlotRoles::of(cluster.state(), &host.node().migrations.hidden_slots());
    let own = custody(host);
    own.receipts.review(&roles);
    let abandoned = if own.term.is_some() { roles.abandoned_since(own.ownership.roles()) } else { Vec::new() };
    let targets: Vec<HexId> = own.ownership.roles().slotcore_targets().chain(roles.slotcore_targets()).collect();
    let is_source = own.term.is_some();
    if !own.ownership.review(roles).is_empty() {
        note_arrival(host);
    }
    unsaved_keys::note_moves(host, if is_source { &targets } else { &[] });
    abandoned.into_iter().for_each(|(slot, target)| revocations::revoke(host, target, slot));
}

/// CLUSTER SETSLOT has been accepted. The next one may undo it before the cluster's state is looked at again.
pub(super) fn on_slot_set(host: &mut impl FirstHost, slot: Slot, is_importing: bool) {
    if is_importing {
        // A new move begins. Its source may have served the keys of the last one meanwhile.
        receipts(host).revoke(slot);
    } else if custody(host).ownership.roles().migrating.contains(slot) {
        review(host);
    }
}

/// Keys have come from another shard. With save points, they must be in a snapshot soon.
pub(super) fn note_arrival(host: &mut impl FirstHost) {
    let (now_s, node) = (host.core().time.clock.unix().seconds(), host.node_mut());
    node.persistence.saving.note_arrival(&node.config, now_s);
}

#[cold]
fn follow_cluster(host: &mut impl FirstHost) {
    let Some(cluster) = cluster(host) else { return };
    let (generation, is_primary) = (cluster.generation(), cluster.state().myself().is_primary());
    let is_loading = host.core().view.disk.loading || Condition::Loading.holds(host);
    // Until replication has the new role too, deletions would not reach replicas.
    if is_loading || is_primary && host.core().view.replication.role.is_replica() {
        return;
    }
    review(host);
    let now_ms = host.now_ms();
    let own = custody(host);
    // What kind of server a node is becomes known without a new view.
    own.review_ms = own.has_unknown_partner(is_primary).then_some(now_ms + TICK_MS);
    own.generation = Some(generation);
    let foreign_at_start = own.foreign_at_start.take();
    match (is_primary, own.term.is_some()) {
        (true, false) => begin_term(host, foreign_at_start),
        (false, true) => end_term(host),
        _ => {}
    }
    publish(host);
}

fn begin_term(host: &mut impl FirstHost, foreign_at_start: Option<SlotSet>) {
    let (id, config) = (HexId::random(&mut host.core_mut().random), &host.core().view.config);
    let is_restore = foreign_at_start.is_some() && !config.is_persistent();
    let missing_cores_count = host.core().view.facts.cores_count;
    let governed = cluster(host).map(|cluster| cluster.state().map().governed_slots()).unwrap_or_default();
    let begun_ms = host.now_ms();
    let own = custody(host);
    let mut departed = Box::new(own.ownership.take_departed());
    if !is_restore {
        // The shard map gives a slot to another shard only with its keys.
        departed.extend(own.ownership.roles().foreign.common(&governed).iter());
    }
    let foreign = foreign_at_start.unwrap_or_else(|| own.ownership.roles().foreign.clone()).without(&departed);
    let survey = Survey { foreign, with_keys: SlotSet::new(), missing_cores_count, is_restore };
    own.term = Some(Term { id, begun_ms, survey: Some(survey), checks: Vec::new() });
    publish(host);
    MigrationDriver::send_to_all(host, || Said::Survey { term: id, departed: departed.clone() });
}

fn end_term(host: &mut impl Host) {
    let own = custody(host);
    own.receipts = Receipts::default();
    let checks = own.term.take().into_iter().flat_map(|term| term.checks);
    let threads: Vec<_> = checks.filter_map(|check| check.attempt).map(TargetAttempt::cancel).collect();
    retired::join_later(host, threads);
}

/// For how many milliseconds this process has led its shard without a break. 0 if it does not.
pub(super) fn term_age_ms(host: &mut impl FirstHost) -> u64 {
    let now_ms = host.now_ms();
    custody(host).term.as_ref().map_or(0, |term| now_ms - term.begun_ms)
}

fn term_named(host: &mut impl Host, id: HexId) -> Option<&mut Term> {
    custody(host).term.as_mut().filter(|term| term.id == id)
}

/// A core has keys of these slots.
pub(super) fn on_surveyed(host: &mut impl FirstHost, id: HexId, with_keys: &SlotSet) {
    let Some(Term { survey: open @ Some(_), .. }) = term_named(host, id) else { return };
    let is_last = |survey: &mut Survey| {
        survey.with_keys.extend(with_keys.iter());
        survey.missing_cores_count -= 1;
        survey.missing_cores_count == 0
    };
    let Some(survey) = open.take_if(is_last) else { return };
    let stray = survey.with_keys.common(&survey.foreign);
    let deletable = if survey.is_restore { SlotSet::new() } else { stray.clone() };
    let checks = plan_checks(host, &survey.with_keys, &deletable);
    let checks: Vec<Check> = checks.into_iter().filter_map(|check| ask(host, id, check)).collect();
    if let Some(term) = term_named(host, id) {
        term.checks = checks;
    }
    mark_importing(host, &stray);
    publish(host);
}

/// Opens slots of other nodes of which this one has keys, so that `check` reports them and `fix` sorts them out.
fn mark_importing(host: &mut impl Host, stray: &SlotSet) {
    if stray.is_empty() {
        return;
    }
    bus::step_with(host, |machine, now| {
        for slot in stray.iter() {
            let state = machine.state();
            let owner = state.owner(slot).filter(|_| !state.is_importing(slot)).map(|owner| state.node(owner).id);
            if owner.is_some_and(|owner| machine.set_slot(now, slot, SetSlot::Importing(owner), true).is_ok()) {
                tracing::info!("This node has keys of slot {slot}, which is another node's. Setting it to importing.");
            }
        }
    });
}

/// One check for each node that may have receipts for keys of this one.
fn plan_checks(host: &impl FirstHost, with_keys: &SlotSet, stray: &SlotSet) -> Vec<Check> {
    let Some(cluster) = cluster(host) else { return Vec::new() };
    let (state, mut by_node) = (cluster.state(), BTreeMap::<HexId, (SlotSet, SlotSet)>::new());
    for (slot, form) in
        cluster.machine().ownership().open_slots().into_iter().filter(|(slot, _)| with_keys.contains(*slot))
    {
        if let SetSlot::Migrating(target) = form {
            by_node.entry(target).or_default().0.insert(slot);
        }
    }
    for (slot, owner) in stray.iter().filter_map(|slot| Some((slot, state.node(state.owner(slot)?).id))) {
        by_node.entry(owner).or_default().1.insert(slot);
    }
    let may_have_receipts = |id: &HexId| {
        let node = state.find(id).map(|index| state.node(index));
        node.is_some_and(|node| !node.is_myself() && may_be_slotcore(node))
    };
    let check = |(node, (migrating, stray))| Check { node, migrating, stray, attempt: None, deleting_cores_count: 0 };
    by_node.into_iter().filter(|(id, _)| may_have_receipts(id)).map(check).collect()
}

fn ask(host: &mut impl FirstHost, term: HexId, check: Check) -> Option<Check> {
    let shard = cluster(host)?.state().myself().shard;
    match ask_about(host, check.node, &["RECEIPTS", term.as_str(), shard.as_str()], &check.migrating) {
        Ok(attempt) => Some(Check { attempt: Some(attempt), ..check }),
        Err(why) => {
            keep_unchecked(host, check.node, &check.migrating, &why);
            None
        }
    }
}

/// Sends `node` CLUSTER SYNCSLOTS with these words and slots, and waits for `cluster-node-timeout` at most.
pub(super) fn ask_about(
    host: &mut impl FirstHost,
    node: HexId,
    words: &[&str],
    slots: &SlotSet,
) -> Result<TargetAttempt, String> {
    let words = words.iter().map(|word| (*word).to_owned()).chain(slots.iter().map(|slot| slot.to_string()));
    let patience = Duration::from_millis(host.core().view.config.cluster_node_timeout.max(1));
    ask_within(host, node, words, patience)
}

/// Sends `node` CLUSTER SYNCSLOTS with these words, and waits for `patience` at most.
pub(super) fn ask_within(
    host: &mut impl FirstHost,
    node: HexId,
    words: impl IntoIterator<Item = String>,
    patience: Duration,
) -> Result<TargetAttempt, String> {
    let words: Vec<String> = ["CLUSTER", "SYNCSLOTS"].map(str::to_owned).into_iter().chain(words).collect();
    let settings = link_settings(host, Peer::Target, node, &words)?;
    TargetAttempt::begin(Settings { patience, ..settings }, host.waker())
}

/// This node serves its copies of the `migrating` slots from now on, so the receipts of `node` no longer apply to them.
fn keep_unchecked(host: &mut impl Host, node: HexId, migrating: &SlotSet, why: &str) {
    migrating.iter().for_each(|slot| revocations::revoke(host, node, slot));
    tracing::warn!("Node {node} has not said which keys it has got from this shard, so they all stay here: {why}");
}

fn poll_checks(host: &mut impl FirstHost) -> bool {
    let Some(term) = &mut custody(host).term else { return false };
    let answered = term.checks.iter_mut().find_map(|check| {
        let report = check.attempt.as_ref()?.outcome()?;
        Some((check.node, check.attempt.take()?.thread.retire(), report))
    });
    let (id, Some((node, thread, report))) = (term.id, answered) else { return false };
    retired::join_later(host, [thread]);
    let answer = match &report {
        Report::Answer(bytes) => receipts::split_answer(bytes).ok_or("its answer is too short"),
        Report::Refused(why) | Report::Failed(why) => Err(why.as_str()),
        Report::Connected | Report::Made(..) => Err("its answer is of another kind"),
    };
    match answer {
        Ok((slots, keys)) => delete_received(host, id, node, &slots, keys),
        Err(why) => {
            let migrating = check_of(host, id, node).map(|check| check.migrating.clone()).unwrap_or_default();
            keep_unchecked(host, node, &migrating, why);
            end_check(host, id, node);
        }
    }
    true
}

/// Has all cores delete what `node` has receipts for: whole slots that it still owns, and keys of slots that move to it.
fn delete_received(host: &mut impl FirstHost, term: HexId, node: HexId, received: &SlotSet, keys: &[u8]) {
    let cores_count = host.core().view.facts.cores_count;
    let Some(check) = check_of(host, term, node) else { return };
    check.deleting_cores_count = cores_count;
    let (migrating, stray) = (Box::new(check.migrating.clone()), check.stray.common(received));
    let owned = cluster(host).and_then(|cluster| cluster.state().node(cluster.state().find(&node)?).slots());
    let slots = Box::new(owned.map(|owned| owned.common(&stray)).unwrap_or_default());
    let (slots_count, keys_count) = (slots.count(), receipts::released_keys(keys).count());
    tracing::info!("Node {node} has receipts for {slots_count} slot(s) and {keys_count} key(s). Deleting old copies.");
    if slots_count > 0 {
        bus::step_with(host, |machine, now| {
            slots.iter().for_each(|slot| _ = machine.set_slot(now, slot, SetSlot::Stable, false))
        });
        let (now_s, own) = (host.core().time.clock.unix().seconds(), host.node_mut());
        own.persistence.saving.note_departure(&own.config, now_s);
    }
    let delete = || Said::Delete { term, node, slots: slots.clone(), migrating: migrating.clone(), keys: keys.into() };
    MigrationDriver::send_to_all(host, delete);
}

/// A core has deleted what `node` has receipts for.
pub(super) fn on_deleted(host: &mut impl FirstHost, term: HexId, node: HexId) {
    let Some(check) = check_of(host, term, node) else { return };
    check.deleting_cores_count -= 1;
    if check.deleting_cores_count == 0 {
        end_check(host, term, node);
    }
}

fn check_of(host: &mut impl Host, term: HexId, node: HexId) -> Option<&mut Check> {
    term_named(host, term)?.checks.iter_mut().find(|check| check.node == node)
}

fn end_check(host: &mut impl FirstHost, term: HexId, node: HexId) {
    term_named(host, term).into_iter().for_each(|term| term.checks.retain(|check| check.node != node));
    publish(host);
    host.carry_out_effects();
}

// ---- core 0: receipts for other nodes --------------------------------------------------------------------------------

/// These slots have come as a whole from the node `source`.
pub(super) fn note_received(host: &mut impl FirstHost, slots: &SlotSet, source: HexId) {
    let state = cluster(host).map(Membership::state);
    if let Some(shard) = state.and_then(|state| Some(state.node(state.find(&source)?).shard)) {
        custody(host).receipts.note_slots(slots, shard);
    }
}

/// CLUSTER SYNCSLOTS RELEASE term db key [key ...]. Keys of slots that are not IMPORTING are passed over.
pub(super) fn hear_release(host: &mut impl FirstHost, client: ClientRef, args: &Args<'_>) -> Result<(), CommandError> {
    let (term, db) = term_and_database(args)?;
    let sources = sources_of_open_slots(host);
    for key in args.iter().skip(5) {
        if let Some(shard) = sources.get(&key_slot(key)) {
            custody(host).receipts.note_key(*shard, term, db, key);
        }
    }
    send(host, client, b"+OK\r\n".into());
    Ok(())
}

/// The first two arguments of RELEASE and DISCARD.
pub(super) fn term_and_database(args: &Args<'_>) -> Result<(HexId, u16), CommandError> {
    let db = args.get(4).and_then(parse_i64).and_then(|db| u16::try_from(db).ok());
    args.get(3).and_then(HexId::parse).zip(db).ok_or(CommandError::Syntax)
}

/// The slots that the arguments from `first` on name.
pub(super) fn slots_from(args: &Args<'_>, first: usize) -> Result<SlotSet, CommandError> {
    let slots = args.iter().skip(first).map(|word| parse_i64(word).and_then(Slot::checked));
    slots.collect::<Option<_>>().ok_or(CommandError::InvalidSlot)
}

/// CLUSTER SYNCSLOTS RECEIPTS term shard [slot ...].
pub(super) fn hear_question(host: &mut impl FirstHost, client: ClientRef, args: &Args<'_>) -> Result<(), CommandError> {
    let id = |at| args.get(at).and_then(HexId::parse).ok_or(CommandError::Syntax);
    let (term, shard) = (id(3)?, id(4)?);
    let slots = slots_from(args, 5)?;
    review(host);
    let open = slots.common(&sources_of_open_slots(host).into_keys().collect());
    let (answer, mut reply) = (custody(host).receipts.answer(shard, term, &open), Vec::new());
    write_word(&mut reply, [answer.as_slice()].into_iter());
    send(host, client, reply);
    Ok(())
}

/// MIGRATE has taken keys of a slot away that is not MIGRATING.
pub(super) fn on_keys_left(host: &mut impl Host, slot: Slot) {
    custody(host).receipts.forget(slot);
}

/// The slots that are IMPORTING on this primary, each with the shard of its source.
pub(super) fn sources_of_open_slots(host: &impl FirstHost) -> BTreeMap<Slot, HexId> {
    let Some(cluster) = cluster(host).filter(|cluster| cluster.state().myself().is_primary()) else {
        return BTreeMap::new();
    };
    let source = |(slot, form)| match form {
        SetSlot::Importing(id) => Some((slot, cluster.state().node(cluster.state().find(&id)?).shard)),
        _ => None,
    };
    cluster.machine().ownership().open_slots().into_iter().filter_map(source).collect()
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Deletes this core's keys of the `departed` slots, and tells core 0 of which slots it has keys then.
pub(super) fn survey(host: &mut impl Host, term: HexId, departed: &SlotSet) {
    bus::drop_slots(host, departed);
    let used = host.core().keyspace.used_slots(&SlotSet::full());
    tell_first(host, Said::Surveyed { term, with_keys: Box::new(used.into_iter().map(|(_, slot)| slot).collect()) });
}

/// Deletes this core's keys of `slots`, and those of the released `keys` that are in the `migrating` slots.
pub(super) fn delete(host: &mut impl Host, slots: &SlotSet, migrating: &SlotSet, keys: &[u8]) {
    let keys = receipts::released_keys(keys).filter(|(_, key)| migrating.contains(key_slot(key)));
    flush::drop_moved_keys(host.core_mut(), keys);
    bus::drop_slots(host, slots);
}
