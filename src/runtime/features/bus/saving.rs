//! Lets a thread write nodes.conf, and tells the machine what has become of that.

use super::step;
use crate::cluster::machine::Event as ClusterEvent;
use crate::cluster::store::{SaveTask, Saved};
use crate::runtime::features::FirstHost;
use crate::runtime::features::disk::{self, Queue, Task};

impl SaveTask for Task<Saved> {
    fn poll(&mut self) -> Option<Saved> {
        Task::poll(self)
    }

    fn wait(&mut self) -> Saved {
        Task::wait(self)
    }
}

/// Begins a write if one is due.
#[inline]
pub fn begin(host: &mut impl FirstHost) {
    let clock = host.core().time.clock;
    let Some(save) = host.node_mut().cluster.as_mut().and_then(|cluster| cluster.next_save(&clock)) else { return };
    let task = disk::run(host, Queue::Cluster, || save.run());
    if let Some(cluster) = &mut host.node_mut().cluster {
        cluster.watch(Box::new(task));
    }
}

/// Does what has waited for a write that has ended. Returns true if one has.
#[inline]
pub fn poll(host: &mut impl FirstHost) -> bool {
    let clock = host.core().time.clock;
    let Some(cluster) = &mut host.node_mut().cluster else { return false };
    let has_stepped = match cluster.ended_save(&clock) {
        Some(Ok(draft)) => step(host, ClusterEvent::DraftStored(&draft)),
        Some(Err(_)) => step(host, ClusterEvent::DraftFailed),
        // The write of an order has taken the outcome.
        None if cluster.machine().has_actions() => step(host, ClusterEvent::Idle),
        None => false,
    };
    if has_stepped {
        // Drivers that wait for the file have had their turn already.
        host.waker().wake();
    }
    has_stepped
}
