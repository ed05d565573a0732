//! The footprints of the few data commands that need more than their keys (`engine::spec::footprint`). Their rows name them.

use crate::base::number::parse_i64;
use crate::commands::data::arguments::position;
use crate::engine::arguments::is_word;
use crate::engine::spec::footprint::{Footprint, Join, Links, Vacant};
use crate::resp::Args;

const PLAIN: Footprint = Footprint::PLAIN;

/// For a command that replies with a number of its keys.
pub const COUNTS_KEYS: Footprint = Footprint { join: Some(|_| Some(Join::Sum)), ..PLAIN };
pub const MGET: Footprint =
    Footprint { join: Some(|args| u32::try_from(args.len() - 1).ok().map(Join::Elements)), ..PLAIN };
pub const MSET: Footprint = Footprint { join: Some(|args| (args.len() % 2 == 1).then_some(Join::Ok)), ..PLAIN };
pub const MSETEX: Footprint = Footprint { vacant: Some(|args| vacant_for_set(args, 4)), ..PLAIN };
pub const SET: Footprint =
    Footprint { takes_brief_lock: Some(is_brief_lock), vacant: Some(|args| vacant_for_set(args, 3)), ..PLAIN };
pub const JSON_SET: Footprint = Footprint { vacant: Some(vacant_for_document), ..PLAIN };
pub const SORT: Footprint = Footprint {
    has_patterns: Some(|args| position(args, 2, "BY").or_else(|| position(args, 2, "GET")).is_some()),
    ..PLAIN
};
pub const MOVE: Footprint = Footprint { databases: Some(|_| vec![2]), vacant: Some(|_| Vacant::At(1)), ..PLAIN };
pub const COPY: Footprint = Footprint {
    databases: Some(|args| (4..args.len()).filter(|at| is_word(&args[at - 1], "DB")).collect()),
    vacant: Some(|_| Vacant::At(2)),
    ..PLAIN
};
pub const RENAME: Footprint = Footprint::of_links(Links::Renamed);
pub const RENAMENX: Footprint = Footprint { vacant: Some(|_| Vacant::At(2)), ..RENAME };
pub const RESTORE: Footprint = Footprint { links: Links::Restored, vacant: Some(|_| Vacant::At(1)), ..PLAIN };
pub const USES_RULES: Footprint = Footprint::of_links(Links::Followed);
pub const READS_SAMPLES: Footprint = Footprint::of_links(Links::FollowedForLatest);

fn vacant_for_set(args: &Args<'_>, first_option: usize) -> Vacant {
    let has = |option| position(args, first_option, option).is_some();
    if !has("NX") && (has("XX") || has("KEEPTTL")) { Vacant::None } else { Vacant::All }
}

fn vacant_for_document(args: &Args<'_>) -> Vacant {
    if matches!(args.get(2), Some(b"$" | b".")) && position(args, 4, "NX").is_some() {
        Vacant::All
    } else {
        Vacant::None
    }
}

fn is_brief_lock(args: &Args<'_>) -> bool {
    const BRIEF_MAX_S: i64 = 60;
    let find = |option| position(args, 3, option);
    let is_at_most = |word, max| find(word).and_then(|at| parse_i64(args.get(at + 1)?)).is_some_and(|time| time <= max);
    find("NX").or_else(|| find("IFEQ")).is_some()
        && (is_at_most("EX", BRIEF_MAX_S) || is_at_most("PX", BRIEF_MAX_S * 1000))
}
