//! The name of a client on every core.

use super::core_id::CoreId;

/// Finds a client again from another core. The id tells whether the index still means the same client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ClientRef {
    pub core: CoreId,
    pub index: u32,
    pub id: u64,
}
