//! VADD.

use super::{
    INVALID_VECTOR, WIDTH_MAX, error, other_dimensions, other_input_dimensions, positive, read_vector, wrong_arity,
};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::vector_set::{
    DIMENSIONS_MAX, LINKS_COUNT_MAX, PROJECTION_ENTRIES_MAX, Quantization, Shape, VectorSet,
};
use crate::resp::Args;

const LINKS_COUNT_MIN: usize = 4;

struct Addition<'a> {
    numbers: Vec<f32>,
    is_reduced: bool,
    name: &'a [u8],
    /// What the set must be like. As in Redis, an option that is not given has its default also for an existing set.
    shape: Shape,
    candidates_count: usize,
    attributes: Option<&'a [u8]>,
}

/// VADD key [REDUCE dim] vector element [option ...]. Replies whether the element is new.
pub fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let addition = Addition::parse(args)?;
    let db = cx.db();
    let key = cx.key(&args[1]);
    let has_limit = cx.has_size_limits();
    let (keyspace, mut room) = cx.keyspace_with_room();
    let mut entry = keyspace.write(db, key);
    let is_new = if let Some(set) = entry.collection_mut::<VectorSet>()? {
        addition.check(set)?;
        let is_new = addition.apply(set);
        entry.commit(1);
        is_new
    } else {
        let input_dimensions = addition.is_reduced.then_some(addition.numbers.len());
        let entries_count = input_dimensions.unwrap_or(0) * addition.shape.dimensions;
        if entries_count > PROJECTION_ENTRIES_MAX && has_limit {
            return Err(error("ERR the dimensions before and after REDUCE may have a product of at most 16777216"));
        }
        if addition.is_reduced && !room.has(entries_count * size_of::<f32>()) {
            return Err(CommandError::OutOfMemory);
        }
        let mut set = VectorSet::new(addition.shape, input_dimensions);
        addition.apply(&mut set);
        entry.set_collection(set);
        true
    };
    cx.reply.boolean(is_new);
    Ok(())
}

impl<'a> Addition<'a> {
    fn parse(args: &'a Args<'_>) -> Result<Addition<'a>, CommandError> {
        let is_reduced = is_word(&args[2], "REDUCE");
        let (numbers, name_at) = read_vector(args, if is_reduced { 4 } else { 2 }).ok_or(INVALID_VECTOR)?;
        let dimensions = if is_reduced { positive(&args[3], DIMENSIONS_MAX) } else { Some(numbers.len()) };
        let dimensions = dimensions.filter(|dimensions| *dimensions <= numbers.len()).ok_or(INVALID_VECTOR)?;
        let mut addition = Addition {
            numbers,
            is_reduced,
            name: args.get(name_at).ok_or_else(|| wrong_arity("VADD"))?,
            shape: Shape { dimensions, quantization: Quantization::Int8, links_count: 16 },
            candidates_count: 200,
            attributes: None,
        };
        let mut words = args.iter().skip(name_at + 1);
        while let Some(option) = words.next() {
            addition.take_option(option, &mut words)?;
        }
        Ok(addition)
    }

    fn take_option(&mut self, option: &[u8], rest: &mut impl Iterator<Item = &'a [u8]>) -> Result<(), CommandError> {
        const INVALID: CommandError = error("ERR invalid option after element");
        let mut value = || rest.next().ok_or(INVALID);
        let mut quantizations = ["NOQUANT", "Q8", "BIN"].into_iter().zip(Quantization::ALL);
        if let Some((_, quantization)) = quantizations.find(|(name, _)| is_word(option, name)) {
            self.shape.quantization = quantization;
        } else if is_word(option, "EF") {
            self.candidates_count = positive(value()?, WIDTH_MAX).ok_or(error("ERR invalid EF"))?;
        } else if is_word(option, "M") {
            let count = positive(value()?, LINKS_COUNT_MAX).filter(|count| *count >= LINKS_COUNT_MIN);
            self.shape.links_count = count.ok_or(error("ERR invalid M"))?;
        } else if is_word(option, "SETATTR") {
            self.attributes = Some(value()?);
        } else if !is_word(option, "CAS") {
            return Err(INVALID);
        }
        Ok(())
    }

    /// Checks that the request fits an existing set.
    fn check(&self, set: &VectorSet) -> Result<(), CommandError> {
        let given = self.numbers.len();
        if self.shape.quantization != set.shape().quantization {
            return Err(error("ERR asked quantization mismatch with existing vector set"));
        }
        if self.shape.links_count != set.shape().links_count {
            return Err(error("ERR asked M value mismatch with existing vector set"));
        }
        match set.input_dimensions() {
            None if given != set.shape().dimensions => Err(other_dimensions(given, set)),
            None if self.is_reduced => Err(error("ERR cannot add projection to existing set without projection")),
            Some(_) if !self.is_reduced || self.shape != set.shape() => Err(other_dimensions(given, set)),
            Some(expected) if given != expected => Err(other_input_dimensions(given, expected)),
            _ => Ok(()),
        }
    }

    /// Returns whether the element is new.
    fn apply(self, set: &mut VectorSet) -> bool {
        let vector = self.shape.encode(&set.project(self.numbers));
        let (row, is_new) = set.put(self.name, &vector, self.candidates_count);
        self.attributes.into_iter().for_each(|attributes| set.set_attributes(row, attributes));
        is_new
    }
}
