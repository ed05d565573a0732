//! What the members of a group know about users, and how two of them find out what the other lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3Default;

use super::command::{Command, Line};
use super::files::{FileLines, MemberFiles};
use super::table::{BucketDigests, CommandTable};
use crate::base::hex::HexId;

/// Only so many deleted users and forgotten commands are kept, because users with a short life would fill nodes.conf.
pub(super) const TOMBSTONES_MAX: usize = 10_000;

/// All that a member knows, or only its news. Merging the same parts in any order gives the same result.
///
/// Neither a copy nor a comparison reads the users.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SharedUsers {
    pub(super) commands: CommandTable,
    pub(super) files: BTreeMap<HexId, MemberFiles>,
    /// The voters that have shown a primary a password or a certificate, behind the version of this list.
    pub(super) trusted: (u64, BTreeSet<HexId>),
}

/// What a member knows, in digests. It sends them to ask another member for the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserInventory {
    /// As [`SharedUsers::digest`].
    pub(super) digest: u64,
    /// The version of each member's files, and the digest of their lines.
    pub(super) files: BTreeMap<HexId, (u64, u64)>,
    pub(super) buckets: BucketDigests,
}

impl SharedUsers {
    /// Equal on members that know the same.
    pub fn digest(&self) -> u64 {
        let mut hasher = Xxh3Default::new();
        hasher.update(&self.commands.digest().to_le_bytes());
        for (member, files) in &self.files {
            hasher.update(member.as_bytes());
            hasher.update(&files.version.to_le_bytes());
            hasher.update(&files.lines.digest().to_le_bytes());
        }
        hasher.update(&self.trusted.0.to_le_bytes());
        self.trusted.1.iter().for_each(|member| hasher.update(member.as_bytes()));
        hasher.digest()
    }

    /// The digest that members of release 0.15 compare. It reads all users.
    pub(super) fn whole_digest(&self) -> u64 {
        let commands: BTreeMap<_, _> = self.commands.iter().collect();
        let files: BTreeMap<_, _> = self.files.iter().map(|(id, files)| (id, (files.version, &*files.lines))).collect();
        let mut hasher = Xxh3Default::new();
        (commands, files, &self.trusted).hash(&mut hasher);
        hasher.finish()
    }

    pub fn inventory(&self) -> UserInventory {
        let files = self.files.iter().map(|(member, files)| (*member, (files.version, files.lines.digest())));
        UserInventory { digest: self.digest(), files: files.collect(), buckets: self.commands.bucket_digests() }
    }

    /// The text of what a member with this inventory may lack. `None` if it knows the same.
    pub fn answer(&self, inventory: &UserInventory) -> Option<String> {
        if inventory.digest == self.digest() {
            return None;
        }
        let is_news = |member: &HexId, files: &MemberFiles| match inventory.files.get(member) {
            Some(&(version, digest)) if version == files.version => digest != files.lines.digest(),
            known => known.is_none_or(|(version, _)| *version < files.version),
        };
        let mut news = SharedUsers { commands: self.commands.unlike(&inventory.buckets), ..self.clone() };
        news.files.retain(|member, files| is_news(member, files));
        let is_known = |lines: &&FileLines| inventory.files.values().any(|(_, digest)| *digest == lines.digest());
        Some(news.text_of_changes(self.file_lines().filter(is_known).collect()))
    }

    /// The text of `news` for members that know all of this.
    pub fn text_of_news(&self, news: &SharedUsers) -> String {
        news.text_of_changes(self.file_lines().collect())
    }

    /// Reads the text of another member. `None` if it is damaged.
    pub fn parse_news(&self, text: &str) -> Option<SharedUsers> {
        SharedUsers::parse(text, self.file_lines().cloned().collect())
    }

    /// The same without the files of other nodes than these.
    pub fn with_files_of(mut self, members: &[HexId]) -> SharedUsers {
        self.files.retain(|member, _| members.contains(member));
        self
    }

    /// Takes over `news`.
    pub(super) fn merge(&mut self, news: SharedUsers) {
        news.commands.iter().for_each(|(name, command)| self.commands.merge(name, command.clone()));
        for (member, files) in news.files {
            if self.files.get(&member).is_none_or(|known| files.replaces(known)) {
                let lines = self.file_lines().find(|known| **known == files.lines).unwrap_or(&files.lines).clone();
                self.files.insert(member, MemberFiles { lines, ..files });
            }
        }
        if self.trusted < news.trusted {
            self.trusted = news.trusted;
        }
    }

    /// Drops the oldest commands without a line: first the forgotten ones, and last the deletions of users that a file has.
    pub(super) fn limit_tombstones(&mut self) {
        let excess = self.commands.tombstones_count().saturating_sub(TOMBSTONES_MAX);
        if excess == 0 {
            return;
        }
        let is_in_files = |name: &[u8]| self.file_lines().any(|lines| lines.contains_key(name));
        let rank = |name: &[u8], command: &Command| (!command.is_forgotten()).then(|| is_in_files(name));
        let tombstones = self.commands.iter().filter(|(_, command)| command.line.is_none());
        let mut by_age: Vec<_> = tombstones.map(|(name, it)| (rank(name, it), it.version, name)).collect();
        let oldest: Vec<Vec<u8>> = by_age.select_nth_unstable(excess).0.iter().map(|it| it.2.clone()).collect();
        oldest.iter().for_each(|name| self.commands.remove(name));
    }

    pub(super) fn file_lines(&self) -> impl Iterator<Item = &FileLines> {
        self.files.values().map(|files| &files.lines)
    }

    /// The files of the members with data.
    pub(super) fn data_files(&self) -> impl Iterator<Item = (&HexId, &MemberFiles)> {
        self.files.iter().filter(|(_, files)| !files.lines.is_empty())
    }

    /// The files of the members with data that have told them.
    pub(super) fn told_files(&self) -> impl Iterator<Item = (&HexId, &MemberFiles)> {
        self.data_files().filter(|(_, files)| files.version > 0)
    }

    /// The user on a member whose files have `lines`.
    pub(super) fn line_on<'a>(&'a self, lines: &'a FileLines, name: &[u8]) -> Line<'a> {
        self.commands.get(name).map_or(lines.line(name), |command| command.applied_to(lines.line(name)))
    }

    /// The members that have this user unlike most members with data.
    pub(super) fn differing_members(&self, name: &[u8]) -> Vec<HexId> {
        let users: Vec<_> = self.told_files().map(|(id, files)| (*id, self.line_on(&files.lines, name))).collect();
        let differs = |line: Line<'_>| 2 * users.iter().filter(|(_, other)| *other == line).count() <= users.len();
        users.iter().filter(|(_, line)| differs(*line)).map(|(member, _)| *member).collect()
    }

    /// For how many users each member is among the [`SharedUsers::differing_members`].
    pub(super) fn differing_counts(&self) -> BTreeMap<HexId, usize> {
        let mut counts = BTreeMap::new();
        let Some((_, first)) = self.told_files().next() else { return counts };
        let changes = self.told_files().flat_map(|(_, files)| files.lines.changes_since(&first.lines));
        for name in changes.map(|(name, _)| name).collect::<BTreeSet<_>>() {
            self.differing_members(name).into_iter().for_each(|member| *counts.entry(member).or_default() += 1);
        }
        counts
    }

    pub(super) fn highest_version(&self) -> u64 {
        let of_commands = self.commands.iter().map(|(_, command)| command.version);
        of_commands.chain(self.files.values().map(|files| files.version)).fold(self.trusted.0, u64::max)
    }
}
