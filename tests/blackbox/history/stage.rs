//! The nodes that clients are at work with.

use std::sync::atomic::AtomicBool;

use crate::cluster::nodes::{PATIENT, id_of, join, meet, node, replicate};
use crate::support::{Kind, Server};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageKind {
    Alone,
    /// Two primaries, between which slots move.
    Primaries,
    /// A primary and its replica, which take over from each other.
    Shard,
}

pub struct Stage {
    pub kind: StageKind,
    pub nodes: Vec<Server>,
    pub ids: Vec<String>,
    /// For each node: its replica was told to take over, and it is not known to be a replica itself yet.
    pub is_replaced: [AtomicBool; 2],
}

impl Stage {
    pub fn new(kind: StageKind) -> Stage {
        let args = [PATIENT, &["--busy-reply-threshold", "1", "--appendonly", "yes", "--appendfsync", "no"]].concat();
        let count = if kind == StageKind::Alone { 1 } else { 2 };
        let nodes: Vec<Server> = (0..count).map(|_| node(Kind::Slotcore, &args)).collect();
        let all: Vec<&Server> = nodes.iter().collect();
        if kind == StageKind::Shard {
            join(&all[..1]);
            meet(all[0], &all[1..]);
            replicate(&all, all[1], all[0]);
        } else {
            join(&all);
        }
        let ids = nodes.iter().map(id_of).collect();
        Stage { kind, nodes, ids, is_replaced: Default::default() }
    }
}
