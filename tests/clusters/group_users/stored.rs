//! A member that starts alone has its users from its own disk.

use std::fs;

use super::{ANN_AND_BOB, group_with_file};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, wait_until};
use crate::run::simulate;

const NODES_CONF: &str = "/data/nodes.conf";
const USERS_FILE: &str = "/data/nodes.conf.users";

fn nodes_conf(member: &Node) -> String {
    member.host.run(|| fs::read_to_string(NODES_CONF).unwrap())
}

#[test]
fn added_commands_outlast_a_kill_and_a_power_loss_and_the_file_stays_small() {
    simulate(4, |seed| {
        let (_group, members) = group_with_file(ANN_AND_BOB, "");
        for password in 0..50 {
            members[0].must(&format!("ACL SETUSER eve on resetpass >{}", password % 2));
            sleep_ms(30);
        }
        members[0].must("ACL DELUSER bob");
        sleep_ms(if seed % 2 == 0 { 50 } else { 1500 });
        assert!(nodes_conf(&members[1]).len() < 10_000);
        members.iter().for_each(if seed % 2 == 0 { Node::kill } else { Node::lose_power });
        members[1].restart();
        members[1].client().check(&[("ACL USERS", "['ann', 'default', 'eve']"), ("AUTH eve 1", "+OK")]);
    });
}

#[test]
fn an_added_line_that_a_crash_has_torn_is_dropped() {
    simulate(1, |_| {
        let (_group, members) = group_with_file(ANN_AND_BOB, "");
        sleep_ms(3000);
        for command in ["ACL DELUSER bob", "ACL SETUSER eve on >3"] {
            members[0].must(command);
            sleep_ms(500);
        }
        members.iter().for_each(Node::kill);
        let (member, text) = (&members[1], nodes_conf(&members[1]));
        let (kept, last) = text.split_at(text.rfind("vars ").unwrap());
        assert!(kept.contains("vars "), "the last command has a line of its own: {text}");
        let cut = [1, 4, 20, last.len() - 1].map(|length| last[..length].to_owned());
        let zeroed = ["\0".repeat(last.len()), "\0".repeat(9) + &last[9..], last[..50].to_owned() + "\0\n" + last];
        for end in cut.into_iter().chain(zeroed) {
            member.write_file(NODES_CONF, format!("{kept}{end}"));
            member.restart();
            assert_eq!(member.ask("ACL USERS").to_string(), "['ann', 'default']");
            member.kill();
            assert!(nodes_conf(member).contains(&last[..last.find(" group-").unwrap()]), "it has kept its epochs");
        }
    });
}

#[test]
fn a_witness_keeps_the_users_of_other_files_and_asks_if_it_has_lost_them() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "--appendonly yes");
        let members = ["--user ann on >1", "--user ann on >1", "--group-witness yes"].map(|options| {
            let member = group.add_host();
            member.add_options(options);
            member.start();
            member
        });
        group.wait_for_group();
        sleep_ms(3000);
        members.iter().for_each(Node::lose_power);
        let witness = &members[2];
        witness.restart();
        witness.must("AUTH ann 1");
        witness.kill();
        witness.host.run(|| fs::remove_file(USERS_FILE).unwrap());
        witness.restart();
        assert!(witness.refuses("AUTH ann 1", "WRONGPASS"));
        members[0].restart();
        wait_until("it has the user again", || witness.ask("AUTH ann 1") == "+OK");
    });
}

/// A witness has written these files, and was killed. Its nodes.conf has two added lines.
#[test]
fn the_stored_users_of_a_group_open_whole() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "--group-witness yes");
        let [witness, ..] = [(); 3].map(|()| group.add_host());
        witness.write_file(NODES_CONF, include_str!("../../fixtures/group-users/nodes.conf").to_owned());
        witness.write_file(USERS_FILE, include_str!("../../fixtures/group-users/nodes.conf.users").to_owned());
        witness.restart();
        let users = ("ACL USERS", "['added', 'ann', 'default']");
        witness.client().check(&[users, ("AUTH ann 1", "+OK")]);
        witness.must("AUTH added 4");
        assert!(nodes_conf(&witness).contains("vars currentEpoch 1024 "));
    });
}
