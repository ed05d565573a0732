//! The command lines of `slotcore cluster`, `health`, `announce` and `check-aof`.
//!
//! `grammar` has the words that there are, with their help; `order` lets options stand anywhere. This file makes values of what was
//! given. Pure: what the environment adds is handed in.

pub mod copy;
pub mod grammar;
mod order;
pub mod usage;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::ArgMatches;

use super::Failure;
use super::client::{Credentials, HostPort};
use super::plan::PRIMARIES_MIN;
use super::repair::Extent;
use super::reshard::{Balance, Wish};
use crate::base::text::{lookalike, trim_line_ends};
use crate::tls::ConnectorOptions;
use copy::Job;

/// How long waiting for agreement may take, unless `--cluster-wait` says otherwise.
const WAIT_SECONDS_DEFAULT: u64 = 60;

/// What the environment says.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub password: Option<Vec<u8>>,
    pub yes: bool,
}

/// A command line that makes sense.
#[derive(Debug, PartialEq)]
pub struct Invocation {
    pub command: Command,
    pub settings: Settings,
    /// With `--tls`. The files are not read yet, so `settings` has no TLS.
    pub tls: Option<ConnectorOptions>,
}

/// What all subcommands heed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub credentials: Credentials,
    /// The options for TLS in the commands that `check` advises, as in [`super::target::Target`].
    pub tls_options: String,
    /// Do not ask.
    pub yes: bool,
    /// How long to wait for nodes to agree.
    pub wait: Duration,
}

/// How keys are moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moving {
    /// Of MIGRATE.
    pub timeout: Duration,
    /// Keys of one MIGRATE.
    pub pipeline: u64,
    /// What is at the target already goes.
    pub replace: bool,
    /// Not as a whole, where that would be possible.
    pub key_by_key: bool,
}

#[derive(Debug, PartialEq)]
pub enum Command {
    /// The text to show.
    Help(String),
    /// `replicas` for each primary.
    Create {
        nodes: Vec<HostPort>,
        replicas: usize,
    },
    Check {
        node: HostPort,
        search_owners: bool,
        json: bool,
    },
    CheckForReplacement {
        node: HostPort,
    },
    Info {
        node: HostPort,
        json: bool,
    },
    AddNode {
        new: HostPort,
        existing: HostPort,
        role: NewRole,
    },
    DelNode {
        node: HostPort,
        id: String,
    },
    Reshard {
        node: HostPort,
        wish: Wish,
        moving: Moving,
    },
    Rebalance {
        node: HostPort,
        balance: Balance,
        moving: Moving,
    },
    Fix {
        node: HostPort,
        extent: Extent,
        moving: Moving,
    },
    Call {
        node: HostPort,
        words: Vec<Vec<u8>>,
        only: Only,
    },
    SetTimeout {
        node: HostPort,
        timeout_ms: u64,
    },
    /// `backup`, `restore` or `import`.
    Copy(Job),
}

/// What a node becomes that joins.
#[derive(Debug, PartialEq, Eq)]
pub enum NewRole {
    /// A primary without slots.
    Primary,
    /// A replica of the primary with this id, or of the one with the fewest replicas.
    Replica(Option<String>),
}

/// Which nodes `call` calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Only {
    All,
    Primaries,
    Replicas,
}

/// Words that were read.
pub enum Words {
    Given(ArgMatches),
    /// Help was asked for: the text.
    Help(String),
}

/// Reads words as `grammar` has them.
///
/// # Errors
/// One line with the word that is wrong.
pub fn read(grammar: clap::Command, words: &[Vec<u8>]) -> Result<Words, String> {
    match grammar.try_get_matches_from(without_line_ends(words).map(|word| OsString::from_vec(word.to_vec()))) {
        Ok(given) => Ok(Words::Given(given)),
        Err(error) if !error.use_stderr() => Ok(Words::Help(error.render().to_string().trim_end().to_owned())),
        Err(error) => Err(one_line(&error.render().to_string())),
    }
}

/// Removes the CR that a script with CRLF line ends adds to its last word, and the line end of a password from a file.
/// The command that `call` sends is data, and stays as it is.
fn without_line_ends(words: &[Vec<u8>]) -> impl Iterator<Item = &[u8]> {
    let is_call = words.first().is_some_and(|name| name == b"call");
    // `order` has put `--` and the node before the command.
    let command_at = words.iter().position(|word| is_call && word == b"--").map_or(words.len(), |at| at + 2);
    words.iter().enumerate().filter_map(move |(at, word)| {
        let clean = if at < command_at { trim_line_ends(word) } else { word };
        (!clean.is_empty() || word.is_empty()).then_some(clean)
    })
}

/// What is wrong and what may be meant. Left out are the usage that follows, and advice that is of no use where `order` decides.
fn one_line(text: &str) -> String {
    let text = text.trim_start_matches("error: ");
    let parts = text.split("\n\n").map(|part| part.split_whitespace().collect::<Vec<_>>().join(" "));
    let needless = ["Usage:", "For more information", "tip: to pass"];
    let parts = parts.filter(|part| !needless.iter().any(|start| part.starts_with(start)));
    parts.collect::<Vec<_>>().join("; ")
}

/// Reads the words behind `slotcore cluster`.
///
/// # Errors
/// `Failure::Usage` with what is wrong.
pub fn parse(words: &[Vec<u8>], environment: Environment) -> Result<Invocation, Failure> {
    let grammar = grammar::cluster();
    let words = order::in_order(&grammar, words);
    let given = match read(grammar, &words).map_err(Failure::Usage)? {
        Words::Given(given) => given,
        Words::Help(text) => {
            return Ok(Invocation { command: Command::Help(text), settings: Settings::default(), tls: None });
        }
    };
    let (name, given) = given.subcommand().expect("the grammar wants a subcommand");
    let wait_seconds = given.try_get_one("wait").ok().flatten().copied().unwrap_or(WAIT_SECONDS_DEFAULT);
    let settings = Settings {
        yes: environment.yes || given.get_flag("yes"),
        wait: Duration::from_secs(wait_seconds),
        credentials: account(given, environment.password)?,
        tls_options: String::new(),
    };
    Ok(Invocation { command: build(name, given)?, settings, tls: tls_options(given) })
}

/// Returns the user and the password that the options name. `default_password` counts where they name none.
///
/// # Errors
/// `Failure::Usage`: a user without a password.
pub fn account(given: &ArgMatches, default_password: Option<Vec<u8>>) -> Result<Credentials, Failure> {
    let bytes = |name| given.get_one::<OsString>(name).map(|value| value.clone().into_vec());
    let password = bytes("password").map(|password| trim_line_ends(&password).to_vec());
    let (user, password) = (bytes("user"), password.or(default_password));
    if user.is_some() && password.is_none() {
        return Err(usage("--user needs a password: give it with -a or in REDISCLI_AUTH"));
    }
    Ok(Credentials { user, password, ..Credentials::default() })
}

/// What the options for TLS say; `None` without `--tls`.
pub fn tls_options(given: &ArgMatches) -> Option<ConnectorOptions> {
    let text = |name| given.get_one::<String>(name).cloned().unwrap_or_default();
    given.get_flag("tls").then(|| ConnectorOptions {
        cacert: text("cacert"),
        cacertdir: text("cacertdir"),
        cert: text("cert"),
        key: text("key"),
        insecure: given.get_flag("insecure"),
        sni: text("sni"),
    })
}

fn build(name: &str, given: &ArgMatches) -> Result<Command, Failure> {
    let node = || one::<HostPort>(given, "node");
    Ok(match name {
        "create" => create(given)?,
        "check" if given.get_flag("for-replacement") => Command::CheckForReplacement { node: about(given)? },
        "check" => Command::Check {
            node: about(given)?,
            search_owners: given.get_flag("search-multiple-owners"),
            json: given.get_flag("json"),
        },
        "info" => Command::Info { node: about(given)?, json: given.get_flag("json") },
        "add-node" => {
            let role = match (given.get_flag("replica"), given.get_one::<String>("master-id").cloned()) {
                (true, id) => NewRole::Replica(id),
                (false, None) => NewRole::Primary,
                (false, Some(_)) => return Err(usage("--cluster-master-id is for replicas: add --cluster-replica")),
            };
            Command::AddNode { new: one(given, "new"), existing: one(given, "existing"), role }
        }
        "del-node" => Command::DelNode { node: node(), id: one(given, "id") },
        "reshard" => {
            let ids =
                |text: &String| text.split(',').map(|id| id.trim().to_owned()).filter(|id| !id.is_empty()).collect();
            let wish = Wish {
                from: given.get_one("from").map(ids),
                to: given.get_one("to").cloned(),
                slots: given.get_one::<u64>("slots").map(|count| *count as usize),
            };
            Command::Reshard { node: about(given)?, wish, moving: moving(given) }
        }
        "rebalance" => {
            let balance = Balance {
                weights: many(given, "weight"),
                use_empty: given.get_flag("use-empty-masters"),
                threshold_percent: one(given, "threshold"),
                simulate: given.get_flag("simulate"),
            };
            Command::Rebalance { node: about(given)?, balance, moving: moving(given) }
        }
        "fix" => {
            let extent = Extent {
                search_owners: given.get_flag("search-multiple-owners"),
                without_unreachable: given.get_flag("fix-with-unreachable-masters"),
            };
            Command::Fix { node: about(given)?, extent, moving: moving(given) }
        }
        "call" => {
            let words = given.get_many::<OsString>("words").into_iter().flatten();
            let only = match (given.get_flag("only-masters"), given.get_flag("only-replicas")) {
                (true, _) => Only::Primaries,
                (false, true) => Only::Replicas,
                (false, false) => Only::All,
            };
            Command::Call { node: node(), words: words.map(|word| word.clone().into_vec()).collect(), only }
        }
        "set-timeout" => Command::SetTimeout { node: node(), timeout_ms: one(given, "milliseconds") },
        "backup" => Command::Copy(Job::Backup { node: node(), folder: one(given, "folder") }),
        "restore" => Command::Copy(Job::restore(node(), given)),
        "import" => Command::Copy(Job::import(about(given)?, given)?),
        _ => unreachable!("the grammar has no subcommand {name}"),
    })
}

fn usage(line: impl Into<String>) -> Failure {
    Failure::Usage(line.into())
}

/// A value that the grammar requires, or has a default for.
pub fn one<T: Clone + Send + Sync + 'static>(given: &ArgMatches, name: &str) -> T {
    given.get_one::<T>(name).cloned().expect("a value that is required")
}

/// All values of an argument.
pub fn many<T: Clone + Send + Sync + 'static>(given: &ArgMatches, name: &str) -> Vec<T> {
    given.get_many(name).into_iter().flatten().cloned().collect()
}

/// `host:port`, or `host` and `port`.
fn about(given: &ArgMatches) -> Result<HostPort, Failure> {
    let word = many::<String>(given, "node").join(":");
    host_port(&word).map_err(|line| usage(format!("'{word}': {line}")))
}

fn moving(given: &ArgMatches) -> Moving {
    Moving {
        timeout: Duration::from_millis(one(given, "timeout")),
        pipeline: one(given, "pipeline"),
        replace: given.get_flag("replace"),
        key_by_key: given.get_flag("key-by-key"),
    }
}

fn create(given: &ArgMatches) -> Result<Command, Failure> {
    let nodes: Vec<HostPort> = many(given, "nodes");
    if let Some(twice) = nodes.iter().enumerate().find(|(number, node)| nodes[..*number].contains(node)) {
        return Err(usage(format!("{} is named twice", twice.1)));
    }
    let (replicas, count) = (one::<u64>(given, "replicas") as usize, nodes.len());
    if count / (replicas + 1) < PRIMARIES_MIN {
        let least = PRIMARIES_MIN * (replicas + 1);
        return Err(usage(format!(
            "a cluster has at least {PRIMARIES_MIN} primaries: with {replicas} replicas for each, name at least {least} nodes, not {count}"
        )));
    }
    Ok(Command::Create { nodes, replicas })
}

/// `host:port`, `[::1]:port`, or with the `@bus-port` that CLUSTER NODES shows, which is not needed.
///
/// # Errors
/// What is expected.
pub fn host_port(word: &str) -> Result<HostPort, String> {
    let wrong = || "this is no host:port".to_owned();
    if let Some(found) = lookalike(word.as_bytes()) {
        return Err(format!("{}. {found}", wrong()));
    }
    let address = word.split('@').next().unwrap_or_default();
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match port.parse::<u16>() {
        Ok(port) if port != 0 && !host.is_empty() => Ok(HostPort { host: host.to_owned(), port }),
        _ => Err(wrong()),
    }
}

/// `id=weight`.
fn weight(word: &str) -> Result<(String, f32), String> {
    let (id, number) = word.split_once('=').ok_or("a weight is <id>=<number>")?;
    Ok((id.to_ascii_lowercase(), share(number)?))
}

/// A number from 0 to a million, with a fraction.
fn share(word: &str) -> Result<f32, String> {
    let value = word.parse::<f32>().ok().filter(|value| (0.0..=1e6).contains(value));
    value.ok_or_else(|| format!("'{word}' is no number from 0 on"))
}

#[cfg(test)]
mod tests;
