//! Which thread makes the stores to a real tail, and where. The tests run its jobs themselves.

use std::path::PathBuf;

use super::segments::Excerpt;
use super::*;

/// A tail that was touched at the time 0, and its path.
fn mapped(name: &str) -> (Tail, PathBuf) {
    let path = PathBuf::from(format!("/dev/shm/slotcore-{name}-{}", std::process::id()));
    let state = State::Mapped(Box::new(TailFile::create(path.clone()).unwrap()));
    (Tail { state, sequence: 1, touched_until_us: TOUCH_LASTS_US, ..Tail::default() }, path)
}

/// Copies bytes that are new at these offsets. Returns true if the tail has taken them, and counts.
fn copy(tail: &mut Tail, offsets: std::ops::Range<u64>) -> bool {
    let State::Mapped(file) = &mut tail.state else { panic!("the core has no file") };
    let bytes = vec![7; (offsets.end - offsets.start) as usize];
    file.copy(1, &offsets, |_| std::iter::once(&bytes[..]))
}

fn write(tail: &mut Tail, offsets: std::ops::Range<u64>, now_us: u64) {
    tail.on_write_begun(FileEnd { sequence: 1, length_bytes: offsets.start });
    tail.on_write_ended((offsets.end - offsets.start) as i32, now_us);
}

#[test]
fn another_thread_notes_the_last_write_if_the_core_could_take_a_fault() {
    for (now_us, is_fsync_slow, needs_thread) in [(1, false, false), (TOUCH_LASTS_US, false, true), (1, true, true)] {
        let (mut tail, path) = mapped("owed");
        let claims_bytes = || Excerpt::read(&std::fs::read(&path).unwrap()).unwrap().is_some();
        copy(&mut tail, 0..10);
        write(&mut tail, 0..10, 0);
        assert!(copy(&mut tail, 10..20) && claims_bytes());
        if is_fsync_slow {
            tail.on_sync_begun();
            [0, 1_000_000, 1_000_000].into_iter().for_each(|now_us| tail.before_poll(|| now_us));
        }
        write(&mut tail, 10..20, now_us);
        assert_eq!(claims_bytes(), needs_thread);
        tail.next_job().into_iter().for_each(|job| job());
        assert!(!claims_bytes());
    }
}

#[test]
fn the_room_shrinks_with_the_load_and_grows_before_the_next_touch_is_due() {
    let (mut tail, _) = mapped("room");
    let finish_touch = |tail: &mut Tail, offset| {
        tail.next_job().expect("a touch has begun")();
        write(tail, offset..offset + 1, TOUCH_LASTS_US);
    };
    let large = SEGMENT_BYTES as u64 / 2;
    copy(&mut tail, 0..10);
    write(&mut tail, 0..10, TOUCH_LASTS_US);
    finish_touch(&mut tail, 10);
    copy(&mut tail, 11..20);
    write(&mut tail, 11..20, TOUCH_LASTS_US);
    assert!(copy(&mut tail, 20..30));
    write(&mut tail, 20..30, TOUCH_LASTS_US);
    assert!(!copy(&mut tail, 30..30 + large));
    assert!(tail.touched_until_us > TOUCH_LASTS_US);
    write(&mut tail, 30..30 + large, TOUCH_LASTS_US);
    assert_eq!(tail.touched_until_us, 0);
    tail.touch(TOUCH_LASTS_US);
    finish_touch(&mut tail, 30 + large);
    copy(&mut tail, 31 + large..40 + large);
    write(&mut tail, 31 + large..40 + large, TOUCH_LASTS_US);
    assert!(copy(&mut tail, 40 + large..40 + 2 * large));
    tail.remove();
    tail.next_job().expect("the file is removed")();
}
