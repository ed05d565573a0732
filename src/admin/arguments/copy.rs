//! What the command lines of `backup`, `restore` and `import` ask for. Their words are in `grammar`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::ArgMatches;

use super::{many, one};
use crate::admin::Failure;
use crate::admin::client::HostPort;
use crate::base::glob;

#[derive(Debug, PartialEq)]
pub enum Job {
    Backup { node: HostPort, folder: PathBuf },
    Restore { node: HostPort, paths: Vec<PathBuf>, options: RestoreOptions },
    Import { node: HostPort, from: SourceOptions, load: LoadOptions, follow: bool },
}

/// What happens to a key, a library or a search index that the target has with other contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Existing {
    #[default]
    Refuse,
    /// Only `restore` offers this.
    Keep,
    Replace,
}

/// How keys are written to the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadOptions {
    pub existing: Existing,
    /// Copy only this database, into database 0.
    pub only_db: Option<u64>,
    /// Leave the search indexes out.
    pub skips_indexes: bool,
}

impl LoadOptions {
    /// The target's database for a database of the source; `None` if that is left out.
    pub fn target_db(&self, source_db: u64) -> Option<u64> {
        match self.only_db {
            None => Some(source_db),
            Some(only) => (only == source_db).then_some(0),
        }
    }
}

/// Which keys `restore` takes, and what it does with them.
#[derive(Debug, PartialEq)]
pub struct RestoreOptions {
    pub load: LoadOptions,
    /// As those of SCAN. Without any, everything is restored.
    pub patterns: Vec<Vec<u8>>,
    pub is_dry_run: bool,
}

impl RestoreOptions {
    /// Whether the key is to be restored, as far as its name tells.
    pub fn chooses(&self, key: &[u8]) -> bool {
        // As in SCAN, a lone star also takes the empty name.
        let matches = |pattern: &Vec<u8>| pattern == b"*" || glob::matches(pattern, key, false);
        self.patterns.is_empty() || self.patterns.iter().any(matches)
    }

    /// Whether libraries and search indexes are left out, because patterns choose the keys.
    pub fn is_for_keys_only(&self) -> bool {
        !self.patterns.is_empty()
    }
}

/// The source of an import, and the way into it.
#[derive(Debug, PartialEq)]
pub struct SourceOptions {
    pub node: HostPort,
    pub user: Option<Vec<u8>>,
    pub password: Option<Vec<u8>>,
    /// Read the password from standard input.
    pub asks_password: bool,
    pub tls_side: TlsSide,
}

/// Which side of an import `--tls` is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsSide {
    Both,
    Source,
    Target,
}

impl Job {
    /// Reads the arguments of the subcommand `restore`, whose target is `node`.
    pub fn restore(node: HostPort, given: &ArgMatches) -> Job {
        let mut load = load_options(given);
        if given.get_flag("keep-existing") {
            load.existing = Existing::Keep;
        }
        let patterns = many::<OsString>(given, "match").into_iter().map(OsString::into_vec).collect();
        let options = RestoreOptions { load, patterns, is_dry_run: given.get_flag("dry-run") };
        Job::Restore { node, paths: many(given, "paths"), options }
    }

    /// Reads the arguments of the subcommand `import`, whose target is `node`.
    ///
    /// # Errors
    /// `Failure::Usage`: a user without a password.
    pub fn import(node: HostPort, given: &ArgMatches) -> Result<Job, Failure> {
        let bytes = |name| given.get_one::<OsString>(name).map(|value| value.clone().into_vec());
        let from = SourceOptions {
            node: one(given, "from"),
            user: bytes("from-user"),
            password: bytes("from-pass"),
            asks_password: given.get_flag("from-askpass"),
            tls_side: match given.get_one::<String>("tls-only").map(String::as_str) {
                None => TlsSide::Both,
                Some("source") => TlsSide::Source,
                Some(_) => TlsSide::Target,
            },
        };
        if from.user.is_some() && from.password.is_none() && !from.asks_password {
            let line = "--cluster-from-user needs --cluster-from-pass or --cluster-from-askpass";
            return Err(Failure::Usage(line.to_owned()));
        }
        Ok(Job::Import { node, from, load: load_options(given), follow: given.get_flag("follow") })
    }
}

fn load_options(given: &ArgMatches) -> LoadOptions {
    LoadOptions {
        existing: if given.get_flag("replace") { Existing::Replace } else { Existing::Refuse },
        only_db: given.get_one("db").copied(),
        skips_indexes: given.get_flag("no-indexes"),
    }
}
