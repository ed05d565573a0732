//! A node starts from files that are older than a move of slots. No key is deleted, and `fix` sorts them out.

use super::migrate_slots::moves;
use super::nodes::{LIMIT, join, patient_node, state, wait_until_loaded};
use crate::admin::cluster;
use crate::support::{Server, check, holds_within};

/// A source and the owner of slot 0. The source has started from a snapshot with two keys of that slot. The owner has
/// lost one of them, and has a newer value of the other.
fn nodes_after_a_restore() -> [Server; 2] {
    let (mut source, owner) = (patient_node(&["--save", ""]), patient_node(&[]));
    join(&[&source, &owner]);
    check(&mut source.connect(), &[("MSET {06S}lost old {06S}both old", "+OK"), ("SAVE", "+OK")]);
    assert_eq!(moves(&source, &owner, 0, 0), "success");
    check(&mut owner.connect(), &[("DEL {06S}lost", ":1"), ("SET {06S}both new", "+OK")]);
    source.restart();
    wait_until_loaded(&source);
    assert!(holds_within(LIMIT, || [&source, &owner].iter().all(|node| state(&mut node.connect()) == "ok")));
    assert_eq!(source.connect().must("DBSIZE").integer(), 2);
    [source, owner]
}

#[test]
fn check_reports_restored_keys_and_fix_gives_the_owner_those_that_it_lacks() {
    let [source, owner] = nodes_after_a_restore();
    let entry = source.address();
    cluster(&["check", &entry]).must(1, &["has slot 0 importing"]);
    // Nobody answers the question.
    cluster(&["fix", &entry]).must(1, &["Keep the owners' values", "'{06S}both'"]);
    assert_eq!(source.connect().must("DBSIZE").integer(), 2);
    cluster(&["fix", &entry, "--cluster-yes"]).must(0, &["deleted 1 key", "[OK] slot 0 is in order."]);
    check(&mut owner.connect(), &[("MGET {06S}lost {06S}both", "['old', 'new']")]);
    assert_eq!(source.connect().must("DBSIZE").integer(), 0);
}

#[test]
fn fix_with_replace_keeps_the_restored_values() {
    let [source, owner] = nodes_after_a_restore();
    cluster(&["fix", &source.address(), "--cluster-replace"]).must(0, &["[OK] slot 0 is in order."]);
    check(&mut owner.connect(), &[("MGET {06S}lost {06S}both", "['old', 'old']")]);
}
