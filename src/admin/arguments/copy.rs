//! What the command lines of `backup`, `restore` and `import` ask for. Their words are in `grammar`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::ArgMatches;

use super::one;
use crate::admin::Failure;
use crate::admin::client::HostPort;

#[derive(Debug, PartialEq)]
pub enum Job {
    Backup { node: HostPort, folder: PathBuf },
    Restore { node: HostPort, paths: Vec<PathBuf>, load: LoadOptions },
    Import { node: HostPort, from: SourceOptions, load: LoadOptions, follow: bool },
}

/// How keys are written to the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadOptions {
    /// Overwrite keys, libraries and search indexes that the target has with other contents.
    pub replace: bool,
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

pub(super) fn load_options(given: &ArgMatches) -> LoadOptions {
    LoadOptions {
        replace: given.get_flag("replace"),
        only_db: given.get_one("db").copied(),
        skips_indexes: given.get_flag("no-indexes"),
    }
}
