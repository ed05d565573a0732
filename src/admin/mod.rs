//! `slotcore cluster ...`, `slotcore health` and `slotcore announce`: forming a cluster, looking at it and changing its nodes,
//! without another tool.
//!
//! A client and nothing else: a process of its own that speaks RESP2 with nodes over blocking sockets and ends. It works
//! with every node that knows Redis's CLUSTER commands, and its subcommands and options are those of `redis-cli --cluster`.
//! Called by `main`, which also starts what finds other nodes by name; no other part of a running node knows of it.
//!
//! | file | has |
//! |---|---|
//! | `arguments` | the command line: subcommands, options, help |
//! | `reply`, `client` | one connection to one node |
//! | `stream` | the socket under it |
//! | `access` | TLS and accounts, from a node's configuration or variables |
//! | `own_node` | where the node of this machine is asked |
//! | `names` | what commands are called at the nodes |
//! | `topology` | what CLUSTER NODES and CLUSTER INFO say, as values |
//! | `members` | connections to all nodes of a cluster |
//! | `agreement` | what every node should say, and waiting until it does |
//! | `place` | the zone and the host of a node |
//! | `plan` | which node serves which slots, which replicates which |
//! | `create` | forming a cluster |
//! | `check` | `check` and `info` |
//! | `replacement` | `check --for-replacement` |
//! | `membership` | `add-node` and `del-node` |
//! | `discovery` | what a node does by itself that finds others by name |
//! | `reshard`, `shares` | `reshard` and `rebalance`, and which slots they move |
//! | `repair`, `diagnosis` | `fix`, and what is to be done about a slot |
//! | `transfer` | slots moved with CLUSTER SETSLOT and MIGRATE |
//! | `turns` | one administrator at a time for each node |
//! | `backup` | `backup`, `restore` and `import` |
//! | `indexes` | the definitions of search indexes, between servers |
//! | `everywhere` | `call` and `set-timeout` |
//! | `announce` | `slotcore announce`: the ports of containers, told to their nodes |
//! | `health` | whether a node is ready, for those who watch over containers |
//! | `leave` | `slotcore leave`: the node of this machine leaves its cluster for good |
//! | `json_api` | requests to a container engine and to Kubernetes |
//! | `monitor` | a live model of a cluster |
//! | `dashboard` | `slotcore dashboard`: that model as a web page |
//! | `top` | `slotcore top`: that model in a terminal |
//! | `target`, `threads` | the node that such a tool is pointed at, and its threads |
//! | `trees` | B-trees built with little machine code |
//! | `output` | tables, progress, questions |

mod access;
mod agreement;
mod announce;
mod arguments;
mod backup;
mod check;
mod client;
mod copies;
mod create;
mod dashboard;
mod databases;
mod diagnosis;
mod discovery;
mod everywhere;
mod health;
mod indexes;
mod json_api;
mod leave;
mod members;
mod membership;
mod monitor;
mod names;
mod output;
mod own_node;
mod place;
mod plan;
mod repair;
mod replacement;
mod reply;
mod reshard;
mod shares;
mod stream;
mod successor;
mod target;
mod threads;
mod top;
mod topology;
mod transfer;
mod trees;
mod turns;

use std::ffi::OsString;
use std::path::PathBuf;

use crate::config::{password_file, password_in, process_variable};
pub use arguments::usage::tools as usage_of_tools;
use arguments::{Command, Environment, Invocation, Words, grammar};
pub use discovery::Discoverer;
pub use health::{arguments_to_leave, run as health};
use output::Output;

/// The password for AUTH where the command line has none; redis-cli reads it too.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
/// Set to 1, no question is asked; redis-cli reads it too.
const YES_VARIABLE: &str = "REDISCLI_CLUSTER_YES";

const EXIT_OK: u8 = 0;
const EXIT_FAILED: u8 = 1;
const EXIT_USAGE: u8 = 2;

/// Why a command ends without success. Each line says what is wrong, with which node, and what mends it.
#[derive(Debug, PartialEq, Eq)]
enum Failure {
    /// The command line makes no sense.
    Usage(String),
    /// Nodes could not or would not do it, or a check found something.
    Failed(Vec<String>),
}

impl Failure {
    fn line(line: impl Into<String>) -> Failure {
        Failure::Failed(vec![line.into()])
    }

    /// Fails with these lines, if there are any.
    fn if_any(lines: Vec<String>) -> Result<(), Failure> {
        if lines.is_empty() { Ok(()) } else { Err(Failure::Failed(lines)) }
    }

    /// All of it on one line.
    fn text(self) -> String {
        match self {
            Failure::Usage(line) => line,
            Failure::Failed(lines) => lines.join("; "),
        }
    }
}

/// Runs `slotcore cluster` with the words that follow it. Results go to standard output, errors to standard error.
/// Returns the exit code: 0, 1 when what was asked for failed or a check found something, 2 for a wrong command line.
/// `commands` are the names of the commands that a node has.
pub fn run(words: &[Vec<u8>], commands: &[&str]) -> u8 {
    let mut output = Output::new();
    let result = environment()
        .and_then(|environment| arguments::parse(words, environment))
        .and_then(with_tls)
        .and_then(|invocation| perform(&invocation, commands, &mut output));
    exit_code(result, &mut output)
}

/// Whether `slotcore NAME` is a tool.
pub fn is_tool(name: &[u8]) -> bool {
    grammar::tools().get_subcommands().any(|tool| tool.get_name().as_bytes() == name)
}

/// What the dashboard's console must know of a command, and COMMAND INFO does not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsoleUse {
    /// Its flags say everything.
    #[default]
    ByFlags,
    /// It sets up its connection, and each line of the console has its own.
    NeedsConnection,
    /// It changes nothing, although it lacks the flag `readonly`.
    OnlyReports,
}

/// Runs `slotcore dashboard` with the words that follow it, until a signal ends it. Returns the exit code, as [`run`] does.
/// `console_use_of` looks up a command's row by its name.
pub fn dashboard(words: &[Vec<u8>], console_use_of: fn(&str) -> ConsoleUse) -> u8 {
    run_tool(grammar::dashboard(), words, |given| dashboard::run(given, console_use_of))
}

/// Runs `slotcore top` with the words that follow it, until the user quits. Returns the exit code, as [`run`] does.
pub fn top(words: &[Vec<u8>]) -> u8 {
    run_tool(grammar::top(), words, top::run)
}

/// Runs `slotcore leave` with the words that follow it. Returns the exit code, as [`run`] does.
pub fn leave(words: &[Vec<u8>]) -> u8 {
    run_tool(grammar::leave(), words, leave::run)
}

/// Reads `words` as `grammar` has them, and runs `tool` unless they ask for help. Returns the exit code.
fn run_tool(
    grammar: clap::Command,
    words: &[Vec<u8>],
    tool: impl FnOnce(&clap::ArgMatches) -> Result<(), Failure>,
) -> u8 {
    let given = given_or_helped(grammar, words).map_err(Failure::Usage);
    exit_code(given.and_then(|given| given.as_ref().map_or(Ok(()), tool)), &mut Output::new())
}

/// Shows the error, if `result` is one, and returns the exit code.
fn exit_code(result: Result<(), Failure>, output: &mut Output) -> u8 {
    match result {
        Ok(()) => EXIT_OK,
        Err(Failure::Usage(line)) => {
            output.error(&line);
            EXIT_USAGE
        }
        Err(Failure::Failed(lines)) => {
            lines.iter().for_each(|line| output.error(line));
            EXIT_FAILED
        }
    }
}

/// Runs `slotcore announce` with the words that follow it. Returns the exit code.
pub fn announce(words: &[Vec<u8>]) -> u8 {
    run_tool(grammar::announce(), words, announce::run)
}

/// Runs `slotcore --completion` with the name of a shell: prints the script that completes these tools' words there. Returns the exit code.
pub fn completion(words: &[Vec<u8>]) -> u8 {
    let mut output = Output::new();
    let shell = words.first().and_then(|word| std::str::from_utf8(word).ok()?.parse::<clap_complete::Shell>().ok());
    let Some(shell) = shell else {
        output.error("expected: slotcore --completion bash, elvish, fish, powershell or zsh");
        return EXIT_USAGE;
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut grammar::tools(), "slotcore", &mut script);
    output.bytes(&script);
    EXIT_OK
}

/// The arguments of `slotcore check-aof`.
pub struct CheckAof {
    /// A manifest, or a single file.
    pub path: PathBuf,
    pub fix: bool,
    /// Cut the files even if no copy of the rest can be kept.
    pub force: bool,
    /// `--truncate-to-timestamp`, in Unix seconds.
    pub truncate_to_s: Option<i64>,
}

/// Reads the words behind `slotcore check-aof`. `None` when help was asked for and shown.
///
/// # Errors
/// One line with the word that is wrong.
pub fn check_aof(words: &[Vec<u8>]) -> Result<Option<CheckAof>, String> {
    let given = given_or_helped(grammar::check_aof(), words)?;
    Ok(given.and_then(|given| {
        let truncate_to_s = given.get_one("truncate-to-timestamp").copied();
        let [fix, force] = ["fix", "force"].map(|flag| given.get_flag(flag));
        Some(CheckAof { path: path_in(&given)?, fix, force, truncate_to_s })
    }))
}

/// Reads the words behind `slotcore check-rdb`: which file. `None` when help was asked for and shown.
///
/// # Errors
/// One line with the word that is wrong.
pub fn check_rdb(words: &[Vec<u8>]) -> Result<Option<PathBuf>, String> {
    Ok(given_or_helped(grammar::check_rdb(), words)?.and_then(|given| path_in(&given)))
}

fn path_in(given: &clap::ArgMatches) -> Option<PathBuf> {
    given.get_one::<OsString>("path").map(PathBuf::from)
}

fn given_or_helped(grammar: clap::Command, words: &[Vec<u8>]) -> Result<Option<clap::ArgMatches>, String> {
    match arguments::read(grammar, words)? {
        Words::Given(given) => Ok(Some(given)),
        Words::Help(text) => {
            Output::new().line(&text);
            Ok(None)
        }
    }
}

fn environment() -> Result<Environment, Failure> {
    let yes = process_variable(YES_VARIABLE).is_some_and(|value| value == b"1");
    Ok(Environment { password: password_variable().map_err(Failure::line)?, yes })
}

/// The password that the environment has: in a variable that redis-cli reads too, or in the file that a container is given.
/// Empty variables count as none.
fn password_variable() -> Result<Option<Vec<u8>>, String> {
    match (process_variable(PASSWORD_VARIABLE), password_file()) {
        (None, Some(file)) => password_in(&file),
        (password, _) => Ok(password),
    }
}

/// Reads the files for TLS that the command line or the variables name.
fn with_tls(mut invocation: Invocation) -> Result<Invocation, Failure> {
    if !matches!(invocation.command, Command::Help(_)) {
        let config = access::configuration_of_variables().map_err(Failure::line)?;
        invocation.settings.credentials.tls =
            access::connector(invocation.tls.as_ref(), &config).map_err(Failure::line)?;
        if invocation.settings.credentials.tls.is_some() {
            invocation.settings.tls_options =
                target::shell_options(&invocation.tls.clone().unwrap_or_default(), &config);
        }
    }
    Ok(invocation)
}

fn perform(invocation: &Invocation, commands: &[&str], output: &mut Output) -> Result<(), Failure> {
    let settings = &invocation.settings;
    match &invocation.command {
        Command::Help(text) => {
            output.line(text);
            Ok(())
        }
        Command::Create { nodes, replicas } => create::create(nodes, *replicas, settings, output),
        Command::Check { node, search_owners, json: true } => {
            check::json::check(node, *search_owners, settings, output)
        }
        Command::Check { node, search_owners, json: false } => check::check(node, *search_owners, settings, output),
        Command::CheckForReplacement { node } => replacement::check(node, commands, settings, output),
        Command::Info { node, json: true } => check::json::info(node, settings, output),
        Command::Info { node, json: false } => check::info(node, settings, output),
        Command::AddNode { new, existing, role } => membership::add(new, existing, role, settings, output),
        Command::DelNode { node, id } => membership::delete(node, id, settings, output),
        Command::Reshard { node, wish, moving } => reshard::reshard(node, wish, moving, settings, output),
        Command::Rebalance { node, balance, moving } => reshard::rebalance(node, balance, moving, settings, output),
        Command::Fix { node, extent, moving } => repair::fix(node, *extent, moving, settings, output),
        Command::Call { node, words, only } => everywhere::call(node, words, *only, settings, output),
        Command::Copy(job) => backup::run(job, settings, output),
        Command::SetTimeout { node, timeout_ms } => everywhere::set_timeout(node, *timeout_ms, settings, output),
    }
}
