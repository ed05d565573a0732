//! Who may log in where. A user is its password, and a line of a file is that password or `None`.

use std::collections::{BTreeMap, BTreeSet};

pub type Passwords = BTreeMap<&'static str, u64>;

/// The last command for a name. The sets of members say who has saved it, or has read or changed its file since.
#[derive(Default)]
pub struct Command {
    pub line: Option<u64>,
    pub overridden: BTreeSet<Option<u64>>,
    pub is_load: bool,
    pub saved_by: BTreeSet<usize>,
    pub saved_since_load: BTreeSet<usize>,
    pub read_by: BTreeSet<usize>,
}

/// `files` is what each member has last read or written.
#[derive(Default)]
pub struct Oracle {
    pub files: [Passwords; 3],
    pub commands: BTreeMap<&'static str, Command>,
}

impl Oracle {
    pub fn password(&self, member: usize, name: &str) -> Option<u64> {
        let line = self.files[member].get(name).copied();
        self.commands.get(name).filter(|last| last.overridden.contains(&line)).map_or(line, |last| last.line)
    }

    pub fn command(&mut self, name: &'static str, line: Option<u64>, is_load: bool) {
        let Command { mut overridden, mut saved_since_load, .. } = self.commands.remove(name).unwrap_or_default();
        overridden.extend(self.files.iter().map(|file| file.get(name).copied()).chain([line]));
        saved_since_load.retain(|_| !is_load);
        self.commands.insert(name, Command { line, overridden, is_load, saved_since_load, ..Command::default() });
    }

    pub fn read(&mut self, member: usize, file: Passwords) {
        self.files[member] = file;
        self.commands.values_mut().for_each(|last| _ = last.read_by.insert(member));
    }

    pub fn save(&mut self, member: usize, file: Passwords) {
        for (_, last) in self.commands.iter_mut().filter(|(name, last)| file.get(*name) == last.line.as_ref()) {
            last.saved_by.insert(member);
            last.saved_since_load.insert(member);
        }
        if file != self.files[member] {
            self.read(member, file);
        }
    }

    pub fn forget_commands(&mut self) {
        self.commands.retain(|name, Command { line, overridden, is_load, saved_by, read_by, .. }| {
            let lines = self.files.each_ref().map(|file| file.get(name).copied());
            let is_removed = |at: usize| lines[at].is_none() && saved_by.contains(&at);
            let overrides = (0..3).any(|at| lines[at] != *line && overridden.contains(&lines[at]) && !is_removed(at));
            let is_only_saved = saved_by.len() == 3 || !saved_by.is_empty() && saved_by.union(read_by).count() < 3;
            let is_taken_back = *is_load && read_by.len() == 3 && !lines.contains(line);
            overrides && !is_taken_back || lines == [*line; 3] && is_only_saved
        });
    }
}
