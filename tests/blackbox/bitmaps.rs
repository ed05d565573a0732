//! Bitmaps and the integers within them, as tables.

use std::time::Instant;

use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::{Server, check, on_both, on_both_with};

fn table(rows: &[(&str, &str)]) {
    on_both(|server| check(&mut server.connect(), rows));
}

const NOT_AN_INTEGER: &str = "-ERR value is not an integer or out of range";
const BAD_OFFSET: &str = "-ERR bit offset is not an integer or out of range";
const BAD_BIT: &str = "-ERR bit is not an integer or out of range";
const BAD_TYPE: &str =
    "-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
const SYNTAX: &str = "-ERR syntax error";
const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn setbit_answers_the_bit_before_and_grows_the_string() {
    table(&[
        ("SETBIT k 7 1", ":0"),
        ("GET k", r"'\x01'"),
        ("OBJECT ENCODING k", "'raw'"),
        ("SETBIT k 7 1", ":1"),
        ("SETBIT k 7 0", ":1"),
        ("SETBIT k 0 1", ":0"),
        ("GET k", r"'\x80'"),
        ("SETBIT k 20 0", ":0"),
        ("GET k", r"'\x80\x00\x00'"),
        ("GETBIT k 0", ":1"),
        ("GETBIT k 1", ":0"),
        ("GETBIT k 4294967295", ":0"),
        ("GETBIT missing 3", ":0"),
        ("SET n 12", "+OK"),
        ("GETBIT n 2", ":1"),
        ("SETBIT n 2 1", ":1"),
        ("OBJECT ENCODING n", "'raw'"),
        ("SETBIT n 6 1", ":0"),
        ("GET n", "'32'"),
        ("SET t v EX 1000", "+OK"),
        ("SETBIT t 0 1", ":0"),
        ("TTL t", ":1000"),
        ("SETBIT k 4294967296 1", BAD_OFFSET),
        ("SETBIT k -1 1", BAD_OFFSET),
        ("SETBIT k x 1", BAD_OFFSET),
        ("SETBIT k #1 1", BAD_OFFSET),
        ("SETBIT k x 7", BAD_OFFSET),
        ("SETBIT k 0 2", BAD_BIT),
        ("SETBIT k 0 -1", BAD_BIT),
        ("SETBIT k 0 x", BAD_BIT),
        ("GETBIT k -1", BAD_OFFSET),
        ("GETBIT k 4294967296", BAD_OFFSET),
        ("SETBIT k 0", "-ERR wrong number of arguments for 'setbit' command"),
        ("EXISTS none", ":0"),
        ("SETBIT none 9 0", ":0"),
        ("GET none", r"'\x00\x00'"),
    ]);
}

#[test]
fn bitcount_counts_a_range_of_bytes_or_bits() {
    table(&[
        ("SET k foobar", "+OK"),
        ("BITCOUNT k", ":26"),
        ("BITCOUNT k 0 0", ":4"),
        ("BITCOUNT k 1 1", ":6"),
        ("BITCOUNT k 0 -1", ":26"),
        ("BITCOUNT k -2 -1", ":7"),
        ("BITCOUNT k -1 -2", ":0"),
        ("BITCOUNT k 5 30", ":4"),
        ("BITCOUNT k 6 30", ":0"),
        ("BITCOUNT k -100 0", ":4"),
        ("BITCOUNT k 5 30 BIT", ":17"),
        ("BITCOUNT k 5 5 bit", ":1"),
        ("BITCOUNT k -8 -1 BIT", ":4"),
        ("BITCOUNT k 1 1 BYTE", ":6"),
        ("BITCOUNT k 0 -1 bogus", SYNTAX),
        ("BITCOUNT k 0 1 BIT x", SYNTAX),
        ("BITCOUNT k x 1", NOT_AN_INTEGER),
        ("BITCOUNT k 0 1.5", NOT_AN_INTEGER),
        ("BITCOUNT missing", ":0"),
        ("SET n 123", "+OK"),
        ("BITCOUNT n", ":10"),
        (r#"SET e """#, "+OK"),
        ("BITCOUNT e", ":0"),
        ("BITCOUNT e 0 -1", ":0"),
    ]);
}

#[test]
fn bitpos_finds_the_first_bit_of_a_kind() {
    table(&[
        (r#"SET k "\xff\xf0\x00""#, "+OK"),
        ("BITPOS k 0", ":12"),
        ("BITPOS k 1", ":0"),
        ("BITPOS k 1 2", ":-1"),
        ("BITPOS k 0 2", ":16"),
        ("BITPOS k 0 -2", ":12"),
        ("BITPOS k 1 1 1 BYTE", ":8"),
        ("BITPOS k 1 12 -1 BIT", ":-1"),
        ("BITPOS k 1 11 -1 BIT", ":11"),
        ("BITPOS k 0 3 11 BIT", ":-1"),
        ("BITPOS k 0 3 12 BIT", ":12"),
        (r#"SET ones "\xff\xff""#, "+OK"),
        ("BITPOS ones 0", ":16"),
        ("BITPOS ones 0 1", ":16"),
        ("BITPOS ones 0 0 -1", ":-1"),
        ("BITPOS ones 0 2", ":-1"),
        ("BITPOS ones 0 3 1 BIT", ":-1"),
        ("BITPOS missing 0", ":0"),
        ("BITPOS missing 1", ":-1"),
        (r#"SET e """#, "+OK"),
        ("BITPOS e 0", ":-1"),
        ("BITPOS e 1", ":-1"),
        ("BITPOS k 2", "-ERR The bit argument must be 1 or 0."),
        ("BITPOS k x", NOT_AN_INTEGER),
        ("BITPOS k 0 x", NOT_AN_INTEGER),
        ("BITPOS k 0 0 x", NOT_AN_INTEGER),
        ("BITPOS k 0 0 x bogus", SYNTAX),
        ("BITPOS k 0 0 1 BIT x", SYNTAX),
    ]);
}

#[test]
fn bitop_stores_what_the_strings_make_together() {
    table(&[
        (r#"SET a "\xf0\x0f\xaa""#, "+OK"),
        (r#"SET b "\xff\x00""#, "+OK"),
        ("BITOP AND d a b", ":3"),
        ("GET d", r"'\xf0\x00\x00'"),
        ("OBJECT ENCODING d", "'raw'"),
        ("BITOP OR d a b missing", ":3"),
        ("GET d", r"'\xff\x0f\xaa'"),
        ("BITOP xor d a b", ":3"),
        ("GET d", r"'\x0f\x0f\xaa'"),
        ("BITOP NOT d a", ":3"),
        ("GET d", r"'\x0f\xf0U'"),
        ("BITOP NOT d d", ":3"),
        ("GET d", r"'\xf0\x0f\xaa'"),
        ("EXPIRE d 1000", ":1"),
        ("BITOP OR d d", ":3"),
        ("TTL d", ":-1"),
        ("BITOP AND d missing", ":0"),
        ("EXISTS d", ":0"),
        ("BITOP AND d missing", ":0"),
        ("SET n 10", "+OK"),
        ("BITOP OR d n n", ":2"),
        ("GET d", "'10'"),
        ("OBJECT ENCODING d", "'raw'"),
        ("BITOP NOT d a b", "-ERR BITOP NOT must be called with a single source key."),
        ("BITOP bogus d a", SYNTAX),
        ("BITOP AND d", "-ERR wrong number of arguments for 'bitop' command"),
        ("GETBIT d 0", ":0"),
    ]);
}

#[test]
fn bitfield_reads_sets_and_increments_integers() {
    table(&[
        ("BITFIELD k SET u8 0 200 GET u8 0 GET i8 0 GET u4 4", "[:0, :200, :-56, :8]"),
        ("BITFIELD k INCRBY u8 0 100", "[:44]"),
        ("BITFIELD k OVERFLOW SAT INCRBY u8 0 250 OVERFLOW FAIL INCRBY u8 0 1 SET u8 0 256", "[:255, nil, nil]"),
        ("BITFIELD k SET i5 #2 -3 GET i5 10 GET u5 10", "[:0, :-3, :29]"),
        ("STRLEN k", ":2"),
        ("BITFIELD k GET i64 0 GET u63 1000", "[:-55732045388709888, :0]"),
        ("BITFIELD k OVERFLOW sat SET i8 0 -9223372036854775808 GET i8 0", "[:-1, :127]"),
        ("BITFIELD missing GET u8 0", "[:0]"),
        ("BITFIELD missing", "[]"),
        ("BITFIELD missing OVERFLOW SAT", "[]"),
        ("EXISTS missing", ":0"),
        ("BITFIELD new OVERFLOW FAIL SET u1 15 5", "[nil]"),
        ("GET new", r"'\x00\x00'"),
        ("SET n 7", "+OK"),
        ("BITFIELD n GET u8 0", "[:55]"),
        ("OBJECT ENCODING n", "'int'"),
        ("BITFIELD n INCRBY u8 0 1", "[:56]"),
        ("GET n", "'8'"),
        ("HELLO 3", "{..."),
        ("BITFIELD n OVERFLOW FAIL SET u8 0 256", "[null]"),
    ]);
}

#[test]
fn bitfield_runs_nothing_unless_all_of_it_is_right() {
    table(&[
        ("BITFIELD k SET u8 0 1 GET u64 0", BAD_TYPE),
        ("BITFIELD k SET u8 0 1 GET i65 0", BAD_TYPE),
        ("BITFIELD k SET u8 0 1 GET 8 0", BAD_TYPE),
        ("BITFIELD k SET u8 0 1 GET u8 -1", BAD_OFFSET),
        ("BITFIELD k SET u8 0 1 GET u8 #-1", BAD_OFFSET),
        ("BITFIELD k SET u8 0 1 GET u8 #536870912", BAD_OFFSET),
        ("BITFIELD k SET u8 0 1 GET u8 #9223372036854775807", BAD_OFFSET),
        ("BITFIELD k SET u8 0 x", NOT_AN_INTEGER),
        ("BITFIELD k SET u8 0", SYNTAX),
        ("BITFIELD k GET u8", SYNTAX),
        ("BITFIELD k SET u8 0 1 bogus", SYNTAX),
        ("BITFIELD k OVERFLOW", SYNTAX),
        ("BITFIELD k OVERFLOW bogus SET u8 0 1", "-ERR Invalid OVERFLOW type specified"),
        ("BITFIELD_RO k GET u8 0 SET u8 0 1", "-ERR BITFIELD_RO only supports the GET subcommand"),
        ("EXISTS k", ":0"),
        ("SET k a", "+OK"),
        ("BITFIELD_RO k GET u8 0 OVERFLOW SAT GET u4 4", "[:97, :1]"),
        ("BITFIELD_RO k", "[]"),
        ("COMMAND GETKEYSANDFLAGS BITFIELD k GET u8 0", "[['k', [+RO, +access]]]"),
    ]);
}

#[test]
fn bitmap_commands_refuse_other_types() {
    on_both(|server| {
        let client = &mut server.connect();
        if client.line("RPUSH list a").is_error() {
            return;
        }
        for line in [
            "SETBIT list 0 1",
            "GETBIT list 0",
            "BITCOUNT list",
            "BITPOS list 1",
            "BITOP AND d list",
            "BITFIELD list GET u8 0",
            "BITFIELD list SET u8 0 1",
            "BITFIELD_RO list GET u8 0",
        ] {
            check(client, &[(line, WRONG_TYPE)]);
        }
    });
}

/// A SETBIT that copied its string would take 20 ms here, not microseconds. Alone: the margin is ours.
#[test]
fn setbit_in_a_big_string_does_not_copy_it() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must("SETBIT big 1073741823 1");
    assert_eq!(client.must("BITCOUNT big").integer(), 1);
    let begun = Instant::now();
    let lines: Vec<String> = (0..2000).map(|at| format!("SETBIT big {} 1", at * 500_000)).collect();
    for reply in client.pipeline(&lines) {
        assert_eq!(reply.integer(), 0);
    }
    let taken = begun.elapsed();
    assert!(taken.as_secs() < 10, "2000 bits in 128 MB took {taken:?}");
    assert_eq!(client.must("BITCOUNT big").integer(), 2001);
    assert_eq!(client.must("BITPOS big 1").integer(), 0);
    assert_eq!(client.must("BITPOS big 1 1000001 -1 BIT").integer(), 1_500_000);
}

#[test]
fn a_string_that_only_grows_counts_as_changed_when_a_step_writes() {
    on_both_with(ALL_EVENTS, |server| {
        check_published(
            server,
            &[
                ("SETBIT k 0 0", "new:k setbit:k", 1),
                ("SETBIT k 0 0", "", 0),
                ("SETBIT k 90 0", "setbit:k", 1),
                ("BITFIELD k SET i5 0 0", "", 0),
                ("BITFIELD k SET i5 190 0", "setbit:k", 1),
                ("BITFIELD k SET i5 190 0 GET i5 190", "", 0),
                ("BITFIELD k OVERFLOW FAIL SET u1 300 5", "", 0),
                ("STRLEN k", "", 0),
                ("BITFIELD k OVERFLOW FAIL SET u1 400 5 INCRBY i5 0 0", "setbit:k", 1),
            ],
        );
    });
}
