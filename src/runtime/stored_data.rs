//! Decides which files a start loads.
//!
//! | `appendonly` | The folder has | The node loads |
//! |---|---|---|
//! | `yes` | A manifest | The files that it names, even if they are empty |
//! | `yes` | No manifest | The snapshot, which becomes the base |
//! | `no` | | The snapshot |
//!
//! A second node in a folder that has no snapshot of its own yet loads that of the first. The two may be a primary and a
//! replica that have shared the file so far, and an empty primary would erase its replica. A cluster node without a
//! role yet does not: the keys would be those of another shard.

use std::fs;
use std::path::Path;

use super::features::aof::Folder;
use super::features::aof::marker::{Gap, Marker};
use super::features::data_dir::last_user::SnapshotVersion;
use super::features::data_dir::set_aside::StoredFiles;
use super::features::loading::Plan;
use super::features::snapshots::leftovers;
use crate::base::whole_file;
use crate::config::Config;
use crate::persistence::aof::format::EMPTY_BASE;

/// What a start has found in `dir`.
pub struct StoredData {
    /// With `appendonly yes`: the append-only files, locked.
    pub folder: Option<Folder>,
    /// `None` if there is nothing to load.
    pub plan: Option<Plan>,
    /// The snapshot whose data the node will have, so that it may overwrite it.
    pub covered: Option<SnapshotVersion>,
}

/// Looks for the node's data, and marks the append-only files if they will lack any. `is_newcomer` is true for a cluster
/// node that has neither slots nor a primary.
///
/// # Errors
/// One line for the operator: the node must not start.
pub fn find(config: &Config, is_newcomer: bool) -> Result<StoredData, String> {
    let folder = config.appendonly.then(|| Folder::open(config)).transpose()?;
    leftovers::remove(config);
    let files = StoredFiles::of(config, false);
    let name = &config.dbfilename;
    let shared = config.shared_snapshot().filter(|_| !Path::new(name).exists());
    let loaded_name = shared.filter(|_| !is_newcomer).unwrap_or(name);
    let found = SnapshotVersion::of(Path::new(name));
    let mut covered = found;
    let (plan, gap) = match &folder {
        Some(folder) if files.exist() => {
            covered = found.filter(|_| files.cover(Path::new(name)));
            if covered != found {
                tracing::warn!(
                    "{name} is not loaded because of 'appendonly yes', although it may have data that the append-only files \
                     lack. The next snapshot sets it aside. To load it, move the append-only files away and restart"
                );
            } else if found.is_some() {
                tracing::info!("{name} is not loaded: with 'appendonly yes' the append-only files count");
            }
            let plan = Plan::append_only(folder)?;
            let gap = plan.is_none().then_some(Gap::Everything);
            (plan, gap)
        }
        // The files may have been lost, and the snapshot may be of any age.
        Some(_) => (Plan::snapshot(loaded_name)?.map(Plan::opened).transpose()?, Some(Gap::Everything)),
        None => {
            if files.exist() {
                tracing::warn!(
                    "The append-only files are not loaded because of 'appendonly no'. Unless they are another node's, the \
                     first snapshot with new data sets them aside"
                );
            }
            (Plan::snapshot(loaded_name)?, Some(Gap::LastWrites))
        }
    };
    if shared.is_some() && !config.save.is_empty() {
        let source = Path::new(loaded_name);
        let has_its_data = source.exists() && (folder.is_none() || !files.exist() || files.cover(source));
        covered = create_port_file(name, has_its_data.then_some(source));
    }
    if folder.is_some() {
        files.note_use(covered);
    }
    if let Some((mut marker, gap)) = Marker::of(config).zip(gap) {
        marker.set(gap);
    }
    Ok(StoredData { folder, plan, covered })
}

/// Gives a second node its file at once, which keeps it from taking the first one's name after a crash. That is a second name
/// of the snapshot whose data it has, or else a snapshot without keys. If that fails, its first save makes the file.
///
/// A copy would delay the start, and could fill the disk of the first node.
fn create_port_file(name: &str, source: Option<&Path>) -> Option<SnapshotVersion> {
    let created = source.map_or_else(|| whole_file::replace(name, EMPTY_BASE), |source| fs::hard_link(source, name));
    created.ok().and_then(|()| SnapshotVersion::of(Path::new(name)))
}
