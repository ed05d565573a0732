//! Requests whose keys are on several cores, and whose parts do not depend on each other.
//!
//! The client's core sends each part to its owner. All parts have one place in the order, so the request is atomic although
//! no core waits for another. The connection joins their replies (`runtime::net::connection`), and the journal their
//! records. Only a standalone node has such requests.

use std::ops::Range;

use super::accounts::rights::Request;
use super::client::Client;
use super::core::Core;
pub use super::spec::footprint::Join;
use super::spec::{CommandSpec, Flags, Keys, RunKind};
use super::transaction_queue::Queued;
use crate::base::core_id::CoreId;
use crate::base::slot::key_slot;
use crate::resp::Args;

/// Whether requests may be split now. Monitors, and logs or measurements of every call, must see whole requests.
pub fn is_allowed(core: &Core) -> bool {
    core.view.are_slots_spread()
        && !core.view.cluster.enabled
        && core.clients.monitors().is_empty()
        && core.observed.thresholds().reply_bytes > 0
        && core.observed.thresholds().slow_threshold_ns > 0
}

/// How the replies to the parts of this command are joined. `None` if it cannot be split.
pub fn join_of(spec: &CommandSpec, args: &Args<'_>) -> Option<Join> {
    spec.footprint().join?(args)
}

/// Gives `take` the parts of a command that can be split, in their order: the owner of the keys, and the arguments. Each part is
/// the longest run of arguments whose keys have one owner.
#[inline]
pub fn for_each_part(core: &Core, spec: &CommandSpec, args: &Args<'_>, mut take: impl FnMut(CoreId, Range<usize>)) {
    let step = if let Keys::Range { step, .. } = spec.keys { step } else { 1 };
    let owner_at = |index: usize| args.get(index).map(|key| core.view.owners.owner(key_slot(key)));
    let (mut first, mut end) = (1, 1);
    let mut next = owner_at(first);
    while let Some(owner) = next {
        end += step;
        next = owner_at(end);
        if next != Some(owner) {
            take(owner, std::mem::replace(&mut first, end)..end.min(args.len()));
        }
    }
}

/// Whether each command of a client's transaction can run as a part: on the owner of its slot, or anywhere.
pub fn can_split_transaction(core: &Core, client: &Client, queue: &[Queued]) -> bool {
    const MAY_WAIT: Flags = Flags::BLOCKING.and(Flags::LATE).and(Flags::SLICED);
    let is_part = |queued: &Queued| {
        let spec = queued.command.spec();
        let has_one_slot = matches!(spec.run, RunKind::OnKeys) && queued.slot.is_some() && !queued.needs_all_keys;
        has_one_slot && !spec.flags.has_any(MAY_WAIT) || spec.is_publish()
    };
    // The user may have changed since the commands were queued.
    let is_permitted = |queued: &Queued| {
        let request = Request::new(queued.command, queued.args.as_args(), client.db, &core.view.config);
        core.view.accounts.get(client.user).rights.check(&request).is_ok()
    };
    client.watch_cores.is_empty()
        && queue.iter().all(is_part)
        && (core.view.accounts.trusts(client.user) || queue.iter().all(is_permitted))
}
