//! The handlers of all commands, by family, each with its rows of the command table.
//!
//! A new command needs one row next to its handler. A new family needs one line in `FAMILIES`. The `engine` checks and
//! runs requests by these rows, and knows no handler by name.

pub mod acl;
mod clients;
pub mod cluster;
mod connection;
pub mod data;
pub mod debug;
mod hash_import;
mod keyspace;
mod monitor;
mod persistence;
pub mod pubsub;
pub mod replication;
pub mod scripting;
pub mod search;
pub mod server;
mod transactions;

use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::row::{CommandRow, Rows, rows_count};
use crate::engine::spec::{CommandResult, CommandSpec, Part};
use crate::resp::Args;

/// Whether a command of all cores shows the buffers of clients. The runtime must bring their sizes up to date first,
/// which takes a look at each connection.
pub fn shows_client_buffers(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    match spec.name {
        "info" => core.clients.recent_sums(&core.time.clock).is_none() && server::info::shows_memory(args),
        name => matches!(name, "client|list" | "memory|stats" | "memory|doctor"),
    }
}

/// Whether a command shows the replication offset. The runtime must put all acknowledged writes into the log first.
pub fn shows_offset(spec: &CommandSpec, args: &Args<'_>) -> bool {
    match spec.name {
        "info" => server::info::shows_replication(args),
        name => matches!(name, "role" | "cluster|shards"),
    }
}

/// The merge of a command of all cores whose shares have no result.
fn answer_ok(cx: &mut Context<'_>, _: &Args<'_>, _: Vec<Part>) -> CommandResult {
    cx.reply.ok();
    Ok(())
}

/// The rows of all commands, from which the node builds its table.
pub static ROWS: Rows<{ rows_count(FAMILIES) }> = Rows::new(FAMILIES, &cluster::bundle::ROW);

/// The rows by family.
const FAMILIES: &[&[CommandRow]] = &[
    connection::COMMANDS,
    acl::COMMANDS,
    clients::COMMANDS,
    clients::unblocking::COMMANDS,
    clients::tracking::COMMANDS,
    server::introspection::COMMANDS,
    monitor::COMMANDS,
    transactions::COMMANDS,
    pubsub::COMMANDS,
    data::strings::COMMANDS,
    data::strings::ranges::COMMANDS,
    data::strings::counters::COMMANDS,
    data::strings::lcs::COMMANDS,
    data::bitmaps::COMMANDS,
    data::bitmaps::bitfield::COMMANDS,
    data::hyperloglog::COMMANDS,
    data::hashes::COMMANDS,
    data::hashes::numbers::COMMANDS,
    data::hashes::expiry::COMMANDS,
    hash_import::COMMANDS,
    data::sets::COMMANDS,
    data::sets::operations::COMMANDS,
    data::sorted_sets::add::COMMANDS,
    data::sorted_sets::scores::COMMANDS,
    data::sorted_sets::ranges::COMMANDS,
    data::sorted_sets::removal::COMMANDS,
    data::sorted_sets::combine::COMMANDS,
    data::sorted_sets::pop::COMMANDS,
    data::sorted_sets::sample::COMMANDS,
    data::geo::COMMANDS,
    data::keys::COMMANDS,
    keyspace::swap::COMMANDS,
    keyspace::dump::COMMANDS,
    keyspace::migrate::COMMANDS,
    data::expire::COMMANDS,
    data::lists::COMMANDS,
    data::lists::pops::COMMANDS,
    data::lists::moves::COMMANDS,
    data::lists::bulk_moves::COMMANDS,
    data::lists::positions::COMMANDS,
    data::arrays::reads::COMMANDS,
    data::arrays::ranges::COMMANDS,
    data::arrays::writes::COMMANDS,
    data::sort::COMMANDS,
    keyspace::scan::COMMANDS,
    keyspace::flush::COMMANDS,
    keyspace::trim_slots::COMMANDS,
    data::object::COMMANDS,
    cluster::COMMANDS,
    cluster::members::COMMANDS,
    cluster::migration::COMMANDS,
    cluster::migration::tasks::COMMANDS,
    cluster::clients::COMMANDS,
    server::config::COMMANDS,
    server::info::COMMANDS,
    server::COMMANDS,
    server::memory::COMMANDS,
    server::command_log::COMMANDS,
    server::hot_keys::COMMANDS,
    server::modules::COMMANDS,
    server::latency::COMMANDS,
    server::shutdown::COMMANDS,
    persistence::saving::COMMANDS,
    debug::COMMANDS,
    persistence::append_only::COMMANDS,
    replication::peers::COMMANDS,
    replication::waits::COMMANDS,
    replication::failover::COMMANDS,
    replication::upstream::COMMANDS,
    scripting::eval::COMMANDS,
    scripting::script::COMMANDS,
    scripting::functions::COMMANDS,
    data::streams::append::COMMANDS,
    data::streams::ranges::COMMANDS,
    data::streams::read::COMMANDS,
    data::streams::groups::COMMANDS,
    data::streams::pending::COMMANDS,
    data::streams::claim::COMMANDS,
    data::streams::info::COMMANDS,
    data::streams::references::COMMANDS,
    data::streams::release::COMMANDS,
    data::streams::idempotent::COMMANDS,
    search::COMMANDS,
    search::series::COMMANDS,
    data::json::COMMANDS,
    data::filters::bloom::COMMANDS,
    data::filters::cuckoo::COMMANDS,
    data::filters::count_min::COMMANDS,
    data::time_series::COMMANDS,
    data::filters::top_k::COMMANDS,
    data::filters::t_digest::COMMANDS,
    data::vector_sets::COMMANDS,
    data::suggestions::COMMANDS,
];
