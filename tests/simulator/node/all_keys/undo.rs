//! A script runs random commands on small and large values, and then leaves its slot. Its core must restore the data.

use slotcore::base::random::Random;
use slotcore::runtime::simulation::ClientId;

use crate::node::script::TestNode;

/// Runs the commands in its arguments, each with its words in one string.
const SCRIPT: &str = "for _, line in ipairs(ARGV) do local words = {} \
    for word in string.gmatch(line, '%S+') do words[#words + 1] = word end redis.pcall(unpack(words)) end";

/// `$h` and the like are keys of a type, `$k` is any key, `$m` a member, `$n` a small and `$i` a signed number.
#[rustfmt::skip]
const WRITES: &[&str] = &[
    "SET $k $m", "APPEND $v $m", "SETRANGE $v $n $m", "INCR $v", "DEL $k", "UNLINK $k", "RENAME $k $k", "COPY $k $k REPLACE",
    "PEXPIREAT $k 99999999999999", "PERSIST $k", "EXPIRE $k -1", "MOVE $k 1", "SELECT 1", "SELECT 0", "SORT $l ALPHA STORE $l",
    "HSET $h $m $n $m $n", "HDEL $h $m $m", "HINCRBY $h $m $i", "HSETNX $h $m $n", "HPEXPIREAT $h 99999999999999 FIELDS 1 $m",
    "SADD $s $m $m", "SREM $s $m $m", "SMOVE $s $s $m", "SPOP $s", "SUNIONSTORE $s $s $s",
    "ZADD $z $i $m $i $m", "ZADD $z GT CH $i $m", "ZADD $z INCR $i $m", "ZINCRBY $z $i $m", "ZREM $z $m $m", "ZPOPMIN $z",
    "ZPOPMAX $z $n", "ZREMRANGEBYRANK $z $i $i", "ZREMRANGEBYSCORE $z ($i $i", "ZREMRANGEBYSCORE $z -inf +inf",
    "LPUSH $l $m $m", "RPUSH $l $m", "LPOP $l", "RPOP $l $n", "RPOPLPUSH $l $l", "LMOVE $l $l LEFT RIGHT", "LTRIM $l $i $i",
    "LTRIM $l 0 $n", "LTRIM $l $n -1", "LSET $l $i $m", "LREM $l $i $m", "LINSERT $l BEFORE $m $m", "LPOP $l 9999",
    "XADD $x * f $m", "XADD $x MAXLEN ~ $n * f $m", "XADD $x MAXLEN $n * f $m", "XTRIM $x MAXLEN ~ 590", "XTRIM $x MAXLEN $n",
    "XDEL $x $n-1", "XREADGROUP GROUP g c COUNT $n STREAMS $x >", "XGROUP CREATE $x $m 0", "XACK $x g $n-1",
];

const TYPES: [&str; 6] = ["v", "h", "s", "z", "l", "x"];
/// The key `h0` is a small hash, `h1` a medium one, `h2` a large one, and `h3` is missing.
const SIZES: [usize; 3] = [2, 9, 600];

fn fill(node: &mut TestNode, client: ClientId, tag: &str) {
    let code = "local k = function(name) return KEYS[1] .. name .. ARGV[1] end for n = 1, ARGV[2] + 0 do local m = 'm' .. n \
        redis.call('APPEND', k('v'), n) redis.call('HSET', k('h'), m, n) redis.call('SADD', k('s'), m) \
        redis.call('ZADD', k('z'), n - 5, m) redis.call('RPUSH', k('l'), m) redis.call('XADD', k('x'), n .. '-1', 'f', m) end \
        return redis.call('XGROUP', 'CREATE', k('x'), 'g', 0)";
    for (index, size) in SIZES.iter().enumerate() {
        node.expect(client, &format!("EVAL \"{code}\" 1 {tag} {index} {size}"), &["+OK"]);
    }
}

fn random_write(random: &mut Random, tag: &str) -> String {
    let template = WRITES[random.below(WRITES.len() as u64) as usize];
    let mut pieces = template.split('$');
    let mut line = pieces.next().unwrap().to_owned();
    for piece in pieces {
        line += &match &piece[..1] {
            "m" => format!("m{}", random.below(14)),
            "n" => random.below(12).to_string(),
            "i" => (random.below(24) as i64 - 12).to_string(),
            "k" => format!("{tag}{}{}", TYPES[random.below(6) as usize], random.below(4)),
            name => format!("{tag}{name}{}", random.below(4)),
        };
        line += &piece[1..];
    }
    line
}

/// All that clients can read of the keys with this tag. Only their core has to run.
fn contents(node: &mut TestNode, client: ClientId, tag: &str) -> Vec<String> {
    let mut contents = Vec::new();
    for (db, name, index) in
        (0..2).flat_map(|db| TYPES.iter().flat_map(move |name| (0..4).map(move |at| (db, name, at))))
    {
        let key = format!("{tag}{name}{index}");
        node.expect(client, &format!("SELECT {db}"), &["+OK"]);
        let (command, is_ordered) = match &*node.call(client, &format!("TYPE {key}")).text() {
            "hash" => (format!("HGETALL {key}"), false),
            "set" => (format!("SMEMBERS {key}"), false),
            "zset" => (format!("ZRANGE {key} 0 -1 WITHSCORES"), true),
            "list" => (format!("LRANGE {key} 0 -1"), true),
            "stream" => (format!("XINFO STREAM {key} FULL COUNT 0"), true),
            _ => (format!("GET {key}"), true),
        };
        let value = node.call(client, &command).to_string();
        let mut items: Vec<&str> = value.trim_matches(['[', ']']).split(", ").collect();
        if !is_ordered {
            items.sort_unstable();
        }
        let facts =
            ["PEXPIRETIME", "OBJECT ENCODING"].map(|name| node.call(client, &format!("{name} {key}")).to_string());
        contents.push(format!("{db} {key} {facts:?} {}", items.join(" ")));
    }
    contents
}

#[test]
fn an_undone_script_leaves_no_trace_in_the_data() {
    let directives = "cluster-enabled no\nhash-max-listpack-entries 4\nset-max-listpack-entries 4\n\
        zset-max-listpack-entries 4\nlist-max-listpack-size 2\nstream-node-max-entries 2";
    for seed in 0..40 {
        let (mut node, mut random) = (TestNode::new(2, directives), Random::new(seed));
        let [runner, reader] = [1, 1].map(|core| node.client(core));
        let (tag, foreign) = (format!("{{{}}}", node.key(1, "t")), node.key(0, "f"));
        fill(&mut node, runner, &tag);
        for round in 0..4 {
            let before = contents(&mut node, reader, &tag);
            let writes: Vec<String> = (0..=random.below(12)).map(|_| random_write(&mut random, &tag)).collect();
            // Core 0 cannot run the script again yet.
            node.hold(0);
            node.send(runner, &format!("EVAL \"{SCRIPT}\" 1 {tag} '{}' 'GET {foreign}'", writes.join("' '")));
            node.settle();
            let after = contents(&mut node, reader, &tag);
            let difference = before.iter().zip(&after).find(|(old, new)| old != new);
            assert_eq!(difference, None, "seed {seed}, round {round}: {writes:?}");
            node.release(0);
            node.expect(runner, "", &["nil"]);
        }
    }
}
