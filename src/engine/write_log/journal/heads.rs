//! Finds the core whose next record has the lowest timestamp, for the `merge`.
//!
//! It is a tournament tree. With random keys nearly every record comes from another core than the last one, so a heap would
//! take branches that no CPU can predict. Here a change always takes the same steps.

use std::hint::select_unpredictable;

use crate::base::core_id::CoreId;
use crate::base::timestamp::Timestamp;

/// A timestamp and its core. It is two numbers, because the compiler would branch to choose between larger ones.
#[derive(Clone, Copy)]
struct Head {
    ns: u64,
    step_and_core: u64,
}

/// Stands for a core without records. No core has this number.
const NONE: Head = Head { ns: u64::MAX, step_and_core: u64::MAX };

impl Head {
    #[inline(always)]
    fn lower(self, other: Head) -> Head {
        let is_lower = (self.ns < other.ns) | (self.ns == other.ns) & (self.step_and_core < other.step_and_core);
        Head {
            ns: select_unpredictable(is_lower, self.ns, other.ns),
            step_and_core: select_unpredictable(is_lower, self.step_and_core, other.step_and_core),
        }
    }
}

/// The timestamp of each core's next record.
#[derive(Default)]
pub(super) struct Heads {
    /// The second half is by core. In the first half, node `n` is the lower one of the nodes `2n` and `2n + 1`.
    nodes: Vec<Head>,
}

impl Heads {
    /// The lowest timestamp, with the first core that has it.
    #[inline]
    pub fn first(&self) -> Option<(Timestamp, CoreId)> {
        let Head { ns, step_and_core } = *self.nodes.get(1).filter(|head| head.step_and_core != NONE.step_and_core)?;
        Some((Timestamp { ns, step: (step_and_core >> 32) as u32 }, CoreId::new(step_and_core as u32 as usize)))
    }

    /// Sets the timestamp of a core's next record.
    #[inline]
    pub fn set(&mut self, core: CoreId, next: Option<Timestamp>) {
        if core.index() >= self.nodes.len() / 2 {
            self.grow(core.index() + 1);
        }
        let head = |Timestamp { ns, step }| Head { ns, step_and_core: (u64::from(step) << 32) | core.index() as u64 };
        self.set_leaf(core.index(), next.map_or(NONE, head));
    }

    #[inline]
    fn set_leaf(&mut self, index: usize, mut head: Head) {
        let nodes = &mut self.nodes[..];
        let mut at = nodes.len() / 2 + index;
        while at > 1 {
            nodes[at] = head;
            head = head.lower(nodes[at ^ 1]);
            at /= 2;
        }
        nodes[1] = head;
    }

    #[cold]
    fn grow(&mut self, cores_count: usize) {
        let nodes = std::mem::replace(&mut self.nodes, vec![NONE; 2 * cores_count.next_power_of_two()]);
        nodes[nodes.len() / 2..].iter().enumerate().for_each(|(index, head)| self.set_leaf(index, *head));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    #[test]
    fn the_first_head_is_the_lowest_one_while_more_cores_join() {
        let (mut heads, mut random) = (Heads::default(), Random::new(3));
        let mut model = [None; CoreId::COUNT_MAX];
        assert_eq!(heads.first(), None);
        for round in 0..20 * CoreId::COUNT_MAX as u64 {
            let core = CoreId::new(random.below(1 + round / 20) as usize);
            let timestamp = Timestamp { ns: random.below(50), step: [0, 1, u32::MAX][random.below(3) as usize] };
            let next = (random.below(3) > 0).then_some(timestamp);
            heads.set(core, next);
            model[core.index()] = next.map(|next| (next, core));
            assert_eq!(heads.first(), model.iter().flatten().min().copied());
        }
    }
}
