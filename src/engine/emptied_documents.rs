//! Some releases of Redis remove a key when JSON.DEL empties its document, and others keep it, as this node does. A file or a
//! primary does not say which kind has written it. So an empty document stays, until a command shows that it was gone there.

use super::arguments::is_word;
use super::core::Core;
use super::execute::Call;
use super::keys;
use super::spec::{Flags, Group};
use crate::base::number::parse_i64;
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::modules::json::{Document, Json};
use crate::keyspace::{Key, ValueKind};

/// Must precede each command of a file or a primary. Removes the empty documents that it cannot have met where it first ran.
#[inline]
pub fn make_way(core: &mut Core, call: &Call<'_>) {
    let db = written_database(core, call);
    if call.slot.is_none_or(|slot| core.keyspace.has_module_values(db, slot)) {
        remove_in_the_way(core, call, db);
    }
}

/// The database in which a command creates its key. COPY and MOVE can name another one than their caller's.
#[inline]
fn written_database(core: &Core, call: &Call<'_>) -> usize {
    let (spec, args) = (call.command.spec(), &call.args);
    let named = match (spec.group, spec.name) {
        (Group::Generic, "move") => args.get(2),
        (Group::Generic, "copy") => {
            (3..args.len()).rfind(|at| is_word(&args[*at], "DB")).and_then(|at| args.get(at + 1))
        }
        _ => None,
    };
    let named = named.and_then(|number| usize::try_from(parse_i64(number)?).ok());
    named.filter(|db| *db < core.keyspace.databases()).unwrap_or(call.caller.db.into())
}

#[inline(never)]
fn remove_in_the_way(core: &mut Core, call: &Call<'_>, db: usize) {
    let (spec, args) = (call.command.spec(), &call.args);
    let has_option = |first: usize, word: &str| args.iter().skip(first).any(|argument| is_word(argument, word));
    let only_key = match (spec.group, spec.name) {
        _ if !spec.flags.has(Flags::WRITE) => return,
        (_, "json.set") if matches!(args.get(2), Some(b"$" | b".")) && has_option(4, "NX") => Some(1),
        (_, "restore" | "move") => Some(1),
        (_, "renamenx" | "copy") => Some(2),
        (_, "set") if !has_option(3, "NX") && (has_option(3, "XX") || has_option(3, "KEEPTTL")) => return,
        (_, "msetex") if !has_option(4, "NX") && (has_option(4, "XX") || has_option(4, "KEEPTTL")) => return,
        (Group::Generic | Group::Server | Group::Scripting | Group::Cluster, _) => return,
        _ if spec.module_kind() == Some(ModuleKind::Json) => return,
        // Any other write replaces a document, or fails for it.
        _ => None,
    };
    let indexes = keys::indexes(spec, args).into_iter().flatten();
    for key in indexes.filter(|index| only_key.is_none_or(|only| *index == only)).map(|index| Key::new(&args[index])) {
        if core.keyspace.kind_of(db, key) != Some(ValueKind::Module(ModuleKind::Json)) {
            continue;
        }
        let document = core.keyspace.glance(db, key).and_then(|value| value.collection::<Document>().ok());
        if matches!(document.map(Document::view), Some(Json::Object(entries) | Json::Array(entries)) if entries.is_empty())
        {
            core.keyspace.write(db, key).remove();
        }
    }
}
