//! Reads Lua 5.1 by the grammar of its manual (section 8), resolves the names of variables, and tells `flow` each operation.
//!
//! It builds no tree. It may accept code that Lua refuses, which never runs. Each function returns `None` for other code.

use super::flow::{Flow, Value, Values};
use crate::script::tokens::Token::{self, Number, Symbol, Text, Word};

/// Longer names and strings would make each comparison slow.
const TEXT_BYTES_MAX: usize = 256;
/// Lua itself compiles no deeper blocks and expressions.
const DEPTH_MAX: usize = 200;
/// A name is looked for among all variables in scope. Lua allows 200 in one function.
const SCOPE_MAX: usize = 1000;
const UNARY_PRIORITY: u8 = 8;

/// Makes one pass through a source.
pub(super) fn read<'s>(tokens: &[Token<'s>], flow: &mut Flow<'s>) -> Option<()> {
    let mut parser = Parser { tokens, flow, scope: Vec::new(), depth: 0 };
    parser.block()?;
    parser.tokens.is_empty().then_some(())
}

struct Parser<'p, 's> {
    /// Those that have not been read.
    tokens: &'p [Token<'s>],
    flow: &'p mut Flow<'s>,
    /// The names and numbers of the variables that are visible, the innermost last.
    scope: Vec<(&'s [u8], usize)>,
    depth: usize,
}

/// An expression, before it is known whether it is read or assigned to.
#[derive(Clone, Copy)]
enum Expression<'s> {
    Local(usize),
    Field {
        table: Value<'s>,
        key: Value<'s>,
    },
    One(Value<'s>),
    /// A call or `...`: any number of such values.
    Many(Value<'s>),
}

/// An entry of a table constructor: its name if it is written as `name = value`, and its value.
type Entry<'s> = (Option<&'s [u8]>, Value<'s>);

/// Statements.
impl<'s> Parser<'_, 's> {
    fn block(&mut self) -> Option<()> {
        self.scoped(Self::statements)
    }

    fn statements(&mut self) -> Option<()> {
        while !self.is_at_end_of_block() {
            self.statement()?;
        }
        Some(())
    }

    fn is_at_end_of_block(&self) -> bool {
        matches!(self.tokens, [] | [Word(b"end" | b"else" | b"elseif" | b"until"), ..])
    }

    fn statement(&mut self) -> Option<()> {
        let before = self.tokens;
        match self.take()? {
            Symbol(b";") | Word(b"break") => Some(()),
            Word(b"do") => self.block_with_end(),
            Word(b"if") => self.branches(),
            Word(b"while") => {
                self.value()?;
                self.expect(Word(b"do"))?;
                self.block_with_end()
            }
            Word(b"repeat") => self.scoped(|parser| {
                parser.statements()?;
                parser.expect(Word(b"until"))?;
                parser.value().map(drop)
            }),
            Word(b"for") => self.scoped(Self::for_loop),
            Word(b"function") => self.named_function(),
            Word(b"local") => self.local(),
            Word(b"return") if self.is_at_end_of_block() || self.accept(Symbol(b";")) => Some(()),
            Word(b"return") => self.values().map(|results| _ = self.flow.escape_all(&results)),
            _ => {
                self.tokens = before;
                self.call_or_assignment()
            }
        }
    }

    fn block_with_end(&mut self) -> Option<()> {
        self.block()?;
        self.expect(Word(b"end"))
    }

    fn branches(&mut self) -> Option<()> {
        loop {
            self.value()?;
            self.expect(Word(b"then"))?;
            self.block()?;
            match self.take()? {
                Word(b"elseif") => {}
                Word(b"else") => return self.block_with_end(),
                last => return (last == Word(b"end")).then_some(()),
            }
        }
    }

    fn for_loop(&mut self) -> Option<()> {
        let names = self.names()?;
        let is_numeric = self.take()? == Symbol(b"=");
        let values = self.values()?;
        let second = if is_numeric { self.flow.escape_all(&values) } else { self.flow.iterate(&values) };
        for (index, name) in names.into_iter().enumerate() {
            self.declare(name, if index == 1 { second } else { Value::Other })?;
        }
        self.expect(Word(b"do"))?;
        self.block_with_end()
    }

    fn named_function(&mut self) -> Option<()> {
        let mut target = self.variable()?;
        let mut is_method = false;
        while let [Symbol(separator @ (b"." | b":")), Word(name), rest @ ..] = self.tokens {
            is_method = *separator == b":";
            self.tokens = rest;
            target = Expression::Field { table: self.evaluate(target), key: Value::Text(name) };
        }
        let function = self.function(is_method)?;
        self.assign(target, function);
        Some(())
    }

    fn local(&mut self) -> Option<()> {
        if self.accept(Word(b"function")) {
            let name = self.name()?;
            let variable = self.declare(name, Value::Nothing)?;
            return self.function(false).map(|function| self.flow.assign(variable, function));
        }
        let names = self.names()?;
        let values = if self.accept(Symbol(b"=")) { self.values()? } else { Values::default() };
        names.into_iter().enumerate().try_for_each(|(index, name)| self.declare(name, values.get(index)).map(drop))
    }

    fn call_or_assignment(&mut self) -> Option<()> {
        let mut targets = vec![self.suffixed()?];
        if matches!(targets[0], Expression::Many(_)) {
            return Some(());
        }
        while self.accept(Symbol(b",")) {
            targets.push(self.suffixed()?);
        }
        self.expect(Symbol(b"="))?;
        let values = self.values()?;
        targets.into_iter().enumerate().for_each(|(index, target)| self.assign(target, values.get(index)));
        Some(())
    }

    fn assign(&mut self, target: Expression<'s>, value: Value<'s>) {
        let escaping = match target {
            Expression::Local(variable) => return self.flow.assign(variable, value),
            Expression::Field { table, key } => vec![table, key, value],
            Expression::One(global) | Expression::Many(global) => vec![global, value],
        };
        self.flow.escape_all(&Values { listed: escaping, rest: Value::Nothing });
    }

    /// Reads the parameters and the body of a function.
    fn function(&mut self, is_method: bool) -> Option<Value<'s>> {
        let outer = self.flow.enter_function();
        self.scoped(|parser| {
            parser.expect(Symbol(b"("))?;
            if is_method {
                parser.declare_parameter(b"self")?;
            }
            loop {
                match parser.take()? {
                    Word(name) => parser.declare_parameter(name)?,
                    // Lua 5.1 also puts these arguments into a table with this name.
                    Symbol(b"...") => parser.declare(b"arg", Value::Other).map(drop)?,
                    Symbol(b",") => {}
                    last => break (last == Symbol(b")")).then_some(())?,
                }
            }
            parser.block_with_end()
        })?;
        Some(self.flow.leave_function(outer))
    }
}

/// Expressions.
impl<'s> Parser<'_, 's> {
    fn values(&mut self) -> Option<Values<'s>> {
        let mut values = Values::default();
        loop {
            let expression = self.expression(0)?;
            let is_last = !self.accept(Symbol(b","));
            match expression {
                Expression::Many(rest) if is_last => values.rest = rest,
                _ => values.listed.push(self.evaluate(expression)),
            }
            if is_last {
                return Some(values);
            }
        }
    }

    fn value(&mut self) -> Option<Value<'s>> {
        self.operand(0)
    }

    fn operand(&mut self, priority: u8) -> Option<Value<'s>> {
        self.expression(priority).map(|expression| self.evaluate(expression))
    }

    fn evaluate(&mut self, expression: Expression<'s>) -> Value<'s> {
        match expression {
            Expression::Local(variable) => self.flow.read(variable),
            Expression::Field { table, key } => self.flow.index(table, key),
            Expression::One(value) | Expression::Many(value) => value,
        }
    }

    /// Reads an expression as far as its operators bind more tightly than `priority`.
    fn expression(&mut self, priority: u8) -> Option<Expression<'s>> {
        self.scoped(|parser| {
            let mut expression = parser.simple()?;
            while let [operator, rest @ ..] = parser.tokens
                && let Some((_, to_right)) = priorities(*operator).filter(|(to_left, _)| *to_left > priority)
            {
                parser.tokens = rest;
                let left = parser.evaluate(expression);
                let right = parser.operand(to_right)?;
                expression = Expression::One(parser.operate(*operator, left, right));
            }
            Some(expression)
        })
    }

    fn operate(&mut self, operator: Token<'s>, left: Value<'s>, right: Value<'s>) -> Value<'s> {
        match operator {
            // The left operand is the result only if it is `nil` or `false`.
            Word(b"and") => right,
            Word(b"or") => self.flow.either(left, right),
            Symbol(b"..") => self.flow.concatenate(left, right),
            Symbol(b"==" | b"~=") => Value::Other,
            // A metamethod would get both operands.
            _ => {
                self.flow.escape(left);
                self.flow.escape(right)
            }
        }
    }

    fn simple(&mut self) -> Option<Expression<'s>> {
        let before = self.tokens;
        let value = match self.take()? {
            Word(b"nil" | b"false") => Value::Nothing,
            Word(b"true") => Value::Other,
            Text(text) => of_text(text),
            Number(digits) => of_number(digits),
            Symbol(b"...") => return Some(Expression::Many(Value::Other)),
            Word(b"not") | Symbol(b"#") => self.operand(UNARY_PRIORITY).map(|_| Value::Other)?,
            Symbol(b"-") => self.operand(UNARY_PRIORITY).map(|operand| self.flow.escape(operand))?,
            Word(b"function") => self.function(false)?,
            Symbol(b"{") => self.table()?,
            _ => {
                self.tokens = before;
                return self.suffixed();
            }
        };
        Some(Expression::One(value))
    }

    /// Reads a name or an expression in parentheses, with all indexes and calls behind it.
    fn suffixed(&mut self) -> Option<Expression<'s>> {
        let mut expression = match self.accept(Symbol(b"(")) {
            true => Expression::One(self.value_before(b")")?),
            false => self.variable()?,
        };
        while let [first @ (Symbol(b"." | b"[" | b":" | b"(" | b"{") | Text(_)), rest @ ..] = self.tokens {
            let value = self.evaluate(expression);
            expression = match first {
                Symbol(b".") => {
                    self.tokens = rest;
                    Expression::Field { table: value, key: Value::Text(self.name()?) }
                }
                Symbol(b"[") => {
                    self.tokens = rest;
                    Expression::Field { table: value, key: self.value_before(b"]")? }
                }
                Symbol(b":") => {
                    self.tokens = rest;
                    self.name()?;
                    let method = self.flow.escape(value);
                    Expression::Many(self.call(method)?)
                }
                _ => Expression::Many(self.call(value)?),
            };
        }
        Some(expression)
    }

    /// Reads the arguments of a call.
    fn call(&mut self, callee: Value<'s>) -> Option<Value<'s>> {
        if callee == Value::Register && matches!(self.tokens, [Symbol(b"{"), ..] | [Symbol(b"("), Symbol(b"{"), ..]) {
            return self.named_registration();
        }
        let one = |value| Values { listed: vec![value], rest: Value::Nothing };
        let arguments = match self.take()? {
            Text(text) => one(of_text(text)),
            Symbol(b"{") => one(self.table()?),
            Symbol(b"(") if self.accept(Symbol(b")")) => Values::default(),
            Symbol(b"(") => self.values().filter(|_| self.accept(Symbol(b")")))?,
            _ => return None,
        };
        Some(self.flow.call(callee, &arguments))
    }

    /// Reads the argument of `redis.register_function{function_name = ..., callback = ...}`.
    fn named_registration(&mut self) -> Option<Value<'s>> {
        let has_parentheses = self.accept(Symbol(b"("));
        self.expect(Symbol(b"{"))?;
        let entries = self.entries()?;
        let may_be_name = |key: Option<&[u8]>| key.is_none_or(|key| key.eq_ignore_ascii_case(b"function_name"));
        let name = match entries.iter().filter(|(key, _)| may_be_name(*key)).collect::<Vec<_>>()[..] {
            [(Some(_), name)] => *name,
            _ => Value::Other,
        };
        for (key, value) in entries {
            match key {
                Some(b"callback") => self.flow.register(name, value),
                _ => _ = self.flow.escape(value),
            }
        }
        (!has_parentheses || self.accept(Symbol(b")"))).then_some(Value::Other)
    }

    /// Reads a table constructor behind its `{`.
    fn table(&mut self) -> Option<Value<'s>> {
        self.entries()?.into_iter().for_each(|(_, value)| _ = self.flow.escape(value));
        Some(Value::Other)
    }

    fn entries(&mut self) -> Option<Vec<Entry<'s>>> {
        let mut entries = Vec::new();
        while !self.accept(Symbol(b"}")) {
            let name = match self.tokens {
                [Word(name), Symbol(b"="), rest @ ..] => {
                    self.tokens = rest;
                    Some(*name)
                }
                [Symbol(b"["), rest @ ..] => {
                    self.tokens = rest;
                    let key = self.value_before(b"]")?;
                    self.flow.escape(key);
                    self.expect(Symbol(b"="))?;
                    None
                }
                _ => None,
            };
            entries.push((name, self.value()?));
            _ = self.accept(Symbol(b",")) || self.accept(Symbol(b";"));
        }
        Some(entries)
    }

    fn value_before(&mut self, bracket: &'static [u8]) -> Option<Value<'s>> {
        self.value().filter(|_| self.accept(Symbol(bracket)))
    }
}

/// Names and tokens.
impl<'s> Parser<'_, 's> {
    /// Runs `read` one level deeper. The variables that it declares end with it.
    fn scoped<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let visible_count = self.scope.len();
        self.depth += 1;
        let result = if self.depth <= DEPTH_MAX { read(self) } else { None };
        self.depth -= 1;
        self.scope.truncate(visible_count);
        result
    }

    fn declare(&mut self, name: &'s [u8], value: Value<'s>) -> Option<usize> {
        let variable = self.flow.declare(value);
        self.bind(name, variable).map(|()| variable)
    }

    fn declare_parameter(&mut self, name: &'s [u8]) -> Option<()> {
        let variable = self.flow.declare_parameter();
        self.bind(name, variable)
    }

    fn bind(&mut self, name: &'s [u8], variable: usize) -> Option<()> {
        (self.scope.len() < SCOPE_MAX).then(|| self.scope.push((name, variable)))
    }

    fn variable(&mut self) -> Option<Expression<'s>> {
        let name = self.name()?;
        let place = self.scope.iter().rposition(|(visible, _)| *visible == name);
        self.flow.spend(self.scope.len() - place.unwrap_or(0))?;
        Some(match place {
            Some(place) => Expression::Local(self.scope[place].1),
            None => Expression::One(self.flow.global(name)),
        })
    }

    fn names(&mut self) -> Option<Vec<&'s [u8]>> {
        let mut names = vec![self.name()?];
        while self.accept(Symbol(b",")) {
            names.push(self.name()?);
        }
        Some(names)
    }

    fn name(&mut self) -> Option<&'s [u8]> {
        if let Word(name) = self.take()? { Some(name).filter(|name| name.len() <= TEXT_BYTES_MAX) } else { None }
    }

    fn take(&mut self) -> Option<Token<'s>> {
        self.flow.spend(1)?;
        self.tokens.split_off_first().copied()
    }

    fn accept(&mut self, token: Token<'s>) -> bool {
        self.tokens.first() == Some(&token) && self.take().is_some()
    }

    fn expect(&mut self, token: Token<'s>) -> Option<()> {
        self.accept(token).then_some(())
    }
}

/// How tightly a binary operator binds to its left and to its right.
fn priorities(operator: Token<'_>) -> Option<(u8, u8)> {
    match operator {
        Word(b"or") => Some((1, 1)),
        Word(b"and") => Some((2, 2)),
        Symbol(b"<" | b">" | b"<=" | b">=" | b"~=" | b"==") => Some((3, 3)),
        Symbol(b"..") => Some((5, 4)),
        Symbol(b"+" | b"-") => Some((6, 6)),
        Symbol(b"*" | b"/" | b"%") => Some((7, 7)),
        Symbol(b"^") => Some((10, 9)),
        _ => None,
    }
}

/// A string literal is known if it is short and has no escapes or line ends, which Lua would change.
fn of_text(text: &[u8]) -> Value<'_> {
    if text.len() <= TEXT_BYTES_MAX && memchr::memchr3(b'\\', b'\n', b'\r', text).is_none() {
        Value::Text(text)
    } else {
        Value::Other
    }
}

/// A number is known if Lua would write it the same way.
fn of_number(digits: &[u8]) -> Value<'_> {
    let is_plain = digits.len() <= 9 && digits.iter().all(u8::is_ascii_digit) && !matches!(digits, [b'0', _, ..]);
    if is_plain { Value::Text(digits) } else { Value::Other }
}
