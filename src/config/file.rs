//! Reading the configuration at start: lines, `include`, and errors that name their place.
//!
//! Owns the order of the sources (file, standard input, the environment, the command line; what comes last wins) and the
//! directives that exist in files alone. Called by `main` once. It reads files, and never writes one.

use std::path::Path;

use hashbrown::HashSet;

use super::environment::Variable;
use super::include;
use super::line::split_words;
use super::modules;
use super::value::Origin;
use super::{Config, Flags, lookup};
use crate::acl::{DEFAULT_USER, Dialect, PasswordDigest, User, Users};
use crate::base::folder;
use crate::base::text::{decode, lines, lookalike, trim, undecodable_line, with_lookalike};
use crate::base::version::VERSION;

/// Redis's reason for a line that cannot be split.
const UNBALANCED: &str = "Unbalanced quotes in configuration line";
/// Redis's reason for a line that names no directive.
const BAD_DIRECTIVE: &str = "Bad directive or wrong number of arguments";
const EQUALS_SIGN: &str = "a blank separates a directive from its value, not an equals sign ('=')";
/// How deep `include` may nest; Redis has no limit and dies of a file that includes itself.
const INCLUDE_DEPTH_MAX: usize = 16;
/// How many files may be read in all.
const FILES_MAX: usize = 1000;
/// A database number has 16 bits. Further databases could not be selected, and each would take memory on every core.
const DATABASES_MAX: u32 = 1 << 16;

/// What the configuration is made of, each part after the one before.
#[derive(Clone, Copy, Default)]
pub struct Sources<'a> {
    /// Where paths begin; the folder of this process if it is empty.
    pub folder: &'a str,
    /// The file named on the command line.
    pub file: Option<&'a Path>,
    /// What was read from standard input, if the command line has a `-`.
    pub stdin: Option<&'a [u8]>,
    /// The directives of environment variables: [`super::Environment::variables`].
    pub environment: &'a [Variable],
    /// The directives of the command line, one a line: [`super::Arguments::options`].
    pub options: &'a [u8],
}

/// A configuration that was read, and what the log should say about it.
#[derive(Debug)]
pub struct Loaded {
    pub config: Config,
    /// The names of commands in their rules have not been checked (see [`Config::users_with`]).
    pub users: Users,
    pub aclfile_rows: Vec<FileRow>,
    pub warnings: Vec<String>,
}

/// Where a line stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineOrigin {
    /// The path as it was given, or words for standard input, a variable and the command line.
    pub file: Option<String>,
    /// Counted from 1 in each file; 0 where it is no line that is wrong.
    pub line: u64,
    /// The line, without blanks at its ends, and without what may be a password.
    pub text: String,
}

/// A line that only files have: `rename-command`, `user`, `loadmodule`, or a setting of a module (`name.setting`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRow {
    pub place: LineOrigin,
    /// The words of the line; the first is the name in lower case.
    pub words: Vec<Vec<u8>>,
    /// Whether it stands in a file that CONFIG REWRITE leaves alone: an included one, or the `aclfile`.
    pub is_elsewhere: bool,
}

impl FileRow {
    /// The name of the directive, or `settings of modules`.
    pub fn kind(&self) -> &'static str {
        match self.words.first().map(Vec::as_slice) {
            Some(b"user") => "user",
            Some(b"rename-command") => "rename-command",
            Some(b"loadmodule") => "loadmodule",
            _ => "settings of modules",
        }
    }

    /// The error that stops the start because of this line, for who finds out later what is wrong with it.
    pub fn error(&self, reason: &str) -> ConfigError {
        ConfigError::at(self.place.clone(), reason)
    }
}

/// Why the configuration is refused. Shown in Redis's layout, with the file added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    pub file: Option<String>,
    /// 0 if no line is at fault.
    pub line: u64,
    /// The offending line.
    pub text: String,
    pub reason: String,
}

impl ConfigError {
    pub(super) fn at(place: LineOrigin, reason: &str) -> ConfigError {
        ConfigError { file: place.file, line: place.line, text: place.text, reason: reason.to_owned() }
    }

    /// An error of a file as a whole.
    pub(super) fn of_file(name: &str, reason: &str) -> ConfigError {
        ConfigError { file: Some(name.to_owned()), ..ConfigError::whole(reason) }
    }

    /// An error of the configuration as a whole.
    pub fn whole(reason: &str) -> ConfigError {
        ConfigError { file: None, line: 0, text: String::new(), reason: reason.to_owned() }
    }
}

impl std::fmt::Display for ConfigError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(formatter, "*** FATAL CONFIG FILE ERROR (slotcore {VERSION}) ***")?;
        match (&self.file, self.line) {
            (Some(file), 1..) => {
                writeln!(formatter, "Reading the configuration file, at line {} of {file}", self.line)?
            }
            (None, 1..) => writeln!(formatter, "Reading the configuration file, at line {}", self.line)?,
            (Some(file), 0) => writeln!(formatter, "Reading the configuration file {file}")?,
            (None, 0) => {}
        }
        if !self.text.is_empty() {
            writeln!(formatter, ">>> '{}'", self.text)?;
        }
        formatter.write_str(&self.reason)
    }
}

impl std::error::Error for ConfigError {}

/// Reads the whole configuration. Stops at the first line that is wrong.
pub fn load(sources: Sources<'_>) -> Result<Loaded, ConfigError> {
    let ConfigReader { mut config, passwords, mut warnings, .. } = read(sources)?;
    let aclfile_rows = config.rows_of_aclfile()?;
    let users = config.users_with(&aclfile_rows, Dialect::TRUSTING.check_command)?;
    config.find_own_password(&passwords, &users[DEFAULT_USER]);
    config.plain_passwords = config.plain_passwords_with(&aclfile_rows);
    warnings.extend(finish(&mut config, &users)?);
    warnings.extend(config.warnings_about_users(&aclfile_rows, &users));
    Ok(Loaded { config, users, aclfile_rows, warnings })
}

/// Like [`load`], for a tool that asks a running node. That node has its users, even if their lines are wrong by now.
pub fn load_for_tool(sources: Sources<'_>) -> Result<Config, ConfigError> {
    let ConfigReader { mut config, passwords, .. } = read(sources)?;
    let default_user = match config.users(Dialect::TRUSTING.check_command) {
        Ok(mut users) => users.remove(DEFAULT_USER),
        Err(_) => None,
    };
    config.find_own_password(&passwords, &default_user.unwrap_or_else(|| User::new(Dialect::TRUSTING)));
    Ok(config)
}

/// Reads all sources in their order.
fn read(sources: Sources<'_>) -> Result<ConfigReader, ConfigError> {
    let mut config = Config::default();
    if !sources.folder.is_empty() {
        sources.folder.clone_into(&mut config.dir);
        sources.folder.clone_into(&mut config.started_in);
    }
    let mut reader =
        ConfigReader { config, seen: HashSet::new(), files: 0, passwords: Vec::new(), warnings: Vec::new() };
    if let Some(file) = sources.file {
        let place = LineOrigin { file: Some(file.to_string_lossy().into_owned()), line: 0, text: String::new() };
        reader.files(file, &place, 0)?;
    }
    if let Some(text) = sources.stdin {
        reader.file("standard input", text, 0)?;
    }
    let rows_of_files_count = reader.config.file_rows.len();
    let said_in_files = reader.passwords.len();
    for variable in sources.environment {
        reader.text(&format!("the variable {}", variable.name), &variable.lines, 0)?;
    }
    let said_before = reader.passwords.len();
    reader.text("the command line", sources.options, 0)?;
    if said_before > said_in_files {
        // As it replaces the requirepass of a file. Redis leaves a line of a user behind wherever it rewrites one.
        reader.config.give_requirepass_to_lines(rows_of_files_count);
    }
    reader.apply_arguments_of_modules();
    reader.config.options = sources.options.to_vec();
    reader.config.option_password = reader.passwords[said_before..].last().cloned();
    Ok(reader)
}

/// The checks and corrections that need all directives. Returns warnings.
fn finish(config: &mut Config, users: &Users) -> Result<Vec<String>, ConfigError> {
    let mut warnings = Vec::new();
    let default_user = &users[DEFAULT_USER];
    let root = &default_user.root;
    if default_user.is_on && root.keys.is_none() && root.channels.as_ref().is_some_and(Vec::is_empty) {
        warnings.push("the default user may use no channel of Pub/Sub: add &* to its line if it should".to_owned());
    }
    if !config.requirepass.is_empty() && !default_user.accepts(&PasswordDigest::of(&config.requirepass)) {
        warnings.push("requirepass has no effect: a line for the default user says otherwise".to_owned());
    }
    if config.cluster_enabled && config.replicaof.is_some() {
        return Err(ConfigError::whole("replicaof directive not allowed in cluster mode"));
    }
    if !config.cluster_discovery.is_empty() && !config.cluster_enabled {
        return Err(ConfigError::whole("cluster-discovery needs cluster-enabled yes"));
    }
    check_group(config).map_err(ConfigError::whole)?;
    config.check_bus_protection().map_err(ConfigError::whole)?;
    if config.cluster_enabled && config.cluster_databases == 1 && config.databases > 1 {
        // Configuration files have the default as a rule, and nobody means anything by it.
        if config.databases != Config::default().databases {
            warnings
                .push(format!("'databases {}' is taken as 1: a cluster node uses cluster-databases", config.databases));
        }
        config.databases = 1;
    }
    for (name, count) in [("databases", &mut config.databases), ("cluster-databases", &mut config.cluster_databases)] {
        if *count > DATABASES_MAX {
            warnings.push(format!("'{name} {count}' is taken as {DATABASES_MAX}, the most that a node has"));
            *count = DATABASES_MAX;
        }
    }
    warnings.extend(super::announced_ip::correct(&mut config.cluster_announce_ip));
    warnings.extend(super::announced_ip::length_warning(&config.cluster_announce_ip));
    config.keep_hz_in_range();
    Ok(warnings)
}

/// Whether the directives of a failover group fit together.
fn check_group(config: &Config) -> Result<(), &'static str> {
    let has_others = !config.group_members.is_empty()
        || config.group_witness
        || config.group_port != 0
        || config.group_sentinel_port != 0;
    match config.is_in_group() {
        false if has_others => Err("group-members, group-witness, group-port and group-sentinel-port need group-name"),
        true if config.cluster_enabled => Err("group-name needs cluster-enabled no: a group has standalone nodes"),
        true if config.group_members.is_empty() => Err("group-name needs group-members"),
        true if config.main_port() == 0 => Err("group-name needs port or tls-port, at which replicas reach the node"),
        true if config.group_witness && config.replicaof.is_some() => Err("replicaof is not allowed on a witness"),
        _ => Ok(()),
    }
}

/// What an error may show of a line. Its directive may be mistyped.
fn without_secrets(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    let ends_name = |character: char| !character.is_ascii_alphanumeric() && !"-_.\"'".contains(character);
    let name = line.split(ends_name).next().unwrap_or_default();
    let bare = name.trim_matches(['"', '\'']).to_ascii_lowercase();
    let first_word = line.split([' ', '\t']).next().unwrap_or_default().to_ascii_lowercase();
    let is_secret = match lookup(bare.as_bytes()) {
        Some((directive, _)) => directive.is_sensitive(),
        None => {
            bare == "user"
                || ["pass", "auth", "secret"].iter().any(|part| first_word.contains(part))
                || line.contains('>')
        }
    };
    if is_secret { format!("{name} (redacted)") } else { line.into_owned() }
}

/// Whether a name that is no directive has the form `module.setting`. Such a line is ignored, so a mistyped directive
/// with a dot in its value must not pass for one.
fn is_setting_of_module(name: &[u8]) -> bool {
    name.contains(&b'.') && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

/// Whether a name belongs to a module that comes with Redis 8. Their settings have no dot, and may stand anywhere: its
/// image loads the modules after the user's options. A mistyped directive of TLS must not pass for one.
fn is_setting_of_bundled_module(name: &[u8]) -> bool {
    match name.strip_prefix(b"ts-") {
        Some(rest) => lookup(&[b"tls-", rest].concat()).is_none(),
        None => name.starts_with(b"search-") || name.starts_with(b"bf-") || name.starts_with(b"cf-"),
    }
}

/// The reason for a line that begins with `name` and is no directive, with the likely cause.
fn bad_directive(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name);
    match name.chars().find(|character| *character == '=' || !character.is_ascii_graphic()) {
        Some('=') => format!("{BAD_DIRECTIVE}: {EQUALS_SIGN}"),
        // The reader of the line names a character that looks like another.
        Some(odd) if odd != ' ' && lookalike(name.as_bytes()).is_none() => {
            format!("{BAD_DIRECTIVE}: the name has the character U+{:04X}. Check the encoding", u32::from(odd))
        }
        _ => BAD_DIRECTIVE.to_owned(),
    }
}

impl Config {
    /// The error that stops the start because of the value of `aclfile` or of a `tls-*` directive. If no line has set
    /// it, the error names a line that needs it.
    pub fn error_at(&self, directive: &str, reason: &str) -> ConfigError {
        let last = |prefix: &str| self.origins.iter().rev().find(|(name, _)| name.starts_with(prefix));
        let own = self.origins.iter().rev().find(|(name, _)| *name == directive);
        let origin = own.or_else(|| last("tls-port")).or_else(|| last("tls-"));
        origin.map_or_else(|| ConfigError::whole(reason), |(_, place)| ConfigError::at(place.clone(), reason))
    }

    /// `hz` is a wish: Redis takes a value out of range as the nearest limit instead of refusing it.
    pub(super) fn keep_hz_in_range(&mut self) {
        self.hz = self.hz.clamp(1, 500);
    }
}

/// What is being read, over all files.
struct ConfigReader {
    config: Config,
    /// Directives that a line has set, for those whose lines add up.
    seen: HashSet<&'static str>,
    /// Files read so far.
    files: usize,
    /// What lines of `requirepass` have said, the last one last.
    passwords: Vec<Vec<u8>>,
    /// About lines that were ignored.
    warnings: Vec<String>,
}

impl ConfigReader {
    /// Reads the file, or the files if the path is a pattern; a pattern without a match reads nothing.
    fn files(&mut self, path: &Path, place: &LineOrigin, depth: usize) -> Result<(), ConfigError> {
        let cannot_open = |path: &Path, error: &std::io::Error| {
            let reason = format!("Fatal error, can't open config file '{}': {}", path.display(), folder::reason(error));
            ConfigError::at(place.clone(), &reason)
        };
        for path in include::expand(path, Path::new(&self.config.dir)) {
            self.files = self.files.saturating_add(1);
            if self.files > FILES_MAX {
                return Err(ConfigError::at(place.clone(), &format!("More than {FILES_MAX} files of configuration")));
            }
            let text = include::read(&path).map_err(|error| cannot_open(&path, &error))?;
            self.file(&path.to_string_lossy(), &text, depth)?;
        }
        Ok(())
    }

    /// Reads the contents of a file, in whichever encoding it was saved.
    fn file(&mut self, name: &str, contents: &[u8], depth: usize) -> Result<(), ConfigError> {
        let text = decode(contents)
            .map_err(|reason| ConfigError { line: undecodable_line(contents), ..ConfigError::of_file(name, reason) })?;
        self.text(name, &text, depth)
    }

    fn text(&mut self, name: &str, text: &[u8], depth: usize) -> Result<(), ConfigError> {
        for (number, line) in (1..).zip(lines(text)) {
            let line = trim(line);
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let shown = without_secrets(line);
            let place = LineOrigin { file: Some(name.to_owned()), line: number, text: shown };
            self.line(line, place, depth).map_err(|mut error| {
                // The error of an included file is about another line.
                if error.line == number && error.file.as_deref() == Some(name) {
                    error.reason = with_lookalike(&error.reason, line);
                }
                error
            })?;
        }
        Ok(())
    }

    fn line(&mut self, line: &[u8], place: LineOrigin, depth: usize) -> Result<(), ConfigError> {
        let Some(mut words) = split_words(line) else {
            return Err(ConfigError::at(place, UNBALANCED));
        };
        if matches!(words.as_slice(), [name, sign, _, ..] if sign == b"=" && !name.eq_ignore_ascii_case(b"user")) {
            return Err(ConfigError::at(place, &format!("wrong number of arguments: {EQUALS_SIGN}")));
        }
        let Some(name) = words.first_mut() else {
            return Ok(());
        };
        name.make_ascii_lowercase();
        if let Some((directive, _)) = lookup(name).filter(|_| name == b"aclfile" || name.starts_with(b"tls-")) {
            self.config.origins.push((directive.name, place.clone()));
        }
        match self.directive(&words) {
            Some(Ok(())) => Ok(()),
            // Releases without these features ignored these lines, so a file that worked with them must still start.
            Some(Err(reason)) if is_setting_of_bundled_module(&words[0]) => {
                self.warnings.push(format!("'{}' is ignored: {reason}", place.text.escape_debug()));
                Ok(())
            }
            Some(Err(reason)) => Err(ConfigError::at(place, &reason)),
            None => self.only_in_files(words, place, depth),
        }
    }

    /// Sets a directive of the table; `None` if the name is not in it.
    fn directive(&mut self, words: &[Vec<u8>]) -> Option<Result<(), String>> {
        let (name, values) = words.split_first()?;
        let (directive, _) = lookup(name)?;
        let multi = directive.flags.has(Flags::MULTI);
        let split = match values {
            [_] if !multi => None,
            _ if !multi => return Some(Err("wrong number of arguments".to_owned())),
            // All words may come as one, in quotes; an empty one is a value of its own.
            [value] if !value.is_empty() => match split_words(value) {
                Some(words) => Some(words),
                None => return Some(Err(UNBALANCED.to_owned())),
            },
            _ => None,
        };
        let origin = Origin::Line { first: self.seen.insert(directive.name) };
        let values = split.as_deref().unwrap_or(values);
        let parsed = (directive.parse)(&mut self.config, values, origin);
        if directive.name == "requirepass" {
            self.passwords.push(self.config.requirepass.clone());
        }
        Some(parsed)
    }

    /// Takes the arguments behind `loadmodule` of built-in modules for the directives that have replaced them. A
    /// directive wins. An invalid value is ignored, like the rest of the line.
    fn apply_arguments_of_modules(&mut self) {
        for (directive, value) in self.config.arguments_of_modules() {
            if !self.seen.contains(directive) {
                self.directive(&[directive.as_bytes().to_vec(), value]);
            }
        }
    }

    fn only_in_files(&mut self, words: Vec<Vec<u8>>, place: LineOrigin, depth: usize) -> Result<(), ConfigError> {
        let Some((name, values)) = words.split_first() else {
            return Ok(());
        };
        match (name.as_slice(), values.len()) {
            // Names that Redis itself no longer knows and passes over.
            (b"list-max-ziplist-entries" | b"list-max-ziplist-value" | b"lua-replicate-commands", 1) => Ok(()),
            (b"include", 1) => {
                if depth >= INCLUDE_DEPTH_MAX {
                    return Err(ConfigError::at(place, &format!("include nested more than {INCLUDE_DEPTH_MAX} deep")));
                }
                let path = values.first().map(|path| include::path_of(path)).unwrap_or_default();
                self.files(&path, &place, depth.saturating_add(1))
            }
            (b"rename-command", 2) | (b"user" | b"loadmodule", 1..) => {
                self.config.file_rows.push(FileRow { place, words, is_elsewhere: depth > 0 });
                Ok(())
            }
            (setting, 0) if is_setting_of_module(setting) => {
                Err(ConfigError::at(place, "Module config specified without value"))
            }
            (setting, _) if is_setting_of_module(setting) || is_setting_of_bundled_module(setting) => {
                self.config.file_rows.push(FileRow { place, words, is_elsewhere: depth > 0 });
                Ok(())
            }
            (b"sentinel", 0) => Ok(()),
            (b"sentinel", _) => Err(ConfigError::at(place, "sentinel directive while not in sentinel mode")),
            _ => Err(ConfigError::at(place, &bad_directive(name))),
        }
    }
}

impl Config {
    /// The arguments behind `loadmodule` of built-in modules, each with the directive that has replaced it.
    pub(super) fn arguments_of_modules(&self) -> Vec<(&'static str, Vec<u8>)> {
        let rows = self.file_rows.iter().filter(|row| row.kind() == "loadmodule");
        rows.flat_map(|row| modules::directives_of(&row.words[1], &row.words[2..])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(text: &str) -> Result<Loaded, ConfigError> {
        load(Sources { stdin: Some(text.as_bytes()), ..Sources::default() })
    }

    #[test]
    fn arguments_of_the_bloom_module_stand_for_directives() {
        let text = "loadmodule redisbloom.so error_rate 0.001 INITIAL_SIZE 7 CF_MAX_EXPANSIONS x\nbf-initial-size 9\n";
        let config = read(text).unwrap().config;
        assert_eq!((config.bf_error_rate, config.bf_initial_size, config.cf_max_expansions), (0.001, 9, 32));
    }

    fn reason(text: &str) -> String {
        read(text).unwrap_err().reason
    }

    #[test]
    fn comments_blanks_and_letter_case_are_passed_over() {
        let config = read("# a comment\r\n\n  PORT 7000 \r\n\tMaxMemory 1gb\n").unwrap().config;
        assert_eq!((config.port, config.maxmemory.bytes), (7000, 1 << 30));
    }

    #[test]
    fn the_last_line_of_a_directive_wins_and_aliases_count() {
        let config = read("port 1\nport 2\nslave-priority 5\nserver-cpulist 0-3\n").unwrap().config;
        assert_eq!((config.port, config.replica_priority, config.server_cpulist.as_str()), (2, 5, "0-3"));
    }

    #[test]
    fn save_lines_add_up_across_sources_and_an_empty_one_clears() {
        let shown = |text: &str| String::from_utf8(read(text).unwrap().config.get(&[b"save"]).remove(0).1).unwrap();
        assert_eq!(shown("port 1"), "3600 1 300 100 60 10000");
        assert_eq!(shown("save 900 1\nsave 300 10"), "900 1 300 10");
        assert_eq!(shown("save \"900 1 300 10\""), "900 1 300 10");
        assert_eq!(shown("save \"\""), "");
        assert_eq!(shown("save"), "");
        assert_eq!(shown("save 900 1\nsave ''\nsave 5 5"), "5 5");
        let loaded = load(Sources { stdin: Some(b"save 900 1"), options: b"save 5 5", ..Sources::default() }).unwrap();
        assert_eq!(loaded.config.get(&[b"save"]), [(b"save".to_vec(), b"900 1 5 5".to_vec())]);
    }

    #[test]
    fn errors_have_redis_reasons() {
        let table = [
            ("foo bar", "Bad directive or wrong number of arguments"),
            ("port", "wrong number of arguments"),
            ("port 1 2", "wrong number of arguments"),
            ("port x", "argument couldn't be parsed into an integer"),
            ("port 70000", "argument must be between 0 and 65535 inclusive"),
            ("appendonly maybe", "argument must be 'yes' or 'no'"),
            ("maxmemory lots", "argument must be a memory value"),
            ("loglevel loud", "argument(s) must be one of the following: debug, verbose, notice, warning, nothing"),
            ("save 900", "Invalid save parameters"),
            ("dir /no/such/folder", "No such file or directory"),
            ("logfile \"a", "Unbalanced quotes in configuration line"),
            ("replicaof a", "wrong number of arguments"),
            ("include", "Bad directive or wrong number of arguments"),
            ("module.setting", "Module config specified without value"),
            ("sentinel monitor x", "sentinel directive while not in sentinel mode"),
            ("dbfilename a/b", "dbfilename can't be a path, just a filename"),
            ("appendfilename ''", "appendfilename can't be empty"),
            ("cluster-enabled yes\nreplicaof a 1", "replicaof directive not allowed in cluster mode"),
            ("cluster-discovery dns:node", "cluster-discovery needs cluster-enabled yes"),
        ];
        for (text, expected) in table {
            assert_eq!(reason(text), expected, "{text}");
        }
    }

    #[test]
    fn an_error_shows_file_line_text_and_reason() {
        let folder = std::env::temp_dir().join(format!("slotcore-config-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let file = folder.join("bad.conf");
        std::fs::write(&file, "port 1\n\n  port x  \n").unwrap();
        let error = load(Sources { file: Some(&file), ..Sources::default() }).unwrap_err();
        std::fs::remove_dir_all(&folder).unwrap();
        let shown = error.to_string();
        let expected = format!(
            "Reading the configuration file, at line 3 of {}\n>>> 'port x'\nargument couldn't be parsed into an integer",
            file.display()
        );
        assert!(shown.starts_with("*** FATAL CONFIG FILE ERROR (slotcore "), "{shown}");
        assert!(shown.ends_with(&expected), "{shown}");
    }

    #[test]
    fn lines_that_only_files_have_are_kept_with_their_place() {
        let config = read(
            "rename-command FLUSHALL \"\"\nuser default on nopass ~* &* +@all\nloadmodule m.so a\nm.x 1 2\nsentinel\n",
        )
        .unwrap()
        .config;
        let kinds: Vec<_> = config.file_rows.iter().map(FileRow::kind).collect();
        assert_eq!(kinds, ["rename-command", "user", "loadmodule", "settings of modules"]);
        let error = config.file_rows[0].error("No such command in rename-command");
        assert_eq!((error.line, error.text.as_str()), (1, "rename-command FLUSHALL \"\""));
    }

    #[test]
    fn settings_of_the_modules_of_redis_8_are_ignored_anywhere() {
        assert!(read("search-timeout 500\nloadmodule redisearch.so\nts-num-threads 3\n").is_ok());
        let config = read("search-workers 4\nts-libmr-protocol INTERNAL\n").unwrap().config;
        assert_eq!(config.not_in_effect(|_| true)[0].0, "settings of modules");
        assert_eq!(reason("ts-port 6380"), BAD_DIRECTIVE);
    }

    #[test]
    fn an_invalid_setting_of_time_series_is_a_warning() {
        let loaded = read("ts-num-threads 32\nts-retention-policy 20d\nts-encoding plain\n").unwrap();
        assert_eq!((loaded.config.ts_retention_policy, loaded.warnings.len()), (0, 3), "{:?}", loaded.warnings);
    }

    #[test]
    fn an_invalid_setting_of_the_filters_is_a_warning() {
        let loaded = read("bf-error-rate 7\ncf-bucket-size 1 2\nbf-initial-size 9\n").unwrap();
        assert_eq!((loaded.config.bf_error_rate, loaded.config.bf_initial_size), (0.01, 9));
        assert!(loaded.warnings[0].starts_with("'bf-error-rate 7' is ignored: "), "{:?}", loaded.warnings);
        assert_eq!(loaded.warnings[1], "'cf-bucket-size 1 2' is ignored: wrong number of arguments");
    }

    #[test]
    fn settings_of_search_are_read_and_an_invalid_one_is_a_warning() {
        let loaded = read("search-timeout 500\nsearch-default-dialect 9\n").unwrap();
        assert_eq!((loaded.config.search_timeout, loaded.config.search_default_dialect), (500, 1));
        assert!(loaded.warnings[0].starts_with("'search-default-dialect 9' is ignored: "), "{:?}", loaded.warnings);
    }

    #[test]
    fn newer_values_are_read_or_refused_with_their_reason() {
        let config = read("cluster-slot-stats-enabled cpu net\nrepl-diskless-load flush-before-load\n").unwrap().config;
        assert!(config.cluster_slot_stats_enabled);
        assert!(read("hash-seed ''\nrdma-port 0\n").is_ok());
        assert_eq!(reason("rdma-port 6379"), "RDMA is not supported");
        assert_eq!(reason("cluster-slot-stats-enabled disk"), "argument must be 'yes' or 'no'");
    }

    #[test]
    fn includes_are_read_in_place_by_pattern_and_to_a_depth() {
        let folder = std::env::temp_dir().join(format!("slotcore-include-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("conf.d")).unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
        write("conf.d/1.conf", "port 1\nhz 20");
        write("conf.d/2.conf", "port 2\n");
        write("conf.d/.hidden.conf", "port 9\n");
        write("loop.conf", &format!("include {0}\ninclude {0}\n", folder.join("loop.conf").display()));
        let named = |line: String| load(Sources { stdin: Some(line.as_bytes()), ..Sources::default() });
        let config = named(format!("port 5\ninclude {}/conf.d/*.conf\ntimeout 3\n", folder.display())).unwrap().config;
        assert_eq!((config.port, config.hz, config.timeout), (2, 20, 3));
        let config = named(format!("dir {}\ninclude conf.d/1.conf\n", folder.display())).unwrap().config;
        assert_eq!(config.port, 1);
        assert!(named(format!("include {}/none/*.conf\n", folder.display())).is_ok());
        let missing = named("port 1\ninclude /no/such/file\n".to_owned()).unwrap_err();
        assert_eq!(missing.reason, "Fatal error, can't open config file '/no/such/file': No such file or directory");
        assert_eq!(missing.line, 2);
        let endless = named(format!("include {}/loop.conf\n", folder.display())).unwrap_err();
        assert!(endless.reason.starts_with("include nested"), "{endless}");
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_cluster_node_has_one_database_and_hz_stays_in_range() {
        for (more, warnings_count) in [("", 0), ("databases 16\n", 0), ("databases 4\n", 1)] {
            let loaded = read(&format!("cluster-enabled yes\nhz 10000\n{more}")).unwrap();
            assert_eq!((loaded.config.databases, loaded.config.hz, loaded.warnings.len()), (1, 500, warnings_count));
        }
    }

    #[test]
    fn more_databases_than_clients_can_select_are_not_allocated() {
        for (count, warnings_count) in [(65_536, 0), (65_537, 1), (i32::MAX, 1)] {
            let loaded = read(&format!("databases {count}\n")).unwrap();
            assert_eq!((loaded.config.databases, loaded.warnings.len()), (65_536, warnings_count));
            let loaded = read(&format!("cluster-enabled yes\ncluster-databases {count}\n")).unwrap();
            assert_eq!((loaded.config.databases_count(), loaded.warnings.len()), (65_536, warnings_count));
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic(text in "([a-z-]{1,12}[ \"'\\\\x0-9]{0,8}\n?){0,20}") {
            let _ = read(&text);
        }
    }
}
