//! MIGRATE. The handler reads the options and leaves a job (see `engine::key_moves`).

use crate::engine::arguments::{integer, is_word};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::key_locks::{Login, MoveOptions};
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::keyspace::Lookup;
use crate::resp::Args;

/// The time limit in place of one that is none.
const TIMEOUT_MS_DEFAULT: u64 = 1000;

/// The options begin here.
const OPTIONS_FROM: usize = 6;

/// What stands behind the time limit, and where the keys are among the arguments.
#[derive(Default)]
struct Options {
    copy: bool,
    replace: bool,
    login: Option<Login>,
    first_key: usize,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Options, CommandError> {
        let mut options = Options { first_key: 3, ..Options::default() };
        let mut at = OPTIONS_FROM;
        let word = |at: usize| args.get(at).map(<[u8]>::to_vec).ok_or(CommandError::Syntax);
        while let Some(option) = args.get(at) {
            if is_word(option, "COPY") {
                options.copy = true;
            } else if is_word(option, "REPLACE") {
                options.replace = true;
            } else if is_word(option, "AUTH") {
                // A user that an AUTH2 before it has named stays, as in Redis.
                let user = options.login.take().and_then(|login| login.user);
                options.login = Some(Login { user, password: word(at + 1)? });
                at += 1;
            } else if is_word(option, "AUTH2") {
                options.login = Some(Login { user: Some(word(at + 1)?), password: word(at + 2)? });
                at += 2;
            } else if is_word(option, "KEYS") {
                if !args[3].is_empty() {
                    return Err(CommandError::text_static(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                options.first_key = at + 1;
                break;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(options)
    }

    /// The arguments that are keys.
    fn keys<'a>(&self, args: &Args<'a>) -> impl Iterator<Item = &'a [u8]> {
        let count = if self.first_key > OPTIONS_FROM { usize::MAX } else { 1 };
        args.iter().skip(self.first_key).take(count)
    }
}

/// MIGRATE host port key|"" destination-db timeout [COPY] [REPLACE] [AUTH password | AUTH2 username password]
/// [KEYS key [key ...]]: `NOKEY` when none of the keys is there.
fn migrate(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let options = Options::parse(args)?;
    let timeout_ms = integer(&args[5])?;
    let target_db = integer(&args[4])?;
    let timeout_ms = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0).unwrap_or(TIMEOUT_MS_DEFAULT);
    let db = cx.db();
    let mut keys: Vec<Box<[u8]>> = Vec::new();
    for name in options.keys(args) {
        let key = cx.key(name);
        if cx.core.keyspace.inspect(db, key, Lookup::Touching).is_some() {
            keys.push(name.into());
        }
    }
    if keys.is_empty() {
        cx.reply.simple("NOKEY");
        return Ok(());
    }
    if cx.caller.must_not_wait {
        return Err(CommandError::text_static("ERR Command not allowed inside a transaction"));
    }
    let order = MoveOptions {
        host: args[1].to_vec(),
        port: args[2].to_vec(),
        db: target_db,
        timeout_ms,
        copies: options.copy,
        replaces: options.replace,
        login: options.login,
    };
    cx.core.key_users.key_moves.begin(order, db, keys);
    Ok(())
}

/// The keys: the third argument, or those behind KEYS; none where both are given, which the handler refuses.
fn find_keys(args: &Args<'_>, found: &mut Vec<usize>) -> Result<(), CommandError> {
    let mut at = OPTIONS_FROM;
    while let Some(option) = args.get(at) {
        if is_word(option, "KEYS") {
            if args[3].is_empty() {
                found.extend(at + 1..args.len());
            }
            return Ok(());
        }
        at += match () {
            () if is_word(option, "AUTH") => 2,
            () if is_word(option, "AUTH2") => 3,
            () => 1,
        };
    }
    found.push(3);
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "migrate",
    arity: Arity::AtLeast(6),
    flags: Flags::WRITE.and(Flags::DANGEROUS).and(Flags::LATE),
    traits: &[Trait::MovesKeys, Trait::SecretTargetLogin],
    keys: Keys::AtOrBehind {
        at: 3,
        word: "KEYS",
        from: -2,
        finder: find_keys,
        access: Access::TAKE,
        behind: Access::TAKE_INCOMPLETE,
    },
    group: Group::Generic,
    since: "2.6.0",
    summary: "Moves keys to another node.",
    complexity: "O(N) in the size of the values, here and at the target",
    syntax: "host port <key | \"\"> destination-db timeout [COPY] [REPLACE] [AUTH password | AUTH2 <username password>] [KEYS key [key ...]]",
    run: Run::OnOwner(migrate),
}];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn args(line: &str) -> ArgsBuf {
        line.split(' ').map(|word| if word == "''" { "" } else { word }).collect()
    }

    #[test]
    fn keys_are_found_where_they_are_served() {
        for (line, indexes) in [
            ("migrate h 1 k 0 9", &[3][..]),
            ("migrate h 1 '' 0 9 COPY keys a b", &[8, 9]),
            ("migrate h 1 '' 0 9 AUTH keys KEYS a", &[9]),
            ("migrate h 1 '' 0 9 AUTH2 keys keys KEYS a keys", &[10, 11]),
            ("migrate h 1 '' 0 9 KEYS", &[]),
            ("migrate h 1 k 0 9 KEYS a", &[]),
            ("migrate h 1 k 0 9 AUTH", &[3]),
            ("migrate h 1 k 0 9 NONSENSE KEYS", &[]),
        ] {
            let mut found = Vec::new();
            assert_eq!(find_keys(&args(line).as_args(), &mut found), Ok(()));
            assert_eq!(found, indexes, "{line}");
        }
    }

    #[test]
    fn options_are_read_in_any_order() {
        let read = |line: &str| Options::parse(&args(line).as_args());
        let options = read("migrate h 1 '' 0 9 replace auth2 u p COPY keys a").unwrap();
        assert!(options.copy && options.replace && options.first_key == 12);
        assert_eq!(options.login, Some(Login { user: Some(b"u".to_vec()), password: b"p".to_vec() }));
        let both = read("migrate h 1 k 0 9 auth2 u p auth q").unwrap();
        assert_eq!(both.login, Some(Login { user: Some(b"u".to_vec()), password: b"q".to_vec() }));
        assert_eq!(both.first_key, 3);
        for line in ["migrate h 1 k 0 9 auth", "migrate h 1 k 0 9 auth2 u", "migrate h 1 k 0 9 x"] {
            assert_eq!(read(line).err(), Some(CommandError::Syntax), "{line}");
        }
        assert!(read("migrate h 1 k 0 9 keys a").err().unwrap().text().starts_with("ERR When using MIGRATE KEYS"));
    }
}
