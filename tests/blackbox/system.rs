//! The node within the limits of the kernel and with the habits of OpenSSL and of other images. These test
//! slotcore's own choices, so they do not run against redis-server.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use slotcore::config::{Config, DIRECTIVES, Origin};

use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within, small_disk};

const LIMIT: Duration = Duration::from_secs(30);

/// Options that set every number to its maximum, except where that asks for a port, a delay, a refusal or all memory.
fn largest_numbers() -> Vec<String> {
    const LEFT_OUT: [&str; 6] = ["port", "delay", "databases", "min-replicas-to-write", "discovery", "ping-interval"];
    let mut options = Vec::new();
    for directive in DIRECTIVES.iter().filter(|row| !LEFT_OUT.iter().any(|part| row.name.contains(part))) {
        let parse =
            |text: &str| (directive.parse)(&mut Config::default(), &[text.into()], Origin::Line { first: true });
        let mut maxima =
            [u64::MAX, i64::MAX as u64, u32::MAX.into(), i32::MAX as u64].map(|max| max.to_string()).into_iter();
        let is_number = parse("x").is_err();
        if let Some(max) = maxima.find(|max| is_number && parse(max).is_ok()) {
            options.extend([format!("--{}", directive.name), max]);
        }
    }
    options
}

#[test]
fn nodes_with_the_largest_numbers_take_clients_meet_and_replicate() {
    let largest = largest_numbers();
    assert!(["--tcp-keepalive", "--cluster-node-timeout"].iter().all(|name| largest.iter().any(|word| word == name)));
    let bus_ports = [free_port(), free_port()];
    let nodes = bus_ports.map(|bus_port| {
        let own = format!("--cluster-enabled yes --cluster-port {bus_port} --repl-diskless-sync-delay 0");
        Server::slotcore(&largest.iter().map(String::as_str).chain(own.split(' ')).collect::<Vec<_>>())
    });
    let [mut primary, mut replica] = nodes.each_ref().map(Server::connect);
    primary.must("CLUSTER ADDSLOTSRANGE 0 16383");
    primary.must(&format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[1].port, bus_ports[1]));
    let replicate = format!("CLUSTER REPLICATE {}", primary.must("CLUSTER MYID").text());
    assert!(holds_within(LIMIT, || replica.line(&replicate).to_string() == "+OK"));
    assert!(holds_within(LIMIT, || primary.line("SET a 1").to_string() == "+OK"));
    assert!(holds_within(LIMIT, || replica.line("DBSIZE").to_string() == ":1"));
}

#[test]
fn silent_connections_to_the_bus_take_no_places_of_clients() {
    let bus_port = free_port();
    let server =
        Server::slotcore(&["--cluster-enabled", "yes", "--cluster-port", &bus_port.to_string(), "--maxclients", "10"]);
    let mut client = server.connect();
    let _silent: Vec<_> = (0..20).map(|_| TcpStream::connect(("127.0.0.1", bus_port)).expect("a connection")).collect();
    assert!(holds_within(LIMIT, || client.info_number("cluster_connections") == 20));
    check(&mut server.connect(), &[("PING", "+PONG")]);
}

#[test]
fn server_cpulist_limits_the_cores_and_not_the_threads_for_files() {
    let cpus_of = |thread| sched_getaffinity(Pid::from_raw(thread)).ok();
    let all = cpus_of(0).expect("the CPUs of this thread");
    let first = (0..CpuSet::count()).find(|cpu| all.is_set(*cpu) == Ok(true)).expect("a CPU").to_string();
    let server = Server::slotcore(&[
        "--server-cpulist",
        &first,
        "--cores",
        "auto",
        "--rdb-key-save-delay",
        "100000",
        "--appendonly",
        "yes",
    ]);
    let threads = |prefix: &str| -> Vec<i32> {
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the threads").flatten();
        let named = tasks
            .filter(|task| fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name.starts_with(prefix)));
        named.filter_map(|task| task.file_name().to_str()?.parse().ok()).collect()
    };
    assert_eq!(threads("core-").len(), 1);
    let mut client = server.connect();
    (0..300).for_each(|key| _ = client.must(&format!("SET {key} 1")));
    assert!(holds_within(LIMIT, || {
        client.must("SET 0 1");
        [threads("iou-wrk"), threads("aof-write")].concat().into_iter().any(|thread| cpus_of(thread) == Some(all))
    }));
    client.must("BGSAVE");
    assert!(holds_within(LIMIT, || threads("snapshot").into_iter().any(|thread| cpus_of(thread) == Some(all))));
}

#[test]
fn the_password_variable_of_another_image_leaves_no_node_open_in_silence() {
    let with_variable = |args| Server::slotcore_behind(&["env", "REDIS_PASSWORD=secret"], args);
    assert!(with_variable(&[]).log().contains("does not read REDIS_PASSWORD"));
    assert!(!with_variable(&["--requirepass", "other", "--protected-mode", "no"]).log().contains("REDIS_PASSWORD"));

    let dir = fresh_dir();
    let args = ["--bind", "127.0.0.1", "--protected-mode", "no"].map(str::to_owned);
    let node = Server::command(Kind::Slotcore, None, free_port(), &dir, &args);
    let mut limited = Command::new("timeout");
    limited.arg("30").arg(node.get_program()).args(node.get_args()).env("REDIS_ARGS", "--requirepass secret");
    let output = limited.output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("REDIS_ARGS") && !said.contains("secret"), "{said}");
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn the_first_variable_of_an_env_file_with_a_byte_order_mark_counts() {
    let server = Server::slotcore_behind(&["env", "\u{feff}SLOTCORE_REQUIREPASS=secret\r"], &[]);
    check(&mut server.connect(), &[("AUTH secret", "+OK")]);
}

#[test]
fn a_replica_without_proc_loads_from_memory_and_keeps_the_data() {
    if !small_disk::can_be_mounted("a_replica_without_proc_loads_from_memory_and_keeps_the_data") {
        return;
    }
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    primary.connect().must("SET a 1");
    let runner = small_disk::prefix("/proc".as_ref(), 4096);
    let runner: Vec<&str> = runner.iter().map(String::as_str).collect();
    let args = ["--repl-diskless-load", "swapdb", "--appendonly", "yes", "--maxmemory", "50%"];
    let mut replica = Server::slotcore_behind(&runner, &args);
    let mut client = replica.connect();
    assert!(client.info_number("maxmemory") > 0);
    client.must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    assert!(holds_within(LIMIT, || client.info("master_link_status").as_deref() == Some("up")), "{}", replica.log());
    assert!(!replica.log().contains("not in the AOF"), "{}", replica.log());
    replica.restart();
    let mut client = replica.connect();
    assert!(holds_within(LIMIT, || client.line("GET a").to_string() == "'1'"), "{}", replica.log());
}
