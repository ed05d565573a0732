//! What the readers of a journal get.

use super::*;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::slot::key_slot;
use crate::base::timestamp::{PartOf, Timestamp};

fn record(journal: &mut Journal, db: u16, line: &str) {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    journal.record(db, words.into_iter());
}

/// The recorded commands, one a line.
fn taken(journal: &mut Journal) -> Vec<String> {
    let mut bytes = Vec::new();
    bytes.extend(journal.take_slices().flatten());
    let text = String::from_utf8(bytes).unwrap();
    let commands = text.split('*').skip(1);
    commands.map(|command| command.split("\r\n").skip(2).step_by(2).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_unit_of_several_commands_is_a_transaction() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    record(&mut journal, 0, "SET a 1");
    journal.close_unit();
    record(&mut journal, 0, "DEL a");
    record(&mut journal, 3, "SET b 2");
    journal.close_unit();
    journal.close_unit();
    assert_eq!(taken(&mut journal), ["SELECT 0", "SET a 1", "MULTI", "DEL a", "SELECT 3", "SET b 2", "EXEC"]);
    assert!(journal.is_empty());
}

#[test]
fn a_transaction_is_one_unit_and_only_its_last_command_ends_it() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    journal.begin_transaction();
    for line in ["SET a 1", "SET b 2"] {
        record(&mut journal, 0, line);
        journal.close_unit();
        assert!(journal.is_empty());
    }
    journal.end_transaction();
    assert_eq!(taken(&mut journal), ["MULTI", "SELECT 0", "SET a 1", "SET b 2", "EXEC"]);
}

#[test]
fn a_transaction_that_is_broken_is_two_units() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    journal.begin_transaction();
    journal.break_unit();
    for lines in [["SET a 1", "SET b 2"], ["SET c 3", "SET d 4"]] {
        for line in lines {
            record(&mut journal, 0, line);
            journal.close_unit();
        }
        assert!(journal.is_empty());
        journal.break_unit();
        journal.restart();
        assert_eq!(taken(&mut journal), ["MULTI", "SELECT 0", lines[0], lines[1], "EXEC"]);
    }
    journal.end_transaction();
    assert!(journal.is_empty());
}

#[test]
fn positions_count_every_byte_once() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    let mut all = Vec::new();
    for number in 0..10 {
        record(&mut journal, 0, "SET a 1");
        journal.close_unit();
        if number % 3 == 0 {
            all.extend(journal.take_slices().flatten());
        }
    }
    all.extend(journal.take_slices().flatten());
    assert_eq!(journal.position(), all.len() as u64);
}

#[test]
fn the_log_is_given_what_a_file_is_and_each_byte_once() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    record(&mut journal, 0, "SET a 0");
    journal.close_unit();
    journal.set(JournalReader::Log, true);
    let (mut file, mut log) = (Vec::new(), Vec::new());
    for number in 1..20 {
        record(&mut journal, 0, &format!("SET a {number}"));
        journal.close_unit();
        if number % 2 == 0 {
            log.extend(fed(&mut journal));
        }
        if number % 6 == 0 {
            file.extend(journal.take_slices().flatten());
        }
    }
    log.extend(fed(&mut journal));
    assert!(!journal.has_unfed());
    file.extend(journal.take_slices().flatten());
    // All but what was recorded before the log wanted it.
    assert!(file.ends_with(&log) && file.len() > log.len());
    journal.set(JournalReader::File, false);
    record(&mut journal, 0, "SET a b");
    journal.close_unit();
    assert!(journal.has_unfed() && !fed(&mut journal).is_empty());
    journal.discard();
    assert!(journal.is_empty());
}

#[test]
fn nothing_is_recorded_while_suspended() {
    let mut journal = Journal::default();
    journal.set(JournalReader::Log, true);
    journal.suspend(true);
    assert!(!journal.is_on() && !journal.is_for(JournalReader::Log));
    journal.suspend(false);
    assert!(journal.is_for(JournalReader::Log) && !journal.is_for(JournalReader::File));
}

#[test]
fn a_tap_has_what_concerns_its_slots_and_nothing_around_it() {
    let mut journal = Journal::default();
    let job = HexId::ZEROS;
    assert!(!journal.is_on());
    journal.tap(job, true);
    assert!(journal.is_on() && !journal.is_for(JournalReader::File) && !journal.is_for(JournalReader::Log));
    record(&mut journal, 0, "SET {a} 0");
    journal.close_unit();
    journal.tap_of(&job).unwrap().slots.insert(key_slot(b"a"));
    for line in ["SET {a} 1", "DEL {b}", "BITOP AND {a}x {a}y {a}z", "FLUSHALL", "XGROUP CREATE {a}s g 0"] {
        record(&mut journal, 0, line);
    }
    record(&mut journal, 2, "DEL {a}");
    journal.close_unit();
    let tap = String::from_utf8(journal.tap_of(&job).unwrap().output.take().0).unwrap();
    let commands: Vec<&str> = tap.split("\r\n").filter(|word| !word.starts_with(['*', '$'])).collect();
    assert_eq!(
        commands.join(" "),
        "SET {a} 1 BITOP AND {a}x {a}y {a}z XGROUP CREATE {a}s g 0 SELECT 2 DEL {a} SELECT 0 "
    );
    journal.tap(job, false);
    assert!(!journal.is_on() && journal.tap_of(&job).is_none());
}

#[test]
fn a_new_file_begins_with_select() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    for _ in 0..2 {
        record(&mut journal, 5, "SET a 1");
        journal.close_unit();
        assert_eq!(taken(&mut journal), ["SELECT 5", "SET a 1"]);
        journal.restart();
    }
}

#[test]
fn the_file_gets_annotations_in_place_of_what_only_the_log_gets() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    journal.set(JournalReader::Log, true);
    journal.record_for_log(None, &[b"A"], "#longer than its command\r\n".repeat(9));
    journal.close_unit();
    journal.record_for_log(None, &[b"B"], "#b\r\n".to_owned());
    journal.record(0, [&b"C"[..]].into_iter());
    journal.close_unit();
    let said = |bytes: &[u8]| -> Vec<String> {
        let text = String::from_utf8_lossy(bytes);
        text.lines().filter(|line| !line.starts_with(['*', '$', 'S', '0'])).map(str::to_owned).collect()
    };
    assert_eq!(said(&fed(&mut journal)), ["A", "MULTI", "B", "C", "EXEC"]);
    let mut file = Vec::new();
    file.extend(journal.take_slices().flatten());
    assert_eq!(said(&file)[8..], ["#longer than its command", "MULTI", "#b", "C", "EXEC"]);
    assert_eq!(journal.position(), file.len() as u64);
}

fn fed(journal: &mut Journal) -> Vec<u8> {
    let mut units = Vec::new();
    journal.feed(|some| units.extend_from_slice(&some));
    units
}

/// A core, the number and the step of a timestamp, what the command is a part of, a database, and the command.
type Recorded<'a> = (usize, u64, u32, Option<PartOf>, u16, &'a str);

/// What core 0 gives the log and the file if each command is recorded by its core.
fn merged(commands: &[Recorded<'_>]) -> String {
    let mut journals: Vec<Journal> = (0..3).map(|_| Journal::default()).collect();
    for journal in &mut journals {
        [JournalReader::Log, JournalReader::File].into_iter().for_each(|reader| journal.set(reader, true));
        journal.set_route(Route::AllMerged);
    }
    for &(core, ns, step, part_of, db, unit) in commands {
        journals[core].ordering.enter(Timestamp { ns, step }, part_of);
        for command in unit.split("; ") {
            journals[core].record(db, command.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
        }
        journals[core].close_unit();
    }
    for core in (0..3).rev() {
        for record in journals[core].take_records().collect::<Vec<_>>() {
            journals[0].ordering.add_record(CoreId::new(core), record);
        }
    }
    // In the smallest sections, which must not divide a request.
    commands.iter().for_each(|_| journals[0].merge_up_to(100, 1));
    let (log, mut file) = (fed(&mut journals[0]), Vec::new());
    file.extend(journals[0].take_slices().flatten());
    assert_eq!((&log, journals[0].position()), (&file, file.len() as u64));
    let text = String::from_utf8(log).unwrap();
    let words = text
        .split("\r\n")
        .filter(|line| !line.starts_with('$'))
        .map(|line| if line.starts_with('*') { "|" } else { line });
    words.collect::<Vec<_>>().join(" ").trim().to_owned()
}

#[test]
fn the_merge_writes_what_a_single_core_would() {
    let commands = [
        (1, 1, 0, None, 0, "SET a 1"),
        (1, 4, 0, None, 3, "SET d 1; SET e 1"),
        (0, 2, 0, None, 0, "SET b 1"),
        (2, 3, 0, None, 3, "SET c 1"),
        (0, 5, 0, None, 0, "SET f 1"),
        (2, 101, 0, None, 0, "SET later 1"),
    ];
    let expected =
        "| SELECT 0 | SET a 1 | SET b 1 | SELECT 3 | SET c 1 | MULTI | SET d 1 | SET e 1 | EXEC | SELECT 0 | SET f 1";
    assert_eq!(merged(&commands), expected);
}

#[test]
fn the_merge_passes_a_large_unit_on_without_a_copy() {
    let mut journal = Journal::default();
    journal.set(JournalReader::File, true);
    journal.set_route(Route::AllMerged);
    let line = format!("SET a {}", "v".repeat(4000));
    (0..1000).for_each(|_| record(&mut journal, 3, &line));
    journal.close_unit();
    for record in journal.take_records().collect::<Vec<_>>() {
        journal.ordering.add_record(CoreId::FIRST, record);
    }
    let recorded_bytes = journal.buffer_bytes();
    journal.merge_up_to(0, usize::MAX);
    assert!(journal.buffer_bytes() < recorded_bytes + 1_000_000);
    let commands = taken(&mut journal);
    assert!(commands[..2] == ["MULTI", "SELECT 3"] && commands[2..1002].iter().all(|one| *one == line));
    assert_eq!(commands[1002..], ["EXEC"]);
    journal.free_large_chunks();
    assert!(journal.buffer_bytes() < 1_000_000);
}

#[test]
fn the_parts_of_a_split_request_become_one_unit() {
    let (command, transaction) = (Some(PartOf::Command), Some(PartOf::Transaction));
    let mset =
        [(1, 7, 0, command, 0, "MSET a 1 b 2"), (0, 7, 1, command, 0, "MSET c 3"), (1, 7, 2, command, 0, "MSET d 4")];
    assert_eq!(merged(&mset), "| SELECT 0 | MSET a 1 b 2 c 3 d 4");
    let with_expiry = [(1, 7, 0, command, 0, "DEL a; MSET a 1"), (0, 7, 1, command, 0, "MSET c 3")];
    assert_eq!(merged(&with_expiry), "| MULTI | SELECT 0 | DEL a | MSET a 1 | MSET c 3 | EXEC");
    let served = [
        (0, 7, 0, transaction, 0, "RPUSH list x"),
        (0, 7, u32::MAX, None, 0, "LPOP list"),
        (2, 7, 1, transaction, 0, "RPUSH other y"),
    ];
    assert_eq!(merged(&served), "| MULTI | SELECT 0 | RPUSH list x | RPUSH other y | EXEC | LPOP list");
}

#[test]
fn the_file_and_the_log_read_the_same_memory() {
    let mut journal = Journal::default();
    [JournalReader::Log, JournalReader::File].into_iter().for_each(|reader| journal.set(reader, true));
    record(&mut journal, 0, "HSET a b 1");
    journal.close_unit();
    let mut log = Vec::new();
    journal.feed(|slice| log.push(slice.as_ptr_range()));
    assert_eq!(log.len(), 1);
    assert_eq!(journal.take_slices().map(|slice| slice.as_ptr_range()).collect::<Vec<_>>(), log);
}

#[test]
fn units_of_any_size_reach_both_readers_whole_on_every_route() {
    const PUBLISH: &[u8] = b"*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$1\r\nm\r\n";
    for route in [Route::Direct, Route::LogMerged, Route::AllMerged] {
        let mut random = crate::base::random::Random::new(5);
        let mut journal = Journal::default();
        [JournalReader::Log, JournalReader::File].into_iter().for_each(|reader| journal.set(reader, true));
        journal.set_route(route);
        let [mut log, mut file, mut expected_log, mut expected_file] = [const { Vec::new() }; 4];
        for number in 0..=300 {
            let count = 1 + random.below(3);
            let mut unit = if count > 1 { MULTI.to_vec() } else { Vec::new() };
            if number == 0 {
                write_select(&mut unit, 0);
            }
            for _ in 0..count {
                let bytes_max = 1 << random.below(20);
                let value = vec![number as u8; random.below(bytes_max) as usize];
                journal.record(0, [&b"SET"[..], b"k", &value].into_iter());
                write_request(&mut unit, [&b"SET"[..], b"k", &value].into_iter());
                if route != Route::Direct && random.below(8) == 0 {
                    journal.record_for_merged_log(PUBLISH);
                    expected_log.extend_from_slice(PUBLISH);
                }
            }
            journal.close_unit();
            unit.extend_from_slice(if count > 1 { EXEC } else { b"" });
            expected_log.extend_from_slice(&unit);
            expected_file.extend_from_slice(&unit);
            if number % 5 == 0 {
                for record in journal.take_records().collect::<Vec<_>>() {
                    journal.ordering.add_record(CoreId::FIRST, record);
                }
                journal.merge_up_to(0, usize::MAX);
                log.extend(fed(&mut journal));
                journal.take_slices().for_each(|slice| file.extend_from_slice(&slice));
            }
        }
        assert!(log == expected_log && file == expected_file, "{route:?}");
        assert_eq!((journal.position(), journal.ordering.unmerged_bytes()), (file.len() as u64, 0));
    }
}

#[test]
fn words_of_every_length_are_recorded_as_a_client_sends_them() {
    let mut journal = Journal::default();
    journal.set(JournalReader::Log, true);
    let mut expected = Vec::new();
    write_select(&mut expected, 0);
    for length in 0..1100 {
        let word = vec![b'x'; length];
        let words = || std::iter::repeat_n(&word[..], 1 + length % 12);
        journal.record(0, words());
        journal.close_unit();
        write_request(&mut expected, words());
    }
    assert!(fed(&mut journal) == expected);
}

#[test]
fn a_merge_stops_at_its_limit() {
    let mut journal = Journal::default();
    journal.set(JournalReader::Log, true);
    journal.set_route(Route::LogMerged);
    for ns in 1..=3 {
        journal.ordering.enter(Timestamp::at(ns), None);
        record(&mut journal, 0, "SET a 1");
        journal.close_unit();
    }
    for record in journal.take_records().collect::<Vec<_>>() {
        journal.ordering.add_record(CoreId::FIRST, record);
    }
    journal.merge_up_to(100, 30);
    assert_eq!(journal.ordering.first_unmerged(), Some(Timestamp::at(3)));
}
