//! `notify-keyspace-events`: the classes of events and their letters.
//!
//! Owns [`NotifyFlags`], which whoever publishes an event asks, and the kind of its row. It publishes nothing.

use super::line::quoted;
use super::value::{Kind, Line, Origin, one_line, single};

/// `notify-keyspace-events`: which classes of events are published, and on which channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotifyFlags(pub u32);

impl NotifyFlags {
    /// Letter of a class and its bit, in the order that CONFIG GET shows the classes.
    const CLASSES: [(u8, u32); 14] = [
        (b'g', Self::GENERIC),
        (b'$', Self::STRING),
        (b'l', Self::LIST),
        (b's', Self::SET),
        (b'h', Self::HASH),
        (b'z', Self::ZSET),
        (b'x', Self::EXPIRED),
        (b'e', Self::EVICTED),
        (b't', Self::STREAM),
        (b'd', Self::MODULE),
        (b'a', Self::ARRAY),
        (b'n', Self::NEW),
        (b'o', Self::OVERWRITTEN),
        (b'c', Self::TYPE_CHANGED),
    ];
    /// Letters that stay apart from `A`, shown last.
    const CHANNELS: [(u8, u32); 7] = [
        (b'K', Self::KEYSPACE),
        (b'E', Self::KEYEVENT),
        (b'm', Self::KEY_MISS),
        (b'S', Self::SUBKEYSPACE),
        (b'T', Self::SUBKEYEVENT),
        (b'I', Self::SUBKEYSPACE_ITEM),
        (b'V', Self::SUBKEYSPACE_EVENT),
    ];

    /// Publish on `__keyspace@<db>__:<key>`.
    pub const KEYSPACE: u32 = 1 << 0;
    /// Publish on `__keyevent@<db>__:<event>`.
    pub const KEYEVENT: u32 = 1 << 1;
    pub const GENERIC: u32 = 1 << 2;
    pub const STRING: u32 = 1 << 3;
    pub const LIST: u32 = 1 << 4;
    pub const SET: u32 = 1 << 5;
    pub const HASH: u32 = 1 << 6;
    pub const ZSET: u32 = 1 << 7;
    pub const EXPIRED: u32 = 1 << 8;
    pub const EVICTED: u32 = 1 << 9;
    pub const STREAM: u32 = 1 << 10;
    pub const KEY_MISS: u32 = 1 << 11;
    pub const MODULE: u32 = 1 << 13;
    pub const NEW: u32 = 1 << 14;
    /// A command has replaced the whole value of a key.
    pub const OVERWRITTEN: u32 = 1 << 15;
    /// A command has replaced the value of a key with one of another type.
    pub const TYPE_CHANGED: u32 = 1 << 16;
    pub const ARRAY: u32 = 1 << 17;
    /// Publish the events of fields on `__subkeyspace@<db>__:<key>`.
    pub const SUBKEYSPACE: u32 = 1 << 18;
    /// Publish the events of fields on `__subkeyevent@<db>__:<event>`.
    pub const SUBKEYEVENT: u32 = 1 << 19;
    /// Publish the events of fields on `__subkeyspaceitem@<db>__:<key>\n<field>`.
    pub const SUBKEYSPACE_ITEM: u32 = 1 << 20;
    /// Publish the events of fields on `__subkeyspaceevent@<db>__:<event>|<key>`.
    pub const SUBKEYSPACE_EVENT: u32 = 1 << 21;
    /// All channels whose messages name fields.
    pub const SUBKEYS: u32 = Self::SUBKEYSPACE | Self::SUBKEYEVENT | Self::SUBKEYSPACE_ITEM | Self::SUBKEYSPACE_EVENT;
    /// What `A` stands for: every class but misses, and keys that are new, overwritten or of another type.
    pub const ALL: u32 = Self::GENERIC
        | Self::STRING
        | Self::LIST
        | Self::SET
        | Self::HASH
        | Self::ZSET
        | Self::EXPIRED
        | Self::EVICTED
        | Self::STREAM
        | Self::MODULE
        | Self::ARRAY;

    /// Whether all bits of `flags` are set.
    pub const fn has(self, flags: u32) -> bool {
        self.0 & flags == flags
    }

    /// Whether any bit of `flags` is set.
    pub const fn has_any(self, flags: u32) -> bool {
        self.0 & flags != 0
    }
}

/// Letters out of `Ag$lshzxeKEtmdnocaSTIV`.
pub struct NotifyKind;

impl Kind for NotifyKind {
    type Value = NotifyFlags;

    fn parse(&self, words: &[Vec<u8>], _old: &NotifyFlags, _origin: Origin) -> Result<NotifyFlags, String> {
        let mut flags = 0;
        for letter in single(words)? {
            if *letter == b'A' {
                flags |= NotifyFlags::ALL;
                continue;
            }
            let known = NotifyFlags::CLASSES.iter().chain(&NotifyFlags::CHANNELS).find(|(one, _)| one == letter);
            let (_, flag) = known.ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")?;
            flags |= flag;
        }
        Ok(NotifyFlags(flags))
    }

    /// As Redis shows it: `A` hides `n`, `o` and `c`.
    fn format(&self, value: &NotifyFlags) -> Vec<u8> {
        let hidden = NotifyFlags::NEW | NotifyFlags::OVERWRITTEN | NotifyFlags::TYPE_CHANGED;
        letters(if value.has(NotifyFlags::ALL) { NotifyFlags(value.0 & !hidden) } else { *value })
    }

    fn rewrite(&self, name: &str, value: &NotifyFlags, default: &NotifyFlags) -> Vec<Line> {
        one_line(name, &quoted(&letters(*value)), value != default)
    }
}

/// The letters of all flags that are set, with `A` in place of the classes that it stands for.
fn letters(flags: NotifyFlags) -> Vec<u8> {
    let has_all = flags.has(NotifyFlags::ALL);
    let rest = NotifyFlags(if has_all { flags.0 & !NotifyFlags::ALL } else { flags.0 });
    let known = NotifyFlags::CLASSES.iter().chain(&NotifyFlags::CHANNELS);
    let letters = known.filter(|(_, flag)| rest.has(*flag)).map(|(letter, _)| *letter);
    has_all.then_some(b'A').into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(word: &str) -> Vec<Vec<u8>> {
        vec![word.as_bytes().to_vec()]
    }

    #[test]
    fn keyspace_events_are_shown_in_their_canonical_order() {
        let parse = |word| NotifyKind.parse(&words(word), &NotifyFlags::default(), Origin::Command);
        for (word, shown) in [
            ("KEA", "AKE"),
            ("Elg$", "g$lE"),
            ("", ""),
            ("Anm", "Am"),
            ("g$lshzxetda", "A"),
            ("VITSEKmcona", "anocKEmSTIV"),
        ] {
            assert_eq!(NotifyKind.format(&parse(word).unwrap()), shown.as_bytes(), "{word}");
        }
        assert!(parse("KQ").is_err());
    }

    #[test]
    fn a_rewritten_file_keeps_the_classes_that_config_get_hides() {
        let flags = NotifyKind.parse(&words("KAnoc"), &NotifyFlags::default(), Origin::Command).unwrap();
        assert_eq!(NotifyKind.format(&flags), b"AK");
        assert_eq!(letters(flags), b"AnocK");
    }
}
