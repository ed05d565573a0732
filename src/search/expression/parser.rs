//! Reads an expression.

use super::{Expression, Operator, functions};
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::text::{is_in_word, read_word};
use crate::search::value::{Value, parse_number};

/// The most parentheses, calls and signs within each other.
const DEPTH_MAX: usize = 32;
const OPERANDS_MAX: usize = 4096;

/// The operators by their precedence, the lowest first. Above them are `!` and `-`, and then `^`.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or)],
    &[("&&", Operator::And)],
    &[("==", Operator::Equal), ("!=", Operator::NotEqual)],
    &[("<=", Operator::LessOrEqual), (">=", Operator::GreaterOrEqual), ("<", Operator::Less), (">", Operator::Greater)],
    &[("+", Operator::Add), ("-", Operator::Subtract)],
    &[("*", Operator::Multiply), ("/", Operator::Divide), ("%", Operator::Remainder)],
];

/// Returns the index of the column with this name, or why there is none.
pub type Columns<'a> = &'a mut dyn FnMut(&[u8]) -> SearchResult<usize>;

/// Reads an expression.
///
/// # Errors
/// Its syntax is wrong, it names an unknown column or function, or it exceeds a limit.
pub fn parse(text: &[u8], columns: Columns<'_>) -> SearchResult<Expression> {
    let mut parser = Parser { text, at: 0, columns, depth: 0, operands_count: 0 };
    let expression = parser.chain(0)?;
    if parser.rest().is_empty() { Ok(expression) } else { Err(parser.syntax_error()) }
}

struct Parser<'a, 'c> {
    text: &'a [u8],
    at: usize,
    columns: Columns<'c>,
    depth: usize,
    operands_count: usize,
}

impl<'a> Parser<'a, '_> {
    /// Skips blanks, and returns what follows.
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, token: &str) -> SearchResult<()> {
        if self.take(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn syntax_error(&self) -> SearchError {
        SearchError(format!("Syntax error at offset {} near '{}'", self.at, Quoted(&self.text[self.at..])))
    }

    fn chain(&mut self, level: usize) -> SearchResult<Expression> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let first = self.chain(level + 1)?;
        let mut rest = Vec::new();
        while let Some((_, operator)) = operators.iter().find(|(token, _)| self.take(token)) {
            rest.push((*operator, self.chain(level + 1)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self) -> SearchResult<Expression> {
        self.depth += 1;
        self.operands_count += 1;
        check_limit("levels in the expression", self.depth, DEPTH_MAX)?;
        check_limit("operands in the expression", self.operands_count, OPERANDS_MAX)?;
        let binary = |left, operator, right| Expression::Chain(Box::new(left), vec![(operator, right)]);
        let operand = match self.number() {
            None if self.take("!") => Expression::Not(Box::new(self.operand()?)),
            None if self.take("-") => {
                binary(Expression::Constant(Value::Number(0.0)), Operator::Subtract, self.operand()?)
            }
            number => {
                let base =
                    number.map_or_else(|| self.atom(), |number| Ok(Expression::Constant(Value::Number(number))))?;
                if self.take("^") { binary(base, Operator::Power, self.operand()?) } else { base }
            }
        };
        self.depth -= 1;
        Ok(operand)
    }

    /// Reads a number with its sign, if one follows.
    fn number(&mut self) -> Option<f64> {
        let rest = self.rest();
        let is_part = |at: &usize| match rest[*at] {
            b'+' | b'-' => *at == 0 || matches!(rest[at - 1], b'e' | b'E'),
            byte => byte.is_ascii_alphanumeric() || byte == b'.',
        };
        let length = (0..rest.len()).take_while(is_part).count();
        let number = parse_number(&rest[..length])?;
        self.at += length;
        Some(number)
    }

    fn atom(&mut self) -> SearchResult<Expression> {
        match self.rest() {
            [b'(', ..] => {
                self.at += 1;
                let inner = self.chain(0)?;
                self.expect(")").map(|()| inner)
            }
            [b'@', rest @ ..] if rest.first().is_some_and(|byte| is_in_word(*byte) || *byte == b'\\') => {
                let mut name = Vec::new();
                self.at += 1 + read_word(rest, &mut name);
                (self.columns)(&name).map(Expression::Column)
            }
            [quote @ (b'"' | b'\''), rest @ ..] => self.string(*quote, rest),
            rest @ [first, ..] if first.is_ascii_alphabetic() => {
                let name = &rest[..rest.iter().take_while(|byte| is_in_word(**byte)).count()];
                self.at += name.len();
                match self.take("(") {
                    true => self.call(name),
                    false if name.eq_ignore_ascii_case(b"NULL") => Ok(Expression::Constant(Value::Null)),
                    false => refuse!("Unknown symbol '{}'", Quoted(name)),
                }
            }
            _ => Err(self.syntax_error()),
        }
    }

    /// `rest` follows the opening quote. A backslash escapes punctuation and blanks.
    fn string(&mut self, quote: u8, mut rest: &[u8]) -> SearchResult<Expression> {
        let mut text = Vec::new();
        loop {
            rest = match rest {
                [] => return Err(self.syntax_error()),
                [byte, rest @ ..] if *byte == quote => {
                    self.at = self.text.len() - rest.len();
                    return Ok(Expression::Constant(Value::Text(text.into())));
                }
                [b'\\', byte, rest @ ..] if !byte.is_ascii_alphanumeric() => {
                    text.push(*byte);
                    rest
                }
                [byte, rest @ ..] => {
                    text.push(*byte);
                    rest
                }
            };
        }
    }

    fn call(&mut self, name: &[u8]) -> SearchResult<Expression> {
        let mut arguments = Vec::new();
        while !self.take(")") {
            if !arguments.is_empty() {
                self.expect(",")?;
            }
            arguments.push(self.chain(0)?);
        }
        let wrong_count = || SearchError(format!("Invalid number of arguments for {}", Quoted(name)));
        match &name.to_ascii_lowercase()[..] {
            b"exists" => <[_; 1]>::try_from(arguments)
                .map(|[operand]| Expression::Exists(Box::new(operand)))
                .map_err(|_| wrong_count()),
            b"case" => arguments.try_into().map(Expression::Case).map_err(|_| wrong_count()),
            b"matched_terms" => Err(SearchError::unsupported("matched_terms()")),
            lower => match functions::find(lower) {
                Some(function) if function.takes(arguments.len()) => Ok(Expression::Call(function, arguments)),
                Some(_) => Err(wrong_count()),
                None => refuse!("Unknown function name '{}'", Quoted(name)),
            },
        }
    }
}
