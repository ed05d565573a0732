//! Ports for servers, which no two tests share, not even tests of different processes.
//!
//! A port that nothing listens on may still belong to a test: its server restarts, or has been killed while other nodes
//! still connect to it. So a test leases its ports. A lease is a name in the abstract namespace of Unix sockets. It has
//! the same scope as the ports, and ends with the process.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, setsockopt, socket, sockopt};

/// A lease covers so many ports in a row, their bus ports, and the core ports of the first.
const ROW: u16 = 6;
const BUS_OFFSET: u16 = 10_000;
const CORES_OFFSET: u16 = 100;
const CORES_MAX: u16 = 4;
/// With this distance, core ports fall into the gaps between the rows.
const STRIDE: u16 = 13;
/// All ports lie below 32768. The system gives those above to outgoing connections.
const FIRST: u16 = 12_000;
const LEASES_COUNT: u16 = 750;
/// A test keeps so many of its latest leases until it ends.
const KEPT_MAX: usize = 24;

static NEXT: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static KEPT: RefCell<VecDeque<Lease>> = const { RefCell::new(VecDeque::new()) };
}

/// No other test gets this port as long as a copy of the lease exists.
#[derive(Clone)]
pub struct Lease {
    pub port: u16,
    _name: Arc<UnixDatagram>,
}

impl Lease {
    /// Leases the next port that is free.
    pub fn next() -> Lease {
        let mut ports = (0..LEASES_COUNT).map(|_| {
            let number = std::process::id().wrapping_mul(7919).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
            FIRST + (number % u32::from(LEASES_COUNT)) as u16 * STRIDE
        });
        let lease = ports.find_map(Lease::of).expect("a port that no other test has");
        KEPT.with_borrow_mut(|kept| {
            kept.push_front(lease.clone());
            kept.truncate(KEPT_MAX);
        });
        lease
    }

    fn of(port: u16) -> Option<Lease> {
        let address = SocketAddr::from_abstract_name(format!("slotcore-test-port-{port}")).expect("a short name");
        let name = UnixDatagram::bind_addr(&address).ok()?;
        covered(port).all(is_free).then(|| Lease { port, _name: Arc::new(name) })
    }
}

/// A port for this test alone. The five ports behind it are free too.
pub fn free_port() -> u16 {
    Lease::next().port
}

fn covered(first: u16) -> impl Iterator<Item = u16> {
    let row = (first..first + ROW).flat_map(|port| [port, port + BUS_OFFSET]);
    row.chain((0..CORES_MAX).map(move |core| first + CORES_OFFSET + core))
}

/// The probe does not listen. A process that another test starts has a copy of it for a moment, and would block the
/// port.
fn is_free(port: u16) -> bool {
    let probe = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).expect("a socket");
    setsockopt(&probe, sockopt::ReuseAddr, &true).expect("an option of every socket");
    bind(probe.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, port)).is_ok()
}

#[test]
fn leases_do_not_overlap() {
    let mut ports: Vec<u16> = (0..LEASES_COUNT).flat_map(|number| covered(FIRST + number * STRIDE)).collect();
    ports.sort_unstable();
    assert!(ports.is_sorted_by(|one, next| one < next) && ports.last() < Some(&32_768));
}

#[test]
fn a_port_stays_leased_while_nothing_listens() {
    let port = free_port();
    assert!(is_free(port) && Lease::of(port).is_none());
    let _listener = std::net::TcpListener::bind(("127.0.0.1", port)).expect("the port");
    assert!(!is_free(port));
}
