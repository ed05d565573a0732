//! Lends the sockets of the bus to the node's `Lifeline`, which uses them while a script keeps core 0 from its turns.

use std::cell::RefCell;
use std::rc::Weak;

use bytes::Bytes;

use super::links::Bus;
use crate::cluster::machine::LinkId;
use crate::engine::node::BusLinks;

/// Does nothing once the bus is closed.
impl BusLinks for Weak<RefCell<Bus>> {
    fn send(&self, packets: Vec<(LinkId, Bytes)>) {
        let Some(bus) = self.upgrade() else { return };
        let mut bus = bus.borrow_mut();
        packets.into_iter().for_each(|(link, packet)| bus.send(link, packet));
        bus.flush_all();
    }

    fn has_new_input(&self, link: LinkId) -> bool {
        self.upgrade().is_some_and(|bus| bus.borrow_mut().has_new_input(link))
    }
}
