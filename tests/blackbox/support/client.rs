//! A blocking client that sends the bytes it is told and keeps the bytes it gets.
//!
//! Tests are built without optimisation. So this code avoids iterators over single bytes, and parses a long reply once.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use rustls::{ClientConnection, StreamOwned};

use super::reply::{self, Reply, Value};
use super::retry::timed_out;

/// Long enough for a loaded machine, short enough that a hang is a failure and not a stuck run.
pub const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// A read has at least this room.
const READ_MIN_BYTES: usize = 16 << 10;

enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

/// One connection. Methods panic on a broken connection but for the `try_` ones.
pub struct Client {
    stream: Stream,
    /// The bytes from `start` to `end` were received, but not yet returned.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

/// How far a reply that arrives in pieces has been skimmed.
struct Extent {
    length: usize,
    /// The values that have still to begin.
    missing_count: usize,
}

impl Extent {
    /// Skims what is new in `bytes`. False while the reply is surely incomplete.
    fn may_end_in(&mut self, bytes: &[u8]) -> bool {
        while self.missing_count > 0 && self.length < bytes.len() {
            let (mut at, mut number) = (self.length + 1, 0usize);
            while at < bytes.len() && bytes[at].is_ascii_digit() {
                number = number.saturating_mul(10).saturating_add(usize::from(bytes[at] - b'0'));
                at += 1;
            }
            let has_number = at > self.length + 1;
            while at < bytes.len() && bytes[at] != b'\n' {
                at += 1;
            }
            if at == bytes.len() {
                return false;
            }
            match bytes[self.length] {
                b'$' | b'=' | b'!' if has_number => at += number + 2,
                b'*' | b'~' | b'>' => self.missing_count += number,
                b'%' | b'|' => self.missing_count += 2 * number,
                _ => {}
            }
            self.length = at + 1;
            self.missing_count -= 1;
        }
        self.missing_count == 0 && self.length <= bytes.len()
    }
}

fn dial(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    stream.set_write_timeout(Some(READ_TIMEOUT))?;
    Ok(stream)
}

impl Client {
    pub fn connect(address: &str) -> io::Result<Self> {
        Ok(Self::over(Stream::Tcp(dial(address)?)))
    }

    /// The handshake comes with the first request.
    pub fn connect_tls(address: &str, session: ClientConnection) -> io::Result<Self> {
        Ok(Self::over(Stream::Tls(Box::new(StreamOwned::new(session, dial(address)?)))))
    }

    pub fn connect_unix(path: &Path) -> io::Result<Self> {
        let stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self::over(Stream::Unix(stream)))
    }

    fn over(stream: Stream) -> Self {
        Self { stream, buffer: vec![0; 2 * READ_MIN_BYTES], start: 0, end: 0 }
    }

    pub fn set_read_timeout(&self, limit: Duration) {
        match &self.stream {
            Stream::Tcp(stream) => stream.set_read_timeout(Some(limit)),
            Stream::Unix(stream) => stream.set_read_timeout(Some(limit)),
            Stream::Tls(stream) => stream.sock.set_read_timeout(Some(limit)),
        }
        .expect("a read timeout can be set");
    }

    /// Ends a plain TCP connection with a reset, as the death of a proxy does.
    pub fn reset(self) {
        let at_once = nix::libc::linger { l_onoff: 1, l_linger: 0 };
        setsockopt(&self.writer(), sockopt::Linger, &at_once).expect("lingering can be set");
    }

    /// A second handle for a thread that writes while this one reads.
    pub fn writer(&self) -> TcpStream {
        match &self.stream {
            Stream::Tcp(stream) => stream.try_clone().expect("a socket can be duplicated"),
            Stream::Unix(_) | Stream::Tls(_) => panic!("only plain TCP connections are duplicated"),
        }
    }

    pub fn try_send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.stream {
            Stream::Tcp(stream) => stream.write_all(bytes),
            Stream::Unix(stream) => stream.write_all(bytes),
            Stream::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        }
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.try_send(bytes).expect("the server takes the bytes");
    }

    fn fill(&mut self) -> io::Result<usize> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.buffer.len() - self.end < READ_MIN_BYTES {
            // Unlike `resize`, this gets its zeros from the allocator.
            let mut larger = vec![0; 4 * self.buffer.len()];
            larger[..self.end].copy_from_slice(&self.buffer[..self.end]);
            self.buffer = larger;
        }
        let got = super::uninterrupted(|| match &mut self.stream {
            Stream::Tcp(stream) => stream.read(&mut self.buffer[self.end..]),
            Stream::Unix(stream) => stream.read(&mut self.buffer[self.end..]),
            Stream::Tls(stream) => stream.read(&mut self.buffer[self.end..]),
        });
        self.end += got.as_ref().unwrap_or(&0);
        got
    }

    /// The next reply. Errors: the connection ended (`UnexpectedEof`), the time limit, bytes that are not RESP.
    pub fn try_read(&mut self) -> io::Result<Reply> {
        let (mut extent, mut is_partial) = (Extent { length: 0, missing_count: 1 }, false);
        loop {
            let unread = &self.buffer[self.start..self.end];
            if (!is_partial || extent.may_end_in(unread))
                && let Some((value, used)) = reply::parse(unread)?
            {
                let raw = unread[..used].to_vec();
                self.start += used;
                return Ok(Reply { raw, value });
            }
            is_partial = !unread.is_empty();
            let got = self.fill().map_err(|error| {
                let rest = &self.buffer[self.start..self.end];
                let shown = String::from_utf8_lossy(&rest[..rest.len().min(200)]);
                io::Error::new(error.kind(), format!("{error}; {} bytes are there: {shown:?}", rest.len()))
            })?;
            if got == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The next reply, if all of it has arrived.
    pub fn read_what_is_there(&mut self) -> Option<Reply> {
        let set = |stream: &Stream, nonblocking| match stream {
            Stream::Tcp(stream) => stream.set_nonblocking(nonblocking),
            Stream::Unix(stream) => stream.set_nonblocking(nonblocking),
            Stream::Tls(stream) => stream.sock.set_nonblocking(nonblocking),
        };
        set(&self.stream, true).expect("a socket can be made non-blocking");
        let reply = self.try_read();
        set(&self.stream, false).expect("a socket can be made blocking");
        match reply {
            Ok(reply) => Some(reply),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            Err(error) => panic!("no reply: {error}"),
        }
    }

    pub fn read(&mut self) -> Reply {
        self.try_read().unwrap_or_else(|error| self.fail_without_reply(&error))
    }

    /// Fails the test after `error` has ended a read. After the time limit it waits once more, since only a reply that
    /// still arrives shows that the server was slow. One that never does may be a lost write or message.
    pub(super) fn fail_without_reply(&mut self, error: &io::Error) -> ! {
        if error.kind() == io::ErrorKind::WouldBlock && self.try_read().is_ok() {
            timed_out(format_args!("a reply has come after its time limit: {error}"));
        }
        panic!("no reply: {error}")
    }

    /// Everything until the server closes, unread replies included.
    pub fn read_until_closed(&mut self) -> Vec<u8> {
        loop {
            match self.fill() {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("the server did not close the connection: {error}"),
            }
        }
        let start = std::mem::replace(&mut self.start, self.end);
        self.buffer[start..self.end].to_vec()
    }

    /// True when the server has closed and nothing was left to read.
    pub fn is_closed(&mut self) -> bool {
        self.read_until_closed().is_empty()
    }

    /// Sends one request in the unified form and reads its reply.
    pub fn cmd<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Reply {
        self.send(&encode(args));
        self.read()
    }

    /// `cmd` for a request line as redis-cli reads it: words, "double quotes" with escapes, 'single quotes'.
    pub fn line(&mut self, line: &str) -> Reply {
        let args = split_line(line);
        self.cmd(&args)
    }

    /// Sends the line and asserts that no error came back.
    pub fn must(&mut self, line: &str) -> Value {
        let reply = self.line(line);
        assert!(!reply.is_error(), "{line}: {reply}");
        reply.value
    }

    /// Sends all lines at once, then reads as many replies.
    pub fn pipeline<S: AsRef<str>>(&mut self, lines: &[S]) -> Vec<Reply> {
        let mut bytes = Vec::new();
        for line in lines {
            bytes.extend(encode(&split_line(line.as_ref())));
        }
        self.send(&bytes);
        lines.iter().map(|_| self.read()).collect()
    }

    /// The value of `field` in INFO, such as `connected_clients`.
    pub fn info(&mut self, field: &str) -> Option<String> {
        let text = self.cmd(&["INFO", "everything"]).text();
        info_field(&text, field).map(str::to_owned)
    }

    /// Whether a rewrite runs or is scheduled. Two INFOs would miss one that begins between them.
    pub fn has_rewrite(&mut self) -> bool {
        let text = self.cmd(&["INFO", "persistence"]).text();
        ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].iter().any(|field| info_field(&text, field) != Some("0"))
    }

    pub fn info_number(&mut self, field: &str) -> i64 {
        let value = self.info(field).unwrap_or_else(|| panic!("INFO has no {field}"));
        value.parse().unwrap_or_else(|_| panic!("INFO {field} is not a number: {value}"))
    }
}

/// The value of the line `name:value` in the text of INFO.
pub fn info_field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let start = format!("\n{name}:");
    let at = memchr::memmem::find(text.as_bytes(), start.as_bytes())?;
    text[at + start.len()..].lines().next().map(str::trim)
}

/// The request as an array of bulk strings.
pub fn encode<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    push_header(&mut out, b'*', args.len());
    for arg in args {
        let arg = arg.as_ref();
        push_header(&mut out, b'$', arg.len());
        out.extend_from_slice(arg);
        out.push(b'\r');
        out.push(b'\n');
    }
    out
}

fn push_header(out: &mut Vec<u8>, kind: u8, number: usize) {
    out.push(kind);
    push_digits(out, number);
    out.push(b'\r');
    out.push(b'\n');
}

fn push_digits(out: &mut Vec<u8>, number: usize) {
    if number >= 10 {
        push_digits(out, number / 10);
    }
    out.push(b"0123456789"[number % 10]);
}

/// A request line cut into arguments; `"\x00\n"` and the like are read in double quotes.
pub fn split_line(line: &str) -> Vec<Vec<u8>> {
    let (mut args, mut rest) = (Vec::new(), line.as_bytes());
    loop {
        rest = rest.trim_ascii_start();
        match rest {
            [] => return args,
            [quote @ (b'"' | b'\''), inside @ ..] => {
                let mut bytes = inside.iter();
                args.push(unquote(*quote, &mut bytes).unwrap_or_else(|| panic!("a bad quote or escape in: {line}")));
                rest = bytes.as_slice();
            }
            _ => {
                let (mut length, end) = (0, rest.len());
                while length < end && (rest[length] > b' ' || !rest[length].is_ascii_whitespace()) {
                    length += 1;
                }
                args.push(rest[..length].to_vec());
                rest = &rest[length..];
            }
        }
    }
}

/// Takes the bytes up to the closing `quote`.
fn unquote(quote: u8, bytes: &mut std::slice::Iter<'_, u8>) -> Option<Vec<u8>> {
    let mut arg = Vec::new();
    loop {
        match *bytes.next()? {
            byte if byte == quote => return Some(arg),
            b'\\' if quote == b'"' => arg.push(match *bytes.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'x' => u8::from_str_radix(str::from_utf8(&[*bytes.next()?, *bytes.next()?]).ok()?, 16).ok()?,
                other => other,
            }),
            byte => arg.push(byte),
        }
    }
}
