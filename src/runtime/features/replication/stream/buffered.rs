//! Applies the part of the stream that has come before the snapshot was loaded (`sync_buffer`), one block in a turn.

use super::{dealer, is_dealing, take_copy};
use crate::runtime::features::replication::sync_buffer::SyncBuffer;
use crate::runtime::features::replication::{primary, state};
use crate::runtime::features::{FirstHost, Host};
use crate::runtime::process::allocator::Uncounted;

/// Puts these bytes before all that comes over the new link. Nothing more is received until they have gone to the cores.
pub fn begin_with(host: &mut impl Host, buffer: SyncBuffer) {
    if !buffer.is_empty() {
        host.core_mut().stats.received_bytes += buffer.len_bytes();
        host.core_mut().stats.replication_received_bytes += buffer.len_bytes();
        dealer(host).buffer = buffer;
        let index = dealer(host).link.index;
        host.pause_receiving(index);
    }
}

/// Whether a block can be applied now.
#[inline]
pub fn has_buffered_work(host: &impl Host) -> bool {
    !(state(host).dealer.buffer.is_empty() || primary::following(host).applying.is_paused())
}

#[cold]
pub(super) fn apply_block(host: &mut impl FirstHost) {
    if let Some(block) = pop(host) {
        let link = dealer(host).link;
        take_copy(host, link, &block);
    }
}

/// Puts the queue and the buffer aside. Applying them at once holds the core, but the primary may never send them again.
pub(super) fn put_aside(host: &mut impl Host) {
    dealer(host).empty_queue();
    while !is_dealing(host)
        && let Some(block) = pop(host)
    {
        dealer(host).stream.receive(&block);
        dealer(host).aside_bytes += block.len();
    }
}

fn pop(host: &mut impl Host) -> Option<Uncounted> {
    let block = dealer(host).buffer.pop()?;
    let link = dealer(host).link;
    let now = host.core().clock.monotonic();
    if dealer(host).buffer.is_empty()
        && let Some(client) = host.core_mut().own_client(link)
    {
        // The primary has not been silent: this node has not listened.
        client.last_interaction = now;
        host.resume_receiving(link.index);
    }
    Some(block)
}
