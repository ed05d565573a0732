//! `check --for-replacement` judges a server that is newer than the tested ones by its values.

use slotcore::persistence::rdb::Checksum;

use super::peer::Peer;
use crate::admin::cluster;

/// A payload of DUMP with this RDB version.
pub fn payload(value: &[u8], version: u16) -> Vec<u8> {
    let mut payload = [value, &version.to_le_bytes()].concat();
    payload.extend(Checksum::of(&payload).to_le_bytes());
    payload
}

#[test]
fn a_newer_server_can_be_replaced_unless_one_of_its_encodings_is_unknown() {
    const PLAIN: &[u8] = b"\x04\x01\x01f\x01v";
    const WITH_SHARED_NAMES: &[u8] = b"\x1f\x01\x01\x01f\x01v";
    let peer = Peer::start("redis_version:8.10.0", Vec::new());
    peer.answers("SELECT 0", "OK");
    peer.answers("SCAN 0 COUNT 1000", "[0 [a b]]");
    for (key, encoding) in [("a", "hashtable"), ("b", "other")] {
        peer.answers(&format!("TYPE {key}"), "hash");
        peer.answers(&format!("OBJECT ENCODING {key}"), encoding);
        peer.answers(&format!("MEMORY USAGE {key}"), ":100");
    }
    peer.answers_bytes("DUMP a", &payload(PLAIN, 15));
    let check_with = |value, version| {
        peer.answers_bytes("DUMP b", &payload(value, version));
        cluster(&["check", "--for-replacement", &peer.address])
    };
    check_with(WITH_SHARED_NAMES, 15).must(0, &["judged by samples", "hash (2)", "Nothing was found"]);
    check_with(b"\x63\x01", 15).must(1, &["the key 'b' is stored in an unknown form"]);
    check_with(PLAIN, 18).must(0, &["rdb-version-check relaxed"]);
    peer.answers("MEMORY USAGE b", ":100000000");
    check_with(PLAIN, 15).must(1, &["no hash with the encoding other was read"]);
}
