//! The inputs of intersections, unions and differences.
//!
//! Each compressed set is read as a copy. If these are too many to hold, the sets are combined here one at a time. The
//! command then gets the result as its only input, which none of the three operations changes.

use super::limits;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::keyspace::packing::are_too_large_to_hold;
use crate::keyspace::set::Set;
use crate::keyspace::{Key, Keyspace, Value};

/// So many members give the memory of a growing union.
const SAMPLES_COUNT: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Intersection,
    Union,
    Difference,
}

pub enum Sources<'a> {
    Keys { db: usize, keys: &'a [Key<'a>] },
    Combined(Set),
}

impl<'a> Sources<'a> {
    /// Looks at least one key up to be read.
    ///
    /// # Errors
    /// One of the values is no set, or the union of compressed sets exceeds `maxmemory-work`.
    pub fn look_up(cx: &mut DataContext<'_>, keys: &'a [Key<'a>], operation: Operation) -> Result<Self, CommandError> {
        let db = cx.db();
        let mut smallest = (usize::MAX, 0);
        for (index, key) in keys.iter().enumerate() {
            smallest = smallest.min((cx.keyspace.read_as::<Set>(db, *key)?.map_or(0, Set::len), index));
        }
        if !are_too_large_to_hold(cx.keyspace, db, keys) {
            return Ok(Sources::Keys { db, keys });
        }
        let first = if operation == Operation::Intersection { smallest.1 } else { 0 };
        combine(cx, keys, first, operation).map(Sources::Combined)
    }

    /// `None` for a key that is not there.
    pub fn sets<'k>(&'k self, keyspace: &'k Keyspace) -> Vec<Option<&'k Set>> {
        match self {
            Sources::Keys { db, keys } => {
                keys.iter().map(|key| keyspace.glance(*db, *key)?.collection().ok()).collect()
            }
            Sources::Combined(set) => vec![Some(set).filter(|set| !set.is_empty())],
        }
    }
}

/// Begins with the key of the index `first`.
#[cold]
fn combine(
    cx: &mut DataContext<'_>,
    keys: &[Key<'_>],
    first: usize,
    operation: Operation,
) -> Result<Set, CommandError> {
    let (db, limits, budget) = (cx.db(), limits(cx.config), cx.work_budget());
    let (mut result, empty) = (Set::default(), Set::default());
    for (index, key) in keys[first..].iter().chain(&keys[..first]).enumerate() {
        let set: &Set = cx.keyspace.peek(db, *key).map(Value::collection).transpose()?.unwrap_or(&empty);
        if index == 0 || operation == Operation::Union {
            set.iter().for_each(|member| _ = result.add(member, limits));
            budget.map_or(Ok(()), |budget| budget.check(result.memory_bytes(SAMPLES_COUNT)))?;
        } else if result.is_empty() {
            break;
        } else if operation == Operation::Difference && set.len() < result.len() {
            set.iter().for_each(|member| _ = result.remove(member));
        } else {
            let old = std::mem::take(&mut result);
            let kept = old.iter().filter(|member| set.contains(*member) == (operation == Operation::Intersection));
            kept.for_each(|member| _ = result.add(member, limits));
        }
    }
    Ok(result)
}
