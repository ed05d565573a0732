//! What the cores tell each other of the large arguments that their clients are sending (`WorkBudget::admits_upload`).

/// The large arguments that clients are sending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uploads {
    pub arrived_bytes: u64,
    /// What their buffers take once they have doubled again.
    pub buffer_bytes: u64,
    /// Stands for the *largest* upload: by the power of two of what has arrived, and then the oldest client. By exact sizes,
    /// uploads of the same speed would overtake each other with each receive, and all would go on.
    pub highest_rank: u64,
    /// What one more receive of each can add. These bytes still arrive after the brake has begun.
    pub next_bytes: u64,
}

impl Uploads {
    /// The upload of one client, which will have `total_bytes` in the end.
    pub fn of(client_id: u64, arrived_bytes: usize, total_bytes: usize) -> Uploads {
        let arrived_bytes = arrived_bytes as u64;
        Uploads {
            arrived_bytes,
            buffer_bytes: (2 * arrived_bytes).min(total_bytes as u64),
            highest_rank: u64::from((arrived_bytes + 1).ilog2()) << 56 | !client_id & (u64::MAX >> 8),
            next_bytes: 0,
        }
    }

    /// These and the others together.
    pub fn and(self, others: Uploads) -> Uploads {
        Uploads {
            arrived_bytes: self.arrived_bytes + others.arrived_bytes,
            buffer_bytes: self.buffer_bytes + others.buffer_bytes,
            highest_rank: self.highest_rank.max(others.highest_rank),
            next_bytes: self.next_bytes + others.next_bytes,
        }
    }
}
