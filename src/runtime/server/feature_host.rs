//! The server as the drivers of features see it (`features::host`). They reach it only through this file.

use std::io;

use bytes::Bytes;

use super::CoreServer;
use super::clients::add_client;
use super::connections::Connections;
use super::message::Message;
use super::waits::Until;
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::call::{Call, PartialResult};
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::engine::memory::Charge;
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::engine::{blocking, flush};
use crate::persistence::snapshots::cut::Cut;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::last_stop::LastStop;
use crate::runtime::features::host::{
    Announcements, ClientOutputs, Clients, Cores, Host, MovingClient, Pending, Requests,
};
use crate::runtime::features::{FeatureMessage, Features};
use crate::runtime::io::wake::{Waker, Wakers};
use crate::runtime::net::connection::Connection;
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::transport::Transport;

impl Host for CoreServer {
    type Server = Self;

    #[inline]
    fn server(&mut self) -> &mut Self {
        self
    }

    #[inline]
    fn parts(&self) -> (&Core, &Features) {
        (&self.core, &self.features)
    }

    #[inline]
    fn parts_mut(&mut self) -> (&mut Core, &mut Features) {
        (&mut self.core, &mut self.features)
    }
}

impl Cores for CoreServer {
    fn send(&mut self, to: CoreId, message: FeatureMessage) {
        if to.index() >= self.core.view.active_cores {
            self.share_settings();
        }
        self.mesh.send(to, Message::Feature(Box::new(message)));
    }

    fn announce(&mut self, message: impl Fn() -> FeatureMessage) {
        self.mesh.announce(|| Message::Feature(Box::new(message())));
    }

    fn working_count(&self) -> usize {
        self.mesh.working_count()
    }

    fn send_in_order(&mut self, to: CoreId, message: FeatureMessage) {
        CoreServer::send_in_order(self, to, Message::Feature(Box::new(message)));
    }

    fn multicast(&mut self, messages: Vec<(CoreId, FeatureMessage)>) {
        self.mesh.multicast(messages.into_iter().map(|(to, message)| (to, Message::Feature(Box::new(message)))));
    }

    fn receive_messages(&mut self) {
        self.take_messages();
    }

    fn is_publishing(&self) -> bool {
        !self.publishing.is_empty()
    }

    fn cut(&self) -> Cut {
        self.mesh.cut()
    }

    fn begin_cut(&mut self, cut: Cut) {
        self.mesh.begin_cut(cut);
    }

    #[inline]
    fn is_heartbeat_missing(&self) -> bool {
        self.mesh.misses_first(self.now_ms())
    }

    fn is_heartbeat_fresh(&self) -> bool {
        self.mesh.hears_first(self.now_ms())
    }

    fn watermark_lag_ms(&self) -> u64 {
        self.mesh.order.reading().saturating_sub(self.mesh.order.watermark()) / 1_000_000
    }

    fn waker(&self) -> Waker {
        self.mesh.waker()
    }

    fn last_stop(&self) -> &LastStop {
        &self.census.last_stop
    }

    fn wakers(&self) -> Wakers {
        self.mesh.wakers()
    }

    fn is_stopping(&self) -> bool {
        self.stopped.is_some()
    }
}

impl Announcements for CoreServer {
    fn publish(&mut self, updates: Vec<StateUpdate>, reply: Option<(ReplyTarget, Box<ReplyBuffer>)>) {
        let answer = reply.map(|(to, reply)| (ReplyScope::new(&self.core.log, KeyScope::None), to, reply));
        CoreServer::publish(self, updates, answer);
    }

    fn publish_effects(&mut self) {
        CoreServer::publish_effects(self);
    }

    fn send_heartbeat(&mut self, has_replicas: bool) {
        self.mesh.beat(self.now_ms(), has_replicas);
    }

    fn stop_node(&mut self, options: ShutdownOptions) {
        self.mesh.send_to_others(|| Message::Stop);
        self.stopped = Some(Some(options));
    }
}

impl Clients for CoreServer {
    fn answer(&mut self, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        self.replies().answer(to, reply);
    }

    fn push(&mut self, to: ClientRef, bytes: &Bytes) {
        self.pushes().push(to, bytes.clone());
    }

    fn set_lingering(&mut self, index: u32, lingers: bool) {
        self.connections.set_lingering(index, lingers);
    }

    fn close(&mut self, index: u32, reason: CloseReason) {
        self.departures().close(index, reason);
    }

    fn connection(&self, index: u32) -> Option<&Connection> {
        self.connections.get(index)
    }

    fn connection_mut(&mut self, index: u32) -> Option<&mut Connection> {
        self.connections.get_mut(index)
    }

    fn schedule_send(&mut self, index: u32) {
        self.connections.mark_dirty(index);
    }

    fn outputs(&mut self) -> (&mut Core, impl ClientOutputs) {
        (&mut self.core, &mut self.connections)
    }

    fn handle_input(&mut self, index: u32, bytes: &[u8]) {
        self.input(index, bytes);
    }

    fn pause_receiving(&mut self, index: u32) {
        self.connections.paused.push(index);
    }

    fn resume_receiving(&mut self, index: u32) {
        self.connections.resumed.push(index);
    }

    fn hold_output(&mut self, is_held: bool) {
        self.connections.is_output_held = is_held;
    }

    fn is_output_held(&self) -> bool {
        self.connections.is_output_held
    }

    fn add_link(
        &mut self,
        link: Transport,
        rest: &mut Vec<u8>,
        prepare: impl FnOnce(&mut Client),
    ) -> io::Result<ClientRef> {
        CoreServer::add_link(self, link, rest, prepare)
    }

    fn admit(&mut self, client: Accepted) {
        self.admit_clients(vec![Accepted { id: self.census.next_id(), ..client }]);
    }

    fn detach(&mut self, leaving: ClientRef) -> Option<MovingClient> {
        let is_idle = |c: &Connection| !c.receiving && !c.is_sending && !c.has_output() && c.pending.len() <= 1;
        let (client, connection) = self.remove_client(leaving.index, is_idle)?;
        self.connections.moved_away.extend(client.is_on_unix_socket().then_some(leaving.index));
        self.census.move_client(self.core.view.id, CoreId::FIRST);
        Some(MovingClient { client, connection: connection.take_apart() })
    }

    fn attach(&mut self, MovingClient { client, connection }: MovingClient) -> ReplyTarget {
        let mut connection = connection.assemble();
        let sequence = connection.pending.reserve(true);
        let client = add_client(&mut self.core, &mut self.connections, connection, |index, _| Client {
            index,
            has_footprint: false,
            charge: Charge::default(),
            ..client
        });
        self.waiting().begin(client, Until::RepliesHaveArrived);
        ReplyTarget { client, sequence }
    }

    fn take_client(&mut self, index: u32, to: CoreId) -> Option<MovingClient> {
        let connection = self.connections.remove_if(index, Connection::is_idle)?;
        let client = self.core.clients.remove(index as usize);
        self.connections.moved_away.extend(client.is_on_unix_socket().then_some(index));
        if self.limits.backstop.forget(client.id) {
            // The other core decides anew.
            connection.bound_buffers(None);
        }
        self.limits.account_gone(&self.core, &client);
        self.census.move_client(self.core.view.id, to);
        Some(MovingClient { client, connection: connection.take_apart() })
    }

    fn put_client(&mut self, MovingClient { client, connection }: MovingClient) -> Option<ClientRef> {
        let is_known = client.has_footprint;
        let (affinity, charge) = Default::default();
        let client = add_client(&mut self.core, &mut self.connections, connection.assemble(), |index, _| Client {
            index,
            affinity,
            charge,
            ..client
        });
        self.core.stats.clients_relocated += 1;
        self.connections.mark_dirty(client.index);
        self.limits.account(&mut self.core, &self.connections, client.index);
        is_known.then_some(client)
    }

    fn has_clients(&self, core: CoreId) -> bool {
        self.census.has_clients(core)
    }

    fn set_working_cores(&mut self, count: usize) {
        super::resting::set_working(self, count);
    }

    fn can_more_cores_rest(&self) -> bool {
        super::resting::needed_count(self) < self.mesh.working_count()
    }
}

impl Requests for CoreServer {
    fn carry_out(&mut self, effect: Effect) {
        CoreServer::carry_out(self, effect);
    }

    #[inline]
    fn carry_out_effects(&mut self) {
        CoreServer::carry_out_effects(self);
    }

    fn serve_blocked_clients(&mut self) {
        blocking::serve(&mut self.core);
        CoreServer::carry_out_effects(self);
    }

    fn run_call(&mut self, call: &Call<'_>, sequence: u32) {
        self.run_at_once(Work::call(call, sequence));
    }

    fn rerun_with_all_keys(&mut self, call: &Call<'_>, sequence: u32) {
        super::reruns::begin(self, Work::call(call, sequence));
    }

    fn forward_to_first(&mut self, call: &Call<'_>, sequence: u32) {
        self.mesh.send(CoreId::FIRST, Message::Work(Work::call(call, sequence)));
    }

    fn run_share(&mut self, call: &Call<'_>) -> PartialResult {
        CoreServer::run_share(self, call)
    }

    fn finish_request(&mut self, scope: ReplyScope, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        self.replies().finish(scope, to, reply);
    }

    fn has_pending(&self, work: Pending<'_>) -> bool {
        match work {
            Pending::Flush => self.gathers.iter().any(|(_, gather)| flush::drops_all_keys(gather.call.command.spec())),
            Pending::ForSlots(slots) => self.waits.has_work_for(&self.core, slots),
            Pending::TiedSlots => !self.mesh.tied_slots.is_empty(),
            Pending::DiskWaits => !self.disk_waits.is_empty(),
            Pending::OwnBacklog => self.backlog.is_stalled(),
            Pending::Backlog => self.mesh.order.is_stalled(),
        }
    }

    fn resume_key_waiters(&mut self) {
        self.run_backlog();
        self.waits.end_all(|until| until == Until::KeysAreUnlocked);
    }

    fn resume_paused_clients(&mut self) {
        self.has_pause_changed = true;
    }

    fn cancel_imports(&mut self, slots: &SlotSet) {
        self.replies().drop_imports(slots);
    }

    fn resume_script(&mut self) -> bool {
        CoreServer::resume_script(self)
    }

    fn complete_script(&mut self) {
        CoreServer::complete_script(self);
    }

    fn abort_script(&mut self) {
        CoreServer::abort_script(self);
    }

    fn run_deferred(&mut self) {
        CoreServer::run_deferred(self);
    }

    fn run_deferred_on_other_cores(&mut self) {
        self.mesh.send_to_others(|| Message::RunDeferred);
    }
}

impl ClientOutputs for &mut Connections {
    fn unsent_bytes(&self, index: u32) -> Option<usize> {
        Some(self.get(index)?.output_bytes())
    }

    fn socket_bytes(&self, index: u32) -> usize {
        self.get(index).map_or(0, Connection::socket_bytes)
    }

    fn write(&mut self, index: u32, bytes: &[u8]) {
        self.get_mut(index).into_iter().for_each(|connection| connection.push(bytes));
        self.mark_dirty(index);
    }

    fn write_shared(&mut self, index: u32, bytes: Bytes) {
        if let Some(connection) = self.get_mut(index) {
            connection.push_piece(bytes);
        }
        self.mark_dirty(index);
    }

    fn send_first(&mut self, index: u32) {
        if self.get(index).is_some_and(|connection| connection.is_dirty)
            && let Some(place) = self.dirty.iter().rposition(|dirty| *dirty == index)
        {
            self.dirty[..=place].rotate_right(1);
        }
    }
}
