//! The manual page of the packages describes the subcommands that the program has, and no others.

use std::collections::BTreeSet;
use std::process::Command;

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
