//! The end of the node, by SHUTDOWN or a signal (core 0). It only calls the other features in turn, so it has no machine.
//!
//! ```text
//! `may_end`   the node's data would not be lost with it (`commands::server::shutdown`)
//! `Leaving`   keys that MIGRATE moves arrive, and replicas get everything, for `shutdown-timeout` at most
//! `Ending`    with save points or SAVE: a snapshot, unless data are being loaded. Otherwise a running SAVE ends first
//!             then, when no core waits for an append-only file, every core stops after its turn
//! ```
//!
//! SHUTDOWN ABORT calls it off, and so does a snapshot that cannot be written. Clients that wait get an error, and the
//! node goes on. BGSAVE and BGREWRITEAOF begin anew if they were given up. A SIGINT after another signal ends the process
//! at once.

use std::convert::Infallible;

use super::aof::files;
use super::snapshots::Waiting;
use super::{Feature, loading, replication, snapshots};
use crate::base::core_id::CoreId;
use crate::commands::server::shutdown;
use crate::engine::error::CommandError;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::{SaveFor, ShutdownOptions};
use crate::replication::state::{Hold, HoldStage};
use crate::runtime::process::{self, supervisor};
use crate::runtime::server::CoreServer;
use crate::runtime::server::finish::error_reply;
use crate::runtime::server::message::Message;

/// Core 0's state.
#[derive(Default)]
pub struct ShutdownDriver {
    leaving: Option<Leaving>,
    ending: Option<Ending>,
    /// A signal with this name has come while the first base of the append-only files was being named.
    signalled: Option<(&'static str, ShutdownOptions)>,
}

/// The wait for keys that move, and for replicas. Writes wait only for the replicas.
struct Leaving {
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
    awaits_files: bool,
}

impl Feature for ShutdownDriver {
    type Message = Infallible;

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        if state(requests).ending.is_some() {
            stop_if_files_are_done(requests);
        }
        if state(requests).leaving.is_some() {
            leave_if_replicas_follow(requests);
        }
        false
    }
}

fn state(requests: &mut CoreServer) -> &mut ShutdownDriver {
    &mut requests.features.shutdown
}

/// Whether the node is about to end, and no longer waits for replicas.
#[inline]
pub fn is_under_way(requests: &CoreServer) -> bool {
    requests.features.shutdown.ending.is_some()
}

/// Whether the node is about to end, or waits for replicas to do so.
pub fn is_asked(requests: &CoreServer) -> bool {
    is_under_way(requests) || requests.features.shutdown.leaving.is_some()
}

// ---- signals ---------------------------------------------------------------------------------------------------------

/// SIGINT or SIGTERM has come.
pub fn signalled(requests: &mut CoreServer, is_interrupt: bool) {
    if loading::is_under_way(requests) {
        // While data are loaded, there are no changes that must be saved.
        tracing::warn!("Received shutdown signal during loading, exiting now.");
        process::exit(0);
    }
    let is_second =
        state(requests).signalled.is_some() || requests.core.node().persistence.saving.is_ending_by_signal();
    if is_interrupt && is_second {
        tracing::warn!("You insist... exiting now.");
        snapshots::remove_unfinished_file(requests);
        process::exit(1);
    }
    let config = &requests.core.config;
    let (name, options) = match is_interrupt {
        true => ("SIGINT", config.shutdown_on_sigint),
        false => ("SIGTERM", config.shutdown_on_sigterm),
    };
    tracing::warn!("Received {name} scheduling shutdown...");
    end_by_signal(requests, name, shutdown::by_signal(options));
}

/// A job on the folder of append-only files has ended.
pub fn folder_job_ended(requests: &mut CoreServer) {
    if let Some((name, options)) = state(requests).signalled.take() {
        end_by_signal(requests, name, options);
    }
}

/// The node does not end before it has its first append-only files. A signal that comes while their base is being named
/// waits for that, because the operator may have seen the manifest already.
fn end_by_signal(requests: &mut CoreServer, name: &'static str, options: ShutdownOptions) {
    if files::is_naming_base(requests) && !options.force && requests.core.awaits_base() {
        state(requests).signalled = Some((name, options));
    } else if shutdown::may_end(&mut requests.core, options) {
        begin(requests, options, None);
        requests.core.node().persistence.saving.signalled();
    } else {
        tracing::warn!(
            "{name} received but errors trying to shut down the server, check the logs for more information"
        );
        supervisor::cannot_stop();
    }
}

// ---- beginning and calling off ---------------------------------------------------------------------------------------

/// Ends the node, once its replicas and its files have the data.
pub fn begin(requests: &mut CoreServer, options: ShutdownOptions, waiting: Option<Waiting>) {
    if let Some(ending) = &mut state(requests).ending {
        return ending.waiting.extend(waiting);
    }
    // Replies and files wait for these, and a script may have no end.
    replication::stream::apply_now(requests);
    requests.do_put_off();
    requests.send_to_others(|| Message::DoPutOff);
    let may_wait = requests.core.config.shutdown_timeout > 0 && requests.core.node().replication.upstream.is_none();
    match &mut state(requests).leaving {
        Some(leaving) if !options.now && !leaving.is_over => leaving.waiting.extend(waiting),
        None if !options.now && may_wait => begin_leaving(requests, options, waiting),
        _ => begin_ending(requests, options, waiting),
    }
}

/// SHUTDOWN ABORT, or the data could not be saved: the node goes on.
pub fn call_off(requests: &mut CoreServer) {
    if let Some(leaving) = state(requests).leaving.take() {
        let node = requests.core.node();
        node.persistence.saving.set_shutting_down(false);
        node.replication.leaves_by = None;
        replication::holds::release(requests, Hold::Leaving);
        answer_with_error(requests, leaving.waiting);
    }
    let Some(ending) = state(requests).ending.take() else { return };
    requests.core.node().persistence.saving.set_shutting_down(false);
    files::release_node(requests);
    let is_last = |purpose| matches!(purpose, SaveFor::Shutdown(_));
    if snapshots::current(requests).is_some_and(is_last) {
        snapshots::give_up(requests, Outcome::GivenUp);
    }
    snapshots::take_back(requests, is_last);
    if ending.waiting.is_empty() {
        tracing::warn!(
            "SIGTERM received but errors trying to shut down the server, check the logs for more information"
        );
    }
    answer_with_error(requests, ending.waiting);
    if ending.saves {
        snapshots::release_output(requests);
    }
}

fn answer_with_error(requests: &mut CoreServer, waiting: Vec<Waiting>) {
    for (client, _) in waiting {
        requests.answer(client, error_reply(&CommandError::text_static("ERR Errors trying to SHUTDOWN. Check logs.")));
    }
}

// ---- the wait for replicas -------------------------------------------------------------------------------------------

fn begin_leaving(requests: &mut CoreServer, options: ShutdownOptions, waiting: Option<Waiting>) {
    let (now_ms, timeout_ms) = (requests.now_ms(), u64::from(requests.core.config.shutdown_timeout) * 1000);
    let leaves_by = requests.core.clock.unix().plus(timeout_ms.cast_signed());
    let node = requests.core.node();
    node.replication.leaves_by = Some(leaves_by);
    node.persistence.saving.set_shutting_down(true);
    state(requests).leaving = Some(Leaving {
        options,
        waiting: waiting.into_iter().collect(),
        deadline_ms: now_ms + timeout_ms,
        moves_end_ms: now_ms + timeout_ms / 2,
        place: None,
        is_over: false,
    });
    replication::holds::begin(requests, Hold::Leaving);
}

/// No keys move any more. Returns true if writes must wait now. A node without replicas ends at once instead.
pub fn moves_have_ended(requests: &mut CoreServer) -> bool {
    // What other cores have acknowledged may still be on its way to the log, so a replica's offset says nothing yet.
    let has_replicas = !requests.core.node().replication.replicas.list.is_empty();
    if !has_replicas {
        writes_have_stopped(requests);
        leave_if_replicas_follow(requests);
    }
    has_replicas
}

/// All cores have stopped writing, and the log has what they have written.
pub fn writes_have_stopped(requests: &mut CoreServer) {
    let books = &mut requests.core.node().replication;
    let place = books.place_of_data();
    if books.replicas.behind(place).next().is_some() {
        tracing::info!("Waiting for replicas before shutting down.");
        books.replicas.must_be_asked = true;
    }
    if let Some(leaving) = &mut state(requests).leaving {
        leaving.place = Some(place);
    }
}

/// Goes on to the end if the replicas have everything, or have had their time.
pub fn leave_if_replicas_follow(requests: &mut CoreServer) {
    let now_ms = requests.now_ms();
    let Some(leaving) = requests.features.shutdown.leaving.as_ref().filter(|leaving| !leaving.is_over) else { return };
    let (is_late, options) = (now_ms >= leaving.deadline_ms, leaving.options);
    let books = &requests.core.node().replication;
    let count = books.replicas.list.len();
    let are_moves_late = is_late || count > 0 && now_ms >= leaving.moves_end_ms;
    if leaving.place.is_none() && are_moves_late && books.hold(Hold::Leaving) == Some(HoldStage::EndsMoves) {
        return replication::holds::stop_writes(requests, Hold::Leaving);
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
    // Append-only files may have been switched on meanwhile.
    if !shutdown::may_end(&mut requests.core, options) {
        return call_off(requests);
    }
    let Some(leaving) = &mut state(requests).leaving else { return };
    leaving.is_over = true;
    let mut waiting = std::mem::take(&mut leaving.waiting).into_iter();
    begin(requests, options, waiting.next());
    waiting.for_each(|waiting| begin(requests, options, Some(waiting)));
}

// ---- the wait for files ----------------------------------------------------------------------------------------------

fn begin_ending(requests: &mut CoreServer, options: ShutdownOptions, waiting: Option<Waiting>) {
    if files::rewrite(requests).is_some() {
        files::give_up_rewrite(requests);
        // In case the node goes on after all.
        requests.core.node().persistence.append_only.schedule();
    }
    // A DEBUG RELOAD that has not begun to load leaves the data as they are.
    loading::call_reload_off(requests);
    // Half of what is being loaded would replace the file that has all of it.
    let saves = requests.core.has_whole_data() && options.save.unwrap_or(!requests.core.config.save.is_empty());
    snapshots::take_back(requests, |purpose| saves || purpose != SaveFor::Foreground);
    requests.core.node().persistence.saving.set_shutting_down(true);
    state(requests).ending =
        Some(Ending { options, saves, waiting: waiting.into_iter().collect(), awaits_files: false });
    match saves && snapshots::current(requests).is_some() {
        true => snapshots::give_up(requests, Outcome::GivenUp),
        false => go_on(requests),
    }
}

/// Nothing is in the way of the last snapshot, if the node is to end.
pub fn go_on(requests: &mut CoreServer) {
    match requests.features.shutdown.ending {
        Some(Ending { options, saves: true, .. }) => {
            tracing::info!("Saving the final RDB snapshot before exiting.");
            snapshots::register_and_ask(requests, SaveFor::Shutdown(options));
        }
        Some(_) if !snapshots::has(requests, SaveFor::Foreground) => await_files(requests),
        _ => {}
    }
}

/// The last snapshot has ended.
pub fn saved(requests: &mut CoreServer, outcome: Outcome) {
    // The SHUTDOWN that has asked for it may have been called off.
    let Some(Ending { options, .. }) = state(requests).ending else { return };
    if outcome == Outcome::Failed {
        tracing::warn!("Error trying to save the DB, can't exit.");
    }
    match outcome {
        // That SHUTDOWN was called off, and this is another.
        Outcome::GivenUp => go_on(requests),
        Outcome::Failed if !options.force => {
            shutdown::log_failure();
            supervisor::cannot_stop();
            call_off(requests);
        }
        Outcome::Saved | Outcome::Failed => await_files(requests),
    }
}

fn await_files(requests: &mut CoreServer) {
    let Some(ending) = &mut state(requests).ending else { return };
    ending.awaits_files = true;
    files::end_with_node(requests);
    stop_if_files_are_done(requests);
}

/// Stops every core after its turn, if none waits for a file any more.
fn stop_if_files_are_done(requests: &mut CoreServer) {
    let Some(Ending { options, awaits_files: true, .. }) = state(requests).ending else { return };
    if requests.stopped.is_some() || !files::lets_node_end(requests) {
        return;
    }
    // Append-only files may have been switched on meanwhile.
    if !options.force && requests.core.awaits_base() && !shutdown::may_end(&mut requests.core, options) {
        supervisor::cannot_stop();
        return call_off(requests);
    }
    assert!(requests.core.id == CoreId::FIRST, "core 0 ends the node");
    // It cannot be called off any more.
    supervisor::stopping();
    requests.core.node().persistence.saving.set_shutting_down(false);
    files::release_node(requests);
    snapshots::remove_unfinished_file(requests);
    if let Ok(cluster) = requests.core.node().cluster() {
        cluster.end();
    }
    requests.send_to_others(|| Message::Stop);
    requests.stopped = Some(Some(options));
}
