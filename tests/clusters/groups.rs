//! Failover groups: how they form, who may serve, and what their two ports do.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use crate::cluster::group::{GROUP_PORT, NAME, SENTINEL_PORT, member_options};
use crate::cluster::script::{DURABLE, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, Value, finish_tool, start_tool, tool, wait_until};
use crate::linux::{self, Disk, Exit, Link};
use crate::run::simulate;
use crate::slow_scripts::SPIN;

const NODE_TIMEOUT: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(10);
const STANDALONE: &str = "--dir /data --bind 0.0.0.0 --protected-mode no --save \"\" --repl-diskless-sync-delay 0";

/// `test` gets a group of three, its primary, and the two others.
fn on_three_members(options: &'static str, test: fn(&Cluster, &Node, [Node; 2])) {
    simulate(3, move |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, options));
        let primary = group.wait_for_group();
        test(&group, &primary, others_of(&group, &primary));
    });
}

/// The same, with `replication-mode async` and with `sync`.
fn in_both_modes(test: fn(&Cluster, &Node, [Node; 2])) {
    simulate(4, move |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, ["", "--replication-mode sync"][seed as usize % 2]));
        let primary = group.wait_for_group();
        test(&group, &primary, others_of(&group, &primary));
    });
}

fn others_of<const N: usize>(group: &Cluster, node: &Node) -> [Node; N] {
    let others: Vec<Node> = group.nodes().into_iter().filter(|other| other != node).collect();
    std::array::from_fn(|index| others[index].clone())
}

fn wait_for(node: &Node, field: &str, value: &str) {
    wait_until(&format!("{node} says {field}:{value}"), || node.info(field) == value);
}

fn to_primary(member: &Node) -> Client {
    member.client_at(GROUP_PORT, LIMIT).unwrap()
}

fn sentinel(member: &Node) -> Client {
    member.client_at(SENTINEL_PORT, LIMIT).unwrap()
}

/// The value of a field in one of Sentinel's descriptions.
fn field(fields: &Value, name: &str) -> String {
    fields.items().chunks(2).find(|pair| pair[0].text() == name).unwrap_or_else(|| panic!("no {name} in {fields}"))[1]
        .text()
}

#[track_caller]
fn assert_closed(mut client: Client) {
    let outcome = client.receive().map(|reply| reply.to_string()).map_err(|error| error.kind());
    assert!(matches!(outcome, Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)), "{outcome:?}");
}

#[test]
fn members_are_standalone_nodes_to_their_clients() {
    on_three_members("", |_, primary, [replica, _]| {
        let disabled = "-ERR This instance has cluster support disabled";
        to_primary(&replica).check(&[
            ("SELECT 5", "+OK"),
            ("MSET a 1 b 2", "+OK"),
            ("EVAL \"return redis.call('GET', 'a') + redis.call('GET', 'b')\" 0", ":3"),
            ("WAIT 2 0", ":2"),
            ("CLUSTER INFO", disabled),
            ("CLUSTER NODES", disabled),
            ("CLUSTER RESET", disabled),
        ]);
        assert_eq!((primary.info("redis_mode"), primary.info("cluster_enabled")), ("standalone".into(), "0".into()));
        replica.client().check(&[("SELECT 5", "+OK"), ("MGET a b", "['1', '2']")]);
        assert!(replica.refuses("SET a 2", "READONLY"));
        for (node, command) in
            [(&replica, "REPLICAOF NO ONE"), (&replica, "REPLICAOF 10.9.9.9 1"), (primary, "REPLICAOF 10.9.9.9 1")]
        {
            assert!(node.refuses(command, "ERR REPLICAOF not allowed in a failover group"), "{command}");
        }
        let id = replica.info("master_replid");
        assert!(replica.refuses(&format!("PSYNC {id} 1 FAILOVER"), "ERR PSYNC FAILOVER not allowed"));
    });
}

#[test]
fn writes_resume_through_any_member_soon_after_the_node_timeout() {
    simulate(8, move |seed| {
        let is_cut_off = seed / 4 % 2 == 1;
        let group = Cluster::group(
            3,
            seed as usize % 2,
            &with_cores(seed, ["", "--replication-mode sync"][seed as usize / 2 % 2]),
        );
        let primary = group.wait_for_group();
        let [_, member] = others_of(&group, &primary);
        let mut client = to_primary(&member);
        client.check(&[("INCR count", ":1")]);
        sleep_ms(100);
        let began = linux::now();
        if is_cut_off {
            group.isolate(&primary, true)
        } else {
            primary.kill()
        }
        assert_closed(client);
        while !to_primary(&member).try_ask("INCR count").is_ok_and(|reply| reply == ":2") {
            assert!(linux::now() - began < LIMIT);
            sleep_ms(10);
        }
        let took = linux::now() - began;
        assert!(took < NODE_TIMEOUT + Duration::from_millis(300), "{took:?}");
    });
}

#[test]
fn a_primary_without_a_majority_closes_its_clients_and_serves_nothing() {
    on_three_members(DURABLE, |group, primary, others| {
        let (mut idle, mut blocked) = (primary.client(), to_primary(primary));
        idle.check(&[("SET a 1", "+OK")]);
        blocked.send(&["BLPOP list 0"]).unwrap();
        others.iter().for_each(Node::kill);
        [idle, blocked].into_iter().for_each(assert_closed);
        for is_restarted in [false, true] {
            if is_restarted {
                primary.restart();
            }
            assert!(primary.refuses("SET a 2", "READONLY") && primary.refuses("FLUSHALL", "READONLY"));
            assert!(primary.refuses("GET a", "MASTERDOWN") && primary.refuses("EVAL \"return 1\" 0", "MASTERDOWN"));
            let mut client = primary.client();
            assert!(client.ask("PUBLISH channel a").to_string().starts_with("-READONLY"));
            assert_closed(client);
            wait_until("group-port refuses connections", || primary.client_at(GROUP_PORT, LIMIT).is_err());
            let mut asker = sentinel(primary);
            asker.send(&[format!("SENTINEL GET-MASTER-ADDR-BY-NAME {NAME}")]).unwrap();
            assert_closed(asker);
            assert!(
                sentinel(primary).ask(&format!("SENTINEL CKQUORUM {NAME}")).to_string().starts_with("-NOQUORUM 1 ")
            );
            assert_eq!(
                (primary.info("group_state"), primary.info("takes_writes_reason")),
                ("no-majority".into(), "unconfirmed".into())
            );
        }
        primary.client().check(&[("CONFIG SET cluster-allow-reads-when-down yes", "+OK"), ("GET a", "'1'")]);
        assert!(primary.refuses("EVAL \"return redis.call('SET', 'a', 2)\" 0", "READONLY"));
        others.iter().for_each(Node::start);
        group.wait_for_group();
        assert_eq!(to_primary(primary).ask("GET a"), "'1'");
    });
}

#[test]
fn a_client_that_comes_just_after_a_crash_waits_for_the_next_primary() {
    in_both_modes(|_, primary, [replica, _]| {
        primary.kill();
        assert_eq!(to_primary(&replica).ask("INCR a"), ":1");
    });
}

#[test]
fn users_that_were_changed_through_the_group_port_stay_changed() {
    on_three_members("--user old on >word +@all", |_, primary, [present, away]| {
        away.kill();
        to_primary(&present).check(&[("ACL DELUSER old", ":1"), ("ACL SETUSER new on >secret ~a* +get", "+OK")]);
        let wanted = primary.ask("ACL LIST");
        away.restart();
        for member in [&present, &away] {
            wait_until("a replica has the users", || member.ask("ACL LIST") == wanted);
        }
        // The next primary passes them on.
        primary.shut_down();
        primary.restart();
        wait_until("the former primary has the users", || primary.ask("ACL LIST") == wanted);
        to_primary(primary).check(&[("AUTH new secret", "+OK")]);
    });
}

#[test]
fn nopass_through_the_group_port_ends_requirepass_on_all_members() {
    on_three_members("", |_, primary, [replica, _]| {
        let (mut client, mut local) = (to_primary(primary), replica.client());
        local.check(&[("CONFIG SET requirepass secret", "+OK")]);
        wait_until("the primary has the password", || primary.refuses("GET a", "NOAUTH"));
        client.check(&[("AUTH secret", "+OK"), ("ACL SETUSER default nopass", "+OK")]);
        wait_until("the replica has no password", || local.ask("CONFIG GET requirepass") == "['requirepass', '']");
    });
}

#[test]
fn a_replica_closes_a_client_that_takes_it_for_the_primary() {
    on_three_members("", |_, _, [replica, _]| {
        let mut client = replica.client();
        assert!(client.ask("SET a 1").to_string().starts_with("-READONLY"));
        assert_closed(client);
    });
}

#[test]
fn a_member_that_stops_lets_the_replies_to_its_clients_arrive() {
    in_both_modes(|_, primary, [replica, _]| {
        let mut client = to_primary(&replica);
        client.check(&[("RPUSH jobs a b", ":2")]);
        primary.host.set_link_to(replica.host, Link { is_down: true, ..Link::default() });
        client.send(&["LPOP jobs"]).unwrap();
        sleep_ms(20);
        replica.process().terminate();
        sleep_ms(200);
        assert!(replica.client_at(GROUP_PORT, LIMIT).is_err(), "new clients try the next member");
        primary.host.set_link_to(replica.host, Link::default());
        assert_eq!(client.receive().unwrap(), "'a'");
        assert_closed(client);
        replica.wait_until_stopped();
    });
}

#[test]
fn a_planned_handover_closes_a_busy_client_right_behind_a_reply() {
    on_three_members("", |_, primary, [replica, _]| {
        let count_until_closed = |member: &Node| {
            let mut socket = TcpStream::connect(SocketAddr::from((member.host.ip(), GROUP_PORT))).unwrap();
            std::thread::spawn(move || {
                let mut count = 0;
                loop {
                    socket.set_read_timeout(Some(LIMIT)).unwrap();
                    socket.write_all(b"INCR count\r\n").unwrap();
                    assert_ne!(socket.read(&mut [0; 64]).unwrap(), 0, "a request has got no reply");
                    count += 1;
                    // As a pool of connections does before it lends one out.
                    socket.set_read_timeout(Some(Duration::from_millis(2))).unwrap();
                    if socket.read(&mut [0]).is_ok() {
                        return count;
                    }
                }
            })
        };
        let clients = [primary, &replica].map(count_until_closed);
        sleep_ms(200);
        primary.must("FAILOVER");
        let count: i64 = clients.into_iter().map(|client| client.join().unwrap()).sum();
        assert_eq!(to_primary(&replica).ask("INCR count").integer(), count + 1);
    });
}

#[test]
fn a_replica_that_is_not_announced_is_offered_to_no_client() {
    on_three_members("", |_, primary, [hidden, _]| {
        hidden.must("CONFIG SET replica-announced no");
        let listed = || sentinel(primary).ask(&format!("SENTINEL REPLICAS {NAME}"));
        wait_until("one replica is listed", || listed().items().len() == 1);
        assert_ne!(field(&listed().items()[0], "ip"), hidden.host.ip().to_string());
    });
}

#[test]
fn a_primary_that_has_stood_still_for_less_than_the_node_timeout_serves_again_at_once() {
    on_three_members("--cluster-node-timeout 5000", |_, primary, _| {
        primary.process().pause();
        sleep_ms(3900);
        primary.process().resume();
        let began = linux::now();
        wait_until("it takes writes", || primary.client().try_ask("SET a 1").is_ok_and(|reply| reply == "+OK"));
        assert!(linux::now() - began < Duration::from_millis(500));
    });
}

#[test]
fn a_primary_with_an_old_snapshot_that_starts_first_gives_way_to_newer_replicas() {
    on_three_members("--save \"3600 1\"", |group, primary, others| {
        primary.client().check(&[("SET old 1", "+OK"), ("SAVE", "+OK"), ("SET new 1", "+OK"), ("WAIT 2 0", ":2")]);
        primary.kill();
        others.iter().for_each(|other| other.process().terminate());
        others.iter().for_each(Node::wait_until_stopped);
        primary.start();
        sleep_ms(5000);
        others.iter().for_each(Node::start);
        assert_eq!(group.wait_for_group().ask("GET new"), "'1'");
    });
}

#[test]
fn replicas_that_restart_without_their_primary_elect_the_one_with_the_latest_files() {
    on_three_members(DURABLE, |_, primary, [early, late]| {
        primary.client().check(&[("SET a 1", "+OK"), ("WAIT 2 0", ":2")]);
        sleep_ms(100);
        early.kill();
        sleep_ms(100);
        primary.client().check(&[("SET a 2", "+OK"), ("WAITAOF 0 1 0", "[:1, :1]")]);
        [primary, &late].into_iter().for_each(Node::kill);
        [&early, &late].into_iter().for_each(Node::start);
        wait_for(&late, "takes_writes", "1");
        assert_eq!(late.ask("GET a"), "'2'");
    });
}

#[test]
fn a_replica_whose_old_data_were_rewritten_later_is_not_elected() {
    on_three_members(DURABLE, |group, primary, [stale, current]| {
        primary.client().check(&[("SET a 1", "+OK"), ("WAIT 2 0", ":2")]);
        stale.kill();
        primary.client().check(&[("SET a 2", "+OK"), ("WAITAOF 0 1 0", "[:1, :1]")]);
        [primary, &current].into_iter().for_each(Node::kill);
        sleep_ms(2000);
        stale.restart();
        stale.must("BGREWRITEAOF");
        stale.wait_for_log("Background AOF rewrite finished successfully");
        [&stale, &current].into_iter().for_each(Node::restart);
        sleep_ms(5000);
        primary.start();
        assert_eq!(group.wait_for_group().ask("GET a"), "'2'");
    });
}

#[test]
fn a_primary_whose_disk_is_full_is_replaced() {
    simulate(2, |seed| {
        let mode = ["async", "sync"][seed as usize % 2];
        let group = Cluster::group(3, 0, &format!("--appendonly yes --replication-mode {mode}"));
        let primary = group.wait_for_group();
        let [member, _] = others_of(&group, &primary);
        primary.must("SET a 1");
        primary.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        primary.client().send(&["SET b 1"]).unwrap();
        sleep_ms(100);
        wait_until("a replica takes writes", || to_primary(&member).try_ask("INCR a").is_ok_and(|reply| reply == ":2"));
        // The former primary follows as soon as it can write.
        primary.host.set_disk(Disk::default());
        assert_eq!(group.wait_for_group().ask("GET a"), "'2'");
    });
}

#[test]
fn members_can_be_replaced_in_turn_as_soon_as_all_are_ready() {
    on_three_members("", |_, primary, others| {
        primary.must("SET a 1");
        for member in &others {
            member.replace();
            wait_for(member, "readiness", "ready");
        }
        assert_eq!((primary.ask("INCR a").to_string(), primary.info("group_voters")), (":2".into(), "3".into()));
    });
}

#[test]
fn a_voter_that_the_new_member_never_knew_is_removed() {
    in_both_modes(|group, primary, [kept, gone]| {
        primary.must("SET a 1");
        gone.kill();
        gone.dismiss();
        sleep_ms(300);
        let new = group.start_node_with("");
        wait_for(&new, "readiness", "ready");
        assert_eq!(group.wait_for_group().info("group_voters"), "3");
        primary.kill();
        wait_until("another member serves", || [&kept, &new].iter().any(|member| member.ask("INCR a") == ":2"));
    });
}

#[test]
fn the_commands_of_a_client_that_has_given_up_waiting_do_not_run() {
    on_three_members("", |group, _, _| {
        // A new member that has not met its group knows no primary, so its clients wait.
        let fresh = group.start_node_with("");
        group.isolate(&fresh, true);
        to_primary(&fresh).send(&["INCR a"]).unwrap();
        let mut patient = to_primary(&fresh);
        patient.send(&["INCR a"]).unwrap();
        sleep_ms(200);
        group.isolate(&fresh, false);
        assert_eq!(patient.receive().unwrap(), ":1");
        assert_eq!(group.wait_for_group().ask("GET a"), "'1'");
    });
}

#[test]
fn a_slow_script_causes_no_failover_on_any_core() {
    simulate(4, |seed| {
        let group = Cluster::group(3, 0, "--cores 2 --active-cores all --busy-reply-threshold 10000");
        let primary = group.wait_for_group();
        let (epoch, mut clients) = (primary.info("group_epoch"), [(); 2].map(|()| primary.client()));
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(50));
        // The clients are on different cores, and so are the keys.
        let (is_short, runner) = (seed / 2 % 2 == 0, seed as usize % 2);
        let code = format!("redis.call('INCR', KEYS[1]) {SPIN} return redis.call('INCR', KEYS[2])");
        let duration_ms = if is_short { 900 } else { 2500 };
        clients[runner].send(&[format!("EVAL \"{code}\" 2 {{a}} {{b}} {duration_ms}")]).unwrap();
        assert_eq!(clients[runner].receive().unwrap(), ":1");
        sleep_ms(200);
        assert_eq!(primary.ask("MGET {a} {b}"), "['1', '1']");
        assert_eq!(primary.info("group_epoch"), epoch);
        if is_short {
            clients.iter_mut().for_each(|client| client.check(&[("PING", "+PONG")]));
        }
    });
}

#[test]
fn a_primary_that_was_paused_takes_no_write_that_has_waited_for_it() {
    on_three_members("", |group, primary, [replica, _]| {
        let mut clients = [(); 4].map(|()| primary.client());
        clients.iter_mut().for_each(|client| client.check(&[("PING", "+PONG")]));
        primary.process().pause();
        wait_until("another member serves", || {
            to_primary(&replica).try_ask("SET a new").is_ok_and(|reply| reply == "+OK")
        });
        clients
            .iter_mut()
            .zip(["a", "b", "c", "d"])
            .for_each(|(client, key)| client.send(&[format!("SET {key} old")]).unwrap());
        primary.process().resume();
        clients.iter_mut().for_each(|client| assert!(!client.receive().is_ok_and(|reply| reply == "+OK")));
        assert!(group.wait_for_group() != *primary);
    });
}

#[test]
fn a_primary_that_restarts_empty_does_not_empty_its_replicas() {
    on_three_members("", |group, primary, _| {
        primary.client().check(&[("SET a 1", "+OK"), ("WAIT 2 0", ":2")]);
        primary.restart();
        assert!(primary.ask("GET a").is_error() || primary.info("role") == "slave");
        assert_eq!(group.wait_for_group().ask("GET a"), "'1'");
    });
}

#[test]
fn a_stop_and_an_order_hand_over_without_a_loss_or_a_wait() {
    on_three_members("--cluster-node-timeout 5000", |group, primary, [replica, _]| {
        primary.must("SET a 1");
        primary.process().terminate();
        let began = linux::now();
        wait_until("another member serves", || {
            group.nodes().iter().any(|node| node != primary && node.info("role") == "master")
        });
        assert!(linux::now() - began < Duration::from_millis(500));
        primary.wait_until_stopped();
        assert_eq!(to_primary(&replica).ask("INCR a"), ":2");
        primary.start();
        group.wait_for_group();
        assert!(
            replica.refuses("FAILOVER TO 10.9.9.9 1", "NOGOODSLAVE")
                && replica.refuses("FAILOVER ABORT", "ERR In a failover group")
        );
        wait_until("the order is taken", || replica.ask(&format!("FAILOVER TO {} {PORT}", primary.host.ip())) == "+OK");
        wait_for(primary, "takes_writes", "1");
        assert_eq!(primary.ask("INCR a"), ":3");
    });
}

#[test]
fn sentinel_clients_find_the_members_and_hear_of_a_failover() {
    on_three_members("", |group, primary, [replica, _]| {
        let (mut client, mut subscriber) = (sentinel(&replica), sentinel(&replica));
        let old = primary.host.ip();
        client.check(&[
            (&format!("SENTINEL get-master-addr-by-name {NAME}"), &format!("['{old}', '{PORT}']")),
            ("SENTINEL MASTER other", "-ERR No such master with that name"),
            ("ROLE", &format!("['sentinel', ['{NAME}']]")),
            ("GET a", "-ERR unknown command 'get', with args beginning with: "),
        ]);
        let masters = client.ask("SENTINEL MASTERS");
        let fields = ["name", "flags", "num-slaves", "num-other-sentinels", "quorum"]
            .map(|name| field(&masters.items()[0], name));
        assert_eq!(fields, [NAME, "master", "2", "2", "2"]);
        for (command, name, value) in [("REPLICAS", "flags", "slave"), ("SENTINELS", "port", "26379")] {
            let listed = client.ask(&format!("SENTINEL {command} {NAME}"));
            assert_eq!(listed.items().iter().map(|one| field(one, name)).collect::<Vec<_>>(), [value; 2]);
        }
        let line = format!("master0:name={NAME},status=ok,address={old}:{PORT},slaves=2,sentinels=3");
        assert!(client.ask("INFO").text().contains(&line));

        subscriber
            .check(&[("SUBSCRIBE +switch-master", "['subscribe', '+switch-master', :1]"), ("PING", "['pong', '']")]);
        assert_eq!(client.ask_all(&[&format!("SENTINEL FAILOVER {NAME}"), "PING"]), ["+OK", "+PONG"]);
        let message = subscriber.receive().unwrap().items()[2].text();
        let new = group.wait_for_group();
        assert_eq!(message, format!("{NAME} {old} {PORT} {} {PORT}", new.host.ip()));

        let mut subscriber = sentinel(primary);
        subscriber.check(&[("PSUBSCRIBE +?down", "['psubscribe', '+?down', :1]")]);
        new.kill();
        let message = subscriber.receive().unwrap();
        assert_eq!(
            message,
            format!("['pmessage', '+?down', '+sdown', 'master {NAME} {} {PORT}']", new.host.ip()).as_str()
        );
    });
}

#[test]
fn the_sentinel_port_has_a_password_and_takes_the_users_of_its_node() {
    on_three_members("", |_, _, [replica, _]| {
        let (mut operator, fail_over) = (replica.client(), format!("SENTINEL FAILOVER {NAME}"));
        let code =
            |client: &mut Client, command: &str| client.ask(command).to_string().split(' ').next().unwrap().to_owned();
        operator
            .check(&[("ACL SETUSER viewer on >see +ping", "+OK"), ("CONFIG SET group-sentinel-password own", "+OK")]);
        sleep_ms(200);
        let mut client = sentinel(&replica);
        let commands = ["PING", "HELLO 3", "SUBSCRIBE +sdown", "AUTH wrong", "AUTH viewer see", "PING", &fail_over];
        let expected = ["-NOAUTH", "-NOAUTH", "-NOAUTH", "-WRONGPASS", "+OK", "+PONG", "-NOPERM"];
        assert_eq!(commands.map(|command| code(&mut client, command)), expected);
        assert!(sentinel(&replica).ask("HELLO 3 AUTH default own").to_string().contains("sentinel"));

        // Without a password of its own the port is open to read, as that of a Sentinel is.
        operator.check(&[("CONFIG SET group-sentinel-password \"\" requirepass data", "+OK")]);
        sleep_ms(200);
        let (mut client, commands) = (sentinel(&replica), ["PING", &fail_over, "AUTH data", &fail_over]);
        assert_eq!(commands.map(|command| code(&mut client, command)), ["+PONG", "-NOPERM", "+OK", "+OK"]);
    });
}

#[test]
fn a_client_gains_no_right_by_coming_through_a_member() {
    on_three_members("--enable-debug-command local", |_, primary, [replica, _]| {
        let mut client = to_primary(&replica);
        let own = linux::Host::current().ip();
        assert!(client.ask("CLIENT INFO").text().contains(&format!(" addr={own}:")));
        let locally = |node: &Node| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, GROUP_PORT));
            node.host.run(move || Client::connect(address, LIMIT).unwrap().ask("DEBUG SLEEP 0").is_error())
        };
        assert_eq!((client.ask("DEBUG SLEEP 0").is_error(), locally(&replica), locally(primary)), (true, true, false));

        // A client that says itself that it was passed on is not believed, and one for another node is closed.
        for (id, expected) in [(primary.id(), format!(" addr={own}:")), (replica.id(), String::new())] {
            let mut stream = TcpStream::connect((primary.host.ip(), GROUP_PORT)).unwrap();
            let preamble = format!("\x01\"slotcore-forward {id} 127.0.0.1:1 tcp");
            write!(stream, "{preamble:<126}\r\nCLIENT INFO\r\nQUIT\r\n").ok();
            let mut reply = String::new();
            _ = stream.read_to_string(&mut reply);
            assert!(reply.contains(&expected) && reply.is_empty() == expected.is_empty(), "{reply}");
        }

        primary.must("CONFIG SET protected-mode yes");
        replica.must("CONFIG SET protected-mode yes");
        sleep_ms(200);
        for mut client in [to_primary(&replica), to_primary(primary), sentinel(&replica)] {
            assert!(client.ask("PING").to_string().starts_with("-DENIED"));
        }
    });
}

#[test]
fn large_pipelines_and_half_closed_connections_pass_through_a_member() {
    on_three_members("", |_, primary, [replica, _]| {
        primary.host.set_link_to(replica.host, Link { window_bytes: 4096, split_chance: 0.5, ..Link::default() });
        replica.host.set_link_to(primary.host, Link { window_bytes: 4096, split_chance: 0.5, ..Link::default() });
        let value = "v".repeat(300_000);
        let replies = to_primary(&replica).ask_all(&[&format!("SET a {value}"), "GET a", "GET a"]);
        assert!(replies[1..].iter().all(|reply| reply.text() == value));
        let mut stream = TcpStream::connect((replica.host.ip(), GROUP_PORT)).unwrap();
        stream.write_all(b"STRLEN a\r\n").unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(std::io::read_to_string(stream).unwrap(), ":300000\r\n");
        wait_for(&replica, "group_forwarded_clients", "0");
    });
}

#[test]
fn a_witness_votes_and_has_no_data() {
    simulate(2, |_| {
        let group = Cluster::group(3, 1, "--cluster-allow-reads-when-down yes");
        let (primary, witness) = (group.wait_for_group(), group.node(2));
        to_primary(&witness).check(&[("SET a 1", "+OK"), ("WAIT 2 100", ":1")]);
        assert!(witness.refuses("GET a", "MASTERDOWN") && witness.refuses("SET a 1", "READONLY"));
        assert!(
            witness.refuses("PSYNC ? -1", "NOMASTERLINK")
                && witness.refuses("FAILOVER TAKEOVER ACCEPT-DATA-LOSS", "ERR")
        );
        assert_eq!((witness.info("role"), witness.ask("ROLE").to_string()), ("witness".into(), "['witness']".into()));
        assert_eq!(sentinel(&witness).ask(&format!("SENTINEL REPLICAS {NAME}")).items().len(), 1);
        tool(&format!("backup {} /data/backup", witness.address())).unwrap();
        primary.must("FLUSHALL");
        primary.kill();
        wait_until("the replica serves", || to_primary(&witness).try_ask("PING").is_ok_and(|reply| reply == "+PONG"));
        tool(&format!("restore {} /data/backup", witness.address())).unwrap();
        assert_eq!(to_primary(&witness).ask("GET a"), "'1'");
    });
}

#[test]
fn a_restore_follows_a_failover() {
    simulate(2, |seed| {
        let group = Cluster::group(3, 0, "");
        let primary = group.wait_for_group();
        primary.must("EVAL \"for i = 1, 20000 do redis.call('SET', i, i) end\" 0");
        tool(&format!("backup {} /data/backup", primary.address())).unwrap();
        primary.must("FLUSHALL");
        let link = Link { window_bytes: 4096, delay_max: Duration::from_millis(10), ..Link::default() };
        linux::Host::current().set_link_to(primary.host, link);
        let port = [PORT, GROUP_PORT][seed as usize % 2];
        let restore = start_tool(&format!("restore {}:{port} /data/backup", primary.host.ip()));
        wait_until("the restore has begun", || primary.ask("DBSIZE") != ":0");
        // The old primary closes its clients at any moment after FAILOVER, so the keys are counted before it.
        assert!(primary.ask("DBSIZE").integer() < 15_000);
        primary.must("FAILOVER");
        finish_tool(restore).unwrap();
        assert_eq!(group.wait_for_group().ask("DBSIZE"), ":20000");
    });
}

#[test]
fn members_are_added_removed_and_replaced() {
    in_both_modes(|group, primary, [replica, _]| {
        primary.must("SET a 1");
        group.start_node_with("");
        group.wait_for_group();
        assert_eq!(primary.info("group_voters"), "4");
        _ = primary.client().try_ask("SHUTDOWN SAFE");
        primary.wait_until_stopped();
        primary.dismiss();
        group.wait_for_group();
        replica.replace();
        assert_eq!(group.wait_for_group().ask("GET a"), "'1'");
        assert_eq!(replica.info("group_voters"), "3");
    });
}

#[test]
fn all_members_return_at_each_others_addresses() {
    on_three_members(DURABLE, |group, primary, [replica, other]| {
        primary.must("SET a 1");
        group.nodes().iter().for_each(Node::kill);
        primary.swap_addresses(&replica);
        other.change_address();
        group.nodes().iter().for_each(Node::start);
        assert_eq!(group.wait_for_group().ask("GET a"), "'1'");
    });
}

#[test]
fn the_last_member_leads_only_by_an_order_that_names_the_loss() {
    in_both_modes(|group, primary, [survivor, other]| {
        primary.client().check(&[("SET a 1", "+OK"), ("WAIT 2 0", ":2")]);
        [primary, &other].into_iter().for_each(Node::kill);
        wait_for(&survivor, "group_state", "no-majority");
        assert!(survivor.refuses("FAILOVER", "NOQUORUM") && survivor.refuses("FAILOVER TAKEOVER", "ERR A takeover"));
        survivor.must("FAILOVER TAKEOVER ACCEPT-DATA-LOSS");
        wait_for(&survivor, "group_state", "ok");
        sleep_ms(100);
        assert_eq!(to_primary(&survivor).ask("INCR a"), ":2");
        [primary, &other].into_iter().for_each(Node::replace);
        assert_eq!(group.wait_for_group().ask("GET a"), "'2'");
    });
}

#[test]
fn a_group_forms_around_the_only_member_with_data_and_never_without_all_members() {
    simulate(6, |seed| {
        let library = "FUNCTION LOAD \"#!lua name=own\nredis.register_function{function_name='one', \
            callback=function() return '1' end, flags={'no-writes'}}\"";
        let (write, read) = [("SET a 1", "GET a"), (library, "FCALL_RO one 0")][seed as usize % 2];
        let group = Cluster::empty_group(3, "--save \"1 1\"");
        let [first, second] = [(); 2].map(|()| group.start_node_with(""));
        sleep_ms(3000);
        assert!(first.info("group_reason").contains("no address") && first.refuses("SET a 1", "READONLY"));
        let source = Node::new(50, STANDALONE);
        source.restart();
        [write, "SAVE"].into_iter().for_each(|command| _ = source.must(command));
        let snapshot = source.host.run(|| std::fs::read("/data/dump.rdb").unwrap());
        second.kill();
        second.host.run(move || std::fs::write("/data/dump.rdb", snapshot).unwrap());
        second.start();
        group.start_node_with("");
        assert!(group.wait_for_group() == second);
        assert_eq!(first.ask(read), "'1'");
    });
}

#[test]
fn a_promoted_member_takes_no_write_before_its_group_has_formed() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "");
        let first = group.start_node_with("");
        first.must("REPLICAOF NO ONE");
        assert!(first.refuses("SET a 1", "READONLY"));
        _ = [(); 2].map(|()| group.start_node_with(""));
        assert!(group.wait_for_group() == first);
    });
}

#[test]
fn replicas_of_another_server_become_a_group_when_one_is_promoted() {
    simulate(4, |seed| {
        let source = Node::new(50, STANDALONE);
        source.restart();
        source.must("SET a 1");
        let mode = ["async", "sync"][seed as usize / 2 % 2];
        let group =
            Cluster::empty_group(3, &format!("--replication-mode {mode} --replicaof {} {PORT}", source.host.ip()));
        let members = [(); 3].map(|()| group.start_node_with(""));
        members.iter().for_each(|member| wait_for(member, "readiness", "ready"));
        source.client().check(&[("INCR a", ":2"), ("WAIT 3 0", ":3")]);
        assert_eq!(
            (members[0].ask("GET a").to_string(), members[0].info("group_state")),
            ("'2'".into(), "forming".into())
        );
        match seed % 2 {
            0 => members[1].must("REPLICAOF NO ONE"),
            _ => source.must(&format!("FAILOVER TO {} {PORT}", members[1].host.ip())),
        };
        assert!(group.wait_for_group() == members[1]);
        assert_eq!(members[1].ask("INCR a"), ":3");
        assert_eq!(members[1].info("sync_full"), "0");
        // `replicaof` is still among the options, and no longer counts.
        members[0].restart();
        members[0].wait_for_data_of(&members[1]);
        if seed % 2 == 0 {
            // Members without nodes.conf follow that server again. One that takes over must stop doing so.
            members[1..].iter().for_each(Node::kill);
            members[1..].iter().for_each(Node::replace);
            wait_until("the order is taken", || members[2].ask("FAILOVER TAKEOVER ACCEPT-DATA-LOSS") == "+OK");
            wait_until("it takes writes", || members[2].ask("SET b 1") == "+OK");
        }
    });
}

#[test]
fn groups_and_clusters_do_not_draw_each_other_in() {
    on_three_members("", |group, primary, [replica, _]| {
        let strangers = [format!("{} --group-name other", member_options(3)), "--cluster-enabled yes".to_owned()];
        let strangers = [0, 1].map(|place| Node::new(50 + place, &format!("{STANDALONE} {}", strangers[place])));
        strangers.iter().for_each(Node::restart);
        strangers[1].must(&format!("CLUSTER MEET {} {PORT}", primary.host.ip()));
        sleep_ms(3000);
        assert!(strangers[0].info("group_reason").contains("belongs to a cluster or another group"));
        assert_eq!((group.wait_for_group().info("member3"), strangers[1].view().unwrap().len()), (String::new(), 1));

        replica.kill();
        let arguments = crate::cluster::words(&format!("{STANDALONE} --port {PORT} --cluster-enabled yes"));
        let process = replica.host.spawn("slotcore", move || crate::program::node(&arguments));
        assert_eq!(process.wait(LIMIT), Some(Exit::Code(1)));
        assert!(process.output().contains("is that of a failover group"));
    });
}
