//! Reads the clauses that begin with the name of a field: texts, tags, numbers and places.

use super::cursor::{begins_word, unescape, unescape_punctuation};
use super::parser::Parser;
use super::{Leaf, Node, Pattern};
use crate::base::geo::{Outline, Position, Shape};
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::schema::FieldKind;
use crate::search::text::lowercase;
use crate::search::value::parse_number;
use crate::search::words::named;

const TAGS_MAX: usize = 65_536;
/// The units of a radius, in metres.
const UNITS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];

/// The name of a field in a query, with its offset there.
pub(super) struct FieldName {
    pub name: Vec<u8>,
    pub offset: usize,
}

impl Parser<'_> {
    /// Reads the clause behind an `@`.
    pub(super) fn field_clause(&mut self) -> SearchResult<Option<Node>> {
        let mut names = vec![self.field_name()?];
        while self.cursor.take("|") {
            self.cursor.take("@");
            names.push(self.field_name()?);
        }
        if let [name] = &names[..] {
            if let Some(operator) =
                ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|operator| self.cursor.take(operator))
            {
                return self.comparison(name, operator).map(Some);
            }
            let mut ahead = self.cursor;
            if ahead.take(":") && (ahead.take("{") || ahead.take("[")) {
                let is_tags = self.cursor.rest()[ahead.at - self.cursor.at - 1] == b'{';
                self.cursor = ahead;
                return if is_tags { self.tags(name) } else { self.bracketed(name) }.map(Some);
            }
        }
        self.cursor.expect(":")?;
        let mut fields = Vec::new();
        for name in &names {
            let field = self.field_of_kind(name, "TEXT")?;
            fields.extend(field.filter(|field| self.text_fields.contains(field) && !fields.contains(field)));
        }
        self.query.last_named_text = fields.iter().copied().fold(self.query.last_named_text, usize::max);
        let outer = std::mem::replace(&mut self.text_fields, fields);
        let node = self.scoped();
        self.text_fields = outer;
        node
    }

    /// Reads the rest of `ismissing(@field)`.
    pub(super) fn missing(&mut self) -> SearchResult<Node> {
        self.cursor.expect("@")?;
        let FieldName { name, .. } = self.field_name()?;
        self.cursor.expect(")")?;
        match self.definition.field_named(&name).filter(|field| self.definition.fields[*field].indexes_missing) {
            Some(field) => self.query.add_leaf(Leaf::Missing { field }),
            None => refuse!("'ismissing' requires field '{}' to be defined with 'INDEXMISSING'", Quoted(&name)),
        }
    }

    fn field_name(&mut self) -> SearchResult<FieldName> {
        self.cursor.skip_blanks();
        Ok(FieldName { offset: self.cursor.at.saturating_sub(1), name: self.cursor.word()? })
    }

    /// The index of a field, which must have the type with this name. In dialect 1, any other field matches nothing.
    pub(super) fn field_of_kind(
        &self,
        FieldName { name, offset }: &FieldName,
        kind: &str,
    ) -> SearchResult<Option<usize>> {
        match self.definition.field_named(name) {
            Some(field) if self.definition.fields[field].kind.name() == kind => Ok(Some(field)),
            _ if self.is_first_dialect() => Ok(None),
            Some(_) => refuse!("Expected a {kind} field at offset {offset} near {}", Quoted(name)),
            None => refuse!("Unknown field at offset {offset} near {}", Quoted(name)),
        }
    }

    fn leaf_of(&mut self, field: Option<usize>, leaf: impl FnOnce(usize) -> Leaf) -> SearchResult<Node> {
        field.map_or(Ok(Node::Nothing), |field| self.query.add_leaf(leaf(field)))
    }

    /// A bound or a coordinate, with the value of its parameter in place of that.
    fn operand_text(&self, word: &[u8]) -> SearchResult<Vec<u8>> {
        let Some(at) = word.iter().position(|byte| *byte == b'$') else { return Ok(word.to_vec()) };
        let value = self.options.parameter(&word[at + 1..])?;
        Ok(match (word[..at].strip_suffix(b"-"), value.strip_prefix(b"-")) {
            (Some(before), Some(magnitude)) => [before, magnitude].concat(),
            _ => [&word[..at], value].concat(),
        })
    }

    fn comparison(&mut self, name: &FieldName, operator: &str) -> SearchResult<Node> {
        self.cursor.skip_blanks();
        let word = self.cursor.until(b" \t\r\n)|=");
        let number = parse_number(&self.operand_text(word)?).ok_or_else(|| self.cursor.syntax_error())?;
        let (min, max) = match operator {
            ">" => (above(number), f64::INFINITY),
            ">=" => (number, f64::INFINITY),
            "<" => (f64::NEG_INFINITY, -above(-number)),
            "<=" => (f64::NEG_INFINITY, number),
            _ => (number, number),
        };
        let node = self.leaf_of(self.field_of_kind(name, "NUMERIC")?, |field| Leaf::Numbers { field, min, max })?;
        Ok(if operator == "!=" { Node::Not(Box::new(node)) } else { node })
    }

    /// Reads the rest of a clause in square brackets.
    fn bracketed(&mut self, name: &FieldName) -> SearchResult<Node> {
        let start = self.cursor;
        let words = self.cursor.bracketed()?;
        match words[..] {
            [first, radius, vector] if first.eq_ignore_ascii_case(b"VECTOR_RANGE") && !self.is_first_dialect() => {
                return self.range_of_vector(name, radius, vector);
            }
            [first, _]
                if ["WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT"]
                    .iter()
                    .any(|word| first.eq_ignore_ascii_case(word.as_bytes())) =>
            {
                return Err(SearchError::unsupported("GEOSHAPE"));
            }
            _ => {}
        }
        let texts = words.iter().map(|word| self.operand_text(word)).collect::<SearchResult<Vec<_>>>()?;
        match &texts[..] {
            [min @ max] | [min, max] => {
                let (min, max) = read_range(min, max).ok_or_else(|| start.syntax_error())?;
                self.leaf_of(self.field_of_kind(name, "NUMERIC")?, |field| Leaf::Numbers { field, min, max })
            }
            [longitude, latitude, radius, unit] => {
                let shape = read_area([longitude, latitude, radius, unit])?;
                self.leaf_of(self.field_of_kind(name, "GEO")?, |field| Leaf::Area { field, shape })
            }
            _ => Err(start.syntax_error()),
        }
    }

    /// Reads the rest of `{tag | ...}`.
    fn tags(&mut self, name: &FieldName) -> SearchResult<Node> {
        let field = self.field_of_kind(name, "TAG")?;
        let options = field.map(|field| &self.definition.fields[field]);
        let keeps_case =
            options.is_some_and(|field| matches!(field.kind, FieldKind::Tag { is_case_sensitive: true, .. }));
        let mut patterns = Vec::new();
        loop {
            let (make, text) = self.tag()?;
            self.check_empty(!text.is_empty() || options.is_none_or(|field| field.indexes_empty))?;
            let pattern = make(if keeps_case { text } else { lowercase(&text) });
            self.admit(&pattern)?;
            check_limit("tags in a clause", patterns.len() + 1, TAGS_MAX)?;
            patterns.push(pattern);
            if !self.cursor.take("|") {
                self.cursor.expect("}")?;
                return self.leaf_of(field, |field| Leaf::Tags { field, patterns });
            }
        }
    }

    /// Reads one tag. Its punctuation needs no escapes, except for what could end it.
    fn tag(&mut self) -> SearchResult<(MakePattern, Vec<u8>)> {
        self.cursor.skip_blanks();
        if !self.is_first_dialect()
            && let Some(pattern) = self.cursor.wildcard()?
        {
            return Ok((Pattern::Wildcard, self.options.resolve(pattern)?.to_vec()));
        }
        let has_star_before = self.cursor.take_here("*");
        if !self.is_first_dialect()
            && let Some(text) = self.cursor.quoted()?
        {
            return Ok((with_stars(has_star_before, self.cursor.take_here("*")), unescape(text)));
        }
        let start = self.cursor;
        let written = self.cursor.until(b"|{}");
        let is_escaped = |at: usize| written[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        let mut end = written.trim_ascii_end().len();
        end += usize::from(end < written.len() && is_escaped(end));
        let has_star_behind = written[..end].ends_with(b"*") && !is_escaped(end - 1);
        let text = match &written[..end - usize::from(has_star_behind)] {
            [] => return Err(start.syntax_error()),
            [b'$', name @ ..] if !self.is_first_dialect() && begins_word(name) => {
                unescape_punctuation(self.options.parameter(name)?)
            }
            text => unescape(text),
        };
        Ok((with_stars(has_star_before, has_star_behind), text))
    }
}

type MakePattern = fn(Vec<u8>) -> Pattern;

/// The pattern for a text with a star before it, behind it, both or neither.
pub(super) fn with_stars(has_star_before: bool, has_star_behind: bool) -> MakePattern {
    match (has_star_before, has_star_behind) {
        (true, true) => Pattern::Infix,
        (true, false) => Pattern::Suffix,
        (false, true) => Pattern::Prefix,
        (false, false) => Pattern::Exact,
    }
}

/// The least number that is greater. NaN if there is none, which no number is compared with successfully.
fn above(number: f64) -> f64 {
    if number == f64::INFINITY { f64::NAN } else { number.next_up() }
}

/// The included bounds of a range of numbers. A `(` before a bound excludes it.
pub fn read_range(min: &[u8], max: &[u8]) -> Option<(f64, f64)> {
    let bound = |text: &[u8], sign: f64| match text.strip_prefix(b"(") {
        Some(text) => parse_number(text).map(|number| sign * above(sign * number)),
        None => parse_number(text),
    };
    bound(min, 1.0).zip(bound(max, -1.0))
}

/// The circle with this longitude, latitude, radius and unit.
///
/// # Errors
/// Redis's text for the first of these that is invalid.
pub fn read_area([longitude, latitude, radius, unit]: [&[u8]; 4]) -> SearchResult<Shape> {
    let center = parse_number(longitude)
        .zip(parse_number(latitude))
        .and_then(|(longitude, latitude)| Position::new(longitude, latitude));
    let Some(center) = center else { refuse!("Invalid GeoFilter lat/lon") };
    let Some(radius) = parse_number(radius).filter(|radius| *radius >= 0.0) else {
        refuse!("Invalid GeoFilter radius")
    };
    let Some(unit_m) = named(unit, &UNITS) else { refuse!("Invalid GeoFilter unit") };
    // No place is farther away than this.
    const RADIUS_MAX_M: f64 = 25e6;
    Ok(Shape { center, outline: Outline::Circle { radius: radius.min(RADIUS_MAX_M / unit_m) }, unit_m })
}
