//! A replication link to one shard: its snapshot, and then its writes.
//!
//! The link announces that it only reads, so slotcore never counts it as a replica, and never waits for it. Other servers
//! ignore that. For them it announces no port and always acknowledges offset 0. That keeps it open, and no failover can choose it.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use super::CHUNK_BYTES;
use super::early_writes::EarlyWrites;
use super::layout::Shard;
use crate::admin::Failure;
use crate::admin::client::{Client, Credentials, HostPort, Trouble, TroubleKind};
use crate::admin::monitor::Info;
use crate::admin::names::Names;
use crate::admin::reply::read_reply;
use crate::admin::stream::Stream;
use crate::replication::payload::{Form, Payload, Taken};
use crate::resp::write_request;

/// A source that sends nothing for this long is gone. It is the default of `repl-timeout`.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);
/// Between two acknowledgements, and the longest that one read blocks.
pub const ACK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a replica may take to reach the offset that its primary had.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(3);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
const LINE_BYTES_MAX: u64 = 1024;
/// Options of REPLCONF: for a snapshot alone, and for one that may come beside the writes (`replication::second_channel`).
const RDB_ONLY: &str = "rdb-only 1";
const TAKES_SECOND: &str = "capa rdb-channel-repl";
/// Options of REPLCONF for every link. Servers ignore the capabilities that they do not know.
const CAPABILITIES: &str = "capa eof capa psync2 capa field-expiry capa only-reads";
/// The first release of slotcore that knows `capa only-reads`.
const KNOWS_READERS_SINCE: [u64; 2] = [0, 17];

/// A place in a primary's stream of writes.
#[derive(Clone, Debug)]
pub struct Position {
    pub replication_id: String,
    /// Bytes of the stream before this place.
    pub offset: u64,
}

pub struct Link {
    pub node: HostPort,
    reader: BufReader<Socket>,
    /// Where the stream of writes begins.
    start: Position,
    /// The value of `consumed_bytes` at that place.
    start_bytes: u64,
    /// While `reader` has the second connection, for the snapshot: the first one.
    early: Option<EarlyWrites>,
}

impl Link {
    /// Asks `node` for a snapshot, and with `follows` for the writes after it.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn full_sync(node: &HostPort, credentials: &Credentials, follows: bool) -> Result<Link, Trouble> {
        let options = if follows { TAKES_SECOND } else { RDB_ONLY };
        let (first, reply) = Link::psync(node, credentials, options, "?", "-1")?;
        let (mut link, reply) = match reply.strip_prefix("+RDBCHANNELSYNC ") {
            Some(id) => {
                Link::open_second(first, credentials, id).or_else(|_| Link::psync(node, credentials, "", "?", "-1"))?
            }
            None => (first, reply),
        };
        let position = reply.strip_prefix("+FULLRESYNC ").and_then(|rest| {
            let (id, offset) = rest.split_once(' ')?;
            Some(Position { replication_id: id.to_owned(), offset: offset.parse().ok()? })
        });
        link.start = position.ok_or_else(|| link.trouble(TroubleKind::NotRedis))?;
        Ok(link)
    }

    /// Asks `node` for the writes after `position`. Returns `None` if its backlog does not have them.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn resume(node: &HostPort, credentials: &Credentials, position: &Position) -> Result<Option<Link>, Trouble> {
        let first_missing = position.offset.saturating_add(1).to_string();
        let (mut link, reply) = Link::psync(node, credentials, "", &position.replication_id, &first_missing)?;
        let Some(new_id) = reply.strip_prefix("+CONTINUE").map(str::trim) else { return Ok(None) };
        link.start = position.clone();
        if !new_id.is_empty() {
            new_id.clone_into(&mut link.start.replication_id);
        }
        link.begin_writes();
        Ok(Some(link))
    }

    /// Asks for the snapshot over a second connection. `client_id` is that of the first one, which brings the writes meanwhile.
    fn open_second(first: Link, credentials: &Credentials, client_id: &str) -> Result<(Link, String), Trouble> {
        let options = format!("{RDB_ONLY} rdb-channel 1 main-ch-client-id {client_id}");
        let (mut second, reply) = Link::psync(&first.node, credentials, &options, "?", "-1")?;
        let Input::Direct(stream) = first.reader.into_inner().input else { unreachable!("the link is new") };
        second.early = Some(EarlyWrites::begin(stream).map_err(|error| second.broken(error))?);
        Ok((second, reply))
    }

    /// Sends REPLCONF with these `options` too, and PSYNC. Returns the reply to that unless it is an error.
    fn psync(
        node: &HostPort,
        credentials: &Credentials,
        options: &str,
        id: &str,
        offset: &str,
    ) -> Result<(Link, String), Trouble> {
        let mut client = Client::connect(node, credentials)?;
        // Old servers refuse options that they do not know, and PSYNC works without them.
        for options in [options, CAPABILITIES].into_iter().filter(|options| !options.is_empty()) {
            client.raw(&Vec::from_iter(["REPLCONF"].into_iter().chain(options.split(' ')).map(str::as_bytes)))?;
        }
        // Valkey 9 otherwise uses an older format, and breaks the transfer off at a value that does not fit it.
        client.raw(&[b"REPLCONF", b"version", b"9.0.0"])?;
        client.send_words(&[b"PSYNC", id.as_bytes(), offset.as_bytes()])?;
        client.wait_for_replies(ACK_INTERVAL);
        let start = Position { replication_id: String::new(), offset: 0 };
        let reader = Socket::reader(Input::Direct(client.into_stream()));
        let mut link = Link { node: node.clone(), reader, start, start_bytes: 0, early: None };
        let reply = link.next_line()?;
        Ok((link, reply))
    }

    /// Hands the snapshot's bytes to `take` as they arrive.
    ///
    /// # Errors
    /// The link breaks, or those of `take`.
    pub fn read_snapshot(&mut self, mut take: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let form = Form::parse(self.next_line()?.as_bytes()).ok().flatten();
        let mut payload = Payload::new(form.ok_or_else(|| self.trouble(TroubleKind::NotRedis))?);
        loop {
            let chunk = match self.reader.fill_buf() {
                Ok([]) => {
                    return Err(Failure::line(format!(
                        "{} closed the connection during its snapshot; its log may say why, such as writes beyond its \
                         client-output-buffer-limit for replicas",
                        self.node
                    )));
                }
                Ok(chunk) => chunk,
                Err(error) => return Err(self.broken(error).into()),
            };
            let length = chunk.len();
            match payload.take(chunk, &mut take)? {
                Taken::More => self.reader.consume(length),
                Taken::End { rest } => {
                    self.reader.consume(length - rest);
                    return Ok(());
                }
            }
        }
    }

    /// Marks the beginning of the writes. From here on, reads also send the acknowledgements.
    pub fn begin_writes(&mut self) {
        if let Some(early) = self.early.take() {
            self.reader = Socket::reader(Input::Early(early));
        }
        self.start_bytes = self.consumed_bytes();
        self.acknowledge();
    }

    /// Keeps the link open while nothing is read from it.
    pub fn acknowledge(&mut self) {
        self.reader.get_mut().acknowledge();
    }

    /// Waits for the next command of the stream, and returns its words.
    ///
    /// # Errors
    /// The link breaks, or `TroubleKind::NotRedis` for bytes that are not a command.
    pub fn read_command(&mut self) -> Result<Vec<Vec<u8>>, Trouble> {
        match read_reply(&mut self.reader) {
            Ok(request) => request.into_words().ok_or_else(|| self.trouble(TroubleKind::NotRedis)),
            Err(error) if error.kind() == ErrorKind::InvalidData => Err(self.trouble(TroubleKind::NotRedis)),
            Err(error) => Err(self.broken(error)),
        }
    }

    /// Whether bytes of a further command have arrived.
    pub fn has_more(&self) -> bool {
        !self.reader.buffer().is_empty()
    }

    /// The offset after the last command that was read.
    pub fn offset(&self) -> u64 {
        self.start.offset.saturating_add(self.consumed_bytes() - self.start_bytes)
    }

    /// The place after the last command that was read.
    pub fn position(&self) -> Position {
        Position { replication_id: self.start.replication_id.clone(), offset: self.offset() }
    }

    fn consumed_bytes(&self) -> u64 {
        self.reader.get_ref().received_bytes - self.reader.buffer().len() as u64
    }

    /// Returns the next line. Skips the empty ones that a server sends while it prepares the snapshot.
    fn next_line(&mut self) -> Result<String, Trouble> {
        loop {
            let mut line = Vec::new();
            let read = self.reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            if read.map_err(|error| self.broken(error))? == 0 {
                return Err(self.broken(ErrorKind::UnexpectedEof.into()));
            }
            let line = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
            if let Some(reply) = line.strip_prefix('-') {
                return Err(self.trouble(TroubleKind::Refused { command: "PSYNC".to_owned(), reply: reply.to_owned() }));
            }
            if !line.is_empty() {
                return Ok(line);
            }
        }
    }

    fn broken(&self, error: io::Error) -> Trouble {
        self.trouble(TroubleKind::Broken(error))
    }

    fn trouble(&self, kind: TroubleKind) -> Trouble {
        Trouble { node: self.node.to_string(), kind }
    }
}

/// The socket under a link. A read waits up to `SILENCE_LIMIT`, and sends the acknowledgements that are due.
struct Socket {
    input: Input,
    received_bytes: u64,
    /// `None` until the snapshot has ended.
    acked_at: Option<Instant>,
}

enum Input {
    Direct(Stream),
    /// Until the import has caught up with the writes that have come beside the snapshot.
    Early(EarlyWrites),
    /// These could not be read again.
    Lost,
}

impl Socket {
    fn reader(input: Input) -> BufReader<Socket> {
        BufReader::with_capacity(CHUNK_BYTES, Socket { input, received_bytes: 0, acked_at: None })
    }

    fn read_once(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match std::mem::replace(&mut self.input, Input::Lost) {
            Input::Direct(mut stream) => {
                let outcome = stream.read(buffer);
                self.input = Input::Direct(stream);
                outcome
            }
            Input::Early(mut early) => match early.read(buffer)? {
                0 => {
                    let stream = early.into_stream()?;
                    stream.limit(ACK_INTERVAL)?;
                    self.input = Input::Direct(stream);
                    Err(ErrorKind::Interrupted.into())
                }
                count => {
                    self.input = Input::Early(early);
                    Ok(count)
                }
            },
            Input::Lost => Err(ErrorKind::BrokenPipe.into()),
        }
    }

    fn acknowledge(&mut self) {
        let mut request = Vec::new();
        write_request(&mut request, Names::from_environment().apply([&b"REPLCONF"[..], b"ACK", b"0"].into_iter()));
        // The next read reports a broken link, after the writes that have still arrived.
        match &mut self.input {
            Input::Direct(stream) => _ = stream.write_all(&request).and_then(|()| stream.flush()),
            Input::Early(early) => early.acknowledge_with(request),
            Input::Lost => {}
        }
        self.acked_at = Some(Instant::now());
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let begun = Instant::now();
        loop {
            if self.acked_at.is_some_and(|at| at.elapsed() >= ACK_INTERVAL) {
                self.acknowledge();
            }
            match self.read_once(buffer) {
                Ok(count) => {
                    self.received_bytes += count as u64;
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock && begun.elapsed() < SILENCE_LIMIT => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Asks a replica that is in step for the shard's snapshot, or else the primary.
///
/// # Errors
/// The primary is gone or refuses.
pub fn request_snapshot(shard: &Shard, credentials: &Credentials) -> Result<Link, Trouble> {
    let mut in_step = shard.replicas.iter().filter(|node| is_in_step(node, shard, credentials).unwrap_or(false));
    match in_step.find_map(|replica| Link::full_sync(replica, credentials, false).ok()) {
        Some(link) => Ok(link),
        None => Link::full_sync(&shard.primary, credentials, false),
    }
}

/// Returns a warning for each primary that counts a link which follows it for its `min-replicas-to-write`.
///
/// # Errors
/// A primary is gone or refuses.
pub fn minimum_warnings(primaries: &[HostPort], credentials: &Credentials) -> Result<Vec<String>, Trouble> {
    let mut warnings = Vec::new();
    for primary in primaries {
        if counts_link(&Client::connect(primary, credentials)?.info(&[])?) {
            warnings.push(format!(
                "{primary} counts this tool as a replica for min-replicas-to-write; raise that by one while the tool runs"
            ));
        }
    }
    Ok(warnings)
}

/// Whether the node with this INFO has a `min-replicas-to-write`, and counts a link that only reads.
fn counts_link(info: &Info) -> bool {
    let version = info.text("slotcore_version").split('.').map_while(|number| number.parse::<u64>().ok());
    // INFO has this field only while the minimum applies. CONFIG GET would need another right.
    info.number("min_slaves_good_slaves").is_some() && version.lt(KNOWS_READERS_SINCE)
}

/// Whether `replica` has, or soon gets, every write that its primary has now.
fn is_in_step(replica: &HostPort, shard: &Shard, credentials: &Credentials) -> Result<bool, Trouble> {
    let primary = Client::connect(&shard.primary, credentials)?.info(&[])?;
    let (mut client, begun) = (Client::connect(replica, credentials)?, Instant::now());
    while begun.elapsed() < CATCH_UP_LIMIT {
        let info = client.info(&[])?;
        if info.text("master_link_status") != "up" || info.text("master_replid") != primary.text("master_replid") {
            break;
        }
        if info.number("slave_repl_offset") >= primary.number("master_repl_offset") {
            return Ok(true);
        }
        std::thread::sleep(CATCH_UP_INTERVAL);
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_servers_and_older_releases_with_a_minimum_count_the_link() {
        for (version, counts) in [
            ("redis_version:8.0.2", true),
            ("slotcore_version:0.9.0", true),
            ("slotcore_version:0.16.3", true),
            ("slotcore_version:0.17.0", false),
            ("slotcore_version:1.0.0", false),
        ] {
            let with = |more: &str| counts_link(&Info::parse(format!("{version}\r\n{more}").as_bytes()));
            assert_eq!((with("min_slaves_good_slaves:0\r\n"), with("")), (counts, false), "{version}");
        }
    }
}
