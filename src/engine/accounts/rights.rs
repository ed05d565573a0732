//! What one user may do, compiled, and the check of a request against it.

use std::collections::BTreeSet;

use super::commands::AllowedCommands;
use super::log::Reason;
use super::patterns::KeyPatterns;
use crate::acl::{KeyUse, Selector, User};
use crate::base::glob;
use crate::base::number::parse_i64;
use crate::config::Config;
use crate::engine::arguments::is_word;
use crate::engine::error::CommandError;
use crate::engine::keys::{access_at, key_indexes};
use crate::engine::spec::{CommandSpec, Flags, Group, Keys, Trait};
use crate::engine::table::CommandId;
use crate::resp::Args;

/// A request with the right number of arguments.
pub struct Request<'a> {
    command: CommandId,
    args: Args<'a>,
    /// The database in which it would run.
    db: u16,
    /// How many databases the node has. A request that names another one fails anyway.
    databases_count: u32,
}

impl<'a> Request<'a> {
    #[inline]
    pub fn new(command: CommandId, args: Args<'a>, db: u16, config: &Config) -> Request<'a> {
        Request { command, args, db, databases_count: config.databases_count() }
    }
}

/// Why a request is refused, with the index of the argument at fault. If several selectors refuse, the greatest denial
/// is reported: that of the selector which came closest to allowing the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// 0 if the request does not name the database.
    Database(usize),
    Command,
    Key(usize),
    Channel(usize),
}

/// The compiled selectors of a user.
pub struct Rights {
    root: Grant,
    others: Vec<Grant>,
}

/// A compiled selector. `None` allows all.
struct Grant {
    commands: AllowedCommands,
    keys: Option<KeyPatterns>,
    channels: Option<Vec<Vec<u8>>>,
    databases: Option<BTreeSet<u32>>,
}

impl Rights {
    pub fn compile(user: &User) -> Rights {
        Rights { root: Grant::compile(&user.root), others: user.selectors.iter().map(Grant::compile).collect() }
    }

    /// # Errors
    /// No selector allows the whole request.
    pub fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        let Err(mut closest) = self.root.check(request) else { return Ok(()) };
        for grant in &self.others {
            let Err(denial) = grant.check(request) else { return Ok(()) };
            closest = closest.max(denial);
        }
        Err(closest)
    }

    /// Whether a selector allows the request and may read every key, as SORT needs for BY and GET.
    pub fn allows_reading_any_key(&self, request: &Request<'_>) -> bool {
        let reads_all = |grant: &Grant| grant.keys.as_ref().is_none_or(|keys| keys.allow_every_key(KeyUse::READ));
        self.grants().any(|grant| reads_all(grant) && grant.check(request).is_ok())
    }

    /// Whether a selector allows the request and may read this key, which the request does not name.
    pub fn allows_reading(&self, request: &Request<'_>, key: &[u8]) -> bool {
        let reads = |grant: &Grant| grant.keys.as_ref().is_none_or(|keys| keys.allow(key, KeyUse::READ));
        self.grants().any(|grant| reads(grant) && grant.check(request).is_ok())
    }

    /// Whether a selector allows the request, and this use of every key that begins with one of the prefixes.
    pub fn allows_prefixes(&self, request: &Request<'_>, prefixes: &[Box<[u8]>], wanted: KeyUse) -> bool {
        let covers = |keys: &KeyPatterns| prefixes.iter().all(|prefix| keys.allow_prefix(prefix, wanted));
        self.grants().any(|grant| grant.keys.as_ref().is_none_or(covers) && grant.check(request).is_ok())
    }

    /// Whether a client may stay subscribed to a channel or pattern.
    pub fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.grants().any(|grant| grant.allows_channel(name, is_pattern))
    }

    fn grants(&self) -> impl Iterator<Item = &Grant> {
        std::iter::once(&self.root).chain(&self.others)
    }
}

impl Grant {
    fn compile(selector: &Selector) -> Grant {
        Grant {
            commands: AllowedCommands::compile(selector),
            keys: selector.keys.as_deref().map(KeyPatterns::compile),
            channels: selector.channels.clone(),
            databases: selector.databases.clone(),
        }
    }

    #[inline]
    fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        let (spec, args) = (request.command.spec(), &request.args);
        if let Some(at) = self.databases.as_ref().and_then(|allowed| forbidden_database(allowed, request)) {
            return Err(Denial::Database(at));
        }
        if !self.commands.contain(request.command, args) {
            return Err(Denial::Command);
        }
        if let Some(at) = self.keys.as_ref().and_then(|patterns| forbidden_key(patterns, spec, args)) {
            return Err(Denial::Key(at));
        }
        match spec.group {
            Group::PubSub => self.forbidden_channel(spec, args).map_or(Ok(()), |at| Err(Denial::Channel(at))),
            _ => Ok(()),
        }
    }

    fn forbidden_channel(&self, spec: &CommandSpec, args: &Args<'_>) -> Option<usize> {
        let mut places = match () {
            () if spec.is_publish() => 1..2,
            () if spec.has(Trait::Subscribes) => 1..args.len(),
            () => return None,
        };
        places.find(|at| !self.allows_channel(&args[*at], spec.has(Trait::TakesPatterns)))
    }

    /// A pattern must be one of the rules letter for letter, because it may match more than the rule that matches it.
    fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let allows = |glob: &Vec<u8>| if is_pattern { glob == name } else { glob::matches(glob, name, false) };
        self.channels.as_ref().is_none_or(|globs| globs.iter().any(allows))
    }
}

/// The index of the first key that the patterns do not allow. If the keys cannot be found, the handler fails too.
#[inline]
fn forbidden_key(patterns: &KeyPatterns, spec: &CommandSpec, args: &Args<'_>) -> Option<usize> {
    let is_forbidden = |at: &usize| {
        let access = access_at(spec, args, *at);
        args.get(*at).is_some_and(|key| !patterns.allow(key, access.key_use())) && access.is_key()
    };
    match spec.keys {
        Keys::None => None,
        Keys::At(at, _) => Some(at).filter(is_forbidden),
        _ => key_indexes(spec, args).unwrap_or_default().into_iter().find(is_forbidden),
    }
}

/// The index of the argument that names a database which is not allowed, or 0 if the request uses one without naming it.
#[cold]
fn forbidden_database(allowed: &BTreeSet<u32>, request: &Request<'_>) -> Option<usize> {
    let (spec, args) = (request.command.spec(), &request.args);
    let named: Vec<usize> = match () {
        () if spec.has(Trait::HasStatusForm) && args.get(2).is_some_and(|word| is_word(word, "STATUS")) => Vec::new(),
        () if spec.has(Trait::UsesAllDatabases) => {
            return (0..request.databases_count).any(|db| !allowed.contains(&db)).then_some(0);
        }
        () if spec.has(Trait::SelectsDatabase) => vec![1],
        () if spec.has(Trait::SwapsDatabases) => vec![1, 2],
        () => spec.footprint().databases_in(args),
    };
    let is_forbidden = |at: &usize| {
        let db = parse_i64(&args[*at]).and_then(|db| u32::try_from(db).ok());
        db.is_some_and(|db| db < request.databases_count && !allowed.contains(&db))
    };
    let of_own = (uses_selected_database(spec) && !allowed.contains(&u32::from(request.db))).then_some(0);
    named.into_iter().find(is_forbidden).or(of_own)
}

fn uses_selected_database(spec: &CommandSpec) -> bool {
    let has_keys = !matches!(spec.keys, Keys::None | Keys::SlotNumber(_)) && spec.group != Group::PubSub;
    let is_about_data = spec.flags.has_any(Flags::WRITE.and(Flags::READONLY).and(Flags::KEYSPACE));
    !spec.has(Trait::SwapsDatabases) && (has_keys || is_about_data || spec.categories().contains(&"@keyspace"))
}

impl Denial {
    pub fn reason(self) -> Reason {
        match self {
            Denial::Database(_) => Reason::Database,
            Denial::Command => Reason::Command,
            Denial::Key(_) => Reason::Key,
            Denial::Channel(_) => Reason::Channel,
        }
    }

    /// The command, key, channel or database that is refused.
    pub fn object<'a>(self, request: &Request<'a>) -> &'a [u8] {
        match self {
            Denial::Command | Denial::Database(0) => request.command.spec().name.as_bytes(),
            Denial::Database(at) | Denial::Key(at) | Denial::Channel(at) => request.args.get(at).unwrap_or_default(),
        }
    }

    /// The sentence of ACL DRYRUN.
    pub fn explanation(self, username: &[u8], request: &Request<'_>) -> Vec<u8> {
        let (before, after) = match self {
            Denial::Database(_) => ("access database ", ""),
            Denial::Command => ("run the '", "' command"),
            Denial::Key(_) => ("access the '", "' key"),
            Denial::Channel(_) => ("access the '", "' channel"),
        };
        [b"User ", username, b" has no permissions to ", before.as_bytes(), self.object(request), after.as_bytes()]
            .concat()
    }

    /// The sentence for the client. It names no key, because clients log errors.
    pub fn text(self, username: &[u8], request: &Request<'_>) -> Vec<u8> {
        match self {
            Denial::Database(_) => b"No permissions to access database".to_vec(),
            Denial::Command => self.explanation(username, request),
            Denial::Key(_) => b"No permissions to access a key".to_vec(),
            Denial::Channel(_) => b"No permissions to access a channel".to_vec(),
        }
    }

    /// The reply to the request.
    #[cold]
    pub fn error(self, username: &[u8], request: &Request<'_>) -> CommandError {
        CommandError::Text([b"NOPERM ", &self.text(username, request)[..]].concat().into())
    }

    /// The reply to a command of a transaction that was allowed when it was queued.
    #[cold]
    pub fn error_at_exec(self) -> CommandError {
        let reason = match self {
            Denial::Database(_) => "",
            Denial::Command => " to execute the command or subcommand",
            Denial::Key(_) => " to touch the specified keys",
            Denial::Channel(_) => " to access one of the channels used as arguments",
        };
        CommandError::formatted(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
             is no longer allowed for the following reason: no permission{reason}"
        ))
    }
}
