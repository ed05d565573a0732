//! The predicates and options of ARGREP, and its search.

use memchr::memmem::Finder;

use super::regex::{Matcher, Regex};
use super::{Pace, read_index, read_limit, reply_index};
use crate::base::glob;
use crate::commands::data::elements::reply_element;
use crate::engine::arguments;
use crate::engine::error::CommandError;
use crate::keyspace::listpack::Digits;
use crate::keyspace::modules::array::Array;
use crate::resp::{Args, Reply};

/// The most predicates of a request, and the most bytes of a regular expression. Redis has the same limits.
const PREDICATES_MAX: usize = 250;
const REGEX_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Exact,
    Substring,
    Glob,
    Regex,
}

/// A request that has been checked.
#[derive(Default)]
pub(super) struct Grep {
    /// The first and the last index. `None` stands for the highest index of the array.
    bounds: [Option<u64>; 2],
    /// Each predicate, with the place of its text among the arguments.
    predicates: Vec<(Kind, usize)>,
    /// The regular expressions among the predicates, in their order.
    regexes: Vec<Regex>,
    needs_all: bool,
    ignores_case: bool,
    has_values: bool,
    limit: Option<u64>,
}

/// A predicate during one search.
enum Test<'a> {
    Exact(&'a [u8]),
    /// In lower case if the search ignores case.
    Substring(Box<Finder<'a>>),
    Glob(&'a [u8]),
    Regex(Box<Matcher<'a>>),
}

impl Grep {
    /// Reads the arguments of a request, and compiles its regular expressions.
    pub fn read(args: &Args<'_>) -> Result<Grep, CommandError> {
        let mut grep = Grep { bounds: [read_bound(&args[2])?, read_bound(&args[3])?], ..Grep::default() };
        let mut places = 4..args.len();
        while let Some(place) = places.next() {
            let mut value_place = || places.next().ok_or(CommandError::Syntax);
            match &arguments::text(&args[place]).to_ascii_uppercase()[..] {
                b"EXACT" => grep.add(Kind::Exact, value_place()?, args)?,
                b"MATCH" => grep.add(Kind::Substring, value_place()?, args)?,
                b"GLOB" => grep.add(Kind::Glob, value_place()?, args)?,
                b"RE" => grep.add(Kind::Regex, value_place()?, args)?,
                b"LIMIT" => grep.limit = Some(read_limit(&args[value_place()?])?),
                b"AND" => grep.needs_all = true,
                b"OR" => grep.needs_all = false,
                b"NOCASE" => grep.ignores_case = true,
                b"WITHVALUES" => grep.has_values = true,
                _ => return Err(CommandError::Syntax),
            }
        }
        if grep.predicates.is_empty() {
            return Err(CommandError::Syntax);
        }
        let mut room_bytes = Regex::COMPILED_BYTES_MAX;
        for (_, place) in grep.predicates.iter().filter(|(kind, _)| *kind == Kind::Regex) {
            grep.regexes.push(Regex::compile(
                &args[*place],
                grep.ignores_case,
                grep.predicates.len(),
                &mut room_bytes,
            )?);
        }
        Ok(grep)
    }

    fn add(&mut self, kind: Kind, place: usize, args: &Args<'_>) -> Result<(), CommandError> {
        if self.predicates.len() == PREDICATES_MAX {
            return Err(CommandError::formatted(format!("ERR too many predicates, maximum is {PREDICATES_MAX}")));
        }
        if kind == Kind::Regex && args[place].len() > REGEX_BYTES_MAX {
            let text = format!("ERR regular expression is too long, maximum is {REGEX_BYTES_MAX} bytes");
            return Err(CommandError::formatted(text));
        }
        self.predicates.push((kind, place));
        Ok(())
    }

    /// Replies with the indexes of the matching elements, or with pairs of index and value. `args` are those that were read.
    pub async fn answer(&self, array: &Array, args: &Args<'_>, reply: &mut Reply<'_>) {
        let [first, last] = self.bounds.map(|bound| bound.unwrap_or(array.length().saturating_sub(1)));
        let mut tests = self.tests(args);
        let mut pace = Pace::default();
        let mut digits = Digits::new();
        let mut lower = Vec::new();
        let list = reply.begin_array();
        let mut count = 0;
        for (index, value) in array.walk(first, last) {
            if !self.matches(&mut tests, value.as_bytes(&mut digits), &mut lower, &mut pace).await {
                continue;
            }
            if self.has_values {
                reply.array(2);
            }
            reply_index(reply, index);
            if self.has_values {
                reply_element(reply, value);
            }
            count += 1;
            if self.limit == Some(count as u64) {
                break;
            }
        }
        reply.finish(list, count);
    }

    fn tests<'a>(&'a self, args: &'a Args<'_>) -> Vec<Test<'a>> {
        let mut regexes = self.regexes.iter();
        let test = |&(kind, place): &(Kind, usize)| match kind {
            Kind::Exact => Test::Exact(&args[place]),
            Kind::Substring if self.ignores_case => {
                Test::Substring(Finder::new(&args[place].to_ascii_lowercase()).into_owned().into())
            }
            Kind::Substring => Test::Substring(Finder::new(&args[place]).into()),
            Kind::Glob => Test::Glob(&args[place]),
            Kind::Regex => Test::Regex(regexes.next().expect("each has been compiled").matcher().into()),
        };
        self.predicates.iter().map(test).collect()
    }

    /// Whether an element passes one of the tests, or all if that is asked for. `lower` is a buffer for its lower case.
    async fn matches(&self, tests: &mut [Test<'_>], text: &[u8], lower: &mut Vec<u8>, pace: &mut Pace) -> bool {
        lower.clear();
        for test in tests {
            let (passes, bytes_count) = match test {
                Test::Exact(wanted) if self.ignores_case => (text.eq_ignore_ascii_case(wanted), text.len()),
                Test::Exact(wanted) => (text == *wanted, text.len()),
                Test::Substring(finder) if self.ignores_case => {
                    lower.extend(text[lower.len()..].iter().map(u8::to_ascii_lowercase));
                    (finder.find(lower).is_some(), text.len())
                }
                Test::Substring(finder) => (finder.find(text).is_some(), text.len()),
                Test::Glob(pattern) => {
                    (glob::matches(pattern, text, self.ignores_case), text.len().saturating_mul(pattern.len()))
                }
                Test::Regex(matcher) => (matcher.matches(text, pace).await, text.len()),
            };
            pace.spend(bytes_count.saturating_add(Pace::ELEMENT)).await;
            if passes != self.needs_all {
                return passes;
            }
        }
        self.needs_all
    }
}

/// Reads an index, `-` for the lowest, or `+` for the highest, which is `None`.
fn read_bound(word: &[u8]) -> Result<Option<u64>, CommandError> {
    match word {
        b"-" => Ok(Some(0)),
        b"+" => Ok(None),
        _ => read_index(word).map(Some),
    }
}
