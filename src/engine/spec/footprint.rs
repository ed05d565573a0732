//! What a data command reaches or needs beyond the keys that it names. Its row states that with its first key
//! (`Access::with`), so the engine knows no such command by name.
//!
//! No row says what its command changes. The keyspace records that where it happens (`keyspace::recorder`).

use super::{CommandSpec, Group, Keys};
use crate::resp::Args;

/// A fact about a request, if its command has such facts.
type OfRequest<T> = Option<fn(&Args<'_>) -> T>;

/// The footprint of one command.
#[derive(Clone, Copy, Debug)]
pub struct Footprint {
    pub links: Links,
    /// Whether a request reads keys by a pattern.
    pub has_patterns: OfRequest<bool>,
    /// The indexes of the arguments that name a database. The command writes to the last one.
    pub databases: OfRequest<Vec<usize>>,
    /// How the replies are joined, if the keys of a request do not depend on each other (`split`).
    pub join: OfRequest<Option<Join>>,
    /// See `call::takes_brief_lock`.
    pub takes_brief_lock: OfRequest<bool>,
    /// Without it, the command's group decides (`emptied_documents`).
    pub vacant: OfRequest<Vacant>,
}

/// What a command does with the compaction rules that link its time series to other keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    Ignored,
    /// It may use the linked keys.
    Followed,
    /// It reads them if the request has the option LATEST.
    FollowedForLatest,
    /// It tells them of a new name. Within one slot, it needs no key of another.
    Renamed,
    /// It may store a series with links that nobody could see before.
    Restored,
}

/// The keys of a write that held no JSON document when it succeeded, or whose document it has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vacant {
    None,
    /// The key at this index.
    At(usize),
    All,
}

/// How the replies to the parts become the reply to the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Join {
    /// Each part replies with an array. The reply has all their elements, which are so many.
    Elements(u32),
    /// Each part replies with a number. The reply is their sum.
    Sum,
    /// Each part replies with OK, as the request does.
    Ok,
    /// The reply is an array of the parts' replies.
    Transaction,
}

impl Footprint {
    /// Nothing but the named keys.
    pub const PLAIN: Footprint = Footprint::of_links(Links::Ignored);

    pub const fn of_links(links: Links) -> Footprint {
        Footprint { links, has_patterns: None, databases: None, join: None, takes_brief_lock: None, vacant: None }
    }

    /// The indexes of the arguments that name a database.
    #[inline]
    pub fn databases_in(&self, args: &Args<'_>) -> Vec<usize> {
        self.databases.map_or_else(Vec::new, |of_request| of_request(args))
    }
}

impl CommandSpec {
    /// The footprint that the row states.
    #[inline]
    pub fn footprint(&self) -> &'static Footprint {
        match self.keys {
            Keys::At(_, access)
            | Keys::Pair(_, access, _)
            | Keys::Into(_, access)
            | Keys::Range { access, .. }
            | Keys::Counted { access, .. }
            | Keys::CountedPairs { access, .. }
            | Keys::AtAndFound { access, .. }
            | Keys::Behind { access, .. }
            | Keys::AtOrBehind { access, .. } => access.footprint,
            // It selects series by their labels.
            Keys::None if self.group == Group::Module => &const { Footprint::of_links(Links::FollowedForLatest) },
            Keys::None | Keys::SlotNumber(_) | Keys::IntoCounted { .. } | Keys::AndStore { .. } => &Footprint::PLAIN,
        }
    }
}
