//! A duplicate asks the voters whether the other process has gone, and then takes its place.
//!
//! ```text
//! duplicate   asks, twice a second and without its id  ->  each member  ->  tells the original that it has a clone
//! original    remembers the clone, and tells all members the version of its files when it shuts down
//! ```
//!
//! More than half of the other voters must have the process as failing, and no member may hear it. So no majority is left for
//! it. If it has left slots, the duplicate takes them only if it has started with the very same files. After a crash nobody
//! knows that, so the duplicate waits until a replica has taken over, or until the original is back.

use std::collections::BTreeMap;

use super::{Peers, links, stand_in};
use crate::base::hex::HexId;
use crate::cluster::clones::{FilesVersion, Vacancy, VacancyAnswer};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::standing::ProcessMark;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// A member is asked, or dialled, again after so long.
const ASK_INTERVAL_MS: u64 = 500;

/// This node's part, as a duplicate or as an original.
#[derive(Clone, Default)]
pub(super) struct Vacancies {
    /// A clone has asked since this process started.
    has_clone: bool,
    inquiries: BTreeMap<HexId, Inquiry>,
    /// The log has said that this duplicate may lack writes.
    has_warned: bool,
}

/// A duplicate's questions to one member.
#[derive(Clone)]
struct Inquiry {
    link: LinkId,
    /// When the link was dialled or the last question was sent, in monotonic milliseconds.
    asked_ms: u64,
    is_answered: bool,
    answer: Option<VacancyAnswer>,
}

impl Peers {
    /// Whether a clone waits for the end of this process.
    pub fn has_clone(&self) -> bool {
        self.duplicates.vacancies.has_clone
    }
}

// ---- the original ---------------------------------------------------------------------------------------------------

/// Tells the members with which files this process ends.
pub fn tell_last_files(scope: &mut Scope<'_, Peers>, files: FilesVersion) {
    scope.broadcast(Body::Sync(Box::new(SyncMessage::Files(files))), &ClusterNode::is_slotcore);
}

/// A member has kept a clone of this node out.
pub fn handle_clone(scope: &mut Scope<'_, Peers>, clone: ProcessMark) {
    scope.outbox.is_unsaved |= scope.state.clones.known.add(clone);
    scope.own.duplicates.vacancies.has_clone = true;
}

// ---- the members ----------------------------------------------------------------------------------------------------

/// Tells a member that this process is its clone.
pub(super) fn report_clone(scope: &mut Scope<'_, Peers>, member: NodeIndex, clone: Option<ProcessMark>) {
    if let Some(clone) = clone.filter(|_| scope.state.node(member).is_slotcore()) {
        scope.send_to(member, Body::Sync(Box::new(SyncMessage::Clone(clone))));
    }
}

/// Answers a duplicate that asks whether the id `node` is free.
pub(super) fn answer(scope: &mut Scope<'_, Peers>, now: Now, link: LinkId, header: &Header, node: HexId) {
    let is_voter = scope.state.is_voter(scope.state.myself());
    let voters_count = count_other_voters(scope.state, &node);
    let vacancy = match scope.state.find(&node) {
        Some(NodeIndex::MYSELF) => Vacancy::Taken,
        Some(member) => {
            // Not every member of a large cluster needs to say it.
            report_clone(
                scope,
                member,
                header.kin.and_then(|kin| kin.process).filter(|_| is_voter || voters_count == 0),
            );
            vacancy_of(scope.state, now, member)
        }
        // A group forgets a silent node once it is no voter, and takes it in again. A cluster does neither by itself.
        None if scope.state.map().is_group() => Vacancy::Free,
        None => Vacancy::Taken,
    };
    scope.send(link, Body::Sync(Box::new(SyncMessage::Vacancy(VacancyAnswer { vacancy, is_voter, voters_count }))));
}

fn count_other_voters(state: &ClusterState, id: &HexId) -> usize {
    match state.is_in_group() {
        true => state.map().group.iter().filter(|voter| *voter != id).count(),
        false => state.nodes().iter().filter(|node| node.id != *id && state.is_voter(node)).count(),
    }
}

fn vacancy_of(state: &ClusterState, now: Now, member: NodeIndex) -> Vacancy {
    let node = state.node(member);
    let is_failing = node.is_unreachable() && now.ms.saturating_sub(node.contact.data_ms) > state.timeout_ms();
    // Another server remembers no clone, so it could not take its place back.
    if !is_failing || node.contact.has_spoken && !node.is_slotcore() {
        return Vacancy::Taken;
    }
    if node.slots_count() == 0 {
        return Vacancy::Free;
    }
    let is_only_copy = state.replicas_of(member).next().is_none();
    Vacancy::Slots(
        node.config_epoch(),
        if is_only_copy { node.contact.last_process.files } else { FilesVersion::Unknown },
    )
}

// ---- the duplicate --------------------------------------------------------------------------------------------------

/// The periodic work of a duplicate, which has no other: asks the members, and returns to the bus when the voters agree.
pub fn tick_inquiries(scope: &mut Scope<'_, Peers>, now: Now) {
    let members: Vec<NodeIndex> =
        scope.state.indexes().skip(1).filter(|index| !scope.state.node(*index).is_in_handshake()).collect();
    members.iter().for_each(|member| inquire(scope, now, *member));
    let answers: Vec<VacancyAnswer> =
        scope.own.duplicates.vacancies.inquiries.values().filter_map(|inquiry| inquiry.answer).collect();
    let Some(answers) = deciding_answers(&answers, members.len()) else { return };
    let (myself, own_files) = (scope.state.myself(), scope.own.duplicates.data.first_files);
    let is_own = |answer: &&Vacancy| match **answer {
        Vacancy::Slots(epoch, files) => {
            myself.is_primary() && epoch == myself.config_epoch() && files.is_same_as(own_files)
        }
        _ => false,
    };
    let has_same_data = answers.iter().all(|answer| is_own(&answer));
    if has_same_data || answers.iter().all(|answer| *answer == Vacancy::Free) {
        scope.own.duplicates.vacancies = Vacancies::default();
        stand_in::begin(scope, now, has_same_data);
    } else if !std::mem::replace(&mut scope.own.duplicates.vacancies.has_warned, true) {
        tracing::warn!(
            "The other process with this node's id has failed, and may have newer data. This one waits until that is back, or \
             until a replica has taken over. To serve the data of this one instead, restart it."
        );
    }
}

/// This process has left the bus, so it is no original.
pub(super) fn forget_clones(scope: &mut Scope<'_, Peers>) {
    scope.state.clones = Default::default();
    scope.own.duplicates.vacancies = Vacancies::default();
}

/// Takes a packet that a duplicate has received. Returns false if it has not come over the link of an inquiry.
pub(super) fn handle_answer(scope: &mut Scope<'_, Peers>, link: LinkId, header: &Header, body: &Body) -> bool {
    let Some(inquiry) = scope.own.duplicates.vacancies.inquiries.get_mut(&header.sender).filter(|one| one.link == link)
    else {
        return false;
    };
    if let Body::Sync(message) = body
        && let SyncMessage::Vacancy(answer) = **message
    {
        (inquiry.answer, inquiry.is_answered) = (Some(answer), true);
    }
    true
}

/// Sends the question over a link.
pub(super) fn ask(scope: &mut Scope<'_, Peers>, link: LinkId) {
    let node = scope.state.myself().id;
    scope.send_anonymously(link, Body::Sync(Box::new(SyncMessage::AskVacancy(node))));
}

/// The answers of the other voters, or of all members if there is no other voter. `None` unless they are a majority, and no
/// member hears the other process.
fn deciding_answers(answers: &[VacancyAnswer], members_count: usize) -> Option<Vec<Vacancy>> {
    let voters_count = answers.iter().map(|answer| answer.voters_count).max()?;
    let deciding = answers.iter().filter(|answer| answer.is_voter || voters_count == 0);
    let deciding: Vec<Vacancy> = deciding.map(|answer| answer.vacancy).collect();
    let is_majority = 2 * deciding.len() > if voters_count == 0 { members_count } else { voters_count };
    (is_majority && answers.iter().all(|answer| answer.vacancy != Vacancy::Taken)).then_some(deciding)
}

/// Dials a member, or asks it again. Servers that do not know the question log it, so each link has one open question at most.
fn inquire(scope: &mut Scope<'_, Peers>, now: Now, member: NodeIndex) {
    let (id, timeout_ms) = (scope.state.node(member).id, scope.state.timeout_ms());
    if let Some(inquiry) = scope.own.duplicates.vacancies.inquiries.get_mut(&id) {
        let (link, waited_ms) = (inquiry.link, now.ms.saturating_sub(inquiry.asked_ms));
        let is_open = scope.own.links.contains_key(&link);
        inquiry.answer.take_if(|_| !is_open);
        if waited_ms < ASK_INTERVAL_MS || is_open && !inquiry.is_answered && waited_ms <= timeout_ms {
            return;
        }
        if is_open && inquiry.is_answered {
            (inquiry.asked_ms, inquiry.is_answered) = (now.ms, false);
            return ask(scope, link);
        }
        links::close(scope, link);
    }
    if !scope.state.node(member).address.ip.is_empty() {
        let link = links::connect_aside(scope, now, member);
        scope
            .own
            .duplicates
            .vacancies
            .inquiries
            .insert(id, Inquiry { link, asked_ms: now.ms, is_answered: false, answer: None });
    }
}
