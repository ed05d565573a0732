//! A script runs random commands on small and large values, and then leaves its slot. Its core must restore the data.

use slotcore::base::random::Random;
use slotcore::runtime::simulation::ClientId;

use crate::node::reply::Value;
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
    "XGROUP DESTROY $x g", "XGROUP CREATE $x g 0", "XGROUP DELCONSUMER $x g c", "XCLAIM $x g $m 0 $n-1 FORCE", "XTRIM $x MINID $n",
    "XNACK $x g FAIL IDS 2 $n-1 $n-1", "XDELEX $x DELREF IDS 1 $n-1", "XADD $x IDMP p $m * f v", "XCFGSET $x IDMP-MAXSIZE $n",
    "XSETID $x $n-1", "RENAME $x $x", "RENAME $l $l", "RENAME $t $t", "SPOP $s 590", "SETBIT $v $n999 1", "LREM $l 0 $m",
    "HSETEX $h EX 9999 FIELDS 1 $m v", "HPERSIST $h FIELDS 1 $m", "HEXPIRE $h 9999 FIELDS 2 $m $m",
    "ARSET $a $n $m $m", "ARDELRANGE $a $n $n99", "ARDEL $a $n", "ARRING $a $n1 $m", "ARRING $a 999 $m", "ARINSERT $a $m",
    "TS.ADD $t $n99 $i ON_DUPLICATE SUM", "TS.DEL $t $n $n99", "TS.ALTER $t RETENTION $n0 LABELS a $m",
    "TS.CREATERULE $t $t AGGREGATION sum 10", "TS.DELETERULE $t $t", "BF.MADD $b $n $n $i", "CF.INSERT $c ITEMS $m $n $i", "CF.DEL $c $m",
];

const TYPES: [&str; 10] = ["v", "h", "s", "z", "l", "x", "a", "t", "b", "c"];
/// The key `h0` is a small hash, `h1` a medium one, `h2` a large one, and `h3` is missing.
const SIZES: [usize; 3] = [2, 9, 600];

fn fill(node: &mut TestNode, client: ClientId, tag: &str) {
    let code = "local k = function(name) return KEYS[1] .. name .. ARGV[1] end for n = 1, ARGV[2] + 0 do local m = 'm' .. n \
        redis.call('APPEND', k('v'), n) redis.call('HSET', k('h'), m, n) redis.call('SADD', k('s'), m) \
        redis.call('ZADD', k('z'), n - 5, m) redis.call('RPUSH', k('l'), m) redis.call('XADD', k('x'), n .. '-1', 'f', m) \
        redis.call('ARINSERT', k('a'), m) redis.call('TS.ADD', k('t'), n, n) redis.call('BF.INSERT', k('b'), 'CAPACITY', 3, 'ITEMS', m) \
        redis.call('CF.INSERT', k('c'), 'CAPACITY', ARGV[2] + 2, 'ITEMS', m) end \
        return redis.call('XGROUP', 'CREATE', k('x'), 'g', 0)";
    for (index, size) in SIZES.iter().enumerate() {
        node.expect(client, &format!("EVAL \"{code}\" 1 {tag} {index} {size}"), &["+OK"]);
    }
}

/// Most writes are to keys of the type `focus`, so that they meet.
fn random_write(random: &mut Random, tag: &str, focus: &str) -> String {
    let wanted = if random.below(4) == 0 { String::new() } else { format!("${focus}") };
    let templates = Vec::from_iter(WRITES.iter().filter(|template| template.contains(&wanted)));
    let template = templates[random.below(templates.len() as u64) as usize];
    let mut pieces = template.split('$');
    let mut line = pieces.next().unwrap().to_owned();
    for piece in pieces {
        line += &match &piece[..1] {
            "m" => format!("m{}", random.below(14)),
            "n" => random.below(12).to_string(),
            "i" => (random.below(24) as i64 - 12).to_string(),
            "k" => format!("{tag}{}{}", TYPES[random.below(TYPES.len() as u64) as usize], random.below(4)),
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
        contents.push(format!("{db} {key} {}", state_of(node, client, &key)));
    }
    contents
}

/// All that clients can read of a key, without what depends on its layout in memory.
pub fn state_of(node: &mut TestNode, client: ClientId, key: &str) -> String {
    let mut call = |request: &str| node.call(client, &request.replace("$k", key));
    let sorted = |reply: Value, width: usize| {
        let mut items =
            Vec::from_iter(reply.items().chunks(width).map(|item| format!("{} {}", item[0], item[width - 1])));
        items.sort_unstable();
        items.join(" ")
    };
    let value = match &*call("TYPE $k").text() {
        "none" => return String::new(),
        "hash" => {
            let fields: String = (0..14).map(|number| format!(" m{number}")).collect();
            sorted(call("HGETALL $k"), 2) + &call(&format!("HPEXPIRETIME $k FIELDS 14{fields}")).to_string()
        }
        "set" => sorted(call("SMEMBERS $k"), 1),
        "list" => call("LRANGE $k 0 -1").to_string(),
        "stream" => format!("{} {}", call("XINFO STREAM $k FULL COUNT 30"), call("DUMP $k").bytes().escape_ascii()),
        _ => call("DUMP $k").bytes().escape_ascii().to_string(),
    };
    format!("{} {} {value}", call("PEXPIRETIME $k"), call("OBJECT ENCODING $k"))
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
            let focus = TYPES[seed as usize % TYPES.len()];
            let [committed, writes] = [12, 60].map(|count_max| {
                Vec::from_iter((0..=random.below(count_max)).map(|_| random_write(&mut random, &tag, focus)))
            });
            node.expect(runner, &format!("EVAL \"{SCRIPT}\" 1 {tag} '{}'", committed.join("' '")), &["nil"]);
            let before = contents(&mut node, reader, &tag);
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
