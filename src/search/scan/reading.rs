//! Reads one key for a scan, as it was at the moment of the view.
//!
//! If that value is not known any more, or the row comes from another view, the key is checked against the query and its
//! filters again. So no row shows values that contradict them.

use super::Failure;
use super::matching::{Leaves, Matcher};
use crate::base::immutable::Immutable;
use crate::base::slot::{Slot, key_slot};
use crate::search::document::{Document, Item};
use crate::search::index::{DocFacts, DocSet, Moment, Record, Segment};
use crate::search::load::Load;
use crate::search::plan::{Plan, Source};
use crate::search::query::{Leaf, Query};
use crate::search::rows::{Row, run_steps};
use crate::search::schema::Definition;
use crate::search::value::{Value, parse_number};

/// The keys that a core can read now.
pub trait Holdings {
    /// Whether those of a slot are among them.
    fn has(&self, slot: Slot) -> bool;

    /// As `Delta::read_at`, for a key of such a slot.
    fn read_at(&self, moment: &Moment, key: &[u8], slot: Slot, visit: &mut dyn FnMut(&dyn Document, bool)) -> bool;
}

/// What is read of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columns {
    Early,
    /// The late and the shown ones.
    Rest,
    Shown,
    /// The same, for a row of another view.
    ShownAgain,
    /// For each phrase of the query, whether the key has it.
    Phrases,
}

/// What is done with a key.
#[derive(Clone, Debug)]
pub enum Reading {
    Load(Immutable<Plan>, Columns),
    /// It is deleted, if it still belongs in the index.
    Delete,
}

/// What has become of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Matches,
    Differs,
    Gone,
}

/// Reads keys at one moment.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    pub moment: &'a Moment,
    pub keys: &'a dyn Holdings,
    /// As in `Order`.
    pub is_strict: bool,
}

impl Columns {
    /// Those of a plan that come from the key.
    pub fn of(self, plan: &Plan) -> impl Iterator<Item = &(usize, Source)> {
        let lists: [&[(usize, Source)]; 2] = match self {
            Columns::Early => [&plan.early, &[]],
            Columns::Rest => [&plan.late, &plan.shown],
            Columns::Shown | Columns::ShownAgain => [&plan.shown, &[]],
            Columns::Phrases => [&[], &[]],
        };
        lists.into_iter().flatten().filter(|(_, source)| source.needs_document())
    }
}

impl Reader<'_> {
    /// Gives a row these columns of a key that is at hand.
    ///
    /// # Errors
    /// The reader is strict, and the value of the moment is not known.
    pub fn load(
        self,
        plan: &Plan,
        columns: Columns,
        (key, slot): (&[u8], Slot),
        row: &mut Row,
    ) -> Result<Verdict, Failure> {
        let Moment { definition, time, .. } = self.moment;
        let mut verdict = Verdict::Gone;
        let is_known = self.keys.read_at(self.moment, key, slot, &mut |document, is_known| {
            verdict = Verdict::Matches;
            if columns == Columns::Phrases {
                return row.values =
                    plan.query.phrases.iter().map(|it| it.is_in(definition, document).into()).collect();
            }
            let matches = is_known && columns != Columns::ShownAgain
                || document.expiry().is_none_or(|expiry| expiry >= *time)
                    && still_matches(&plan.query, key, row.fingerprint, document, definition)
                    && passes_filters(plan, key, row, document, definition);
            match matches {
                true => columns.of(plan).for_each(|(column, it)| row.set(*column, value_of(it, document, definition))),
                false => verdict = Verdict::Differs,
            }
        });
        if self.is_strict && !is_known { Err(Failure::Interrupted) } else { Ok(verdict) }
    }

    /// Whether the index takes a key. By now it may have another type, or other values.
    pub fn is_indexed(self, key: &[u8], slot: Slot) -> bool {
        let mut is_taken = false;
        self.keys.read_at(self.moment, key, slot, &mut |document, _| {
            is_taken = Record::of(&self.moment.definition, key, document).is_ok();
        });
        is_taken
    }
}

fn value_of(source: &Source, document: &dyn Document, definition: &Definition) -> Value {
    match source {
        Source::Field(load) => load.value(document),
        Source::Stored(load) => load.stored_value(document),
        Source::Content(content) => content.pack(definition, document),
        Source::Number(field) => {
            let mut first = None;
            document.select(&definition.fields[*field].path, &mut |item| note_first_number(item, &mut first));
            first.map_or(Value::Missing, Value::Number)
        }
        Source::SortText(field) => {
            let field = &definition.fields[*field];
            Load { is_lowercased: field.is_normalized(), ..Load::named(definition, &field.name) }.value(document)
        }
        Source::Key | Source::Score | Source::Distance(_) => Value::Missing,
    }
}

/// Finds the number by which the index sorts a valid field. It looks into an array, and passes over null.
fn note_first_number(item: Item<'_>, first: &mut Option<f64>) {
    match item {
        Item::Text(text) | Item::Number(text) if first.is_none() => {
            *first = parse_number(text).map(|number| number + 0.0)
        }
        Item::Array(elements) => elements.for_each(&mut |element| note_first_number(element, first)),
        _ => {}
    }
}

/// Whether a key matches the query. Its distances from vectors are not computed again.
fn still_matches(
    query: &Query,
    key: &[u8],
    fingerprint: u64,
    document: &dyn Document,
    definition: &Definition,
) -> bool {
    let Ok(record) = Record::of(definition, key, document) else { return false };
    if record.fingerprint() == fingerprint {
        return true;
    }
    let mut segment = Segment::new(definition);
    segment.add(definition, (key, key_slot(key), 0), DocFacts { sequence: 0, fingerprint }, &record);
    let mut leaves = Leaves::default();
    while let Some(leaf) = query.leaves.get(leaves.count()) {
        let known = matches!(leaf, Leaf::Near(_) | Leaf::Keys(_)).then(|| DocSet::below(1));
        leaves.look_up(leaf, known, &segment, definition);
    }
    let mut docs = DocSet::below(1);
    let phrases = Vec::from_iter(query.phrases.iter().map(|it| DocSet::below(it.is_in(definition, document).into())));
    Matcher { leaves: &leaves, segment: &segment, phrases: &phrases }.keep_matching(&query.root, &mut docs);
    !docs.is_empty()
}

/// Whether a key passes the filters of the command. Its score and its distances are those of the row.
fn passes_filters(plan: &Plan, key: &[u8], row: &Row, document: &dyn Document, definition: &Definition) -> bool {
    let mut fresh = Row::default();
    for (column, source) in plan.early.iter().chain(&plan.late).filter(|_| !plan.checks.is_empty()) {
        let value = match source {
            Source::Key => key.into(),
            Source::Score | Source::Distance(_) => row.get(*column).clone(),
            source => value_of(source, document, definition),
        };
        fresh.set(*column, value);
    }
    run_steps(&plan.checks, &mut fresh) == Ok(true)
}
