//! What the state of the node refuses: a failed disk, too few replicas, the role, a group's fence, a lack of data, a slow script.
//!
//! These rules stand here only. The gate applies all of them when a request arrives. `late` applies those again that
//! protect the data, if the state may have changed since. `routing` has the rules for slots.

use super::call::RoutingOptions;
use super::core::Core;
use super::error::CommandError;
use super::origin::{Check, Origin};
use super::spec::{CommandSpec, Flags, Group, Keys, Trait};
use super::table::table;
use super::transaction_queue::Queued;
use crate::base::verdict::Reason;
use crate::cluster::view::GroupRole;
use crate::persistence::state::WriteRefusal;
use crate::replication::state::Role;
use crate::resp::{Args, ArgsBuf};

/// What a replica answers that must not serve its old data.
pub const STALE: CommandError =
    CommandError::text_static("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.");

/// What a fenced member of a failover group answers. Clients look for the primary again after these codes.
const FENCED_WRITE: CommandError =
    CommandError::text_static("READONLY You can't write against a node that its group has not confirmed as master.");
const FENCED_READ: CommandError =
    CommandError::text_static("MASTERDOWN This node is neither the confirmed master of its group nor a replica.");

/// A request, as far as the rules concern it.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub spec: &'a CommandSpec,
    pub args: &'a Args<'a>,
    /// The commands that EXEC is to run. Empty for other requests.
    pub queue: &'a [Queued],
}

impl Asked<'_> {
    /// Whether `holds` is true for the flags of the request or of a queued command. A script has its own flags.
    #[cold]
    fn any(&self, core: &Core, holds: impl Fn(Flags) -> bool) -> bool {
        holds(core.scripting.flags_of(self.spec, self.args)) || self.queue.iter().any(|queued| holds(queued.flags))
    }

    fn writes(&self, core: &Core) -> bool {
        self.any(core, |flags| flags.has(Flags::WRITE))
    }
}

type Rule = fn(&Core, Asked<'_>) -> Option<CommandError>;

/// The rules in Redis's order, before and after those about the client. Each has its reason for the node's verdict.
const EARLY_RULES: [(Reason, Rule); 5] = [
    (Reason::Unconfirmed, fence_refusal),
    (Reason::SaveFailed, snapshot_refusal),
    (Reason::AofFailed, disk_refusal),
    (Reason::TooFewReplicas, replicas_refusal),
    (Reason::Replica, role_refusal),
];
const LATE_RULES: [(Reason, Rule); 4] = [
    (Reason::LinkDown, stale_refusal),
    (Reason::Loading, loading_refusal),
    (Reason::BusyScript, busy_refusal),
    (Reason::NoData, no_data_refusal),
];

/// Whether the rules below accept every data command of a single core, except writes to a read-only replica.
#[inline]
pub(super) fn accept_data_commands(core: &Core) -> bool {
    core.view.cluster.ok
        && core.view.disk.refusal.is_none()
        && !lacks_replicas(core)
        && !(is_unlinked(core) && (is_stale(core) || !core.view.replication.has_synced))
        && !core.view.disk.loading
        && !core.scripting.parked.is_busy()
}

/// Returns the first reason to refuse a request that has just arrived, in Redis's order. `of_client` gives the reason
/// that lies with the client, which has its place in that order.
#[inline]
pub(super) fn refusal(
    core: &Core,
    asked: Asked<'_>,
    of_client: impl FnOnce() -> Option<CommandError>,
) -> Option<CommandError> {
    if accept_data_commands(core) && !is_read_only(core) {
        return of_client();
    }
    let first = |rules: &[(Reason, Rule)]| rules.iter().find_map(|(_, rule)| rule(core, asked));
    first(&EARLY_RULES).or_else(of_client).or_else(|| first(&LATE_RULES))
}

/// Why the rules would refuse GET, or with `writes` SET.
pub fn reason(core: &Core, writes: bool) -> Option<Reason> {
    if accept_data_commands(core) && !is_read_only(core) {
        return None;
    }
    let words: ArgsBuf = if writes { &["set", "", ""][..] } else { &["get", ""] }.iter().copied().collect();
    let args = words.as_args();
    let asked = Asked { spec: table().find_recorded(&args[0], None)?.spec(), args: &args, queue: &[] };
    let refusing = EARLY_RULES.iter().chain(&LATE_RULES).filter(|(_, rule)| rule(core, asked).is_some());
    refusing.map(|(reason, _)| *reason).min()
}

/// Sends a client that has said CLIENT CAPA redirect from a replica to its primary: for writes, and for reads unless it
/// has said READONLY.
#[cold]
pub(super) fn redirection(core: &Core, asked: Asked<'_>, client: RoutingOptions) -> Option<CommandError> {
    let redirects = client.follows_redirects() && core.view.replication.role.is_replica() && !core.view.cluster.enabled;
    let primary = core.view.config.replicaof.as_ref().filter(|_| redirects)?;
    let needs_primary =
        asked.writes(core) || !client.is_readonly() && asked.any(core, |flags| flags.has(Flags::READONLY));
    needs_primary.then(|| CommandError::Redirect(format!("{}:{}", primary.host, primary.port)))
}

/// Returns the first reason why an accepted request must not touch the data any more. The other rules only decide
/// whether the node takes new work: Redis would have run the request before their state changed.
pub(super) fn data_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    role_refusal(core, asked).or_else(|| loading_refusal(core, asked)).or_else(|| no_data_refusal(core, asked))
}

/// Returns why an accepted transaction with a script must not begin. The script asks these rules again when it writes,
/// so it would fail while the other writes of the transaction succeed.
pub(super) fn scripted_transaction_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    let has_script = asked.queue.iter().any(|queued| queued.command.spec().runs_script());
    has_script.then(|| disk_refusal(core, asked).or_else(|| replicas_refusal(core, asked))).flatten()
}

/// Whether this is a member of a failover group that is neither its confirmed primary nor a replica.
#[inline]
fn is_fenced(core: &Core) -> bool {
    !core.view.cluster.ok && !core.view.cluster.enabled
}

/// Whether a client is closed after this refusal. Some libraries look for a group's primary only when they reconnect.
#[cold]
pub(super) fn ends_connection(core: &Core, refusal: &CommandError) -> bool {
    match core.view.cluster.group {
        GroupRole::Fenced => [FENCED_WRITE, FENCED_READ].contains(refusal),
        // Another member may have named this one before it heard of the failover.
        GroupRole::Replica => *refusal == CommandError::ReadOnly,
        _ => false,
    }
}

/// Keeps clients from data that may be outdated, or absent. Loading has an error of its own.
///
/// It must not stop a request of which a part has run. The node may be confirmed again, and keep that part.
#[inline]
pub(super) fn fence_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    if !is_fenced(core) || core.view.hides_data() {
        return None;
    }
    let may_read = core.view.config.cluster_allow_reads_when_down
        && !core.view.config.group_witness
        && !core.view.cluster.is_duplicate;
    let runs_script = asked.spec.runs_script() || asked.queue.iter().any(|queued| queued.command.spec().runs_script());
    match () {
        // Nobody would get the message, and a witness never gets one.
        () if asked.writes(core) || asked.spec.is_publish() => Some(FENCED_WRITE),
        () if core.view.config.group_witness && asked.spec.has(Trait::Subscribes) => Some(FENCED_READ),
        () if !may_read && (runs_script || asked.any(core, |flags| flags.has(Flags::READONLY))) => Some(FENCED_READ),
        () => None,
    }
}

#[inline]
fn role_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    (is_read_only(core) && asked.writes(core)).then_some(CommandError::ReadOnly)
}

#[inline]
fn replicas_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    (lacks_replicas(core) && asked.writes(core)).then_some(CommandError::NoReplicas)
}

#[inline]
fn stale_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    (is_stale(core) && asked.any(core, |flags| !flags.has(Flags::STALE))).then_some(STALE)
}

/// Keeps a replica without data from saying that keys do not exist.
#[inline]
fn no_data_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    let reads = || {
        reads_own_keys(core, asked.spec) || asked.queue.iter().any(|queued| reads_own_keys(core, queued.command.spec()))
    };
    (lacks_data(core) && reads()).then_some(CommandError::Loading)
}

/// Whether a command is a read whose reply comes from the keys of this node.
#[cold]
fn reads_own_keys(core: &Core, spec: &CommandSpec) -> bool {
    // DBSIZE reports on the node, as INFO does. In a cluster, a replica without data passes queries on to its primary.
    let is_query = spec.flags.has(Flags::MODULE);
    let is_exempt = matches!(spec.group, Group::Server) || is_query && core.view.cluster.enabled;
    spec.flags.has(Flags::READONLY) && !(matches!(spec.keys, Keys::None) && is_exempt)
}

/// [`disk_refusal`], if a snapshot is the cause.
#[inline]
fn snapshot_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    matches!(core.view.disk.refusal, Some(WriteRefusal::Snapshot)).then(|| disk_refusal(core, asked)).flatten()
}

/// Refuses writes that could not be saved. PING fails, too, because clients use it to check a node's health.
#[inline]
fn disk_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    let refusal = core.view.disk.refusal.as_ref()?;
    (asked.writes(core) || asked.spec.has(Trait::ChecksHealth)).then(|| disk_error(refusal))
}

/// Refuses most commands while data are loaded. If the old data are served meanwhile, refuses only administration.
/// A pause can hold the swap back for any time, so it must not keep the node from changing its role.
#[inline]
fn loading_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    let is_refused = |flags: Flags| {
        !flags.has(Flags::LOADING)
            && (core.view.hides_data() || flags.has_any(Flags::ADMIN.and(Flags::NO_ASYNC_LOADING)))
    };
    let is_exempt = || core.view.disk.is_swap_held && asked.spec.has(Trait::ChangesRole);
    (core.view.disk.loading && asked.any(core, is_refused) && !is_exempt()).then_some(CommandError::Loading)
}

/// Refuses nearly everything while a script of any core takes too long.
#[inline]
pub(super) fn busy_refusal(core: &Core, asked: Asked<'_>) -> Option<CommandError> {
    // A redis-server would take BUSY to mean that PSYNC is unknown here. It would use SYNC, and never acknowledge.
    (core.scripting.parked.is_busy()
        && core.scripting.parked.is_any_slow()
        && !asked.spec.flags.has(Flags::ALLOW_BUSY)
        && !asked.spec.has(Trait::NeverBusy))
    .then(|| core.scripting.parked.busy_error())
}

/// Why a script must not begin to write. Redis checks the role first here. A script that `follows_writes` of its
/// transaction is refused only for the role: any other refusal would leave half of the transaction.
pub fn script_write_refusal(core: &Core, origin: Origin, follows_writes: bool) -> Option<CommandError> {
    match () {
        () if is_read_only(core) && origin.applies(Check::ReadOnly) => Some(CommandError::ReadOnly),
        () if follows_writes || !origin.applies(Check::Health) => None,
        () if is_fenced(core) => Some(FENCED_WRITE),
        () if let Some(refusal) = &core.view.disk.refusal => Some(disk_error(refusal)),
        () if lacks_replicas(core) => Some(CommandError::NoReplicas),
        () => None,
    }
}

/// Why a script of a replica that [`is_unlinked`] must not run this command, in the form of a script's errors.
#[cold]
pub fn unlinked_script_refusal(core: &Core, origin: Origin, spec: &CommandSpec) -> Option<String> {
    match () {
        () if !origin.applies(Check::Health) => None,
        () if is_stale(core) && !spec.flags.has(Flags::STALE) => {
            Some("Can not execute the command on a stale replica".to_owned())
        }
        () if lacks_data(core) && reads_own_keys(core, spec) => Some(format!("-{}", CommandError::Loading.text())),
        () => None,
    }
}

/// Whether fewer replicas are up to date than `min-replicas-to-write` requires.
#[inline]
pub fn lacks_replicas(core: &Core) -> bool {
    let config = &core.view.config;
    let is_asked = config.min_replicas_to_write > 0 && config.min_replicas_max_lag > 0;
    is_asked
        && !core.view.replication.role.is_replica()
        && core.view.replication.good_replicas < config.min_replicas_to_write as usize
}

/// Whether this is a replica to which only its primary writes.
#[inline]
pub(super) fn is_read_only(core: &Core) -> bool {
    core.view.replication.role.is_replica() && core.view.config.replica_read_only
}

/// Whether this is a replica without a link to its primary.
#[inline]
pub fn is_unlinked(core: &Core) -> bool {
    core.view.replication.role == Role::Replica { is_linked: false }
}

/// Whether this replica has no keys on any core, and has not learnt from its primary that there are none.
#[inline]
pub fn lacks_data(core: &Core) -> bool {
    is_unlinked(core) && !core.view.replication.has_synced && !core.has_keys_on_any_core()
}

/// Whether this replica has no link to its primary, and `replica-serve-stale-data` is off.
#[inline]
pub fn is_stale(core: &Core) -> bool {
    is_unlinked(core) && !core.view.config.replica_serve_stale_data
}

/// Redis's error for a write that could not be saved.
fn disk_error(refusal: &WriteRefusal) -> CommandError {
    match refusal {
        WriteRefusal::Snapshot => CommandError::text_static(
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. \
                 Commands that may modify the data set are disabled, because this instance is configured to report \
                 errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the \
                 Redis logs for details about the RDB error.",
        ),
        WriteRefusal::AppendOnly(reason) => {
            CommandError::formatted(format!("MISCONF Errors writing to the AOF file: {reason}"))
        }
    }
}
