//! For `fix`: moves stray keys to the owner of their slot.
//!
//! A node has stray keys when it starts from files that are older than a move of the slot, or from another node's
//! files. Clients have been using the owner's keys meanwhile. So if both nodes have a key, the owner's value stays,
//! unless `--cluster-replace` is given.

use super::{Ground, Lane, is_busy};
use crate::admin::Failure;
use crate::admin::databases;
use crate::admin::output::{Output, count};
use crate::admin::reply::Reply;
use crate::admin::shares::Move;

impl Ground<'_> {
    /// Moves the keys of a slot to its owner, `step.to`. Returns how many keys the owner has got.
    ///
    /// # Errors
    /// As `move_slots`, or the user does not agree that copies are deleted.
    pub fn move_keys(&mut self, step: Move, output: &mut Output) -> Result<u64, Failure> {
        let mut lane = self.lane(step)?;
        let in_use = databases::in_use(&mut lane.source)?;
        lane.plan(&in_use);
        let slot = step.slot;
        let (mut moved_count, mut deleted_count) = (0, 0);
        loop {
            lane.ask_for_keys(self.moving.pipeline)?;
            lane.receive_keys(self.moving.pipeline)?;
            if lane.sent.is_empty() {
                break;
            }
            self.keep_turns()?;
            deleted_count += self.delete_copies(&mut lane, output)?;
            if lane.sent.is_empty() {
                continue;
            }
            self.send_keys(&mut lane, false)?;
            match self.migrated(&mut lane.source) {
                Err(trouble) if is_busy(&trouble) => self.replace(&mut lane, output)?,
                other => drop(other?),
            }
            moved_count += lane.sent.len() as u64;
        }
        if deleted_count > 0 {
            let (keys, [from, to]) = (count(deleted_count, "key"), [step.from, step.to].map(|id| self.name_of(id)));
            output.warning(&format!("slot {slot}: deleted {keys} on {from} that the owner {to} has too"));
        }
        Ok(moved_count)
    }

    /// Deletes those of the lane's keys on its source that the owner has too, and takes them out of the lane. Returns
    /// their number. Does nothing with `--cluster-replace`.
    fn delete_copies(&mut self, lane: &mut Lane, output: &mut Output) -> Result<usize, Failure> {
        if self.moving.replace {
            return Ok(0);
        }
        let replies: Vec<_> = databases::within(self.client(lane.step.to)?, lane.source.db(), |owner| {
            lane.sent.iter().try_for_each(|key| owner.send_words(&[b"EXISTS", key]))?;
            Ok(lane.sent.iter().map(|_| owner.receive_reply("EXISTS")).collect())
        })?;
        let (mut copies, mut others) = (Vec::new(), Vec::new());
        for (key, reply) in std::mem::take(&mut lane.sent).into_iter().zip(replies) {
            // After an error, MIGRATE finds out: it overwrites nothing.
            if matches!(reply, Ok(Reply::Integer(1))) { copies.push(key) } else { others.push(key) }
        }
        lane.sent = others;
        if copies.is_empty() {
            return Ok(0);
        }
        self.confirm_deletion(lane, &copies, output)?;
        let words: Vec<&[u8]> = std::iter::once(&b"DEL"[..]).chain(copies.iter().map(Vec::as_slice)).collect();
        lane.source.renew()?;
        lane.source.ask(&["ASKING"])?;
        lane.source.send_words(&words)?;
        lane.source.receive_reply("DEL")?;
        Ok(copies.len())
    }

    /// Asks the user, once for all slots, unless the values are known to be equal.
    fn confirm_deletion(&mut self, lane: &Lane, copies: &[Vec<u8>], output: &mut Output) -> Result<(), Failure> {
        if self.deletes_copies {
            return Ok(());
        }
        let Err(difference) = self.must_be_the_same(lane, copies) else { return Ok(()) };
        let step = &lane.step;
        let [from, to] = [step.from, step.to].map(|id| self.name_of(id));
        self.deletes_copies = output.ask(&format!(
            "{from} has keys of slot {} that its owner {to} has too. Keep the owners' values, here and in other slots?",
            step.slot
        ));
        if self.deletes_copies { Ok(()) } else { Err(difference) }
    }
}
