//! A stream that comes faster than core 0 takes it, so that other cores parse it.

use super::fake::FakePrimary;
use super::nodes::{follow, node, wait_until_up};
use super::seed;
use crate::support::Kind;
use crate::support::client::{encode, split_line};
use crate::support::random::Random;

/// Long runs of writes, with values that look like commands. Between them is what only core 0 can handle.
fn burst(random: &mut Random) -> Vec<u8> {
    let line = |text: &str| encode(&split_line(text));
    let (decoy, mut stream) = (line("DEL list:1").repeat(40), Vec::new());
    for number in 0..12_000 {
        let key = format!("list:{}", random.below(50));
        stream.extend(match random.below(6000) {
            0 => line(&format!("SELECT {}", random.below(3))),
            1 => line(&format!("LMOVE {key} list:{} LEFT RIGHT", random.below(50))),
            2 => line("PUBLISH news hello"),
            3 => line("PING"),
            4..200 => encode(&[b"RPUSH".to_vec(), key.into_bytes(), decoy.clone()]),
            200..1200 => ["MULTI", &format!("RPUSH {key} {number}"), &format!("LPOP {key}"), "EXEC"].map(line).concat(),
            _ => line(&format!("RPUSH {key} {number}")),
        });
    }
    stream
}

#[test]
fn many_cores_apply_a_burst_as_one_core_does_also_while_slots_move() {
    let mut random = Random::new(seed("bursts"));
    // The first is longer than what a replica queues before it stops receiving.
    let bursts = [12, 1, 1].map(|times| burst(&mut random).repeat(times));
    let digests = ["1", "6"].map(|cores| {
        let (replica, primary) =
            (node(Kind::Slotcore, &["--cores", cores, "--active-cores", "all"]), FakePrimary::start());
        follow(&replica, primary.port);
        let (mut link, mut client, mut offset) = (primary.synchronised("k", "v", 100), replica.connect(), 100);
        wait_until_up(&replica);
        for (burst, active_cores) in bursts.iter().zip(["all", "4", "all"]) {
            let (first, rest) = burst.split_at(burst.len() / 2);
            link.send(first);
            client.must(&format!("CONFIG SET active-cores {active_cores}"));
            link.send(rest);
            offset = link.acknowledges(offset + burst.len() as u64);
        }
        client.must("DEBUG DIGEST").text()
    });
    assert_eq!(digests[0], digests[1]);
}
