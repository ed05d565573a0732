//! Turns the bytes that a terminal sends into keys.
//!
//! termion's own parser is not used, because it panics on a sequence that is cut or unknown.

const ESCAPE: u8 = 0x1b;

/// A key that `slotcore top` can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// A printable ASCII character.
    Character(char),
    /// A lower-case letter or a sign, with the Ctrl key.
    Control(char),
    Enter,
    Escape,
    Backspace,
    Tab,
    BackTab,
    Up,
    Down,
    Left,
    Right,
    PageUp,
    PageDown,
    Home,
    End,
}

/// Returns the keys in the bytes of one read. Other keys and incomplete sequences are left out.
pub fn decode(mut bytes: &[u8]) -> Vec<Key> {
    let mut keys = Vec::new();
    loop {
        bytes = match bytes {
            [] => return keys,
            [ESCAPE, b'[' | b'O', rest @ ..] => {
                // Parameters are followed by one final byte, from `@` to `~`.
                let length = rest.iter().position(|byte| (b'@'..=b'~').contains(byte)).map_or(rest.len(), |at| at + 1);
                let (sequence, rest) = rest.split_at(length);
                keys.extend(of_sequence(sequence));
                rest
            }
            [byte, rest @ ..] => {
                keys.extend(of_byte(*byte));
                rest
            }
        };
    }
}

fn of_sequence(sequence: &[u8]) -> Option<Key> {
    Some(match sequence {
        b"A" => Key::Up,
        b"B" => Key::Down,
        b"C" => Key::Right,
        b"D" => Key::Left,
        b"Z" => Key::BackTab,
        b"5~" => Key::PageUp,
        b"6~" => Key::PageDown,
        b"H" | b"1~" | b"7~" => Key::Home,
        b"F" | b"4~" | b"8~" => Key::End,
        _ => return None,
    })
}

fn of_byte(byte: u8) -> Option<Key> {
    Some(match byte {
        b'\r' | b'\n' => Key::Enter,
        b'\t' => Key::Tab,
        ESCAPE => Key::Escape,
        0x08 | 0x7f => Key::Backspace,
        0..=0x1f => Key::Control(char::from(byte + b'@').to_ascii_lowercase()),
        b' '..=b'~' => Key::Character(char::from(byte)),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::Key::*;
    use super::*;

    #[test]
    fn keys_are_found_and_other_sequences_are_skipped() {
        assert_eq!(
            decode(b"j\x1b[A\x1bOB\x1b[6~\r\x03\x1b"),
            [Character('j'), Up, Down, PageDown, Enter, Control('c'), Escape]
        );
        assert_eq!(decode("\x1b[1;5q\x1b[999~é\x1b[<0;1;1Mq\x1b[5".as_bytes()), [Character('q')]);
    }
}
