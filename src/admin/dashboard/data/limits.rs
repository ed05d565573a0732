//! Which commands the console runs. Pure: it judges by what COMMAND INFO says, and by the sizes of the keys.
//!
//! The node's ACL decides what a user may do at all. These rules add that the dashboard only reads without
//! `--allow-changes`, and that one line does not block a node by accident.

use crate::admin::reply::Reply;

/// A key with more memory than this is large.
pub const LARGE_BYTES: u64 = 1 << 20;
/// The most elements that a command may ask for.
const ELEMENTS_MAX: i64 = 10_000;
/// The most that a reply may take, in bytes, if it repeats elements.
const REPEATED_BYTES_MAX: u64 = 16 << 20;
/// The longest INDENT, NEWLINE and SPACE of JSON.GET.
const FORMAT_BYTES_MAX: usize = 8;

/// These need a connection that lasts, and each line of the console has its own.
const NEED_A_CONNECTION: &str = "multi exec discard watch unwatch select auth hello reset quit readonly readwrite asking \
    monitor sync psync replconf subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe wait waitaof \
    client|reply client|tracking client|caching client|setname client|setinfo client|no-evict client|no-touch";
/// These change nothing, although they lack the flag `readonly`.
const ONLY_REPORT: &str = "ping echo time info role lastsave command command|count command|docs command|info command|list \
    command|getkeys config|get slowlog|get slowlog|len commandlog|get commandlog|len latency|latest latency|history \
    latency|histogram latency|doctor memory|stats memory|doctor client|list client|info client|id cluster|info \
    cluster|nodes cluster|slots cluster|shards cluster|links cluster|myid cluster|myshardid cluster|keyslot \
    cluster|countkeysinslot cluster|replicas cluster|slot-stats cluster|getslotmigrations pubsub|channels pubsub|numsub \
    pubsub|numpat pubsub|shardchannels pubsub|shardnumsub acl|whoami acl|cat function|list function|stats script|exists \
    module|list";
/// These can take any time, whatever the size of their keys.
const UNBOUNDED: &str = "eval evalsha eval_ro evalsha_ro fcall fcall_ro lcs sort sort_ro";
/// These have the flag `fast`, and return whole values.
const FAST_BUT_WHOLE: &str = "get getex getdel getset mget hget hmget digest";
/// These lack that flag, and still do little with a large key.
const SLOW_BUT_BOUNDED: &str = "arinfo hscan sscan zscan lindex lset setrange setbit bitfield object|encoding object|freq \
    object|idletime object|refcount xinfo|groups xinfo|consumers hrandfield srandmember zrandmember rename \
    geopos geodist geohash bf.exists bf.mexists bf.card bf.info bf.add bf.madd cf.exists cf.mexists cf.count cf.info \
    cf.add cf.addnx cf.del cms.query cms.info cms.incrby ts.add ts.get ts.info topk.add topk.query topk.count tdigest.add \
    vadd vrem vismember vrandmember";
/// These take JSON paths behind their key, and use no more of a document than the values at those.
const READ_AT_PATHS: &str = "json.get json.resp";
/// These take one JSON path behind their key, and do little with the value at it.
const SMALL_AT_PATH: &str = "json.type json.strlen json.arrlen json.objlen json.numincrby json.nummultby json.toggle \
    json.arrappend";
/// These take the first and the last index behind their key.
const BY_INDEX: &str = "lrange zrange zrevrange getrange substr";
/// These stop at their COUNT or LIMIT.
const WITH_LIMIT: &str =
    "xrange xrevrange xread xreadgroup zrange zrangebyscore zrevrangebyscore zrangebylex zrevrangebylex";
/// These take a number of elements behind their key.
const WITH_COUNT: &str = "hrandfield srandmember zrandmember vrandmember spop lpop rpop zpopmin zpopmax";
/// These take an index and a query, and then LIMIT with an offset and a count, or the COUNT of a cursor.
const QUERIES: &str = "ft.search ft.aggregate ft.hybrid ft.cursor ft.profile";
/// The other search commands that change nothing. Redis also gives the flag `readonly` to some that do.
const SEARCH_REPORTS: &str = "ft.info ft._list ft.aliaslist ft.explain ft.explaincli ft.tagvals ft.spellcheck ft.syndump \
    ft.dictdump ft.sugget ft.suglen";
/// Nodes send these to each other. They name their own user, or carry definitions that no client could make.
const BETWEEN_NODES: &str = "ft._shard ft._define";

/// What the console does with a line.
#[derive(Debug, PartialEq, Eq)]
pub enum Permission {
    Run,
    /// It runs if the user confirms this warning.
    Confirm(String),
    Refuse(String),
}

/// A command as COMMAND INFO describes it.
#[derive(Debug, Default)]
pub struct Spec {
    /// In lower case. A subcommand follows a `|`.
    pub name: String,
    /// The flags, and the ACL categories with their `@`.
    pub flags: Vec<String>,
    pub has_keys: bool,
}

impl Spec {
    /// Reads one entry of the reply, or that of its subcommand `word` if it has one.
    pub fn parse(entry: &Reply, word: Option<&[u8]>) -> Option<Spec> {
        let [name, _arity, flags, first_key, _, _, categories, rest @ ..] = entry.items() else { return None };
        let name = name.text().to_ascii_lowercase();
        let wanted = word.map(|word| format!("{name}|{}", String::from_utf8_lossy(word).to_ascii_lowercase()));
        let mut subcommands = rest.get(2).map_or(&[][..], Reply::items).iter().filter_map(|one| Spec::parse(one, None));
        if let Some(subcommand) = subcommands.find(|spec| Some(&spec.name) == wanted.as_ref()) {
            return Some(subcommand);
        }
        let flags: Vec<String> = flags.items().iter().chain(categories.items()).map(Reply::text).collect();
        let has_keys = first_key.count().is_some_and(|at| at > 0) || flags.iter().any(|flag| flag == "movablekeys");
        Some(Spec { name, flags, has_keys })
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }

    fn is_in(&self, names: &str) -> bool {
        names.split(' ').any(|name| name == self.name)
    }
}

/// What the console knows of the data that a line concerns.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sizes {
    /// The size of the parts that [`measures`] names, or else the memory of its keys together. `u64::MAX` if the user may
    /// not measure them.
    pub keys_bytes: u64,
    /// The keys of the node's database.
    pub keys_count: u64,
}

/// Returns requests whose replies are the sizes, in bytes, of the parts of its key that a line uses. `None` if it may
/// use all of its keys.
pub fn measures<'a>(spec: &Spec, words: &[&'a [u8]]) -> Option<Vec<Vec<&'a [u8]>>> {
    let [_, key, arguments @ ..] = words else { return None };
    if spec.is_in("hget hmget") {
        return Some(arguments.iter().map(|field| vec![b"HSTRLEN", *key, field]).collect());
    }
    if spec.is_in(SMALL_AT_PATH) {
        return arguments.first().is_none_or(|path| has_one_match(path)).then(Vec::new);
    }
    let mut paths = Vec::new();
    let mut rest = arguments.iter().copied();
    while let Some(word) = rest.next() {
        match &word.to_ascii_uppercase()[..] {
            b"INDENT" | b"NEWLINE" | b"SPACE" => _ = rest.next(),
            b"NOESCAPE" | b"FORMAT" => return None,
            _ => paths.push(word),
        }
    }
    let is_in_parts = spec.is_in(READ_AT_PATHS) && !paths.is_empty() && paths.iter().all(|path| has_one_match(path));
    is_in_parts.then(|| paths.into_iter().map(|path| vec![b"JSON.DEBUG", &b"MEMORY"[..], key, path]).collect())
}

/// Whether a JSON path has no wildcard, descent, filter, slice or union outside of its quoted names.
fn has_one_match(path: &[u8]) -> bool {
    let mut quote = None;
    let mut previous = 0;
    for byte in path.iter().copied() {
        match (quote, byte) {
            // Finding the end of such a name needs the whole grammar.
            (_, b'\\') | (None, b'*' | b'?' | b':' | b',') => return false,
            (None, b'.') if previous == b'.' => return false,
            (None, b'"' | b'\'') if previous == b'[' => quote = Some(byte),
            (Some(opened), _) if opened == byte => quote = None,
            _ => {}
        }
        previous = byte;
    }
    true
}

/// Judges a line.
pub fn judge(spec: &Spec, words: &[Vec<u8>], sizes: Sizes, allows_changes: bool) -> Permission {
    let name = spec.name.to_ascii_uppercase().replace('|', " ");
    let is_word = |word: &Vec<u8>, wanted: &str| word.eq_ignore_ascii_case(wanted.as_bytes());
    let waits =
        spec.has("blocking") && (!spec.name.starts_with("xread") || words.iter().any(|word| is_word(word, "BLOCK")));
    if spec.is_in(NEED_A_CONNECTION) || waits {
        return Permission::Refuse(format!("{name} needs a connection that lasts. Use redis-cli for it."));
    }
    if spec.is_in(BETWEEN_NODES) {
        return Permission::Refuse(format!("{name} is only for the nodes of a cluster."));
    }
    let is_search = spec.name.trim_start_matches('_').starts_with("ft.");
    let may_hide_writes = is_search && !spec.is_in(QUERIES) && !spec.is_in(SEARCH_REPORTS);
    let only_reads = spec.has("readonly") && !spec.has("write") && !may_hide_writes
        || spec.is_in(ONLY_REPORT)
        || spec.name.ends_with("|help");
    if !only_reads && !allows_changes {
        return Permission::Refuse(format!("The dashboard only reads. For {name}, start it with --allow-changes."));
    }
    let costly = if spec.is_in(UNBOUNDED) {
        Some(format!("{name} can block the node for any time."))
    } else if spec.name == "keys" && sizes.keys_count > ELEMENTS_MAX.unsigned_abs() {
        Some("KEYS would block the node. Use SCAN, or the key browser.".to_owned())
    } else if returns_all_documents(spec, words) && sizes.keys_count > ELEMENTS_MAX.unsigned_abs() {
        Some("FT.AGGREGATE would return a row for each document. Add LIMIT.".to_owned())
    } else if counts(spec, words).any(|count| count > ELEMENTS_MAX.unsigned_abs()) {
        Some(format!("So many elements would block the node. Ask for at most {ELEMENTS_MAX}."))
    } else if has_long_format(spec, words) {
        Some("A long INDENT, NEWLINE or SPACE is repeated for each value, which blocks the node.".to_owned())
    } else if repetitions(spec, words).saturating_mul(sizes.keys_bytes) > REPEATED_BYTES_MAX {
        Some("A negative count can repeat a large element, which blocks the node. Use a positive one.".to_owned())
    } else if sizes.keys_bytes > LARGE_BYTES && !is_bounded(spec, words) {
        let advice = if only_reads {
            "Ask for a part of it, or use the key browser."
        } else {
            "UNLINK removes a key without that."
        };
        Some(format!("{name} may go through a whole large value, which blocks the node. {advice}"))
    } else {
        None
    };
    match costly {
        Some(reason) if only_reads && !(allows_changes && spec.is_in(UNBOUNDED)) => Permission::Refuse(reason),
        Some(reason) => Permission::Confirm(reason),
        None if !only_reads && (spec.has("@dangerous") || spec.has("admin")) => {
            Permission::Confirm(format!("{name} can lose data, or change how the node works."))
        }
        None => Permission::Run,
    }
}

/// Whether the line is an aggregation in which nothing reduces the number of rows.
fn returns_all_documents(spec: &Spec, words: &[Vec<u8>]) -> bool {
    let reduces =
        |word: &Vec<u8>| matches!(&word.to_ascii_uppercase()[..], b"LIMIT" | b"GROUPBY" | b"SORTBY" | b"WITHCURSOR");
    spec.name == "ft.aggregate" && !words.iter().skip(3).any(reduces)
}

/// Whether the line has a text for the layout of JSON that is longer than a few bytes.
fn has_long_format(spec: &Spec, words: &[Vec<u8>]) -> bool {
    let is_option = |word: &[u8]| matches!(&word.to_ascii_uppercase()[..], b"INDENT" | b"NEWLINE" | b"SPACE");
    spec.name == "json.get"
        && words.windows(2).skip(2).any(|pair| is_option(&pair[0]) && pair[1].len() > FORMAT_BYTES_MAX)
}

fn integer(word: &[u8]) -> Option<i64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// How often a negative count can repeat one element. 0 for other lines.
fn repetitions(spec: &Spec, words: &[Vec<u8>]) -> u64 {
    let count = words.get(2).filter(|_| spec.is_in(WITH_COUNT)).and_then(|word| integer(word));
    count.unwrap_or(0).min(0).unsigned_abs()
}

/// The numbers of elements that the line asks for.
fn counts(spec: &Spec, words: &[Vec<u8>]) -> impl Iterator<Item = u64> {
    let has_options = spec.is_in(WITH_LIMIT) || spec.is_in(QUERIES) || spec.name.ends_with("scan");
    let of_options =
        (1..words.len()).filter(move |_| has_options).filter_map(|at| match &words[at].to_ascii_uppercase()[..] {
            b"COUNT" => integer(words.get(at + 1)?),
            b"MAX" if spec.is_in(QUERIES) => integer(words.get(at + 1)?),
            // A query keeps the rows that it skips, too.
            b"LIMIT" if spec.is_in(QUERIES) => {
                Some(integer(words.get(at + 1)?)?.saturating_add(integer(words.get(at + 2)?)?))
            }
            // A negative count means all.
            b"LIMIT" => integer(words.get(at + 2)?).filter(|count| *count > 0),
            _ => None,
        });
    let behind_key = words.get(2).filter(|_| spec.is_in(WITH_COUNT)).and_then(|word| integer(word));
    // XPENDING key group [IDLE time] start end count
    let has_idle = words.get(3).is_some_and(|word| word.eq_ignore_ascii_case(b"IDLE"));
    let pending =
        words.get(if has_idle { 7 } else { 5 }).filter(|_| spec.name == "xpending").and_then(|word| integer(word));
    of_options.chain(behind_key).chain(pending).map(i64::unsigned_abs).filter(|count| *count > 0)
}

/// Whether the line uses only a small part of a large value.
fn is_bounded(spec: &Spec, words: &[Vec<u8>]) -> bool {
    let has = |wanted: &str| words.iter().skip(2).any(|word| word.eq_ignore_ascii_case(wanted.as_bytes()));
    let index = |at: usize| integer(words.get(at)?);
    let span_max = if spec.is_in("getrange substr") { LARGE_BYTES.cast_signed() } else { ELEMENTS_MAX };
    let is_short_range = index(2)
        .zip(index(3))
        .is_some_and(|(first, last)| (first < 0) == (last < 0) && last.saturating_sub(first) < span_max);
    // Of several limits, the last one counts.
    let limits_count =
        words.iter().filter(|word| matches!(&word.to_ascii_uppercase()[..], b"COUNT" | b"LIMIT")).count();
    spec.has("fast") && !spec.is_in(FAST_BUT_WHOLE)
        || spec.is_in(SLOW_BUT_BOUNDED)
        || spec.is_in(BY_INDEX) && is_short_range && !has("BYSCORE") && !has("BYLEX")
        || spec.is_in(WITH_LIMIT) && limits_count > 0 && counts(spec, words).count() == limits_count
        || spec.name == "memory|usage" && !has("SAMPLES")
        || spec.name == "xpending" && !has("IDLE")
        || spec.name == "xinfo|stream" && !has("FULL")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first letter of the permission without and with `--allow-changes`, for small and for large data.
    fn judged(line: &str, name: &str, flags: &str) -> String {
        let spec = Spec { name: name.to_owned(), flags: flags.split(' ').map(str::to_owned).collect(), has_keys: true };
        let words: Vec<Vec<u8>> = line.split(' ').map(|word| word.into()).collect();
        let large =
            Sizes { keys_bytes: if words.len() > 1 && words[1] == b"k" { 1 << 30 } else { 0 }, keys_count: 1 << 20 };
        let letter = |(sizes, allows_changes)| match judge(&spec, &words, sizes, allows_changes) {
            Permission::Run => 'y',
            Permission::Confirm(_) => '?',
            Permission::Refuse(_) => 'n',
        };
        [(Sizes::default(), false), (Sizes::default(), true), (large, false), (large, true)]
            .map(letter)
            .iter()
            .collect()
    }

    #[test]
    fn only_bounded_reads_run_without_a_question() {
        for (line, name, flags, expected) in [
            ("HLEN k", "hlen", "readonly fast", "yyyy"),
            ("HGET k f", "hget", "readonly fast", "yynn"),
            ("SRANDMEMBER k 100", "srandmember", "readonly", "yyyy"),
            ("SRANDMEMBER k -100", "srandmember", "readonly", "yynn"),
            ("ZRANGEBYSCORE k 0 9 LIMIT 0 1 LIMIT 0 -1", "zrangebyscore", "readonly", "yynn"),
            ("GET k", "get", "readonly fast", "yynn"),
            ("HGETALL k", "hgetall", "readonly", "yynn"),
            ("HSCAN k 0 COUNT 100", "hscan", "readonly", "yyyy"),
            ("SCAN 0 count 999999999", "scan", "readonly", "nnnn"),
            ("LRANGE k -10 -1", "lrange", "readonly", "yyyy"),
            ("LRANGE k 0 -1", "lrange", "readonly", "yynn"),
            ("ZRANGE k 0 9 BYSCORE", "zrange", "readonly", "yynn"),
            ("ZRANGE k 0 9 BYSCORE LIMIT 0 5", "zrange", "readonly", "yyyy"),
            ("ZRANGEBYSCORE k 0 9 LIMIT 0 -1", "zrangebyscore", "readonly", "yynn"),
            ("XRANGE k - + COUNT 5", "xrange", "readonly", "yyyy"),
            ("SRANDMEMBER k -999999999", "srandmember", "readonly", "nnnn"),
            ("XPENDING k g - + 10", "xpending", "readonly", "yyyy"),
            ("XPENDING k g IDLE 5 - + 99999", "xpending", "readonly", "nnnn"),
            ("JSON.GET k INDENT 123456789", "json.get", "readonly", "nnnn"),
            ("KEYS *", "keys", "readonly @dangerous", "yynn"),
            ("EVAL_RO s 0", "eval_ro", "readonly", "n?n?"),
            ("CONFIG GET save", "config|get", "admin @dangerous", "yyyy"),
            ("CONFIG SET save 1", "config|set", "admin @dangerous", "n?n?"),
            ("PUBLISH c m", "publish", "pubsub fast", "nyny"),
            ("HSET k f v", "hset", "write fast", "nyny"),
            ("DEL k", "del", "write", "nyn?"),
            ("FLUSHALL", "flushall", "write @dangerous", "n?n?"),
            ("BLPOP k 0", "blpop", "write blocking", "nnnn"),
            ("XREAD BLOCK 0 STREAMS s $", "xread", "readonly blocking", "nnnn"),
            ("FT.SEARCH i * LIMIT 0 10000", "ft.search", "readonly", "yyyy"),
            ("FT.SEARCH i * LIMIT 10000 1", "ft.search", "readonly", "nnnn"),
            ("FT.AGGREGATE i * LOAD *", "ft.aggregate", "readonly", "yynn"),
            ("FT.AGGREGATE i * GROUPBY 1 @f", "ft.aggregate", "readonly", "yyyy"),
            ("FT.AGGREGATE i * SORTBY 1 @f MAX 99999", "ft.aggregate", "readonly", "nnnn"),
            ("FT.CURSOR READ i 1 COUNT 99999", "ft.cursor", "readonly", "nnnn"),
            ("FT.ALIASADD a i", "ft.aliasadd", "readonly", "nyny"),
            ("FT.DROPINDEX i DD", "ft.dropindex", "write @dangerous", "n?n?"),
            ("FT._SHARD q FT.SEARCH i *", "ft._shard", "readonly admin", "nnnn"),
            ("FT._DEFINE u", "ft._define", "write admin", "nnnn"),
            ("MONITOR", "monitor", "admin", "nnnn"),
        ] {
            assert_eq!(judged(line, name, flags), expected, "{line}");
        }
    }
}
