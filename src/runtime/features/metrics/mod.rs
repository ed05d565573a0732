//! The driver of `metrics-port`. Each core publishes a snapshot of its figures once a second, and a thread beside the
//! cores answers scrapes and probes from the latest ones (`port`). No core ever waits for that thread.

mod port;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

pub use port::serve;

use super::{Feature, Host};
use crate::engine::client_figures::ClientFigures;
use crate::metrics::{Collector, Snapshot};
use crate::runtime::process::allocator;

/// The latest snapshot of each core.
pub struct Snapshots(Vec<Latest>);

#[derive(Default)]
struct Latest {
    /// The lock is held only to copy or replace a pointer.
    published: Mutex<Option<Arc<Published>>>,
    /// When the core last began to tick again, in monotonic microseconds, or `u64::MAX` while it does not.
    woken_us: AtomicU64,
}

impl Snapshots {
    fn new(cores_count: usize) -> Snapshots {
        Snapshots((0..cores_count).map(|_| Latest::default()).collect())
    }

    /// `None` until every core has published.
    fn latest(&self) -> Option<Vec<Arc<Published>>> {
        self.0.iter().map(|core| core.published.lock().unwrap_or_else(PoisonError::into_inner).clone()).collect()
    }

    fn woken_us(&self) -> Vec<u64> {
        self.0.iter().map(|core| core.woken_us.load(Ordering::Relaxed)).collect()
    }
}

/// A snapshot whose memory is in no thread's balance. Either thread may free it, and `used_memory` must not drift.
struct Published {
    snapshot: Snapshot,
    bytes: i64,
}

impl Published {
    fn new(make: impl FnOnce() -> Snapshot) -> Arc<Published> {
        let (mut published, bytes) = allocator::measure(|| Arc::new(Published { snapshot: make(), bytes: 0 }));
        Arc::get_mut(&mut published).expect("it is not shared yet").bytes = bytes;
        allocator::count(-bytes);
        published
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        allocator::count(self.bytes);
    }
}

/// One core's state.
#[derive(Default)]
pub struct MetricsDriver {
    /// `None` without `metrics-port`.
    snapshots: Option<Arc<Snapshots>>,
    collector: Collector,
    /// The monotonic second in which the core has last published.
    published_s: Option<u64>,
}

impl Feature for MetricsDriver {
    type Message = !;

    fn set_ticking(host: &mut impl Host, is_ticking: bool) {
        let core = host.core();
        if let Some(snapshots) = &host.state::<Self>().snapshots {
            let woken_us = if is_ticking { core.time.clock.monotonic_us() } else { u64::MAX };
            snapshots.0[core.view.id.index()].woken_us.store(woken_us, Ordering::Relaxed);
        }
    }
}

/// Makes this core publish from its next tick on.
pub fn start(host: &mut impl Host, snapshots: Arc<Snapshots>) {
    host.state_mut::<MetricsDriver>().snapshots = Some(snapshots);
}

/// Whether this tick must publish. All cores do so at their first tick of a second, so that their figures fit together.
pub fn is_due(host: &impl Host) -> bool {
    let own: &MetricsDriver = host.state();
    own.snapshots.is_some() && own.published_s != Some(host.now_ms() / 1000)
}

/// Publishes the core's figures. `clients` has the sums over its clients.
pub fn publish(host: &mut impl Host, clients: ClientFigures) {
    let now_s = host.now_ms() / 1000;
    let (core, own) = host.split::<MetricsDriver>();
    let Some(snapshots) = &own.snapshots else { return };
    own.collector.observe(core);
    let mut published = Some(Published::new(|| own.collector.snapshot(core, clients)));
    // If the port's thread has the lock, it may have lost its CPU. The next tick tries again.
    if let Ok(mut place) = snapshots.0[core.view.id.index()].published.try_lock() {
        std::mem::swap(&mut *place, &mut published);
        own.published_s = Some(now_s);
    }
}
