//! However many scripts there are, and however much one is given, it runs to its end.

use crate::support::client::encode;
use crate::support::{Client, Server, Value, on_both};

/// Puts the arguments in place of the list.
const REPLACE: &str =
    "redis.call('del', KEYS[1]) redis.call('rpush', KEYS[1], unpack(ARGV)) return redis.call('llen', KEYS[1])";

fn replace(client: &mut Client, count: usize) -> String {
    let mut request = vec!["EVAL".to_owned(), REPLACE.to_owned(), "1".to_owned(), "list".to_owned()];
    request.extend((0..count).map(|number| number.to_string()));
    client.cmd(&request).to_string()
}

#[test]
fn a_script_runs_beside_any_number_of_others() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    for begin in (0..9000).step_by(500) {
        let numbers = begin..begin + 500;
        let requests = numbers.clone().map(|number| encode(&["SCRIPT", "LOAD", &format!("return {number}")]));
        client.send(&requests.collect::<Vec<_>>().concat());
        numbers.for_each(|_| assert!(!client.read().value.is_error()));
    }
    assert_eq!(replace(client, 7999), ":7999");
    assert_eq!(client.must("LLEN list").integer(), 7999);
    assert_eq!(client.info_number("number_of_cached_scripts"), 9001);
    let bytes = client.info_number("used_memory_vm_eval");
    client.must("SCRIPT FLUSH");
    assert_eq!(replace(client, 3), ":3");
    assert!(client.info_number("used_memory_vm_eval") < bytes / 2, "the machine of before is gone");
}

#[test]
fn a_script_is_given_as_much_as_in_redis() {
    on_both(|server| {
        let client = &mut server.connect();
        assert_eq!(replace(client, 7999), ":7999");
        // Nothing but the list is gone: `unpack` itself has refused.
        let refused = replace(client, 8000);
        assert!(refused.starts_with("-ERR user_script:1: too many results to unpack"), "{refused}");
        client.must("HELLO 3");
        let fill = "for number = 1, 9000 do redis.call('hset', KEYS[1], number, number) end redis.setresp(3)";
        let script = format!("{fill} return redis.call('hgetall', KEYS[1])");
        let reply = client.cmd(&["EVAL", &script, "1", "hash"]).value;
        assert!(matches!(&reply, Value::Map(pairs) if pairs.len() == 9000), "{reply}");
    });
}
