//! What is known of the copies that a node has set aside: why, when, and how large they are. `runtime::features::data_dir`
//! makes and removes them.

/// Why files were set aside. If several reasons apply, the last in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Keys have moved to another node, which has not confirmed that it has saved them.
    MovedKeys,
    /// Another node has taken slots without their keys.
    LostSlots,
    /// A primary's data have replaced data that they do not cover.
    FullSync,
    /// The latest snapshot of another node that uses the same name.
    OtherNode,
    /// Another process has written the files, and this node has not loaded them.
    NotLoaded,
}

impl Reason {
    pub const ALL: [Reason; 5] = [Self::MovedKeys, Self::LostSlots, Self::FullSync, Self::OtherNode, Self::NotLoaded];

    /// The word in the folder's name and in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Self::MovedKeys => "moved-keys",
            Self::LostSlots => "lost-slots",
            Self::FullSync => "full-sync",
            Self::OtherNode => "other-node",
            Self::NotLoaded => "not-loaded",
        }
    }

    /// The reason with this [`Reason::name`].
    pub fn parse(name: &str) -> Option<Reason> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }

    /// A clause for the log and for findings.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::MovedKeys => "keys have moved to a node that has not confirmed that it has saved them",
            Self::LostSlots => "another node has taken slots without their keys",
            Self::FullSync => "the master's data may lack writes that this node had",
            Self::OtherNode => "another node has saved under the same name",
            Self::NotLoaded => "this node has not loaded or written these files",
        }
    }

    /// Whether the files have data that this node has had. Only such copies are deleted for their number or for room.
    pub fn is_own_data(self) -> bool {
        matches!(self, Self::MovedKeys | Self::LostSlots | Self::FullSync)
    }
}

/// One folder with files that were set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideCopy {
    /// The absolute path. It contains `dir` and `dbfilename`, so it may have any character.
    pub folder: String,
    pub reason: Reason,
    /// When the files were set aside, in Unix milliseconds.
    pub time_ms: i64,
    /// The size of all files in the folder.
    pub bytes: u64,
}

/// Which of a node's `copies`, given from the oldest to the newest, must go for their number. The largest and the two newest
/// stay, so that a crash loop cannot push the real data out. Copies that wait for the target of a move are counted apart.
pub fn surplus(copies: &[SetAsideCopy]) -> Vec<&SetAsideCopy> {
    const NEWEST_COUNT: usize = 2;
    let surplus_of = |is_move: bool| {
        let is_meant = |copy: &&SetAsideCopy| (copy.reason == Reason::MovedKeys) == is_move;
        let own: Vec<_> = copies.iter().filter(|copy| copy.reason.is_own_data()).filter(is_meant).collect();
        let largest = own.iter().copied().max_by_key(|copy| copy.bytes);
        let older_count = own.len().saturating_sub(NEWEST_COUNT);
        own.into_iter().take(older_count).filter(move |copy| Some(*copy) != largest)
    };
    surplus_of(false).chain(surplus_of(true)).collect()
}

/// Which of `copies`, given from the oldest to the newest, goes first for room: the oldest of the node's own, but the largest last.
pub fn first_to_give_way(copies: &[SetAsideCopy]) -> Option<&SetAsideCopy> {
    let own = || copies.iter().filter(|copy| copy.reason.is_own_data());
    let largest = own().max_by_key(|copy| copy.bytes);
    own().find(|copy| Some(*copy) != largest).or(largest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(list: &[(Reason, u64)]) -> Vec<SetAsideCopy> {
        let copy = |(time_ms, &(reason, bytes))| SetAsideCopy { folder: String::new(), reason, time_ms, bytes };
        (0..).zip(list).map(copy).collect()
    }

    #[test]
    fn the_largest_the_two_newest_and_the_files_of_other_processes_stay() {
        let (sync, moved) = (Reason::FullSync, Reason::MovedKeys);
        let all =
            copies(&[(Reason::NotLoaded, 1), (sync, 5), (sync, 900), (sync, 7), (sync, 1), (sync, 1), (moved, 999)]);
        assert_eq!(surplus(&all).iter().map(|copy| copy.time_ms).collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn the_largest_gives_way_last() {
        let mut all =
            copies(&[(Reason::OtherNode, 1), (Reason::FullSync, 9), (Reason::LostSlots, 1), (Reason::FullSync, 2)]);
        let mut order = Vec::new();
        while let Some(time_ms) = first_to_give_way(&all).map(|copy| copy.time_ms) {
            all.retain(|copy| copy.time_ms != time_ms);
            order.push(time_ms);
        }
        assert_eq!(order, [2, 3, 1]);
    }
}
