//! Decides whether this node serves the slot of a request. If it does not, the client gets MOVED, ASK, TRYAGAIN or
//! CLUSTERDOWN, as from Redis's getNodeByQuery.
//!
//! The gate calls `serve` on the connection's core. If the slot is this node's and not moving, this needs one look into
//! the table of slots.
//!
//! A slot that is moving to or from another node is *open*: some of its keys are on one node, some on the other. Only
//! the core that owns the slot knows which keys are here. So the request goes there with a mark
//! (`Caller::is_slot_open`), and `judge_keys` decides right before it runs, by that core's view of the cluster.
//! For the reads that a replica serves, the open slots of its primary are open too.

use super::call::{Caller, RoutingOptions};
use super::client::Client;
use super::core::Core;
use super::error::CommandError;
use super::keys;
use super::origin::Check;
use super::spec::{CommandSpec, Flags, Group, Keys, Trait};
use super::transaction_queue::Queued;
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, key_slot};
use crate::cluster::announced::ClientKind;
use crate::cluster::view::{Open, Serving};
use crate::keyspace::Key;
use crate::resp::Args;

/// What decides, in addition to the slot, whether this node serves a request.
#[derive(Clone, Copy)]
pub struct Standing<'s> {
    asking: bool,
    options: RoutingOptions,
    kind: ClientKind,
    what: What<'s>,
}

#[derive(Clone, Copy)]
enum What<'s> {
    Request(&'s CommandSpec, &'s Args<'s>),
    /// All queued commands of an EXEC.
    Transaction {
        writes: bool,
        is_about_channels: bool,
    },
}

impl<'s> Standing<'s> {
    /// For a request that has just arrived.
    #[inline]
    pub fn of_request(client: &Client, spec: &'s CommandSpec, args: &'s Args<'s>) -> Standing<'s> {
        let what = What::Request(spec, args);
        Standing { asking: client.asking, options: client.routing, kind: client.kind(), what }
    }

    /// For a request on the core that runs it.
    pub(super) fn of_call(caller: &Caller, spec: &'s CommandSpec, args: &'s Args<'s>) -> Standing<'s> {
        Standing { asking: caller.asking, options: caller.routing, kind: caller.kind, what: What::Request(spec, args) }
    }

    /// For all queued commands of an EXEC.
    pub fn of_transaction(caller: &Caller, queue: &[Queued]) -> Standing<'static> {
        let mut with_slots = queue.iter().filter(|queued| queued.slot.is_some());
        let what = What::Transaction {
            writes: queue.iter().any(|queued| queued.flags.has(Flags::WRITE)),
            is_about_channels: with_slots.all(|queued| queued.command.spec().group == Group::PubSub),
        };
        Standing { asking: caller.asking, options: caller.routing, kind: caller.kind, what }
    }

    /// Whether ASK has redirected the request to this node. Some commands imply this, but not for the transaction that
    /// they are queued in.
    fn asks(&self) -> bool {
        self.asking || matches!(self.what, What::Request(spec, _) if spec.flags.has(Flags::ASKING))
    }

    /// Whether the request may write. A function, or a script with a shebang, says so by its own flags.
    fn writes(&self, core: &Core) -> bool {
        match self.what {
            What::Request(spec, args) => core.scripting.flags_of(spec, args).has(Flags::WRITE),
            What::Transaction { writes, .. } => writes,
        }
    }

    /// Whether this is about shard channels instead of keys.
    fn is_about_channels(&self) -> bool {
        match self.what {
            What::Request(spec, _) => spec.group == Group::PubSub,
            What::Transaction { is_about_channels, .. } => is_about_channels,
        }
    }

    /// MIGRATE sends the keys that are here. If there are none, its handler says so.
    fn migrates(&self) -> bool {
        matches!(self.what, What::Request(spec, _) if spec.has(Trait::MovesKeys))
    }

    /// Whether a replica may serve this.
    fn reads_replica(&self, core: &Core) -> bool {
        (self.options.is_readonly() || self.is_about_channels()) && !self.writes(core)
    }

    /// How the slot is moving, if that concerns the request. On a replica it concerns only reads of keys. For a write,
    /// only the primary knows which keys have left.
    fn open<'c>(&self, core: &'c Core, slot: Slot) -> Option<Open<'c>> {
        let is_replica_read = || !self.is_about_channels() && self.reads_replica(core);
        core.view.cluster.open(slot).or_else(|| core.view.cluster.open_on_primary(slot).filter(|_| is_replica_read()))
    }
}

/// Whether this node serves the slot. Returns true if that depends on which keys are here.
///
/// # Errors
/// The redirection to another node, or what is wrong with the cluster.
#[inline]
pub fn serve(core: &Core, slot: Slot, standing: Standing<'_>) -> Result<bool, CommandError> {
    if core.view.cluster.ok && core.view.cluster.is_settled_here(slot) {
        return Ok(false);
    }
    judge_slot(core, slot, standing)
}

/// Whether the running command runs whichever node serves its slot now, and however the cluster stands. The calls of a
/// script in an append-only file do.
#[cold]
pub(super) fn skips_ownership(core: &Core) -> bool {
    !core.running.origin.applies(Check::SlotOwnership)
}

/// Checks in this order: whether any node serves the slot, whether the cluster is healthy, and which node serves the
/// slot.
#[cold]
fn judge_slot(core: &Core, slot: Slot, standing: Standing<'_>) -> Result<bool, CommandError> {
    if skips_ownership(core) {
        return Ok(false);
    }
    if core.view.cluster.serving(slot) == Serving::Nobody {
        return Err(CommandError::ClusterDownUnbound);
    }
    judge_health(core, standing)?;
    match standing.open(core, slot) {
        Some(_) if standing.migrates() => return Ok(false),
        Some(Open::MigratingTo(_)) if !standing.is_about_channels() => return Ok(true),
        Some(Open::Importing) if standing.asks() => return Ok(!standing.is_about_channels()),
        _ => {}
    }
    judge_owner(core, slot, standing)?;
    Ok(false)
}

fn judge_health(core: &Core, standing: Standing<'_>) -> Result<(), CommandError> {
    if core.view.cluster.ok {
        return Ok(());
    }
    match standing.is_about_channels() {
        true if core.view.config.cluster_allow_pubsubshard_when_down => Ok(()),
        true => Err(CommandError::ClusterDown),
        false if is_down_for(core, false) => Err(CommandError::ClusterDown),
        false if is_down_for(core, standing.writes(core)) => {
            Err(CommandError::text_static("CLUSTERDOWN The cluster is down and only accepts read commands"))
        }
        false => Ok(()),
    }
}

/// Whether the state of the cluster refuses reads of keys, or with `writes` their changes.
pub fn is_down_for(core: &Core, writes: bool) -> bool {
    core.view.cluster.enabled
        && !core.view.cluster.ok
        && (writes || !core.view.config.cluster_allow_reads_when_down || core.view.cluster.is_duplicate)
}

/// The owner of a slot serves it. Its replicas serve reads if the client allows that.
fn judge_owner(core: &Core, slot: Slot, standing: Standing<'_>) -> Result<(), CommandError> {
    match core.view.cluster.serving(slot) {
        Serving::Here => Ok(()),
        Serving::Elsewhere { is_primary: true, .. } if standing.reads_replica(core) => Ok(()),
        Serving::Elsewhere { address, .. } => {
            let address = address.for_client(standing.kind).ok_or(CommandError::ClusterDownUnbound)?;
            Err(CommandError::Moved { slot: slot.get(), address })
        }
        Serving::Nobody => Err(CommandError::ClusterDownUnbound),
    }
}

/// What must be known about the keys of a request or of a whole transaction.
#[derive(Default)]
struct KeysSeen {
    first: Option<Vec<u8>>,
    has_several: bool,
    missing: usize,
    existing: usize,
    /// A key is to get into another database. That one may have been moved already, and its keys be at the other node.
    crosses_databases: bool,
}

impl KeysSeen {
    fn add(&mut self, core: &Core, db: u16, spec: &CommandSpec, args: &Args<'_>) -> Result<(), CommandError> {
        if spec.is_routed_without_key() {
            return Ok(());
        }
        self.crosses_databases |= core.view.config.has_cluster_databases() && crosses_databases(db, spec, args);
        keys::for_each_key(spec, args, &mut |bytes| {
            let first = self.first.get_or_insert_with(|| bytes.to_vec());
            self.has_several |= first != bytes;
            match core.keyspace.kind_of(usize::from(db), Key::new(bytes)) {
                Some(_) => self.existing += 1,
                None => self.missing += 1,
            }
            Ok(())
        })
    }
}

/// Whether a request names another database than `db`.
fn crosses_databases(db: u16, spec: &CommandSpec, args: &Args<'_>) -> bool {
    spec.footprint().databases_in(args).into_iter().any(|at| parse_i64(&args[at]) != Some(i64::from(db)))
}

/// Decides on the core that owns an open slot whether a request may run with the keys that are here.
///
/// # Errors
/// The redirection to another node, or TRYAGAIN.
#[cold]
pub fn judge_call(
    core: &Core,
    caller: &Caller,
    slot: Option<Slot>,
    spec: &CommandSpec,
    args: &Args<'_>,
) -> Result<(), CommandError> {
    let Some(slot) = slot.filter(|_| !matches!(spec.keys, Keys::SlotNumber(_))) else { return Ok(()) };
    let mut seen = KeysSeen::default();
    seen.add(core, caller.db, spec, args)?;
    judge_keys(core, slot, Standing::of_call(caller, spec, args), &seen)
}

/// Like `judge_call`, for all queued commands of an EXEC.
///
/// # Errors
/// The redirection to another node, or TRYAGAIN.
#[cold]
pub fn judge_transaction(core: &Core, caller: &Caller, queue: &[Queued]) -> Result<(), CommandError> {
    let mut seen = KeysSeen::default();
    let mut db = caller.db;
    for queued in queue.iter().filter(|queued| queued.command.spec().group != Group::PubSub) {
        db = queued.selected_db(core.view.config.databases_count()).unwrap_or(db);
        seen.add(core, db, queued.command.spec(), &queued.args.as_args())?;
    }
    let Some(first) = &seen.first else { return Ok(()) };
    judge_keys(core, key_slot(first), Standing::of_transaction(caller, queue), &seen)
}

/// The slot may no longer be open, because its move has ended since the gate checked it.
fn judge_keys(core: &Core, slot: Slot, standing: Standing, seen: &KeysSeen) -> Result<(), CommandError> {
    const UNSTABLE: CommandError = CommandError::text_static("TRYAGAIN Multiple keys request during rehashing of slot");
    match standing.open(core, slot) {
        Some(_) if seen.crosses_databases => Err(UNSTABLE),
        Some(Open::MigratingTo(_)) if seen.missing > 0 && seen.existing > 0 => Err(UNSTABLE),
        Some(Open::MigratingTo(address)) if seen.missing > 0 => {
            let address = address.for_client(standing.kind).ok_or(CommandError::ClusterDownUnbound)?;
            Err(CommandError::Ask { slot: slot.get(), address })
        }
        Some(Open::Importing) if standing.asks() && seen.has_several && seen.missing > 0 => Err(UNSTABLE),
        Some(Open::Importing) if standing.asks() => Ok(()),
        _ => judge_owner(core, slot, standing),
    }
}

/// Checks whether a client that waits for a key waits on the right node. If the cluster is down, this fails even where
/// reads are allowed, because the client waits for a write.
///
/// # Errors
/// The redirection to another node, or what is wrong with the cluster.
pub fn judge_waiter(core: &Core, slot: Slot, standing: Standing<'_>) -> Result<(), CommandError> {
    if !core.view.cluster.ok {
        return Err(CommandError::ClusterDown);
    }
    if standing.open(core, slot) == Some(Open::Importing) && core.view.cluster.serving(slot) != Serving::Nobody {
        return Ok(());
    }
    judge_owner(core, slot, standing)
}

/// Whether this node gets the messages of a shard channel. It does if it owns the channel's slot, if it is a replica of
/// the owner, or if the slot is moving here.
pub fn hears_channel(core: &Core, channel: &[u8]) -> bool {
    let slot = key_slot(channel);
    match core.view.cluster.serving(slot) {
        Serving::Here | Serving::Elsewhere { is_primary: true, .. } => true,
        Serving::Elsewhere { .. } => core.view.cluster.open(slot) == Some(Open::Importing),
        Serving::Nobody => false,
    }
}
