//! Brings the state into nodes.conf and the users file, and writes only what has changed of a group's users.
//!
//! If nothing but commands for users has changed, nodes.conf gets another `vars` line with these. Each such line repeats the
//! epochs, because a reader takes those of the last one. The file is replaced for any other change, and once the added lines
//! would be larger than the rest. So a start reads at most twice what it needs.

use std::collections::BTreeSet;
use std::io;

use super::file::NodesFile;
use super::group_users::{GroupUsers, STATE_VARIABLE, StoredUsers};

const VARS: &str = "vars ";
/// `vars currentEpoch N lastVoteEpoch N`
const EPOCH_WORDS_COUNT: usize = 5;
/// The words of a node's line that mean nothing after a restart: the times of its ping and its pong, and the state of its link.
const CONTACT_PLACES: [usize; 3] = [4, 5, 7];

/// The state at one moment, as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Content {
    /// The text of nodes.conf without the variables of users, and without the end of its last line.
    pub(super) nodes: String,
    pub(super) users: StoredUsers,
}

/// The files, and what they have.
pub(super) struct Journal {
    file: NodesFile,
    /// `None` if the next write must replace nodes.conf.
    written: Option<Written>,
    /// The digests of the lines in the users file.
    cached_digests: BTreeSet<u64>,
}

struct Written {
    content: Content,
    /// How much may be added to the file.
    room_bytes: usize,
}

impl Content {
    /// The whole text of nodes.conf.
    pub fn text(&self) -> String {
        [&self.nodes, &self.users.variables(), "\n"].concat()
    }

    /// The line that turns a file with `earlier` into one with this content. Empty if they are alike, `None` if there is none.
    fn line_since(&self, earlier: &Content) -> Option<String> {
        let variable = self.users.variable_since(&earlier.users)?;
        if !self.lasting_words().eq(earlier.lasting_words()) {
            return None;
        }
        let epochs: Vec<&str> = self.nodes.lines().next_back()?.split(' ').take(EPOCH_WORDS_COUNT).collect();
        Some(if variable.is_empty() { variable } else { format!("{}{variable}\n", epochs.join(" ")) })
    }

    fn lasting_words(&self) -> impl Iterator<Item = &str> {
        self.nodes.lines().flat_map(|line| {
            let lasts = move |place: &usize| line.starts_with(VARS) || !CONTACT_PLACES.contains(place);
            line.split(' ').enumerate().filter(move |(place, _)| lasts(place)).map(|(_, word)| word)
        })
    }
}

impl Journal {
    /// Completes the `users` that nodes.conf has with those of the users file.
    pub fn open(file: NodesFile, users: &mut GroupUsers) -> Journal {
        let cached = file.read_users().unwrap_or_else(|error| {
            tracing::warn!("Can't read the users file beside the cluster config file: {error}");
            Vec::new()
        });
        Journal { cached_digests: users.read_users_file(&cached), file, written: None }
    }

    pub fn file(&self) -> &NodesFile {
        &self.file
    }

    /// Stores the content, and waits for the disk if `is_synced`. See [`NodesFile::replace`] for a write that does not.
    ///
    /// # Errors
    /// When the system says so; the old content stays.
    pub fn write(&mut self, content: Content, is_synced: bool) -> io::Result<()> {
        let written = self.written.take();
        let digests = content.users.cached_digests();
        if digests != self.cached_digests {
            self.file.save_users((!digests.is_empty()).then(|| content.users.users_file()).as_deref())?;
            self.cached_digests = digests;
        }
        let addition = written.and_then(|written| {
            let line = content.line_since(&written.content)?;
            Some((written.room_bytes.checked_sub(line.len())?, line))
        });
        let room_bytes = match addition {
            Some((room_bytes, line)) if self.file.can_append(line.as_bytes(), is_synced) => {
                self.file.append(line.as_bytes(), is_synced)?;
                room_bytes
            }
            _ => {
                let text = content.text();
                if is_synced { self.file.save(text.as_bytes()) } else { self.file.replace(text.as_bytes()) }?;
                text.len()
            }
        };
        self.written = Some(Written { content, room_bytes });
        Ok(())
    }
}

/// The text of nodes.conf up to the first added line that a crash has cut, or has left with zeros.
pub(super) fn without_torn_end(text: &[u8]) -> &[u8] {
    let mut length = 0;
    let mut has_users = false;
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let is_whole = line.ends_with(b"\n") && !line.contains(&0);
        let is_added = line.iter().zip(VARS.bytes()).all(|(byte, wanted)| [wanted, 0].contains(byte));
        if has_users && is_added && !is_whole {
            break;
        }
        has_users |= is_added && memchr::memmem::find(line, STATE_VARIABLE.as_bytes()).is_some();
        length += line.len();
    }
    &text[..length]
}
