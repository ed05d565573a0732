//! Which lines the console runs. Pure: it judges by what the node says of a command, and by the size of its keys.
//!
//! The node's ACL decides what a user may do at all. These rules add that the dashboard only reads without
//! `--allow-changes`, and that one line does not block a node by accident. For most reads, the limit of a reply does
//! that. So the commands of a new type need nothing here: where flags hide what a command does, its row
//! says so ([`ConsoleUse`]). Only commands of other servers are named for that.

use crate::admin::ConsoleUse;
use crate::admin::reply::Reply;
use crate::base::number::parse_i64;

/// A key with more memory than this is large.
pub const LARGE_BYTES: u64 = 1 << 20;
/// The same for a command whose time is the product of two sizes.
const FACTOR_BYTES_MAX: u64 = 16 << 10;
/// More keys or elements are many.
const ELEMENTS_MAX: u64 = 10_000;
/// How long a reply may get by repeating elements, if the node does not limit it.
const REPEATED_BYTES_MAX: u64 = 16 << 20;

/// The search commands of Redis that change nothing. It also gives the flag `readonly` to some that do.
const SEARCH_READS: &str = "ft.search ft.aggregate ft.hybrid ft.cursor ft.profile ft.info ft._list ft.aliaslist \
    ft.explain ft.explaincli ft.tagvals ft.spellcheck ft.syndump ft.dictdump ft.sugget ft.suglen";

/// What the console does with a line.
#[derive(Debug, PartialEq, Eq)]
pub enum Permission {
    Run,
    /// It runs if the user confirms this warning.
    Confirm(String),
    Refuse(String),
}

/// A command as COMMAND INFO and COMMAND DOCS describe it.
#[derive(Debug, Default)]
pub struct Spec {
    /// In lower case. A subcommand follows a `|`.
    pub name: String,
    /// The flags, and the ACL categories with their `@`.
    pub flags: Vec<String>,
    pub has_keys: bool,
    /// The position of its one key. `None` if it takes none, or can take several.
    pub only_key_at: Option<u64>,
    /// The number of its words, unless that varies.
    pub words_count: Option<u64>,
    /// Such as "O(N) in the number of fields". Empty if the node does not say.
    pub complexity: String,
    pub console_use: ConsoleUse,
}

impl Spec {
    /// Reads one entry of the reply, or that of its subcommand `word` if it has one.
    pub fn parse(entry: &Reply, word: Option<&[u8]>) -> Option<Spec> {
        let [name, arity, flags, first_key, last_key, _, categories, rest @ ..] = entry.items() else { return None };
        let name = name.text().to_ascii_lowercase();
        let wanted = word.map(|word| format!("{name}|{}", String::from_utf8_lossy(word).to_ascii_lowercase()));
        let mut subcommands = rest.get(2).map_or(&[][..], Reply::items).iter().filter_map(|one| Spec::parse(one, None));
        if let Some(subcommand) = subcommands.find(|spec| Some(&spec.name) == wanted.as_ref()) {
            return Some(subcommand);
        }
        let flags: Vec<String> = flags.items().iter().chain(categories.items()).map(Reply::text).collect();
        let has_keys = first_key.count().is_some_and(|at| at > 0) || flags.iter().any(|flag| flag == "movablekeys");
        let only_key_at = first_key.count().filter(|at| *at > 0 && last_key.count() == Some(*at));
        Some(Spec { name, flags, has_keys, only_key_at, words_count: arity.count(), ..Spec::default() })
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }

    fn is_in(&self, names: &str) -> bool {
        names.split(' ').any(|name| name == self.name)
    }

    /// Whether its time hardly depends on the size of its keys.
    fn is_quick(&self) -> bool {
        let mut terms = self.complexity.split("O(").skip(1).peekable();
        let is_small = |term: &str| ["1)", "log N)", "log(N))"].iter().any(|small| term.starts_with(small));
        self.has("fast") || terms.peek().is_some() && terms.all(is_small)
    }

    /// Whether it is a read that may go through all keys of the node.
    pub fn may_walk_keys(&self) -> bool {
        self.has("readonly") && (self.has("@dangerous") || self.is_search() && !self.has_keys)
    }

    fn is_search(&self) -> bool {
        self.name.trim_start_matches('_').starts_with("ft.")
    }
}

/// What the console knows of the data and the node that a line concerns.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// The memory of all keys of the line. That is `u64::MAX` if the user may not measure them.
    pub keys_bytes: u64,
    /// The keys of the node's database, if the command [may walk them](Spec::may_walk_keys).
    pub all_keys_count: u64,
    /// The node has accepted CLIENT REPLY BOUNDED. Redis and Valkey build each reply whole.
    pub bounds_replies: bool,
}

/// Judges a line.
pub fn judge(spec: &Spec, words: &[Vec<u8>], facts: Facts, allows_changes: bool) -> Permission {
    let name = spec.name.to_ascii_uppercase().replace('|', " ");
    let waits = spec.has("blocking") && (!spec.has("@stream") || has_word(words, "BLOCK"));
    let subscribes = spec.has("pubsub") && spec.has("noscript");
    if waits
        || subscribes
        || spec.has("@transaction")
        || spec.has("no_auth")
        || spec.console_use == ConsoleUse::NeedsConnection
    {
        return Permission::Refuse(format!("{name} needs a connection that lasts. Use redis-cli for it."));
    }
    // These name their own user, or carry definitions that no client could make.
    if spec.name.starts_with("ft._") && spec.has("admin") && spec.has("no_multi") {
        return Permission::Refuse(format!("{name} is only for the nodes of a cluster."));
    }
    let may_hide_writes = !facts.bounds_replies && spec.is_search() && !spec.is_in(SEARCH_READS);
    let only_reads = spec.has("readonly") && !spec.has("write") && !may_hide_writes
        || spec.console_use == ConsoleUse::OnlyReports
        || spec.name.ends_with("|help");
    let may_take_any_time = spec.has_keys && (spec.has("@scripting") || spec.may_walk_keys())
        || spec.has("@string") && spec.complexity.contains("N*M") && facts.keys_bytes > FACTOR_BYTES_MAX;
    if !only_reads && !allows_changes {
        Permission::Refuse(format!("The dashboard only reads. For {name}, start it with --allow-changes."))
    } else if may_take_any_time {
        let reason = format!("{name} can block the node for any time.");
        if allows_changes { Permission::Confirm(reason) } else { Permission::Refuse(reason) }
    } else if only_reads {
        judge_read(spec, &name, words, facts)
    } else if spec.has("@dangerous") || spec.has("admin") {
        Permission::Confirm(format!("{name} can lose data, or change how the node works."))
    } else if facts.keys_bytes > LARGE_BYTES && (!spec.is_quick() || may_ask_for_much(spec, words)) {
        Permission::Confirm(format!("{name} may go through a whole large value, which blocks the node."))
    } else {
        Permission::Run
    }
}

/// Refuses the reads that do their work before they reply, so that the limit of a reply would come too late.
fn judge_read(spec: &Spec, name: &str, words: &[Vec<u8>], facts: Facts) -> Permission {
    let is_large = facts.keys_bytes > LARGE_BYTES && (!spec.is_quick() || spec.has("@string"));
    let names_no_part = spec.words_count == Some(2) && !spec.is_quick();
    let has_many_keys = facts.all_keys_count > ELEMENTS_MAX;
    // Each stream is read by itself. Other commands with several keys combine them first.
    let combines_keys = spec.only_key_at.is_none() && !spec.has("@stream");
    let searches_area = spec.name.starts_with("geosearch") || spec.name.starts_with("georadius");
    if has_many_keys && spec.has("@dangerous") {
        Permission::Refuse(format!("{name} would block the node. Use SCAN, or the key browser."))
    } else if has_large_count(spec, words) {
        Permission::Refuse(format!("So many elements would block the node. Ask for at most {ELEMENTS_MAX}."))
    } else if has_many_keys && asks_for_many_rows(spec, words) {
        Permission::Refuse(format!("So many rows would block the node. Ask for at most {ELEMENTS_MAX}, with LIMIT."))
    } else if is_large && (names_no_part || combines_keys) {
        Permission::Refuse(format!(
            "{name} may go through a whole large value, which blocks the node. Ask for a part, or use the key browser."
        ))
    } else if is_large && searches_area && !has_word(words, "ANY") {
        Permission::Confirm(format!("{name} may go through a whole large value, which blocks the node."))
    } else if !facts.bounds_replies && (is_large || may_reply_with_much(spec, words, facts)) {
        Permission::Confirm(format!("The node has refused to limit the reply, so {name} may block it."))
    } else {
        Permission::Run
    }
}

/// Whether the option COUNT asks for many elements. A key or a field may have that name too.
fn has_large_count(spec: &Spec, words: &[Vec<u8>]) -> bool {
    let mut options = (0..).zip(words.windows(2)).filter(|(at, _)| Some(*at) != spec.only_key_at);
    !spec.has("fast") && options.any(|(_, it)| it[0].eq_ignore_ascii_case(b"COUNT") && is_many(&it[1]))
}

/// Whether a search query may have many rows. CLIENT REPLY BOUNDED does not stop a query.
fn asks_for_many_rows(spec: &Spec, words: &[Vec<u8>]) -> bool {
    let has_large = |option: &[u8], numbers_count: usize| {
        let mut uses = words.windows(1 + numbers_count).filter(|it| it[0].eq_ignore_ascii_case(option));
        uses.any(|it| it[1..].iter().any(|number| is_many(number)))
    };
    let aggregates = spec.name == "ft.aggregate" || spec.name == "ft.profile" && has_word(words, "AGGREGATE");
    let has_end = ["LIMIT", "GROUPBY", "SORTBY", "WITHCURSOR"].iter().any(|option| has_word(words, option));
    has_large(b"LIMIT", 2) || has_large(b"MAX", 1) || aggregates && !has_end
}

/// Whether a read may have a long reply although it goes through no large value: it returns a large field, repeats
/// elements, or walks many keys.
fn may_reply_with_much(spec: &Spec, words: &[Vec<u8>], facts: Facts) -> bool {
    let count = words.get(2).filter(|_| spec.name.contains("rand")).and_then(|word| parse_i64(word));
    let repetitions = count.unwrap_or(0).min(0).unsigned_abs();
    let has_large_number = spec.has_keys && words.iter().skip(2).any(|word| is_many(word));
    facts.keys_bytes > LARGE_BYTES && spec.is_in("hget hmget")
        || repetitions.saturating_mul(facts.keys_bytes) > REPEATED_BYTES_MAX
        || !spec.is_quick() && (facts.all_keys_count > ELEMENTS_MAX || has_large_number)
}

fn has_word(words: &[Vec<u8>], wanted: &str) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Whether a write with the flag `fast` may have a large count, as a pop has.
fn may_ask_for_much(spec: &Spec, words: &[Vec<u8>]) -> bool {
    !spec.has("denyoom") && spec.complexity != "O(1)" && words.iter().skip(2).any(|word| is_many(word))
}

/// Whether a word, taken as a count, asks for many elements.
fn is_many(word: &[u8]) -> bool {
    parse_i64(word).is_some_and(|count| count.unsigned_abs() > ELEMENTS_MAX)
}
