//! The commands of a block of the primary's stream, sorted by the cores that must apply them.

use super::apply::{Mark, Routed};
use crate::base::core_id::CoreId;
use crate::engine::primary_stream::Item;
use crate::engine::table::CommandId;

/// The list of one core keeps room for so many commands from one block to the next.
const KEPT_COMMANDS_MAX: usize = 1024;

/// The commands of one core.
pub(super) type List = (CoreId, Box<[Routed]>);

/// The lists of a block that is being read.
#[derive(Default)]
pub(super) struct Lists {
    /// By core, as far as cores have had commands.
    commands: Vec<Vec<Routed>>,
    /// The cores whose lists are not empty.
    cores: Vec<CoreId>,
}

impl Lists {
    #[inline]
    pub fn push(&mut self, core: CoreId, command: CommandId, item: &Item) {
        if self.commands.len() <= core.index() {
            self.commands.resize_with(core.index() + 1, Vec::new);
        }
        let list = &mut self.commands[core.index()];
        if list.is_empty() {
            self.cores.push(core);
        }
        let mark = if item.in_transaction { Mark::Within } else { Mark::Alone };
        list.push(Routed { start: item.start, command, slot: item.slot(), db: item.db, mark });
    }

    /// A transaction has ended, in which any core may have part.
    pub fn end_transaction(&mut self) {
        for core in &self.cores {
            if let Some(Routed { mark: mark @ Mark::Within, .. }) = self.commands[core.index()].last_mut() {
                *mark = Mark::Last;
            }
        }
    }

    /// Removes the lists that are not empty.
    pub fn take(&mut self) -> Vec<List> {
        let take = |core: CoreId| {
            let list = &mut self.commands[core.index()];
            let commands = list.as_slice().into();
            list.clear();
            list.shrink_to(KEPT_COMMANDS_MAX);
            (core, commands)
        };
        self.cores.drain(..).map(take).collect()
    }
}
