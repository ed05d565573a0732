//! The host of the drivers' functions that need the node's state.
//!
//! Such a function takes a [`FirstHost`]. The only one is [`First`], and only core 0 can make that. So the check for core
//! 0 is made where work enters a driver (`Host::first`, `Host::require_first`), and the compiler rejects every call
//! that has not passed it.

use std::io;

use bytes::Bytes;

use super::{Announcements, ClientOutputs, Clients, Cores, Host, MovingClient, Pending, Requests};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::call::{Call, PartialResult};
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect, FirstCore, StateUpdate};
use crate::engine::node::Node;
use crate::engine::write_log::ReplyScope;
use crate::persistence::snapshots::cut::Cut;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::persistence::state::DiskView;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::last_stop::LastStop;
use crate::runtime::features::{Driver, FeatureMessage, Features};
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::net::connection::Connection;
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::transport::Transport;

/// The context of a driver on core 0: all that a [`Host`] has, the node's state, and [`Announcements`].
pub trait FirstHost: Host + Announcements {
    fn node(&self) -> &Node;

    fn node_mut(&mut self) -> &mut Node;

    /// The core's data with the node's state.
    fn first_core(&mut self) -> FirstCore<'_>;

    /// Like [`Host::split`], with the node's state.
    fn split_first<D: Driver>(&mut self) -> (FirstCore<'_>, &mut D);

    /// Publishes the state of the disk to all cores.
    fn publish_disk(&mut self, view: DiskView) {
        self.publish(vec![StateUpdate::Disk(view)], None);
    }

    /// Publishes whether the disk refuses writes, if that has changed.
    fn publish_refusal(&mut self) {
        let node = self.node();
        let view = node.persistence.view(&node.config, &self.core().view.disk);
        if view != self.core().view.disk {
            self.publish_disk(view);
        }
    }
}

/// A host that is known to be core 0.
pub struct First<'a, H>(&'a mut H);

const CHECKED: &str = "`First::of` has seen the node's state";

impl<'a, H: Host> First<'a, H> {
    #[inline]
    pub(super) fn of(host: &'a mut H) -> Option<Self> {
        host.core().node.is_some().then_some(First(host))
    }
}

impl<H: Host + Announcements> FirstHost for First<'_, H> {
    #[inline]
    fn node(&self) -> &Node {
        self.core().node.as_deref().expect(CHECKED)
    }

    #[inline]
    fn node_mut(&mut self) -> &mut Node {
        self.core_mut().node.as_deref_mut().expect(CHECKED)
    }

    #[inline]
    fn first_core(&mut self) -> FirstCore<'_> {
        self.core_mut().first().expect(CHECKED)
    }

    #[inline]
    fn split_first<D: Driver>(&mut self) -> (FirstCore<'_>, &mut D) {
        let (core, own) = self.split();
        (core.first().expect(CHECKED), own)
    }
}

/// Implements methods by calling those of the host in a [`First`].
macro_rules! forward {
    () => {};
    (fn $name:ident(&self $(, $arg:ident: $kind:ty)*) $(-> $result:ty)?; $($rest:tt)*) => {
        #[inline]
        fn $name(&self $(, $arg: $kind)*) $(-> $result)? {
            self.0.$name($($arg),*)
        }
        forward!($($rest)*);
    };
    (fn $name:ident(&mut self $(, $arg:ident: $kind:ty)*) $(-> $result:ty)?; $($rest:tt)*) => {
        #[inline]
        fn $name(&mut self $(, $arg: $kind)*) $(-> $result)? {
            self.0.$name($($arg),*)
        }
        forward!($($rest)*);
    };
}

impl<H: Host> Host for First<'_, H> {
    type Server = H::Server;

    forward! {
        fn server(&mut self) -> &mut H::Server;
        fn parts(&self) -> (&Core, &Features);
        fn parts_mut(&mut self) -> (&mut Core, &mut Features);
    }
}

impl<H: Host> Cores for First<'_, H> {
    forward! {
        fn send(&mut self, to: CoreId, message: FeatureMessage);
        fn send_in_order(&mut self, to: CoreId, message: FeatureMessage);
        fn multicast(&mut self, messages: Vec<(CoreId, FeatureMessage)>);
        fn announce(&mut self, message: impl Fn() -> FeatureMessage);
        fn working_count(&self) -> usize;
        fn receive_messages(&mut self);
        fn is_publishing(&self) -> bool;
        fn last_stop(&self) -> &LastStop;
        fn cut(&self) -> Cut;
        fn begin_cut(&mut self, cut: Cut);
        fn is_heartbeat_missing(&self) -> bool;
        fn is_heartbeat_fresh(&self) -> bool;
        fn watermark_lag_ms(&self) -> u64;
        fn waker(&self) -> Waker;
        fn wakers(&self) -> Wakers;
        fn is_stopping(&self) -> bool;
    }
}

impl<H: Host> Clients for First<'_, H> {
    forward! {
        fn answer(&mut self, to: ReplyTarget, reply: Box<ReplyBuffer>);
        fn push(&mut self, to: ClientRef, bytes: &Bytes);
        fn close(&mut self, index: u32, reason: CloseReason);
        fn set_lingering(&mut self, index: u32, lingers: bool);
        fn connection(&self, index: u32) -> Option<&Connection>;
        fn connection_mut(&mut self, index: u32) -> Option<&mut Connection>;
        fn schedule_send(&mut self, index: u32);
        fn outputs(&mut self) -> (&mut Core, impl ClientOutputs);
        fn handle_input(&mut self, index: u32, bytes: &[u8]);
        fn pause_receiving(&mut self, index: u32);
        fn resume_receiving(&mut self, index: u32);
        fn hold_output(&mut self, is_held: bool);
        fn is_output_held(&self) -> bool;
        fn add_link(
            &mut self, link: Transport, rest: &mut Vec<u8>, prepare: impl FnOnce(&mut Client)
        ) -> io::Result<ClientRef>;
        fn admit(&mut self, client: Accepted);
        fn detach(&mut self, client: ClientRef) -> Option<MovingClient>;
        fn attach(&mut self, client: MovingClient) -> ReplyTarget;
        fn take_client(&mut self, index: u32, to: CoreId) -> Option<MovingClient>;
        fn put_client(&mut self, client: MovingClient) -> Option<ClientRef>;
        fn has_clients(&self, core: CoreId) -> bool;
        fn set_working_cores(&mut self, count: usize);
        fn can_more_cores_rest(&self) -> bool;
    }
}

impl<H: Host> Requests for First<'_, H> {
    forward! {
        fn carry_out(&mut self, effect: Effect);
        fn carry_out_effects(&mut self);
        fn serve_blocked_clients(&mut self);
        fn run_call(&mut self, call: &Call<'_>, sequence: u32);
        fn rerun_with_all_keys(&mut self, call: &Call<'_>, sequence: u32);
        fn forward_to_first(&mut self, call: &Call<'_>, sequence: u32);
        fn run_share(&mut self, call: &Call<'_>) -> PartialResult;
        fn finish_request(&mut self, scope: ReplyScope, to: ReplyTarget, reply: Box<ReplyBuffer>);
        fn has_pending(&self, work: Pending<'_>) -> bool;
        fn resume_key_waiters(&mut self);
        fn resume_paused_clients(&mut self);
        fn cancel_imports(&mut self, slots: &SlotSet);
        fn resume_script(&mut self) -> bool;
        fn complete_script(&mut self);
        fn abort_script(&mut self);
        fn run_deferred(&mut self);
        fn run_deferred_on_other_cores(&mut self);
    }
}

impl<H: Announcements> Announcements for First<'_, H> {
    forward! {
        fn publish(&mut self, updates: Vec<StateUpdate>, reply: Option<(ReplyTarget, Box<ReplyBuffer>)>);
        fn publish_effects(&mut self);
        fn send_heartbeat(&mut self, has_replicas: bool);
        fn stop_node(&mut self, options: ShutdownOptions);
    }
}
