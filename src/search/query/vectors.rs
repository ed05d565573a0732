//! The clauses about vectors: KNN and VECTOR_RANGE.

use super::cursor::unescape;
use super::fields::FieldName;
use super::parser::Parser;
use super::{Leaf, Node};
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::schema::{Definition, FieldKind, VectorField};
use crate::search::value::parse_number;
use crate::search::words::{named, parse_unsigned};

/// The most neighbors that KNN may ask for.
const NEIGHBORS_MAX: usize = 1_000_000;
const CLAUSES_MAX: usize = 64;

/// A search for the documents that are near a vector.
#[derive(Clone, Debug)]
pub struct VectorClause {
    pub field: usize,
    /// Those of the field, with what the query has changed.
    pub options: VectorField,
    pub vector: Vec<u8>,
    /// For KNN: how many documents are wanted.
    pub count: Option<usize>,
    /// No document is farther away. Infinite for KNN.
    pub radius: f64,
    /// The graph must not be used.
    pub is_exact: bool,
    /// What the results call the distance.
    pub name: Option<Box<[u8]>>,
}

impl VectorClause {
    /// A clause for all documents that have a vector in the field with this name.
    ///
    /// # Errors
    /// That is no vector field, or the vector has another size.
    pub fn new(definition: &Definition, name: &[u8], vector: &[u8]) -> SearchResult<VectorClause> {
        let found = definition.field_named(name).map(|field| (field, definition.fields[field].kind));
        let Some((field, FieldKind::Vector(options))) = found else {
            refuse!("Expected a VECTOR field near {}", Quoted(name))
        };
        if vector.len() != options.format.bytes() {
            refuse!(
                "Error parsing vector similarity query: query vector blob size ({}) does not match index's expected size ({}).",
                vector.len(),
                options.format.bytes()
            );
        }
        Ok(VectorClause {
            field,
            options,
            vector: vector.to_vec(),
            count: None,
            radius: f64::INFINITY,
            is_exact: false,
            name: None,
        })
    }

    /// Makes this a clause of KNN.
    ///
    /// # Errors
    /// The count is invalid.
    pub fn set_count(&mut self, count: &[u8]) -> SearchResult<()> {
        let Some(count) = parse_unsigned(count) else {
            refuse!("Invalid numeric value ({}) for the number of neighbors", Quoted(count))
        };
        check_limit("neighbors", count, NEIGHBORS_MAX)?;
        self.count = Some(count);
        Ok(())
    }

    /// Makes this a clause with a radius.
    ///
    /// # Errors
    /// The radius is invalid.
    pub fn set_radius(&mut self, radius: &[u8]) -> SearchResult<()> {
        match parse_number(radius) {
            Some(..0.0) => {
                refuse!("Error parsing vector similarity query: negative radius ({}) is given", Quoted(radius))
            }
            Some(radius) => self.radius = radius,
            None => refuse!("Invalid numeric value ({}) for the radius", Quoted(radius)),
        }
        self.count = None;
        Ok(())
    }

    /// Sets the option with this name in upper case.
    ///
    /// # Errors
    /// This kind of clause or of field does not have the option, or the value is invalid.
    pub fn set(&mut self, option: &[u8], value: &[u8]) -> SearchResult<()> {
        let error = |reason: &str| {
            SearchError(format!("Error parsing vector similarity parameters: {reason} {}", Quoted(option)))
        };
        let invalid = || error("Invalid value was given for");
        let positive = || parse_unsigned(value).filter(|number| *number > 0).ok_or_else(invalid);
        match (option, self.count, self.options.graph) {
            (b"AS" | b"YIELD_DISTANCE_AS", _, _) => self.name = Some(unescape(value).into()),
            (b"EF_RUNTIME", Some(_), Some(_)) => self.options.search_width = positive()?,
            (b"EPSILON", None, Some(_)) => {
                self.options.epsilon = parse_number(value).filter(|epsilon| *epsilon > 0.0).ok_or_else(invalid)?
            }
            (b"HYBRID_POLICY", Some(_), _) => {
                self.is_exact = named(value, &[("ADHOC_BF", true), ("BATCHES", false)]).ok_or_else(invalid)?
            }
            // The graph applies the filter as it is searched, and each shard returns all its neighbors.
            (b"BATCH_SIZE", Some(_), _) => _ = positive()?,
            (b"SHARD_K_RATIO", Some(_), _) => {
                _ = parse_number(value).filter(|ratio| *ratio > 0.0 && *ratio <= 1.0).ok_or_else(invalid)?
            }
            _ => return Err(error("Invalid option")),
        }
        Ok(())
    }
}

impl Parser<'_> {
    /// Reads the rest of `=>[KNN count @field $vector option value ...]`, with its attributes.
    pub(super) fn nearest(&mut self) -> SearchResult<()> {
        let syntax_error = self.cursor.syntax_error();
        let words = self.cursor.bracketed()?;
        let [keyword, count, [b'@', name @ ..], [b'$', vector @ ..], ref options @ ..] = words[..] else {
            return Err(syntax_error);
        };
        if self.is_first_dialect() || !keyword.eq_ignore_ascii_case(b"KNN") || options.len() % 2 == 1 {
            return Err(syntax_error);
        }
        let name = unescape(name);
        let mut clause = VectorClause::new(self.definition, &name, self.options.parameter(vector)?)?;
        clause.set_count(self.options.resolve(count)?)?;
        clause.name = Some([b"__", &name[..], b"_score"].concat().into());
        for [option, value] in options.as_chunks().0 {
            clause.set(&option.to_ascii_uppercase(), self.options.resolve(value)?)?;
        }
        for (option, value) in self.attributes()? {
            clause.set(&option, value)?;
        }
        self.query.vectors.push(clause);
        Ok(())
    }

    /// Makes the clause `@field:[VECTOR_RANGE radius $vector]`.
    pub(super) fn range_of_vector(&mut self, name: &FieldName, radius: &[u8], vector: &[u8]) -> SearchResult<Node> {
        self.field_of_kind(name, "VECTOR")?;
        let vector = vector.strip_prefix(b"$").ok_or_else(|| self.cursor.syntax_error())?;
        let mut clause = VectorClause::new(self.definition, &name.name, self.options.parameter(vector)?)?;
        clause.set_radius(radius.strip_prefix(b"$").map_or(Ok(radius), |name| self.options.parameter(name))?)?;
        check_limit("clauses about vectors", self.query.vectors.len() + 1, CLAUSES_MAX)?;
        self.query.vectors.push(clause);
        self.query.add_leaf(Leaf::Near(self.query.vectors.len() - 1))
    }
}
