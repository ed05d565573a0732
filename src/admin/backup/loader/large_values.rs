//! The course of a large value: it is built under a temporary name and then renamed, or compared with the target's.

use super::{CLOCK_MARGIN_S, Loader, conflict, describe_key};
use crate::admin::Failure;
use crate::admin::backup::expiries;
use crate::admin::backup::large::{LargeValue, Sink};
use crate::admin::backup::pieces::Partial;
use crate::admin::backup::pipeline::Purpose;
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
            _ if exists && !self.options.replace => Sink::Comparison(Box::new(Fingerprint::new(plain_type))),
            Some(limit) if length > limit => {
                return Err(Failure::line(format!(
                    "the target refuses {name}: it has {length} bytes, and proto-max-bulk-len is {limit}; raise that"
                )));
            }
            _ => {
                self.tally.replaced += u64::from(exists);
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
            Sink::Comparison(_) if value.stored_bytes > PAYLOAD_BYTES_MAX => return Err(conflict("key", &record.key)),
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
        let reply = partial.rename(key, expiry_ms, self.options.replace, &mut self.pipeline)?;
        self.settle()?;
        match reply {
            // Another client has created the key meanwhile.
            Reply::Integer(0) => Err(conflict("key", key)),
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

    /// Whether a key with this expiry, or 0 for none, may have expired in the target.
    fn has_expired(&self, expiry_ms: i64) -> bool {
        (1..=self.clock.now_ms() + CLOCK_MARGIN_S * 1000).contains(&expiry_ms)
    }

    /// Checks that the target has this key with these elements and this expiry.
    fn compare_large_value(&mut self, print: Fingerprint, key: &[u8], expiry_ms: i64) -> Result<(), Failure> {
        let dump = self.pipeline.query("DUMP", [key].into_iter())?;
        match (&dump[..], &self.pipeline.query("PEXPIRETIME", [key].into_iter())?[..]) {
            ([Reply::Bulk(payload)], &[Reply::Integer(at_ms @ -1..)]) => {
                if expiries::resumed(at_ms.max(0)) != expiries::resumed(expiry_ms) || !print.matches(payload) {
                    return Err(conflict("key", key));
                }
                if at_ms.max(0) != expiry_ms {
                    let expiry = expiry_ms.to_string();
                    self.pipeline.push(key_slot(key), Purpose::Repeatable, &[b"PEXPIREAT", key, expiry.as_bytes()])?;
                }
                self.tally.equal += 1;
                Ok(())
            }
            _ if self.has_expired(expiry_ms) => Ok(()),
            _ => Err(Failure::line(format!("the target has lost the key '{}'; repeat the command", printable(key)))),
        }
    }
}
