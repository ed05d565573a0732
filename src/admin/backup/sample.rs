//! A count of keys or other things, with the first few names. Its memory is bounded.

use crate::admin::monitor::text::printable;
use crate::admin::output::keys;

const NAMES_MAX: usize = 5;

#[derive(Default)]
pub struct Sample {
    count: u64,
    /// In quotes, and safe to show.
    names: Vec<String>,
}

impl Sample {
    pub fn add(&mut self, name: &[u8]) {
        self.add_key(0, name);
    }

    /// Adds a key of the target's database `db`.
    pub fn add_key(&mut self, db: u64, key: &[u8]) {
        self.count += 1;
        if self.names.len() < NAMES_MAX {
            let place = if db == 0 { String::new() } else { format!(" in database {db}") };
            self.names.push(format!("'{}'{place}", printable(key)));
        }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// `'a', 'b'`, with `, ...` if there are more.
    pub fn names(&self) -> String {
        self.names.join(", ") + if self.count > self.names.len() as u64 { ", ..." } else { "" }
    }

    /// `2 keys ('a', 'b')`.
    pub fn as_keys(&self) -> String {
        if self.is_empty() { keys(0) } else { format!("{} ({})", keys(self.count), self.names()) }
    }

    /// `the key 'a'`, or `2 keys ('a', 'b')`.
    pub fn described(&self, [singular, plural]: [&str; 2]) -> String {
        match self.count {
            1 => format!("the {singular} {}", self.names()),
            count => format!("{count} {plural} ({})", self.names()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_names_are_kept_and_they_are_safe_to_show() {
        let mut sample = Sample::default();
        sample.add_key(3, b"\x1b[2J");
        assert_eq!(sample.described(["key", "keys"]), r"the key '\x1b[2J' in database 3");
        b"abcdef".chunks(1).for_each(|name| sample.add(name));
        assert_eq!(sample.as_keys(), r"7 keys ('\x1b[2J' in database 3, 'a', 'b', 'c', 'd', ...)");
    }
}
