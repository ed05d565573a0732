//! The data themselves: replicas equal their primaries, the modelled keys equal a replay of the transactions that were
//! kept, backups can be restored, and a restart of all nodes changes nothing.

use std::thread::sleep;
use std::time::Duration;

use super::super::clients::{KEYS, Ledger, Meaning, SLOTS, free_prefix, modelled_prefix};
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
    answers.extend(["DBSIZE", "DEBUG DIGEST"].map(|question| (question.to_owned(), client.ask(question))));
    answers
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
                compare(&whole_portrait(primary, &slots), &whole_portrait(replica, &slots))
                    .map_err(|why| format!("a replica differs from its primary: {primary} and {replica} on {why}"))
            });
        }
    }
}

/// Ends all nodes in the hardest way that their files must survive, and starts them again.
pub fn check_restart(stage: &Stage) {
    let portraits = || {
        let roles = stage.cluster.roles();
        let owner = |slot| &roles.iter().find(|(_, myself)| myself.has_slot(slot)).expect("a slot has an owner").0;
        let digest = |slot| ("DEBUG DIGEST".to_owned(), owner(slot).ask("DEBUG DIGEST"));
        SLOTS
            .into_iter()
            .flat_map(|slot| whole_portrait(owner(slot), &[slot]).into_iter().chain([digest(slot)]))
            .collect::<Vec<_>>()
    };
    let (before, nodes, persistence) = (portraits(), stage.cluster.nodes(), stage.plan.persistence());
    if persistence == Persistence::Snapshots {
        nodes.iter().for_each(|node| node.process().terminate());
        nodes.iter().for_each(Node::stop);
    } else if persistence.survives(Ending::PowerLoss) {
        // `nodes.conf` is on the disk a second after a change.
        sleep(Duration::from_millis(1500));
        nodes.iter().for_each(Node::lose_power);
    } else {
        nodes.iter().for_each(Node::kill);
    }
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
        compare(&portrait(primary, &prefix), &portrait(&mut self.client, &prefix))
            .unwrap_or_else(|why| panic!("keys differ from the replay: {why}"));
    }
}
