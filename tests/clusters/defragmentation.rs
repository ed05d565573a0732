//! Moving allocations, or sharing them with a snapshot, changes no reply, no value and no snapshot.

use crate::cluster::{Node, wait_until};
use crate::random::Random;
use crate::run::simulate;
use crate::seeds::clients::commands::{FAMILIES, fill};

const OPTIONS: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --save \"\" \
    --cores 2 --active-cores all --rdb-key-save-delay 1000";
const LARGE_ENCODINGS: &str = "--hash-max-listpack-entries 2 --zset-max-listpack-entries 2 --list-max-listpack-size 2 \
    --stream-node-max-entries 2";
/// Collections with many parts, some of whose elements have allocations of their own.
const FILL: &str = "EVAL \"for i = 1, 2500 do local v = i .. string.rep('v', i % 200) \
    redis.call('ZADD', '0zset', i % 97, v) redis.call('RPUSH', '0list', v) redis.call('SADD', '0set', v) \
    redis.call('HSET', '0hash2', v, i) redis.call('XADD', '0stream', '1-*', 'f', v) end\" 0";

#[test]
fn a_node_whose_values_move_has_the_data_of_one_whose_values_stay() {
    simulate(6, |seed| {
        let mut random = Random::new(seed);
        let options = format!("{OPTIONS} {}", [LARGE_ENCODINGS, ""][seed as usize % 2]);
        let nodes = [0, 1].map(|index| Node::new(index, &options));
        let [mut moving, mut staying] = nodes.each_ref().map(|node| {
            node.start();
            node.wait_until_up();
            node.must(FILL);
            node.client()
        });
        let patterns: Vec<&str> = FAMILIES.iter().flat_map(|family| family.repeatable).copied().collect();
        let (save_at, mut saved_digest) = (random.below(200), None);
        for step in 0..400 {
            if step == save_at {
                saved_digest = Some(staying.ask("DEBUG DIGEST"));
                assert_eq!(moving.ask("BGSAVE"), "+Background saving started");
            }
            if random.chance(2) {
                moving.ask(&format!("CONFIG SET active-cores {}", 1 + random.below(2)));
            }
            assert_eq!(moving.ask(&format!("DEBUG DEFRAGMENT {}", 1 << random.below(14))), "+OK");
            let command = fill(random.pick(&patterns), &random.below(4).to_string(), &mut random);
            assert_eq!(moving.ask(&command), staying.ask(&command), "{command}");
        }
        assert_eq!(moving.ask("DEBUG DIGEST"), staying.ask("DEBUG DIGEST"));
        assert!(nodes[0].info("active_defrag_hits").parse::<u64>().unwrap() > 10_000);
        wait_until("the snapshot ends", || nodes[0].info("rdb_bgsave_in_progress") == "0");
        nodes[0].restart();
        assert_eq!(Some(nodes[0].ask("DEBUG DIGEST")), saved_digest);
    });
}

/// Changes each large collection near the element `ARGV[1]`. Undeclared keys cannot wait for a snapshot.
const CHANGE: &str = "EVAL \"local i = tonumber(ARGV[1]) local v = i .. string.rep('v', i % 200) \
    redis.call('ZREMRANGEBYRANK', '0zset', i, i + 70) redis.call('ZADD', '0zset', i % 89, v) \
    redis.call('LREM', '0list', 1, v) redis.call('LPUSH', '0list', v) redis.call('SREM', '0set', v) \
    redis.call('HEXPIREAT', '0hash2', 4000000000 + i, 'FIELDS', 1, v) redis.call('HSET', '0hash2', i, v) \
    redis.call('XDEL', '0stream', '1-' .. i) redis.call('XADD', '0stream', '1-*', 'f', v)\" 0";

#[test]
fn a_snapshot_has_the_old_state_of_large_values_whose_writes_did_not_wait() {
    simulate(8, |seed| {
        let mut random = Random::new(seed);
        let options = format!("{OPTIONS} {}", [LARGE_ENCODINGS, ""][seed as usize % 2]);
        let nodes = [0, 1].map(|index| Node::new(index, &options));
        let [mut saving, mut plain] = nodes.each_ref().map(|node| {
            node.start();
            node.wait_until_up();
            node.client().check(&[(&FILL.replace("2500", "9000"), "nil"), (&format!("{CHANGE} 1"), "nil")]);
            node.client()
        });
        let saved_digest = saving.ask("DEBUG DIGEST");
        let mut commands = vec!["BGSAVE".to_owned()];
        for _ in 0..1 + random.below(20) {
            commands.push(format!("{CHANGE} {}", random.below(9000)));
            commands.push(format!("DEBUG DEFRAGMENT {}", 1 << random.below(14)));
        }
        commands.push(format!("UNLINK 0{}", random.pick(&["zset", "list", "set", "hash2", "stream"])));
        assert_eq!(saving.ask_all(&commands)[1..], plain.ask_all(&commands[1..]));
        wait_until("the snapshot ends", || nodes[0].info("rdb_bgsave_in_progress") == "0");
        assert_eq!(saving.ask("DEBUG DIGEST"), plain.ask("DEBUG DIGEST"));
        nodes[0].restart();
        assert_eq!(nodes[0].ask("DEBUG DIGEST"), saved_digest);
    });
}
