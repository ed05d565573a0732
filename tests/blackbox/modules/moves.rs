//! Slots with documents and filters move while they change.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{WRITES, digests, write};
use crate::admin::cluster;
use crate::cluster::load::Routed;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job};
use crate::cluster::nodes::{LIMIT, join, patient_node};
use crate::replication::nodes::node;
use crate::support::{Kind, StopAtEnd, holds_within};

/// The slot of the tag.
const SLOT: u16 = 15891;

#[test]
fn large_values_that_change_during_a_move_arrive_with_every_change() {
    let nodes = [(); 2].map(|()| patient_node(&["--enable-debug-command", "yes", "--proto-max-bulk-len", "5mb"]));
    join(&[&nodes[0], &nodes[1]]);
    let ([target, source], model) = (&nodes, node(Kind::Slotcore, &[]));
    // The filter is larger than any request.
    let grow = r#"EVAL "for i = 1, 40 do redis.call('JSON.ARRAPPEND', KEYS[1], '$', '[' .. string.rep('1,', 50000) .. '0]') end" 1 {t}large"#;
    for server in [source, &model] {
        write(
            server,
            &[
                WRITES[0],
                WRITES[1],
                &[
                    grow,
                    "DEL {t}fixed",
                    "BF.RESERVE {t}fixed 0.01 5000000",
                    "PEXPIREAT {t}fixed 4102444800000",
                    "DEL {t}cuckoo",
                    "CF.INSERT {t}cuckoo CAPACITY 2000000 ITEMS a b",
                ],
            ]
            .concat(),
        );
    }
    cluster(&["check", &source.address(), "--for-replacement"]).must(0, &["ReJSON-RL", "MBbloom--"]);
    let (stop, mut client, mut same) =
        (AtomicBool::new(false), Routed::new(&[source.port, target.port]), model.connect());
    std::thread::scope(|scope| {
        let running = StopAtEnd(&stop);
        scope.spawn(|| {
            for number in (0..1_000_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let item = number.to_string();
                for words in [
                    &["JSON.ARRINSERT", "{t}large", "$", "1", &item][..],
                    &["JSON.NUMINCRBY", "{t}large", "$[-1][?(@==0)]", "0"],
                    &["JSON.NUMINCRBY", "{t}large", "$[-2][7]", "1"],
                    &["BF.ADD", "{t}fixed", &item],
                ] {
                    assert_eq!(client.cmd(words[1], words).to_string(), same.cmd(words).to_string());
                }
            }
        });
        begin_move(source, target, SLOT, SLOT);
        assert!(holds_within(LIMIT, || is_over(&last_job(source, "state"))));
        drop(running);
    });
    assert_eq!(last_job(source, "state"), "success", "{}", last_job(source, "message"));
    assert_eq!(digests(target), digests(&model));
    assert_eq!(target.connect().must("PEXPIRETIME {t}fixed").integer(), 4_102_444_800_000);
}
