//! Keeps a start after a crash from bringing back the keys that `FLUSHALL` has removed.
//!
//! With save points, core 0 replaces `dbfilename` with a snapshot without keys, in the turn in which it has flushed. So
//! the reply, and a replica's acknowledgement, leave only afterwards. Core 0 waits for two fsyncs of a tiny file here. An
//! ordinary snapshot could not do this job, because it may have to wait for one that is sent to a slow replica. One
//! follows soon, and records the replication offset.

use super::target::SnapshotTarget;
use super::{SnapshotsDriver, cancel, current, file, file_settings, header, state};
use crate::base::core_id::CoreId;
use crate::persistence::snapshots::cut::SnapshotMessage;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::runtime::features::{Driver, FirstHost, Host, retired};

/// The node has removed all keys (core 0). Gives up a snapshot that would put them into `dbfilename`, and with save
/// points empties that file, or else removes it.
pub fn replace_file(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    let has_save_points = !host.core().config.save.is_empty();
    let outdated = current(host).filter(|purpose| match purpose {
        SaveFor::Background | SaveFor::ReplicasFile => true,
        SaveFor::Foreground => has_save_points,
        // No reply leaves after the cut of a shutdown or a reload. The others go elsewhere.
        SaveFor::Shutdown(_) | SaveFor::Reload | SaveFor::Rewrite | SaveFor::Replicas => false,
    });
    if let (Some(_), Some(SnapshotTarget::File(file))) = (outdated, &state(host).target) {
        file.withdraw();
    }
    let is_saved = has_save_points && save_without_keys(host);
    match outdated {
        // SAVE has asked for a file with the present data, and there is one.
        Some(SaveFor::Foreground) => cancel(host, if is_saved { Outcome::Saved } else { Outcome::Failed }),
        Some(_) => {
            host.node_mut().persistence.saving.cancel_background();
            cancel(host, Outcome::GivenUp);
        }
        None => {}
    }
}

/// This core alone has removed its keys. The other cores' keys must stay in the file, so a snapshot becomes due.
pub fn schedule(host: &mut impl Host) {
    SnapshotsDriver::send(host, CoreId::FIRST, SnapshotMessage::CoreFlushed);
}

/// Returns whether the file is in its place. If the disk refuses it, the old file is removed, which may make room.
fn save_without_keys(host: &mut impl FirstHost) -> bool {
    let bytes = header::without_keys(&mut host.first_core(), header::Kind::Flushed);
    if write(host, &bytes) {
        return true;
    }
    if let Err(line) = file::remove_now(&file_settings(host, None)) {
        tracing::warn!("A restart would bring back the keys that FLUSHALL has removed: {line}");
        let now_s = host.core().clock.unix().seconds();
        host.node_mut().persistence.saving.note_failure(now_s);
        host.publish_refusal();
        return false;
    }
    let is_saved = write(host, &bytes);
    if !is_saved {
        tracing::warn!(
            "FLUSHALL has removed the old snapshot. Until a new one is saved, a restart loses the functions"
        );
    }
    is_saved
}

/// Returns whether the file is in its place. A failure is logged.
fn write(host: &mut impl Host, bytes: &[u8]) -> bool {
    match file::replace_now(file_settings(host, None), bytes) {
        Ok(cleaner) => {
            retired::join_later(host, cleaner);
            tracing::info!("DB saved on disk");
            true
        }
        Err(line) => {
            tracing::warn!("{line}");
            false
        }
    }
}
