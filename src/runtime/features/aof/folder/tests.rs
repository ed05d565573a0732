//! The folder's files, after each kind of work.

use super::*;
use crate::runtime::features::data_dir::lock::lock_name;

/// An open folder for `writers` cores, to be removed with its path.
fn folder(name: &str, writers: usize) -> Folder {
    let path = std::env::temp_dir().join(format!("slotcore-folder-{name}-{}", std::process::id()));
    let _ = fs::remove_dir_all(&path);
    let config = Config { appenddirname: path.display().to_string(), ..Config::default() };
    let mut folder = Folder::open(&config).unwrap();
    folder.begin(writers, &Contents::default()).unwrap();
    folder
}

fn cores(numbers: &[usize]) -> Vec<CoreId> {
    numbers.iter().map(|number| CoreId::new(*number)).collect()
}

/// The numbers of the base and the incremental files, and how many of the last may be cut. All are there, and nothing else is.
fn state(folder: &Folder) -> (u64, Vec<u64>, Option<usize>) {
    let manifest = folder.read_manifest().unwrap().unwrap();
    assert_eq!(manifest, folder.manifest);
    let entries = manifest.base.iter().chain(&manifest.increments).chain(&manifest.canary).chain(&folder.unnamed);
    let mut named: Vec<PathBuf> = entries.map(|entry| folder.path_of(entry)).collect();
    named.push(folder.manifest_path());
    named.sort();
    let mut there: Vec<PathBuf> = fs::read_dir(&folder.path).unwrap().map(|file| file.unwrap().path()).collect();
    there.retain(|path| !path.ends_with("snapshot") && !folder.remains.contains(path));
    there.retain(|path| !path.ends_with(lock_name(&folder.file_name)));
    there.sort();
    assert_eq!(there, named);
    let increments = manifest.increments.iter().map(|entry| entry.sequence).collect();
    (manifest.base.unwrap().sequence, increments, manifest.writers)
}

fn snapshot(folder: &Folder) -> PathBuf {
    let written = folder.path.join("snapshot");
    fs::write(&written, format::EMPTY_BASE).unwrap();
    written
}

#[test]
fn every_file_that_a_core_writes_to_may_be_cut() {
    let mut folder = folder("writers", 2);
    assert_eq!(state(&folder), (1, vec![1, 2], Some(2)));
    folder.work(&FolderJob::Add { cores: cores(&[1]), is_named: true }).unwrap();
    assert_eq!(state(&folder), (1, vec![1, 2, 3], Some(3)));
    let first = folder.next_increment();
    folder.work(&FolderJob::Add { cores: cores(&[0, 1]), is_named: true }).unwrap();
    assert_eq!(state(&folder), (1, vec![1, 3, 4, 5], Some(2)), "file 2 is empty, and no core has written to it lately");
    let written = snapshot(&folder);
    folder.work(&FolderJob::Rebase { written, first, cores: Vec::new() }).unwrap();
    assert_eq!(state(&folder), (2, vec![4, 5], Some(2)));
    // Cores whose last file could not be completed go on behind the base.
    let (written, first) = (snapshot(&folder), folder.next_increment());
    folder.work(&FolderJob::Rebase { written, first, cores: cores(&[0, 1]) }).unwrap();
    assert_eq!(state(&folder), (3, vec![6, 7], Some(2)));
    folder.work(&FolderJob::Replace { base: format::EMPTY_BASE.to_vec(), cores: cores(&[0, 1]) }).unwrap();
    assert_eq!(state(&folder), (4, vec![8, 9], Some(2)));
    fs::remove_dir_all(&folder.path).unwrap();
}

#[test]
fn a_start_leaves_nothing_of_the_empty_files_that_it_replaces() {
    let path = folder("restart", 2).path.clone();
    let config = Config { appenddirname: path.display().to_string(), ..Config::default() };
    let mut folder = Folder::open(&config).unwrap();
    folder.begin(1, &Contents::default()).unwrap();
    assert!(folder.take_remains().is_empty());
    assert_eq!(state(&folder), (1, vec![3], Some(1)));
    fs::remove_dir_all(&path).unwrap();
}

#[test]
fn what_remains_of_old_files_is_freed_by_whoever_has_time() {
    let mut folder = folder("remains", 2);
    let old = [folder.manifest.base.clone().into_iter().collect(), folder.manifest.increments.clone()].concat();
    let old: Vec<u64> = old.iter().map(|entry| fs::metadata(folder.path_of(entry)).unwrap().len()).collect();
    folder.work(&FolderJob::Replace { base: format::EMPTY_BASE.to_vec(), cores: cores(&[0, 1]) }).unwrap();
    assert_eq!(state(&folder), (2, vec![3, 4], Some(2)));
    let remains = folder.take_remains();
    let sizes: Vec<u64> = remains.iter().map(|path| fs::metadata(path).unwrap().len()).collect();
    assert_eq!(sizes, old);
    // Whoever opens the folder after a crash removes them.
    folder.delete_unfinished_files();
    assert!(remains.iter().all(|path| !path.exists()) && folder.take_remains().is_empty());
    assert_eq!(state(&folder), (2, vec![3, 4], Some(2)));
    fs::remove_dir_all(&folder.path).unwrap();
}

#[test]
fn files_without_a_base_are_named_with_it_or_go() {
    let mut folder = folder("unnamed", 1);
    let first = folder.next_increment();
    folder.work(&FolderJob::Add { cores: cores(&[0]), is_named: false }).unwrap();
    assert!(folder.has_unnamed());
    assert_eq!(state(&folder), (1, vec![1], Some(1)));
    folder.work(&FolderJob::ClearAway).unwrap();
    assert!(!folder.has_unnamed());
    assert_eq!(state(&folder), (1, vec![1], Some(1)));
    folder.work(&FolderJob::Add { cores: cores(&[0]), is_named: false }).unwrap();
    let written = snapshot(&folder);
    folder.work(&FolderJob::Rebase { written, first, cores: Vec::new() }).unwrap();
    assert_eq!(state(&folder), (2, vec![3], Some(1)));
    fs::remove_dir_all(&folder.path).unwrap();
}

#[test]
fn work_that_fails_leaves_nothing_and_its_numbers_are_not_used_again() {
    let mut folder = folder("failure", 1);
    let missing = folder.path.join("missing");
    folder.work(&FolderJob::Rebase { written: missing, first: 2, cores: Vec::new() }).unwrap_err();
    assert_eq!(state(&folder), (1, vec![1], Some(1)));
    // Where the manifest cannot be written.
    let in_the_way = folder.path.join("temp-appendonly.aof.manifest");
    fs::create_dir(&in_the_way).unwrap();
    folder.work(&FolderJob::Add { cores: cores(&[0]), is_named: true }).unwrap_err();
    fs::remove_dir(&in_the_way).unwrap();
    assert_eq!(state(&folder), (1, vec![1], Some(1)));
    folder.work(&FolderJob::Replace { base: format::EMPTY_BASE.to_vec(), cores: cores(&[0]) }).unwrap();
    assert_eq!(state(&folder), (3, vec![3], Some(1)));
    fs::remove_dir_all(&folder.path).unwrap();
}

#[test]
fn spare_files_are_named_ahead_and_unused_ones_go() {
    let mut folder = folder("spares", 2);
    folder.work(&FolderJob::Prepare { cores: cores(&[0, 1]), is_for_rewrite: true }).unwrap();
    assert_eq!((state(&folder), folder.manifest.switching_from), ((1, vec![1, 2, 3, 4], Some(4)), Some(3)));
    assert_eq!(folder.next_increment(), 3);
    assert_eq!(folder.take_spare_file(CoreId::new(1)).unwrap().sequence, 4);
    assert_eq!(folder.next_increment(), 5);
    folder.work(&FolderJob::Settle).unwrap();
    assert_eq!((state(&folder), folder.manifest.switching_from), ((1, vec![1, 2, 4], Some(3)), None));
    fs::remove_dir_all(&folder.path).unwrap();
}
