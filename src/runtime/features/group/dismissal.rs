//! Closes the clients of `group-port` before a planned handover, each at a moment when that costs it no request.
//!
//! ```text
//! the primary   tells the members, which let new clients wait
//! each core     ends the output of a busy client right behind a reply, and closes an idle one at once
//! the primary   holds writes only then (`replication::machine::holds`)
//! ```
//!
//! The end of the output leaves in one packet with the last reply. So a library finds it before it sends more. One that pipelines
//! has sent more already. Its socket *lingers*, because a reset would destroy the replies that it has not read yet.

use crate::engine::call::ClientPort;
use crate::engine::client::{Client, CloseReason};
use crate::engine::spec::{Group, Trait};
use crate::runtime::features::Host;

/// The members have so long to hear of the handover, before clients come to them again.
const NOTICE_MS: u64 = 20;
/// A client without a request for so long is idle.
pub(super) const IDLE_MS: u64 = 100;
/// A socket lingers until its client closes it, or for so long.
pub(super) const LINGER_MS: u64 = 100;
/// The output of all clients ends after so long.
pub(super) const DISMISSAL_MAX_MS: u64 = 300;

/// One core's part. Times are monotonic milliseconds.
pub(super) struct Dismissal {
    begun_ms: u64,
    lingering: Vec<Lingering>,
}

struct Lingering {
    index: u32,
    id: u64,
    /// When its output has ended. `None` while replies are on their way.
    ended_ms: Option<u64>,
}

impl Dismissal {
    pub fn new(now_ms: u64) -> Dismissal {
        Dismissal { begun_ms: now_ms, lingering: Vec::new() }
    }

    /// Closes the clients that are due. Returns false when none is left.
    pub fn advance(&mut self, host: &mut impl Host) -> bool {
        let is_late = host.now_ms() >= self.begun_ms + DISMISSAL_MAX_MS + LINGER_MS;
        self.lingering.retain_mut(|client| client.advance(host, is_late));
        let are_any_open = host.core().view.replication.ends_moves && self.close_due_clients(host);
        are_any_open || !self.lingering.is_empty()
    }

    /// Returns true if some clients are not due yet.
    fn close_due_clients(&mut self, host: &mut impl Host) -> bool {
        let (core, elapsed_ms) = (host.core(), host.now_ms().saturating_sub(self.begun_ms));
        // A blocked client has no reply to wait for. It is closed when the node has become a replica.
        let is_open = |client: &&Client| {
            client.port == ClientPort::Group
                && client.closing.is_none()
                && !client.is_node()
                && !client.may_be_blocked()
        };
        let (mut due, mut are_any_left) = (Vec::new(), false);
        for client in core.clients.iter().map(|(_, client)| client).filter(is_open) {
            let is_idle = core.time.clock.monotonic().since(client.last_interaction) >= IDLE_MS as i64;
            match elapsed_ms >= DISMISSAL_MAX_MS
                || elapsed_ms >= NOTICE_MS && (is_idle || awaits_last_reply(host, client))
            {
                true => due.push((client.index, client.id, client.descriptor, is_idle)),
                false => are_any_left = true,
            }
        }
        for (index, id, descriptor, is_idle) in due {
            (host.core().view.facts.cork)(descriptor);
            host.close(index, CloseReason::AfterReply);
            if !is_idle {
                host.set_lingering(index, true);
                self.lingering.push(Lingering { index, id, ended_ms: None });
            }
        }
        are_any_left
    }
}

impl Lingering {
    /// Ends the output when all replies have left. Returns false when the socket may be closed.
    fn advance(&mut self, host: &mut impl Host, is_late: bool) -> bool {
        let (core, now_ms) = (host.core(), host.now_ms());
        let Some(client) = core.clients.get(self.index as usize).filter(|client| client.id == self.id) else {
            return false;
        };
        if self.ended_ms.is_none() && host.connection(self.index).is_some_and(|connection| connection.is_drained()) {
            (core.view.facts.end_output)(client.descriptor);
            self.ended_ms = Some(now_ms);
        }
        let is_over = |ended_ms| now_ms >= ended_ms + LINGER_MS || (core.view.facts.has_gone)(client.descriptor);
        let lingers = !is_late && !self.ended_ms.is_some_and(is_over);
        host.set_lingering(self.index, lingers);
        lingers
    }
}

/// Whether a reply is on its way, behind which the client needs nothing more of this connection.
fn awaits_last_reply(host: &impl Host, client: &Client) -> bool {
    let is_set_up =
        client.last_command.is_some_and(|spec| spec.group != Group::Connection || spec.has(Trait::ChecksHealth));
    is_set_up
        && client.transaction.is_none()
        && client.watch_cores.is_empty()
        && host.connection(client.index).is_some_and(|connection| {
            (connection.has_output() || !connection.pending.is_empty()) && connection.input.query_buffer_bytes() == 0
        })
}
