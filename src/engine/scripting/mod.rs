//! EVAL, FCALL and their like: which scripts and libraries there are, and how one runs among the other commands of its core.
//!
//! The way of a script: the gate sends EVAL to the core that owns its keys, or to core 0 if it may use any key (`scripts::reach`). Without
//! a proof that it keeps to these keys it runs as an `attempt`, which can be undone. Every command that the script calls is
//! judged and run in `call` as one of its client's would be, and answered to the script. What all of them have changed is one unit of the
//! journal, so that replicas and files get the effects of the script, whole, and never the script.
//!
//! A script that takes longer than `busy-reply-threshold` is *parked* (`parked`): its core goes on with it a slice at a
//! time, and tells its clients in between that it is busy, or is told to kill it. So is one whose command needs other
//! cores (`scripts::detour`), but then the clients only wait.
//!
//! Every core has a machine of its own, made when it first runs a script, and copies of the node's scripts (`cache`) and
//! libraries (`libraries`). A core compiles a script or library when it first runs it.

pub mod attempt;
pub mod cache;
mod call;
pub mod libraries;
pub mod parked;
pub mod replayed;
pub mod run;

pub use call::OTHER_CORE;

use super::call::Call;
use super::execute;
use crate::engine::core::Core;
use crate::resp::ReplyBuffer;

/// Runs a request that runs a script. A slow script may be suspended.
#[inline]
pub fn run_request(core: &mut Core, call: &Call<'_>, reply: &mut ReplyBuffer) {
    core.scripting.may_park = true;
    // Only a command of a transaction finds a unit open.
    core.scripting.follows_writes = core.log.journal.has_open_unit();
    execute::run(core, call, reply);
    core.scripting.may_park = false;
    core.scripting.follows_writes = false;
}
