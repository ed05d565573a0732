//! Reads the text of `INFO guards`. `tests/structure` checks that each guard is named in a call of both assertions.

pub use slotcore::base::guards::Guard;

/// A field of a guard's line: `count`, `usec` or `active`.
#[track_caller]
pub fn figure(guard: Guard, info: &str, field: &str) -> u64 {
    let head = format!("guard_{}:", guard.row().name);
    let line = info.lines().find_map(|line| line.strip_prefix(&head)).unwrap_or_else(|| panic!("no {head} in {info}"));
    let value = line.split(',').find_map(|item| item.strip_prefix(field)?.strip_prefix('='));
    value.and_then(|value| value.parse().ok()).expect("the field is a number")
}

/// For the test of a guard's disaster.
#[track_caller]
pub fn assert_acted(guard: Guard, info: &str) {
    assert!(figure(guard, info, "count") > 0, "{guard:?} has not acted: {info}");
}

/// For the test of the ordinary load that comes nearest to that disaster.
#[track_caller]
pub fn assert_silent(guard: Guard, info: &str) {
    assert_eq!(figure(guard, info, "count"), 0, "{guard:?} has acted");
}
