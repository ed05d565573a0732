//! `slotcore health`: is the node ready for clients, or at least alive? For those who start, watch and restart containers.
//!
//! *Ready* is a node that has loaded its data and, once it is part of a cluster, says cluster_state:ok. A node that has not
//! joined one yet is ready to: whoever forms the cluster waits for that. *Alive* is a node that answers at all: one that loads,
//! wants a password, refuses our certificate or has too many clients must not be restarted for that. Changes nothing.
//!
//! With `--ready` the rule of `/readyz` counts instead (`engine::readiness`), and with `--reads` or `--writes` the node's
//! verdict (`base::verdict`).

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{geteuid, seteuid};

use super::access;
use super::arguments::{self, Words, grammar};
use super::client::{CONNECT_LIMIT, Client, Credentials, HostPort, Trouble, TroubleKind};
use super::monitor::{Info, verdict};
use super::own_node;
use super::reply::Reply;
use super::{EXIT_FAILED, EXIT_OK};
use crate::base::verdict::{Impact, Question};
use crate::config::{self, Arguments, Config, Environment, Sources};
use crate::tls::ConnectorOptions;

/// Names the file in which a node leaves its arguments for us, each with a zero byte behind it. The image sets it. A suffix tells containers
/// apart that share the folder.
const ARGUMENTS_VARIABLE: &str = "NODE_ARGUMENTS_FILE";
/// Its target names the mount namespace. Each container has its own, and `docker exec` and health checks enter it.
const MOUNT_NAMESPACE: &str = "/proc/self/ns/mnt";
/// Errors about a key that a node gives while its cluster is up, or before it has one.
const ANSWERS_OF_READY: [&[u8]; 3] = [b"MOVED ", b"ASK ", b"CLUSTERDOWN Hash slot not served"];
/// Whoever asks has a limit of its own, a few seconds as a rule, and would not show our line when it is over.
const REPLY_LIMIT: Duration = Duration::from_secs(2);

/// Runs `slotcore health`: one line on standard output, or on standard error for bad news. The exit code is 0 or 1, since
/// Docker gives others no meaning.
pub fn run(words: &[Vec<u8>]) -> u8 {
    match examine(words) {
        Ok(line) => {
            println!("{line}");
            EXIT_OK
        }
        Err(line) => {
            eprintln!("{line}");
            EXIT_FAILED
        }
    }
}

/// What leaves the arguments of this node where `slotcore health` finds them, if the environment names a file for that. To be called once the
/// node runs: a start that fails must not hide the arguments of the node that does run. They may have a password, so nobody else may read
/// them. A file that cannot be written is no reason not to start.
pub fn arguments_to_leave(arguments: &[Vec<u8>]) -> impl FnOnce() + use<> {
    let bytes: Vec<u8> = arguments.iter().flat_map(|argument| argument.iter().copied().chain([0])).collect();
    // The node goes to another folder meanwhile.
    let path = arguments_file().and_then(|path| std::path::absolute(path).ok());
    move || {
        let Some(path) = path else { return };
        // A file of an earlier start may be another user's.
        let _ = fs::remove_file(&path);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let _ = file.and_then(|mut file| file.write_all(&bytes));
    }
}

fn arguments_file() -> Option<PathBuf> {
    let mut path = std::env::var_os(ARGUMENTS_VARIABLE).filter(|path| !path.is_empty())?;
    // As in mnt:[4026531841].
    let namespace = fs::read_link(MOUNT_NAMESPACE).unwrap_or_default().to_string_lossy().into_owned();
    path.push("-");
    path.push(namespace.replace(|letter: char| !letter.is_ascii_digit(), ""));
    Some(path.into())
}

/// The arguments that the node has left. Root may lack the right to read another user's file, as with `cap_drop`, and reads it as that user.
fn left_arguments() -> io::Result<Vec<u8>> {
    let path = arguments_file().ok_or(io::ErrorKind::NotFound)?;
    fs::read(&path).or_else(|_| {
        let caller = geteuid();
        seteuid(fs::metadata(&path)?.uid().into())?;
        let bytes = fs::read(&path);
        seteuid(caller)?;
        bytes
    })
}

fn examine(words: &[Vec<u8>]) -> Result<String, String> {
    let given = match arguments::read(grammar::health(), words)? {
        Words::Given(given) => given,
        Words::Help(text) => return Ok(text),
    };
    let own = own_configuration();
    let (tls, is_live) = (arguments::tls_options(&given), given.get_flag("live"));
    let mut client = match connect(given.get_one("node"), tls.as_ref(), &own)? {
        Err(trouble) if is_live => return alive_despite(trouble),
        client => client?,
    };
    client.wait_for_replies(REPLY_LIMIT);
    if is_live {
        return liveness(&mut client);
    }
    log_in(&mut client, &accounts(given.get_one("user"), &own)?)?;
    let requests = [Question::Reads, Question::Writes];
    if let Some(question) = requests.into_iter().find(|question| given.get_flag(question.name())) {
        let verdict = verdict::ask(&mut client)?;
        let line = format!("{} {}", client.name(), verdict.describe(question));
        return if verdict.allows(question) { Ok(line) } else { Err(line) };
    }
    let state = if given.get_flag("ready") { own_readiness(&mut client) } else { readiness(&mut client) };
    let state = state.map_err(|line| sentinel_refusal(&mut client).unwrap_or(line))?;
    // A node that is ready may still refuse requests. The user of a health check need not have the right to INFO.
    let verdict = verdict::ask(&mut client).unwrap_or_default();
    let is_out =
        |question: &Question| verdict.reason(*question).is_some_and(|reason| reason.impact() == Impact::Outage);
    let remark = requests.into_iter().find(is_out).map(|question| format!("; it {}", verdict.describe(question)));
    Ok(format!("{} is {state}{}", client.name(), remark.unwrap_or_default()))
}

/// The line that says so, if `client` is connected to a Sentinel port.
fn sentinel_refusal(client: &mut Client) -> Option<String> {
    // The check has failed already, perhaps by a time limit.
    client.wait_for_replies(REPLY_LIMIT / 4);
    let trouble = verdict::ask(client).err()?;
    matches!(trouble.kind, TroubleKind::Sentinel).then(|| trouble.to_string())
}

/// Connects to `node`, or else to the node of this machine. It does not log in: a refusal is an answer, too. The outer
/// error is about the files for TLS.
fn connect(
    node: Option<&HostPort>,
    given: Option<&ConnectorOptions>,
    own: &Config,
) -> Result<Result<Client, Trouble>, String> {
    let with = |tls| Credentials { tls, ..Credentials::default() };
    let folder = Path::new(&own.dir);
    Ok(match node {
        Some(node) if given.is_none() && node.port == own.port => Client::connect(node, &with(None)),
        Some(node) => {
            let tls = if node.port == own.tls_port { Some(given.cloned().unwrap_or_default()) } else { given.cloned() };
            Client::connect_within(node, &with(access::connector(tls.as_ref(), own)?), CONNECT_LIMIT, REPLY_LIMIT)
        }
        None if given.is_some() => {
            let port = if own.tls_port == 0 { own.port } else { own.tls_port };
            let places = own_node::places(&Config { port, ..own.clone() }, folder);
            own_node::connect(&places, &with(access::connector(given, own)?))
        }
        None => own_node::connect(&own_node::places(own, folder), &with(own_node::connector(own)?)),
    })
}

/// Who to log in as: what the command line and the environment say stands before the node's configuration.
pub(super) fn accounts(user: Option<&OsString>, own: &Config) -> Result<Credentials, String> {
    let user = user.map(|user| user.clone().into_vec());
    let password = super::password_variable()?;
    let own = access::accounts(own);
    match (user, password) {
        (Some(_), None) => Err("--user needs a password: give it in REDISCLI_AUTH".to_owned()),
        (None, password) => Ok(Credentials { password: password.or(own.password), ..own }),
        (user, password) => Ok(Credentials { user, password, ..Credentials::default() }),
    }
}

/// What the node of this container was started with: its arguments, its file, and the environment, which is the same here. Without
/// arguments, or where they cannot be read, the environment alone; where that makes no sense, the defaults.
pub(super) fn own_configuration() -> Config {
    let words = left_arguments().unwrap_or_default();
    let mut words: Vec<Vec<u8>> = words.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect();
    words.pop();
    configuration_of(&words).or_else(|| configuration_of(&[])).unwrap_or_default()
}

fn configuration_of(words: &[Vec<u8>]) -> Option<Config> {
    let arguments = Arguments::parse(words).ok()?;
    let environment = Environment::read(config::process_variables()).ok()?;
    let (file, options) = (arguments.file.as_deref(), arguments.options.as_slice());
    config::load_for_tool(Sources { file, environment: &environment.variables, options, ..Sources::default() }).ok()
}

fn liveness(client: &mut Client) -> Result<String, String> {
    match client.raw(&[b"PING"]) {
        Ok(Reply::Error(reply)) => Ok(format!("{} is alive: {}", client.name(), String::from_utf8_lossy(&reply))),
        Ok(_) => Ok(format!("{} is alive", client.name())),
        Err(trouble) => alive_despite(trouble),
    }
}

/// A restart does not mend a certificate.
fn alive_despite(trouble: Trouble) -> Result<String, String> {
    match &trouble.kind {
        TroubleKind::Tls(error) if trouble.is_tls_refusal() => Ok(format!("{} is alive: {error}", trouble.node)),
        _ => Err(trouble.to_string()),
    }
}

fn not_ready(name: &str, why: &str) -> String {
    format!("{name} is not ready: {why}")
}

fn log_in(client: &mut Client, accounts: &Credentials) -> Result<(), String> {
    let Err(trouble) = client.log_in(accounts) else { return Ok(()) };
    match trouble.reply() {
        // A node without a password needs none.
        Some(reply) if reply.starts_with("ERR AUTH <password> called without any password") => Ok(()),
        Some(reply) => Err(not_ready(client.name(), reply)),
        None => Err(trouble.to_string()),
    }
}

/// Reads the node's own readiness. INFO needs every core, so a core that is blocked or runs a slow script fails this too.
fn own_readiness(client: &mut Client) -> Result<String, String> {
    let reply = client.raw(&[b"INFO", b"server"])?;
    match (&reply, Info::parse(reply.bytes()).text("readiness")) {
        (Reply::Error(line), _) => Err(not_ready(client.name(), &String::from_utf8_lossy(line))),
        (_, "ready") => Ok("ready".to_owned()),
        (_, "") => Err(format!("{} does not say whether it is ready: --ready needs a later slotcore", client.name())),
        (_, why) => Err(not_ready(client.name(), why)),
    }
}

fn readiness(client: &mut Client) -> Result<String, String> {
    match client.raw(&[b"CLUSTER", b"INFO"])? {
        Reply::Error(line) if line.starts_with(b"ERR This instance has cluster support disabled") => {
            let reply = client.raw(&[b"INFO", b"persistence"])?;
            match Info::parse(reply.bytes()).text("loading") {
                "0" => Ok("ready, not in cluster mode".to_owned()),
                "" => Err(not_ready(client.name(), &reply.text())),
                _ => Err(not_ready(client.name(), "it loads its data")),
            }
        }
        // CLUSTER has another name. What any key is answered tells whether the cluster is up.
        Reply::Error(line) if line.starts_with(b"ERR unknown command") => {
            match client.raw(&[b"EXISTS", b"slotcore"])? {
                Reply::Error(line) if !ANSWERS_OF_READY.iter().any(|ready| line.starts_with(ready)) => {
                    Err(not_ready(client.name(), &String::from_utf8_lossy(&line)))
                }
                _ => Ok("ready, as far as can be seen without CLUSTER INFO".to_owned()),
            }
        }
        Reply::Error(line) => Err(not_ready(client.name(), &String::from_utf8_lossy(&line))),
        reply => {
            let verdict = judge_cluster(reply.bytes()).map_err(|why| not_ready(client.name(), &why))?;
            // The cluster is ok also while a replica loads its primary's snapshot.
            match Info::parse(client.raw(&[b"INFO", b"persistence"])?.bytes()).text("loading") {
                "1" => Err(not_ready(client.name(), "it loads its data")),
                _ => Ok(verdict),
            }
        }
    }
}

/// What CLUSTER INFO says of readiness.
fn judge_cluster(info: &[u8]) -> Result<String, String> {
    let info = Info::parse(info);
    let is = |name: &str, value: &str| info.text(name) == value;
    if is("cluster_state", "ok") {
        return Ok("ready, cluster_state:ok".to_owned());
    }
    if is("cluster_known_nodes", "1") && is("cluster_slots_assigned", "0") {
        return Ok("ready, not part of a cluster yet".to_owned());
    }
    let shown = |name: &str| format!("{name}:{}", if is(name, "") { "?" } else { info.text(name) });
    let names = ["cluster_state", "cluster_known_nodes", "cluster_slots_assigned", "cluster_slots_fail"];
    Err(names.map(shown).join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_with_an_ok_cluster_or_none() {
        let info = |state: &str, known: u32, assigned: u32| {
            judge_cluster(
                format!(
                    "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_known_nodes:{known}\r\n"
                )
                .as_bytes(),
            )
        };
        assert_eq!(info("ok", 6, 16384).unwrap(), "ready, cluster_state:ok");
        assert_eq!(info("fail", 1, 0).unwrap(), "ready, not part of a cluster yet");
        assert!(info("fail", 6, 16384).unwrap_err().contains("cluster_state:fail cluster_known_nodes:6"));
        assert!(info("fail", 1, 16384).is_err() && info("fail", 2, 0).is_err());
        assert!(judge_cluster(b"+OK").unwrap_err().contains("cluster_state:?"));
    }

    #[test]
    fn a_wrong_command_line_says_which_word_is_wrong() {
        for (words, wrong) in [(&["--dead"][..], "'--dead'"), (&["a:1", "b:2"], "'b:2'"), (&["nowhere"], "'nowhere'")] {
            let words: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
            let said = examine(&words).unwrap_err();
            assert!(said.contains(wrong) && !said.contains('\n'), "{said}");
        }
    }
}
