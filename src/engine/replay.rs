//! The commands of an append-only file: where each runs.
//!
//! The thread that reads the file asks; `execute::replay` runs them on the cores it is told. They have no client: what only reads,
//! or is about a connection, changes nothing and is passed over.

use super::error::CommandError;
use super::keys;
use super::span::{self, Span};
use super::spec::{CommandSpec, Flags, Keys, RunKind, Trait};
use super::table::{CommandId, may_be_hidden, table};
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, key_slot};
use crate::base::user_data;
use crate::cluster::view::SlotOwners;
use crate::persistence::rdb::unsupported;
use crate::resp::Args;

/// Where a command of a file runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// What follows is for this database.
    Select(u16),
    Core {
        command: CommandId,
        core: CoreId,
        /// The slot of all its keys, when they have one.
        slot: Option<Slot>,
    },
    /// Each core does its share.
    EveryCore(CommandId),
    /// It changes no data.
    Nowhere,
}

/// What decides where a command runs.
pub struct Routes {
    pub owners: SlotOwners,
    pub in_cluster: bool,
    pub databases: u64,
}

impl Routes {
    /// Where a command runs.
    ///
    /// # Errors
    /// Why it cannot be run at all, for the operator: nothing of a file is left out in silence.
    pub fn destination(&self, args: &Args<'_>) -> Result<Destination, String> {
        let command = find(args)?;
        let spec = command.spec();
        if spec.has(Trait::SelectsDatabase) {
            let index = args.get(1).and_then(parse_i64).and_then(|index| u64::try_from(index).ok());
            let index = index.ok_or("SELECT without the number of a database")?;
            return self.database(index).map(Destination::Select);
        }
        // It tells of slots that were on their way here, in a primary's stream or in the files of an earlier release.
        if spec.has(Trait::MigrationProtocol) {
            return Ok(Destination::EveryCore(command));
        }
        // PFCOUNT reads, and writes down in the key what it has counted.
        let is_kept = spec.flags.has(Flags::MAY_REPLICATE) && spec.run.is_for_owner() && !spec.is_publish();
        if !spec.flags.has(Flags::WRITE) && !is_kept {
            return Ok(Destination::Nowhere);
        }
        match spec.run {
            RunKind::OnKeys | RunKind::OnOwner => self.owner(command, spec, args),
            RunKind::OnFirstCore => Ok(Destination::Core { command, core: CoreId::FIRST, slot: None }),
            RunKind::OnEveryCore | RunKind::OnFirstCoreAfterAll => Ok(Destination::EveryCore(command)),
            _ => Err(format!("the command '{}' cannot be run without a client", spec.name)),
        }
    }

    /// Like [`Routes::destination`], but faster, and only for a valid write to keys. `None` for every other command.
    #[inline]
    pub fn destination_of_write(&self, args: &Args<'_>) -> Option<Destination> {
        let command = table().find(args.get(0)?)?;
        let spec = command.spec();
        let is_write = spec.flags.has(Flags::WRITE) && matches!(spec.run, RunKind::OnKeys | RunKind::OnOwner);
        if is_write && spec.arity.accepts(args.len()) { self.owner(command, spec, args).ok() } else { None }
    }

    /// Whether a command without a slot needs the keys of other cores.
    #[inline]
    pub fn is_spread_standalone(&self) -> bool {
        !self.in_cluster && self.owners.cores_count() > 1
    }

    /// A database that this node has.
    ///
    /// # Errors
    /// Redis's text for one that it has not. In cluster mode the remedy follows.
    #[inline]
    pub fn database(&self, index: u64) -> Result<u16, String> {
        u16::try_from(index).ok().filter(|_| index < self.databases).ok_or_else(|| self.lack_of_database(index))
    }

    #[cold]
    fn lack_of_database(&self, index: u64) -> String {
        let remedy = format!("The file uses database {index}, so cluster-databases must be greater than that.");
        let too_many = format!(
            "FATAL: Data file was created with a Redis server configured to handle more than {} databases. Exiting",
            self.databases
        );
        match (self.in_cluster, self.databases) {
            (true, 1) => {
                format!("You can't have keys in a DB different than DB 0 when in Cluster mode. Exiting. {remedy}")
            }
            (true, _) => format!("{too_many}. {remedy}"),
            (false, _) => too_many,
        }
    }

    #[inline]
    fn owner(&self, command: CommandId, spec: &CommandSpec, args: &Args<'_>) -> Result<Destination, String> {
        let in_slot = |slot| Destination::Core { command, core: self.owners.owner(slot), slot: Some(slot) };
        if !self.in_cluster {
            return Ok(match self.is_spread_standalone().then(|| span::of_arguments(spec, args)) {
                Some(Span::Slot(slot)) if !spec.runs_script() => in_slot(slot),
                _ => Destination::Core { command, core: CoreId::FIRST, slot: None },
            });
        }
        match spec.keys {
            Keys::At(at, _) => Ok(in_slot(key_slot(args.get(at).unwrap_or_default()))),
            Keys::SlotNumber(at) => {
                let slot = args.get(at).and_then(parse_i64).and_then(Slot::checked);
                slot.map(in_slot).ok_or_else(|| format!("'{}' without the number of a slot", spec.name))
            }
            _ => self.owner_of_keys(command, spec, args),
        }
    }

    fn owner_of_keys(&self, command: CommandId, spec: &CommandSpec, args: &Args<'_>) -> Result<Destination, String> {
        let (mut found, mut has_one_slot) = (None, true);
        keys::for_each_key(spec, args, &mut |key| {
            let slot = key_slot(key);
            match found {
                None => found = Some((self.owners.owner(slot), slot)),
                Some((core, first))
                    if self.owners.home(first) != self.owners.home(slot) || core != self.owners.owner(slot) =>
                {
                    return Err(CommandError::CrossSlot);
                }
                Some((_, first)) => has_one_slot &= first == slot,
            }
            Ok(())
        })
        .map_err(|error| format!("'{}': {}", spec.name, error.text()))?;
        if found.is_none() && spec.runs_script() {
            return Ok(Destination::Core { command, core: CoreId::FIRST, slot: None });
        }
        let (core, slot) = found.ok_or_else(|| format!("'{}' without a key", spec.name))?;
        Ok(Destination::Core { command, core, slot: has_one_slot.then_some(slot) })
    }
}

/// The row of a command; its arguments are enough for the handler.
fn find(args: &Args<'_>) -> Result<CommandId, String> {
    let name = args.get(0).unwrap_or_default();
    let shown = || String::from_utf8_lossy(name.get(..128).unwrap_or(name)).into_owned();
    let unknown = || match args.get(1).filter(|_| table().find_recorded(name, None).is_some()) {
        Some(sub) => format!("Unknown command '{} {}'", shown(), user_data::value(sub.get(..128).unwrap_or(sub))),
        None if name.starts_with(b"FT.") => format!("Unknown command '{}': {}", shown(), unsupported::INDEXES_ADVICE),
        None => format!("Unknown command '{}'", shown()),
    };
    let command = table().find_recorded(name, args.get(1)).ok_or_else(unknown)?;
    // No server records a read or a wait. This is a write, under the name that a `rename-command` has given it.
    if command.spec().flags.has_any(Flags::READONLY.and(Flags::BLOCKING)) && may_be_hidden(command.spec()) {
        return Err(format!("Unknown command '{}'", shown()));
    }
    if !command.spec().arity.accepts(args.len()) {
        return Err(format!("wrong number of arguments for '{}'", shown()));
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn routes(in_cluster: bool) -> Routes {
        let owners = if in_cluster { SlotOwners::striped(4) } else { SlotOwners::all_first() };
        Routes { owners, in_cluster, databases: 16 }
    }

    fn destination(routes: &Routes, line: &str) -> Result<Destination, String> {
        let args: ArgsBuf = line.split(' ').collect();
        let destination = routes.destination(&args.as_args());
        assert!(routes.destination_of_write(&args.as_args()).is_none_or(|fast| Ok(fast) == destination), "{line}");
        destination
    }

    #[test]
    fn a_renamed_write_is_not_replayed_as_the_new_read_of_that_name() {
        assert_eq!(destination(&routes(false), "DIGEST k"), Err("Unknown command 'DIGEST'".to_owned()));
        assert_eq!(destination(&routes(false), "WAITAOF a b c"), Err("Unknown command 'WAITAOF'".to_owned()));
    }

    #[test]
    fn keys_decide_where_a_command_runs() {
        let routes = routes(true);
        let owner = |key: &str| routes.owners.owner(key_slot(key.as_bytes()));
        let core = |line: &str| match destination(&routes, line) {
            Ok(Destination::Core { core, slot, .. }) => (core, slot.is_some()),
            other => panic!("{line}: {other:?}"),
        };
        assert_eq!(core("SET foo 1"), (owner("foo"), true));
        assert_eq!(core("del {a}1 {a}2"), (owner("a"), true));
        assert_eq!(core("pfcount foo"), (owner("foo"), true));
        let far = (0..).map(|n| n.to_string()).find(|key| owner(key) != owner("foo")).unwrap();
        let near = (0..).map(|n| n.to_string()).find(|key| owner(key) == owner("foo")).unwrap();
        assert!(destination(&routes, &format!("del foo {far}")).is_err());
        assert_eq!(core(&format!("del foo {near}")), (owner("foo"), false));
        assert!(matches!(destination(&routes, "flushall"), Ok(Destination::EveryCore(_))));
    }

    #[test]
    fn what_changes_nothing_goes_nowhere_and_what_is_unknown_is_an_error() {
        let routes = routes(false);
        for line in ["ping", "get a", "publish a b", "multi"] {
            assert_eq!(destination(&routes, line), Ok(Destination::Nowhere), "{line}");
        }
        assert_eq!(destination(&routes, "select 15"), Ok(Destination::Select(15)));
        for (line, error) in [
            ("nosuch a", "Unknown command 'nosuch'"),
            ("cluster nosuch", "Unknown command 'cluster nosuch'"),
            ("set a", "wrong number of arguments for 'set'"),
            ("select x", "SELECT without the number of a database"),
            (
                "select 16",
                "FATAL: Data file was created with a Redis server configured to handle more than 16 databases. Exiting",
            ),
        ] {
            assert_eq!(destination(&routes, line), Err(error.to_owned()));
        }
    }
}
