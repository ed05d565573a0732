//! Slow scripts in append-only files, which Redis before version 7 has recorded as `EVAL`.
//!
//! The loader runs such a script in slices, and its core answers clients in between. Those get `LOADING` for every
//! command that could see half of the script. So the core does not count as busy, and nobody can kill the script.

use std::ops::ControlFlow;

use super::parked;
use super::run::{Came, Script, now_us, reply_of};
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::execute;
use crate::engine::scripts::SLICE_US;
use crate::engine::spec::CommandResult;
use crate::resp::ReplyBuffer;
use crate::script::Supply;

/// A script of a file that has not ended yet. Nothing else may be loaded on its core before it has.
pub struct ReplayedScript {
    script: Script,
    caller: Caller,
}

/// What has become of a command of a file: it has ended with this result, or must be resumed.
pub type Replayed = ControlFlow<CommandResult, Box<ReplayedScript>>;

/// Like [`execute::replay`] for a command that runs a script, which is suspended after `busy-reply-threshold`.
#[cold]
pub fn replay(core: &mut Core, call: &Call<'_>, scratch: &mut ReplyBuffer) -> Replayed {
    core.scripting.may_park = true;
    let result = execute::replay(core, call, scratch);
    core.scripting.may_park = false;
    match parked::take_parked_script(core) {
        Some(script) => ControlFlow::Continue(Box::new(ReplayedScript { script, caller: call.caller })),
        None => ControlFlow::Break(result),
    }
}

impl ReplayedScript {
    /// Runs the next slice.
    pub fn resume(mut self: Box<Self>, core: &mut Core) -> Replayed {
        let Came::ToAnEnd(outcome) = self.script.go_on(core, Supply::GoOn, Some(now_us() + SLICE_US)) else {
            return ControlFlow::Continue(self);
        };
        let ReplayedScript { script, caller } = *self;
        core.scripting.put_back(script.machine);
        script.run.end(core);
        ControlFlow::Break(reply_of(core, &caller, outcome).map(drop).map_err(|failure| failure.error))
    }
}
