//! Search: the FT commands. No peer of the tests has them, so each test says itself what is right.

mod cluster;
mod copies;
mod graph_files;
mod keys;
mod profiles;
mod replies;
mod rights;
mod series;

use crate::support::{Client, Value, check};

/// The index `i` over the keys that [`write`] makes.
const CREATE: &str = "FT.CREATE i PREFIX 1 app: SCHEMA t TEXT c TAG n NUMERIC SORTABLE \
                      v VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

/// The request that writes the document with this number. Its vector is that number too.
fn write(number: u8) -> String {
    let class = if number.is_multiple_of(2) { "even" } else { "odd" };
    format!(r#"HSET app:{number} t 'word w{number}' c {class} n {number} v "\x{number:02x}""#)
}

fn write_all(client: &mut Client, numbers: std::ops::Range<u8>) {
    let lines: Vec<String> = numbers.map(write).collect();
    assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
}

/// The sorted keys that FT.SEARCH finds, with blanks between them. The total must be their number.
fn hits(client: &mut Client, request: &str) -> String {
    let reply = client.must(&format!("{request} NOCONTENT LIMIT 0 10000"));
    let (total, keys) = match &reply {
        Value::Map(_) => {
            let results = reply.field("results").expect("results").items();
            let keys = results.iter().map(|result| result.field("id").expect("a key"));
            (reply.field("total_results").expect("a total"), Vec::from_iter(keys))
        }
        _ => (&reply.items()[0], Vec::from_iter(&reply.items()[1..])),
    };
    assert_eq!(total.integer(), keys.len() as i64, "{request}: {reply}");
    sorted(keys.into_iter().map(Value::text))
}

fn sorted(keys: impl Iterator<Item = String>) -> String {
    let mut keys: Vec<String> = keys.collect();
    keys.sort();
    keys.join(" ")
}

/// Asserts that an index like that of [`CREATE`] has the documents below `count`, each once and in every field.
fn assert_complete(client: &mut Client, index: &str, count: u8) {
    let keys = |step| sorted((0..count).step_by(step).map(|number| format!("app:{number}")));
    assert_eq!(hits(client, &format!("FT.SEARCH {index} word")), keys(1));
    assert_eq!(hits(client, &format!("FT.SEARCH {index} @c:{{even}}")), keys(2));
    let sum = format!("FT.AGGREGATE {index} '@n:[0 inf]' GROUPBY 0 REDUCE SUM 1 @n AS sum");
    let nearest = format!(r#"FT.SEARCH {index} '*=>[KNN 2 @v $q]' NOCONTENT PARAMS 2 q "\xff" DIALECT 2"#);
    let table = [
        (&sum[..], &format!("[:1, ['sum', '{}']]", (0..u32::from(count)).sum::<u32>())[..]),
        (&nearest, &format!("[:2, 'app:{}', 'app:{}']", count - 1, count - 2)),
    ];
    check(client, &table);
}

/// Reads all documents of `i` through a cursor, seven at a time, and asserts that they are those below `count`.
fn assert_cursor_reads_all(client: &mut Client, count: u8) {
    let mut reply = client.must("FT.AGGREGATE i * SORTBY 1 @n MAX 1000 WITHCURSOR COUNT 7");
    let mut numbers = Vec::new();
    loop {
        let rows = &reply.items()[0].items()[1..];
        numbers.extend(rows.iter().map(|row| row.field("n").expect("a number").text()));
        let cursor = reply.items()[1].integer();
        if cursor == 0 {
            break;
        }
        assert_eq!(rows.len(), 7);
        reply = client.must(&format!("FT.CURSOR READ i {cursor}"));
    }
    assert_eq!(numbers, Vec::from_iter((0..count).map(|number| number.to_string())));
}
