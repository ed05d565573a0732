//! Names the content of this node's data files at its start and at its end, for the rules about clones (core 0).

use crate::base::lsn::Lsn;
use crate::cluster::clones::FilesVersion;
use crate::config::Config;
use crate::replication::history::HistoryFacts;
use crate::runtime::features::FirstHost;

/// The version of the files that the node has started with. `loaded` is `None` if there were none.
pub fn at_start(loaded: Option<HistoryFacts>, config: &Config) -> FilesVersion {
    match loaded {
        Some(facts) => facts.files_digest.map_or(FilesVersion::Unknown, FilesVersion::AppendOnly),
        None if config.appendonly || !config.save.is_empty() => FilesVersion::Unknown,
        None => FilesVersion::NoFiles,
    }
}

/// The version of the files that the node leaves behind. `digest` is that of its append-only files, if they have all writes.
pub fn at_end(host: &impl FirstHost, loaded: Option<HistoryFacts>, digest: Option<u64>) -> FilesVersion {
    let has_appended = host.core().log.positions().last_file_lsn() > Lsn::UNRECORDED;
    match digest {
        Some(digest) => FilesVersion::AppendOnly(digest),
        None if loaded.is_some() || has_appended || host.node().persistence.saving.has_begun_any() => {
            FilesVersion::Unknown
        }
        None => at_start(None, &host.core().view.config),
    }
}
