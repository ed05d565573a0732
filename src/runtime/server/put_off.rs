//! Commands that all cores take part in, while a script of one of them stands still (`engine::scripting::parked`).
//!
//! ```text
//! busy core    tells every other that it is (`Busy`), and when it is not any more
//! the others   refuse commands of all cores at their gates, before any core has done its share
//! busy core    puts off a share that had passed a gate before, if it would disturb the script
//! ```
//!
//! In a cluster node a client's flush is never put off: it is judged and run at the barrier (`at_barrier`).
//!
//! A replica puts off what its primary sends as well: the script would see its keys change.

use super::CoreServer;
use super::door::Work;
use super::message::Message;
use crate::runtime::features::replication;

/// What waits on one core.
#[derive(Default)]
pub struct PutOff {
    /// Its shares of commands of all cores.
    shares: Vec<Work>,
}

impl CoreServer {
    /// Tells the other cores whether a script of this one takes too long.
    #[cold]
    pub fn tell_whether_busy(&mut self) {
        let error = self.core.is_busy().then(|| self.core.busy_error());
        self.send_to_others(|| Message::Busy(error.clone()));
    }

    /// Keeps a share until the script of this core has ended.
    pub fn put_share_off(&mut self, share: Work) {
        self.put_off.shares.push(share);
    }

    /// The script of this core has ended.
    pub fn script_has_ended(&mut self) {
        self.tell_whether_busy();
        self.do_put_off();
        replication::stream::apply_with_flush(self);
    }

    /// Does now what was put off, whether a script stands still or not: this node is about to have another role or other data, or to end.
    pub fn do_put_off(&mut self) {
        replication::apply::do_put_off(self);
        for share in std::mem::take(&mut self.put_off.shares) {
            self.enter_without_waiting(share);
        }
    }
}
