//! Who replicates by the group's key when its `masterauth` is refused, and who does not.

use super::{WITNESS, add_outsider, start_group, start_with, wait_for_voters, with_password};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Node, wait_until};
use crate::run::simulate;

fn assert_gets_no_data(node: &Node, primary: &Node) {
    primary.must("SET secret 1");
    sleep_ms(8000);
    assert_ne!(node.ask("EXISTS secret"), ":1");
    assert_ne!(node.field("INFO replication", "master_link_status").as_deref(), Some("up"));
}

#[test]
fn a_rolling_restart_with_a_new_password_keeps_all_replicas() {
    simulate(4, |seed| {
        let group = start_group(seed, [&with_password("old"); 3].map(String::as_str));
        for member in group.nodes() {
            start_with(&member, &with_password("new"));
            group.wait_for_group().client().check(&[("SET a 1", "+OK"), ("WAIT 2 5000", ":2")]);
            for other in group.nodes() {
                assert_eq!(other.refuses("AUTH copy new", "WRONGPASS"), other.index > member.index, "{other}");
            }
            let differing: Vec<String> = group.nodes().iter().map(|node| node.info("group_differing_users")).collect();
            assert_eq!(differing, [["1", "0", "0"], ["0", "0", "1"], ["0", "0", "0"]][member.index]);
        }
    });
}

#[test]
fn a_witness_that_restarts_with_data_needs_the_password() {
    simulate(2, |seed| {
        // In the second run, the group has no password while the witness joins.
        let first = if seed % 2 == 0 { with_password("word") } else { String::new() };
        let group = start_group(seed, [&first, &first, WITNESS]);
        sleep_ms(1500);
        for index in 0..2 {
            start_with(&group.node(index), &with_password("word"));
            group.wait_for_group();
        }
        let (primary, former) = (group.wait_for_group(), group.node(2));
        sleep_ms(1500);
        start_with(&former, "masteruser copy\nmasterauth other\n");
        wait_for_voters(&group);
        assert_gets_no_data(&former, &primary);
        former.must("CONFIG SET masterauth word");
        wait_until("it replicates", || former.ask("EXISTS secret") == ":1");
    });
}

#[test]
fn a_copy_of_a_member_at_another_address_gets_no_data() {
    simulate(2, |seed| {
        let group = start_group(seed, [&with_password("word"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        sleep_ms(1500);
        let copy = add_outsider(&group);
        let original = group.node((primary.index + 1) % 3);
        copy.restore_volume(original.copy_volume());
        if seed % 2 == 1 {
            original.shut_down();
        }
        start_with(&copy, &with_password("staging"));
        assert_gets_no_data(&copy, &primary);
    });
}

#[test]
fn a_removed_member_that_returns_with_the_key_gets_no_data() {
    simulate(2, |seed| {
        let group = start_group(seed, [&with_password("word"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        let removed = group.node((primary.index + 1) % 3);
        sleep_ms(1500);
        let volume = removed.copy_volume();
        super::start_without_volume(&removed, &with_password("word"));
        group.wait_for_group();
        removed.shut_down();
        removed.restore_volume(volume);
        start_with(&removed, &with_password("revoked"));
        assert_gets_no_data(&removed, &primary);
    });
}

#[test]
fn a_member_that_is_removed_loses_the_stream_of_its_ticket() {
    simulate(1, |seed| {
        let configuration = |password| with_password(password) + "cluster-secret one\ngroup-size 3\n";
        let group = start_group(seed, [&configuration("word"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        let removed = group.node((primary.index + 1) % 3);
        start_with(&removed, &configuration("typo"));
        group.wait_for_group();
        removed.must("CONFIG SET cluster-secret other");
        start_with(&group.add_host(), &configuration("word"));
        primary.wait_for_log("it has left the group");
        assert_gets_no_data(&removed, &primary);
    });
}

#[test]
fn a_member_with_a_mistaken_password_takes_over_last() {
    simulate(6, |seed| {
        let group = start_group(seed, [&with_password("word"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        let [odd, usual] = [1 + seed % 2, 2 - seed % 2].map(|step| group.node((primary.index + step as usize) % 3));
        start_with(&odd, &with_password("typo"));
        group.wait_for_group().client().check(&[("SET a 1", "+OK"), ("WAIT 2 5000", ":2")]);
        sleep_ms(1500);
        match seed % 3 {
            0 => primary.kill(),
            1 => primary.shut_down(),
            _ => _ = primary.must("FAILOVER"),
        }
        wait_until("one takes over", || [&odd, &usual].iter().any(|member| member.info("role") == "master"));
        assert_eq!(usual.info("role"), "master");
    });
}
