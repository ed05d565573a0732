//! Evaluates the conditions of filters, and compares values.

use std::cmp::Ordering;

use super::select::{Budget, Exhausted, Walk};
use super::{Dialect, Operand, Operator, Query, Test, pattern};
use crate::keyspace::modules::json::{Json, Number, Step};

/// Comparing or copying so many bytes of a string takes one step.
const BYTES_PER_STEP: usize = 32;

/// What an operand stands for.
#[derive(Clone, Copy)]
enum Term<'a> {
    Nothing,
    Number(Number),
    /// No number.
    Other(Json<'a>),
}

impl<'a> From<Json<'a>> for Term<'a> {
    fn from(value: Json<'a>) -> Term<'a> {
        value.number().map_or(Term::Other(value), Term::Number)
    }
}

impl<'d> Walk<'_, 'd> {
    /// Whether a condition holds for a value.
    pub(super) fn holds(&mut self, test: &Test<'_>, current: Json<'d>) -> Result<bool, Exhausted> {
        self.budget.spend(1)?;
        match test {
            Test::Any(tests) | Test::All(tests) => {
                let decisive = matches!(test, Test::Any(_));
                for test in tests {
                    if self.holds(test, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Test::Not(test) => Ok(!self.holds(test, current)?),
            Test::Exists(Operand::Query(query)) => match self.dialect {
                Dialect::Rfc => Ok(self.query(query, current, 1)?.0 > 0),
                // In Redis, a query with several values counts as one without any.
                Dialect::Redis => Ok(self.query(query, current, 2)?.0 == 1),
            },
            Test::Exists(_) => Ok(true),
            Test::Compare(left, operator, right) => {
                let (left, right) = (self.term(left, current)?, self.term(right, current)?);
                self.compare(left, *operator, right)
            }
        }
    }

    /// How many values a query selects, up to `count_max`, and the last of them.
    fn query(
        &mut self,
        query: &Query<'_>,
        current: Json<'d>,
        count_max: usize,
    ) -> Result<(usize, Json<'d>), Exhausted> {
        let (mut count, mut last) = (0, Json::Null);
        let location = self.location.take();
        self.run(&query.segments, if query.is_absolute { self.root } else { current }, 0, &mut |value, _| {
            (count, last) = (count + 1, value);
            count < count_max
        })?;
        self.location = location;
        Ok((count, last))
    }

    fn term<'a>(&mut self, operand: &'a Operand<'_>, current: Json<'d>) -> Result<Term<'a>, Exhausted>
    where
        'd: 'a,
    {
        let number = |count: usize| Term::Number(Number::Integer(count as i128));
        Ok(match operand {
            Operand::Literal(value) => value.view().into(),
            Operand::Query(query) | Operand::Value(query) => match self.query(query, current, 2)? {
                (1, value) => value.into(),
                _ => Term::Nothing,
            },
            Operand::Count(query) => number(self.query(query, current, usize::MAX)?.0),
            Operand::Length(operand) => match self.term(operand, current)? {
                Term::Other(Json::Array(entries) | Json::Object(entries)) => number(entries.len()),
                Term::Other(Json::String(text)) => {
                    self.budget.spend(text.0.len() / BYTES_PER_STEP)?;
                    // All bytes but the continuations of UTF-8.
                    number(text.unescaped().iter().filter(|byte| *byte & 0xc0 != 0x80).count())
                }
                _ => Term::Nothing,
            },
        })
    }

    fn compare(&mut self, left: Term<'_>, operator: Operator, right: Term<'_>) -> Result<bool, Exhausted> {
        let is_rfc = self.dialect == Dialect::Rfc;
        let order = match (left, right) {
            (Term::Other(Json::String(left)), Term::Other(Json::String(right))) => {
                if let Operator::Matches(flavor) = operator {
                    return pattern::is_match(right, flavor, left, self.budget);
                }
                self.budget.spend((left.0.len() + right.0.len()) / BYTES_PER_STEP)?;
                Some(left.unescaped().cmp(&right.unescaped()))
            }
            (Term::Number(left), Term::Number(right)) => left.compare(right),
            (Term::Nothing, Term::Nothing) if is_rfc => Some(Ordering::Equal),
            (Term::Other(Json::Null), Term::Other(Json::Null)) => Some(Ordering::Equal),
            (Term::Other(Json::Bool(left)), Term::Other(Json::Bool(right))) if !is_rfc => Some(left.cmp(&right)),
            // In Redis, `<=` does not hold for equal arrays and objects.
            (Term::Other(left), Term::Other(right))
                if is_rfc || matches!(operator, Operator::Equal | Operator::NotEqual) =>
            {
                are_equal(left, right, is_rfc, self.budget)?.then_some(Ordering::Equal)
            }
            _ => None,
        };
        Ok(match operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => !order.is_some_and(Ordering::is_eq),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
            Operator::Matches(_) => false,
        })
    }
}

/// Whether two values are equal, whatever the order of their members. 1 and 1.0 are not.
///
/// # Errors
/// That takes more work than `budget` has.
pub fn are_identical(one: Json<'_>, other: Json<'_>, budget: &mut Budget) -> Result<bool, Exhausted> {
    are_equal(one, other, false, budget)
}

/// With `by_value`, an integer can equal another number.
fn are_equal(one: Json<'_>, other: Json<'_>, by_value: bool, budget: &mut Budget) -> Result<bool, Exhausted> {
    budget.spend(1)?;
    let are_same_number =
        || one.number().zip(other.number()).is_some_and(|(one, other)| one.compare(other).is_some_and(Ordering::is_eq));
    Ok(match (one, other) {
        (Json::Null, Json::Null) => true,
        (Json::Bool(one), Json::Bool(other)) => one == other,
        (Json::Integer(one), Json::Integer(other)) => one == other,
        (Json::Float(_), Json::Float(_)) => are_same_number(),
        (Json::Integer(_) | Json::Float(_), _) => by_value && are_same_number(),
        (Json::String(one), Json::String(other)) => {
            budget.spend(one.0.len().min(other.0.len()) / BYTES_PER_STEP)?;
            one == other
        }
        (Json::Array(one), Json::Array(other)) if one.len() == other.len() => {
            for (one, other) in one.elements(0).zip(other.elements(0)) {
                if !are_equal(one, other, by_value, budget)? {
                    return Ok(false);
                }
            }
            true
        }
        (Json::Object(members), Json::Object(others)) if members.len() == others.len() => {
            for (name, one) in members.members() {
                match budget.child(other, Step::Name(name))? {
                    Some(other) if are_equal(one, other, by_value, budget)? => {}
                    _ => return Ok(false),
                }
            }
            true
        }
        _ => false,
    })
}
