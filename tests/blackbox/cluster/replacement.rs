//! A running cluster is replaced by slotcore, node by node and without a pause, as docs/guides/replace-redis.md says.

use std::process::Command;
use std::time::Duration;

use super::load::Load;
use super::mirrored_load::{MirroredLoad, tags};
use super::nodes::{
    LIMIT, Line, PATIENT, id_of, is_primary, join, join_with, lines, meet, node, patient_node, wait_until_agreed,
    wait_until_all_agree, wait_until_linked,
};
use crate::admin::{cluster, ended_within, program};
use crate::replication::nodes::settle;
use crate::support::{Kind, Server, fresh_seed, holds_within};

/// For some hundred slots, each with a dozen orders to nodes, on a busy machine.
const MOVE_LIMIT: Duration = Duration::from_secs(240);
const SHARDS: usize = 3;
/// Writes that clients make between two steps of a replacement.
const WRITES_PER_STEP: u64 = 150;

#[test]
fn three_redis_servers_are_replaced_by_three_slotcore_nodes_while_clients_write() {
    // The first serves less: redis-cli goes slot by slot. The fourth has been replaced already, and most slots are there.
    const SHARES: [usize; 4] = [30, 100, 300, 15954];
    let old: Vec<Server> = (0..3).map(|_| node(Kind::Redis, PATIENT)).collect();
    let replaced = node(Kind::Slotcore, PATIENT);
    join_with(&old.iter().chain([&replaced]).collect::<Vec<_>>(), &SHARES);
    let new: Vec<Server> = (0..3).map(|_| node(Kind::Slotcore, PATIENT)).collect();
    let ports: Vec<u16> = old.iter().chain(&new).chain([&replaced]).map(|node| node.port).collect();
    let load = Load::start(&ports, 3, 7);
    let entry = old[0].address();
    // Empty nodes join.
    for server in &new {
        cluster(&["add-node", &server.address(), &entry]).must(0, &["[OK]"]);
    }
    // Each takes all slots of one, with redis-cli or with slotcore's own tool.
    for (number, (from, to)) in old.iter().zip(&new).enumerate() {
        let slots = lines(&mut new[0].connect());
        let before = load.done();
        let share = SHARES[number].to_string();
        assert!(slots.iter().any(|line| line.id == id_of(from)));
        let words = ["reshard", &entry, "--cluster-from", &id_of(from), "--cluster-to", &id_of(to)];
        let words = [&words[..], &["--cluster-slots", &share, "--cluster-yes"]].concat();
        match number {
            0 => ended_within(MOVE_LIMIT, Command::new("redis-cli").arg("--cluster").args(&words), "").must(0, &[]),
            _ => ended_within(MOVE_LIMIT, Command::new(program()).arg("cluster").args(&words), "").must(0, &["[OK]"]),
        };
        assert!(holds_within(LIMIT, || load.done() > before));
        let id = id_of(from);
        let is_empty = |line: &Line| line.id == id && line.slots.is_empty();
        wait_until_agreed(&old.iter().chain(&new).chain([&replaced]).collect::<Vec<_>>(), |lines| {
            lines.iter().any(is_empty)
        });
    }
    // They serve nothing any more, and go.
    for server in &old {
        cluster(&["del-node", &new[0].address(), &id_of(server)]).must(0, &["no longer part of the cluster"]);
    }
    let rest: Vec<&Server> = new.iter().chain([&replaced]).collect();
    wait_until_agreed(&rest, |lines| lines.len() == 4);
    cluster(&["check", &new[0].address()]).must(0, &["[OK] All nodes agree", "[OK] All 16384 slots covered."]);
    load.end(&rest, 0);
}

#[test]
fn new_replicas_take_over_a_cluster_of_redis_8_while_clients_write() {
    replace(Kind::Redis8, "new_replicas_take_over_a_cluster_of_redis_8_while_clients_write", Way::JoinAsReplicas);
}

#[test]
fn new_replicas_take_over_a_cluster_of_valkey_while_clients_write() {
    replace(Kind::Valkey, "new_replicas_take_over_a_cluster_of_valkey_while_clients_write", Way::JoinAsReplicas);
}

#[test]
fn all_slots_leave_a_cluster_of_redis_8_while_clients_write() {
    replace(Kind::Redis8, "all_slots_leave_a_cluster_of_redis_8_while_clients_write", Way::MoveTheSlots);
}

#[test]
fn all_slots_leave_a_cluster_of_valkey_while_clients_write() {
    replace(Kind::Valkey, "all_slots_leave_a_cluster_of_valkey_while_clients_write", Way::MoveTheSlots);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    JoinAsReplicas,
    /// The first new node has all empty slots from the start, because moving them one by one takes minutes.
    MoveTheSlots,
}

/// A cluster under load, and the nodes that replace it. In both lists, the primaries come before their replicas.
struct Replacement {
    old: Vec<Server>,
    new: Vec<Server>,
    load: MirroredLoad,
}

/// Replaces three primaries of this kind and their replicas in the given way.
fn replace(kind: Kind, test: &str, way: Way) {
    if !kind.is_there(test) {
        return;
    }
    let new: Vec<Server> = (0..2 * SHARDS).map(|_| patient_node(&[])).collect();
    let old = old_cluster(kind, (way == Way::MoveTheSlots).then_some(&new[0]));
    let ports: Vec<u16> = old.iter().chain(&new).map(|node| node.port).collect();
    let replacement = Replacement { load: MirroredLoad::start(kind, &ports, fresh_seed()), old, new };
    replacement.load.wait_for(5 * WRITES_PER_STEP);
    cluster(&["check", "--for-replacement", &replacement.old[0].address()]).must(0, &["Nothing was found"]);

    match way {
        Way::JoinAsReplicas => join_as_replicas(&replacement),
        Way::MoveTheSlots => move_the_slots(&replacement),
    }

    let Replacement { old, new, load } = replacement;
    for mut server in old.into_iter().rev() {
        // Redis and Valkey count here the commands of their primary that they have skipped.
        assert_eq!(server.connect().info_number("unexpected_error_replies"), 0, "{}", server.log());
        cluster(&["del-node", &new[0].address(), &id_of(&server)]).must(0, &["no longer part of the cluster"]);
        server.stop();
    }
    let new: Vec<&Server> = new.iter().collect();
    wait_until_all_agree(&new);
    cluster(&["check", &new[0].address()]).must(0, &["[OK] All nodes agree", "[OK] All 16384 slots covered."]);
    load.wait_for(WRITES_PER_STEP);
    let (primaries, replicas) = new.split_at(SHARDS);
    load.end(primaries);
    for (primary, replica) in primaries.iter().zip(replicas) {
        settle(primary, replica);
        // The last fields with a short life may expire between two digests.
        let digest = |node: &Server| node.connect().must("DEBUG DIGEST");
        assert!(holds_within(LIMIT, || digest(primary) == digest(replica)), "the replica has other data");
    }
}

/// Starts the old nodes. With `partner`, they get only the slots that the load uses, and the partner gets all others.
fn old_cluster(kind: Kind, partner: Option<&Server>) -> Vec<Server> {
    let args = [PATIENT, &["--cluster-ping-interval", "250"]].concat();
    let servers: Vec<Server> = (0..2 * SHARDS).map(|_| node(kind, &args)).collect();
    let all: Vec<&Server> = servers.iter().chain(partner).collect();
    let (primaries, replicas) = all[..2 * SHARDS].split_at(SHARDS);
    match partner {
        None => join(primaries),
        Some(partner) => join_with_used_slots(primaries, partner),
    }
    replicas.iter().for_each(|replica| meet(replica, primaries));
    wait_until_all_agree(&all);
    for (primary, replica) in primaries.iter().zip(replicas) {
        replica.connect().must(&format!("CLUSTER REPLICATE {}", id_of(primary)));
    }
    replicas.iter().for_each(|replica| wait_until_linked(replica));
    wait_until_agreed(&all, |lines| lines.iter().filter(|line| line.flags == "slave").count() == SHARDS);
    servers
}

fn join_with_used_slots(primaries: &[&Server], partner: &Server) {
    let mut client = partner.connect();
    client.must("CLUSTER ADDSLOTSRANGE 0 16383");
    for (tag, primary) in tags().zip(primaries.iter().cycle()) {
        let slot = client.must(&format!("CLUSTER KEYSLOT {tag}")).integer();
        client.must(&format!("CLUSTER DELSLOTS {slot}"));
        primary.connect().must(&format!("CLUSTER ADDSLOTS {slot}"));
    }
    for (epoch, server) in (1..).zip(primaries.iter().chain([&partner])) {
        server.connect().must(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
    }
    meet(partner, primaries);
}

fn join_as_replicas(replacement: &Replacement) {
    let Replacement { old, new, load } = replacement;
    for (shard, (old_primary, heir)) in old.iter().zip(new).take(SHARDS).enumerate() {
        add_replica(heir, old_primary);
        replacement.wait_until_followed(shard + 1, old_primary, 2);
        load.wait_for(WRITES_PER_STEP);
        take_over(heir);
        // A replica of Redis 8 that first hears of its primary's new role goes on following that node.
        let (sibling, heir_id) = (&old[SHARDS + shard], id_of(heir));
        let follows_heir = || {
            let client = &mut sibling.connect();
            client.info("master_port") == Some(heir.port.to_string())
                || sibling.kind == Kind::Redis8 && !client.line(&format!("CLUSTER REPLICATE {heir_id}")).is_error()
        };
        assert!(holds_within(LIMIT, follows_heir), "{}", sibling.log());
        replacement.wait_until_followed(shard + 1, heir, 2);
        load.wait_for(WRITES_PER_STEP);
    }
    replacement.add_new_replicas();
    old.iter().for_each(wait_until_linked);
}

fn move_the_slots(replacement: &Replacement) {
    let Replacement { old, new, load } = replacement;
    let (entry, share) = (old[0].address(), (tags().count() / SHARDS).to_string());
    for primary in &new[1..SHARDS] {
        cluster(&["add-node", &primary.address(), &entry]).must(0, &["[OK]"]);
    }
    for (from, to) in old.iter().zip(new).take(SHARDS) {
        wait_until_all_agree(&replacement.members(SHARDS));
        let (from, to) = (id_of(from), id_of(to));
        cluster(&["reshard", &entry, "--from", &from, "--to", &to, "--slots", &share, "--yes"]).must(0, &["[OK]"]);
        load.wait_for(WRITES_PER_STEP);
    }
    let primaries_count = |lines: &[Line]| lines.iter().filter(|line| line.flags == "master").count();
    wait_until_agreed(&replacement.members(SHARDS), |lines| primaries_count(lines) == SHARDS);
    replacement.add_new_replicas();
}

impl Replacement {
    /// The old nodes, and so many new ones.
    fn members(&self, new_count: usize) -> Vec<&Server> {
        self.old.iter().chain(&self.new[..new_count]).collect()
    }

    /// Waits until the old nodes and `new_count` new ones agree that `primary` has so many replicas.
    fn wait_until_followed(&self, new_count: usize, primary: &Server, replicas_count: usize) {
        let id = id_of(primary);
        let is_followed = |lines: &[Line]| lines.iter().filter(|line| line.primary == id).count() == replicas_count;
        wait_until_agreed(&self.members(new_count), is_followed);
    }

    fn add_new_replicas(&self) {
        let (primaries, replicas) = self.new.split_at(SHARDS);
        primaries.iter().zip(replicas).for_each(|(primary, replica)| add_replica(replica, primary));
        wait_until_all_agree(&self.members(2 * SHARDS));
    }
}

fn add_replica(replica: &Server, primary: &Server) {
    let (new, entry, id) = (replica.address(), primary.address(), id_of(primary));
    cluster(&["add-node", &new, &entry, "--cluster-replica", "--cluster-master-id", &id]).must(0, &["[OK]"]);
    wait_until_linked(replica);
}

/// A manual failover gives up after five seconds, which a busy machine can exceed. An operator then asks again.
fn take_over(heir: &Server) {
    const ATTEMPT_LIMIT: Duration = Duration::from_secs(12);
    let attempt = || {
        heir.connect().line("CLUSTER FAILOVER");
        holds_within(ATTEMPT_LIMIT, || is_primary(heir))
    };
    assert!(holds_within(LIMIT, attempt), "{}", heir.log());
}
