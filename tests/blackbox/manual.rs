//! Runs the examples of the manual: the blocks of the pages in `docs/` that are marked `console`.
//!
//! A line that begins with `$` is a command, split at blanks and run without a shell. The lines below it are its output; without any, every
//! output but an error is accepted. Port 6379 stands for a single node, port 7000 for a cluster of one node.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::admin::program;
use crate::cluster_one_node::own_all_slots;
use crate::support::{Kind, Server};

/// The commands of a page, each with the output that the page shows.
fn examples(text: &str) -> Vec<(&str, Vec<&str>)> {
    let mut found: Vec<(&str, Vec<&str>)> = Vec::new();
    // How many backquotes the block began with, and whether it is to be run.
    let mut block: Option<(usize, bool)> = None;
    let mut block_start = 0;
    for line in text.lines() {
        let marks = line.len() - line.trim_start_matches('`').len();
        match block {
            Some((opened, _)) if marks >= opened => block = None,
            Some((_, true)) => {
                if let Some(command) = line.strip_prefix("$ ") {
                    found.push((command, Vec::new()));
                } else if let Some((_, output)) = found[block_start..].last_mut() {
                    output.push(line);
                } else {
                    panic!("an example does not begin with '$ ', so it would not be run: {line}");
                }
            }
            Some(_) => {}
            None if marks >= 3 => {
                block = Some((marks, line.ends_with("`console")));
                block_start = found.len();
            }
            None => {}
        }
    }
    found
}

#[test]
fn examples_print_what_the_manual_shows() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let node = Server::slotcore(&["--enable-debug-command", "yes"]);
    let cluster = Server::slotcore(&["--enable-debug-command", "yes", "--cluster-enabled", "yes"]);
    own_all_slots(&mut cluster.connect());
    let ports = [("6379", node.port), ("7000", cluster.port)];
    let with_port = |word: &str| {
        let port = ports.iter().find_map(|(shown, port)| Some(format!("{}{port}", word.strip_suffix(*shown)?)));
        port.unwrap_or_else(|| word.to_owned())
    };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let entries = |folder: &Path| fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let pages = entries(&folder).filter(|path| path.is_dir()).flat_map(|folder| entries(&folder));
    let mut count = 0;
    for path in pages.filter(|path| path.extension().is_some_and(|end| end == "md")) {
        let text = fs::read_to_string(&path).expect("a page");
        for (command, expected) in examples(&text) {
            // As in a shell, what stands between two quotes is one word.
            let parts = command.split('\'').enumerate();
            let pieces = parts.flat_map(|(at, part)| part.split(move |one| one == ' ' && at % 2 == 0));
            let mut words = pieces.filter(|word| !word.is_empty());
            let name = words.next().expect("a program");
            let name = if name == "slotcore" { program() } else { name.to_owned() };
            // With FAKETTY redis-cli prints what it prints in a terminal.
            let mut run = Command::new(name);
            run.args(words.map(with_port)).env("FAKETTY", "1").env_remove("REDISCLI_AUTH");
            let output = run.output().unwrap_or_else(|error| panic!("{}: {command}: {error}", path.display()));
            let printed = String::from_utf8_lossy(&output.stdout);
            let is_shown = expected.is_empty() || printed.lines().eq(expected.iter().copied());
            assert!(
                output.status.success() && !printed.starts_with("(error)") && is_shown,
                "{}: '{command}' ends with {} and prints\n{printed}{}",
                path.display(),
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
            count += 1;
        }
    }
    assert!(count > 0, "no example was found");
}

#[test]
fn the_reader_of_the_dashboards_guide_cannot_disturb_a_node() {
    let (_, rest) = include_str!("../../docs/guides/dashboard.md").split_once("reader needs").expect("the sentence");
    let rules = rest.split('`').nth(1).expect("the rules");
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must(&format!("ACL SETUSER reader on >word {rules}"));
    client.must("AUTH reader word");
    client.must("GET any");
    for line in ["CLIENT PAUSE 1", "CLIENT KILL TYPE normal", "CLIENT UNBLOCK 1", "CLIENT NO-EVICT on", "KEYS *"] {
        assert!(client.line(line).to_string().starts_with("-NOPERM"), "{line}");
    }
}
