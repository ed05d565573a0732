//! The regular expressions of filters. They have the syntax of Rust's `regex` crate, as in Redis, and take linear time.
//! A pattern that is invalid matches nothing.

use memchr::memmem;
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::pikevm::{self, PikeVM};
use regex_automata::nfa::thompson::{Compiler, Config, WhichCaptures};
use regex_automata::util::prefilter::Prefilter;
use regex_automata::{Input, MatchKind};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind, Look};

use super::select::{Budget, Exhausted};
use crate::keyspace::modules::json::Text;

/// How many compiled patterns one command keeps. Patterns can come from the document, and be different for each value.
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
/// The fast engine gives up when its states have filled its memory so often.
const CACHE_CLEARS_MAX: usize = 3;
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

#[derive(Debug)]
pub(super) struct Compiled {
    /// Takes a few instructions for each byte, but gives up on some patterns and texts.
    fast: Option<(DFA, dfa::Cache)>,
    /// Always gets through. A search is charged with its cost.
    general: (PikeVM, pikevm::Cache),
    steps_per_byte: usize,
}

impl Compiled {
    fn is_match(&mut self, subject: &[u8]) -> bool {
        let input = Input::new(subject).earliest(true);
        match self.fast.as_mut().map(|(engine, cache)| engine.try_search_fwd(cache, &input)) {
            Some(Ok(found)) => found.is_some(),
            _ => self.general.0.is_match(&mut self.general.1, input),
        }
    }
}

/// The patterns that were used last. `None` stands for an invalid one.
pub(super) type Patterns = Vec<(Vec<u8>, Flavor, Option<Compiled>)>;

/// Whether a text matches a pattern.
///
/// # Errors
/// The compilation or the search takes more work than `budget` has.
pub(super) fn is_match(
    pattern: Text<'_>,
    flavor: Flavor,
    subject: Text<'_>,
    budget: &mut Budget,
) -> Result<bool, Exhausted> {
    budget.spend(pattern.0.len() / 32)?;
    let known = budget.patterns.iter().position(|(text, own, _)| text == pattern.0 && *own == flavor);
    if known.is_none() {
        let compiled = compile(&pattern.unescaped(), flavor, budget)?;
        budget.patterns.truncate(KEPT_MAX - 1);
        budget.patterns.push((pattern.0.to_vec(), flavor, compiled));
    }
    let index = known.unwrap_or(budget.patterns.len() - 1);
    let steps_per_byte = budget.patterns[index].2.as_ref().map_or(0, |compiled| compiled.steps_per_byte);
    budget.spend((subject.0.len() + 1).saturating_mul(steps_per_byte))?;
    Ok(budget.patterns[index].2.as_mut().is_some_and(|compiled| compiled.is_match(&subject.unescaped())))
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
    let fast = DFA::config()
        .prefilter(Prefilter::from_hir_prefix(MatchKind::LeftmostFirst, &tree).filter(Prefilter::is_fast))
        .unicode_word_boundary(true)
        .minimum_cache_clear_count(Some(CACHE_CLEARS_MAX));
    let fast = DFA::builder().configure(fast).build_from_nfa(automaton.clone()).ok();
    let Ok(general) = PikeVM::new_from_nfa(automaton) else { return Ok(None) };
    let is_anchored = tree.properties().look_set_prefix().contains(Look::Start);
    Ok(Some(Compiled {
        fast: fast.map(|engine| {
            let cache = engine.create_cache();
            (engine, cache)
        }),
        general: (general.clone(), general.create_cache()),
        steps_per_byte: 1 + places(&tree, is_anchored) / PLACES_PER_STEP,
    }))
}

/// At most how many classes of a pattern ignore case: all that begin with `[`, `\p` or `\P`, if a group has the flag `i`.
fn folded_classes_count(pattern: &[u8]) -> usize {
    let flags_at = |at: usize| pattern[at + 2..].iter().take_while(|byte| byte.is_ascii_alphabetic());
    if !memmem::find_iter(pattern, b"(?").any(|at| flags_at(at).any(|flag| *flag == b'i')) {
        return 0;
    }
    pattern.array_windows().filter(|pair| matches!(pair, [b'[', _] | [b'\\', b'p' | b'P'])).count()
}

/// At how many places of a pattern a search can be at the same time. With `has_one_start`, it enters the pattern at only one
/// position of the text.
fn places(tree: &Hir, has_one_start: bool) -> usize {
    match tree.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(_) if has_one_start => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => places(&group.sub, has_one_start),
        HirKind::Repetition(repeated) => {
            places(&repeated.sub, false).saturating_mul(repeated.max.unwrap_or(repeated.min).max(1) as usize)
        }
        HirKind::Alternation(parts) => {
            parts.iter().map(|part| places(part, has_one_start)).fold(0, usize::saturating_add)
        }
        HirKind::Concat(parts) => {
            let add = |(sum, has_one_start): (usize, bool), part: &Hir| {
                let has_one_length = part.properties().minimum_len() == part.properties().maximum_len();
                (sum.saturating_add(places(part, has_one_start)), has_one_start && has_one_length)
            };
            parts.iter().fold((0, has_one_start), add).0
        }
    }
}
