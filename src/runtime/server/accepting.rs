//! Accepts clients and gives each to a core. Core 0 does that, and core 1 while core 0 is busy (`net::standby`).

use std::time::Duration;

use super::CoreServer;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::core::Core;
use crate::engine::relocation::Layout;
use crate::runtime::cores::barrier::Barrier;
use crate::runtime::cores::census::Census;
use crate::runtime::cores::mesh::Mesh;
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
#[derive(Default)]
pub struct StandbyAcceptor {
    /// `None` on other cores, and until core 0 has sent them.
    listeners: Option<Box<dyn ClientSource + Send>>,
    standby: Standby,
}

impl StandbyAcceptor {
    /// Starts the checks if this is the standby core. They repeat until the listeners have arrived.
    pub fn begin(core: CoreId, backend: &mut impl Backend) {
        if core == CoreId::STANDBY {
            backend.start_timer(Timer::Standby, CHECK_INTERVAL);
        }
    }

    /// Clients wait. Accepts them if core 0 is silent, and otherwise leaves them to it.
    pub fn accept(
        &mut self,
        core: &Core,
        census: &Census,
        barrier: &Barrier,
        backend: &mut impl Backend,
    ) -> Vec<Accepted> {
        let silent_ms = (core.time.clock.monotonic_us() / 1000).saturating_sub(census.first_tick_ms());
        let Some(listeners) =
            self.listeners.as_mut().filter(|_| self.standby.accepts(silent_ms) && barrier.join_working())
        else {
            backend.start_timer(Timer::Standby, CHECK_INTERVAL);
            return Vec::new();
        };
        let batch = listeners.accept(&mut || census.next_id(), core.view.config.tcp_keepalive);
        if batch.is_stuck || batch.accepted.is_empty() {
            backend.start_timer(Timer::Standby, RETRY_AFTER);
        } else {
            backend.await_input(Operation::Accept, listeners.descriptor());
        }
        batch.accepted
    }

    /// Handles the timer. At any time, the core waits either for the timer or for clients.
    pub fn check_first_core(&mut self, mesh: &mut Mesh<Message>, backend: &mut impl Backend) {
        if let Some(listeners) = &mut self.listeners {
            match self.standby.check(listeners.do_clients_wait()) {
                Next::AwaitClients => return backend.await_input(Operation::Accept, listeners.descriptor()),
                Next::Probe => mesh.send(CoreId::FIRST, Message::Standby(StandbyMessage::Probe)),
                Next::Check => {}
            }
        }
        backend.start_timer(Timer::Standby, CHECK_INTERVAL);
    }

    /// Keeps changes of the listeners from piling up. Called at each tick.
    pub fn refresh_listeners(&mut self) {
        self.listeners.iter_mut().for_each(|listeners| listeners.refresh());
    }

    /// Handles a message on the standby core, or a probe on core 0.
    pub fn on_message(&mut self, mesh: &mut Mesh<Message>, message: StandbyMessage) {
        match message {
            StandbyMessage::Listeners(listeners) => self.listeners = Some(listeners),
            StandbyMessage::Probe => mesh.send(CoreId::STANDBY, Message::Standby(StandbyMessage::Answer)),
            StandbyMessage::Answer => self.standby.on_answer(),
        }
    }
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

    /// Refuses new clients, or assigns them to cores. If two cores do so at the same moment, the node can exceed
    /// `maxclients` by one.
    pub(super) fn admit_clients(&mut self, clients: Vec<Accepted>) {
        let is_first = self.core.view.id == CoreId::FIRST;
        if is_first {
            self.census.set_links_count(features::sockets_count(self));
        }
        for mut accepted in clients {
            // `maxclients` limits descriptors, and the links to other nodes need some too.
            let connections_count = self.census.clients_count() + self.census.links_count();
            if let Some(refusal) = admission::refusal(&self.core, &accepted, connections_count) {
                self.core.stats.connections_rejected += 1;
                let has_room = connections_count < self.core.view.config.maxclients / 2;
                let Some(with_tls) = admission::refuse(accepted, refusal, has_room) else { continue };
                accepted = with_tls;
            }
            let cores = Layout::present(&self.core.view).client_cores(self.core.view.has_central_writes());
            let cores =
                if is_first { cores } else { CoreId::STANDBY.index()..cores.end.max(1 + CoreId::STANDBY.index()) };
            let core = accepted.port_of.unwrap_or_else(|| self.census.emptiest(cores));
            self.census.place(core);
            self.assign(core, accepted);
        }
    }
}
