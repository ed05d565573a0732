//! The operations of AROP. As in Redis, numbers have 80 bits, and elements that are no numbers are passed over.

use super::Pace;
use crate::base::long_double::LongDouble;
use crate::engine::arguments::is_word;
use crate::engine::error::CommandError;
use crate::keyspace::listpack::Element;
use crate::keyspace::modules::array::{Walk, double_of_text};
use crate::resp::{Args, Reply};

/// Where the request has the name of its operation. The value of MATCH follows it.
const OPERATION_AT: usize = 4;

/// What AROP makes of the elements.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    /// Combines numbers.
    Numeric(fn(LongDouble, LongDouble) -> LongDouble),
    /// Combines numbers that are cut to integers of 64 bits.
    Bitwise(fn(i64, i64) -> i64),
    Match,
    Used,
}

const OPERATIONS: &[(&str, Operation)] = &[
    ("SUM", Operation::Numeric(LongDouble::plus)),
    ("MIN", Operation::Numeric(|least, number| if number.is_below(least) { number } else { least })),
    ("MAX", Operation::Numeric(|greatest, number| if greatest.is_below(number) { number } else { greatest })),
    ("AND", Operation::Bitwise(|one, other| one & other)),
    ("OR", Operation::Bitwise(|one, other| one | other)),
    ("XOR", Operation::Bitwise(|one, other| one ^ other)),
    ("MATCH", Operation::Match),
    ("USED", Operation::Used),
];

impl Operation {
    /// Reads the operation of a request, and checks the number of its arguments.
    pub fn read(args: &Args<'_>) -> Result<Operation, CommandError> {
        let known = OPERATIONS.iter().find(|(name, _)| is_word(&args[OPERATION_AT], name));
        let (_, operation) = known.ok_or(CommandError::text_static("ERR unknown operation"))?;
        match (operation, args.len() - OPERATION_AT - 1) {
            (Operation::Match, 1) => Ok(*operation),
            (Operation::Match, _) => Err(CommandError::text_static("ERR MATCH requires a value argument")),
            (_, 0) => Ok(*operation),
            _ => Err(CommandError::WrongArity("arop".into())),
        }
    }

    /// Replies with the result for these elements. An operation on numbers replies null if there are none.
    pub async fn answer(self, elements: Walk<'_>, args: &Args<'_>, reply: &mut Reply<'_>) {
        let mut pace = Pace::default();
        let mut number = None;
        let mut integer = matches!(self, Operation::Match | Operation::Used).then_some(0);
        for (_, value) in elements {
            let work = match self {
                Operation::Numeric(combine) => {
                    number = number_of(value).map(|new| number.map_or(new, |old| combine(old, new))).or(number);
                    parsing_work(value)
                }
                Operation::Bitwise(combine) => {
                    let new = value.integer().or_else(|| number_of(value)?.truncated());
                    integer = new.map(|new| integer.map_or(new, |old| combine(old, new))).or(integer);
                    parsing_work(value)
                }
                Operation::Match => {
                    integer = integer.map(|count| count + i64::from(value.is(&args[OPERATION_AT + 1])));
                    Pace::work_of(Some(value))
                }
                Operation::Used => {
                    integer = integer.map(|count| count + 1);
                    Pace::ELEMENT
                }
            };
            pace.spend(work).await;
        }
        match (number, integer) {
            (Some(number), _) => reply.bulk(number.to_significant_digits().as_bytes()),
            (_, Some(integer)) => reply.integer(integer),
            _ => reply.null(),
        }
    }
}

fn number_of(value: Element<'_>) -> Option<LongDouble> {
    match value {
        Element::Integer(integer) => Some(integer.into()),
        Element::Bytes(text) => double_of_text(text).map(LongDouble::of_finite).or_else(|| LongDouble::parse(text)),
    }
}

/// The work of reading an element as a number. Many digits or a large exponent need long arithmetic.
fn parsing_work(value: Element<'_>) -> usize {
    const SHORT_BYTES_MAX: usize = 40;
    const SHORT_WORK: usize = 1000;
    match value {
        Element::Integer(_) => Pace::ELEMENT,
        Element::Bytes(text) if text.len() <= SHORT_BYTES_MAX && memchr::memchr2(b'e', b'E', text).is_none() => {
            SHORT_WORK
        }
        Element::Bytes(_) => Pace::STEP,
    }
}
