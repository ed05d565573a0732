//! Which commands decompress values, and how much memory the plain ones take.

use super::*;

const HASHES_COUNT: usize = 6000;

/// A cache that is 95 % full of compressed hashes.
fn nearly_full() -> Server {
    let server = Server::slotcore(&[&CACHE[..], &["--value-compression", "yes"]].concat());
    let mut client = server.connect();
    for_each(&mut client, 0..HASHES_COUNT, |number| {
        let text: String = (0..8).map(|part| record(number * 8 + part)).collect();
        ["HSET", &format!("h{number}"), "text", &text, "a", "1", "b", "1"].map(str::to_owned).to_vec()
    });
    assert!(holds_within(SOON, || client.info_number("total_dictionary_trainings") > 0));
    wait_until_packed(&mut client, HASHES_COUNT);
    fill_to(&mut client, 95);
    server
}

#[test]
fn a_transaction_or_a_script_that_changes_all_values_leaves_few_plain_and_evicts_none() {
    let server = nearly_full();
    let mut client = server.connect();
    let script = format!("for i = 0, {} do redis.call('HDEL', 'h' .. i, 'b') end", HASHES_COUNT - 1);
    let removals = (0..HASHES_COUNT).map(|number| vec!["HDEL".into(), format!("h{number}"), "a".into()]).collect();
    for requests in [removals, vec![vec!["EVAL".to_owned(), script, "0".to_owned()]]] {
        client.must("MULTI");
        for_each(&mut client, 0..requests.len(), |number| requests[number].clone());
        client.must("INFO memory");
        let info = client.must("EXEC").items().last().unwrap().text();
        let count = info.lines().find_map(|line| line.strip_prefix("compressed_values:")).unwrap();
        assert!(count.parse::<usize>().unwrap() > HASHES_COUNT * 9 / 10, "{count}");
    }
    assert_eq!((client.must("HLEN h7").integer(), client.info_number("evicted_keys")), (1, 0));
}

#[test]
fn a_hot_value_is_plain_near_the_limit() {
    let server = nearly_full();
    let mut client = server.connect();
    for (number, command) in [(1, "HGET h1 a"), (2, "HINCRBY h2 a 1")] {
        assert!(holds_within(SOON, || {
            client.pipeline(&[command; 8]);
            usage(&mut client, &format!("h{number}")) > 7000
        }));
    }
    assert_eq!(client.info_number("evicted_keys"), 0);
}
