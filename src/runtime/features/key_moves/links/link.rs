//! One connection to a target.

use crate::engine::key_moves::{Selection, Target};
use crate::runtime::net::peer_socket::PeerSocket;

/// A longer line is no reply to what MIGRATE asks.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A socket with what has still to leave, and the beginning of a line.
pub struct TargetSocket {
    pub target: Target,
    pub socket: PeerSocket,
    pub selection: Selection,
    /// Since when nobody has used it, in monotonic milliseconds; none while somebody does.
    pub idle_since_ms: Option<u64>,
    input: Vec<u8>,
}

impl TargetSocket {
    pub fn new(target: Target, socket: PeerSocket) -> TargetSocket {
        TargetSocket { target, socket, selection: Selection::Unconfirmed(0), idle_since_ms: None, input: Vec::new() }
    }

    /// Whether it is connected, and nobody uses it.
    pub fn is_kept(&self) -> bool {
        self.socket.is_open() && self.idle_since_ms.is_some()
    }

    /// Takes whole lines out of what has come, together with what had come before. False when a line is too long.
    pub fn take(&mut self, bytes: &[u8], lines: &mut Vec<Vec<u8>>) -> bool {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.input.extend_from_slice(piece);
            if self.input.len() > LINE_BYTES_MAX {
                return false;
            }
            if let Some(line) = self.input.strip_suffix(b"\n") {
                lines.push(line.strip_suffix(b"\r").unwrap_or(line).to_vec());
                self.input.clear();
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::net::dial::Dialer;

    #[test]
    fn lines_are_found_however_they_are_cut() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = || {
            Dialer::default()
                .begin("", listener.local_addr().unwrap(), super::super::polls_of(0), &mut Vec::new())
                .unwrap()
        };
        let target = || Target { host: b"h".to_vec(), port: b"1".to_vec() };
        let bytes = b"+OK\r\n-ERR no\r\n\r\n+last\n+rest";
        for step in 1..bytes.len() {
            let (mut link, mut lines) = (TargetSocket::new(target(), stream()), Vec::new());
            assert!(bytes.chunks(step).all(|piece| link.take(piece, &mut lines)));
            assert_eq!(lines, [&b"+OK"[..], b"-ERR no", b"", b"+last"], "in steps of {step}");
        }
        let mut link = TargetSocket::new(target(), stream());
        assert!(!link.take(&[b'x'; LINE_BYTES_MAX + 1], &mut Vec::new()));
    }
}
