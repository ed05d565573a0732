//! The help, the manual page of the packages and the advice in errors name the subcommands and options that the program
//! has.

use std::collections::BTreeSet;
use std::process::Command;

use crate::admin::{cluster, ended};
use crate::support::Server;

const PAGE: &str = include_str!("../../../conf/package/slotcore.1");

fn output(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_slotcore")).args(args).output().expect("the program runs");
    String::from_utf8(output.stdout).expect("text")
}

/// The first word of each entry in a section of the page.
fn entries(section: &str) -> BTreeSet<String> {
    let (_, text) = PAGE.split_once(&format!("\n.SH {section}\n")).expect("the section");
    let entries = text.split("\n.SH ").next().unwrap_or_default().split(".TP\n").skip(1);
    entries.filter_map(|entry| entry.split_whitespace().nth(1)).map(|word| word.replace("\\-", "-")).collect()
}

/// The subcommands that the help of `slotcore` lists.
fn subcommands() -> BTreeSet<String> {
    let help = output(&["--help"]);
    let usage = help.lines().take_while(|line| !line.is_empty());
    let words = usage.filter_map(|line| line.trim_start().strip_prefix("slotcore ")?.split(' ').next());
    words.filter(|word| word.starts_with(char::is_alphabetic)).map(str::to_owned).collect()
}

/// The options in a text, such as `-a` and `--user`. `--cluster-NAME` counts as `--NAME`, which means the same.
fn options(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '-');
    let is_option = |word: &&str| word.starts_with('-') && word.ends_with(char::is_alphabetic);
    words.filter(is_option).map(|word| word.replace("--cluster-", "--")).collect()
}

/// The options that the help of a subcommand lists, except for `--help`.
fn options_of(subcommand: &[&str]) -> BTreeSet<String> {
    let help = output(&[subcommand, &["--help"]].concat());
    let entries = help
        .lines()
        .filter_map(|line| line.strip_prefix("  "))
        .map(str::trim_start)
        .filter(|line| line.starts_with('-') && !line.contains("--help"));
    entries.flat_map(|entry| options(entry.split("  ").next().unwrap_or_default())).collect()
}

#[test]
fn the_help_has_every_option_of_every_subcommand() {
    let help = output(&["--help"]);
    let line = |start: &str| help.lines().find(|line| line.trim_start().starts_with(start)).expect(start);
    for name in subcommands() {
        let usage = line(&format!("slotcore {name} ")).replace("[login options]", line("Login options:"));
        assert_eq!(options(&usage), options_of(&[&name]), "{usage}");
    }
    assert!(line("slotcore health ").contains("[--ready]"), "{help}");
}

#[test]
fn the_page_has_every_option() {
    let in_page = options(&PAGE.replace("\\-", "-").replace("\\fP", " ").replace("\\fR", " "));
    let mut taken: BTreeSet<String> = subcommands().iter().flat_map(|name| options_of(&[name])).collect();
    taken.extend(entries("CLUSTER COMMANDS").iter().flat_map(|name| options_of(&["cluster", name])));
    assert!(taken.contains("--from-askpass") && taken.contains("--statefulset"), "{taken:?}");
    let missing: Vec<&String> = taken.difference(&in_page).collect();
    assert!(missing.is_empty(), "conf/package/slotcore.1 lacks {missing:?}");
}

#[test]
fn a_subcommand_takes_the_options_that_its_errors_advise() {
    let node = Server::slotcore(&["--requirepass", "secret", "--user", "weak", "on", ">secret", "+ping"]);
    let address = node.address();
    let run = |words: &[&str], password: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_slotcore"));
        command.args(words).env_clear().env("SLOTCORE_PORT", node.port.to_string()).env("REDISCLI_AUTH", password);
        ended(&mut command, "")
    };
    let mut advised = BTreeSet::new();
    for (subcommand, arguments) in
        [(&["cluster", "check"][..], &[&*address][..]), (&["health"], &[&*address]), (&["leave"], &[])]
    {
        let taken = options_of(subcommand);
        let faults: [(&[&str], &str); 5] = [
            (&[], ""),
            (&[], "wrong"),
            (&["--user", "weak"], ""),
            (&["--user", "weak"], "secret"),
            (&["--tls", "--cert", "only"], ""),
        ];
        for (login, password) in faults {
            let ended = run(&[subcommand, arguments, login].concat(), password);
            let advice = options(&ended.err);
            assert!(ended.code != 0 && advice.is_subset(&taken), "{subcommand:?} {login:?}: {}", ended.all());
            advised.extend(advice);
        }
    }
    assert!(advised.contains("-a") && advised.contains("--user"), "{advised:?}");
    // These show the same errors of a connection, but need a terminal, a port or a container engine to get that far.
    for name in ["top", "dashboard", "announce"] {
        assert!(advised.is_subset(&options_of(&[name])), "{name}");
    }
    run(&["leave", "-a", "secret"], "").must(1, &["cluster support disabled"]);
}

#[test]
fn an_address_with_an_invisible_character_is_refused_with_the_cause() {
    cluster(&["check", "127.0.0.1:1\u{a0}"]).must(2, &["no host:port", "U+00A0"]);
}

#[test]
fn the_page_has_every_subcommand() {
    assert_eq!(entries("COMMANDS"), subcommands());
}

#[test]
fn the_page_has_every_subcommand_of_cluster() {
    let help = output(&["cluster", "help"]);
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let listed = listed.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect();
    assert_eq!(entries("CLUSTER COMMANDS"), listed);
}

#[test]
fn shells_complete_every_subcommand() {
    let script = output(&["--completion", "fish"]);
    for name in subcommands() {
        assert!(script.contains(&format!(" -a \"{name}\"")), "{name} is not completed");
    }
}
