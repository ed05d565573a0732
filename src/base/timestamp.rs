//! A place in the one order of a node's requests (`runtime::cores::order`).

/// When something takes effect. The node behaves like one thread that does everything in the order of these values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp {
    /// About the time of the monotonic clock, in nanoseconds. All parts of a split request have the same number.
    pub ns: u64,
    /// Orders the parts of a split request, and the commands in one block of a primary's stream.
    pub step: u32,
}

impl Timestamp {
    /// The first place with this number.
    pub const fn at(ns: u64) -> Timestamp {
        Timestamp { ns, step: 0 }
    }

    /// The place behind all parts of the request with this number.
    pub const fn after(ns: u64) -> Timestamp {
        Timestamp { ns, step: u32::MAX }
    }
}

/// What a request was split from, if it is a part of a larger one (`engine::split`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartOf {
    /// A command such as MSET. The part has some of its keys.
    Command,
    /// A transaction. The part is one of its commands.
    Transaction,
}
