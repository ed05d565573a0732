//! Connections that deliver their bytes late and in pieces, and break at any byte.

use std::collections::VecDeque;

use slotcore::base::client_ref::ClientRef;
use slotcore::base::core_id::CoreId;
use slotcore::base::random::Random;
use slotcore::persistence::aof::format::{CommandReader, Step};

/// One direction of a connection.
#[derive(Default)]
pub struct Pipe {
    on_the_way: VecDeque<u8>,
    /// What has arrived and has not been read.
    pub arrived: Vec<u8>,
}

impl Pipe {
    pub fn send(&mut self, bytes: &[u8]) {
        self.on_the_way.extend(bytes);
    }

    pub fn unsent_bytes(&self) -> usize {
        self.on_the_way.len()
    }

    /// Lets everything arrive, or everything up to some byte. Returns true if anything has.
    fn deliver(&mut self, random: &mut Random) -> bool {
        let all = self.on_the_way.len();
        let count = if random.below(3) == 0 { random.below(all as u64 + 1) as usize } else { all };
        self.arrived.extend(self.on_the_way.drain(..count));
        count > 0
    }

    /// Takes the next line, without its end.
    pub fn line(&mut self) -> Option<Vec<u8>> {
        let end = self.arrived.iter().position(|byte| *byte == b'\n')?;
        Some(self.arrived.drain(..=end).as_slice().trim_ascii_end().to_vec())
    }

    /// Takes the next command: its words, and its bytes.
    pub fn command(&mut self) -> Option<(Vec<String>, Vec<u8>)> {
        let mut reader = CommandReader::default();
        let Step::Command { bytes } = reader.next(&self.arrived).expect("only whole commands are sent") else {
            return None;
        };
        let words =
            reader.args(&self.arrived).iter().take(4).map(|word| String::from_utf8_lossy(word).into()).collect();
        Some((words, self.arrived.drain(..bytes).collect()))
    }
}

/// A connection from a replica to its primary.
pub struct Link {
    pub up: Pipe,
    pub down: Pipe,
    /// Whether the two nodes still have it open.
    pub is_open_at_primary: bool,
    pub is_open_at_replica: bool,
    /// Nothing arrives any more, and neither node is told.
    pub is_cut: bool,
}

impl Link {
    pub fn open() -> Link {
        let (up, down) = Default::default();
        Link { up, down, is_open_at_primary: true, is_open_at_replica: true, is_cut: false }
    }

    /// Moves some bytes to the replica. Returns true if any have arrived.
    pub fn deliver_down(&mut self, random: &mut Random) -> bool {
        !self.is_cut && self.down.deliver(random)
    }

    /// Moves some bytes to the primary. Returns true if any have arrived.
    pub fn deliver_up(&mut self, random: &mut Random) -> bool {
        !self.is_cut && self.up.deliver(random)
    }
}

/// A link's number is the id of its client on both nodes.
pub fn client_of(link: usize) -> ClientRef {
    ClientRef { core: CoreId::FIRST, index: link as u32, id: link as u64 }
}
