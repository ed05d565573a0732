//! Ordinary events lock no member out, and the members log no refusal.

use super::{WITNESS, add_outsider, start_group, start_with, start_without_volume, wait_for_voters, with_password};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::linux;
use crate::run::simulate;

fn assert_no_refusal() {
    let is_refusal = |text: &str| text.contains("Refusing the node") || text.contains("refuses this node");
    assert!(!linux::output_lines(0).iter().any(|line| is_refusal(&line.text)));
}

/// Restarts each member with the configuration, at a new address. So only its key can vouch for it.
fn roll(group: &Cluster, configuration: &str) {
    sleep_ms(1500);
    for member in group.nodes() {
        member.shut_down();
        member.change_address();
        start_with(&member, configuration);
        sleep_ms(2500);
        wait_for_voters(group);
    }
}

#[test]
fn a_first_password_a_new_one_and_its_removal_in_the_files_cost_no_vote() {
    simulate(2, |seed| {
        let group = start_group(2 * seed, [""; 3]);
        let without_masterauth = with_password("first").replace("masterauth first\n", "");
        for configuration in [without_masterauth, with_password("first"), with_password("second"), String::new()] {
            roll(&group, &configuration);
        }
        group.wait_for_group();
        assert_no_refusal();
    });
}

#[test]
fn a_witness_needs_no_password_and_no_volume_if_it_is_listed() {
    simulate(4, |seed| {
        let stale = [String::new(), with_password("stale")][seed as usize % 2].clone() + WITNESS;
        let group = start_group(seed, [&with_password("word"), &with_password("word"), &stale]);
        start_without_volume(&group.node(2), &stale);
        let primary = group.wait_for_group();
        assert_no_refusal();
        let unlisted = add_outsider(&group);
        start_with(&unlisted, &stale);
        for node in [&primary, &unlisted] {
            wait_until("the refusal is shown", || node.info("refused0").ends_with("cause=unlisted-witness"));
        }
        primary.kill();
        wait_until("the other leads", || group.node(1 - primary.index).ask("SET a 1") == "+OK");
    });
}

#[test]
fn members_without_volumes_join_by_the_password_that_is_valid_now() {
    simulate(2, |seed| {
        let group = start_group(seed, [&with_password("old"); 3].map(String::as_str));
        group.wait_for_group().must("ACL SETUSER copy >new");
        for member in group.nodes() {
            start_without_volume(&member, &with_password("new"));
            group.wait_for_group();
        }
        assert_no_refusal();
        group.wait_for_group().must("ACL SETUSER copy resetpass >new");
        sleep_ms(100);
        let member = group.node(0);
        start_without_volume(&member, &with_password("old"));
        wait_until("it is refused", || member.info("group_reason").contains("Check masteruser and masterauth"));
        assert_eq!(member.info("group_voters"), "0");
        member.must("CONFIG SET masterauth new");
        group.wait_for_group();
    });
}

#[test]
fn a_member_that_has_missed_a_new_member_and_a_new_password_is_known_by_its_key() {
    simulate(2, |seed| {
        let group = start_group(2 * seed, [&with_password("old"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        let [away, replaced] = [1, 2].map(|step| group.node((primary.index + step) % 3));
        sleep_ms(1500);
        away.shut_down();
        wait_until("it has failed", || primary.ask("INFO group").text().contains("health=failed"));
        let newcomer = group.add_host();
        start_with(&newcomer, &with_password("old"));
        wait_until("the newcomer votes", || {
            newcomer.info("group_voters") == "3" && newcomer.info("readiness") == "ready"
        });
        primary.must("ACL SETUSER copy resetpass >new");
        newcomer.must(&format!("CONFIG SET masterauth new group-members hosts:node-{}:{PORT}", away.index));
        sleep_ms(1500);
        [&primary, &replaced].into_iter().for_each(Node::kill);
        away.restart();
        wait_until("it has the new password", || !away.refuses("AUTH copy new", "WRONGPASS"));
        assert_no_refusal();
    });
}

#[test]
fn snapshots_start_as_a_second_group_that_stays_apart() {
    simulate(6, |seed| {
        let group = start_group(seed, [&with_password("word"); 3].map(String::as_str));
        let primary = group.wait_for_group();
        primary.client().check(&[("SET a 1", "+OK"), ("WAIT 2 0", ":2")]);
        sleep_ms(1500);
        let copies: Vec<Node> = group.nodes().iter().map(|member| group.clone_of(member)).collect();
        primary.must("SET a 2");
        let hosts = [3, 4, 5].map(|index| format!("node-{index}:{PORT}")).join(",");
        for copy in &copies {
            copy.add_options(&format!("--group-name staging --group-members hosts:{hosts}"));
            copy.restart();
            sleep_ms(1000);
        }
        wait_until("the copies serve", || copies.iter().all(|copy| copy.info("readiness") == "ready"));
        assert!(copies.iter().all(|copy| copy.ask("GET a") == "'1'"));
        assert!(group.wait_for_group() == primary && primary.ask("GET a") == "'2'");
        assert_eq!(primary.info("connected_slaves"), "2");
    });
}
