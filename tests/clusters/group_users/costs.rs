//! What members write and send follows the users that change, however many others there are.

use super::{group_with_file, write_to_all};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, wait_until};
use crate::linux;
use crate::run::simulate;

const USERS_COUNT: usize = 1000;
/// One copy of all users takes more than this, on the bus or in a file. The pings of a measurement vary by a sixth of it.
const COPY_BYTES: u64 = 300_000;
/// A few commands, or a nodes.conf without any.
const SMALL_BYTES: u64 = 5000;
/// Long enough for all members to have compared their users, and to have synced their files.
const SETTLING_MS: u64 = 1500;

#[derive(Debug)]
struct Cost {
    sent_bytes: u64,
    written_bytes: u64,
}

fn rules(number: usize) -> String {
    format!("tenant{number} on #{number:064x} ~t{number}:* &t{number}:* +@read +@write -@dangerous")
}

fn file_of(users_count: usize) -> String {
    (0..users_count).map(|number| format!("user {}\n", rules(number))).collect()
}

/// A group with so many users in its files, and so many others by commands. The primary comes first.
fn group_with(in_files_count: usize, commanded_count: usize) -> (Cluster, Vec<Node>) {
    let (group, members) = group_with_file(&file_of(in_files_count), "");
    let numbers = in_files_count..in_files_count + commanded_count;
    let commands: Vec<String> = numbers.map(|number| format!("ACL SETUSER {}", rules(number))).collect();
    let mut client = members[0].client();
    assert!(commands.chunks(100).flat_map(|some| client.ask_all(some)).all(|reply| reply == "+OK"));
    sleep_ms(SETTLING_MS);
    (group, members)
}

/// What `work` and its consequences cost, less the pings of that time.
fn cost_of(members: &[Node], work: impl FnOnce()) -> Cost {
    let sent = || members.iter().map(|member| member.host.sent_bytes()).sum::<u64>();
    let written = || members.iter().map(|member| member.host.written_bytes()).sum::<u64>();
    let before = (sent(), written());
    work();
    sleep_ms(SETTLING_MS);
    let after = (sent(), written());
    sleep_ms(SETTLING_MS);
    let idle_bytes = sent() - after.0;
    let cost = Cost { sent_bytes: (after.0 - before.0).saturating_sub(idle_bytes), written_bytes: after.1 - before.1 };
    linux::note(format_args!("{cost:?}"));
    cost
}

fn assert_user(members: &[Node], login: &str) {
    members.iter().for_each(|member| _ = member.must(&format!("AUTH {login}")));
}

#[test]
fn a_command_costs_little_among_many_users() {
    simulate(2, |seed| {
        let (_group, members) = if seed % 2 == 0 { group_with(USERS_COUNT, 0) } else { group_with(0, USERS_COUNT) };
        let mut written = Vec::new();
        for command in ["ACL SETUSER new on >1", "ACL DELUSER tenant7", "ACL SETUSER tenant8 >2", "ACL DELUSER new"] {
            let cost = cost_of(&members, || _ = members[0].must(command));
            assert!(cost.sent_bytes < COPY_BYTES / 2, "{command}: {cost:?}");
            written.push(cost.written_bytes);
        }
        // Each member may replace nodes.conf once, because many lines were added to it before.
        assert!(written.iter().filter(|bytes| **bytes > 3 * SMALL_BYTES).count() <= 1, "{written:?}");
        assert_user(&members, "tenant8 2");
    });
}

#[test]
fn a_load_costs_the_bus_its_edits() {
    simulate(1, |_| {
        let (_group, members) = group_with(USERS_COUNT, 0);
        write_to_all(&members, &(file_of(USERS_COUNT - 1) + "user new on >1\n"));
        let cost = cost_of(&members, || _ = members[0].must("ACL LOAD"));
        assert!(cost.sent_bytes < COPY_BYTES / 2, "{cost:?}");
        assert_user(&members, "new 1");
        let deleted = format!("ACL GETUSER tenant{}", USERS_COUNT - 1);
        assert!(members.iter().all(|member| member.ask(&deleted) == member.ask("ACL GETUSER nobody")));
    });
}

#[test]
fn a_restart_costs_the_bus_what_the_member_has_missed() {
    simulate(1, |_| {
        let (group, members) = group_with(USERS_COUNT, USERS_COUNT);
        let cost = cost_of(&members, || {
            members[2].kill();
            members[0].must("ACL SETUSER missed on >1");
            members[2].write_file("/data/users.acl", file_of(USERS_COUNT) + "user edited on >2\n");
            members[2].restart();
        });
        group.wait_for_group();
        // Most of it is the handshakes and pings of new links.
        assert!(cost.sent_bytes < COPY_BYTES, "{cost:?}");
        assert_user(&members, "missed 1");
        // The command overrides the edited line only if the primary has learned it.
        members[0].must("ACL DELUSER edited");
        wait_until("the user is gone", || members[2].refuses("AUTH edited 2", "WRONGPASS"));
    });
}

#[test]
fn a_failover_and_a_restart_write_no_user_of_the_files() {
    simulate(1, |_| {
        let (group, members) = group_with(USERS_COUNT, 0);
        let file = |member: &Node, path: &'static str| {
            member.host.run(move || std::fs::metadata(path).map(|it| (it.len(), it.modified().unwrap())).unwrap())
        };
        let users_files = || members.iter().map(|member| file(member, "/data/nodes.conf.users")).collect::<Vec<_>>();
        let before = users_files();
        members[0].kill();
        wait_until("a replica leads", || members[1..].iter().any(|member| member.ask("SET a 1") == "+OK"));
        members[0].restart();
        group.wait_for_group();
        sleep_ms(SETTLING_MS);
        assert_eq!(users_files(), before);
        assert!(members.iter().all(|member| file(member, "/data/nodes.conf").0 < SMALL_BYTES));
    });
}
