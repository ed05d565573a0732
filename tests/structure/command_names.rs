//! `engine` and `runtime` know no data command by name. What they must know of one, its row says.

use std::path::Path;

use slotcore::commands::FAMILIES;
use slotcore::engine::spec::{CommandSpec, Flags, Run};

use crate::source::sources;

/// The strings that spell such a name and are compared with no command: the file, the words, and what they are.
const OTHER_USES: &[(&str, &str, &str)] = &[
    ("engine/accounts/group.rs", "set", "a word of the log"),
    ("engine/attention.rs", "del HDEL", "an event, and a record that it writes"),
    ("engine/gate/rules.rs", "set get", "requests that it makes up, to ask whether the node reads and writes"),
    ("engine/journal/mod.rs", "DEL UNLINK", "records that it writes"),
    ("engine/key_moves/dump.rs", "RESTORE RESTORE-ASKING", "requests that it sends"),
    ("engine/key_moves/job.rs", "del DEL", "an event, and a record that it writes"),
    ("engine/scripting/reach/flow.rs", "type", "a function of Lua"),
    ("engine/search.rs", "del UNLINK", "an event, and a record that it writes"),
    ("engine/spec.rs", "set", "a group of commands"),
    ("runtime/features/aof/check_aof.rs", "incr", "a kind of file"),
    ("runtime/features/loading/reader.rs", "incr", "a kind of file"),
];

/// RESTORE is one too. MIGRATE is about other nodes.
fn is_data_command(spec: &CommandSpec) -> bool {
    matches!(spec.run, Run::OnKeys(_)) || spec.run.is_for_owner() && spec.flags.has(Flags::WRITE.and(Flags::DENYOOM))
}

#[test]
fn engine_and_runtime_match_no_data_command_by_name() {
    let commands = Vec::from_iter(FAMILIES.iter().copied().flatten().filter(|spec| is_data_command(spec)));
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| matches!(source.folder(), "engine" | "runtime")) {
        let text =
            std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(&source.path)).unwrap();
        let allowed = OTHER_USES.iter().find(|(path, ..)| *path == source.path).map_or("", |(_, words, _)| words);
        // The lines of tests are empty in `code`.
        let lines = text.lines().zip(source.code.lines()).filter(|(_, code)| !code.is_empty());
        for (line, _) in lines.filter(|(line, _)| !line.trim_start().starts_with("//")) {
            let names = line.split('"').filter(|word| commands.iter().any(|spec| spec.name.eq_ignore_ascii_case(word)));
            let is_allowed = |word: &str| allowed.split(' ').any(|own| own == word) && !line.contains(".name");
            found.extend(names.filter(|word| !is_allowed(word)).map(|_| format!("{}: {}", source.path, line.trim())));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
