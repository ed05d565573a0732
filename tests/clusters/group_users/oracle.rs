//! Who may log in where. A user is its password, and a line of a file is that password or `None`.

use std::collections::{BTreeMap, BTreeSet};

pub type Passwords = BTreeMap<&'static str, u64>;
/// The last command's line, the lines that it overrides, and the members whose files have changed since: true if they saved it.
type Command = (Option<u64>, BTreeSet<Option<u64>>, BTreeMap<usize, bool>);

/// `files` is what each member has last read or written.
#[derive(Default)]
pub struct Oracle {
    pub files: [Passwords; 3],
    pub commands: BTreeMap<&'static str, Command>,
}

impl Oracle {
    pub fn password(&self, member: usize, name: &str) -> Option<u64> {
        let line = self.files[member].get(name).copied();
        self.commands.get(name).filter(|(_, overridden, _)| overridden.contains(&line)).map_or(line, |(set, ..)| *set)
    }

    pub fn command(&mut self, name: &'static str, line: Option<u64>) {
        let (set, overridden, changed) = self.commands.entry(name).or_default();
        overridden.extend(self.files.iter().map(|file| file.get(name).copied()).chain([line]));
        (*set, *changed) = (line, BTreeMap::new());
    }

    pub fn read(&mut self, member: usize, file: Passwords) {
        if std::mem::replace(&mut self.files[member], file) != self.files[member] {
            self.commands.values_mut().for_each(|(.., changed)| _ = changed.entry(member).or_insert(false));
        }
    }

    pub fn save(&mut self, member: usize, file: Passwords) {
        let saved = self.commands.iter_mut().filter(|(name, (set, ..))| file.get(*name) == set.as_ref());
        saved.for_each(|(_, (.., changed))| _ = changed.insert(member, true));
        self.read(member, file);
    }

    /// A command stays while it overrides a member that has not saved it, or while only saves have brought it into the files.
    pub fn forget_commands(&mut self) {
        self.commands.retain(|name, (set, overridden, changed)| {
            let (line, has_saved) =
                (|at: usize| self.files[at].get(name).copied(), |at| changed.get(&at) == Some(&true));
            (0..3).any(|at| line(at) != *set && overridden.contains(&line(at)) && !has_saved(at))
                || (0..3).all(|at| line(at) == *set)
                    && (0..3).any(has_saved)
                    && ((0..3).all(has_saved) || changed.len() < 3)
        });
    }
}
