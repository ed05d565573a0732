//! `add-node` and `check` name the nodes whose users, functions or directives differ, and succeed all the same.

use crate::cluster::{Cluster, Node, tool};
use crate::run::simulate;

/// The lines of a command that are about differences.
fn warnings(command: &str) -> Vec<String> {
    tool(command).unwrap().lines().filter(|line| line.contains(" differ")).map(str::to_owned).collect()
}

fn check(node: &Node, options: &str) -> Vec<String> {
    warnings(&format!("check {} {options}", node.address()))
}

#[track_caller]
fn assert_says(line: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(line.contains(part), "no '{part}' in: {line}"));
}

fn load(node: &Node, library: &str, result: u32) {
    let code = format!("#!lua name={library}\nredis.register_function('{library}', function() return {result} end)");
    node.must(&format!("FUNCTION LOAD \"{code}\""));
}

#[test]
fn a_new_node_that_differs_is_named_until_it_is_like_the_others() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "--appendonly no");
        let orders = ["ACL SETUSER webshop on >secret ~* +@all", "CONFIG SET maxmemory-policy allkeys-lru"];
        for node in cluster.nodes() {
            orders.iter().for_each(|order| _ = node.must(order));
            load(&node, "shop", 1);
        }
        let entry = cluster.node(0);
        assert_eq!(check(&entry, ""), [""; 0]);
        let new = cluster.start_node_with("--appendonly yes");
        let (old, odd) = (entry.address(), new.address());
        for said in [warnings(&format!("add-node {odd} {old}")), check(&entry, "")] {
            let [users, policy, files] = &said[..] else { panic!("{said:?}") };
            assert_says(users, &[&format!("The users of {odd} differ from those of {old}, "), "missing 'webshop'."]);
            assert_says(policy, &[&format!("policy differs: allkeys-lru on {old}"), &format!("noeviction on {odd}.")]);
            assert_says(files, &[&format!("appendonly differs: no on {old}"), &format!("yes on {odd}.")]);
        }
        orders.iter().chain(&["CONFIG SET appendonly no"]).for_each(|order| _ = new.must(order));
        assert_eq!(check(&entry, ""), [""; 0]);
    });
}

#[test]
fn users_are_compared_by_what_they_may_do_and_few_are_named() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "");
        let [first, second, odd] = cluster.first();
        for node in [&first, &second] {
            node.must("ACL SETUSER ordered on >a >b ~x* %R~y* &c &d +get +set");
            node.must("ACL SETUSER password on >secret");
            node.must("ACL SETUSER rules +@read -get");
        }
        odd.must("ACL SETUSER ordered on >b >a %R~y* ~x* &d &c +set +get");
        odd.must("ACL SETUSER password on >other");
        odd.must("ACL SETUSER rules -get +@read");
        odd.must(&format!("ACL SETUSER \x1b[2J{}", "x".repeat(500)));
        (0..100).for_each(|number| _ = odd.must(&format!("ACL SETUSER user{number:02}")));
        let [line] = &check(&first, "")[..] else { panic!("one finding") };
        let additional = format!(r"additional '\x1b[2J{}…', 'user00', 'user01', 'user02', 'user03'", "x".repeat(60));
        assert_says(line, &[&additional, " and 96 more; other rules or passwords for 'password' and 'rules'."]);
        assert!(!line.contains(['#', '\x1b']) && !line.contains("secret"), "{line}");
    });
}

#[test]
fn the_functions_of_primaries_are_compared() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "");
        let [first, second, odd] = cluster.first();
        [&first, &second].into_iter().for_each(|node| ["a", "b"].into_iter().for_each(|name| load(node, name, 1)));
        load(&odd, "b", 2);
        let [line] = &check(&first, "")[..] else { panic!("one finding") };
        let nodes = format!("of {} differ from those of {} and {}.", odd.address(), first.address(), second.address());
        assert_says(line, &["The functions ", &nodes, "missing 'a'; other code in 'b'."]);
    });
}

#[test]
fn only_what_the_user_may_read_is_compared() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "");
        let [first, second, odd] = cluster.first();
        let as_watcher = || check(&first, "--user watcher -a word");
        for node in cluster.nodes() {
            node.must("ACL SETUSER watcher on >word +@all -acl -function");
            load(&node, "shop", node.index as u32);
        }
        odd.must("ACL SETUSER extra");
        assert_eq!(as_watcher(), [""; 0]);
        // One node is not compared with those that refuse.
        first.must("ACL SETUSER watcher +acl|list +function|list");
        assert_eq!(as_watcher(), [""; 0]);
        // Names alone say nothing about the rules, in which `watcher` differs by now.
        [&second, &odd].into_iter().for_each(|node| _ = node.must("ACL SETUSER watcher +acl|users"));
        let [line] = &as_watcher()[..] else { panic!("one finding") };
        assert_says(line, &[&format!("The users of {} differ", odd.address()), ": additional 'extra'. Users"]);
    });
}
