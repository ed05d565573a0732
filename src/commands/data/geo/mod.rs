//! Positions on the globe, kept as scores of sorted sets: GEOADD, GEOPOS, GEODIST, GEOHASH, and the searches GEOSEARCH,
//! GEOSEARCHSTORE, GEORADIUS and GEORADIUSBYMEMBER with their read-only forms.
//!
//! The arithmetic is in `base::geo`, the options of searches in `options`, the sorted sets in `sorted_sets`.

mod options;

use options::{Order, Search, Variant, position, unit};

use super::elements::reply_element;
use super::sorted_sets::{self, add, limits};
use crate::base::geo::{Outline, Position, Shape};
use crate::base::number::format_i64;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::listpack::Element;
use crate::keyspace::sorted_set::{AddRules, ScoreRange, SortedSet};
use crate::resp::{Args, Reply, RespVersion};

/// GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...].
fn geoadd(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut rules, mut changed, mut first) = (AddRules::default(), false, 2);
    while let Some(option) = args.get(first) {
        match () {
            _ if is_word(option, "NX") => rules.nx = true,
            _ if is_word(option, "XX") => rules.xx = true,
            _ if is_word(option, "CH") => changed = true,
            _ => break,
        }
        first += 1;
    }
    let count = args.len() - first;
    if count == 0 || !count.is_multiple_of(3) || (rules.nx && rules.xx) {
        return Err(CommandError::Syntax);
    }
    let mut scores = Vec::with_capacity(count / 3);
    for index in (first..args.len()).step_by(3) {
        scores.push(position(&args[index], &args[index + 1])?.score());
    }
    let scored = scores.iter().enumerate().map(|(index, score)| (*score, &args[first + index * 3 + 2]));
    let done = add::apply(cx, &args[1], rules, scored)?;
    cx.reply.integer(if changed { done.new + done.updated } else { done.new } as i64);
    if done.new + done.updated > 0 && cx.journals() {
        journal_added(cx, args, first, &scores);
    }
    Ok(())
}

/// Positions are recorded as the scores that they were rounded to.
#[cold]
fn journal_added(cx: &mut DataContext<'_>, args: &Args<'_>, first: usize, scores: &[f64]) {
    // Scores are whole numbers of 52 bits.
    let scores: Vec<Vec<u8>> = scores.iter().map(|score| Element::Integer(*score as i64).to_vec()).collect();
    let mut words: Vec<&[u8]> = args.iter().take(first).collect();
    words[0] = b"zadd";
    for (score, member) in scores.iter().zip(args.iter().skip(first + 2).step_by(3)) {
        words.extend([score.as_slice(), member]);
    }
    cx.journal_as(&words);
}

/// GEOPOS key [member ...].
fn geopos(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    for_each_position(cx, args, |reply, position| match position {
        Some(position) => reply_position(reply, position),
        None => reply.null_array(),
    })
}

/// GEOHASH key [member ...].
fn geohash(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    for_each_position(cx, args, |reply, position| match position {
        Some(position) => reply.bulk(&position.geohash()),
        None => reply.null(),
    })
}

/// Replies an array with something about each member's position.
fn for_each_position(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    write: impl Fn(&mut Reply<'_>, Option<Position>),
) -> CommandResult {
    let (key, db) = (cx.key(&args[1]), cx.db());
    let set = cx.keyspace.read_as::<SortedSet>(db, key)?;
    cx.reply.array(args.len() - 2);
    for member in args.iter().skip(2) {
        write(&mut cx.reply, set.and_then(|set| position_of(set, member)));
    }
    Ok(())
}

fn position_of(set: &SortedSet, member: &[u8]) -> Option<Position> {
    set.score(member).map(Position::of_score)
}

/// GEODIST key member1 member2 [M | KM | FT | MI].
fn geodist(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let unit_m = match args.get(4) {
        _ if args.len() > 5 => return Err(CommandError::Syntax),
        None => 1.0,
        Some(name) => unit(name)?,
    };
    let (key, db) = (cx.key(&args[1]), cx.db());
    let set = cx.keyspace.read_as::<SortedSet>(db, key)?;
    let positions = set.and_then(|set| Some((position_of(set, &args[2])?, position_of(set, &args[3])?)));
    match positions {
        Some((one, other)) => reply_distance(&mut cx.reply, one.distance_m(other) / unit_m),
        None => cx.reply.null(),
    }
    Ok(())
}

/// A member that a search has found.
struct Found<'a> {
    member: Element<'a>,
    score: f64,
    position: Position,
    distance_m: f64,
}

/// The members within a shape; no more than `limit` of them.
fn find<'a>(set: &'a SortedSet, shape: &Shape, limit: usize) -> Vec<Found<'a>> {
    let mut found = Vec::new();
    for (min, max) in shape.score_ranges() {
        let range = ScoreRange { min, max, min_exclusive: false, max_exclusive: true };
        for (member, score) in set.walk(set.ranks_by_score(&range), false) {
            let position = Position::of_score(score);
            if let Some(distance_m) = shape.distance_m(position) {
                found.push(Found { member, score, position, distance_m });
            }
            // Redis looks at the limit after each member, so that it finds one even when none is wanted.
            if !found.is_empty() && found.len() >= limit {
                return found;
            }
        }
    }
    found
}

fn search(cx: &mut DataContext<'_>, args: &Args<'_>, variant: Variant) -> CommandResult {
    let (key, db, limits) = (cx.key(&args[variant.source_at()]), cx.db(), limits(cx));
    let set = cx.keyspace.read_as::<SortedSet>(db, key)?;
    let position_of = |member: &[u8]| set.and_then(|set| position_of(set, member));
    let search = Search::parse(args, variant, set.is_some().then_some(&position_of))?;
    let unit_m = search.shape.unit_m;
    let mut found = match set {
        Some(set) => find(set, &search.shape, if search.any { search.count } else { usize::MAX }),
        None => Vec::new(),
    };
    let count = found.len().min(search.count);
    match search.order {
        Order::None => {}
        Order::Ascending => found.sort_by(|one, other| one.distance_m.total_cmp(&other.distance_m)),
        Order::Descending => found.sort_by(|one, other| other.distance_m.total_cmp(&one.distance_m)),
    }
    found.truncate(count);
    if let Some(destination) = search.destination {
        let score = |found: &Found<'_>| if search.store_distance { found.distance_m / unit_m } else { found.score };
        let entries = found.iter().map(|found| (score(found), found.member.to_vec())).collect();
        let result = SortedSet::from_entries(entries, limits);
        let store = match search.shape.outline {
            Outline::Polygon(_) => sorted_sets::store_and_journal_members,
            _ => sorted_sets::store,
        };
        store(cx, destination, result, variant.store_event(), count as u64);
        return Ok(());
    }
    let with = search.with;
    let details = usize::from(with.distance) + usize::from(with.hash) + usize::from(with.position);
    cx.reply.array(count);
    for found in found {
        if details > 0 {
            cx.reply.array(1 + details);
        }
        reply_element(&mut cx.reply, found.member);
        if with.distance {
            reply_distance(&mut cx.reply, found.distance_m / unit_m);
        }
        if with.hash {
            cx.reply.integer(found.score as i64);
        }
        if with.position {
            reply_position(&mut cx.reply, found.position);
        }
    }
    Ok(())
}

/// A distance with four decimals; a bulk string in either version.
fn reply_distance(reply: &mut Reply<'_>, distance: f64) {
    let scaled = (distance * 10_000.0).round_ties_even() as i64;
    let mut text = Vec::with_capacity(24);
    format_i64(scaled / 10_000, &mut text);
    text.push(b'.');
    let decimals = scaled % 10_000;
    [1000, 100, 10, 1].iter().for_each(|place| text.push(b'0' + (decimals / place % 10).unsigned_abs() as u8));
    reply.bulk(&text);
}

/// A coordinate with 17 decimals, as `{:.17}` writes it. That formatter needs long arithmetic for so many digits.
fn with_17_decimals(degrees: f64) -> String {
    const SCALE: u64 = 10_u64.pow(17);
    const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    // The value is `mantissa / 2^shift`. In this range its product with `SCALE` fits 128 bits, and the result 64.
    if !(1e-6..=180.0).contains(&degrees.abs()) {
        return format!("{degrees:.17}");
    }
    let bits = degrees.abs().to_bits();
    let mantissa = bits & ((1 << FRACTION_BITS) - 1) | 1 << FRACTION_BITS;
    let shift = 1023 + FRACTION_BITS - (bits >> FRACTION_BITS) as u32;
    let product = u128::from(mantissa) * u128::from(SCALE);
    // Rounds a half to the even neighbour.
    let scaled = ((product + (1 << (shift - 1)) - 1 + (product >> shift & 1)) >> shift) as u64;
    format!("{}{}.{:017}", if degrees < 0.0 { "-" } else { "" }, scaled / SCALE, scaled % SCALE)
}

fn reply_position(reply: &mut Reply<'_>, position: Position) {
    reply.array(2);
    for degrees in [position.longitude, position.latitude] {
        let text = with_17_decimals(degrees);
        let text = text.trim_end_matches('0').trim_end_matches('.');
        let text = if text == "-0" { "0" } else { text };
        match reply.version() {
            RespVersion::V2 => reply.bulk(text.as_bytes()),
            RespVersion::V3 => reply.raw(format!(",{text}\r\n").as_bytes()),
        }
    }
}

/// GEOSEARCH key <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius unit | BYBOX width height unit>
/// ..., or GEOSEARCH key BYPOLYGON num-vertices longitude latitude ...
fn geosearch(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::Search)
}

/// GEOSEARCHSTORE destination source, and the arguments of GEOSEARCH, with STOREDIST.
fn geosearchstore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::SearchStore)
}

/// GEORADIUS key longitude latitude radius unit ...
fn georadius(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::Radius { by_member: false, may_store: true })
}

/// GEORADIUS_RO: GEORADIUS without STORE and STOREDIST.
fn georadius_ro(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::Radius { by_member: false, may_store: false })
}

/// GEORADIUSBYMEMBER key member radius unit ...
fn georadiusbymember(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::Radius { by_member: true, may_store: true })
}

/// GEORADIUSBYMEMBER_RO: GEORADIUSBYMEMBER without STORE and STOREDIST.
fn georadiusbymember_ro(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    search(cx, args, Variant::Radius { by_member: true, may_store: false })
}

const SEARCH: &str = "O(N+log(M)), N being the number of members in the squares around the shape and M those within it";

const GEOPOS: CommandRow = CommandRow {
    name: "geopos",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Geo,
    since: "3.2.0",
    summary: "Returns the positions of members.",
    complexity: "O(1) for each member asked for",
    syntax: "key [member [member ...]]",
    run: Run::OnKeys(geopos),
};

const GEORADIUS: CommandRow = CommandRow {
    name: "georadius",
    arity: Arity::AtLeast(6),
    flags: Flags::WRITE.and(Flags::DENYOOM),
    traits: &[],
    keys: Keys::AndStore { from: 6 },
    group: Group::Geo,
    since: "3.2.0",
    summary: "Returns or stores the members within a circle around a position.",
    complexity: SEARCH,
    syntax: "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE storekey | STOREDIST storedistkey]",
    run: Run::OnKeys(georadius),
};

const GEORADIUS_RO: CommandRow = CommandRow {
    name: "georadius_ro",
    arity: Arity::AtLeast(6),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Geo,
    since: "3.2.10",
    summary: "Returns the members within a circle around a position.",
    complexity: SEARCH,
    syntax: "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]",
    run: Run::OnKeys(georadius_ro),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "geoadd",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE),
        group: Group::Geo,
        since: "3.2.0",
        summary: "Adds members with their positions to a sorted set, or changes their positions.",
        complexity: "O(log(N)) for each member, N being the size of the sorted set",
        syntax: "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
        run: Run::OnKeys(geoadd),
    },
    GEOPOS,
    CommandRow {
        name: "geodist",
        arity: Arity::AtLeast(4),
        summary: "Returns the distance between two members.",
        complexity: "O(1)",
        syntax: "key member1 member2 [M | KM | FT | MI]",
        run: Run::OnKeys(geodist),
        ..GEOPOS
    },
    CommandRow {
        name: "geohash",
        summary: "Returns the positions of members as geohashes.",
        run: Run::OnKeys(geohash),
        ..GEOPOS
    },
    CommandRow {
        name: "geosearch",
        arity: Arity::AtLeast(7),
        since: "6.2.0",
        summary: "Returns the members within a circle, a box or a polygon.",
        syntax: "key [FROMMEMBER member | FROMLONLAT longitude latitude] <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI> | BYPOLYGON num-vertices longitude latitude [longitude latitude ...]> [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]",
        run: Run::OnKeys(geosearch),
        ..GEORADIUS_RO
    },
    CommandRow {
        name: "geosearchstore",
        arity: Arity::AtLeast(8),
        keys: Keys::Pair(1, Access::WRITE, Access::READ),
        since: "6.2.0",
        summary: "Stores the members within a circle, a box or a polygon under another key.",
        syntax: "destination source [FROMMEMBER member | FROMLONLAT longitude latitude] <BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI> | BYPOLYGON num-vertices longitude latitude [longitude latitude ...]> [ASC | DESC] [COUNT count [ANY]] [STOREDIST]",
        run: Run::OnKeys(geosearchstore),
        ..GEORADIUS
    },
    GEORADIUS,
    GEORADIUS_RO,
    CommandRow {
        name: "georadiusbymember",
        arity: Arity::AtLeast(5),
        keys: Keys::AndStore { from: 5 },
        summary: "Returns or stores the members within a circle around one of them.",
        syntax: "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE storekey | STOREDIST storedistkey]",
        run: Run::OnKeys(georadiusbymember),
        ..GEORADIUS
    },
    CommandRow {
        name: "georadiusbymember_ro",
        arity: Arity::AtLeast(5),
        summary: "Returns the members within a circle around one of them.",
        syntax: "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]",
        run: Run::OnKeys(georadiusbymember_ro),
        ..GEORADIUS_RO
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn coordinates_are_written_as_the_formatter_writes_them(degrees in -180.0..=180.0_f64, steps in 0..1_u32 << 25) {
            // Multiples of 2^-18 include exact halves.
            for degrees in [degrees, degrees / 1e7, f64::from(steps) / f64::from(1 << 18), 180.0, 0.0] {
                proptest::prop_assert_eq!(with_17_decimals(degrees), format!("{degrees:.17}"));
            }
        }
    }
}
