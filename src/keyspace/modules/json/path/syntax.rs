//! Reads a path, first in Redis's dialect, and then by RFC 9535.
//!
//! | Only Redis has | Only the RFC has |
//! |---|---|
//! | Names such as `.a-b` and `.1`, `.[0]`, `@a` | Names beyond ASCII behind a dot, and all escapes of JSON |
//! | Spaces behind a dot and at the end | Tabs and line ends as white space |
//! | `=~`, comparisons of any query, literals as tests | `!`, functions, numbers with an exponent |
//! | `-0` as an index | Steps below 1, and unions of different selectors |
//!
//! A legacy path is one without its leading `$` or `$.`.

use std::borrow::Cow;

use super::pattern::Flavor;
use super::{Dialect, Operand, Operator, Path, Query, Segment, Selector, Slice, Test, is_singular};
use crate::keyspace::modules::json::strings::{control_character, push_escaped, read_unicode_escape};
use crate::keyspace::modules::json::{Document, Json, Strictness, parse};

/// The most segments of a client's path, those in its filters included.
const SEGMENTS_MAX: usize = 512;
/// The most selectors and operands of a client's path.
const TERMS_MAX: usize = 1 << 16;
/// How deeply filters, parentheses and functions may enclose each other.
const NESTING_MAX: usize = 32;
/// The same for a primary's path. The stack must hold its reading and its evaluation.
const PRIMARY_NESTING_MAX: usize = 256;
/// The largest integer of the RFC.
const RFC_INTEGER_MAX: u64 = (1 << 53) - 1;

/// Why a text is no path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathError {
    /// The bytes of the text that are sound.
    pub offset: usize,
    /// What must follow there.
    pub expected: &'static str,
}

/// Whether a text has the syntax without `$`.
pub fn is_legacy(text: &[u8]) -> bool {
    !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
}

/// The text as Redis shows it in errors: with `$` or `$.` before a legacy path.
pub fn with_root(text: &[u8]) -> Vec<u8> {
    match text {
        b"." => b"$".to_vec(),
        [b'.', ..] => [b"$", text].concat(),
        _ if is_legacy(text) => [b"$.", text].concat(),
        _ => text.to_vec(),
    }
}

impl<'t> Path<'t> {
    /// Reads the path of a client.
    ///
    /// # Errors
    /// As [`Path::parse_as`].
    #[inline]
    pub fn parse(text: &'t [u8]) -> Result<Path<'t>, PathError> {
        Path::parse_as(text, Strictness::Client)
    }

    /// Reads a path. One that a primary has accepted may have any length.
    ///
    /// # Errors
    /// The error of the dialect in which more of the text is sound.
    #[inline]
    pub fn parse_as(text: &'t [u8], strictness: Strictness) -> Result<Path<'t>, PathError> {
        if matches!(text, b"$" | b".") {
            return Ok(Path {
                segments: Vec::new(),
                dialect: Dialect::Redis,
                has_escape: false,
                is_legacy: text == b".",
            });
        }
        Reader::read(text, Dialect::Redis, is_legacy(text), strictness).or_else(|first| {
            Reader::read(text, Dialect::Rfc, !text.starts_with(b"$"), strictness)
                .map_err(|second| if second.offset > first.offset { second } else { first })
        })
    }
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
    is_rfc: bool,
    is_limited: bool,
    has_escape: bool,
    nesting: usize,
    segments_count: usize,
    terms_count: usize,
}

type Read<T> = Result<T, PathError>;

impl<'t> Reader<'t> {
    fn read(text: &'t [u8], dialect: Dialect, is_legacy: bool, strictness: Strictness) -> Read<Path<'t>> {
        let (at, is_rfc) = (usize::from(!is_legacy), dialect == Dialect::Rfc);
        let is_limited = strictness == Strictness::Client;
        let mut reader =
            Reader { text, at, is_rfc, is_limited, has_escape: false, nesting: 0, segments_count: 0, terms_count: 0 };
        let mut segments = Vec::new();
        if is_legacy && !text.starts_with(b".") {
            segments.push(Segment { descends: false, selector: reader.behind_dot(true)? });
        }
        reader.segments(&mut segments)?;
        if !is_rfc {
            reader.skip_blanks();
        }
        if reader.at < text.len() {
            reader.fail("'.', '..', '[' or the end")
        } else {
            Ok(Path { segments, dialect, has_escape: reader.has_escape, is_legacy })
        }
    }

    fn fail<T>(&self, expected: &'static str) -> Read<T> {
        Err(PathError { offset: self.at, expected })
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    /// Reads `token` if it comes next.
    #[inline]
    fn eat(&mut self, token: &[u8]) -> bool {
        let is_next = self.text[self.at..].starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Like [`Reader::eat`], with white space around the token. That before it is read in any case.
    fn eat_spaced(&mut self, token: &[u8]) -> bool {
        self.skip_blanks();
        let is_next = self.eat(token);
        self.skip_blanks();
        is_next
    }

    fn expect(&mut self, token: &[u8], expected: &'static str) -> Read<()> {
        self.skip_blanks();
        if self.eat(token) { Ok(()) } else { self.fail(expected) }
    }

    #[inline]
    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'t [u8] {
        let rest = &self.text[self.at..];
        let count = rest.iter().take_while(|byte| accepts(**byte)).count();
        self.at += count;
        &rest[..count]
    }

    #[inline]
    fn skip_blanks(&mut self) {
        let is_rfc = self.is_rfc;
        self.take_while(|byte| byte == b' ' || is_rfc && matches!(byte, b'\t' | b'\n' | b'\r'));
    }

    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<T> {
        if self.is_limited && self.nesting == NESTING_MAX {
            return self.fail("at most 32 levels of filters and parentheses");
        }
        if self.nesting == PRIMARY_NESTING_MAX {
            return self.fail("at most 256 levels of filters and parentheses");
        }
        self.nesting += 1;
        self.skip_blanks();
        let result = read(self)?;
        self.nesting -= 1;
        Ok(result)
    }

    fn count_term(&mut self) -> Read<()> {
        self.terms_count += 1;
        if self.terms_count > TERMS_MAX && self.is_limited {
            self.fail("at most 65536 selectors and operands")
        } else {
            Ok(())
        }
    }

    /// Reads segments as long as there are some. Leaves the white space behind the last one.
    fn segments(&mut self, segments: &mut Vec<Segment<'t>>) -> Read<()> {
        loop {
            let end = self.at;
            self.skip_blanks();
            let descends = self.eat(b"..");
            let selector = if descends || self.eat(b".") {
                self.behind_dot(descends || !self.is_rfc)?
            } else if self.eat(b"[") {
                self.brackets()?
            } else {
                self.at = end;
                return Ok(());
            };
            self.segments_count += 1;
            if self.segments_count > SEGMENTS_MAX && self.is_limited {
                return self.fail("at most 512 segments");
            }
            segments.push(Segment { descends, selector });
        }
    }

    fn behind_dot(&mut self, allows_brackets: bool) -> Read<Selector<'t>> {
        if !self.is_rfc {
            self.skip_blanks();
        }
        if allows_brackets && self.eat(b"[") {
            return self.brackets();
        }
        self.shorthand().map_or_else(|| self.fail("<string>, '*'"), Ok)
    }

    /// A name without quotes, or `*`.
    fn shorthand(&mut self) -> Option<Selector<'t>> {
        if self.eat(b"*") {
            return Some(Selector::Wildcard);
        }
        let name = match self.is_rfc {
            true if self.peek()?.is_ascii_digit() => return None,
            true => self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()),
            false => self.take_while(|byte| byte.is_ascii_alphanumeric() || b"_-:/#$^+%~`".contains(&byte)),
        };
        let is_sound = !name.is_empty() && (!self.is_rfc || str::from_utf8(name).is_ok());
        is_sound.then_some(Selector::Name(Cow::Borrowed(name)))
    }

    /// The selectors behind `[`, and the `]`.
    fn brackets(&mut self) -> Read<Selector<'t>> {
        self.skip_blanks();
        let mut selector = self.selector()?;
        if self.eat_spaced(b",") {
            let mut union = vec![selector];
            loop {
                let start = self.at;
                let next = self.selector()?;
                let is_alike = matches!(
                    (&union[0], &next),
                    (Selector::Name(_), Selector::Name(_)) | (Selector::Index(_), Selector::Index(_))
                );
                if !self.is_rfc && !is_alike {
                    return Err(PathError { offset: start, expected: "selectors of one kind" });
                }
                union.push(next);
                if !self.eat_spaced(b",") {
                    break;
                }
            }
            selector = Selector::Union(union);
        }
        self.expect(b"]", "',', ']'").map(|()| selector)
    }

    fn selector(&mut self) -> Read<Selector<'t>> {
        self.count_term()?;
        if matches!(self.peek(), Some(b'"' | b'\'')) {
            return self.string().map(Selector::Name);
        }
        if self.eat(b"*") {
            return Ok(Selector::Wildcard);
        }
        if self.eat(b"?") {
            return self.nested(Self::any).map(|test| Selector::Filter(Box::new(test)));
        }
        let start = self.integer()?;
        if !self.eat_spaced(b":") {
            const SELECTORS: &str = "'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'";
            return start.map_or_else(|| self.fail(SELECTORS), |index| Ok(Selector::Index(index)));
        }
        let end = self.integer()?;
        let step = if self.eat_spaced(b":") { self.integer()?.unwrap_or(1) } else { 1 };
        if step < 1 && !self.is_rfc {
            self.fail("a positive step")
        } else {
            Ok(Selector::Slice(Slice { start, end, step }))
        }
    }

    /// An integer, if one comes next.
    fn integer(&mut self) -> Read<Option<i64>> {
        let start = self.at;
        if !self.whole_number()? {
            return Ok(None);
        }
        let text = &self.text[start..self.at];
        let integer = str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok());
        match integer.filter(|integer| !self.is_rfc || integer.unsigned_abs() <= RFC_INTEGER_MAX && text != b"-0") {
            Some(integer) => Ok(Some(integer)),
            None => Err(PathError { offset: start, expected: "an integer within range" }),
        }
    }

    /// Reads a sign and digits. Returns false if neither comes next.
    fn whole_number(&mut self) -> Read<bool> {
        let is_negative = self.eat(b"-");
        let has_digits = self.eat(b"0") || self.digits();
        if is_negative && !has_digits { self.fail("a digit") } else { Ok(has_digits) }
    }

    fn digits(&mut self) -> bool {
        !self.take_while(|byte| byte.is_ascii_digit()).is_empty()
    }

    /// A string in quotes, escaped like those in a document.
    fn string(&mut self) -> Read<Cow<'t, [u8]>> {
        let quote = self.text[self.at];
        self.at += 1;
        let plain = self.take_while(|byte| byte >= b' ' && !matches!(byte, b'"' | b'\'' | b'\\'));
        let mut escaped = Cow::Borrowed(plain);
        while !self.eat(&[quote]) {
            let Some(byte) = self.peek().filter(|byte| *byte >= b' ' || !self.is_rfc) else {
                return self.fail("a closing quote");
            };
            self.at += 1;
            match byte {
                b'\\' => push_escaped(self.escape(quote)?.encode_utf8(&mut [0; 4]).as_bytes(), escaped.to_mut()),
                _ => push_escaped(&[byte], escaped.to_mut()),
            }
        }
        Ok(escaped)
    }

    /// The character that an escape stands for. Its backslash has been read.
    fn escape(&mut self, quote: u8) -> Read<char> {
        self.has_escape = true;
        let wrong = PathError { offset: self.at, expected: "a valid escape" };
        let letter = self.peek().ok_or(wrong)?;
        self.at += 1;
        match letter {
            _ if letter == quote || letter == b'\\' => Ok(letter.into()),
            _ if !self.is_rfc => Err(wrong),
            b'/' => Ok('/'),
            b'u' => read_unicode_escape(self.text, &mut self.at).map_err(|_| wrong),
            _ => control_character(letter).map(char::from).ok_or(wrong),
        }
    }

    /// Tests with `||` between them.
    fn any(&mut self) -> Read<Test<'t>> {
        self.list(b"||", |reader| reader.list(b"&&", Self::basic_test, Test::All), Test::Any)
    }

    fn list(
        &mut self,
        operator: &[u8],
        read: fn(&mut Self) -> Read<Test<'t>>,
        join: fn(Vec<Test<'t>>) -> Test<'t>,
    ) -> Read<Test<'t>> {
        let mut tests = vec![read(self)?];
        while self.eat_spaced(operator) {
            tests.push(read(self)?);
        }
        Ok(if tests.len() == 1 { tests.remove(0) } else { join(tests) })
    }

    fn basic_test(&mut self) -> Read<Test<'t>> {
        let is_negated = self.is_rfc && self.eat_spaced(b"!");
        let test = if self.eat(b"(") {
            let test = self.nested(Self::any)?;
            self.expect(b")", "an operator, ')'")?;
            test
        } else if self.is_rfc && self.eat(b"match(") {
            self.nested(|reader| reader.pattern_test(Flavor::Whole))?
        } else if self.is_rfc && self.eat(b"search(") {
            self.nested(|reader| reader.pattern_test(Flavor::Part))?
        } else {
            self.comparison(!is_negated)?
        };
        Ok(if is_negated { Test::Not(Box::new(test)) } else { test })
    }

    /// The arguments of `match` or `search`.
    fn pattern_test(&mut self, flavor: Flavor) -> Read<Test<'t>> {
        let subject = self.comparable()?;
        self.expect(b",", "','")?;
        let test = Test::Compare(subject, Operator::Matches(flavor), self.comparable()?);
        self.expect(b")", "')'").map(|()| test)
    }

    /// An operand, and with `allows_operator` perhaps its comparison with another.
    fn comparison(&mut self, allows_operator: bool) -> Read<Test<'t>> {
        const OPERATORS: [(&[u8], Operator); 7] = [
            (b"=~", Operator::Matches(Flavor::Redis)),
            (b"==", Operator::Equal),
            (b"!=", Operator::NotEqual),
            (b"<=", Operator::LessOrEqual),
            (b">=", Operator::GreaterOrEqual),
            (b"<", Operator::Less),
            (b">", Operator::Greater),
        ];
        let left = self.operand()?;
        let operators = &OPERATORS[usize::from(self.is_rfc)..];
        match operators.iter().find(|(token, _)| allows_operator && self.eat_spaced(token)) {
            Some((_, operator)) => Ok(Test::Compare(self.checked(left)?, *operator, self.comparable()?)),
            None if self.is_rfc && !matches!(left, Operand::Query(_)) => self.fail("a comparison"),
            None => Ok(Test::Exists(left)),
        }
    }

    /// An operand that stands for one value.
    fn comparable(&mut self) -> Read<Operand<'t>> {
        let operand = self.operand()?;
        self.checked(operand)
    }

    fn checked(&self, operand: Operand<'t>) -> Read<Operand<'t>> {
        match &operand {
            Operand::Query(query) if self.is_rfc && !is_singular(&query.segments) => {
                self.fail("a query for a single value")
            }
            _ => Ok(operand),
        }
    }

    fn operand(&mut self) -> Read<Operand<'t>> {
        self.count_term()?;
        self.skip_blanks();
        for (word, value) in [(&b"true"[..], Json::Bool(true)), (b"false", Json::Bool(false)), (b"null", Json::Null)] {
            if self.eat(word) {
                return Ok(Operand::Literal(value.into()));
            }
        }
        let function = match self.peek() {
            Some(b'@' | b'$') => return self.query().map(Operand::Query),
            Some(b'"' | b'\'') => return Ok(Operand::Literal(Document::of_string(&self.string()?))),
            Some(b'-' | b'0'..=b'9') => return self.number().map(Operand::Literal),
            _ if self.is_rfc && self.eat(b"length(") => Operand::Length(Box::new(self.nested(Self::comparable)?)),
            _ if self.is_rfc && self.eat(b"count(") => Operand::Count(self.nested(Self::query)?),
            _ if self.is_rfc && self.eat(b"value(") => Operand::Value(self.nested(Self::query)?),
            _ => return self.fail("a value, '@', '$', a function"),
        };
        self.expect(b")", "')'").map(|()| function)
    }

    fn query(&mut self) -> Read<Query<'t>> {
        let is_absolute = self.eat(b"$");
        if !is_absolute && !self.eat(b"@") {
            return self.fail("'@', '$'");
        }
        let mut segments = Vec::new();
        if !self.is_rfc {
            self.skip_blanks();
            segments.extend(self.shorthand().map(|selector| Segment { descends: false, selector }));
        }
        self.segments(&mut segments)?;
        Ok(Query { is_absolute, segments })
    }

    fn number(&mut self) -> Read<Document> {
        let start = self.at;
        self.whole_number()?;
        if self.eat(b".") {
            self.digits();
        }
        if self.is_rfc && (self.eat(b"e") || self.eat(b"E")) {
            _ = self.eat(b"+") || self.eat(b"-");
            self.digits();
        }
        let number = parse(&self.text[start..self.at], Strictness::Client);
        number.map(|parsed| parsed.document).map_err(|_| PathError { offset: start, expected: "a number" })
    }
}
