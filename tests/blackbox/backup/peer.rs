//! Stands in for a standalone Redis or Valkey with the search module. It has recorded replies, a snapshot and a stream.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::replication::fake::HISTORY;
use crate::support::client::{encode, split_line};
use crate::support::{Value, reply, uninterrupted};

pub struct Peer {
    pub address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Such as `redis_version:8.8.0`.
    version: &'static str,
    /// By request line.
    replies: BTreeMap<String, Vec<u8>>,
    snapshot: Vec<u8>,
    link: Option<TcpStream>,
    offset: usize,
    has_ended: bool,
}

impl Peer {
    pub fn start(version: &'static str, snapshot: Vec<u8>) -> Peer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = Arc::new(Mutex::new(State { version, snapshot, ..State::default() }));
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !shared.lock().unwrap().has_ended) {
                let state = shared.clone();
                std::thread::spawn(move || serve(stream.unwrap(), &state));
            }
        });
        Peer { address, state }
    }

    /// Sets the reply to a request. In `reply`, brackets make arrays, `:1` is an integer, and `''` an empty string.
    pub fn answers(&self, request: &str, reply: &str) {
        let spaced = reply.replace('[', " [ ").replace(']', " ] ");
        self.state.lock().unwrap().replies.insert(request.to_owned(), items(&mut spaced.split_whitespace()).concat());
    }

    /// Sets the reply to a request to a string of any bytes.
    pub fn answers_bytes(&self, request: &str, reply: &[u8]) {
        let reply = [format!("${}\r\n", reply.len()).as_bytes(), reply, b"\r\n"].concat();
        self.state.lock().unwrap().replies.insert(request.to_owned(), reply);
    }

    /// Appends commands to the replication stream.
    pub fn replicate(&self, lines: &[&str]) {
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(&split_line(line))).collect();
        let mut state = self.state.lock().unwrap();
        state.offset += bytes.len();
        state.link.as_mut().expect("a link").write_all(&bytes).unwrap();
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.state.lock().unwrap().has_ended = true;
        let _ = TcpStream::connect(&self.address);
    }
}

/// A snapshot with the hash `doc:1`, and before it a record of the module `name` that has these strings.
pub fn snapshot(name: &str, strings: &[&str]) -> Vec<u8> {
    const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = name.chars().fold(0, |id, letter| id << 6 | LETTERS.find(letter).unwrap() as u64) << 10;
    let mut file = [&b"REDIS0011\xf7\x81"[..], &id.to_be_bytes(), b"\x02\x01\x02\x01"].concat();
    for string in strings {
        file.extend([&[5, string.len() as u8 + 1], string.as_bytes(), b"\0"].concat());
    }
    file.extend(b"\0\xfe\0\x04\x05doc:1\x02\x01t\x05hello\x01n\x017\xff\0\0\0\0\0\0\0\0");
    file
}

/// The encoded items up to the next closing bracket.
fn items<'t>(tokens: &mut impl Iterator<Item = &'t str>) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    while let Some(token) = tokens.next().filter(|token| *token != "]") {
        found.push(match token {
            "[" => {
                let inner = items(tokens);
                [format!("*{}\r\n", inner.len()).into_bytes(), inner.concat()].concat()
            }
            _ if token.starts_with(':') => format!("{token}\r\n").into(),
            _ => bulk(token.trim_matches('\'')),
        });
    }
    found
}

fn bulk(text: &str) -> Vec<u8> {
    format!("${}\r\n{text}\r\n", text.len()).into()
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) {
    let mut received = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(length @ 1..) = uninterrupted(|| stream.read(&mut chunk)) {
        received.extend(&chunk[..length]);
        while let Some((request, length)) = reply::parse(&received).unwrap() {
            received.drain(..length);
            let line = request.items().iter().map(Value::text).collect::<Vec<_>>().join(" ");
            let mut state = state.lock().unwrap();
            let reply = state.reply_to(&line, &stream);
            let _ = stream.write_all(&reply);
        }
    }
}

impl State {
    fn reply_to(&mut self, line: &str, stream: &TcpStream) -> Vec<u8> {
        let State { version, offset, .. } = self;
        match line.split(' ').next().unwrap() {
            _ if self.replies.contains_key(line) => self.replies[line].clone(),
            _ if line.starts_with("REPLCONF ACK") => Vec::new(),
            "INFO" => bulk(&format!(
                "{version}\r\nrole:master\r\nmaster_replid:{HISTORY}\r\nmaster_repl_offset:{offset}\r\n\
                 db0:keys=1,expires=0\r\ncmdstat_FT.SEARCH:calls=1\r\ncmdstat_FT._CREATEIFNX:calls=1\r\n"
            )),
            "PSYNC" => {
                self.link = stream.try_clone().ok();
                let head = format!("+FULLRESYNC {HISTORY} {offset}\r\n${}\r\n", self.snapshot.len());
                [head.as_bytes(), &self.snapshot].concat()
            }
            "PING" => b"+PONG\r\n".to_vec(),
            "REPLCONF" => b"+OK\r\n".to_vec(),
            "FT.INFO" => b"-Unknown index name\r\n".to_vec(),
            _ => b"-ERR unknown command\r\n".to_vec(),
        }
    }
}
