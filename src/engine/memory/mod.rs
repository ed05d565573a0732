//! One core's accounts of memory, and its view of the node's. Only the methods of [`CoreMemory`] change them.
//!
//! Three mechanisms keep the node within its container:
//!
//! - `measure` asks the kernel how much room there is.
//! - `line` gives that room to large work, within the limits of `work`. Work that does not fit waits in one line.
//! - `backstop` acts in the last few MiB, for the memory that nobody can reserve.
//!
//! This module measures and decides. `memory_limit` and the runtime act on that: they evict keys, and refuse or hold requests.

mod backstop;
mod clients;
mod ledger;
mod line;
mod measure;
mod pool;
mod room;
pub(super) mod shares;
mod snapshot_room;
mod state;
mod work;

pub use backstop::SOCKET_BYTES_MIN;
pub use clients::{CHARGED_REPLY_BYTES_MIN, Charge, TransitAge, clients_limit_bytes, limits_clients};
pub use ledger::{Figure, Ledger, Posted, Sum};
pub use line::{Head, Need, OwnLine, Purpose, Reservation, Short, Transit};
pub(super) use measure::size;
pub use room::Room;
pub use shares::ExcessTrend;
pub use snapshot_room::{SnapshotRoom, SnapshotShortage};
pub use state::{Allocator, CoreMemory, MemoryFigures, RESERVED_BYTES_MAX};
pub use work::{HUGE_BYTES, LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, NOTED_REPLY_BYTES_MIN, Use, WorkBudget, has_budget};
