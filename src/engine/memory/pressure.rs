//! How far large work is held back, as a function of the node's figures (`work`).
//!
//! | Level | A request with a large reply | A query or a long read |
//! |---|---|---|
//! | Roomy | Runs | Runs beside the others |
//! | Short | Runs | Only the oldest one of the node goes on (`jobs`) |
//! | Congested | Waits (`memory_limit::admission`) | That one ends, and the next one waits |
//!
//! The levels are for the *pool*: the limit, less the bytes of slow clients. So nobody waits for a slow client, until such
//! clients and the work that stays leave less than an eighth of the limit.
//!
//! A container must hold the waste too, so the pool is smaller if the resident size leaves less. If the container has no
//! room for one large request on each core, memory is *scarce*: the level is at least Short, and large requests begin one by one.
//!
//! Work that stays, such as subscriptions or the replication backlog, can make memory short for ever. Congestion always
//! ends: it takes requests and replies in [`Transit`], and the runtime closes a client that keeps others waiting.

use std::ops::{Add, Sub};

use super::available::size;

/// About what a large request takes before the other cores know of it.
const UNSEEN_BYTES_PER_CORE: usize = 4 << 20;
/// The levels are never for less, or one reply would stop all large work.
const PACED_BYTES_MIN: usize = 8 << 20;

/// The memory of large requests and replies that is freed without any further work of the node, or else by closing their
/// clients. One core's part may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transit {
    /// What is likely to be free in a moment.
    pub moving_bytes: i64,
    /// What slow clients have yet to read, or have sent of a request.
    pub slow_bytes: i64,
    /// The allocated part of large arguments whose bytes have not arrived. It is not resident, and counts as free.
    pub unfilled_bytes: i64,
}

impl Transit {
    /// The moving and the slow bytes.
    #[inline]
    pub fn bytes(self) -> i64 {
        self.moving_bytes + self.slow_bytes
    }

    /// With so many more moving bytes.
    #[inline]
    pub fn and_moving(self, bytes: i64) -> Transit {
        Transit { moving_bytes: self.moving_bytes + bytes, ..self }
    }
}

impl Add for Transit {
    type Output = Transit;

    #[inline]
    fn add(self, other: Transit) -> Transit {
        Transit {
            moving_bytes: self.moving_bytes + other.moving_bytes,
            slow_bytes: self.slow_bytes + other.slow_bytes,
            unfilled_bytes: self.unfilled_bytes + other.unfilled_bytes,
        }
    }
}

impl Sub for Transit {
    type Output = Transit;

    #[inline]
    fn sub(self, other: Transit) -> Transit {
        Transit {
            moving_bytes: self.moving_bytes - other.moving_bytes,
            slow_bytes: self.slow_bytes - other.slow_bytes,
            unfilled_bytes: self.unfilled_bytes - other.unfilled_bytes,
        }
    }
}

/// The figures of the node from which the pressure follows, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    /// All work.
    pub used_bytes: usize,
    /// The limit that follows from `maxmemory` and `maxmemory-work` alone.
    pub base_bytes: usize,
    /// With `maxmemory-work auto`, the room for all work. Otherwise 0.
    pub auto_room_bytes: usize,
    /// The room for all work if no other process used the container or machine.
    pub unshared_room_bytes: usize,
}

impl Figures {
    /// The most that all work may take. It gets half of the room, because work that begins near the limit may take as much
    /// again, and other nodes may share the machine.
    #[inline]
    pub fn limit_bytes(&self) -> usize {
        self.base_bytes.max(self.auto_room_bytes / 2)
    }

    /// The part of the room that is free, less a margin for waste.
    #[inline]
    pub fn spare_bytes(&self) -> usize {
        (self.auto_room_bytes - self.auto_room_bytes / 8).saturating_sub(self.used_bytes)
    }

    /// What the levels are for, if slow clients have so many bytes.
    #[inline]
    fn pool_bytes(&self, slow_bytes: usize) -> usize {
        let base_bytes = self.base_bytes.min(self.unshared_room_bytes.max(PACED_BYTES_MIN));
        base_bytes.saturating_sub(slow_bytes).max(self.auto_room_bytes.saturating_sub(slow_bytes) / 2)
    }
}

/// How the work stands to its pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Level {
    /// It takes at most half. The other half is for the work that begins now, whose size is not known yet.
    #[default]
    Roomy,
    Short,
    /// Memory is short, and more than a quarter of the pool is in transit. An eighth will do if little is free.
    Congested,
}

/// How far large work is held back. The default holds nothing.
#[derive(Default)]
pub(super) struct Pressure {
    /// The pool if no client were slow.
    pub paced_bytes: usize,
    /// What an upload may take of the pool without waiting for its turn.
    pub free_bytes: usize,
    pub level: Level,
    pub is_scarce: bool,
    /// The node is congested, or memory is scarce.
    pub screens_requests: bool,
    /// Work takes more than half of what data leave of the machine or container. The other half is for waste, and for the
    /// copy of a buffer that grows.
    pub is_system_short: bool,
    /// Large requests and replies take so much of the container that their copies must not stay resident.
    pub has_large_transit: bool,
}

impl Pressure {
    pub fn of(figures: &Figures, transit: Transit, cores_count: usize) -> Pressure {
        let paced_bytes = figures.pool_bytes(0);
        let room_bytes = figures.unshared_room_bytes.max(figures.auto_room_bytes);
        let is_scarce = figures.used_bytes + cores_count * UNSEEN_BYTES_PER_CORE > room_bytes;
        let slow_bytes = size(transit.slow_bytes);
        let staying_bytes = figures.used_bytes.saturating_sub(size(transit.bytes()));
        let sets_slow_aside = !is_scarce && figures.pool_bytes(slow_bytes) >= staying_bytes + paced_bytes / 8;
        let aside_bytes = if sets_slow_aside { slow_bytes } else { 0 };
        let pool_bytes = figures.pool_bytes(aside_bytes);
        let used_bytes = figures.used_bytes.saturating_sub(aside_bytes);
        let transit_bytes = size(transit.bytes()).saturating_sub(aside_bytes);
        let is_nearly_full = is_scarce || used_bytes > pool_bytes - pool_bytes / 4;
        let level = match () {
            () if used_bytes <= pool_bytes / 2 && !is_scarce => Level::Roomy,
            () if transit_bytes > pool_bytes / if is_nearly_full { 8 } else { 4 } => Level::Congested,
            () => Level::Short,
        };
        let free_bytes = (pool_bytes - pool_bytes / 8).saturating_sub(used_bytes);
        let screens_requests = is_scarce || level == Level::Congested;
        Pressure { paced_bytes, free_bytes, level, is_scarce, screens_requests, ..Pressure::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pressure on four cores with a base limit of 400 MiB. All figures are in MiB.
    fn pressure(used: usize, [moving, slow]: [i64; 2], unshared_room: usize, auto_room: usize) -> Pressure {
        let figures = Figures {
            used_bytes: used << 20,
            base_bytes: 400 << 20,
            auto_room_bytes: auto_room << 20,
            unshared_room_bytes: unshared_room << 20,
        };
        Pressure::of(&figures, Transit { moving_bytes: moving << 20, slow_bytes: slow << 20, unfilled_bytes: 0 }, 4)
    }

    #[test]
    fn the_level_follows_the_limit_and_what_the_container_has_left() {
        for (used, moving, room, level, is_screened) in [
            (200, 200, 1000, Level::Roomy, false),
            (201, 100, 1000, Level::Short, false),
            (201, 101, 1000, Level::Congested, true),
            (301, 51, 1000, Level::Congested, true),
            (101, 50, 200, Level::Short, false),
            (101, 51, 200, Level::Congested, true),
            (5, 0, 20, Level::Short, true),
            (5, 3, 20, Level::Congested, true),
            (5, 1, 0, Level::Short, true),
        ] {
            let found = pressure(used, [moving, 0], room, 0);
            assert_eq!((found.level, found.screens_requests), (level, is_screened), "{used}, {moving}, {room}");
        }
    }

    #[test]
    fn the_room_raises_the_limit_and_never_lowers_it() {
        for (used, auto_room, level) in
            [(1000, 4000, Level::Roomy), (1001, 4000, Level::Congested), (200, 10, Level::Roomy)]
        {
            assert_eq!(pressure(used, [used as i64, 0], 8000, auto_room).level, level, "{used}, {auto_room}");
        }
    }

    #[test]
    fn slow_clients_hold_nobody_while_they_leave_an_eighth() {
        for (moving, slow, auto_room, level) in [
            (0, 350, 0, Level::Roomy),
            (50, 300, 0, Level::Roomy),
            (51, 300, 0, Level::Congested),
            (0, 351, 0, Level::Congested),
            (0, 3500, 4000, Level::Roomy),
            (0, 3501, 4000, Level::Congested),
        ] {
            let found = pressure((moving + slow) as usize, [moving, slow], 8000, auto_room);
            assert_eq!(found.level, level, "{moving}, {slow}, {auto_room}");
        }
        assert_eq!([350, 351].map(|used| pressure(used, [0, 100], 8000, 0).level), [Level::Short, Level::Congested]);
    }
}
