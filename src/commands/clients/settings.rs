//! CLIENT's sub-commands about the client that asks: its number, line, names, and how it wants to be treated. All run on
//! the client's own core.

use super::listing::describe;
use crate::engine::client::{ReplyMode, check_name};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::resp::Args;

pub(super) fn id(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let id = cx.caller.client.id;
    cx.reply.integer(id as i64);
    Ok(())
}

pub(super) fn info(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let (core, now) = (cx.core.view.id, cx.core.time.clock.monotonic());
    let mut line = Vec::new();
    let account = cx.core.view.accounts.get(cx.caller.user).clone();
    describe(cx.client(), core, &account.name, now, Some(args), &mut line);
    cx.reply.verbatim("txt", &line);
    Ok(())
}

pub(super) fn set_name(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    check_name(&args[2], b"Client names")?;
    cx.client().name = args[2].to_vec();
    cx.reply.ok();
    Ok(())
}

pub(super) fn get_name(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let name = cx.client().name.clone();
    if name.is_empty() {
        cx.reply.null()
    } else {
        cx.reply.bulk(&name)
    }
    Ok(())
}

/// CLIENT SETINFO <LIB-NAME | LIB-VER> value.
pub(super) fn set_info(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let attribute = &args[2];
    let is_name = attribute.eq_ignore_ascii_case(b"lib-name");
    if !is_name && !attribute.eq_ignore_ascii_case(b"lib-ver") {
        return Err(CommandError::quoting("ERR Unrecognized option '", attribute, "'"));
    }
    check_name(&args[3], attribute)?;
    let client = cx.client();
    let field = if is_name { &mut client.library_name } else { &mut client.library_version };
    *field = args[3].to_vec();
    cx.reply.ok();
    Ok(())
}

/// CLIENT REPLY <ON | OFF | SKIP | BOUNDED>. The runtime drops the replies after OFF and SKIP. BOUNDED is like ON, but
/// reads with long replies fail.
pub(super) fn reply(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let mode = &args[2];
    let client = cx.client();
    let is_bounded = mode.eq_ignore_ascii_case(b"bounded");
    if is_bounded || mode.eq_ignore_ascii_case(b"on") {
        client.bounds_replies = is_bounded;
        client.reply_mode = ReplyMode::On;
        cx.reply.ok();
    } else if mode.eq_ignore_ascii_case(b"off") {
        client.reply_mode = ReplyMode::Off;
    } else if mode.eq_ignore_ascii_case(b"skip") {
        if client.reply_mode != ReplyMode::Off {
            client.reply_mode = ReplyMode::SkipNext;
        }
    } else {
        return Err(CommandError::Syntax);
    }
    Ok(())
}

pub(super) fn no_evict(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    cx.client().no_evict = on_or_off(&args[2])?;
    cx.reply.ok();
    Ok(())
}

pub(super) fn no_touch(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    cx.client().no_touch = on_or_off(&args[2])?;
    cx.reply.ok();
    Ok(())
}

/// CLIENT CAPA capability [capability ...]. Unknown ones are ignored, because a client cannot know which the node has.
pub(super) fn capabilities(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    if args.iter().skip(2).any(|word| word.eq_ignore_ascii_case(b"redirect")) {
        cx.client().routing.allow_redirects();
    }
    cx.reply.ok();
    Ok(())
}

/// CLIENT IMPORT-SOURCE <ON | OFF>.
pub(super) fn import_source(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    if !cx.core.view.config.import_mode && !args[2].eq_ignore_ascii_case(b"off") {
        return Err(CommandError::text_static("ERR Server is not in import mode"));
    }
    cx.client().is_import_source = on_or_off(&args[2])?;
    cx.reply.ok();
    Ok(())
}

fn on_or_off(word: &[u8]) -> Result<bool, CommandError> {
    match word {
        on if on.eq_ignore_ascii_case(b"on") => Ok(true),
        off if off.eq_ignore_ascii_case(b"off") => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}
