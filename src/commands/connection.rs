//! Commands about the connection itself: who speaks, which protocol, which database.
//!
//! They run on the connection's core and touch nothing but the client, save RESET of a monitor, which every core must
//! learn of. CLIENT stands in `clients`.

use crate::acl::{DEFAULT_USER, MEMBER_USER, PasswordDigest};
use crate::base::number::parse_i64;
use crate::base::version::REDIS_VERSION;
use crate::commands::data::fields::{bulk_field, integer_field};
use crate::engine::access;
use crate::engine::accounts::UserId;
use crate::engine::accounts::log::{Reason, RefusalContext};
use crate::engine::arguments::int;
use crate::engine::client::{CloseReason, check_name};
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::{Args, RespVersion};

/// Works before AUTH and while the node loads, runs a script or has lost its primary; never from a script.
const ALWAYS: Flags =
    Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE).and(Flags::FAST).and(Flags::NO_AUTH).and(Flags::ALLOW_BUSY);
const ANY_TIME: Flags = Flags::LOADING.and(Flags::STALE).and(Flags::FAST);

const CONNECTION: CommandRow = CommandRow {
    name: "",
    arity: Arity::AtLeast(1),
    flags: ALWAYS,
    traits: &[],
    keys: Keys::None,
    group: Group::Connection,
    since: "1.0.0",
    summary: "",
    complexity: "O(1)",
    syntax: "",
    run: Run::OnConnection(ping),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "ping",
        flags: Flags::FAST.and(Flags::UNORDERED),
        traits: &[Trait::AllowedWhileSubscribed, Trait::ChecksHealth, Trait::OnlyReports],
        summary: "Answers PONG, or the message.",
        syntax: "[message]",
        ..CONNECTION
    },
    CommandRow {
        name: "echo",
        arity: Arity::Exactly(2),
        flags: ANY_TIME.and(Flags::UNORDERED),
        traits: &[Trait::OnlyReports],
        summary: "Answers the message.",
        syntax: "message",
        run: Run::OnConnection(echo),
        ..CONNECTION
    },
    CommandRow {
        name: "select",
        arity: Arity::Exactly(2),
        flags: ANY_TIME.and(Flags::ALLOW_BUSY).and(Flags::UNORDERED),
        traits: &[Trait::SetsUpConnection, Trait::SelectsDatabase],
        summary: "Moves the connection to another database.",
        syntax: "index",
        run: Run::OnConnection(select),
        ..CONNECTION
    },
    CommandRow {
        name: "auth",
        arity: Arity::AtLeast(2),
        traits: &[Trait::SecretArguments],
        summary: "Proves who the client is.",
        complexity: "O(N) where N is the number of passwords of the user",
        syntax: "[username] password",
        run: Run::OnConnection(auth),
        ..CONNECTION
    },
    CommandRow {
        name: "hello",
        traits: &[Trait::SecretLogin],
        since: "6.0.0",
        summary: "Chooses the protocol version and describes the server.",
        syntax: "[protover [AUTH username password] [SETNAME clientname]]",
        run: Run::OnConnection(hello),
        ..CONNECTION
    },
    CommandRow {
        name: "quit",
        traits: &[Trait::NeverQueued, Trait::ClosesConnection, Trait::AllowedWhileSubscribed],
        summary: "Closes the connection once its replies are sent.",
        run: Run::OnConnection(quit),
        ..CONNECTION
    },
    CommandRow {
        name: "reset",
        arity: Arity::Exactly(1),
        traits: &[Trait::NeverQueued, Trait::ResetsConnection, Trait::AllowedWhileSubscribed],
        since: "6.2.0",
        summary: "Puts the connection back into the state of a new one.",
        run: Run::OnConnection(reset),
        ..CONNECTION
    },
];

/// PING [message].
fn ping(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let listens = cx.caller.resp == RespVersion::V2 && cx.client().is_listening();
    match args.len() {
        1 | 2 if listens => {
            // It looks like a message, as everything that such a client reads.
            cx.reply.array(2);
            cx.reply.bulk(b"pong");
            cx.reply.bulk(args.get(1).unwrap_or_default());
        }
        1 => cx.reply.simple("PONG"),
        2 => cx.reply.bulk(&args[1]),
        _ => return Err(CommandError::WrongArity("ping".into())),
    }
    Ok(())
}

/// ECHO message.
fn echo(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    cx.reply.bulk(&args[1]);
    Ok(())
}

/// SELECT index.
fn select(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let index = int(&args[1])?;
    if index != 0 && cx.core.view.config.is_cluster_of_one_database() {
        return Err(CommandError::text_static("ERR SELECT is not allowed in cluster mode"));
    }
    let index = u32::try_from(index).ok().filter(|index| *index < cx.core.view.config.databases_count());
    // Databases are numbered with 16 bits; `databases` beyond that cannot be selected.
    let db = index.and_then(|index| u16::try_from(index).ok()).ok_or(CommandError::InvalidDbIndex)?;
    cx.client().db = db;
    cx.reply.ok();
    Ok(())
}

/// AUTH [username] password.
fn auth(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    match args.len() {
        2 if cx.core.view.accounts.default_user().passwords.is_none()
            && !cx.core.view.config.is_own_secret(&args[1]) =>
        {
            Err(CommandError::text_static(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
            ))
        }
        2 => authenticate(cx, &args[0], DEFAULT_USER, &args[1]),
        3 => authenticate(cx, &args[0], &args[1], &args[2]),
        _ => Err(CommandError::Syntax),
    }?;
    cx.reply.ok();
    Ok(())
}

/// Logs the client in. If that fails, it stays the user that it was. `command` is the name for ACL LOG.
fn authenticate(cx: &mut Context<'_>, command: &[u8], name: &[u8], password: &[u8]) -> CommandResult {
    let view = &cx.core.view;
    let has_ticket = name == MEMBER_USER && view.cluster.replica_tickets.contains(&PasswordDigest::of(password));
    let by_password = || view.accounts.authenticate(name, password, &view.config);
    let Some(user) = has_ticket.then_some(UserId::MEMBER).or_else(by_password) else {
        let place = if cx.caller.must_not_wait { RefusalContext::Transaction } else { RefusalContext::Alone };
        access::report_login(cx.core, cx.caller.client, Reason::Password, name, command, place);
        return Err(CommandError::WrongPass);
    };
    let client = cx.client();
    (client.user, client.authenticated) = (user, true);
    Ok(())
}

/// What HELLO's arguments ask for.
struct Greeting<'a> {
    version: Option<RespVersion>,
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

/// HELLO [protover [AUTH username password] [SETNAME clientname]]: nothing is changed unless all of it is right.
fn hello(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let greeting = greeting(args)?;
    if let Some((user, password)) = greeting.credentials {
        authenticate(cx, &args[0], user, password)?;
    }
    let client = cx.client();
    if !client.authenticated {
        return Err(CommandError::text_static(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = greeting.name {
        client.name = name.to_vec();
    }
    if let Some(version) = greeting.version {
        client.resp = version;
        cx.reply.set_version(version);
    }
    describe_server(cx);
    Ok(())
}

fn greeting<'a>(args: &Args<'a>) -> Result<Greeting<'a>, CommandError> {
    let mut greeting = Greeting { version: None, credentials: None, name: None };
    if let Some(version) = args.get(1) {
        greeting.version = Some(match parse_i64(version) {
            Some(2) => RespVersion::V2,
            Some(3) => RespVersion::V3,
            Some(_) => return Err(CommandError::text_static("NOPROTO unsupported protocol version")),
            None => return Err(CommandError::text_static("ERR Protocol version is not an integer or out of range")),
        });
    }
    let mut at = 2;
    while let Some(option) = args.get(at) {
        if let (true, Some(user), Some(password)) =
            (option.eq_ignore_ascii_case(b"auth"), args.get(at + 1), args.get(at + 2))
        {
            greeting.credentials = Some((user, password));
            at += 3;
        } else if let (true, Some(name)) = (option.eq_ignore_ascii_case(b"setname"), args.get(at + 1)) {
            check_name(name, b"Client names")?;
            greeting.name = Some(name);
            at += 2;
        } else {
            return Err(CommandError::quoting("ERR Syntax error in HELLO option '", option, "'"));
        }
    }
    Ok(greeting)
}

/// HELLO's answer.
fn describe_server(cx: &mut Context<'_>) {
    let id = cx.caller.client.id as i64;
    let mode = if cx.core.view.config.cluster_enabled { "cluster" } else { "standalone" };
    let role = if cx.core.view.replication.role.is_replica() { "replica" } else { "master" };
    let proto = if cx.reply.version() == RespVersion::V3 { 3 } else { 2 };
    let zone = &cx.core.view.config.availability_zone;
    let reply = &mut cx.reply;
    reply.map(7 + usize::from(!zone.is_empty()));
    bulk_field(reply, "server", "redis");
    bulk_field(reply, "version", REDIS_VERSION);
    integer_field(reply, "proto", proto);
    integer_field(reply, "id", id);
    bulk_field(reply, "mode", mode);
    bulk_field(reply, "role", role);
    reply.bulk(b"modules");
    super::server::modules::write_list(reply);
    if !zone.is_empty() {
        bulk_field(reply, "availability_zone", zone);
    }
}

/// QUIT.
fn quit(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.ok();
    let index = cx.caller.client.index;
    cx.core.effects.push(Effect::Close { index, reason: CloseReason::AfterReply });
    Ok(())
}

/// RESET: also out of MONITOR. The library's name stays, as it still describes what is at the other end.
fn reset(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let open = cx.core.view.accounts.is_open();
    let monitored = cx.client().monitor;
    // It stays the receiver of the invalidations that others redirect to it.
    let is_receiver = cx.core.clients.caching.redirects.has_receiver(cx.caller.client.id);
    if std::mem::replace(&mut cx.client().has_footprint, is_receiver) {
        let client = cx.caller.client;
        cx.core.effects.push(Effect::Left(client));
    }
    cx.client().reset(open);
    if monitored {
        let client = cx.caller.client;
        cx.core.effects.push(Effect::MonitorLeft(client));
    }
    cx.reply.set_version(RespVersion::V2);
    cx.reply.simple("RESET");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn read(line: &str) -> Result<(), String> {
        let args = ArgsBuf::from_iter(line.split(' '));
        greeting(&args.as_args()).map(|_| ()).map_err(|error| error.text().into_owned())
    }

    #[test]
    fn hello_names_what_it_does_not_understand() {
        assert_eq!(read("hello"), Ok(()));
        assert_eq!(read("hello 3 auth a b setname c"), Ok(()));
        assert_eq!(read("hello 4").unwrap_err(), "NOPROTO unsupported protocol version");
        assert_eq!(read("hello x").unwrap_err(), "ERR Protocol version is not an integer or out of range");
        assert_eq!(read("hello 3 auth a").unwrap_err(), "ERR Syntax error in HELLO option 'auth'");
        assert_eq!(read("hello 3 setname").unwrap_err(), "ERR Syntax error in HELLO option 'setname'");
        let refused = "ERR Client names cannot contain spaces, newlines or special characters.";
        assert_eq!(read("hello 3 setname \u{7f}").unwrap_err(), refused);
    }
}
