//! Queries on a node whose slots are spread.

use std::time::Duration;

use super::script::TestNode;

const COUNT: &str = "FT.SEARCH i @n:[0,9] LIMIT 0 0";

#[test]
fn a_small_query_wakes_no_sleeping_core_and_sees_every_write() {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let client = node.client(0);
    node.expect(client, "FT.CREATE i SCHEMA n NUMERIC", &["+OK"]);
    for core in 0..4 {
        let key = node.key(core, "k");
        node.expect(client, &format!("HSET {key} n {core}\n{COUNT}"), &[":1", &format!("[:{}]", core + 1)]);
    }
    let short_lived = node.key(2, "k");
    node.expect(client, &format!("DEBUG SET-ACTIVE-EXPIRE 0\nPEXPIRE {short_lived} 1020"), &["+OK", ":1"]);
    node.advance(Duration::from_secs(1));
    node.settle();
    (1..4).for_each(|core| node.hold(core));
    node.expect(client, COUNT, &["[:4]"]);
    // The time of a sleeping core is that of the query.
    node.advance(Duration::from_millis(30));
    node.expect(client, COUNT, &["[:3]"]);
    (1..4).for_each(|core| node.release(core));
    node.expect(client, &format!("DEL {}\n{COUNT}", node.key(3, "k")), &[":1", "[:2]"]);
}
