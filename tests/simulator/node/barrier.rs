//! The barrier while cores lag.

use std::time::Duration;

use super::script::TestNode;

const TRANSACTION: &str = "MULTI\nDBSIZE\nEXEC";

#[test]
fn a_slow_core_holds_the_others_up_once_however_many_requests_call_the_barrier() {
    let mut node = TestNode::new(8, "");
    let (reader, key) = (node.client(1), node.key(1, "k"));
    let callers: Vec<_> = (0..7).map(|core| node.client(core)).collect();
    node.hold(7);
    let mut waits_ms = Vec::new();
    for caller in &callers {
        node.send(*caller, TRANSACTION);
        node.settle();
        let begun_ns = node.now_ns();
        node.expect(reader, &format!("GET {key}"), &["nil"]);
        waits_ms.push((node.now_ns() - begun_ns) / 1_000_000);
    }
    assert!(waits_ms[0] <= 22 && waits_ms[1..].iter().all(|wait_ms| *wait_ms <= 2), "{waits_ms:?}");
    node.release(7);
    node.settle();
    callers.into_iter().for_each(|caller| assert_eq!(node.frames(caller), ["+OK", "+QUEUED", "[:0]"]));
}

#[test]
fn a_call_succeeds_although_two_cores_are_always_slow() {
    let mut node = TestNode::new(3, "");
    let caller = node.client(0);
    let busy = [1, 2].map(|core| (core, node.client(core)));
    node.send(caller, TRANSACTION);
    let (mut frames, mut free_at_ms) = (Vec::new(), [0, 50]);
    busy.iter().for_each(|(core, _)| node.hold(*core));
    // Each request that one of these cores serves counts as a command of 100 ms.
    for now_ms in 0..2000 {
        for ((core, client), free_at_ms) in busy.into_iter().zip(&mut free_at_ms) {
            if now_ms == *free_at_ms {
                node.send(client, "PING");
            }
            while now_ms >= *free_at_ms && node.step(core) {
                if !node.frames(client).is_empty() {
                    *free_at_ms = now_ms + 100;
                }
                node.step(0);
            }
        }
        node.advance(Duration::from_millis(1));
        frames.extend(node.frames(caller));
        if frames.len() == 3 {
            break;
        }
    }
    assert_eq!(frames, ["+OK", "+QUEUED", "[:0]"]);
}
