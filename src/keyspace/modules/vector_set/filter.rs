//! The expressions of `VSIM FILTER`, such as `.year >= 1980 and .genre in ["drama", "war"]`.
//!
//! An expression becomes steps for a stack, so neither reading nor running it recurses. The rules are those that Redis 8.8
//! shows: a missing member rejects the element, and a text that is no number counts as 0 beside a number.

use std::borrow::Cow;

use memchr::memmem;

use super::attributes::{Value, expect, items, member, quoted, take_while};
use crate::base::number::parse_f64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
    Not,
}

use Operator::*;

/// How many operands may wait for their operators. Each can be a copy of a long attribute.
const WAITING_OPERANDS_MAX: usize = 256;

/// Each spelling with its precedence. A longer one stands before those that it begins with.
const OPERATORS: [(&str, Operator, u8); 19] = [
    ("or", Or, 0),
    ("||", Or, 0),
    ("and", And, 1),
    ("&&", And, 1),
    ("==", Equal, 2),
    ("!=", Unequal, 2),
    ("<=", AtMost, 2),
    ("<", Less, 2),
    (">=", AtLeast, 2),
    (">", Greater, 2),
    ("in", In, 2),
    ("+", Add, 3),
    ("-", Subtract, 3),
    ("**", Power, 5),
    ("*", Multiply, 4),
    ("/", Divide, 4),
    ("%", Remainder, 4),
    ("not", Not, 6),
    ("!", Not, 6),
];

#[derive(Clone, Debug)]
enum Step<'a> {
    Constant(Value<'a>),
    Member(&'a [u8]),
    Apply(Operator),
}

enum Token<'a> {
    Operand(Step<'a>),
    Operator(Operator, u8),
    Open,
    Close,
}

/// An expression that has been read.
#[derive(Clone, Debug, Default)]
pub struct Filter<'a> {
    steps: Vec<Step<'a>>,
    lists: Vec<Vec<Value<'a>>>,
    /// How many values the steps leave on the stack.
    depth: usize,
}

impl<'a> Filter<'a> {
    /// The most bytes of an expression.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Reads an expression of at most [`Filter::BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// The part of the text that Redis quotes: from the fault on, or all of it.
    pub fn parse(text: &'a [u8]) -> Result<Filter<'a>, &'a [u8]> {
        let mut filter = Filter::default();
        let mut tokens = Vec::new();
        let mut rest = text.trim_ascii_start();
        while !rest.is_empty() {
            let follows_operand = matches!(tokens.last(), Some(Token::Operand(_) | Token::Close));
            let before = rest;
            let token = filter.read_token(&mut rest, follows_operand);
            tokens.push(token.ok_or(if rest.is_empty() || rest == before { text } else { rest })?);
            rest = rest.trim_ascii_start();
        }
        filter.arrange(tokens).ok_or(text)?;
        Ok(filter)
    }

    /// Whether the expression is true for these attributes.
    pub fn matches(&self, attributes: &[u8]) -> bool {
        self.evaluate(attributes).is_some_and(|value| is_true(&value))
    }

    fn read_token(&mut self, text: &mut &'a [u8], follows_operand: bool) -> Option<Token<'a>> {
        let constant = |value| Token::Operand(Step::Constant(value));
        let word_bytes = text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
        match **text {
            [b'(', ..] => expect(text, b'(').map(|()| Token::Open),
            [b')', ..] => expect(text, b')').map(|()| Token::Close),
            [b'[', ..] => self.read_list(text).map(constant),
            [b'"' | b'\'' | b'0'..=b'9', ..] => read_literal(text).map(constant),
            [b'-', b'0'..=b'9', ..] if !follows_operand => read_literal(text).map(constant),
            [b'.', ..] => {
                expect(text, b'.')?;
                let name = take_while(text, |byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
                Some(Token::Operand(Step::Member(name)))
            }
            _ if &text[..word_bytes] == b"null" => text.split_off(..word_bytes).map(|_| constant(Value::Null)),
            _ => {
                let fits = |spelling: &str| text.starts_with(spelling.as_bytes()) && word_bytes <= spelling.len();
                let Some((spelling, operator, precedence)) =
                    OPERATORS.into_iter().find(|(spelling, ..)| fits(spelling))
                else {
                    take_while(text, |byte| byte.is_ascii_alphabetic() || b"=&|".contains(&byte));
                    return None;
                };
                text.split_off(..spelling.len()).map(|_| Token::Operator(operator, precedence))
            }
        }
    }

    fn read_list(&mut self, text: &mut &'a [u8]) -> Option<Value<'a>> {
        let mut list = Vec::new();
        expect(text, b'[')?;
        while expect(text, b']').is_none() {
            list.push(read_literal(text)?);
            if expect(text, b',').is_none() && !text.starts_with(b"]") {
                return None;
            }
        }
        self.lists.push(list);
        Some(Value::List(self.lists.len() - 1))
    }

    /// Puts each operator behind its operands, by Dijkstra's shunting yard. `None` unless that leaves one value.
    fn arrange(&mut self, tokens: Vec<Token<'a>>) -> Option<()> {
        // `None` is an open parenthesis.
        let mut waiting: Vec<Option<(Operator, u8)>> = Vec::new();
        for token in tokens {
            match token {
                Token::Operand(step) => {
                    self.steps.push(step);
                    self.depth = Some(self.depth + 1).filter(|depth| *depth <= WAITING_OPERANDS_MAX)?;
                }
                Token::Open => waiting.push(None),
                Token::Close => {
                    while let Some((operator, _)) = waiting.pop()? {
                        self.add_operator(operator)?;
                    }
                }
                Token::Operator(operator, precedence) => {
                    let lowest = precedence + u8::from(operator == Power);
                    while let Some(Some((earlier, _))) = waiting.pop_if(|top| top.is_some_and(|top| top.1 >= lowest)) {
                        self.add_operator(earlier)?;
                    }
                    waiting.push(Some((operator, precedence)));
                }
            }
        }
        waiting.into_iter().rev().try_for_each(|left| self.add_operator(left?.0))?;
        (self.depth == 1).then_some(())
    }

    fn add_operator(&mut self, operator: Operator) -> Option<()> {
        self.depth = self.depth.checked_sub(if operator == Not { 1 } else { 2 })? + 1;
        self.steps.push(Step::Apply(operator));
        Some(())
    }

    fn evaluate<'v>(&'v self, attributes: &'v [u8]) -> Option<Value<'v>> {
        let mut stack: Vec<Value<'v>> = Vec::new();
        for step in &self.steps {
            let value = match step {
                Step::Constant(value) => value.clone(),
                Step::Member(name) => member(attributes, name)?,
                Step::Apply(operator) => {
                    let right = stack.pop()?;
                    let left = if *operator == Not { Value::Null } else { stack.pop()? };
                    Value::Number(self.apply(*operator, &left, &right))
                }
            };
            stack.push(value);
        }
        stack.pop()
    }

    fn apply(&self, operator: Operator, left: &Value<'_>, right: &Value<'_>) -> f64 {
        f64::from(match operator {
            Or => is_true(left) || is_true(right),
            And => is_true(left) && is_true(right),
            Not => !is_true(right),
            Equal => are_equal(left, right),
            Unequal => !are_equal(left, right),
            Less => number(left) < number(right),
            AtMost => number(left) <= number(right),
            Greater => number(left) > number(right),
            AtLeast => number(left) >= number(right),
            In => match (left, right) {
                (_, Value::List(index)) => self.lists[*index].iter().any(|item| are_equal(left, item)),
                (_, Value::Array(text)) => items(text).any(|item| are_equal(left, &item)),
                (Value::Text(part), Value::Text(text)) => memmem::find(text, part).is_some(),
                _ => false,
            },
            Add => return number(left) + number(right),
            Subtract => return number(left) - number(right),
            Multiply => return number(left) * number(right),
            Divide => return number(left) / number(right),
            Remainder => return number(left) % number(right),
            Power => return number(left).powf(number(right)),
        })
    }
}

/// A number, or a text in quotes. Its backslashes stay, as in Redis.
fn read_literal<'a>(text: &mut &'a [u8]) -> Option<Value<'a>> {
    let start = *text;
    if let quote @ (b'"' | b'\'') = *start.first()? {
        let mut rest = &start[1..];
        let content = quoted(&mut rest, quote)?;
        *text = rest;
        return Some(Value::Text(Cow::Borrowed(content)));
    }
    *text = start.strip_prefix(b"-").unwrap_or(start);
    text.first().filter(|first| first.is_ascii_digit())?;
    take_while(text, |byte| byte.is_ascii_digit() || b".eE".contains(&byte));
    parse_f64(&start[..start.len() - text.len()]).map(Value::Number)
}

fn number(value: &Value<'_>) -> f64 {
    match value {
        Value::Number(number) => *number,
        Value::Text(text) => parse_f64(text.trim_ascii_start()).unwrap_or(0.0),
        Value::Null | Value::Array(_) | Value::List(_) => 0.0,
    }
}

fn is_true(value: &Value<'_>) -> bool {
    match value {
        Value::Null => false,
        Value::Number(number) => *number != 0.0,
        Value::Text(text) => !text.is_empty(),
        Value::Array(_) | Value::List(_) => true,
    }
}

fn are_equal(one: &Value<'_>, other: &Value<'_>) -> bool {
    match (one, other) {
        (Value::Text(one), Value::Text(other)) => one == other,
        (Value::Null, Value::Null) => true,
        (Value::Null, _) | (_, Value::Null) => false,
        _ => number(one) == number(other),
    }
}
