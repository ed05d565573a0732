//! The FT commands. All run on core 0, which has the catalog, except for the queries of `local`.
//! `definitions` and `vocabulary` change that, `queries` starts
//! jobs, `settings` is FT.CONFIG, and `shards` has the two commands that nodes send each other. Suggestions are keys, so their
//! commands are among the data commands. `series` has the commands of time series that need the same jobs.

mod definitions;
pub mod local;
mod queries;
pub mod series;
mod settings;
mod shards;
mod vocabulary;

use crate::acl::KeyUse;
use crate::engine::access;
use crate::engine::accounts::UserId;
use crate::engine::accounts::rights::Request;
use crate::engine::context::FirstContext;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::node_search::{Attempt, Errand};
use crate::engine::origin::{Check, Origin};
use crate::engine::row::{CommandRow, Run};
use crate::engine::rules;
use crate::engine::search;
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::engine::table::table;
use crate::resp::{Args, RespVersion};
use crate::search::catalog::Version;
use crate::search::error::SearchError;
use crate::search::job::{Asker, ClusterCall, Job, Subject};
use crate::search::plan::Defaults;
use crate::search::schema::Definition;

/// A search command, and whom it runs for.
struct SearchCall<'a> {
    args: Args<'a>,
    user: UserId,
    resp: RespVersion,
    defaults: Defaults,
    attempt: Attempt,
    /// A replica has sent it for its client.
    is_forwarded: bool,
}

impl<'a> SearchCall<'a> {
    /// The running command, for its own client.
    fn new(cx: &mut FirstContext<'_>, args: &Args<'a>) -> SearchCall<'a> {
        let mut attempt = std::mem::take(&mut cx.core.node_mut().search.attempt);
        if attempt.earlier_count == 0 {
            attempt.begun_ns = cx.core.stats.last_instant_ns;
        }
        let defaults = defaults_of(&cx.core);
        SearchCall { args: *args, user: cx.caller.user, resp: cx.caller.resp, defaults, attempt, is_forwarded: false }
    }

    /// As [`may_use`].
    fn may_use(&self, cx: &FirstContext<'_>, definition: &Definition, key_use: KeyUse) -> bool {
        may_use(&cx.core, (cx.caller.origin, self.user), self.args, definition, key_use)
    }

    /// Fails unless there is an index or alias with this name, and [`SearchCall::may_use`] allows it.
    fn check_rights(&self, cx: &mut FirstContext<'_>, name: &[u8], key_use: KeyUse) -> CommandResult {
        let command = || table().find_recorded(&self.args[0], None).map_or("", |command| command.spec().name);
        let found = cx.core.node().search.catalog.find(name);
        let definition = found.map_err(|_| SearchError::unknown_index(command(), name))?.definition;
        if self.may_use(cx, definition, key_use) {
            return Ok(());
        }
        let prefixes = definition.prefixes.clone();
        Err(self.deny(cx, &prefixes))
    }

    /// Returns the error for an index with these prefixes that the user may not use. ACL LOG gets them as patterns.
    fn deny(&self, cx: &mut FirstContext<'_>, prefixes: &[Box<[u8]>]) -> CommandError {
        let patterns: Vec<Vec<u8>> = prefixes.iter().map(|prefix| [prefix, &b"*"[..]].concat()).collect();
        access::report_keys(&mut cx.core, self.user, &cx.caller, patterns.join(&b' '));
        CommandError::text_static("NOPERM User does not have the required permissions to query the index")
    }

    /// Comes before a reply from this node's own catalog, which a replica without data lacks.
    fn prepare_listing(&self, cx: &mut FirstContext<'_>) -> CommandResult {
        if rules::lacks_data(&cx.core) { Err(CommandError::Loading) } else { self.exchange_first(cx) }
    }

    /// In a cluster, puts the command off until the primaries have exchanged their catalogs, unless they just have.
    fn exchange_first(&self, cx: &mut FirstContext<'_>) -> CommandResult {
        let is_due =
            cx.core.view.cluster.enabled && !cx.core.view.replication.role.is_replica() && !self.attempt.has_exchanged;
        if is_due && search::may_defer(&cx.core) { self.run(cx, Job::exchange(None), None).map(drop) } else { Ok(()) }
    }

    /// As [`search::begin`].
    fn run(&self, cx: &mut FirstContext<'_>, job: Job, timeout_ms: Option<u64>) -> Result<bool, CommandError> {
        search::begin(
            cx,
            Errand { job, timeout_ms, forwarded_in: self.is_forwarded.then_some(self.resp) },
            self.attempt,
        )
    }

    /// What other nodes are told of this command.
    fn for_cluster(&self, cx: &FirstContext<'_>) -> ClusterCall {
        let user = cx.core.view.accounts.get(self.user).name[..].into();
        let asker =
            Asker { user, resp: self.resp, defaults: self.defaults, digest: cx.core.node().search.catalog.digest() };
        ClusterCall { asker, command: (&self.args).into(), reads_replica: cx.core.view.replication.role.is_replica() }
    }

    fn subject(&self, cx: &FirstContext<'_>, index: Version) -> Subject {
        let cluster = cx.core.view.cluster.enabled.then(|| self.for_cluster(cx));
        Subject::new(index, self.resp, cluster, self.attempt.earlier_count)
    }
}

/// Whether a user may run this command, and use every key that an index can have.
fn may_use(
    core: &Core,
    (origin, user): (Origin, UserId),
    args: Args<'_>,
    definition: &Definition,
    key_use: KeyUse,
) -> bool {
    let accounts = &core.view.accounts;
    let allows = |command| {
        let request = Request::new(command, args, 0, &core.view.config);
        accounts.get(user).rights.allows_prefixes(&request, &definition.prefixes, key_use)
    };
    !origin.applies(Check::Rights) || accounts.trusts(user) || table().find_recorded(&args[0], None).is_some_and(allows)
}

/// Whether a replica in a cluster answers this client from its own keys. Otherwise it asks its primary.
fn may_read_replica(cx: &FirstContext<'_>) -> bool {
    cx.caller.routing.is_readonly() && !rules::lacks_data(&cx.core)
}

fn defaults_of(core: &Core) -> Defaults {
    Defaults { dialect: core.view.config.search_default_dialect as usize }
}

/// Replies with a set of names or words.
fn write_set(cx: &mut FirstContext<'_>, items: &[Vec<u8>]) {
    cx.reply.set(items.len());
    items.iter().for_each(|item| cx.reply.bulk(item));
}

/// The commands between nodes act for any user and on any index, and `+@read` or `+@write` grants one of them. So their
/// sender needs the right to FT._DEFINE, and to read and write all keys.
fn check_sender(cx: &FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    const DENIED: CommandError =
        CommandError::text_static("NOPERM The user of a node needs +ft._shard +ft._define and all keys");
    let accounts = &cx.core.view.accounts;
    let allows = |command| {
        let request = Request::new(command, *args, 0, &cx.core.view.config);
        let rights = &accounts.get(cx.caller.user).rights;
        rights.allows_prefixes(&request, &[Box::default()], KeyUse { reads: true, writes: true })
    };
    let is_trusted = !cx.caller.origin.applies(Check::Rights) || accounts.trusts(cx.caller.user);
    if is_trusted || table().find_by_own_name(b"ft._define").is_some_and(allows) { Ok(()) } else { Err(DENIED) }
}

/// The time limit of a command without TIMEOUT.
fn default_timeout_ms(core: &Core) -> Option<u64> {
    Some(core.view.config.search_timeout).filter(|timeout_ms| *timeout_ms > 0)
}

const READ: CommandRow = CommandRow {
    name: "ft.search",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY.and(Flags::MODULE).and(Flags::NO_ASYNC_LOADING),
    traits: &[],
    keys: Keys::None,
    group: Group::Search,
    since: "8.0.0",
    summary: "Returns the documents of an index that match a query.",
    complexity: "O(N) in the number of documents that have the terms of the query",
    syntax: "index query [option [option ...]]",
    run: Run::OnFirstCore(queries::run),
};

const WRITE: CommandRow =
    CommandRow { flags: Flags::WRITE.and(Flags::MODULE).and(Flags::NO_ASYNC_LOADING), complexity: "O(1)", ..READ };
const SETTING: CommandRow = CommandRow { flags: Flags::MODULE, complexity: "O(1)", ..READ };
const GROWS: Flags = WRITE.flags.and(Flags::DENYOOM);
const BETWEEN_NODES: Flags = Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_MULTI).and(Flags::SKIP_MONITOR);

const CREATE: CommandRow = CommandRow {
    name: "ft.create",
    arity: Arity::AtLeast(5),
    flags: GROWS,
    summary: "Creates an index. Existing keys are indexed in the background.",
    syntax: "index [option [option ...]] SCHEMA field [field ...]",
    run: Run::OnFirstCore(definitions::create),
    ..WRITE
};

const ALTER: CommandRow = CommandRow {
    name: "ft.alter",
    arity: Arity::AtLeast(5),
    flags: GROWS,
    summary: "Adds fields to an index.",
    syntax: "index SCHEMA ADD field [field ...]",
    run: Run::OnFirstCore(definitions::alter),
    ..WRITE
};

const ADD_ALIAS: CommandRow = CommandRow {
    name: "ft.aliasadd",
    arity: Arity::Exactly(3),
    flags: GROWS,
    summary: "Gives an index another name.",
    syntax: "alias index",
    run: Run::OnFirstCore(definitions::add_alias),
    ..WRITE
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CommandRow { traits: &[Trait::QueriesIndex], ..READ },
    CommandRow {
        name: "ft.aggregate",
        traits: &[Trait::QueriesIndex],
        summary: "Computes, groups and sorts the documents that match a query.",
        ..READ
    },
    CommandRow {
        name: "ft.hybrid",
        arity: Arity::AtLeast(7),
        since: "8.4.0",
        summary: "Ranks documents by a text query and by a vector together.",
        syntax: "index SEARCH query VSIM field vector [option [option ...]]",
        ..READ
    },
    CommandRow {
        name: "ft.profile",
        arity: Arity::AtLeast(5),
        summary: "Runs a query, and also returns its times and how many documents each clause matches.",
        syntax: "index <SEARCH | AGGREGATE> [LIMITED] QUERY query [option [option ...]]",
        ..READ
    },
    CommandRow {
        name: "ft.cursor",
        arity: Arity::AtLeast(4),
        summary: "Reads or deletes the cursor of an aggregation.",
        complexity: "O(N) in the number of rows that it returns",
        syntax: "<READ | DEL> index cursor [COUNT count]",
        ..READ
    },
    CommandRow {
        name: "ft.info",
        arity: Arity::Exactly(2),
        summary: "Returns the definition and the figures of an index.",
        complexity: "O(1)",
        syntax: "index",
        ..READ
    },
    CommandRow {
        name: "ft._list",
        arity: Arity::Exactly(1),
        summary: "Returns the names of all indexes.",
        complexity: "O(N) in the number of indexes",
        syntax: "",
        run: Run::OnFirstCore(definitions::list),
        ..READ
    },
    CommandRow {
        name: "ft.aliaslist",
        arity: Arity::Exactly(2),
        summary: "Returns the aliases of an index.",
        complexity: "O(N) in the number of aliases",
        syntax: "index",
        run: Run::OnFirstCore(definitions::list_aliases),
        ..READ
    },
    CREATE,
    ALTER,
    CommandRow {
        name: "ft.dropindex",
        arity: Arity::AtLeast(2),
        flags: WRITE.flags.and(Flags::DANGEROUS),
        summary: "Removes an index, and with DD the keys of its documents.",
        complexity: "O(1), or O(N) in the number of documents with DD",
        syntax: "index [DD]",
        run: Run::OnFirstCore(definitions::drop_index),
        ..WRITE
    },
    ADD_ALIAS,
    CommandRow {
        name: "ft.aliasupdate",
        summary: "Gives an index another name, which another index may have had.",
        run: Run::OnFirstCore(definitions::update_alias),
        ..ADD_ALIAS
    },
    CommandRow {
        name: "ft.aliasdel",
        arity: Arity::Exactly(2),
        summary: "Removes an alias.",
        syntax: "alias",
        run: Run::OnFirstCore(definitions::drop_alias),
        ..WRITE
    },
    CommandRow {
        name: "ft.explain",
        summary: "Returns the tree of a query.",
        complexity: "O(N) in the length of the query",
        ..READ
    },
    CommandRow {
        name: "ft.explaincli",
        summary: "Returns the tree of a query as a list of lines.",
        complexity: "O(N) in the length of the query",
        ..READ
    },
    CommandRow {
        name: "ft.tagvals",
        arity: Arity::Exactly(3),
        summary: "Returns the different tags of a field.",
        complexity: "O(N) in the number of tags",
        syntax: "index field",
        ..READ
    },
    CommandRow {
        name: "ft.spellcheck",
        summary: "Suggests words for those of a query that the index lacks.",
        complexity: "O(N) in the number of words in the index",
        ..READ
    },
    CommandRow {
        name: "ft.synupdate",
        arity: Arity::AtLeast(4),
        flags: GROWS,
        summary: "Adds words to a group of synonyms.",
        complexity: "O(N) in the number of groups",
        syntax: "index group [SKIPINITIALSCAN] word [word ...]",
        run: Run::OnFirstCore(vocabulary::add_synonyms),
        ..WRITE
    },
    CommandRow {
        name: "ft.syndump",
        arity: Arity::Exactly(2),
        summary: "Returns the synonyms of an index, each with its groups.",
        complexity: "O(N) in the number of synonyms",
        syntax: "index",
        run: Run::OnFirstCore(vocabulary::list_synonyms),
        ..READ
    },
    CommandRow {
        name: "ft.dictadd",
        arity: Arity::AtLeast(3),
        flags: GROWS,
        summary: "Adds words to a dictionary of FT.SPELLCHECK.",
        complexity: "O(log N) for each word",
        syntax: "dictionary word [word ...]",
        run: Run::OnFirstCore(|cx, args| vocabulary::change_dictionary(cx, args, true)),
        ..WRITE
    },
    CommandRow {
        name: "ft.dictdel",
        arity: Arity::AtLeast(3),
        summary: "Removes words from a dictionary.",
        complexity: "O(N) in the size of the dictionary",
        syntax: "dictionary word [word ...]",
        run: Run::OnFirstCore(|cx, args| vocabulary::change_dictionary(cx, args, false)),
        ..WRITE
    },
    CommandRow {
        name: "ft.dictdump",
        arity: Arity::Exactly(2),
        summary: "Returns the words of a dictionary.",
        complexity: "O(N) in the size of the dictionary",
        syntax: "dictionary",
        run: Run::OnFirstCore(vocabulary::list_dictionary),
        ..READ
    },
    CommandRow {
        name: "ft.config",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        summary: "Holds the commands about the settings of search.",
        complexity: "Depends on subcommand.",
        syntax: "",
        run: Run::Container,
        ..SETTING
    },
    CommandRow {
        name: "ft.config|get",
        arity: Arity::Exactly(3),
        summary: "Returns a setting of search by its name in Redis Stack, or with * all.",
        syntax: "option",
        run: Run::OnFirstCore(|cx, args| settings::get(cx, args, false)),
        ..SETTING
    },
    CommandRow {
        name: "ft.config|set",
        arity: Arity::AtLeast(3),
        flags: SETTING.flags.and(Flags::ADMIN).and(Flags::NOSCRIPT),
        traits: &[Trait::Audited],
        summary: "Changes a setting of search by its name in Redis Stack.",
        syntax: "option value",
        run: Run::OnFirstCore(settings::set),
        ..SETTING
    },
    CommandRow {
        name: "ft.config|help",
        arity: Arity::AtLeast(2),
        summary: "Describes a setting of search, or all.",
        syntax: "[option]",
        run: Run::OnFirstCore(|cx, args| settings::get(cx, args, true)),
        ..SETTING
    },
    CommandRow {
        name: "ft._createifnx",
        summary: "Internal: FT.CREATE as Redis's files and replicas have it.",
        run: Run::OnFirstCore(|cx, args| {
            definitions::unless_done(cx, args, definitions::create, "Index already exists")
        }),
        ..CREATE
    },
    CommandRow {
        name: "ft._alterifnx",
        summary: "Internal: FT.ALTER as Redis's files and replicas have it.",
        run: Run::OnFirstCore(|cx, args| definitions::unless_done(cx, args, definitions::alter, "Duplicate field")),
        ..ALTER
    },
    CommandRow {
        name: "ft._aliasaddifnx",
        summary: "Internal: FT.ALIASADD as Redis's files and replicas have it.",
        run: Run::OnFirstCore(|cx, args| {
            definitions::unless_done(cx, args, definitions::add_alias, "Alias already exists")
        }),
        ..ADD_ALIAS
    },
    CommandRow {
        name: "ft._aliasdelifx",
        arity: Arity::Exactly(2),
        summary: "Internal: FT.ALIASDEL as Redis's files and replicas have it.",
        syntax: "alias",
        run: Run::OnFirstCore(|cx, args| {
            definitions::unless_done(cx, args, definitions::drop_alias, "Alias does not exist")
        }),
        ..WRITE
    },
    CommandRow {
        name: "ft._dropindexifx",
        arity: Arity::AtLeast(2),
        flags: WRITE.flags.and(Flags::DANGEROUS),
        summary: "Internal: FT.DROPINDEX as Redis's files and replicas have it.",
        syntax: "index [_FORCEKEEPDOCS]",
        run: Run::OnFirstCore(|cx, args| {
            definitions::unless_done(cx, args, definitions::drop_index_only, "Unknown index name")
        }),
        ..WRITE
    },
    CommandRow {
        name: "ft._shard",
        flags: READ.flags.and(BETWEEN_NODES),
        summary: "Internal: answers a search command of another node for this shard.",
        syntax: "question command [arg [arg ...]]",
        run: Run::OnFirstCore(|cx, args| check_sender(cx, args).and_then(|()| shards::answer(cx, args))),
        ..READ
    },
    CommandRow {
        name: "ft._define",
        arity: Arity::AtLeast(2),
        flags: WRITE.flags.and(BETWEEN_NODES),
        traits: &[Trait::ChangesDefinitions],
        summary: "Internal: takes the definitions of indexes from another node.",
        complexity: "O(N) in the number of indexes",
        syntax: "update [sender digest]",
        run: Run::OnFirstCore(|cx, args| check_sender(cx, args).and_then(|()| shards::define(cx, args))),
        ..WRITE
    },
];
