//! Messages of Pub/Sub on their way to the cores of their subscribers.
//!
//! The mesh keeps the order between two cores only. But a subscriber must get two messages in their order even if they
//! were published on different cores. So each core has one inbox, into which all other cores put messages at the moment
//! of publishing. A core empties its inbox when the mesh says that there is news (`Message::Inbox`), before it
//! delivers a message of its own, and before it runs requests of a subscriber.

use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::pubsub::Delivery;

/// A message, and its subscribers on one core.
pub type Letter = (Vec<ClientRef>, Delivery);

/// One core's inbox, and its ways into all others.
pub struct Inbox {
    own: Receiver<Letter>,
    /// By core.
    all: Vec<Sender<Letter>>,
}

impl Inbox {
    /// Returns the inboxes of `count` cores, by core.
    pub fn build(count: usize) -> Vec<Inbox> {
        let (all, own): (Vec<_>, Vec<_>) = (0..count).map(|_| channel()).unzip();
        own.into_iter().map(|own| Inbox { own, all: all.clone() }).collect()
    }

    /// Puts a message into the inbox of `core`. It is dropped if that core has stopped.
    pub fn post(&self, core: CoreId, letter: Letter) {
        _ = self.all[core.index()].send(letter);
    }

    /// Returns the oldest message for this core.
    #[inline]
    pub fn take(&self) -> Option<Letter> {
        self.own.try_recv().ok()
    }
}
