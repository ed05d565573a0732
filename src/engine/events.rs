//! Publishes keyspace events on the channels that `notify-keyspace-events` has switched on.
//!
//! ```text
//! flag  channel                                  message
//! K     __keyspace@<db>__:<key>                  <event>
//! E     __keyevent@<db>__:<event>                <key>
//! S     __subkeyspace@<db>__:<key>               <event>|<fields>
//! T     __subkeyevent@<db>__:<event>             <length>:<key>|<fields>
//! I     __subkeyspaceitem@<db>__:<key>\n<field>  <event>
//! V     __subkeyspaceevent@<db>__:<event>|<key>  <fields>
//! ```
//!
//! `<fields>` is `<length>:<field>` for each field of a hash that the event concerns, with commas between them.

use super::core::Core;
use super::pubsub;
use crate::config::NotifyFlags;

/// Publishes an event of a key, if its class is switched on. `class` is a constant of `NotifyFlags`.
#[inline]
pub(super) fn publish(core: &mut Core, class: u32, event: &str, db: usize, key: &[u8]) {
    if core.view.config.notify_keyspace_events.has(class) {
        publish_of_key(core, event, db, key);
    }
}

/// Publishes an event of some fields of a hash, if the class of hashes is switched on.
pub(super) fn publish_with_fields(core: &mut Core, event: &str, db: usize, key: &[u8], fields: &[Box<[u8]>]) {
    let flags = core.view.config.notify_keyspace_events;
    if !flags.has(NotifyFlags::HASH) {
        return;
    }
    publish_of_key(core, event, db, key);
    if fields.is_empty() || !flags.has_any(NotifyFlags::SUBKEYS) {
        return;
    }
    let event = event.as_bytes();
    let list = fields.iter().map(|field| with_length(field)).collect::<Vec<_>>().join(&b',');
    if flags.has(NotifyFlags::SUBKEYSPACE) {
        pubsub::publish(core, &channel("subkeyspace", db, &[key]), &[event, b"|", &list].concat());
    }
    if flags.has(NotifyFlags::SUBKEYEVENT) {
        pubsub::publish(core, &channel("subkeyevent", db, &[event]), &[&with_length(key)[..], b"|", &list].concat());
    }
    // A subscriber could not tell where a key with a line feed ends.
    if flags.has(NotifyFlags::SUBKEYSPACE_ITEM) && !key.contains(&b'\n') {
        for field in fields {
            pubsub::publish(core, &channel("subkeyspaceitem", db, &[key, b"\n", field]), event);
        }
    }
    if flags.has(NotifyFlags::SUBKEYSPACE_EVENT) {
        pubsub::publish(core, &channel("subkeyspaceevent", db, &[event, b"|", key]), &list);
    }
}

#[cold]
fn publish_of_key(core: &mut Core, event: &str, db: usize, key: &[u8]) {
    let flags = core.view.config.notify_keyspace_events;
    if flags.has(NotifyFlags::KEYSPACE) {
        pubsub::publish(core, &channel("keyspace", db, &[key]), event.as_bytes());
    }
    if flags.has(NotifyFlags::KEYEVENT) {
        pubsub::publish(core, &channel("keyevent", db, &[event.as_bytes()]), key);
    }
}

fn channel(kind: &str, db: usize, parts: &[&[u8]]) -> Vec<u8> {
    let mut name = format!("__{kind}@{db}__:").into_bytes();
    parts.iter().for_each(|part| name.extend_from_slice(part));
    name
}

fn with_length(name: &[u8]) -> Vec<u8> {
    [itoa::Buffer::new().format(name.len()).as_bytes(), b":", name].concat()
}
