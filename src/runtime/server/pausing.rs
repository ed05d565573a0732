//! CLIENT PAUSE on several cores: it is answered when what their gates had let pass before has run.
//!
//! ```text
//! each core   lets its clients wait, and tells every other (`GatePaused`), behind all that it has sent there
//! each core   has heard that of all: it gives its share of the reply
//! ```

use hashbrown::HashMap;

use super::CoreServer;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::execute::Share;
use crate::engine::table::CommandId;

/// A share of this core that waits for the others.
#[derive(Default)]
struct Pausing {
    /// So many others let their clients wait.
    paused_count: usize,
    share: Option<Share>,
}

/// By who gathers the shares, and under which number.
#[derive(Default)]
pub struct Pauses(HashMap<(CoreId, u32), Pausing>);

impl CoreServer {
    /// Gives the share of this core to the one that gathers them.
    pub fn give_share(&mut self, to: CoreId, gather: u32, command: CommandId, share: Share) {
        if !is_pause(command) {
            return self.send_share(to, gather, share);
        }
        self.send_to_others(|| Message::GatePaused { asker: to, gather });
        self.pauses.0.entry((to, gather)).or_default().share = Some(share);
        self.end_pausing(to, gather);
    }

    /// Another core lets its clients wait, and all that it had sent here before has run.
    pub fn gate_paused(&mut self, asker: CoreId, gather: u32) {
        self.pauses.0.entry((asker, gather)).or_default().paused_count += 1;
        self.end_pausing(asker, gather);
    }

    fn end_pausing(&mut self, asker: CoreId, gather: u32) {
        let others_count = self.core.facts.cores_count - 1;
        let is_over = |pausing: &Pausing| pausing.paused_count == others_count && pausing.share.is_some();
        if self.pauses.0.get(&(asker, gather)).is_some_and(is_over)
            && let Some(share) = self.pauses.0.remove(&(asker, gather)).and_then(|pausing| pausing.share)
        {
            self.send_share(asker, gather, share);
        }
    }

    pub fn send_share(&mut self, to: CoreId, gather: u32, share: Share) {
        match to == self.core.id {
            true => self.share_arrived(gather, to, share),
            false => self.mesh.send(to, Message::Share { gather, share }),
        }
    }
}

/// Whether the shares of a command wait for one another.
fn is_pause(command: CommandId) -> bool {
    command.spec().name == "client|pause"
}
