//! What was made from the changes of a node, compared with it; and what was acknowledged, with what is there.

use std::fs;
use std::path::{Path, PathBuf};

use super::counts::Place;
use super::diary::Diary;
use super::load::Written;
use super::stage::{ARGS, Follower, LIMIT, Node, Stage};
use crate::cluster::nodes::state;
use crate::replication::compare::{Entries, Sameness, compare_payloads, differing, entries, expire_all};
use crate::replication::nodes::{settle, wait_until_up};
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, WRONG_DATA, holds_within};

const SHOWN_MAX: usize = 12;

/// Compares all that there is. Nobody writes.
pub fn compare(stage: &Stage, written: &Written, diary: &Diary) {
    stage.wait_until_calm();
    if !stage.plan.has_flushes {
        check_counts(stage, written, diary);
    }
    let mut count = 0;
    for (number, node) in stage.nodes.iter().enumerate() {
        count += compare_node(number, node, written, diary);
    }
    assert!(count > 0, "a comparison of nothing");
}

/// What was counted up is there, on whichever node.
fn check_counts(stage: &Stage, written: &Written, diary: &Diary) {
    let mut clients: Vec<Client> = stage.nodes.iter().map(|node| node.server.connect()).collect();
    for (place, count) in &written.counts {
        let value = clients.iter_mut().find_map(|client| number(client, place));
        let value = value.unwrap_or_else(|| panic!("nobody serves {}", place.1.escape_ascii()));
        assert!(
            count.may_be(value),
            "{WRONG_DATA} {} {} is {value}, not as {count:?} says\n{}",
            place.0,
            place.1.escape_ascii(),
            written.history(place, |at| diary.ms(at))
        );
    }
}

/// The number at a key; none where another node has it.
fn number(client: &mut Client, place: &Place) -> Option<i64> {
    client.must(&format!("SELECT {}", place.0));
    let reply = client.cmd(&[b"GET", &*place.1]);
    if reply.to_string().starts_with("-MOVED") {
        return None;
    }
    let number = if reply.is_nil() { Ok(0) } else { reply.text().parse() };
    Some(number.unwrap_or_else(|_| panic!("{}: {reply}", place.1.escape_ascii())))
}

/// The node's keys, as far as anybody reads what it writes; how many nodes have the same.
fn compare_node(number: usize, node: &Node, written: &Written, diary: &Diary) -> usize {
    expire_all(&node.server);
    let followers: Vec<&Follower> = node.followers.iter().filter(|follower| follower.follows).collect();
    for follower in &followers {
        wait_until_up(&follower.server);
        settle(&node.server, &follower.server);
    }
    let copy = node.appends().then(|| Copy::of(node));
    let mut others: Vec<(String, &Server)> = Vec::new();
    others.extend(followers.iter().map(|one| (format!("its replica, a {:?}", one.server.kind), &one.server)));
    others.extend(copy.iter().map(|copy| ("a node started from its files".to_owned(), &copy.server)));
    if others.is_empty() {
        return 0;
    }
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs: Vec<_> =
            others.iter().map(|(_, server)| scope.spawn(|| entries(server, Sameness::Values))).collect();
        let ours = entries(&node.server, Sameness::Values);
        (ours, theirs.into_iter().map(|theirs| theirs.join().expect("its keys")).collect::<Vec<_>>())
    });
    for ((what, _), theirs) in others.iter().zip(&theirs) {
        assert_same(&format!("node {number} and {what}"), &ours, theirs, written, diary);
    }
    diary.note(format!("{} keys of node {number} are the same on {} others", ours.len(), others.len()));
    ours.len() * others.len()
}

/// Two nodes have the same; if not, what was done to the keys is told.
pub fn assert_same(what: &str, ours: &Entries, theirs: &Entries, written: &Written, diary: &Diary) {
    let differing = differing(ours, theirs);
    let shown = |(place, text): &(Place, String)| format!("{text}\n{}", written.history(place, |at| diary.ms(at)));
    let shown: String = differing.iter().take(SHOWN_MAX).map(shown).collect();
    assert!(
        differing.is_empty(),
        "{WRONG_DATA} {} of {} and {} keys differ: {what}\n{shown}",
        differing.len(),
        ours.len(),
        theirs.len()
    );
    compare_payloads(ours, theirs, Sameness::Values);
}

/// A node that was started from a copy of another's append-only files.
struct Copy {
    server: Server,
    folder: PathBuf,
}

impl Copy {
    /// The node has nothing to do.
    fn of(node: &Node) -> Copy {
        node.wait_for_files();
        let folder = fresh_dir();
        copy_folder(&node.server.dir.join("appendonlydir"), &folder.join("appendonlydir"));
        let dir = folder.display().to_string();
        let mut args = [ARGS, &["--appendonly", "yes", "--dir", &dir]].concat();
        if node.in_cluster {
            // It has the same slots, and knows nobody.
            let nodes =
                fs::read_to_string(node.server.dir.join("nodes.conf")).expect("what the node knows of the cluster");
            let own: Vec<&str> =
                nodes.lines().filter(|line| line.contains("myself") || line.starts_with("vars")).collect();
            fs::write(folder.join("nodes.conf"), own.join("\n") + "\n").expect("what the copy knows");
            args.extend(["--cluster-enabled", "yes", "--cluster-require-full-coverage", "no"]);
        }
        let server = Server::start(Kind::Slotcore, &args);
        let loaded = holds_within(LIMIT, || server.connect().info_number("loading") == 0);
        assert!(loaded, "the files are not loaded");
        let serves = !node.in_cluster || holds_within(LIMIT, || state(&mut server.connect()) == "ok");
        assert!(serves, "the copy does not serve");
        Copy { server, folder }
    }
}

impl Drop for Copy {
    /// What a failing comparison has read stays.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the copied files: {}", self.folder.display());
        } else {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for file in fs::read_dir(from).expect("the node's files") {
        let file = file.expect("a file");
        // What the node is about to remove begins so.
        if !file.file_name().to_string_lossy().starts_with("temp-") {
            fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
        }
    }
}
