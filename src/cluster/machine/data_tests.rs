//! Who may take over, with which data, and when: one replica, with its primary and siblings as packets would describe them.

use super::scope::Others;
use super::{DataFacts, FailoverKind, LinkId, Machine, Now, UpstreamFacts, data, failover, ownership, peers, step};
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::leadership::{HistoryMark, HistoryPlace};
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::contact::SyncContact;
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::settings::ClusterSettings;
use crate::cluster::standing::Standing;
use crate::cluster::state::ClusterState;
use crate::config::Config;

const BEFORE: HistoryMark = HistoryMark(1);
const PRESENT: HistoryMark = HistoryMark(2);

fn now(ms: u64) -> Now {
    Now { ms, unix: UnixMillis(1_700_000_000_000) }
}

fn at(history: HistoryMark, offset: u64) -> Option<HistoryPlace> {
    Some(HistoryPlace { history, offset })
}

fn facts(place: Option<HistoryPlace>, is_linked: bool) -> DataFacts {
    DataFacts { place, upstream: Some(UpstreamFacts { is_linked, has_synced: is_linked, age_ms: Some(0) }) }
}

/// A replica of a primary with slots, in whose shard it was or was not, with one sibling that has told this.
struct Case {
    machine: Machine,
    primary: NodeIndex,
    sibling: NodeIndex,
}

impl Case {
    fn new(was_in_shard: bool) -> Case {
        let mut random = Random::new(1);
        let [own, shard, other_shard, primary, sibling] = [(); 5].map(|()| HexId::random(&mut random));
        let config = Config { cluster_node_timeout: 1000, ..Config::default() };
        let own_shard = if was_in_shard { shard } else { other_shard };
        let mut state = ClusterState::new(own, own_shard, ClusterSettings::of(&config));
        let primary = state.add(ClusterNode::new(primary, shard, NodeFlags::PRIMARY)).expect("there is room");
        let sibling = state.add(ClusterNode::new(sibling, shard, NodeFlags::REPLICA)).expect("there is room");
        state.nodes.make_replica(sibling, Some(primary));
        let slots: SlotSet = [Slot::new(7)].into_iter().collect();
        slots.iter().for_each(|slot| state.set_owner(slot, Some(primary)));
        let mut machine = Machine::new(state, random, now(0));
        machine.apply(|scope| ownership::become_replica_of(scope, now(0), primary));
        Case { machine, primary, sibling }
    }

    fn sibling_says(&mut self, standing: Standing) {
        self.machine.state.node_mut(self.sibling).contact.standing = standing;
    }

    fn fail_primary(&mut self, at_ms: u64) {
        self.machine.apply(|scope| peers::handle_fail(scope, now(at_ms), self.sibling, self.primary));
        step::settle(&mut self.machine, now(at_ms));
    }

    /// When this node asks for votes, if it does within ten seconds from the failure on.
    fn asks_at_ms(&mut self, failed_ms: u64) -> Option<u64> {
        (failed_ms..failed_ms + 10_000).step_by(10).find(|ms| {
            step::settle(&mut self.machine, now(*ms));
            self.machine.state.current_epoch().0 > 0
        })
    }
}

#[test]
fn an_offset_counts_once_replica_and_primary_have_synchronised() {
    for was_in_shard in [false, true] {
        let Case { mut machine, primary, .. } = Case::new(was_in_shard);
        machine.note_data(facts(at(BEFORE, 1000), false));
        let standing = Others::of(&machine).report(&machine.state).standing;
        assert_eq!((standing.offset, standing.place), (0, at(BEFORE, 1000).filter(|_| was_in_shard)));
        assert_eq!(machine.data.may_be_elected(&machine.state).is_ok(), was_in_shard);
        machine.note_data(facts(at(PRESENT, 5), true));
        assert_eq!(
            (
                Others::of(&machine).report(&machine.state).standing.offset,
                machine.data.may_be_elected(&machine.state).is_ok()
            ),
            (5, true)
        );
        // The link is lost, and the primary has begun another history since.
        machine.note_data(facts(at(PRESENT, 6), false));
        assert_eq!(Others::of(&machine).report(&machine.state).standing.offset, 6);
        machine.data.note_history_of(
            &machine.state,
            primary,
            &Standing { place: at(HistoryMark(3), 1), ..Standing::default() },
        );
        assert_eq!(Others::of(&machine).report(&machine.state).standing.offset, 0);
    }
}

#[test]
fn who_was_never_in_step_leaves_it_to_a_sibling_that_was_for_one_election() {
    let told = Standing { offset: 10, place: at(PRESENT, 10), is_last_word: true, ..Standing::default() };
    let too_old = Standing { stands_back: true, ..told };
    let without = Standing { offset: 0, ..told };
    for (sibling, from_ms, to_ms) in [(told, 2_000, 4_000), (too_old, 0, 10), (without, 0, 10)] {
        let mut case = Case::new(true);
        case.machine.note_data(facts(at(BEFORE, 1000), false));
        case.sibling_says(sibling);
        case.fail_primary(2_000);
        let waited_ms = case.asks_at_ms(2_000).expect("it stands") - 2_000;
        assert!((from_ms..=to_ms).contains(&waited_ms), "{waited_ms} ms with {sibling:?}");
    }
    // It does not stand when it has nothing of this shard, and says so.
    for (validity_factor, place) in [(10, at(BEFORE, 1000)), (0, at(BEFORE, 1000)), (0, None)] {
        let mut case = Case::new(false);
        case.machine.state.settings.validity_factor = validity_factor;
        case.machine.note_data(facts(place, false));
        case.fail_primary(2_000);
        assert_eq!(case.asks_at_ms(2_000), None);
        assert!(Others::of(&case.machine).report(&case.machine.state).standing.stands_back);
    }
}

/// It was stopped before its first copy, perhaps: whatever it has been told to overlook, it does not empty its shard.
#[test]
fn a_replica_that_has_started_without_keys_takes_over_once_it_has_synchronised() {
    // An empty snapshot of an earlier synchronisation names the primary's history.
    for (history, has_synced) in [(BEFORE, false), (PRESENT, false), (BEFORE, true)] {
        let mut case = Case::new(true);
        case.machine.state.settings.validity_factor = 0;
        case.machine.note_data(facts(at(history, 1), true));
        case.machine.data.note_start(&case.machine.state, &SlotSet::new());
        case.machine.note_data(facts(at(history, 1), false));
        if has_synced {
            case.machine.note_data(facts(at(PRESENT, 5), true));
        }
        case.fail_primary(2_000);
        assert_eq!(case.asks_at_ms(2_000).is_some(), has_synced);
    }
}

#[test]
fn a_replica_that_has_started_with_keys_of_another_shard_is_not_elected() {
    for (slot, is_elected) in [(7, true), (8, false)] {
        let mut case = Case::new(true);
        case.machine.state.settings.validity_factor = 0;
        case.machine.data.note_start(&case.machine.state, &[Slot::new(slot)].into_iter().collect());
        case.machine.note_data(facts(at(BEFORE, 9), false));
        case.fail_primary(2_000);
        assert_eq!(case.asks_at_ms(2_000).is_some(), is_elected);
    }
}

#[test]
fn a_primary_that_has_started_empty_and_was_replaced_is_elected_only_if_its_data_were_copied() {
    for offset in [0, 14] {
        let mut case = Case::new(true);
        case.machine.state.settings.validity_factor = 0;
        case.machine.apply(ownership::promote_for_test);
        case.machine.data.note_start(&case.machine.state, &SlotSet::new());
        case.machine.note_data(DataFacts { place: at(BEFORE, offset), upstream: None });
        case.machine.apply(|scope| ownership::become_replica_of(scope, now(0), case.primary));
        case.machine.note_data(facts(at(BEFORE, offset), false));
        case.fail_primary(2_000);
        assert_eq!(case.asks_at_ms(2_000).is_some(), offset > 0);
    }
}

#[test]
fn failover_is_accepted_while_only_the_replication_link_is_up() {
    for is_linked in [false, true] {
        let mut case = Case::new(true);
        case.machine.note_data(facts(at(PRESENT, 5), is_linked));
        assert!(!case.machine.state.node(case.primary).is_connected);
        assert_eq!(case.machine.fail_over(now(0), FailoverKind::Ordered).is_ok(), is_linked);
    }
}

#[test]
fn an_ordered_failover_without_votes_does_not_hold_up_the_next_election() {
    let mut case = Case::new(true);
    case.machine.state.settings.node_timeout_ms = 4_000;
    case.machine.note_data(facts(at(PRESENT, 20), true));
    case.machine.apply(|scope| failover::begin_manual_failover(scope, now(1_000), FailoverKind::Force));
    assert_eq!(case.asks_at_ms(1_000), Some(1_000));
    case.machine.saved();
    step::settle(&mut case.machine, now(6_000));
    assert!(!case.machine.failover.is_in_manual_failover());
    let epoch = case.machine.state.current_epoch();
    case.fail_primary(7_000);
    let mut asks = |ms: &u64| {
        step::settle(&mut case.machine, now(*ms));
        case.machine.state.current_epoch() > epoch
    };
    assert!((7_000..8_010).step_by(10).any(|ms| asks(&ms)));
}

#[test]
fn a_replica_whose_data_are_to_come_anew_takes_over_when_its_sibling_is_too_old() {
    let mut case = Case::new(true);
    case.machine.note_data(facts(None, false));
    assert!(!Others::of(&case.machine).report(&case.machine.state).standing.stands_back);
    let too_old = Standing { offset: 10, place: at(PRESENT, 10), is_last_word: true, stands_back: true };
    case.sibling_says(too_old);
    case.fail_primary(2_000);
    assert!(case.asks_at_ms(2_000).is_some());
}

#[test]
fn an_election_waits_for_the_last_word_of_siblings() {
    let heard = Standing { offset: 10, place: at(PRESENT, 10), ..Standing::default() };
    let last_word = Standing { is_last_word: true, ..heard };
    let more = Standing { offset: 30, place: at(PRESENT, 30), ..last_word };
    let stranger = Standing { place: None, ..heard };
    for (sibling, from_ms, to_ms) in [(heard, 500, 1010), (stranger, 500, 1010), (last_word, 0, 10), (more, 1000, 1010)]
    {
        let mut case = Case::new(true);
        case.machine.note_data(facts(at(PRESENT, 20), true));
        case.sibling_says(sibling);
        case.fail_primary(2_000);
        let waited_ms = case.asks_at_ms(2_000).expect("it stands") - 2_000;
        assert!((from_ms..=to_ms).contains(&waited_ms), "{waited_ms} ms with {sibling:?}");
    }
}

#[test]
fn nothing_is_acknowledged_behind_the_last_word() {
    let mut case = Case::new(true);
    case.machine.note_data(facts(at(PRESENT, 20), true));
    assert!(!data::holds_acknowledgements(&case.machine.state));
    case.fail_primary(2_000);
    assert!(
        data::holds_acknowledgements(&case.machine.state)
            && Others::of(&case.machine).report(&case.machine.state).standing.is_last_word
    );
    case.machine.note_data(facts(at(PRESENT, 40), true));
    assert_eq!(Others::of(&case.machine).report(&case.machine.state).standing.offset, 20);
    // Without siblings nobody else can take over.
    case.machine.apply(|scope| peers::remove_node(scope, case.sibling));
    assert!(!data::holds_acknowledgements(&case.machine.state));
}

#[test]
fn an_ordered_failover_waits_for_the_history_of_the_primary() {
    let mut case = Case::new(true);
    let paused = Standing { offset: 50, place: at(PRESENT, 50), ..Standing::default() };
    case.machine.note_data(facts(at(BEFORE, 1000), false));
    case.machine.apply(|scope| failover::begin_manual_failover(scope, now(0), FailoverKind::Ordered));
    case.machine.apply(|scope| failover::note_paused_place(scope, now(0), LinkId(0), case.primary, &paused));
    step::settle(&mut case.machine, now(10));
    assert!(!case.machine.failover.may_start_manual());
    // Synchronised: the primary is asked to stand still only now.
    case.machine.note_data(facts(at(PRESENT, 49), true));
    step::settle(&mut case.machine, now(20));
    case.machine.apply(|scope| failover::note_paused_place(scope, now(20), LinkId(0), case.primary, &paused));
    step::settle(&mut case.machine, now(30));
    assert!(!case.machine.failover.may_start_manual());
    assert!(case.machine.note_data(facts(at(PRESENT, 50), true)));
    step::settle(&mut case.machine, now(40));
    assert!(case.machine.failover.may_start_manual());
}

/// A primary that was just started has a new history for its first replica.
#[test]
fn a_later_word_of_the_paused_primary_counts() {
    let mut case = Case::new(true);
    let paused = |place: u64, history| Standing { offset: place, place: at(history, place), ..Standing::default() };
    case.machine.note_data(facts(at(BEFORE, 50), true));
    case.machine.apply(|scope| failover::begin_manual_failover(scope, now(0), FailoverKind::Ordered));
    step::settle(&mut case.machine, now(10));
    case.machine
        .apply(|scope| failover::note_paused_place(scope, now(20), LinkId(0), case.primary, &paused(60, BEFORE)));
    case.machine.note_data(facts(at(PRESENT, 10), true));
    step::settle(&mut case.machine, now(20));
    assert!(!case.machine.failover.may_start_manual());
    case.machine
        .apply(|scope| failover::note_paused_place(scope, now(20), LinkId(0), case.primary, &paused(10, PRESENT)));
    step::settle(&mut case.machine, now(30));
    assert!(case.machine.failover.may_start_manual());
}

#[test]
fn a_request_for_votes_that_cannot_be_given_back_waits_for_the_disk() {
    for is_slotcore in [false, true] {
        let Case { mut machine, primary, sibling } = Case::new(true);
        for (node, is_slotcore) in [(primary, is_slotcore), (sibling, true)] {
            machine.state.node_mut(node).contact.sync = is_slotcore.then(SyncContact::default);
        }
        machine.storing.pledge(&mut machine.outbox);
        let pledge = machine.storing.last_pledge();
        let link = Others::of(&machine).next_link;
        let sent = machine.storing.pass(&machine.state, link, &Body::VoteRequest, bytes::Bytes::new(), pledge);
        assert_eq!(sent.is_some(), is_slotcore);
    }
}
