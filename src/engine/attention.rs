//! Takes up what the keyspace has noted: tells transactions, waiting clients and subscribers.

use super::core::Core;
use super::events::{publish, publish_with_fields};
use super::loans;
use super::scripts::Held;
use super::tracking;
use super::write_log::journal::Journal;
use crate::config::{Config, NotifyFlags};
use crate::keyspace::{Happening, Keyspace, Note};

/// Takes the notes of the command, or the piece of background work, that has just run. Events are published in the order
/// of what has happened.
#[inline]
pub fn settle(core: &mut Core) {
    if core.keyspace.has_notes() {
        take_up(core, |_| {});
    }
}

/// As [`settle`], for work that is no command on some keys: each key that expired is a unit of the journal of its own.
#[cold]
pub fn settle_apart(core: &mut Core) {
    take_up(core, |core| core.log.journal.close_unit());
}

#[cold]
fn take_up(core: &mut Core, recorded: fn(&mut Core)) {
    for Note { db, key, what } in core.keyspace.take_notes() {
        match what {
            Happening::Changed | Happening::Stirred | Happening::Lapsed => match core.scripting.attempt.is_on() {
                true => core.scripting.attempt.hold(core.effects.len(), Held::Change(Note { db, key, what })),
                false => report_change(core, &Note { db, key, what }),
            },
            Happening::Expired => {
                if core.log.journal.is_on() {
                    // Databases are numbered with 16 bits.
                    core.log.journal.record_removal(db as u16, &key, core.view.config.lazyfree_lazy_expire);
                    recorded(core);
                }
                publish(core, NotifyFlags::EXPIRED, "expired", db, &key);
            }
            Happening::FieldsExpired { fields, is_key_gone, is_recorded } => {
                if core.log.journal.is_on() && !is_recorded && !fields.is_empty() {
                    record_fields(&mut core.log.journal, db, &key, &fields);
                    recorded(core);
                }
                publish_with_fields(core, "hexpired", db, &key, &fields);
                if is_key_gone {
                    publish(core, NotifyFlags::GENERIC, "del", db, &key);
                }
            }
            Happening::Missed => publish(core, NotifyFlags::KEY_MISS, "keymiss", db, &key),
            Happening::Created => publish(core, NotifyFlags::NEW, "new", db, &key),
            Happening::Overwritten { has_other_type } => {
                publish(core, NotifyFlags::OVERWRITTEN, "overwritten", db, &key);
                if has_other_type {
                    publish(core, NotifyFlags::TYPE_CHANGED, "type_changed", db, &key);
                }
            }
            Happening::Event { class, event } => publish(core, class, event, db, &key),
            Happening::FieldEvent { event, fields } => publish_with_fields(core, event, db, &key, &fields),
        }
    }
}

/// Tells the clients that watch a key, wait for it or cache it. The note must be `Changed`, `Stirred` or `Lapsed`.
pub(super) fn report_change(core: &mut Core, Note { db, key, what }: &Note) {
    if *what != Happening::Lapsed {
        core.key_users.key_changed(loans::holder(core, key), *db, key, *what == Happening::Changed);
    }
    if *what != Happening::Stirred {
        tracking::key_changed(core, *db, key);
    }
}

/// Records the removal of the keys and fields that the running command has found expired, before the command itself.
#[cold]
pub fn record_expired(keyspace: &mut Keyspace, journal: &mut Journal, config: &Config) {
    for Note { db, key, what } in keyspace.notes_mut() {
        match what {
            Happening::Expired => {
                journal.record_removal(*db as u16, key, config.lazyfree_lazy_expire);
                *what = Happening::Event { class: NotifyFlags::EXPIRED, event: "expired" };
            }
            Happening::FieldsExpired { fields, is_recorded: is_recorded @ false, .. } if !fields.is_empty() => {
                record_fields(journal, *db, key, fields);
                *is_recorded = true;
            }
            _ => {}
        }
    }
}

fn record_fields(journal: &mut Journal, db: usize, key: &[u8], fields: &[Box<[u8]>]) {
    let words: Vec<&[u8]> = [&b"HDEL"[..], key].into_iter().chain(fields.iter().map(|field| &field[..])).collect();
    // Databases are numbered with 16 bits.
    journal.record(db as u16, words.into_iter());
}

/// Publishes a keyspace event if its class is switched on.
#[inline]
pub fn notify(core: &mut Core, class: u32, event: &str, db: u16, key: &[u8]) {
    settle(core);
    publish(core, class, event, usize::from(db), key);
}

/// Handles what background work has done to keys.
pub fn settle_background(core: &mut Core) {
    core.running.client_id = 0;
    if core.keyspace.has_notes() {
        settle_apart(core);
    }
}
