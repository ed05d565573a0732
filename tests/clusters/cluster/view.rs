//! The reply to `CLUSTER NODES`, as values.

use std::ops::RangeInclusive;

/// One line: what a node knows of a member of its cluster.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: String,
    /// `ip:port`.
    pub address: String,
    pub primary_id: Option<String>,
    pub config_epoch: u64,
    pub slots: Vec<RangeInclusive<u16>>,
    /// Slots that move key by key, to or from this member. Only a node's own line has them.
    pub open_slots: Vec<u16>,
    /// The open slots that leave, each with the id of its target.
    pub migrating: Vec<(u16, String)>,
    /// The open slots that arrive, each with the id of its source.
    importing: Vec<(u16, String)>,
    flags: Vec<String>,
    line: String,
}

impl Member {
    fn parse(line: &str) -> Member {
        let fields: Vec<&str> = line.split(' ').collect();
        let number = |text: &str| text.parse::<u16>().unwrap_or_else(|_| panic!("{text} is no slot in {line}"));
        let (mut slots, mut open_slots) = (Vec::new(), Vec::new());
        for field in &fields[8..] {
            let (first, last) = field.split_once('-').unwrap_or((field, field));
            match first.strip_prefix('[') {
                Some(slot) => open_slots.push(number(slot)),
                None => slots.push(number(first)..=number(last)),
            }
        }
        let moves = |arrow: &str| {
            let halves = fields[8..].iter().filter_map(|field| field.trim_matches(['[', ']']).split_once(arrow));
            halves.map(|(slot, id)| (number(slot), id.to_owned())).collect()
        };
        Member {
            id: fields[0].to_owned(),
            address: fields[1].split('@').next().unwrap_or_default().to_owned(),
            primary_id: (fields[3] != "-").then(|| fields[3].to_owned()),
            config_epoch: fields[6].parse().expect("an epoch"),
            slots,
            open_slots,
            migrating: moves("->-"),
            importing: moves("-<-"),
            flags: fields[2].split(',').map(str::to_owned).collect(),
            line: line.to_owned(),
        }
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }

    pub fn is_primary(&self) -> bool {
        self.has_flag("master")
    }

    pub fn is_healthy(&self) -> bool {
        !["fail", "fail?", "handshake", "noaddr"].iter().any(|flag| self.has_flag(flag))
    }

    pub fn has_slot(&self, slot: u16) -> bool {
        self.slots.iter().any(|range| range.contains(&slot))
    }

    /// The id of the node from which this member imports `slot`.
    pub fn source_of(&self, slot: u16) -> Option<&str> {
        self.importing.iter().find(|(own, _)| *own == slot).map(|(_, id)| id.as_str())
    }

    pub fn slots_count(&self) -> usize {
        self.slots.iter().map(ExactSizeIterator::len).sum()
    }

    /// Whether both lines describe the same node, with the same primary and the same slots.
    pub fn has_role_of(&self, other: &Member) -> bool {
        (&self.id, &self.primary_id, &self.slots) == (&other.id, &other.primary_id, &other.slots)
    }
}

/// The members in the order of their ids.
pub fn parse(text: &str) -> Vec<Member> {
    let mut members: Vec<Member> = text.lines().map(Member::parse).collect();
    members.sort_by(|one, other| one.id.cmp(&other.id));
    members
}

/// The original lines, each after a line break, for the message of a failure.
pub fn lines<'m>(members: impl IntoIterator<Item = &'m Member>) -> String {
    members.into_iter().flat_map(|member| ["\n  ", &member.line]).collect()
}
