//! Only data evict data, and all other memory stays within `maxmemory-work`.

mod accounts;
mod budget;
mod foreign_blocks;
pub mod peak;
mod pipelines;
mod pool;
mod room;
mod slow_clients;
mod sweep;
pub mod values;

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::reply::Value;
use super::script::TestNode;

const MIB: i64 = 1 << 20;
const BUDGET_BYTES: i64 = 5 * MIB;

/// A standalone cache, and the most memory that it has had since it became full.
struct Cache {
    node: TestNode,
    cores_count: usize,
    control: ClientId,
    limit_bytes: i64,
    peak_bytes: i64,
}

impl Cache {
    fn new(cores_count: usize, directives: &str) -> Cache {
        // With latency tracking, each command would keep a histogram.
        let own = "cluster-enabled no\nmaxmemory-policy allkeys-lru\nlatency-tracking no\nenable-debug-command yes";
        let mut node = TestNode::new(cores_count, &format!("{own}\nmaxmemory-work {BUDGET_BYTES}\n{directives}"));
        let control = node.client(0);
        Cache { node, cores_count, control, limit_bytes: 0, peak_bytes: 0 }
    }

    #[track_caller]
    fn must(&mut self, line: &str) -> Value {
        let reply = self.node.call(self.control, line);
        assert!(!matches!(reply, Value::Error(_)), "{line:.200}: {reply}");
        reply
    }

    fn info(&mut self, field: &str) -> i64 {
        let text = self.must("INFO memory stats").text();
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.expect("INFO has the field").parse().expect("the field is a number")
    }

    /// The text of `INFO guards`.
    fn guards(&mut self) -> String {
        self.must("INFO guards").text()
    }

    /// The start of the reply to the last of these requests.
    fn last_reply(&mut self, lines: &str) -> String {
        self.node.send(self.control, lines);
        self.read(&[self.control], lines.lines().count())[0].to_string().chars().take(200).collect()
    }

    fn connect(&mut self, count: usize) -> Vec<ClientId> {
        (0..count).map(|number| self.node.client(number % self.cores_count)).collect()
    }

    /// Lets buffers shrink and background work end.
    fn rest(&mut self) {
        self.node.advance(Duration::from_secs(3));
    }

    /// Sets `maxmemory` so that the node is 95 % full.
    fn fill_up(&mut self) {
        self.rest();
        self.limit_bytes = self.info("used_memory") * 100 / 95;
        self.must(&format!("CONFIG SET maxmemory {}", self.limit_bytes));
        self.must("CONFIG RESETSTAT");
        self.peak_bytes = 0;
    }

    /// Runs the cores until all sleep. No client reads meanwhile.
    fn run(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for core in 0..self.cores_count {
                let before_bytes = self.node.allocated_bytes();
                let grown_bytes = peak::growth_in(|| is_busy |= self.node.step(core));
                self.peak_bytes = self.peak_bytes.max(before_bytes + grown_bytes);
            }
        }
    }

    /// Reads so many replies of each client, more slowly than the node makes them. Returns the last one of each.
    #[track_caller]
    fn read(&mut self, clients: &[ClientId], count: usize) -> Vec<Value> {
        let mut replies = vec![(0, Value::Null); clients.len()];
        for _ in 0..3000 {
            self.run();
            for (client, (read_count, last)) in clients.iter().zip(&mut replies) {
                while let Some(reply) = self.node.try_frame(*client) {
                    *read_count += 1;
                    *last = reply;
                }
            }
            if replies.iter().all(|(read_count, _)| *read_count == count) {
                return replies.into_iter().map(|(_, last)| last).collect();
            }
            self.node.jump(Duration::from_millis(1));
        }
        panic!("replies are missing: {:?}", replies.iter().map(|(count, _)| count).collect::<Vec<_>>())
    }

    /// Says what is wrong if a key was evicted since the node became full, or the work has exceeded its budget.
    fn fault(&mut self) -> Option<String> {
        let evicted_count = self.info("evicted_keys");
        let excess_bytes = self.peak_bytes - self.limit_bytes;
        (evicted_count > 0 || excess_bytes > BUDGET_BYTES)
            .then(|| format!("{evicted_count} keys evicted, {excess_bytes} bytes above maxmemory"))
    }
}
