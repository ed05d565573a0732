//! The course of a large value: it is built under a temporary name and then renamed, or compared with the target's.

use super::existing::Found;
use super::refusals::describe_key;
use super::{Loader, Mode};
use crate::admin::Failure;
use crate::admin::arguments::copy::Existing;
use crate::admin::backup::large::{LargeValue, Sink};
use crate::admin::backup::pieces::Partial;
use crate::admin::backup::target::PAYLOAD_BYTES_MAX;
use crate::admin::backup::values::Fingerprint;
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::base::slot::key_slot;
use crate::persistence::rdb::{KeyRecord, PlainType, string_length};

impl Loader {
    /// Tries to remove the values that are half built, after a failure. Those that stay will expire.
    pub fn remove_partial_values(&mut self) {
        for value in std::mem::take(&mut self.large_values).values() {
            if let Some(partial) = value.partial() {
                self.pipeline.reset();
                _ = self.pipeline.select(value.db).and_then(|()| partial.remove(&mut self.pipeline));
            }
        }
    }

    /// Begins to send a value in pieces, or to compare it with the target's. `record` has its first portion, or all of it.
    pub(super) fn begin_large_value(
        &mut self,
        record: &KeyRecord<'_>,
        plain_type: PlainType,
        expiry_ms: i64,
    ) -> Result<(), Failure> {
        let name = describe_key(&record.key, record.kind);
        let length = string_length(record.kind, &record.value).unwrap_or(0);
        let exists = self.exists(&record.key)?;
        let sink = match self.limits.string_bytes_max {
            _ if exists && self.options.existing != Existing::Replace => {
                Sink::Comparison(Box::new(Fingerprint::new(plain_type)))
            }
            Some(limit) if length > limit => {
                return Err(Failure::line(format!(
                    "the target refuses {name}: it has {length} bytes, and proto-max-bulk-len is {limit}; raise that"
                )));
            }
            _ => {
                // The elements pass only once, so a value that may be replaced is not compared first.
                if exists {
                    self.tally.differing.add_key(self.pipeline.db(), &record.key);
                } else if self.mode == Mode::Preview {
                    self.tally.lacking.add_key(self.pipeline.db(), &record.key);
                }
                if self.mode == Mode::Preview {
                    return Ok(());
                }
                Sink::Target(Partial::new(&record.key, plain_type, length))
            }
        };
        let value = LargeValue::new(name, record.kind, self.pipeline.db(), expiry_ms, sink)?;
        self.large_values.insert(key_slot(&record.key), value);
        self.load_portion(record)
    }

    /// Takes a portion of a large value, unless its key is skipped.
    pub(super) fn load_portion(&mut self, record: &KeyRecord<'_>) -> Result<(), Failure> {
        let slot = key_slot(&record.key);
        let Some(db) = self.large_values.get(&slot).map(|value| value.db) else { return Ok(()) };
        self.select(db)?;
        self.has_unsettled_keys = true;
        self.large_values.get_mut(&slot).expect("it was found").take(record, &mut self.pipeline)?;
        if !record.portion.is_last() {
            return Ok(());
        }
        // The value stays in the table until its end, so that a failure removes it from the target.
        let value = self.large_values.get_mut(&slot).expect("it was found");
        let (name, expiry_ms) = (value.name.clone(), value.expiry_ms);
        match &mut value.sink {
            Sink::Target(partial) => {
                let is_intact = partial.finish(&mut self.pipeline)?;
                let partial = partial.clone();
                self.update_history()?;
                self.rename_partial(&partial, is_intact, &record.key, expiry_ms, &name)?;
            }
            // No reply can be so long.
            Sink::Comparison(_) if value.stored_bytes > PAYLOAD_BYTES_MAX => self.leave_different(&record.key)?,
            Sink::Comparison(print) => {
                let print = Fingerprint::clone(print);
                self.compare_large_value(print, &record.key, expiry_ms)?;
            }
        }
        self.large_values.remove(&slot);
        Ok(())
    }

    /// Gives a value whose pieces have all been sent its key.
    fn rename_partial(
        &mut self,
        partial: &Partial,
        is_intact: bool,
        key: &[u8],
        expiry_ms: i64,
        name: &str,
    ) -> Result<(), Failure> {
        if self.history.doubted().is_some() {
            // Pieces may be lost. The run begins again, or fails at its end.
            return partial.remove(&mut self.pipeline);
        }
        if !is_intact {
            self.check_history()?;
            return Err(Failure::line(format!("the target has not taken all of {name}; repeat the command")));
        }
        let replaces = self.options.existing == Existing::Replace;
        let reply = partial.rename(key, expiry_ms, replaces, &mut self.pipeline)?;
        self.settle()?;
        match reply {
            // Another client has created the key meanwhile.
            Reply::Integer(0) => partial.remove(&mut self.pipeline).and_then(|()| self.leave_different(key)),
            // The value has expired, or the request was repeated after its reply was lost.
            Reply::Error(_)
                if reply.text() == "ERR no such key" && (self.has_expired(expiry_ms) || self.exists(key)?) =>
            {
                Ok(())
            }
            Reply::Error(_) => Err(Failure::line(format!("the target refuses {name}: {}", reply.text()))),
            _ => Ok(()),
        }
    }

    /// Compares the target's key with these elements and this expiry.
    fn compare_large_value(&mut self, print: Fingerprint, key: &[u8], expiry_ms: i64) -> Result<(), Failure> {
        let mut found = Found::by_expiry(&self.pipeline.query("PEXPIRETIME", [key].into_iter())?[0], expiry_ms);
        if let Found::Equal { .. } = found {
            found = found.and_by_value(&self.pipeline.dump([key].into_iter())?[0], |payload| print.matches(payload));
        }
        self.clock.update();
        match found {
            Found::Equal { expiry_ms: found_ms } => self.leave_equal(key, found_ms, expiry_ms),
            Found::Different => self.leave_different(key),
            Found::Nothing if self.has_expired(expiry_ms) => Ok(()),
            Found::Nothing if self.mode == Mode::Preview => {
                self.tally.lacking.add_key(self.pipeline.db(), key);
                Ok(())
            }
            // The key was there when its turn came, and a client has deleted it since.
            Found::Nothing if self.options.existing == Existing::Keep => self.leave_different(key),
            Found::Nothing => {
                Err(Failure::line(format!("the target has lost the key '{}'; repeat the command", printable(key))))
            }
        }
    }
}
