//! The data themselves: replicas equal their primaries, the modelled keys equal a replay of the transactions that were
//! kept, backups can be restored, and a restart of all nodes changes nothing.

use std::thread::sleep;
use std::time::Duration;

use super::super::clients::{KEYS, Ledger, Meaning, SLOTS, free_prefix, modelled_prefix, tag};
use super::super::history::{Backup, Ending, Exchange};
use super::super::plan::Persistence;
use super::super::stage::Stage;
use super::{Story, appends, calls, read_ledgers};
use crate::cluster::{Client, Node, Value, eventually, tool};

/// More than any short expiry and the jumps of a clock together.
const DAY_MS: i64 = 24 * 3600 * 1000;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);
/// Above the indexes of the cluster's nodes.
const REFERENCE_INDEX: usize = 99;

/// Lets the short expiries pass, so that the data no longer change by themselves.
pub fn expire_everything(stage: &Stage) {
    stage.cluster.nodes().iter().for_each(|node| node.host.shift_clock(DAY_MS));
    sleep(Duration::from_millis(300));
}

/// Questions about the keys with `prefix`, with their answers. A digest alone leaves out times and consumer groups.
fn portrait(client: &mut Client, prefix: &str) -> Vec<(String, Value)> {
    let keys: Vec<String> = KEYS.iter().map(|key| format!("{prefix}{key}")).collect();
    let mut questions = vec![format!("DEBUG DIGEST-VALUE {}", keys.join(" "))];
    questions.extend(["text", "hash", "hash2", "list"].map(|key| format!("PEXPIRETIME {prefix}{key}")));
    questions.push(format!("HPEXPIRETIME {prefix}hash FIELDS 10 0 1 2 3 4 5 6 7 8 9"));
    questions.push(format!("XPENDING {prefix}stream group"));
    let answers = client.ask_all(&questions);
    questions.into_iter().zip(answers).collect()
}

/// The same for all data of a node, whose shard has `slots`.
fn whole_portrait(node: &Node, slots: &[u16]) -> Vec<(String, Value)> {
    let mut client = node.client();
    client.ask("READONLY");
    let prefixes = slots.iter().flat_map(|slot| [modelled_prefix(*slot), free_prefix(*slot)]);
    let mut answers: Vec<_> = prefixes.flat_map(|prefix| portrait(&mut client, &prefix)).collect();
    // Together with the number of keys, these cover all data, and cost less than a second digest.
    let ledgers = slots.iter().flat_map(|slot| Ledger::ALL.map(|ledger| ledger.read(&tag(*slot))));
    let questions: Vec<String> = ledgers.chain(["DBSIZE".to_owned()]).collect();
    let replies: Vec<Value> = questions.iter().zip(client.ask_all(&questions)).map(in_order).collect();
    answers.extend(questions.into_iter().zip(replies));
    answers
}

/// Sorts the fields of a hash ledger, which each node has in its own order. Other replies stay as they are.
fn in_order((question, reply): (&String, Value)) -> Value {
    let sorted = || Ledger::Hash.elements(&reply).into_iter().map(|one| Value::Integer(one.cast_signed())).collect();
    if question.starts_with("HGETALL") && !reply.is_error() { Value::Array(sorted()) } else { reply }
}

/// # Errors
/// The first question with two answers.
fn compare(one: &[(String, Value)], other: &[(String, Value)]) -> Result<(), String> {
    let difference = one.iter().zip(other).find(|(one, other)| one != other);
    difference.map_or(Ok(()), |((question, one), (_, other))| Err(format!("{question}\n{one}\n{other}")))
}

/// Replicas equal their primaries, and no primary has keys of another one's slots.
pub fn check_replicas(stage: &Stage) {
    let roles = stage.cluster.roles();
    for (primary, myself) in roles.iter().filter(|(_, myself)| myself.is_primary()) {
        let slots: Vec<u16> = SLOTS.into_iter().filter(|slot| myself.has_slot(*slot)).collect();
        eventually(CATCH_UP_LIMIT, || {
            let has_keys = |slot: &u16| primary.ask(&format!("CLUSTER COUNTKEYSINSLOT {slot}")) != ":0";
            let foreign = SLOTS.into_iter().filter(|slot| !slots.contains(slot)).find(has_keys);
            foreign.map_or(Ok(()), |slot| Err(format!("a node has keys of another one's slot: {primary}, slot {slot}")))
        });
        for (replica, _) in roles.iter().filter(|(_, other)| other.primary_id.as_ref() == Some(&myself.id)) {
            eventually(CATCH_UP_LIMIT, || {
                // A spare replica may move to a primary that has none at any time.
                if replica.myself().is_some_and(|now| now.primary_id.is_some_and(|id| id != myself.id)) {
                    return Ok(());
                }
                compare(&whole_portrait(primary, &slots), &whole_portrait(replica, &slots))
                    .map_err(|why| format!("a replica differs from its primary: {primary} and {replica} on {why}"))
            });
        }
    }
}

/// The replicas of a failover group equal their primary, and witnesses have no keys.
pub fn check_members(stage: &Stage, primary: &Node) {
    for member in stage.cluster.nodes().iter().filter(|member| *member != primary) {
        if member.info("role") == "witness" {
            assert_eq!(member.info("db0"), "", "a witness has keys: {member}");
            continue;
        }
        eventually(CATCH_UP_LIMIT, || {
            compare(&whole_portrait(primary, &SLOTS), &whole_portrait(member, &SLOTS))
                .map_err(|why| format!("a replica differs from its primary: {primary} and {member} on {why}"))
        });
    }
}

/// Ends all nodes in the hardest way that their files must survive, and starts them again.
pub fn check_restart(stage: &Stage) {
    let portraits = || {
        let mut owners: Vec<(Vec<u16>, Node)> = Vec::new();
        for (node, myself) in stage.cluster.roles() {
            owners.push((SLOTS.into_iter().filter(|slot| myself.has_slot(*slot)).collect(), node));
        }
        owners.retain(|(slots, _)| !slots.is_empty());
        owners.sort_by(|one, other| one.0.cmp(&other.0));
        owners.iter().flat_map(|(slots, node)| whole_portrait(node, slots)).collect::<Vec<_>>()
    };
    let (before, nodes, persistence) = (portraits(), stage.cluster.nodes(), stage.plan.persistence());
    // Keys that expire while their nodes are down. The nodes that do not own a slot refuse its key.
    let writes = SLOTS.map(|slot| format!("SET {}brief 1 PX {}", tag(slot), DAY_MS / 2));
    nodes.iter().for_each(|node| _ = node.client().ask_all(&writes));
    sleep(Duration::from_millis(50));
    if persistence == Persistence::Snapshots {
        // Primaries first, so that their replicas can continue from their snapshots.
        let (primaries, replicas): (Vec<Node>, Vec<Node>) = nodes.iter().cloned().partition(Node::is_primary);
        for group in [primaries, replicas] {
            group.iter().for_each(|node| node.process().terminate());
            group.iter().for_each(Node::wait_until_stopped);
        }
    } else if persistence.survives(Ending::PowerLoss) {
        nodes.iter().for_each(Node::lose_power);
    } else {
        nodes.iter().for_each(Node::kill);
    }
    nodes.iter().for_each(|node| node.host.shift_clock(DAY_MS));
    nodes.iter().for_each(Node::start);
    stage.cluster.wait_until_settled();
    eventually(CATCH_UP_LIMIT, || {
        compare(&before, &portraits()).map_err(|why| format!("a restart has changed the data: {why}"))
    });
    check_replicas(stage);
}

/// A node without cluster mode, on which nothing ever fails.
pub struct Reference {
    node: Node,
    client: Client,
}

impl Reference {
    pub fn start() -> Reference {
        let options = "--dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes --cores 1 --save \"\"";
        let node = Node::new(REFERENCE_INDEX, options);
        node.start();
        node.wait_until_up();
        Reference { client: node.client(), node }
    }

    /// Restores a backup. Returns its ledgers, as reads that have lasted as long as the backup.
    pub fn read_backup(&mut self, backup: &Backup) -> [Exchange; SLOTS.len()] {
        tool(&format!("restore {} {}", self.node.address(), backup.folder))
            .unwrap_or_else(|output| panic!("a backup cannot be restored:\n{output}"));
        let (began, ended) = (backup.began, backup.ended);
        let reads = SLOTS.map(|slot| Exchange { began, ended, ..read_ledgers(&mut self.client, slot, None) });
        assert_eq!(self.client.ask("FLUSHALL"), "+OK");
        reads
    }

    /// Repeats the transactions in the slot's list. Replies and keys must be those of the cluster.
    pub fn check_modelled_keys(&mut self, story: &Story<'_>, primary: &mut Client) {
        let writer = |element: &u64| {
            let is_it = |(ledger, own, _)| (ledger, own) == (Ledger::List, *element);
            *story.exchanges.iter().find(|exchange| appends(exchange).any(is_it)).expect("the order is checked")
        };
        let modelled = |exchange| calls(exchange).filter(|(call, _)| call.meaning == Meaning::Modelled);
        let kept: Vec<_> = story.last[&Ledger::List].iter().map(writer).flat_map(modelled).collect();
        let expected = self.client.ask_all(&kept.iter().map(|(call, _)| &call.command).collect::<Vec<_>>());
        for ((call, reply), expected) in kept.iter().zip(&expected) {
            if let Some(reply) = reply.filter(|reply| *reply != expected) {
                panic!("a reply differs from the replay: {} got {reply}, not {expected}", call.command);
            }
        }
        let prefix = modelled_prefix(story.slot);
        let mut portraits = [primary, &mut self.client].map(|client| portrait(client, &prefix));
        if story.key_moves().next().is_some() {
            // The manual: `MIGRATE` sends the time that a key has left, so its expiry shifts.
            for (_, answer) in portraits.iter_mut().flatten().filter(|(question, _)| question.starts_with("PEXPIRE")) {
                *answer = Value::Integer(answer.integer().min(0));
            }
        }
        compare(&portraits[0], &portraits[1]).unwrap_or_else(|why| panic!("keys differ from the replay: {why}"));
    }
}
