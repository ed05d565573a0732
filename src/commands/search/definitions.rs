//! FT.CREATE, FT.ALTER, FT.DROPINDEX, the aliases, and the lists of names.
//!
//! In a cluster each first gets the catalogs of the other shards, so that it sees what was created or dropped there.

use super::{SearchCall, write_set};
use crate::acl::KeyUse;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::origin::Check;
use crate::engine::search;
use crate::engine::spec::CommandResult;
use crate::engine::write_log::KeyScope;
use crate::keyspace::search::is_json_path;
use crate::resp::{Args, Reply, ReplyBuffer};
use crate::search::catalog::{Catalog, Update, Version};
use crate::search::error::{Quoted, SearchResult};
use crate::search::job::Job;
use crate::search::words::{Words, unknown_option};

/// FT.CREATE index [option ...] SCHEMA field ....
pub fn create(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if cx.db() != 0 {
        return Err(CommandError::text_static("Cannot create index on db != 0"));
    }
    // The name may be an alias, which the new index hides.
    change(cx, args, &[&args[1]], &|catalog, version| catalog.create(&args[1], args.skip(2), version))
}

/// FT.ALTER index SCHEMA ADD field ....
pub fn alter(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut words = Words(args.skip(2));
    if !words.take("SCHEMA") {
        return Err(unknown_option(&args[2], &["SKIPINITIALSCAN"]).into());
    }
    if !words.take("ADD") {
        return Err(CommandError::text_static("Unknown action passed to ALTER SCHEMA"));
    }
    change(cx, args, &[], &|catalog, version| catalog.alter(&args[1], words.0, version))
}

/// FT.ALIASADD alias index.
pub fn add_alias(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    change(cx, args, &[&args[2]], &|catalog, version| catalog.alias(&args[1], &args[2], false, version))
}

/// FT.ALIASUPDATE alias index.
pub fn update_alias(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    change(cx, args, &[&args[1], &args[2]], &|catalog, version| catalog.alias(&args[1], &args[2], true, version))
}

/// FT.ALIASDEL alias.
pub fn drop_alias(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    change(cx, args, &[&args[1]], &|catalog, version| catalog.drop_alias(&args[1], version))
}

/// FT.DROPINDEX index [DD].
pub fn drop_index(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    let deletes = match args.get(2) {
        _ if args.len() > 3 => return Err(CommandError::WrongArity("ft.dropindex".into())),
        // redis-py 4.5 to 5.3 sends an empty argument in the place of DD.
        Some(b"") => false,
        Some(option) if !is_word(option, "DD") => return Err(unknown_option(option, &[]).into()),
        option => option.is_some(),
    };
    call.exchange_first(cx)?;
    call.check_rights(cx, &args[1], KeyUse::READ)?;
    let listed = cx.core.node().search.catalog.find(&args[1])?;
    let name = listed.name.to_vec();
    let subject = call.subject(cx, listed.id);
    // Where the command has run before, the deletions were recorded by themselves.
    if deletes && !call.attempt.has_deleted && cx.caller.origin.applies(Check::Consequences) {
        call.check_rights(cx, &name, KeyUse { reads: false, writes: true })?;
        call.run(cx, Job::delete(subject), None)?;
    }
    let version = search::next_version(&mut cx.core);
    let update = cx.core.node().search.catalog.drop_index(&name, version);
    commit(cx, &call, update, None)
}

/// FT._DROPINDEXIFX index [_FORCEKEEPDOCS]. Redis records the deletions of DD by themselves.
pub fn drop_index_only(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    match args.iter().skip(2).find(|option| !is_word(option, "_FORCEKEEPDOCS")) {
        Some(option) => Err(unknown_option(option, &[]).into()),
        None => drop_index(cx, &args.range(0..2)),
    }
}

/// Runs a handler, and replies OK if its error begins with `done`, which says that the change has been made before.
pub fn unless_done(
    cx: &mut FirstContext<'_>,
    args: &Args<'_>,
    handler: fn(&mut FirstContext<'_>, &Args<'_>) -> CommandResult,
    done: &str,
) -> CommandResult {
    handler(cx, args).or_else(|error| {
        let is_done = error != CommandError::Deferred && error.text().starts_with(done);
        is_done.then(|| cx.reply.ok()).ok_or(error)
    })
}

/// FT._LIST: the indexes that the user may query.
pub fn list(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    call.prepare_listing(cx)?;
    let allowed =
        cx.core.node().search.catalog.indexes().filter(|listed| call.may_use(cx, listed.definition, KeyUse::READ));
    let names: Vec<Vec<u8>> = allowed.map(|listed| listed.name.to_vec()).collect();
    write_set(cx, &names);
    Ok(())
}

/// FT.ALIASLIST index.
pub fn list_aliases(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    call.prepare_listing(cx)?;
    call.check_rights(cx, &args[1], KeyUse::READ)?;
    let catalog = &cx.core.node().search.catalog;
    let listed = catalog.find(&args[1])?;
    let names: Vec<Vec<u8>> = catalog.aliases_of(listed.name).map(<[u8]>::to_vec).collect();
    write_set(cx, &names);
    Ok(())
}

/// Makes the change that `prepare` returns. The user needs the rights for its definition, and for the indexes with these names.
pub(super) fn change(
    cx: &mut FirstContext<'_>,
    args: &Args<'_>,
    names: &[&[u8]],
    prepare: &dyn Fn(&Catalog, Version) -> SearchResult<Update>,
) -> CommandResult {
    let call = SearchCall::new(cx, args);
    call.exchange_first(cx)?;
    let version = search::next_version(&mut cx.core);
    let update = prepare(&cx.core.node().search.catalog, version)?;
    for name in names {
        if cx.core.node().search.catalog.find(name).is_ok() {
            call.check_rights(cx, name, KeyUse::READ)?;
        }
    }
    for definition in update.definitions() {
        if !call.may_use(cx, definition, KeyUse::READ) {
            return Err(call.deny(cx, &definition.prefixes));
        }
        if let Some(path) = definition.json_paths().find(|path| !is_json_path(path)) {
            return Err(CommandError::formatted(format!("Invalid JSONPath '{}'", Quoted(path))));
        }
    }
    commit(cx, &call, update, None)
}

/// Makes a change, and replies with a count or else with OK. In a cluster the other primaries get the change before the reply,
/// so that a flush or a query which the client then sends to one of them finds it there.
pub(super) fn commit(
    cx: &mut FirstContext<'_>,
    call: &SearchCall<'_>,
    update: Update,
    count: Option<usize>,
) -> CommandResult {
    let mut buffer = ReplyBuffer::new();
    let mut reply = Reply::new(&mut buffer, call.resp);
    match count {
        Some(count) => reply.integer(count as i64),
        None => reply.ok(),
    }
    if call.attempt.has_exchanged && search::may_defer(&cx.core) {
        let news = search::apply_as_unit(&mut cx.core, update);
        cx.core.dependencies().note_write(cx.caller.client, None);
        cx.core.dependencies().depend_on_file(cx.caller.client, KeyScope::Write(None), true);
        return call.run(cx, Job::announce(news, buffer), None).map(drop);
    }
    apply_and_record(cx, update);
    cx.core.node_mut().search.has_news = true;
    cx.reply.append(&mut buffer);
    Ok(())
}

/// Changes the catalog, and records that in a form which other servers pass over.
pub fn apply_and_record(cx: &mut FirstContext<'_>, update: Update) {
    if let Some(news) = search::apply(&mut cx.core, update) {
        cx.data().journal_as(&[b"PING", &news]);
    }
}
