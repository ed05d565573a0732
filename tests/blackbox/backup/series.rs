//! Time series in the stored forms of other releases: by file, RESTORE and import, and before the check.
//!
//! The values are built here. Redis Stack 7.4 loads the layouts up to version 8.

use super::follow::Follower;
use super::newer_servers::payload;
use super::peer::Peer;
use super::*;
use crate::cluster::nodes::wait_until_loaded;
use crate::replication::nodes::follow;
use crate::support::check;

const SAMPLES: &str = "[[:100, +3], [:120, +5]]";
const REFUSAL: &str = "the key 'k' is a time series with compaction rules in version 9";

/// Words with a point are doubles, other numbers are integers, and the rest are strings.
fn fields(text: &str) -> Vec<u8> {
    let field = |word: &str| match (word.parse::<u64>(), word.parse::<f64>()) {
        (Ok(number), _) => [&[2, 0x81][..], &number.to_be_bytes()].concat(),
        (_, Ok(number)) => [&[4][..], &number.to_le_bytes()].concat(),
        _ => [&[5, word.len() as u8], word.as_bytes()].concat(),
    };
    text.split_whitespace().flat_map(field).collect()
}

/// A series with the label `host=a`: the source `k` with [`SAMPLES`] and these rules, or else an empty destination of it.
fn series(version: u64, retention_ms: u64, rules: Option<&[String]>) -> Vec<u8> {
    const TYPE_ID: u64 = 0x4d20_c1f9_360f_1000;
    let since = |first, text| if version >= first { text } else { "" };
    let source = since(2, if rules.is_some() { "0" } else { "1 k" });
    let options = [since(1, "1"), since(2, "120 5.0 2"), since(3, "2"), source, since(8, "0 0.0")].join(" ");
    let samples = match rules {
        None => fields("0"),
        Some(_) if version < 2 => fields("2 100 3.0 120 5.0"),
        Some(_) => {
            let chunk = |time: u64, value: f64| {
                [&fields(&format!("{time} 1 16"))[..], &[5, 16], &time.to_le_bytes(), &value.to_le_bytes()].concat()
            };
            [fields("2"), chunk(100, 3.0), chunk(120, 5.0)].concat()
        }
    };
    let rules = rules.unwrap_or_default();
    let head = fields(&format!("k {retention_ms} 48 {options} 1 host a {} {}", rules.len(), rules.join(" ")));
    [&[0x81][..], &(TYPE_ID | version).to_be_bytes(), &head, &samples, &[0]].concat()
}

/// The source `k`, and a destination for each rule. A rule begins with that key.
fn snapshot(version: u64, retention_ms: u64, rules: &[String]) -> Vec<u8> {
    let destinations = rules.iter().map(|rule| (rule.split(' ').next().unwrap(), series(version, 0, None)));
    let mut file = b"REDIS0011\xfe\0".to_vec();
    for (key, value) in destinations.chain([("k", series(version, retention_ms, Some(rules)))]) {
        file.extend([&[7, key.len() as u8], key.as_bytes(), &value].concat());
    }
    [&file[..], b"\xff\0\0\0\0\0\0\0\0"].concat()
}

/// A server whose rules have a layout that nobody knows.
fn peer_with_unknown_rules(retention_ms: u64) -> Peer {
    let rules = ["avg 1.5 any 7 7", "max 2 2.0 thing"].map(String::from);
    let peer = Peer::start("redis_version:8.8.0", snapshot(9, retention_ms, &rules));
    peer.answers("TS.INFO k", "[totalSamples :2 rules [[avg :1000 AVG :0] [max :100 MAX :10]]]");
    peer
}

#[test]
fn a_series_without_rules_is_restored_from_each_version_and_recorded_in_version_8() {
    let folder = Folder::new();
    let server =
        standalone(Kind::Slotcore, &["--dir", &folder.path(""), "--appendonly", "yes", "--appendfsync", "always"]);
    let client = &mut server.connect();
    for version in 0..=10 {
        let dump = payload(&[vec![7], series(version, 0, Some(&[]))].concat(), 10);
        assert_eq!(client.cmd(&[&b"RESTORE"[..], b"k", b"0", &dump]).is_error(), version == 10, "{version}");
        if version < 10 {
            let policy = client.must("TS.INFO k").field("duplicatePolicy").unwrap().text();
            assert_eq!(policy, if version < 3 { "block" } else { "last" });
            check(client, &[("TS.MRANGE - + FILTER host=a", &format!("[['k', [], {SAMPLES}]]")), ("DEL k", ":1")]);
        }
    }
    let files = fs::read_dir(folder.path("appendonlydir")).unwrap().map(|entry| entry.unwrap().path());
    let recorded: Vec<u8> = files
        .filter(|path| path.extension().is_some_and(|end| end == "aof"))
        .flat_map(|path| fs::read(path).unwrap())
        .collect();
    let id = &series(8, 0, None)[..9];
    assert_eq!(recorded.windows(id.len()).filter(|bytes| *bytes == id).count(), 10);
}

#[test]
fn the_open_buckets_of_versions_2_to_8_go_on() {
    for version in 2..=8 {
        let within = |first, last, text| if (first..=last).contains(&version) { text } else { "" };
        let table = [
            ("min", 1, ["5.0 3.0", within(2, 5, "x")], 3),
            ("max", 2, ["5.0 3.0", within(2, 5, "x")], 5),
            ("sum", 3, ["8.0", within(3, 6, "0")], 12),
            ("avg", 4, ["8.0 2.0", within(4, 8, "0")], 4),
            ("count", 5, ["2.0", within(3, 6, "0")], 3),
            ("first", 6, ["3.0", within(3, 8, "0")], 3),
            ("last", 7, ["5.0", within(3, 6, "0")], 4),
            ("variance", 12, ["8.0 34.0 2", ""], 1),
        ];
        let rules = table
            .map(|(key, number, state, _)| format!("{key} 1000 {} {number} 0 {}", within(6, 8, "0"), state.join(" ")));
        let folder = Folder::new();
        fs::write(folder.path("dump.rdb"), snapshot(version, 0, &rules)).unwrap();
        let server = standalone(Kind::Slotcore, &["--dir", &folder.path("")]);
        wait_until_loaded(&server);
        let client = &mut server.connect();
        client.must("TS.MADD k 140 4 k 1000 0");
        for (key, _, _, value) in table {
            assert_eq!(
                client.must(&format!("TS.GET {key}")).to_string(),
                format!("[:0, +{value}]"),
                "{key} in {version}"
            );
        }
    }
}

#[test]
fn unknown_rules_are_refused_by_key_and_the_check_agrees() {
    let refused = peer_with_unknown_rules(0);
    let replica = standalone(Kind::Slotcore, &[]);
    follow(&replica, refused.address.rsplit_once(':').unwrap().1.parse().unwrap());
    let hint = "With hide-user-data-from-log no, this message names the key";
    assert!(holds_within(LIMIT, || replica.log().contains(hint)), "{}", replica.log());
    replica.connect().must("CONFIG SET hide-user-data-from-log no");
    assert!(holds_within(LIMIT, || replica.log().contains(REFUSAL)), "{}", replica.log());
    let loaded = Peer::start("redis_version:8.8.0", snapshot(9, 0, &[]));
    for (peer, status, verdict) in [(refused, 1, REFUSAL), (loaded, 0, "a node loads its snapshot")] {
        peer.answers("SCAN 0 COUNT 1000", "[0 [k]]");
        peer.answers("TYPE k", "TSDB-TYPE");
        cluster(&["check", "--for-replacement", &peer.address]).must(status, &["time series (1)", verdict]);
    }
}

#[test]
fn the_check_judges_series_without_a_snapshot() {
    const RULES: &str = "[rules [[avg :1000 AVG :0]]]";
    for (version, info, status, verdict) in [
        (8, RULES, 0, "Nothing was found"),
        (9, "[rules []]", 0, "Nothing was found"),
        (9, RULES, 1, "the time series 'k' has compaction rules"),
    ] {
        let peer = Peer::start("redis_version:8.8.0", Vec::new());
        peer.answers("PSYNC ? -1", "no");
        peer.answers("SCAN 0 COUNT 1000", "[0 [k]]");
        peer.answers("SCAN 0 COUNT 1000 TYPE TSDB-TYPE", "[0 [k]]");
        peer.answers("TYPE k", "TSDB-TYPE");
        peer.answers("MEMORY USAGE k", ":100");
        peer.answers("TS.INFO k", info);
        peer.answers_bytes("DUMP k", &payload(&[vec![7], series(version, 0, Some(&[]))].concat(), 10));
        cluster(&["check", "--for-replacement", &peer.address]).must(status, &[verdict]);
    }
}

#[test]
fn an_import_asks_for_unknown_rules() {
    let peer = peer_with_unknown_rules(0);
    let target = standalone(Kind::Slotcore, &[]);
    let import = ["import", &target.address(), "--cluster-from", &peer.address];
    cluster(&import).must(0, &["has 3 keys"]);
    cluster(&import).must(0, &["Already there with the same contents: 3 keys"]);
    let client = &mut target.connect();
    check(client, &[("TS.RANGE k - +", SAMPLES), ("FLUSHALL", "+OK")]);
    let follower = Follower::start_from(&target, &peer.address);
    follower.wait_for("The lag is zero");
    peer.replicate(&["TS.ADD k 130 1,5", "TS.MADD k 140 3kg k 1000 0kg"]);
    follower.wait_for("after 2 writes");
    check(client, &[("TS.GET avg", "[:0, +3]"), ("TS.RANGE max - +", "[[:110, +5]]")]);
    drop(follower);

    peer.answers("TS.INFO k", "[rules [[renamed :1000 AVG :0]]]");
    cluster(&[&import[..], &["--cluster-replace"]].concat()).must(1, &["'k' cannot be copied: its rules have changed"]);
    let trimmed = peer_with_unknown_rules(50);
    cluster(&["import", &target.address(), "--cluster-from", &trimmed.address, "--cluster-replace"])
        .must(0, &["such as 'k', the open bucket of a rule begins before the retention"]);
}
