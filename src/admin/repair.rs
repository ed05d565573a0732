//! `fix`: slots that are half moved, that nobody serves, or whose keys lie in several places.
//!
//! `diagnosis` says what is to be done, `transfer` does it. What is found at the end is what `check` would find.

use std::time::{Duration, Instant};

use super::Failure;
use super::agreement::wait_for_all;
use super::arguments::{Moving, Settings};
use super::check::{check, must_be_in_order};
use super::client::HostPort;
use super::databases;
use super::diagnosis::{self, Part, Step};
use super::members::{Cluster, Member};
use super::output::{Output, count};
use super::reply::Reply;
use super::shares::Move;
use super::successor;
use super::topology::KnownNode;
use super::transfer::Ground;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};

/// Between two looks at the cluster while slots are given away whose primary may come back.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// What `fix` was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Look for keys in several places, too: asks every primary about every slot.
    pub search_owners: bool,
    /// Primaries that do not answer are given up, with what they serve.
    pub without_unreachable: bool,
}

/// Puts in order what can be.
///
/// # Errors
/// Something is left, or went wrong.
pub fn fix(
    entry: &HostPort,
    extent: Extent,
    moving: &Moving,
    settings: &Settings,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut cluster = load(entry, extent, settings, output)?;
    // Of slots that are open, some keys are there already.
    let moving = &Moving { key_by_key: true, ..*moving };
    let mut ground = Ground::new(&cluster, settings, moving)?;
    // What another administrator moves just now is half moved as well.
    ground.reserve(|_| true)?;
    cluster.refresh()?;
    let mut work = Work { ground, output, settings };
    // While a slot is unserved, the cluster may be down and refuse the commands that move keys. So those slots come first.
    let mut fixed = work.open_slots(&unserved(&cluster), &mut cluster)?;
    if fixed > 0 {
        cluster = load(entry, extent, settings, work.output)?;
    }
    let lost = unserved(&cluster);
    let mut consent = Ok(());
    if !lost.is_empty() {
        // Others may work while the question is open.
        work.ground.release();
        consent = work.may_give_away(&lost);
        // Who serves them may have come back meanwhile.
        cluster = load(entry, extent, settings, work.output)?;
        work.ground.connect(&cluster)?;
        work.ground.reserve(|_| true)?;
        // That may have taken a while.
        cluster.refresh()?;
        must_be_gone(&cluster, settings)?;
        if consent.is_ok() {
            fixed += work.unserved_slots(&mut cluster, &lost)?;
        }
    }
    cluster.refresh()?;
    fixed += work.open_slots(&SlotSet::full(), &mut cluster)?;
    consent?;
    if extent.search_owners {
        cluster.refresh()?;
        fixed += work.several_owners(&mut cluster)?;
    }
    if fixed > 0 {
        output.begin("Waiting until all nodes agree");
        wait_for_all(&mut cluster.members, settings.wait, output, &lack_of_agreement, &mut |_| Ok(()))?;
        output.line(&format!("[OK] {} put in order.", count(fixed, "slot")));
    } else if must_be_in_order(&cluster).is_ok() {
        output.line("[OK] Nothing to fix.");
    }
    check(entry, extent.search_owners, settings, output)
}

/// What a member has not yet learned of the repair. A replica hears by the replication stream that a slot is closed.
fn lack_of_agreement(all: &[Member], member: &Member) -> Option<String> {
    if member.view.slot_map() != all.first()?.view.slot_map() {
        return Some("does not agree with the others".to_owned());
    }
    let has_open_slots = |member: &Member| member.myself().open_slots().next().is_some();
    let are_all_closed = !all.iter().any(|other| !other.myself().is_replica && has_open_slots(other));
    (are_all_closed && has_open_slots(member)).then(|| "has a slot open that its primary has closed".to_owned())
}

/// The cluster as it is now. Its slots are given to others only where the user has said so.
fn load(entry: &HostPort, extent: Extent, settings: &Settings, output: &mut Output) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::load(entry, settings, output)?;
    let serves = |node: &KnownNode| !node.is_replica && !node.slots.is_empty();
    let unreachable = cluster.missing.iter().filter(|missing| serves(&missing.node)).count();
    must_be_gone(&cluster, settings)?;
    // A shard may need an operator to choose its primary, or a primary that does not answer may still have a replica.
    Failure::if_any(successor::advice(&mut cluster))?;
    if unreachable > 0 && !extent.without_unreachable {
        return Err(Failure::line(format!(
            "{} not answer: what they serve would be taken from them, and their keys be lost to it; start them, or add --cluster-fix-with-unreachable-masters",
            if unreachable == 1 { "1 primary does".to_owned() } else { format!("{unreachable} primaries do") }
        )));
    }
    Ok(cluster)
}

struct Work<'w> {
    ground: Ground<'w>,
    output: &'w mut Output,
    settings: &'w Settings,
}

impl Work<'_> {
    /// Closes those of `slots` that are open somewhere, and returns their number.
    fn open_slots(&mut self, slots: &SlotSet, cluster: &mut Cluster) -> Result<usize, Failure> {
        let (mut migrating, mut importing) = (SlotSet::new(), SlotSet::new());
        for myself in cluster.primaries().map(Member::myself) {
            migrating.extend(myself.migrating.iter().map(|(slot, _)| *slot));
            importing.extend(myself.importing.iter().map(|(slot, _)| *slot));
        }
        // Stray keys go first. A half moved slot may stop with the advice to give `--cluster-replace`, and with that
        // option they would replace the keys that clients use.
        let open = [importing.without(&migrating).common(slots), migrating.common(slots)];
        for slot in open.iter().flat_map(SlotSet::iter) {
            // The slots before it may have taken long.
            cluster.refresh()?;
            let parts = self.parts(cluster, slot)?;
            if parts.iter().all(|part| part.migrating_to.is_none() && !part.is_importing) {
                continue;
            }
            let steps = diagnosis::open_slot(&parts)
                .map_err(|why| Failure::line(format!("slot {slot} cannot be put in order: {why}")))?;
            self.carry_out(slot, &steps)?;
        }
        Ok(open.iter().map(SlotSet::count).sum())
    }

    /// Asks whether slots that nobody serves may be given to others.
    fn may_give_away(&mut self, lost: &SlotSet) -> Result<(), Failure> {
        let question = format!("{} served by nobody: give them to primaries that answer?", is_or_are(lost.count()));
        match self.settings.yes || self.output.ask(&question) {
            true => Ok(()),
            false => Err(Failure::line("nothing was changed about slots that nobody serves")),
        }
    }

    /// Gives slots that nobody serves to primaries, those of `lost` alone.
    fn unserved_slots(&mut self, cluster: &mut Cluster, lost: &SlotSet) -> Result<usize, Failure> {
        // In turns, so that none gets all of them.
        let ids: Vec<HexId> = cluster.primaries().map(Member::id).collect();
        let mut still_lost = unserved(cluster).common(lost);
        let (mut looked_at, mut given) = (Instant::now(), 0);
        for (slot, any) in lost.iter().zip(ids.iter().cycle()) {
            if looked_at.elapsed() >= LOOK_INTERVAL {
                cluster.refresh()?;
                must_be_gone(cluster, self.settings)?;
                (still_lost, looked_at) = (unserved(cluster), Instant::now());
            }
            if still_lost.contains(slot) {
                let parts = self.parts(cluster, slot)?;
                self.carry_out(slot, &diagnosis::unserved_slot(&parts, *any))?;
                given += 1;
            }
        }
        Ok(given)
    }

    fn several_owners(&mut self, cluster: &mut Cluster) -> Result<usize, Failure> {
        let (mut held, mut several) = (SlotSet::new(), SlotSet::new());
        for member in cluster.primaries() {
            let counts = databases::keys_of_slots(self.ground.client(member.id())?, &Vec::from_iter(Slot::all()))?;
            let with_keys = Slot::all().zip(counts).filter(|(_, keys)| *keys > 0).map(|(slot, _)| slot);
            let own: SlotSet = with_keys.chain(member.myself().served()).collect();
            several.extend(held.common(&own).iter());
            held.extend(own.iter());
        }
        let mut fixed = 0;
        for slot in several.iter() {
            // The slots before it may have taken long.
            cluster.refresh()?;
            let parts = self.parts(cluster, slot)?;
            if parts.iter().filter(|part| part.serves || part.keys > 0).count() > 1 {
                self.carry_out(slot, &diagnosis::several_owners(&parts))?;
                fixed += 1;
            }
        }
        Ok(fixed)
    }

    fn parts(&mut self, cluster: &Cluster, slot: Slot) -> Result<Vec<Part>, Failure> {
        let mut parts = Vec::new();
        for member in cluster.primaries() {
            let myself = member.myself();
            let is_here = |open: &[(Slot, String)]| open.iter().find(|(of, _)| *of == slot).map(|(_, to)| to.clone());
            parts.push(Part {
                id: member.id(),
                serves: myself.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)),
                migrating_to: is_here(&myself.migrating),
                is_importing: is_here(&myself.importing).is_some(),
                keys: databases::keys_of_slots(self.ground.client(member.id())?, &[slot])?.into_iter().sum(),
            });
        }
        Ok(parts)
    }

    fn carry_out(&mut self, slot: Slot, steps: &[Step]) -> Result<(), Failure> {
        let number = slot.to_string();
        for step in steps {
            match *step {
                Step::Claim { node, closes } => self.claim(node, &number, closes)?,
                Step::Cede { node, owner } => {
                    // Whatever it answers.
                    self.ground.client(node)?.raw(&[b"CLUSTER", b"DELSLOTS", number.as_bytes()])?;
                    self.set_slot(node, &number, &["NODE", owner.as_str()])?;
                }
                Step::Tell { node, owner } => self.set_slot(node, &number, &["NODE", owner.as_str()])?,
                Step::Import { node, from } => self.set_slot(node, &number, &["IMPORTING", from.as_str()])?,
                Step::Close { node } => self.set_slot(node, &number, &["STABLE"])?,
                Step::Move { from, to } => {
                    self.ground.move_slots(&[Move { slot, from, to }], self.output)?;
                }
                Step::MoveKeys { from, to } => {
                    let keys = self.ground.move_keys(Move { slot, from, to }, self.output)?;
                    if keys > 0 {
                        self.output.line(&format!("slot {slot}: {keys} keys went to where it is served"));
                    }
                }
            }
        }
        self.output.line(&format!("[OK] slot {slot} is in order."));
        Ok(())
    }

    fn set_slot(&mut self, node: HexId, slot: &str, state: &[&str]) -> Result<(), Failure> {
        Ok(self.ground.client(node)?.ask(&[&["CLUSTER", "SETSLOT", slot], state].concat()).map(drop)?)
    }

    /// In one transaction, so that no gossip comes between.
    fn claim(&mut self, node: HexId, slot: &str, closes: bool) -> Result<(), Failure> {
        self.ground.client(node)?.ask(&["MULTI"])?;
        // It may serve it already, in its own opinion.
        self.ground.client(node)?.ask(&["CLUSTER", "DELSLOTS", slot])?;
        self.ground.client(node)?.ask(&["CLUSTER", "ADDSLOTS", slot])?;
        if closes {
            self.set_slot(node, slot, &["STABLE"])?;
        }
        self.ground.client(node)?.ask(&["CLUSTER", "BUMPEPOCH"])?;
        let Reply::Array(replies) = self.ground.client(node)?.ask(&["EXEC"])? else { return Ok(()) };
        // The first may fail: then nobody served it there.
        match replies.iter().skip(1).find(|reply| matches!(reply, Reply::Error(_))) {
            Some(error) => Err(Failure::line(format!("{node} does not take slot {slot}: {}", error.text()))),
            None => Ok(()),
        }
    }
}

/// Fails when a primary lives that was left out: what it still serves stays its own.
fn must_be_gone(cluster: &Cluster, settings: &Settings) -> Result<(), Failure> {
    let mut primaries =
        cluster.missing.iter().filter(|missing| !missing.node.is_replica && !missing.node.slots.is_empty());
    match primaries.find(|missing| missing.is_alive(&settings.credentials)) {
        None => Ok(()),
        Some(alive) => Err(Failure::line(format!(
            "{} is alive and keeps its slots: it may be busy or loading its data, or want another password; repeat this when 'slotcore cluster check' shows it, or stop it first if it is to be given up",
            alive.name()
        ))),
    }
}

/// The slots that no primary that answers serves.
fn unserved(cluster: &Cluster) -> SlotSet {
    SlotSet::full().without(&cluster.primaries().flat_map(|member| member.myself().served()).collect())
}

fn is_or_are(number: usize) -> String {
    if number == 1 { "1 slot is".to_owned() } else { format!("{number} slots are") }
}
