//! Writes the tree of a query for FT.EXPLAIN, with Redis's names for its nodes.

use std::fmt::{Arguments, Write};

use super::{Leaf, Node, Pattern, Proximity, Query, VectorClause, Word};
use crate::base::geo::Outline;
use crate::search::error::Quoted;
use crate::search::schema::{Definition, FieldKind};

/// Later lines are left out.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The lines so far.
struct Explanation<'a> {
    query: &'a Query,
    definition: &'a Definition,
    text: String,
    depth: usize,
}

/// One line for each node, with a line feed behind it.
pub fn explain(query: &Query, definition: &Definition) -> String {
    let mut out = Explanation { query, definition, text: String::new(), depth: 0 };
    match query.nearest().map(|clause| out.describe(&query.vectors[clause])) {
        Some(nearest) if matches!(query.root, Node::All) => out.line(format_args!("VECTOR {nearest}")),
        Some(nearest) => {
            out.block(format_args!("VECTOR "), |out| out.node(&query.root));
            out.append(format_args!(" => {nearest}"));
        }
        None => out.node(&query.root),
    }
    out.text
}

/// The same for one of the query's nodes, in one line.
pub fn explain_in_line(node: &Node, query: &Query, definition: &Definition) -> String {
    let mut out = Explanation { query, definition, text: String::new(), depth: 0 };
    out.node(node);
    Vec::from_iter(out.text.lines().map(str::trim_start)).join(" ")
}

impl Explanation<'_> {
    fn node(&mut self, node: &Node) {
        match node {
            Node::Nothing => self.line(format_args!("<empty>")),
            Node::All => self.line(format_args!("<WILDCARD>")),
            Node::Leaf(leaf) => self.leaf(&self.query.leaves[*leaf]),
            Node::And(nodes, proximity) => {
                let name = if proximity.is_phrase { "EXACT" } else { "INTERSECT" };
                self.block(format_args!("{name} "), |out| nodes.iter().for_each(|node| out.node(node)));
                if !proximity.is_phrase && *proximity != Proximity::default() {
                    let slop = proximity.slop.map_or(-1, i64::from);
                    self.append(format_args!(" => {{ $slop: {slop}; $inorder: {}; }}", proximity.is_ordered));
                }
            }
            Node::Or(nodes) => self.block(format_args!("UNION "), |out| nodes.iter().for_each(|node| out.node(node))),
            Node::Not(node) => self.block(format_args!("NOT"), |out| out.node(node)),
            Node::Optional(node) => self.block(format_args!("OPTIONAL"), |out| out.node(node)),
            Node::Weighted(weight, node) => {
                self.node(node);
                self.append(format_args!(" => {{$weight: {weight};}}"));
            }
            Node::Checked(phrase, _) => {
                let phrase = &self.query.phrases[*phrase];
                let scope = self.scope(&phrase.fields);
                self.block(format_args!("EXACT "), |out| {
                    phrase.words.iter().for_each(|word| out.line(format_args!("{scope}{}", Quoted(word))));
                });
            }
        }
    }

    fn leaf(&mut self, leaf: &Leaf) {
        let name = |field: &usize| Quoted(&self.definition.fields[*field].name);
        match leaf {
            Leaf::Text { fields, pattern } => self.pattern(&self.scope(fields), pattern),
            Leaf::Tags { field, patterns } => self.block(format_args!("TAG:@{} ", name(field)), |out| {
                patterns.iter().for_each(|pattern| out.pattern("", pattern));
            }),
            Leaf::Numbers { field, min, max } => {
                // The bounds are included. One that was excluded is the neighbor of a shorter number.
                let bound = |included: f64, excluded: f64| match excluded.to_string().len() < included.to_string().len()
                {
                    true if included.is_finite() || excluded.is_infinite() => (excluded, "<"),
                    _ => (included, "<="),
                };
                let ((min, from), (max, to)) = (bound(*min, min.next_down()), bound(*max, max.next_up()));
                self.line(format_args!("NUMERIC {{{min:.6} {from} @{} {to} {max:.6}}}", name(field)));
            }
            Leaf::Area { field, shape } => {
                let Outline::Circle { radius } = shape.outline else { return };
                let (longitude, latitude) = (shape.center.longitude, shape.center.latitude);
                let radius_m = radius * shape.unit_m;
                self.line(format_args!("GEO {}:{{{longitude:.6},{latitude:.6} --> {radius_m:.6} m}}", name(field)));
            }
            Leaf::Missing { field } => self.line(format_args!("ISMISSING{{{}}}", name(field))),
            Leaf::Near(clause) => self.line(format_args!("VECTOR {}", self.describe(&self.query.vectors[*clause]))),
            Leaf::Keys(keys) => self.line(format_args!("IDS {{{} keys}}", keys.len())),
        }
    }

    fn pattern(&mut self, scope: &str, pattern: &Pattern) {
        match pattern {
            Pattern::Exact(text) => self.line(format_args!("{scope}{}", Quoted(text))),
            Pattern::Expanded(word) => self.block(format_args!("{scope}UNION "), |out| out.word(scope, word)),
            Pattern::Prefix(text) => self.line(format_args!("{scope}PREFIX{{{}*}}", Quoted(text))),
            Pattern::Suffix(text) => self.line(format_args!("{scope}SUFFIX{{*{}}}", Quoted(text))),
            Pattern::Infix(text) => self.line(format_args!("{scope}INFIX{{*{}*}}", Quoted(text))),
            Pattern::Wildcard(text) => self.line(format_args!("{scope}WILDCARD{{{}}}", Quoted(text))),
            Pattern::Fuzzy(word, _) => self.line(format_args!("{scope}FUZZY{{{}}}", String::from_iter(word))),
        }
    }

    fn word(&mut self, scope: &str, Word { text, stem, sound, synonyms }: &Word) {
        self.line(format_args!("{scope}{}", Quoted(text)));
        let sound = sound.iter().map(|sound| ("<", &sound[1..]));
        let related = sound.chain(synonyms.iter().map(|synonym| ("~", &synonym[..]))).chain([("+", &stem[..])]);
        for (mark, term) in related.chain((stem != text).then_some(("", &stem[..]))) {
            self.line(format_args!("{scope}{mark}{}(expanded)", Quoted(term)));
        }
    }

    /// `@one|other:`, or nothing for all text fields.
    fn scope(&self, fields: &[usize]) -> String {
        let all = &self.definition.fields;
        if fields.len() == all.iter().filter(|field| matches!(field.kind, FieldKind::Text { .. })).count() {
            return String::new();
        }
        let names: Vec<String> = fields.iter().map(|field| Quoted(&all[*field].name).to_string()).collect();
        format!("@{}:", if names.is_empty() { "NULL".to_owned() } else { names.join("|") })
    }

    fn describe(&self, clause: &VectorClause) -> String {
        let what = match clause.count {
            Some(count) => format!("K={count} nearest vectors"),
            None => format!("Vectors that are within {} distance radius", clause.radius),
        };
        let name = clause.name.as_ref().map(|name| format!(", yields distance as `{}`", Quoted(name)));
        let field = Quoted(&self.definition.fields[clause.field].name);
        format!("{{{what} in vector index associated with field @{field}{}}}", name.unwrap_or_default())
    }

    fn block(&mut self, head: Arguments<'_>, body: impl FnOnce(&mut Self)) {
        self.line(format_args!("{head}{{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line(format_args!("}}"));
    }

    fn line(&mut self, text: Arguments<'_>) {
        if self.text.len() < TEXT_BYTES_MAX {
            _ = writeln!(self.text, "{:width$}{text}", "", width = 2 * self.depth);
        }
    }

    /// Adds to the last line.
    fn append(&mut self, text: Arguments<'_>) {
        self.text.pop();
        _ = writeln!(self.text, "{text}");
    }
}
