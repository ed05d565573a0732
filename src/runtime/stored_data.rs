//! Decides which files a start loads.
//!
//! | `appendonly` | The folder has | The node loads |
//! |---|---|---|
//! | `yes` | A manifest | The files that it names, even if they are empty |
//! | `yes` | Files that have never held data, and a snapshot that somebody has put there | The snapshot, which becomes the base |
//! | `yes` | No manifest | The snapshot, which becomes the base |
//! | `no` | | The snapshot |
//!
//! A second node in a folder that has no snapshot of its own yet loads that of the first. The two may be a primary and a
//! replica that have shared the file so far, and an empty primary would erase its replica. A cluster node without a
//! role yet does not: the keys would be those of another shard. The first node loads the snapshot of a stopped second one if
//! that has only followed it further.

use std::fs;
use std::path::Path;

use super::features::aof::Folder;
use super::features::aof::marker::{Gap, Marker};
use super::features::data_dir::copies::Copies;
use super::features::data_dir::name_lock;
use super::features::data_dir::snapshot_file::{Provenance, SnapshotFile, SnapshotVersion};
use super::features::data_dir::stored_files::StoredFiles;
use super::features::loading::Plan;
use super::features::snapshots::leftovers;
use super::features::snapshots::own_files::{Found, Loaded};
use crate::config::Config;

/// What a start has found in `dir`.
pub struct StoredData {
    /// With `appendonly yes`: the append-only files, locked.
    pub folder: Option<Folder>,
    /// `None` if there is nothing to load.
    pub plan: Option<Plan>,
    /// The snapshot whose data the node will have, so that it may overwrite it.
    pub covered: Option<SnapshotVersion>,
    pub found: Found,
}

/// Looks for the node's data, and marks the append-only files if they will lack any. `is_newcomer` is true for a cluster
/// node that has neither slots nor a primary.
///
/// # Errors
/// One line for the operator: the node must not start.
pub fn find(config: &Config, is_newcomer: bool) -> Result<StoredData, String> {
    let mut folder = config.appendonly.then(|| Folder::open(config)).transpose()?;
    leftovers::remove(config);
    let files = StoredFiles::unused(config);
    let name = &config.dbfilename;
    let own = SnapshotFile::read(Path::new(name));
    let mut covered = own.as_ref().map(|own| own.version);
    let is_restored = own.as_ref().is_some_and(|own| !files.cover(&own.path));
    if let Some(folder) = folder.as_mut().filter(|_| is_restored && files.have_never_held_data()) {
        tracing::warn!("Loading {name} in place of the append-only files, which have never held a key");
        folder.delete_files(&files)?;
    }
    let (plan, gap, loaded) = match &folder {
        Some(folder) if files.exist() => {
            if !files.cover(Path::new(name)) {
                covered = None;
                tracing::warn!(
                    "{name} is not loaded because of 'appendonly yes', although it may have data that the append-only files \
                     lack. The next snapshot sets it aside. To load it, move the append-only files away and restart"
                );
            } else if own.is_some() {
                tracing::info!("{name} is not loaded: with 'appendonly yes' the append-only files count");
            }
            let plan = Plan::append_only(folder)?;
            let gap = plan.is_none().then_some(Gap::Everything);
            (plan, gap, files.record().map_or(Loaded::Unknown, Loaded::Files))
        }
        // The files may have been lost, and the snapshot may be of any age.
        Some(_) => {
            let (plan, loaded) = choose_snapshot(config, own.as_ref(), is_newcomer)?;
            (plan.map(Plan::opened).transpose()?, Some(Gap::Everything), loaded)
        }
        None => {
            if files.exist() {
                tracing::warn!(
                    "The append-only files are not loaded because of 'appendonly no'. Unless they are another node's, the \
                     first snapshot with new data replaces them, and sets them aside if it lacks their data"
                );
            }
            let (plan, loaded) = choose_snapshot(config, own.as_ref(), is_newcomer)?;
            (plan, Some(Gap::LastWrites), loaded)
        }
    };
    if folder.is_some() {
        files.note_use(covered);
    }
    if let Some((mut marker, gap)) = Marker::of(config).zip(gap) {
        marker.set(gap);
    }
    let copies = Copies::of(config, Default::default());
    // A save that fails would stop all writes.
    let fits = |shared: &str| copies.has_room(fs::metadata(shared).map_or(0, |file| file.len()));
    let lacks_port_file = own.is_none() && !config.save.is_empty() && config.shared_snapshot().is_some_and(fits);
    let found = Found { loaded, copies: copies.review(), lacks_port_file };
    Ok(StoredData { folder, plan, covered, found })
}

/// Plans to load the node's `own` snapshot, or one that stands in for it.
fn choose_snapshot(
    config: &Config,
    own: Option<&SnapshotFile>,
    is_newcomer: bool,
) -> Result<(Option<Plan>, Loaded), String> {
    let describe = |file: &SnapshotFile| match (file.head.ancestry.clone(), file.provenance) {
        (None, _) => Loaded::Unknown,
        (Some(ancestry), None) => Loaded::Restored(ancestry),
        (Some(ancestry), Some(Provenance::Saved)) => Loaded::Snapshot(ancestry),
        (Some(ancestry), Some(Provenance::Received)) => Loaded::Snapshot(ancestry.of_replica()),
    };
    let Some(own) = own else {
        let name = config.shared_snapshot().filter(|_| !is_newcomer).unwrap_or(&config.dbfilename);
        let loaded = match SnapshotFile::read(Path::new(name)).as_ref().map(describe) {
            Some(Loaded::Snapshot(ancestry)) => Loaded::Snapshot(ancestry.duplicated()),
            _ => Loaded::Unknown,
        };
        return Ok((Plan::snapshot(name)?, loaded));
    };
    let mut later: Option<SnapshotFile> = None;
    for other in name_lock::unused_port_snapshots(config).filter(|other| other.provenance.is_some() && !is_newcomer) {
        let latest = later.as_ref().unwrap_or(own);
        if other.continues(latest) && !latest.continues(&other) {
            later = Some(other);
        }
    }
    let file = later.as_ref().unwrap_or(own);
    let name = file.path.file_name().unwrap_or_default().to_string_lossy();
    if later.is_some() {
        tracing::warn!("Loading {name}, which has gone on from {}", config.dbfilename);
    }
    Ok((Plan::snapshot(&name)?, describe(file)))
}
