//! FT.PROFILE.

use super::cluster::Shards;
use super::{CREATE, write_all};
use crate::support::{Client, Server, Value, check};

fn field<'a>(value: &'a Value, name: &str) -> &'a Value {
    value.field(name).unwrap_or_else(|| panic!("{value} has no {name}"))
}

/// The type and the count of a clause or a stage, and those of its operands.
fn counts(entry: &Value) -> String {
    let children = match entry.field("Child iterators") {
        Some(Value::Array(children)) => format!(" ({})", Vec::from_iter(children.iter().map(counts)).join(", ")),
        Some(text) => format!(" ({})", text.text()),
        None => String::new(),
    };
    format!("{} {}{children}", field(entry, "Type").text(), field(entry, "Counter").integer())
}

/// The index has the documents 0 to 29.
fn check_profiles(client: &mut Client) {
    let words = "'(w1|w2|w4) -@c:{odd} @n:[0 3]' RETURN 1 n DIALECT 2";
    let groups = "* GROUPBY 1 @c REDUCE COUNT 0 AS count SORTBY 1 @c MAX 1";
    let nearest = "'@c:{odd}=>[KNN 2 @v $q]' PARAMS 2 q a NOCONTENT DIALECT 2";
    let range = r#"'@c:{odd} @v:[VECTOR_RANGE 9 $q]' PARAMS 2 q "\x00" SORTBY n NOCONTENT DIALECT 2"#;
    let many = format!("{} SORTBY n NOCONTENT", Vec::from_iter((0..40).map(|number| format!("w{number}"))).join("|"));
    for (command, option, query, expected) in [
        ("SEARCH", "", words, "INTERSECT 1 (UNION 3 (TEXT 1, TEXT 1, TEXT 1), NOT 15 (TAG 15), NUMERIC 4); Sorter 1"),
        ("SEARCH", "LIMITED", "w1|w2 SORTBY n", "UNION 2 (The number of iterators in the union is 2); Sorter 2"),
        ("SEARCH", "", &many, "UNION 30 (The number of iterators in the union is 40); Sorter 10"),
        ("SEARCH", "", nearest, "TAG 15; Sorter 2; Sorter 2"),
        ("SEARCH", "", range, "INTERSECT 2 (TAG 15, VECTOR 4); Sorter 2"),
        ("AGGREGATE", "", groups, "WILDCARD 30; Grouper 2; Sorter 1"),
    ] {
        let reply = client.must(&format!("FT.PROFILE i {command} {option} QUERY {query}"));
        let (results, profile) = match &reply {
            Value::Map(_) => (field(&reply, "Results"), field(&reply, "Profile")),
            _ => (&reply.items()[0], &reply.items()[1]),
        };
        assert_eq!(results.to_string(), client.must(&format!("FT.{command} i {query}")).to_string());
        let figures = &field(profile, "Shards").items()[0];
        let stages = field(figures, "Result processors profile").items();
        let entries = [field(figures, "Iterators profile")].into_iter().chain(stages);
        assert_eq!(Vec::from_iter(entries.map(counts)).join("; "), expected);
        let time_us = |entry, name| {
            let time_ms: f64 = field(entry, name).to_string().trim_matches([',', '\'']).parse().unwrap();
            (time_ms * 1000.0).round() as u64
        };
        let stages_us: u64 = stages.iter().map(|stage| time_us(stage, "Time")).sum();
        let sum_us = time_us(figures, "Parsing time") + stages_us + time_us(figures, "Reply time");
        assert!(sum_us > 0 && sum_us == time_us(figures, "Total profile time"), "{figures}");
    }
}

#[test]
fn a_profile_has_the_results_and_counts_each_clause_and_stage() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    write_all(client, 0..30);
    check_profiles(client);
    client.must("HELLO 3");
    check_profiles(client);
    assert!(client.must("FT.PROFILE i SEARCH QUERY @c:{odd}").to_string().contains("+Term: 'TAG:@c { odd }'"));
    client.pipeline(&["ACL SETUSER other on >x ~other:* +@all", "AUTH other x"]);
    check(client, &[("FT.PROFILE i SEARCH QUERY *", "-NOPERM...")]);
}

#[test]
fn a_profile_counts_the_documents_of_all_shards() {
    Shards::start().clients("application").iter_mut().for_each(check_profiles);
}
