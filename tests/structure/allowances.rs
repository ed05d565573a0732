//! A feature takes its share of memory from the pool (`base/consumers.rs`), and derives none from `maxmemory`.

use crate::assert_none;
use crate::source::sources;

/// The files and folders that may use the value of `maxmemory`, and why.
const READERS: &[(&str, &str)] = &[
    ("config/", "the directive"),
    ("commands/server/info/", "INFO"),
    ("engine/memory", "eviction, and the budget for work"),
    ("engine/compression/budget.rs", "compression keeps the data below the limit, as eviction does"),
    ("runtime/features/packing/mod.rs", "the same"),
    ("engine/relocation/room.rs", "how many cores fit beside the data"),
    ("runtime/server/state_updates.rs", "a change wakes the resting cores"),
];

#[test]
fn only_listed_files_use_the_value_of_maxmemory() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| !READERS.iter().any(|(path, _)| source.path.starts_with(path))) {
        // Any file may ask whether there is a limit.
        let code = source.code.replace(".maxmemory.bytes != 0", "");
        let lines = code.lines().enumerate().filter(|(_, line)| line.contains(".maxmemory."));
        wrong.extend(lines.map(|(index, _)| format!("src/{}:{}", source.path, index + 1)));
    }
    assert_none("private formulas with maxmemory; add a `Consumer` instead", &wrong);
}
