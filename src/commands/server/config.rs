//! CONFIG: the settings, shown, changed while the node runs, and written back to the file.
//!
//! Core 0 has the settings that count. CONFIG SET checks all of them, applies what reaches beyond the process's own
//! data (ports, folder, limits, log), and publishes the new snapshot, which every core has before the reply leaves.

use crate::acl::{DEFAULT_USER, PasswordDigest, Users};
use crate::base::whole_file;
use crate::cluster::machine::SyncObstacle;
use crate::cluster::membership::{Durability, SYNC_NEEDS_CLUSTER};
use crate::cluster::settings::ClusterSettings;
use crate::commands::answer_ok;
use crate::config::ReplicationMode;
use crate::config::{Change, Config, Requester, SetError, announced_ip};
use crate::engine::call::{Caller, ClientPort};
use crate::engine::context::{Context, FirstContext};
use crate::engine::core::{Effect, FirstCore, StateUpdate};
use crate::engine::disk_waits::FileKind;
use crate::engine::error::CommandError;
use crate::engine::group_users;
use crate::engine::host::Host;
use crate::engine::node::Node;
use crate::engine::row::{CommandRow, Run};
use crate::engine::settings;
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::resp::Args;
use crate::tls::{self, Credentials};

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE);

/// The directives after which the node listens anew. `tls-cluster` decides about the ports of the cores.
const MOVE_PORTS: [&str; 4] = ["port", "tls-port", "bind", "tls-cluster"];

const CONFIG: CommandRow = CommandRow {
    name: "config",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "2.0.0",
    summary: "Shows, changes and saves the node's settings.",
    complexity: "Depends on subcommand.",
    syntax: "",
    run: Run::Container,
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CONFIG,
    CommandRow {
        name: "config|get",
        arity: Arity::AtLeast(3),
        flags: ADMIN,
        traits: &[Trait::OnlyReports],
        summary: "Lists the settings whose names match, with their values.",
        complexity: "O(N) when N is the number of configuration parameters provided",
        syntax: "parameter [parameter ...]",
        run: Run::OnFirstCore(get),
        ..CONFIG
    },
    CommandRow {
        name: "config|set",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::SecretDirectives, Trait::Audited],
        summary: "Changes settings of the running node, all of them or none.",
        complexity: "O(N) when N is the number of configuration parameters provided",
        syntax: "parameter value [parameter value ...]",
        run: Run::OnFirstCore(set),
        ..CONFIG
    },
    CommandRow {
        name: "config|rewrite",
        arity: Arity::Exactly(2),
        flags: ADMIN,
        traits: &[Trait::Audited],
        since: "2.8.0",
        summary: "Writes the settings in effect to the configuration file.",
        complexity: "O(1)",
        run: Run::OnFirstCore(rewrite),
        ..CONFIG
    },
    CommandRow {
        name: "config|resetstat",
        arity: Arity::Exactly(2),
        flags: ADMIN.and(Flags::ALL_CORES),
        summary: "Sets the counters of INFO back to zero.",
        complexity: "O(1)",
        run: Run::OnEveryCore { part: reset_part, merge: answer_ok },
        ..CONFIG
    },
    CommandRow {
        name: "config|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        since: "5.0.0",
        summary: "Explains the subcommands of CONFIG.",
        complexity: "O(1)",
        run: Run::OnConnection(help),
        ..CONFIG
    },
];

/// CONFIG GET parameter [parameter ...].
fn get(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let patterns: Vec<&[u8]> = args.iter().skip(2).collect();
    let found = cx.core.node().config.get(&patterns);
    cx.reply.map(found.len());
    for (name, value) in &found {
        cx.reply.bulk(name);
        cx.reply.bulk(value);
    }
    Ok(())
}

/// CONFIG SET parameter value [parameter value ...].
///
/// All cores have taken the change over, and what follows from it, before the reply leaves.
pub fn set(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let values: Vec<&[u8]> = args.iter().skip(2).collect();
    let pairs: Vec<(&[u8], &[u8])> = values.as_chunks().0.iter().map(|&[name, value]| (name, value)).collect();
    let requester = Requester { local: cx.caller.local, loading: cx.core.view.disk.loading };
    let node = cx.core.node_mut();
    let Change { mut config, mut changed } = node.config.set(&pairs, requester).map_err(refusal)?;
    // Tools that apply all settings again must not remove the passwords that ACL SETUSER has added.
    let password = &config.requirepass;
    if changed.contains(&"requirepass")
        && *password == node.config.requirepass
        && (password.is_empty() || cx.core.view.accounts.default_user().accepts(&PasswordDigest::of(password)))
    {
        if password.is_empty() && config.is_in_group() && cx.core.view.accounts.default_user().passwords.is_some() {
            let reason = "the group's default user has its passwords from elsewhere. Use ACL SETUSER default nopass";
            return Err(refusal(SetError::failed("requirepass", reason)));
        }
        changed.retain(|name| *name != "requirepass");
        config.file_rows.clone_from(&cx.core.view.config.file_rows);
    }
    if changed.contains(&"requirepass") {
        group_users::check_member(&cx.core)?;
    }
    let node = cx.core.node_mut();
    if changed.contains(&"replication-mode") && config.replication_mode == ReplicationMode::Sync {
        check_sync_mode(node).map_err(|reason| refusal(SetError::failed("replication-mode", &reason)))?;
    }
    if changed.contains(&"bind") && (config.group_port, config.group_sentinel_port) != (0, 0) {
        return Err(refusal(SetError::failed("bind", "the ports of the group keep their addresses until a restart")));
    }
    let credentials = prepare_files(node, &config, &changed, requester.loading)?;
    store_fsync_policy(&mut cx.core, &config)?;
    let is_replica = cx.core.view.replication.role.is_replica();
    let node = cx.core.node_mut();
    let applied = adjust_oom_score(&*node.host, &config, &changed, is_replica)
        .and_then(|()| apply(&*node.host, &node.config, &config, &changed));
    if let Err(error) = applied {
        _ = node.host.adjust_oom_score(&node.config, is_replica);
        return Err(refusal(error));
    }
    config.log_settings_without_effect(|name| changed.contains(&name));
    node.config = config;
    if let Some(credentials) = credentials {
        cx.core.view.set_credentials(credentials.clone());
        cx.core.effects.push(Effect::Publish(StateUpdate::Tls(credentials)));
    }
    if !changed.is_empty() {
        settings::publish(&mut cx.core, &changed);
    }
    if changed.contains(&"requirepass") {
        let user = cx.core.view.accounts.default_user().with_requirepass(&cx.core.view.config.requirepass);
        // The setting has changed already, so a handover must not refuse this.
        let caller = Caller { port: ClientPort::Node, ..cx.caller };
        group_users::change_for(&mut cx.core, vec![(DEFAULT_USER.to_vec(), Some(user))], &caller)?;
    }
    cx.reply.ok();
    Ok(())
}

/// Whether the cluster could keep the promise of `replication-mode sync` once all its primaries have the setting.
fn check_sync_mode(node: &Node) -> Result<(), String> {
    match node.cluster.as_deref().ok_or(SYNC_NEEDS_CLUSTER)?.machine().in_sync().sync_obstacle() {
        Some(obstacle @ SyncObstacle::OtherServer(_)) => Err(obstacle.to_string()),
        _ => Ok(()),
    }
}

fn refusal(error: SetError) -> CommandError {
    CommandError::Text(error.reply().into())
}

/// Makes the file calls that the new settings need, while only this client waits. Prepares a change of `appendonly`, and returns
/// the certificates and keys if a `tls-*` directive was set. Open connections keep their sessions.
fn prepare_files(
    node: &mut Node,
    new: &Config,
    changed: &[&'static str],
    is_loading: bool,
) -> Result<Option<Credentials>, CommandError> {
    let tls_name = changed.iter().find(|name| name.starts_with("tls-")).filter(|_| tls::is_wanted(new));
    let has_folder = node.persistence.append_only.has_folder;
    let uses_folder = changed.contains(&"appendonly")
        && if new.appendonly { !(has_folder || is_loading) } else { has_folder && new.has_bus() };
    if tls_name.is_none() && !uses_folder {
        return Ok(None);
    }
    let (config, loads_tls, folder_job) =
        (new.clone(), tls_name.is_some(), uses_folder.then(|| node.host.append_only_job(new)));
    let job = move || (loads_tls.then(|| Credentials::load(&config)), folder_job.map(|job| job()), config);
    let kind = if uses_folder { FileKind::Data } else { FileKind::Settings };
    let (credentials, folder, config) = node.disk_waits.run_on(kind, job)?;
    let settings_of = |config: &Config| config.get(&[b"tls-*", b"dir"]);
    if settings_of(&config) != settings_of(new) || folder.is_some() != uses_folder {
        // Another client has changed them meanwhile.
        node.disk_waits.put_off()?;
    }
    let credentials = credentials.transpose().map_err(|error| {
        tracing::warn!("{error}");
        let name = tls_name.copied().unwrap_or_default();
        refusal(SetError::failed(name, "Unable to update TLS configuration. Check server logs."))
    })?;
    if let Some(Err(line)) = folder {
        tracing::warn!("{line}");
        return Err(refusal(SetError::failed("appendonly", "Unable to turn on AOF. Check server logs.")));
    }
    Ok(credentials)
}

/// After a restart, a member of an in-sync set must know whether its files may lack writes.
fn store_fsync_policy(core: &mut FirstCore<'_>, new: &Config) -> CommandResult {
    let Some(cluster) = core.node().cluster.as_deref() else { return Ok(()) };
    let fsyncs_always = ClusterSettings::of(new).fsyncs_always;
    if !cluster.machine().in_sync().must_store_fsync_policy(fsyncs_always) {
        return Ok(());
    }
    match core.order(Durability::Synced, |machine, _| machine.set_fsync_policy(fsyncs_always)) {
        waits @ Err(CommandError::AwaitsDisk) => waits,
        // The setting changes even if the disk fails.
        _ => Ok(()),
    }
}

fn adjust_oom_score(host: &dyn Host, new: &Config, changed: &[&'static str], is_replica: bool) -> Result<(), SetError> {
    let Some(name) = changed.iter().find(|name| name.starts_with("oom-score-adj")) else { return Ok(()) };
    host.adjust_oom_score(new, is_replica).map_err(|error| {
        tracing::warn!("Unable to write oom_score_adj: {error}");
        SetError::failed(name, "Failed to set current oom_score_adj. Check server logs.")
    })
}

/// Applies what the process itself must do. What may fail comes first, and what was done before a failure is undone.
fn apply(machine: &dyn Host, old: &Config, new: &Config, changed: &[&'static str]) -> Result<(), SetError> {
    let has = |name: &str| changed.contains(&name);
    if has("maxclients") {
        machine.fit_open_files(new).map_err(|fitting| {
            SetError::failed(
                "maxclients",
                &format!(
                    "The operating system is not able to handle the specified number of clients, try with {fitting}"
                ),
            )
        })?;
    }
    if has("dir") {
        machine.change_folder(&new.dir).map_err(|error| SetError::failed("dir", &reason(&error)))?;
    }
    if MOVE_PORTS.into_iter().any(has) {
        machine.listen(new).map_err(|line| {
            tracing::warn!("{line}");
            if has("dir") {
                let _ = machine.change_folder(&old.dir);
            }
            cannot_listen(changed)
        })?;
    }
    if ["loglevel", "log-format", "log-timestamp-format", "hide-user-data-from-log"].into_iter().any(has) {
        machine.configure_log(new);
    }
    if ["port", "tls-port", "bind", "proc-title-template"].into_iter().any(has) {
        machine.show_title(new);
    }
    if has("cluster-announce-ip")
        && let Some(warning) = announced_ip::length_warning(&new.cluster_announce_ip)
    {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// Redis names the first of them that the command has.
fn cannot_listen(changed: &[&'static str]) -> SetError {
    match changed.iter().copied().find(|name| MOVE_PORTS.contains(name)).unwrap_or_default() {
        "bind" => SetError::failed("bind", "Failed to bind to specified addresses."),
        name => SetError::failed(name, "Unable to listen on this port. Check server logs."),
    }
}

/// The system's text for an error, without the number that std adds.
fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// CONFIG REWRITE.
fn rewrite(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let job = rewrite_job(&cx.core)?;
    let saved = cx.core.node_mut().disk_waits.run(job)??;
    group_users::note_rewrite(&mut cx.core, &saved);
    cx.reply.ok();
    Ok(())
}

/// As CONFIG REWRITE, but the core waits for the disk.
pub fn rewrite_file(core: &mut FirstCore<'_>) -> CommandResult {
    let saved = core.node().disk_waits.run_now(rewrite_job(core)?)?;
    group_users::note_rewrite(core, &saved);
    Ok(())
}

/// The job that writes the settings in effect to the file that the node was started with. It returns the users of then.
fn rewrite_job(
    core: &FirstCore<'_>,
) -> Result<impl FnOnce() -> Result<Users, CommandError> + Send + use<>, CommandError> {
    let path = core.view.facts.config_file.clone();
    if path.is_empty() {
        return Err(CommandError::text_static("ERR The server is running without a config file"));
    }
    let users = core.view.accounts.users();
    let node = core.node();
    // Once a failover group has formed, nodes.conf says whom a member follows.
    let replicaof = node.config.replicaof.clone().filter(|_| !node.has_elected_role());
    let config = Config { replicaof, ..node.config.clone() };
    Ok(move || {
        let new = whole_file::read(&path).and_then(|old| config.rewrite(&old, &users).map_err(std::io::Error::other));
        let result = new.and_then(|new| whole_file::replace(&path, &new));
        result.map_err(|error| {
            let reason = reason(&error);
            tracing::warn!("CONFIG REWRITE failed: {reason}");
            CommandError::formatted(format!("ERR Rewriting config file: {reason}"))
        })?;
        tracing::info!("CONFIG REWRITE executed with success.");
        Ok(users)
    })
}

/// CONFIG RESETSTAT, one core's share.
fn reset_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    cx.core.stats.reset();
    cx.core.stats.syncs_delayed_before_reset = cx.core.log.file().stats().syncs_delayed;
    cx.core.observed.slot_usage.reset();
    if let Some(node) = &mut cx.core.node {
        node.cluster.iter_mut().for_each(|cluster| cluster.reset_stats());
        node.replication.reset_stats();
        node.persistence.saving.reset_stats();
        node.persistence.append_only.reset_stats();
    }
    let stats = &mut cx.core.keyspace.stats;
    *stats = crate::keyspace::KeyspaceStats {
        dirty: stats.dirty,
        dirty_at_flush: stats.dirty_at_flush,
        ..Default::default()
    };
    cx.core.keyspace.packing.reset_stats();
    Ok(Part::done())
}

/// CONFIG HELP.
fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "CONFIG",
        &[
            "GET <pattern>",
            "    List the settings whose names match the pattern, and their values.",
            "SET <directive> <value>",
            "    Give a setting another value while the node runs.",
            "RESETSTAT",
            "    Start the counters of INFO again from zero.",
            "REWRITE",
            "    Write the settings in effect to the configuration file.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::io;

    use super::*;
    use crate::engine::host::{AppendOnlyJob, CpuTimes, ProcessMemory};

    /// Remembers what it was asked and refuses to listen.
    #[derive(Default)]
    struct Recorder {
        asked: RefCell<Vec<String>>,
    }

    impl Host for Recorder {
        fn memory(&self) -> ProcessMemory {
            ProcessMemory::default()
        }
        fn cpu_times(&self) -> CpuTimes {
            CpuTimes::default()
        }
        fn configure_log(&self, config: &Config) {
            self.asked.borrow_mut().push(format!("{:?}", config.loglevel));
        }
        fn show_title(&self, _: &Config) {}
        fn adjust_oom_score(&self, _: &Config, _: bool) -> io::Result<()> {
            Ok(())
        }
        fn change_folder(&self, folder: &str) -> io::Result<()> {
            self.asked.borrow_mut().push(folder.to_owned());
            Ok(())
        }
        fn append_only_job(&self, _: &Config) -> AppendOnlyJob {
            Box::new(|| Ok(()))
        }
        fn fit_open_files(&self, config: &Config) -> Result<(), u32> {
            if config.maxclients > 100 { Err(100) } else { Ok(()) }
        }
        fn listen(&self, _: &Config) -> Result<(), String> {
            Err("taken".to_owned())
        }
    }

    fn config(folder: &str, maxclients: u32) -> Config {
        Config { dir: folder.to_owned(), maxclients, ..Config::default() }
    }

    #[test]
    fn a_port_that_is_taken_undoes_what_was_applied_before() {
        let machine = Recorder::default();
        let result = apply(&machine, &config("/a", 1), &config("/b", 2), &["loglevel", "dir", "port", "bind"]);
        assert_eq!(result, Err(SetError::failed("port", "Unable to listen on this port. Check server logs.")));
        assert_eq!(*machine.asked.borrow(), ["/b", "/a"]);
    }

    #[test]
    fn too_many_clients_are_refused_with_the_number_that_fits() {
        let result = apply(&Recorder::default(), &config("/", 1), &config("/", 101), &["maxclients"]);
        let error = String::from_utf8(result.unwrap_err().reply()).unwrap();
        assert!(error.ends_with("number of clients, try with 100"), "{error}");
    }

    #[test]
    fn the_system_s_reason_has_no_number() {
        assert_eq!(reason(&io::Error::from_raw_os_error(2)), "No such file or directory");
    }
}
