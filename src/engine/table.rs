//! The table of commands: every family's rows in one list, found by name.
//!
//! `rename-command` gives commands other names, or none, for whoever sends requests. What files and the streams of other nodes have is
//! found under the old names too: nodes write those for what they record in other words than their clients'.

use std::fmt;
use std::sync::OnceLock;

use super::spec::{CommandSpec, Group, Trait, categories};
use crate::config::{Config, ConfigError};
use crate::resp::{Args, Reply, ReplyBuffer, RespVersion};
use crate::search::catalog;

/// A command: its row, and the row's place in the table. Stable for the life of the process.
#[derive(Clone, Copy)]
pub struct CommandId(&'static Entry);

/// The facts of a row, and where the row stands.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    /// The number under which the command has its rights and its statistics.
    pub index: usize,
    /// Its number in a [`Column`]. Only that of a bundle differs from `index`.
    pub position: usize,
    pub spec: CommandSpec,
}

impl CommandId {
    /// The place of the row, from 0.
    #[inline]
    pub const fn index(self) -> usize {
        self.0.index
    }

    #[inline]
    pub const fn spec(self) -> &'static CommandSpec {
        &self.0.spec
    }
}

impl PartialEq for CommandId {
    fn eq(&self, other: &CommandId) -> bool {
        self.index() == other.index()
    }
}

impl Eq for CommandId {}

impl fmt::Debug for CommandId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.spec().name)
    }
}

/// A column of the table whose type a higher layer defines. It is set once.
pub(super) struct Column<T: 'static>(OnceLock<&'static [T]>);

impl<T> Column<T> {
    pub const fn unset() -> Column<T> {
        Column(OnceLock::new())
    }

    /// Takes one value for each [`Entry`]. Later calls change nothing.
    pub fn set(&self, values: &'static [T]) {
        self.0.get_or_init(|| values);
    }

    #[inline(always)]
    pub fn get(&self, command: CommandId) -> &'static T {
        &self.0.get().expect("the node builds the table when it starts")[command.0.position]
    }
}

/// All rows and their names.
pub struct CommandTable {
    /// They live as long as the process.
    rows: &'static [Entry],
    names: Names,
    /// The names that the rows have, where some commands were given others.
    own_names: Option<Names>,
    /// Every command with another name, in lower case; an empty one is none.
    renamed: Vec<(CommandId, Vec<u8>)>,
    /// Each ACL category with its rows.
    categories: Vec<(&'static str, Vec<CommandId>)>,
    /// See [`CommandTable::bundle`].
    bundle: CommandId,
}

/// A reply that follows from the table alone, in both versions of the protocol. It is made when the first client asks for it.
pub struct ConstantReply([OnceLock<Box<[u8]>>; 2]);

impl ConstantReply {
    pub const fn unmade() -> ConstantReply {
        ConstantReply([const { OnceLock::new() }; 2])
    }

    /// Appends the reply that `make` writes.
    pub fn write(&self, reply: &mut Reply<'_>, make: fn(&mut Reply<'_>)) {
        let version = reply.version();
        reply.raw(self.0[usize::from(version == RespVersion::V3)].get_or_init(|| {
            let mut buffer = ReplyBuffer::new();
            make(&mut Reply::new(&mut buffer, version));
            buffer.into_vec().into()
        }));
    }
}

/// Top-level commands by name, in any case of letters.
struct Names {
    /// Open addressing by [`Name::home`]; at most half full.
    index: Box<[Option<Name>; INDEX_LEN]>,
}

const INDEX_LEN: usize = 1024;
/// In each byte, the bit by which a small letter differs from its capital.
const CASE_BITS: u64 = 0x2020_2020_2020_2020;

/// A name and its command. Most names fit into one word, and are compared without a loop.
#[derive(Clone)]
struct Name {
    /// In lower case.
    text: Box<[u8]>,
    /// The [`head`] of `text`, and the [`CASE_BITS`] of its letters.
    head: u64,
    case_bits: u64,
    command: CommandId,
}

impl Name {
    fn new(text: &[u8], command: CommandId) -> Name {
        let small = head(text);
        Name { text: text.into(), head: small, case_bits: small ^ head(&text.to_ascii_uppercase()), command }
    }

    /// Where the search for a name with this head and length begins. The case of its letters does not matter.
    #[inline(always)]
    fn home(head: u64, length: usize) -> usize {
        let mixed = (head | CASE_BITS).wrapping_add(length as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> (u64::BITS - INDEX_LEN.ilog2())) as usize
    }

    #[inline(always)]
    fn is(&self, name: &[u8], head: u64) -> bool {
        head | self.case_bits == self.head && name.len() == self.text.len() && (name.len() <= 8 || self.is_long(name))
    }

    #[inline(never)]
    fn is_long(&self, name: &[u8]) -> bool {
        self.text[8..].eq_ignore_ascii_case(&name[8..])
    }
}

/// Up to eight first bytes of a name in one word, without a loop.
#[inline(always)]
fn head(name: &[u8]) -> u64 {
    let half_at = |at: usize| u64::from(u32::from_le_bytes(name[at..][..4].try_into().expect("four bytes")));
    match name.len() {
        3 => u64::from(u32::from_le_bytes([name[0], name[1], name[2], 0])),
        // The two reads overlap.
        length @ 4..8 => half_at(0) | half_at(length - 4) << ((length - 4) * 8),
        8.. => half_at(0) | half_at(4) << 32,
        _ => name.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

impl Names {
    /// The names must be in lower case.
    fn new(names: &[(Vec<u8>, CommandId)]) -> Names {
        assert!(2 * names.len() <= INDEX_LEN, "the index has room for all commands");
        let mut index = vec![None; INDEX_LEN];
        for (text, command) in names {
            let name = Name::new(text, *command);
            let mut at = Name::home(name.head, text.len());
            while index[at].is_some() {
                at = (at + 1) % INDEX_LEN;
            }
            index[at] = Some(name);
        }
        Names { index: index.try_into().ok().expect("it has that length") }
    }

    #[inline(always)]
    fn find(&self, name: &[u8]) -> Option<CommandId> {
        let head = head(name);
        let mut at = Name::home(head, name.len());
        loop {
            let known = self.index[at].as_ref()?;
            if known.is(name, head) {
                return Some(known.command);
            }
            at = (at + 1) % INDEX_LEN;
        }
    }
}

impl CommandTable {
    /// The last entry is that of bundles.
    fn new(entries: &'static [Entry]) -> CommandTable {
        let (bundle, rows) = entries.split_last().expect("there are commands");
        let names = Names::new(&names_of(rows));
        let mut categories: Vec<_> = categories().map(|name| (name, Vec::new())).collect();
        for id in rows.iter().map(CommandId) {
            let own = id.spec().categories();
            let lists = categories.iter_mut().filter(|(name, _)| own.contains(name));
            lists.for_each(|(_, list)| list.push(id));
        }
        CommandTable { rows, names, own_names: None, renamed: Vec::new(), categories, bundle: CommandId(bundle) }
    }

    /// The command as which a migration's bundle runs. No name finds it. It has the rights of CLUSTER SYNCSLOTS.
    pub fn bundle(&self) -> CommandId {
        self.bundle
    }

    /// Gives commands other names: pairs of an old one and a new one, which may be empty, each after the one before. Returns
    /// the commands that have lost their own names by that.
    ///
    /// # Errors
    /// Which pair is wrong, and why.
    fn rename(&mut self, pairs: &[(&[u8], &[u8])]) -> Result<Vec<CommandId>, (usize, &'static str)> {
        let mut names = names_of(self.rows);
        let mut hidden = Vec::new();
        let place_of = |names: &[(Vec<u8>, CommandId)], name: &[u8]| {
            names.iter().position(|(known, _)| known.eq_ignore_ascii_case(name))
        };
        for (index, (old, new)) in pairs.iter().enumerate() {
            let place = place_of(&names, old).ok_or((index, "No such command in rename-command"))?;
            let (_, id) = names.swap_remove(place);
            if let Some(place) = place_of(&names, new) {
                let (name, other) = names.swap_remove(place);
                let has_write = self.subcommands(other).any(|(_, sub)| sub.may_write());
                if name != other.spec().name.as_bytes() || has_write || !may_be_hidden(other.spec()) {
                    return Err((index, "Target command name already exists"));
                }
                self.renamed.retain(|(renamed, _)| *renamed != other);
                self.renamed.push((other, Vec::new()));
                hidden.push(other);
            }
            if !new.is_empty() {
                names.push((new.to_ascii_lowercase(), id));
            }
            self.renamed.retain(|(renamed, _)| *renamed != id);
            self.renamed.push((id, new.to_ascii_lowercase()));
        }
        self.own_names = Some(std::mem::replace(&mut self.names, Names::new(&names)));
        Ok(hidden)
    }

    /// The row of a top-level command, in any case of letters.
    #[inline(always)]
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        self.names.find(name)
    }

    /// CLUSTER under its own name, where clients know it by another: for SYNCSLOTS alone, which only nodes say. A node does not know what
    /// names another one has given.
    #[cold]
    pub fn find_for_nodes(&self, name: &[u8], sub: Option<&[u8]>) -> Option<CommandId> {
        let command = self.own_names.as_ref()?.find(name)?;
        let sub = self.find_sub(command, sub?)?;
        sub.spec().has(Trait::MigrationProtocol).then_some(command)
    }

    /// The row of a command, or sub-command, that a file or another node's stream has, its name first. These have the
    /// definitions of search indexes as PING, which other servers can run.
    pub fn find_recorded(&self, name: &[u8], sub: Option<&[u8]>) -> Option<CommandId> {
        let is_update = |argument: &[u8]| argument.starts_with(catalog::MARKER) && name == b"PING";
        let name = if sub.is_some_and(is_update) { b"ft._define" } else { name };
        let command = self.find(name).or_else(|| self.own_names.as_ref()?.find(name))?;
        match sub {
            Some(sub) if command.spec().run.is_container() => self.find_sub(command, sub),
            _ => Some(command),
        }
    }

    /// The name by which clients know a command: its own, or the one it was given, which may be empty.
    pub fn name_of(&self, command: CommandId) -> &[u8] {
        let renamed = self.renamed.iter().find(|(renamed, _)| *renamed == command);
        renamed.map_or(command.spec().name.as_bytes(), |(_, name)| name)
    }

    /// The row of `container|sub`; rows of one container stand together behind it.
    pub fn find_sub(&self, container: CommandId, sub: &[u8]) -> Option<CommandId> {
        let name = container.spec().name;
        self.rows[container.index() + 1..]
            .iter()
            .map_while(|row| row.spec.name.strip_prefix(name)?.strip_prefix('|'))
            .position(|own| own.as_bytes().eq_ignore_ascii_case(sub))
            .map(|offset| CommandId(&self.rows[container.index() + 1 + offset]))
    }

    /// `container|sub` or a plain name, as COMMAND INFO and LATENCY HISTOGRAM take them.
    pub fn find_full(&self, name: &[u8]) -> Option<CommandId> {
        self.find_among(&self.names, name)
    }

    /// Like [`CommandTable::find_full`], by the names that the rows have, whatever `rename-command` says.
    pub fn find_by_own_name(&self, name: &[u8]) -> Option<CommandId> {
        self.find_among(self.own_names.as_ref().unwrap_or(&self.names), name)
    }

    fn find_among(&self, names: &Names, full_name: &[u8]) -> Option<CommandId> {
        let mut parts = full_name.splitn(2, |byte| *byte == b'|');
        let command = names.find(parts.next()?)?;
        parts.next().map_or(Some(command), |sub| self.find_sub(command, sub))
    }

    /// The row of a request: that of its sub-command where it has one.
    pub fn find_request(&self, args: &Args<'_>) -> Option<CommandId> {
        let command = self.find(args.get(0)?)?;
        match args.get(1) {
            Some(sub) if command.spec().run.is_container() => self.find_sub(command, sub),
            _ => Some(command),
        }
    }

    /// The rows in one of the ACL categories.
    pub fn in_category(&self, category: &str) -> impl Iterator<Item = CommandId> {
        self.categories.iter().filter(move |(name, _)| *name == category).flat_map(|(_, rows)| rows).copied()
    }

    /// Every row, containers before their sub-commands.
    pub fn rows(&self) -> impl Iterator<Item = (CommandId, &'static CommandSpec)> + '_ {
        self.rows.iter().map(|row| (CommandId(row), &row.spec))
    }

    /// The commands that clients can call, without sub-commands.
    pub fn top_level(&self) -> impl Iterator<Item = CommandId> + '_ {
        let all = self.rows().filter(|(_, row)| row.sub_name().is_none()).map(|(id, _)| id);
        all.filter(|id| !self.name_of(*id).is_empty())
    }

    /// The sub-commands of a container.
    pub fn subcommands(&self, container: CommandId) -> impl Iterator<Item = (CommandId, &'static CommandSpec)> + '_ {
        let name = container.spec().name;
        let is_container = container.spec().run.is_container();
        let behind = self.rows().skip(container.index() + 1);
        behind.take_while(move |(_, row)| is_container && row.sub_name().is_some_and(|(parent, _)| parent == name))
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// The names that the rows have.
fn names_of(rows: &'static [Entry]) -> Vec<(Vec<u8>, CommandId)> {
    let top_level = rows.iter().map(CommandId).filter(|id| id.spec().sub_name().is_none());
    top_level.map(|id| (id.spec().name.as_bytes().to_vec(), id)).collect()
}

static TABLE: OnceLock<CommandTable> = OnceLock::new();

/// The one table. It never changes.
///
/// # Panics
/// `Rows::build_table` has not been called.
#[inline]
pub fn table() -> &'static CommandTable {
    #[cfg(test)]
    TABLE.get_or_init(|| CommandTable::new(crate::commands::ROWS.entries()));
    TABLE.get().expect("the node builds the table when it starts")
}

/// Whether a `rename-command` may take the name of this command, because it may be older than the command. Renaming anything to
/// `GET` is a mistake, which Redis refuses too. No write is hidden: its records in a file or from a primary would run the
/// renamed command.
pub fn may_be_hidden(spec: &CommandSpec) -> bool {
    const LAST_OLD_VERSION: [u32; 2] = [7, 0];
    let version = || spec.since.split('.').take(2).filter_map(|number| number.parse::<u32>().ok());
    !spec.may_write() && (matches!(spec.group, Group::Module | Group::Search) || version().gt(LAST_OLD_VERSION))
}

/// Builds the table, with the names that `rename-command` gives. Returns a warning for each command that such a name hides.
///
/// # Errors
/// The first `rename-command` line that is wrong.
///
/// # Panics
/// The table has been built before.
pub(super) fn build(entries: &'static [Entry], config: &Config) -> Result<Vec<String>, ConfigError> {
    let mut table = CommandTable::new(entries);
    let mut hidden = Vec::new();
    let rows: Vec<_> = config.file_rows.iter().filter(|row| row.kind() == "rename-command").collect();
    if !rows.is_empty() {
        let pairs: Vec<(&[u8], &[u8])> = rows.iter().map(|row| (&row.words[1][..], &row.words[2][..])).collect();
        hidden = table.rename(&pairs).map_err(|(index, reason)| rows[index].error(reason))?;
    }
    assert!(TABLE.set(table).is_ok(), "a process has one table");
    let warning = |command: &CommandId| {
        let name = command.spec().name.to_ascii_uppercase();
        format!(
            "rename-command has given the name {name} to another command, so the new command {name} is not available. To use both, choose another name on all nodes. First rewrite the append-only files while no client writes."
        )
    };
    Ok(hidden.iter().map(warning).collect())
}

/// Builds the table without `rename-command`, unless it exists. For simulations, of which a process runs many.
pub(super) fn build_once(entries: &'static [Entry]) {
    TABLE.get_or_init(|| CommandTable::new(entries));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_any_case() {
        assert_eq!(table().find(b"GeT").unwrap().spec().name, "get");
        assert_eq!(table().find(b"no-such-command"), None);
        assert_eq!(table().find(b"get\x00"), None);
        assert_eq!(table().find(&[0xC7, 0xC5, 0xD4]), None, "high bytes are not letters");
    }

    #[test]
    fn every_row_is_found_under_its_own_name() {
        for (id, row) in table().rows() {
            assert_eq!(table().find_full(row.name.as_bytes()), Some(id), "{}", row.name);
        }
    }

    #[test]
    fn a_renamed_command_has_its_new_name_for_clients_and_both_in_files() {
        let mut table = CommandTable::new(crate::commands::ROWS.entries());
        let long = b"b840fc02d524045429941cc15f59e41cb7be6c52";
        table
            .rename(&[(b"FlushAll", b""), (b"config", long), (b"set", b"Put"), (b"put", b"set2"), (b"get", b"GET")])
            .unwrap();
        let name = |found: Option<CommandId>| found.map(|id| id.spec().name);
        assert_eq!(
            (table.find(b"flushall"), table.find(b""), table.find(b"set"), table.find(b"put")),
            Default::default()
        );
        assert_eq!((name(table.find(b"SET2")), name(table.find(b"get"))), (Some("set"), Some("get")));
        assert_eq!(name(table.find_full(&[&long.to_ascii_uppercase()[..], b"|get"].concat())), Some("config|get"));
        assert_eq!(name(table.find_recorded(b"flushall", None)), Some("flushall"));
        assert_eq!(name(table.find_recorded(b"Set2", Some(b"x"))), Some("set"));
        assert_eq!(
            table.top_level().count() + 1,
            CommandTable::new(crate::commands::ROWS.entries()).top_level().count()
        );
    }

    #[test]
    fn nodes_say_syncslots_whatever_clients_call_cluster() {
        let mut table = CommandTable::new(crate::commands::ROWS.entries());
        table.rename(&[(b"cluster", b"")]).unwrap();
        let found = |sub: &[u8]| table.find_for_nodes(b"CLUSTER", Some(sub)).is_some();
        assert_eq!((found(b"SyncSlots"), found(b"reset")), (true, false));
        assert_eq!((table.find(b"cluster"), table.find_for_nodes(b"CLUSTER", None)), (None, None));
    }

    #[test]
    fn a_wrong_new_name_is_refused() {
        let rename = |old: &[u8], new: &[u8]| {
            CommandTable::new(crate::commands::ROWS.entries()).rename(&[(b"ping", b"pong"), (old, new)])
        };
        assert_eq!(rename(b"ping", b"x"), Err((1, "No such command in rename-command")));
        assert_eq!(rename(b"config|get", b"x"), Err((1, "No such command in rename-command")));
        assert_eq!(rename(b"get", b"Pong"), Err((1, "Target command name already exists")));
        let writes = table().top_level().map(CommandId::spec).filter(|spec| spec.may_write()).map(|spec| spec.name);
        for old_or_write in writes.chain(["get", "sintercard", "himport"]) {
            assert_eq!(rename(b"keys", old_or_write.as_bytes()), Err((1, "Target command name already exists")));
        }
    }

    #[test]
    fn a_new_name_hides_a_new_command() {
        let mut table = CommandTable::new(crate::commands::ROWS.entries());
        let [keys, digest] = [&b"keys"[..], b"digest"].map(|name| table.find(name).unwrap());
        assert_eq!(table.rename(&[(b"keys", b"DIGEST")]), Ok(vec![digest]));
        assert_eq!([table.find(b"digest"), table.find_recorded(b"DIGEST", None)], [Some(keys); 2]);
        assert_eq!((table.name_of(digest), table.find_by_own_name(b"digest")), (&b""[..], Some(digest)));
    }

    #[test]
    fn subcommand_rows_follow_their_container() {
        for (_, row) in table().rows() {
            if let Some((parent, _)) = row.sub_name() {
                let container = table().find(parent.as_bytes()).unwrap();
                assert!(container.spec().run.is_container(), "{parent}");
            }
        }
    }

    #[test]
    fn only_the_case_of_letters_may_differ_from_a_name() {
        let get = table().find(b"get").unwrap();
        for name in [&b"a"[..], b"a[", b"a_1", b"@z.`{", b"eight_ch", b"nine_char", b"a\xC1\0 and a long rest_"] {
            let names = Names::new(&[(name.to_vec(), get)]);
            for (at, byte) in (0..name.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut other = name.to_vec();
                other[at] = byte;
                assert_eq!(names.find(&other).is_some(), other.eq_ignore_ascii_case(name), "{other:?}");
            }
            assert_eq!(names.find(&[name, b"\0"].concat()), None);
            assert_eq!(names.find(&name[..name.len() - 1]), None);
        }
    }
}
