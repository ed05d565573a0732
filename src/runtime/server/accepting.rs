//! Accepts clients and gives each to a core. Core 0 does that, and core 1 while core 0 is busy (`net::standby`).

use std::time::Duration;

use super::CoreServer;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::runtime::features::{self, host::Host};
use crate::runtime::io::backend::{Backend, Operation, Timer};
use crate::runtime::net::acceptor::{Acceptor, ClientSource};
use crate::runtime::net::admission;
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::standby::{CHECK_INTERVAL, Next, Standby};

/// How long core 1 waits when it could not accept: descriptors are lacking, or core 0 is changing the listeners.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// What core 0 and the standby core tell each other.
pub enum StandbyMessage {
    /// The listeners. They leave with core 0's first turn, so no client is served before the node has started.
    Listeners(Box<dyn ClientSource + Send>),
    Probe,
    Answer,
}

/// The state of the standby core.
pub struct StandbyAcceptor {
    listeners: Box<dyn ClientSource + Send>,
    standby: Standby,
}

impl CoreServer {
    /// On core 0: begins to wait for clients, and shares the listeners with the standby core.
    pub(super) fn begin_accepting(&mut self, backend: &mut impl Backend, acceptor: &mut dyn Acceptor) {
        backend.await_input(Operation::Accept, acceptor.descriptor());
        self.census.note_first_tick(self.now_ms());
        if self.census.cores_count() > CoreId::STANDBY.index() {
            self.mesh.send(CoreId::STANDBY, Message::Standby(StandbyMessage::Listeners(acceptor.share())));
        }
    }

    /// Starts the checks if this is the standby core. They repeat until the listeners have arrived.
    pub(super) fn begin_standby(&self, backend: &mut impl Backend) {
        if self.core.id == CoreId::STANDBY {
            backend.start_timer(Timer::Standby, CHECK_INTERVAL);
        }
    }

    /// Refuses new clients, or assigns them to cores. If two cores do so at the same moment, the node can exceed
    /// `maxclients` by one.
    pub(super) fn admit_clients(&mut self, clients: Vec<Accepted>) {
        let is_first = self.core.id == CoreId::FIRST;
        if is_first {
            self.count_links();
        }
        for mut accepted in clients {
            // `maxclients` limits descriptors, and the links to other nodes need some too.
            let connections_count = self.census.clients_count() + self.census.links_count();
            if let Some(refusal) = admission::refusal(&self.core, &accepted, connections_count) {
                self.core.stats.connections_rejected += 1;
                let has_room = connections_count < self.core.config.maxclients / 2;
                let Some(with_tls) = admission::refuse(accepted, refusal, has_room) else { continue };
                accepted = with_tls;
            }
            let cores = self.core.layout().client_cores(self.core.has_central_writes());
            let cores =
                if is_first { cores } else { CoreId::STANDBY.index()..cores.end.max(1 + CoreId::STANDBY.index()) };
            let core = accepted.port_of.unwrap_or_else(|| self.census.emptiest(cores));
            self.census.place(core);
            self.assign(core, accepted);
        }
    }

    /// On core 0: tells the census how many links the cluster bus has.
    pub(super) fn count_links(&self) {
        self.census.set_links_count(features::sockets_count(self));
    }

    /// On the standby core: clients wait. Accepts them if core 0 is silent, and otherwise leaves them to it.
    pub(super) fn accept_as_standby(&mut self, backend: &mut impl Backend) {
        let silent_ms = self.now_ms().saturating_sub(self.census.first_tick_ms());
        let Some(own) = self.standby.as_mut().filter(|own| own.standby.accepts(silent_ms)) else {
            return backend.start_timer(Timer::Standby, CHECK_INTERVAL);
        };
        let batch = own.listeners.accept(&mut || self.census.next_id(), self.core.config.tcp_keepalive);
        if batch.is_stuck || batch.accepted.is_empty() {
            backend.start_timer(Timer::Standby, RETRY_AFTER);
        } else {
            backend.await_input(Operation::Accept, own.listeners.descriptor());
        }
        self.admit_clients(batch.accepted);
    }

    /// On the standby core: handles its timer. At any time, the core waits either for the timer or for clients.
    pub(super) fn check_first_core(&mut self, backend: &mut impl Backend) {
        if let Some(own) = &mut self.standby {
            match own.standby.check(own.listeners.do_clients_wait()) {
                Next::AwaitClients => return backend.await_input(Operation::Accept, own.listeners.descriptor()),
                Next::Probe => self.mesh.send(CoreId::FIRST, Message::Standby(StandbyMessage::Probe)),
                Next::Check => {}
            }
        }
        backend.start_timer(Timer::Standby, CHECK_INTERVAL);
    }

    /// On the standby core, at each tick: keeps changes of the listeners from piling up.
    pub(super) fn refresh_listeners(&mut self) {
        self.standby.iter_mut().for_each(|own| own.listeners.refresh());
    }

    pub(super) fn on_standby_message(&mut self, message: StandbyMessage) {
        match message {
            StandbyMessage::Listeners(listeners) => {
                self.standby = Some(StandbyAcceptor { listeners, standby: Standby::default() });
            }
            StandbyMessage::Probe => self.mesh.send(CoreId::STANDBY, Message::Standby(StandbyMessage::Answer)),
            StandbyMessage::Answer => self.standby.iter_mut().for_each(|own| own.standby.on_answer()),
        }
    }
}
