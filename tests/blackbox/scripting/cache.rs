//! Which scripts a node keeps: those of SCRIPT LOAD, and the 500 most recently used of EVAL.

use std::ops::Range;

use slotcore::script::Digest;

use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Server, check};

fn digest(code: &str) -> String {
    String::from_utf8_lossy(Digest::of(code.as_bytes()).as_bytes()).into_owned()
}

fn exists(client: &mut Client, code: &str) -> bool {
    client.must(&format!("SCRIPT EXISTS {}", digest(code))).items()[0].integer() == 1
}

/// Runs a new script for each number, with keys of all cores.
fn generate(client: &mut Client, numbers: Range<usize>, padding: &str) {
    let lines: Vec<String> = numbers.map(|number| format!("EVAL \"return {number}{padding}\" 1 k{number}")).collect();
    client.pipeline(&lines).iter().for_each(|reply| assert!(!reply.value.is_error(), "{reply}"));
}

#[test]
fn the_least_recently_used_script_of_eval_is_evicted() {
    for cores in ["1", "4"] {
        let server = Server::slotcore(&["--cores", cores, "--active-cores", "all"]);
        let client = &mut server.connect();
        client.must("SCRIPT LOAD \"return 'loaded'\"");
        generate(client, 0..501, "");
        assert_eq!([0, 1].map(|number| exists(client, &format!("return {number}"))), [false, true]);
        // A use by digest, a use by code, and a script that SCRIPT LOAD takes over.
        client.must(&format!("EVALSHA {} 1 a", digest("return 1")));
        client.must("EVAL_RO \"return 2\" 1 b");
        client.must("SCRIPT LOAD \"return 3\"");
        assert!(client.line("EVAL \"return (\" 0").value.is_error());
        generate(client, 501..503, "");
        let kept = [1, 2, 3, 4, 5].map(|number| exists(client, &format!("return {number}")));
        assert_eq!(kept, [true, true, true, false, true]);
        let evicted = format!("EVALSHA {} 1 c", digest("return 4"));
        check(client, &[(&evicted, "-NOSCRIPT No matching script. Please use EVAL.")]);
        generate(client, 503..1003, "");
        assert!(exists(client, "return 'loaded'") && exists(client, "return 3") && !exists(client, "return 2"));
        assert_eq!(["number_of_cached_scripts", "evicted_scripts"].map(|field| client.info_number(field)), [502, 502]);
        client.must("CONFIG RESETSTAT");
        assert_eq!(client.info_number("evicted_scripts"), 0);
    }
}

#[test]
fn a_script_of_a_steady_set_outlives_499_new_ones() {
    let server = Server::slotcore(&["--cores", "1"]);
    let client = &mut server.connect();
    for numbers in [0..500, 0..500, 110..111, 500..999] {
        generate(client, numbers, "");
    }
    assert!(exists(client, "return 110"));
    generate(client, 999..1000, "");
    assert_eq!(client.info_number("number_of_cached_scripts"), 500);
}

#[test]
fn a_script_that_has_kept_to_its_slot_can_leave_it() {
    const CODE: &str = "for _, key in ipairs(ARGV) do redis.call('incr', key) end return 1";
    for appendonly in ["no", "yes"] {
        let spread = ["--cluster-enabled", "yes", "--cores", "2", "--active-cores", "all"];
        let server = Server::slotcore(&[&spread[..], &["--appendonly", appendonly]].concat());
        let client = &mut server.connect();
        own_all_slots(client);
        let stay = format!("EVAL \"{CODE}\" 1 a a");
        let roam = format!("{stay} b c d e f g h i j k l");
        check(client, &[(&stay, ":1"), (&roam, ":1"), ("GET a", "'2'"), ("GET l", "'1'")]);
    }
}

#[test]
fn a_script_that_one_core_keeps_using_stays_on_all_cores() {
    let server = Server::slotcore(&["--cores", "4", "--active-cores", "all"]);
    let client = &mut server.connect();
    client.must("EVAL \"return KEYS[1]\" 1 a");
    let run = |key: &str| format!("EVALSHA {} 1 {key}", digest("return KEYS[1]"));
    for first in [0, 300, 600] {
        generate(client, first..first + 300, "");
        client.must(&run("a"));
    }
    (0..40).for_each(|number| assert_eq!(client.must(&run(&number.to_string())).text(), number.to_string()));
}

#[test]
fn generated_scripts_take_a_limited_amount_of_memory() {
    let server = Server::slotcore(&["--cores", "1"]);
    let client = &mut server.connect();
    let [before, after] = [0..600, 600..3000].map(|numbers| {
        for first in numbers.step_by(100) {
            generate(client, first..first + 100, &", KEYS[1]".repeat(100));
        }
        ["used_memory_scripts_eval", "used_memory_vm_eval"].map(|field| client.info_number(field))
    });
    // Lua collects its garbage when its memory has doubled.
    assert!(after[0] < before[0] * 11 / 10 && after[1] < before[1] * 3, "from {before:?} to {after:?}");
}
