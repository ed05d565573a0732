//! Files, replicas and backups have every key in its database.

use super::model::Model;
use super::{alone, in_database, kinds, sizes, start};
use crate::admin::{cluster, ended};
use crate::cluster::cores::{has_several_cores, set_active, start_again};
use crate::cluster::nodes::{LIMIT, PATIENT, id_of, meet, node, replicate};
use crate::cluster_one_node::own_all_slots;
use crate::support::ports::free_port;
use crate::support::server::{cores, fresh_dir};
use crate::support::table::check;
use crate::support::{Client, Kind, Server, holds_within};

/// Their slots are on different cores.
const TAGS: &[&str] = &["a", "b", "c", "d", "e", "f", "g", "h"];

fn follow(replica: &Server, primary: &Server) {
    meet(primary, &[replica]);
    replicate(&[primary, replica], replica, primary);
}

/// Writes, with flushes of single databases in between.
fn write_and_flush(model: &mut Model, client: &mut [Client]) {
    for db in [2, 0] {
        model.write(client, 150);
        model.run(client, db, "FLUSHDB");
    }
    model.write(client, 150);
}

fn wait_for_snapshot(client: &mut Client) {
    let fields = ["rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress"];
    assert!(holds_within(LIMIT, || fields.iter().all(|field| client.info_number(field) == 0)));
}

#[test]
fn append_only_files_have_flushes_and_relocations_and_valkey_reads_them() {
    let mut server = alone(Kind::Slotcore, &["--appendonly", "yes"]);
    let (mut model, mut client) = (Model::new(TAGS), [server.connect()]);
    model.fill(&mut client);
    client[0].must("BGREWRITEAOF");
    write_and_flush(&mut model, &mut client);
    wait_for_snapshot(&mut client[0]);
    for count in [1, cores()] {
        set_active(&mut client[0], count);
        write_and_flush(&mut model, &mut client);
    }
    client = [start_again(&mut server)];
    model.check(&server, "after a restart");
    write_and_flush(&mut model, &mut client);
    server.stop();
    if Kind::Valkey.is_there("append_only_files_have_flushes_and_relocations_and_valkey_reads_them") {
        let dir = server.dir.to_str().expect("a name");
        let valkey = start(Kind::Valkey, &["--dir", dir, "--appendonly", "yes"]);
        assert!(holds_within(LIMIT, || !valkey.connect().line("GET a").is_error()));
        model.check(&valkey, "in Valkey");
    }
}

#[test]
fn a_snapshot_has_the_slots_that_change_cores_meanwhile() {
    if !has_several_cores() {
        return;
    }
    let mut server = alone(Kind::Slotcore, &["--save", ""]);
    let (mut model, mut client) = (Model::new(TAGS), [server.connect()]);
    model.fill(&mut client);
    model.write(&mut client, 500);
    client[0].must("CONFIG SET rdb-key-save-delay 2000");
    client[0].must("BGSAVE");
    set_active(&mut client[0], 1);
    wait_for_snapshot(&mut client[0]);
    start_again(&mut server);
    model.check(&server, "from the snapshot");
}

#[test]
fn files_with_a_missing_database_are_refused_and_kept() {
    for files in [["--save", "3600 1"], ["--appendonly", "yes"]] {
        let mut server = alone(Kind::Slotcore, &files);
        in_database(&server, 3).must("SET a 1");
        server.stop();
        for count in ["1", "3"] {
            let args = [&files[..], &["--cluster-enabled", "yes", "--cluster-databases", count]].concat();
            let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
            let mut command = Server::command(Kind::Slotcore, None, free_port(), &server.dir, &args);
            ended(&mut command, "").must(1, &["The file uses database 3, so cluster-databases must be greater"]);
        }
        start_again(&mut server);
        assert_eq!(sizes(&server), [0, 0, 0, 1]);
    }
}

#[test]
fn replicas_follow_all_databases() {
    let pairs = [(Kind::Slotcore, Kind::Slotcore), (Kind::Slotcore, Kind::Valkey), (Kind::Valkey, Kind::Slotcore)];
    let there = kinds("replicas_follow_all_databases");
    for (of_primary, of_replica) in pairs.into_iter().filter(|(a, b)| there.contains(a) && there.contains(b)) {
        let (primary, mut replica) = (alone(of_primary, &[]), start(of_replica, &["--appendonly", "yes"]));
        let (mut model, mut client) = (Model::new(TAGS), [primary.connect()]);
        model.fill(&mut client);
        model.write(&mut client, 100);
        follow(&replica, &primary);
        write_and_flush(&mut model, &mut client);
        assert_eq!(client[0].must("WAIT 1 15000").integer(), 1);
        let what = format!("{of_replica:?} behind {of_primary:?}");
        model.check(&replica, &what);
        assert_eq!(client[0].info_number("sync_full"), 1, "{what}");
        if of_replica == Kind::Slotcore {
            replica.connect().must("CLUSTER FAILOVER TAKEOVER");
            drop(primary);
            start_again(&mut replica);
            model.check(&replica, &format!("the files of {what}"));
        }
    }
}

#[test]
fn a_replica_that_lacks_a_database_halts() {
    let (primary, replica) = (alone(Kind::Slotcore, &[]), start(Kind::Slotcore, &["--cluster-databases", "2"]));
    follow(&replica, &primary);
    cluster(&["check", &primary.address()]).must(0, &["cluster-databases differs: 2 on", "; 4 on"]);
    in_database(&primary, 3).must("SET a 1");
    let mut client = replica.connect();
    assert!(holds_within(LIMIT, || client.info("replica_halted_command").as_deref() == Some("SELECT")));
    assert_eq!(client.must("DBSIZE").integer(), 0);
}

#[test]
fn a_redis_replica_is_served_only_while_database_0_has_all_keys() {
    let has_redis8 = Kind::Redis8.is_there("a_redis_replica_is_served_only_while_database_0_has_all_keys");
    for kind in [Kind::Redis].into_iter().chain(has_redis8.then_some(Kind::Redis8)) {
        let (primary, replica) = (alone(Kind::Slotcore, &[]), node(kind, PATIENT));
        follow(&replica, &primary);
        check(
            &mut primary.connect(),
            &[("SET a 0", "+OK"), ("WAIT 1 15000", ":1"), ("SELECT 1", "+OK"), ("SET b 1", "+OK")],
        );
        assert!(holds_within(LIMIT, || primary.log().contains("databases other than 0 have keys here")), "{kind:?}");
        let mut client = replica.connect();
        assert_eq!((client.must("DBSIZE").integer(), client.info("master_link_status")), (1, Some("down".to_owned())));
        check(&mut in_database(&primary, 1), &[("MOVE b 0", ":1")]);
        assert!(holds_within(LIMIT, || client.line("DBSIZE").to_string() == ":2"), "{kind:?}");
    }
}

#[test]
fn a_redis_replica_gets_no_snapshot_with_a_key_that_has_come_while_it_waited() {
    let primary = alone(Kind::Slotcore, &["--repl-diskless-sync-delay", "3600"]);
    let replica = node(Kind::Redis, PATIENT);
    meet(&primary, &[&replica]);
    let order = format!("CLUSTER REPLICATE {}", id_of(&primary));
    assert!(holds_within(LIMIT, || !replica.connect().line(&order).is_error()));
    let mut client = in_database(&primary, 1);
    assert!(holds_within(LIMIT, || client.info_number("connected_slaves") == 1));
    client.pipeline(&["SET b 1", "CONFIG SET repl-diskless-sync-delay 0"]);
    // Only a replica that still runs asks again.
    assert!(holds_within(LIMIT, || primary.log().contains("Refusing replica")), "{}", replica.log());
}

#[test]
fn backups_and_imports_keep_the_databases() {
    let source = alone(Kind::Slotcore, &[]);
    let (mut model, mut client) = (Model::new(TAGS), [source.connect()]);
    model.write(&mut client, 300);
    let (target, dir) = (alone(Kind::Slotcore, &[]), fresh_dir());
    let backup = dir.to_str().expect("a name");
    cluster(&["backup", &source.address(), backup]).must(0, &[]);
    cluster(&["restore", &target.address(), backup]).must(0, &[]);
    model.check(&target, "restored");

    let small = start(Kind::Slotcore, &["--cluster-databases", "2"]);
    own_all_slots(&mut small.connect());
    cluster(&["restore", &small.address(), backup]).must(1, &["uses database 2", "cluster-databases"]);
    assert_eq!(small.connect().must("DBSIZE").integer(), 0);
    std::fs::remove_dir_all(&dir).expect("the folder is ours");

    target.connect().must("FLUSHALL");
    cluster(&["import", &target.address(), "--cluster-from", &source.address()]).must(0, &[]);
    model.check(&target, "imported");
    cluster(&["check", "--for-replacement", &source.address()]).must(0, &["with cluster-databases 4"]);
}
