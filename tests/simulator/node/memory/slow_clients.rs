//! Only the owner of the bytes waits, even under a small `maxmemory-work`.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::super::script::encode;
use super::{Cache, MIB};
use crate::guards::{Guard, assert_acted, assert_silent, figure};

fn full_caches() -> impl Iterator<Item = Cache> {
    [1, 3].into_iter().map(|cores_count| {
        let mut cache = Cache::new(cores_count, "maxmemory-work 16mb");
        ["list", "hash"].into_iter().for_each(|key| cache.create(key));
        cache.fill_up();
        cache
    })
}

/// A request with an argument of so many bytes, which stores nothing.
fn upload(bytes: i64) -> Vec<u8> {
    encode(&["SISMEMBER", "none", &"x".repeat(bytes as usize)])
}

impl Cache {
    /// Sends large requests of each kind, and checks that all are answered without a wait for memory.
    #[track_caller]
    fn expect_service(&mut self, client: ClientId) {
        let script = "return redis.call('HGET', KEYS[1], 1)";
        let reads =
            [&["EVAL", script, "1", "hash"][..], &["SCAN", "0", "COUNT", "1000"], &["LRANGE", "list", "0", "-1"]];
        for request in reads.map(encode).into_iter().chain([upload(300_000)]) {
            self.node.send_bytes(client, &request);
            assert!(!self.read(&[client], 1)[0].is_error());
        }
        assert_silent(Guard::WorkMemory, &self.guards());
    }

    #[track_caller]
    fn expect_that_nobody_has_waited(&mut self) {
        let guards = self.guards();
        assert_silent(Guard::LargeUpload, &guards);
        assert_silent(Guard::WorkClose, &guards);
        // A slow reader has sent no further request that could wait.
        assert_silent(Guard::UnreadOutput, &guards);
    }
}

#[test]
fn a_slow_upload_holds_up_nobody() {
    for mut cache in full_caches() {
        let [slow, other] = cache.connect(2)[..] else { unreachable!() };
        for part in upload(10 * MIB).chunks(500_000) {
            cache.node.send_bytes(slow, part);
            cache.node.advance(Duration::from_secs(1));
            cache.expect_service(other);
        }
        assert_eq!(cache.node.reply(slow).integer(), 0);
        cache.expect_that_nobody_has_waited();
    }
}

#[test]
fn arguments_that_are_only_announced_reserve_nothing() {
    for mut cache in full_caches() {
        for client in cache.connect(40) {
            cache.node.send_bytes(client, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$400000000\r\nx");
        }
        cache.node.advance(Duration::from_secs(20));
        let other = cache.connect(1)[0];
        cache.expect_service(other);
        cache.node.send_bytes(other, &upload(12 * MIB));
        assert_eq!(cache.read(&[other], 1)[0].integer(), 0);
        cache.expect_that_nobody_has_waited();
    }
}

#[test]
fn a_large_upload_does_not_wait_for_a_larger_slow_one_if_both_fit() {
    for mut cache in full_caches() {
        let [slow, other] = cache.connect(2)[..] else { unreachable!() };
        cache.node.send_bytes(slow, &upload(8 * MIB)[..6 << 20]);
        cache.node.advance(Duration::from_secs(1));
        cache.node.send_bytes(other, &upload(3 * MIB));
        assert_eq!(cache.read(&[other], 1)[0].integer(), 0);
        cache.expect_that_nobody_has_waited();
    }
}

#[test]
fn a_read_does_not_wait_for_an_upload_that_keeps_others_waiting() {
    for mut cache in full_caches() {
        let [first, second, reader] = cache.connect(3)[..] else { unreachable!() };
        let request = upload(12 * MIB);
        cache.node.send_bytes(first, &request[..9 << 20]);
        cache.run();
        cache.node.send_bytes(second, &request);
        cache.node.advance(Duration::from_millis(100));
        assert_eq!(figure(Guard::LargeUpload, &cache.guards(), "active"), 1);
        cache.node.send(reader, "LRANGE list 0 -1");
        assert_eq!(cache.read(&[reader], 1)[0].items().len(), 2000);
        assert_silent(Guard::WorkMemory, &cache.guards());
        cache.node.send_bytes(first, &request[9 << 20..]);
        cache.read(&[first, second], 1);
    }
}

#[test]
fn slow_uploads_that_do_not_fit_together_take_turns() {
    for mut cache in full_caches() {
        let clients = cache.connect(6);
        for part in upload(8 * MIB).chunks(200_000) {
            clients.iter().for_each(|client| cache.node.send_bytes(*client, part));
            cache.run();
            cache.node.jump(Duration::from_millis(100));
        }
        cache.read(&clients, 1);
        // The budget, and the largest upload with its copy. All six would take 48 MiB.
        assert!(cache.peak_bytes - cache.limit_bytes < (16 + 8 + 4) * MIB, "{}", cache.peak_bytes);
        assert_silent(Guard::WorkClose, &cache.guards());
    }
}

#[test]
fn an_upload_is_slowed_down_only_while_waste_fills_the_container() {
    for mut cache in full_caches() {
        let client = cache.connect(1)[0];
        cache.must("CONFIG SET activedefrag yes");
        cache.node.set_system_bytes(128 << 20);
        cache.must("CONFIG SET maxmemory 64mb");
        cache.node.set_resident_waste_bytes(50 << 20);
        cache.node.send_bytes(client, &upload(4 * MIB));
        assert_eq!(cache.read(&[client], 1)[0].integer(), 0);
        assert_silent(Guard::FullContainer, &cache.guards());
        cache.node.set_resident_waste_bytes(121 << 20);
        cache.node.advance(Duration::from_millis(100));
        cache.node.send_bytes(client, &upload(MIB));
        assert_eq!(cache.read(&[client], 1)[0].integer(), 0);
        assert_acted(Guard::FullContainer, &cache.guards());
    }
}

#[test]
fn no_stall_stays_when_the_limit_ends_while_an_upload_waits() {
    let mut cache = full_caches().next().unwrap();
    let [silent, waiting] = cache.connect(2)[..] else { unreachable!() };
    cache.node.send_bytes(silent, &upload(16 * MIB)[..15 << 20]);
    cache.node.advance(Duration::from_secs(1));
    cache.node.send_bytes(waiting, &upload(12 * MIB)[..20_000]);
    cache.node.advance(Duration::from_millis(100));
    assert!(cache.must("INFO clients").text().contains("write_stalls:work_memory"));
    cache.must("CONFIG SET maxmemory-work 0");
    cache.node.advance(Duration::from_millis(100));
    assert!(cache.must("INFO clients").text().contains("write_stalls:none"));
}

#[test]
fn a_slow_reader_holds_up_nobody() {
    for mut cache in full_caches() {
        let [slow, other] = cache.connect(2)[..] else { unreachable!() };
        cache.node.send(slow, "HRANDFIELD hash -38000 WITHVALUES");
        for _ in 0..20 {
            cache.node.advance(Duration::from_secs(1));
            cache.expect_service(other);
        }
        assert!(cache.info("used_memory_work") > 9 * MIB);
        assert_eq!(cache.read(&[slow], 1)[0].items().len(), 2 * 38000);
        cache.expect_that_nobody_has_waited();
    }
}

#[test]
fn an_upload_that_does_not_fit_beside_a_silent_one_waits_until_that_is_closed() {
    for mut cache in full_caches() {
        let [silent, large, other] = cache.connect(3)[..] else { unreachable!() };
        let request = upload(16 * MIB);
        cache.node.send_bytes(silent, &request[..15 << 20]);
        cache.node.advance(Duration::from_secs(10));
        cache.node.send_bytes(large, &request);
        cache.node.advance(Duration::from_millis(500));
        assert!(cache.node.frames(large).is_empty() && !cache.node.is_closed(silent));
        assert_eq!(figure(Guard::LargeUpload, &cache.guards(), "active"), 1);
        assert_eq!(cache.node.call(other, "LLEN list").integer(), 2000);
        assert_eq!(cache.read(&[large], 1)[0].integer(), 0);
        assert!(cache.node.is_closed(silent));
        let guards = cache.guards();
        assert!((1_000_000..2_000_000).contains(&figure(Guard::LargeUpload, &guards, "usec")), "{guards}");
        assert_acted(Guard::WorkClose, &guards);
    }
}
