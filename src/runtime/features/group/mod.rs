//! The driver of a failover group's two ports. See docs/guides/groups.md.
//!
//! ```text
//! core 0                                   the thread of the ports (`ports`)
//! facts: route, members, users, TLS   ->   group-port: `arrival`, then `pipe` to the primary, or back to core 0
//! a client to admit, a failover       <-   group-sentinel-port: `sentinel`
//! ```
//!
//! The ports have a thread, so a replica passes bytes on while it loads or applies, and Sentinel's clients get answers
//! while a script runs. Neither side ever waits for the other.

mod arrival;
mod dismissal;
mod facts;
mod listeners;
mod pipe;
mod ports;
mod sentinel;
mod watched;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};

use nix::sys::epoll::{Epoll, EpollCreateFlags};
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::retired::Reporter;
use super::{Feature, FirstHost, Host, bus};
use crate::cluster::group::PortFigures;
use crate::cluster::machine::GroupFailoverRefusal;
use crate::cluster::view::GroupRole;
use crate::runtime::io::wake::{WakeFd, Waker};
use crate::runtime::net::listen::Accepted;
use crate::runtime::process::{allocator, threads};
use dismissal::Dismissal;
use facts::{Facts, Logins};
pub use listeners::GroupListeners;
use ports::Ports;

/// What core 0 tells the thread.
enum Notice {
    Facts(Box<Facts>),
    /// The answer to [`Request::FailOver`] of the client with this id.
    FailoverOrdered(u64, Result<(), GroupFailoverRefusal>),
}

/// What the thread asks of core 0.
enum Request {
    /// Serve this client, whose id is not set yet.
    Admit(Accepted),
    /// The Sentinel client with this id has sent SENTINEL FAILOVER.
    FailOver(u64),
    /// No client is passed on any more, since the facts have said that the node stops.
    Drained,
}

/// How far the ports are with the end of the node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    NotAsked,
    Draining,
    Drained,
}

/// What both sides use.
struct Shared {
    /// Wakes the thread.
    wake_fd: EventFd,
    /// As in [`PortFigures`].
    forwarded_count: AtomicUsize,
    waiting_count: AtomicUsize,
    sentinel_count: AtomicUsize,
    /// Clients in [`Request::Admit`] that core 0 has not taken yet.
    admitting_count: AtomicUsize,
    /// Clients that `maxclients` has refused, and that core 0 has not counted yet.
    rejected_count: AtomicU64,
    /// The thread's balance of memory. Core 0 adds it to its own, since each side frees what the other has allocated.
    allocated_bytes: AtomicI64,
}

/// Core 0's end of the thread.
pub struct GroupPorts {
    notices: Sender<Notice>,
    requests: Receiver<Request>,
    shared: Arc<Shared>,
    /// The part of the thread's balance that core 0 has in its own.
    counted_bytes: i64,
    /// The generation of the cluster's view of which the thread has been told.
    generation: u64,
    logins: Option<Arc<Logins>>,
    stop: Stop,
}

impl GroupPorts {
    /// Starts the thread, which ends with the process. It accepts nobody before it has facts. `waker` wakes core 0.
    ///
    /// # Errors
    /// One line: the system has no descriptor or thread left.
    pub fn start(listeners: GroupListeners, waker: Waker) -> Result<GroupPorts, String> {
        let cannot = |error: std::io::Error| format!("Can't serve the ports of the group: {error}");
        let wake_fd = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        let shared = Arc::new(Shared {
            wake_fd: wake_fd.map_err(|error| cannot(error.into()))?,
            forwarded_count: AtomicUsize::new(0),
            waiting_count: AtomicUsize::new(0),
            sentinel_count: AtomicUsize::new(0),
            admitting_count: AtomicUsize::new(0),
            rejected_count: AtomicU64::new(0),
            allocated_bytes: AtomicI64::new(0),
        });
        let (notices, notices_end) = channel();
        let (requests_end, requests) = Reporter::new(waker);
        let first = ports::FirstCoreLink { notices: notices_end, requests: requests_end, shared: shared.clone() };
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(|error| cannot(error.into()))?;
        threads::spawn("group-ports", move || Ports::run(epoll, listeners, first)).map_err(cannot)?;
        Ok(GroupPorts {
            notices,
            requests,
            shared,
            counted_bytes: 0,
            generation: 0,
            logins: None,
            stop: Stop::NotAsked,
        })
    }

    fn tell(&self, notice: Notice) {
        // The thread lives as long as the process.
        _ = self.notices.send(notice);
        self.shared.wake_fd.signal();
    }
}

/// One core's state.
#[derive(Default)]
pub struct GroupDriver {
    /// Only on core 0 of a node that has one of the ports.
    ports: Option<Box<GroupPorts>>,
    /// While this core closes its clients for a handover.
    dismissal: Option<Box<Dismissal>>,
}

impl Feature for GroupDriver {
    type Message = !;

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.ports.is_none() && own.dismissal.is_none()
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        host.state::<GroupDriver>().ports.is_some() && host.first().as_mut().is_some_and(poll)
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if let Some(mut dismissal) = host.state_mut::<GroupDriver>().dismissal.take() {
            let goes_on = dismissal.advance(host);
            host.state_mut::<GroupDriver>().dismissal = goes_on.then_some(dismissal);
        }
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        is_dismissing(host)
    }

    /// The cluster's tick does not run before the node has loaded its data.
    fn tick(host: &mut impl Host) {
        if host.core().view.disk.loading {
            host.first().iter_mut().for_each(publish_facts);
        }
    }
}

/// Makes this core, core 0, work with the thread.
pub fn start(host: &mut impl FirstHost, ports: GroupPorts) {
    host.state_mut::<GroupDriver>().ports = Some(Box::new(ports));
}

/// Handles the thread's requests, and tells it of a new view. Returns true if there was a request.
#[inline(never)]
fn poll(host: &mut impl FirstHost) -> bool {
    let mut has_worked = false;
    while let Some(ports) = &host.state::<GroupDriver>().ports {
        match ports.requests.try_recv() {
            Ok(Request::Admit(client)) => {
                ports.shared.admitting_count.fetch_sub(1, Relaxed);
                // Otherwise the thread's facts were outdated. The client is closed, as the others have been.
                if host.core().view.cluster.group == GroupRole::Serving {
                    host.admit(client);
                }
            }
            Ok(Request::FailOver(id)) => {
                let outcome = bus::step_with(host, |machine, now| machine.order_failover(now, None));
                let notice = Notice::FailoverOrdered(id, outcome.unwrap_or(Err(GroupFailoverRefusal::NoReplica)));
                if let Some(ports) = &host.state::<GroupDriver>().ports {
                    ports.tell(notice);
                }
            }
            Ok(Request::Drained) => {
                let ports = host.state_mut::<GroupDriver>().ports.iter_mut();
                ports.filter(|ports| ports.stop == Stop::Draining).for_each(|ports| ports.stop = Stop::Drained);
            }
            Err(_) => {
                if host.node().cluster.as_deref().is_some_and(|group| group.generation() != ports.generation) {
                    publish_facts(host);
                }
                break;
            }
        }
        has_worked = true;
    }
    has_worked
}

/// Begins to close this core's clients of `group-port`, because writes are about to stop for a handover.
pub fn begin_dismissal(host: &mut impl Host) {
    if host.core().view.cluster.group == GroupRole::Serving && host.core().view.config.group_port != 0 {
        let now_ms = host.now_ms();
        host.state_mut::<GroupDriver>().dismissal.get_or_insert_with(|| Box::new(Dismissal::new(now_ms)));
    }
}

/// Whether writes must go on, because clients of this core have not been closed yet.
#[inline]
pub fn is_dismissing(host: &impl Host) -> bool {
    host.state::<GroupDriver>().dismissal.is_some()
}

/// The node is about to end, or that is cancelled. Meanwhile `group-port` takes no clients, and passes no more requests on.
pub fn set_stopping(host: &mut impl FirstHost, is_stopping: bool) {
    if let Some(ports) = &mut host.state_mut::<GroupDriver>().ports {
        ports.stop = if is_stopping { Stop::Draining } else { Stop::NotAsked };
        publish_facts(host);
    }
}

/// Whether the node must not end yet, because its clients wait for replies of the primary. That lasts a second at most.
pub fn awaits_replies(host: &impl Host) -> bool {
    host.state::<GroupDriver>().ports.as_ref().is_some_and(|ports| ports.stop == Stop::Draining)
}

/// Gives the thread the present facts, and takes its figures. Does nothing without the thread.
pub fn publish_facts(host: &mut impl FirstHost) {
    let (mut core, GroupDriver { ports: Some(ports), .. }) = host.split_first() else { return };
    let Some(group) = core.node().cluster.as_deref() else { return };
    ports.generation = group.generation();
    let logins = ports.logins.take().filter(|logins| logins.are_of(&core));
    let logins = ports.logins.insert(logins.unwrap_or_else(|| Arc::new(Logins::of(&core)))).clone();
    if let Some(facts) = Facts::of(&core, group.machine(), logins, ports.stop != Stop::NotAsked) {
        ports.tell(Notice::Facts(Box::new(facts)));
    }
    let shared = &ports.shared;
    core.node_mut().group_ports = PortFigures {
        forwarded_count: shared.forwarded_count.load(Relaxed),
        waiting_count: shared.waiting_count.load(Relaxed),
        sentinel_count: shared.sentinel_count.load(Relaxed),
    };
    core.stats.connections_rejected += shared.rejected_count.swap(0, Relaxed);
    let allocated_bytes = shared.allocated_bytes.load(Relaxed);
    allocator::count(allocated_bytes - std::mem::replace(&mut ports.counted_bytes, allocated_bytes));
}
