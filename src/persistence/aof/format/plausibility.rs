//! Refuses a manifest that is well formed, but that no node writes. A manifest of a stock server has no checksum, and
//! what it leaves out would be missing in silence.

use super::{FileEntry, Manifest, number_in_name};

/// `file_name` is `appendfilename`.
///
/// # Errors
/// A line for the operator: a number is not the one in the file's name, a file is history but younger than one that is
/// needed, or there are more writers than files.
pub fn check(manifest: &Manifest, file_name: &str) -> Result<(), String> {
    let wrong = |entry: &FileEntry, reason: &str| {
        Err(format!("The AOF manifest file is damaged, at '{}': {reason}", shown(&entry.name)))
    };
    let oldest = manifest.increments.first().map_or(u64::MAX, |entry| entry.sequence);
    let is_increment = |entry: &&FileEntry| matches!(number_in_name(file_name, &shown(&entry.name)), Some((_, true)));
    for entry in manifest.increments.iter().chain(&manifest.history).chain(&manifest.base) {
        let name = shown(&entry.name);
        if number_in_name(file_name, &name).is_some_and(|(number, _)| number != entry.sequence.to_string()) {
            return wrong(entry, "its name and its number differ");
        }
    }
    let (old_increments, old_bases): (Vec<&FileEntry>, Vec<&FileEntry>) =
        manifest.history.iter().partition(is_increment);
    if let Some(entry) = old_increments.iter().find(|entry| entry.sequence > oldest) {
        return wrong(entry, "it is history, and older files are not");
    }
    // A rewrite with `appendonly no` leaves a base that stands alone, and the one before it as history.
    if let (true, true, Some(entry)) = (manifest.increments.is_empty(), old_bases.is_empty(), old_increments.first()) {
        return wrong(entry, "it is history, and nothing came after it");
    }
    match manifest.increments.last() {
        Some(entry) if manifest.writers.is_some_and(|count| count > manifest.increments.len()) => {
            wrong(entry, "there are fewer files than writers")
        }
        _ => Ok(()),
    }
}

fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(file_name: &str, lines: &str) -> Result<(), String> {
        check(&Manifest::parse(lines.replace('@', file_name).as_bytes()).unwrap(), file_name)
    }

    #[test]
    fn a_single_file_of_an_old_version_may_have_any_name() {
        for name in ["appendonly.aof", "x.base.aof", "x.7.base.aof", "x.incr.aof", "x.7.incr.rdb", "base", ".incr."] {
            for lines in [
                "file @ seq 1 type b\n",
                "file @ seq 1 type b\nfile @.1.incr.aof seq 1 type i\n",
                "file @.2.base.rdb seq 2 type b\nfile @ seq 1 type h\nfile @.1.incr.aof seq 1 type h\n",
                "file @.3.base.rdb seq 3 type b\nfile @.2.base.rdb seq 2 type h\nfile @.1.incr.aof seq 1 type i\n",
            ] {
                assert_eq!(checked(name, lines), Ok(()), "{name}: {lines}");
            }
        }
    }

    #[test]
    fn what_no_node_writes_is_refused() {
        for (lines, reason) in [
            ("file @.2.base.rdb seq 1 type b\n", "its name and its number differ"),
            ("file @.2.incr.aof seq 1 type i\n", "its name and its number differ"),
            ("file @.2.incr.aof seq 2 type h\nfile @.1.incr.aof seq 1 type i\n", "older files are not"),
            ("file @.1.base.rdb seq 1 type b\nfile @.1.incr.aof seq 1 type h\n", "nothing came after it"),
        ] {
            assert!(checked("appendonly.aof", lines).unwrap_err().ends_with(reason), "{lines}");
        }
    }
}
