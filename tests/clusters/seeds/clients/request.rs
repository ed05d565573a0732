//! Requests, and how a client draws them. All keys of a request are in one slot, which has three sorts of keys:
//!
//! - [ledgers](super::ledger), which show what was kept and in which order;
//! - modelled keys, changed only by transactions that also append to the list. So the list tells what they must hold;
//! - free keys, changed by any command. They only have to be the same on replicas and after a restart.

use std::sync::OnceLock;

use slotcore::base::slot::{Slot, tag_of_slot};

use super::super::plan::Plan;
use super::commands::{FAMILIES, Family, fill};
use super::ledger::Ledger;
use crate::random::Random;

/// The slots in use: three of each primary at first, on different cores. `reshard` takes the lowest ones.
pub const SLOTS: [u16; 9] = [0, 65, 130, 5461, 5462, 5570, 10923, 10990, 11050];

/// What the keys of each of [`SLOTS`] begin with. Each run has a process of its own.
static TAGS: OnceLock<[String; SLOTS.len()]> = OnceLock::new();

/// Gives all keys names without a hash tag, so that those of one request are on any cores. To be called first.
pub fn use_plain_keys() {
    TAGS.set(SLOTS.map(|slot| format!("s{slot}:"))).expect("no key has been named yet");
}

/// The hash tag of one of [`SLOTS`], with its braces.
pub fn tag(slot: u16) -> String {
    let tags = TAGS
        .get_or_init(|| SLOTS.map(|slot| format!("{{{}}}", String::from_utf8_lossy(&tag_of_slot(Slot::new(slot))))));
    tags[SLOTS.iter().position(|own| *own == slot).expect("a slot in use")].clone()
}

pub fn modelled_prefix(slot: u16) -> String {
    tag(slot) + "modelled:"
}

pub fn free_prefix(slot: u16) -> String {
    tag(slot) + "free:"
}

/// One command, or several between `MULTI` and `EXEC`.
#[derive(Clone, Debug)]
pub struct Request {
    pub slot: u16,
    pub calls: Vec<Call>,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub command: String,
    pub meaning: Meaning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Append(Ledger, u64),
    AppendToListAndString(u64),
    Read(Ledger),
    /// Takes the next element of the queue, and may block.
    Take,
    Modelled,
    Free,
}

impl Call {
    pub fn read(slot: u16, ledger: Ledger) -> Call {
        Call { command: ledger.read(&tag(slot)), meaning: Meaning::Read(ledger) }
    }

    pub fn append(slot: u16, ledger: Ledger, element: u64) -> Call {
        Call { command: ledger.append(&tag(slot), element), meaning: Meaning::Append(ledger, element) }
    }
}

/// Draws the requests of one client.
pub struct Generator<'p> {
    plan: &'p Plan,
    ledgers: Vec<Ledger>,
    families: Vec<&'static Family>,
    last_element: u64,
}

impl<'p> Generator<'p> {
    /// Its elements follow `last_element`.
    pub fn new(plan: &'p Plan, last_element: u64) -> Generator<'p> {
        let ledgers = Ledger::ALL.into_iter().filter(|ledger| ledger.family().is_none_or(|name| plan.has(name)));
        let families = FAMILIES.iter().filter(|family| plan.has(family.name));
        Generator { plan, ledgers: ledgers.collect(), families: families.collect(), last_element }
    }

    pub fn draw(&mut self, slot: u16, random: &mut Random) -> Request {
        let calls = std::iter::repeat_with(|| self.try_draw(slot, random)).flatten().next().expect("it repeats");
        Request { slot, calls }
    }

    pub fn append(&mut self, slot: u16, ledger: Ledger) -> Request {
        self.last_element += 1;
        Request { slot, calls: vec![Call::append(slot, ledger, self.last_element)] }
    }

    /// `None` if the plan does not have the kind of request that was drawn.
    fn try_draw(&mut self, slot: u16, random: &mut Random) -> Option<Vec<Call>> {
        self.last_element += 1;
        let element = self.last_element;
        let ledger = self.ledgers[random.index(self.ledgers.len())];
        let family = self.families.get(random.index(self.families.len().max(1)));
        let call = match random.below(20) {
            0..6 => Call::append(slot, ledger, element),
            6..9 => Call::read(slot, ledger),
            9..11 if self.plan.has("transactions") => {
                let ledgers: Vec<Ledger> = self.ledgers.iter().copied().filter(|_| random.chance(60)).collect();
                let call = |ledger| match random.chance(60) {
                    true => Call::append(slot, ledger, element),
                    false => Call::read(slot, ledger),
                };
                let mut calls: Vec<Call> = (ledgers.len() > 1).then(|| ledgers.into_iter().map(call).collect())?;
                if random.chance(10) {
                    // All cores stop for such a transaction.
                    calls.insert(1, Call { command: "DBSIZE".to_owned(), meaning: Meaning::Free });
                }
                return Some(calls);
            }
            11..15 => {
                let mut calls = vec![Call::append(slot, Ledger::List, element)];
                for _ in 0..1 + random.below(3) {
                    let command = draw_command(family?.repeatable, &modelled_prefix(slot), random)?;
                    calls.push(Call { command, meaning: Meaning::Modelled });
                }
                return Some(calls);
            }
            15..18 => {
                let patterns = [family?.repeatable, family?.others].concat();
                Call { command: draw_command(&patterns, &free_prefix(slot), random)?, meaning: Meaning::Free }
            }
            18 if self.plan.has("scripts") => {
                let command = Ledger::append_to_list_and_string(&tag(slot), element);
                Call { command, meaning: Meaning::AppendToListAndString(element) }
            }
            19 if self.plan.has("blocking") => {
                let (tag, timeout) = (tag(slot), random.pick(&["0", "0.05", "0.05", "0.3"]));
                Call { command: format!("BLMOVE {tag}queue {tag}taken LEFT RIGHT {timeout}"), meaning: Meaning::Take }
            }
            _ => return None,
        };
        Some(vec![call])
    }
}

fn draw_command(patterns: &[&str], prefix: &str, random: &mut Random) -> Option<String> {
    (!patterns.is_empty()).then(|| fill(random.pick(patterns), prefix, random))
}
