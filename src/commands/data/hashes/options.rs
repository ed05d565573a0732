//! The arguments of the commands for fields that expire.
//!
//! They are those of Redis 8 and of Valkey 9 together: options may stand before or after `FIELDS` as in Redis, and
//! Valkey's `XX GT` and `HSETEX NX` are accepted. The errors have the texts of Redis.

use crate::base::clock::UnixMillis;
use crate::commands::data::arguments::at_least_one;
use crate::commands::data::expire::Conditions;
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::keyspace::hash::FIELD_EXPIRY_MAX;
use crate::resp::Args;

/// How a command counts time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

const UNITS: [(&str, Unit); 4] =
    [("EX", Unit::Seconds), ("PX", Unit::Millis), ("EXAT", Unit::UnixSeconds), ("PXAT", Unit::UnixMillis)];

impl Unit {
    fn millis(self) -> i64 {
        if matches!(self, Unit::Seconds | Unit::UnixSeconds) { 1000 } else { 1 }
    }

    fn start(self, now: UnixMillis) -> i64 {
        if matches!(self, Unit::Seconds | Unit::Millis) { now.get() } else { 0 }
    }

    /// Reads an expiry. Valkey allows later ones than [`FIELD_EXPIRY_MAX`], so those of a primary or a file are lowered.
    pub fn parse(self, cx: &DataContext<'_>, word: &[u8], command: &'static str) -> Result<UnixMillis, CommandError> {
        let number = integer(word)?;
        if number < 0 {
            return Err(error("ERR invalid expire time, must be >= 0"));
        }
        let expiry = UnixMillis(number.saturating_mul(self.millis()).saturating_add(self.start(cx.keyspace.now())));
        if expiry > FIELD_EXPIRY_MAX && cx.has_strict_arguments() {
            return Err(CommandError::InvalidExpire(command));
        }
        Ok(expiry.min(FIELD_EXPIRY_MAX))
    }

    /// An expiry in this unit. Seconds are rounded up.
    pub fn show(self, expiry: UnixMillis, now: UnixMillis) -> i64 {
        ((expiry.get() - self.start(now)).max(0) + self.millis() - 1) / self.millis()
    }
}

/// Reads the arguments after the time of HEXPIRE and its like.
pub fn of_expire<'a>(args: &Args<'a>) -> Result<(Vec<&'a [u8]>, Conditions), CommandError> {
    let (mut fields, mut conditions, mut index) = (None, Conditions::default(), 3);
    while let Some(word) = args.get(index) {
        index += 1;
        match () {
            _ if is_word(word, "FIELDS") => {
                if fields.is_none() && index + 1 >= args.len() {
                    return Err(error("ERR FIELDS requires at least numfields and one field argument"));
                }
                take_fields(args, &mut index, 1, "ERR Parameter `numFields` should be greater than 0", &mut fields)?;
            }
            _ if is_word(word, "NX") => conditions.nx = true,
            _ if is_word(word, "XX") => conditions.xx = true,
            _ if is_word(word, "GT") => conditions.gt = true,
            _ if is_word(word, "LT") => conditions.lt = true,
            _ => return Err(unknown(word)),
        }
        let Conditions { nx, xx, gt, lt } = conditions;
        if nx && (xx || gt || lt) || gt && lt {
            return Err(error("ERR Multiple condition flags specified"));
        }
    }
    Ok((fields.ok_or_else(|| error(NO_FIELDS))?, conditions))
}

/// Reads `FIELDS numfields field [field ...]`, where nothing else follows the key. `bad_count` is the text of an error.
pub fn only_fields<'a>(args: &Args<'a>, bad_count: &'static str) -> Result<Vec<&'a [u8]>, CommandError> {
    if !is_word(&args[2], "FIELDS") {
        return Err(error("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    if at_least_one(&args[3], bad_count)? != args.len() - 4 {
        return Err(error("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(args.iter().skip(4).collect())
}

/// What HGETEX or HSETEX does with the expiries of its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    Keep,
    Persist,
    Until(UnixMillis),
}

/// The arguments of HGETEX or HSETEX.
pub struct Options<'a> {
    /// For HSETEX, each field is followed by its value.
    pub words: Vec<&'a [u8]>,
    pub lifetime: Lifetime,
    /// FXX or FNX: whether all fields must exist, or none may.
    pub fields_exist: Option<bool>,
    /// XX or NX: the same for the key.
    pub key_exists: Option<bool>,
}

impl<'a> Options<'a> {
    /// `sets` is true for HSETEX.
    pub fn parse(cx: &DataContext<'_>, args: &Args<'a>, sets: bool) -> Result<Options<'a>, CommandError> {
        let (command, usual, other_word, other) = match sets {
            true => ("hsetex", Lifetime::Persist, "KEEPTTL", Lifetime::Keep),
            false => ("hgetex", Lifetime::Keep, "PERSIST", Lifetime::Persist),
        };
        let mut options = Options { words: Vec::new(), lifetime: usual, fields_exist: None, key_exists: None };
        let (mut words, mut chosen, mut index) = (None, None, 2);
        while let Some(word) = args.get(index) {
            index += 1;
            let unit = UNITS.iter().find(|(name, _)| is_word(word, name)).map(|(_, unit)| *unit);
            if is_word(word, "FIELDS") {
                if words.is_none() && index == args.len() {
                    return Err(CommandError::WrongArity(command.into()));
                }
                take_fields(args, &mut index, 1 + usize::from(sets), "ERR invalid number of fields", &mut words)?;
            } else if unit.is_some() || is_word(word, other_word) {
                if chosen.replace(unit).is_some_and(|before| before != unit) {
                    let text = format!("ERR Only one of EX, PX, EXAT, PXAT or {other_word} arguments can be specified");
                    return Err(CommandError::formatted(text));
                }
                options.lifetime = other;
                if let Some(unit) = unit {
                    let time = args.get(index).ok_or_else(|| error("ERR missing expire time"))?;
                    options.lifetime = Lifetime::Until(unit.parse(cx, time, command)?);
                    index += 1;
                }
            } else if sets && (is_word(word, "FXX") || is_word(word, "FNX")) {
                let wanted = is_word(word, "FXX");
                if options.fields_exist.replace(wanted) == Some(!wanted) {
                    return Err(error("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else if sets && (is_word(word, "XX") || is_word(word, "NX")) {
                let wanted = is_word(word, "XX");
                if options.key_exists.replace(wanted) == Some(!wanted) {
                    return Err(CommandError::Syntax);
                }
            } else {
                return Err(unknown(word));
            }
        }
        options.words = words.ok_or_else(|| error(NO_FIELDS))?;
        Ok(options)
    }
}

const NO_FIELDS: &str = "ERR missing FIELDS argument";

/// Reads the count at `index` and `step` words for each field into `words`, and moves `index` behind them.
fn take_fields<'a>(
    args: &Args<'a>,
    index: &mut usize,
    step: usize,
    bad_count: &'static str,
    words: &mut Option<Vec<&'a [u8]>>,
) -> Result<(), CommandError> {
    if words.is_some() {
        return Err(error("ERR FIELDS keyword specified multiple times"));
    }
    let count = at_least_one(args.get(*index).unwrap_or_default(), bad_count)?;
    let count = i32::try_from(count).map_err(|_| error(bad_count))? as usize * step;
    let first = *index + 1;
    if count > args.len() - first {
        return Err(error("ERR wrong number of arguments"));
    }
    *words = Some(args.iter().skip(first).take(count).collect());
    *index = first + count;
    Ok(())
}

fn unknown(word: &[u8]) -> CommandError {
    CommandError::quoting("ERR unknown argument: ", word, "")
}

fn error(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}
