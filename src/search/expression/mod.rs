//! The expressions of APPLY and FILTER: their tree and their evaluation. `parser` reads them.

mod calendar;
mod functions;
mod parser;

use std::borrow::Cow;
use std::cmp::Ordering;

use functions::Function;
pub use parser::{Columns, parse};

use super::error::{Quoted, SearchResult, refuse};
use super::value::Value;

/// An expression over the columns of a row.
#[derive(Clone, Debug)]
pub enum Expression {
    Constant(Value),
    /// The index of a column.
    Column(usize),
    Not(Box<Expression>),
    /// Operators of one precedence, applied from left to right. A long chain needs no deep recursion.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    Exists(Box<Expression>),
    /// A condition, and the results if it holds and if it does not.
    Case(Box<[Expression; 3]>),
    Call(&'static Function, Vec<Expression>),
}

/// An operator between two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

impl Expression {
    /// Computes the value for a row. A result that depends on a missing value is missing too.
    ///
    /// # Errors
    /// An operand has a type that its operator or function cannot use.
    pub fn evaluate<'a>(&'a self, row: &'a [Value]) -> SearchResult<Cow<'a, Value>> {
        self.evaluate_as(row, false)
    }

    /// Whether the FILTER of an index keeps a key out. As in Redis, it does not if it fails, or reads a missing value
    /// outside of `exists`.
    pub fn excludes(&self, row: &[Value]) -> bool {
        self.evaluate_as(row, true).is_ok_and(|result| !result.is_true())
    }

    /// With `is_strict`, a missing value is an error.
    fn evaluate_as<'a>(&'a self, row: &'a [Value], is_strict: bool) -> SearchResult<Cow<'a, Value>> {
        let value_of = |operand: &'a Expression| operand.evaluate_as(row, is_strict);
        Ok(Cow::Owned(match self {
            Expression::Constant(value) => return Ok(Cow::Borrowed(value)),
            Expression::Column(column) => match row.get(*column).unwrap_or(&Value::Missing) {
                Value::Missing if is_strict => refuse!("Could not find the value for a parameter name"),
                value => return Ok(Cow::Borrowed(value)),
            },
            Expression::Not(operand) => Value::from(!value_of(operand)?.is_true()),
            Expression::Exists(operand) => Value::from(!operand.evaluate(row)?.is_absent()),
            Expression::Case(parts) => {
                return value_of(&parts[if value_of(&parts[0])?.is_true() { 1 } else { 2 }]);
            }
            Expression::Chain(first, rest) => {
                let mut left = value_of(first)?;
                for (operator, right) in rest {
                    left = Cow::Owned(match operator {
                        Operator::Or => Value::from(left.is_true() || value_of(right)?.is_true()),
                        Operator::And => Value::from(left.is_true() && value_of(right)?.is_true()),
                        _ => operator.apply(&left, &*value_of(right)?)?,
                    });
                }
                return Ok(left);
            }
            Expression::Call(function, arguments) => {
                let arguments = arguments.iter().map(value_of).collect::<SearchResult<Vec<_>>>()?;
                match arguments.iter().any(|argument| **argument == Value::Missing) {
                    true => Value::Missing,
                    false => function.call(&arguments)?,
                }
            }
        }))
    }
}

impl Operator {
    fn apply(self, left: &Value, right: &Value) -> SearchResult<Value> {
        if *left == Value::Missing || *right == Value::Missing {
            return Ok(Value::Missing);
        }
        let holds = |is_wanted: fn(Ordering) -> bool| Ok(compare(left, right)?.is_some_and(is_wanted).into());
        let is_equal = || compare(left, right).is_ok_and(|order| order == Some(Ordering::Equal));
        let calculate = |formula: fn(f64, f64) -> f64| match left.number().zip(right.number()) {
            Some((left, right)) => Ok(Value::Number(formula(left, right))),
            None => refuse!("Could not convert value to a number"),
        };
        match self {
            Operator::Or | Operator::And => unreachable!("these do not always evaluate both operands"),
            Operator::Equal => Ok(is_equal().into()),
            Operator::NotEqual => Ok((!is_equal()).into()),
            Operator::Less => holds(Ordering::is_lt),
            Operator::LessOrEqual => holds(Ordering::is_le),
            Operator::Greater => holds(Ordering::is_gt),
            Operator::GreaterOrEqual => holds(Ordering::is_ge),
            Operator::Add => calculate(|left, right| left + right),
            Operator::Subtract => calculate(|left, right| left - right),
            Operator::Multiply => calculate(|left, right| left * right),
            Operator::Divide => calculate(|left, right| if right == 0.0 { f64::NAN } else { left / right }),
            Operator::Remainder => calculate(|left, right| left % right),
            Operator::Power => calculate(f64::powf),
        }
    }
}

/// Compares a number with a text as two numbers. Null is less than any other value. `None` if a number is NaN.
fn compare(left: &Value, right: &Value) -> SearchResult<Option<Ordering>> {
    Ok(match (left, right) {
        (Value::Number(left), Value::Number(right)) => left.partial_cmp(right),
        (Value::Number(_), Value::Text(text)) | (Value::Text(text), Value::Number(_)) => {
            match left.number().zip(right.number()) {
                Some((left, right)) => left.partial_cmp(&right),
                None => refuse!("Error converting string '{}' to number", Quoted(text)),
            }
        }
        (Value::Null, _) | (_, Value::Null) => Some(right.order(left)),
        _ => Some(left.order(right)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result for a row with a text `t`, a number `n`, and without `m`.
    fn result(text: &str) -> String {
        let row = [Value::from(&b"Hello"[..]), Value::Number(-1.5)];
        let mut columns = |name: &[u8]| Ok(b"tnm".iter().position(|known| [*known] == name).unwrap());
        match parse(text.as_bytes(), &mut columns).and_then(|tree| Ok(tree.evaluate(&row)?.into_owned())) {
            Ok(value) => value.text().map_or(format!("{value:?}"), |text| String::from_utf8_lossy(&text).into_owned()),
            Err(error) => error.0,
        }
    }

    #[test]
    fn expressions_have_their_values() {
        for (text, expected) in [
            ("1+2*3^2", "19"),
            ("2^3^2", "512"),
            ("2-1 -1", "0"),
            ("-@n", "1.5"),
            ("1||0&&0", "1"),
            ("2==1+1", "1"),
            ("'12'>5", "1"),
            ("'12'>'5'", "0"),
            ("@t==5", "0"),
            ("@t>5", "Error converting string 'Hello' to number"),
            ("@t+1", "Could not convert value to a number"),
            ("@m+1", "Missing"),
            ("!exists(@m) && exists(@t)", "1"),
            ("case(@n<0, 'low', 1/@t)", "low"),
            ("NULL<1", "1"),
            ("upper(substr(@t,1,3))", "ELL"),
            ("contains(@t,'l')", "2"),
            ("format('%s: %s %%', @t, @n)", "Hello: -1.5 %"),
            ("timefmt(86400)", "1970-01-02T00:00:00Z"),
            ("parsetime('2020-01-02','%Y-%m-%d')", "1577923200"),
            ("month(9000000)", "7776000"),
            ("dayofweek(0)", "4"),
            ("geodistance('10,20',11,21)", "152397.1"),
            ("foo(1)", "Unknown function name 'foo'"),
            ("abs(1,2)", "Invalid number of arguments for abs"),
            ("1+", "Syntax error at offset 2 near ''"),
        ] {
            assert_eq!(result(text), expected, "{text}");
        }
    }

    #[test]
    fn deep_nesting_is_refused_and_long_chains_are_not() {
        for opening in ["(", "!", "-", "abs(", "2^"] {
            assert!(result(&format!("{}@n", opening.repeat(1000))).contains("too many levels"), "{opening}");
        }
        assert_eq!(result(&["1"; 2000].join("+")), "2000");
    }
}
