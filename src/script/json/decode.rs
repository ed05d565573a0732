//! JSON to values: a tokenizer that takes what Lua CJSON's takes, and a parser that keeps what is open on Lua's stack.
//!
//! Called by the table's `decode`. The text ends at its first NUL; the caller has cut it there. No recursion, and nothing
//! is allocated that the text does not pay for.

use super::{ARRAY_MARK, FIRST_DEPTH, Settings, number};
use crate::script::native::{Failure, Progress, STACK_SLOTS};
use crate::script::stack::{Item, Stack};

/// Pushes the value of a whole document. The stack must be empty, and have room for three values.
pub(super) fn decode(
    stack: &mut Stack<'_>,
    text: &[u8],
    settings: &Settings,
    progress: &Progress,
) -> Result<(), Failure> {
    let reader =
        Tokenizer { text, at: 0, start: 0, invalid_numbers: settings.decode_invalid_numbers, string: Vec::new() };
    if settings.marks_arrays {
        // The metatable of arrays stays at the bottom. Scripts can change it, so no two documents share one.
        [Item::Table, Item::String(ARRAY_MARK.as_bytes()), Item::Boolean(true)]
            .into_iter()
            .for_each(|item| stack.push(item));
        stack.set_pair(1)?;
    }
    let mut parser = Parser { stack, reader, open: Vec::with_capacity(FIRST_DEPTH), used: 1, settings };
    loop {
        progress.step()?;
        if parser.begin_value()? && parser.end_value()? {
            return Ok(());
        }
    }
}

/// A piece of the text.
enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// A string without escapes.
    Plain(&'a [u8]),
    /// Any other string. Its bytes are in the reader.
    Escaped,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// What is wrong.
    Error(&'static str),
}

impl Token<'_> {
    /// As errors name it.
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Plain(_) | Token::Escaped => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(what) => what,
        }
    }
}

/// The text, cut into tokens.
struct Tokenizer<'a> {
    text: &'a [u8],
    /// Where the next token is looked for.
    at: usize,
    /// Where the last token began, or what is wrong with it.
    start: usize,
    invalid_numbers: bool,
    /// The last string that had escapes, without them.
    string: Vec<u8>,
}

impl<'a> Tokenizer<'a> {
    /// The next byte that is no white space.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.get(self.at)? {
                byte @ b'!'.. => return Some(byte),
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Takes the next token if it is this mark of punctuation.
    #[inline(always)]
    fn takes(&mut self, mark: u8) -> bool {
        let is_next = self.peek() == Some(mark);
        self.at += usize::from(is_next);
        is_next
    }

    /// Takes the next token if it is a short string without escapes. For these, a call of `memchr` costs too much.
    #[inline(always)]
    fn short_string(&mut self) -> Option<&'a [u8]> {
        const WORDS_MAX: usize = 4;
        const ONES: u64 = u64::from_ne_bytes([1; 8]);
        // The lowest bit that this sets is in the first such byte.
        let find = |word: u64, byte: u8| {
            let others = word ^ (ONES * u64::from(byte));
            others.wrapping_sub(ONES) & !others & (ONES << 7)
        };
        self.peek().filter(|byte| *byte == b'"')?;
        let rest = &self.text[self.at + 1..];
        let len = rest.as_chunks().0.iter().take(WORDS_MAX).enumerate().find_map(|(place, bytes)| {
            let word = u64::from_le_bytes(*bytes);
            let found = find(word, b'"') | find(word, b'\\');
            (found != 0).then(|| 8 * place + found.trailing_zeros() as usize / 8)
        })?;
        (rest[len] == b'"').then(|| {
            self.at += len + 2;
            &rest[..len]
        })
    }

    fn next(&mut self) -> Token<'a> {
        let first = self.peek();
        self.start = self.at;
        let Some(byte) = first else {
            return Token::End;
        };
        match byte {
            b'{' => self.single(Token::ObjectBegin),
            b'}' => self.single(Token::ObjectEnd),
            b'[' => self.single(Token::ArrayBegin),
            b']' => self.single(Token::ArrayEnd),
            b',' => self.single(Token::Comma),
            b':' => self.single(Token::Colon),
            b'"' => self.quoted(),
            b'-' | b'0'..=b'9' if !self.invalid_numbers && self.is_invalid_number() => Token::Error("invalid number"),
            b'-' | b'0'..=b'9' => self.number(),
            b't' | b'f' | b'n' | b'N' | b'i' | b'I' | b'+' => self.word(),
            _ => Token::Error("invalid token"),
        }
    }

    fn single(&mut self, token: Token<'a>) -> Token<'a> {
        self.at += 1;
        token
    }

    fn word(&mut self) -> Token<'a> {
        let rest = &self.text[self.at..];
        let (len, token) = if rest.starts_with(b"true") {
            (4, Token::Boolean(true))
        } else if rest.starts_with(b"false") {
            (5, Token::Boolean(false))
        } else if rest.starts_with(b"null") {
            (4, Token::Null)
        } else if self.invalid_numbers && self.is_invalid_number() {
            return self.number();
        } else {
            return Token::Error("invalid token");
        };
        self.at += len;
        token
    }

    /// Whether what begins here is a number for C but not for JSON.
    fn is_invalid_number(&self) -> bool {
        let rest = &self.text[self.at..];
        let digits = match rest.first() {
            Some(b'+') => return true,
            Some(b'-') => &rest[1..],
            _ => rest,
        };
        match digits {
            [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
            [first, ..] if *first > b'9' => {
                number::starts_with_word(digits, b"inf") || number::starts_with_word(digits, b"nan")
            }
            _ => false,
        }
    }

    fn number(&mut self) -> Token<'a> {
        match number::read(&self.text[self.at..]) {
            Some((number, len)) => {
                self.at += len;
                Token::Number(number)
            }
            None => Token::Error("invalid number"),
        }
    }

    /// A string. One with escapes is put into `self.string`.
    fn quoted(&mut self) -> Token<'a> {
        self.at += 1;
        self.string.clear();
        loop {
            let rest = &self.text[self.at..];
            let plain = memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
            self.at += plain;
            if self.string.is_empty() && rest.get(plain) == Some(&b'"') {
                return self.single(Token::Plain(&rest[..plain]));
            }
            self.string.extend_from_slice(&rest[..plain]);
            let failed = match rest.get(plain) {
                None => "unexpected end of string",
                Some(b'"') => return self.single(Token::Escaped),
                Some(_) => match self.escape(rest.get(plain + 1).copied()) {
                    Ok(()) => continue,
                    Err(what) => what,
                },
            };
            self.start = self.at;
            return Token::Error(failed);
        }
    }

    /// Appends what an escape stands for; `self.at` is at its backslash and stays there when it stands for nothing.
    fn escape(&mut self, letter: Option<u8>) -> Result<(), &'static str> {
        let byte = match letter {
            Some(byte @ (b'"' | b'\\' | b'/')) => byte,
            Some(b'b') => 8,
            Some(b't') => b'\t',
            Some(b'n') => b'\n',
            Some(b'f') => 12,
            Some(b'r') => b'\r',
            Some(b'u') => {
                let (character, len) = self.unicode_escape().ok_or("invalid unicode escape code")?;
                self.string.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                self.at += len;
                return Ok(());
            }
            _ => return Err("invalid escape code"),
        };
        self.string.push(byte);
        self.at += 2;
        Ok(())
    }

    /// The character of `\uXXXX`, or of two that are a surrogate pair, and the length of all that.
    fn unicode_escape(&self) -> Option<(char, usize)> {
        const ESCAPE_BYTES: usize = 6;
        let unit = |at: usize| -> Option<u32> {
            let escape = self.text.get(at..)?.get(..ESCAPE_BYTES)?;
            let digits = escape.strip_prefix(b"\\u")?;
            digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)?))
        };
        let first = unit(self.at)?;
        if !(0xd800..0xe000).contains(&first) {
            return Some((char::from_u32(first)?, ESCAPE_BYTES));
        }
        let second = unit(self.at + ESCAPE_BYTES)?;
        if first >= 0xdc00 || !(0xdc00..0xe000).contains(&second) {
            return None;
        }
        let code = 0x10000 + ((first & 0x3ff) << 10 | (second & 0x3ff));
        Some((char::from_u32(code)?, 2 * ESCAPE_BYTES))
    }
}

/// An array or object whose end has not come. Its table is on the stack, and above an object the key whose value is read.
struct Open {
    is_object: bool,
    values_count: usize,
}

impl Open {
    fn slots(&self) -> usize {
        1 + usize::from(self.is_object)
    }

    fn end(&self) -> u8 {
        if self.is_object { b'}' } else { b']' }
    }
}

struct Parser<'a, 'lua> {
    stack: &'a mut Stack<'lua>,
    reader: Tokenizer<'a>,
    open: Vec<Open>,
    /// How many slots of the stack the original would have taken by now.
    used: usize,
    settings: &'a Settings,
}

impl Parser<'_, '_> {
    /// Pushes the next value. Returns false if that has opened something, whose first value comes next.
    #[inline(always)]
    fn begin_value(&mut self) -> Result<bool, Failure> {
        if let Some(text) = self.reader.short_string() {
            self.stack.push(Item::String(text));
            return Ok(true);
        }
        match self.reader.next() {
            Token::Plain(text) => self.stack.push(Item::String(text)),
            Token::Escaped => self.stack.push(Item::String(&self.reader.string)),
            Token::Number(number) => self.stack.push(Item::Number(number)),
            Token::Boolean(value) => self.stack.push(Item::Boolean(value)),
            Token::Null => self.stack.push(Item::Null),
            token @ (Token::ArrayBegin | Token::ObjectBegin) => {
                return self.descend(Open { is_object: matches!(token, Token::ObjectBegin), values_count: 0 });
            }
            other => return Err(self.expected("value", &other)),
        }
        Ok(true)
    }

    /// Pushes a table for what is nested once more, unless that is too deep: by the setting, or for the stack. Returns
    /// true if it is empty, and has ended.
    #[inline(always)]
    fn descend(&mut self, open: Open) -> Result<bool, Failure> {
        let depth = self.open.len() + 1;
        if depth > self.settings.decode_max_depth as usize
            || self.used + open.slots() >= STACK_SLOTS
            || !self.stack.reserve(3)
        {
            let at = self.reader.at;
            return Err(Failure::message(format!("Found too many nested data structures ({depth}) at character {at}")));
        }
        let is_empty = self.reader.takes(open.end());
        match is_empty {
            true => self.stack.push(Item::Table),
            false => self.stack.push_table_for_one(open.is_object),
        }
        if self.settings.marks_arrays && !open.is_object {
            self.stack.push_copy(self.stack.count() as i32 - 1);
            self.stack.set_metatable();
        }
        if !is_empty {
            if open.is_object {
                self.key()?;
            }
            self.used += open.slots();
            self.open.push(open);
        }
        Ok(is_empty)
    }

    /// Pushes the next key, and takes its colon.
    #[inline(always)]
    fn key(&mut self) -> Result<(), Failure> {
        match self.reader.short_string().map_or_else(|| self.reader.next(), Token::Plain) {
            Token::Plain(text) => self.stack.push(Item::String(text)),
            Token::Escaped => self.stack.push(Item::String(&self.reader.string)),
            other => return Err(self.expected("object key string", &other)),
        }
        if self.reader.takes(b':') { Ok(()) } else { Err(self.expected_next("colon")) }
    }

    /// Puts the value on top into its table, and so each table that this completes. Returns true if the document has
    /// ended, and false if a value comes next.
    #[inline(always)]
    fn end_value(&mut self) -> Result<bool, Failure> {
        while let Some(open) = self.open.last_mut() {
            open.values_count += 1;
            match open.is_object {
                true => self.stack.set_pair(open.values_count)?,
                false => self.stack.set_element(open.values_count)?,
            }
            if self.reader.takes(b',') {
                if open.is_object {
                    self.key()?;
                }
                return Ok(false);
            }
            if !self.reader.takes(open.end()) {
                let wanted = if open.is_object { "comma or object end" } else { "comma or array end" };
                return Err(self.expected_next(wanted));
            }
            self.used -= open.slots();
            self.open.pop();
        }
        if self.reader.peek().is_none() { Ok(true) } else { Err(self.expected_next("the end")) }
    }

    #[cold]
    fn expected_next(&mut self, what: &str) -> Failure {
        let found = self.reader.next();
        self.expected(what, &found)
    }

    #[cold]
    fn expected(&self, what: &str, found: &Token<'_>) -> Failure {
        let (name, at) = (found.name(), self.reader.start + 1);
        Failure::message(format!("Expected {what} but found {name} at character {at}"))
    }
}
