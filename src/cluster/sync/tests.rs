use proptest::prelude::*;

use super::StoredSync;
use super::consensus::{Acceptor, Proposal, Round};
use super::map::ShardMap;
use super::message::SyncMessage;
use crate::base::hex::HexId;

/// The letters `A`, `B` and `C` stand for ids.
fn with_ids(text: &str) -> String {
    ["A", "B", "C"].iter().fold(text.to_owned(), |text, id| text.replace(id, &id.to_lowercase().repeat(40)))
}

fn id(letter: &str) -> HexId {
    HexId::parse(with_ids(letter).as_bytes()).unwrap()
}

fn map(text: &str) -> ShardMap {
    ShardMap::parse(&with_ids(text)).unwrap()
}

#[test]
fn messages_read_as_they_were_written() {
    let texts = [
        "map 0.0",
        "map 7.e;A,5,1700000000,A:1f+B:2,0-99+200-200;C,1,0,C:0,",
        "version",
        "prepare 3",
        "promise 3",
        "promise 3/2/8.e;A,8,0,B:2,0-16383",
        "accept 3/8.e",
        "accepted 3",
        "outbid 4",
        "proposing",
        "storing",
        "receipt",
        "stand-by 12",
        "ask-time 10 1000",
        "grant-time 10 1000",
        "ask-lease 10 1000",
        "grant-lease 10 1000 1f",
    ];
    for text in texts.map(with_ids) {
        assert_eq!(SyncMessage::parse(text.as_bytes()).map(|message| message.to_string()), Some(text));
    }
}

#[test]
fn damaged_maps_are_refused() {
    for text in
        ["", "1", "2147483648.e", "1.e;", "1.e;A,1,0,,0-1", "1.e;A,1,0,A:1,0-16384", "1.e;A,1,0,A:1,0-5;B,1,0,B:1,5-6"]
    {
        assert_eq!(ShardMap::parse(&with_ids(text)), None, "{text}");
    }
}

#[test]
fn variables_of_nodes_conf_read_as_they_were_written() {
    assert_eq!(StoredSync::default().variables(), "");
    let text = with_ids(
        " sync-map 1.e;A,1,0,A:1,0-1 sync-copy 1 sync-fsync delayed sync-boot 000000000000000000000000000000b0 sync-lease 500 sync-acceptor 2/2/2.e sync-stopped-at 00000000000000ff:9",
    );
    let mut stored = StoredSync::default();
    for pair in text.split_whitespace().collect::<Vec<_>>().chunks(2) {
        stored.read_variable(pair[0].as_bytes(), pair[1].as_bytes()).unwrap();
    }
    assert_eq!(stored.variables(), text);
}

#[test]
fn slots_leave_the_other_shards_and_only_owners_vote() {
    let mut changed = map("1.e;A,1,0,A:1,0-9;B,1,0,B:0,10-19;C,1,0,C:1,20-29");
    changed.put(map("2.e;C,2,0,C:1,0-29").shards.remove(0));
    assert_eq!(changed, map("1.e;A,1,0,A:1,;C,2,0,C:1,0-29"));
    assert_eq!(changed.voters().collect::<Vec<_>>(), [id("C")]);
}

#[test]
fn a_round_is_bound_by_the_accepted_map_with_the_highest_ballot() {
    let promise = |ballot, text| Acceptor { promised: 5, accepted: Some(Proposal { ballot, map: map(text) }) };
    let mut round = Round::new(5, vec![id("A"), id("B")], 2);
    assert!(!round.count_promise(id("A"), promise(4, "1.e;A,1,0,A:1,0-1")));
    assert!(!round.count_promise(id("A"), promise(4, "1.e")), "a voter counts once");
    assert!(!round.count_promise(id("C"), promise(4, "1.e")), "no voter");
    assert!(!round.count_promise(id("B"), Acceptor { promised: 4, accepted: None }), "an earlier round");
    assert!(round.count_promise(id("B"), promise(3, "1.e")));
    let binding = round.binding_map().unwrap().clone();
    assert_eq!(binding, map("1.e;A,1,0,A:1,0-1"));

    round.propose(binding.clone());
    assert_eq!(
        [("A", 5), ("A", 5), ("B", 4)].map(|(voter, at)| round.count_acceptance(id(voter), at)),
        [None, None, None]
    );
    assert_eq!(round.count_acceptance(id("B"), 5), Some(binding));
}

proptest! {
    /// Two proposers and three voters. Each step delivers the current request of a proposer to a voter, or restarts it.
    #[test]
    fn at_most_one_map_is_chosen(steps in proptest::collection::vec((0..2_usize, 0..4_usize), 0..60)) {
        let voters = ["A", "B", "C"].map(id);
        let wishes = ["1.e;A,1,0,A:1,0-1", "1.e;B,1,0,B:1,0-1"].map(map);
        let mut acceptors = <[Acceptor; 3]>::default();
        let mut proposers = [(); 2].map(|()| (Round::new(1, voters.to_vec(), 2), None::<ShardMap>));
        let mut chosen = Vec::new();
        for (proposer, voter) in steps {
            let (round, offered) = &mut proposers[proposer];
            let ballot = round.ballot;
            match (acceptors.get_mut(voter), offered.clone()) {
                (None, _) => (*round, *offered) = (Round::new(ballot + 1, voters.to_vec(), 2), None),
                (Some(acceptor), None) if acceptor.may_promise(ballot) => {
                    acceptor.promised = ballot;
                    if round.count_promise(voters[voter], acceptor.clone()) {
                        let map = round.binding_map().unwrap_or(&wishes[proposer]).clone();
                        round.propose(offered.insert(map).clone());
                    }
                }
                (Some(acceptor), Some(map)) if acceptor.may_accept(ballot) => {
                    *acceptor = Acceptor { promised: ballot, accepted: Some(Proposal { ballot, map }) };
                    chosen.extend(round.count_acceptance(voters[voter], ballot));
                }
                _ => {}
            }
        }
        prop_assert!(chosen.iter().all(|map| *map == chosen[0]));
    }

    #[test]
    fn no_text_makes_the_parser_panic(text in "(map|accept|promise) [0-9/.]{0,8}(;a{40},1,0,a{40}:[0-9a-g]{0,18},[0-9+-]{0,14}){0,3}") {
        _ = SyncMessage::parse(text.as_bytes());
    }
}
