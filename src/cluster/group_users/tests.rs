use std::hash::{Hash, Hasher};

use proptest::prelude::*;

use super::shared::TOMBSTONES_MAX;
use super::text::hex_text;
use super::*;

const OPEN: &str = "user default on nopass";
const CLOSED: &str = "user default on >word";

fn id(member: u8) -> HexId {
    HexId::parse(&[b'1' + member; 40]).unwrap()
}

/// A file with this default user, and with the line of the user `a` unless that is empty.
fn file(default: &str, line: &str) -> UserLines {
    let lines = [(DEFAULT_USER, default), (b"a", line)].into_iter().filter(|(_, line)| !line.is_empty());
    lines.map(|(name, line)| (name.to_vec(), line.into())).collect()
}

fn command(line: &str) -> UserEvent {
    UserEvent::Changed(vec![(b"a".to_vec(), (!line.is_empty()).then(|| line.into()))])
}

fn start(default: &str, line: &str) -> UserEvent {
    UserEvent::Started { lines: file(default, line), is_witness: false }
}

/// Lets a member ask another for what it lacks. Returns the length of the answer.
fn ask(users: &mut GroupUsers, other: &SharedUsers) -> usize {
    let inventory = UserInventory::parse(&users.shared.inventory().to_string()).unwrap();
    let Some(answer) = other.answer(&inventory) else { return 0 };
    users.merge(users.shared.parse_news(&answer).unwrap());
    answer.len()
}

/// Members that tell each other everything after each event.
struct Group([GroupUsers; 3]);

impl Group {
    fn new(default: &str, line: &str) -> Group {
        let mut group = Group(Default::default());
        (0..3).for_each(|member| group.note(member, start(default, line)));
        group
    }

    fn note(&mut self, member: u8, event: UserEvent) {
        let news = self.0[usize::from(member)].record(event, id(member), 0);
        self.0[usize::from(member)].merge(news);
        let told = self.0.each_ref().map(|users| users.shared.clone());
        for (member, users) in (0..).zip(&mut self.0) {
            told.iter().for_each(|shared| _ = ask(users, shared));
            if users.shared.files.len() == 3 {
                users.merge(users.needless_commands(&SharedUsers::default()));
            }
            let counts = users.shared.differing_counts();
            assert!((0..3).map(id).all(|id| users.differing_count(&id) == counts.get(&id).copied().unwrap_or(0)));
            users.follow_voters(id(member), &[0, 1, 2].map(id));
        }
        assert!(self.0.iter().all(|users| users.digest() == self.0[0].digest()));
    }

    fn lines(&self, name: &[u8]) -> [&str; 3] {
        self.0.each_ref().map(|users| str::from_utf8(users.line(name).unwrap_or_default()).unwrap())
    }
}

#[test]
fn a_file_counts_for_its_member_and_a_command_for_all() {
    let mut group = Group::new(OPEN, "first");
    group.note(0, start(OPEN, "edited"));
    assert_eq!(group.lines(b"a"), ["edited", "first", "first"]);
    assert_eq!([0, 1, 2].map(|member| group.0[2].differing_count(&id(member))), [1, 0, 0]);
    group.note(2, command("ordered"));
    assert_eq!(group.lines(b"a"), ["ordered"; 3]);
    group.note(1, start(OPEN, "edited"));
    group.note(2, start(OPEN, "later"));
    assert_eq!(group.lines(b"a"), ["ordered", "ordered", "later"]);
}

#[test]
fn a_command_is_forgotten_once_all_files_have_it() {
    let mut group = Group::new(OPEN, "");
    group.note(0, command("ordered"));
    (0..3).for_each(|member| group.note(member, start(OPEN, "ordered")));
    group.note(1, start(OPEN, ""));
    assert_eq!(group.lines(b"a"), ["ordered", "", "ordered"]);
}

#[test]
fn a_user_that_was_tried_and_deleted_comes_from_the_files() {
    let mut group = Group::new(OPEN, "");
    ["tried", ""].into_iter().for_each(|line| group.note(0, command(line)));
    group.note(1, start(OPEN, "tried"));
    assert_eq!(group.lines(b"a"), ["", "tried", ""]);
}

#[test]
fn a_saved_command_holds_until_a_saved_file_is_edited() {
    let mut group = Group::new(OPEN, "");
    group.note(0, command("ordered"));
    (0..3).for_each(|member| group.note(member, UserEvent::Saved(file(OPEN, "ordered"))));
    let mut newcomer = GroupUsers { own: FileLines::new(file(OPEN, "")), ..GroupUsers::default() };
    newcomer.merge(group.0[0].shared.clone());
    assert_eq!(newcomer.line(b"a"), Some(&b"ordered"[..]));
    group.note(1, start(OPEN, ""));
    assert_eq!(group.lines(b"a"), ["ordered", "", "ordered"]);
}

#[test]
fn a_saved_deletion_holds_against_a_file_that_nobody_had_read() {
    let mut group = Group::new(OPEN, "");
    for line in ["temporary", ""] {
        group.note(0, command(line));
        group.note(0, UserEvent::Saved(file(OPEN, line)));
    }
    group.note(1, start(OPEN, "temporary"));
    assert_eq!(group.lines(b"a"), [""; 3]);
}

#[test]
fn a_command_is_forgotten_once_its_saved_file_is_copied_to_all() {
    let mut group = Group::new(OPEN, "");
    group.note(0, command("ordered"));
    group.note(0, UserEvent::Saved(file(OPEN, "ordered")));
    (1..3).for_each(|member| group.note(member, start(OPEN, "ordered")));
    group.note(1, start(OPEN, ""));
    assert_eq!(group.lines(b"a"), ["ordered", "", "ordered"]);
}

#[test]
fn a_saved_command_holds_against_a_file_that_is_restored() {
    for line in ["", "ordered"] {
        let mut group = Group::new(OPEN, "first");
        group.note(0, command(line));
        (0..3).for_each(|member| group.note(member, UserEvent::Saved(file(OPEN, line))));
        group.note(1, start(OPEN, "first"));
        assert_eq!(group.lines(b"a"), [line; 3]);
    }
}

fn load(line: &str) -> UserEvent {
    UserEvent::Loaded(vec![(b"a".to_vec(), Some(line.into()))], file(OPEN, line))
}

#[test]
fn a_loaded_user_goes_once_all_members_have_started_without_it() {
    let mut group = Group::new(OPEN, "");
    group.note(0, load("loaded"));
    (0..2).for_each(|member| group.note(member, start(OPEN, "")));
    assert_eq!(group.lines(b"a"), ["loaded"; 3]);
    group.note(2, start(OPEN, ""));
    assert_eq!(group.lines(b"a"), [""; 3]);
}

#[test]
fn a_command_that_a_load_has_repeated_outlasts_the_loaded_file() {
    let mut group = Group::new(OPEN, "first");
    group.note(0, command("ordered"));
    group.note(0, load("ordered"));
    (0..3).for_each(|member| group.note(member, start(OPEN, "first")));
    assert_eq!(group.lines(b"a"), ["ordered"; 3]);
}

#[test]
fn the_file_of_the_primary_is_outdated_from_a_save_until_its_next_edit() {
    let mut group = Group::new(OPEN, "first");
    group.note(0, command("saved"));
    group.note(1, UserEvent::Saved(file(OPEN, "saved")));
    group.note(0, command("later"));
    assert!(group.0[0].is_outdated(&id(0), b"a", Some(b"first"), true));
    group.note(0, load("edited"));
    group.note(0, command("last"));
    assert!(!group.0[0].is_outdated(&id(0), b"a", Some(b"edited"), true));
}

#[test]
fn a_member_that_lacks_the_base_of_a_change_passes_over_it_and_asks() {
    let mut group = Group::new(OPEN, "first");
    let news = group.0[0].record(UserEvent::Saved(file(OPEN, "second")), id(0), 0);
    let text = group.0[0].shared.text_of_news(&news);
    assert!(!text.contains(&hex_text(OPEN.as_bytes())));
    assert_eq!(group.0[1].shared.parse_news(&text).as_ref(), Some(&news));
    let mut newcomer = GroupUsers::default();
    assert_eq!(newcomer.shared.parse_news(&text), Some(SharedUsers::default()));
    group.0[0].merge(news);
    assert!(ask(&mut newcomer, &group.0[0].shared) > 0);
    assert_eq!(ask(&mut newcomer, &group.0[0].shared), 0);
}

#[test]
fn the_whole_digest_is_the_hash_of_the_types_of_release_0_15() {
    #[derive(Hash)]
    struct Files {
        version: u64,
        lines: UserLines,
    }
    #[derive(Hash)]
    struct Shared {
        commands: BTreeMap<Vec<u8>, Command>,
        files: BTreeMap<HexId, Files>,
        trusted: (u64, BTreeSet<HexId>),
    }
    let mut group = Group::new(CLOSED, "first");
    group.note(0, UserEvent::Changed((b'a'..=b'z').map(|name| (vec![name], Some(vec![name]))).collect()));
    group.note(0, UserEvent::Trusted([id(0)].into()));
    let SharedUsers { commands, files, trusted } = group.0[0].shared.clone();
    let commands = commands.iter().map(|(name, command)| (name.clone(), command.clone())).collect();
    let files = files.iter().map(|(id, it)| (*id, Files { version: it.version, lines: (*it.lines).clone() })).collect();
    let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
    Shared { commands, files, trusted }.hash(&mut hasher);
    assert_eq!(group.0[0].whole_digest(), hasher.finish());
}

#[test]
fn only_the_names_that_may_have_changed_are_reported() {
    let mut group = Group::new(OPEN, "first");
    group.note(2, UserEvent::Started { lines: file(OPEN, ""), is_witness: true });
    group.note(1, start(OPEN, "first"));
    let news = group.0[0].record(start(OPEN, "first"), id(0), 0);
    assert_eq!(group.0.each_mut().map(|users| users.merge(news.clone())), [(); 3].map(|()| Some([].into())));
    // The witness takes its users from the member 1 now, until that starts again.
    group.note(0, start(OPEN, "edited"));
    let news = group.0[1].record(start(OPEN, "first"), id(1), 0);
    assert_eq!(group.0[0].merge(news.clone()), Some([].into()));
    assert_eq!(group.0[2].merge(news), Some([b"a".to_vec()].into()));
}

#[test]
fn a_first_password_counts_for_its_member_and_the_last_one_for_all() {
    let mut group = Group::new(OPEN, "");
    group.note(0, start(CLOSED, ""));
    assert_eq!(group.lines(DEFAULT_USER), [CLOSED, OPEN, OPEN]);
    (1..3).for_each(|member| group.note(member, start(CLOSED, "")));
    (0..2).for_each(|member| group.note(member, start(OPEN, "")));
    assert_eq!(group.lines(DEFAULT_USER), [CLOSED; 3]);
    group.note(2, start(OPEN, ""));
    assert_eq!(group.lines(DEFAULT_USER), [OPEN; 3]);
}

#[test]
fn a_witness_takes_the_files_that_were_read_first() {
    let mut group = Group::new(CLOSED, "first");
    group.note(2, UserEvent::Started { lines: file(OPEN, "own"), is_witness: true });
    group.note(0, start(CLOSED, "edited"));
    assert_eq!(group.lines(b"a"), ["edited", "first", "first"]);
    assert_eq!(group.lines(DEFAULT_USER), [CLOSED; 3]);
}

fn read(variables: &str) -> Option<GroupUsers> {
    let mut users = GroupUsers::default();
    for [name, value] in variables.split_whitespace().collect::<Vec<_>>().as_chunks().0 {
        users.read_variable(name.as_bytes(), value.as_bytes())?;
    }
    Some(users)
}

#[test]
fn without_the_users_file_the_default_users_stand_in() {
    let mut group = Group::new(CLOSED, "first");
    group.note(0, command("ordered"));
    let stored = group.0[0].stored();
    let damaged = stored.users_file().replace(&hex_text(b"first"), &hex_text(b"other"));
    for content in ["", "x", &damaged, &Group::new(CLOSED, "stale").0[0].stored().users_file()] {
        let mut users = read(&stored.variables()).unwrap();
        users.read_users_file(content.as_bytes());
        users.record(UserEvent::Started { lines: file(OPEN, ""), is_witness: true }, id(3), 0);
        assert_eq!(users.line(DEFAULT_USER), Some(CLOSED.as_bytes()));
        ask(&mut users, &group.0[1].shared);
        assert_eq!(users.shared, group.0[1].shared);
    }
}

#[test]
fn only_later_commands_are_added_to_the_variables() {
    let mut group = Group::new(OPEN, "");
    group.note(0, command("one"));
    let earlier = group.0[0].stored();
    assert_eq!(earlier.variable_since(&earlier).as_deref(), Some(""));
    group.note(1, command("two"));
    let later = group.0[0].stored();
    assert_eq!(read(&(earlier.variables() + &later.variable_since(&earlier).unwrap())).unwrap().stored(), later);
    assert_eq!(earlier.variable_since(&later), None);
    assert_eq!(Group::new(OPEN, "").0[0].stored().variable_since(&earlier), None);
    group.note(1, start(OPEN, ""));
    assert_eq!(group.0[0].stored().variable_since(&later), None);
}

#[test]
fn the_variables_are_read_as_they_were_written() {
    let mut group = Group::new(OPEN, "first");
    group.note(0, command("ordered, with: / and +"));
    group.note(0, UserEvent::Saved(file(OPEN, "ordered, with: / and +")));
    group.note(0, UserEvent::Trusted([id(0), id(2)].into()));
    let stored = group.0[0].stored();
    let mut users = read(&stored.variables()).unwrap();
    assert_eq!(users.stored().variables(), stored.variables());
    assert_eq!(users.read_users_file(stored.users_file().as_bytes()), stored.cached_digests());
    assert_eq!((users.stored(), users.was_open), (stored, true));
    for damaged in ["1", "-1:61", "1:6", "1:aé0", "x/1:61", "18446744073709551615:61"] {
        assert!(read(&format!("group-users {damaged}")).is_none());
    }
    for damaged in ["x", "c/61/1/-/0/0/", "c/61/1/6/0/0//", "c/61/1/-/0/0/1/", "f/1/1/", "t/-1/", "d/1/1/0/0/"] {
        assert!(read(&format!("group-user-state {damaged}")).is_none());
    }
}

#[test]
fn a_stored_history_gives_the_user_that_it_gave_before() {
    let [first, edited, ordered, later] = ["first", "edited", "ordered", "later"].map(|line| hex_text(line.as_bytes()));
    let (own, copied) = (format!("configured-users 5/5/0:61:{first}"), command::digest_of(Some(b"ordered")));
    for (variables, in_file, wanted) in [
        (format!("group-user-edits load/0:61:{first},5/10:61:{edited} {own}"), "first", "edited"),
        (format!("group-user-edits load/0:61:{edited} {own}"), "first", "edited"),
        (format!("group-users 10:61 group-user-edits load/0:61:{first} {own}"), "first", ""),
        (format!("group-users 10:61 group-user-edits load/0:61:{first} {own}"), "new", "new"),
        (
            format!("group-users 20:61:{later} group-user-edits load/10:61:{edited},5/30:61:{edited} {own}"),
            "first",
            "later",
        ),
        (format!("group-users 20:61:{later} group-user-edits save/30:61:{ordered} {own}"), "first", "later"),
        (format!("group-users 20:61:{later} {own} commanded-users {copied:x}"), "ordered", "later"),
        (format!("group-users 20:61:{later}"), "any", "later"),
    ] {
        // A start that fails before it has read the users writes nodes.conf too.
        let mut users = read(&read(&variables).unwrap().stored().variables()).unwrap();
        users.record(start(OPEN, in_file), id(0), 100);
        assert_eq!(str::from_utf8(users.line(b"a").unwrap_or_default()), Ok(wanted), "{variables}");
    }
}

#[test]
fn only_the_latest_deletions_and_those_of_configured_users_are_kept() {
    let mut group = Group::new(OPEN, "first");
    group.note(0, command(""));
    let deletion = |at: u64| (at.to_string().into(), Command::new(at, None, []));
    let (users, commands) = (&mut group.0[0], (100..TOMBSTONES_MAX as u64 + 100).map(deletion).collect());
    users.merge(SharedUsers { commands, ..SharedUsers::default() });
    let forgotten = [(DEFAULT_USER.to_vec(), Command::new(1 << 20, None, []).tombstone())].into_iter().collect();
    users.merge(SharedUsers { commands: forgotten, ..SharedUsers::default() });
    let is_kept = |name| users.shared.commands.get(name).is_some();
    assert_eq!([&b"a"[..], b"100", b"101", DEFAULT_USER].map(is_kept), [true, false, true, false]);
}

proptest! {
    #[test]
    fn commands_merge_to_the_same_in_any_order(drawn in prop::collection::vec((1..6_u64, 0..3_u8, 0..3_u8, any::<bool>()), 1..6)) {
        let commands = || drawn.iter().map(|&(version, line, overridden, is_forgotten)| {
            let command = Command::new(version, (line > 0).then_some(&[line]), [Some(&[overridden][..])]);
            if is_forgotten { command.tombstone() } else { command }
        });
        let merge = |mut all: Command, one| { all.merge(one); all };
        prop_assert_eq!(commands().fold(Command::default(), merge), commands().rev().fold(Command::default(), merge));
    }
}
