use super::*;

fn file(line: &str) -> UserLines {
    UserLines::from([(b"a".to_vec(), line.into())])
}

fn user(line: &str) -> NamedLines {
    vec![(b"a".to_vec(), Some(line.into()))]
}

fn member() -> GroupUsers {
    let mut users = GroupUsers::default();
    users.record(UserEvent::Started(file("first")), 10);
    users.merge(users.first_versions());
    users
}

/// Lets two members exchange their changes, and returns the line on which they agree.
fn exchange(one: &mut GroupUsers, other: &mut GroupUsers) -> Vec<u8> {
    one.merge(parse_changes(&format_changes(other.all())).unwrap());
    other.merge(parse_changes(&format_changes(one.all())).unwrap());
    assert_eq!((&one.histories, one.changes_digest), (&other.histories, other.changes_digest));
    one.latest_of(b"a").unwrap().line.clone().unwrap()
}

#[test]
fn an_edit_counts_once_however_many_members_read_it() {
    let [mut one, mut other] = [member(), member()];
    one.record(UserEvent::Loaded(user("edited")), 20);
    one.record(UserEvent::Changed(user("ordered")), 30);
    one.record(UserEvent::Saved(file("ordered")), 40);
    other.record(UserEvent::Started(file("edited")), 50);
    assert_eq!(exchange(&mut one, &mut other), b"ordered");
    one.record(UserEvent::Started(file("edited")), 60);
    assert_eq!(exchange(&mut one, &mut other), b"edited");
}

#[test]
fn a_member_whose_clock_is_behind_still_changes_a_user() {
    let [mut one, mut other] = [member(), member()];
    other.merge(one.record(UserEvent::Changed(user("earlier")), 5000));
    other.record(UserEvent::Changed(user("later")), 20);
    assert_eq!(exchange(&mut one, &mut other), b"later");
}

#[test]
fn the_variables_are_read_as_they_were_written() {
    let mut users = member();
    users.read_variable(b"group-users", b"2:61,2:622c3a,3:61:6e6577").unwrap();
    assert!(users.deletions().eq([(&b"b,:"[..], 2)]));
    users.record(UserEvent::Saved(file("new")), 20);
    users.record(UserEvent::Started(file("edited")), 30);
    let mut read = GroupUsers::default();
    for pair in users.variables().split_whitespace().collect::<Vec<_>>().chunks(2) {
        read.read_variable(pair[0].as_bytes(), pair[1].as_bytes()).unwrap();
    }
    assert_eq!(read, users);
    for damaged in ["1", "-1:61", "1:6", "1:aé0", "x/1:61", "18446744073709551615:61"] {
        assert_eq!(parse_changes(damaged), None);
    }
}

#[test]
fn only_the_latest_deletions_and_those_of_configured_users_are_kept() {
    let mut users = member();
    users.record(UserEvent::Changed(vec![(b"a".to_vec(), None)]), 0);
    let deletion = |version: u64| (version.to_string().into(), Change { version, source: Source::Command, line: None });
    users.merge((2..DELETIONS_MAX as u64 + 2).map(deletion).collect());
    assert_eq!([b"a", b"2", b"3"].map(|name| users.latest_of(name).is_some()), [true, false, true]);
}

#[test]
fn the_edit_of_a_lost_member_ends_when_all_have_started_without_it() {
    let [mut one, mut lost] = [member(), member()];
    lost.record(UserEvent::Started(file("wrong")), 20);
    assert_eq!(exchange(&mut one, &mut lost), b"wrong");
    assert!(one.edits_in_all_files(one.summary().started_ms).is_empty());
    one.record(UserEvent::Started(file("first")), 30);
    one.merge(one.edits_in_all_files(one.summary().started_ms));
    assert_eq!(exchange(&mut one, &mut member()), b"first");
}

#[test]
fn a_saved_file_on_all_members_undoes_no_later_command() {
    let mut users = member();
    users.record(UserEvent::Changed(user("saved")), 20);
    users.record(UserEvent::Saved(file("saved")), 30);
    users.record(UserEvent::Changed(user("later")), 40);
    users.record(UserEvent::Started(file("saved")), 50);
    assert!(users.edits_in_all_files(50).is_empty());
}

/// An hour ahead of the clock of these tests.
const FUTURE_MS: u64 = 3_600_000;

#[test]
fn an_edit_wins_against_an_earlier_command_of_a_clock_that_was_ahead() {
    let [mut one, mut away] = [member(), member()];
    let command = one.record(UserEvent::Changed(user("ordered")), FUTURE_MS);
    let edits = away.record(UserEvent::Started(file("edited")), 20);
    let missed = away.merge(command);
    assert_eq!(away.redate_start(&edits, &missed, 30).len(), 1);
    assert_eq!(exchange(&mut one, &mut away), b"edited");
    one.record(UserEvent::Started(file("again")), 40);
    assert_eq!(exchange(&mut one, &mut away), b"again");
}

#[test]
fn an_edit_that_the_group_had_before_such_a_command_does_not_undo_it() {
    for loaded_ms in [15, FUTURE_MS] {
        let [mut one, mut away] = [member(), member()];
        let mut changes = one.record(UserEvent::Loaded(user("edited")), loaded_ms);
        changes.extend(one.record(UserEvent::Changed(user("ordered")), FUTURE_MS));
        let edits = away.record(UserEvent::Started(file("edited")), 20);
        let missed = away.merge(changes);
        assert!(away.redate_start(&edits, &missed, 30).is_empty());
        assert_eq!(exchange(&mut one, &mut away), b"ordered");
    }
}
