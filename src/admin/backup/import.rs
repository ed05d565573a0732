//! `slotcore cluster import`: loads the snapshots of a running cluster or server. The source keeps its keys.
//!
//! Each shard of the source has a thread that only reads its link. The main thread does all work on the target. The
//! channel between them is bounded, so a slow target slows the reading down.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

use ratatui::termion::input::TermRead;

use super::completeness::{Completeness, KEEP_ADVICE};
use super::follow::{self, Interrupt};
use super::indexes::Indexes;
use super::layout::{Layout, Shard};
use super::loader::{Loader, Mode, count_keys};
use super::pipeline::Pipeline;
use super::series::Rules;
use super::source::{ACK_INTERVAL, Link, Position, minimum_warnings, request_snapshot};
use super::splitter::{Item, Splitter};
use super::writes::{Applier, Origin};
use super::{expiries, keys};
use crate::admin::arguments::Settings;
use crate::admin::arguments::copy::{LoadOptions, SourceOptions, TlsSide};
use crate::admin::client::{Client, Credentials, HostPort};
use crate::admin::output::{Output, count};
use crate::admin::{Failure, threads};
use crate::base::clock::Clock;
use crate::base::slot::key_slot;
use crate::persistence::rdb::series::has_unknown_rules;

/// Events that wait for the main thread. Each has about `CHUNK_BYTES` at most, or one transaction.
const EVENTS_MAX: usize = 16;
/// The longest that the main thread waits for an event.
const IDLE_INTERVAL: Duration = Duration::from_millis(20);

/// What the thread of a shard reports.
pub enum Event {
    Snapshot(Vec<u8>),
    /// The snapshot is complete, and the writes begin at this position.
    SnapshotEnd(Position),
    /// Whole commands and transactions, and the offset after them.
    Commands {
        commands: Vec<Vec<Vec<u8>>>,
        offset: u64,
    },
    /// The link has broken.
    Interrupted(String),
    /// The link continues with this node.
    Resumed {
        node: HostPort,
        replication_id: String,
    },
    Failed(Failure),
}

/// One shard of the source, as the main thread knows it.
pub struct Feed {
    /// The node that sends the writes.
    pub node: HostPort,
    /// The offset up to which commands are queued for the target.
    pub offset: u64,
    /// The stream in which `offset` counts.
    pub replication_id: String,
    /// False while the link is broken.
    pub is_linked: bool,
    origin: Origin,
    rules: Rules,
    /// `None` once the snapshot is loaded.
    splitter: Option<Splitter>,
    /// The thread reads no writes until this is dropped.
    gate: Option<Sender<()>>,
}

pub struct Import {
    pub loader: Loader,
    pub applier: Applier,
    pub feeds: Vec<Feed>,
    pub source: Layout,
    pub credentials: Credentials,
    pub completeness: Completeness,
    /// Whether the import ends because of the source, and not because of the target or a write.
    has_source_failed: bool,
    events: Receiver<(usize, Event)>,
}

/// Copies the cluster or server behind `from` into the one behind `entry`. With `follows` it then applies the source's
/// writes until a signal arrives.
///
/// # Errors
/// A side is unreachable or refuses, slots of the source move, or a write cannot be applied.
pub fn import(
    entry: &HostPort,
    from: &SourceOptions,
    options: LoadOptions,
    follows: bool,
    settings: &Settings,
    output: &mut Output,
) -> Result<(), Failure> {
    let credentials = source_credentials(from, settings, output)?;
    let mut target_credentials = settings.credentials.clone();
    target_credentials.tls.take_if(|_| from.tls_side == TlsSide::Source);
    let source = Layout::read_at_rest(&from.node, &credentials).map_err(|failure| {
        // The advice in errors names the options for the target.
        let text = failure.text().replace("with -a or in REDISCLI_AUTH", "with --cluster-from-pass");
        let text =
            text.replace("(-a, REDISCLI_AUTH)", "(--cluster-from-pass)").replace("--user", "--cluster-from-user");
        let text = text.replace("leave -a and REDISCLI_AUTH away", "leave --cluster-from-pass away");
        Failure::line(format!("the source: {text}"))
    })?;
    let pipeline = Pipeline::open(entry, &target_credentials, settings.wait)?;
    let mode = if follows { Mode::Follow } else { Mode::Import };
    let mut loader = Loader::new(pipeline, options, Indexes::new(options, source.is_cluster), mode)?;
    check_source(&source, &credentials, &mut loader)?;
    let primaries: Vec<HostPort> = source.shards.iter().map(|shard| shard.primary.clone()).collect();
    if follows {
        minimum_warnings(&primaries, &credentials)?.iter().for_each(|line| output.warning(line));
    }
    loader.shared.indexes.read_peers(&primaries, &credentials)?;
    loader.copy_indexes()?;
    if !follows {
        // A killed `--follow` leaves suspended expiries, also on keys that the source no longer has.
        expiries::resume_all(&mut loader)?;
    }

    // Threads inherit the blocked signals, so this comes first.
    let interrupt = follows.then(Interrupt::catch).transpose()?;
    let mut import = Import::start(loader, source, credentials, follows.then_some(settings.wait))?;
    output.begin(&format!("Copying {} of {} into {entry}", count(import.feeds.len(), "shard"), from.node));
    let Some(interrupt) = interrupt else {
        import.copy(None, output)?;
        let found = import.loader.verify_count()?;
        import.source.confirm(&from.node, &import.credentials)?;
        output.line(&format!("[OK] The count is verified: the target has {}.", keys(found)));
        return Ok(());
    };
    let result = import.copy(Some(&interrupt), output).and_then(|()| import.open_gates());
    let result = result.and_then(|()| follow::follow(&mut import, &interrupt, output));
    let result = result.map_err(|failure| import.explain(failure));
    // Closing the channel ends the threads, so that the source buffers nothing more for them.
    let Import { mut loader, events, .. } = import;
    drop(events);
    output.begin("Restoring the expiries");
    loader.pipeline.reset();
    let resumed = expiries::resume_all(&mut loader)
        .map_err(|failure| format!("keys in the target do not expire until an import is repeated: {}", failure.text()));
    match (result, resumed) {
        (Ok(verdict), Ok(())) => {
            // The target may have restarted since the count, during the scan.
            loader.check_history()?;
            output.line(&verdict);
            Ok(())
        }
        (Err(lines), Ok(())) => {
            output.line("The expiries are restored.");
            Err(Failure::Failed(lines))
        }
        (result, Err(line)) => Err(Failure::Failed(result.err().into_iter().flatten().chain([line]).collect())),
    }
}

fn source_credentials(from: &SourceOptions, settings: &Settings, output: &mut Output) -> Result<Credentials, Failure> {
    const QUESTION: &str = "Password of the source:";
    let password = if !from.asks_password {
        from.password.clone()
    } else {
        let answer = if io::stdin().is_terminal() && io::stdout().is_terminal() {
            let mut out = io::stdout();
            let asked = write!(out, "{QUESTION} ").and_then(|()| out.flush());
            let answer = asked.and_then(|()| io::stdin().read_passwd(&mut out)).ok().flatten();
            output.line("");
            answer
        } else {
            output.question(QUESTION)
        };
        Some(answer.ok_or_else(|| Failure::line("no password was given for the source"))?.into_bytes())
    };
    let tls = settings.credentials.tls.clone().filter(|_| from.tls_side != TlsSide::Target);
    Ok(Credentials { user: from.user.clone(), password, tls, ..Credentials::default() })
}

/// Checks that the source is not the target, and that the target has the source's databases.
fn check_source(source: &Layout, credentials: &Credentials, loader: &mut Loader) -> Result<(), Failure> {
    let targets = loader.pipeline.ask_primaries(&[b"INFO", b"replication"])?;
    for shard in &source.shards {
        let info = Client::connect(&shard.primary, credentials)?.info(&[])?;
        let id_line = format!("master_replid:{}\r\n", info.text("master_replid"));
        if let Some((node, _)) = targets.iter().find(|(_, reply)| reply.text().contains(&id_line)) {
            return Err(Failure::line(format!(
                "the source {} is the target {node}, or replicates with it",
                shard.primary
            )));
        }
        loader.check_databases(info.databases().into_iter().map(|(db, _)| db))?;
    }
    Ok(())
}

impl Feed {
    /// Loads the items that these bytes of the snapshot complete.
    fn load(&mut self, bytes: &[u8], credentials: &Credentials, loader: &mut Loader) -> Result<(), Failure> {
        let slots = &self.origin.slots;
        let splitter = self.splitter.as_mut().expect("a snapshot's bytes come before its end");
        splitter.take(bytes, |item| match item {
            Item::Key(record, format)
                if has_unknown_rules(record.kind, &record.value)
                    && loader.options.target_db(record.db).is_some()
                    && slots.contains(key_slot(&record.key)) =>
            {
                loader.load(&Item::Key(&self.rules.complete(record, &self.node, credentials)?, format), slots)
            }
            item => loader.load(&item, slots),
        })
    }
}

impl Import {
    /// Starts the threads. They follow the writes if `reconnect_limit` says how long a link may be broken.
    fn start(
        loader: Loader,
        source: Layout,
        credentials: Credentials,
        reconnect_limit: Option<Duration>,
    ) -> Result<Import, Failure> {
        let (sender, events) = sync_channel(EVENTS_MAX);
        let completeness = Completeness::new(Clock::read().unix());
        let mut feeds = Vec::new();
        for (index, shard) in source.shards.iter().cloned().enumerate() {
            let (gate, opened) = channel();
            feeds.push(Feed {
                node: shard.primary.clone(),
                offset: 0,
                replication_id: String::new(),
                is_linked: true,
                origin: Origin { slots: shard.slots.clone(), db: 0 },
                splitter: Some(
                    Splitter::new(format!("the snapshot of {}", shard.primary), None)
                        .passing_unknown_rules()
                        .for_loader(),
                ),
                rules: Rules::default(),
                // Writes could overwrite keys that the target had before, so they wait until those are counted.
                gate: (loader.keys_before() > 0).then_some(gate),
            });
            let reader = Reader { index, shard, credentials: credentials.clone(), events: sender.clone() };
            let work = move || {
                if let Err(failure) = reader.run(reconnect_limit, &opened) {
                    let _ = reader.send(Event::Failed(failure));
                }
            };
            threads::spawn("import", work).map_err(|error| Failure::line(format!("cannot start a thread: {error}")))?;
        }
        Ok(Import {
            loader,
            applier: Applier::default(),
            feeds,
            source,
            credentials,
            completeness,
            has_source_failed: false,
            events,
        })
    }

    /// Notes that `failure` is the source's, and returns it.
    pub fn blame_source(&mut self, failure: Failure) -> Failure {
        self.has_source_failed = true;
        failure
    }

    /// Waits until the target has all writes that were queued, and checks that it has lost none.
    ///
    /// # Errors
    /// Those of [`Loader::check_history`].
    pub fn confirm_writes(&mut self) -> Result<(), Failure> {
        self.loader.check_history()?;
        self.completeness.confirm(&self.feeds.iter().map(|feed| feed.offset).collect::<Vec<_>>());
        Ok(())
    }

    /// The lines with which `--follow` fails. If the source has failed, the target gets the writes that are queued, and
    /// the lines say what it has then.
    fn explain(&mut self, failure: Failure) -> Vec<String> {
        if !self.has_source_failed {
            return vec![failure.text()];
        }
        let state = match self.confirm_writes() {
            Err(failure) => failure.text(),
            Ok(()) if self.is_copying() => "the copy was not complete, so the target lacks keys".to_owned(),
            Ok(()) => self.completeness.statement(),
        };
        vec![failure.text(), state, KEEP_ADVICE.to_owned()]
    }

    fn is_copying(&self) -> bool {
        self.feeds.iter().any(|feed| feed.splitter.is_some())
    }

    /// Loads all snapshots.
    fn copy(&mut self, interrupt: Option<&Interrupt>, output: &mut Output) -> Result<(), Failure> {
        while self.is_copying() {
            let stepped = match interrupt.and_then(Interrupt::take) {
                Some(_) => Err(Failure::line("stopped before the copy was complete")),
                None => self.step(output).and_then(|_| self.loader.watch()),
            };
            stepped.inspect_err(|_| self.loader.remove_partial_values())?;
            output.progress(&self.loader.progress());
        }
        self.loader.shared.indexes.note_copied();
        self.refresh_indexes()?;
        self.loader.report(output)
    }

    /// Asks the source for its search indexes, if they may have changed in a way that the streams do not tell.
    fn refresh_indexes(&mut self) -> Result<(), Failure> {
        if self.loader.shared.indexes.is_stale() {
            let nodes: Vec<HostPort> = self.feeds.iter().map(|feed| feed.node.clone()).collect();
            self.loader.shared.indexes.read_peers(&nodes, &self.credentials)?;
        }
        self.loader.copy_indexes()
    }

    /// Checks that all keys of the target came from the source, and lets the writes in. A write that creates a key in
    /// the source would otherwise be merged into the target's own key of that name.
    fn open_gates(&mut self) -> Result<(), Failure> {
        let found = count_keys(&mut self.loader.pipeline)?;
        self.loader.check_history()?;
        let foreign_keys = found.total.saturating_sub(self.loader.tally.sent);
        // Into an empty target, writes have flowed already.
        if self.loader.keys_before() > 0 && foreign_keys > 0 {
            return Err(Failure::line(format!(
                "the target has {} that the source does not have, and that its writes could change; unless \
                 the source has lost them, import into an empty target, or without --follow",
                keys(foreign_keys)
            )));
        }
        self.feeds.iter_mut().for_each(|feed| feed.gate = None);
        Ok(())
    }

    /// Handles the next event. If there is none, sends what is queued and waits a moment. Returns whether an event
    /// came.
    ///
    /// # Errors
    /// A link has failed for good, or those of the loader and the applier.
    pub fn step(&mut self, output: &mut Output) -> Result<bool, Failure> {
        let event = match self.events.try_recv() {
            Ok(event) => Ok(event),
            Err(_) => {
                self.loader.settle()?;
                self.events.recv_timeout(IDLE_INTERVAL)
            }
        };
        let (index, event) = match event {
            Ok(event) => event,
            Err(RecvTimeoutError::Timeout) => return Ok(false),
            Err(RecvTimeoutError::Disconnected) => return Err(Failure::line("all links to the source have ended")),
        };
        let (feed, loader) = (&mut self.feeds[index], &mut self.loader);
        match event {
            Event::Snapshot(bytes) => feed.load(&bytes, &self.credentials, loader)?,
            Event::SnapshotEnd(Position { replication_id, offset }) => {
                let splitter = feed.splitter.take().expect("a snapshot ends once");
                splitter.finish().and_then(|()| splitter.verify_count())?;
                (feed.offset, feed.origin.db) = (offset, splitter.stream_db());
                feed.replication_id = replication_id;
                feed.rules.warning().iter().for_each(|line| output.warning(line));
                // A key that must be sent again has to arrive before the writes to it.
                loader.settle()?;
            }
            Event::Commands { commands, offset } => {
                for words in commands {
                    if let Err(failure) = self.applier.apply(words, &mut feed.origin, loader) {
                        // The target then has exactly the writes before this one.
                        return loader.settle().and(Err(failure));
                    }
                }
                feed.offset = offset;
            }
            Event::Interrupted(line) => {
                output.warning(&format!("{line}; trying to continue"));
                feed.is_linked = false;
            }
            Event::Resumed { node, replication_id } => {
                output.line(&format!("Continuing with {node}, without a new copy."));
                (feed.node, feed.is_linked) = (node, true);
                feed.replication_id = replication_id;
            }
            Event::Failed(failure) => return Err(self.blame_source(failure)),
        }
        self.refresh_indexes()?;
        self.loader.poll().map(|()| true)
    }
}

/// The thread of one shard of the source.
pub struct Reader {
    index: usize,
    pub shard: Shard,
    pub credentials: Credentials,
    events: SyncSender<(usize, Event)>,
}

impl Reader {
    /// Hands an event to the main thread, and waits while that is behind.
    ///
    /// # Errors
    /// The import has ended.
    pub fn send(&self, event: Event) -> Result<(), Failure> {
        self.events.send((self.index, event)).map_err(|_| Failure::line("the import has ended"))
    }

    fn run(&self, reconnect_limit: Option<Duration>, gate: &Receiver<()>) -> Result<(), Failure> {
        let mut link = match reconnect_limit {
            Some(_) => Link::full_sync(&self.shard.primary, &self.credentials, true)?,
            None => request_snapshot(&self.shard, &self.credentials)?,
        };
        link.read_snapshot(|bytes| self.send(Event::Snapshot(bytes.to_vec())))?;
        let Some(reconnect_limit) = reconnect_limit else {
            return self.send(Event::SnapshotEnd(Position { replication_id: String::new(), offset: 0 }));
        };
        link.begin_writes();
        self.send(Event::SnapshotEnd(link.position()))?;
        while gate.recv_timeout(ACK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            link.acknowledge();
        }
        follow::read_writes(self, link, reconnect_limit)
    }
}
