//! Reads what all nodes should have alike, and what no node passes on to the others: users, functions and two directives.
//!
//! The directives are in INFO. Users and libraries are listed once, and again when INFO shows that a command may have changed
//! them. Of their rules and their code only digests are kept, which are never shown.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::info::Info;
use super::text::printable;
use crate::acl::{Notation, read_line, user_in};
use crate::admin::client::Client;
use crate::admin::reply::Reply;
use crate::admin::trees::CollectTree;
use crate::base::immutable::Immutable;
use crate::base::sorting::CompactSort;

/// After a listing, the next one waits so many times as long as it has taken. So a node whose users change all the time
/// spends at most 1 % of one core on them.
const PAUSE_FACTOR: u32 = 100;
/// The least time between two listings that a node refuses, since each refusal is an entry in its ACL LOG.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(60);
/// The fields of INFO of which one changes with the users. CONFIG SET can change `requirepass`.
const USER_SIGNS: [&str; 5] =
    ["run_id", "cmdstat_acl|setuser", "cmdstat_acl|deluser", "cmdstat_acl|load", "cmdstat_config|set"];
/// The same for the libraries of a primary. It may have got others as a replica, and has a new history then.
const LIBRARY_SIGNS: [&str; 6] = [
    "run_id",
    "master_replid",
    "cmdstat_function|load",
    "cmdstat_function|restore",
    "cmdstat_function|delete",
    "cmdstat_function|flush",
];

/// What one node has. `None` stands for what is not known, or is not to be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    /// `None` in a group, whose members compare their users themselves.
    pub users: Option<Listing>,
    /// Only for the primaries of a cluster, since a replica has those of its primary.
    pub libraries: Option<Listing>,
    /// `maxmemory-policy`.
    pub memory_policy: Option<String>,
    /// `appendonly`: `yes` or `no`.
    pub append_only: Option<String>,
}

/// The users or the libraries of a node. A clone and a comparison take constant time.
#[derive(Clone, Debug)]
pub struct Listing {
    /// Each name with the digest of its rules or its code. All digests are 0 without `has_contents`.
    pub entries: Immutable<BTreeMap<Vec<u8>, u64>>,
    /// False if the node has told only the names.
    pub has_contents: bool,
    /// Of all entries.
    pub digest: u64,
}

impl Listing {
    pub fn new(entries: impl Iterator<Item = (Vec<u8>, u64)>, has_contents: bool) -> Listing {
        let entries: BTreeMap<Vec<u8>, u64> = entries.collect_tree();
        let mut all = Xxh3::new();
        entries.iter().for_each(|(name, digest)| all.update(&[xxh3_64(name), *digest].map(u64::to_le_bytes).concat()));
        Listing { entries: Immutable::new(entries), has_contents, digest: all.digest() }
    }
}

impl PartialEq for Listing {
    fn eq(&self, other: &Listing) -> bool {
        (self.digest, self.has_contents) == (other.digest, other.has_contents)
    }
}

impl Eq for Listing {}

/// Reads the setup of one address, and remembers its listings.
#[derive(Debug, Default)]
pub struct SetupReader {
    users: Memory,
    libraries: Memory,
}

impl SetupReader {
    /// Returns the setup of the node that has just sent `info`. `is_shard_primary` is true for a primary in cluster mode.
    /// It never fails, but if a reply does not come, `client` is broken afterwards.
    pub fn read(&mut self, client: &mut Client, info: &Info, is_shard_primary: bool) -> Setup {
        let user_signs = signs(info, &USER_SIGNS);
        let users = match info.text("group_name") {
            "" => self.users.recall(user_signs, user_signs, || list_users(client)),
            _ => None,
        };
        let libraries = match info.number("number_of_libraries") {
            _ if !is_shard_primary || info.is_set("loading") || client.is_broken() => None,
            Some(0) => Some(Listing::new(std::iter::empty(), true)),
            _ => self.libraries.recall(signs(info, &LIBRARY_SIGNS), user_signs, || list_libraries(client)),
        };
        Setup { users, libraries, ..directives(info) }
    }
}

fn directives(info: &Info) -> Setup {
    let policy = Some(info.text("maxmemory_policy")).filter(|policy| !policy.is_empty());
    // Redis and Valkey turn their files off while they take their primary's data.
    let is_settled = !info.is_set("loading") && !info.is_set("master_sync_in_progress");
    let append_only = info.number("aof_enabled").filter(|_| is_settled);
    Setup {
        memory_policy: policy.map(|policy| printable(policy.as_bytes())),
        append_only: append_only.map(|number| if number == 0 { "no" } else { "yes" }.to_owned()),
        ..Setup::default()
    }
}

/// A digest of these fields.
fn signs(info: &Info, fields: &[&str]) -> u64 {
    xxh3_64(Vec::from_iter(fields.iter().map(|field| info.text(field))).join("\n").as_bytes())
}

/// Why a node has not listed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Miss {
    /// The user lacks the right, or the node lacks the command.
    Refused,
    /// The node is busy, or has not answered in time.
    NotNow,
}

/// The last attempt to get one listing.
#[derive(Debug, Default)]
struct Memory {
    /// The outcome, with the signs under which it holds: those of the listing, or after a refusal those of the users.
    last: Option<(Result<Listing, Miss>, u64)>,
    not_before: Option<Instant>,
}

impl Memory {
    /// Returns the listing, and calls `list` if the last one may be outdated. `None` while that must wait.
    fn recall(&mut self, signs: u64, user_signs: u64, list: impl FnOnce() -> Result<Listing, Miss>) -> Option<Listing> {
        let begun = Instant::now();
        match &self.last {
            Some((Ok(listing), then)) if *then == signs => return Some(listing.clone()),
            Some((Err(Miss::Refused), then)) if *then == user_signs => return None,
            _ if self.not_before.is_some_and(|time| begun < time) => return None,
            _ => {}
        }
        let outcome = list();
        let is_refused = outcome == Err(Miss::Refused);
        let has_met_refusal = is_refused || outcome.as_ref().is_ok_and(|listing| !listing.has_contents);
        let least_pause = if has_met_refusal { PAUSE_AFTER_REFUSAL } else { Duration::ZERO };
        self.not_before = Some(begun + least_pause.max(begun.elapsed() * PAUSE_FACTOR));
        self.last = Some((outcome.clone(), if is_refused { user_signs } else { signs }));
        outcome.ok()
    }
}

fn ask_for_list(client: &mut Client, words: &[&[u8]]) -> Result<Vec<Reply>, Miss> {
    match client.raw(words) {
        Ok(Reply::Array(items)) => Ok(items),
        Ok(Reply::Error(text)) if !text.starts_with(b"NOPERM") && !text.starts_with(b"ERR") => Err(Miss::NotNow),
        Ok(_) => Err(Miss::Refused),
        Err(_) => Err(Miss::NotNow),
    }
}

/// ACL LIST shows the digests of passwords, so a user may have the right only to ACL USERS.
fn list_users(client: &mut Client) -> Result<Listing, Miss> {
    match ask_for_list(client, &[b"ACL", b"LIST"]) {
        Err(Miss::Refused) => {
            let names = ask_for_list(client, &[b"ACL", b"USERS"])?;
            Ok(Listing::new(names.iter().map(|name| (name.bytes().to_vec(), 0)), false))
        }
        lines => Ok(Listing::new(lines?.iter().filter_map(|line| user_of(line.bytes())), true)),
    }
}

fn list_libraries(client: &mut Client) -> Result<Listing, Miss> {
    let entry = |library: &Reply| {
        Some((library.field("library_name")?.bytes().to_vec(), xxh3_64(library.field("library_code")?.bytes())))
    };
    Ok(Listing::new(ask_for_list(client, &[b"FUNCTION", b"LIST", b"WITHCODE"])?.iter().filter_map(entry), true))
}

/// The name in a line of ACL LIST, and a digest of its rules. That is the same on slotcore, Redis and Valkey, and for any order of
/// neighbouring rules of one kind, such as passwords.
fn user_of(line: &[u8]) -> Option<(Vec<u8>, u64)> {
    let words = read_line(line, Notation::AclFile);
    let name = words.get(1)?.clone();
    let mut rules = user_in(&words).map_or_else(|| words[2..].to_vec(), |(_, user)| user.rules());
    // Releases of Redis differ in whether the default user has this flag.
    rules.retain(|rule| rule != b"sanitize-payload");
    let kind = |rule: &Vec<u8>| rule.first().map(|sign| if *sign == b'%' { b'~' } else { *sign });
    rules.chunk_by_mut(|one, other| kind(one) == kind(other)).for_each(|same| same.compact_sort());
    Some((name, xxh3_64(&rules.join(&b' '))))
}
