//! Walks a document along a path, within a budget of work.

use super::pattern::Patterns;
use super::{Dialect, Path, Segment, Selector, Slice};
use crate::keyspace::modules::json::{Entries, Json, Location, Step, Text};

/// The work that one command may spend on its paths, in steps. A step is about the visit of one value.
#[derive(Debug)]
pub struct Budget {
    steps: usize,
    /// The regular expressions whose compilation it has paid for.
    pub(super) patterns: Patterns,
}

/// A command has used up its [`Budget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted;

impl Budget {
    /// For commands that have passed the limit before, in a file or on a primary.
    pub const UNLIMITED: Budget = Budget { steps: usize::MAX, patterns: Vec::new() };

    /// The budget before any document is known.
    pub const BASE: Budget = Budget { steps: 4_000_000, patterns: Vec::new() };

    /// Adds what a document is worth, so that a path can go through all of it several times.
    pub fn allow_for(&mut self, document: Json<'_>) {
        const STEPS_PER_BYTE: usize = 8;
        self.steps = self.steps.saturating_add(document.size_bytes() * STEPS_PER_BYTE);
    }

    /// # Errors
    /// Not so many steps are left.
    #[inline]
    pub fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.steps = self.steps.checked_sub(steps).ok_or(Exhausted)?;
        Ok(())
    }

    /// Finds a child, and spends the work of the search.
    #[inline]
    pub(super) fn child<'d>(&mut self, parent: Json<'d>, step: Step<'_>) -> Result<Option<Json<'d>>, Exhausted> {
        /// What a search in the index and in one run costs at most, and how many entries it skips in one step.
        const SEARCH_STEPS_MAX: usize = 32;
        const SKIPS_PER_STEP: usize = 4;
        let search_steps = match (parent, step) {
            (Json::Array(Entries::Large(_)) | Json::Object(Entries::Large(_)), _) => SEARCH_STEPS_MAX,
            (Json::Object(entries), Step::Name(_)) => entries.len() / SKIPS_PER_STEP,
            (Json::Array(entries), Step::Index(index)) => index.min(entries.len()) / SKIPS_PER_STEP,
            _ => 0,
        };
        self.spend(1 + search_steps + if let Step::Name(name) = step { name.0.len() / 32 } else { 0 })?;
        Ok(parent.child(step))
    }
}

/// Why a walk ends early.
pub(super) enum Stop {
    Exhausted,
    /// The visitor wants no more values.
    Enough,
}

impl From<Exhausted> for Stop {
    fn from(_: Exhausted) -> Stop {
        Stop::Exhausted
    }
}

/// Gets each selected value with its location, and returns whether it wants more.
pub(super) type Visitor<'v, 'd> = &'v mut dyn FnMut(Json<'d>, Location<'_>) -> bool;

/// What a command keeps of a selected value costs as much as so many steps.
const STEPS_PER_MATCH: usize = 8;

/// The most visits within each other, so that the stack holds them.
const DEPTH_MAX: usize = 1500;

/// One evaluation of a path.
pub(super) struct Walk<'b, 'd> {
    pub root: Json<'d>,
    pub dialect: Dialect,
    pub budget: &'b mut Budget,
    /// The location of the current value, if the visitor wants locations.
    pub location: Option<Vec<u8>>,
    /// How many values are being visited within each other. Each filter can go down the whole document again.
    depth: usize,
}

impl Path<'_> {
    /// The values that the path selects, in its order. Of a legacy path, only the first.
    ///
    /// # Errors
    /// That takes more work than `budget` has.
    pub fn values<'d>(&self, root: Json<'d>, budget: &mut Budget) -> Result<Vec<Json<'d>>, Exhausted> {
        self.up_to(if self.is_legacy { 1 } else { usize::MAX }, root, budget)
    }

    /// The first `count` values that the path selects.
    ///
    /// # Errors
    /// That takes more work than `budget` has.
    pub fn up_to<'d>(&self, count: usize, root: Json<'d>, budget: &mut Budget) -> Result<Vec<Json<'d>>, Exhausted> {
        let mut values = Vec::new();
        self.walk(&self.segments, root, budget, None, &mut |value, _| {
            values.push(value);
            values.len() < count
        })?;
        Ok(values)
    }

    /// Calls `visit` with each selected value and its location, as long as it returns true.
    ///
    /// # Errors
    /// That takes more work than `budget` has.
    pub fn locate<'d>(&self, root: Json<'d>, budget: &mut Budget, visit: Visitor<'_, 'd>) -> Result<(), Exhausted> {
        self.walk(&self.segments, root, budget, Some(Vec::new()), visit)
    }

    /// Like [`Path::locate`], without the last segment of the path.
    ///
    /// # Errors
    /// That takes more work than `budget` has.
    pub fn locate_parents<'d>(
        &self,
        root: Json<'d>,
        budget: &mut Budget,
        visit: Visitor<'_, 'd>,
    ) -> Result<(), Exhausted> {
        self.walk(&self.segments[..self.segments.len().saturating_sub(1)], root, budget, Some(Vec::new()), visit)
    }

    fn walk<'d>(
        &self,
        segments: &[Segment<'_>],
        root: Json<'d>,
        budget: &mut Budget,
        location: Option<Vec<u8>>,
        visit: Visitor<'_, 'd>,
    ) -> Result<(), Exhausted> {
        Walk { root, dialect: self.dialect, budget, location, depth: 0 }.run(segments, root, STEPS_PER_MATCH, visit)
    }
}

/// What is still to do for a value: the segments, the cost of a match, and the visitor.
struct Rest<'r, 'v, 'd> {
    segments: &'r [Segment<'r>],
    match_steps: usize,
    visit: Visitor<'v, 'd>,
}

impl<'d> Walk<'_, 'd> {
    pub fn run(
        &mut self,
        segments: &[Segment<'_>],
        from: Json<'d>,
        match_steps: usize,
        visit: Visitor<'_, 'd>,
    ) -> Result<(), Exhausted> {
        match self.value(from, 0, &mut Rest { segments, match_steps, visit }) {
            Err(Stop::Exhausted) => Err(Exhausted),
            Ok(()) | Err(Stop::Enough) => Ok(()),
        }
    }

    /// Applies the segments from the index `next` on to a value.
    fn value(&mut self, value: Json<'d>, next: usize, rest: &mut Rest<'_, '_, 'd>) -> Result<(), Stop> {
        let Some(segment) = rest.segments.get(next) else {
            let location = self.location.as_deref().unwrap_or_default();
            self.budget.spend(rest.match_steps + location.len() / 16)?;
            return if (rest.visit)(value, Location(location)) { Ok(()) } else { Err(Stop::Enough) };
        };
        if self.depth == DEPTH_MAX {
            return Err(Stop::Exhausted);
        }
        self.depth += 1;
        let mut outcome = self.select(&segment.selector, value, next + 1, rest);
        if segment.descends && outcome.is_ok() {
            outcome = value.children().try_for_each(|(step, child)| self.child(step, child, next, rest));
        }
        self.depth -= 1;
        outcome
    }

    #[inline]
    fn child(&mut self, step: Step<'_>, child: Json<'d>, next: usize, rest: &mut Rest<'_, '_, 'd>) -> Result<(), Stop> {
        let Some(location) = &mut self.location else {
            self.budget.spend(1)?;
            return self.value(child, next, rest);
        };
        let length = location.len();
        step.push_to(location);
        self.budget.spend(1 + (location.len() - length) / 64)?;
        self.value(child, next, rest)?;
        self.location.iter_mut().for_each(|location| location.truncate(length));
        Ok(())
    }

    fn select(
        &mut self,
        selector: &Selector<'_>,
        value: Json<'d>,
        next: usize,
        rest: &mut Rest<'_, '_, 'd>,
    ) -> Result<(), Stop> {
        self.budget.spend(1)?;
        let step = match (selector, value) {
            (Selector::Name(name), Json::Object(_)) => Step::Name(Text(name)),
            (Selector::Index(index), Json::Array(array)) => {
                let index = if *index < 0 { index + array.len() as i64 } else { *index };
                // In Redis, an index before the beginning means the first element.
                let index = if self.dialect == Dialect::Redis { index.max(0) } else { index };
                let Ok(index) = usize::try_from(index) else { return Ok(()) };
                Step::Index(index)
            }
            (Selector::Slice(slice), Json::Array(array)) => return self.slice(*slice, array, next, rest),
            (Selector::Name(_) | Selector::Index(_) | Selector::Slice(_), _) => return Ok(()),
            (Selector::Wildcard, _) => {
                return value.children().try_for_each(|(step, child)| self.child(step, child, next, rest));
            }
            (Selector::Union(selectors), _) => {
                return selectors.iter().try_for_each(|selector| self.select(selector, value, next, rest));
            }
            (Selector::Filter(test), Json::Array(_) | Json::Object(_)) => {
                return value.children().try_for_each(|(step, child)| match self.holds(test, child)? {
                    true => self.child(step, child, next, rest),
                    false => Ok(()),
                });
            }
            // In Redis, a filter tests a scalar itself.
            (Selector::Filter(test), _) => {
                let is_selected = self.dialect == Dialect::Redis && self.holds(test, value)?;
                return if is_selected { self.value(value, next, rest) } else { Ok(()) };
            }
        };
        self.budget.child(value, step)?.map_or(Ok(()), |child| self.child(step, child, next, rest))
    }

    fn slice(
        &mut self,
        slice: Slice,
        array: Entries<'d>,
        next: usize,
        rest: &mut Rest<'_, '_, 'd>,
    ) -> Result<(), Stop> {
        let len = array.len() as i64;
        let bound = |index: i64, shift: i64| {
            (if index < 0 { index + len } else { index }).saturating_add(shift).clamp(0, len) as usize
        };
        let range = match slice.step {
            0 => return Ok(()),
            1.. => bound(slice.start.unwrap_or(0), 0)..bound(slice.end.unwrap_or(len), 0),
            _ => slice.end.map_or(0, |end| bound(end, 1))..bound(slice.start.unwrap_or(len), 1),
        };
        let stride = usize::try_from(slice.step.unsigned_abs()).unwrap_or(usize::MAX);
        self.budget.child(Json::Array(array), Step::Index(range.start))?;
        self.budget.spend(range.len() / 2)?;
        let mut visit = |(index, child)| self.child(Step::Index(index), child, next, rest);
        if slice.step > 0 {
            return range.clone().zip(array.elements(range.start)).step_by(stride).try_for_each(visit);
        }
        // Elements can only be read forwards, so they are collected, a block at a time.
        const BLOCK_LEN: usize = 256;
        for start in range.clone().step_by(BLOCK_LEN).rev() {
            let block = (start..range.end.min(start + BLOCK_LEN)).zip(array.elements(start));
            let selected = Vec::from_iter(block.filter(|(index, _)| (range.end - 1 - index) % stride == 0));
            selected.into_iter().rev().try_for_each(&mut visit)?;
        }
        Ok(())
    }
}
