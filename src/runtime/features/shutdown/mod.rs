//! The end of the node, by SHUTDOWN, DEBUG RESTART or a signal (core 0). It only calls the other features in turn, so it has
//! no machine.
//!
//! ```text
//! `may_end`   the node's data would not be lost with it (`commands::server::shutdown`)
//! `handover`  with FAILOVER: a replica takes over, and clients are redirected to it
//! `Leaving`   keys that MIGRATE moves arrive, and replicas get everything, for `shutdown-timeout` at most
//! `Ending`    with save points or SAVE: a snapshot, unless data are being loaded. Otherwise a running SAVE ends first
//!             a node with append-only files saves its replication offset (`last_offset`)
//!             then, when no core waits for an append-only file and no client for a reply over `group-port`, every core
//!             stops after its turn
//! ```
//!
//! SHUTDOWN ABORT calls it off, and so does a snapshot that cannot be written. Clients that wait get an error, and the
//! node goes on. BGSAVE and BGREWRITEAOF begin anew if they were given up. A SIGINT after another signal ends the process
//! at once.

mod handover;
mod last_offset;

use super::aof::{digest, manager};
use super::host::Requests;
use super::replies::error_reply;
use super::snapshots::Waiting;
use super::{Driver, Feature, FirstHost, Host, bus, group, loading, replication, snapshots};
use crate::base::core_id::CoreId;
use crate::cluster::machine::Event as ClusterEvent;
use crate::commands::server::shutdown;
use crate::engine::core::Effect;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::{SaveFor, ShutdownOptions};
use crate::replication::state::{Hold, HoldStage};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::{self, supervisor};
use handover::{Handover, Progress};
use last_offset::LastOffset;

/// What the cores tell each other about a shutdown.
pub enum ShutdownMessage {
    /// The receiver sends `Redirected` if it has answered MOVED since it was last asked.
    CountRedirects,
    Redirected,
    /// The receiver sends `JournalWritten` for the round with this number when its append-only file has its journal.
    WriteJournal(u64),
    JournalWritten {
        round: u64,
        /// The sender has recorded all its changes.
        is_whole: bool,
    },
    /// A client has sent DEBUG RESTART. It gets a reply only if the node does not end.
    Restart(ReplyTarget, ShutdownOptions),
}

/// One core's state. All but the first two fields are core 0's.
#[derive(Default)]
pub struct ShutdownDriver {
    /// How many MOVED replies this core had sent when core 0 last asked.
    redirects_count: u64,
    /// `WriteJournal` has come for this round, and is not answered yet.
    round_to_answer: Option<u64>,
    rounds_count: u64,
    /// Some core has answered MOVED since the handover last looked.
    has_redirected: bool,
    leaving: Option<Leaving>,
    ending: Option<Ending>,
    /// A signal with this name has come while the first base of the append-only files was being named.
    signalled: Option<(&'static str, ShutdownOptions)>,
}

/// The handover, and then the wait for keys that move, and for replicas. Writes wait only for the replicas.
struct Leaving {
    /// Set until a replica has taken over, or none will.
    handover: Option<Handover>,
    options: ShutdownOptions,
    waiting: Vec<Waiting>,
    deadline_ms: u64,
    /// Until when keys may move if there are replicas. The rest of the time is for those.
    moves_end_ms: u64,
    /// Up to where the replicas must have everything. `None` while something may still be written.
    place: Option<u64>,
    is_over: bool,
}

/// The wait for a snapshot, and for the append-only files.
struct Ending {
    options: ShutdownOptions,
    /// It makes a snapshot of its own. Otherwise it waits for that of SAVE, as if nothing had run beside it.
    saves: bool,
    waiting: Vec<Waiting>,
    /// Set once only the append-only files are waited for.
    last_offset: Option<LastOffset>,
}

impl Feature for ShutdownDriver {
    type Message = ShutdownMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: ShutdownMessage) {
        match message {
            ShutdownMessage::CountRedirects => handover::report_redirects(host),
            ShutdownMessage::Restart(client, options) => host.on_first(|host| restart(host, client, options)),
            ShutdownMessage::Redirected => state_mut(host).has_redirected = true,
            ShutdownMessage::WriteJournal(round) => state_mut(host).round_to_answer = Some(round),
            ShutdownMessage::JournalWritten { round, is_whole } => {
                if let Some(Ending { last_offset: Some(last_offset), .. }) = &mut state_mut(host).ending {
                    last_offset.written(round, is_whole);
                }
            }
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.round_to_answer.is_none() && own.ending.is_none() && own.leaving.is_none()
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        if let Some(round) = state(host).round_to_answer {
            last_offset::report_if_written(host, round);
        }
        let Some(host) = &mut host.first() else { return false };
        if state_mut(host).ending.is_some() {
            skip_snapshots_behind_script(host);
            stop_if_files_are_done(host);
        }
        if state_mut(host).leaving.is_some() {
            continue_handover(host);
            leave_if_replicas_follow(host);
        }
        false
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        state(host).round_to_answer.is_some()
    }

    fn on_signal(host: &mut impl Host, is_interrupt: bool) {
        host.on_first(|host| handle_signal(host, is_interrupt));
    }
}

#[inline]
fn state(host: &impl Host) -> &ShutdownDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut ShutdownDriver {
    host.split().1
}

/// Whether the node is about to end, and no longer waits for replicas.
#[inline]
pub fn is_under_way(host: &impl Host) -> bool {
    state(host).ending.is_some()
}

/// Whether the node is about to end, or waits for replicas to do so.
pub fn is_asked(host: &impl Host) -> bool {
    is_under_way(host) || state(host).leaving.is_some()
}

// ---- signals ---------------------------------------------------------------------------------------------------------

/// Begins a shutdown for SIGINT or SIGTERM, or ends the process at once.
fn handle_signal(host: &mut impl FirstHost, is_interrupt: bool) {
    if loading::is_under_way(host) {
        // While data are loaded, there are no changes that must be saved.
        tracing::warn!("Received shutdown signal during loading, exiting now.");
        process::exit(0);
    }
    let is_second = state_mut(host).signalled.is_some() || host.node().persistence.saving.is_ending_by_signal();
    if is_interrupt && is_second {
        tracing::warn!("You insist... exiting now.");
        snapshots::remove_unfinished_file(host);
        process::exit(1);
    }
    let config = &host.core().view.config;
    let (name, options) = match is_interrupt {
        true => ("SIGINT", config.shutdown_on_sigint),
        false => ("SIGTERM", config.shutdown_on_sigterm),
    };
    tracing::warn!("Received {name} scheduling shutdown...");
    let options = shutdown::with_default_handover(shutdown::by_signal(options), config);
    end_by_signal(host, name, options);
}

/// Handles a signal that has waited for a job on the folder of append-only files.
pub fn on_folder_job_ended(host: &mut impl FirstHost) {
    if let Some((name, options)) = state_mut(host).signalled.take() {
        end_by_signal(host, name, options);
    }
}

/// The node does not end before it has its first append-only files. A signal that comes while their base is being named
/// waits for that, because the operator may have seen the manifest already.
fn end_by_signal(host: &mut impl FirstHost, name: &'static str, options: ShutdownOptions) {
    if manager::is_naming_base(host) && !options.force && host.core().awaits_base() {
        state_mut(host).signalled = Some((name, options));
    } else if shutdown::may_end(&host.first_core(), options) {
        begin(host, options, None);
        host.node_mut().persistence.saving.signalled();
    } else {
        tracing::warn!(
            "{name} received but errors trying to shut down the server, check the logs for more information"
        );
        supervisor::cannot_stop();
    }
}

// ---- beginning and cancelling ----------------------------------------------------------------------------------------

/// Keeps the reply to a command that has asked for a snapshot or for the end of the node. Returns it if it need not wait.
pub fn hold_reply(host: &mut impl Host, target: ReplyTarget, reply: Box<ReplyBuffer>) -> Option<Waiting> {
    let effects = &mut host.core_mut().effects;
    let holds = |effect: &Effect| matches!(effect, Effect::Save(SaveFor::Foreground) | Effect::Shutdown(_));
    let Some(at) = effects.iter().position(holds) else { return snapshots::hold_until_cut(host, target, reply) };
    let held = effects.remove(at);
    // BGSAVE came before in the same batch, and is registered already.
    if let Some(earlier) = effects.iter().position(|effect| matches!(effect, Effect::Save(_))) {
        let earlier = effects.remove(earlier);
        host.carry_out(earlier);
    }
    match held {
        // It is declined.
        Effect::Save(purpose) if is_under_way(host) => {
            snapshots::ask(host, purpose, None);
            return Some((target, snapshots::not_saved()));
        }
        Effect::Save(purpose) => snapshots::ask(host, purpose, Some((target, reply))),
        Effect::Shutdown(options) => begin(host, options, Some((target, reply))),
        _ => unreachable!("it holds no reply"),
    }
    None
}

/// Passes DEBUG RESTART of a client of any core to core 0.
pub fn request_restart(host: &mut impl Host, client: ReplyTarget, options: ShutdownOptions) {
    ShutdownDriver::send(host, CoreId::FIRST, ShutdownMessage::Restart(client, options));
}

fn restart(host: &mut impl FirstHost, client: ReplyTarget, options: ShutdownOptions) {
    match shutdown::prepare_restart(&mut host.first_core(), options) {
        Ok(()) => begin(host, options, Some((client, Box::new(ReplyBuffer::new())))),
        Err(error) => host.answer(client, error_reply(&error)),
    }
}

/// Ends the node, once its replicas and its files have the data.
pub fn begin(host: &mut impl Host, options: ShutdownOptions, waiting: Option<Waiting>) {
    let Some(host) = &mut host.require_first() else { return };
    if options.save == Some(false) && host.core().scripting.parked.is_any_script_half_done() {
        // The snapshot of an earlier shutdown would wait for the script, which may have no end.
        let own = state_mut(host);
        own.leaving.iter_mut().for_each(|leaving| leaving.options.save = options.save);
        own.ending.iter_mut().for_each(|ending| ending.saves = false);
    }
    if let Some(ending) = &mut state_mut(host).ending {
        // A shutdown that joins a restart ends the node for good.
        ending.options.restart_after = ending.options.restart_after.and(options.restart_after);
        return ending.waiting.extend(waiting);
    }
    // Replies and files wait for these, and a script may have no end.
    replication::stream::apply_now(host);
    host.run_deferred();
    host.run_deferred_on_other_cores();
    let is_primary = host.node().replication.upstream.is_none();
    let may_wait = !options.now && host.core().view.config.shutdown_timeout > 0;
    let hands_over = options.failover && handover::has_slots(host);
    set_leaving(host, true);
    match &mut state_mut(host).leaving {
        // A repeated request for a handover does not cut the first one short.
        Some(leaving) if options.failover && leaving.handover.is_some() => leaving.waiting.extend(waiting),
        Some(leaving) if !options.now && !leaving.is_over => leaving.waiting.extend(waiting),
        None if is_primary && (may_wait || hands_over) => begin_leaving(host, options, waiting, hands_over),
        _ => begin_ending(host, options, waiting),
    }
}

/// Cancels the shutdown, for SHUTDOWN ABORT or because the data could not be saved. Clients that wait get an error.
pub fn cancel(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    set_leaving(host, false);
    if let Some(leaving) = state_mut(host).leaving.take() {
        let node = host.node_mut();
        node.persistence.saving.set_shutting_down(false);
        node.replication.leaves_by = None;
        replication::holds::release(host, Hold::Leaving);
        answer_with_error(host, leaving.waiting);
    }
    let Some(ending) = state_mut(host).ending.take() else { return };
    host.node_mut().persistence.saving.set_shutting_down(false);
    manager::release_node(host);
    group::set_stopping(host, false);
    let is_last = |purpose| matches!(purpose, SaveFor::Shutdown(_));
    if snapshots::current(host).is_some_and(is_last) {
        snapshots::cancel(host, Outcome::GivenUp);
    }
    snapshots::take_back(host, is_last);
    snapshots::forget_last_offset(host);
    if ending.waiting.is_empty() {
        tracing::warn!(
            "SIGTERM received but errors trying to shut down the server, check the logs for more information"
        );
    }
    answer_with_error(host, ending.waiting);
    if ending.saves {
        snapshots::release_output(host);
    }
}

/// Tells the cluster, and a successor in the same folder, whether this node is shutting down.
fn set_leaving(host: &mut impl Host, is_leaving: bool) {
    snapshots::own_files::set_stopping(host, is_leaving);
    if !host.core().view.disk.loading || !is_leaving {
        bus::step(host, ClusterEvent::Leaving(is_leaving));
    }
}

fn answer_with_error(host: &mut impl Host, waiting: Vec<Waiting>) {
    for (client, _) in waiting {
        host.answer(client, error_reply(&shutdown::CANNOT_END));
    }
}

// ---- the wait for replicas -------------------------------------------------------------------------------------------

fn begin_leaving(host: &mut impl FirstHost, options: ShutdownOptions, waiting: Option<Waiting>, hands_over: bool) {
    let timeout_ms = if options.now { 0 } else { u64::from(host.core().view.config.shutdown_timeout) * 1000 };
    let now_ms = host.now_ms();
    let handover = hands_over.then(|| Handover::begin(host, timeout_ms));
    let leaves_by = host.core().time.clock.monotonic().plus(timeout_ms.cast_signed());
    let node = host.node_mut();
    node.replication.leaves_by = Some(leaves_by);
    node.persistence.saving.set_shutting_down(true);
    state_mut(host).leaving = Some(Leaving {
        handover,
        options,
        waiting: waiting.into_iter().collect(),
        deadline_ms: now_ms + timeout_ms,
        moves_end_ms: now_ms + timeout_ms / 2,
        place: None,
        is_over: false,
    });
    if !hands_over {
        replication::holds::begin(host, Hold::Leaving);
    }
}

/// Goes on with the handover, if there is one. When it is over, writes stop as in any shutdown.
fn continue_handover(host: &mut impl FirstHost) {
    let own = state_mut(host);
    let Some(leaving) = own.leaving.as_mut().filter(|_| own.ending.is_none()) else { return };
    let Some(mut handover) = leaving.handover else { return };
    let options = ShutdownOptions { failover: false, ..leaving.options };
    let progress = handover.advance(host);
    let Some(leaving) = &mut state_mut(host).leaving else { return };
    if progress == Progress::Pending {
        leaving.handover = Some(handover);
        return;
    }
    (leaving.handover, leaving.options) = (None, options);
    if progress == Progress::Done {
        end_leaving(host, options);
    } else if options.safe && !options.force && !shutdown::may_end(&host.first_core(), options) {
        supervisor::cannot_stop();
        cancel(host);
    } else {
        replication::holds::begin(host, Hold::Leaving);
    }
}

/// Notes the offset that the replicas must reach, now that all cores have stopped writing.
pub fn on_writes_stopped(host: &mut impl FirstHost) {
    let books = &mut host.node_mut().replication;
    let place = books.place_of_data();
    if books.replicas.behind(place).next().is_some() {
        tracing::info!("Waiting for replicas before shutting down.");
        books.replicas.must_be_asked = true;
    }
    if let Some(leaving) = &mut state_mut(host).leaving {
        leaving.place = Some(place);
    }
}

/// Goes on to the end if the replicas have everything, or have had their time.
pub fn leave_if_replicas_follow(host: &mut impl FirstHost) {
    let now_ms = host.now_ms();
    let Some(leaving) = state(host).leaving.as_ref().filter(|leaving| !leaving.is_over && leaving.handover.is_none())
    else {
        return;
    };
    let (is_late, options) = (now_ms >= leaving.deadline_ms, leaving.options);
    let books = &host.node().replication;
    let count = books.replicas.without_readers().count();
    let are_moves_late = is_late || count > 0 && now_ms >= leaving.moves_end_ms;
    if leaving.place.is_none() && are_moves_late && books.hold(Hold::Leaving) == Some(HoldStage::EndsMoves) {
        return replication::holds::stop_writes(host, Hold::Leaving);
    }
    let place = leaving.place.unwrap_or_else(|| books.place_of_data());
    let lagging_count = books.replicas.behind(place).count();
    if !is_late && (leaving.place.is_none() || lagging_count > 0) {
        return;
    }
    for replica in books.replicas.behind(place) {
        let lag = place.saturating_sub(replica.acked.unwrap_or(0));
        tracing::warn!("Lagging replica {} reported offset {lag} behind master", replica.name());
    }
    if count > 0 {
        tracing::info!("{} of {count} replicas are in sync when shutting down.", count - lagging_count);
    }
    end_leaving(host, options);
}

fn end_leaving(host: &mut impl FirstHost, options: ShutdownOptions) {
    // Append-only files may have been switched on meanwhile.
    if !shutdown::may_end(&host.first_core(), options) {
        return cancel(host);
    }
    let Some(leaving) = &mut state_mut(host).leaving else { return };
    leaving.is_over = true;
    let mut waiting = std::mem::take(&mut leaving.waiting).into_iter();
    begin(host, options, waiting.next());
    waiting.for_each(|waiting| begin(host, options, Some(waiting)));
}

// ---- the wait for files ----------------------------------------------------------------------------------------------

fn begin_ending(host: &mut impl FirstHost, options: ShutdownOptions, waiting: Option<Waiting>) {
    if manager::rewrite(host).is_some() {
        manager::cancel_rewrite(host);
        // In case the node goes on after all.
        host.node_mut().persistence.append_only.schedule();
    }
    // A DEBUG RELOAD that has not begun to load leaves the data as they are.
    loading::cancel_reload(host);
    // Half of what is being loaded would replace the file that has all of it.
    let saves = host.core().has_whole_data() && options.save.unwrap_or(!host.core().view.config.save.is_empty());
    snapshots::take_back(host, |purpose| saves || purpose != SaveFor::Foreground);
    host.node_mut().persistence.saving.set_shutting_down(true);
    state_mut(host).ending = Some(Ending { options, saves, waiting: waiting.into_iter().collect(), last_offset: None });
    group::set_stopping(host, true);
    match saves && snapshots::current(host).is_some() {
        true => snapshots::cancel(host, Outcome::GivenUp),
        false => resume(host),
    }
}

/// Goes on with a shutdown that has waited for another snapshot.
pub fn resume(host: &mut impl FirstHost) {
    match state(host).ending {
        Some(Ending { options, saves: true, .. }) => {
            tracing::info!("Saving the final RDB snapshot before exiting.");
            snapshots::register_and_ask(host, SaveFor::Shutdown(options));
        }
        Some(_) if !snapshots::has(host, SaveFor::Foreground) => await_files(host),
        _ => {}
    }
}

/// Lets a shutdown that does not save go on without the snapshots that wait for a half-done script.
fn skip_snapshots_behind_script(host: &mut impl FirstHost) {
    let awaits_others = matches!(state(host).ending, Some(Ending { saves: false, last_offset: None, .. }));
    if awaits_others && host.core().scripting.parked.is_any_script_half_done() && snapshots::has_next(host) {
        snapshots::take_back(host, |_| true);
        resume(host);
    }
}

/// Handles the end of the last snapshot.
pub fn on_saved(host: &mut impl FirstHost, outcome: Outcome) {
    // The SHUTDOWN that has asked for it may have been called off.
    let Some(Ending { options, .. }) = state_mut(host).ending else { return };
    if outcome == Outcome::Failed {
        tracing::warn!("Error trying to save the DB, can't exit.");
    }
    match outcome {
        // That SHUTDOWN was called off, and this is another.
        Outcome::GivenUp => resume(host),
        Outcome::Failed if !options.force => {
            shutdown::log_failure();
            supervisor::cannot_stop();
            cancel(host);
        }
        Outcome::Saved | Outcome::Failed => await_files(host),
    }
}

fn await_files(host: &mut impl FirstHost) {
    let Some(Ending { last_offset, .. }) = state(host).ending else { return };
    let last_offset = last_offset.unwrap_or_else(|| LastOffset::begin(host));
    set_last_offset(host, last_offset);
    manager::end_with_node(host);
    stop_if_files_are_done(host);
}

fn set_last_offset(host: &mut impl Host, last_offset: LastOffset) {
    state_mut(host).ending.iter_mut().for_each(|ending| ending.last_offset = Some(last_offset));
}

/// Stops every core after its turn, if none waits for a file any more.
fn stop_if_files_are_done(host: &mut impl FirstHost) {
    let Some(Ending { options, saves, last_offset: Some(last_offset), .. }) = state_mut(host).ending else { return };
    let last_offset = last_offset.advance(host);
    set_last_offset(host, last_offset);
    if host.is_stopping() || last_offset.is_pending() || group::awaits_replies(host) || !manager::lets_node_end(host) {
        return;
    }
    // Append-only files may have been switched on meanwhile.
    if !options.force && host.core().awaits_base() && !shutdown::may_end(&host.first_core(), options) {
        supervisor::cannot_stop();
        return cancel(host);
    }

    // It cannot be called off any more. systemd would kill a process that says it stops, and then runs on.
    if options.restart_after.is_none() {
        supervisor::stopping();
    }
    last_offset.save(host);
    let have_writes_stopped = state(host).leaving.as_ref().is_some_and(|leaving| leaving.place.is_some());
    if have_writes_stopped && bus::has_clone(host) {
        let digest = manager::open_folder(host).and_then(|folder| digest::at_end(host.core(), folder));
        bus::tell_last_files(host, digest);
    }
    host.node_mut().persistence.saving.set_shutting_down(false);
    manager::release_node(host);
    snapshots::remove_unfinished_file(host);
    let books = &host.node().replication;
    // Writes go on during the final snapshot, but their replies never leave.
    let acknowledged_end = snapshots::last_offset(host).filter(|_| saves).unwrap_or(u64::MAX);
    let data_end = books.upstream.is_none().then(|| books.place_of_data().min(acknowledged_end));
    if let Some(cluster) = host.node_mut().membership() {
        cluster.end(data_end);
    }
    host.stop_node(options);
}
