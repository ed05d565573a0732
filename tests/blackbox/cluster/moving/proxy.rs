//! A proxy that stops a move of slots at a word of its protocol. tests/clusters uses this file, too.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use memchr::memmem;

/// In the order in which they are said.
pub const WORDS: [&str; 7] =
    ["ESTABLISH", "ACK", "SNAPSHOT-EOF", "REQUEST-PAUSE", "PAUSED", "REQUEST-FAILOVER", "FAILOVER-GRANTED"];
/// A word is held for a minute at most.
const HOLD_MAX_MS: u64 = 60_000;
const POLL_MS: u64 = 5;

/// What becomes of a move at a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The word does not arrive, and the connection is cut.
    CutBefore,
    /// It arrives, and then the connection is cut.
    CutBehind,
    /// Neither it nor anything behind it arrives until the proxy is let go.
    HoldBefore,
}

#[derive(Default)]
struct Rule {
    stop: Option<(String, Stop)>,
    /// The word is the name of a command with data, and follows no SYNCSLOTS.
    is_command: bool,
    has_struck: bool,
    is_released: bool,
}

/// Stands before a node's client port. What is no migration passes.
#[derive(Clone, Default)]
pub struct WordProxy {
    rule: Arc<Mutex<Rule>>,
}

impl WordProxy {
    /// Passes all connections on to `node`, for ever.
    pub fn serve(&self, listener: &TcpListener, node: SocketAddr) {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(node) else { continue };
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let (client, server) = (Arc::new(client), Arc::new(server));
            for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                let rule = self.rule.clone();
                std::thread::spawn(move || forward(&from, &to, &rule));
            }
        }
    }

    /// From now on, once.
    pub fn stop_at(&self, word: &str, stop: Stop) {
        let rule = Rule { stop: Some((word.to_owned(), stop)), ..Rule::default() };
        *self.rule.lock().expect("nobody panics with it") = rule;
    }

    /// Holds the first command of this name that a source sends.
    #[allow(dead_code, reason = "the tests of clusters share this file")]
    pub fn hold_command(&self, name: &str) {
        self.stop_at(name, Stop::HoldBefore);
        self.rule.lock().expect("nobody panics with it").is_command = true;
    }

    pub fn has_struck(&self) -> bool {
        self.rule.lock().expect("nobody panics with it").has_struck
    }

    /// What is held goes on, or is cut.
    pub fn release(&self) {
        self.rule.lock().expect("nobody panics with it").is_released = true;
    }
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, rule: &Mutex<Rule>) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = match from.read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => break,
            Ok(count) => count,
        };
        let bytes = &buffer[..count];
        let struck = {
            let mut rule = rule.lock().expect("nobody panics with it");
            let is_command = rule.is_command;
            let is_hit = |word: &str| {
                (is_command || memmem::find(bytes, b"SYNCSLOTS").is_some())
                    && memmem::find(bytes, format!("\r\n{word}\r\n").as_bytes()).is_some()
            };
            let hit = rule.stop.take_if(|(word, _)| is_hit(word)).map(|(_, stop)| stop);
            rule.has_struck |= hit.is_some();
            hit
        };
        match struck {
            Some(Stop::CutBefore) => break,
            Some(Stop::CutBehind) => {
                let _ = to.write_all(bytes);
                break;
            }
            Some(Stop::HoldBefore) => {
                for _ in
                    (0..HOLD_MAX_MS / POLL_MS).take_while(|_| !rule.lock().expect("nobody panics with it").is_released)
                {
                    std::thread::sleep(Duration::from_millis(POLL_MS));
                }
            }
            None => {}
        }
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
