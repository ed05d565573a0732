//! Users in the configuration: `user` lines, the `aclfile`, and `requirepass` as the password of the default user.
//!
//! The passwords of a line win over `requirepass`, as in Redis, but its `nopass` does not. Of two lines for one user in different files, the later one
//! counts. No error shows a password.

mod invisible;

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use hashbrown::HashSet;

use super::file::{ConfigError, FileRow, LineOrigin, Sources, load};
use super::include;
use super::{AclPubsubDefault, Config, Environment, password_file, process_variables};
use crate::acl::{
    self, CommandCheck, DEFAULT_USER, Dialect, KeyPattern, KeyUse, Notation, PasswordDigest, RuleFault, Selector, User,
    Users,
};
use crate::base::folder;
use crate::base::text::{decode, lines, trim, undecodable_line, with_lookalike};

const BOTH_PLACES: &str = "Users are defined in the configuration and in an aclfile. Move this line to the aclfile";
const OTHER_PASSWORD: &str = "the command line, the environment, the aclfile or an included file has another password, which would be back after a restart. Change it there first";
const OTHER_USERS: &str = "the command line, the environment or an included file defines a user that was changed or deleted, and would be back after a restart. Change it there first";
const NO_PASSWORD_FILE: &str =
    "the file that SLOTCORE_PASSWORD_FILE names cannot be read any more, and the node would not start again";

/// What the `aclfile` has for the default user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultLine {
    Absent,
    /// It says `nopass`, so `requirepass` is the password.
    WithoutPassword,
    WithPasswords,
}

/// A user with a password in plain text.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

/// What ACL LOAD has read.
pub struct RereadUsers {
    pub users: Users,
    pub default: DefaultLine,
    /// As [`Config::plain_passwords`], with all of them.
    pub plain_passwords: Vec<Login>,
}

impl Config {
    /// How rules are read with these settings.
    pub fn dialect(&self, check_command: CommandCheck) -> Dialect {
        Dialect { grants_channels: self.acl_pubsub_default == AclPubsubDefault::AllChannels, check_command }
    }

    /// The users that the next start would have: for ACL LOAD. Logs what the start would warn about.
    ///
    /// # Errors
    /// The first line that is wrong, or the `aclfile` cannot be read again.
    pub fn users(&self, check_command: CommandCheck) -> Result<Users, ConfigError> {
        self.reread_users(check_command).map(|reread| reread.users)
    }

    /// As [`Config::users`], and what else their lines say.
    ///
    /// # Errors
    /// The same.
    pub fn reread_users(&self, check_command: CommandCheck) -> Result<RereadUsers, ConfigError> {
        if self.aclfile_is_piped() {
            return Err(ConfigError::whole(&format!("'{}' is no file, and cannot be read again", self.aclfile)));
        }
        let rows = self.rows_of_aclfile()?;
        let users = self.users_with(&rows, check_command)?;
        self.warnings_about_users(&rows, &users).iter().for_each(|warning| tracing::warn!("{warning}"));
        let default = match rows.iter().rfind(|row| is_about_default(row)) {
            Some(row) if read_user(row, self.dialect(check_command))?.1.passwords.is_none() => {
                DefaultLine::WithoutPassword
            }
            Some(_) => DefaultLine::WithPasswords,
            None => DefaultLine::Absent,
        };
        Ok(RereadUsers { users, default, plain_passwords: self.plain_passwords_with(&rows) })
    }

    /// The passwords after `>` in the `user` lines and in these valid lines of the `aclfile`. None outside of a cluster.
    pub(super) fn plain_passwords_with(&self, in_file: &[FileRow]) -> Vec<Login> {
        let mut logins = Vec::new();
        for row in self.user_rows().chain(in_file).filter(|_| self.cluster_enabled) {
            let [_, user, rules @ ..] = &row.words[..] else { continue };
            let passwords = rules.iter().filter_map(|rule| rule.strip_prefix(b">"));
            logins.extend(passwords.map(|password| Login { user: user.clone(), password: password.to_vec() }));
        }
        logins
    }

    /// The users of the configuration and of these lines of the `aclfile`. The default user is always among them: without
    /// a line of its own it may do everything, and `requirepass` is its password.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn users_with(&self, in_file: &[FileRow], check_command: CommandCheck) -> Result<Users, ConfigError> {
        let dialect = self.dialect(check_command);
        let mut users = Users::from([(DEFAULT_USER.to_vec(), User::unrestricted(&self.requirepass))]);
        let mut seen = HashSet::new();
        let in_configuration = self.user_rows().map(|row| (row, false));
        for (row, is_in_aclfile) in in_configuration.chain(in_file.iter().map(|row| (row, true))) {
            let (name, mut user) = read_user(row, dialect)?;
            // CONFIG REWRITE leaves such a line behind. Repeating it gives nobody a right.
            let is_leftover = name == DEFAULT_USER && is_only_about_passwords(&user);
            if !is_leftover && !is_in_aclfile && !self.aclfile.is_empty() {
                return Err(row.error(BOTH_PLACES));
            }
            let may_repeat = is_leftover && is_only_about_passwords(&users[name]);
            if !seen.insert((&row.place.file, name)) && !may_repeat {
                let name = String::from_utf8_lossy(name);
                return Err(
                    row.error(&format!("Duplicate user '{name}' found. A user can only be defined once in a file"))
                );
            }
            if name == DEFAULT_USER && user.passwords.is_none() {
                // Whoever has set a password does not want an open node.
                user = user.with_requirepass(&self.requirepass);
            }
            users.insert(name.to_vec(), user);
        }
        Ok(users)
    }

    /// Lines for the log about `users` that are valid, but probably not meant. `in_file` are the lines of the `aclfile`.
    pub(super) fn warnings_about_users(&self, in_file: &[FileRow], users: &Users) -> Vec<String> {
        let about_invisible = |row: &FileRow| {
            let code = u32::from(invisible::as_separator(&row.words)?);
            let (file, line) = (row.place.file.as_deref()?, row.place.line);
            Some(format!(
                "Line {line} of {file} has the invisible character U+{code:04X}. It is part of a name or a pattern, and \
                 separates no rules"
            ))
        };
        let mut warnings: Vec<String> = self.user_rows().chain(in_file).filter_map(about_invisible).collect();
        if !self.aclfile.is_empty() && !in_file.iter().any(is_about_default) && users[DEFAULT_USER].is_open() {
            let lack = if in_file.is_empty() { "is empty" } else { "has no line for the user default" };
            warnings.push(format!(
                "The aclfile '{}' {lack}, so this node is open: clients may run all commands without a password. Add \
                 'user default off' and users with passwords, or set requirepass",
                self.aclfile
            ));
        }
        warnings
    }

    /// Whether clients must log in, as far as the configuration tells.
    pub fn asks_password(&self) -> bool {
        !self.requirepass.is_empty() || self.default_user.as_ref().is_some_and(|user| !user.is_open())
    }

    /// Whether this is what the node's own threads log in with.
    pub fn is_own_secret(&self, password: &[u8]) -> bool {
        !self.own_secret.is_empty() && PasswordDigest::of(password) == PasswordDigest::of(&self.own_secret)
    }

    fn user_rows(&self) -> impl Iterator<Item = &FileRow> {
        self.file_rows.iter().filter(|row| row.kind() == "user")
    }

    /// Whether a second reading of the `aclfile` would find it empty, or wait for ever.
    fn aclfile_is_piped(&self) -> bool {
        let found = std::fs::metadata(Path::new(&self.dir).join(&self.aclfile));
        found.is_ok_and(|found| found.file_type().is_fifo() || found.file_type().is_socket())
    }

    pub(super) fn rows_of_aclfile(&self) -> Result<Vec<FileRow>, ConfigError> {
        if self.aclfile.is_empty() {
            return Ok(Vec::new());
        }
        let text = include::read(&Path::new(&self.dir).join(&self.aclfile)).map_err(|error| {
            let reason = format!("Error loading ACLs, opening file '{}': {}", self.aclfile, folder::reason(&error));
            self.error_at("aclfile", &reason)
        })?;
        let text = decode(&text).map_err(|reason| {
            let place = match undecodable_line(&text) {
                0 => String::new(),
                number => format!(", line {number}"),
            };
            self.error_at("aclfile", &format!("Error loading ACLs from '{}'{place}: {reason}", self.aclfile))
        })?;
        let lines = (1..).zip(lines(&text).map(trim));
        let row = |(number, line)| FileRow {
            // Any word of a wrong line may be a password, so the text is not shown.
            place: LineOrigin { file: Some(self.aclfile.clone()), line: number, text: String::new() },
            words: acl::read_line(line, Notation::AclFile),
            is_elsewhere: true,
        };
        Ok(lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#")).map(row).collect())
    }

    /// Makes `requirepass` the only password in the lines of the default user, among the first `rows_count` of
    /// `file_rows`. Their other rules stay.
    pub(super) fn give_requirepass_to_lines(&mut self, rows_count: usize) {
        let password = PasswordDigest::of(&self.requirepass).text();
        let rule = if self.requirepass.is_empty() { b"nopass".to_vec() } else { [b"#", &password[..]].concat() };
        let is_of_default = |row: &&mut FileRow| row.kind() == "user" && row.words[1] == DEFAULT_USER;
        for row in self.file_rows.iter_mut().take(rows_count).filter(is_of_default) {
            // What an earlier call has added goes, so that the line does not grow with each CONFIG SET.
            if matches!(&row.words[2..], [.., reset, last] if reset == b"resetpass" && (last == b"nopass" || last.starts_with(b"#")))
            {
                row.words.truncate(row.words.len() - 2);
            }
            row.words.extend([b"resetpass".to_vec(), rule.clone()]);
        }
    }

    /// Lines of users win over `requirepass`, which may then be an old password. This node's own tools need one that is
    /// accepted: another line had it, or it is `masterauth`.
    pub(super) fn find_own_password(&mut self, said: &[Vec<u8>], default_user: &User) {
        self.default_user = (*default_user != User::unrestricted(&self.requirepass)).then(|| default_user.clone());
        let is_accepted = |password: &&Vec<u8>| default_user.accepts(&PasswordDigest::of(password));
        let accepted =
            [&self.requirepass].into_iter().chain(said.iter().rev()).chain([&self.masterauth]).find(is_accepted);
        if let Some(password) = accepted.cloned() {
            self.requirepass = password;
        }
    }

    /// The lines that the configuration file needs so that the next start has these users. `has_include`: it names other
    /// files, which may have passwords.
    pub(super) fn user_lines(&self, users: &Users, has_include: bool) -> Vec<Vec<u8>> {
        let dialect = self.dialect(Dialect::TRUSTING.check_command);
        if !self.aclfile.is_empty() {
            // A line that was left behind for the default user may still give it its password.
            let left =
                self.user_rows().last().filter(|row| !row.is_elsewhere).and_then(|row| read_user(row, dialect).ok());
            let left = left.filter(|(_, user)| *user != User::unrestricted(&self.requirepass));
            return Vec::from_iter(left.map(|(name, user)| acl::write_line(name, &user, Notation::Configuration)));
        }
        let included = self.user_rows().filter(|row| row.is_elsewhere).filter_map(|row| read_user(row, dialect).ok());
        let included: Users = included.map(|(name, user)| (name.to_vec(), user)).collect();
        let needs_line = |name: &[u8], user: &User| match name {
            DEFAULT_USER => included.contains_key(name) || !self.gives_default_user(user, has_include),
            // A copy would hide later changes of the included file.
            _ => included.get(name) != Some(user),
        };
        let written = users.iter().filter(|(name, user)| needs_line(name, user));
        written.map(|(name, user)| acl::write_line(name, user, Notation::Configuration)).collect()
    }

    /// Whether `requirepass` alone makes this the default user at the next start.
    fn gives_default_user(&self, user: &User, has_include: bool) -> bool {
        match &self.option_password {
            Some(said) if user.passwords.is_some() => *user == User::unrestricted(said),
            _ => *user == User::unrestricted(&self.requirepass) && !(has_include && user.passwords.is_some()),
        }
    }

    /// Checks that a node which starts with this text has these users. It is started in the same folder. The files that
    /// it names are read as they are now. If that fails, the start says so.
    ///
    /// # Errors
    /// One of them has other users or passwords, or the password file cannot be read. A pipe is not read again.
    pub(super) fn check_users_of(&self, text: &[u8], users: &Users) -> Result<(), &'static str> {
        let folder = self.started_in.as_str();
        if password_is_piped(Path::new(folder)) || self.aclfile_is_piped() {
            return Ok(());
        }
        let environment = Environment::read_in(Path::new(folder), process_variables()).map_err(|_| NO_PASSWORD_FILE)?;
        let (environment, options) = (&environment.variables[..], &self.options[..]);
        let Ok(next) = load(Sources { folder, file: None, stdin: Some(text), environment, options }) else {
            return Ok(());
        };
        let passwords = |users: &Users| users.get(DEFAULT_USER).map(|user| user.passwords.clone());
        if passwords(&next.users) != passwords(users) || next.config.masterauth != self.masterauth {
            return Err(OTHER_PASSWORD);
        }
        // ACL SAVE writes the aclfile.
        if self.aclfile.is_empty() && next.users != *users { Err(OTHER_USERS) } else { Ok(()) }
    }
}

fn is_about_default(row: &FileRow) -> bool {
    row.words.get(1).is_some_and(|name| name == DEFAULT_USER)
}

/// The name and the user that a line defines.
///
/// An invisible character is refused in a password, and where it stands for a blank. A line that a node has saved is
/// exempt, since it must open again.
fn read_user(row: &FileRow, dialect: Dialect) -> Result<(&[u8], User), ConfigError> {
    let (name, user) = parse_user(row, dialect)
        .map_err(|error| ConfigError { reason: with_lookalike(&error.reason, &row.words.join(&b' ')), ..error })?;
    let as_separator = || invisible::as_separator(&row.words).filter(|_| !invisible::is_as_saved(&row.words, &user));
    match invisible::in_password(&row.words).or_else(as_separator) {
        Some(character) => Err(row.error(&format!(
            "The line has the invisible character U+{:04X}. Replace it with a blank. If it is part of a password, give \
             the password's SHA-256",
            u32::from(character)
        ))),
        None => Ok((name, user)),
    }
}

fn parse_user(row: &FileRow, dialect: Dialect) -> Result<(&[u8], User), ConfigError> {
    let (name, rules) = match row.words.as_slice() {
        [keyword, name, rules @ ..] if keyword.eq_ignore_ascii_case(b"user") => (name, rules),
        _ => return Err(row.error("The line should start with user keyword followed by the username")),
    };
    if !acl::is_valid_name(name) {
        return Err(row.error("Spaces not allowed in ACL usernames"));
    }
    let user = User::new(dialect).with_rules(rules, dialect).map_err(|error| {
        let place = match error.harmless_rule() {
            Some(rule) => format!("Error in applying operation '{rule}'"),
            None => "Error in user declaration".to_owned(),
        };
        // The rule itself may be a password.
        let position =
            row.words.iter().skip(2).position(|word| *word == error.rule).filter(|_| error.fault == RuleFault::Syntax);
        let position = position.map_or_else(String::new, |at| format!(" in word {}", at + 3));
        row.error(&format!("{place}: {}{position}", error.fault.text()))
    })?;
    Ok((name, user))
}

/// Whether a user is on and has all commands and keys. Redis 6.0 writes no rule for channels.
fn is_only_about_passwords(user: &User) -> bool {
    let is_every_key = |pattern: &KeyPattern| pattern.glob == b"*" && pattern.allows == KeyUse::ALL;
    let keys = user.root.keys.clone().filter(|patterns| !patterns.iter().any(is_every_key));
    let root = Selector { keys, channels: None, ..user.root.clone() };
    user.is_on && user.selectors.is_empty() && User { root, ..user.clone() }.is_unrestricted()
}

/// Whether `SLOTCORE_PASSWORD_FILE` names something else than a file that is there.
fn password_is_piped(folder: &Path) -> bool {
    password_file().is_some_and(|path| !folder.join(path).is_file())
}

#[cfg(test)]
mod tests;
