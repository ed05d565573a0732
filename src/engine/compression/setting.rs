//! How `value-compression` travels with the data (core 0). A node with the value `auto` does what its data say.
//!
//! Other servers pass over each of these forms:
//!
//! | Where | Form |
//! |---|---|
//! | Snapshot | The auxiliary field `slotcore-compression`, if it is on |
//! | Append-only file | `#slotcore-compression yes` or `no` |
//! | Stream to replicas | `REPLCONF capa slotcore-compression:yes` or `:no` |
//! | Slot migration | `CLUSTER SYNCSLOTS CAPA compression`, if it is on |

use crate::base::core_id::CoreId;
use crate::config::ValueCompression;
use crate::engine::core::FirstCore;
use crate::engine::settings;
use crate::persistence::aof::format::compression_annotation;
use crate::resp::write_request;

/// The words of CLUSTER SYNCSLOTS.
pub const MIGRATION_WORDS: [&[u8]; 2] = [b"CAPA", b"compression"];

fn capability(is_on: bool) -> &'static [u8] {
    if is_on { b"slotcore-compression:yes" } else { b"slotcore-compression:no" }
}

/// What an argument of `REPLCONF capa` says of compression, if anything.
pub fn in_capability(text: &[u8]) -> Option<bool> {
    [true, false].into_iter().find(|is_on| capability(*is_on) == text)
}

/// Takes over what the files say that are being loaded. Returns true if that is news.
pub fn note_loaded(core: &mut FirstCore<'_>, is_on: bool) -> bool {
    let config = &mut core.node_mut().config;
    if std::mem::replace(&mut config.are_data_compressed, is_on) == is_on {
        return false;
    }
    match (config.value_compression, is_on) {
        (ValueCompression::Auto, true) => tracing::info!("Values are compressed, as they were at their source"),
        (ValueCompression::Auto, false) => tracing::info!("Values are no longer compressed, as at their source"),
        (ValueCompression::No, true) => warn_of_plain_data(),
        _ => {}
    }
    settings::publish(core, &[]);
    true
}

/// Follows the primary, or the source of a slot, unless the directive says otherwise.
pub fn follow(core: &mut FirstCore<'_>, is_on: bool) {
    let is_replica = core.view.replication.role.is_replica();
    let config = &mut core.node_mut().config;
    config.is_primary_compressed = is_on && is_replica;
    match config.value_compression {
        ValueCompression::Auto if config.are_data_compressed != is_on => {
            note_loaded(core, is_on);
            record(core, is_on);
        }
        ValueCompression::No if is_on => warn_of_plain_data(),
        _ => {}
    }
}

/// Tells the files and the replicas of the directive, if the data say something else and the files can take it now.
pub fn record_directive(core: &mut FirstCore<'_>) {
    let can_record = !core.view.disk.loading && (core.log.journal.has_file() || !core.view.config.appendonly);
    let is_replica = core.view.replication.role.is_replica();
    let config = &mut core.node_mut().config;
    config.is_primary_compressed &= is_replica;
    let is_on = config.compresses();
    if can_record && std::mem::replace(&mut config.are_data_compressed, is_on) != is_on {
        record(core, is_on);
    }
}

/// Tells a replica that has connected. It may have restarted, or have had another primary.
pub fn tell_replicas(core: &mut FirstCore<'_>) {
    if core.view.config.compresses() {
        write_to_stream(core, true);
    }
}

fn record(core: &mut FirstCore<'_>, is_on: bool) {
    if core.log.journal.has_file() {
        core.log.journal.annotate(compression_annotation(is_on).to_owned());
    }
    write_to_stream(core, is_on);
}

fn write_to_stream(core: &mut FirstCore<'_>, is_on: bool) {
    if core.node().may_write_stream() {
        let mut bytes = Vec::new();
        write_request(&mut bytes, [&b"REPLCONF"[..], b"capa", capability(is_on)].into_iter());
        core.node_mut().replication.say(CoreId::FIRST.index(), &bytes);
    }
}

fn warn_of_plain_data() {
    tracing::warn!(
        "The data were compressed at their source, and this node has 'value-compression no'. They need more memory here."
    );
}
