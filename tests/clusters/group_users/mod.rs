//! The users of a failover group: an operator changes them by commands and in files, while members fail and are replaced.

mod costs;
mod lives;
mod oracle;
mod stored;

use std::time::Duration;

use crate::cluster::group::GROUP_PORT;
use crate::cluster::script::{Volume, sleep_ms, with_durability};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::run::simulate;

const ANN_AND_BOB: &str = "user ann on >1\nuser bob on >2\n";

/// Starts a new node with this ACL file in place of a member.
fn replace(member: &Node, lines: &str) {
    member.shut_down();
    member.restore_volume(Volume::new());
    member.write_file("/data/users.acl", lines.to_owned());
    member.restart();
}

#[test]
fn commands_hold_on_new_members_until_their_files_have_other_lines() {
    simulate(2, |_| {
        let (group, members) = group_with_file(ANN_AND_BOB, "");
        members[0].client().check(&[("ACL SETUSER eve on >3", "+OK"), ("ACL DELUSER bob", ":1")]);
        for (lines, names) in
            [(ANN_AND_BOB, "['ann', 'default', 'eve']"), ("user bob on >4\n", "['bob', 'default', 'eve']")]
        {
            for member in &members {
                replace(member, lines);
                group.wait_for_group();
            }
            assert_users(&members, names);
        }
    });
}

#[test]
fn a_new_member_without_a_password_asks_for_that_of_its_group() {
    simulate(2, |seed| {
        let group = Cluster::empty_group(3, &with_durability(seed, "--masterauth word"));
        let members = ["--requirepass word", "", "--group-witness yes"].map(|options| {
            let member = group.add_host();
            member.add_options(options);
            member.start();
            member
        });
        let wants_password = |node: &Node| node.try_ask("PING").is_ok_and(|reply| reply.to_string().contains("NOAUTH"));
        wait_until("all want the password", || members.iter().all(wants_password));
    });
}

#[test]
fn a_new_password_in_the_files_replaces_a_default_user_that_a_command_has_changed() {
    simulate(2, |seed| {
        let group = Cluster::empty_group(3, &with_durability(seed, "--include /data/password.conf"));
        let members = [(); 3].map(|()| group.add_host());
        for password in ["old", "new"] {
            let login = format!("AUTH {password}");
            for member in &members {
                member.write_file("/data/password.conf", format!("requirepass {password}\nmasterauth {password}\n"));
                member.start();
            }
            let is_linked = |member: &&Node| {
                let replies = member.try_ask_all(&[&login, "INFO replication"]);
                replies.is_ok_and(|replies| replies[1].to_string().contains("master_link_status:up"))
            };
            wait_until("the replicas follow", || members.iter().filter(is_linked).count() == 2);
            assert!(members.iter().all(|member| member.refuses("AUTH old", "WRONGPASS") == (password == "new")));
            // A member closes this port's clients while it is not sure of its primary.
            wait_until("the primary takes the command", || {
                let mut client = members[0].client_at(GROUP_PORT, Duration::from_secs(10)).unwrap();
                [&login, "ACL SETUSER default -flushall"]
                    .iter()
                    .all(|it| client.try_ask(it).is_ok_and(|it| it == "+OK"))
            });
            sleep_ms(200);
            members.iter().for_each(Node::kill);
        }
    });
}

#[test]
fn a_member_without_requirepass_keeps_the_password_of_its_group() {
    simulate(1, |_| {
        let [one, other] = group_with_file(ANN_AND_BOB, "").0.first();
        one.must("CONFIG SET requirepass word");
        wait_until("the other wants the password", || other.refuses("PING", "NOAUTH"));
        let mut client = other.client();
        client.check(&[("AUTH word", "+OK"), ("ACL LOAD", "+OK")]);
        assert!(client.ask("CONFIG SET requirepass \"\"").is_error());
        assert!(other.refuses("PING", "NOAUTH"));
    });
}

#[test]
fn the_files_of_a_witness_change_no_user_of_the_group() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "--include /data/own.conf");
        let members = [(); 3].map(|()| group.add_host());
        for (member, is_witness) in members.iter().zip(["no", "no", "yes"]) {
            member.write_file("/data/own.conf", format!("group-witness {is_witness}\nuser ann on >1\n"));
            member.start();
        }
        let primary = group.wait_for_group();
        members[2].kill();
        members[2].write_file("/data/own.conf", "group-witness yes\nuser eve on >3\n".to_owned());
        members[2].start();
        group.wait_for_group();
        sleep_ms(2000);
        primary.must("AUTH ann 1");
        assert!(primary.refuses("AUTH eve 3", "WRONGPASS"));
    });
}

#[test]
fn a_group_keeps_its_password_until_all_members_have_started_without_it() {
    simulate(2, |_| {
        let group = Cluster::empty_group(3, "--include /data/password.conf");
        let members = [(); 3].map(|()| group.add_host());
        for member in &members {
            member.write_file("/data/password.conf", "requirepass word\nmasterauth word\n".to_owned());
            member.start();
        }
        for member in &members {
            sleep_ms(8000);
            assert!(members.iter().all(|member| member.refuses("PING", "NOAUTH")));
            member.kill();
            member.write_file("/data/password.conf", "# No password.\n".to_owned());
            member.start();
        }
        members.iter().for_each(Node::wait_until_up);
    });
}

#[test]
fn a_member_that_has_not_joined_makes_no_open_default_user() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "--appendonly yes");
        let [member, ..] = [(); 3].map(|()| group.add_host());
        member.restart();
        assert!(member.refuses("ACL SETUSER default -flushall", "TRYAGAIN"));
        member.must("ACL SETUSER default >word");
    });
}

#[test]
fn the_file_of_a_replica_deletes_no_user_that_the_primary_has_saved() {
    simulate(2, |_| {
        let (_group, members) = group_with_file(ANN_AND_BOB, "");
        members[0].client().check(&[("ACL SETUSER eve on >3", "+OK"), ("ACL SAVE", "+OK")]);
        sleep_ms(100);
        members[1].must("ACL LOAD");
        assert_users(&members, "['ann', 'bob', 'default', 'eve']");
        members[1].write_file("/data/users.acl", "user ann on >4\n".to_owned());
        members[1].must("ACL LOAD");
        assert_users(&members, "['ann', 'default', 'eve']");
        members.iter().for_each(|member| _ = member.must("AUTH ann 4"));
    });
}

#[test]
fn a_user_that_has_left_all_files_goes_whatever_a_clock_once_said() {
    simulate(4, |seed| {
        let (group, members) = group_with_file(ANN_AND_BOB, "");
        let (is_missed, has_volumes) = (seed % 2 == 0, seed % 4 < 2);
        if is_missed {
            members[0].shut_down();
        }
        members[1].host.shift_clock(3_600_000);
        members[1].client().check(&[("ACL SETUSER bob +get", "+OK"), ("ACL SETUSER eve on >3", "+OK")]);
        members[1].host.shift_clock(-3_600_000);
        sleep_ms(100);
        write_to_all(&members, "user ann on >1\n");
        for member in &members {
            match has_volumes || !member.is_running() {
                true => member.restart(),
                false => replace(member, "user ann on >1\n"),
            }
            group.wait_for_group();
        }
        assert_users(&members, "['ann', 'default', 'eve']");
    });
}

/// A group whose members have this ACL file and these options, with the primary first.
fn group_with_file(lines: &str, options: &str) -> (Cluster, Vec<Node>) {
    let group = Cluster::empty_group(3, &format!("--appendonly yes --aclfile /data/users.acl {options}"));
    let mut members: Vec<Node> = (0..3).map(|_| group.add_host()).collect();
    write_to_all(&members, lines);
    members.iter().for_each(Node::restart);
    let primary = group.wait_for_group();
    members.sort_by_key(|member| *member != primary);
    (group, members)
}

fn write_to_all(members: &[Node], lines: &str) {
    members.iter().for_each(|member| member.write_file("/data/users.acl", lines.to_owned()));
}

fn assert_users(members: &[Node], names: &str) {
    sleep_ms(3000);
    members.iter().for_each(|member| assert_eq!(member.ask("ACL USERS").to_string(), names, "{member}"));
}

#[test]
fn a_stale_file_undoes_no_saved_change_on_any_member() {
    simulate(4, |seed| {
        let (_group, members) = group_with_file("user ann on >1\n", "");
        let (primary, replica) = (&members[0], &members[1]);
        if seed % 4 == 3 {
            replica.kill();
            replica.host.shift_clock(3_600_000);
            replica.restart();
            replica.host.shift_clock(-3_600_000);
            sleep_ms(2000);
        }
        write_to_all(&members, "user ann on >1\nuser temp on >2\n");
        primary.must("ACL LOAD");
        sleep_ms(100);
        if seed % 4 == 0 {
            replica.must("ACL LOAD");
            sleep_ms(100);
        }
        ["ACL DELUSER temp", "ACL SETUSER app on >3", "ACL SAVE"].iter().for_each(|command| _ = primary.must(command));
        sleep_ms(100);
        if seed % 4 == 0 {
            primary.must(&format!("FAILOVER TO {} {PORT}", replica.host.ip()));
            wait_until("it leads", || replica.ask("SET a 1") == "+OK");
        }
        if seed % 4 < 2 {
            replica.must("ACL LOAD");
            assert_users(&members, "['ann', 'app', 'default']");
        }
        replica.shut_down();
        replica.restart();
        assert_users(&members, "['ann', 'app', 'default']");
    });
}

#[test]
fn a_default_user_that_all_members_have_loaded_is_no_edit_at_the_next_start() {
    simulate(1, |_| {
        let line = |rules: &str| format!("user default on nopass ~* &* +@all {rules}\n");
        let (_group, members) = group_with_file(&line(""), "");
        write_to_all(&members, &line("-keys"));
        for member in &members {
            member.must("ACL LOAD");
            sleep_ms(100);
        }
        members[0].client().check(&[("ACL SETUSER default +keys -scan", "+OK"), ("ACL SAVE", "+OK")]);
        sleep_ms(1500);
        members[1].shut_down();
        members[1].restart();
        sleep_ms(3000);
        assert!(members.iter().all(|member| member.refuses("SCAN 0", "NOPERM")));
    });
}

#[test]
fn the_old_requirepass_of_a_replica_is_no_edit_of_its_file() {
    simulate(1, |_| {
        let (_group, members) = group_with_file("user default on nopass ~* &* +@all\n", "");
        let (mut primary, mut replica) = (members[0].client(), members[1].client());
        replica.check(&[("CONFIG SET requirepass two", "+OK")]);
        sleep_ms(100);
        primary.check(&[("CONFIG SET requirepass three", "+OK"), ("ACL SETUSER app on >1", "+OK")]);
        sleep_ms(100);
        replica.check(&[("ACL LOAD", "+OK")]);
        sleep_ms(1000);
        primary.check(&[("AUTH three", "+OK"), ("ACL USERS", "['app', 'default']")]);
    });
}

#[test]
fn replicas_with_masterauth_follow_a_primary_that_has_lost_its_password() {
    simulate(1, |_| {
        let group = Cluster::empty_group(3, "--appendonly yes --requirepass word --masterauth word");
        let members = [(); 3].map(|()| group.add_host());
        members.iter().for_each(Node::start);
        let takes = |member: &Node, command| {
            member.try_ask_all(&["AUTH word", command]).is_ok_and(|replies| replies[1] == "+OK")
        };
        wait_until("the primary opens the group", || {
            members.iter().any(|member| takes(member, "SET a 1") && takes(member, "ACL SETUSER default nopass"))
        });
        members.iter().for_each(Node::wait_until_up);
        let primary = group.wait_for_group();
        primary.must("CLIENT KILL TYPE replica");
        primary.client().check(&[("SET a 2", "+OK"), ("WAIT 2 5000", ":2")]);
    });
}

#[test]
fn the_primary_takes_back_an_edit_that_only_a_replica_has_loaded() {
    simulate(1, |_| {
        let (_group, members) = group_with_file("user ann on >1\n", "");
        write_to_all(&members, "user ann on >1\nuser temp on >2\n");
        members[1].must("ACL LOAD");
        assert_users(&members, "['ann', 'default', 'temp']");
        write_to_all(&members, "user ann on >1\n");
        members[0].must("ACL LOAD");
        assert_users(&members, "['ann', 'default']");
    });
}

#[test]
fn a_command_that_was_copied_into_the_files_undoes_no_later_one() {
    simulate(1, |_| {
        let (_group, members) = group_with_file("user ann on >1\n", "");
        members[0].must("ACL SETUSER ann resetpass >2");
        write_to_all(&members, "user ann on >2\n");
        members[0].must("ACL SETUSER ann resetpass >3");
        sleep_ms(1500);
        members[1].shut_down();
        members[1].restart();
        sleep_ms(3000);
        assert!(members.iter().all(|member| member.refuses("AUTH ann 2", "WRONGPASS")));
    });
}
