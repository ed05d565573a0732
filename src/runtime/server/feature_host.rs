//! The server as the drivers of features see it (`features::host`). They reach it only through this file.

use std::io;

use bytes::Bytes;

use super::CoreServer;
use super::door::Work;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect, Publication};
use crate::engine::execute::{Call, Share};
use crate::engine::flush;
use crate::persistence::snapshots::cut::Cut;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::host::{ClientOutputs, Clients, Cores, DetachedClient, Host, Pending, Requests};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{FeatureMessage, Features};
use crate::runtime::io::bells::{BellPull, Bells};
use crate::runtime::net::connection::Connection;
use crate::runtime::net::transport::Transport;

impl Host for CoreServer {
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
        self.mesh.send(to, Message::Feature(Box::new(message)));
    }

    fn receive_messages(&mut self) {
        self.take_messages();
    }

    fn publish(&mut self, updates: Vec<Publication>, reply: Option<(ReplyTarget, Box<ReplyBuffer>)>) {
        match reply {
            Some((to, reply)) => self.publish_and_answer(updates, to, reply),
            None => CoreServer::publish(self, updates, None),
        }
    }

    fn publish_effects(&mut self) {
        CoreServer::publish_effects(self);
    }

    fn is_publishing(&self) -> bool {
        CoreServer::is_publishing(self)
    }

    fn cut(&self) -> Cut {
        self.mesh.cut()
    }

    fn begin_cut(&mut self, cut: Cut) {
        self.mesh.begin_cut(cut);
    }

    fn send_heartbeat(&mut self, has_replicas: bool) {
        self.mesh.beat(self.now_ms(), has_replicas);
    }

    #[inline]
    fn is_heartbeat_missing(&self) -> bool {
        self.mesh.misses_first(self.now_ms())
    }

    fn is_heartbeat_fresh(&self) -> bool {
        self.mesh.hears_first(self.now_ms())
    }

    fn waker(&self) -> BellPull {
        self.mesh.bell_pull()
    }

    fn wakers(&self) -> Bells {
        self.mesh.bells()
    }

    fn stop_node(&mut self, options: ShutdownOptions) {
        self.send_to_others(|| Message::Stop);
        self.stopped = Some(Some(options));
    }

    fn is_stopping(&self) -> bool {
        self.stopped.is_some()
    }
}

impl Clients for CoreServer {
    fn answer(&mut self, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        CoreServer::answer(self, to, reply);
    }

    fn push(&mut self, to: ClientRef, bytes: &Bytes) {
        CoreServer::push(self, to, bytes);
    }

    fn close(&mut self, index: u32, reason: CloseReason) {
        CoreServer::close(self, index, reason);
    }

    fn connection(&self, index: u32) -> Option<&Connection> {
        self.connections.get(index as usize)?.as_deref()
    }

    fn connection_mut(&mut self, index: u32) -> Option<&mut Connection> {
        self.connections.get_mut(index as usize)?.as_deref_mut()
    }

    fn schedule_send(&mut self, index: u32) {
        self.mark_dirty(index);
    }

    fn outputs(&mut self) -> (&mut Core, impl ClientOutputs) {
        (&mut self.core, Outputs { connections: &mut self.connections, dirty: &mut self.dirty })
    }

    fn handle_input(&mut self, index: u32, bytes: &[u8]) {
        self.input(index, bytes);
    }

    fn pause_receiving(&mut self, index: u32) {
        self.held.push(index);
    }

    fn resume_receiving(&mut self, index: u32) {
        self.resumed.push(index);
    }

    fn hold_output(&mut self, is_held: bool) {
        self.output_held = is_held;
    }

    fn is_output_held(&self) -> bool {
        self.output_held
    }

    fn add_link(
        &mut self,
        link: Transport,
        rest: &mut Vec<u8>,
        prepare: impl FnOnce(&mut Client),
    ) -> io::Result<ClientRef> {
        CoreServer::add_link(self, link, rest, prepare)
    }

    fn detach(&mut self, leaving: ClientRef) -> Option<DetachedClient> {
        let is_idle =
            |c: &mut Box<Connection>| !c.receiving && !c.is_sending && !c.has_output() && c.elsewhere_count() <= 1;
        let connection = self.connections[leaving.index as usize].take_if(is_idle)?;
        let client = self.core.clients.remove(leaving.index as usize);
        self.account_gone(&client);
        if client.has_footprint {
            self.client_left(leaving);
        }
        self.census.move_to_first(self.core.id);
        Some(DetachedClient { client, connection: connection.take_apart() })
    }

    fn attach(&mut self, DetachedClient { client, connection }: DetachedClient) -> ReplyTarget {
        let mut connection = connection.assemble();
        let sequence = connection.await_reply(true);
        connection.hold_until(sequence);
        let client = self.add_client(connection, |index, _| Client {
            index,
            has_footprint: false,
            accounted_bytes: 0,
            ..client
        });
        ReplyTarget { client, sequence }
    }

    fn repeat_disconnect(&mut self, client: ClientRef, core: CoreId) {
        match (self.core.own_client(client).is_some(), core == self.core.id) {
            (true, true) => self.end_wait(client),
            (true, false) => self.mesh.send(core, Message::PeerEnded(client)),
            (false, true) => self.core.client_left(client),
            (false, false) => self.mesh.send(core, Message::ClientLeft(client)),
        }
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
        self.serve_waiters();
    }

    fn run_call(&mut self, call: &Call<'_>, sequence: u32) {
        self.enter_without_waiting(Work::call(call, sequence));
    }

    fn run_share(&mut self, call: &Call<'_>) -> Share {
        self.run_part(call)
    }

    fn send_share(&mut self, to: CoreId, gather: u32, share: Share) {
        CoreServer::send_share(self, to, gather, share);
    }

    fn scope_of(&self, call: &Call<'_>) -> ReplyScope {
        self.scope_of_call(call)
    }

    fn finish_request(&mut self, scope: ReplyScope, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        self.finish(scope, to, reply, None);
    }

    fn has_pending(&self, work: Pending<'_>) -> bool {
        match work {
            Pending::Flush => self.gathers.iter().any(|(_, gather)| flush::drops_all_keys(gather.call.command.spec())),
            Pending::ForAllSlots => self.holds_shares(),
            Pending::ForSlots(slots) => self.holds_requests_for(slots),
            Pending::Transaction(relocation) => {
                self.execs.iter().any(|(_, exec)| exec.concerns(relocation, self.core.id))
            }
        }
    }

    fn resume_key_waiters(&mut self) {
        self.run_held(false);
    }

    fn resume_paused_clients(&mut self) {
        self.pause_changed = true;
    }

    fn cancel_imports(&mut self, slots: &SlotSet) {
        self.drop_held_imports(slots);
    }

    fn resume_script(&mut self) -> bool {
        self.attend_script()
    }

    fn abort_script(&mut self) {
        self.give_script_up();
    }

    fn run_deferred(&mut self) {
        self.do_put_off();
    }

    fn run_deferred_on_other_cores(&mut self) {
        self.send_to_others(|| Message::DoPutOff);
    }
}

struct Outputs<'a> {
    connections: &'a mut [Option<Box<Connection>>],
    dirty: &'a mut Vec<u32>,
}

impl ClientOutputs for Outputs<'_> {
    fn unsent_bytes(&self, index: u32) -> Option<usize> {
        Some(self.connections.get(index as usize)?.as_ref()?.output_bytes())
    }

    fn write(&mut self, index: u32, bytes: &[u8]) {
        let Some(Some(connection)) = self.connections.get_mut(index as usize) else { return };
        connection.push(bytes);
        if !std::mem::replace(&mut connection.is_dirty, true) {
            self.dirty.push(index);
        }
    }
}
