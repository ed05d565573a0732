//! Finds commands, directives and rules in the pages of the manual.

use std::fs;
use std::path::Path;

/// A file of the repository, such as `conf/users.acl`.
pub fn shipped(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The text from a heading to the next one of the same or a higher level.
pub struct Section {
    name: String,
    /// The language and the lines of each fenced block.
    blocks: Vec<(String, String)>,
    /// All other text, as one line.
    prose: String,
}

impl Section {
    /// The section of `docs/PAGE` with this heading.
    pub fn of(page: &str, heading: &str) -> Section {
        let mut section = Section { name: format!("'{heading}' of {page}"), blocks: Vec::new(), prose: String::new() };
        let mut own_level = None;
        let mut block: Option<(String, String)> = None;
        for line in shipped(&format!("docs/{page}")).lines().map(str::trim) {
            let level = line.bytes().take_while(|byte| *byte == b'#').count();
            if let Some(language) = line.strip_prefix("```") {
                match block.take() {
                    Some(block) => section.blocks.extend(own_level.map(|_| block)),
                    None => block = Some((language.to_owned(), String::new())),
                }
            } else if let Some((_, text)) = &mut block {
                text.extend([line, "\n"]);
            } else if own_level.is_some_and(|own| (1..=own).contains(&level)) {
                break;
            } else if own_level.is_some() {
                section.prose.extend([line, " "]);
            } else if level > 0 && line[level..].trim() == heading {
                own_level = Some(level);
            }
        }
        assert!(own_level.is_some(), "the manual has no section {}", section.name);
        section
    }

    /// The commands of all blocks for a shell, each as one line.
    pub fn commands(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for (language, text) in self.blocks.iter().filter(|(language, _)| !language.is_empty()) {
            let prompt = if language == "console" { "$ " } else { "" };
            let text = text.replace("\\\n", "");
            commands.extend(text.lines().filter_map(|line| line.strip_prefix(prompt)).map(str::to_owned));
        }
        assert!(!commands.is_empty(), "{} has no commands", self.name);
        commands
    }

    /// The first command that has these words.
    pub fn command(&self, words: &str) -> String {
        let found = self.commands().into_iter().find(|command| command.contains(words));
        found.unwrap_or_else(|| panic!("{} has no command with '{words}'", self.name))
    }

    /// The first block that begins with these words.
    pub fn block(&self, start: &str) -> &str {
        let found = self.blocks.iter().find(|(_, text)| text.starts_with(start));
        &found.unwrap_or_else(|| panic!("{} has no block that begins with '{start}'", self.name)).1
    }

    /// All texts in backquotes that begin with these words. There is at least one.
    pub fn quotes(&self, start: &str) -> Vec<&str> {
        let found: Vec<&str> =
            self.prose.split('`').skip(1).step_by(2).filter(|text| text.starts_with(start)).collect();
        assert!(!found.is_empty(), "{} has no `{start}...`", self.name);
        found
    }

    /// The first of [`Section::quotes`].
    pub fn quote(&self, start: &str) -> &str {
        self.quotes(start)[0]
    }
}
