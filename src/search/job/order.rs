//! What a job asks of the cores of a node.

use crate::resp::ArgsBuf;
use crate::search::scan::{self, Scope, Work};

/// A node's work for a round.
#[derive(Clone, Debug)]
pub enum Order {
    /// Work on a view of an index, which one core does.
    Index(scan::Order),
    Series(SeriesOrder),
}

/// A command that selects time series by their labels. Each core reads the command itself, and gives one row whose key
/// is its partial result.
#[derive(Clone, Debug)]
pub struct SeriesOrder {
    pub command: ArgsBuf,
    pub db: usize,
    /// The name of the user whose rights count. `None` if it may read all keys.
    pub user: Option<Box<[u8]>>,
    /// Whether the series that are read count as used. Not after CLIENT NO-TOUCH.
    pub touches: bool,
    /// The client's output limit, in bytes.
    pub reply_bytes_max: usize,
    /// `None` outside of a cluster.
    pub scope: Option<Box<Scope>>,
}

impl Order {
    /// Whether it deletes keys.
    pub fn deletes(&self) -> bool {
        matches!(self, Order::Index(scan::Order { work: Work::Delete, .. }))
    }

    /// Whether the keys that are on their way to another node must be found. The figures of FT.INFO need not count them.
    pub(super) fn needs_moved_keys(&self) -> bool {
        match self {
            Order::Index(order) => matches!(order.work, Work::Rows(..) | Work::Load(..) | Work::Delete),
            Order::Series(_) => true,
        }
    }

    /// The same order for these slots of a cluster.
    pub(super) fn within(&self, scope: Scope) -> Order {
        let (mut order, scope) = (self.clone(), Some(Box::new(scope)));
        match &mut order {
            Order::Index(order) => order.scope = scope,
            Order::Series(order) => order.scope = scope,
        }
        order
    }
}
