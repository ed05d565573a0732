//! FT.SYNUPDATE, FT.SYNDUMP, and the commands of dictionaries. The catalog has their words.

use std::collections::BTreeMap;

use super::definitions::{change, commit};
use super::{SearchCall, write_set};
use crate::acl::KeyUse;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::search;
use crate::engine::spec::CommandResult;
use crate::resp::Args;
use crate::search::words::Words;

/// FT.SYNUPDATE index group [SKIPINITIALSCAN] word .... The option changes nothing: synonyms apply to all documents.
pub fn add_synonyms(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut words = Words(args.skip(3));
    words.take("SKIPINITIALSCAN");
    if words.is_empty() {
        return Err(CommandError::WrongArity("ft.synupdate".into()));
    }
    change(cx, args, &[&args[1]], &|catalog, version| catalog.add_synonyms(&args[1], &args[2], words.0.iter(), version))
}

/// FT.SYNDUMP index.
pub fn list_synonyms(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let call = SearchCall::new(cx, args);
    call.prepare_listing(cx)?;
    call.check_rights(cx, &args[1], KeyUse::READ)?;
    let catalog = &cx.core.node().search.catalog;
    let mut groups_by_word: BTreeMap<Vec<u8>, Vec<&[u8]>> = BTreeMap::new();
    for (group, words) in catalog.synonyms_of(catalog.find(&args[1])?.name) {
        words.iter().for_each(|word| groups_by_word.entry(word.to_vec()).or_default().push(group));
    }
    cx.reply.map(groups_by_word.len());
    for (word, groups) in groups_by_word {
        cx.reply.bulk(&word);
        cx.reply.array(groups.len());
        groups.into_iter().for_each(|group| cx.reply.bulk(group));
    }
    Ok(())
}

/// FT.DICTADD, or else FT.DICTDEL, dictionary word .... Replies how many words it has added or deleted.
pub fn change_dictionary(cx: &mut FirstContext<'_>, args: &Args<'_>, adds: bool) -> CommandResult {
    let call = SearchCall::new(cx, args);
    call.exchange_first(cx)?;
    let version = search::next_version(&mut cx.core);
    let (update, count) =
        cx.core.node().search.catalog.change_dictionary(&args[1], args.iter().skip(2), adds, version)?;
    commit(cx, &call, update, Some(count))
}

/// FT.DICTDUMP dictionary. As in Redis 8, one that does not exist is empty.
pub fn list_dictionary(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    SearchCall::new(cx, args).prepare_listing(cx)?;
    let dictionary = cx.core.node().search.catalog.dictionary(&args[1]);
    write_set(cx, &Vec::from_iter(dictionary.iter().flat_map(|words| words.iter()).map(Vec::from)));
    Ok(())
}
