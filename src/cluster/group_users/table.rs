//! The last command for each user, in a table that is cheap to copy and to compare.
//!
//! Names are spread over 256 buckets. Copies of a table share the buckets that neither has changed. Each bucket has a digest,
//! so two tables find their differences without reading the rest, also on different members.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::command::Command;
use super::text::command_item;
use crate::base::immutable::Immutable;

/// The digest of each bucket that has commands.
pub(super) type BucketDigests = BTreeMap<u8, u64>;

#[derive(Clone, Debug, Default)]
pub(super) struct CommandTable {
    buckets: Immutable<BTreeMap<u8, Immutable<Bucket>>>,
    digest: u64,
    tombstones_count: usize,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    commands: BTreeMap<Vec<u8>, Command>,
    /// The wrapping sum of the digests of the commands.
    digest: u64,
}

impl CommandTable {
    pub fn get(&self, name: &[u8]) -> Option<&Command> {
        self.buckets.get(&bucket_of(name))?.commands.get(name)
    }

    /// All commands, in no useful order.
    pub fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &Command)> {
        self.buckets.values().flat_map(|bucket| &bucket.commands)
    }

    /// Equal for tables with the same commands.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn bucket_digests(&self) -> BucketDigests {
        self.buckets.iter().map(|(number, bucket)| (*number, bucket.digest)).collect()
    }

    /// How many commands have no line, because they are deletions or are forgotten.
    pub fn tombstones_count(&self) -> usize {
        self.tombstones_count
    }

    /// The commands of the buckets that another table, which has these digests, lacks or has otherwise.
    pub fn unlike(&self, other: &BucketDigests) -> CommandTable {
        let differing = self.buckets.iter().filter(|(number, bucket)| other.get(number) != Some(&bucket.digest));
        differing.flat_map(|(_, bucket)| bucket.commands.clone()).collect()
    }

    /// The names that only one of the tables has, or whose commands differ. A name may come twice.
    pub fn changed_names<'a>(&'a self, other: &'a CommandTable) -> impl Iterator<Item = &'a Vec<u8>> {
        self.missing_in(other).chain(other.missing_in(self))
    }

    /// Takes over a command, as far as it is later than the known one.
    pub fn merge(&mut self, name: &[u8], command: Command) {
        let mut merged = self.get(name).cloned().unwrap_or_default();
        merged.merge(command);
        if self.get(name) != Some(&merged) {
            self.insert(name.to_vec(), merged);
        }
    }

    pub fn insert(&mut self, name: Vec<u8>, command: Command) {
        self.remove(&name);
        let digest = digest_of(&name, &command);
        self.digest = self.digest.wrapping_add(digest);
        self.tombstones_count += usize::from(command.line.is_none());
        let bucket = self.buckets.make_mut().entry(bucket_of(&name)).or_default().make_mut();
        bucket.digest = bucket.digest.wrapping_add(digest);
        bucket.commands.insert(name, command);
    }

    pub fn remove(&mut self, name: &[u8]) {
        let buckets = self.buckets.make_mut();
        let Some(bucket) = buckets.get_mut(&bucket_of(name)).map(Immutable::make_mut) else { return };
        let Some(command) = bucket.commands.remove(name) else { return };
        let digest = digest_of(name, &command);
        self.digest = self.digest.wrapping_sub(digest);
        self.tombstones_count -= usize::from(command.line.is_none());
        bucket.digest = bucket.digest.wrapping_sub(digest);
        if bucket.commands.is_empty() {
            buckets.remove(&bucket_of(name));
        }
    }

    fn missing_in<'a>(&'a self, other: &'a CommandTable) -> impl Iterator<Item = &'a Vec<u8>> {
        let differs = |number: &u8, own: &Bucket| other.buckets.get(number).is_none_or(|it| it.digest != own.digest);
        let buckets = self.buckets.iter().filter(move |(number, bucket)| differs(number, bucket));
        let commands = buckets.flat_map(|(_, bucket)| &bucket.commands);
        commands.filter(|(name, command)| other.get(name) != Some(*command)).map(|(name, _)| name)
    }
}

impl PartialEq for CommandTable {
    fn eq(&self, other: &CommandTable) -> bool {
        self.digest == other.digest
    }
}

impl FromIterator<(Vec<u8>, Command)> for CommandTable {
    fn from_iter<I: IntoIterator<Item = (Vec<u8>, Command)>>(commands: I) -> CommandTable {
        let mut table = CommandTable::default();
        commands.into_iter().for_each(|(name, command)| table.insert(name, command));
        table
    }
}

/// Members compare their buckets and digests, so all releases must compute the same.
fn bucket_of(name: &[u8]) -> u8 {
    xxh3_64(name).to_le_bytes()[0]
}

fn digest_of(name: &[u8], command: &Command) -> u64 {
    xxh3_64(command_item(name, command).as_bytes())
}
