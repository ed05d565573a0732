//! Asks one address for its state once a second, on a thread of its own. A node that does not answer holds up only its
//! own thread.
//!
//! All pollers ask at the start of the same seconds, so that the offsets of a primary and its replicas can be compared.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use super::info::{Counters, Info};
use super::model::{Judgement, Stats};
use super::moves::{MoveReader, NodeMoves};
use super::setup::{Setup, SetupReader};
use super::text::printable;
use super::verdict;
use crate::admin::client::{Client, Credentials, HostPort, Trouble};
use crate::admin::threads;
use crate::admin::topology::View;

const CONNECT_LIMIT: Duration = Duration::from_secs(2);
pub const REPLY_LIMIT: Duration = Duration::from_secs(2);
/// For each step of finding out why a node is silent.
const PROBE_LIMIT: Duration = Duration::from_millis(500);

/// What a node has said in one second.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Seconds since the monitor has started.
    pub second: u64,
    pub info: Info,
    pub stats: Stats,
    pub verdict: Judgement,
    /// `None` without cluster mode, and from a node that refuses CLUSTER NODES while it loads.
    pub view: Option<View>,
    pub moves: NodeMoves,
    /// [`Session::poll`] leaves it empty.
    pub setup: Setup,
}

impl Report {
    /// Asks for the setup of the node that has given this report. `client` may be broken afterwards.
    pub fn with_setup(self, reader: &mut SetupReader, client: &mut Client) -> Report {
        let is_shard_primary = self.view.as_ref().is_some_and(|view| !view.myself().is_replica);
        Report { setup: reader.read(client, &self.info, is_shard_primary), ..self }
    }
}

/// Why a poll has brought no report.
#[derive(Clone, Debug)]
pub struct Problem {
    /// A sentence that is safe to show.
    pub text: String,
    /// What the node's refusal says about it, if anything.
    pub verdict: Option<Judgement>,
}

impl From<String> for Problem {
    fn from(text: String) -> Problem {
        Problem { text, verdict: None }
    }
}

impl From<Trouble> for Problem {
    fn from(trouble: Trouble) -> Problem {
        Problem {
            text: printable(trouble.to_string().as_bytes()),
            verdict: trouble.reply().and_then(verdict::of_refusal),
        }
    }
}

/// The result of one poll.
pub type Outcome = Result<Report, Problem>;

/// Polls until it is dropped.
#[derive(Debug)]
pub struct Poller {
    _stop: Sender<()>,
}

impl Poller {
    /// Starts the thread, which sends each outcome to `outcomes`.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(source: Source, outcomes: Sender<(HostPort, Outcome)>) -> std::io::Result<Poller> {
        let (stop, stopped) = mpsc::channel();
        threads::spawn("poller", move || source.run(&stopped, &outcomes))?;
        Ok(Poller { _stop: stop })
    }
}

/// One address, with the connection to it.
#[derive(Debug)]
pub struct Source {
    address: HostPort,
    credentials: Credentials,
    /// The start of the monitor.
    started: Instant,
    connection: Option<(Client, Session)>,
    /// It outlasts a connection, so that a listing which has taken too long is not asked for again at once.
    setup: SetupReader,
}

/// What holds only for one connection, since the next one may lead to another process.
#[derive(Debug, Default)]
pub struct Session {
    pings: u64,
    earlier: Option<(Instant, Counters)>,
    moves: MoveReader,
    judge: verdict::Judge,
}

impl Source {
    /// Does not connect yet.
    pub fn new(address: HostPort, credentials: Credentials, started: Instant) -> Source {
        Source { address, credentials, started, connection: None, setup: SetupReader::default() }
    }

    fn run(mut self, stopped: &Receiver<()>, outcomes: &Sender<(HostPort, Outcome)>) {
        loop {
            let outcome = self.poll();
            let to_next_second = Duration::from_secs(1) - Duration::new(0, self.started.elapsed().subsec_nanos());
            if outcomes.send((self.address.clone(), outcome)).is_err()
                || stopped.recv_timeout(to_next_second) != Err(RecvTimeoutError::Timeout)
            {
                return;
            }
        }
    }

    /// Asks the node once, and connects first if necessary. Blocks for a few seconds at most.
    ///
    /// # Errors
    /// The node does not answer, or refuses the password, INFO or CLUSTER NODES.
    pub fn poll(&mut self) -> Outcome {
        self.ask().map_err(|trouble| match trouble.is_silence().then(|| self.probe_pause()).flatten() {
            Some(paused) => Problem {
                text: format!("{} holds all requests, as under CLIENT PAUSE", self.address),
                verdict: Some(paused),
            },
            None => trouble.into(),
        })
    }

    fn probe_pause(&self) -> Option<Judgement> {
        let anonymous = Credentials { tls: self.credentials.tls.clone(), ..Credentials::default() };
        verdict::of_silence(|| Client::connect_within(&self.address, &anonymous, PROBE_LIMIT, PROBE_LIMIT).ok())
    }

    fn ask(&mut self) -> Result<Report, Trouble> {
        let (mut client, mut session) = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let client = Client::connect_within(&self.address, &self.credentials, CONNECT_LIMIT, REPLY_LIMIT)?;
                (client, Session::default())
            }
        };
        let report = session.poll(&mut client, self.started.elapsed().as_secs())?;
        let report = report.with_setup(&mut self.setup, &mut client);
        self.connection = (!client.is_broken()).then_some((client, session));
        Ok(report)
    }
}

impl Session {
    /// Asks the node once.
    ///
    /// # Errors
    /// The node does not answer, or refuses INFO or CLUSTER NODES.
    pub fn poll(&mut self, client: &mut Client, second: u64) -> Result<Report, Trouble> {
        let sent = Instant::now();
        // An error, such as LOADING or NOPERM, takes a round trip as well, but is not counted as a call.
        let pong = client.raw(&[b"PING"])?;
        self.pings += u64::from(pong.bytes() == b"PONG");
        let asked = Instant::now();
        client.send_words(&[b"INFO", b"all"])?;
        let info = Info::parse(client.receive_reply("INFO")?.bytes());
        let (mut stats, counters) = (info.stats(), info.counters(self.pings));
        stats.load.ping_us = Some((asked - sent).as_secs_f64() * 1e6);
        if let Some((then, earlier)) = self.earlier.replace((asked, counters)) {
            counters.add_rates(&earlier, (asked - then).as_secs_f64(), &mut stats);
        }
        // After a start, a node that loads knows only what its nodes.conf says.
        let view = if info.is_set("cluster_enabled") && !info.is_set("loading") { read_view(client)? } else { None };
        let moves = match &view {
            Some(view) if !info.is_replica() => self.moves.read(client, &info, view.myself())?,
            _ => NodeMoves::default(),
        };
        if view.is_some() && info.server().0 == "slotcore" {
            stats.bus = self.judge.cluster_info(client)?.bus_authentication();
        }
        let verdict = self.judge.judge(client, &pong, &info, view.as_ref())?;
        Ok(Report { second, info, stats, verdict, view, moves, setup: Setup::default() })
    }
}

fn read_view(client: &mut Client) -> Result<Option<View>, Trouble> {
    match client.view_at_once() {
        Err(trouble) if trouble.is_loading() => Ok(None),
        view => view.map(Some),
    }
}
