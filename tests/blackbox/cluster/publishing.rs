//! Messages of Pub/Sub whose publishers and subscribers are on different cores.

use super::nodes::node;
use super::together::{connect, key_of};
use crate::cluster_one_node::own_all_slots;
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, check};

/// So many messages are published in one pipeline.
const BURST: usize = 200;

fn three_cores() -> Server {
    let server = node(Kind::Slotcore, &["--cores", "3", "--core-ports", "yes"]);
    own_all_slots(&mut server.connect());
    server
}

fn subscriber(server: &Server, core: u16) -> Client {
    let mut client = connect(server, core);
    check(&mut client, &[("SUBSCRIBE news", "['subscribe', 'news', :1]")]);
    client
}

/// Gives the client's core some milliseconds of work.
fn occupy(client: &mut Client) {
    client.send(&b"COMMAND DOCS\r\n".repeat(10));
}

fn release(client: &mut Client) {
    (0..10).for_each(|_| _ = client.read());
}

#[test]
fn messages_of_different_cores_arrive_in_the_order_of_publishing() {
    const ROUNDS: usize = 10;
    let server = three_cores();
    let (mut listener, mut busy) = (subscriber(&server, 2), connect(&server, 2));
    // The last publisher shares its core with the subscriber.
    let mut publishers = [1, 0, 1, 2].map(|core| connect(&server, core));
    for _ in 0..ROUNDS {
        occupy(&mut busy);
        for (number, publisher) in publishers.iter_mut().enumerate() {
            publisher.must(&format!("PUBLISH news {number}"));
        }
        let heard = [(); 4].map(|()| listener.read().items()[2].text());
        assert_eq!(heard, ["0", "1", "2", "3"]);
        release(&mut busy);
    }
}

#[test]
fn many_messages_for_a_busy_core_keep_their_order() {
    const COUNT: usize = 1000;
    let server = three_cores();
    let (mut listener, mut busy) = (subscriber(&server, 2), connect(&server, 2));
    let mut publishers = [1, 0].map(|core| connect(&server, core));
    busy.send(&encode(&["EVAL_RO", "for _ = 1, 100000000 do end", "1", &key_of(2)]));
    (0..COUNT).for_each(|number| _ = publishers[number % 2].must(&format!("PUBLISH news {number}")));
    (0..COUNT).for_each(|number| assert_eq!(listener.read().items()[2].text(), number.to_string()));
}

#[test]
fn a_subscriber_that_changes_to_a_pattern_misses_nothing() {
    const ROUNDS: usize = 50;
    let server = three_cores();
    let mut publisher = connect(&server, 0);
    for _ in 0..ROUNDS {
        let mut listener = subscriber(&server, 1);
        publisher.send(&encode(&["PUBLISH", "news", "x"]).repeat(BURST));
        listener.send(b"PSUBSCRIBE n*\r\nUNSUBSCRIBE news\r\n");
        let sent: i64 = (0..BURST).map(|_| publisher.read().integer()).sum();
        listener.send(b"PUNSUBSCRIBE\r\n");
        let kinds = std::iter::repeat_with(|| listener.read().items()[0].text());
        let heard = kinds.take_while(|kind| kind != "punsubscribe").filter(|kind| kind.ends_with("message")).count();
        assert_eq!(heard as i64, sent);
    }
}

#[test]
fn a_message_comes_before_the_reply_to_a_later_request() {
    const ROUNDS: usize = 10;
    let server = three_cores();
    let (mut publisher, mut busy) = (connect(&server, 0), connect(&server, 1));
    for _ in 0..ROUNDS {
        let mut listener = subscriber(&server, 1);
        occupy(&mut busy);
        publisher.must("PUBLISH news last");
        listener.send(&encode(&["UNSUBSCRIBE"]));
        let heard = [(); 2].map(|()| listener.read().to_string());
        assert_eq!(heard, ["['message', 'news', 'last']", "['unsubscribe', 'news', :0]"]);
        release(&mut busy);
    }
}

#[test]
fn no_message_follows_the_end_of_a_subscription() {
    const ROUNDS: usize = 100;
    let server = three_cores();
    let mut publisher = connect(&server, 0);
    for round in 0..ROUNDS {
        let mut listener = subscriber(&server, 1);
        publisher.send(&encode(&["PUBLISH", "news", "x"]).repeat(BURST));
        listener.send(&encode(&[["UNSUBSCRIBE", "RESET"][round % 2]]));
        while listener.read().to_string().starts_with("['message'") {}
        (0..BURST).for_each(|_| _ = publisher.read());
        assert_eq!(listener.line("PING").to_string(), "+PONG");
    }
}
