//! Takes up what the keyspace has noted: tells transactions, waiting clients and subscribers.

use super::core::Core;
use super::journal::Journal;
use super::tracking;
use crate::config::{Config, NotifyFlags};
use crate::keyspace::{Happening, Keyspace, Note, NotesWanted};

/// Takes the notes of the command, or the piece of background work, that has just run. Events are published in the order
/// of what has happened.
#[cold]
pub fn settle(core: &mut Core) {
    take_up(core, |_| {});
}

/// As [`settle`], for work that is no command on some keys: each key that expired is a unit of the journal of its own.
#[cold]
pub fn settle_apart(core: &mut Core) {
    take_up(core, |core| core.journal.close_unit());
}

fn take_up(core: &mut Core, recorded: fn(&mut Core)) {
    for Note { db, key, what } in core.keyspace.take_notes() {
        match what {
            Happening::Changed => {
                core.watches.key_changed(db, &key);
                core.blocked.key_changed(db, &key);
                tracking::key_changed(core, db, &key);
            }
            Happening::Expired => {
                if core.journal.is_on() {
                    // Databases are numbered with 16 bits.
                    core.journal.record_removal(db as u16, &key, core.config.lazyfree_lazy_expire);
                    recorded(core);
                }
                publish(core, NotifyFlags::EXPIRED, "expired", db, &key);
            }
            Happening::Missed => publish(core, NotifyFlags::KEY_MISS, "keymiss", db, &key),
            Happening::Created => publish(core, NotifyFlags::NEW, "new", db, &key),
            Happening::Event { class, event } => publish(core, class, event, db, &key),
            Happening::Stirred => core.blocked.key_changed(db, &key),
            Happening::Lapsed => tracking::key_changed(core, db, &key),
        }
    }
}

/// Records the removal of the keys that the running command has found expired, before the command itself is recorded.
#[cold]
pub fn record_expired(keyspace: &mut Keyspace, journal: &mut Journal, config: &Config) {
    for note in keyspace.notes_mut().iter_mut().filter(|note| note.what == Happening::Expired) {
        journal.record_removal(note.db as u16, &note.key, config.lazyfree_lazy_expire);
        note.what = Happening::Event { class: NotifyFlags::EXPIRED, event: "expired" };
    }
}

fn publish(core: &mut Core, class: u16, event: &str, db: usize, key: &[u8]) {
    // Databases are numbered with 16 bits.
    core.publish_event(class, event, db as u16, key);
}

/// Asks the keyspace for the notes that the settings and the journal need.
pub fn settings_changed(core: &mut Core) {
    let flags = core.config.notify_keyspace_events;
    let wanted = NotesWanted {
        expired: core.journal.is_on() || flags.has(NotifyFlags::EXPIRED),
        missed: flags.has(NotifyFlags::KEY_MISS),
        created: flags.has(NotifyFlags::NEW),
        ..core.keyspace.notes_wanted()
    };
    core.keyspace.set_notes(wanted);
}
