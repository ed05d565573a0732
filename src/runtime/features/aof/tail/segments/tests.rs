//! A simulation of a tail and its files: kills between any two stores, losses of power, and changes by other programs.

use super::*;
use crate::base::random::Random;

const SEEDS_COUNT: u64 = 1000;
const SEGMENT_BYTES: usize = 128;
/// A loss of power keeps or loses so many bytes of the tail together.
const SECTOR_BYTES: usize = 96;

/// Each state that the tail has had, and the room in its segments.
struct States(Vec<Vec<u8>>, usize);

impl Memory for States {
    fn len_bytes(&self) -> usize {
        self.0[0].len()
    }

    fn store(&mut self, position: usize, bytes: &[u8]) {
        let is_inside = |range: &Range<usize>| range.start <= position && position + bytes.len() <= range.end;
        assert!(used_ranges(self.len_bytes(), self.1).iter().any(is_inside), "a store is outside of the room");
        let mut next = self.0.last().unwrap().clone();
        next[..].store(position, bytes);
        self.0.push(next);
    }
}

#[derive(Default)]
struct AppendedFile {
    recorded: Vec<u8>,
    /// What the kernel has, what the core knows it to have, and what clients were told.
    length: usize,
    confirmed: usize,
    acknowledged: usize,
}

struct World {
    random: Random,
    states: States,
    segments: Segments,
    /// The first one has the sequence 1.
    files: Vec<AppendedFile>,
    changes_room: bool,
}

impl World {
    /// Runs some steps, and checks a kill after each store. From the seed `SEEDS_COUNT` on, the room changes too.
    fn run(seed: u64) -> World {
        let states = States(vec![empty_tail(SEGMENT_BYTES)], SEGMENT_BYTES);
        let files = vec![AppendedFile::default()];
        let changes_room = seed >= SEEDS_COUNT;
        let mut world = World { random: Random::new(seed), states, segments: Segments::default(), files, changes_room };
        for _ in 0..1 + world.below(150) {
            let first = world.states.0.len() - 1;
            let acknowledged = world.step();
            world.states.0[first..].iter().for_each(|tail| world.check_kill(tail, seed));
            let file = world.files.last_mut().unwrap();
            file.acknowledged = file.acknowledged.max(acknowledged);
            world.check_kill(world.states.0.last().unwrap(), seed);
        }
        world
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }

    /// Returns up to where replies may leave now.
    fn step(&mut self) -> usize {
        let [kind, small, large] = [20, 24, 100].map(|end| self.below(end));
        if self.changes_room && self.below(10) == 0 {
            self.states.1 = SEGMENT_BYTES >> self.below(3);
        }
        let room_bytes = self.states.1;
        let sequence = self.files.len() as u64;
        let file = self.files.last_mut().unwrap();
        match kind {
            0 if file.confirmed == file.recorded.len() => self.files.push(AppendedFile::default()),
            0..5 => file.length = file.recorded.len().min(file.length + 4 * large),
            5..9 => {
                file.confirmed = file.length;
                self.segments.note_written(FileEnd { sequence, length_bytes: file.length as u64 });
                if kind != 5 {
                    self.segments.store_owed(&mut self.states);
                }
                return file.confirmed;
            }
            _ => {
                file.recorded.extend((0..=if kind == 9 { large } else { small }).map(|_| self.random.next_u32() as u8));
                let unwritten = file.confirmed as u64..file.recorded.len() as u64;
                let slices_from = |offset| file.recorded[offset as usize..].chunks(16);
                if kind != 10 && self.segments.copy(&mut self.states, room_bytes, sequence, &unwritten, slices_from) {
                    return file.recorded.len();
                }
            }
        }
        0
    }

    fn check_kill(&self, tail: &[u8], seed: u64) {
        assert!(Excerpt::read(tail).is_ok(), "seed {seed}");
        for (file, sequence) in self.files.iter().zip(1..) {
            let added = added(tail, sequence, &file.recorded[..file.length]);
            assert!(file.recorded[file.length..].starts_with(&added), "seed {seed}");
            assert!(file.length + added.len() >= file.acknowledged, "seed {seed}");
        }
    }

    /// A tail whose sectors are of different ages.
    fn tail_after_loss_of_power(&mut self) -> Vec<u8> {
        let oldest = self.below(self.states.0.len());
        let mut tail = self.states.0[oldest].clone();
        for (index, sector) in tail.chunks_mut(SECTOR_BYTES).enumerate() {
            let age = oldest + self.below(2) * self.below(self.states.0.len() - oldest);
            sector.copy_from_slice(&self.states.0[age][index * SECTOR_BYTES..][..sector.len()]);
        }
        tail
    }
}

/// What a start adds to this file.
fn added(tail: &[u8], sequence: u64, file: &[u8]) -> Vec<u8> {
    let excerpt = Excerpt::read(tail).ok().flatten().filter(|excerpt| excerpt.sequence == sequence);
    excerpt.and_then(|own| Some(own.missing_after(file.get(own.start as usize..)?)?.to_vec())).unwrap_or_default()
}

#[test]
fn a_kill_at_any_store_loses_nothing_that_was_acknowledged() {
    let needs_tail = |seed: &u64| World::run(*seed).files.iter().any(|file| file.acknowledged > file.length);
    assert!((0..SEEDS_COUNT).filter(needs_tail).count() > 300);
}

#[test]
fn while_the_room_changes_no_store_leaves_it_and_a_kill_loses_nothing() {
    let needs_tail = |seed: &u64| World::run(*seed).files.iter().any(|file| file.acknowledged > file.length);
    assert!((SEEDS_COUNT..2 * SEEDS_COUNT).filter(needs_tail).count() > 100);
}

#[test]
fn after_a_loss_of_power_a_tail_adds_nothing_or_exactly_what_came_next() {
    for seed in 0..SEEDS_COUNT {
        let mut world = World::run(seed);
        let tail = world.tail_after_loss_of_power();
        for (file, sequence) in world.files.iter().zip(1..) {
            for (kept, lost) in (0..=file.length).step_by(3).map(|length| file.recorded.split_at(length)) {
                assert!(lost.starts_with(&added(&tail, sequence, kept)), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_tail_adds_nothing_to_a_file_that_was_cut_replaced_or_continued() {
    for seed in 0..SEEDS_COUNT {
        let mut world = World::run(seed);
        world.segments.store_owed(&mut world.states);
        let AppendedFile { recorded, length, confirmed, .. } = world.files.last().unwrap();
        let other: Vec<u8> = recorded.iter().map(|byte| !byte).collect();
        let continued = [&recorded[..*length], &other[*length..other.len().min(length + 2)]].concat();
        for file in [&recorded[..confirmed.saturating_sub(1)], &other[..*length], &continued] {
            assert!(added(world.states.0.last().unwrap(), world.files.len() as u64, file).is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn a_damaged_tail_is_reported_or_adds_the_same() {
    for seed in 0..20 {
        let world = World::run(seed);
        let whole = world.states.0.last().unwrap();
        let file = world.files.last().unwrap();
        let added = |tail: &[u8]| added(tail, world.files.len() as u64, &file.recorded[..file.length]);
        for position in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[position] ^= 1 << (seed % 8);
            for tail in [&flipped, &whole[..position.max(HEAD_BYTES - 1)]] {
                assert!(Excerpt::read(tail).is_err() || added(tail) == added(whole), "seed {seed}, byte {position}");
            }
        }
    }
}
