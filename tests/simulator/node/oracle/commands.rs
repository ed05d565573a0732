//! The commands that random clients send, as templates.
//!
//! `A|B` is one of the choices. A word that begins with `$` is filled in by `workload`:
//!
//! | Word | Becomes |
//! |---|---|
//! | `$s` `$l` `$h` `$e` `$z` `$x` `$p` `$g` `$a` | A key for a string, list, hash, set, sorted set, stream, HyperLogLog, places, array |
//! | `$foreign` | A key for a string in any slot, which a script does not declare |
//! | `$k` | Any of these keys |
//! | `$v`, `$n`, `$m` | A value that no other request has; a small number; one of a few members |
//! | `$c`, `$id`, `$t` | A channel; the id of a client; the timeout of a blocking command, in seconds |
//! | `$deadline` | The Unix time in milliseconds at which keys expire during the next burst |

/// What a seed can turn on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Strings,
    Lists,
    Collections,
    Streams,
    Keys,
    /// Commands that do the same to each of several keys.
    SeveralKeys,
    /// Commands in which the result for one key depends on another key.
    LinkedKeys,
    Expiry,
    /// Keys expire in the middle of bursts. Only requests delete them, so that the order decides when.
    Deadlines,
    Connection,
    AllCores,
    Transactions,
    Watch,
    Scripts,
    Functions,
    SlowScripts,
    ScriptKill,
    Blocking,
    PubSub,
    Notifications,
    Tracking,
    Monitor,
    Pause,
    Kill,
    Reset,
    Relocation,
    /// Cores spread and gather.
    Scaling,
    Disconnects,
    SlowCores,
    ShortIo,
}

use Feature::*;

/// Every feature, with the percentage of seeds that turn it on.
pub const FEATURES: &[(Feature, u64)] = &[
    (Strings, 60),
    (Lists, 40),
    (Collections, 25),
    (Streams, 25),
    (Keys, 30),
    (SeveralKeys, 50),
    (LinkedKeys, 35),
    (Expiry, 20),
    (Deadlines, 15),
    (Connection, 25),
    (AllCores, 35),
    (Transactions, 50),
    (Watch, 35),
    (Scripts, 30),
    (Functions, 25),
    (SlowScripts, 20),
    (ScriptKill, 40),
    (Blocking, 40),
    (PubSub, 40),
    (Notifications, 30),
    (Tracking, 30),
    (Monitor, 12),
    (Pause, 20),
    (Kill, 20),
    (Reset, 20),
    (Relocation, 35),
    (Scaling, 50),
    (Disconnects, 30),
    (SlowCores, 60),
    (ShortIo, 50),
];

/// Runs for `ARGV[1]` milliseconds, and then appends `ARGV[2]` to its key unless that is empty.
pub const SLOW_SCRIPT: &str = "--[[slow]] local function now() local t = redis.call('TIME') \
    return t[1] * 1000 + t[2] / 1000 end local last = now() + ARGV[1] while now() < last do end \
    if ARGV[2] ~= '' then return redis.call('APPEND', KEYS[1], ARGV[2]) end return 0";

/// The script of SCRIPT LOAD and EVALSHA.
pub const LOADED_SCRIPT: &str = "return redis.call('APPEND', KEYS[1], 'x')";

/// Appends `ARGV[2]` to its key, to the key `ARGV[1]`, and to its key again.
pub const UNPROVEN_SCRIPT: &str = "redis.call('APPEND', KEYS[1], ARGV[2]) \
    return redis.call('APPEND', KEYS[1], redis.call('APPEND', ARGV[1], ARGV[2]))";

/// Commands that may also stand in a transaction.
pub const ANYWHERE: &[(Feature, &str)] = &[
    (Strings, "GET $s"),
    (Strings, "GET $s"),
    (Strings, "SET $s $v"),
    (Strings, "SET $s $v NX|XX|GET"),
    (Strings, "APPEND $s $v"),
    (Strings, "MSET $s $v $s $v"),
    (Strings, "MGET $s $s"),
    (Strings, "INCR|GETDEL|STRLEN|BITCOUNT $s"),
    (Strings, "SETBIT $s $n 1"),
    (Strings, "SETRANGE $s 20000 $v"),
    (Lists, "LPUSH|RPUSH $l $v"),
    (Lists, "RPUSH $l $v $v"),
    (Lists, "LPOP|RPOP|LLEN $l"),
    (Lists, "LRANGE $l 0 -1"),
    (Lists, "LMOVE $l $l LEFT RIGHT"),
    (Lists, "SORT $l ALPHA STORE $l"),
    (Collections, "HSET $h $m $v"),
    (Collections, "HGET|HDEL $h $m"),
    (Collections, "HGETALL $h"),
    (Collections, "SADD|SREM|SISMEMBER $e $m"),
    (Collections, "SMOVE $e $e $m"),
    (Collections, "SINTERCARD 2 $e $e"),
    (Collections, "ZADD|ZINCRBY $z $n $m"),
    (Collections, "ZRANGE $z 0 -1 WITHSCORES"),
    (Collections, "ZUNIONSTORE $z 2 $z $z"),
    (Collections, "ARSET|ARMSET $a $n $v"),
    (Collections, "ARRING $a 3|5 $v $v"),
    (Collections, "ARDELRANGE|ARSCAN $a $n $n"),
    (Collections, "PFADD $p $v"),
    (Collections, "PFCOUNT $p"),
    (Collections, "GEOADD $g $n $n $m"),
    (Collections, "GEODIST $g $m $m"),
    (Streams, "XADD $x 1-* f $v"),
    (Streams, "XADD $x 1-* f $v"),
    (Streams, "XRANGE $x - +"),
    (Streams, "XTRIM $x MAXLEN 0|1"),
    (Streams, "XREAD COUNT 2 STREAMS $x 0"),
    (Streams, "XREAD STREAMS $x $x 0 0"),
    (Streams, "XGROUP CREATE $x group 0 MKSTREAM"),
    (Streams, "XREADGROUP GROUP group $m STREAMS $x >"),
    (Streams, "XPENDING $x group"),
    (Keys, "DEL|UNLINK|EXISTS|TYPE $k"),
    (Keys, "DEL $s|$l"),
    (Keys, "RENAME|RENAMENX|COPY $k $k"),
    (Keys, "OBJECT ENCODING $k"),
    (SeveralKeys, "MGET $s $s $s"),
    (SeveralKeys, "MGET $s $s"),
    (SeveralKeys, "MSET $s $v $s $v $s $v"),
    (SeveralKeys, "MSET $s $v $s $v"),
    (SeveralKeys, "DEL|UNLINK $s $s|$k"),
    (SeveralKeys, "EXISTS|TOUCH $s $s $k"),
    (SeveralKeys, "APPEND $s $v"),
    (SeveralKeys, "GET $s"),
    (LinkedKeys, "RENAME|RENAMENX|COPY $s $s"),
    (LinkedKeys, "MSETNX $s $v $s $v"),
    (LinkedKeys, "APPEND $s $v"),
    (LinkedKeys, "LMOVE $l $l LEFT|RIGHT RIGHT"),
    (LinkedKeys, "LMPOP 2 $l $l LEFT"),
    (LinkedKeys, "RPUSH $l $v $v"),
    (LinkedKeys, "SUNIONSTORE|SINTERSTORE|SDIFFSTORE $e $e $e"),
    (LinkedKeys, "SUNION|SINTER|SDIFF $e $e"),
    (LinkedKeys, "SMOVE $e $e $m"),
    (LinkedKeys, "SADD $e $m $m"),
    // Bursts are 100 seconds apart, so these keys expire between two of them.
    (Expiry, "EXPIRE $k 50|150"),
    (Expiry, "SET $s $v EX 50|150"),
    (Expiry, "TTL|PERSIST $s"),
    (Deadlines, "SET $s $v PXAT $deadline"),
    (Deadlines, "SET $s $v PXAT $deadline"),
    (Deadlines, "PEXPIREAT $k $deadline"),
    (Deadlines, "MGET|EXISTS $s $s $s"),
    (Deadlines, "GET $s"),
    (Connection, "PING"),
    (Connection, "ECHO $v"),
    (Connection, "SELECT 0|0|1"),
    (Connection, "CLIENT SETNAME $v"),
    (Connection, "CLIENT GETNAME|ID"),
    (Connection, "GET"),
    (AllCores, "DBSIZE"),
    (AllCores, "KEYS *"),
    (AllCores, "FLUSHALL|FLUSHDB"),
    (AllCores, "SWAPDB 0 1"),
    (AllCores, "CONFIG SET hash-max-listpack-value 64|65|66"),
    (AllCores, "CONFIG GET hash-max-listpack-value"),
    (AllCores, "CLUSTER COUNTKEYSINSLOT $slot"),
    (AllCores, "ACL SETUSER default +strlen|-strlen"),
    (Scripts, r#"EVAL "return redis.call('APPEND', KEYS[1], ARGV[1])" 1 $s $v"#),
    (Scripts, r#"EVAL "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[2])" 2 $l $s $v"#),
    (Scripts, r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 $s"#),
    (Scripts, r#"EVAL "return redis.call('PUBLISH', ARGV[1], ARGV[2])" 1 $s $c $v"#),
    (Scripts, r#"EVAL "return ARGV[1]" 0 $v"#),
    (Scripts, "EVAL $unproven 1 $s $s $v"),
    (Scripts, "EVAL $unproven 1 $s $s $v"),
    (
        Scripts,
        r#"EVAL "redis.pcall('APPEND', KEYS[1], ARGV[1]) redis.call('INFO', 'keyspace') return redis.call('APPEND', KEYS[1], 1)" 1 $s $v"#,
    ),
    // These leave their slot in every call. `workload` adds scripts that do so only later.
    (
        Scripts,
        r#"EVAL "redis.call('TYPE', 'far') redis.call('APPEND', KEYS[1], ARGV[2]) return redis.call('APPEND', ARGV[1], redis.call('DBSIZE'))" 1 $s $foreign $v"#,
    ),
    (Scripts, r#"EVAL "return {redis.call('GET', ARGV[1]), redis.call('GETDEL', ARGV[2])}" 0 $foreign $foreign"#),
    (Scripts, r#"EVAL "redis.call('FLUSHDB') return redis.call('SET', ARGV[1], ARGV[2])" 0 $foreign $v"#),
    (
        Scripts,
        r#"EVAL "redis.call('TYPE', 'far') redis.call('APPEND', KEYS[1], ARGV[2]) return redis.call('APPEND', ARGV[1], ARGV[2])" 1 $s $foreign $v"#,
    ),
    (Scripts, r#"EVAL "return redis.call('APPEND', KEYS[2], redis.call('STRLEN', KEYS[1]))" 2 $s $s"#),
    (Scripts, "SCRIPT LOAD $script"),
    (Scripts, "SCRIPT EXISTS $digest"),
    (Scripts, "SCRIPT FLUSH"),
    (Scripts, "EVAL $script 1 $s"),
    (Scripts, "EVALSHA $digest 1 $s"),
    (Scripts, "EVALSHA $digest 1 $s"),
    (Functions, "FUNCTION LOAD REPLACE $library"),
    (Functions, "FCALL version 1 $s"),
    (Functions, "FCALL version 1 $s"),
    (Functions, "FUNCTION DELETE library"),
    (Blocking, "BLPOP|BRPOP $l $t"),
    (Blocking, "BLPOP $l $l $t"),
    (Blocking, "BLMOVE $l $l LEFT RIGHT $t"),
    (Blocking, "BZPOPMIN $z $t"),
    (Blocking, "XREAD BLOCK $ms STREAMS $x $x $ $"),
    (Blocking, "XREAD BLOCK $ms STREAMS $x $"),
    (Blocking, "RPUSH $l $v"),
    (Blocking, "RPUSH $l $v"),
    (Blocking, "RPUSH $l $v $v"),
    (Blocking, "LPOP $l"),
    (Blocking, "ZADD $z $n $m"),
    (Blocking, "XADD $x 1-* f $v"),
    (PubSub, "PUBLISH $c $v"),
    (PubSub, "PUBLISH $c $v"),
    (PubSub, "SPUBLISH $shard $v"),
    (PubSub, "PUBSUB NUMSUB $c"),
    (Tracking, "GET $s"),
    (Tracking, "GET $s"),
    (Tracking, "GET $s"),
    (Tracking, "SET $s $v"),
    (Tracking, "SET $s $v"),
    (Tracking, "APPEND $s $v"),
    (Tracking, "FLUSHDB"),
];

/// Commands with one key or channel. A transaction of these needs nothing but their order.
pub const SINGLE_KEY: &[(Feature, &str)] = &[
    (Transactions, "APPEND|SET $s $v"),
    (Transactions, "GET $s"),
    (Transactions, "RPUSH $l $v"),
    (Transactions, "LPOP $l"),
    (Watch, "APPEND $s $v"),
    (Watch, "GET $s"),
    (PubSub, "PUBLISH $c $v"),
];

/// Commands that are sent only outside of transactions.
pub const ALONE: &[(Feature, &str)] = &[
    (Connection, "HELLO 2|3"),
    (Blocking, "BLPOP $l $t"),
    (Blocking, "BLPOP $l $l $t"),
    (Blocking, "BLPOP $l $l $l $t"),
    (Watch, "UNWATCH"),
    (Watch, "SET $s $v"),
    (SlowScripts, "EVAL $slow 1 $s $slow_ms $v"),
    (SlowScripts, "EVAL $slow 1 $s $slow_ms $v"),
    (ScriptKill, "SCRIPT KILL"),
    (Blocking, "CLIENT UNBLOCK $id TIMEOUT|ERROR"),
    (Tracking, "CLIENT TRACKING ON"),
    (Tracking, "CLIENT TRACKING ON NOLOOP|BCAST|OPTOUT"),
    (Tracking, "CLIENT TRACKING ON REDIRECT $id"),
    (Tracking, "CLIENT TRACKING ON REDIRECT $id NOLOOP|BCAST"),
    (Tracking, "CLIENT TRACKING OFF"),
    (Tracking, "CLIENT CACHING NO"),
    (Pause, "CLIENT PAUSE 5|20|60 WRITE|WRITE|ALL"),
    (Pause, "CLIENT PAUSE 5|20 WRITE"),
    (Pause, "CLIENT UNPAUSE"),
    (Pause, "APPEND $s $v"),
    (Kill, "CLIENT KILL ID $id"),
    (Kill, "APPEND $s $v"),
    (Kill, "RPUSH $l $v"),
    (Reset, "RESET"),
    (Reset, "GET $s"),
    (Reset, "LRANGE $l 0 -1"),
    (Relocation, "DEBUG SLOT-CORE $slot $core"),
    (Relocation, "DEBUG SLOT-CORE $slot $core"),
    (Scaling, "CONFIG SET active-cores $count"),
    (Scaling, "CONFIG SET active-cores $count"),
    (Scaling, "CONFIG SET active-cores 1|all"),
];

/// What a new client may subscribe to at once, so that several subscribers get the same messages.
pub const SUBSCRIPTIONS: &[(Feature, &str)] =
    &[(PubSub, "PSUBSCRIBE channel*"), (PubSub, "SUBSCRIBE $c"), (Notifications, "PSUBSCRIBE __keyspace@*|*")];

/// Commands of clients that listen. Each has exactly one reply.
pub const LISTENING: &[(Feature, &str)] = &[
    (PubSub, "SUBSCRIBE|SUBSCRIBE|UNSUBSCRIBE $c"),
    (PubSub, "SUBSCRIBE|SUBSCRIBE|UNSUBSCRIBE $c"),
    (PubSub, "PSUBSCRIBE|PSUBSCRIBE|PUNSUBSCRIBE channel*"),
    (PubSub, "SSUBSCRIBE|SSUBSCRIBE|SUNSUBSCRIBE $shard"),
    (Notifications, "PSUBSCRIBE|PSUBSCRIBE|PUNSUBSCRIBE __keyspace@*"),
    (Tracking, "SUBSCRIBE __redis__:invalidate"),
    (Reset, "RESET"),
];
