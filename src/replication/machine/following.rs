//! This node as a replica: the link to its primary, from the first attempt to its loss.
//!
//! ```text
//! Down        an attempt begins at once after REPLICAOF or a loss, and a second after one that has failed
//! Connecting  the socket is being connected
//! Handshake   the `handshake`
//! Syncing     the primary's data are received and surveyed. Then all cores load them, in place of what they had
//! Up          the stream is applied, and acknowledged
//! Halted      a command of the stream could not be applied. There is no link and no attempt until the next order
//! ```
//!
//! When the link is lost, the history and the place in it stay, and the primary is asked for what follows. If it sends
//! all data instead, the old data and their place stay until the loading begins: the transfer may break off.
//! With `repl-diskless-load swapdb` they stay until it has succeeded.

use super::applying::Applying;
use super::{Action, Closing, Context, hand_over};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::hex::HexId;
use crate::base::repeats::Repeats;
use crate::replication::history::{History, HistoryFacts};
use crate::replication::upstream::{FollowOrder, Halt, LinkState, Transfer};
use crate::resp::write_request;

/// After an attempt that has failed, the next one waits so long.
const RETRY_AFTER_MS: u64 = 1000;
/// The pause after a transfer that has broken off. Without one, a primary that fails at once would be asked in a loop.
const RETRY_TRANSFER_AFTER_MS: u64 = 250;
/// After so many transfers in a row that seem to have overflowed, the pauses grow.
const OVERFLOWS_BEFORE_PAUSE: u32 = 2;
/// The pause is doubled each time that a snapshot cannot be stored or loaded for the same reason, up to this.
const RETRY_AFTER_MAX_MS: u64 = 30_000;
/// The primary hears at least so often how far this node is.
const ACKNOWLEDGE_AFTER_MS: u64 = 1000;
/// It also hears of so many applied bytes at the next tick. So it can soon tell a slow replica from a frozen one (`throttle`).
const ACKNOWLEDGE_AFTER_BYTES: u64 = 32 << 10;

/// The data of a full synchronisation stand at this place of this history.
#[derive(Clone, Copy, Debug)]
pub struct FullSync {
    pub id: HexId,
    pub place: u64,
}

/// How far the link is.
#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// An attempt must begin, not before this time in monotonic milliseconds.
    Due(u64),
    Attempting,
    /// The primary's data have come, and their link waits.
    HasData,
    /// The stream comes over this connection.
    Linked(ClientRef),
    /// A command has failed. Full synchronisations would burden the primary, and end at the next such command.
    Halted,
}

/// What the primary is told.
#[derive(Default)]
struct Acks {
    /// The primary wants to know when everything up to here is applied.
    wanted: Option<u64>,
    /// When the next periodic acknowledgement counts from, in monotonic milliseconds, and the place that was last told.
    told_ms: u64,
    told_place: u64,
    /// Up to where the append-only files have the stream on the disk, and up to where the cores were asked about that.
    durable: Option<u64>,
    asked: Option<u64>,
    /// The primary has wanted an acknowledgement since then, so the cores must be asked again as soon as they have answered.
    must_ask_again: bool,
    /// In `replication-mode sync`: the same for what is as safe as `appendfsync` asks.
    safe: Option<u64>,
    asked_safe: Option<u64>,
}

/// The state of the machine, beside `Upstream` in the books.
#[derive(Default)]
pub struct Following {
    stage: Stage,
    /// Data that have come and are not loaded. If their loading has begun, they stay when the link is given up.
    data: Option<FullSync>,
    is_loading: bool,
    /// Why the last full synchronisation has failed, and the pause that followed.
    obstacle: Option<(String, u64)>,
    /// The last full synchronisation, unless it has ended with a link, and how many before it seem to have overflowed.
    unfinished: Option<(FullSync, u32)>,
    /// Why the primary could not be reached. `None` unless the last attempt has failed before it was connected.
    unreachable: Option<Repeats>,
    pub applying: Applying,
    acks: Acks,
}

impl Following {
    // ---- attempts ----------------------------------------------------------------------------------------------------

    /// The node has another primary, or none any more.
    pub fn follow(&mut self, cx: &mut Context<'_>, order: FollowOrder) {
        self.drop_link(cx);
        (self.obstacle, self.unreachable, self.unfinished) = (None, None, None);
        match order {
            FollowOrder::Begin => self.stage = Stage::Due(0),
            FollowOrder::End => cx.close_replicas(),
        }
    }

    /// Gives up whatever there is of a link.
    pub fn drop_link(&mut self, cx: &mut Context<'_>) {
        match std::mem::take(&mut self.stage) {
            Stage::Attempting => cx.actions.push(Action::CancelAttempt),
            Stage::HasData if !self.is_loading => {
                self.data = None;
                cx.actions.push(Action::DiscardData);
            }
            Stage::Linked(client) => cx.actions.push(Action::Close(client, Closing::Obsolete)),
            Stage::Idle | Stage::Due(_) | Stage::HasData | Stage::Halted => {}
        }
        cx.actions.push(Action::CutStreamOff);
    }

    /// Closes the link, so that the offset stays as it is. The next attempt is due at once.
    pub fn disconnect(&mut self, cx: &mut Context<'_>) {
        self.drop_link(cx);
        self.link_is_down(cx, 0);
    }

    /// Whether an attempt waits for [`Following::begin_if_due`].
    #[inline]
    pub fn awaits_attempt(&self) -> bool {
        matches!(self.stage, Stage::Due(_))
    }

    /// Begins an attempt if it is time. No data must be loading, and the log must have everything that the cores have
    /// recorded as those of a primary.
    pub fn begin_if_due(&mut self, cx: &mut Context<'_>) {
        let (id, place) = cx.books.resumable_place();
        let is_due = matches!(self.stage, Stage::Due(due_ms) if due_ms <= cx.now_ms());
        let Some(upstream) = cx.books.upstream.as_mut().filter(|_| is_due) else { return };
        self.stage = Stage::Attempting;
        if id != cx.books.history.id {
            cx.books.history = History::with_id(id);
        }
        (upstream.link, upstream.transfer) = (LinkState::Connecting, Transfer::default());
        upstream.history.attempts += 1;
        upstream.history.total_attempts += 1;
        if self.unreachable.is_none() {
            tracing::info!("Connecting to MASTER {}:{}", upstream.host, upstream.port);
            tracing::info!("MASTER <-> REPLICA sync started");
        }
        cx.actions.push(Action::Connect { known: upstream.resumes.then_some((id, place)) });
    }

    /// The socket of the attempt is connected.
    pub fn connected(&mut self, cx: &mut Context<'_>) {
        self.unreachable = None;
        cx.books.upstream.iter_mut().for_each(|upstream| upstream.link = LinkState::Handshake);
    }

    /// The attempt has failed, or its socket. This is a line for the log. While the primary cannot be reached, each
    /// cause is logged once a minute.
    pub fn failed(&mut self, cx: &mut Context<'_>, line: &str) {
        match cx.books.upstream.as_ref().is_some_and(|upstream| upstream.link == LinkState::Connecting) {
            true => _ = self.unreachable.get_or_insert_default().warn(cx.now_ms(), line),
            false => tracing::warn!("{line}"),
        }
        self.link_is_down(cx, cx.now_ms() + RETRY_AFTER_MS);
    }

    /// The primary does not want this node now. This is a line for the log.
    pub fn refused(&mut self, cx: &mut Context<'_>, line: &str) {
        self.failed(cx, line);
        hand_over::refused(cx);
    }

    /// The stream goes on where this node is. `id` is the primary's name for the history. Call [`Following::linked`] next.
    pub fn continues(&mut self, cx: &mut Context<'_>, id: Option<HexId>) {
        hand_over::accepted(cx);
        cx.books.log.keep();
        tracing::info!("Successful partial resynchronization with master.");
        if let Some(id) = id.filter(|id| *id != cx.books.history.id) {
            let place = cx.books.place_of_all();
            cx.books.history.follow(id, place);
            tracing::info!("Master replication ID changed to {id}");
            cx.close_replicas();
        }
        tracing::info!("MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.");
    }

    // ---- full synchronisation ----------------------------------------------------------------------------------------

    /// All data will come. This node keeps its own, and their place, until the loading begins.
    pub fn full_sync_begins(&mut self, cx: &mut Context<'_>, data: FullSync) {
        let FullSync { id, place } = data;
        // Redis and Valkey do not say why they have closed a link. The limit of the primary is probably that of this node.
        let limit = cx.config.client_output_buffer_limit.replica;
        let limit_bytes = [limit.soft_bytes, limit.hard_bytes].into_iter().find(|bytes| *bytes > 0).unwrap_or(u64::MAX);
        let overflowed =
            self.unfinished.filter(|(last, _)| last.id == id && place.saturating_sub(last.place) >= limit_bytes);
        self.unfinished = Some((data, overflowed.map_or(0, |(_, count)| count + 1)));
        hand_over::accepted(cx);
        let Some(upstream) = &mut cx.books.upstream else { return };
        upstream.link = LinkState::Syncing;
        upstream.transfer.is_same_history = id == cx.books.history.id && !upstream.is_diverged;
        cx.actions.push(Action::CutStreamOff);
    }

    /// The link has ended before all data have come. This is a line for the log.
    pub fn transfer_broke(&mut self, cx: &mut Context<'_>, line: &str) {
        tracing::warn!("{line}");
        let overflows_count = self.unfinished.map_or(0, |(_, count)| count);
        if overflows_count < OVERFLOWS_BEFORE_PAUSE {
            return self.link_is_down(cx, cx.now_ms() + RETRY_TRANSFER_AFTER_MS);
        }
        tracing::warn!(
            "{} full synchronisations in a row have broken off under heavy writes. These probably exceed the master's \
             client-output-buffer-limit for replicas: see its log.",
            overflows_count + 1
        );
        self.obstacle.take_if(|_| overflows_count == OVERFLOWS_BEFORE_PAUSE);
        self.pause(cx, "broken off", "keeps its own data");
    }

    /// The primary's data cannot be stored or loaded. This node's own data stay. The line for the log must be
    /// the same for the same obstacle.
    pub fn not_received(&mut self, cx: &mut Context<'_>, line: &str) {
        tracing::warn!("{line}");
        self.pause(cx, line, "keeps its own data");
    }

    /// Each full synchronisation costs the primary a snapshot, so attempts become rarer while the obstacle is the same.
    fn pause(&mut self, cx: &mut Context<'_>, obstacle: &str, outcome: &str) {
        let before = self.obstacle.take().filter(|(before, _)| before == obstacle);
        let pause_ms = before.map_or(RETRY_AFTER_MS, |(_, pause_ms)| (2 * pause_ms).min(RETRY_AFTER_MAX_MS));
        self.obstacle = Some((obstacle.to_owned(), pause_ms));
        tracing::warn!("This replica {outcome}, and asks again in {} s.", pause_ms / 1000);
        self.link_is_down(cx, cx.now_ms() + pause_ms);
    }

    /// All data have come.
    pub fn received(&mut self, data: FullSync) {
        (self.stage, self.data) = (Stage::HasData, Some(data));
    }

    /// Whether data have come that wait to be loaded, or are being loaded.
    #[inline]
    pub fn has_data(&self) -> bool {
        self.data.is_some()
    }

    /// Whether data have come that wait to be loaded.
    #[inline]
    pub fn awaits_loading(&self) -> bool {
        self.has_data() && !self.is_loading
    }

    /// The data are about to be loaded, so this node's replicas need others.
    pub fn announce_loading(&mut self, cx: &mut Context<'_>) {
        cx.close_replicas();
    }

    /// The cores begin to load the data, and this node's place in its history goes with its old data.
    pub fn begin_loading(&mut self, cx: &mut Context<'_>, keeps_old_data: bool) {
        self.is_loading = true;
        if !keeps_old_data {
            tracing::info!("MASTER <-> REPLICA sync: Flushing old data");
        }
        if let Some(upstream) = &mut cx.books.upstream {
            upstream.transfer.is_loading = true;
            if !keeps_old_data && std::mem::take(&mut upstream.resumes) {
                tracing::info!("Discarding previously cached master state.");
            }
        }
    }

    /// The cores have loaded the data, which say this about themselves. Returns true if their link is still wanted. Call
    /// [`Following::linked`] then.
    pub fn loaded(&mut self, cx: &mut Context<'_>, facts: HistoryFacts) -> bool {
        self.is_loading = false;
        let Some(FullSync { id, place }) = self.data.take() else { return false };
        let is_wanted = matches!(self.stage, Stage::HasData);
        let books = &mut *cx.books;
        books.lineage.note_full_sync(facts.fork);
        books.history = History::with_id(id);
        books.log.restart_at(place);
        books.stream_db = facts.db.unwrap_or(0);
        // Even if the link has broken meanwhile, other replicas can go on from here.
        if is_wanted {
            books.log.keep();
        }
        tracing::info!("MASTER <-> REPLICA sync: Finished with success");
        // The stream goes on from here, perhaps that of another primary. Without one, this node's own history does.
        match &mut books.upstream {
            Some(upstream) => {
                (upstream.resumes, upstream.is_diverged, upstream.halt) = (true, false, None);
                (upstream.has_synced, upstream.applied) = (is_wanted, place);
            }
            None => books.history.shift(place, cx.random),
        }
        is_wanted
    }

    /// The data that have come cannot be loaded, and this node's own are untouched. `line` is for the log.
    pub fn refuse_data(&mut self, cx: &mut Context<'_>, line: &str) {
        (self.is_loading, self.data) = (false, None);
        cx.actions.push(Action::DiscardData);
        self.not_received(cx, line);
    }

    /// The data were damaged, and the cores have deleted all keys.
    pub fn not_loaded(&mut self, cx: &mut Context<'_>) {
        (self.is_loading, self.data) = (false, None);
        cx.books.history.replace(cx.random);
        cx.books.lineage.files_reach = None;
        self.pause(cx, "not loaded", "has no data");
    }

    // ---- the stream --------------------------------------------------------------------------------------------------

    /// The stream comes over this connection from now on. With `awaits_ack`, the primary sends nothing before it hears
    /// that its data have come.
    pub fn linked(&mut self, cx: &mut Context<'_>, client: ClientRef, awaits_ack: bool) {
        (self.stage, self.obstacle, self.unfinished) = (Stage::Linked(client), None, None);
        self.applying.begin();
        (cx.books.lineage.own_writes, cx.books.lineage.files_reach) = (None, None);
        self.acks = Acks { told_ms: cx.now_ms(), ..Acks::default() };
        let applied = self.applying.place(cx.books.place_of_all());
        if let Some(upstream) = &mut cx.books.upstream {
            upstream.history.up_since = Some(cx.clock.monotonic());
            upstream.history.down_ms += upstream.down_since.map_or(0, |since| cx.clock.monotonic().since(since).max(0));
            (upstream.link, upstream.down_since, upstream.last_io) = (LinkState::Up, None, cx.clock.monotonic());
            (upstream.resumes, upstream.has_synced, upstream.is_diverged) = (true, true, false);
            (upstream.transfer, upstream.applied) = (Transfer::default(), applied);
        }
        cx.actions.push(Action::PublishRole);
        if awaits_ack {
            self.acknowledge(cx, u64::MAX);
        }
    }

    /// The connection over which the stream comes.
    #[inline]
    pub fn client(&self) -> Option<ClientRef> {
        if let Stage::Linked(client) = self.stage { Some(client) } else { None }
    }

    /// That connection is gone.
    pub fn left(&mut self, cx: &mut Context<'_>) {
        cx.actions.push(Action::CutStreamOff);
        tracing::warn!("Connection with master lost.");
        tracing::info!("Caching the disconnected master state.");
        self.link_is_down(cx, 0);
        if let Some(upstream) = &cx.books.upstream {
            tracing::info!("Reconnecting to MASTER {}:{}", upstream.host, upstream.port);
        }
    }

    /// More of the last link's stream has been applied. An attempt that asks for the old place must begin again, or the
    /// primary would send those commands a second time.
    pub fn advanced_without_link(&mut self, cx: &mut Context<'_>) {
        let gets_all_data = cx.books.upstream.as_ref().is_some_and(|upstream| upstream.link == LinkState::Syncing);
        if matches!(self.stage, Stage::Attempting) && !gets_all_data {
            self.disconnect(cx);
        }
    }

    /// This node does not have what its history says. It asks for all data again, or its replicas do.
    pub fn begin_anew(&mut self, cx: &mut Context<'_>) {
        let Some(upstream) = &mut cx.books.upstream else {
            cx.books.history.replace(cx.random);
            return cx.close_replicas();
        };
        upstream.is_diverged = true;
        if std::mem::take(&mut upstream.resumes) {
            self.follow(cx, FollowOrder::Begin);
        }
    }

    /// A command that came in the term `term` could not be applied. The data stay, but they are at no offset of the
    /// primary's history any more. So nothing is acknowledged, and neither a snapshot nor a replica may name that history.
    pub fn halt(&mut self, cx: &mut Context<'_>, term: u64, halt: Halt) {
        let is_current = term == cx.books.term;
        let Some(upstream) = &mut cx.books.upstream else { return self.begin_anew(cx) };
        (upstream.has_synced, upstream.is_diverged) = (false, true);
        let Halt { command, .. } = upstream.halt.insert(halt).clone();
        // Otherwise all data have been asked for already.
        let was_in_step = std::mem::take(&mut upstream.resumes);
        cx.books.history.replace(cx.random);
        cx.close_replicas();
        if was_in_step && is_current {
            tracing::error!(
                "Replication has stopped at the command '{command}'. This replica keeps its data and acknowledges \
                 nothing more. Send it REPLICAOF or CLUSTER REPLICATE to synchronise it again."
            );
            self.drop_link(cx);
            self.link_is_down(cx, 0);
            self.stage = Stage::Halted;
        } else if was_in_step {
            self.follow(cx, FollowOrder::Begin);
        }
    }

    /// Does the periodic work. `heard` is when the last byte of the stream has come.
    pub fn tick(&mut self, cx: &mut Context<'_>, heard: MonotonicMillis) {
        let Some(upstream) = &mut cx.books.upstream else { return };
        match self.stage {
            Stage::Idle => self.stage = Stage::Due(0),
            Stage::Linked(client) => {
                upstream.last_io = heard;
                if cx.clock.monotonic().since(heard) > i64::from(cx.config.repl_timeout) * 1000 {
                    tracing::warn!("MASTER timeout: no data nor PING received...");
                    cx.actions.push(Action::Close(client, Closing::Silent));
                }
                // The answer to an open question follows, and must not name less.
                let up_to = self.acks.wanted.unwrap_or(u64::MAX);
                let untold_bytes = self.applying.place(cx.books.place_of_all()).abs_diff(self.acks.told_place);
                if cx.now_ms().saturating_sub(self.acks.told_ms) >= ACKNOWLEDGE_AFTER_MS {
                    self.acknowledge(cx, up_to);
                } else if untold_bytes >= ACKNOWLEDGE_AFTER_BYTES {
                    self.send_extra_ack(cx, up_to);
                }
            }
            Stage::Due(_) | Stage::Attempting | Stage::HasData | Stage::Halted => {}
        }
    }

    // ---- acknowledgements --------------------------------------------------------------------------------------------

    /// The stream asks for an acknowledgement at this place.
    pub fn ack_is_wanted(&mut self, place: u64) {
        self.acks.wanted = Some(place);
    }

    /// Whether an acknowledgement waits for [`Following::acknowledge_if_applied`].
    #[inline]
    pub fn owes_ack(&self) -> bool {
        self.acks.wanted.is_some()
    }

    /// Sends the acknowledgement that the stream has asked for, if all cores have come to its place.
    pub fn acknowledge_if_applied(&mut self, cx: &mut Context<'_>) {
        let applied = self.applying.place(cx.books.place_of_all());
        if let Some(wanted) = self.acks.wanted.take_if(|wanted| applied >= *wanted) {
            self.acks.must_ask_again = self.acks.asked.is_some();
            self.acknowledge(cx, wanted);
        }
    }

    /// What the cores were asked about is on the disk, or there are no files.
    pub fn is_durable(&mut self, cx: &mut Context<'_>, has_files: bool) {
        let Some(asked) = self.acks.asked.take() else { return };
        self.acks.durable = has_files.then_some(asked);
        if has_files {
            // A client of the primary may wait for it.
            self.send_ack(cx, u64::MAX);
        }
        if std::mem::take(&mut self.acks.must_ask_again) {
            self.ask_for_durable(cx);
        }
    }

    /// Whether more of the stream is applied than [`Following::acknowledge_safely`] has covered. The log ends at `end`.
    #[inline]
    pub fn owes_safe_ack(&self, end: u64) -> bool {
        self.client().is_some() && self.acks.asked_safe.is_none() && self.acks.safe < Some(self.applying.place(end))
    }

    /// Acknowledges everything that is applied, as soon as it is as safe as `appendfsync` asks.
    pub fn acknowledge_safely(&mut self, cx: &mut Context<'_>) {
        self.acks.asked_safe = Some(self.applying.place(cx.books.place_of_all()));
        match cx.has_files {
            true => cx.actions.push(Action::AwaitSafe),
            false => self.is_safe(cx),
        }
    }

    /// What the cores were asked about is as safe as `appendfsync` asks.
    pub fn is_safe(&mut self, cx: &mut Context<'_>) {
        if let Some(asked) = self.acks.asked_safe.take() {
            self.acks.safe = Some(asked);
            self.send_extra_ack(cx, u64::MAX);
        }
    }

    /// Sends an acknowledgement that does not put the periodic one off, because only that asks what is on the disk.
    fn send_extra_ack(&mut self, cx: &mut Context<'_>, up_to: u64) {
        let told_ms = self.acks.told_ms;
        self.send_ack(cx, up_to);
        self.acks.told_ms = told_ms;
    }

    /// Tells the primary what this node has up to a place, and asks the cores what is on the disk.
    fn acknowledge(&mut self, cx: &mut Context<'_>, up_to: u64) {
        self.send_ack(cx, up_to);
        self.ask_for_durable(cx);
    }

    fn ask_for_durable(&mut self, cx: &mut Context<'_>) {
        let applied = Some(self.applying.place(cx.books.place_of_all()));
        if cx.has_files && self.acks.asked.is_none() && self.acks.durable != applied {
            self.acks.asked = applied;
            cx.actions.push(Action::AwaitDurable);
        }
    }

    fn send_ack(&mut self, cx: &mut Context<'_>, up_to: u64) {
        let Some(client) = self.client().filter(|_| !cx.holds_acks) else { return };
        let place = self.applying.place(cx.books.place_of_all()).min(up_to);
        (self.acks.told_ms, self.acks.told_place) = (cx.now_ms(), place);
        let (durable, place) = (self.acks.durable.map(|durable| durable.min(place).to_string()), place.to_string());
        let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", place.as_bytes()];
        words.extend(durable.iter().flat_map(|durable| [&b"FACK"[..], durable.as_bytes()]));
        let safe = cx.copy.zip(self.acks.safe).map(|(copy, safe)| (copy.to_string(), safe.to_string()));
        words.extend(safe.iter().flat_map(|(copy, safe)| [&b"COPY"[..], copy.as_bytes(), b"SAFE", safe.as_bytes()]));
        let mut bytes = Vec::new();
        write_request(&mut bytes, words.into_iter());
        cx.actions.push(Action::Send(client, bytes));
    }

    /// There is no link and no attempt any more. The next one is due at this time.
    fn link_is_down(&mut self, cx: &mut Context<'_>, due_ms: u64) {
        self.stage = Stage::Idle;
        let Some(upstream) = &mut cx.books.upstream else { return };
        if upstream.link == LinkState::Up {
            (upstream.down_since, upstream.history.attempts) = (Some(cx.clock.monotonic()), 0);
        }
        (upstream.link, upstream.transfer, self.stage) = (LinkState::Down, Transfer::default(), Stage::Due(due_ms));
        cx.actions.push(Action::PublishRole);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::Clock;
    use crate::base::random::Random;
    use crate::config::{Config, Primary};
    use crate::replication::state::Replication;

    /// Runs a test on a replica whose clock stands at 0.
    fn as_replica(test: impl FnOnce(&mut Following, &mut Context<'_>)) {
        let (random, config, clock) = (&mut Random::new(1), &Config::default(), Clock::at(0, 0));
        let books = &mut Replication::new(random, 1);
        books.follow(&Primary { host: "other".to_owned(), port: 1 }, clock.monotonic());
        let actions = Vec::new();
        let cx = &mut Context {
            books,
            config,
            clock,
            random,
            cores_count: 1,
            has_files: false,
            holds_acks: false,
            awaits_members: false,
            copy: None,
            actions,
        };
        test(&mut Following::default(), cx);
    }

    #[test]
    fn pauses_grow_while_the_obstacle_is_the_same() {
        as_replica(|following, cx| {
            let pauses_s = ["a", "a", "a", "a", "a", "a", "a", "a", "b"].map(|reason| {
                following.not_received(cx, reason);
                if let Stage::Due(due_ms) = following.stage { due_ms / 1000 } else { 0 }
            });
            assert_eq!(pauses_s, [1, 2, 4, 8, 16, 30, 30, 30, 1]);
        });
    }

    #[test]
    fn a_question_during_an_fsync_gets_the_next_one_and_no_more() {
        as_replica(|following, cx| {
            cx.has_files = true;
            cx.books.log.keep();
            following.linked(cx, ClientRef::default(), false);
            let rounds_count = |cx: &Context<'_>| cx.actions.iter().filter(|it| **it == Action::AwaitDurable).count();
            for _ in 0..2 {
                cx.books.log.append(b"write");
                following.ack_is_wanted(0);
                following.acknowledge_if_applied(cx);
            }
            assert_eq!(rounds_count(cx), 1);
            for _ in 0..2 {
                cx.books.log.append(b"write");
                following.is_durable(cx, true);
                assert_eq!(rounds_count(cx), 2);
            }
        });
    }

    #[test]
    fn a_halted_replica_acknowledges_nothing_and_waits_for_an_order() {
        as_replica(|following, cx| {
            let (id, client) = (cx.books.history.id, ClientRef::default());
            following.linked(cx, client, false);
            following.ack_is_wanted(0);
            cx.actions.clear();
            following.halt(cx, cx.books.term, Halt::new(b"SET\r\n", b"ERR syntax error"));
            following.acknowledge_if_applied(cx);
            following.tick(cx, cx.clock.monotonic());
            following.begin_if_due(cx);
            assert!(cx.actions.contains(&Action::Close(client, Closing::Obsolete)));
            assert!(!cx.actions.iter().any(|action| matches!(action, Action::Send(..) | Action::Connect { .. })));
            assert!(!cx.books.history.knows(&id, 0));
            assert_eq!(cx.books.upstream.as_ref().unwrap().halt.as_ref().unwrap().command, "SET\\r\\n");
            following.follow(cx, FollowOrder::Begin);
            following.begin_if_due(cx);
            assert_eq!(cx.actions.last(), Some(&Action::Connect { known: None }));
        });
    }

    #[test]
    fn a_command_of_an_earlier_primary_that_fails_leads_to_a_full_synchronisation() {
        as_replica(|following, cx| {
            following.halt(cx, cx.books.term - 1, Halt::new(b"SET", b"ERR syntax error"));
            following.begin_if_due(cx);
            assert_eq!(cx.actions.last(), Some(&Action::Connect { known: None }));
        });
    }

    #[test]
    fn other_replicas_can_go_on_from_data_whose_link_broke_while_they_were_loaded() {
        as_replica(|following, cx| {
            let id = HexId::random(cx.random);
            following.received(FullSync { id, place: 1000 });
            following.begin_loading(cx, false);
            assert!(following.loaded(cx, HistoryFacts::default()));
            following.failed(cx, "reset");
            assert!(cx.books.history.knows(&id, 1000) && cx.books.log.reaches_back_to(1000));
        });
    }
}
