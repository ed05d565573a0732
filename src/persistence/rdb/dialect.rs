//! Which form is written for which reader.
//!
//! Version 10 is written as long as the data fit it. It has no place for the expiries of hash fields. Redis and Valkey
//! each have a later form with them, and neither reads the other's. Arrays need the version of Redis 8.8.

use super::types::*;
use crate::config::{Config, RdbDialect};

/// The last version that Redis and Valkey have in common.
pub(super) const COMMON_VERSION_MAX: u16 = 11;

/// What a reader can load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Version 10 alone. An encoder leaves the expiries of fields out, so its caller must send them in another way.
    Redis7,
    /// Also the versions of Redis 7.4 and later.
    #[default]
    Redis8,
    /// Also version 80 of Valkey 9.
    Valkey9,
}

impl Dialect {
    /// The dialect for a reader that is not known: of files and of DUMP.
    pub fn of(config: &Config) -> Dialect {
        match config.rdb_dialect {
            RdbDialect::Auto | RdbDialect::Redis => Dialect::Redis8,
            RdbDialect::Valkey => Dialect::Valkey9,
        }
    }

    /// The dialect to try if a reader has refused this one.
    pub fn other(self) -> Dialect {
        if self == Dialect::Valkey9 { Dialect::Redis8 } else { Dialect::Valkey9 }
    }

    /// The format that the header of a file must name.
    pub fn format(self, has_expiring_fields: bool, has_arrays: bool) -> Format {
        match self {
            Dialect::Valkey9 if has_expiring_fields => Format::Valkey(VALKEY_VERSION),
            _ if has_arrays => Format::Redis(REDIS_VERSION_MAX),
            Dialect::Redis8 if has_expiring_fields => Format::Redis(FIELD_EXPIRY_SINCE),
            _ => Format::Redis(WRITTEN_VERSION),
        }
    }
}

/// The version in the footer of a payload that is written with this type of value.
pub(super) fn written_version(kind: u8) -> u16 {
    match kind {
        STREAM_3 => COMMON_VERSION_MAX,
        ..STREAM_3 => WRITTEN_VERSION,
        HASH_WITH_EXPIRIES => VALKEY_VERSION,
        HASH_METADATA | HASH_LISTPACK_EX => FIELD_EXPIRY_SINCE,
        _ => REDIS_VERSION_MAX,
    }
}
