//! A node whose time stamp counter jumps, as in a machine that was suspended or migrated.

use std::time::{SystemTime, UNIX_EPOCH};

use super::nodes::{LIMIT, join, node, wait_until_all_agree};
use crate::support::{Kind, holds_within};

fn system_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs().cast_signed()
}

#[test]
fn time_goes_on_when_the_counter_jumps_by_a_day() {
    let nodes = [(); 2].map(|()| node(Kind::Slotcore, &[]));
    join(&nodes.each_ref());
    let mut client = nodes[0].connect();
    for jump_s in [-86_400, 86_400] {
        client.must("SET bar kept EX 3600");
        client.must(&format!("DEBUG JUMP-COUNTER {jump_s}"));
        client.must("SET {bar}short lived PX 20");
        assert!(client.must("BLPOP {bar}list 0.05").is_nil());
        assert!(holds_within(LIMIT, || client.must("DBSIZE").integer() == 1), "nothing expires");
        let (before, time, after) = (system_s(), client.must("TIME").items()[0].text(), system_s());
        assert!((before - 1..=after + 1).contains(&time.parse().expect("seconds")));
        let pings = |client: &mut crate::support::Client| {
            let info = client.must("CLUSTER INFO").text();
            info.lines().find(|line| line.starts_with("cluster_stats_messages_ping_sent")).map(str::to_owned)
        };
        let sent = pings(&mut client);
        assert!(holds_within(LIMIT, || pings(&mut client) != sent), "no pings are sent");
        wait_until_all_agree(&nodes.each_ref());
    }
}
