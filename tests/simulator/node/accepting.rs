//! Core 1 accepts clients while core 0 is busy, and only then.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::script::TestNode;
use crate::guards::{Guard, assert_acted, assert_silent};

const CORES_COUNT: usize = 3;
/// Core 1 takes over within this time.
const TAKEOVER: Duration = Duration::from_millis(70);

fn started(directives: &str) -> TestNode {
    let mut node = TestNode::new(CORES_COUNT, directives);
    node.advance(TAKEOVER);
    node
}

/// Lets a new client send PING, and returns the core that has answered within `time`.
fn core_of_new_client(node: &mut TestNode, port_of: Option<usize>, time: Duration) -> (ClientId, Option<usize>) {
    let client = node.arrive(port_of);
    node.send(client, "PING");
    // Core 1 gets the first chance.
    node.step(1);
    node.advance(time);
    let is_answered = node.frames(client) == ["+PONG"];
    (client, (0..CORES_COUNT).find(|core| is_answered && node.take_begun(*core).contains(&client)))
}

#[test]
fn core_1_accepts_until_core_0_is_back() {
    let (mut node, moment) = (started(""), Duration::from_millis(2));
    node.hold(0);
    assert_eq!(core_of_new_client(&mut node, None, TAKEOVER).1, Some(1));
    assert_eq!(core_of_new_client(&mut node, None, moment).1, Some(2));
    assert_eq!(core_of_new_client(&mut node, Some(2), moment).1, Some(2));
    let (of_first, core) = core_of_new_client(&mut node, Some(0), moment);
    assert_eq!(core, None);
    node.release(0);
    node.expect(of_first, "QUIT", &["+PONG", "+OK"]);
    node.settle();
    assert_eq!(core_of_new_client(&mut node, None, moment).1, Some(0));
}

#[test]
fn a_short_delay_of_core_0_or_a_stop_of_all_cores_changes_no_placement() {
    for stop in [Duration::ZERO, Duration::from_secs(1)] {
        let mut node = started("");
        node.hold(0);
        let (client, core) = core_of_new_client(&mut node, None, Duration::from_millis(30));
        assert_eq!(core, None);
        node.jump(stop);
        node.settle();
        node.release(0);
        node.expect(client, "", &["+PONG"]);
        assert_eq!(node.take_begun(0), [client]);
    }
}

#[test]
fn core_1_applies_maxclients() {
    let mut node = started("maxclients 1");
    node.client(0);
    node.hold(0);
    let client = node.arrive(None);
    node.expect(client, "", &["-ERR max number of clients reached"]);
}

#[test]
fn nobody_accepts_for_a_core_0_that_hangs() {
    let mut node = started("");
    node.hold(0);
    assert_eq!(core_of_new_client(&mut node, None, Duration::from_secs(6)).1, Some(1));
    let (client, core) = core_of_new_client(&mut node, None, Duration::from_secs(1));
    assert_eq!(core, None);
    node.release(0);
    node.expect(client, "", &["+PONG"]);
    node.advance(Duration::from_secs(1));
    node.hold(0);
    assert_eq!(core_of_new_client(&mut node, None, TAKEOVER).1, Some(2), "the next delay is a new one");
}

#[test]
fn the_silence_of_core_0_counts_although_no_client_has_come() {
    let mut node = started("");
    node.hold(0);
    node.advance(Duration::from_secs(6));
    assert_eq!(core_of_new_client(&mut node, None, Duration::from_secs(1)).1, None);
}

#[test]
fn a_client_that_never_begins_its_handshake_is_closed_after_a_minute() {
    let folder = std::env::temp_dir().join(format!("slotcore-handshake-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let request =
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -days 36500 -keyout key -out crt";
    let made = std::process::Command::new("openssl").args(request.split(' ')).current_dir(&folder).output().unwrap();
    assert!(made.status.success());
    let path = folder.display();
    let mut node = TestNode::new(
        1,
        &format!("tls-port 6380\ntls-auth-clients no\ntls-cert-file {path}/crt\ntls-key-file {path}/key"),
    );
    std::fs::remove_dir_all(&folder).unwrap();
    let plain = node.arrive(None);
    let silent = node.arrive_with(None, true);
    node.advance(Duration::from_secs(59));
    assert!(!node.is_closed(silent));
    assert_silent(Guard::TlsHandshake, &node.guards());
    node.advance(Duration::from_secs(3));
    assert!(node.is_closed(silent) && !node.is_closed(plain));
    assert_acted(Guard::TlsHandshake, &node.guards());
}
