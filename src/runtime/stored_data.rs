//! Decides which files a start loads.
//!
//! | `appendonly` | The folder has | The node loads |
//! |---|---|---|
//! | `yes` | A manifest | The files that it names, even if they are empty |
//! | `yes` | No manifest | `dbfilename`, which becomes the base |
//! | `no` | `dbfilename` | That |
//! | `no` | Only the snapshot of the node that has come first | That, but it saves under its own name |
//!
//! The last row is for a primary and a replica that have shared one file so far. Either may start second, and an empty
//! primary would erase its replica.

use std::path::Path;

use super::features::aof::Folder;
use super::features::aof::marker::{Gap, Marker};
use super::features::aof::set_aside::OutdatedFiles;
use super::features::loading::Plan;
use super::features::snapshots::leftovers;
use super::features::snapshots::place::OwnSnapshot;
use crate::base::folder::reason;
use crate::config::Config;

/// What a start has found in `dir`.
pub struct StoredData {
    /// With `appendonly yes`: the append-only files, locked.
    pub folder: Option<Folder>,
    /// `None` if there is nothing to load.
    pub plan: Option<Plan>,
}

/// Looks for the node's data, and marks the append-only files if they will lack any.
///
/// # Errors
/// One line for the operator: the node must not start.
pub fn find(config: &Config, own_snapshot: &OwnSnapshot) -> Result<StoredData, String> {
    let folder = config.appendonly.then(|| Folder::open(config)).transpose()?;
    leftovers::remove(config);
    let plan = match &folder {
        Some(folder) => with_append_only(config, folder, own_snapshot)?,
        None => without_append_only(config)?,
    };
    Ok(StoredData { folder, plan })
}

fn with_append_only(config: &Config, folder: &Folder, own_snapshot: &OwnSnapshot) -> Result<Option<Plan>, String> {
    let name = &config.dbfilename;
    let has_manifest = folder.has_manifest();
    let plan = if has_manifest { Plan::append_only(folder)? } else { Plan::snapshot(name)? };
    if has_manifest && Path::new(name).is_file() {
        tracing::info!("{name} is not loaded: with 'appendonly yes' the append-only files count");
        if folder.belongs_to_other_snapshot(config) {
            let kept =
                own_snapshot.place(config, None).keep("the append-only files were last used with another snapshot");
            kept.map_err(|error| format!("Can't set {name} aside: {}", reason(&error)))?;
        }
    }
    folder.note_user(config);
    if !has_manifest || plan.is_none() {
        // The files may have been lost, and a snapshot may be of any age.
        Marker::of(config).iter_mut().for_each(|marker| marker.set(Gap::Everything));
    }
    Ok(plan)
}

fn without_append_only(config: &Config) -> Result<Option<Plan>, String> {
    if OutdatedFiles::of(config, false).exist() {
        tracing::warn!(
            "The append-only files are not loaded because of 'appendonly no'. Unless they are another node's, the first \
             snapshot sets them aside"
        );
    }
    Marker::of(config).iter_mut().for_each(|marker| marker.set(Gap::LastWrites));
    match (Plan::snapshot(&config.dbfilename)?, config.shared_snapshot()) {
        (None, Some(shared)) => Plan::snapshot(shared),
        (own, _) => Ok(own),
    }
}
