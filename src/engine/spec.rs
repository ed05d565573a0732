//! The facts of a command's row. The gate, COMMAND, the ACL categories, the search for keys and the tests use them.
//!
//! Each row (`row`) is in the file of its family, below the handlers. A subcommand has its own row, named `container|sub`,
//! after the row of its container.

pub mod footprint;
mod traits;

use std::any::Any;
use std::ops::BitOr;

use self::footprint::Footprint;
pub use self::traits::Trait;
use super::error::CommandError;
use crate::acl::KeyUse;
use crate::base::sorting::CompactSort;
use crate::keyspace::modules::ModuleKind;
use crate::resp::Args;

/// `Ok` if the handler has written its reply. Otherwise the error is the reply.
pub type CommandResult = Result<(), CommandError>;
/// Finds the keys of a command if their positions depend on its arguments. Adds the argument indexes to the list.
pub type KeyFinder = fn(&Args<'_>, &mut Vec<usize>) -> Result<(), CommandError>;

/// The facts of one row of the command table. In `row::CommandRow`, `run` also has the handlers.
#[derive(Clone, Copy)]
pub struct CommandSpec<Run = RunKind> {
    /// Lower case. `container|sub` for a subcommand.
    pub name: &'static str,
    pub arity: Arity,
    pub flags: Flags,
    pub traits: &'static [Trait],
    pub keys: Keys,
    pub group: Group,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    pub summary: &'static str,
    pub complexity: &'static str,
    /// The arguments, written as in the manual: `key [NX | XX] [EX seconds | KEEPTTL] [member ...]`.
    pub syntax: &'static str,
    pub run: Run,
}

/// Where a command runs, and what its handler may use. `row::Run` explains each case, and has the handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunKind {
    Container,
    ContainerOr,
    OnConnection,
    OnKeys,
    Anywhere,
    OnOwner,
    OnFirstCore,
    OnEveryCore,
    OnFirstCoreAfterAll,
}

impl RunKind {
    /// Whether the command has subcommands.
    pub const fn is_container(self) -> bool {
        matches!(self, RunKind::Container | RunKind::ContainerOr)
    }

    /// Whether the command runs on the core that owns its keys.
    pub const fn is_for_owner(self) -> bool {
        matches!(self, RunKind::OnKeys | RunKind::OnOwner)
    }

    /// Whether core 0 makes the reply, which may have to wait for other cores.
    pub const fn is_for_first_core(self) -> bool {
        matches!(self, RunKind::OnFirstCore | RunKind::OnFirstCoreAfterAll)
    }
}

/// The result of one core's share: any value that can be sent to another thread.
pub struct Part(Box<dyn Any + Send>);

impl Part {
    pub fn new<T: Any + Send>(value: T) -> Part {
        Part(Box::new(value))
    }

    /// The result of a share that has nothing to merge.
    pub fn done() -> Part {
        Part::new(())
    }

    /// Returns the value.
    ///
    /// # Panics
    /// The row's part handler has made a value of another type, which is a bug.
    pub fn take<T: Any>(self) -> T {
        *self.0.downcast::<T>().expect("a merge handler takes what its part handler made")
    }
}

/// The number of arguments, including the names of the command and the subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    Exactly(usize),
    AtLeast(usize),
}

impl Arity {
    pub const fn accepts(self, count: usize) -> bool {
        match self {
            Arity::Exactly(n) => count == n,
            Arity::AtLeast(n) => count >= n,
        }
    }

    /// As COMMAND shows it: negative for "at least".
    pub const fn wire(self) -> i64 {
        match self {
            Arity::Exactly(n) => n as i64,
            Arity::AtLeast(n) => -(n as i64),
        }
    }
}

/// Which arguments are keys.
#[derive(Clone, Copy)]
pub enum Keys {
    None,
    /// One key at this index.
    At(usize, Access),
    /// Every `step`th argument from `first` to `last`. If `last` is negative, it counts from the end: -1 is the last
    /// argument.
    Range {
        first: usize,
        last: isize,
        step: usize,
        access: Access,
    },
    /// Two keys next to each other with different access, as in RENAME and COPY.
    Pair(usize, Access, Access),
    /// The destination key at this index. All arguments behind it are source keys (BITOP, PFMERGE).
    Into(usize, Access),
    /// The number of keys at `count_at`, followed by the keys.
    Counted {
        count_at: usize,
        access: Access,
    },
    /// The number of keys at `count_at`, followed by the keys, each with a value (MSETEX).
    CountedPairs {
        count_at: usize,
        access: Access,
    },
    /// No key: the argument at this index is the number of a slot (CLUSTER COUNTKEYSINSLOT).
    SlotNumber(usize),
    /// The destination key at `into`, and source keys whose number is at `count_at` (ZUNIONSTORE).
    IntoCounted {
        into: usize,
        count_at: usize,
    },
    /// The source key at index 1, and the destination key after the last STORE or STOREDIST (GEORADIUS). `from` is the
    /// index where the search for these words begins, as COMMAND shows it.
    AndStore {
        from: usize,
    },
    /// A key at index `at`, and others that cannot be found without the arguments (SORT). `finder` finds all keys.
    /// `more` has the access for each kind of the other keys.
    AtAndFound {
        at: usize,
        access: Access,
        finder: KeyFinder,
        more: &'static [Access],
    },
    /// The first half of the arguments after `word` (STREAMS in XREAD). The search for `word` begins at index `from`.
    Behind {
        word: &'static str,
        from: usize,
        finder: KeyFinder,
        access: Access,
    },
    /// A key at index `at`, or instead of it all arguments after `word` (MIGRATE). `finder` finds the keys. `from` is
    /// the index where the search for `word` begins, as COMMAND shows it. It counts from the end.
    AtOrBehind {
        at: usize,
        word: &'static str,
        from: isize,
        finder: KeyFinder,
        access: Access,
        behind: Access,
    },
}

/// What a command does with a key: the flags of a key specification. The rights of users follow from them.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// One bit for each of `Access::NAMES`.
    flags: u16,
    /// Tells the access of one request, if it depends on the arguments.
    pub of_request: Option<fn(&Args<'_>) -> Access>,
    footprint: &'static Footprint,
}

impl Access {
    const NAMES: [&str; 11] =
        ["RO", "RW", "OW", "RM", "access", "update", "insert", "delete", "not_key", "incomplete", "variable_flags"];

    pub const READ: Access = Access::of(&["RO", "access"]);
    pub const LOOK: Access = Access::of(&["RO"]);
    pub const WRITE: Access = Access::of(&["OW", "update"]);
    pub const CHANGE: Access = Access::of(&["RW", "update"]);
    pub const CHANGE_AND_RETURN: Access = Access::of(&["RW", "access", "update"]);
    pub const INSERT: Access = Access::of(&["RW", "insert"]);
    /// The command only reads the value, but may change its representation (PFCOUNT, PFDEBUG).
    pub const READ_AND_CHANGE: Access = Access::of(&["RW", "access"]);
    pub const MERGE: Access = Access::of(&["RW", "access", "insert"]);
    pub const REMOVE: Access = Access::of(&["RM", "delete"]);
    pub const REMOVE_SOME: Access = Access::of(&["RW", "delete"]);
    pub const CHANGE_AND_REMOVE_SOME: Access = Access::of(&["RW", "update", "delete"]);
    pub const TAKE: Access = Access::of(&["RW", "access", "delete"]);
    pub const TAKE_INCOMPLETE: Access = Access::of(&["RW", "access", "delete", "incomplete"]);
    pub const REPLACE: Access = Access::of(&["OW", "insert"]);
    /// Not a key at all (CLUSTER KEYSLOT, the channel of SPUBLISH).
    pub const NOT_KEY: Access = Access::of(&["not_key"]);

    /// Up to reading and writing. `of_request` tells what one request does (SET, BITFIELD).
    pub const fn variable(of_request: fn(&Args<'_>) -> Access) -> Access {
        Access::CHANGE_AND_RETURN.at_most(of_request)
    }

    /// Up to this access. `of_request` tells what one request does.
    pub const fn at_most(self, of_request: fn(&Args<'_>) -> Access) -> Access {
        Access { flags: self.flags | Access::of(&["variable_flags"]).flags, of_request: Some(of_request), ..self }
    }

    /// States the footprint of a command. It counts only at the row's first key.
    pub const fn with(self, footprint: &'static Footprint) -> Access {
        Access { footprint, ..self }
    }

    /// For constants: a name that is not in `NAMES` fails the build.
    const fn of(names: &[&str]) -> Access {
        let [name, others @ ..] = names else {
            return Access { flags: 0, of_request: None, footprint: &Footprint::PLAIN };
        };
        let mut bit = 0;
        while !Access::NAMES[bit].eq_ignore_ascii_case(name) {
            bit += 1;
        }
        Access { flags: Access::of(others).flags | 1 << bit, of_request: None, footprint: &Footprint::PLAIN }
    }

    /// The flags as COMMAND shows them.
    pub fn names(self) -> Vec<&'static str> {
        let bits = (0..Access::NAMES.len()).filter(|bit| self.flags & 1 << bit != 0);
        bits.map(|bit| Access::NAMES[bit]).collect()
    }

    /// Whether the argument is a key at all.
    #[inline]
    pub fn is_key(self) -> bool {
        self.flags != Access::NOT_KEY.flags
    }

    /// Whether the command does nothing with the key but remove it.
    pub fn only_removes(self) -> bool {
        self.flags == Access::REMOVE.flags
    }

    /// The right that a user needs for the key.
    #[inline]
    pub fn key_use(self) -> KeyUse {
        const READS: u16 = Access::of(&["access"]).flags;
        const WRITES: u16 = Access::of(&["update", "insert", "delete"]).flags;
        KeyUse { reads: self.flags & READS != 0, writes: self.flags & WRITES != 0 }
    }
}

/// The flags of a command. COMMAND shows those that `names` lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Flags(pub u64);

impl Flags {
    pub const NONE: Flags = Flags(0);
    pub const WRITE: Flags = Flags(1);
    pub const READONLY: Flags = Flags(1 << 1);
    pub const DENYOOM: Flags = Flags(1 << 2);
    pub const MODULE: Flags = Flags(1 << 3);
    pub const ADMIN: Flags = Flags(1 << 4);
    pub const PUBSUB: Flags = Flags(1 << 5);
    pub const NOSCRIPT: Flags = Flags(1 << 6);
    pub const BLOCKING: Flags = Flags(1 << 7);
    pub const LOADING: Flags = Flags(1 << 8);
    pub const STALE: Flags = Flags(1 << 9);
    pub const SKIP_MONITOR: Flags = Flags(1 << 10);
    pub const SKIP_SLOWLOG: Flags = Flags(1 << 11);
    pub const ASKING: Flags = Flags(1 << 12);
    pub const FAST: Flags = Flags(1 << 13);
    pub const NO_AUTH: Flags = Flags(1 << 14);
    pub const MAY_REPLICATE: Flags = Flags(1 << 15);
    pub const NO_ASYNC_LOADING: Flags = Flags(1 << 16);
    pub const NO_MULTI: Flags = Flags(1 << 17);
    pub const MOVABLEKEYS: Flags = Flags(1 << 18);
    pub const ALLOW_BUSY: Flags = Flags(1 << 19);
    pub const NO_MANDATORY_KEYS: Flags = Flags(1 << 20);
    /// Disabled unless the configuration enables it (DEBUG, MODULE).
    pub const PROTECTED: Flags = Flags(1 << 21);
    /// In @dangerous without being in @admin (KEYS, FLUSHALL, SORT).
    pub const DANGEROUS: Flags = Flags(1 << 22);
    /// The command may meet any key by chance (SCAN, RANDOMKEY). The expired ones among them are recorded separately.
    pub const TOUCHES_ARBITRARY_KEYS: Flags = Flags(1 << 23);
    /// In @keyspace without being in the generic group (DBSIZE, FLUSHALL, SWAPDB).
    pub const KEYSPACE: Flags = Flags(1 << 24);
    /// In @connection without being in that group (COMMAND, READONLY).
    pub const CONNECTION: Flags = Flags(1 << 25);
    /// In @admin and @dangerous without the flag `ADMIN` (ROLE, LASTSAVE).
    pub const ADMIN_CATEGORY: Flags = Flags(1 << 26);
    /// In @set, @sortedset and @list instead of the group's category (SORT).
    pub const SORTS: Flags = Flags(1 << 27);
    /// The reply may have to wait for something elsewhere (MIGRATE, SAVE, SHUTDOWN). COMMAND does not show such a
    /// command as blocking. Not allowed in transactions.
    pub const LATE: Flags = Flags(1 << 28);
    /// Outside of transactions, the reply comes later if there is much to do: the payload of RESTORE is large, or the value
    /// that a command reads (`long_reads`).
    pub const SLICED: Flags = Flags(1 << 29);

    /// The command concerns all keys (DBSIZE, SCAN). On a core's own port, it concerns only the keys of that core.
    pub const BY_CORE: Flags = Flags(1 << 30);

    /// The command has no keys, and yet is no fence on its connection (`gate::order`). It must use only settings of the
    /// connection that each request carries with it, or nothing at all (SELECT, PING).
    pub const UNORDERED: Flags = Flags(1 << 31);

    /// The command begins only when no request is under way between the cores, and none of them runs a slow script
    /// (CLIENT PAUSE, SCRIPT FLUSH).
    pub const AT_BARRIER: Flags = Flags(1 << 32);

    /// Every node serves the command, whatever slots its arguments have (SUNSUBSCRIBE).
    pub const ANY_NODE: Flags = Flags(1 << 33);

    /// A bundle of a slot migration may contain the command (`migration::bundle`).
    pub const BUNDLED: Flags = Flags(1 << 34);

    /// The command uses or changes the fieldsets of its client (`fieldsets`).
    pub const FIELDSETS: Flags = Flags(1 << 35);

    /// Even the cores without clients and slots take part in the command (DEBUG, FAILOVER).
    pub const ALL_CORES: Flags = Flags(1 << 48);

    /// The share of the command changes what a core must know before it serves a client (MONITOR, CLIENT PAUSE).
    pub const ANNOUNCED: Flags = Flags(1 << 49);

    /// Commands with one of these flags may send something to replicas.
    pub const REPLICATES: Flags = Flags::WRITE.and(Flags::MAY_REPLICATE);

    pub const fn and(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    pub const fn has(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether at least one of these flags is set.
    #[inline]
    pub const fn has_any(self, others: Flags) -> bool {
        self.0 & others.0 != 0
    }

    /// The flags' names in the order in which Redis lists them. As in Redis, some flags are internal and have no name.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        const NAMES: &[(Flags, &str)] = &[
            (Flags::WRITE, "write"),
            (Flags::READONLY, "readonly"),
            (Flags::DENYOOM, "denyoom"),
            (Flags::MODULE, "module"),
            (Flags::ADMIN, "admin"),
            (Flags::PUBSUB, "pubsub"),
            (Flags::NOSCRIPT, "noscript"),
            (Flags::BLOCKING, "blocking"),
            (Flags::LOADING, "loading"),
            (Flags::STALE, "stale"),
            (Flags::SKIP_MONITOR, "skip_monitor"),
            (Flags::SKIP_SLOWLOG, "skip_slowlog"),
            (Flags::ASKING, "asking"),
            (Flags::FAST, "fast"),
            (Flags::NO_AUTH, "no_auth"),
            (Flags::NO_MANDATORY_KEYS, "no_mandatory_keys"),
            (Flags::NO_ASYNC_LOADING, "no_async_loading"),
            (Flags::NO_MULTI, "no_multi"),
            (Flags::MOVABLEKEYS, "movablekeys"),
            (Flags::ALLOW_BUSY, "allow_busy"),
        ];
        NAMES.iter().filter(move |(flag, _)| self.has(*flag)).map(|(_, name)| *name)
    }
}

impl BitOr for Flags {
    type Output = Flags;
    fn bitor(self, other: Flags) -> Flags {
        self.and(other)
    }
}

/// The group in the documentation. For data types, it also determines the ACL category.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Array,
    Bitmap,
    Cluster,
    Connection,
    Generic,
    Geo,
    Hash,
    HyperLogLog,
    List,
    /// The commands of a module type. The beginning of their names tells the type.
    Module,
    PubSub,
    Scripting,
    Search,
    Server,
    Set,
    SortedSet,
    Stream,
    String,
    Transactions,
}

impl Group {
    pub const fn name(self) -> &'static str {
        match self {
            Group::Array => "array",
            Group::Bitmap => "bitmap",
            Group::Cluster => "cluster",
            Group::Connection => "connection",
            Group::Generic => "generic",
            Group::Geo => "geo",
            Group::Hash => "hash",
            Group::HyperLogLog => "hyperloglog",
            Group::List => "list",
            Group::Module => "module",
            Group::PubSub => "pubsub",
            Group::Scripting => "scripting",
            Group::Search => "search",
            Group::Server => "server",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Stream => "stream",
            Group::String => "string",
            Group::Transactions => "transactions",
        }
    }

    /// The ACL category that the group implies, if any.
    pub const fn category(self) -> Option<&'static str> {
        match self {
            Group::Array => Some("@array"),
            Group::Bitmap => Some("@bitmap"),
            Group::Connection => Some("@connection"),
            Group::Generic => Some("@keyspace"),
            Group::Geo => Some("@geo"),
            Group::Hash => Some("@hash"),
            Group::HyperLogLog => Some("@hyperloglog"),
            Group::List => Some("@list"),
            Group::Scripting => Some("@scripting"),
            Group::Search => Some("@search"),
            Group::Set => Some("@set"),
            Group::SortedSet => Some("@sortedset"),
            Group::Stream => Some("@stream"),
            Group::String => Some("@string"),
            Group::Transactions => Some("@transaction"),
            // `Flags::PUBSUB` decides, because some commands of the group are not in @pubsub (PUBSUB HELP).
            Group::PubSub => None,
            Group::Cluster | Group::Module | Group::Server => None,
        }
    }
}

/// The ACL categories without those of modules, in the order in which Redis lists them.
const CATEGORIES: &[&str] = &[
    "@keyspace",
    "@read",
    "@write",
    "@set",
    "@sortedset",
    "@list",
    "@hash",
    "@string",
    "@array",
    "@bitmap",
    "@hyperloglog",
    "@geo",
    "@stream",
    "@pubsub",
    "@admin",
    "@fast",
    "@slow",
    "@blocking",
    "@dangerous",
    "@connection",
    "@transaction",
    "@scripting",
    "@search",
];

/// All ACL categories, in the order in which Redis lists them.
pub fn categories() -> impl Iterator<Item = &'static str> {
    let of_types = ModuleKind::ALL.iter().map(|kind| kind.info().category);
    CATEGORIES.iter().copied().chain(of_types.filter(|category| !CATEGORIES.contains(category)))
}

/// The category of this name, which has no `@` and may be in any case.
pub fn category(name: &[u8]) -> Option<&'static str> {
    categories().find(|known| known.as_bytes()[1..].eq_ignore_ascii_case(name))
}

impl CommandSpec {
    /// The command's ACL categories, in Redis's order. As in Redis, they follow from the flags and the group.
    pub fn categories(&self) -> Vec<&'static str> {
        let has = |flag| self.flags.has(flag);
        let is_admin = has(Flags::ADMIN) || has(Flags::ADMIN_CATEGORY);
        let by_flags = [
            (has(Flags::WRITE), "@write"),
            (has(Flags::READONLY) && self.group != Group::Scripting, "@read"),
            (has(Flags::KEYSPACE), "@keyspace"),
            (is_admin, "@admin"),
            (is_admin || has(Flags::DANGEROUS), "@dangerous"),
            (has(Flags::PUBSUB), "@pubsub"),
            (has(Flags::CONNECTION), "@connection"),
            (has(Flags::FAST), "@fast"),
            (!has(Flags::FAST), "@slow"),
            (has(Flags::BLOCKING), "@blocking"),
        ];
        let mut categories: Vec<_> =
            by_flags.into_iter().filter_map(|(applies, name)| applies.then_some(name)).collect();
        if has(Flags::SORTS) {
            categories.extend(["@set", "@sortedset", "@list"]);
        } else if !matches!(self.run, RunKind::Container) && !self.is_about_connection() {
            categories.extend(self.group.category());
        }
        categories.compact_sort_by_key(|category| CATEGORIES.iter().position(|known| known == category));
        categories.extend(self.module_kind().filter(|_| !self.run.is_container()).map(|kind| kind.info().category));
        categories
    }

    /// The module type that the command belongs to.
    pub fn module_kind(&self) -> Option<ModuleKind> {
        (self.group == Group::Module).then(|| ModuleKind::of_command(self.name.as_bytes()))?
    }

    /// Whether this is a command like WAIT: in the generic group, but about the connection's writes instead of keys.
    fn is_about_connection(&self) -> bool {
        self.group == Group::Generic && self.flags.has(Flags::CONNECTION)
    }

    /// Whether the command has one argument that is no key, but decides the slot as a key does (CLUSTERSCAN).
    pub fn is_routed_without_key(&self) -> bool {
        matches!(self.keys, Keys::At(_, access) if !access.is_key())
    }

    /// Whether the command is about keys of any type, as SCAN and FLUSHALL are.
    pub fn is_about_keyspace(&self) -> bool {
        self.group == Group::Generic || self.flags.has(Flags::KEYSPACE)
    }

    /// Whether the command runs a script, as EVAL and FCALL do.
    pub fn runs_script(&self) -> bool {
        self.group == Group::Scripting && self.flags.has(Flags::NO_MANDATORY_KEYS)
    }

    /// Whether the command changes data or reaches replicas, or runs a script that may.
    pub fn may_write(&self) -> bool {
        self.flags.has(Flags::WRITE)
            || self.flags.has(Flags::MAY_REPLICATE)
            || self.runs_script() && !self.flags.has(Flags::READONLY)
    }

    /// Whether the command begins or ends a subscription, as SUBSCRIBE does.
    pub fn is_subscription(&self) -> bool {
        self.group == Group::PubSub && self.flags.has(Flags::NOSCRIPT)
    }

    /// Whether the command is PUBLISH or SPUBLISH.
    pub fn is_publish(&self) -> bool {
        self.group == Group::PubSub && self.run.is_for_owner()
    }

    /// The names of the container and the subcommand, if this is the row of a subcommand.
    pub fn sub_name(&self) -> Option<(&'static str, &'static str)> {
        self.name.split_once('|')
    }
}
