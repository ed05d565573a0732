//! A migration sends a large stream or a module's value from a copy. The commands that change the value meanwhile are
//! kept here, and follow the copy.

use std::collections::{BTreeMap, VecDeque};

use crate::base::hash::HashMap;
use crate::engine::spec::{Group, Keys};
use crate::engine::table::table;
use crate::resp::{wire_bytes, write_request};

/// So many bytes of commands may be kept even for a smaller value.
const LIMIT_BYTES_MIN: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// Commands are kept in chunks, so that none is moved when more come.
const CHUNK_BYTES: usize = 32 << 10;

/// The kept commands, by database and key. A key is dropped if its commands cannot repeat its changes, or if they are
/// larger than its value. The value must be sent anew then.
#[derive(Default)]
pub struct KeptCommands(BTreeMap<usize, HashMap<Box<[u8]>, Backlog>>);

/// The commands of one key that have not been sent.
pub struct Backlog {
    chunks: VecDeque<Vec<u8>>,
    len_bytes: usize,
    limit_bytes: usize,
    /// Valkey lacks the commands that Redis 8 has added to streams.
    knows_new_commands: bool,
    /// What the last call of [`Backlog::send`] has left.
    left_bytes: usize,
}

impl KeptCommands {
    /// Begins to keep the commands of a key whose value has `value_bytes`, for a target that may be another server.
    pub fn begin(&mut self, db: usize, key: &[u8], value_bytes: usize, knows_new_commands: bool) {
        let limit_bytes = value_bytes.max(LIMIT_BYTES_MIN);
        let backlog =
            Backlog { chunks: VecDeque::new(), len_bytes: 0, limit_bytes, knows_new_commands, left_bytes: usize::MAX };
        self.0.entry(db).or_default().insert(key.into(), backlog);
    }

    /// Drops the commands of a key, and keeps no more.
    pub fn end(&mut self, db: usize, key: &[u8]) {
        self.0.entry(db).or_default().remove(key);
    }

    /// The commands of a key. `None` if they are not kept.
    pub fn of(&mut self, db: usize, key: &[u8]) -> Option<&mut Backlog> {
        self.0.get_mut(&db)?.get_mut(key)
    }

    /// The bytes of all kept commands.
    pub fn memory_bytes(&self) -> usize {
        self.0.values().flat_map(HashMap::values).map(|backlog| backlog.len_bytes).sum()
    }

    /// Takes in a command that is recorded. The keyspace sees what commands for any type do (`keyspace::followed`).
    pub(super) fn note(&mut self, db: usize, words: &[&[u8]]) {
        let Some(kept) = self.0.get_mut(&db).filter(|kept| !kept.is_empty()) else { return };
        let [name, second, ..] = *words else { return };
        let spec = table().find_recorded(name, Some(second)).map(|command| command.spec());
        let is_new = spec.is_some_and(|spec| spec.group == Group::Stream && spec.since.starts_with('8'));
        let mut keep = |key: &[u8], words: &[&[u8]]| match kept.get_mut(key) {
            Some(backlog) if backlog.len_bytes < backlog.limit_bytes && (backlog.knows_new_commands || !is_new) => {
                backlog.push(words)
            }
            _ => _ = kept.remove(key),
        };
        match spec.map(|spec| (spec.group, spec.keys)) {
            Some((Group::Generic, _)) => {}
            Some((_, Keys::At(at, _) | Keys::Range { first: at @ 1, last: 1, .. })) => {
                words.get(at).into_iter().for_each(|key| keep(key, words));
            }
            // The samples of TS.MADD do not depend on each other, and the target may lack the other series.
            Some((_, Keys::Range { first: 1, last: -1, step: 3, .. })) => {
                words[1..].as_chunks().0.iter().for_each(|&[key, time, value]| keep(key, &[name, key, time, value]));
            }
            _ => words[1..].iter().for_each(|word| _ = kept.remove(*word)),
        }
    }
}

impl Backlog {
    /// Moves the oldest commands to `out`: more than have come since the last call, so that no writer can outrun the
    /// sender. Returns true if some are left.
    pub fn send(&mut self, out: &mut Vec<u8>) -> bool {
        while let Some(chunk) = self.chunks.pop_front() {
            out.extend_from_slice(&chunk);
            self.len_bytes -= chunk.len();
            if self.len_bytes + CHUNK_BYTES / 2 <= self.left_bytes {
                break;
            }
        }
        self.left_bytes = self.len_bytes;
        self.len_bytes > 0
    }

    fn push(&mut self, words: &[&[u8]]) {
        let bytes = wire_bytes(words.len(), words.iter().map(|word| word.len()));
        let has_room = |chunk: &mut Vec<u8>| chunk.len() + bytes <= CHUNK_BYTES;
        let mut chunk = self.chunks.pop_back_if(has_room).unwrap_or_default();
        if chunk.is_empty() {
            // A full chunk may wait for long.
            self.chunks.back_mut().into_iter().for_each(Vec::shrink_to_fit);
            chunk.reserve_exact(bytes);
        }
        self.len_bytes -= chunk.len();
        write_request(&mut chunk, words.iter().copied());
        self.len_bytes += chunk.len();
        self.chunks.push_back(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADD: [&[u8]; 5] = [b"XADD", b"s", b"1-1", b"field", &[b'x'; 1000]];

    #[test]
    fn commands_are_counted_and_dropped_when_they_outgrow_their_value() {
        let mut kept = KeptCommands::default();
        kept.begin(0, b"s", 2 * LIMIT_BYTES_MIN, true);
        (0..LIMIT_BYTES_MIN / 700).for_each(|_| kept.note(0, &ADD));
        assert!(kept.memory_bytes() > LIMIT_BYTES_MIN);
        (0..LIMIT_BYTES_MIN / 700).for_each(|_| kept.note(0, &ADD));
        assert!(kept.of(0, b"s").is_none() && kept.memory_bytes() == 0);
    }

    #[test]
    fn a_command_that_the_target_may_lack_makes_the_stream_begin_anew() {
        for knows_new_commands in [true, false] {
            let mut kept = KeptCommands::default();
            kept.begin(0, b"s", 0, knows_new_commands);
            kept.note(0, &ADD);
            assert!(kept.of(0, b"s").is_some());
            kept.note(0, &[b"XCFGSET", b"s", b"IDMP-MAXSIZE", b"5"]);
            assert_eq!(kept.of(0, b"s").is_some(), knows_new_commands);
        }
    }

    #[test]
    fn a_series_gets_only_its_own_samples_of_a_command_for_several() {
        let (mut kept, mut expected, mut out) = (KeptCommands::default(), Vec::new(), Vec::new());
        kept.begin(0, b"s", 0, true);
        kept.note(0, &[b"TS.MADD", b"other", b"1", b"2", b"s", b"3", b"4"]);
        write_request(&mut expected, [&b"TS.MADD"[..], b"s", b"3", b"4"].into_iter());
        assert!(!kept.of(0, b"s").expect("it is kept").send(&mut out) && out == expected);
    }

    #[test]
    fn a_backlog_goes_in_order_and_in_steps_although_a_writer_is_faster_than_a_chunk() {
        let (mut kept, mut expected, mut out) = (KeptCommands::default(), Vec::new(), Vec::new());
        kept.begin(0, b"s", 0, true);
        let mut write = |kept: &mut KeptCommands, count| {
            let create: [&[u8]; 5] = [b"XGROUP", b"CREATE", b"s", b"g", b"0"];
            for words in std::iter::repeat_n(ADD, count).chain([create]) {
                kept.note(0, &words);
                kept.note(1, &words);
                write_request(&mut expected, words.into_iter());
            }
        };
        write(&mut kept, 600);
        let is_level = (0..40).any(|_| {
            write(&mut kept, 100);
            let before = out.len();
            let has_more = kept.of(0, b"s").expect("it is kept").send(&mut out);
            assert!(out.len() - before < 200_000);
            !has_more
        });
        assert!(is_level && out == expected);
    }
}
