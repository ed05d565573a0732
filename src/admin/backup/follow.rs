//! `import --follow` after the copy: reads the source's writes, reports the lag, and verifies the count at the end.

use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use super::import::{Event, Import, Reader};
use super::layout::Layout;
use super::loader::count_keys;
use super::probe::{Probe, SLOTS_HAVE_MOVED, Sources, lag_bytes};
use super::source::{Link, Position};
use super::{CHUNK_BYTES, keys};
use crate::admin::Failure;
use crate::admin::client::{Client, HostPort, Trouble, TroubleKind};
use crate::admin::monitor::Info;
use crate::admin::output::Output;

/// Between two measurements of the lag.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A measurement holds the writes up, and takes long where the nodes are busy. So while writes arrive, they get this
/// many times as long before the next one.
const WRITING_FACTOR: u32 = 10;
/// How long the end waits for the source's nodes to answer, and to agree after a failover.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(2);
/// How long the end applies the writes that have arrived, if the source does not answer.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);
/// The least time between two lines that say that the lag is zero.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the end looks for a moment at which both sides have the same writes and the same count.
const VERIFY_ATTEMPTS: usize = 10;
const VERIFY_INTERVAL: Duration = Duration::from_millis(50);

/// The signals with which the user finishes an import.
const FINISHING: [Signal; 2] = [Signal::SIGINT, Signal::SIGTERM];
/// These end an import with an error. They are caught so that it still restores the expiries.
const ABORTING: [Signal; 2] = [Signal::SIGHUP, Signal::SIGQUIT];

/// The signals that end an import, as something to poll.
pub struct Interrupt {
    pending: SignalFd,
}

impl Interrupt {
    /// Blocks the signals in this thread, and in those that it starts later.
    ///
    /// # Errors
    /// No more file descriptors.
    pub fn catch() -> Result<Interrupt, Failure> {
        // A blocked signal arrives even if it is ignored, which would defeat `nohup`.
        let aborting = ABORTING.into_iter().filter(|signal| !is_ignored(*signal));
        let signals: SigSet = FINISHING.into_iter().chain(aborting).collect();
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let pending = signals.thread_block().and_then(|()| SignalFd::with_flags(&signals, flags));
        Ok(Interrupt { pending: pending.map_err(|error| Failure::line(format!("cannot catch signals: {error}")))? })
    }

    /// Returns a signal that has arrived. A further SIGINT or SIGTERM then ends the process at once. A further SIGHUP
    /// does not, since a terminal that closes may send two.
    pub fn take(&self) -> Option<Signal> {
        let arrived = self.pending.read_signal().ok().flatten()?;
        let _ = SigSet::from_iter(FINISHING).thread_unblock();
        Signal::try_from(arrived.ssi_signo.cast_signed()).ok()
    }
}

/// Whether the process was started with this signal ignored.
#[allow(unsafe_code)]
fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only fills in the present one.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal as libc::c_int, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Applies writes until a signal arrives, and then those that the source has run by then. Returns the last line to
/// print.
///
/// # Errors
/// A write cannot be applied, a link cannot continue, slots of the source move, the target may have lost writes, the signal is SIGHUP or
/// SIGQUIT, or the counts differ or cannot be compared.
pub fn follow(import: &mut Import, interrupt: &Interrupt, output: &mut Output) -> Result<String, Failure> {
    check_slots(import)?;
    output
        .line("The copy is complete. To finish, stop the writes to the source, then send SIGINT (Ctrl-C) or SIGTERM.");
    output.begin("Following");
    let (mut probe, mut probed_at, mut probe_time) = (Probe::default(), Instant::now(), Duration::ZERO);
    // The number of writes at the last line that said that the lag is zero, and its time.
    let mut announced: Option<(u64, Instant)> = None;
    let signal = loop {
        if let Some(signal) = interrupt.take() {
            break signal;
        }
        let writing_time = if import.step(output)? { probe_time * WRITING_FACTOR } else { Duration::ZERO };
        if probed_at.elapsed() < PROBE_INTERVAL.max(writing_time) {
            continue;
        }
        import.loader.settle()?;
        let (writes, begun) = (import.applier.writes, Instant::now());
        import.confirm_writes()?;
        match probe.read(import)?.map(|infos| lag_bytes(import, &infos)) {
            Ok(0) if announced.is_some_and(|(then, at)| then == writes || at.elapsed() < ANNOUNCE_INTERVAL) => {}
            Ok(0) => {
                output.line(&format!("The lag is zero, after {writes} writes."));
                announced = Some((writes, Instant::now()));
            }
            Ok(bytes) => output.progress(&format!("{writes} writes applied, the lag is {bytes} bytes")),
            Err(why) => output.progress(&format!("{writes} writes applied, the lag is unknown: {why}")),
        }
        (probed_at, probe_time) = (Instant::now(), begun.elapsed());
    };
    if ABORTING.contains(&signal) {
        import.loader.settle()?;
        return Err(Failure::line(format!("stopped by {signal}; the target lacks the source's later writes")));
    }
    output.begin("Applying the last writes");
    let verdict = verify(import, &mut probe, output)?;
    check_slots(import).map(|()| verdict)
}

/// Catches up with the source, and compares the counts at a moment at which no write is on its way.
fn verify(import: &mut Import, probe: &mut Probe, output: &mut Output) -> Result<String, Failure> {
    let mut mismatch = None;
    for _ in 0..VERIFY_ATTEMPTS {
        catch_up(import, probe, output)?;
        let (writes, found) = (import.applier.writes, count_keys(&mut import.loader.pipeline)?);
        import.loader.check_history()?;
        let infos = catch_up(import, probe, output)?;
        // Offsets would not tell this, since PUBLISH, PING and writes to other databases also move them.
        if import.applier.writes == writes {
            let databases = infos.iter().flat_map(Info::databases);
            let copied = databases.filter(|(db, _)| import.loader.options.target_db(*db).is_some());
            let expected = copied.fold(0_u64, |sum, (_, keys)| sum.saturating_add(keys));
            // The source's stray keys may have been deleted since they were counted.
            let least = expected.saturating_sub(import.loader.tally.stray);
            let (is_equal, found) = ((least..=expected).contains(&found.total), keys(found.total));
            if is_equal {
                return Ok(format!(
                    "[OK] The count is verified: the target has {found} and the source {expected}, after {writes} \
                     writes."
                ));
            }
            mismatch = Some(format!(
                "the target has {found}, but the source has {expected}: the target has lost keys, or other clients \
                 write to it"
            ));
        }
        std::thread::sleep(VERIFY_INTERVAL);
    }
    Err(Failure::line(mismatch.unwrap_or_else(|| {
        format!(
            "the source still gets writes, so the count cannot be verified; the target has the first {} and lacks the \
             later ones",
            import.applier.writes
        )
    })))
}

/// Reads the sources' INFO, applies all writes that they had run by then, and returns that INFO.
fn catch_up(import: &mut Import, probe: &mut Probe, output: &mut Output) -> Result<Vec<Info>, Failure> {
    let begun = Instant::now();
    let sources: Sources = loop {
        match probe.read(import)? {
            Err(_) if begun.elapsed() < AGREEMENT_LIMIT => _ = import.step(output)?,
            sources => break sources,
        }
    };
    while sources.as_ref().is_ok_and(|infos| lag_bytes(import, infos) > 0) {
        import.step(output)?;
    }
    while sources.is_err() && begun.elapsed() < DRAIN_LIMIT && import.step(output)? {}
    import.loader.settle()?;
    sources.map_err(|why| import.blame_source(Failure::line(format!("the target may lack the last writes: {why}"))))
}

/// Checks that the source's slots have stayed in their shards, and that none is about to leave.
fn check_slots(import: &mut Import) -> Result<(), Failure> {
    let Some(feed) = import.feeds.first().filter(|_| import.source.is_cluster) else { return Ok(()) };
    let failure = match Layout::read_at_rest(&feed.node, &import.credentials) {
        Ok(layout) if layout.has_same_slots(&import.source) => return Ok(()),
        Ok(_) => Failure::line(SLOTS_HAVE_MOVED),
        Err(failure) => failure,
    };
    Err(import.blame_source(failure))
}

/// Hands the writes of one shard to the main thread, until that ends. A broken link continues where it broke.
///
/// # Errors
/// The link cannot continue within `reconnect_limit`, or the import has ended.
pub fn read_writes(reader: &Reader, mut link: Link, reconnect_limit: Duration) -> Result<(), Failure> {
    loop {
        let position = link.position();
        match read_commands(&mut link) {
            Ok(commands) => reader.send(Event::Commands { commands, offset: link.offset() })?,
            Err(trouble) if matches!(trouble.kind, TroubleKind::NotRedis) => {
                return Err(Failure::line(format!(
                    "{} has sent a damaged command, or an argument above 512 MB",
                    link.node
                )));
            }
            Err(trouble) => {
                reader.send(Event::Interrupted(trouble.to_string()))?;
                link = reconnect(reader, &position, reconnect_limit)?;
                let replication_id = link.position().replication_id;
                reader.send(Event::Resumed { node: link.node.clone(), replication_id })?;
            }
        }
    }
}

/// Waits for a command, and adds those that have arrived with it. Never ends inside of a transaction.
fn read_commands(link: &mut Link) -> Result<Vec<Vec<Vec<u8>>>, Trouble> {
    let (start, mut commands, mut is_in_transaction) = (link.offset(), Vec::new(), false);
    loop {
        let words = link.read_command()?;
        let is = |name: &[u8]| words.first().is_some_and(|own| own.eq_ignore_ascii_case(name));
        is_in_transaction = is(b"MULTI") || is_in_transaction && !is(b"EXEC");
        commands.push(words);
        if !is_in_transaction && (!link.has_more() || link.offset() - start >= CHUNK_BYTES as u64) {
            return Ok(commands);
        }
    }
}

/// Finds the node of the shard that continues the stream at `position`. After a failover, that is a former replica.
fn reconnect(reader: &Reader, position: &Position, limit: Duration) -> Result<Link, Failure> {
    let (shard, begun) = (&reader.shard, Instant::now());
    let lost = |why: String| Failure::line(format!("the source is lost: {why}"));
    loop {
        let mut last_trouble = None;
        for node in [&shard.primary].into_iter().chain(&shard.replicas) {
            match can_continue(node, reader, position)
                .and_then(|can| can.then(|| Link::resume(node, &reader.credentials, position)).transpose())
            {
                Ok(Some(Some(link))) => return Ok(link),
                Ok(Some(None)) => {
                    return Err(Failure::line(format!(
                        "{node} no longer has the missed writes, so its repl-backlog-size may be too small"
                    )));
                }
                Ok(None) => {}
                Err(trouble) => last_trouble = Some(trouble),
            }
        }
        match last_trouble {
            Some(trouble) if begun.elapsed() >= limit => return Err(lost(trouble.to_string())),
            None if shard.replicas.is_empty() || begun.elapsed() >= limit => {
                return Err(lost(format!("{} has restarted or has other data now", shard.primary)));
            }
            _ => std::thread::sleep(RECONNECT_INTERVAL),
        }
    }
}

/// Whether `node` knows the stream of `position`, and is not a mere replica of the shard. Any other node would answer
/// PSYNC with a needless snapshot, or report a lag that is not the primary's.
fn can_continue(node: &HostPort, reader: &Reader, position: &Position) -> Result<bool, Trouble> {
    let info = Client::connect(node, &reader.credentials)?.info(&[])?;
    let knows = ["master_replid", "master_replid2"].iter().any(|field| info.text(field) == position.replication_id);
    // The user may have named a standalone replica as the source.
    Ok(knows && (!info.is_replica() || reader.shard.replicas.is_empty()))
}
