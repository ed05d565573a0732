//! A pipeline that cannot wait fails only for a budget in bytes, or on a machine without room.

use std::time::Duration;

use super::super::reply::Value;
use super::{Cache, MIB};

/// `maxmemory-work`, the machine's memory in MiB, and whether a pipeline far beyond the budget of 16 MiB is served.
const SETUPS: [(&str, i64, bool); 3] = [("15%", 1024, true), ("15%", 32, false), ("16mb", 1024, false)];

fn new_cache(cores_count: usize, budget: &str, system_mib: i64) -> Cache {
    let mut cache = Cache::new(cores_count, &format!("maxmemory-work {budget}"));
    cache.node.set_system_bytes((system_mib * MIB).unsigned_abs());
    cache
}

#[test]
fn a_long_pipeline_may_be_sent_before_it_is_read() {
    const COUNT: usize = 4000;
    for (budget, system_mib, is_served) in SETUPS {
        let mut cache = new_cache(1, budget, system_mib);
        let client = cache.connect(1)[0];
        cache.fill_up();
        cache.node.send(client, &format!("ECHO {}\n", "x".repeat(10_000)).repeat(COUNT));
        cache.node.advance(Duration::from_secs(3));
        assert_eq!(cache.info("evicted_clients"), i64::from(!is_served), "{budget} of {system_mib} MiB");
        if is_served {
            assert!(cache.info("total_net_input_bytes") > COUNT as i64 * 10_000);
            cache.read(&[client], COUNT);
        }
    }
}

#[test]
fn reads_of_a_pipeline_on_several_cores_may_exceed_the_budget_together() {
    const COUNT: usize = 80;
    for (budget, system_mib, is_served) in SETUPS {
        let mut cache = new_cache(2, budget, system_mib);
        let [near, far] = [0, 1].map(|core| cache.node.key(core, "list"));
        cache.run_code(&far, "for i = 1, 500 do r('RPUSH', string.rep('x', 1000)) end");
        let client = cache.connect(1)[0];
        cache.fill_up();
        cache.node.send(client, &format!("LRANGE {far} 0 -1\nLLEN {near}\n").repeat(COUNT));
        let errors_count = (0..2 * COUNT).filter(|_| matches!(cache.node.reply(client), Value::Error(_))).count();
        assert_eq!(errors_count == 0, is_served, "{budget} of {system_mib} MiB: {errors_count} errors");
        assert_eq!(cache.info("evicted_keys"), 0);
    }
}
