//! Each request sees the time at which it begins, whatever has run before it in its turn.

use super::order::SPIN;
use super::script::TestNode;

fn slow_command(key: &str) -> String {
    format!("EVAL \"{SPIN}\" 1 {key} 50")
}

#[test]
fn an_expiry_counts_from_its_command_after_a_slow_one_of_the_same_pipeline() {
    for (client_core, key_core) in [(0, 0), (0, 1)] {
        let mut node = TestNode::new(2, "");
        let (client, key) = (node.client(client_core), node.key(key_core, "k"));
        node.expect(client, &format!("{}\nSET {key} 1 PX 40", slow_command(&key)), &["nil", "+OK"]);
        node.expect(client, &format!("EXISTS {key}\n{}\nEXISTS {key}", slow_command(&key)), &[":1", "nil", ":0"]);
    }
}

#[test]
fn a_lock_that_is_taken_behind_the_slow_command_of_another_client_holds() {
    for first_core in [0, 1] {
        let mut node = TestNode::new(2, "");
        let [slow, first, second] = [first_core, first_core, 0].map(|core| node.client(core));
        let key = node.key(0, "k");
        // The simulation chooses which of the two requests runs first.
        let is_behind = (0..20).any(|_| {
            node.call(first, &format!("DEL {key}"));
            node.send(slow, &format!("EVAL \"{SPIN} return redis.call('EXISTS', KEYS[1])\" 1 {key} 50"));
            node.expect(first, &format!("SET {key} first NX PX 40"), &["+OK"]);
            node.reply(slow).to_string() == ":0"
        });
        assert!(is_behind);
        node.expect(second, &format!("SET {key} second NX PX 40"), &["nil"]);
    }
}

#[test]
fn time_stands_still_within_a_transaction() {
    let mut node = TestNode::new(2, "");
    let (client, key) = (node.client(0), node.key(1, "k"));
    let transaction = format!("MULTI\nSET {key} 1 PX 40\n{}\nEXISTS {key}\nEXEC\nEXISTS {key}", slow_command(&key));
    node.expect(client, &transaction, &["+OK", "+QUEUED", "+QUEUED", "+QUEUED", "[+OK, nil, :1]", ":0"]);
}
