//! The order in which the sections of several append-only files are replayed.
//!
//! The data are defined by the files one after the other. But each core has written its own file, so that order would
//! keep one core busy at a time. Instead the files take turns. A file begins when the earlier ones are past their last
//! command for any of its slots. So each slot still gets its commands in the order of the files.

use std::collections::{BTreeMap, VecDeque};

use crate::base::slot::{SLOTS_COUNT, Slot};

/// Subjects have numbers: the slots, and then the libraries.
const SUBJECTS_COUNT: usize = SLOTS_COUNT + 1;

/// What a command may read or change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Slot(Slot),
    /// The libraries of functions.
    Libraries,
    Everything,
}

/// The offset of a file's last command for each subject.
pub struct Reach {
    by_subject: Vec<Option<u64>>,
    of_everything: Option<u64>,
}

impl Default for Reach {
    fn default() -> Reach {
        Reach { by_subject: vec![None; SUBJECTS_COUNT], of_everything: None }
    }
}

impl Reach {
    /// The next command of the file begins at `offset`.
    #[inline]
    pub fn note(&mut self, subject: Subject, offset: u64) {
        match subject {
            Subject::Slot(slot) => self.by_subject[slot.index()] = Some(offset),
            Subject::Libraries => self.by_subject[SLOTS_COUNT] = Some(offset),
            Subject::Everything => self.of_everything = Some(offset),
        }
    }
}

/// One file. `S` is a section.
pub struct Track<S> {
    /// The sections that have not had their turn, with their offsets.
    sections: VecDeque<(u64, S)>,
    /// The numbers of its subjects, each with the offset of the last command for it.
    subjects: Vec<(usize, u64)>,
}

impl<S> Track<S> {
    /// `sections` have their offsets, which must rise.
    pub fn new(sections: Vec<(u64, S)>, reach: &Reach) -> Track<S> {
        let last_offsets = reach.by_subject.iter().map(|offset| reach.of_everything.max(*offset));
        let subjects = last_offsets.enumerate().filter_map(|(subject, offset)| Some((subject, offset?))).collect();
        Track { sections: sections.into(), subjects }
    }

    fn is_past(&self, offset: u64) -> bool {
        self.sections.front().is_none_or(|(next, _)| *next > offset)
    }
}

/// Returns the sections of all `tracks`, which are in the order of their files.
pub fn interleave<S>(mut tracks: Vec<Track<S>>) -> Vec<S> {
    // A file with nothing but an unfinished transaction would count as past, and so hide the files before it.
    tracks.retain(|track| !track.sections.is_empty());
    let mut unfinished: VecDeque<_> = prerequisites(&tracks).into_iter().enumerate().collect();
    let mut order = Vec::new();
    while let Some((own, mut awaited)) = unfinished.pop_front() {
        awaited.retain(|earlier, offset| !tracks[*earlier].is_past(*offset));
        if awaited.is_empty() {
            let Some((_, section)) = tracks[own].sections.pop_front() else { continue };
            order.push(section);
        }
        unfinished.push_back((own, awaited));
    }
    order
}

/// For each track: the earlier tracks that it waits for, and the offsets that they must be past.
fn prerequisites<S>(tracks: &[Track<S>]) -> Vec<BTreeMap<usize, u64>> {
    let mut last_commands = vec![None; SUBJECTS_COUNT];
    let mut all = vec![BTreeMap::new(); tracks.len()];
    for (own, track) in tracks.iter().enumerate() {
        for (subject, own_offset) in &track.subjects {
            if let Some((earlier, offset)) = last_commands[*subject].replace((own, *own_offset)) {
                let awaited = all[own].entry(earlier).or_insert(offset);
                *awaited = offset.max(*awaited);
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each character is a section with one command: `*` for everything, `L` for the libraries, any other for its slot.
    /// Those behind a blank are in an unfinished transaction. Returns the file, the offset and the character of each.
    fn order(files: &[impl AsRef<str>]) -> Vec<(usize, u64, char)> {
        let tracks = files.iter().enumerate().map(|(file, text)| {
            let commands = (0..).zip(text.as_ref().chars());
            let mut reach = Reach::default();
            commands.clone().for_each(|(offset, name)| match name {
                '*' => reach.note(Subject::Everything, offset),
                'L' => reach.note(Subject::Libraries, offset),
                ' ' => {}
                _ => reach.note(Subject::Slot(Slot::new(name as u16)), offset),
            });
            let whole = commands.take_while(|(_, name)| *name != ' ');
            Track::new(whole.map(|(offset, name)| (offset, (file, offset, name))).collect(), &reach)
        });
        interleave(tracks.collect())
    }

    #[test]
    fn files_take_turns_as_soon_as_their_slots_allow() {
        for (files, expected) in [
            (&["aaL", "bbb", "cc"][..], "abcabcLb"),
            (&["abaa", "bcc"], "abbacac"),
            (&["aa", "bb", "*", "aa", "bb"], "abab*abab"),
            (&["bba", " a", "ca"], "bbaca"),
        ] {
            assert_eq!(order(files).iter().map(|(_, _, name)| name).collect::<String>(), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn each_subject_keeps_the_order_of_the_files(files in proptest::collection::vec("[a-hL* ]{0,5}", 0..6)) {
            let order = order(&files);
            prop_assert_eq!(order.len(), files.iter().map(|text| text.find(' ').unwrap_or(text.len())).sum::<usize>());
            for subject in "abcdefghL".chars() {
                prop_assert!(order.iter().filter(|(_, _, name)| [subject, '*'].contains(name)).is_sorted());
            }
        }
    }
}
