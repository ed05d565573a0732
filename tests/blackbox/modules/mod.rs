//! JSON documents, filters and vector sets. No peer has the first two, so what Redis answers and stores is recorded in files.

mod accepted;
mod arrays;
mod as_keys;
mod limits;
mod moves;
mod replicas;
mod replies;
mod sketches;
mod table;
mod time_series;
mod vector_sets;

use crate::support::Server;

/// The keys that [`WRITES`] leave.
const KEYS: &str = "{t}doc {t}large {t}bloom {t}fixed {t}cuckoo {t}sketch {t}sum";

/// Writes of all types, in one slot. The fixtures have the first list in their snapshot, and the second as commands.
const WRITES: [&[&str]; 2] = [
    &[
        r#"JSON.SET {t}doc $ '{"name":"é\n","n":[1,-2.5,1e20,null],"inner":{"on":true,"n":7}}'"#,
        r#"EVAL "redis.call('JSON.SET', KEYS[1], '$', '[' .. string.rep('[12345,true],', 6000) .. '0]')" 1 {t}large"#,
        "BF.INSERT {t}bloom CAPACITY 3 ERROR 0.001 ITEMS a b c d e f g h",
        "BF.RESERVE {t}fixed 0.01 80000 NONSCALING",
        "BF.MADD {t}fixed a b",
        "CF.INSERT {t}cuckoo CAPACITY 4 ITEMS a b c d e f g h a",
        "CMS.INITBYDIM {t}sketch 20 3",
        "CMS.INCRBY {t}sketch a 5 b 7",
    ],
    &[
        "JSON.NUMINCRBY {t}doc $..n 2",
        r#"JSON.MERGE {t}doc $.inner '{"on":false,"new":[]}'"#,
        "JSON.ARRINSERT {t}large $ 3000 {} 1.0",
        "JSON.DEL {t}large $[5:50]",
        "BF.MADD {t}bloom i j k l",
        "CF.DEL {t}cuckoo b",
        "CF.ADDNX {t}cuckoo z",
        "CMS.INITBYDIM {t}sum 20 3",
        "CMS.MERGE {t}sum 2 {t}sketch {t}sketch WEIGHTS 1 2",
        "PEXPIREAT {t}doc 4102444800000",
    ],
];

fn write(server: &Server, lines: &[&str]) {
    for (line, reply) in lines.iter().zip(server.connect().pipeline(lines)) {
        assert!(!reply.is_error(), "{line}: {reply}");
    }
}

pub fn write_all(server: &Server) {
    write(server, &WRITES.concat());
}

/// The digests of [`KEYS`], which must all exist, and the expiry of the document.
pub fn digests(server: &Server) -> [String; 2] {
    let mut client = server.connect();
    assert_eq!(client.must(&format!("EXISTS {KEYS}")).integer(), 7);
    [format!("DEBUG DIGEST-VALUE {KEYS}"), "PEXPIRETIME {t}doc".to_owned()].map(|line| client.must(&line).to_string())
}
