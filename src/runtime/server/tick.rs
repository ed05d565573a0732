//! The periodic work of one core that is not about a single request: expiry, idle clients, buffers that have grown.

use crate::base::clock::UnixMillis;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::own_expiries::{self, OwnExpiries};
use crate::keyspace::ExpireRound;
use crate::runtime::net::connection::Connection;

/// Buckets or entries that active expiry looks at after each tick, however few have expired: about 1 ms of work.
const LOOKS_PER_TICK: u64 = 20_000;
/// It goes on while one in so many has: so that of all keys with a time to live about as many are dead at most.
const ONE_DEAD_IN: u64 = 10;
/// Looks between two at the clock.
const LOOKS_AT_ONCE: usize = 500;
/// A connection quiet for so long gives its buffers back.
const SHRINK_AFTER_MS: i64 = 2_000;

/// Goes on with a round through the keys with a time to live, for about so long, and deletes those whose time has come, unless they are
/// loaded or CLIENT PAUSE keeps them as they are. A replica deletes its own ones alone. True when there is more to do before the next tick.
pub fn expire(core: &mut Core, round: &mut ExpireRound, time_ns: u64) -> bool {
    if core.disk.loading || !core.active_expire || core.is_busy() || core.pause.until(core.clock.unix()).is_some() {
        return false;
    }
    if core.replication.role.is_replica() {
        return own_expiries::expire(core, time_ns);
    }
    if !core.own_expiries.is_empty() {
        // They expire like all others now.
        core.own_expiries = OwnExpiries::default();
    }
    let (begun_ns, before) = (core.nanos.now_ns(), *round);
    let (more, duration_ns) = loop {
        let more = core.keyspace.expire_some(round, LOOKS_AT_ONCE, &mut |_, _, _| {});
        let duration_ns = core.nanos.now_ns().saturating_sub(begun_ns);
        if !more || duration_ns >= time_ns {
            break (more, duration_ns);
        }
    };
    core.stats.expire_cycle_ns += duration_ns;
    core.note_latency("expire-cycle", duration_ns);
    let (looked, expired) = (round.looked - before.looked, round.expired - before.expired);
    more && (round.looked < LOOKS_PER_TICK || expired * ONE_DEAD_IN >= looked)
}

/// Refreshes what CLIENT LIST shows of a connection and gives back what it does not need.
pub fn observe(client: &mut Client, connection: &mut Connection, now: UnixMillis) {
    report(client, connection);
    connection.shrink_input();
    if now.since(client.last_interaction) > SHRINK_AFTER_MS {
        connection.shrink();
    }
}

/// Copies the connection's figures into its client.
pub fn report(client: &mut Client, connection: &Connection) {
    let traffic = &mut client.traffic;
    traffic.query_buffer_bytes = connection.query_buffer_bytes();
    let memory_bytes = connection.input_memory_bytes();
    traffic.query_buffer_free_bytes = memory_bytes.saturating_sub(traffic.query_buffer_bytes);
    traffic.output_bytes = connection.output_bytes();
    traffic.output_memory_bytes = connection.output_memory_bytes();
    traffic.elsewhere_count = connection.elsewhere_count();
    traffic.largest_query_buffer_bytes = traffic.largest_query_buffer_bytes.max(traffic.query_buffer_bytes);
    traffic.largest_output_bytes = traffic.largest_output_bytes.max(traffic.output_bytes);
}

/// `timeout` spares clients that only listen, those that CLIENT PAUSE holds, and those that wait for a reply.
pub fn may_time_out(client: &Client, connection: &Connection) -> bool {
    !client.monitor
        && !client.is_replica
        && !client.is_upstream
        && client.migration.is_none()
        && !client.is_listening()
        && !connection.is_held()
        && connection.elsewhere_count() == 0
        && client.closing.is_none()
}
