//! The words that `slotcore cluster` and its like take: every subcommand and option, with its help.
//!
//! Names are those of `redis-cli --cluster`; each option may also be given without its `--cluster-`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::{ValueParser, ValueRange};
use clap::{Arg, ArgAction, Command, value_parser};

use super::{host_port, weight};
use crate::base::slot::SLOTS_COUNT;

const WAIT_SECONDS_MAX: u64 = 86_400;
const PIPELINE_MAX: u64 = 10_000;
/// A shorter node timeout lets nodes fail for every hiccup of a network; redis-cli refuses it too.
const NODE_TIMEOUT_MS_MIN: u64 = 100;
/// The highest that redis-server takes.
const NODE_TIMEOUT_MS_MAX: u64 = i32::MAX as u64;

/// `slotcore cluster`.
pub fn cluster() -> Command {
    let subcommands = [
        subcommand("create", "Form a cluster of empty nodes")
            .arg(nodes("nodes", 1..).help("All nodes, primaries first"))
            .arg(number("cluster-replicas", "count", 0..=1000, "Replicas for each primary").default_value("0"))
            .arg(wait()),
        about_one("check", "Do all nodes agree, and is every slot served? Exit code 1 if not")
            .arg(search_owners())
            .arg(json())
            .arg(
                flag("cluster-for-replacement", "Instead: can slotcore take over from this Redis or Valkey?")
                    .conflicts_with_all(["json", "search-multiple-owners"]),
            ),
        about_one("info", "Show keys, slots and replicas of each primary").arg(json()),
        subcommand("add-node", "Let an empty node join, as a primary without slots or as a replica")
            .arg(nodes("new", 1).value_name("new_host:port"))
            .arg(nodes("existing", 1).value_name("existing_host:port"))
            .arg(flag("cluster-replica", "The new node becomes a replica").aliases(["cluster-slave", "slave"]))
            .arg(id("cluster-master-id", "Of this primary (default: the one with the fewest)"))
            .arg(wait()),
        subcommand("del-node", "Let a node without slots leave, and reset it")
            .arg(nodes("node", 1))
            .arg(Arg::new("id").value_name("node_id").required(true).value_parser(lowercase())),
        moving(about_one("reshard", "Move slots with their keys to one primary; asks for what is not given"))
            .arg(option("cluster-from", "ids", "Give slots: ids with commas between, or all").value_parser(lowercase()))
            .arg(id("cluster-to", "Takes them"))
            .arg(number("cluster-slots", "count", 1..=SLOTS_COUNT as u64, "How many")),
        moving(about_one("rebalance", "Even out how many slots primaries serve"))
            .arg(
                option("cluster-weight", "id=weight ...", "Of primaries; 1 where none is given, 0 gives all away")
                    .action(ArgAction::Append)
                    .value_parser(weight),
            )
            .arg(flag("cluster-use-empty-masters", "Primaries without slots get some"))
            .arg(
                option("cluster-threshold", "percent", "Nothing moves while all are as near")
                    .default_value("2")
                    .value_parser(super::share),
            )
            .arg(flag("cluster-simulate", "Only say what would move")),
        moving(about_one("fix", "Finish moves that were interrupted, and give slots that nobody serves to primaries"))
            .arg(search_owners())
            .arg(flag("cluster-fix-with-unreachable-masters", "Give slots of primaries that do not answer to others")),
        subcommand("call", "Send one command to every node")
            .arg(nodes("node", 1))
            .arg(
                Arg::new("words")
                    .value_name("command")
                    .help("With its arguments; behind -- everything belongs to the command")
                    .num_args(1..)
                    .required(true)
                    .value_parser(value_parser!(OsString)),
            )
            .arg(flag("cluster-only-masters", "Primaries alone"))
            .arg(flag("cluster-only-replicas", "Replicas alone").conflicts_with("only-masters")),
        subcommand("set-timeout", "Set cluster-node-timeout on every node and in its configuration file")
            .arg(nodes("node", 1))
            .arg(
                Arg::new("milliseconds")
                    .required(true)
                    .value_parser(value_parser!(u64).range(NODE_TIMEOUT_MS_MIN..=NODE_TIMEOUT_MS_MAX)),
            ),
        subcommand("backup", "Save a snapshot of each shard to a new folder, with a manifest")
            .arg(nodes("node", 1).help("Any node of the cluster, or a standalone server"))
            .arg(Arg::new("folder").required(true).value_parser(value_parser!(PathBuf))),
        restore(),
        import(),
    ];
    program("cluster", "Form a cluster, look at it and change its nodes, as redis-cli --cluster does")
        .subcommand_required(true)
        .disable_help_subcommand(true)
        .subcommands(subcommands.map(everywhere))
        .after_help(
            "'slotcore cluster help <subcommand>' shows its options. An option may be given without its 'cluster-':\n\
             --replicas 1, --yes. host:port is any node of the cluster.\n\
             Exit code: 0 done, 1 failed or something was found, 2 a wrong command line.",
        )
}

fn restore() -> Command {
    loading(subcommand("restore", "Load a backup, or chosen keys of it, into a cluster of any shape"))
        .arg(nodes("node", 1).help("Any node of the cluster, or a standalone server"))
        .arg(
            Arg::new("paths")
                .value_name("folder|file")
                .help("A backup, a copy that a node has set aside, append-only files, or RDB files")
                .num_args(1..)
                .required(true)
                .value_parser(value_parser!(PathBuf)),
        )
        .arg(
            option(
                "cluster-match",
                "pattern",
                "Only keys that match, as in SCAN, and no libraries or indexes; repeatable",
            )
            .action(ArgAction::Append)
            .value_parser(value_parser!(OsString)),
        )
        .arg(
            flag("cluster-keep-existing", "Add only what the target lacks, to undo deletions")
                .conflicts_with("replace"),
        )
        .arg(flag("cluster-dry-run", "Print what would be added, changed and left, and write nothing"))
}

fn import() -> Command {
    let secret = |name, value, help| option(name, value, help).value_parser(value_parser!(OsString));
    loading(about_one("import", "Copy the keys of a running server or cluster into this one"))
        .arg(
            option("cluster-from", "host:port", "The source: a server, or any node")
                .required(true)
                .value_parser(host_port),
        )
        .arg(secret("cluster-from-user", "name", "For AUTH at the source"))
        .arg(secret("cluster-from-pass", "password", "For AUTH at the source"))
        .arg(flag("cluster-from-askpass", "Read that password from standard input").conflicts_with("from-pass"))
        .arg(flag("cluster-follow", "Then apply the source's writes, until SIGINT or SIGTERM"))
        .arg(flag("cluster-copy", "No effect: the source always keeps its keys"))
        .arg(
            option("cluster-tls-only", "side", "Use TLS only there").value_parser(["source", "target"]).requires("tls"),
        )
}

/// Options of the subcommands that write a data set to the cluster.
fn loading(subcommand: Command) -> Command {
    subcommand
        .arg(flag("cluster-replace", "Overwrite keys, libraries and indexes that the target has with other contents"))
        .arg(flag("cluster-no-indexes", "Leave the search indexes out"))
        .arg(number("cluster-db", "number", 0..=i32::MAX as u64, "Copy only this database, into database 0"))
        .arg(wait().help("How long a node may be unavailable (default 60)"))
}

/// All of slotcore's tools, for the completion of shells.
pub fn tools() -> Command {
    Command::new("slotcore").subcommands([
        cluster(),
        dashboard(),
        top(),
        health(),
        leave(),
        announce(),
        check_aof(),
        check_rdb(),
    ])
}

/// `slotcore dashboard`.
pub fn dashboard() -> Command {
    watcher("dashboard", "Serve a web page about a cluster, or about a node and its replicas")
        .arg(
            value(
                "listen",
                "ip:port",
                "Where to serve the page. It is open only on loopback, for nodes without a login",
            )
            .default_value("127.0.0.1:8379")
            .value_parser(value_parser!(SocketAddr)),
        )
        .arg(plain_flag("allow-data", "Offer the key browser and the console, to those who log in to the nodes"))
        .arg(plain_flag("allow-changes", "Let the page fail over, move slots, add and remove nodes, and edit keys"))
        .arg(plain_flag("wait", "Start although the node does not answer yet"))
        .arg(
            value("allow-host", "name", "A host name that leads to the page, besides localhost and IP addresses")
                .action(ArgAction::Append)
                .value_delimiter(',')
                .value_parser(lowercase()),
        )
        .arg(
            value("login-file", "file", "Has the password of the page (default: DASHBOARD_PASSWORD, or a random one)")
                .value_parser(value_parser!(PathBuf)),
        )
}

/// `slotcore top`.
pub fn top() -> Command {
    watcher("top", "Show a cluster, or a node and its replicas, live in the terminal")
        .after_help("The key ? shows all keys, and q quits. NO_COLOR=1 turns colours off.")
}

/// A tool that watches the nodes that one node leads to. `Target::read` reads these arguments.
fn watcher(name: &'static str, about: &'static str) -> Command {
    program(name, about).arg(nodes("node", 1).help("Any node: slotcore, Redis or Valkey")).args(login())
}

/// `slotcore health`.
pub fn health() -> Command {
    program("health", "Is the node ready, or at least alive? Exit code 0 if so, else 1")
        .arg(nodes("node", 1).required(false).help("Default: the node of this container, or port 6379 of this machine"))
        .arg(plain_flag("live", "A node that answers at all is good enough"))
        .arg(plain_flag("ready", "The rule of /readyz: a rolling restart may go on").conflicts_with("live"))
        .arg(plain_flag("reads", "The node must serve reads").conflicts_with_all(["live", "ready"]))
        .arg(plain_flag("writes", "The node must take writes").conflicts_with_all(["live", "ready", "reads"]))
        .arg(user())
        .args(tls())
}

/// `slotcore leave`.
pub fn leave() -> Command {
    program("leave", "Take the node of this machine out of its cluster, once others have its slots")
        .arg(value("timeout", "seconds", "Give up after so long").default_value("600").value_parser(value_parser!(u64)))
        .arg(value("statefulset", "name", "In a pod: leave only if this StatefulSet is scaled down below the pod"))
        .args(login())
}

/// `slotcore announce`.
pub fn announce() -> Command {
    program("announce", "Tell the nodes in containers which ports of this machine lead to them")
        .arg(plain_flag("once", "Do it once; else once a second"))
        .arg(value("ip", "address", "To announce (default: SLOTCORE_ANNOUNCE_IP, or this machine's on their network)"))
        .arg(value("socket", "path", "Of the container engine").default_value("/var/run/docker.sock"))
        .arg(value("project", "name", "The compose project of the nodes (default: that of this container)"))
        .args(login())
}

/// `slotcore check-aof`.
pub fn check_aof() -> Command {
    program("check-aof", "Are append-only files whole, and to where? Exit code 1 if not")
        .arg(plain_flag("fix", "Cut off what is not whole at their end, and keep it in a .dropped file"))
        .arg(plain_flag("force", "Cut even if there is no room for the .dropped file"))
        .arg(
            value(
                "truncate-to-timestamp",
                "unix-seconds",
                "Cut off what was written after this second (needs aof-timestamp-enabled)",
            )
            .value_parser(value_parser!(i64).range(1..))
            .conflicts_with("fix"),
        )
        .arg(Arg::new("path").value_name("manifest|file").required(true).value_parser(value_parser!(OsString)))
}

/// `slotcore check-rdb`.
pub fn check_rdb() -> Command {
    program("check-rdb", "Is a snapshot whole? Exit code 1 if not")
        .arg(Arg::new("path").value_name("file").required(true).value_parser(value_parser!(OsString)))
}

fn program(name: &'static str, about: &'static str) -> Command {
    let command = Command::new(name).bin_name(format!("slotcore {name}")).about(about).no_binary_name(true);
    command.arg(help().short('h')).disable_help_flag(true)
}

/// `-h` is a host here, as in redis-cli; `order` takes it for help where no host follows.
fn subcommand(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).arg(help()).disable_help_flag(true).args_override_self(true)
}

/// A subcommand about the cluster of one node, which `host:port` or `host port` names.
fn about_one(name: &'static str, about: &'static str) -> Command {
    subcommand(name, about)
        .arg(Arg::new("node").value_name("host:port").help("Any node of the cluster").num_args(1..=2).required(true))
}

fn help() -> Arg {
    Arg::new("help").long("help").help("Show this").action(ArgAction::Help)
}

fn nodes(name: &'static str, count: impl Into<ValueRange>) -> Arg {
    Arg::new(name).value_name("host:port").num_args(count).required(true).value_parser(host_port)
}

fn plain_flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).action(ArgAction::SetTrue)
}

fn value(name: &'static str, shown: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(shown).help(help)
}

/// An option `--cluster-NAME`, which is also called `--NAME`. Its value is found by `NAME`.
fn named(name: &'static str, help: &'static str) -> Arg {
    let short = name.trim_start_matches("cluster-");
    Arg::new(short).long(name).alias(short).help(help)
}

fn flag(name: &'static str, help: &'static str) -> Arg {
    named(name, help).action(ArgAction::SetTrue)
}

fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    named(name, help).value_name(value)
}

fn number(name: &'static str, value: &'static str, range: std::ops::RangeInclusive<u64>, help: &'static str) -> Arg {
    option(name, value, help).value_parser(value_parser!(u64).range(range))
}

fn id(name: &'static str, help: &'static str) -> Arg {
    option(name, "id", help).value_parser(lowercase())
}

fn lowercase() -> ValueParser {
    ValueParser::new(|word: &str| Ok::<String, !>(word.to_ascii_lowercase()))
}

fn search_owners() -> Arg {
    flag("cluster-search-multiple-owners", "Look for slots whose keys lie on several primaries")
}

fn json() -> Arg {
    plain_flag("json", "Print one JSON document, also if something is wrong")
}

fn wait() -> Arg {
    number("cluster-wait", "seconds", 1..=WAIT_SECONDS_MAX, "How long the nodes may take to agree (default 60)")
}

/// Options of the subcommands that move keys; numbers are redis-cli's.
fn moving(subcommand: Command) -> Command {
    subcommand
        .arg(number("cluster-timeout", "milliseconds", 1..=NODE_TIMEOUT_MS_MAX, "Of MIGRATE").default_value("60000"))
        .arg(number("cluster-pipeline", "count", 1..=PIPELINE_MAX, "Keys of one MIGRATE").default_value("10"))
        .arg(flag("cluster-replace", "Keys that are at the target already are replaced"))
        .arg(flag("cluster-key-by-key", "With MIGRATE, also where both nodes can move slots as a whole"))
        // valkey-cli wants to be told what is the rule here.
        .arg(flag("cluster-use-atomic-slot-migration", "").hide(true))
        .arg(wait())
}

/// The options for logging in to a node. The errors of a connection advise them, so each tool that shows these errors
/// must take them.
pub fn login() -> Vec<Arg> {
    [password(), user()].into_iter().chain(tls()).collect()
}

fn password() -> Arg {
    Arg::new("password")
        .short('a')
        .long("pass")
        .value_parser(value_parser!(OsString))
        .help("For AUTH (better: REDISCLI_AUTH, which other users do not see)")
}

fn user() -> Arg {
    value("user", "name", "For AUTH, with a password").value_parser(value_parser!(OsString))
}

/// redis-cli's options for TLS. It ignores them without `--tls`, and then sends the password in the clear; here that is an error.
fn tls() -> [Arg; 7] {
    let of_tls = |name, shown, help| value(name, shown, help).requires("tls");
    [
        plain_flag("tls", "Connect with TLS"),
        of_tls("cacert", "file", "The CAs that nodes must come from (default: those of the system)"),
        of_tls("cacertdir", "folder", "The same in a folder, prepared with openssl rehash"),
        of_tls("cert", "file", "The certificate to show").requires("key"),
        of_tls("key", "file", "Its private key").requires("cert"),
        plain_flag("insecure", "Do not check the certificates of nodes").requires("tls"),
        of_tls("sni", "name", "The server name to send"),
    ]
}

/// Options that every subcommand takes.
fn everywhere(subcommand: Command) -> Command {
    subcommand
        .arg(flag("cluster-yes", "Do not ask (or REDISCLI_CLUSTER_YES=1)"))
        .args(login())
        // The place of redis-cli's own connection: `order` makes it the node where none is named.
        .arg(Arg::new("host").short('h').value_name("host").help("With -p: the node, where none is named"))
        .arg(Arg::new("port").short('p').value_name("port").help("With -h: the node, where none is named"))
        // redis-cli warns of passwords on the command line and this silences it; scripts give it out of habit.
        .arg(Arg::new("no-auth-warning").long("no-auth-warning").action(ArgAction::SetTrue).hide(true))
}
