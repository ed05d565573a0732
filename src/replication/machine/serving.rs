//! This node's replicas, from their PSYNC to the log.
//!
//! A replica that misses no more than the log has gets `+CONTINUE`, and reads on at once. The others wait for a snapshot.
//! They wait for `repl-diskless-sync-delay`, so that several share one. From its cut on, the log is kept for them.
//! A snapshot that goes to the file also serves those that come while it is written, if they read the log afterwards.

use super::{Action, Closing, Context, channels};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::guards::Guard;
use crate::base::hash::HashSet;
use crate::base::hex::HexId;
use crate::replication::replicas::{Gap, Replica, ReplicaState, SyncRequest};
use crate::replication::screen::ReplicaKind;
use crate::replication::second_channel::Protocol;
use crate::replication::state::{Hold, Replication, Role};
use crate::replication::sync_throttle::SyncThrottle;
use crate::resp::write_request;

/// How long a replica without field expiry or without databases is refused after a command that it lacked. That command
/// may have set the first expiry or written the first such key, which the cores report only at their next tick. The replica
/// would drop its data for a snapshot that it cannot load.
const PAUSE_AFTER_GAP_MS: i64 = 2000;

/// How a snapshot gets to replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It goes to their sockets while it is made. A replica acknowledges it before it is online.
    Stream,
    /// It goes to the file first: `repl-diskless-sync` is no, or one of them cannot find the end of a stream.
    File,
}

/// The state of the machine, beside the list of replicas in the books.
#[derive(Default)]
pub struct Serving {
    /// What stands behind the snapshot that is streamed.
    mark: Option<HexId>,
    /// The replicas that have acknowledged this snapshot before its end was reported.
    confirmed: HashSet<u64>,
    /// The snapshot is in its file. It is sent when nothing else is on its way to those who wait for it.
    is_file_ready: bool,
    /// The history and the offset of the last snapshot that has gone to the file.
    file_cut: Option<(HexId, u64)>,
    /// The clients that were waiting when the last snapshot was asked for. Its cut is later than their requests.
    in_time: HashSet<u64>,
    /// When the replicas that wait last got an empty line, in seconds.
    comforted_s: i64,
    /// When the log last got a PING, in monotonic milliseconds.
    pinged_ms: u64,
}

impl Serving {
    // ---- replicas come and go ----------------------------------------------------------------------------------------

    /// A client asks to be a replica, in its request with this sequence number. If it `may_have_more` than this
    /// node, it gets no full synchronisation.
    pub fn asks(
        &mut self,
        cx: &mut Context<'_>,
        mut replica: Replica,
        sequence: u32,
        request: &SyncRequest,
        may_have_more: bool,
    ) {
        let client = replica.client;
        let answer = |line: &str| Action::Answer { client, sequence, bytes: line.into() };
        if channels::join(cx, &replica, request) {
            return cx.actions.push(answer(&format!("+CONTINUE {}\r\n", cx.books.history.id)));
        }
        if let Some(line) = refusal(cx, &replica) {
            return cx.actions.push(answer(&line));
        }
        tracing::info!("Replica {} asks for synchronization", replica.name());
        let place = place_to_continue(cx.books, &replica, request);
        if place.is_none() && may_have_more {
            return cx.actions.push(answer("-NOMASTERLINK Can't SYNC while this replica may have newer data\r\n"));
        }
        cx.books.history.note_use();
        replica.is_old = *request == SyncRequest::Sync;
        let Some(place) = place else {
            let line = self.needs_snapshot(cx, replica, request);
            return cx.actions.push(answer(&line));
        };
        cx.actions.push(Action::AdoptReplica(client));
        let id = if replica.facts.psync2 { format!(" {}", cx.books.history.id) } else { String::new() };
        (replica.state, replica.place, replica.acked) = (ReplicaState::Online, place, Some(place));
        if cx.books.replicas.list.is_empty() {
            // The answer is a sign of life. A PING right behind it would only move the offset.
            self.pinged_ms = cx.now_ms();
        }
        cx.books.replicas.syncs.partial += 1;
        cx.books.replicas.add(replica);
        cx.actions.push(answer(&format!("+CONTINUE{id}\r\n")));
        replicas_changed(cx);
        cx.actions.push(Action::TellState);
    }

    /// The second connection of a replica asks for the snapshot, in its request with this sequence number.
    pub fn channel_asks(&mut self, cx: &mut Context<'_>, second: &Replica, sequence: u32) {
        let unknown = || "-ERR Unrecognized RDB client id\r\n".to_owned();
        let line = match refusal(cx, second) {
            Some(line) => line,
            None => channels::accept(cx, second).map_or_else(unknown, |replica| self.begin_full_sync(cx, replica)),
        };
        cx.actions.push(Action::Answer { client: second.client, sequence, bytes: line.into() });
    }

    /// Handles a replica that cannot go on from the log. Returns the answer to its request.
    fn needs_snapshot(&self, cx: &mut Context<'_>, mut replica: Replica, request: &SyncRequest) -> String {
        let (replicas, now) = (&mut cx.books.replicas, cx.clock.monotonic());
        let overflow =
            replicas.overflows.of(&replica.host, replica.facts.port, now).filter(|_| !replica.facts.rdb_only);
        if let Some(overflow) = overflow.filter(|overflow| overflow.is_paused(now) && !cx.awaits_members) {
            cx.actions.push(Action::NoteGuard(Guard::SyncPause));
            return format!(
                "-NOMASTERLINK Can't SYNC for {} s: the writes have exceeded client-output-buffer-limit in {} attempts. \
                 Raise it, or give the replica a faster link or disk\r\n",
                overflow.pause_ms() / 1000,
                overflow.count
            );
        }
        replica.sync.throttle = overflow.filter(|_| !replica.facts.only_reads()).map(|_| SyncThrottle::default());
        let is_refused = matches!(request, SyncRequest::Psync { id_text, .. } if id_text != b"?");
        replicas.syncs.partial_refused += u64::from(is_refused);
        channels::offer(cx, &replica).unwrap_or_else(|| self.begin_full_sync(cx, replica))
    }

    /// Lets a replica wait for a snapshot. Returns the answer to its request, which is empty until it has one.
    fn begin_full_sync(&self, cx: &mut Context<'_>, mut replica: Replica) -> String {
        cx.actions.push(Action::AdoptReplica(replica.snapshot_client()));
        cx.books.replicas.syncs.full += 1;
        let line = self.file_to_join(cx.books, &replica).map_or_else(String::new, |place| {
            tracing::info!("Waiting for end of BGSAVE for SYNC");
            replica.state = ReplicaState::WaitsForFile;
            begin_at(&mut replica, cx.books.history.id, cx.books.stream_db, place)
        });
        cx.books.replicas.add(replica);
        line
    }

    /// Returns the offset of the file that is being written for another replica of this kind, if this one can use it too.
    fn file_to_join(&self, books: &Replication, replica: &Replica) -> Option<u64> {
        let needs = |one: &Replica| (one.facts.kind, one.facts.dialect, one.facts.lacks_databases, one.facts.modules);
        books.replicas.in_state(ReplicaState::WaitsForFile).find(|other| needs(other) == needs(replica))?;
        let (id, place) = self.file_cut.filter(|_| accepts_older_snapshot(replica))?;
        (id == books.history.id && books.log.reaches_back_to(place)).then_some(place)
    }

    /// A replica has acknowledged a place, which the books have already. `has_snapshot` is true if it has waited for the
    /// log since its snapshot. `is_stream_at_end` is true if replicas may have all of the snapshot that is streamed.
    pub fn acked(&mut self, cx: &mut Context<'_>, client_id: u64, has_snapshot: bool, is_stream_at_end: bool) {
        if has_snapshot && let Some(replica) = cx.books.replicas.get_mut(client_id) {
            go_online(replica);
            cx.actions.push(Action::TellState);
        } else if is_stream_at_end {
            // Only from here on, because some tools send acknowledgements all the time.
            self.confirmed.insert(client_id);
        }
        if let Some(replica) = cx.books.replicas.get_mut(client_id).filter(|replica| !replica.is_synchronising()) {
            // Until now, the replica may have been reading the end of its snapshot.
            cx.actions.extend(channels::close(replica, Closing::Done));
        }
        // Members of an in-sync set acknowledge every batch. Receipts would wake all cores as often, so they get the tick.
        if cx.copy.is_none() || has_snapshot || cx.books.replicas.has_new_waiter {
            cx.tell_counts();
        }
    }

    /// The connection of a replica is gone.
    pub fn left(&mut self, cx: &mut Context<'_>, client_id: u64) {
        match cx.books.replicas.remove(client_id, cx.clock.monotonic()) {
            Some(replica) => {
                tracing::info!("Connection with replica {} lost.", replica.name());
                channels::replica_left(cx, replica);
            }
            None => channels::left(cx, client_id),
        }
        replicas_changed(cx);
    }

    /// A replica is closed because too much waits for it. If that ends its full synchronisation, the next one is helped.
    pub fn overflowed(&mut self, cx: &mut Context<'_>, client_id: u64) {
        let replicas = &mut cx.books.replicas;
        let is_meant = |one: &&Replica| one.client.id == client_id && one.is_synchronising() && one.needs_log();
        let Some(replica) = replicas.list.iter().find(is_meant) else { return };
        let overflow = replicas.overflows.note(&replica.host, replica.facts.port, cx.clock.monotonic());
        let consequence = match overflow.pause_ms() / 1000 {
            0 if cx.config.repl_throttle_writes && cx.books.upstream.is_none() => {
                "In the next one, heavy writers may be slowed down to half of their rate".to_owned()
            }
            0 => "If the next one does too, it must pause".to_owned(),
            pause_s => format!("It may try again in {pause_s} s"),
        };
        tracing::warn!(
            "The writes have exceeded client-output-buffer-limit in attempt {} to synchronise replica {}. {consequence}.",
            overflow.count,
            replica.name()
        );
    }

    /// Closes the links of the replicas that cannot hold this node's data. `need` is the reason, for the log.
    pub fn close_unfit(&mut self, cx: &mut Context<'_>, need: &str, is_unfit: impl Fn(&Replica) -> bool) {
        for replica in cx.books.replicas.list.iter().filter(|replica| is_unfit(replica)) {
            tracing::warn!("Disconnecting replica {}: {need}", replica.name());
            cx.actions.push(Action::Close(replica.client, Closing::Failed));
        }
    }

    /// This primary is about to have other data than its replicas, so they need all of them.
    pub fn begin_history_anew(&mut self, cx: &mut Context<'_>) {
        if cx.books.upstream.is_none() {
            cx.books.history.replace(cx.random);
            cx.close_replicas();
        }
    }

    // ---- snapshots ---------------------------------------------------------------------------------------------------

    /// Returns how the next snapshot must be delivered, if replicas have waited long enough for others to join.
    pub fn due_snapshot(&self, cx: &Context<'_>) -> Option<Delivery> {
        let waiting: Vec<&Replica> = next_group(cx.books).collect();
        let longest_ms = waiting.iter().map(|replica| cx.clock.monotonic().since(replica.asked)).max()?;
        let config = cx.config;
        let has_all = (1..=waiting.len()).contains(&(config.repl_diskless_sync_max_replicas as usize));
        let has_waited = longest_ms >= i64::from(config.repl_diskless_sync_delay) * 1000;
        let is_due = !self.is_file_ready && (!config.repl_diskless_sync || has_all || has_waited || cx.awaits_members);
        let is_streamed = config.repl_diskless_sync && waiting.iter().all(|replica| replica.facts.eof);
        is_due.then_some(if is_streamed { Delivery::Stream } else { Delivery::File })
    }

    /// A snapshot is asked for. From its cut on there is a log.
    pub fn begin_snapshot(&mut self, cx: &mut Context<'_>, delivery: Delivery) {
        let target = if delivery == Delivery::Stream { "replicas sockets" } else { "disk" };
        tracing::info!("Starting BGSAVE for SYNC with target: {target}");
        cx.books.keep_log(cx.random);
        let waiting = cx.books.replicas.in_state(ReplicaState::WaitsForSnapshot);
        self.in_time = waiting.map(|replica| replica.snapshot_client().id).collect();
    }

    /// The snapshot that is streamed begins. Returns the first connections of its replicas, and the mark of its end.
    pub fn begin_stream(&mut self, cx: &mut Context<'_>) -> (Vec<ClientRef>, HexId) {
        let clients: Vec<ClientRef> = next_group(cx.books).map(|replica| replica.client).collect();
        // The cut will say where they stand, but it is not before this.
        let place = cx.books.log.end();
        for replica in cx.books.replicas.list.iter_mut().filter(|replica| clients.contains(&replica.client)) {
            (replica.state, replica.place) = (ReplicaState::Receives, place);
        }
        self.confirmed.clear();
        (clients, *self.mark.insert(HexId::random(cx.random)))
    }

    /// The cut of the snapshot is at `place`. Returns the first connection of each replica that it is streamed to, and what
    /// that stream must begin with.
    pub fn cut(&mut self, cx: &mut Context<'_>, delivery: Delivery, place: u64) -> Vec<(ClientRef, Vec<u8>)> {
        let (id, db, dialect) = (cx.books.history.id, cx.books.stream_db, cx.books.replicas.snapshot_dialect);
        if delivery == Delivery::File {
            self.file_cut = Some((id, place));
        }
        let mut prefaces = Vec::new();
        for replica in &mut cx.books.replicas.list {
            // Some cores may have made their cut before a late request came.
            let is_recent = self.in_time.contains(&replica.snapshot_client().id) || accepts_older_snapshot(replica);
            let fits = is_recent && replica.facts.snapshot_dialect() == dialect;
            match (delivery, replica.state, self.mark) {
                (Delivery::File, ReplicaState::WaitsForSnapshot, _) if fits => {
                    replica.state = ReplicaState::WaitsForFile;
                    let line = begin_at(replica, id, db, place);
                    cx.actions.extend((!line.is_empty()).then(|| Action::Send(replica.snapshot_client(), line.into())));
                }
                (Delivery::Stream, ReplicaState::Receives, Some(mark)) => {
                    let line = begin_at(replica, id, db, place);
                    prefaces.push((replica.client, format!("{line}$EOF:{mark}\r\n").into()));
                }
                _ => {}
            }
        }
        prefaces
    }

    /// Whether the snapshot under way, whose cut is placed, is still of use. A node with save points needs the file anyway.
    pub fn is_snapshot_needed(cx: &Context<'_>, delivery: Delivery) -> bool {
        let is_awaited = cx.books.replicas.in_state(state_during(delivery)).next().is_some();
        is_awaited || delivery == Delivery::File && !cx.config.save.is_empty()
    }

    /// The snapshot has been streamed, or is in its file, or never will be.
    pub fn saved(&mut self, cx: &mut Context<'_>, delivery: Delivery, is_saved: bool) {
        match delivery {
            _ if !is_saved => {
                for replica in cx.books.replicas.in_state(state_during(delivery)) {
                    tracing::warn!("BGSAVE for replication failed. Disconnecting replica {}.", replica.name());
                    cx.actions.push(Action::Close(replica.client, Closing::Failed));
                }
            }
            Delivery::Stream => self.stream_is_sent(cx),
            Delivery::File => self.is_file_ready = true,
        }
    }

    /// The file is sent off. Returns the first connections of the replicas that receive it.
    pub fn begin_file(&mut self, cx: &mut Context<'_>) -> Vec<ClientRef> {
        self.is_file_ready = false;
        let mut clients = Vec::new();
        for replica in cx.books.replicas.list.iter_mut().filter(|replica| replica.state == ReplicaState::WaitsForFile) {
            replica.state = ReplicaState::ReceivesFile;
            clients.push(replica.client);
        }
        clients
    }

    /// The whole file was sent over this connection. Its replica goes on, whatever the others do.
    pub fn file_is_sent(&mut self, cx: &mut Context<'_>, client_id: u64) {
        let Some(replica) = cx.books.replicas.by_snapshot_client(client_id) else { return };
        replica.heard = cx.clock.monotonic();
        if replica.facts.rdb_only {
            close_after_snapshot(cx, client_id);
        } else if replica.sync.channel.is_some() {
            replica.state = ReplicaState::HasSnapshot;
        } else {
            go_online(replica);
            cx.actions.push(Action::TellState);
        }
        replicas_changed(cx);
    }

    /// This connection does not take its snapshot.
    pub fn lost_during_snapshot(&mut self, cx: &mut Context<'_>, client_id: u64) {
        if let Some(replica) = cx.books.replicas.by_snapshot_client(client_id) {
            tracing::warn!("Connection with replica {} lost during its snapshot.", replica.name());
            cx.actions.push(Action::Close(replica.client, Closing::Failed));
        }
    }

    // ---- time --------------------------------------------------------------------------------------------------------

    /// Does the periodic work. The log must have everything that core 0 has recorded. `heard` says when the last byte of
    /// a replica has come, or `None` if it must be closed.
    pub fn tick(&mut self, cx: &mut Context<'_>, heard: impl Fn(ClientRef) -> Option<MonotonicMillis>) {
        let (now, timeout_s) = (cx.clock.monotonic(), i64::from(cx.config.repl_timeout));
        for replica in &cx.books.replicas.list {
            if heard(replica.client).is_none_or(|heard| replica.is_late(now, heard, timeout_s)) {
                tracing::warn!("Disconnecting timedout replica (streaming sync): {}", replica.name());
                cx.actions.push(Action::Close(replica.client, Closing::Silent));
            }
        }
        channels::expire_offers(cx);
        if cx.books.upstream.is_none() {
            self.ping_if_due(cx);
            match cx.copy {
                None => give_unwanted_log_up(cx),
                Some(_) => cx.tell_counts(),
            }
        }
        cx.books.replicas.has_new_waiter &= cx.books.replicas.awaited_batch.is_some();
        // Without an empty line each second, a replica that waits would take the silence for a broken link.
        if std::mem::replace(&mut self.comforted_s, now.seconds()) != now.seconds() && !self.is_file_ready {
            let replicas = &cx.books.replicas;
            let waiting =
                replicas.in_state(ReplicaState::WaitsForSnapshot).chain(replicas.in_state(ReplicaState::WaitsForFile));
            cx.actions.extend(waiting.map(|replica| Action::Send(replica.snapshot_client(), b"\n".into())));
        }
        cx.actions.push(Action::PublishRole);
    }

    fn ping_if_due(&mut self, cx: &mut Context<'_>) {
        let period_ms = u64::from(cx.config.repl_ping_replica_period) * 1000;
        // While a replica must get everything, nothing is added but the question whether it has.
        let is_wanted = !cx.books.replicas.list.is_empty() && !cx.books.are_writes_held();
        if is_wanted && cx.now_ms().saturating_sub(self.pinged_ms) >= period_ms {
            self.pinged_ms = cx.now_ms();
            say(cx.books, &[b"PING"]);
        }
    }

    fn stream_is_sent(&mut self, cx: &mut Context<'_>) {
        let done = cx.books.replicas.in_state(ReplicaState::Receives).filter(|replica| replica.facts.rdb_only);
        for client_id in done.map(|replica| replica.client.id).collect::<Vec<_>>() {
            close_after_snapshot(cx, client_id);
        }
        let confirmed = std::mem::take(&mut self.confirmed);
        for replica in cx.books.replicas.list.iter_mut().filter(|replica| replica.state == ReplicaState::Receives) {
            (replica.state, replica.heard) = (ReplicaState::HasSnapshot, cx.clock.monotonic());
            if !replica.is_old {
                tracing::info!(
                    "Streamed replica with replica {} (socket). Waiting for REPLCONF ACK from replica to enable streaming",
                    replica.name()
                );
            }
            if replica.is_old || confirmed.contains(&replica.client.id) {
                go_online(replica);
            }
        }
        cx.actions.extend((!confirmed.is_empty()).then_some(Action::TellState));
        replicas_changed(cx);
    }
}

/// Appends a command of this node to the log. Returns false if the log must not grow: a replica's log is its primary's,
/// and a replica that takes over in the cluster has been told where this one ends.
pub(super) fn say(books: &mut Replication, words: &[&[u8]]) -> bool {
    if books.role().is_replica() || books.are_writes_held_for(Hold::Cluster) {
        return false;
    }
    let mut bytes = Vec::new();
    write_request(&mut bytes, words.iter().copied());
    books.say(0, &bytes);
    true
}

/// Returns the error with which any request of this replica is refused now.
fn refusal(cx: &Context<'_>, replica: &Replica) -> Option<String> {
    let is_recent_gap = |gap: &&Gap| {
        (gap.kind == ReplicaKind::Redis7 || replica.facts.lacks_databases)
            && (0..PAUSE_AFTER_GAP_MS).contains(&cx.clock.monotonic().since(gap.found))
    };
    let gap = cx.books.replicas.gap_of(replica.facts.kind).filter(|_| !replica.facts.channel.is_second);
    let reason = match (cx.books.replicas.refusal, gap.filter(is_recent_gap)) {
        _ if cx.books.failover.is_some() => "while failing over".to_owned(),
        (Some(reason), _) => format!("while {reason}"),
        _ if cx.books.role() == (Role::Replica { is_linked: false }) => "while not connected with my master".to_owned(),
        (None, Some(gap)) => format!("right after {}, which this replica lacks", gap.command),
        (None, None) => return None,
    };
    Some(format!("-NOMASTERLINK Can't SYNC {reason}\r\n"))
}

/// Returns where a replica can go on without a snapshot.
fn place_to_continue(books: &Replication, replica: &Replica, request: &SyncRequest) -> Option<u64> {
    let SyncRequest::Psync { id, id_text, place, .. } = request else { return None };
    let (name, asked) = (replica.name(), place.map_or(-1, |place| place as i64 + 1));
    let (history, log) = (&books.history, &books.log);
    let (second, second_end) = history.second();
    let gap = books.replicas.gap_of(replica.facts.kind);
    match (id, *place) {
        _ if id_text == b"?" || replica.facts.rdb_only => tracing::info!("Full resync requested by replica {name}"),
        (_, Some(place)) if gap.is_some_and(|gap| gap.history == history.id && place < gap.end) => {
            tracing::info!("Full resync for replica {name}: the backlog has a command that it cannot apply");
        }
        (Some(id), Some(place)) if history.knows(id, place) && log.reaches_back_to(place) => {
            tracing::info!(
                "Partial resynchronization request from {name} accepted. Sending {} bytes of backlog starting from offset \
                 {asked}.",
                log.end() - place
            );
            return Some(place);
        }
        (Some(id), Some(place)) if history.knows(id, place) => {
            tracing::info!(
                "Unable to partial resync with replica {name} for lack of backlog (Replica request was: {asked})."
            );
            if place > log.end() {
                tracing::warn!(
                    "Warning: replica {name} tried to PSYNC with an offset that is greater than the master replication \
                     offset."
                );
            }
        }
        (Some(id), _) if *id == second => tracing::info!(
            "Partial resynchronization not accepted: Requested offset for second ID was {asked}, but I can reply up to \
             {second_end}"
        ),
        _ => tracing::info!(
            "Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{}', my replication IDs \
             are '{}' and '{second}')",
            String::from_utf8_lossy(id_text),
            history.id
        ),
    }
    None
}

/// The replicas that can share the next snapshot, because they read the same dialect.
fn next_group(books: &Replication) -> impl Iterator<Item = &Replica> {
    let waiting = || books.replicas.in_state(ReplicaState::WaitsForSnapshot);
    let dialect = waiting().next().map(|first| first.facts.snapshot_dialect());
    waiting().filter(move |replica| Some(replica.facts.snapshot_dialect()) == dialect)
}

/// Whether a snapshot from before its request will do for a replica, because the log brings it the writes in between.
/// A backup reads no log. Neither may a client that says SYNC: older versions of `redis-cli --rdb` do not say `rdb-only`.
/// Valkey's second channel must be told the database at the snapshot's offset, which is known only then.
fn accepts_older_snapshot(replica: &Replica) -> bool {
    let is_valkey = replica.sync.channel.is_some_and(|channel| channel.protocol == Protocol::Valkey);
    !replica.facts.rdb_only && !replica.is_old && !is_valkey
}

/// Gives a replica the offset of its snapshot in the history `id`, where the stream has selected `db`. Returns the line that
/// tells it so, which is empty after SYNC.
fn begin_at(replica: &mut Replica, id: HexId, db: u16, place: u64) -> String {
    // An old one never acknowledges anything.
    (replica.place, replica.acked) = (place, replica.is_old.then_some(0));
    let protocol = replica.sync.channel.map(|channel| channel.protocol);
    replica.sync.reads_early = protocol == Some(Protocol::Redis);
    match protocol {
        Some(Protocol::Valkey) => format!("$ENDOFF:{place} {id} {db} {}\r\n", replica.snapshot_client().id),
        _ if replica.is_old => String::new(),
        _ => format!("+FULLRESYNC {id} {place}\r\n"),
    }
}

/// The state of replicas while their snapshot is being made.
fn state_during(delivery: Delivery) -> ReplicaState {
    if delivery == Delivery::Stream { ReplicaState::Receives } else { ReplicaState::WaitsForFile }
}

/// Frees the log if no replica has wanted it for `repl-backlog-ttl`.
fn give_unwanted_log_up(cx: &mut Context<'_>) {
    let ttl_s = cx.config.repl_backlog_ttl;
    let alone_s = cx.books.replicas.none_since.map_or(0, |since| cx.clock.monotonic().seconds() - since.seconds());
    if cx.books.log.is_kept() && ttl_s > 0 && u64::try_from(alone_s).is_ok_and(|alone_s| alone_s > ttl_s) {
        // What replicas miss from now on is in no log, so they must not recognise the id.
        cx.books.history.replace(cx.random);
        cx.books.log.drop_kept();
        tracing::info!("Replication backlog freed after {ttl_s} seconds without connected replicas.");
    }
}

fn replicas_changed(cx: &mut Context<'_>) {
    cx.tell_counts();
    cx.actions.extend([Action::ReplicasChanged, Action::PublishRole]);
}

/// Closes the link of a client that has asked only for a snapshot (`REPLCONF rdb-only 1`) and was sent all of it. Such a
/// client is never online, so neither WAIT nor `min-replicas-to-write` counts it.
fn close_after_snapshot(cx: &mut Context<'_>, client_id: u64) {
    if let Some(replica) = cx.books.replicas.remove(client_id, cx.clock.monotonic()) {
        tracing::info!("Snapshot sent to {}, which has asked for nothing else. Closing the link.", replica.name());
        cx.actions.push(Action::Close(replica.client, Closing::Done));
    }
}

/// The replica reads the log from now on.
fn go_online(replica: &mut Replica) {
    replica.state = ReplicaState::Online;
    tracing::info!("Synchronization with replica {} succeeded", replica.name());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::replication::state::HoldStage;

    /// A replica of Redis takes over only if its offset is exactly the one that it was told.
    #[test]
    fn the_log_does_not_grow_while_a_replica_takes_over_in_the_cluster() {
        let books = &mut Replication::new(&mut Random::new(1), 1);
        books.log.keep();
        books.set_hold(Hold::Cluster, Some(HoldStage::HoldsWrites));
        assert!(!say(books, &[b"REPLCONF", b"GETACK", b"*"]) && books.log.end() == 0);
        books.set_hold(Hold::Cluster, None);
        assert!(say(books, &[b"REPLCONF", b"GETACK", b"*"]) && books.log.end() > 0);
    }
}
