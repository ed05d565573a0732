//! ACL: the users of the node (`users`), their files, and what was refused (`log`).

pub mod log;
mod users;

use crate::base::hex;
use crate::base::random::fill_secret;
use crate::commands::data::arguments::unknown_form;
use crate::engine::accounts::rights::Request;
use crate::engine::arguments::integer;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait, category};
use crate::engine::table::table;
use crate::resp::{Args, ArgsBuf};

const PASSWORD_BITS: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;

const ANYBODY: Flags = Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE);
const ADMIN: Flags = ANYBODY.and(Flags::ADMIN);

const ACL: CommandRow = CommandRow {
    name: "acl",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "6.0.0",
    summary: "The users of the node and their rights.",
    complexity: "Depends on subcommand.",
    syntax: "",
    run: Run::Container,
};
const SUB: CommandRow = CommandRow { arity: Arity::Exactly(2), flags: ADMIN, complexity: "O(1)", ..ACL };
const OF_ALL_USERS: CommandRow = CommandRow { complexity: "O(N) where N is the number of users", ..SUB };

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    ACL,
    CommandRow {
        name: "acl|cat",
        arity: Arity::AtLeast(2),
        flags: ANYBODY,
        traits: &[Trait::OnlyReports],
        summary: "Lists the categories of commands, or the commands of one.",
        syntax: "[category]",
        run: Run::OnConnection(categories),
        ..SUB
    },
    CommandRow {
        name: "acl|deluser",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::SecretArguments, Trait::Audited],
        summary: "Deletes users and closes their connections.",
        complexity: "O(N) where N is the number of clients",
        syntax: "username [username ...]",
        run: Run::OnFirstCore(users::delete),
        ..SUB
    },
    CommandRow {
        name: "acl|dryrun",
        arity: Arity::AtLeast(4),
        since: "7.0.0",
        summary: "Says whether a user may run a command, without running it.",
        syntax: "username command [arg [arg ...]]",
        run: Run::OnConnection(dry_run),
        ..SUB
    },
    CommandRow {
        name: "acl|genpass",
        arity: Arity::AtLeast(2),
        flags: ANYBODY,
        summary: "Returns a random password.",
        syntax: "[bits]",
        run: Run::OnConnection(generate_password),
        ..SUB
    },
    CommandRow {
        name: "acl|getuser",
        arity: Arity::Exactly(3),
        traits: &[Trait::SecretArguments],
        summary: "Returns the rules of a user.",
        complexity: "O(N) where N is the number of rules of the user",
        syntax: "username",
        run: Run::OnConnection(users::get),
        ..SUB
    },
    CommandRow {
        name: "acl|list",
        summary: "Returns all users as lines of an ACL file.",
        run: Run::OnConnection(users::list),
        ..OF_ALL_USERS
    },
    CommandRow {
        name: "acl|load",
        flags: ADMIN,
        traits: &[Trait::Audited],
        summary: "Replaces all users with those of the ACL file.",
        run: Run::OnFirstCore(users::load),
        ..OF_ALL_USERS
    },
    CommandRow {
        name: "acl|log",
        arity: Arity::AtLeast(2),
        flags: ADMIN,
        summary: "Lists the latest requests and logins that were refused.",
        complexity: "O(N) where N is the number of entries returned",
        syntax: "[count | RESET]",
        run: Run::OnFirstCore(log::show),
        ..SUB
    },
    CommandRow {
        name: "acl|save",
        traits: &[Trait::Audited],
        summary: "Writes all users to the ACL file.",
        run: Run::OnFirstCore(users::save),
        ..OF_ALL_USERS
    },
    CommandRow {
        name: "acl|setuser",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::SecretArguments, Trait::Audited],
        summary: "Creates a user or changes its rules.",
        complexity: "O(N) where N is the number of rules of the user",
        syntax: "username [rule [rule ...]]",
        run: Run::OnFirstCore(users::set),
        ..SUB
    },
    CommandRow {
        name: "acl|users",
        summary: "Lists the names of all users.",
        run: Run::OnConnection(users::names),
        ..OF_ALL_USERS
    },
    CommandRow {
        name: "acl|whoami",
        flags: ANYBODY,
        traits: &[Trait::OnlyReports],
        summary: "Returns the name of the connection's user.",
        run: Run::OnConnection(who_am_i),
        ..SUB
    },
    CommandRow {
        name: "acl|help",
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Explains the subcommands of ACL.",
        run: Run::OnConnection(help),
        ..SUB
    },
];

/// The argument of a subcommand that has one at most.
fn optional_argument<'a>(args: &Args<'a>) -> Result<Option<&'a [u8]>, CommandError> {
    if args.len() <= 3 { Ok(args.get(2)) } else { Err(unknown_form(args, "ACL")) }
}

/// ACL CAT [category].
fn categories(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let names: Vec<&str> = match optional_argument(args)? {
        None => crate::engine::spec::categories().map(|name| &name[1..]).collect(),
        Some(name) => {
            let unknown = || CommandError::quoting("ERR Unknown category '", &name[..name.len().min(128)], "'");
            table().in_category(category(name).ok_or_else(unknown)?).map(|command| command.spec().name).collect()
        }
    };
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(name.as_bytes()));
    Ok(())
}

/// ACL DRYRUN username command [arg ...], in the database that the caller has selected.
fn dry_run(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let accounts = &cx.core.view.accounts;
    let user = accounts.find(&args[2]).ok_or_else(|| CommandError::quoting("ERR User '", &args[2], "' not found"))?;
    let words: ArgsBuf = args.iter().skip(3).collect();
    let words = words.as_args();
    let command = table().find_request(&words);
    let command = command.ok_or_else(|| CommandError::quoting("ERR Command '", &args[3], "' not found"))?;
    if !command.spec().arity.accepts(words.len()) {
        return Err(CommandError::WrongArity(command.spec().name.into()));
    }
    let request = Request::new(command, words, cx.caller.db, &cx.core.view.config);
    match accounts.get(user).rights.check(&request) {
        Ok(()) => cx.reply.ok(),
        Err(denial) => cx.reply.bulk(&denial.explanation(&args[2], &request)),
    }
    Ok(())
}

/// ACL GENPASS [bits]: one hexadecimal digit for every four bits, from the kernel's generator.
fn generate_password(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let bits = optional_argument(args)?.map_or(Ok(PASSWORD_BITS), integer)?;
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(CommandError::formatted(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
             {PASSWORD_BITS_MAX}"
        )));
    }
    let digits_count = (bits as usize).div_ceil(4);
    let (mut bytes, mut digits) = (vec![0; digits_count.div_ceil(2)], Vec::new());
    fill_secret(&mut bytes).map_err(|error| CommandError::formatted(format!("ERR No random bytes: {error}")))?;
    hex::encode(&bytes, &mut digits);
    cx.reply.bulk(&digits[..digits_count]);
    Ok(())
}

/// ACL WHOAMI.
fn who_am_i(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.bulk(&cx.core.view.accounts.get(cx.caller.user).name);
    Ok(())
}

/// ACL HELP.
fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "ACL",
        &[
            "CAT [<category>]",
            "    List the categories of commands, or the commands of one.",
            "DELUSER <username> [<username> ...]",
            "    Delete users and close their connections.",
            "DRYRUN <username> <command> [<arg> ...]",
            "    Say whether the user may run the command, without running it.",
            "GENPASS [<bits>]",
            "    Return a random password. The default is 256 bits.",
            "GETUSER <username>",
            "    Return the rules of a user.",
            "LIST",
            "    Return all users as lines of an ACL file.",
            "LOAD",
            "    Replace all users with those of the ACL file.",
            "LOG [<count> | RESET]",
            "    List or forget the latest requests and logins that were refused.",
            "SAVE",
            "    Write all users to the ACL file.",
            "SETUSER <username> [<rule> ...]",
            "    Create a user or change its rules.",
            "USERS",
            "    List the names of all users.",
            "WHOAMI",
            "    Return the name of this connection's user.",
        ],
    );
    Ok(())
}
