//! A load generator that needs little CPU time, so that it leaves a small machine to the server. `load.py` compiles
//! and runs it. It connects only to 127.0.0.1.
//!
//! ```text
//! load --port N [--port N ...] [--connections N] [--threads N] [--pause-us N] [--limit-s N] [--protocol 3]
//!      [--subscribers N] [--pipelines-per-connection N] [--turns 1] -- FILE
//! ```
//!
//! The file has pipelines: each is the number of its replies and its length, as 32 bits with the lowest byte first, and then
//! its bytes. Each connection sends the next pipeline of the file, waits for all replies, and repeats that. Subscribers
//! listen to the channel `news`, and drop the messages.
//!
//! The program prints `ready` when all connections are open. It answers each line on its standard input with two
//! numbers: all replies so far, and the longest time in microseconds that a pipeline took since the line before.
//!
//! With `--turns 1`, it has one thread, and sends nothing until a line gives it a number of microseconds. It sends for so
//! long, and waits for the last replies. Then it answers with the replies of this turn, and the microseconds until the last.
//!
//! It ends with status 0 when its input ends. It ends with status 1 after an error reply or a closed connection,
//! and after `--limit-s` seconds.

use std::error::Error;
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{process, thread};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const INPUT_BYTES: usize = 32 << 10;
const EXPECTED_BYTES: usize = 2 << 10;
const EVENTS_MAX: usize = 256;

struct Options {
    ports: Vec<u16>,
    connections_count: usize,
    subscribers_count: usize,
    /// A connection is replaced by a new one after so many.
    pipelines_per_connection: u64,
    is_resp3: bool,
    threads_count: usize,
    takes_turns: bool,
    /// A thread sleeps this long after each pipeline. With one connection, this makes a probe for latency.
    pause: Duration,
    limit: Duration,
    file: String,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
        let mut options = Options {
            ports: Vec::new(),
            connections_count: 50,
            subscribers_count: 0,
            pipelines_per_connection: u64::MAX,
            is_resp3: false,
            threads_count: 1,
            takes_turns: false,
            pause: Duration::ZERO,
            limit: Duration::from_secs(60),
            file: String::new(),
        };
        while let Some(name) = arguments.next().filter(|name| name != "--") {
            let value = arguments.next().and_then(|value| value.parse::<u32>().ok()).filter(|&value| value > 0);
            let value = value.ok_or_else(|| format!("{name} needs a number above 0"))?;
            match name.as_str() {
                "--port" => options.ports.push(value.try_into()?),
                "--connections" => options.connections_count = value as usize,
                "--subscribers" => options.subscribers_count = value as usize,
                "--pipelines-per-connection" => options.pipelines_per_connection = value.into(),
                "--protocol" => options.is_resp3 = value == 3,
                "--threads" => options.threads_count = value as usize,
                "--turns" => options.takes_turns = true,
                "--pause-us" => options.pause = Duration::from_micros(value.into()),
                "--limit-s" => options.limit = Duration::from_secs(value.into()),
                _ => return Err(format!("unknown option {name}").into()),
            }
        }
        if options.takes_turns && options.threads_count > 1 {
            return Err("--turns goes with one thread".into());
        }
        let file = arguments.next().filter(|_| !options.ports.is_empty());
        options.file = file.ok_or("usage: load --port N [OPTION N]... -- FILE")?;
        Ok(options)
    }
}

/// Requests that a connection sends at once.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Pipeline<'a> {
    replies_count: usize,
    bytes: &'a [u8],
}

fn split_pipelines(mut file: &[u8]) -> Result<Vec<Pipeline<'_>>> {
    let mut pipelines = Vec::new();
    while !file.is_empty() || pipelines.is_empty() {
        let (&[a, b, c, d, e, f, g, h], rest) = file.split_first_chunk().ok_or("the file is cut off")?;
        let (count, length) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
        let (bytes, rest) = rest.split_at_checked(length as usize).ok_or("the file is cut off")?;
        pipelines.push(Pipeline { replies_count: count as usize, bytes });
        file = rest;
    }
    Ok(pipelines)
}

/// The length of the reply at the start of `input`, or `None` if it is incomplete. An error reply is an error, also inside
/// of an array: the load would not measure what it is meant to.
fn reply_length(input: &[u8]) -> Result<Option<usize>> {
    let (mut position, mut missing_count) = (0, 1usize);
    while missing_count > 0 {
        let Some(rest) = input.get(position..) else { return Ok(None) };
        let Some(line_end) = rest.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
        let line = rest[..line_end].trim_ascii_end();
        let unexpected = || format!("the server answered {:?}", String::from_utf8_lossy(line));
        let add = |number: usize, digit: &u8| digit.is_ascii_digit().then(|| 10 * number + usize::from(digit - b'0'));
        let count = |digits: &[u8]| digits.iter().take(10).try_fold(0, add).ok_or_else(unexpected);
        position += line_end + 1;
        missing_count -= 1;
        match line {
            [b'+' | b':' | b',' | b'#' | b'_', ..] | [b'$' | b'*', b'-', b'1'] => {}
            [b'$' | b'=', digits @ ..] => position += count(digits)? + 2,
            [b'*' | b'~', digits @ ..] => missing_count += count(digits)?,
            [b'%', digits @ ..] => missing_count += 2 * count(digits)?,
            _ => return Err(unexpected().into()),
        }
    }
    Ok((position <= input.len()).then_some(position))
}

/// Counts replies. Most replies of a load are equal, and to compare many of them at once is faster than to parse them.
#[derive(Default)]
struct ReplyCounter {
    /// Copies of a recent reply, one after the other.
    expected: Vec<u8>,
    reply_bytes: usize,
}

impl ReplyCounter {
    /// The number of complete replies in `input`, and their length.
    fn count(&mut self, input: &[u8]) -> Result<(usize, usize)> {
        let (mut count, mut rest) = (0, input);
        while let Some(ahead_count) = rest.len().min(self.expected.len()).checked_div(self.reply_bytes) {
            let length = ahead_count * self.reply_bytes;
            if length == 0 || rest[..length] != self.expected[..length] {
                break;
            }
            (count, rest) = (count + ahead_count, &rest[length..]);
        }
        while let Some(length) = reply_length(rest)? {
            if self.reply_bytes == 0 || count == 0 && length != self.reply_bytes {
                self.expected = rest[..length].repeat(EXPECTED_BYTES.div_ceil(length));
                self.reply_bytes = length;
            }
            (count, rest) = (count + 1, &rest[length..]);
        }
        Ok((count, input.len() - rest.len()))
    }
}

mod epoll {
    use std::io;

    pub const READABLE: u32 = 1;
    pub const WRITABLE: u32 = 4;
    pub const ADD: i32 = 1;
    pub const MODIFY: i32 = 3;

    /// Linux's `struct epoll_event`.
    #[derive(Clone, Copy, Default)]
    #[repr(C)]
    #[cfg_attr(target_arch = "x86_64", repr(packed))]
    pub struct Event {
        pub flags: u32,
        pub token: u64,
    }

    unsafe extern "C" {
        safe fn epoll_create1(flags: i32) -> i32;
        safe fn epoll_ctl(epoll: i32, operation: i32, descriptor: i32, event: &Event) -> i32;
        fn epoll_wait(epoll: i32, events: *mut Event, events_max: i32, timeout_ms: i32) -> i32;
    }

    /// Stays open until the process ends.
    pub struct Epoll(i32);

    impl Epoll {
        pub fn new() -> io::Result<Epoll> {
            checked(epoll_create1(0)).map(Epoll)
        }

        pub fn control(&self, operation: i32, descriptor: i32, event: Event) -> io::Result<()> {
            checked(epoll_ctl(self.0, operation, descriptor, &event)).map(drop)
        }

        pub fn wait<'a>(&self, events: &'a mut [Event]) -> io::Result<&'a [Event]> {
            // SAFETY: the kernel writes at most `events.len()` events.
            match checked(unsafe { epoll_wait(self.0, events.as_mut_ptr(), events.len() as i32, -1) }) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(&[]),
                result => Ok(&events[..result? as usize]),
            }
        }
    }

    fn checked(result: i32) -> io::Result<i32> {
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
    }
}

struct Connection<'a> {
    socket: TcpStream,
    port: u16,
    /// What has not been sent of the pipeline under way.
    output: &'a [u8],
    pipelines_count: u64,
    waits_for_room: bool,
    input: Vec<u8>,
    input_bytes: usize,
    missing_replies_count: usize,
    sent_at: Instant,
}

impl Connection<'_> {
    /// Connects, and waits for the reply to `greeting` unless that is empty.
    fn open(port: u16, greeting: &[u8]) -> Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        socket.set_nodelay(true)?;
        let mut connection = Connection {
            socket,
            port,
            output: &[],
            pipelines_count: 0,
            waits_for_room: false,
            input: vec![0; INPUT_BYTES],
            input_bytes: 0,
            missing_replies_count: usize::from(!greeting.is_empty()),
            sent_at: Instant::now(),
        };
        connection.socket.write_all(greeting)?;
        while connection.missing_replies_count > 0 {
            connection.receive(&mut ReplyCounter::default())?;
        }
        connection.socket.set_nonblocking(true)?;
        Ok(connection)
    }

    /// Sends as much of the output as the socket takes.
    fn send(&mut self, epoll: &epoll::Epoll, token: u64) -> Result<()> {
        match self.socket.write(self.output) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            result => self.output = &self.output[result?..],
        }
        let waits_for_room = !self.output.is_empty();
        if waits_for_room != self.waits_for_room {
            self.waits_for_room = waits_for_room;
            let flags = epoll::READABLE | if waits_for_room { epoll::WRITABLE } else { 0 };
            epoll.control(epoll::MODIFY, self.socket.as_raw_fd(), epoll::Event { flags, token })?;
        }
        Ok(())
    }

    /// Reads once. Returns the number of replies that this has completed.
    fn receive(&mut self, replies: &mut ReplyCounter) -> Result<usize> {
        if self.input_bytes == self.input.len() {
            self.input.resize(2 * self.input_bytes, 0);
        }
        match self.socket.read(&mut self.input[self.input_bytes..]) {
            Ok(0) => return Err("the server closed a connection".into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(0),
            result => self.input_bytes += result?,
        }
        let (count, length) = replies.count(&self.input[..self.input_bytes])?;
        if length > 0 {
            self.input.copy_within(length..self.input_bytes, 0);
            self.input_bytes -= length;
        }
        self.missing_replies_count =
            self.missing_replies_count.checked_sub(count).ok_or("the server sent more replies than requests")?;
        Ok(count)
    }
}

/// What one thread has measured. The alignment keeps the threads out of each other's cache lines.
#[derive(Default)]
#[repr(align(128))]
struct Counters {
    replies: AtomicU64,
    longest_us: AtomicU64,
}

/// The connections of one thread, and the pipelines that they send.
struct Sender<'a, Pipelines> {
    epoll: epoll::Epoll,
    connections: Vec<Connection<'a>>,
    pipelines: Pipelines,
    replies: ReplyCounter,
    options: &'a Options,
    counters: &'a Counters,
}

impl<'a, Pipelines: Iterator<Item = Pipeline<'a>>> Sender<'a, Pipelines> {
    fn new(
        connections: Vec<Connection<'a>>,
        pipelines: Pipelines,
        options: &'a Options,
        counters: &'a Counters,
    ) -> Result<Self> {
        Ok(Sender {
            epoll: epoll::Epoll::new()?,
            connections,
            pipelines,
            replies: ReplyCounter::default(),
            options,
            counters,
        })
    }

    fn send_pipeline(&mut self, token: u64) -> Result<()> {
        let connection = &mut self.connections[token as usize];
        if connection.pipelines_count == self.options.pipelines_per_connection {
            *connection = Connection::open(connection.port, b"")?;
        }
        if connection.pipelines_count == 0 {
            let event = epoll::Event { flags: epoll::READABLE, token };
            self.epoll.control(epoll::ADD, connection.socket.as_raw_fd(), event)?;
        }
        let Pipeline { replies_count, bytes } = self.pipelines.next().ok_or("there are no pipelines")?;
        (connection.output, connection.missing_replies_count) = (bytes, replies_count);
        connection.pipelines_count += 1;
        connection.sent_at = Instant::now();
        connection.send(&self.epoll, token)
    }

    /// Keeps one pipeline in flight on each connection until `end`, or for ever. Returns when all are answered.
    fn send_until(&mut self, end: Option<Instant>) -> Result<()> {
        let mut busy_count = self.connections.len();
        (0..busy_count as u64).try_for_each(|token| self.send_pipeline(token))?;
        let mut events = [epoll::Event::default(); EVENTS_MAX];
        while busy_count > 0 {
            for &epoll::Event { flags, token } in self.epoll.wait(&mut events)? {
                let connection = &mut self.connections[token as usize];
                if flags & epoll::WRITABLE != 0 {
                    connection.send(&self.epoll, token)?;
                }
                if flags == epoll::WRITABLE {
                    continue;
                }
                let count = connection.receive(&mut self.replies)?;
                self.counters.replies.fetch_add(count as u64, Relaxed);
                if count == 0 || connection.missing_replies_count > 0 {
                    continue;
                }
                let now = Instant::now();
                self.counters.longest_us.fetch_max((now - connection.sent_at).as_micros() as u64, Relaxed);
                if end.is_some_and(|end| now >= end) {
                    busy_count -= 1;
                } else {
                    thread::sleep(self.options.pause);
                    self.send_pipeline(token)?;
                }
            }
        }
        Ok(())
    }
}

/// Sends for ever, or takes a turn for each line of the input.
fn generate<'a>(
    connections: Vec<Connection<'a>>,
    pipelines: impl Iterator<Item = Pipeline<'a>>,
    options: &'a Options,
    counters: &'a Counters,
) -> Result<()> {
    let mut sender = Sender::new(connections, pipelines, options, counters)?;
    if !options.takes_turns {
        return sender.send_until(None);
    }
    writeln!(io::stdout(), "ready")?;
    for line in io::stdin().lock().lines() {
        let length = Duration::from_micros(line?.parse()?);
        let start = Instant::now();
        sender.send_until(Some(start + length))?;
        let took_us = start.elapsed().as_micros();
        writeln!(io::stdout(), "{} {took_us}", counters.replies.swap(0, Relaxed))?;
    }
    Ok(())
}

/// Reads and drops what subscribers get. Returns only with an error.
fn drain(mut subscribers: Vec<Connection<'_>>) -> Result<()> {
    let (epoll, mut events) = (epoll::Epoll::new()?, [epoll::Event::default(); EVENTS_MAX]);
    for (token, subscriber) in (0..).zip(&subscribers) {
        epoll.control(epoll::ADD, subscriber.socket.as_raw_fd(), epoll::Event { flags: epoll::READABLE, token })?;
    }
    loop {
        for &epoll::Event { token, .. } in epoll.wait(&mut events)? {
            let Connection { socket, input, .. } = &mut subscribers[token as usize];
            if socket.read(input)? == 0 {
                return Err("the server closed a subscriber".into());
            }
        }
    }
}

/// Ends the process, whatever its other threads do.
fn exit(result: Result<()>) -> ! {
    if let Err(error) = &result {
        eprintln!("{error}");
    }
    process::exit(result.is_err().into())
}

fn report(counters: &[Counters]) -> Result<()> {
    writeln!(io::stdout(), "ready")?;
    for line in io::stdin().lock().lines() {
        line?;
        let replies: u64 = counters.iter().map(|counters| counters.replies.load(Relaxed)).sum();
        let longest_us = counters.iter().map(|counters| counters.longest_us.swap(0, Relaxed)).fold(0, u64::max);
        writeln!(io::stdout(), "{replies} {longest_us}")?;
    }
    Ok(())
}

fn run() -> Result<()> {
    let options = &Options::parse(std::env::args().skip(1))?;
    let file = std::fs::read(&options.file)?;
    let pipelines = split_pipelines(&file)?;
    let subscribe = |_| Connection::open(options.ports[0], b"SUBSCRIBE news\r\n");
    let subscribers: Vec<Connection> = (0..options.subscribers_count).map(subscribe).collect::<Result<_>>()?;
    let greeting: &[u8] = if options.is_resp3 { b"HELLO 3\r\n" } else { b"" };
    let mut by_thread: Vec<Vec<Connection>> = (0..options.threads_count).map(|_| Vec::new()).collect();
    for (index, &port) in options.ports.iter().cycle().take(options.connections_count).enumerate() {
        // Every thread gets connections to every port.
        let thread_index = index / options.ports.len() % options.threads_count;
        by_thread[thread_index].push(Connection::open(port, greeting)?);
    }
    let counters: Vec<Counters> = by_thread.iter().map(|_| Counters::default()).collect();
    thread::scope(|scope| {
        for ((index, connections), counters) in by_thread.into_iter().enumerate().zip(&counters) {
            let own = pipelines.iter().copied().cycle().skip(index * pipelines.len() / options.threads_count);
            scope.spawn(move || exit(generate(connections, own, options, counters)));
        }
        scope.spawn(|| exit(drain(subscribers)));
        if !options.takes_turns {
            scope.spawn(|| exit(report(&counters)));
        }
        thread::sleep(options.limit);
        exit(Err("the time of --limit-s is over".into()))
    })
}

fn main() {
    exit(run())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_counted_wherever_the_input_is_cut() {
        let replies: [&[u8]; 8] = [
            b"+OK\r\n",
            b"+OK\r\n",
            b":1\r\n",
            b"$4\r\n\r\n-x\r\n",
            b"*2\r\n$0\r\n\r\n*1\r\n:5\r\n",
            b"*0\r\n",
            b"$-1\r\n",
            b"%1\r\n,1.5\r\n_\r\n",
        ];
        let input = replies.concat();
        for cut in 0..=input.len() {
            let mut counter = ReplyCounter::default();
            let (first_count, length) = counter.count(&input[..cut]).unwrap();
            assert_eq!(length, replies[..first_count].concat().len());
            let second = counter.count(&input[length..]).unwrap();
            assert_eq!(second, (replies.len() - first_count, input.len() - length));
        }
    }

    #[test]
    fn errors_fail_the_load() {
        for input in ["-ERR no\r\n", "+OK\r\n-MOVED 1\r\n", "*2\r\n:1\r\n-ERR no\r\n", "$-2\r\n", "\n"] {
            assert!(ReplyCounter::default().count(input.as_bytes()).is_err(), "{input:?}");
        }
    }

    #[test]
    fn an_error_among_equal_replies_fails_the_load() {
        let mut counter = ReplyCounter::default();
        let equal = "+OK\r\n".repeat(1000);
        for _ in 0..2 {
            assert_eq!(counter.count(equal.as_bytes()).unwrap(), (1000, equal.len()));
        }
        assert!(counter.count(format!("{equal}-NO\r\n{equal}").as_bytes()).is_err());
    }

    #[test]
    fn a_turn_ends_when_all_its_requests_are_answered() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let options = Options::parse(format!("--port {port} --turns 1 -- file").split(' ').map(String::from)).unwrap();
        let connections = (0..3).map(|_| Connection::open(port, b"").unwrap()).collect();
        for socket in listener.incoming().take(3) {
            let socket = socket.unwrap();
            thread::spawn(move || io::copy(&mut &socket, &mut &socket));
        }
        let pipelines = std::iter::repeat(Pipeline { replies_count: 2, bytes: b"+a\r\n+b\r\n" });
        let counters = Counters::default();
        let mut sender = Sender::new(connections, pipelines, &options, &counters).unwrap();
        for length in [Duration::ZERO, Duration::from_millis(5), Duration::ZERO] {
            let start = Instant::now();
            sender.send_until(Some(start + length)).unwrap();
            assert!(start.elapsed() >= length);
            let sent_count: u64 = sender.connections.iter().map(|connection| connection.pipelines_count).sum();
            assert!(sent_count >= 3);
            assert_eq!(counters.replies.load(Relaxed), 2 * sent_count);
        }
    }

    #[test]
    fn a_file_must_have_whole_pipelines() {
        let file = b"\x02\0\0\0\x03\0\0\0abc".repeat(2);
        assert_eq!(split_pipelines(&file).unwrap(), [Pipeline { replies_count: 2, bytes: b"abc" }; 2]);
        assert!([0, 5, 10, 12].iter().all(|length| split_pipelines(&file[..*length]).is_err()));
    }
}
