//! Conditions on the value of a string, and the commands that use them beside SET: DELEX, DELIFEQ and DIGEST.
//!
//! Replicas and files never get a condition, because not every server knows it. They get a plain SET or DEL.

use xxhash_rust::xxh3::xxh3_64;

use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::{Digits, Disposal, Lookup, Value, ValueKind};
use crate::resp::Args;

const DIGEST_DIGITS: usize = 16;

/// How a value is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    Equal,
    NotEqual,
    DigestEqual,
    DigestNotEqual,
}

impl Comparison {
    const ALL: [(Comparison, &'static str); 4] = [
        (Comparison::Equal, "IFEQ"),
        (Comparison::NotEqual, "IFNE"),
        (Comparison::DigestEqual, "IFDEQ"),
        (Comparison::DigestNotEqual, "IFDNE"),
    ];

    /// The comparison that an option names, if any.
    pub fn named(option: &[u8]) -> Option<Comparison> {
        Comparison::ALL.iter().find(|(_, name)| is_word(option, name)).map(|(comparison, _)| *comparison)
    }

    /// Whether the comparison of a key's value with `operand` holds. A missing key is unequal to everything.
    ///
    /// # Errors
    /// `WrongType`, or Redis's text for a digest of another length than 16.
    pub fn holds(self, value: Option<Value<'_>>, operand: &[u8]) -> Result<bool, CommandError> {
        let wants_equal = matches!(self, Comparison::Equal | Comparison::DigestEqual);
        let Some(value) = value else { return Ok(!wants_equal) };
        let mut digits = Digits::new();
        let bytes = value.string()?.as_bytes(&mut digits);
        let is_equal = match self {
            Comparison::Equal | Comparison::NotEqual => bytes == operand,
            _ if operand.len() == DIGEST_DIGITS => digest_of(bytes).as_bytes().eq_ignore_ascii_case(operand),
            _ => return Err(CommandError::text_static("ERR must be exactly 16 hexadecimal characters")),
        };
        Ok(is_equal == wants_equal)
    }
}

fn digest_of(bytes: &[u8]) -> String {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(bytes))
}

/// DIGEST key: the XXH3 hash of the string as 16 hexadecimal digits, or null.
fn digest(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    match cx.keyspace.read(cx.db(), key) {
        Some(value) => cx.reply.bulk(digest_of(value.string()?.as_bytes(&mut Digits::new())).as_bytes()),
        None => cx.reply.null(),
    }
    Ok(())
}

/// DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]: 1 if the key was removed. Without a condition, the
/// key may have any type.
fn delex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !matches!(args.len(), 2 | 4) {
        return Err(CommandError::WrongArity("delex".into()));
    }
    let key = cx.key(&args[1]);
    let removes = match (cx.keyspace.inspect(cx.db(), key, Lookup::Quiet), args.get(2)) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(facts), Some(_)) if facts.kind != ValueKind::String => {
            return Err(CommandError::text_static("ERR Key should be of string type if conditions are specified"));
        }
        (_, Some(option)) => {
            let unknown = CommandError::text_static("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            Comparison::named(option).ok_or(unknown)?.holds(cx.keyspace.peek(cx.db(), key), &args[3])?
        }
    };
    remove_if(cx, &args[1], removes);
    Ok(())
}

/// DELIFEQ key value: 1 if the key had this value, and was removed.
fn delifeq(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let removes = Comparison::Equal.holds(cx.keyspace.peek(cx.db(), key), &args[2])?;
    remove_if(cx, &args[1], removes);
    Ok(())
}

/// Removes a key as DEL does, if `removes` is true. Replies whether it has.
fn remove_if(cx: &mut DataContext<'_>, name: &[u8], removes: bool) {
    let (key, in_background) = (cx.key(name), cx.config.lazyfree_lazy_user_del);
    let disposal = if in_background { Disposal::Background } else { Disposal::Now };
    let is_removed = removes && cx.keyspace.remove(cx.db(), key, disposal);
    cx.reply.integer(i64::from(is_removed));
    if is_removed {
        cx.notify(NotifyFlags::GENERIC, "del", name);
        cx.journal_as_removal(name, in_background);
    }
}

/// With a condition, DELEX also looks at the value.
fn access_of_delex(args: &Args<'_>) -> Access {
    if args.get(2).and_then(Comparison::named).is_some() { Access::REMOVE_SOME } else { Access::REMOVE }
}

pub const DIGEST: CommandRow = CommandRow {
    name: "digest",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::String,
    since: "8.4.0",
    summary: "Returns a hash of the string at a key, for IFDEQ and IFDNE.",
    complexity: "O(N) in the length of the string",
    syntax: "key",
    run: Run::OnKeys(digest),
};

pub const DELEX: CommandRow = CommandRow {
    name: "delex",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::REMOVE_SOME.at_most(access_of_delex)),
    group: Group::String,
    since: "8.4.0",
    summary: "Removes a key if its string, or the digest of it, meets a condition.",
    complexity: "O(N) in the length of the string",
    syntax: "key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]",
    run: Run::OnKeys(delex),
};

pub const DELIFEQ: CommandRow = CommandRow {
    name: "delifeq",
    arity: Arity::Exactly(3),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::REMOVE),
    group: Group::String,
    since: "9.0.0",
    summary: "Removes a key if it has a given string.",
    complexity: "O(N) in the length of the string",
    syntax: "key value",
    run: Run::OnKeys(delifeq),
};
