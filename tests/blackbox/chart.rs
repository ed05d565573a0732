//! The script that starts a node in the chart's Sentinel mode, with stand-ins for `redis-cli`, `slotcore`, `date` and
//! `sleep`. Time is virtual: each `sleep` adds ten seconds.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::server::fresh_dir;

/// The Sentinels name pod 0. Pod 1 and the Sentinels' other command reply with what the test has put into variables.
const REDIS_CLI: &str = r#"case "$2 $6" in
    *sentinel*get-master*) printf 's-0.n.svc\n6379\n' ;;
    *sentinel*) printf 'name\nm\nip\ns-0.n.svc\nflags\n%s\nlast-ping-sent\n%s\nquorum\n2\n' "$FLAGS" "$PING_AGE_MS" ;;
    "127.0.0.1 set") echo "set $7 $8" >>"$FOLDER/node.log"; echo OK ;;
    127.0.0.1*) echo role:master ;;
    *) printf '%b\n' "$OTHER" ;;
esac"#;
/// Ends the script that has waited for 100 seconds. The loop beside a primary adds no time before that has started.
const SLEEP: &str = r#"while [ "$1" = 0.2 ] && [ ! -s "$FOLDER/node.log" ]; do :; done
now=$(($(date) + 10)); echo $now >"$FOLDER/now"; [ $now -lt 100 ] || exit 1"#;

/// Starts pod 0, which has files. Returns what its script prints, and then what is done to its node.
fn start_pod(other: &str, flags: &str, ping_age_ms: &str) -> String {
    let folder = fresh_dir();
    let write = |name: &str, text: &str| {
        fs::write(folder.join(name), text).unwrap();
        fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    };
    for name in ["common.sh", "sentinel-node.sh"] {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("conf/kubernetes/scripts").join(name);
        let text = fs::read_to_string(script).unwrap();
        write(name, &text.replace("/data", r#""$FOLDER""#).replace("/etc/slotcore", r#""$FOLDER""#));
    }
    write("slotcore.conf", "port 6379\nmin-replicas-to-write 1\n");
    write("node.log", "");
    [("nodes-count", "2"), ("dump.rdb", ""), ("now", "0")].into_iter().for_each(|(name, text)| write(name, text));
    let stand_ins = [
        ("redis-cli", REDIS_CLI),
        ("sleep", SLEEP),
        ("date", r#"cat "$FOLDER/now""#),
        ("timeout", r#"shift; exec "$@""#),
        ("slotcore", r#"echo "started at $(date) with $*" >>"$FOLDER/node.log""#),
    ];
    stand_ins.into_iter().for_each(|(name, text)| write(name, &format!("#!/bin/sh\n{text}\n")));
    let output = Command::new("sh")
        .arg(folder.join("sentinel-node.sh"))
        .env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()))
        .env("FOLDER", &folder)
        .envs([("NAME", "s"), ("POD_NAME", "s-0"), ("POD_NAMESPACE", "n"), ("PRIMARY_NAME", "m")])
        .envs([("FAILURE_TIMEOUT_MS", "5000"), ("OTHER", other), ("FLAGS", flags), ("PING_AGE_MS", ping_age_ms)])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap() + &fs::read_to_string(folder.join("node.log")).unwrap();
    fs::remove_dir_all(&folder).unwrap();
    assert!(output.stderr.is_empty() && !text.contains("--replicaof"), "{text}{}", output.stderr.escape_ascii());
    text
}

/// Returns at which second pod 0 starts as a primary, if it does.
fn primary_starts_at(other: &str, flags: &str) -> Option<u32> {
    let text = start_pod(other, flags, "0");
    let started = text.split_once("started at ").map(|(_, rest)| rest.split(' ').next().unwrap().parse().unwrap());
    assert!(started.is_some() || text.contains("Waiting to start"), "{text}");
    started
}

#[test]
fn a_primary_refuses_writes_until_the_sentinels_have_reached_it() {
    for (flags, ping_age_ms, is_seen) in
        [("master", "0", true), ("master", "3000", false), ("s_down,master", "0", false)]
    {
        let text = start_pod("slave_priority:0", flags, ping_age_ms);
        assert!(text.contains("--min-replicas-to-write 1000"), "{text}");
        assert_eq!(text.contains("set min-replicas-to-write 1\n"), is_seen, "{flags} {ping_age_ms}: {text}");
    }
}

#[test]
fn a_crashed_primary_starts_as_one_only_if_no_other_node_can_be_a_primary() {
    let replica = |priority| format!("role:slave\\r\\nslave_priority:{priority}\\r");
    for (other, flags, expected) in [
        ("role:master\\r", "master", None),
        (&replica(100), "master", Some(70)),
        (&replica(100), "o_down,master,failover_in_progress", None),
        (&replica(0), "master", Some(0)),
        ("Could not connect to Redis at s-1.n.svc:6379: Connection refused", "master", Some(0)),
        ("Could not connect to Redis at s-1.n.svc:6379: Temporary failure in name resolution", "master", Some(20)),
        ("", "master", Some(20)),
    ] {
        assert_eq!(primary_starts_at(other, flags), expected, "{other} and {flags}");
    }
}
