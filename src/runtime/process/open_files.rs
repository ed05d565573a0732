//! The limit of open files: `maxclients` fits under it beside what the node itself opens. The connections of the cluster bus count as
//! clients (`Worker::accept`).

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::config::Config;
use crate::http;

/// What a node has once: standard streams, log, signals, folder, locks, manifest, snapshot, and files that are read for a moment.
const OF_NODE: u64 = 32;
/// A core's ring or epoll instance, its eventfd, its append-only file, and the next one during a rewrite.
const OF_CORE: u64 = 4;
/// The connections of `metrics-port`, some that are being closed, and the event loop of its thread.
const OF_METRICS: u64 = http::CONNECTIONS_MAX as u64 + 16;

/// What the node opens beside clients, at most.
fn reserve(config: &Config, cores_count: usize) -> u64 {
    let cores_count = cores_count as u64;
    let ports = 1 + if config.core_ports { cores_count } else { 0 };
    // CONFIG SET port opens the new sockets before it closes the old ones. The bus has one for each address, too.
    let listeners = config.bind.len() as u64 * (2 * ports + 1);
    let metrics = if config.metrics_port == 0 { 0 } else { OF_METRICS + config.metrics_bind.len() as u64 };
    let group = if has_group_ports(config) { 2 + 2 * config.bind.len() as u64 } else { 0 };
    OF_NODE + OF_CORE * cores_count + listeners + metrics + group
}

fn has_group_ports(config: &Config) -> bool {
    config.group_port != 0 || config.group_sentinel_port != 0
}

/// Raises the limit of open files as far as the system lets it, and tells how many clients fit, `maxclients` at most.
///
/// # Errors
/// When not even one client would fit.
pub fn fit(config: &Config, cores_count: usize) -> Result<u32, String> {
    let (maxclients, reserve) = (config.maxclients, reserve(config, cores_count));
    // The ports of a group have as many clients again, and each of those may have a connection to the primary.
    let per_client = if has_group_ports(config) { 3 } else { 1 };
    let wanted = u64::from(maxclients) * per_client + reserve;
    let read = || getrlimit(Resource::RLIMIT_NOFILE).map_err(|error| format!("getrlimit: {error}"));
    let (soft, hard) = read()?;
    for limit in [hard.max(wanted), hard] {
        if soft >= limit || setrlimit(Resource::RLIMIT_NOFILE, limit, limit).is_ok() {
            break;
        }
    }
    let (soft, _) = read()?;
    if soft >= wanted {
        return Ok(maxclients);
    }
    if soft < reserve + per_client {
        return Err(format!(
            "Your current 'ulimit -n' of {soft} is not enough for the server to start. Please increase your open file limit to at least {wanted}. Exiting."
        ));
    }
    let fitting = ((soft - reserve) / per_client) as u32;
    tracing::warn!(
        "maxclients has been reduced to {fitting}: the limit of open files is {soft}. Raise 'ulimit -n' to {wanted} for {maxclients} clients."
    );
    Ok(fitting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_grows_with_cores_and_addresses() {
        let config = |bind: &str, core_ports| Config {
            bind: bind.split(' ').map(str::to_owned).collect(),
            core_ports,
            ..Config::default()
        };
        assert_eq!(reserve(&config("*", false), 1), 39);
        assert_eq!(reserve(&config("*", false), 32), 163);
        assert_eq!(reserve(&config("* ::1", true), 32), 294);
        assert_eq!(reserve(&Config { metrics_port: 9121, ..config("*", false) }, 1), 39 + 146);
    }
}
