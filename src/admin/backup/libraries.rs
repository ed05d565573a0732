//! Copies libraries of functions to all primaries of the target.
//!
//! The target's own libraries are never deleted, and are overwritten only with `--cluster-replace`. Each shard of a
//! source sends the same changes, so every change can be repeated.

use std::collections::BTreeSet;

use super::loader::{conflict, show_command};
use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::admin::trees::CollectTree;
use crate::base::words::split_words;
use crate::config::RdbVersionCheck;
use crate::persistence::rdb::payload;

pub struct Libraries {
    /// Whether the target's own libraries may be overwritten.
    replaces: bool,
    /// The code of the libraries in the snapshots.
    in_snapshots: BTreeSet<Vec<u8>>,
    /// The names of the target's libraries that came from the source.
    copied: BTreeSet<Vec<u8>>,
}

impl Libraries {
    pub fn new(replaces: bool) -> Libraries {
        Libraries { replaces, in_snapshots: BTreeSet::new(), copied: BTreeSet::new() }
    }

    /// How many different libraries the snapshots had.
    pub fn count(&self) -> usize {
        self.in_snapshots.len()
    }

    /// Loads a library of a snapshot.
    ///
    /// # Errors
    /// The target has it with other code, refuses it, or is gone.
    pub fn load(&mut self, code: &[u8], pipeline: &mut Pipeline) -> Result<(), Failure> {
        if self.in_snapshots.insert(code.to_vec()) { self.send(code, self.replaces, pipeline) } else { Ok(()) }
    }

    /// Applies a FUNCTION command of the source.
    ///
    /// # Errors
    /// Those of `load`, or the command is unknown or damaged.
    pub fn apply(&mut self, words: &[Vec<u8>], pipeline: &mut Pipeline) -> Result<(), Failure> {
        let unreadable =
            || Failure::line(format!("the source has run '{}', which cannot be read", show_command(words)));
        let [_, subcommand, arguments @ ..] = words else { return Err(unreadable()) };
        let (deleted, loaded): (BTreeSet<Vec<u8>>, Vec<Vec<u8>>) =
            match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
                (b"LOAD", [.., code]) => (BTreeSet::new(), vec![code.clone()]),
                (b"DELETE", [name]) => (std::iter::once(name.clone()).collect_tree(), Vec::new()),
                (b"FLUSH", _) => (self.copied.clone(), Vec::new()),
                (b"RESTORE", [dump, policy @ ..]) => {
                    let sealed = payload::open_with(dump, true, RdbVersionCheck::Relaxed).map_err(|_| unreadable())?;
                    let codes = sealed.functions().map_err(|_| unreadable())?;
                    // The old versions go first, since a function may have moved to another library.
                    match policy.iter().any(|word| word.eq_ignore_ascii_case(b"FLUSH")) {
                        true => (self.copied.clone(), codes),
                        false => (codes.iter().map(|code| name_of(code)).collect_tree(), codes),
                    }
                }
                _ => return Err(unreadable()),
            };
        for name in &deleted {
            self.delete(name, pipeline)?;
        }
        for code in &loaded {
            let replaces = self.replaces || self.copied.contains(&name_of(code));
            self.send(code, replaces, pipeline)?;
        }
        Ok(())
    }

    fn send(&mut self, code: &[u8], replaces: bool, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let words: &[&[u8]] =
            if replaces { &[b"FUNCTION", b"LOAD", b"REPLACE", code] } else { &[b"FUNCTION", b"LOAD", code] };
        for (node, reply) in pipeline.change_primaries(words)? {
            let Reply::Error(_) = reply else { continue };
            let error = reply.text();
            if !(error.starts_with("ERR Library") && error.ends_with("already exists")) {
                let library = printable(first_line(code));
                return Err(Failure::line(format!("{node} refuses the library '{library}': {error}")));
            }
            let listed = pipeline.ask(&node, &[b"FUNCTION", b"LIST", b"WITHCODE"])?;
            if !listed.items().iter().filter_map(|library| library.field("library_code")).any(|own| own.bytes() == code)
            {
                return Err(conflict("library", first_line(code)));
            }
        }
        self.copied.insert(name_of(code));
        Ok(())
    }

    /// Deletes a library if it came from the source.
    fn delete(&mut self, name: &[u8], pipeline: &mut Pipeline) -> Result<(), Failure> {
        if !self.copied.remove(name) {
            return Ok(());
        }
        for (node, reply) in pipeline.change_primaries(&[b"FUNCTION", b"DELETE", name])? {
            if matches!(&reply, Reply::Error(error) if error != b"ERR Library not found") {
                let (name, error) = (printable(name), reply.text());
                return Err(Failure::line(format!("{node} refuses to delete the library '{name}': {error}")));
            }
        }
        Ok(())
    }
}

pub fn first_line(code: &[u8]) -> &[u8] {
    code.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

/// The name in a first line such as `#!lua name=tools`. Empty if it has none, and the target then refuses the code.
pub fn name_of(code: &[u8]) -> Vec<u8> {
    const PREFIX: &[u8] = b"name=";
    let words = split_words(first_line(code)).unwrap_or_default();
    let mut options = words.iter().filter_map(|word| word.split_at_checked(PREFIX.len()));
    options.find(|(start, _)| start.eq_ignore_ascii_case(PREFIX)).map(|(_, name)| name.to_vec()).unwrap_or_default()
}
