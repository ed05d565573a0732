//! Which commands decompress values, and how much memory the plain ones take.

use super::*;

const HASHES_COUNT: usize = 6000;

/// A cache that is 95 % full of compressed hashes.
fn nearly_full() -> Server {
    let server = Server::slotcore(&[&CACHE[..], &["--value-compression", "yes"]].concat());
    let mut client = server.connect();
    for_each(&mut client, 0..HASHES_COUNT, |number| {
        let text: String = (0..8).map(|part| record(number * 8 + part)).collect();
        ["HSET", &format!("h{number}"), "text", &text, "a", "1", "b", "1"].map(str::to_owned).to_vec()
    });
    assert!(holds_within(SOON, || client.info_number("total_dictionary_trainings") > 0));
    wait_until_packed(&mut client, HASHES_COUNT);
    fill_to(&mut client, 95);
    server
}

#[test]
fn a_transaction_or_a_script_that_changes_all_values_leaves_few_plain_and_evicts_none() {
    let server = nearly_full();
    let mut client = server.connect();
    let script = format!("for i = 0, {} do redis.call('HDEL', 'h' .. i, 'b') end", HASHES_COUNT - 1);
    let removals = (0..HASHES_COUNT).map(|number| vec!["HDEL".into(), format!("h{number}"), "a".into()]).collect();
    for requests in [removals, vec![vec!["EVAL".to_owned(), script, "0".to_owned()]]] {
        client.must("MULTI");
        for_each(&mut client, 0..requests.len(), |number| requests[number].clone());
        client.must("INFO memory");
        let info = client.must("EXEC").items().last().unwrap().text();
        let count = info.lines().find_map(|line| line.strip_prefix("compressed_values:")).unwrap();
        assert!(count.parse::<usize>().unwrap() > HASHES_COUNT * 9 / 10, "{count}");
    }
    assert_eq!((client.must("HLEN h7").integer(), client.info_number("evicted_keys")), (1, 0));
}

#[test]
fn a_hot_value_is_plain_near_the_limit() {
    let server = nearly_full();
    let mut client = server.connect();
    for (number, command) in [(1, "HGET h1 a"), (2, "HINCRBY h2 a 1")] {
        assert!(holds_within(SOON, || {
            client.pipeline(&[command; 8]);
            usage(&mut client, &format!("h{number}")) > 7000
        }));
    }
    assert_eq!(client.info_number("evicted_keys"), 0);
}

/// `a` and `b` are compressed values, and `none` is no key.
const WITHOUT_VALUE: &str = "COPY a b; COPY a b REPLACE; DBSIZE; DEL a; DELEX a; EXISTS a; EXPIRE a 900; EXPIRE a -1; \
    EXPIREAT a 4102444800; EXPIRETIME a; FLUSHALL; FLUSHDB; KEYS *; MOVE a 1; OBJECT FREQ a; OBJECT HELP; OBJECT IDLETIME a; \
    OBJECT REFCOUNT a; PERSIST a; PEXPIRE a 900000; PEXPIREAT a 4102444800000; PEXPIRETIME a; PTTL a; RANDOMKEY; RENAME a b; \
    RENAMENX a b; RESTORE a 0 x; RESTORE-ASKING a 0 x; SCAN 0 TYPE hash; SWAPDB 0 1; TOUCH a; TTL a; TYPE a; UNLINK a; WATCH a; \
    MEMORY USAGE a; SET a 1; SET a 1 NX; SET a 1 XX KEEPTTL; SETNX a 1; SETEX a 900 1; PSETEX a 900000 1; MSET a 1; MSETNX a 1; \
    MSETEX 1 a 1 NX; SUNIONSTORE a none; SINTERSTORE a none; SDIFFSTORE a none; ZUNIONSTORE a 1 none; ZINTERSTORE a 1 none; \
    ZDIFFSTORE a 1 none; ZRANGESTORE a none 0 1; BITOP OR a none; SORT none STORE a; TS.CREATE a; OBJECT ENCODING a";
const WITH_VALUE: [&str; 2] = ["dump", "migrate"];
/// These need a cluster, and take the ways of SCAN and of a flush.
const OF_SLOTS: [&str; 3] = ["clusterscan", "cluster|flushslot", "trimslots"];

#[test]
fn commands_that_need_no_value_decompress_none() {
    let server = Server::slotcore(&["--debug-compress-all", "yes", "--appendonly", "yes", "--save", ""]);
    let mut client = server.connect();
    let has_example = |name: &str| {
        let start = name.to_uppercase().replace('|', " ") + " ";
        WITH_VALUE.contains(&name)
            || OF_SLOTS.contains(&name)
            || WITHOUT_VALUE.split("; ").any(|line| format!("{line} ").starts_with(&start))
    };
    let names = client.must("COMMAND LIST FILTERBY ACLCAT keyspace");
    let mut faults: Vec<_> = names.items().iter().map(|name| name.text()).filter(|name| !has_example(name)).collect();
    for line in WITHOUT_VALUE.split("; ") {
        for write in ["SET a text", "HSET a field text", "RPUSH a text", "JSON.SET a $ [1]"] {
            for line in ["FLUSHALL SYNC", write, "COPY a b", "CONFIG RESETSTAT"] {
                client.must(line);
            }
            assert!(client.info_number("compressed_values") >= 2);
            let reply = client.pipeline(&[line])[0].to_string();
            let is_refused = reply.starts_with('-') && !["exists", "LFU"].iter().any(|word| reply.contains(word));
            if is_refused || client.info_number("total_decompressions") > 0 {
                faults.push(format!("{line} after {write}: {reply}"));
            }
        }
    }
    assert!(faults.is_empty(), "these lack an example, fail, or decompress: {faults:#?}");
}

#[test]
fn a_compressed_collection_tells_its_number_of_elements_as_it_is() {
    let long = "x".repeat(100);
    let server = Server::slotcore(&["--debug-compress-all", "yes"]);
    let mut client = server.connect();
    for (write, read, count) in [
        (format!("RPUSH a {}", "x ".repeat(300)).as_str(), "LLEN a", 300),
        ("SADD a 1 2 3", "SCARD a", 3),
        ("SADD a x y", "SCARD a", 2),
        (&format!("SADD a x {long}"), "SCARD a", 2),
        ("HSET a f x g y", "HLEN a", 2),
        (&format!("HSET a f {long}"), "HLEN a", 1),
        ("ZADD a 1 x 2 y", "ZCARD a", 2),
    ] {
        for line in ["FLUSHALL SYNC", write, "CONFIG RESETSTAT"] {
            client.must(line);
        }
        assert_eq!(client.must(read).integer(), count, "{write:.50}");
        let fields = ["compressed_values", "total_decompressions", "keyspace_hits"];
        assert_eq!(fields.map(|field| client.info_number(field)), [1, 0, 1], "{write:.50}");
    }
    assert!(client.pipeline(&["HLEN a"])[0].to_string().contains("WRONGTYPE"));
}

#[test]
fn a_compressed_value_tells_its_length_and_encoding_as_it_is() {
    let long = "x".repeat(100);
    let others = format!(
        "RPUSH a x; SADD a 1; SADD a x; SADD a {long}; HSET a f x; HSET a f {long}; ZADD a 1 x; JSON.SET a $ [1]; \
         SETRANGE a 1 x"
    );
    let strings = [1, 40, 41, 255, 256, 257, 5000, 65_535].map(|bytes| format!("SET a {}", "x".repeat(bytes)));
    let servers = ["no", "yes"].map(|value| Server::slotcore(&["--debug-compress-all", value]));
    let [mut plain, mut packed] = servers.each_ref().map(Server::connect);
    for write in others.split("; ").chain(strings.iter().map(String::as_str)) {
        let [expected, answers] = [&mut plain, &mut packed].map(|client| {
            for line in ["FLUSHALL SYNC", write, "CONFIG RESETSTAT"] {
                client.must(line);
            }
            client.pipeline(&["STRLEN a", "OBJECT ENCODING a"]).iter().map(ToString::to_string).collect::<Vec<_>>()
        });
        assert_eq!(answers, expected, "{write:.50}");
        let fields = ["compressed_values", "total_decompressions", "keyspace_hits"];
        assert_eq!(fields.map(|field| packed.info_number(field)), [1, 0, 2], "{write:.50}");
    }
}

#[test]
fn entries_are_data_in_both_forms_and_the_means_of_compression_are_not() {
    const COUNT: usize = 2000;
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    let rest_bytes = |client: &mut Client| {
        (0..COUNT).fold(client.info_number("used_memory_data"), |rest, at| rest - usage(client, &format!("k{at}")))
    };
    set_records(&mut client, 0..COUNT);
    let before_bytes = rest_bytes(&mut client);
    client.must("CONFIG SET value-compression yes");
    wait_until_packed(&mut client, COUNT);
    assert!(holds_within(SOON, || rest_bytes(&mut client).abs_diff(before_bytes) < 100_000));
    for_each(&mut client, 0..8 * COUNT, |number| vec!["BITCOUNT".into(), format!("k{}", number / 8)]);
    assert!(client.info_number("compressed_values") < 100);
    assert!(rest_bytes(&mut client).abs_diff(before_bytes) < 100_000);
}

#[test]
fn sets_that_are_too_many_to_decompress_at_once_give_the_same_results() {
    const COUNT: usize = 400;
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    for (command, prefix) in [("SADD", "s"), ("ZADD", "z")] {
        for_each(&mut client, 0..COUNT, |number| {
            let mut words = vec![command.to_owned(), format!("{{t}}{prefix}{number}")];
            for member in (0..60).chain(100 + number..105 + number + number % 7) {
                words.extend((command == "ZADD").then(|| format!("0.{}", member * number)));
                words.push(if member % 10 == 0 { member.to_string() } else { format!("{member:060}") });
            }
            words
        });
    }
    let [sets, sorted] =
        ["s", "z"].map(|prefix| (0..COUNT).map(|at| format!(" {{t}}{prefix}{at}")).collect::<String>());
    let weights: String = (0..COUNT).map(|at| format!(" 1.{at}")).collect();
    let mut lines =
        vec![format!("ZINTERCARD {COUNT}{sets} LIMIT 70"), format!("ZUNION {COUNT}{sets} AGGREGATE COUNT WITHSCORES")];
    lines.push(format!("ZINTER {COUNT}{sorted} WEIGHTS{} WITHSCORES", " -0".repeat(COUNT as _)));
    for operation in ["INTER", "UNION", "DIFF"] {
        let weights = if operation == "DIFF" { String::new() } else { format!(" WEIGHTS{weights}") };
        lines.extend([
            format!("S{operation}CARD {COUNT}{sets}"),
            format!("S{operation}STORE {{t}}out {{t}}none{sets}"),
            format!("S{operation}STORE {{t}}out{sets}"),
            "SORT {t}out ALPHA".to_owned(),
            format!("Z{operation} {COUNT}{sorted}{weights} WITHSCORES"),
            format!("Z{operation}STORE {{t}}out {}{sorted} {{t}}none", COUNT + 1),
        ]);
    }
    let plain: Vec<_> = lines.iter().map(|line| client.must(line)).collect();
    client.must("CONFIG SET value-compression yes");
    wait_until_packed(&mut client, 2 * COUNT);
    client.must("CLIENT NO-TOUCH ON");
    for (line, expected) in lines.iter().zip(plain) {
        assert_eq!(client.must(line), expected, "{line:.30}");
    }
    // Copies stay until the end of the turn.
    let before_bytes = client.info_number("used_memory");
    let replies = client.pipeline(&["MULTI", &lines[0], "INFO memory", "EXEC"]);
    let info = replies[3].value.items()[1].text();
    let used_bytes: i64 = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok()).unwrap();
    assert!(used_bytes < before_bytes + (1 << 20), "{before_bytes} {used_bytes}");
}
