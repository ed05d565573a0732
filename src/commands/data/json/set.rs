//! The commands that put values into a document or take them out: SET, MSET, MERGE, DEL and CLEAR.

use super::targets::{Growth, Targets, Update, before_write, copies, reply_length, write};
use super::{PathText, budget, parse_value, precision, strictness, wrong_arity};
use crate::base::hash::HashMap;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::path::{Budget, Path};
use crate::keyspace::modules::json::{Document, Editor, Entries, Json, Location, Parsed, Step, Strictness};
use crate::resp::Args;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    /// NX.
    IfMissing,
    /// XX.
    IfPresent,
}

/// How a value takes the place of one that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Replace,
    Merge,
}

/// Where SET or MERGE puts its value.
struct Placement {
    targets: Targets,
    /// The one target is a new member of an object, or the root of a new document.
    is_new: bool,
    /// The size of the document without the values that are replaced.
    kept_bytes: usize,
    /// The path has only single names and indexes.
    is_singular: bool,
}

impl Placement {
    /// `None` if the command has nothing to do.
    fn find(
        root: Option<Json<'_>>,
        (text, strictness): (PathText<'_>, Strictness),
        condition: Condition,
        mode: Mode,
        budget: &mut Budget,
    ) -> Result<Option<Placement>, CommandError> {
        let Some(root) = root else {
            return match condition {
                Condition::IfPresent => Ok(None),
                _ if matches!(text.0, b"$" | b".") => Ok(Some(Placement::of_new(Location(&[]), true, 0))),
                _ => Err(CommandError::text_static("ERR new objects must be created at the root")),
            };
        };
        let (path, mut replaced_bytes) = (text.parse_as(strictness)?, 0_usize);
        let mut targets = Targets::find(&path, root, budget, |value, _| {
            replaced_bytes = replaced_bytes.saturating_add(if mode == Mode::Replace { value.size_bytes() } else { 0 });
            Ok(true)
        })?;
        match (condition, targets.is_empty()) {
            (Condition::IfPresent, true) => Ok(None),
            (Condition::IfMissing, false) if path.is_singular() => Ok(None),
            (Condition::IfMissing, _) | (Condition::Always, true) => Placement::of_new_member(&path, root, budget),
            (Condition::Always | Condition::IfPresent, false) => {
                let count = targets.len();
                if mode == Mode::Replace {
                    targets.keep_outermost();
                }
                // The sizes of targets within others have been counted twice.
                let kept_bytes =
                    root.size_bytes().saturating_sub(if targets.len() == count { replaced_bytes } else { 0 });
                Ok(Some(Placement { targets, is_new: false, kept_bytes, is_singular: path.is_singular() }))
            }
        }
    }

    fn of_new(location: Location<'_>, is_portable: bool, kept_bytes: usize) -> Placement {
        let mut targets = Targets::default();
        targets.push(Some(location));
        targets.is_portable = is_portable;
        Placement { targets, is_new: true, kept_bytes, is_singular: true }
    }

    /// For a path that selects nothing. `None` unless it names a member of an object that exists.
    fn of_new_member(path: &Path<'_>, root: Json<'_>, budget: &mut Budget) -> Result<Option<Placement>, CommandError> {
        if !path.is_singular() {
            return Err(CommandError::text_static("Err wrong static path"));
        }
        let name = path.last_name().ok_or(CommandError::text_static("ERR array index out of range"))?;
        if str::from_utf8(&name.unescaped()).is_err() {
            return Err(CommandError::text_static("ERR the name of a member must be UTF-8"));
        }
        let mut location = None;
        path.locate_parents(root, budget, &mut |parent, own| {
            location = matches!(parent, Json::Object(_)).then(|| own.0.to_vec());
            false
        })?;
        Ok(location.map(|mut location| {
            let parent_bytes = location.len();
            Step::Name(name).push_to(&mut location);
            Placement::of_new(
                Location(&location),
                path.is_portable(),
                root.size_bytes() + location.len() - parent_bytes,
            )
        }))
    }

    /// The text that the value adds for each target. One copy is no longer than its request, so it is only estimated.
    fn growth(&self, value: &Parsed) -> Growth {
        let view = value.document.view();
        Growth { bytes: if self.targets.len() > 1 { view.text_bytes() } else { view.size_bytes() }, depth: value.depth }
    }

    fn check(&self, cx: &mut DataContext<'_>, value: &Parsed) -> CommandResult {
        self.targets.check(cx, self.kept_bytes, self.growth(value))
    }

    fn creates_key(&self) -> bool {
        self.is_new && self.targets.iter().any(|(location, _)| location.0.is_empty())
    }

    fn apply(&self, document: &mut Editor<'_>, value: Document, mode: Mode) {
        if let Some((location, _)) = self.targets.iter().next().filter(|_| self.is_new) {
            return match location.split_last() {
                Some((parent, Step::Name(name))) => _ = document.edit(parent, |object| object.insert(name, value)),
                _ => document.set(value),
            };
        }
        if mode == Mode::Merge {
            return self.targets.edit(document, |target, _| {
                target.merge(value.view());
                true
            });
        }
        let mut next_value = copies(value, self.targets.len());
        self.targets.edit(document, |target, _| {
            target.set(next_value());
            true
        });
    }

    fn store(&self, cx: &mut DataContext<'_>, key: &[u8], value: Document, mode: Mode, event: &'static str) {
        match self.creates_key() {
            true => create(cx, key, value, event),
            false => write(cx, key, event, |document| self.apply(document, value, mode)),
        }
    }
}

fn create(cx: &mut DataContext<'_>, key: &[u8], document: Document, event: &'static str) {
    let (db, key) = (cx.db(), cx.key(key));
    cx.keyspace.write(db, key).set_collection(document);
    cx.notify(NotifyFlags::MODULE, event, key.bytes);
}

/// Carries out SET or MERGE. `converted` is the text of the value, if it is not that of the request.
fn put(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    value: Parsed,
    condition: Condition,
    mode: Mode,
    converted: Option<&[u8]>,
) -> CommandResult {
    let (text, mut budget) = (PathText::at(args, 2), budget(cx));
    let path = (text, strictness(cx));
    let Some(placement) = before_write(cx, &args[1], |root| Placement::find(root, path, condition, mode, &mut budget))?
    else {
        cx.reply.null();
        return Ok(());
    };
    placement.check(cx, &value)?;
    if mode == Mode::Merge {
        // Each member of the patch is an edit of its own, for each target.
        const PATCH_BYTES_PER_STEP: usize = 4;
        budget.spend((placement.targets.len() - 1) * placement.growth(&value).bytes / PATCH_BYTES_PER_STEP)?;
    }
    placement.store(cx, &args[1], value.document, mode, if mode == Mode::Merge { "json.merge" } else { "json.set" });
    let words = [&args[0], &args[1], text.0, converted.unwrap_or(&args[3])];
    if !placement.targets.is_portable {
        placement.targets.journal_each(cx, &words);
    } else if args.len() > words.len() {
        cx.journal_as(&words);
    }
    cx.reply.ok();
    Ok(())
}

/// JSON.SET key path value [NX | XX] [FPHA type]. FORMAT has no effect, as in Redis.
pub fn set(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut condition, mut format, mut words) = (Condition::Always, None, args.iter().skip(4));
    while let Some(word) = words.next() {
        match word {
            _ if is_word(word, "NX") && condition == Condition::Always => condition = Condition::IfMissing,
            _ if is_word(word, "XX") && condition == Condition::Always => condition = Condition::IfPresent,
            _ if is_word(word, "FPHA") => {
                format = Some(precision::named(words.next().ok_or_else(|| wrong_arity(args))?)?)
            }
            _ if is_word(word, "FORMAT") => _ = words.next().ok_or_else(|| wrong_arity(args))?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let value = parse_value(cx, &args[3], "")?;
    let Some(format) = format else { return put(cx, args, value, condition, Mode::Replace, None) };
    let converted = precision::convert(&args[3], format)?;
    put(cx, args, parse_value(cx, &converted, "")?, condition, Mode::Replace, Some(&converted))
}

/// JSON.MERGE key path value.
pub fn merge(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 4 && !(args.len() == 6 && is_word(&args[4], "FORMAT")) {
        return Err(CommandError::Syntax);
    }
    put(cx, args, parse_value(cx, &args[3], "")?, Condition::Always, Mode::Merge, None)
}

/// One value of JSON.MSET.
struct Assignment {
    /// The index of its key among the arguments.
    at: usize,
    placement: Placement,
    value: Document,
}

/// JSON.MSET key path value [key path value ...]. It is recorded as one JSON.SET for each.
///
/// Each path sees the values before it. If that can matter, the values go into drafts of their documents first.
pub fn set_several(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() % 3 != 1 {
        return Err(wrong_arity(args));
    }
    let mut uses: HashMap<&[u8], usize> = HashMap::default();
    (1..args.len()).step_by(3).for_each(|at| *uses.entry(&args[at]).or_default() += 1);
    uses.retain(|_, count| *count > 1);
    let assignments = match plan_several(cx, args, HashMap::default()) {
        outcome if uses.is_empty() => outcome?,
        Ok(assignments) if are_independent(args, &assignments) => assignments,
        _ => {
            let drafts = uses.into_keys().map(|key| Ok((key, draft_of(cx, key)?)));
            let drafts = drafts.collect::<Result<_, CommandError>>()?;
            plan_several(cx, args, drafts)?
        }
    };
    for Assignment { at, placement, value } in assignments {
        placement.store(cx, &args[at], value, Mode::Replace, "json.mset");
        let words = [b"JSON.SET", &args[at], &args[at + 1], &args[at + 2]];
        if placement.targets.is_portable { cx.journal_as(&words) } else { placement.targets.journal_each(cx, &words) }
    }
    cx.reply.ok();
    Ok(())
}

/// Finds and checks the targets of JSON.MSET. The paths for a key in `drafts` see the values before them.
fn plan_several(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    mut drafts: HashMap<&[u8], Option<Document>>,
) -> Result<Vec<Assignment>, CommandError> {
    let (mut budget, mut assignments, mut copied_bytes) = (budget(cx), Vec::new(), 0_usize);
    for at in (1..args.len()).step_by(3) {
        let (key, text, value) = (&args[at], PathText::at(args, at + 1), parse_value(cx, &args[at + 2], "")?);
        let path = (text, strictness(cx));
        let mut find =
            |root: Option<Json<'_>>| Placement::find(root, path, Condition::Always, Mode::Replace, &mut budget);
        let draft = drafts.get_mut(key);
        let placement = match &draft {
            // Redis finds all paths before the first change, and skips one that an earlier value has made invalid.
            Some(draft) if !cx.has_strict_arguments() => find(draft.as_ref().map(Document::view)).unwrap_or(None),
            Some(draft) => find(draft.as_ref().map(Document::view))?,
            None => before_write(cx, key, find)?,
        };
        let Some(placement) = placement else { continue };
        placement.check(cx, &value)?;
        copied_bytes = copied_bytes.saturating_add((placement.targets.len() - 1) * placement.growth(&value).bytes);
        if !cx.keyspace_with_room().1.has(copied_bytes) {
            return Err(CommandError::OutOfMemory);
        }
        if let Some(draft) = draft {
            placement.apply(
                &mut Editor::unrecorded(draft.get_or_insert_default()),
                value.document.clone(),
                Mode::Replace,
            );
        }
        assignments.push(Assignment { at, placement, value: value.document });
    }
    Ok(assignments)
}

/// Whether each path of JSON.MSET has one place, which no other value can change.
fn are_independent(args: &Args<'_>, assignments: &[Assignment]) -> bool {
    if assignments.len() < args.len() / 3 || !assignments.iter().all(|one| one.placement.is_singular) {
        return false;
    }
    let places_of =
        assignments.iter().flat_map(|one| one.placement.targets.iter().map(|(place, _)| (&args[one.at], place)));
    let mut places = Vec::from_iter(places_of);
    places.sort_unstable();
    !places.array_windows().any(|[(key, outer), (next_key, inner)]| key == next_key && outer.contains(*inner))
}

/// A copy of the document at a key that shares its large parts.
fn draft_of(cx: &mut DataContext<'_>, key: &[u8]) -> Result<Option<Document>, CommandError> {
    let (db, key) = (cx.db(), cx.key(key));
    Ok(cx.keyspace.write(db, key).edit_document().map_err(|_| super::OTHER_TYPE)?.map(|mut own| own.shared_copy()))
}

/// JSON.DEL key [path]. Without its root, the key is gone.
pub fn delete(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !before_write(cx, &args[1], |root| Ok(root.is_some()))? {
        cx.reply.integer(0);
        return Ok(());
    }
    // A filter can select a scalar root too. As in Redis, only a path without segments removes the key.
    let text = PathText::at(args, 2);
    let is_root = text.parse_as(strictness(cx))?.is_root();
    let mut update =
        Update::plan(cx, args, text, Growth::default(), |_, location| Ok(is_root || !location.0.is_empty()))?;
    update.targets.keep_outermost();
    // Of `$[1,10]` or `$['a','ab']`, Redis removes only the first.
    update.targets.is_portable &= update.targets.selected_count <= 1;
    if is_root {
        let (db, key) = (cx.db(), cx.key(&args[1]));
        cx.keyspace.write(db, key).remove();
        cx.notify(NotifyFlags::MODULE, "json.del", key.bytes);
        cx.journal_as(&[b"JSON.DEL", key.bytes]);
    } else {
        update.apply_by_number(cx, "json.del", |_, _| false);
    }
    reply_length(&mut cx.reply, update.targets.len());
    Ok(())
}

/// What JSON.CLEAR makes of a value. `None` if it stays.
fn cleared(value: Json<'_>) -> Option<Json<'static>> {
    match value {
        Json::Array(entries) if !entries.is_empty() => Some(Json::Array(Entries::EMPTY)),
        Json::Object(entries) if !entries.is_empty() => Some(Json::Object(Entries::EMPTY)),
        _ => value.number().filter(|number| number.to_f64() != 0.0).map(|_| Json::Integer(b"0")),
    }
}

/// JSON.CLEAR key [path].
pub fn clear(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut update =
        Update::plan(cx, args, PathText::at(args, 2), Growth::default(), |value, _| Ok(cleared(value).is_some()))?;
    update.targets.keep_outermost();
    update.apply(cx, "json.clear", |target| cleared(target.view()).map(|empty| target.set(empty.into())));
    reply_length(&mut cx.reply, update.targets.len());
    Ok(())
}
