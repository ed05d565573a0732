//! Some releases of Redis remove a key when JSON.DEL empties its document, and others keep it, as this node does. A file or a
//! primary does not say which kind has written it. So an empty document stays, until a command shows that it was gone there.

use super::call::Call;
use super::core::Core;
use super::keys;
use super::spec::footprint::Vacant;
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
    let named = call.command.spec().footprint().databases.and_then(|find| call.args.get(find(&call.args).pop()?));
    let named = named.and_then(|number| usize::try_from(parse_i64(number)?).ok());
    named.filter(|db| *db < core.keyspace.databases()).unwrap_or(call.caller.db.into())
}

#[inline(never)]
fn remove_in_the_way(core: &mut Core, call: &Call<'_>, db: usize) {
    let (spec, args) = (call.command.spec(), &call.args);
    let vacant = match (spec.footprint().vacant, spec.group) {
        _ if !spec.flags.has(Flags::WRITE) => return,
        (Some(of_request), _) => of_request(args),
        (_, Group::Generic | Group::Server | Group::Scripting | Group::Cluster) => return,
        _ if spec.module_kind() == Some(ModuleKind::Json) => return,
        // Any other write replaces a document, or fails for it.
        _ => Vacant::All,
    };
    let indexes = keys::indexes(spec, args).into_iter().flatten();
    for key in indexes.filter(|at| vacant == Vacant::All || vacant == Vacant::At(*at)).map(|at| Key::new(&args[at])) {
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
