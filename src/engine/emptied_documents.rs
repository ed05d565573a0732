//! Some releases of Redis remove a key when JSON.DEL empties its document, and others keep it, as this node does. A file or a
//! primary does not say which kind has written it. So an empty document stays, until a command shows that it was gone there.

use super::arguments::is_word;
use super::core::Core;
use super::execute::Call;
use super::keys;
use super::spec::{Flags, Group};
use crate::keyspace::Key;
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::modules::json::{Document, Json};

/// Must precede each command of a file or a primary. Removes the empty documents that it cannot have met where it first ran.
#[inline]
pub fn make_way(core: &mut Core, call: &Call<'_>) {
    if call.slot.is_none_or(|slot| core.keyspace.has_module_values(call.caller.db.into(), slot)) {
        remove_in_the_way(core, call);
    }
}

#[inline(never)]
fn remove_in_the_way(core: &mut Core, call: &Call<'_>) {
    let (spec, args, db) = (call.command.spec(), &call.args, usize::from(call.caller.db));
    let has_option = |first: usize, word: &str| args.iter().skip(first).any(|argument| is_word(argument, word));
    let only_key = match (spec.group, spec.name) {
        _ if !spec.flags.has(Flags::WRITE) => return,
        (_, "json.set") if matches!(args.get(2), Some(b"$" | b".")) && has_option(4, "NX") => Some(1),
        (_, "restore") => Some(1),
        (_, "renamenx" | "copy") => Some(2),
        (Group::String, _) if has_option(3, "XX") || has_option(3, "KEEPTTL") => return,
        (Group::Generic | Group::Server | Group::Scripting | Group::Cluster, _) => return,
        _ if spec.module_kind() == Some(ModuleKind::Json) => return,
        // Any other write replaces a document, or fails for it.
        _ => None,
    };
    let indexes = keys::indexes(spec, args).into_iter().flatten();
    for key in indexes.filter(|index| only_key.is_none_or(|only| *index == only)).map(|index| Key::new(&args[index])) {
        let document = core.keyspace.glance(db, key).and_then(|value| value.collection::<Document>().ok());
        if matches!(document.map(Document::view), Some(Json::Object(entries) | Json::Array(entries)) if entries.is_empty())
        {
            core.keyspace.write(db, key).remove();
        }
    }
}
