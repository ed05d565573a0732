//! Reads the operators and the words of a query.
//!
//! | | Dialect 1 | Dialect 2 |
//! |---|---|---|
//! | `a b \| c @n:[1 2]` | `((a b) \| c) @n:[1 2]` | `(a b) \| (c @n:[1 2])` |
//! | `-a b` | `-(a b)` | `(-a) b` |
//! | `@t:a b` | `@t:(a b)` | `(@t:a) b` |

use super::cursor::{Cursor, begins_word, unescape, unescape_punctuation};
use super::fields::with_stars;
use super::pattern::FUZZY_CHARACTERS_MAX;
use super::{Leaf, Node, Pattern, Phrase, Proximity, Query, QueryOptions, Word};
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::schema::{Definition, FieldKind};
use crate::search::text::{for_each_word, lowercase, sound_term};
use crate::search::value::parse_number;
use crate::search::words::{named, parse_unsigned};

/// The most synonyms that the words of a query stand for.
const SYNONYMS_MAX: usize = 8192;

const TEXT_BYTES_MAX: usize = 4 << 20;
/// The most parentheses and operators within each other.
const DEPTH_MAX: usize = 256;
/// The most prefixes, wildcards and fuzzy words. Each is compared with all terms.
const SCANS_MAX: usize = 256;
const SCANNED_PATTERN_BYTES_MAX: usize = 1024;
/// How many lists of positions a query may read. A core holds them for some documents at a time.
const POSITION_READS_MAX: usize = 64;
/// The most words of a phrase, with its stop words.
const PHRASE_WORDS_MAX: usize = 4 * POSITION_READS_MAX;
const FLAGS: [(&str, bool); 4] = [("true", true), ("1", true), ("false", false), ("0", false)];

/// Reads a query.
///
/// # Errors
/// Its syntax is wrong, it names an unknown field or parameter, or it exceeds a limit.
pub fn parse(text: &[u8], definition: &Definition, options: &QueryOptions<'_>) -> SearchResult<Query> {
    check_limit("bytes in the query", text.len(), TEXT_BYTES_MAX)?;
    let is_searched = |field: &usize| {
        let field = &definition.fields[*field];
        matches!(field.kind, FieldKind::Text { .. })
            && options.text_fields.as_ref().is_none_or(|names| names.is_empty() || names.contains(&&*field.name))
    };
    let text_fields: Vec<usize> = (0..definition.fields.len()).filter(is_searched).collect();
    let are_named = options.text_fields.as_ref().is_some_and(|names| !names.is_empty());
    let last_named_text = text_fields.last().copied().filter(|_| are_named).unwrap_or(0);
    let mut parser = Parser {
        synonyms_count: 0,
        cursor: Cursor::new(text),
        definition,
        options,
        query: Query { last_named_text, ..Query::default() },
        text_fields,
        depth: 0,
        scans_count: 0,
    };
    if !parser.peek().is_empty() {
        parser.query.root = parser.union()?.unwrap_or_default();
    }
    if parser.cursor.take_arrow("[") {
        parser.nearest()?;
    }
    if parser.query.root.position_reads().0 > POSITION_READS_MAX {
        return Err(too_many_positions());
    }
    if parser.peek().is_empty() { Ok(parser.query) } else { Err(parser.cursor.syntax_error()) }
}

/// Its methods return `None` for a clause that has only bare stop words, which counts as if it were not there. A stop word
/// in quotes or in a parameter is a value, so its clause stays and finds nothing.
pub(super) struct Parser<'a> {
    /// Of all words so far.
    synonyms_count: usize,
    pub cursor: Cursor<'a>,
    pub definition: &'a Definition,
    pub options: &'a QueryOptions<'a>,
    pub query: Query,
    /// The fields in which words are searched for at this place.
    pub text_fields: Vec<usize>,
    depth: usize,
    scans_count: usize,
}

/// The name and the value of each attribute in `=>{$name: value; ...}`.
pub(super) type Attributes<'a> = Vec<(Vec<u8>, &'a [u8])>;

impl<'a> Parser<'a> {
    pub fn is_first_dialect(&self) -> bool {
        self.options.dialect == 1
    }

    fn peek(&mut self) -> &'a [u8] {
        self.cursor.skip_separators(!self.is_first_dialect())
    }

    fn is_at_end_of_sequence(&mut self) -> bool {
        matches!(self.peek(), [] | [b')' | b'|' | b'=', ..])
    }

    fn take_bar(&mut self) -> bool {
        self.peek();
        self.cursor.take_here("|")
    }

    /// The lowest level of the grammar. In dialect 1, the operands of the sequence have taken all bars.
    fn union(&mut self) -> SearchResult<Option<Node>> {
        let mut nodes = Vec::from_iter(self.sequence(&|_| true)?);
        while self.take_bar() {
            nodes.extend(self.sequence(&|_| true)?);
        }
        Ok(join(nodes, Node::Or))
    }

    /// Reads one operand, and more for as long as `goes_on` is true for the text that follows.
    fn sequence(&mut self, goes_on: &dyn Fn(&[u8]) -> bool) -> SearchResult<Option<Node>> {
        let mut nodes = Vec::new();
        loop {
            nodes.extend(if self.is_first_dialect() { self.tight_union()? } else { self.operand()? });
            if self.is_at_end_of_sequence() || !goes_on(self.cursor.rest()) {
                return Ok(self.all_of(nodes));
            }
        }
    }

    /// In dialect 1 a bar binds tighter than a blank, except one between two words.
    fn tight_union(&mut self) -> SearchResult<Option<Node>> {
        let mut choices = Vec::new();
        loop {
            let begins_with_word = begins_word(self.peek());
            let mut words = Vec::from_iter(self.operand()?);
            while begins_with_word && begins_word(self.peek()) {
                words.extend(self.operand()?);
            }
            choices.extend(self.all_of(words));
            if !self.take_bar() {
                return Ok(join(choices, Node::Or));
            }
        }
    }

    fn all_of(&self, nodes: Vec<Node>) -> Option<Node> {
        join(nodes, |nodes| Node::And(nodes, self.options.proximity))
    }

    /// Reads what `-` or `~` applies to.
    fn prefixed(&mut self) -> SearchResult<Option<Box<Node>>> {
        let node = if self.is_first_dialect() {
            self.sequence(&|rest| !matches!(rest[0], b'-' | b'~'))?
        } else {
            self.operand()?
        };
        Ok(node.map(Box::new))
    }

    /// Reads what `@field:` applies to, for text fields.
    pub fn scoped(&mut self) -> SearchResult<Option<Node>> {
        match self.peek() {
            [b'*', rest @ ..] if !begins_word(rest) => Err(self.cursor.syntax_error()),
            _ if self.is_first_dialect() => self.sequence(&|rest| !matches!(rest[0], b'@' | b'(' | b'-' | b'~')),
            _ => self.operand(),
        }
    }

    fn operand(&mut self) -> SearchResult<Option<Node>> {
        self.depth += 1;
        check_limit("levels in the query", self.depth, DEPTH_MAX)?;
        self.peek();
        let node = match () {
            () if self.cursor.take_here("(") => {
                let node = self.union()?;
                self.cursor.expect(")").map(|()| node)?
            }
            // As in Redis, this is a negative number. Only a text with `\-` has such a word.
            () if matches!(self.cursor.rest(), [b'-', b'0'..=b'9', ..]) => self.negative_number()?,
            () if self.cursor.take_here("-") => self.prefixed()?.map(Node::Not),
            () if self.cursor.take_here("~") => self.prefixed()?.map(Node::Optional),
            () if self.cursor.take_here("@") => self.field_clause()?,
            () => self.term()?,
        };
        self.depth -= 1;
        self.with_attributes(node)
    }

    fn term(&mut self) -> SearchResult<Option<Node>> {
        if !self.is_first_dialect() {
            if self.cursor.take_here("ismissing(") {
                return self.missing().map(Some);
            }
            if let Some(pattern) = self.cursor.wildcard()? {
                return self.text_leaf(Pattern::Wildcard(lowercase(self.options.resolve(pattern)?))).map(Some);
            }
        }
        let edits_max = (0..3).take_while(|_| self.cursor.take_here("%")).count();
        if edits_max > 0 {
            return self.fuzzy(edits_max).map(Some);
        }
        let has_stars_at_quotes = !self.is_first_dialect();
        let has_star_before = self.cursor.take_here("*");
        if (has_stars_at_quotes || !has_star_before)
            && let Some(text) = self.cursor.quoted()?
        {
            let has_star_behind = has_stars_at_quotes && self.cursor.take_here("*");
            return match has_star_before || has_star_behind {
                true => {
                    self.text_leaf(with_stars(has_star_before, has_star_behind)(lowercase(&unescape(text)))).map(Some)
                }
                false => self.phrase(text).map(Some),
            };
        }
        let is_parameter = self.cursor.rest().starts_with(b"$");
        if has_star_before && !begins_word(self.cursor.rest()) && !is_parameter {
            return Ok(Some(Node::All));
        }
        let word = self.word()?;
        let has_star_behind = self.cursor.take_here("*");
        let is_stop_word = self.definition.stop_words.contain(&word);
        let pattern = match () {
            () if word.is_empty() => return self.phrase(b"").map(Some),
            () if has_star_before || has_star_behind => with_stars(has_star_before, has_star_behind)(word),
            () if is_stop_word => return Ok((is_parameter || self.options.keeps_stop_words).then_some(Node::Nothing)),
            () if self.options.is_verbatim => Pattern::Exact(word),
            () => self.expanded(word)?,
        };
        self.text_leaf(pattern).map(Some)
    }

    fn expanded(&mut self, text: Vec<u8>) -> SearchResult<Pattern> {
        let synonyms = self.options.vocabulary.synonyms_of(&text, SYNONYMS_MAX - self.synonyms_count);
        let synonyms = synonyms.ok_or_else(|| SearchError::too_many("synonyms in a query", SYNONYMS_MAX))?;
        self.synonyms_count += synonyms.len();
        let stem = self.options.language.unwrap_or(self.definition.language).stem(&text);
        Ok(Pattern::Expanded(Box::new(Word {
            stem: stem.unwrap_or_else(|| text.clone()),
            sound: has_sounds(self.definition, &self.text_fields).then(|| sound_term(&text)).flatten(),
            synonyms,
            text,
        })))
    }

    fn negative_number(&mut self) -> SearchResult<Option<Node>> {
        self.cursor.take_here("-");
        let word = [b"-", &self.word()?[..]].concat();
        let pattern = with_stars(false, self.cursor.take_here("*"))(word);
        self.text_leaf(pattern).map(Some)
    }

    /// Reads a word or a parameter, and returns its text in lower case.
    fn word(&mut self) -> SearchResult<Vec<u8>> {
        let is_parameter = self.cursor.take_here("$");
        let word = self.cursor.word()?;
        Ok(lowercase(&if is_parameter { unescape_punctuation(self.options.parameter(&word)?) } else { word }))
    }

    fn fuzzy(&mut self, edits_max: usize) -> SearchResult<Node> {
        self.cursor.skip_blanks();
        let word: Vec<char> = String::from_utf8_lossy(&self.word()?).chars().collect();
        check_limit("characters in a fuzzy word", word.len(), FUZZY_CHARACTERS_MAX)?;
        (0..edits_max).try_for_each(|_| self.cursor.expect("%"))?;
        self.text_leaf(Pattern::Fuzzy(word, edits_max))
    }

    /// A phrase is split as the texts of documents are.
    fn phrase(&mut self, text: &[u8]) -> SearchResult<Node> {
        let definition = self.definition;
        if text.is_empty() {
            self.check_empty(self.text_fields.iter().any(|field| definition.fields[*field].indexes_empty))?;
            return self.text_leaf(Pattern::Exact(Vec::new()));
        }
        let mut words = Vec::new();
        for_each_word(text, &mut Vec::new(), &mut |word, _| {
            words.extend((words.len() <= PHRASE_WORDS_MAX).then(|| word.to_vec()))
        });
        if words.len() > PHRASE_WORDS_MAX {
            return Err(too_many_positions());
        }
        let indexed = words.iter().filter(|word| !definition.stop_words.contain(word));
        let nodes =
            indexed.map(|word| self.text_leaf(Pattern::Exact(word.clone()))).collect::<SearchResult<Vec<_>>>()?;
        let has_stop_words = nodes.len() < words.len();
        let proximity = Proximity { slop: Some(0), is_ordered: true, is_phrase: true };
        // Any document may have a phrase of several stop words.
        Ok(match join(nodes, |nodes| Node::And(nodes, proximity)).or((words.len() > 1).then_some(Node::All)) {
            Some(node) if has_stop_words => {
                let fields = self.text_fields.iter().copied().filter(|field| definition.fields[*field].is_indexed);
                self.query.phrases.push(Phrase { fields: fields.collect(), words });
                Node::Checked(self.query.phrases.len() - 1, Box::new(node))
            }
            node => node.unwrap_or_default(),
        })
    }

    /// Applies `$phonetic` to the words of a node.
    fn set_sounds(&mut self, node: &Node, is_wanted: bool) -> SearchResult<()> {
        let mut is_possible = true;
        node.for_each_leaf(true, &mut |leaf| {
            if let Leaf::Text { fields, pattern: Pattern::Expanded(word) } = &mut self.query.leaves[leaf] {
                is_possible &= has_sounds(self.definition, fields);
                word.sound = is_wanted.then(|| sound_term(&word.text)).flatten();
            }
        });
        if is_wanted && !is_possible {
            refuse!("field does not support phonetics");
        }
        Ok(())
    }

    /// Refuses a search for the empty text in a field that does not index it.
    pub fn check_empty(&self, is_indexed: bool) -> SearchResult<()> {
        if !is_indexed {
            refuse!("Use `INDEXEMPTY` in field creation in order to index and query for empty strings");
        }
        Ok(())
    }

    /// Counts a pattern against the limits.
    pub fn admit(&mut self, pattern: &Pattern) -> SearchResult<()> {
        self.scans_count += usize::from(pattern.needs_scan());
        if let Pattern::Wildcard(text) = pattern {
            check_limit("bytes in a wildcard", text.len(), SCANNED_PATTERN_BYTES_MAX)?;
        }
        check_limit("prefixes, wildcards and fuzzy words", self.scans_count, SCANS_MAX)
    }

    fn text_leaf(&mut self, pattern: Pattern) -> SearchResult<Node> {
        self.admit(&pattern)?;
        self.query.add_leaf(Leaf::Text { fields: self.text_fields.clone(), pattern })
    }

    /// Reads `=>{...}` if it is next.
    pub fn attributes(&mut self) -> SearchResult<Attributes<'a>> {
        let mut attributes = Vec::new();
        if self.cursor.take_arrow("{") {
            while !self.cursor.take("}") {
                self.cursor.expect("$")?;
                let name = self.cursor.word()?.to_ascii_uppercase();
                self.cursor.expect(":")?;
                attributes.push((name, self.options.resolve(self.cursor.until(b";}").trim_ascii())?));
                self.cursor.take(";");
            }
        }
        Ok(attributes)
    }

    fn with_attributes(&mut self, mut node: Option<Node>) -> SearchResult<Option<Node>> {
        let mut weight = None;
        for (name, value) in self.attributes()? {
            let invalid = || {
                SearchError(format!("Invalid value ({}) for `{}`", Quoted(value), Quoted(&name.to_ascii_lowercase())))
            };
            // A single word has no proximity.
            let mut unused = Proximity::default();
            let proximity = match &mut node {
                Some(Node::And(_, proximity)) if !proximity.is_phrase => proximity,
                _ => &mut unused,
            };
            match &name[..] {
                b"WEIGHT" => {
                    weight = Some(
                        parse_number(value)
                            .filter(|weight| weight.is_finite() && *weight >= 0.0)
                            .ok_or_else(invalid)?,
                    )
                }
                b"SLOP" if value == b"-1" => proximity.slop = None,
                b"SLOP" => {
                    proximity.slop =
                        Some(parse_unsigned(value).and_then(|slop| slop.try_into().ok()).ok_or_else(invalid)?)
                }
                b"INORDER" => proximity.is_ordered = named(value, &FLAGS).ok_or_else(invalid)?,
                b"PHONETIC" => {
                    let is_wanted = named(value, &FLAGS).ok_or_else(invalid)?;
                    node.iter().try_for_each(|node| self.set_sounds(node, is_wanted))?
                }
                _ => match node {
                    Some(Node::Leaf(leaf)) if let Leaf::Near(clause) = self.query.leaves[leaf] => {
                        self.query.vectors[clause].set(&name, value)?
                    }
                    _ => refuse!("Invalid attribute {}", Quoted(&name.to_ascii_lowercase())),
                },
            }
        }
        Ok(match weight {
            Some(weight) => node.map(|node| Node::Weighted(weight, Box::new(node))),
            None => node,
        })
    }
}

/// Whether one of the fields with these indexes has PHONETIC.
fn has_sounds(definition: &Definition, fields: &[usize]) -> bool {
    fields.iter().any(|field| matches!(definition.fields[*field].kind, FieldKind::Text { has_sounds: true, .. }))
}

fn too_many_positions() -> SearchError {
    SearchError::too_many("words in phrases, or with SLOP or INORDER", POSITION_READS_MAX)
}

/// Combines nodes if there are several.
fn join(mut nodes: Vec<Node>, combine: impl FnOnce(Vec<Node>) -> Node) -> Option<Node> {
    if nodes.len() > 1 { Some(combine(nodes)) } else { nodes.pop() }
}
