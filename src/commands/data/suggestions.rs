//! The commands of suggestions, with the replies of Redis 8. As in Redis, they publish no keyspace events of their own.

use crate::base::number::{parse_f64, parse_i64};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::modules::suggestions::{FUZZY_BYTES_MAX, Suggestions, TEXT_BYTES_MAX};
use crate::resp::Args;

const DEFAULT_COUNT: usize = 5;
const NO_PAYLOAD: CommandError =
    CommandError::text_static("Bad arguments for PAYLOAD: Expected an argument, but none provided");

/// FT.SUGADD key text score [INCR] [PAYLOAD payload]. Replies how many suggestions the key has. As in Redis, an empty text or
/// a score of 0 adds nothing.
fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut words = args.iter().skip(4);
    let mut increments = false;
    let mut payload = None;
    while let Some(option) = words.next() {
        match &option.to_ascii_uppercase()[..] {
            b"INCR" => increments = true,
            b"PAYLOAD" => payload = Some(words.next().ok_or(NO_PAYLOAD)?),
            _ => return Err(CommandError::quoting("Unknown argument `", option, "`")),
        }
    }
    let score =
        parse_f64(&args[3]).map(|score| score as f32).filter(|score| score.is_finite() || !cx.has_strict_arguments());
    let score = score.ok_or(CommandError::text_static("ERR invalid score"))?;
    let text = &args[2];
    // Redis adds nothing for such a text, but passes the command on.
    let is_too_long = text.len() > TEXT_BYTES_MAX;
    if is_too_long && cx.has_size_limits() {
        return Err(too_many("bytes in a suggestion", TEXT_BYTES_MAX));
    }
    let db = cx.db();
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(db, key);
    let count = if text.is_empty() || is_too_long || score == 0.0 {
        entry.collection::<Suggestions>()?.map_or(0, Suggestions::count)
    } else if let Some(all) = entry.collection_mut::<Suggestions>()? {
        let count = all.add(text, score, increments, payload);
        entry.commit(1);
        count
    } else {
        let mut all = Suggestions::default();
        all.add(text, score, increments, payload);
        entry.set_collection(all);
        1
    };
    cx.reply.integer(count as i64);
    Ok(())
}

/// FT.SUGDEL key text.
fn remove(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let db = cx.db();
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(db, key);
    let count = entry.collection::<Suggestions>()?.filter(|all| all.contains(&args[2])).map(Suggestions::count);
    match count {
        Some(1) => {
            entry.remove();
            // A slot move must see that the key and its expiry are gone.
            cx.journal_as_removal(key.bytes, false);
        }
        Some(_) => {
            entry.collection_mut::<Suggestions>()?.expect("it has the text").remove(&args[2]);
            entry.commit(1);
        }
        None => {}
    }
    cx.reply.integer(count.is_some().into());
    Ok(())
}

/// FT.SUGLEN key.
fn count(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let db = cx.db();
    let key = cx.key(&args[1]);
    let count = cx.keyspace.read_as::<Suggestions>(db, key)?.map_or(0, Suggestions::count);
    cx.reply.integer(count as i64);
    Ok(())
}

/// FT.SUGGET key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX count]. Replies with the best suggestions first.
fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut words = args.iter().skip(3);
    let [mut is_fuzzy, mut has_scores, mut has_payloads] = [false; 3];
    let mut count = DEFAULT_COUNT;
    while let Some(option) = words.next() {
        match &option.to_ascii_uppercase()[..] {
            b"FUZZY" => is_fuzzy = true,
            b"WITHSCORES" => has_scores = true,
            b"WITHPAYLOADS" => has_payloads = true,
            b"MAX" => count = read_count(words.next())?,
            // It lets Redis leave out results that are far worse than the best.
            b"TRIM" => {}
            _ => return Err(CommandError::quoting("Unrecognized argument: ", option, "")),
        }
    }
    if is_fuzzy && args[2].len() > FUZZY_BYTES_MAX {
        return Err(too_many("bytes in a fuzzy prefix", FUZZY_BYTES_MAX));
    }
    let db = cx.db();
    let key = cx.key(&args[1]);
    let best =
        cx.keyspace.read_as::<Suggestions>(db, key)?.map_or(Vec::new(), |all| all.best(&args[2], is_fuzzy, count));
    cx.reply.array(best.len() * (1 + usize::from(has_scores) + usize::from(has_payloads)));
    for (suggestion, score) in best {
        cx.reply.bulk(suggestion.text());
        has_scores.then(|| cx.reply.double(score.into()));
        match suggestion.payload() {
            _ if !has_payloads => {}
            [] => cx.reply.null(),
            payload => cx.reply.bulk(payload),
        }
    }
    Ok(())
}

fn too_many(what: &str, limit: usize) -> CommandError {
    CommandError::formatted(format!("ERR too many {what}: the limit is {limit}"))
}

fn read_count(word: Option<&[u8]>) -> Result<usize, CommandError> {
    match word.map(parse_i64) {
        Some(Some(count @ 1..)) => Ok(count as usize),
        Some(Some(_)) => Err(CommandError::text_static("MAX: Value is outside acceptable bounds")),
        Some(None) => Err(CommandError::text_static("MAX: Could not convert argument to expected type")),
        None => Err(CommandError::text_static("MAX: Expected an argument, but none provided")),
    }
}

const READS: CommandRow = CommandRow {
    name: "ft.suglen",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.and(Flags::MODULE),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Module,
    since: "8.0.0",
    summary: "Returns the number of suggestions.",
    complexity: "O(1)",
    syntax: "key",
    run: Run::OnKeys(count),
};

const WRITES: CommandRow = CommandRow {
    flags: Flags::WRITE.and(Flags::MODULE),
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    complexity: "O(log N)",
    ..READS
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    READS,
    CommandRow {
        name: "ft.sugget",
        arity: Arity::AtLeast(3),
        summary: "Returns the best suggestions that begin with a prefix.",
        complexity: "O(N) in the number of suggestions with the prefix",
        syntax: "key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX count]",
        run: Run::OnKeys(get),
        ..READS
    },
    CommandRow {
        name: "ft.sugadd",
        arity: Arity::AtLeast(4),
        flags: WRITES.flags.and(Flags::DENYOOM),
        summary: "Adds a suggestion, or changes its score.",
        syntax: "key text score [INCR] [PAYLOAD payload]",
        run: Run::OnKeys(add),
        ..WRITES
    },
    CommandRow {
        name: "ft.sugdel",
        arity: Arity::Exactly(3),
        summary: "Removes a suggestion.",
        syntax: "key text",
        run: Run::OnKeys(remove),
        ..WRITES
    },
];
