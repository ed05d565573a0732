//! Reads the source files as text.

use std::fs;
use std::path::{Path, PathBuf};

pub struct Source {
    /// Below `src/`, such as `resp/parse.rs`.
    pub path: String,
    /// The text without comments, strings and tests.
    pub code: String,
}

impl Source {
    /// The module's path below the crate, such as `["resp", "parse"]`.
    pub fn module(&self) -> Vec<String> {
        let names = self.path.trim_end_matches(".rs").split('/');
        names.filter(|name| !matches!(*name, "mod" | "lib")).map(str::to_owned).collect()
    }

    /// The paths that begin with `crate::` or `super::`, from the crate's root, each with its line. Groups are taken apart.
    pub fn paths(&self) -> Vec<(usize, Vec<String>)> {
        let mut paths = Vec::new();
        for (at, _) in self.code.match_indices("crate::").chain(self.code.match_indices("super::")) {
            if self.code[..at].bytes().last().is_none_or(|byte| !is_word(byte) && !matches!(byte, b':' | b'$')) {
                let (line, mut found) = (self.code[..at].matches('\n').count() + 1, Vec::new());
                read_paths(&self.code[at..], self.module(), &mut found);
                paths.extend(found.into_iter().map(|path| (line, path)));
            }
        }
        paths
    }

    /// The folder, or the file's own name for one directly in `src/`.
    pub fn folder(&self) -> &str {
        self.path.split('/').next().unwrap_or_default().trim_end_matches(".rs")
    }
}

fn files_below(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files_below(&path, found);
        } else if path.extension().is_some_and(|end| end == "rs") {
            found.push(path);
        }
    }
}

pub fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    files_below(&root, &mut files);
    // A file of this name is a module of tests.
    files.retain(|file| !file.to_string_lossy().ends_with("tests.rs"));
    files.sort();
    files
        .iter()
        .map(|file| Source {
            path: file.strip_prefix(&root).expect("below src").to_string_lossy().into_owned(),
            code: without_tests(&without_comments_and_strings(&fs::read_to_string(file).expect("a source file"))),
        })
        .collect()
}

/// Line breaks stay, so that line numbers do.
fn without_comments_and_strings(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    let keep_breaks =
        |out: &mut String, part: &[u8]| out.extend(part.iter().filter(|&&byte| byte == b'\n').map(|_| '\n'));
    while at < bytes.len() {
        let rest = &bytes[at..];
        let end = if rest.starts_with(b"//") {
            rest.iter().position(|&byte| byte == b'\n').unwrap_or(rest.len())
        } else if rest.starts_with(b"/*") {
            rest.windows(2).position(|pair| pair == b"*/").map_or(rest.len(), |found| found + 2)
        } else if let Some(len) = raw_string(rest, at > 0 && is_word(bytes[at - 1])) {
            len
        } else if rest[0] == b'"' {
            quoted(rest, b'"')
        } else if rest[0] == b'\'' {
            // A character, not a lifetime: 'x' or an escape.
            match rest {
                [_, b'\\', ..] => quoted(rest, b'\''),
                [_, _, b'\'', ..] => 3,
                _ => 1,
            }
        } else {
            out.push(char::from(rest[0]));
            at += 1;
            continue;
        };
        keep_breaks(&mut out, &rest[..end]);
        out.push(' ');
        at += end;
    }
    out
}

pub fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The length of `r"..."`, `r#"..."#`, `br#"..."#` at the start of `rest`.
fn raw_string(rest: &[u8], inside_word: bool) -> Option<usize> {
    if inside_word {
        return None;
    }
    let prefix = if rest.starts_with(b"br") {
        2
    } else if rest.starts_with(b"r") {
        1
    } else {
        return None;
    };
    let hashes = rest[prefix..].iter().take_while(|&&byte| byte == b'#').count();
    if rest.get(prefix + hashes) != Some(&b'"') {
        return None;
    }
    let end: Vec<u8> = std::iter::once(b'"').chain(std::iter::repeat_n(b'#', hashes)).collect();
    let body = &rest[prefix + hashes + 1..];
    let found = body.windows(end.len()).position(|window| window == end).unwrap_or(body.len());
    Some((prefix + hashes + 1 + found + end.len()).min(rest.len()))
}

fn quoted(rest: &[u8], quote: u8) -> usize {
    let mut at = 1;
    while at < rest.len() && rest[at] != quote {
        at += if rest[at] == b'\\' { 2 } else { 1 };
    }
    (at + 1).min(rest.len())
}

/// The lines on which `word` stands by itself.
pub fn lines_with(code: &str, word: &str) -> Vec<usize> {
    code.match_indices(word)
        .filter(|(at, _)| {
            let before = code[..*at].bytes().last();
            let after = code[at + word.len()..].bytes().next();
            !before.is_some_and(is_word) && !after.is_some_and(is_word)
        })
        .map(|(at, _)| code[..at].matches('\n').count() + 1)
        .collect()
}

/// Cuts out every item that is compiled only for tests, wherever it stands. Line breaks stay.
fn without_tests(code: &str) -> String {
    let (mut kept, mut rest) = (String::new(), code);
    while let Some((before, behind)) = rest.split_once("#[cfg(test)]") {
        let (item, after) = behind.split_at(item_length(behind));
        kept.push_str(before);
        kept.extend(item.matches('\n'));
        rest = after;
    }
    kept + rest
}

/// The length of the item or statement at the start of `code`: up to its semicolon, or to the end of its block.
pub fn item_length(code: &str) -> usize {
    let mut depth = 0;
    let end = code.bytes().position(|byte| {
        depth += i32::from(b"([{".contains(&byte)) - i32::from(b")]}".contains(&byte));
        depth <= 0 && matches!(byte, b';' | b'}')
    });
    end.map_or(code.len(), |end| end + 1)
}

/// Adds the paths at the start of `text` to `found`, and returns the text behind them. `path` is where they begin.
fn read_paths<'t>(text: &'t str, mut path: Vec<String>, found: &mut Vec<Vec<String>>) -> &'t str {
    if let Some(mut rest) = text.trim_start().strip_prefix('{') {
        loop {
            rest = read_paths(rest, path.clone(), found);
            let end = rest.find([',', '}']).expect("a group ends");
            match rest.as_bytes()[end] {
                b',' => rest = &rest[end + 1..],
                _ => return &rest[end + 1..],
            }
        }
    }
    let name = leading_word(text.trim_start());
    let rest = &text.trim_start()[name.len()..];
    match name {
        "" => return rest,
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        "self" => {}
        _ => path.push(name.to_owned()),
    }
    if let Some(more) = rest.strip_prefix("::").filter(|more| !more.starts_with(['*', '<'])) {
        return read_paths(more, path, found);
    }
    found.push(path);
    rest
}

/// The items at the top level of a file that begin with this word, each from behind that word.
pub fn items<'s>(source: &'s Source, word: &'s str) -> impl Iterator<Item = &'s str> {
    source.code.match_indices(word).filter_map(move |(at, _)| {
        let before = source.code[..at].rsplit('\n').next().unwrap_or_default();
        let rest = &source.code[at + word.len()..];
        let begins_line = before.is_empty() || before.starts_with("pub") && before.split(' ').count() == 2;
        (begins_line && rest.starts_with([' ', '<'])).then(|| rest[..item_length(rest)].trim_start())
    })
}

/// The lines of an item's members. The code is formatted, so these have four spaces in front.
pub fn members(item: &str) -> impl Iterator<Item = &str> {
    item.lines().filter_map(|line| line.strip_prefix("    ")).filter(|line| !line.starts_with(' '))
}

pub fn leading_word(text: &str) -> &str {
    &text[..text.bytes().take_while(|byte| is_word(*byte)).count()]
}

#[test]
fn the_reader_sees_names_and_not_prose() {
    let text = "use crate::{base::x, keyspace::{self, b as c,}}; // crate::runtime\n\
        let s = \"crate::engine Mutex\"; let c = '\"'; r#\"Arc\"# 'a Mutex super::super::y::z()";
    let source = Source { path: "a/b/c.rs".to_owned(), code: without_comments_and_strings(text) };
    let paths: Vec<String> =
        source.paths().into_iter().map(|(line, path)| format!("{line} {}", path.join("::"))).collect();
    assert_eq!(paths, ["1 base::x", "1 keyspace", "1 keyspace::b", "2 a::y::z"]);
    assert_eq!(lines_with(&source.code, "Mutex"), [2]);
    assert!(lines_with(&source.code, "Arc").is_empty());
}

#[test]
fn the_reader_goes_on_behind_tests() {
    let code = "a\n#[cfg(test)]\nmod tests;\nb\n#[cfg(test)]\nmod more { fn x() { y; } }\nc";
    assert_eq!(without_tests(code), "a\n\n\nb\n\n\nc");
}
