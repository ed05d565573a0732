//! The command line: `slotcore [FILE] [-] [--directive value ...]`, turned into lines of configuration.
//!
//! Called by `main` before anything is read. It only rearranges words: the lines are read by the file reader, after the
//! file and standard input, so that the command line wins.

use super::include::path_of;
use super::line::{clean_value, quoted, split_words};
use crate::base::text::{trim, trim_line_ends};
use std::path::PathBuf;

/// What the command line says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The file, if the first argument is one, as it was written.
    pub file: Option<PathBuf>,
    /// Whether more is to be read from standard input: `-` as the first or the last argument.
    pub stdin: bool,
    /// The directives as lines of a file.
    pub options: Vec<u8>,
    /// Values that were cleaned: one line each.
    pub warnings: Vec<String>,
}

impl Arguments {
    /// Reads the arguments that follow the program's name, as redis-server 7.2 does.
    ///
    /// An argument that begins with `--` starts a directive, unless the one before is still without a value (so that
    /// `--requirepass --secret` works); `--save` may stay without one and clears the save points.
    /// `--name=value` is read as `--name value`.
    ///
    /// # Errors
    /// One line: a password has only white space.
    pub fn parse(arguments: &[Vec<u8>]) -> Result<Arguments, String> {
        let mut parsed = Arguments::default();
        let (mut name, mut has_value) = (&b""[..], true);
        for (index, argument) in arguments.iter().enumerate() {
            let (word, next) = (trim_line_ends(argument), arguments.get(index.saturating_add(1)));
            if has_value && word.is_empty() && !argument.is_empty() {
                // The CR of a script's line that ends with a blank.
            } else if index == 0 && !word.starts_with(b"-") {
                parsed.file = Some(path_of(word));
            } else if word == b"-" && (index == 0 || next.is_none()) {
                parsed.stdin = true;
            } else if has_value && let Some(directive) = word.strip_prefix(b"--") {
                let value;
                (name, value) = split_at_equals_sign(directive);
                has_value = parsed.start(name, value.map(|_| &b""[..]).or(next.map(Vec::as_slice)));
                if let Some(value) = value {
                    parsed.push_value(name, value)?;
                    has_value = true;
                }
            } else {
                parsed.push_value(name, argument)?;
                has_value = true;
            }
        }
        Ok(parsed)
    }

    fn push_value(&mut self, name: &[u8], value: &[u8]) -> Result<(), String> {
        // The option may have brought a first value along, which must not be shown.
        let name = trim(name).split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let source = format!("the option --{}", String::from_utf8_lossy(name));
        let value = clean_value(&source, name, value, &mut self.warnings)?;
        self.options.extend_from_slice(&quoted(value));
        self.options.push(b' ');
        Ok(())
    }

    /// Begins the line of a directive; says whether it already has a value.
    fn start(&mut self, directive: &[u8], next: Option<&[u8]>) -> bool {
        if !self.options.is_empty() {
            self.options.push(b'\n');
        }
        self.options.extend_from_slice(directive);
        self.options.push(b' ');
        // "--port 6380" as one argument brings its value along.
        if split_words(directive).is_none_or(|words| words.len() > 1) {
            return true;
        }
        let another_follows = next.is_some_and(|next| next.starts_with(b"--"));
        if directive.eq_ignore_ascii_case(b"save") && (another_follows || next.is_none()) {
            self.options.extend_from_slice(b"\"\"");
            return another_follows;
        }
        directive.eq_ignore_ascii_case(b"sentinel") && another_follows
    }
}

/// Splits `name=value`. Without a value it is not split, and so refused later: `--requirepass=$UNSET` starts no node.
fn split_at_equals_sign(option: &[u8]) -> (&[u8], Option<&[u8]>) {
    let name_len = option.iter().take_while(|byte| **byte != b'=' && !byte.is_ascii_whitespace()).count();
    match option.split_at(name_len) {
        (name, [b'=', value @ ..]) if !value.is_empty() => (name, Some(value)),
        _ => (option, None),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Sources, Variable, load};
    use super::*;

    fn parse(arguments: &[&str]) -> (Option<String>, bool, String) {
        let arguments: Vec<Vec<u8>> = arguments.iter().map(|one| one.as_bytes().to_vec()).collect();
        let parsed = Arguments::parse(&arguments).unwrap();
        let file = parsed.file.map(|path| path.to_string_lossy().into_owned());
        (file, parsed.stdin, String::from_utf8(parsed.options).unwrap())
    }

    #[test]
    fn arguments_become_lines() {
        let table: &[(&[&str], Option<&str>, bool, &str)] = &[
            (&[], None, false, ""),
            (&["a.conf"], Some("a.conf"), false, ""),
            (
                &["a.conf", "--port", "7000", "--save", "900", "1"],
                Some("a.conf"),
                false,
                "port \"7000\" \nsave \"900\" \"1\" ",
            ),
            (&["-", "--port", "1"], None, true, "port \"1\" "),
            (&["--port", "1", "-"], None, true, "port \"1\" "),
            (&["--port 7000", "--hz 5"], None, false, "port 7000 \nhz 5 "),
            (&["--save", "--port", "1"], None, false, "save \"\"\nport \"1\" "),
            (&["--port", "1", "--save"], None, false, "port \"1\" \nsave \"\""),
            (&["--requirepass", "--port", "--port", "1"], None, false, "requirepass \"--port\" \nport \"1\" "),
            (&["--save", ""], None, false, "save \"\" "),
            (&["--sentinel", "--port", "1"], None, false, "sentinel \nport \"1\" "),
            (&["--logfile", "a\nb"], None, false, "logfile \"a\\nb\" "),
            (&["--requirepass=a.b=", "--port", "1"], None, false, "requirepass \"a.b=\" \nport \"1\" "),
            (&["--save=5 5", "--replicaof=a.b", "1"], None, false, "save \"5 5\" \nreplicaof \"a.b\" \"1\" "),
            (&["--requirepass a=b"], None, false, "requirepass a=b "),
            (&["a.conf\r"], Some("a.conf"), false, ""),
            (&["--requirepass", "a b \r", "\r"], None, false, "requirepass \"a b\" "),
        ];
        for (arguments, file, stdin, options) in table {
            let expected = (file.map(str::to_owned), *stdin, (*options).to_owned());
            assert_eq!(parse(arguments), expected, "{arguments:?}");
        }
    }

    #[test]
    fn the_command_line_wins_over_the_environment_and_standard_input() {
        let (_, _, options) = parse(&["--port", "3", "--bind", "127.0.0.1 -::1"]);
        let loaded = load(Sources {
            stdin: Some(b"port 2"),
            environment: &[Variable { name: "SLOTCORE_PORT".to_owned(), lines: b"port 4".to_vec() }],
            options: options.as_bytes(),
            ..Sources::default()
        })
        .unwrap();
        assert_eq!(
            (loaded.config.port, loaded.config.bind.as_slice()),
            (3, &["127.0.0.1".to_owned(), "-::1".to_owned()][..])
        );
    }

    #[test]
    fn an_error_of_the_command_line_says_so() {
        let (_, _, options) = parse(&["--port"]);
        let error = load(Sources { options: options.as_bytes(), ..Sources::default() }).unwrap_err();
        assert_eq!(
            (error.file.as_deref(), error.reason.as_str()),
            (Some("the command line"), "wrong number of arguments")
        );
    }
}
