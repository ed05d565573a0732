//! The subcommands of ACL that show, change, load and save users.

use crate::acl::{self, DEFAULT_USER, Notation, RuleError, RuleFault, Selector, User};
use crate::base::whole_file;
use crate::config::RereadUsers;
use crate::engine::accounts::{check_rule, replication};
use crate::engine::context::{Context, FirstContext};
use crate::engine::error::CommandError;
use crate::engine::group_users::{self, change_for, end_needless_requirepass};
use crate::engine::spec::CommandResult;
use crate::resp::{Args, Reply};

const NO_FILE: CommandError = CommandError::text_static(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER \
     command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users \
     in the Redis configuration.",
);

/// ACL SETUSER username [rule ...]: all rules or none.
pub(super) fn set(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let name = &args[2];
    if !acl::is_valid_name(name) {
        return Err(CommandError::text_static("ERR Usernames can't contain spaces or null characters"));
    }
    let (known, dialect) = (&cx.core.view.accounts, cx.core.view.config.dialect(check_rule));
    let user = known.find(name).map_or_else(|| User::new(dialect), |id| known.get(id).user.clone());
    let rules: Vec<&[u8]> = args.iter().skip(3).collect();
    let user = user.with_rules(&rules, dialect).map_err(|RuleError { rule, fault }| match fault {
        RuleFault::UnmatchedParenthesis => {
            CommandError::quoting("ERR Unmatched parenthesis in acl selector starting at '", &rule, "'.")
        }
        _ => CommandError::quoting("ERR Error in ACL SETUSER modifier '", &rule, &format!("': {}", fault.text())),
    })?;
    group_users::check_change(&cx.core, name, &user)?;
    change_for(&mut cx.core, vec![(name.to_vec(), Some(user))], &cx.caller)?;
    if name == DEFAULT_USER {
        end_needless_requirepass(&mut cx.core);
    }
    cx.reply.ok();
    Ok(())
}

/// ACL DELUSER username [username ...]. Replies with the number of users that existed.
pub(super) fn delete(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.iter().skip(2).any(|name| name == DEFAULT_USER) {
        return Err(CommandError::text_static("ERR The 'default' user cannot be removed"));
    }
    let count_before = cx.core.view.accounts.all().len();
    change_for(&mut cx.core, args.iter().skip(2).map(|name| (name.to_vec(), None)).collect(), &cx.caller)?;
    cx.reply.integer((count_before - cx.core.view.accounts.all().len()) as i64);
    Ok(())
}

/// ACL GETUSER username.
pub(super) fn get(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let (known, reply) = (&cx.core.view.accounts, &mut cx.reply);
    let Some(user) = known.find(&args[2]).map(|id| &known.get(id).user) else {
        reply.null();
        return Ok(());
    };
    reply.map(3 + selector_fields(&user.root).len());
    reply.bulk(b"flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"passwords");
    let passwords = user.passwords.as_deref().unwrap_or_default();
    reply.array(passwords.len());
    passwords.iter().for_each(|digest| reply.bulk(&digest.text()));
    write_fields(reply, &selector_fields(&user.root));
    reply.bulk(b"selectors");
    reply.array(user.selectors.len());
    for fields in user.selectors.iter().map(selector_fields) {
        reply.map(fields.len());
        write_fields(reply, &fields);
    }
    Ok(())
}

/// A field of ACL GETUSER with its rules.
type Field = (&'static str, Vec<Vec<u8>>);

/// Clients of Redis know no `databases`, so it is only shown where it restricts something.
fn selector_fields(selector: &Selector) -> Vec<Field> {
    let mut fields = vec![
        ("commands", selector.command_rules()),
        ("keys", selector.key_rules()),
        ("channels", selector.channel_rules()),
    ];
    if selector.databases.is_some() {
        fields.push(("databases", selector.database_rules()));
    }
    fields
}

fn write_fields(reply: &mut Reply<'_>, fields: &[Field]) {
    for (name, rules) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(&rules.join(&b' '));
    }
}

/// ACL LIST.
pub(super) fn list(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.array(cx.core.view.accounts.all().len());
    for account in cx.core.view.accounts.all() {
        cx.reply.bulk(&acl::write_line(&account.name, &account.user, Notation::AclFile));
    }
    Ok(())
}

/// ACL USERS.
pub(super) fn names(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.array(cx.core.view.accounts.all().len());
    cx.core.view.accounts.all().for_each(|account| cx.reply.bulk(&account.name));
    Ok(())
}

/// ACL LOAD: the whole file or nothing. Clients of users that remain stay connected.
pub(super) fn load(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    if cx.core.view.config.aclfile.is_empty() {
        return Err(NO_FILE);
    }
    let node = cx.core.node_mut();
    let config = node.config.clone();
    let RereadUsers { users, default, plain_passwords } =
        node.disk_waits.run(move || config.reread_users(check_rule))?.map_err(|error| {
            let place = error
                .file
                .filter(|file| *file == cx.core.view.config.aclfile)
                .map(|file| format!("{file}:{}: ", error.line));
            CommandError::formatted(format!(
                "ERR {}{}. WARNING: ACL errors detected, no change to the previously active ACL rules was performed",
                place.unwrap_or_default(),
                error.reason
            ))
        })?;
    let plain_passwords = replication::passwords_to_keep(plain_passwords, &users, &cx.core.view.config);
    group_users::load(&mut cx.core, users, default, &cx.caller)?;
    cx.core.node_mut().config.plain_passwords = plain_passwords;
    cx.reply.ok();
    Ok(())
}

/// ACL SAVE.
pub(super) fn save(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    if cx.core.view.config.aclfile.is_empty() {
        return Err(NO_FILE);
    }
    let mut text = Vec::new();
    for account in cx.core.view.accounts.all() {
        text.extend(acl::write_line(&account.name, &account.user, Notation::AclFile));
        text.push(b'\n');
    }
    let users = cx.core.view.accounts.users();
    let node = cx.core.node_mut();
    let path = node.config.aclfile.clone();
    let saved = node.disk_waits.run(move || whole_file::replace(&path, &text).map(|()| users))?.map_err(|error| {
        tracing::warn!("Writing ACL file for ACL SAVE: {error}");
        CommandError::text_static(
            "ERR There was an error trying to save the ACLs. Please check the server logs for more information",
        )
    })?;
    group_users::note_save(&mut cx.core, &saved);
    cx.reply.ok();
    Ok(())
}
