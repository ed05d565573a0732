//! Applies the commands of a source's replication stream to the target.
//!
//! A command that cannot have the same effect in the target is an error. Skipping it would let the copy drift.

use super::indexes::Indexes;
use super::key_positions::KeyPositions;
use super::loader::{Loader, count_keys, show_command};
use super::pipeline::{Pipeline, Purpose};
use super::{expiries, fields, series, streams};
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::base::number::parse_u64;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::persistence::rdb::payload;

/// The stream of one shard of the source.
pub struct Origin {
    pub slots: SlotSet,
    /// The database that the stream has selected.
    pub db: u64,
}

#[derive(Default)]
pub struct Applier {
    /// How many commands have changed the target.
    pub writes: u64,
    positions: KeyPositions,
    hasher: ahash::RandomState,
}

impl Applier {
    /// Queues the requests that give one command of `origin` its effect.
    ///
    /// # Errors
    /// The command cannot be applied, or those of the loader.
    pub fn apply(&mut self, mut words: Vec<Vec<u8>>, origin: &mut Origin, loader: &mut Loader) -> Result<(), Failure> {
        let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        match name.as_slice() {
            b"CLUSTER" if words.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"FLUSHSLOT")) => {
                let slots = origin.slots.common(&flushed_slot(&words)?);
                flush_all(&slots, loader)?;
            }
            _ if Indexes::is_concerned_by(&words) => {
                loader.shared.indexes.apply(&words, origin.db).map_err(|why| cannot(&words, &why))?;
                loader.copy_indexes()?;
            }
            // These change no data. The link hands a transaction over only when it is complete.
            b"PING" | b"REPLCONF" | b"CLUSTER" | b"PUBLISH" | b"SPUBLISH" | b"MULTI" | b"EXEC" => return Ok(()),
            b"SELECT" => {
                origin.db =
                    words.get(1).and_then(|db| parse_u64(db)).ok_or_else(|| cannot(&words, "it names no database"))?;
                return Ok(());
            }
            b"FUNCTION" => loader.shared.libraries.apply(&words, &mut loader.pipeline)?,
            b"SCRIPT" => broadcast_script(&words, &mut loader.pipeline)?,
            b"FLUSHALL" => {
                loader.shared.indexes.note_flush(None);
                flush_all(&origin.slots, loader)?;
            }
            _ if loader.options.only_db.is_some() && crosses_databases(&name, &words) => {
                return Err(cannot(&words, "it concerns two databases, and --cluster-db copies one"));
            }
            _ => {
                if name == b"FLUSHDB" {
                    loader.shared.indexes.note_flush(Some(origin.db));
                }
                let Some(db) = loader.options.target_db(origin.db) else { return Ok(()) };
                loader.select(db)?;
                // Each database has its own connections. Servers before Redis 7 send scripts, which may select others.
                let joins_databases = crosses_databases(&name, &words) || name.starts_with(b"EVAL");
                if joins_databases {
                    loader.settle()?;
                }
                match name.as_slice() {
                    b"XADD" | b"XTRIM" => {
                        for request in streams::requests_for(words) {
                            self.forward(&request, origin, &mut loader.pipeline)?;
                        }
                    }
                    b"TS.ADD" | b"TS.MADD" => {
                        series::trim_values(&name, &mut words);
                        self.forward(&words, origin, &mut loader.pipeline)?;
                    }
                    b"FLUSHDB" => flush(db, &origin.slots, loader)?,
                    b"DEL" | b"UNLINK" => self.split(b"UNLINK", 1, &words, origin, &mut loader.pipeline)?,
                    // MSETNX is in the stream only if it has set its keys.
                    b"MSET" | b"MSETNX" => self.split(b"SET", 2, &words, origin, &mut loader.pipeline)?,
                    // Redis 8 sends HINCRBYFLOAT in this form. Where fields cannot expire, it is an HSET.
                    b"HSETEX"
                        if keeps_field_expiries(&words) && !self.positions.is_known(&name, &mut loader.pipeline)? =>
                    {
                        words.drain(2..5);
                        words[0] = b"HSET".to_vec();
                        self.forward(&words, origin, &mut loader.pipeline)?;
                    }
                    _ => {
                        if let (b"RESTORE" | b"RESTORE-ASKING", Some(dump)) = (name.as_slice(), words.get_mut(3))
                            && let Some(known) = payload::with_known_version(dump)
                        {
                            *dump = known;
                        }
                        fields::suspend_in(&name, &mut words, loader.now_ms(), &loader.decoder)
                            .map_err(|why| cannot(&words, why))?;
                        expiries::suspend_in(&name, &mut words, loader.now_ms());
                        self.forward(&words, origin, &mut loader.pipeline)?;
                    }
                }
                if joins_databases {
                    loader.settle()?;
                }
            }
        }
        self.writes += 1;
        Ok(())
    }

    /// Sends `command` once for each key of a command whose keys come in groups of `step` words.
    fn split(
        &self,
        command: &[u8],
        step: usize,
        words: &[Vec<u8>],
        origin: &Origin,
        pipeline: &mut Pipeline,
    ) -> Result<(), Failure> {
        for group in words.get(1..).unwrap_or_default().chunks_exact(step) {
            let slot = key_slot(&group[0]);
            if origin.slots.contains(slot) {
                let request: Vec<&[u8]> = [command].into_iter().chain(group.iter().map(Vec::as_slice)).collect();
                pipeline.push(
                    slot,
                    Purpose::Write { key_hash: Some(self.hasher.hash_one(group[0].as_slice())) },
                    &request,
                )?;
            } else if step > 1 {
                // A shard may delete its stray keys, which were not copied. It may not write any.
                return Err(cannot(words, SLOT_HAS_MOVED));
            }
        }
        Ok(())
    }

    fn forward(&mut self, words: &[Vec<u8>], origin: &Origin, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let request: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let keys = self
            .positions
            .keys_of(&request, pipeline)?
            .ok_or_else(|| cannot(words, "the target has no such command"))?;
        let Some(first) = keys.first() else {
            return match pipeline.layout().is_cluster || origin.slots != SlotSet::full() {
                true => Err(cannot(words, "it has no key")),
                false => pipeline.push(Slot::new(0), Purpose::Write { key_hash: None }, &request),
            };
        };
        let slot = key_slot(first);
        if pipeline.layout().is_cluster && keys.iter().skip(1).any(|key| key_slot(key) != slot) {
            return Err(cannot(words, "its keys are in different slots"));
        }
        if !origin.slots.contains(slot) {
            return Err(cannot(words, SLOT_HAS_MOVED));
        }
        let key_hash = (keys.len() == 1).then(|| self.hasher.hash_one(*first));
        pipeline.push(slot, Purpose::Write { key_hash }, &request)
    }
}

/// The slot of `CLUSTER FLUSHSLOT slot`, as a set.
fn flushed_slot(words: &[Vec<u8>]) -> Result<SlotSet, Failure> {
    let slot = words.get(2).and_then(|word| Slot::all().nth(usize::try_from(parse_u64(word)?).ok()?));
    Ok(SlotSet::from_iter([slot.ok_or_else(|| cannot(words, "it names no slot"))?]))
}

/// Deletes the keys of these slots from all databases of the target.
fn flush_all(slots: &SlotSet, loader: &mut Loader) -> Result<(), Failure> {
    count_keys(&mut loader.pipeline)?.databases.into_iter().try_for_each(|db| flush(db, slots, loader))
}

/// Deletes the keys of these slots from one database of the target.
fn flush(db: u64, slots: &SlotSet, loader: &mut Loader) -> Result<(), Failure> {
    loader.select(db)?;
    expiries::scan(&mut loader.pipeline, |pipeline, keys| {
        let mut own = keys.iter().map(Reply::bytes).filter(|key| slots.contains(key_slot(key)));
        own.try_for_each(|key| pipeline.push(key_slot(key), Purpose::Repeatable, &[b"UNLINK", key]))
    })
}

const SLOT_HAS_MOVED: &str = "its slot has moved between shards of the source";

/// Sends SCRIPT to all primaries. A flush is left out, since it would also remove the target's own scripts.
fn broadcast_script(words: &[Vec<u8>], pipeline: &mut Pipeline) -> Result<(), Failure> {
    if words.get(1).is_some_and(|subcommand| subcommand.eq_ignore_ascii_case(b"FLUSH")) {
        return Ok(());
    }
    for (node, reply) in pipeline.change_primaries(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())? {
        if let Reply::Error(_) = reply {
            return Err(cannot(words, &format!("{node} answers {}", reply.text())));
        }
    }
    Ok(())
}

fn crosses_databases(name: &[u8], words: &[Vec<u8>]) -> bool {
    matches!(name, b"MOVE" | b"SWAPDB")
        || name == b"COPY" && words.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"DB"))
}

/// Whether the words are `HSETEX key KEEPTTL FIELDS count ...`.
fn keeps_field_expiries(words: &[Vec<u8>]) -> bool {
    matches!(words, [_, _, option, fields, _, ..] if option.eq_ignore_ascii_case(b"KEEPTTL") && fields.eq_ignore_ascii_case(b"FIELDS"))
}

fn cannot(words: &[impl AsRef<[u8]>], why: &str) -> Failure {
    Failure::line(format!("the source has run '{}', which cannot be applied: {why}", show_command(words)))
}
