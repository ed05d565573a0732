//! Accounts in configuration files: `user` lines, and those of an `aclfile`; and the passwords of the one account that there is.
//!
//! That is `default`, which may do everything. A line that says so is obeyed, with the passwords that it gives; any other would
//! protect something and have no effect, so it ends the start. Redis's CONFIG REWRITE leaves a line for `default` in every file.

use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use sha2::{Digest, Sha256};

use super::file::{ConfigError, FileRow, LineOrigin, Sources, load};
use super::include;
use super::line::{split_words, trim};
use super::words::system_reason;
use super::{Config, Environment, PASSWORD_FILE_VARIABLE};

const ONE_ACCOUNT: &str =
    "ACL users are not supported yet: the only user is 'default', with all rights (on ~* &* +@all)";
const OTHER_PASSWORD: &str = "the command line, the environment, the aclfile or an included file has another password, which would be back after a restart. Change it there first";
const NO_PASSWORD_FILE: &str =
    "the file that SLOTCORE_PASSWORD_FILE names cannot be read any more, and the node would not start again";

impl Config {
    /// Whether clients must say a password.
    #[inline]
    pub fn asks_password(&self) -> bool {
        !self.requirepass.is_empty() || !self.password_digests.is_empty()
    }

    /// Whether this is a password of the user `default`. What lines of users say stands before `requirepass`, as in Redis.
    pub fn accepts_password(&self, given: &[u8]) -> bool {
        if !self.own_secret.is_empty() && same_secret(&self.own_secret, given) {
            return true;
        }
        match self.password_digests.is_empty() {
            true => self.requirepass.is_empty() || same_secret(&self.requirepass, given),
            false => self.password_digests.contains(&sha256_hex(given)),
        }
    }

    /// Takes over what lines of users say. `aclfile_at`: the line with that directive.
    ///
    /// # Errors
    /// The first line that asks for more than there is, with its place.
    pub(super) fn read_accounts(&mut self, aclfile_at: Option<&LineOrigin>) -> Result<(), ConfigError> {
        let in_file = match aclfile_at {
            Some(place) if !self.aclfile.is_empty() => rows_of_file(self, place)?,
            _ => Vec::new(),
        };
        let users = self.file_rows.iter().filter(|row| row.kind() == "user").chain(&in_file);
        for row in users {
            self.password_digests = passwords(&row.words).ok_or_else(|| row.error(ONE_ACCOUNT))?;
        }
        self.file_rows.extend(in_file);
        Ok(())
    }

    /// Lines of users stand before `requirepass`, which may then say an old password. This node's own tools need one that is accepted:
    /// another line had it, or it is `masterauth`.
    pub(super) fn find_own_password(&mut self, said: &[Vec<u8>]) {
        if self.accepts_password(&self.requirepass) {
            return;
        }
        let accepted = said.iter().rev().chain([&self.masterauth]).find(|password| self.accepts_password(password));
        if let Some(password) = accepted.cloned() {
            self.requirepass = password;
        }
    }

    /// The passwords by their digests; none where nobody is asked.
    fn digests(&self) -> Vec<String> {
        match self.password_digests.is_empty() && !self.requirepass.is_empty() {
            true => vec![sha256_hex(&self.requirepass)],
            false => self.password_digests.clone(),
        }
    }

    /// What a line of the configuration file must say of users, so that the next start asks for the passwords of now; `None`: nothing.
    /// `has_include`: it names other files, which may have passwords. A line of a user stands before those of `requirepass`.
    pub(super) fn user_to_write(&self, has_include: bool) -> Option<String> {
        let is_elsewhere = self.file_rows.iter().any(|row| row.kind() == "user" && row.is_elsewhere);
        let digests = self.digests();
        if !is_elsewhere && self.option_password.as_ref().is_some_and(|said| digests == [sha256_hex(said)]) {
            return None; // The command line says it, now and at the next start.
        }
        let is_option_other = self.option_password.as_ref().is_some_and(|password| *password != self.requirepass);
        let may_be_elsewhere = is_elsewhere || !digests.is_empty() && (has_include || is_option_other);
        let is_needed = !self.password_digests.is_empty() || may_be_elsewhere;
        if !is_needed || !self.aclfile.is_empty() {
            return None;
        }
        let passwords = match digests.is_empty() {
            true => "nopass ".to_owned(),
            false => digests.iter().map(|digest| format!("#{digest} ")).collect(),
        };
        Some(format!("default on {passwords}~* &* +@all"))
    }

    /// Looks whether a node that starts with this text asks for the passwords of now. It is started in the same folder. The files that it names
    /// are read as they are by now; where that fails, the start says so.
    ///
    /// # Errors
    /// One of them gives another password, or the file of the password cannot be read. What is no file, as a pipe, has no second reading.
    pub(super) fn check_passwords_of(&self, text: &[u8]) -> Result<(), &'static str> {
        let variables = std::env::vars_os().map(|(name, value)| (name.into_vec(), value.into_vec()));
        let folder = self.started_in.as_str();
        if password_is_piped(Path::new(folder)) {
            return Ok(());
        }
        let environment = Environment::read_in(Path::new(folder), variables).map_err(|_| NO_PASSWORD_FILE)?;
        match load(Sources {
            folder,
            file: None,
            stdin: Some(text),
            environment: &environment.lines,
            options: &self.options,
        }) {
            Ok(next) if next.config.digests() != self.digests() || next.config.masterauth != self.masterauth => {
                Err(OTHER_PASSWORD)
            }
            _ => Ok(()),
        }
    }
}

/// Whether `SLOTCORE_PASSWORD_FILE` names something else than a file that is there.
fn password_is_piped(folder: &Path) -> bool {
    let path = std::env::var_os(PASSWORD_FILE_VARIABLE).filter(|path| !path.is_empty());
    path.is_some_and(|path| !folder.join(path).is_file())
}

/// Compares in a time that depends on the lengths alone, so that a guess cannot be improved byte by byte.
fn same_secret(expected: &[u8], given: &[u8]) -> bool {
    let padded = given.iter().chain(std::iter::repeat(&0));
    let difference = expected.iter().zip(padded).fold(0, |difference, (a, b)| difference | (a ^ b));
    std::hint::black_box(difference) == 0 && expected.len() == given.len()
}

/// The lines of the `aclfile`, which `named_at` names.
fn rows_of_file(config: &Config, named_at: &LineOrigin) -> Result<Vec<FileRow>, ConfigError> {
    let text = include::read(&Path::new(&config.dir).join(&config.aclfile)).map_err(|error| {
        let reason = format!("Error loading ACLs, opening file '{}': {}", config.aclfile, system_reason(&error));
        ConfigError::at(named_at.clone(), &reason)
    })?;
    let lines = (1..).zip(text.split(|byte| *byte == b'\n').map(trim)).filter(|(_, line)| !line.is_empty());
    let row = |(number, line)| {
        let text = String::from_utf8_lossy(line).into_owned();
        let place = LineOrigin { file: Some(config.aclfile.clone()), line: number, text };
        let mut words = split_words(line).unwrap_or_default();
        words.iter_mut().take(1).for_each(|name| name.make_ascii_lowercase());
        FileRow { place, words, is_elsewhere: true }
    };
    Ok(lines.map(row).collect())
}

/// The SHA-256 of each password that `user default RULE...` sets, none for `nopass`; `None` if the line describes another account than
/// the one that there is.
fn passwords(words: &[Vec<u8>]) -> Option<Vec<String>> {
    let [user, name, rules @ ..] = words else { return None };
    if !user.eq_ignore_ascii_case(b"user") || name != b"default" {
        return None;
    }
    let mut account = Account::default();
    for rule in rules {
        match (rule.to_ascii_lowercase().as_slice(), rule.split_first()) {
            (b"on", _) => account.is_on = true,
            (b"off", _) => account.is_on = false,
            (b"~*" | b"%rw~*" | b"%wr~*" | b"allkeys", _) => account.has_keys = true,
            (b"resetkeys", _) => account.has_keys = false,
            (b"&*" | b"allchannels", _) => account.lacks_channels = false,
            (b"resetchannels", _) => account.lacks_channels = true,
            (b"+@all" | b"allcommands", _) => account.has_commands = true,
            (b"-@all" | b"nocommands", _) => account.has_commands = false,
            (b"sanitize-payload" | b"skip-sanitize-payload", _) => {}
            (b"nopass", _) => (account.is_open, account.digests) = (true, Vec::new()),
            (b"resetpass", _) => (account.is_open, account.digests) = (false, Vec::new()),
            (b"reset", _) => account = Account::default(),
            (_, Some((b'>', password))) => account.digests.push(sha256_hex(password)),
            (_, Some((b'#', digest))) if is_digest(digest) => {
                account.digests.push(String::from_utf8_lossy(digest).into_owned())
            }
            _ => return None,
        }
    }
    let is_whole = account.is_on && account.has_keys && !account.lacks_channels && account.has_commands;
    (is_whole && (account.is_open || !account.digests.is_empty())).then_some(account.digests)
}

/// What the rules of a line have added up to. Each line begins with an account that may do nothing but use channels: Redis 6.0 writes
/// no rule for those.
#[derive(Default)]
struct Account {
    is_on: bool,
    has_keys: bool,
    lacks_channels: bool,
    has_commands: bool,
    is_open: bool,
    digests: Vec<String>,
}

fn is_digest(word: &[u8]) -> bool {
    word.len() == 64 && word.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The digest by which accounts in Redis's files name a password: 64 hexadecimal digits in lower case.
fn sha256_hex(password: &[u8]) -> String {
    Sha256::digest(password).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, load};

    const SECRET: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

    #[test]
    fn only_the_account_that_there_is_may_be_described() {
        let words = |line: &str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        for (line, expected) in [
            ("user default on nopass ~* &* +@all", Some(0)),
            ("user default on nopass sanitize-payload allkeys allchannels allcommands", Some(0)),
            ("user default on sanitize-payload #DIGEST ~* &* +@all", Some(1)),
            ("user default on >secret >more ~* &* +@all", Some(2)),
            ("user default on #abc ~* &* +@all", None),
            ("user default on ~* &* +@all", None),
            ("user default off nopass ~* &* +@all", None),
            ("user default on nopass ~app:* &* +@all", None),
            ("user default on nopass ~* &* +@all -@dangerous", None),
            ("user default on nopass ~* +@all", Some(0)),
            ("user default off -@all reset on nopass resetchannels &* %RW~* +@all", Some(0)),
            ("user default on >secret ~* &* +@all resetpass >more", Some(1)),
            ("user default on nopass ~* &* +@all resetchannels", None),
            ("user default on nopass ~* &* +@all resetkeys", None),
            ("user default on nopass ~* &* +@all -@all", None),
            ("user default on nopass ~* &* +@all resetpass", None),
            ("user default on nopass ~* &* +@all reset", None),
            ("user default on nopass %R~* &* +@all", None),
            ("user alice on nopass ~* &* +@all", None),
            ("user default", None),
            ("user", None),
        ] {
            let line = line.replace("DIGEST", SECRET);
            assert_eq!(passwords(&words(&line)).map(|digests| digests.len()), expected, "{line}");
        }
    }

    #[test]
    fn the_passwords_of_a_line_are_asked_for_until_another_is_set() {
        let text = format!("requirepass x\nuser default on #{SECRET} >more ~* &* +@all");
        let config = load(Sources { stdin: Some(text.as_bytes()), ..Sources::default() }).unwrap().config;
        let accepted =
            |config: &Config| ["secret", "more", "x", ""].map(|word| config.accepts_password(word.as_bytes()));
        assert_eq!((config.asks_password(), accepted(&config)), (true, [true, true, false, false]));
        let set = |password: &[u8]| config.set(&[(b"requirepass", password)], Default::default()).unwrap().config;
        assert_eq!(accepted(&set(b"x")), [false, false, true, false]);
        assert!(!set(b"").asks_password());
    }

    #[test]
    fn the_line_of_an_acl_file_is_named_with_its_file() {
        let path = std::env::temp_dir().join(format!("slotcore-users-{}", std::process::id()));
        let options = format!("port 1\naclfile {}", path.display());
        let read = || load(Sources { options: options.as_bytes(), ..Sources::default() });
        std::fs::write(&path, "USER default on >x ~* &* +@all\n\n").unwrap();
        let config = read().unwrap().config;
        assert!(config.accepts_password(b"x") && config.rewrite(b"").is_ok());
        let set = |password: &[u8]| config.set(&[(b"requirepass", password)], Default::default()).unwrap().config;
        assert_eq!((set(b"y").rewrite(b""), set(b"").rewrite(b"")), (Err(OTHER_PASSWORD), Err(OTHER_PASSWORD)));
        assert!(set(b"x").rewrite(b"").is_ok());
        // Changed there by now.
        std::fs::write(&path, "user default on >y ~* &* +@all\n").unwrap();
        assert_eq!((set(b"y").rewrite(b"").is_ok(), config.rewrite(b"")), (true, Err(OTHER_PASSWORD)));
        std::fs::write(&path, "user default on nopass ~* &* +@all\nuser alice on >x ~* +get\n").unwrap();
        let error = read().unwrap_err();
        assert_eq!((error.file.as_deref(), error.line), (path.to_str(), 2));
        std::fs::remove_file(&path).unwrap();
        let error = read().unwrap_err();
        assert_eq!((error.file.as_deref(), error.line), (Some("the command line"), 2));
        assert!(error.reason.ends_with("No such file or directory"), "{}", error.reason);
    }

    #[test]
    fn a_new_password_stands_before_those_of_included_files() {
        let path = std::env::temp_dir().join(format!("slotcore-included-{}", std::process::id()));
        let file = format!("requirepass first\ninclude {}\n", path.display());
        let read = |text: &[u8]| load(Sources { stdin: Some(text), ..Sources::default() }).unwrap().config;
        for included in ["requirepass old", "requirepass ''", "user default on >old ~* &* +@all", ""] {
            std::fs::write(&path, included).unwrap();
            let config = read(file.as_bytes());
            let set = |password: &[u8]| config.set(&[(b"requirepass", password)], Default::default()).unwrap().config;
            let next = read(&set(b"new").rewrite(file.as_bytes()).unwrap());
            assert!(next.accepts_password(b"new") && !next.accepts_password(b"old"), "{included}");
            // No line can take an included requirepass back.
            let opened = set(b"").rewrite(file.as_bytes());
            let is_open = opened.as_ref().is_ok_and(|text| !read(text).asks_password());
            assert!(is_open || opened.is_err() && included.contains("old"), "{included}");
        }
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn included_files_are_looked_for_where_the_node_was_started() {
        let folder = std::env::temp_dir().join(format!("slotcore-started-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("old.conf"), "requirepass old").unwrap();
        let text = b"include old.conf\ndir /\n";
        let config =
            load(Sources { folder: folder.to_str().unwrap(), stdin: Some(text), ..Sources::default() }).unwrap().config;
        assert!(config.accepts_password(b"old") && config.dir == "/");
        let open = config.set(&[(b"requirepass", b"")], Default::default()).unwrap().config;
        assert_eq!(open.rewrite(text), Err(OTHER_PASSWORD));
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_new_password_stands_before_that_of_the_command_line() {
        let read = |text: &[u8]| {
            load(Sources { stdin: Some(text), options: b"requirepass old", ..Sources::default() }).unwrap().config
        };
        let set = read(b"").set(&[(b"requirepass", b"new")], Default::default()).unwrap().config;
        let next = read(&set.rewrite(b"").unwrap());
        assert!(next.accepts_password(b"new") && !next.accepts_password(b"old"));
        assert_eq!(next.requirepass, b"new", "what this node's tools say");
        // However it is said.
        for options in [&b"RequirePass old"[..], b"user default on >old ~* &* +@all"] {
            let config = load(Sources { options, ..Sources::default() }).unwrap().config;
            let new = config.set(&[(b"requirepass", b"new")], Default::default()).unwrap().config;
            let next = new.rewrite(b"").map(|text| {
                load(Sources { stdin: Some(&text), options, ..Sources::default() })
                    .unwrap()
                    .config
                    .accepts_password(b"old")
            });
            assert!(next != Ok(true), "{}", String::from_utf8_lossy(options));
        }
        // Nothing in a file takes an option back, or stands before another one without need.
        assert_eq!(
            read(b"").set(&[(b"requirepass", b"")], Default::default()).unwrap().config.rewrite(b""),
            Err(OTHER_PASSWORD)
        );
        let text = read(b"").rewrite(b"").unwrap();
        let other =
            load(Sources { stdin: Some(&text), options: b"requirepass other", ..Sources::default() }).unwrap().config;
        assert!(other.accepts_password(b"other") && !other.accepts_password(b"old"));
    }

    #[test]
    fn a_password_from_the_environment_replaces_those_of_lines_of_users() {
        let file = b"requirepass old\nuser default on >old ~* &* +@all\n";
        for (environment, accepted) in [(&b"requirepass new"[..], [false, true]), (b"port 1", [true, false])] {
            let config = load(Sources { stdin: Some(file), environment, ..Sources::default() }).unwrap().config;
            assert_eq!([&b"old"[..], b"new"].map(|word| config.accepts_password(word)), accepted);
        }
    }

    #[test]
    fn secrets_are_the_same_only_whole() {
        assert!(same_secret(b"abc", b"abc"));
        for other in [&b"ab"[..], b"abcd", b"abd", b"", b"abc\0"] {
            assert!(!same_secret(b"abc", other), "{other:?}");
        }
        assert!(!same_secret(b"a\0", b"a"));
    }
}
