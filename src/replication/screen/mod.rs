//! Keeps from a replica the commands that it cannot apply.
//!
//! Redis and Valkey skip such a command in silence, with its whole transaction. Handlers record a portable form where
//! there is one. What remains, and what a primary of another kind has sent, is screened here on its way from the log to
//! one replica. So the same rules hold for new writes, for the backlog and for chained replicas.
//!
//! A command is either replaced by a PING of the same length, which keeps offsets and transactions intact, or the
//! replica must take a snapshot. `rules` decides, and `command` reads the log.

mod command;
mod rules;

use super::log::Log;
use super::modules::PeerModules;
use super::replicas::PeerFacts;
use crate::resp::write_request;
use command::Reader;
use rules::Remedy;
pub use rules::ReplicaKind;

/// The first command that a replica must not get.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The replica cannot hold what the command changes, and gets these bytes in its place.
    LeftOut { name: &'static str, stand_in: Vec<u8> },
    /// The replica would miss data. It needs a snapshot from behind the place `end`.
    NeedsSnapshot { name: &'static str, end: u64 },
    /// The command needs a module, and it is not known yet whether the replica has it.
    ModulesUnknown,
}

/// Screens the commands that begin in `from..until`. A command must begin at `from`. Returns the place up to which a
/// replica may get the log, and the obstacle at that place, if there is one.
pub fn screen(log: &Log, replica: &PeerFacts, from: u64, until: u64) -> (u64, Option<Obstacle>) {
    let (mut reader, mut place) = (Reader::new(log, from), from);
    while place < until
        && let Some(command) = reader.next_command()
    {
        match (rules::needed_module(&command), replica.modules) {
            (Some(needed), PeerModules::Known(kinds)) if !kinds.contains(needed) => {
                return (place, Some(Obstacle::NeedsSnapshot { name: needed.info().name, end: command.end }));
            }
            (None, _) | (_, PeerModules::Known(_)) => {}
            (Some(_), _) => return (place, Some(Obstacle::ModulesUnknown)),
        }
        if let Some((name, remedy)) = rules::find(replica.kind, replica.lacks_databases, &command) {
            let stand_in = (remedy == Remedy::LeaveOut).then(|| ping_of_length((command.end - place) as usize));
            let obstacle = match stand_in.flatten() {
                Some(stand_in) => Obstacle::LeftOut { name, stand_in },
                None => Obstacle::NeedsSnapshot { name, end: command.end },
            };
            return (place, Some(obstacle));
        }
        place = command.end;
    }
    (place, None)
}

/// Returns commands without effect that have exactly `length` bytes. There are some for every length from 31 on.
fn ping_of_length(length: usize) -> Option<Vec<u8>> {
    const PLAIN: &[u8] = b"*1\r\n$4\r\nPING\r\n";
    // A PING with an argument, without that argument and the digits of its length.
    const FRAME_BYTES: usize = b"*2\r\n$4\r\nPING\r\n$\r\n\r\n".len();
    // One PING cannot have the lengths at which the number of digits grows. A plain one before it helps then.
    [&[][..], PLAIN].into_iter().find_map(|first| {
        let room = length.checked_sub(first.len() + FRAME_BYTES)?;
        let padding = (room.saturating_sub(20)..room).find(|padding| padding + padding.to_string().len() == room)?;
        let mut bytes = first.to_vec();
        write_request(&mut bytes, [&b"PING"[..], &vec![b'-'; padding]].into_iter());
        Some(bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::ReplicaKind::*;
    use super::*;

    fn request(line: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_request(&mut bytes, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
        bytes
    }

    #[test]
    fn a_stand_in_has_the_length_of_its_command() {
        for length in 31..11_000 {
            assert_eq!(ping_of_length(length).map(|bytes| bytes.len()), Some(length));
        }
    }

    /// For each kind: `+` is sent, `-` is left out, and `!` needs a snapshot.
    #[test]
    fn each_kind_gets_what_it_knows() {
        for (line, expected) in [
            ("SET IFEQ IFEQ PXAT 1", "+++++"),
            ("set k v ifeq old", "!!+++"),
            ("SET k v IFNE old", "!!!++"),
            ("XNACK s g FAIL IDS 1 1-1", "---++"),
            ("XCFGSET s IDMP-MAXSIZE 5", "---++"),
            ("XIDMPRECORD s p i 1-1", "---++"),
            ("XADD s MAXLEN = 5 1-1 ACKED yes", "+++++"),
            ("XADD s MAXLEN = 5 ACKED 1-1 a b", "!!!++"),
            ("HPEXPIREAT h 1 FIELDS 1 a", "!++++"),
            ("HSETEX h KEEPTTL FIELDS 1 NX 1", "!!+++"),
            ("HSETEX h NX FIELDS 1 a 1", "!!+!+"),
            ("ZUNIONSTORE d 2 AGGREGATE COUNT", "+++++"),
            ("ZUNIONSTORE d 1 a AGGREGATE COUNT", "!!!++"),
            ("CLUSTER FLUSHSLOT 5", "!!+!+"),
            ("RESTORE k 0 value\x0a\0checksum", "+++++"),
            ("RESTORE k 0 value\x0c\0checksum", "!+!++"),
            ("RESTORE k 0 value\x50\0checksum", "!!+!+"),
        ] {
            let mut log = Log::default();
            log.keep();
            log.append(&request(line));
            let found = [Redis7, Redis74, Valkey9, Redis8, Complete].map(|kind| {
                match screen(&log, &facts(kind, false), 0, 1) {
                    (place, None) if place == log.end() => '+',
                    (0, Some(Obstacle::LeftOut { .. })) => '-',
                    (0, Some(Obstacle::NeedsSnapshot { .. })) => '!',
                    other => panic!("{line}: {other:?}"),
                }
            });
            assert_eq!(String::from_iter(found), expected, "{line}");
        }
    }

    fn facts(kind: ReplicaKind, lacks_databases: bool) -> PeerFacts {
        PeerFacts { kind, lacks_databases, modules: PeerModules::ALL, ..PeerFacts::default() }
    }

    #[test]
    fn the_command_of_a_module_passes_only_to_a_replica_that_is_known_to_have_it() {
        let mut log = Log::default();
        log.keep();
        log.append(&[request("json.set k $ 1"), request("BF.ADD f x")].concat());
        let second = request("json.set k $ 1").len() as u64;
        let found = |modules| screen(&log, &PeerFacts { modules, ..facts(Redis8, false) }, 0, u64::MAX);
        assert_eq!(found(PeerModules::Unknown), (0, Some(Obstacle::ModulesUnknown)));
        let only_json = PeerModules::configured(crate::config::ReplicaModules::Json);
        assert_eq!(found(only_json), (second, Some(Obstacle::NeedsSnapshot { name: "MBbloom--", end: log.end() })));
        assert_eq!(found(PeerModules::ALL), (log.end(), None));
    }

    #[test]
    fn a_replica_without_databases_gets_nothing_about_them() {
        for (line, is_sent) in [
            ("SELECT 0", true),
            ("SELECT 1", false),
            ("move k 1", false),
            ("COPY db DB REPLACE", true),
            ("COPY a b DB 0", true),
            ("COPY a b REPLACE db 2", false),
        ] {
            let mut log = Log::default();
            log.keep();
            log.append(&request(line));
            assert_eq!(screen(&log, &facts(Redis8, true), 0, 1).1.is_none(), is_sent, "{line}");
            assert_eq!(screen(&log, &facts(Redis8, false), 0, 1).1, None, "{line}");
        }
    }

    #[test]
    fn commands_are_found_across_blocks_and_not_within_values() {
        let unknown = request("XNACK s g FAIL IDS 1 1-1");
        for padding in 16_280..16_400 {
            let mut before = b"\n".to_vec();
            write_request(&mut before, [&b"SET"[..], &vec![b'k'; padding], &unknown].into_iter());
            let mut log = Log::default();
            log.keep();
            [&before[..], &unknown].concat().chunks(100).for_each(|bytes| log.append(bytes));
            let (place, obstacle) = screen(&log, &facts(Redis7, false), 0, u64::MAX);
            assert_eq!(place, before.len() as u64);
            assert!(matches!(obstacle, Some(Obstacle::LeftOut { name: "XNACK", .. })));
        }
    }
}
