//! Keeps a dense stream of small writes from waking the replica for each of them.
//!
//! A wake-up costs both nodes more than the write does. So while writes follow each other closely, the backend has no receive
//! for the link. Core 0 reads the socket itself at the beginning of each turn, and has a turn at least each millisecond. So a
//! request or a promotion still comes after all writes that have arrived. But TCP acknowledges small segments only when they are
//! read, and the primary's kernel may hold further ones until then.
//!
//! So this is only done while nobody reads keys here or waits for a write. It is not done with TLS.

use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};

use super::{dealer, is_dealing, may_apply};
use crate::base::core_id::CoreId;
use crate::cluster::view::SyncRole;
use crate::runtime::features::Host;
use crate::runtime::features::replication::{ReplicationDriver, primary, state, state_mut};

/// The stream is dense if so many receives come within `DENSE_US`, and would fit into one read together.
const DENSE_RECEIVES: u32 = 16;
const DENSE_US: u64 = 8000;
const READ_BYTES: usize = 64 << 10;
/// It is not dense any more after so long without a byte.
const IDLE_US: u64 = 2000;
/// A client of the primary that has used WAIT, or one that has read a key here, is expected to do so again for this long.
const AWAITED_US: u64 = 10_000_000;

/// Times are monotonic microseconds.
#[derive(Default)]
pub struct Batching {
    /// `None` while the backend receives.
    reader: Option<Reader>,
    /// The receives since `counted_since_us`, and their bytes.
    receives_count: u32,
    received_bytes: usize,
    counted_since_us: u64,
    awaited_until_us: u64,
    /// The hits and misses of the keyspace at the last look.
    lookups_count: u64,
}

struct Reader {
    /// A second descriptor of the link.
    socket: OwnedFd,
    heard_us: u64,
    buffer: Vec<u8>,
}

impl Reader {
    /// Reads until the socket is empty, because a read can release what the primary's kernel has held. Returns the number of
    /// bytes, or `None` if the stream has ended without any.
    fn fill(&mut self) -> Option<usize> {
        let mut length = 0;
        while length < READ_BYTES {
            match recv(self.socket.as_raw_fd(), &mut self.buffer[length..], MsgFlags::MSG_DONTWAIT) {
                Err(Errno::EAGAIN) => break,
                Ok(0) | Err(_) => return (length > 0).then_some(length),
                Ok(count) => length += count,
            }
        }
        Some(length)
    }
}

impl Batching {
    /// Whether core 0 reads the link itself in each turn, and no bytes wake it.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.reader.is_some()
    }

    /// Counts a receive. Returns true if it completes a dense series.
    fn count(&mut self, now_us: u64, bytes: usize) -> bool {
        self.received_bytes += bytes;
        self.receives_count = (self.receives_count + 1) % DENSE_RECEIVES;
        if self.receives_count > 0 {
            return false;
        }
        let since_us = std::mem::replace(&mut self.counted_since_us, now_us);
        std::mem::take(&mut self.received_bytes) < READ_BYTES / 2 && now_us < since_us + DENSE_US
    }
}

/// Notes a receive of the backend. The next one must not have been started.
pub(super) fn note_receive(host: &mut impl Host, bytes: usize) {
    let now_us = host.core().clock.monotonic_us();
    if state_mut(host).batching.count(now_us, bytes) && is_allowed(host) {
        let index = dealer(host).link.index;
        let socket = host.connection(index).and_then(|connection| connection.clone_socket().ok());
        state_mut(host).batching.reader =
            socket.map(|socket| Reader { socket, heard_us: now_us, buffer: vec![0; READ_BYTES] });
    }
}

/// Notes that the primary has asked for an acknowledgement.
pub(super) fn note_question(host: &mut impl Host) {
    state_mut(host).batching.awaited_until_us = host.core().clock.monotonic_us() + AWAITED_US;
    end(host);
}

/// Puts aside what has arrived, if the backend does not receive it. It is applied before the next request.
#[inline]
pub fn take_arrived(host: &mut impl Host) {
    if state(host).batching.is_on() && !(read(host) && is_allowed(host)) {
        end(host);
    }
}

/// Returns false if the stream has become fast or idle, or has ended. The backend's next receive finds that end too.
fn read(host: &mut impl Host) -> bool {
    if is_dealing(host) {
        return true;
    }
    let (core, ReplicationDriver { dealer, batching, .. }) = host.split();
    let Some(reader) = &mut batching.reader else { return false };
    let Some(client) = core
        .clients
        .get_mut(dealer.link.index as usize)
        .filter(|own| own.id == dealer.link.id && own.closing.is_none())
    else {
        return false;
    };
    let Some(length) = reader.fill() else { return false };
    if length == 0 {
        return core.clock.monotonic_us() < reader.heard_us + IDLE_US;
    }
    reader.heard_us = core.clock.monotonic_us();
    dealer.stream.receive(&reader.buffer[..length]);
    dealer.aside_bytes += length;
    client.last_interaction = core.clock.monotonic();
    client.traffic.received_bytes += length as u64;
    client.traffic.reads_count += 1;
    core.stats.reads_processed += 1;
    core.stats.received_bytes += length as u64;
    core.stats.replication_received_bytes += length as u64;
    length < READ_BYTES / 2
}

fn end(host: &mut impl Host) {
    if state_mut(host).batching.reader.take().is_some() {
        let index = dealer(host).link.index;
        host.resume_receiving(index);
    }
}

fn note_lookups(host: &mut impl Host) {
    let (core, ReplicationDriver { batching, .. }) = host.split();
    let count = core.keyspace.stats.hits + core.keyspace.stats.misses;
    if std::mem::replace(&mut batching.lookups_count, count) != count {
        batching.awaited_until_us = core.clock.monotonic_us() + AWAITED_US;
    }
}

fn is_allowed(host: &mut impl Host) -> bool {
    note_lookups(host);
    let dealer = &state(host).dealer;
    let following = primary::following(host);
    let is_flowing =
        may_apply(host) && !(dealer.awaits_barrier || dealer.has_queued() || following.applying.is_paused());
    let mut other_cores = (1..host.core().facts.cores_count).map(CoreId::new);
    let serves_alone = !host.core().are_slots_spread() && !other_cores.any(|core| host.has_clients(core));
    following.client() == Some(dealer.link) && is_flowing && serves_alone && !is_awaited(host)
}

/// Whether somebody would notice that writes are applied later.
fn is_awaited(host: &impl Host) -> bool {
    let core = host.core();
    core.clock.monotonic_us() < state(host).batching.awaited_until_us
        || core.cluster.sync != SyncRole::Off
        || core.node.as_ref().is_some_and(|node| !node.replication.replicas.list.is_empty())
        || core.subscriptions.is_anyone_listening()
        || !core.monitors.is_empty()
        || core.blocked.figures().keys > 0
        || core.caching.prefixes.has_prefixes()
        || core.ledger.tracked_keys() > 0
}
