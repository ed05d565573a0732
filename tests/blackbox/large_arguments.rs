//! Long arguments, whose rest the kernel writes in place. `tests/simulator/node` has the orders of events.

use std::time::Duration;

use crate::support::client::encode;
use crate::support::{Client, Server, holds_within};

const LIMIT: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;

/// A value in which a lost, repeated or misplaced piece shows.
fn value(length: usize) -> String {
    let mut text: String = (length..).take(length / 7 + 1).map(|number| format!("{number:07}")).collect();
    text.truncate(length);
    text
}

/// Connects a client that sends a part of a long argument. Returns when the node waits for the rest.
fn stop_inside_of_argument(server: &Server, admin: &mut Client) -> (Client, i64) {
    let mut client = server.connect();
    let (id, request) = (client.must("CLIENT ID").integer(), encode(&["SET", "k", &value(MIB)]));
    client.send(&request[..request.len() - 2 - MIB + 500_000]);
    assert!(holds_within(LIMIT, || admin.must(&format!("CLIENT LIST ID {id}")).text().contains(" qbuf=500000 ")));
    (client, id)
}

#[test]
fn long_arguments_arrive_whole_alone_and_in_a_pipeline() {
    let server = Server::slotcore(&["--unixsocket", "socket"]);
    let values = [MIB, 128 * 1024, 5, MIB + 1, 3 * MIB, 200_000].map(value);
    let requests = values.each_ref().map(|value| encode(&["SET", &value.len().to_string(), value]));
    for mut client in [server.connect(), Client::connect_unix(&server.dir.join("socket")).unwrap()] {
        for depth in [1, requests.len()] {
            for batch in requests.chunks(depth) {
                client.send(&batch.concat());
                batch.iter().for_each(|_| assert_eq!(client.read().raw, b"+OK\r\n"));
            }
            for value in &values {
                assert!(client.must(&format!("GETDEL {}", value.len())).text() == *value, "{} bytes", value.len());
            }
        }
    }
}

#[test]
fn clients_and_the_node_can_end_inside_of_a_long_argument() {
    let mut server = Server::slotcore(&[]);
    let mut admin = server.connect();
    let [(closed, _), (reset, _), (mut killed, id), _staying] =
        std::array::from_fn(|_| stop_inside_of_argument(&server, &mut admin));
    drop(closed);
    reset.reset();
    admin.must(&format!("CLIENT KILL ID {id}"));
    assert!(killed.is_closed());
    assert!(holds_within(LIMIT, || admin.info_number("connected_clients") == 2));
    assert_eq!(admin.must("DBSIZE").integer(), 0);
    assert!(server.stop().success());
}
