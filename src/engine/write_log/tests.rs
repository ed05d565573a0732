//! The table in the module's comment, with a disk that the tests play.

use std::fs::File;

use super::*;
use crate::acl::Users;
use crate::base::client_ref::ClientRef;
use crate::base::lsn::FileLsn;
use crate::config::{AppendFsync, Config};
use crate::engine::core::Core;
use crate::persistence::aof::books::TailStatus;
use crate::persistence::aof::orders::{AppendFile, Asker, Durability, FileOrder, Succession, SwitchKind};
use crate::persistence::aof::writer::Operation;
use crate::runtime::detached_core;

const SLOT: Option<Slot> = Some(Slot::new(7));

struct Rig(Core);

fn file() -> Box<AppendFile> {
    let file = File::open("/dev/null").unwrap();
    Box::new(AppendFile { file, prefix: Default::default(), sequence: 1, length_bytes: 0, before_bytes: 0 })
}

impl Rig {
    fn new(appendfsync: AppendFsync) -> Rig {
        let mut rig =
            Rig(detached_core(Config { appendonly: true, appendfsync, ..Config::default() }, Users::default()));
        rig.0.set_journal(JournalReader::File, true);
        rig.step(Event::Opened(file()));
        rig
    }

    /// Returns the answers to askers that the event has made ready.
    fn step(&mut self, event: Event) -> Vec<bool> {
        let (log, inputs) = self.0.log_with_inputs();
        let inputs = Inputs { awaits_base: false, ..inputs };
        log.step(event, inputs);
        let answer = |action| if let Action::Answer { has_files, .. } = action { Some(has_files) } else { None };
        log.ready(inputs, TailStatus::Idle).actions.into_iter().filter_map(answer).collect()
    }

    fn end_iteration(&mut self, spares_disk: bool) -> Vec<bool> {
        self.0.log.end_batch();
        self.step(Event::IterationEnded { spares_disk })
    }

    /// Runs a request of a client of another core. Returns the file LSN that its reply waits for.
    fn request(&mut self, client_id: u64, keys: KeyScope) -> Option<FileLsn> {
        let scope = ReplyScope::new(&self.0.log, keys);
        if let KeyScope::Write(_) = keys {
            self.0.log.journal.record(0, [&b"DEL"[..], b"key"].into_iter());
            self.0.log.journal.close_unit();
        }
        let client = ClientRef { core: CoreId::new(1), index: 0, id: client_id };
        self.0.dependencies().end_request(client, scope, std::iter::empty());
        let mut awaited = None;
        self.0.log.empty_outbox(|lsn| awaited = lsn.file);
        awaited
    }

    fn write(&mut self) -> FileLsn {
        self.request(1, KeyScope::Write(SLOT)).expect("a write waits")
    }

    /// Lets the next operation succeed. Returns the answers.
    fn use_disk(&mut self) -> Vec<bool> {
        let event = match self.0.log.next_operation(false, |_, _| true).expect("an operation is due") {
            Operation::Write { slices, .. } => Event::Wrote(slices.map(<[u8]>::len).sum::<usize>() as i32),
            Operation::Sync { .. } => Event::Synced(0),
        };
        self.step(event)
    }

    fn ask(&mut self, durability: Durability) -> Vec<bool> {
        self.step(Event::Asked(Asker { core: CoreId::FIRST, ticket: 0 }, durability))
    }

    fn may_leave(&self, lsn: FileLsn) -> bool {
        self.0.log.positions().is_safe(lsn)
    }
}

#[test]
fn a_reply_leaves_after_the_write_and_with_always_after_the_fsync() {
    for (appendfsync, spares_disk, operations_count) in [
        (AppendFsync::No, false, 1),
        (AppendFsync::EverySecond, false, 1),
        (AppendFsync::Always, false, 2),
        (AppendFsync::Always, true, 1),
    ] {
        let mut rig = Rig::new(appendfsync);
        let lsn = rig.write();
        rig.end_iteration(spares_disk);
        for _ in 0..operations_count {
            assert!(!rig.may_leave(lsn), "{appendfsync:?}");
            rig.use_disk();
        }
        assert!(rig.may_leave(lsn), "{appendfsync:?}");
        assert_eq!(rig.0.log.positions().is_durable(lsn.number), operations_count == 2, "{appendfsync:?}");
    }
}

#[test]
fn a_copy_in_the_kernel_counts_as_written_but_not_for_always() {
    for (appendfsync, is_enough) in [(AppendFsync::EverySecond, true), (AppendFsync::Always, false)] {
        let mut rig = Rig::new(appendfsync);
        let lsn = rig.write();
        rig.end_iteration(false);
        assert_eq!(rig.0.log.copy_unwritten(|_| true), is_enough);
        rig.end_iteration(false);
        assert_eq!(rig.may_leave(lsn), is_enough);
    }
}

#[test]
fn a_read_waits_only_for_changes_of_its_slot() {
    let mut rig = Rig::new(AppendFsync::Always);
    let lsn = rig.write();
    assert_eq!(rig.request(2, KeyScope::Read(SLOT)), Some(lsn));
    assert_eq!(rig.request(3, KeyScope::Read(Some(Slot::new(8)))), None);
    assert_eq!(rig.request(4, KeyScope::Read(None)), Some(lsn));
}

#[test]
fn askers_are_answered_when_their_durability_is_reached() {
    let mut rig = Rig::new(AppendFsync::No);
    rig.write();
    assert!([rig.ask(Durability::Safe), rig.ask(Durability::DurableNow), rig.end_iteration(false)].concat().is_empty());
    assert_eq!([rig.use_disk(), rig.use_disk()], [[true]; 2]);
    assert_eq!(rig.ask(Durability::Durable), [true]);
}

#[test]
fn a_flush_is_durable_only_if_its_file_has_come() {
    for (order, has_files) in
        [(FileOrder::File { file: file(), succession: Succession::Replaces }, true), (FileOrder::End, false)]
    {
        let mut rig = Rig::new(AppendFsync::EverySecond);
        rig.step(Event::Switched(SwitchKind::Flush));
        assert!([rig.ask(Durability::Durable), rig.end_iteration(false)].concat().is_empty());
        rig.step(Event::Ordered { begun_at: 0, order });
        assert_eq!(rig.end_iteration(false), [has_files]);
    }
}

#[test]
fn nothing_is_committed_without_a_lease() {
    let point = CommitPoint { number: 9, lease_until_ms: 5, lacks_copies: false };
    assert_eq!([4999, 5000].map(|now_us| point.committed(now_us)), [9, 0]);
}
