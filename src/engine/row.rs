//! A command as `commands` declares it: one row with its facts and its handler.
//!
//! The program keeps the rows in two columns. The facts (`spec`) go into the `table`, which every layer reads. The handlers stay
//! here, because they take a context, and so know the whole core. Both columns are made while the program is compiled.

use super::context::{Context, DataContext, FirstContext};
use super::core::FirstCore;
use super::error::CommandError;
use super::spec::Trait;
use super::spec::{CommandResult, CommandSpec, Part, RunKind};
use super::table::{self, Column, CommandId, Entry};
use crate::config::{Config, ConfigError};
use crate::resp::Args;

/// Runs to the end without waiting. Time and random numbers come from the context.
pub type Handler = fn(&mut Context<'_>, &Args<'_>) -> CommandResult;

/// A handler that needs nothing but keys, settings, time and random numbers.
pub type DataHandler = fn(&mut DataContext<'_>, &Args<'_>) -> CommandResult;

/// A handler that needs the node's state.
pub type FirstHandler = fn(&mut FirstContext<'_>, &Args<'_>) -> CommandResult;

/// Prepares a command on core 0 before the other cores do their shares. They get what it publishes before they begin.
/// Not called if core 0 is the only core.
pub type PrepareHandler = fn(&mut FirstCore<'_>, &Args<'_>);

/// Does one core's share of a command that runs on every core.
pub type PartHandler = fn(&mut Context<'_>, &Args<'_>) -> Result<Part, CommandError>;

/// Writes the reply from all shares, which come in the order of the cores' numbers.
pub type MergeHandler = fn(&mut Context<'_>, &Args<'_>, Vec<Part>) -> CommandResult;

/// A [`MergeHandler`] that needs the node's state.
pub type FirstMergeHandler = fn(&mut FirstContext<'_>, &Args<'_>, Vec<Part>) -> CommandResult;

/// One row of the command table: the facts of a command, with its handler.
pub type CommandRow = CommandSpec<Run>;

/// Where a command runs, and what its handler may use.
#[derive(Clone, Copy)]
pub enum Run {
    /// The command needs a subcommand.
    Container,
    /// The command may have a subcommand. Alone, it runs on the connection's core (COMMAND).
    ContainerOr(Handler),
    /// On the connection's core. The command uses the client, or what every core has.
    OnConnection(Handler),
    /// A data command, on the core that owns the slot of its keys.
    OnKeys(DataHandler),
    /// A data command without keys, on the connection's core (OBJECT HELP).
    Anywhere(DataHandler),
    /// On the core that owns the slot of the keys. The command needs more than a data command (EVAL, WATCH, MIGRATE).
    OnOwner(Handler),
    /// On core 0, which owns what exists once per node: the configuration, the state of the cluster, the shutdown.
    OnFirstCore(FirstHandler),
    /// On every core that has clients or slots. The connection's core merges the shares.
    OnEveryCore { part: PartHandler, merge: MergeHandler },
    /// On core 0, after every core has done its share. For what exists once per node and depends on all cores. Where there are several,
    /// `prepare` comes first, and `call_off` undoes that when a core has refused its share.
    OnFirstCoreAfterAll {
        prepare: PrepareHandler,
        call_off: PrepareHandler,
        part: PartHandler,
        merge: FirstMergeHandler,
    },
}

impl Run {
    const fn kind(self) -> RunKind {
        match self {
            Run::Container => RunKind::Container,
            Run::ContainerOr(_) => RunKind::ContainerOr,
            Run::OnConnection(_) => RunKind::OnConnection,
            Run::OnKeys(_) => RunKind::OnKeys,
            Run::Anywhere(_) => RunKind::Anywhere,
            Run::OnOwner(_) => RunKind::OnOwner,
            Run::OnFirstCore(_) => RunKind::OnFirstCore,
            Run::OnEveryCore { .. } => RunKind::OnEveryCore,
            Run::OnFirstCoreAfterAll { .. } => RunKind::OnFirstCoreAfterAll,
        }
    }
}

/// The facts of a row, without its handlers.
const fn spec_of(row: &CommandRow) -> CommandSpec {
    let CommandRow { name, arity, flags, traits, keys, group, since, summary, complexity, syntax, run } = *row;
    CommandSpec { name, arity, flags, traits, keys, group, since, summary, complexity, syntax, run: run.kind() }
}

/// All rows, as a column of facts and a column of handlers. The last row is that of a migration's bundle.
pub struct Rows<const COUNT: usize> {
    entries: [Entry; COUNT],
    handlers: [Run; COUNT],
}

/// The `COUNT` of the [`Rows`] that these families and the row of bundles make.
pub const fn rows_count(families: &[&[CommandRow]]) -> usize {
    let (mut family, mut count) = (0, 1);
    while family < families.len() {
        count += families[family].len();
        family += 1;
    }
    count
}

static HANDLERS: Column<Run> = Column::unset();

impl<const COUNT: usize> Rows<COUNT> {
    /// Splits the rows. `bundle` has the rights and the statistics of the row with [`Trait::MigrationProtocol`].
    pub const fn new(families: &[&[CommandRow]], bundle: &CommandRow) -> Rows<COUNT> {
        let mut entries = [Entry { index: 0, position: COUNT - 1, spec: spec_of(bundle) }; COUNT];
        let mut handlers = [bundle.run; COUNT];
        let (mut family, mut position) = (0, 0);
        while family < families.len() {
            let mut rest = families[family];
            while let [row, later @ ..] = rest {
                entries[position] = Entry { index: position, position, spec: spec_of(row) };
                handlers[position] = row.run;
                if is_migration_protocol(row.traits) {
                    entries[COUNT - 1].index = position;
                }
                position += 1;
                rest = later;
            }
            family += 1;
        }
        assert!(position == COUNT - 1 && entries[position].index != 0, "the count is right, and bundles have rights");
        Rows { entries, handlers }
    }

    /// The facts of all commands that have a name of their own.
    pub fn specs(&self) -> impl Iterator<Item = &CommandSpec> {
        self.entries[..COUNT - 1].iter().map(|entry| &entry.spec)
    }

    /// The column of facts.
    #[cfg(test)]
    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Builds the table of the process, with the names that `rename-command` gives. Returns warnings for the log.
    ///
    /// # Errors
    /// The first `rename-command` line that is wrong.
    ///
    /// # Panics
    /// The table has been built before.
    pub fn build_table(&'static self, config: &Config) -> Result<Vec<String>, ConfigError> {
        HANDLERS.set(&self.handlers);
        table::build(&self.entries, config)
    }

    /// Builds the table without `rename-command`, unless it exists. For simulations, of which a process runs many.
    pub fn build_table_once(&'static self) {
        HANDLERS.set(&self.handlers);
        table::build_once(&self.entries);
    }
}

/// The handlers of a command.
#[inline(always)]
pub fn handler_of(command: CommandId) -> &'static Run {
    #[cfg(test)]
    HANDLERS.set(&crate::commands::ROWS.handlers);
    HANDLERS.get(command)
}

const fn is_migration_protocol(traits: &[Trait]) -> bool {
    match traits {
        [] => false,
        [first, others @ ..] => matches!(first, Trait::MigrationProtocol) || is_migration_protocol(others),
    }
}
