//! One core's accounts of memory, and its view of the node's. Only the methods of [`CoreMemory`] change them.
//!
//! This module measures and decides. `memory_limit` acts on that: it evicts keys, and refuses or holds requests.

mod available;
mod brake;
mod clients;
mod forecast;
mod huge_writes;
mod jobs;
mod ledger;
mod limit_cut;
mod pool;
mod pressure;
mod room;
pub(super) mod shares;
mod snapshot_room;
mod state;
mod uploads;
mod work;

pub(super) use available::size;
pub use brake::Braked;
pub use clients::{CHARGED_REPLY_BYTES_MIN, Charge, TransitAge, clients_limit_bytes, limits_clients};
pub use forecast::LongScripts;
pub use huge_writes::HugeWrites;
pub use jobs::may_job_grow;
pub use ledger::{CutContents, Ledger};
pub use pressure::Transit;
pub use room::Room;
pub use shares::ExcessTrend;
pub use snapshot_room::{SnapshotRoom, SnapshotShortage};
pub use state::{CoreMemory, MemoryFigures, RESERVED_BYTES_MAX};
pub use uploads::Uploads;
pub use work::{LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, NOTED_REPLY_BYTES_MIN, WorkBudget, has_budget};
