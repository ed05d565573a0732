//! The regular expressions of filters. They have the syntax of Rust's `regex` crate, as in Redis, and take linear time.
//! A pattern that is invalid matches nothing.

use memchr::memmem;
use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{Compiler, Config, WhichCaptures};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind, Look};

use super::select::{Budget, Exhausted};
use crate::keyspace::modules::json::Text;

/// How many compiled patterns one walk keeps. Patterns can come from the document, and be different for each value.
const KEPT_MAX: usize = 8;
/// The most memory of a compiled pattern, and how deeply its groups may be nested. Redis has the same limits.
const COMPILED_BYTES_MAX: usize = 10 << 20;
const NESTING_MAX: u32 = 250;
/// Compiling so many bytes takes about one step.
const COMPILED_BYTES_PER_STEP: usize = 4;
/// Without regard to case, each class can take so many steps, because all of Unicode may have to be folded.
const STEPS_PER_FOLDED_CLASS: usize = 100_000;
/// Reading one byte of a pattern can take so many steps, because a few bytes can name a large class of Unicode.
const STEPS_PER_PATTERN_BYTE: usize = 512;
/// A search follows so many places of a pattern in one step.
const PLACES_PER_STEP: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavor {
    /// `=~`: a part of the string must match.
    Redis,
    /// `search`: the same, but a dot does not match a carriage return.
    Part,
    /// `match`: like `search`, for the whole string.
    Whole,
}

struct Compiled {
    engine: PikeVM,
    cache: Cache,
    steps_per_byte: usize,
}

/// The patterns that were used last. `None` stands for an invalid one.
#[derive(Default)]
pub(super) struct Patterns(Vec<(Vec<u8>, Flavor, Option<Compiled>)>);

impl Patterns {
    pub fn is_match(
        &mut self,
        pattern: Text<'_>,
        flavor: Flavor,
        subject: Text<'_>,
        budget: &mut Budget,
    ) -> Result<bool, Exhausted> {
        budget.spend(pattern.0.len() / 32)?;
        let known = self.0.iter().position(|(text, own, _)| text == pattern.0 && *own == flavor);
        if known.is_none() {
            self.0.truncate(KEPT_MAX - 1);
            self.0.push((pattern.0.to_vec(), flavor, compile(&pattern.unescaped(), flavor, budget)?));
        }
        let index = known.unwrap_or(self.0.len() - 1);
        let Some(compiled) = &mut self.0[index].2 else { return Ok(false) };
        budget.spend((subject.0.len() + 1).saturating_mul(compiled.steps_per_byte))?;
        Ok(compiled.engine.is_match(&mut compiled.cache, &*subject.unescaped()))
    }
}

fn compile(pattern: &[u8], flavor: Flavor, budget: &mut Budget) -> Result<Option<Compiled>, Exhausted> {
    budget.spend(pattern.len().saturating_mul(STEPS_PER_PATTERN_BYTE))?;
    budget.spend(folded_classes_count(pattern).saturating_mul(STEPS_PER_FOLDED_CLASS))?;
    let mut parser = ParserBuilder::new().crlf(flavor != Flavor::Redis).nest_limit(NESTING_MAX).build();
    let Some(mut tree) = str::from_utf8(pattern).ok().and_then(|pattern| parser.parse(pattern).ok()) else {
        return Ok(None);
    };
    if flavor == Flavor::Whole {
        tree = Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)]);
    }
    let config = Config::new().which_captures(WhichCaptures::Implicit).nfa_size_limit(Some(COMPILED_BYTES_MAX));
    let automaton = Compiler::new().configure(config).build_from_hir(&tree).map_err(|_| Exhausted)?;
    budget.spend(automaton.memory_usage() / COMPILED_BYTES_PER_STEP)?;
    let Ok(engine) = PikeVM::new_from_nfa(automaton) else { return Ok(None) };
    Ok(Some(Compiled { cache: engine.create_cache(), engine, steps_per_byte: 1 + places(&tree) / PLACES_PER_STEP }))
}

/// At most how many classes of a pattern ignore case: all that begin with `[`, `\p` or `\P`, if a group has the flag `i`.
fn folded_classes_count(pattern: &[u8]) -> usize {
    let flags_at = |at: usize| pattern[at + 2..].iter().take_while(|byte| byte.is_ascii_alphabetic());
    if !memmem::find_iter(pattern, b"(?").any(|at| flags_at(at).any(|flag| *flag == b'i')) {
        return 0;
    }
    pattern.array_windows().filter(|pair| matches!(pair, [b'[', _] | [b'\\', b'p' | b'P'])).count()
}

/// At how many places of a pattern a search can be at the same time.
fn places(tree: &Hir) -> usize {
    match tree.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => places(&group.sub),
        HirKind::Repetition(repeated) => {
            places(&repeated.sub).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => parts.iter().map(places).fold(0, usize::saturating_add),
    }
}
