//! Commands whose cost must not grow with what else the node holds.

use super::{Counted, all};

/// With so many groups or libraries, and then with the larger count.
const COUNTS: [usize; 2] = [10, 300];
/// Deeper trees cost a little more.
const ALLOWED_PERCENT: u64 = 150;
const REQUESTS_COUNT: usize = 5;

impl Counted {
    /// Runs `prepare` for each of [`COUNTS`], and asserts that each line then takes about as many instructions. An `@` in
    /// a line is the number of the request, from 1.
    fn check_flat(&mut self, prepare: impl Fn(usize) -> Vec<String>, lines: &[&str]) {
        let [few, many] = COUNTS.map(|count| {
            all(&mut self.client, prepare(count));
            let cost = |line: &&str| {
                let requests = (1..=REQUESTS_COUNT).map(|number| line.replace('@', &number.to_string()));
                // The median leaves out turns with a tick or with a step of Lua's collector.
                self.turns(|client| requests.for_each(|line| _ = client.must(&line)))[REQUESTS_COUNT / 2]
            };
            lines.iter().map(cost).collect::<Vec<u64>>()
        });
        for ((line, few), many) in lines.iter().zip(few).zip(many) {
            println!("{line}: {few} and {many} instructions");
            assert!(many * 100 <= few * ALLOWED_PERCENT, "{line}: from {few} to {many} instructions");
        }
    }
}

#[test]
fn removing_entries_costs_the_same_with_many_groups() {
    let Some(mut node) = Counted::start("instructions::growth, groups", &[]) else { return };
    let prepare = |count: usize| {
        let entries =
            (1..=4).flat_map(|ms| (1..=REQUESTS_COUNT).map(move |number| format!("XADD s {ms}-{number} f v")));
        let groups = (1..count).map(|number| format!("XGROUP CREATE s g{number} 9-0"));
        let reader =
            ["XGROUP CREATE s reader 1-99", "XREADGROUP GROUP reader c STREAMS s >", "XGROUP SETID s reader 9-0"];
        ["DEL s".to_owned()].into_iter().chain(entries).chain(groups).chain(reader.map(String::from)).collect()
    };
    node.check_flat(
        prepare,
        &[
            "XDELEX s ACKED IDS 1 1-@",
            "XACKDEL s reader ACKED IDS 1 2-@",
            "XDELEX s DELREF IDS 1 3-@",
            "XTRIM s MINID 4-@ DELREF",
            "XADD s MAXLEN 1 ACKED 5-@ f v",
            "MEMORY USAGE s",
        ],
    );
}

#[test]
fn changing_a_library_costs_the_same_beside_many_others() {
    let Some(mut node) = Counted::start("instructions::growth, libraries", &[]) else { return };
    let load = |option: &str, name: &str| {
        format!("FUNCTION LOAD {option} \"#!lua name={name}\\nredis.register_function('{name}', function() end)\"")
    };
    node.client.must(&load("", "dumped"));
    let dump = node.client.must("FUNCTION DUMP");
    let payload: String =
        dump.bytes().iter().flat_map(|byte| format!("\\x{byte:02x}").into_bytes()).map(char::from).collect();
    let restore = format!("FUNCTION RESTORE \"{payload}\" REPLACE");
    node.check_flat(
        |count| (0..count).map(|number| load("REPLACE", &format!("old{number}"))).collect(),
        &[&load("", "new@"), &load("REPLACE", "new@"), "FUNCTION DELETE new@", &restore, "FUNCTION STATS"],
    );
}
