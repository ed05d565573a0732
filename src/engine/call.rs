//! A request on its way from the gate to its handler, and what it carries of its client.

use super::accounts::UserId;
use super::arguments::is_word;
use super::error::CommandError;
use super::origin::Origin;
use super::spec::{CommandSpec, Flags, Group, Keys, Part};
use super::table::CommandId;
use crate::base::client_ref::ClientRef;
use crate::base::lsn::Lsn;
use crate::base::slot::Slot;
use crate::cluster::announced::ClientKind;
use crate::resp::{Args, ArgsBuf, RespVersion};

/// Which kind of port a client has come to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientPort {
    /// `port`, `tls-port` or `unixsocket`.
    #[default]
    Node,
    /// The port of the core that serves the client.
    Core,
    /// `group-port` of any member.
    Group,
}

impl ClientPort {
    #[inline]
    pub fn is_of_core(self) -> bool {
        self == ClientPort::Core
    }
}

/// How a client wants replicas to treat it. One byte, because each request carries a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoutingOptions(u8);

impl RoutingOptions {
    const READONLY: u8 = 1;
    const FOLLOWS_REDIRECTS: u8 = 2;

    /// READONLY: a replica may serve the client's reads.
    #[inline]
    pub fn is_readonly(self) -> bool {
        self.0 & Self::READONLY != 0
    }

    pub fn set_readonly(&mut self, is_readonly: bool) {
        self.0 = if is_readonly { self.0 | Self::READONLY } else { self.0 & !Self::READONLY };
    }

    /// CLIENT CAPA redirect: a replica outside of a cluster sends the client to its primary.
    #[inline]
    pub fn follows_redirects(self) -> bool {
        self.0 & Self::FOLLOWS_REDIRECTS != 0
    }

    pub fn allow_redirects(&mut self) {
        self.0 |= Self::FOLLOWS_REDIRECTS;
    }
}

/// What a request carries of its client to the core that runs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub client: ClientRef,
    pub user: UserId,
    pub db: u16,
    pub resp: RespVersion,
    /// CLIENT NO-TOUCH: lookups leave the access clocks alone.
    pub no_touch: bool,
    /// CLIENT NO-EVICT: `maxmemory-clients` does not close the client.
    pub no_evict: bool,
    /// CLIENT REPLY BOUNDED: a read with a long reply fails.
    pub bounds_replies: bool,
    /// ASKING came before this command.
    pub asking: bool,
    pub routing: RoutingOptions,
    /// Whether this node answers depends on which keys of the slot are here (see `routing`).
    pub is_slot_open: bool,
    /// The peer is on this host: loopback or a Unix socket (enable-debug-command local).
    pub local: bool,
    /// What the command reads is remembered for client-side caching.
    pub tracks: bool,
    /// The command is part of something that must go on: a transaction, a script, a split request or a stream. So it
    /// waits for nothing, and a blocking command answers at once that nothing came.
    pub must_not_wait: bool,
    /// When its transaction began, the node was above `maxmemory` and nothing could go.
    pub lacks_memory: bool,
    /// CLIENT REPLY has not turned the reply off.
    pub wants_reply: bool,
    /// Who has sent the command. That decides which checks apply.
    pub origin: Origin,
    /// CLIENT IMPORT-SOURCE: in `import-mode`, the command also finds expired keys.
    pub is_import_source: bool,
    pub port: ClientPort,
    /// Which addresses and ports of nodes the client is given.
    pub kind: ClientKind,
    /// A script asks that neither files nor replicas have what this call changes (`redis.set_repl`).
    pub is_muted: bool,
    /// The request may use keys of several cores, so the core that runs it may have to borrow them (`loans`).
    pub needs_all_keys: bool,
    /// The client's descriptor, by which the runtime finds out whether the client is still there. `NO_DESCRIPTOR` where there is no client.
    pub descriptor: i32,
    /// Covers the earlier writes of the client, for WAIT and WAITAOF. The fast path leaves it unknown.
    pub lsn: Lsn,
}

impl Caller {
    /// Who runs commands that have run before: those of a file or of the primary. Nobody reads their replies.
    pub fn of_node(origin: Origin, client: ClientRef, db: u16) -> Caller {
        Caller {
            origin,
            client,
            user: UserId::NODE,
            db,
            no_evict: true,
            must_not_wait: true,
            descriptor: NO_DESCRIPTOR,
            lsn: Lsn::UNKNOWN,
            ..Caller::default()
        }
    }
}

/// The descriptor of a caller that is no client.
pub const NO_DESCRIPTOR: i32 = -1;

/// A request on the core that runs it.
pub struct Call<'a> {
    pub command: CommandId,
    pub caller: Caller,
    pub slot: Option<Slot>,
    pub args: Args<'a>,
}

impl Call<'_> {
    /// Whether the reply may come later. Until then, no later request of the client runs.
    #[inline]
    pub fn may_wait(&self) -> bool {
        const ANY: Flags = Flags::BLOCKING.and(Flags::LATE).and(Flags::SLICED);
        let spec = self.command.spec();
        spec.flags.has_any(ANY)
            && (!spec.flags.has(Flags::SLICED.and(Flags::WRITE)) || may_be_sliced(&self.caller, &self.args))
            && (spec.group != Group::Stream || self.args.iter().any(|word| is_word(word, "BLOCK")))
    }

    /// Whether the command may wait for ever, as BLPOP and WAIT do.
    #[inline]
    pub fn may_block(&self) -> bool {
        self.command.spec().flags.has(Flags::BLOCKING) && self.may_wait()
    }

    /// Whether the command concerns only the keys of the core whose own port the client has connected to.
    pub fn is_for_own_core(&self) -> bool {
        self.caller.port.is_of_core() && self.command.spec().flags.has(Flags::BY_CORE)
    }

    /// Whether a call is a bundle. All else that a source writes names its keys.
    pub fn is_bundle(&self) -> bool {
        self.caller.origin.is_migration() && matches!(self.command.spec().keys, Keys::SlotNumber(_))
    }
}

/// A request with a copy of its arguments, so that it can travel alone or wait.
#[derive(Clone)]
pub struct OwnedCall {
    pub command: CommandId,
    pub caller: Caller,
    pub slot: Option<Slot>,
    pub args: ArgsBuf,
}

impl OwnedCall {
    pub fn new(call: &Call<'_>) -> OwnedCall {
        OwnedCall { command: call.command, caller: call.caller, slot: call.slot, args: ArgsBuf::from(&call.args) }
    }

    pub fn as_call(&self) -> Call<'_> {
        Call { command: self.command, caller: self.caller, slot: self.slot, args: self.args.as_args() }
    }
}

/// One core's share of a command that runs on every core.
pub struct PartialResult {
    pub part: Result<Part, CommandError>,
    /// How long the core has worked on it.
    pub duration_ns: u64,
    /// The memory of `part`, if the runtime has measured it.
    pub counted_bytes: i64,
}

/// A payload of so many bytes may be a value that is made in slices.
const PAYLOAD_BYTES_MIN: usize = 64 << 10;

/// Whether the value of this RESTORE may be made in slices: not where the next command must not wait for it.
pub fn may_be_sliced(caller: &Caller, args: &Args<'_>) -> bool {
    !caller.must_not_wait && has_large_payload(args)
}

fn has_large_payload(args: &Args<'_>) -> bool {
    args.get(3).is_some_and(|payload| payload.len() >= PAYLOAD_BYTES_MIN)
}

/// Whether this request may lock keys: it is MIGRATE, or the RESTORE of a large value.
#[inline]
pub fn may_lock(spec: &CommandSpec, args: &Args<'_>) -> bool {
    spec.flags.has_any(Flags::LATE.and(Flags::SLICED))
        && spec.run.is_for_owner()
        && (spec.flags.has(Flags::LATE) || spec.flags.has(Flags::WRITE) && has_large_payload(args))
}

/// Whether a request takes a lock that could expire while its reply waits behind a slow request on another core. It must run
/// after the earlier requests of its connection. Longer expiries are those of caches, whose pipelines must stay fast.
#[inline]
pub fn takes_brief_lock(spec: &CommandSpec, args: &Args<'_>) -> bool {
    args.len() >= 6 && spec.footprint().takes_brief_lock.is_some_and(|of_request| of_request(args))
}
