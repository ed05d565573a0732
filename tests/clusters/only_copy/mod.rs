//! Files that new data do not cover are set aside, and ordinary life sets nothing aside.

mod disasters;
mod lives;
mod ordinary;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::linux::Host;

const PLACE: &str = "/data/dump.rdb.set-aside";
const STANDALONE: &str = "--cluster-enabled no --rdbcompression no";
const SAVE_POINTS: &str = "--save \"3600 1\"";

/// The options for save points or for append-only files, by the seed.
fn with_files(seed: u64, options: &str) -> String {
    format!(
        "{} --cores {} --active-cores all {options}",
        [SAVE_POINTS, "--appendonly yes"][seed as usize % 2],
        1 + seed / 2 % 2
    )
}

/// The files in and below `folder`, with their contents. Runs on a simulated host.
fn files_below(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files_below(&path),
        false => fs::read(&path).map(|bytes| (path, bytes)).into_iter().collect(),
    };
    paths.flat_map(read).collect()
}

/// One folder with files that are set aside.
#[derive(Debug)]
pub struct Copy {
    pub folder: PathBuf,
    pub reason: String,
    /// By their paths within the folder.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Copy {
    pub fn has(&self, text: &str) -> bool {
        self.files.values().any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    }
}

/// The copies on `host`, from the oldest to the newest.
pub fn copies(host: Host) -> Vec<Copy> {
    let mut copies = Vec::<Copy>::new();
    for (path, bytes) in host.run(|| files_below(Path::new(PLACE))) {
        let folder = path.ancestors().find(|folder| folder.parent() == Some(Path::new(PLACE))).unwrap();
        if copies.last().is_none_or(|last| last.folder != folder) {
            let reason = folder.file_name().unwrap().to_str().unwrap().split_once('-').unwrap().1.to_owned();
            copies.push(Copy { folder: folder.to_owned(), reason, files: BTreeMap::new() });
        }
        copies.last_mut().unwrap().files.insert(path.strip_prefix(folder).unwrap().to_owned(), bytes);
    }
    copies
}

/// The reasons of the [`copies`].
pub fn reasons(host: Host) -> Vec<String> {
    copies(host).into_iter().map(|copy| copy.reason).collect()
}
