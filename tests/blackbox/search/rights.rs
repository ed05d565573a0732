//! A user needs the rights for every key that an index can have.

use super::{CREATE, assert_complete, write_all};
use crate::support::{Server, check};

pub const DENIED: &str = "-NOPERM User does not have the required permissions to query the index";

#[test]
fn a_user_reaches_only_the_indexes_within_its_prefixes() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.pipeline(&[CREATE, "FT.CREATE all SCHEMA t TEXT", "FT.ALIASADD alias all"]);
    write_all(client, 0..4);
    client.must("ACL SETUSER reader on nopass %R~app:* +@search");
    client.must("AUTH reader any");
    assert_complete(client, "i", 4);
    let table = [
        ("FT._LIST", "['i']"),
        ("FT.SEARCH all *", DENIED),
        ("FT.SEARCH alias *", DENIED),
        ("FT.AGGREGATE all *", DENIED),
        ("FT.CURSOR READ all 1", DENIED),
        ("FT.INFO all", DENIED),
        ("FT.ALTER all SCHEMA ADD c TAG", DENIED),
        ("FT.DROPINDEX all", DENIED),
        ("FT.ALIASLIST all", DENIED),
        ("FT.ALIASADD own all", DENIED),
        ("FT.ALIASUPDATE alias i", DENIED),
        ("FT.ALIASDEL alias", DENIED),
        ("FT.CREATE alias PREFIX 1 app: SCHEMA t TEXT", DENIED),
        ("FT.CREATE wide PREFIX 1 app SCHEMA t TEXT", DENIED),
        ("FT.CREATE wide PREFIX 2 app: other: SCHEMA t TEXT", DENIED),
        ("FT.CREATE narrow PREFIX 1 app:1 SCHEMA t TEXT", "+OK"),
        ("FT.DROPINDEX narrow DD", DENIED),
        ("FT.DROPINDEX narrow", "+OK"),
    ];
    check(client, &table);
    let log = server.connect().must("ACL LOG");
    let objects = Vec::from_iter(log.items().iter().map(|entry| entry.field("object").expect("an object").text()));
    assert_eq!(objects, ["app:1*", "app:* other:*", "app*", "*"]);
}

#[test]
fn the_category_search_grants_the_commands_and_dropping_is_dangerous() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    let table = [
        ("ACL SETUSER without on nopass ~* +@all -@search", "+OK"),
        ("ACL SETUSER with on nopass ~* +@search -@dangerous", "+OK"),
        ("AUTH with any", "+OK"),
        (CREATE, "+OK"),
        ("FT.SEARCH i *", "[:0]"),
        ("FT.DROPINDEX i", "-NOPERM..."),
        ("FT._DEFINE update", "-NOPERM..."),
        ("AUTH without any", "+OK"),
        ("FT.SEARCH i *", "-NOPERM..."),
    ];
    check(client, &table);
}

#[test]
fn the_commands_between_nodes_need_the_rights_of_a_node() {
    let server = Server::slotcore(&[]);
    for (rights, shard, define) in [
        ("~* +@read", "-NOPERM...", "-NOPERM..."),
        ("~app:* +@read +@write", "-NOPERM...", "-NOPERM..."),
        ("%R~* +@search", "-NOPERM...", "-NOPERM..."),
        ("~* +ft._shard +ft._define", "-ERR this node cannot read the request", "-ERR the definitions..."),
    ] {
        let client = &mut server.connect();
        client.must(&format!("ACL SETUSER sender reset on nopass {rights}"));
        client.must("AUTH sender any");
        check(client, &[("FT._SHARD question FT.INFO i", shard), ("FT._DEFINE update", define)]);
    }
}
