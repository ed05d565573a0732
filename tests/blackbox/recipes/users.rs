//! The procedures that secure a node, and those that look into one that is secured.

use std::fs;

use super::manual::{Section, shipped};
use super::site::{PASSWORD, Site};
use crate::support::check;
use crate::support::ports::free_port;
use crate::tls::authority::{Authority, P256};

#[test]
fn a_secured_node_asks_for_a_login_and_is_healthy() {
    let mut site = Site::secured("");
    let node = site.start("127.0.0.1:6379", "conf/slotcore.conf", "");
    check(&mut node.connect(), &[("PING", "-NOAUTH..."), (&format!("AUTH {PASSWORD}"), "-WRONGPASS...")]);
    assert!(!node.log().contains("is open"), "{}", node.log());
    site.run("replica", "slotcore health --ready 127.0.0.1:6379");
}

#[test]
fn the_log_warns_of_an_acl_file_that_leaves_the_node_open() {
    let mut site = Site::open();
    let file = site.path("users.acl");
    fs::write(&file, "# no user yet\n").expect("a file");
    let node = site.start("127.0.0.1:6379", "conf/slotcore.conf", "aclfile /users.acl\n");
    assert!(node.log().contains("users.acl' is empty, so this node is open"), "{}", node.log());

    fs::write(&file, "user alice on >secret\n").expect("a file");
    node.connect().must("ACL LOAD");
    assert!(node.log().contains("has no line for the user default, so this node is open"), "{}", node.log());

    let mut client = node.connect();
    client.must("CONFIG SET requirepass secret");
    client.must("ACL LOAD");
    assert_eq!(node.log().matches("is open").count(), 2, "{}", node.log());
}

#[test]
fn the_administrator_troubleshoots_a_node() {
    let mut site = Site::secured("");
    site.start_cluster_of_one("127.0.0.1:7000", "");
    // Without a key, the search for big ones asks nothing.
    site.connect("127.0.0.1:7000", "application").must("SET app:key value");
    let mut commands = Section::of("guides/troubleshooting.md", "Troubleshooting").commands();
    commands.extend(Section::of("reference/server-commands.md", "Hot keys").commands());
    site.run("administrator", &commands.join("\n"));
    site.assert_nothing_was_refused();
}

#[test]
fn the_tools_reach_a_node_with_tls() {
    let authority = Authority::new();
    authority.issue("client", P256);
    let mut site = Site::secured("");
    for (folder, name) in [("/etc/slotcore", "node"), ("", "client")] {
        for file in ["ca.crt".to_owned(), format!("{name}.crt"), format!("{name}.key")] {
            fs::copy(authority.path(&file), site.path(folder).join(&file)).expect("a copy");
        }
    }
    let section = Section::of("guides/tls.md", "Turn it on");
    let tls_port = free_port();
    // The plain port stays, since the option of the test wins over the file.
    site.start_cluster_of_one("127.0.0.1:7000", &section.block("port").replace("6379", &tls_port.to_string()));
    site.default_port = tls_port;
    site.define("10.0.0.1:6379", &format!("127.0.0.1:{tls_port}"));
    site.run("administrator", &section.commands().join("\n")).must(0, &["PONG", "[OK]"]);
    site.assert_nothing_was_refused();
}

#[test]
fn the_manual_describes_each_shipped_user() {
    let section = Section::of("guides/users.md", "A user for each job");
    for line in shipped("conf/users.acl").lines().filter(|line| !line.starts_with("user default ")) {
        let name = line.split(' ').nth(1).expect("a name");
        assert!(section.quotes(name).contains(&name), "{name}");
    }
}

#[test]
fn the_administrator_checks_for_replacement() {
    let mut site = Site::secured("");
    site.start_cluster_of_one("127.0.0.1:7000", "");
    site.connect("127.0.0.1:7000", "application").must("TS.ADD app:series 1 1");
    site.run("administrator", "slotcore cluster check --for-replacement 127.0.0.1:7000").must(0, &["TSDB-TYPE (1)"]);
    // The check asks this of a Redis that refuses it a snapshot.
    site.connect("127.0.0.1:7000", "administrator").must("TS.INFO app:series");
    site.assert_nothing_was_refused();
}

#[test]
fn an_application_may_ask_for_the_role_as_clients_of_sentinel_do_and_for_the_time() {
    let mut site = Site::secured("");
    site.start_cluster_of_one("127.0.0.1:7000", "");
    let mut client = site.connect("127.0.0.1:7000", "application");
    assert_eq!(client.must("ROLE").items()[0].text(), "master");
    assert_eq!(client.must(r#"EVAL "return #redis.call('TIME')" 0"#).integer(), 2);
}
