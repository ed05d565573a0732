//! Turns XADD and XTRIM, as a replication stream has them, into requests that a server accepts from a client. No I/O.

use crate::keyspace::stream::id_of_content;

type Words = Vec<Vec<u8>>;

/// Returns the requests with the effect of a replicated XADD or XTRIM.
///
/// The stream has LIMIT beside an exact threshold, and an idempotent id beside the id of the entry. A server refuses
/// both from a client. An XADD that Redis 8 has recognised as a repetition still has `*`, and has no effect.
pub fn requests_for(mut words: Words) -> Vec<Words> {
    let (mut at, mut idempotent) = (2, None);
    while let Some(option) = words.get(at).map(|word| word.to_ascii_uppercase()) {
        let has = |count: usize| at + count < words.len();
        match option.as_slice() {
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => at += 1,
            b"MAXLEN" | b"MINID" if has(1) => at += if matches!(words[at + 1].as_slice(), b"=" | b"~") { 3 } else { 2 },
            b"LIMIT" if has(1) => _ = words.drain(at..at + 2),
            b"IDMPAUTO" if has(1) => idempotent = Some(words.drain(at..at + 2).skip(1).collect::<Words>()),
            b"IDMP" if has(2) => idempotent = Some(words.drain(at..at + 3).skip(1).collect::<Words>()),
            _ => break,
        }
    }
    let (Some(mut idempotent), Some(id)) = (idempotent, words.get(at)) else { return vec![words] };
    if id == b"*" {
        return Vec::new();
    }
    if idempotent.len() == 1 {
        idempotent.push(id_of_content(words.iter().skip(at + 1).map(Vec::as_slice)).to_vec());
    }
    let record = [vec![b"XIDMPRECORD".to_vec(), words[1].clone()], idempotent, vec![id.clone()]].concat();
    vec![words, record]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_only_a_replica_accepts_are_rewritten() {
        let words = |line: &str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Words>();
        for (line, expected) in [
            ("XADD s 1-1 IDMP a", &["XADD s 1-1 IDMP a"][..]),
            ("XADD s IDMP p i * a b", &[]),
            (
                "XADD s ACKED idmp p i MAXLEN = 5 LIMIT 9 1-1 a b",
                &["XADD s ACKED MAXLEN = 5 1-1 a b", "XIDMPRECORD s p i 1-1"],
            ),
            ("XTRIM s MINID = 5-0 LIMIT 9", &["XTRIM s MINID = 5-0"]),
        ] {
            assert_eq!(
                requests_for(words(line)),
                expected.iter().map(|line| words(line)).collect::<Vec<_>>(),
                "{line}"
            );
        }
    }
}
