//! A load generator that needs little CPU time, so that it leaves a small machine to the server. `load.py` compiles
//! and runs it. It connects only to 127.0.0.1.
//!
//! ```text
//! load --port N [--port N ...] [--connections N] [--pipeline N] [--threads N] [--pause-us N] [--limit-s N] -- WORD...
//! ```
//!
//! The words are one request. In a word, `<random:N>` becomes a new number below N in each request, with 12 digits.
//! `<bytes:N>` becomes N bytes. Each connection sends `--pipeline` requests, waits for all replies, and repeats that.
//!
//! The program prints `ready` when all connections are open. It answers each line on its standard input with two
//! numbers: all replies so far, and the longest time in microseconds that a pipeline took since the line before.
//! It ends with status 0 when its input ends. It ends with status 1 after an error reply, a null reply or a closed
//! connection, and after `--limit-s` seconds.

use std::error::Error;
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{process, thread};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const DIGITS_COUNT: usize = 12;
const INPUT_BYTES: usize = 32 << 10;
const EXPECTED_BYTES: usize = 2 << 10;
const EVENTS_MAX: usize = 256;

/// "0000" to "9999".
static FOUR_DIGITS: [[u8; 4]; 10_000] = {
    let mut table = [[0; 4]; 10_000];
    let mut index = 0;
    while index < 40_000 {
        table[index / 4][index % 4] = b'0' + (index / 4 / [1000, 100, 10, 1][index % 4] % 10) as u8;
        index += 1;
    }
    table
};

struct Options {
    ports: Vec<u16>,
    connections_count: usize,
    pipeline: usize,
    threads_count: usize,
    /// A thread sleeps this long after each pipeline. With one connection, this makes a probe for latency.
    pause: Duration,
    limit: Duration,
    words: Vec<String>,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
        let mut options = Options {
            ports: Vec::new(),
            connections_count: 50,
            pipeline: 1,
            threads_count: 1,
            pause: Duration::ZERO,
            limit: Duration::from_secs(60),
            words: Vec::new(),
        };
        while let Some(name) = arguments.next().filter(|name| name != "--") {
            let value = arguments.next().and_then(|value| value.parse::<u32>().ok()).filter(|&value| value > 0);
            let value = value.ok_or_else(|| format!("{name} needs a number above 0"))?;
            match name.as_str() {
                "--port" => options.ports.push(value.try_into()?),
                "--connections" => options.connections_count = value as usize,
                "--pipeline" => options.pipeline = value as usize,
                "--threads" => options.threads_count = value as usize,
                "--pause-us" => options.pause = Duration::from_micros(value.into()),
                "--limit-s" => options.limit = Duration::from_secs(value.into()),
                _ => return Err(format!("unknown option {name}").into()),
            }
        }
        options.words = arguments.collect();
        if options.ports.is_empty() || options.words.is_empty() {
            return Err("usage: load --port N [OPTION N]... -- WORD...".into());
        }
        Ok(options)
    }
}

/// One encoded request. All requests have the same length, so only their digits are written again.
struct Template {
    bytes: Vec<u8>,
    /// For each random number: the offset of its digits in `bytes`, and the number that it stays below.
    numbers: Vec<(usize, u32)>,
}

impl Template {
    fn new(words: &[String]) -> Result<Template> {
        let mut template = Template { bytes: format!("*{}\r\n", words.len()).into_bytes(), numbers: Vec::new() };
        for word in words {
            let (mut text, mut numbers, mut rest) = (String::new(), Vec::new(), word.as_str());
            while let Some(character) = rest.chars().next() {
                if let Some((bound, after)) = placeholder(rest, "<random:")? {
                    numbers.push((text.len(), bound));
                    text += &"0".repeat(DIGITS_COUNT);
                    rest = after;
                } else if let Some((count, after)) = placeholder(rest, "<bytes:")? {
                    text += &"v".repeat(count as usize);
                    rest = after;
                } else {
                    text.push(character);
                    rest = &rest[character.len_utf8()..];
                }
            }
            write!(template.bytes, "${}\r\n", text.len())?;
            let start = template.bytes.len();
            template.numbers.extend(numbers.iter().map(|&(offset, bound)| (start + offset, bound)));
            write!(template.bytes, "{text}\r\n")?;
        }
        Ok(template)
    }

    /// Writes new random numbers into `requests`, which consists of copies of the template.
    fn randomize(&self, requests: &mut [u8], random: &mut u64) {
        let mut state = *random;
        for &(offset, bound) in &self.numbers {
            for request in requests.chunks_exact_mut(self.bytes.len()) {
                // Knuth's linear congruential generator. Its upper half is random enough to choose keys.
                state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
                let number = (((state >> 32) * u64::from(bound)) >> 32) as u32;
                let groups = [number / 100_000_000, number / 10_000 % 10_000, number % 10_000];
                let digits = groups.map(|group| FOUR_DIGITS[group as usize]);
                request[offset..offset + DIGITS_COUNT].copy_from_slice(digits.as_flattened());
            }
        }
        *random = state;
    }
}

/// If `text` begins with `opening`: the number before the next `>`, and the text after it.
fn placeholder<'a>(text: &'a str, opening: &str) -> Result<Option<(u32, &'a str)>> {
    let Some(rest) = text.strip_prefix(opening) else { return Ok(None) };
    let parts = rest.split_once('>').and_then(|(number, after)| Some((number.parse().ok()?, after)));
    let parts = parts.filter(|&(number, _)| number > 0);
    Ok(Some(parts.ok_or_else(|| format!("{opening}N> needs a number above 0"))?))
}

/// The length of the RESP2 reply at the start of `input`, or `None` if it is incomplete. An error or a null is an
/// error, also inside of an array: the load would not measure what it is meant to.
fn reply_length(input: &[u8]) -> Result<Option<usize>> {
    let (mut position, mut missing_count) = (0, 1usize);
    while missing_count > 0 {
        let Some(rest) = input.get(position..) else { return Ok(None) };
        let Some(line_end) = rest.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
        let line = rest[..line_end].trim_ascii_end();
        let unexpected = || format!("the server answered {:?}", String::from_utf8_lossy(line));
        let count = |digits| str::from_utf8(digits).ok().and_then(|text| text.parse::<u32>().ok());
        position += line_end + 1;
        missing_count -= 1;
        match line {
            [b'+' | b':', ..] => {}
            [b'$', digits @ ..] => position += count(digits).ok_or_else(unexpected)? as usize + 2,
            [b'*', digits @ ..] => missing_count += count(digits).ok_or_else(unexpected)? as usize,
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
            if length != self.reply_bytes {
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

struct Connection {
    socket: TcpStream,
    output: Vec<u8>,
    sent_bytes: usize,
    waits_for_room: bool,
    input: Vec<u8>,
    input_bytes: usize,
    missing_replies_count: usize,
    sent_at: Instant,
}

impl Connection {
    fn open(port: u16, output: Vec<u8>) -> Result<Connection> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        Ok(Connection {
            socket,
            output,
            sent_bytes: 0,
            waits_for_room: false,
            input: vec![0; INPUT_BYTES],
            input_bytes: 0,
            missing_replies_count: 0,
            sent_at: Instant::now(),
        })
    }

    /// Sends as much of the output as the socket takes.
    fn send(&mut self, epoll: &epoll::Epoll, token: u64) -> Result<()> {
        match self.socket.write(&self.output[self.sent_bytes..]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            result => self.sent_bytes += result?,
        }
        let waits_for_room = self.sent_bytes < self.output.len();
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

/// Keeps one pipeline in flight on each connection. Returns only with an error.
fn generate(
    mut connections: Vec<Connection>,
    template: &Template,
    options: &Options,
    counters: &Counters,
    mut random: u64,
) -> Result<()> {
    let epoll = epoll::Epoll::new()?;
    let mut send_pipeline = |connection: &mut Connection, token| {
        template.randomize(&mut connection.output, &mut random);
        connection.sent_bytes = 0;
        connection.missing_replies_count = options.pipeline;
        connection.sent_at = Instant::now();
        connection.send(&epoll, token)
    };
    for (token, connection) in (0..).zip(&mut connections) {
        epoll.control(epoll::ADD, connection.socket.as_raw_fd(), epoll::Event { flags: epoll::READABLE, token })?;
        send_pipeline(connection, token)?;
    }
    let (mut events, mut replies) = ([epoll::Event::default(); EVENTS_MAX], ReplyCounter::default());
    loop {
        for &epoll::Event { flags, token } in epoll.wait(&mut events)? {
            let connection = &mut connections[token as usize];
            if flags & epoll::WRITABLE != 0 {
                connection.send(&epoll, token)?;
            }
            if flags == epoll::WRITABLE {
                continue;
            }
            counters.replies.fetch_add(connection.receive(&mut replies)? as u64, Relaxed);
            if connection.missing_replies_count == 0 {
                counters.longest_us.fetch_max(connection.sent_at.elapsed().as_micros() as u64, Relaxed);
                thread::sleep(options.pause);
                send_pipeline(connection, token)?;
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
    let template = &Template::new(&options.words)?;
    let mut by_thread: Vec<Vec<Connection>> = (0..options.threads_count).map(|_| Vec::new()).collect();
    for (index, &port) in options.ports.iter().cycle().take(options.connections_count).enumerate() {
        // Every thread gets connections to every port.
        let thread_index = index / options.ports.len() % options.threads_count;
        by_thread[thread_index].push(Connection::open(port, template.bytes.repeat(options.pipeline))?);
    }
    let counters: Vec<Counters> = by_thread.iter().map(|_| Counters::default()).collect();
    thread::scope(|scope| {
        for ((seed, connections), counters) in (1..).zip(by_thread).zip(&counters) {
            scope.spawn(move || exit(generate(connections, template, options, counters, seed)));
        }
        scope.spawn(|| {
            thread::sleep(options.limit);
            exit(Err("the time of --limit-s is over".into()))
        });
        exit(report(&counters))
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
        let replies: [&[u8]; 6] =
            [b"+OK\r\n", b"+OK\r\n", b":1\r\n", b"$4\r\n\r\n-x\r\n", b"*2\r\n$0\r\n\r\n*1\r\n:5\r\n", b"*0\r\n"];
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
    fn errors_and_nulls_fail_the_load() {
        for input in ["-ERR no\r\n", "+OK\r\n-MOVED 1\r\n", "*2\r\n:1\r\n-ERR no\r\n", "$-1\r\n", "*-1\r\n", "\n"] {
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
    fn random_numbers_cover_their_range_and_stay_in_it() {
        let template = Template::new(&["SET", "key:<random:11>", "<bytes:3>"].map(String::from)).unwrap();
        let mut requests = template.bytes.repeat(1000);
        let mut random = 1;
        template.randomize(&mut requests, &mut random);
        template.randomize(&mut requests, &mut random);
        let mut found: Vec<&[u8]> = requests.chunks(template.bytes.len()).collect();
        found.sort();
        found.dedup();
        let expected = (0..11).map(|number| format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{number:012}\r\n$3\r\nvvv\r\n"));
        assert_eq!(found.concat(), expected.collect::<String>().as_bytes());
    }
}
