//! One core's append-only files on a simulated disk: neither `kill -9` nor a power loss at any byte loses what was
//! promised.
//!
//! The core records numbered commands. This test plays core 0, which makes the files and keeps the manifest.

mod disk;

use std::collections::VecDeque;

use slotcore::base::clock::Clock;
use slotcore::base::core_id::CoreId;
use slotcore::base::random::Random;
use slotcore::config::{AppendFsync, Config};
use slotcore::engine::journal::Journal;
use slotcore::persistence::aof::format::{CommandReader, Step};
use slotcore::persistence::aof::orders::{AppendFile, FileReport, Order, SwitchKind};
use slotcore::persistence::aof::recorder::{Action, Asker, Conditions, KeyScope, Recorder};

use disk::{Disk, Ended, Faults};

const SEEDS_DEFAULT: u64 = 2000;
const TURNS: usize = 300;
/// After the last fault, everything is done within so many turns.
const HEALING_TURNS_MAX: usize = 20_000;

/// A reply, with the number of commands that had been recorded by then.
#[derive(Debug)]
enum Reply {
    Write(u32),
    Read(u32),
    Flush(u32),
}

/// The core has gone on to a file that is not made yet.
struct Switch {
    number: u64,
    is_safe: bool,
    /// For a flush: how many commands it has removed.
    removed: Option<u32>,
}

struct World {
    random: Random,
    now_ms: u64,
    config: Config,
    disk: Disk,
    journal: Journal,
    recorder: Recorder<usize, Reply>,
    /// The files that a start would read, and the number of their first command.
    manifest: Vec<usize>,
    first: u32,
    switches: VecDeque<Switch>,
    /// How many commands were recorded, how many must survive a crash, and how many must not.
    recorded: u32,
    promised: u32,
    removed: u32,
    /// How many commands must survive `kill -9`, once the replies of this turn have left.
    acknowledged: u32,
    /// Replies and askers that wait.
    waiting_count: u32,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let appendfsync = [AppendFsync::Always, AppendFsync::EverySecond, AppendFsync::No][random.below(3) as usize];
        let mut disk = Disk::default();
        disk.faults = Faults {
            short_writes: random.below(60),
            failed_writes: random.below(3) * 5,
            // With `no`, bytes are not kept for another attempt. A rewrite mends the file then.
            failed_syncs: if appendfsync == AppendFsync::No { 0 } else { random.below(3) * 10 },
            delay_ms_max: [5, 200, 3000][random.below(3) as usize],
        };
        let (file, mut recorder) = (disk.create(), Recorder::default());
        recorder.open(Box::new(AppendFile { file, length_bytes: 0, before_bytes: 0 }), 0);
        World {
            random,
            now_ms: 1,
            config: Config { appendfsync, ..Config::default() },
            disk,
            journal: Journal::default(),
            recorder,
            manifest: vec![file],
            first: 0,
            switches: VecDeque::new(),
            recorded: 0,
            promised: 0,
            removed: 0,
            acknowledged: 0,
            waiting_count: 0,
        }
    }

    fn clock(&self) -> Clock {
        Clock::at(self.now_ms as i64 * 1000, self.now_ms * 1000)
    }

    /// One turn of the core, in which `work` runs.
    fn turn(&mut self, work: impl FnOnce(&mut World)) {
        let pause_ms_max = if self.random.below(10) == 0 { 300 } else { 3 };
        self.now_ms += self.random.below(pause_ms_max);
        let clock = self.clock();
        while let Some(ended) = self.disk.next_ended(self.now_ms, &mut self.random) {
            match ended {
                Ended::Write(result) => self.recorder.wrote(result, 0, &self.journal, &clock),
                Ended::Sync(result) => self.recorder.synced(result, &self.journal, &clock),
            }
            self.follow_recorder();
        }
        work(self);
        if self.random.below(4) == 0 {
            self.make_file();
        }
        self.recorder.turn_ends(
            &mut self.journal,
            &clock,
            &self.config,
            Conditions { spares_disk: false, writers_count: 1 },
        );
        self.follow_recorder();
    }

    fn do_anything(&mut self) {
        match self.random.below(100) {
            0 => self.switch(SwitchKind::Flush),
            1..=2 => self.switch(SwitchKind::Cut),
            // With `no`, nothing leads to the fsync that WAITAOF waits for.
            3..=9 if self.config.appendfsync != AppendFsync::No => {
                self.waiting_count += 1;
                self.recorder.ask(self.journal.position(), Asker { core: CoreId::FIRST, ticket: self.recorded });
            }
            10..=15 => self.reply(KeyScope::Read(None), Reply::Read(self.recorded)),
            // A write that changes nothing.
            16..=20 => self.reply(KeyScope::Write(None), Reply::Write(self.recorded)),
            21..=70 => (0..=self.random.below(3)).for_each(|_| self.write()),
            _ => {}
        }
    }

    fn write(&mut self) {
        // A few commands are larger than a chunk of the backlog.
        let length = if self.random.below(2000) == 0 { 300_000 } else { self.random.below(40) };
        let (number, value) = (self.recorded.to_string(), vec![b'v'; length as usize]);
        self.journal.record(0, [b"SET", number.as_bytes(), &value].into_iter());
        self.journal.close_unit();
        self.recorded += 1;
        self.recorder.note_change(self.config.appendfsync, None, self.journal.position());
        self.reply(KeyScope::Write(None), Reply::Write(self.recorded));
    }

    fn reply(&mut self, keys: KeyScope, reply: Reply) {
        self.waiting_count += 1;
        let policy = self.config.appendfsync;
        let awaited = self.recorder.awaited_position(policy, keys, self.journal.position());
        match awaited.filter(|_| self.recorder.holds_replies(policy)) {
            Some(position) => self.recorder.hold(position, reply),
            None => self.release(reply),
        }
    }

    fn switch(&mut self, kind: SwitchKind) {
        self.recorder.switch(kind, &mut self.journal);
        self.journal.restart();
        if kind == SwitchKind::Flush {
            self.waiting_count += 1;
            self.recorder.hold(0, Reply::Flush(self.recorded));
        }
        self.take_actions();
    }

    /// Core 0 makes the next file that the core waits for, or gives its rewrite up.
    fn make_file(&mut self) {
        let gives_up = self.random.below(8) == 0;
        let Some(switch) = self.switches.pop_front_if(|switch| switch.is_safe || gives_up) else { return };
        if gives_up && switch.removed.is_none() {
            return self.recorder.take_order(0, Order::GoBack);
        }
        if let Some(removed) = switch.removed {
            (self.manifest, self.first) = (Vec::new(), removed);
        }
        let file = self.disk.create();
        self.manifest.push(file);
        let file = Box::new(AppendFile { file, length_bytes: 0, before_bytes: 0 });
        self.recorder.take_order(0, Order::File { file, replaces: switch.removed.is_some() });
    }

    fn follow_recorder(&mut self) {
        let clock = self.clock();
        while let Some(operation) = self.recorder.next_operation() {
            if let Some(result) = self.disk.begin(operation, self.now_ms, &mut self.random) {
                let blocked_ns = if self.random.below(50) == 0 { 20_000_000 } else { 2000 };
                self.recorder.wrote(result, blocked_ns, &self.journal, &clock);
            }
        }
        self.take_actions();
    }

    fn take_actions(&mut self) {
        while let Some(action) = self.recorder.next_action() {
            match action {
                Action::Release(reply) => self.release(reply),
                Action::Tell { asker, is_durable } => {
                    assert!(is_durable, "there are files all the time");
                    self.waiting_count -= 1;
                    self.promised = self.promised.max(asker.ticket);
                }
                Action::Report(FileReport::Switched { kind, number }) => {
                    let removed = (kind == SwitchKind::Flush).then_some(self.recorded);
                    self.switches.push_back(Switch { number, is_safe: removed.is_some(), removed });
                }
                Action::Report(FileReport::IsSafe { number }) => {
                    self.switches.iter_mut().for_each(|switch| switch.is_safe |= switch.number == number);
                }
                Action::Report(FileReport::Opened | FileReport::Failure(_) | FileReport::IsFull(_))
                | Action::Reached(_)
                | Action::Took { .. } => {}
                Action::Report(FileReport::HasDoubts | FileReport::Closed | FileReport::Size { .. })
                | Action::StopRecording => {
                    panic!("{action:?} has no cause")
                }
            }
        }
    }

    fn release(&mut self, reply: Reply) {
        self.waiting_count -= 1;
        match reply {
            Reply::Write(count) | Reply::Read(count) if self.config.appendfsync == AppendFsync::Always => {
                self.promised = self.promised.max(count);
            }
            Reply::Write(count) => self.acknowledged = self.acknowledged.max(count),
            Reply::Read(_) => {}
            Reply::Flush(count) => self.removed = count,
        }
    }

    /// Looks at what a start would find if the power failed now.
    fn check_crash(&mut self) {
        assert!(self.first >= self.removed, "an acknowledged flush is undone");
        let mut next = self.first;
        for (place, file) in self.manifest.iter().enumerate() {
            let mut bytes = self.disk.after_crash(*file, &mut self.random);
            // A failed fsync leaves a hole until its bytes are written again. Nothing from there on may have been promised.
            let hole = bytes.iter().position(|byte| *byte == 0).filter(|_| self.disk.faults.failed_syncs > 0);
            bytes.truncate(hole.unwrap_or(bytes.len()));
            let is_whole = read_on(&bytes, &mut next) && hole.is_none();
            assert!(is_whole || place + 1 == self.manifest.len(), "file {file} is damaged, and another follows");
        }
        assert!(next >= self.promised, "{} commands were promised, and {next} are there", self.promised);
    }

    /// Looks at what a start would find if the process were killed now. A write that the disk has refused is exempt.
    fn check_kill(&self) {
        let mut next = self.first;
        self.manifest.iter().for_each(|file| _ = read_on(self.disk.after_kill(*file), &mut next));
        let has_failures = self.disk.faults.failed_writes + self.disk.faults.failed_syncs > 0;
        let acknowledged = self.acknowledged;
        assert!(
            next >= acknowledged || has_failures,
            "{acknowledged} commands were acknowledged, and {next} are there"
        );
    }

    fn run_until(&mut self, what: &str, holds: impl Fn(&World) -> bool) {
        let comes = (0..HEALING_TURNS_MAX).any(|_| {
            self.turn(|_| ());
            holds(self)
        });
        assert!(comes, "never {what}");
    }
}

/// Reads the commands of a file, whose numbers must go on with `next`. Returns false if it has bytes behind the last one.
fn read_on(mut bytes: &[u8], next: &mut u32) -> bool {
    let mut reader = CommandReader::default();
    while let Ok(Step::Command { bytes: length }) = reader.next(bytes) {
        let args = reader.args(bytes);
        if &args[0] == b"SET" {
            assert_eq!(String::from_utf8_lossy(&args[1]), next.to_string(), "a command is missing, or there twice");
            assert!(args[2].iter().all(|byte| *byte == b'v'), "command {next} has a hole");
            *next += 1;
        }
        reader.pass();
        bytes = &bytes[length..];
    }
    bytes.is_empty()
}

fn live(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..TURNS {
        let promised = (world.promised, world.removed, world.manifest.len());
        let acknowledged = world.acknowledged;
        world.turn(|world| (0..=world.random.below(2)).for_each(|_| world.do_anything()));
        if acknowledged != world.acknowledged && world.random.below(4) == 0 {
            world.check_kill();
        }
        if promised != (world.promised, world.removed, world.manifest.len()) || world.random.below(30) == 0 {
            world.check_crash();
        }
    }
    world.disk.faults = Faults::default();
    world.run_until("are all answered", |world| world.waiting_count == 0 && world.switches.is_empty());
    world.recorder.begin_end();
    world.run_until("can the node end", |world| !world.recorder.delays_end());
    world.promised = world.recorded;
    world.check_crash();
}

#[test]
fn a_crash_at_any_byte_loses_nothing_that_was_promised() {
    crate::for_each_seed(SEEDS_DEFAULT, "append_only", live);
}
