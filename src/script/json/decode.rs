//! JSON to values: a tokenizer that takes what Lua CJSON's takes, and a parser that keeps what is open on Lua's stack.
//!
//! Called by the table's `decode`. The text ends at its first NUL; the caller has cut it there. No recursion, and nothing
//! is allocated that the text does not pay for.

use mlua::{Lua, Value};

use super::{ARRAY_MARK, Settings, number};
use crate::script::native::{Failure, Progress, STACK_SLOTS};
use crate::script::stack::{Item, Stack};

/// The value of a whole document.
pub(super) fn decode(lua: &Lua, text: &[u8], settings: &Settings) -> Result<Value, Failure> {
    let reader =
        Tokenizer { text, at: 0, start: 0, invalid_numbers: settings.decode_invalid_numbers, string: Vec::new() };
    // Scripts can change a metatable, so no two documents share one.
    let marks = settings.marks_arrays.then(|| lua.create_table_from([(ARRAY_MARK, true)])).transpose()?;
    let (array_metatable, depth_max) = (marks.map(Value::Table), settings.decode_max_depth);
    Parser { stack: Stack::new(lua), reader, open: Vec::new(), used: 1, depth_max, array_metatable }.document(lua)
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
    fn next(&mut self) -> Token<'a> {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        let Some(&byte) = self.text.get(self.at) else {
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
}

struct Parser<'a> {
    stack: Stack<'a>,
    reader: Tokenizer<'a>,
    open: Vec<Open>,
    /// How many slots of the stack the original would have taken by now.
    used: usize,
    depth_max: i32,
    array_metatable: Option<Value>,
}

impl<'a> Parser<'a> {
    fn document(mut self, lua: &Lua) -> Result<Value, Failure> {
        let progress = Progress::new(lua);
        self.stack.reserve(3).then_some(()).ok_or(mlua::Error::StackError)?;
        let mut token = self.reader.next();
        loop {
            progress.step()?;
            if !self.begin(&mut token)? {
                continue;
            }
            // The value is whole; so may be what it ends.
            while self.put()? {}
            token = self.reader.next();
            match (self.open.last(), &token) {
                (None, Token::End) => return Ok(self.stack.pop_value()?),
                (None, other) => return Err(self.expected("the end", other)),
                (Some(Open { is_object: true, .. }), _) => token = self.key(&token)?,
                (Some(_), _) => {}
            }
        }
    }

    /// Pushes the value that `token` begins. Returns false if that has opened something, whose first value `token` then
    /// begins.
    fn begin(&mut self, token: &mut Token<'a>) -> Result<bool, Failure> {
        match token {
            Token::Plain(text) => self.stack.push(Item::String(text)),
            Token::Escaped => self.stack.push(Item::String(&self.reader.string)),
            Token::Number(number) => self.stack.push(Item::Number(*number)),
            Token::Boolean(value) => self.stack.push(Item::Boolean(*value)),
            Token::Null => self.stack.push(Item::Null),
            Token::ArrayBegin | Token::ObjectBegin => {
                let open = Open { is_object: matches!(token, Token::ObjectBegin), values_count: 0 };
                self.descend(&open)?;
                *token = self.reader.next();
                if !ends(token, &open) {
                    if open.is_object {
                        *token = self.key(token)?;
                    }
                    self.used += open.slots();
                    self.open.push(open);
                    return Ok(false);
                }
            }
            other => return Err(self.expected("value", other)),
        }
        Ok(true)
    }

    /// Pushes a table for what is nested once more, unless that is too deep: by the setting, or for the stack.
    fn descend(&mut self, open: &Open) -> Result<(), Failure> {
        let depth = self.open.len() + 1;
        if depth > self.depth_max as usize || self.used + open.slots() >= STACK_SLOTS || !self.stack.reserve(3) {
            let at = self.reader.at;
            return Err(Failure::message(format!("Found too many nested data structures ({depth}) at character {at}")));
        }
        self.stack.push(Item::Table);
        if let Some(metatable) = self.array_metatable.as_ref().filter(|_| !open.is_object) {
            self.stack.push_value(metatable)?;
            self.stack.set_metatable();
        }
        Ok(())
    }

    /// Pushes the key that `token` is. Returns the token behind the colon, with which its value begins.
    fn key(&mut self, token: &Token<'_>) -> Result<Token<'a>, Failure> {
        match token {
            Token::Plain(text) => self.stack.push(Item::String(text)),
            Token::Escaped => self.stack.push(Item::String(&self.reader.string)),
            other => return Err(self.expected("object key string", other)),
        }
        match self.reader.next() {
            Token::Colon => Ok(self.reader.next()),
            other => Err(self.expected("colon", &other)),
        }
    }

    /// Puts the value on top into the open table, if there is one. Returns true if that completes the table.
    fn put(&mut self) -> Result<bool, Failure> {
        let Some(open) = self.open.last_mut() else { return Ok(false) };
        open.values_count += 1;
        match open.is_object {
            true => self.stack.set_pair(open.values_count)?,
            false => self.stack.set_element(open.values_count)?,
        }
        match self.reader.next() {
            Token::Comma => Ok(false),
            token if ends(&token, open) => {
                self.used -= open.slots();
                self.open.pop();
                Ok(true)
            }
            token => {
                let wanted = if open.is_object { "comma or object end" } else { "comma or array end" };
                Err(self.expected(wanted, &token))
            }
        }
    }

    fn expected(&self, what: &str, found: &Token<'_>) -> Failure {
        let (name, at) = (found.name(), self.reader.start + 1);
        Failure::message(format!("Expected {what} but found {name} at character {at}"))
    }
}

fn ends(token: &Token<'_>, open: &Open) -> bool {
    matches!((token, open.is_object), (Token::ArrayEnd, false) | (Token::ObjectEnd, true))
}
