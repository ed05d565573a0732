//! INCREX: an increment with bounds and an expiry. Replicas and files get the result as a plain SET.

use super::set_options::Clause;
use crate::base::clock::UnixMillis;
use crate::base::long_double::LongDouble;
use crate::base::number::{format_i64, parse_i64};
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::{Digits, StringValue};
use crate::resp::{Args, Reply, RespVersion};

/// An integer, or with BYFLOAT a number in the precision of INCRBYFLOAT.
#[derive(Clone, Copy)]
enum Number {
    Integer(i64),
    Float(LongDouble),
}

/// The increment, and the bounds of the result. Both bounds are included.
#[derive(Clone, Copy)]
enum Step {
    Integer { by: i64, lower: i64, upper: i64 },
    Float { by: LongDouble, lower: LongDouble, upper: LongDouble },
}

/// What a step does to a value.
struct Outcome {
    value: Number,
    /// The difference between the new value and the old one.
    applied: Number,
    /// False if the result would be out of bounds. Then `value` is the old one.
    is_taken: bool,
}

#[derive(Default)]
struct Options<'a> {
    by: Option<Number>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    saturate: bool,
    expiry: Option<(Clause, &'a [u8])>,
    persist: bool,
    /// ENX: set the expiry only if the key has none.
    only_first_expiry: bool,
}

impl<'a> Options<'a> {
    /// Reads the options, each of which may come once.
    fn parse(args: &Args<'a>) -> Result<Options<'a>, CommandError> {
        let mut options = Options::default();
        let mut words = args.iter().skip(2);
        while let Some(option) = words.next() {
            let mut argument = || words.next().ok_or(CommandError::Syntax);
            let may_set_expiry = options.expiry.is_none() && !options.persist;
            if is_word(option, "BYINT") && options.by.is_none() {
                options.by = Some(Number::Integer(integer(argument()?, "Increment")?));
            } else if is_word(option, "BYFLOAT") && options.by.is_none() {
                let by = float(argument()?, "Increment")?;
                if by.is_nan_or_infinite() {
                    return Err(CommandError::text_static("ERR BYFLOAT increment cannot be Infinity"));
                }
                options.by = Some(Number::Float(by));
            } else if is_word(option, "LBOUND") && options.lower.is_none() {
                options.lower = Some(argument()?);
            } else if is_word(option, "UBOUND") && options.upper.is_none() {
                options.upper = Some(argument()?);
            } else if is_word(option, "SATURATE") && !options.saturate {
                options.saturate = true;
            } else if is_word(option, "ENX") && !options.only_first_expiry && !options.persist {
                options.only_first_expiry = true;
            } else if is_word(option, "PERSIST") && may_set_expiry && !options.only_first_expiry {
                options.persist = true;
            } else {
                let clause = Clause::named(option).filter(|_| may_set_expiry).ok_or(CommandError::Syntax)?;
                options.expiry = Some((clause, argument()?));
            }
        }
        Ok(options)
    }

    /// Reads the bounds, which have the type of the increment.
    fn step(&self) -> Result<Step, CommandError> {
        let (step, is_empty) = match self.by.unwrap_or(Number::Integer(1)) {
            Number::Integer(by) => {
                let lower = self.lower.map_or(Ok(i64::MIN), |text| integer(text, "LBOUND"))?;
                let upper = self.upper.map_or(Ok(i64::MAX), |text| integer(text, "UBOUND"))?;
                (Step::Integer { by, lower, upper }, upper < lower)
            }
            Number::Float(by) => {
                let lower = self.lower.map_or(Ok(LongDouble::MAX.negated()), |text| float(text, "LBOUND"))?;
                let upper = self.upper.map_or(Ok(LongDouble::MAX), |text| float(text, "UBOUND"))?;
                (Step::Float { by, lower, upper }, upper.is_below(lower))
            }
        };
        if is_empty { Err(CommandError::text_static("ERR LBOUND can't be greater than UBOUND")) } else { Ok(step) }
    }

    fn deadline(&self, now: UnixMillis) -> Result<Option<UnixMillis>, CommandError> {
        match self.expiry {
            Some((clause, argument)) => clause.deadline(argument, now, "increx").map(Some),
            None if self.only_first_expiry => Err(CommandError::text_static("ERR ENX flag requires an expiration")),
            None => Ok(None),
        }
    }
}

fn integer(text: &[u8], name: &str) -> Result<i64, CommandError> {
    parse_i64(text).ok_or_else(|| CommandError::formatted(format!("ERR {name} is not an integer or out of range")))
}

fn float(text: &[u8], name: &str) -> Result<LongDouble, CommandError> {
    LongDouble::parse(text).ok_or_else(|| CommandError::formatted(format!("ERR {name} is not a valid float")))
}

impl Step {
    /// Computes the result for a value. A missing key counts as 0. With `saturate`, a result beyond a bound is that bound.
    fn apply(self, old: Option<StringValue<'_>>, saturate: bool) -> Result<Outcome, CommandError> {
        match self {
            Step::Integer { by, lower, upper } => {
                let old = old.map_or(Some(0), |old| old.integer()).ok_or(CommandError::NotAnInteger)?;
                let bounded = old.saturating_add(by).clamp(lower, upper);
                let is_taken = saturate || old.checked_add(by) == Some(bounded);
                let value = if is_taken { bounded } else { old };
                let overflow = CommandError::text_static("ERR applied increment would overflow");
                let applied = value.checked_sub(old).ok_or(overflow)?;
                Ok(Outcome { value: Number::Integer(value), applied: Number::Integer(applied), is_taken })
            }
            Step::Float { by, lower, upper } => {
                let old = old.map_or(Some(LongDouble::ZERO), |old| LongDouble::parse(old.as_bytes(&mut Digits::new())));
                let old = old.ok_or(CommandError::NotAFloat)?;
                if old.is_nan_or_infinite() {
                    return Err(CommandError::text_static("ERR value cannot be Infinity"));
                }
                let sum = old.plus(by);
                let passed_bound = sum.is_below(lower).then_some(lower).or(upper.is_below(sum).then_some(upper));
                let is_taken = saturate || passed_bound.is_none() && !sum.is_nan_or_infinite();
                let value = if is_taken { passed_bound.unwrap_or(sum) } else { old };
                let applied = value.plus(old.negated());
                if applied.is_nan_or_infinite() {
                    return Err(CommandError::text_static("ERR applied increment would be Infinity"));
                }
                Ok(Outcome { value: Number::Float(value), applied: Number::Float(applied), is_taken })
            }
        }
    }
}

impl Number {
    fn text(self) -> Vec<u8> {
        let mut text = Vec::new();
        match self {
            Number::Integer(integer) => format_i64(integer, &mut text),
            Number::Float(float) => float.format_human(&mut text),
        }
        text
    }

    fn reply(self, reply: &mut Reply<'_>) {
        match (self, reply.version()) {
            (Number::Integer(integer), _) => reply.integer(integer),
            (Number::Float(_), RespVersion::V2) => reply.bulk(&self.text()),
            (Number::Float(_), RespVersion::V3) => reply.raw(&[&b","[..], &self.text(), b"\r\n"].concat()),
        }
    }
}

/// INCREX key [BYFLOAT float | BYINT integer] [SATURATE] [LBOUND lower] [UBOUND upper] [expiry | PERSIST] [ENX]: the new
/// value, and the increment that was applied. A result out of bounds changes neither the value nor the expiry.
fn increx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (name, now, removes_expired) = (&args[1], cx.keyspace.now(), cx.removes_expired());
    let options = Options::parse(args)?;
    let step = options.step()?;
    let deadline = options.deadline(now)?;
    let key = cx.key(name);
    let mut entry = cx.keyspace.write(cx.db(), key);
    let Outcome { value, applied, is_taken } =
        step.apply(entry.value().map(|value| value.string()).transpose()?, options.saturate)?;
    cx.reply.array(2);
    value.reply(&mut cx.reply);
    applied.reply(&mut cx.reply);
    if !is_taken {
        return Ok(());
    }
    let deadline = deadline.filter(|_| !options.only_first_expiry || entry.expiry().is_none());
    if removes_expired && deadline.is_some_and(|deadline| deadline <= now) {
        if entry.remove() {
            cx.notify(NotifyFlags::GENERIC, "del", name);
            cx.journal_as_removal(name, cx.config.lazyfree_lazy_expire);
        }
        return Ok(());
    }
    match value {
        Number::Integer(integer) => entry.set_integer(integer),
        Number::Float(_) => entry.set_plain(&value.text()),
    }
    let changes_expiry = (deadline.is_some() || options.persist) && entry.set_expiry(deadline);
    cx.notify(NotifyFlags::STRING, if matches!(value, Number::Integer(_)) { "incrby" } else { "incrbyfloat" }, name);
    if changes_expiry {
        cx.notify(NotifyFlags::GENERIC, if options.persist { "persist" } else { "expire" }, name);
    }
    if cx.journals() {
        super::journal_plain_set(cx, name, &value.text(), deadline, !options.persist);
    }
    Ok(())
}

pub const INCREX: CommandRow = CommandRow {
    name: "increx",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    group: Group::String,
    since: "8.8.0",
    summary: "Adds to the number at a key within bounds, and changes when it expires.",
    complexity: "O(1)",
    syntax: "key [BYFLOAT float | BYINT increment] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]",
    run: Run::OnKeys(increx),
};
