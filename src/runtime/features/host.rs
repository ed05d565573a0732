//! All that a driver can ask of the core that runs it. The server implements these traits in `server::feature_host`.
//!
//! A client's `index` is its key in `Core::clients`. Functions do nothing for an index without a client.

mod first;

use std::io;

use bytes::Bytes;

use super::{Driver, FeatureMessage, Features};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::call::{Call, PartialResult};
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::engine::write_log::ReplyScope;
use crate::persistence::snapshots::cut::Cut;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::last_stop::LastStop;
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::net::connection::{Connection, ConnectionParts};
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::transport::Transport;

pub use first::{First, FirstHost};

/// The context of a driver: the core's data, the driver's own state, and the services that every core has.
pub trait Host: Cores + Clients + Requests {
    /// The host without any [`First`] around it, so that these never nest. Drivers do not use it.
    type Server: Host + Announcements;

    fn server(&mut self) -> &mut Self::Server;

    /// The core's data and the state of all drivers. Drivers use the functions below instead.
    fn parts(&self) -> (&Core, &Features);

    fn parts_mut(&mut self) -> (&mut Core, &mut Features);

    #[inline]
    fn core(&self) -> &Core {
        self.parts().0
    }

    #[inline]
    fn core_mut(&mut self) -> &mut Core {
        self.parts_mut().0
    }

    /// A driver's own state.
    #[inline]
    fn state<D: Driver>(&self) -> &D {
        D::of(self.parts().1)
    }

    #[inline]
    fn state_mut<D: Driver>(&mut self) -> &mut D {
        D::of_mut(self.parts_mut().1)
    }

    /// The core's data and a driver's own state, to change both.
    #[inline]
    fn split<D: Driver>(&mut self) -> (&mut Core, &mut D) {
        let (core, features) = self.parts_mut();
        (core, D::of_mut(features))
    }

    /// The time of this turn, in monotonic milliseconds.
    #[inline]
    fn now_ms(&self) -> u64 {
        self.core().time.clock.monotonic_us() / 1000
    }

    /// This host with the node's state, or `None` if it is not core 0. For hooks that run on every core.
    #[inline]
    fn first(&mut self) -> Option<First<'_, Self::Server>> {
        First::of(self.server())
    }

    /// Like [`Host::first`], for a message, an effect or an event that is only ever sent to core 0. On another core it
    /// reports a bug, and the caller must drop the work.
    #[inline]
    #[track_caller]
    fn require_first(&mut self) -> Option<First<'_, Self::Server>> {
        self.core_mut().require_first()?;
        self.first()
    }

    /// Runs `work` with the host that [`Host::require_first`] returns.
    #[inline]
    #[track_caller]
    fn on_first(&mut self, work: impl FnOnce(&mut First<'_, Self::Server>)) {
        if let Some(host) = &mut self.require_first() {
            work(host);
        }
    }
}

/// The node's cores and threads.
pub trait Cores {
    /// Sends a message to another core. Drivers use [`Driver::send`], which takes only their own messages.
    fn send(&mut self, to: CoreId, message: FeatureMessage);

    /// Sends the other working cores a message that needs no answer (`Mesh::announce`).
    fn announce(&mut self, message: impl Fn() -> FeatureMessage);

    /// How many of the first cores work. The others have neither clients nor slots.
    fn working_count(&self) -> usize;

    /// Sends a message to any core, which gets it after the records of all cores up to this core's place in the order.
    fn send_in_order(&mut self, to: CoreId, message: FeatureMessage);

    /// Sends messages that have one place in the order, behind the requests that this core has sent. That includes a
    /// message to this core.
    fn multicast(&mut self, messages: Vec<(CoreId, FeatureMessage)>);

    /// Handles what other cores have sent until now.
    fn receive_messages(&mut self);

    /// Whether some core has not applied all updates yet (core 0).
    fn is_publishing(&self) -> bool;

    /// The work for the core that stops last.
    fn last_stop(&self) -> &LastStop;

    /// The last cut that this core has begun.
    fn cut(&self) -> Cut;

    /// Marks all that this core sends from now on as coming after this cut.
    fn begin_cut(&mut self, cut: Cut);

    /// Whether core 0's heartbeat has been missing for too long. Not for core 0.
    fn is_heartbeat_missing(&self) -> bool;

    /// Whether core 0 was alive a moment ago. All that it has sent until then can be received.
    fn is_heartbeat_fresh(&self) -> bool;

    /// How far the slowest core is behind this one's place in the order.
    fn watermark_lag_ms(&self) -> u64;

    /// Lets a thread wake this core.
    fn waker(&self) -> Waker;

    /// Lets a thread wake any core.
    fn wakers(&self) -> Wakers;

    /// Whether this core stops after this turn.
    fn is_stopping(&self) -> bool;
}

/// What core 0 tells all cores. Drivers have these services only in a [`FirstHost`].
pub trait Announcements {
    /// Sends updates of the node's state to all cores, in one order. The reply leaves when all have them.
    fn publish(&mut self, updates: Vec<StateUpdate>, reply: Option<(ReplyTarget, Box<ReplyBuffer>)>);

    /// Publishes the updates among the core's effects together, and then carries out the other effects.
    fn publish_effects(&mut self);

    /// Shows the other cores that core 0 is alive, and whether a replica could replace this node.
    fn send_heartbeat(&mut self, has_replicas: bool);

    /// Stops every core after its turn.
    fn stop_node(&mut self, options: ShutdownOptions);
}

/// The clients of this core and their connections.
pub trait Clients {
    /// Sends a reply that waits for nothing more to its client, on any core.
    fn answer(&mut self, to: ReplyTarget, reply: Box<ReplyBuffer>);

    /// Sends bytes that are no reply to a client of this core, unless it is being closed.
    fn push(&mut self, to: ClientRef, bytes: &Bytes);

    /// Closes a client at the end of the turn.
    fn close(&mut self, index: u32, reason: CloseReason);

    /// While a client lingers, its socket stays open although its last reply has left.
    fn set_lingering(&mut self, index: u32, lingers: bool);

    /// A client's connection.
    fn connection(&self, index: u32) -> Option<&Connection>;

    fn connection_mut(&mut self, index: u32) -> Option<&mut Connection>;

    /// Sends the output of a connection at the end of the turn, if it has any.
    fn schedule_send(&mut self, index: u32);

    /// The core's data and the output of its connections, to copy from one to the other.
    fn outputs(&mut self) -> (&mut Core, impl ClientOutputs);

    /// Handles bytes as if they had just been received from a client, and decrypted.
    fn handle_input(&mut self, index: u32, bytes: &[u8]);

    /// Stops receiving from a client. `Feature::pauses_receiving` must be true for it until `resume_receiving`.
    fn pause_receiving(&mut self, index: u32);

    fn resume_receiving(&mut self, index: u32);

    /// Keeps all output for clients back, or lets it leave again.
    fn hold_output(&mut self, is_held: bool);

    fn is_output_held(&self) -> bool;

    /// Makes a socket that this node has connected a client of this core. `prepare` says what it is for. Bytes that
    /// have arrived already are appended to `rest`, which the caller must give to `handle_input`.
    ///
    /// # Errors
    /// The socket is not connected any more.
    fn add_link(
        &mut self,
        link: Transport,
        rest: &mut Vec<u8>,
        prepare: impl FnOnce(&mut Client),
    ) -> io::Result<ClientRef>;

    /// Refuses a new client or gives it to a core, as if it had come to the node's own port. It gets its id here.
    fn admit(&mut self, client: Accepted);
    /// Removes a client that awaits one reply from this core, to move it to core 0. Returns `None` while its connection
    /// still receives, sends or awaits other replies.
    fn detach(&mut self, client: ClientRef) -> Option<MovingClient>;

    /// Makes a detached client one of this core. Its later requests wait for the reply to the returned target.
    fn attach(&mut self, client: MovingClient) -> ReplyTarget;

    /// At the barrier: removes a client whose connection is idle, to move it to the core `to`. `None` if it is not idle.
    fn take_client(&mut self, index: u32, to: CoreId) -> Option<MovingClient>;

    /// At the barrier: makes a client of another core one of this core. Returns its new address if cores may have
    /// stored the old one.
    fn put_client(&mut self, client: MovingClient) -> Option<ClientRef>;

    /// Whether a core has clients.
    fn has_clients(&self, core: CoreId) -> bool;

    /// At the barrier: lets the first `count` cores work, and those with clients or slots. The others rest.
    fn set_working_cores(&mut self, count: usize);

    /// Whether that would let more cores rest.
    fn can_more_cores_rest(&self) -> bool;
}

/// The requests that run or wait on this core.
pub trait Requests {
    /// Carries out one effect now.
    fn carry_out(&mut self, effect: Effect);

    /// Carries out the core's effects, and serves blocked clients whose keys have changed.
    fn carry_out_effects(&mut self);

    /// Like `carry_out_effects`, but serves blocked clients also at the barrier.
    fn serve_blocked_clients(&mut self);

    /// Runs or refuses a call that a driver has kept, without another wait. `sequence` is that of its reply.
    fn run_call(&mut self, call: &Call<'_>, sequence: u32);

    /// Like `run_call`, but the call first waits for a loan of all keys.
    fn rerun_with_all_keys(&mut self, call: &Call<'_>, sequence: u32);

    /// Sends core 0 the call of a client of this core that a driver has kept.
    fn forward_to_first(&mut self, call: &Call<'_>, sequence: u32);

    /// Runs this core's share of a command of all cores.
    fn run_share(&mut self, call: &Call<'_>) -> PartialResult;

    /// Ends a request that a driver has run. The reply leaves when the append-only file allows it.
    fn finish_request(&mut self, scope: ReplyScope, to: ReplyTarget, reply: Box<ReplyBuffer>);

    /// Whether such work is under way or waits on this core.
    fn has_pending(&self, work: Pending<'_>) -> bool;

    /// Checks the requests that wait for keys of MIGRATE or RESTORE again in this turn.
    fn resume_key_waiters(&mut self);

    /// Checks the paused clients again in this turn, because a reason for their pause has ended.
    fn resume_paused_clients(&mut self);

    /// Drops the waiting writes of a failed import of these slots.
    fn cancel_imports(&mut self, slots: &SlotSet);

    /// Runs the next slice of a busy script. Returns true if there is such a script.
    fn resume_script(&mut self) -> bool;

    /// Runs a busy script to its end if it has written.
    fn complete_script(&mut self);

    /// Ends a busy script, because this core is about to get other data.
    fn abort_script(&mut self);

    /// Runs the work that is deferred until a busy script ends now, even if the script still runs.
    fn run_deferred(&mut self);

    /// Has all other cores call `run_deferred`.
    fn run_deferred_on_other_cores(&mut self);
}

/// Kinds of work that [`Requests::has_pending`] looks for.
#[derive(Clone, Copy)]
pub enum Pending<'a> {
    /// A flush of all keys that this core has begun, and that some core has not done yet.
    Flush,
    /// Waiting work that concerns one of these slots, or all keys.
    ForSlots(&'a SlotSet),
    /// A request that waits on any core although other cores have run later ones of its connection.
    Backlog,
    /// Such a request waits on this core.
    OwnBacklog,
    /// A client of any core may be blocked on keys of several cores.
    TiedSlots,
    /// A command of core 0 that waits for a file.
    DiskWaits,
}

/// The output of this core's connections.
pub trait ClientOutputs {
    /// The bytes that wait to be sent. `None` if there is no such connection.
    fn unsent_bytes(&self, index: u32) -> Option<usize>;

    /// The bytes that have been sent, and that the peer's host has not received yet. This costs a system call.
    fn socket_bytes(&self, index: u32) -> usize;

    /// Appends bytes, which are sent at the end of the turn.
    fn write(&mut self, index: u32, bytes: &[u8]);

    /// Like `write`, without a copy. Each call adds a piece to the send.
    fn write_shared(&mut self, index: u32, bytes: Bytes);

    /// Makes the end of the turn send this connection's output before that of the others.
    fn send_first(&mut self, index: u32);
}

/// A client on its way to another core.
pub struct MovingClient {
    pub client: Client,
    pub connection: ConnectionParts,
}
