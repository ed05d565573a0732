//! What a node does next, given what it and the others say. Pure: values in, steps out.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::super::place::Place;
use super::super::plan::{PRIMARIES_MIN, plan};
use super::super::topology::{KnownNode, SlotRange, View};
use crate::admin::trees::CollectTree;
use crate::base::hex::HexId;
use crate::base::slot::{SLOTS_COUNT, SlotSet};

/// The addresses must have been the same for so many looks before a cluster is formed of them: everybody who forms one then has
/// had the time to see the same.
pub const LOOKS_TO_FORM: u32 = 3;
/// A node whose address nobody answers at keeps others from finding their roles for so many looks only.
const LOOKS_TO_GIVE_UP: u32 = 15;

/// What a node that answered says.
#[derive(Clone)]
pub struct Told {
    pub address: SocketAddr,
    pub place: Place,
    pub view: View,
    pub has_keys: bool,
    /// Its config epoch; 0 for none.
    pub epoch: u64,
}

impl Told {
    fn id(&self) -> HexId {
        self.view.myself().id
    }
}

/// What a node knows when it decides.
pub struct Situation<'a> {
    /// Its own view.
    pub me: &'a View,
    pub has_keys: bool,
    /// Where nodes are, by name.
    pub resolved: &'a BTreeSet<SocketAddr>,
    /// For so many looks.
    pub same_looks: u32,
    /// Those that were asked and answered, by address, this node among them; all that are not known and well have been asked.
    pub told: &'a [Told],
    /// Whether all addresses are of nodes that this node knows.
    pub all_known: bool,
    /// Replicas for each primary.
    pub replicas: usize,
    /// This process has been a member before: somebody has taken the node out of its cluster since.
    pub was_member: bool,
    /// Nodes that were well when they were taken out of the cluster, a short while ago: they are not met.
    pub removed: Vec<HexId>,
    /// The IP addresses and bus ports of nodes that want to join, and cannot prove the password.
    pub refused: Vec<(String, u64)>,
}

/// One thing to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing until something changes; the reason is for the log.
    Wait(String),
    /// Make a cluster of all who answered, in this order.
    Form(Vec<Claim>),
    /// Let this node meet the one there.
    Meet(SocketAddr),
}

/// What one node is given when a cluster is formed.
#[derive(Debug, PartialEq, Eq)]
pub struct Claim {
    pub address: SocketAddr,
    /// `None`: it has one.
    pub epoch: Option<u64>,
    /// `None`: it has them, or gets none.
    pub slots: Option<SlotRange>,
}

/// The steps of one look.
pub fn decide(situation: &Situation<'_>) -> Vec<Step> {
    let views = situation.told.iter().map(|told| &told.view).chain([situation.me]);
    if assigned(views).count() < SLOTS_COUNT {
        return vec![form(situation)];
    }
    if is_alone(situation.me) {
        return vec![join(situation)];
    }
    let mut steps: Vec<Step> = situation
        .told
        .iter()
        .filter(|told| wants_meeting(situation, told))
        .map(|told| Step::Meet(told.address))
        .collect();
    if steps.is_empty() && situation.me.settled().count() == 1 {
        let is_rival = situation.told.iter().any(|told| told.view.settled().count() > 1);
        let why = "this node knows nobody, and has slots that a cluster serves; if its data can go, delete its files";
        steps.extend(introduce(situation).or_else(|| is_rival.then(|| Step::Wait(why.to_owned()))));
    }
    steps
}

/// The slots that somebody is known to serve, whether it answers or not.
fn assigned<'a>(views: impl Iterator<Item = &'a View>) -> SlotSet {
    views.flat_map(View::settled).flat_map(KnownNode::served).collect()
}

/// Knows nobody and serves nothing.
fn is_alone(view: &View) -> bool {
    view.settled().count() == 1 && view.myself().slots.is_empty()
}

// ---- forming ----------------------------------------------------------------------------------------------------------

/// There is no cluster: this node forms it, or waits for the one that does.
fn form(situation: &Situation<'_>) -> Step {
    let wait = |why: String| Step::Wait(why);
    let told = situation.told;
    let needed = PRIMARIES_MIN.saturating_mul(situation.replicas.saturating_add(1));
    if let Some(silent) = situation.resolved.iter().find(|address| !told.iter().any(|told| told.address == **address)) {
        return wait(format!("{silent} does not answer yet"));
    }
    if told.len() < needed {
        return wait(format!("{} of at least {needed} nodes are there", told.len()));
    }
    let ids: BTreeSet<HexId> = told.iter().map(Told::id).collect_tree();
    if ids.len() < told.len() {
        return wait("two addresses lead to the same node, or to copies of it".to_owned());
    }
    if situation.same_looks < LOOKS_TO_FORM {
        return wait("the addresses have changed just now".to_owned());
    }
    match told.first() {
        Some(lowest) if lowest.id() == situation.me.myself().id => {}
        Some(lowest) => return wait(format!("{} forms the cluster", lowest.address)),
        None => return wait("nobody answers".to_owned()),
    }
    for one in told {
        if one.has_keys {
            return wait(format!("{} has keys and is in no cluster; if they can go, send it FLUSHALL", one.address));
        }
        if let Some(foreign) = one.view.settled().find(|node| !ids.contains(&node.id)) {
            return wait(format!("{} knows {}, which is not among those that are here", one.address, foreign.id));
        }
    }
    claims(situation).map_or_else(wait, Step::Form)
}

/// Who gets what. What an earlier attempt has given, by this node before it was started again, stays if the plan is the same.
fn claims(situation: &Situation<'_>) -> Result<Vec<Claim>, String> {
    let told = situation.told;
    let places: Vec<Place> = told.iter().map(|told| told.place.clone()).collect();
    let plan = plan(&places, situation.replicas);
    let taken: Vec<u64> = told.iter().map(|told| told.epoch).collect();
    let mut free = (1..).filter(|epoch| !taken.contains(epoch));
    let claim = |(number, told): (usize, &Told)| {
        let planned = plan.primaries.iter().find(|primary| primary.node == number);
        let planned = planned.map(|primary| (primary.first, primary.last));
        let slots = match (told.view.myself().slots.as_slice(), planned) {
            ([], planned) => planned,
            ([has], Some(planned)) if *has == planned => None,
            _ => return Err(format!("{} serves slots that the plan does not give it; reset the nodes", told.address)),
        };
        let epoch = if told.epoch == 0 { free.next() } else { None };
        Ok(Claim { address: told.address, epoch, slots })
    };
    told.iter().enumerate().map(claim).collect()
}

// ---- being a member ----------------------------------------------------------------------------------------------------

/// This node is new and there is a cluster.
fn join(situation: &Situation<'_>) -> Step {
    if situation.has_keys {
        return Step::Wait("this node has keys and is in no cluster; if they can go, send it FLUSHALL".to_owned());
    }
    if situation.was_member {
        return Step::Wait("this node was taken out of its cluster; to let it join again, start it again".to_owned());
    }
    match situation.told.iter().find(|told| !is_alone(&told.view)) {
        Some(member) => Step::Meet(member.address),
        None => Step::Wait("no member of the cluster answers".to_owned()),
    }
}

/// This node serves slots and knows nobody: whoever formed the cluster ended before the introductions. The others are in the same
/// position, or have met. All go to the lowest address, which waits. Nobody has slots of another's, so nobody loses any.
fn introduce(situation: &Situation<'_>) -> Option<Step> {
    let mine = assigned([situation.me].into_iter());
    let served = |told: &&Told| assigned([&told.view].into_iter());
    let first = situation.told.iter().find(|told| served(told).count() > 0)?;
    let is_free = first.id() != situation.me.myself().id && served(&first).common(&mine).count() == 0;
    is_free.then_some(Step::Meet(first.address))
}

/// Whether this member must make itself known to the other node: one that was forgotten while it was away and is back, or one that is
/// at another address than others think. Newcomers come by themselves unless they need an invitation, and nodes of other
/// clusters are left alone.
fn wants_meeting(situation: &Situation<'_>, told: &Told) -> bool {
    let me = situation.me;
    if told.id() == me.myself().id || situation.removed.contains(&told.id()) {
        return false;
    }
    match me.get(told.id()) {
        Some(node) => !is_well(node),
        None if is_alone(&told.view) => {
            let bus = (told.address.ip().to_string(), told.view.myself().bus_port.into());
            !told.has_keys && situation.refused.contains(&bus)
        }
        None => told.view.settled().any(|node| node.id != told.id() && me.get(node.id).is_some()),
    }
}

/// Reached, and taken for alive.
pub fn is_well(node: &KnownNode) -> bool {
    node.is_myself || node.is_connected && !node.has_failed && !node.may_have_failed && !node.has_no_address
}

/// Whether roles can be given out: this node knows who serves every slot, and nodes have stopped arriving.
pub fn is_settled(situation: &Situation<'_>) -> bool {
    let looks = if situation.all_known { LOOKS_TO_FORM } else { LOOKS_TO_GIVE_UP };
    situation.same_looks >= looks && assigned([situation.me].into_iter()).count() == SLOTS_COUNT
}

/// Failed, or without an address because another node answers where it was. Redis never marks such a node as failed.
pub fn is_lost(node: &KnownNode) -> bool {
    node.has_failed || node.has_no_address
}

/// The nodes that nobody will see again by this node's view: lost, and not at any of the addresses.
pub fn departed(me: &View, ids_there: &BTreeSet<HexId>) -> Vec<HexId> {
    let gone = |node: &&KnownNode| is_lost(node) && !node.is_myself && !ids_there.contains(&node.id);
    me.settled().filter(gone).map(|node| node.id).collect()
}

/// Whether others can forget this node: it serves nothing.
pub fn serves_nothing(me: &View, id: HexId) -> bool {
    me.get(id).is_some_and(|node| node.slots.is_empty())
}

/// Whether slots are unserved until this node returns: it has some, and no replica that could take over.
pub fn is_irreplaceable(me: &View, id: HexId) -> bool {
    !serves_nothing(me, id) && !me.settled().any(|node| node.primary == Some(id) && !is_lost(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOWEST: &str = "127.0.0.1:7001";

    /// An id that begins with the number.
    fn id(number: usize) -> String {
        format!("{number:02x}{}", "0".repeat(38))
    }

    fn hex(number: usize) -> HexId {
        HexId::parse(id(number).as_bytes()).unwrap()
    }

    /// A line of CLUSTER NODES: `flags` and the words behind the link.
    fn line(number: usize, flags: &str, primary: Option<usize>, slots: &str) -> String {
        let primary = primary.map_or("-".to_owned(), id);
        format!("{} 127.0.0.1:{}@1 {flags} {primary} 0 0 1 connected {slots}", id(number), 7000 + number)
    }

    fn address(number: usize) -> SocketAddr {
        format!("127.0.0.1:{}", 7000 + number).parse().unwrap()
    }

    fn view(lines: &[String]) -> View {
        View::parse(lines.join("\n").as_bytes()).unwrap()
    }

    fn alone(number: usize) -> Told {
        told(number, &[line(number, "myself,master", None, "")])
    }

    fn told(number: usize, lines: &[String]) -> Told {
        let place = Place::from(address(number).ip());
        Told { address: address(number), place, view: view(lines), has_keys: false, epoch: 0 }
    }

    /// Three primaries with all slots, of which `me` is one or not, and these lines more.
    fn cluster(me: usize, more: &[String]) -> Vec<String> {
        let ranges = ["0-5460", "5461-10922", "10923-16383"];
        let primaries = (1..=3)
            .zip(ranges)
            .map(|(number, slots)| line(number, if number == me { "myself,master" } else { "master" }, None, slots));
        primaries.chain(more.iter().cloned()).collect()
    }

    fn steps(told: &[Told], me: usize, change: impl FnOnce(&mut Situation<'_>)) -> Vec<Step> {
        steps_at(&told.iter().map(|told| told.address).collect(), told, me, change)
    }

    fn steps_at(
        resolved: &BTreeSet<SocketAddr>,
        told: &[Told],
        me: usize,
        change: impl FnOnce(&mut Situation<'_>),
    ) -> Vec<Step> {
        let me = &told.iter().find(|told| told.address == address(me)).unwrap().view;
        let mut situation = Situation {
            me,
            has_keys: false,
            resolved,
            same_looks: LOOKS_TO_FORM,
            told,
            all_known: true,
            replicas: 1,
            was_member: false,
            removed: Vec::new(),
            refused: Vec::new(),
        };
        change(&mut situation);
        decide(&situation)
    }

    fn waits(steps: &[Step], why: &str) {
        assert!(matches!(steps, [Step::Wait(said)] if said.contains(why)), "{why}: {steps:?}");
    }

    #[test]
    fn the_lowest_address_forms_when_all_are_there_and_empty() {
        let six: Vec<Told> = (1..=6).map(alone).collect();
        let [Step::Form(claims)] = &steps(&six, 1, |_| ())[..] else { panic!() };
        assert_eq!(claims.iter().map(|claim| claim.epoch).collect::<Vec<_>>(), (1..=6).map(Some).collect::<Vec<_>>());
        let slots: usize =
            claims.iter().filter_map(|claim| claim.slots).map(|(first, last)| last.index() - first.index() + 1).sum();
        assert_eq!((slots, claims.iter().filter(|claim| claim.slots.is_some()).count()), (SLOTS_COUNT, 3));
        waits(&steps(&six, 2, |_| ()), &format!("{LOWEST} forms"));
        waits(&steps(&six, 1, |situation| situation.same_looks = LOOKS_TO_FORM - 1), "changed just now");
        waits(&steps(&six, 1, |situation| situation.replicas = 2), "6 of at least 9");
        let more: BTreeSet<SocketAddr> = (1..=7).map(address).collect();
        waits(&steps_at(&more, &six, 1, |_| ()), "127.0.0.1:7007 does not answer");
    }

    #[test]
    fn what_is_not_empty_is_left_alone() {
        let six = || (1..=6).map(alone).collect::<Vec<Told>>();
        let mut keys = six();
        keys[3].has_keys = true;
        waits(&steps(&keys, 1, |_| ()), "127.0.0.1:7004 has keys");
        let mut foreign = six();
        foreign[2].view = view(&[line(3, "myself,master", None, ""), line(9, "master", None, "")]);
        waits(&steps(&foreign, 1, |_| ()), "127.0.0.1:7003 knows 09");
        let mut twice = six();
        twice[5].view = twice[4].view.clone();
        waits(&steps(&twice, 1, |_| ()), "same node");
        let mut other_slots = six();
        other_slots[1].view = view(&[line(2, "myself,master", None, "7")]);
        waits(&steps(&other_slots, 1, |_| ()), "the plan does not give it");
    }

    #[test]
    fn who_dies_while_forming_goes_on() {
        let mut six: Vec<Told> = (1..=6).map(alone).collect();
        six[0] = told(1, &[line(1, "myself,master", None, "0-5460")]);
        (six[0].epoch, six[1].epoch) = (1, 2);
        let [Step::Form(claims)] = &steps(&six, 1, |_| ())[..] else { panic!() };
        assert_eq!((claims[0].epoch, claims[0].slots, claims[1].epoch), (None, None, None));
        assert_eq!(claims[2].epoch, Some(3));
        assert!(claims[1].slots.is_some() && claims[2].slots.is_some());
    }

    #[test]
    fn a_member_invites_only_a_newcomer_that_it_has_refused() {
        let nodes = [told(1, &cluster(1, &[])), alone(4)];
        assert_eq!(steps(&nodes, 1, |_| {}), []);
        let refuse = |situation: &mut Situation<'_>| situation.refused = vec![("127.0.0.1".to_owned(), 1)];
        assert_eq!(steps(&nodes, 1, refuse), [Step::Meet(address(4))]);
    }

    #[test]
    fn nodes_with_slots_that_were_never_introduced_meet_the_lowest() {
        let ranges = ["0-5460", "5461-10922", "10923-16383"];
        let dealt = |number: usize| told(number, &[line(number, "myself,master", None, ranges[number - 1])]);
        let there = [dealt(1), dealt(2), dealt(3), alone(4)];
        assert_eq!(
            (1..=4).map(|me| steps(&there, me, |_| ())).collect::<Vec<_>>(),
            [vec![], vec![Step::Meet(address(1))], vec![Step::Meet(address(1))], vec![Step::Meet(address(1))]]
        );
        // One that others have replaced meanwhile is no founder.
        let there = [told(1, &cluster(1, &[])), told(4, &[line(4, "myself,master", None, "0-5460")])];
        waits(&steps(&there, 4, |_| ()), "has slots that a cluster serves");
    }

    #[test]
    fn a_newcomer_meets_a_member_and_one_with_keys_does_not() {
        let there = [told(1, &cluster(1, &[])), told(2, &cluster(2, &[])), told(3, &cluster(3, &[])), alone(4)];
        assert_eq!(steps(&there, 4, |_| ()), [Step::Meet(address(1))]);
        waits(&steps(&there, 4, |situation| situation.has_keys = true), "has keys");
        waits(&steps(&there, 4, |situation| situation.was_member = true), "taken out of its cluster");
        // The members leave that to it.
        assert_eq!(steps(&there, 1, |_| ()), []);
    }

    #[test]
    fn who_was_forgotten_or_has_moved_is_met_and_strangers_are_not() {
        let back = told(4, &[line(4, "myself,slave", Some(1), ""), line(1, "master", None, "0-5460")]);
        let stranger = told(5, &[line(5, "myself,master", None, ""), line(9, "master", None, "")]);
        let there = [
            told(1, &cluster(1, &[line(6, "slave,fail", Some(2), "")])),
            back,
            stranger,
            told(
                6,
                &cluster(2, &[line(6, "myself,slave", Some(2), "")])
                    .into_iter()
                    .map(|line| if line.contains("myself,master") { line.replace("myself,", "") } else { line })
                    .collect::<Vec<_>>(),
            ),
        ];
        assert_eq!(steps(&there, 1, |_| ()), [Step::Meet(address(4)), Step::Meet(address(6))]);
        assert_eq!(steps(&there, 1, |situation| situation.removed = vec![hex(4)]), [Step::Meet(address(6))]);
    }

    #[test]
    fn roles_wait_for_nodes_that_are_arriving_but_not_for_ever() {
        let there = [told(4, &cluster(4, &[line(4, "myself,master", None, "")]))];
        let settles = |all_known: bool, same_looks: u32| {
            let mut answer = false;
            steps(&there, 4, |situation| {
                (situation.all_known, situation.same_looks) = (all_known, same_looks);
                answer = is_settled(situation);
            });
            answer
        };
        assert!(settles(true, LOOKS_TO_FORM) && settles(false, LOOKS_TO_GIVE_UP));
        assert!(!settles(true, 1) && !settles(false, LOOKS_TO_FORM));
    }

    #[test]
    fn only_lost_nodes_that_are_nowhere_have_departed() {
        let lines = cluster(
            1,
            &[
                line(4, "slave,fail", Some(1), ""),
                line(5, "slave,fail", Some(1), ""),
                line(6, "slave,fail?", Some(1), ""),
                line(7, "master,fail", None, ""),
                line(8, "slave,noaddr", Some(1), ""),
            ],
        );
        let mut lines = lines;
        lines[2] = line(3, "master,fail", None, "10923-16383");
        let view = view(&lines);
        let departed = departed(&view, &BTreeSet::from([hex(5)]));
        assert_eq!(departed, [hex(3), hex(4), hex(7), hex(8)]);
        assert_eq!(departed.iter().map(|id| serves_nothing(&view, *id)).collect::<Vec<_>>(), [false, true, true, true]);
    }
}
