//! How a primary describes its open slots to its replicas, in the replication stream and in snapshots.
//!
//! A slot is open while it moves key by key (MIGRATING or IMPORTING). A replica that takes over must know every open
//! slot, or clients miss the keys that have moved. So a snapshot has the whole set, and the stream has every change.
//!
//! Both use one line of text. Other servers ignore it: it is an auxiliary field in a snapshot, and the argument of
//! `REPLCONF capa` in the stream.
//!
//! ```text
//! slotcore-slots:all 5>id 6<id     the whole set: 5 is MIGRATING to a node, 6 is IMPORTING from one
//! slotcore-slots:some 5=id 6       changes: 5 is closed and belongs to a node, 6 is closed (STABLE)
//! ```

use std::fmt;

use super::machine::SetSlot;
use crate::base::hex::HexId;
use crate::base::slot::Slot;

const PREFIX: &str = "slotcore-slots:";

/// New states of slots, in the order in which a replica applies them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotChanges {
    /// True if every slot that is not listed is closed.
    pub is_whole_set: bool,
    pub slots: Vec<(Slot, SetSlot)>,
}

impl SlotChanges {
    /// Exactly these slots are open.
    pub fn whole_set(slots: Vec<(Slot, SetSlot)>) -> SlotChanges {
        SlotChanges { is_whole_set: true, slots }
    }

    /// One slot has a new state.
    pub fn one(slot: Slot, form: SetSlot) -> SlotChanges {
        SlotChanges { is_whole_set: false, slots: vec![(slot, form)] }
    }

    /// Whether `text` is meant for [`SlotChanges::parse`]. It may still be damaged.
    pub fn has_prefix(text: &[u8]) -> bool {
        text.starts_with(PREFIX.as_bytes())
    }

    /// Reads what `Display` has written. Returns `None` for any other text.
    pub fn parse(text: &[u8]) -> Option<SlotChanges> {
        let mut words = str::from_utf8(text).ok()?.strip_prefix(PREFIX)?.split(' ');
        let is_whole_set = match words.next()? {
            "all" => true,
            "some" => false,
            _ => return None,
        };
        Some(SlotChanges { is_whole_set, slots: words.map(parse_slot).collect::<Option<_>>()? })
    }
}

fn parse_slot(word: &str) -> Option<(Slot, SetSlot)> {
    let (digits, rest) = word.split_at(word.find(['>', '<', '=']).unwrap_or(word.len()));
    let form = match rest.as_bytes() {
        [] => SetSlot::Stable,
        [b'>', id @ ..] => SetSlot::Migrating(HexId::parse(id)?),
        [b'<', id @ ..] => SetSlot::Importing(HexId::parse(id)?),
        [_, id @ ..] => SetSlot::Node(HexId::parse(id)?),
    };
    Some((Slot::checked(digits.parse().ok()?)?, form))
}

impl fmt::Display for SlotChanges {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{PREFIX}{}", if self.is_whole_set { "all" } else { "some" })?;
        self.slots.iter().try_for_each(|(slot, form)| match form {
            SetSlot::Migrating(id) => write!(out, " {slot}>{id}"),
            SetSlot::Importing(id) => write!(out, " {slot}<{id}"),
            SetSlot::Node(id) => write!(out, " {slot}={id}"),
            SetSlot::Stable => write!(out, " {slot}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Snapshots store this text, so it must stay readable.
    #[test]
    fn the_text_is_stable() {
        let id = HexId::parse(&[b'a'; 40]).unwrap();
        let forms = [SetSlot::Migrating(id), SetSlot::Importing(id), SetSlot::Node(id), SetSlot::Stable];
        let slots: Vec<_> = [0, 6, 7, 16383].map(Slot::new).into_iter().zip(forms).collect();
        for (text, changes) in [
            ("slotcore-slots:all".to_owned(), SlotChanges::whole_set(Vec::new())),
            (format!("slotcore-slots:all 0>{id} 6<{id}"), SlotChanges::whole_set(slots[..2].to_vec())),
            (format!("slotcore-slots:some 0>{id} 6<{id} 7={id} 16383"), SlotChanges { is_whole_set: false, slots }),
        ] {
            assert_eq!(changes.to_string(), text);
            assert_eq!(SlotChanges::parse(text.as_bytes()), Some(changes));
        }
    }

    #[test]
    fn damaged_text_is_refused() {
        for damaged in ["", "any", "all ", "all 16384", "all -1", "all 5>", "all 5>abc", "all >", "all 5?", "all é"] {
            assert_eq!(SlotChanges::parse(format!("{PREFIX}{damaged}").as_bytes()), None, "{damaged}");
        }
    }
}
