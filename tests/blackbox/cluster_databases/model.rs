//! Random writes in all databases. A standalone redis-server gets the same, and says what the data must be.

use super::{DATABASES, in_database};
use crate::support::random::Random;
use crate::support::{Client, Server, WRONG_DATA, fresh_seed};

/// Values of so many elements are saved and sent in pieces.
const LARGE_ELEMENTS: u64 = 6000;

pub struct Model {
    server: Server,
    client: Client,
    random: Random,
    /// The hash tags of the keys.
    tags: &'static [&'static str],
}

impl Model {
    pub fn new(tags: &'static [&'static str]) -> Model {
        let server = Server::redis(&[]);
        Model { client: server.connect(), server, random: Random::new(fresh_seed()), tags }
    }

    /// Sends a command to the first of `nodes` that does not redirect it, and to the model. The replies must be equal.
    pub fn run(&mut self, nodes: &mut [Client], db: u64, line: &str) {
        let lines = [&format!("SELECT {db}"), line];
        let expected = self.client.pipeline(&lines)[1].to_string();
        let replies = (0..100_000).map(|attempt| nodes[attempt % nodes.len()].pipeline(&lines)[1].to_string());
        let mut replies = replies.filter(|reply| !reply.starts_with("-MOVED"));
        assert_eq!(replies.next(), Some(expected), "{WRONG_DATA} {line} in database {db}");
    }

    /// Gives each database a large hash and a large list, under the names that `write` uses.
    pub fn fill(&mut self, nodes: &mut [Client]) {
        let tag = self.tags[0];
        for db in 0..DATABASES {
            let words: String = (0..LARGE_ELEMENTS).map(|number| format!(" f{number} value-in-{db}")).collect();
            self.run(nodes, db, &format!("HSET {{{tag}}}h0{words}"));
            self.run(nodes, db, &format!("RPUSH {{{tag}}}l0{words}"));
        }
    }

    /// Runs so many random writes. None gives the same result if it is lost, repeated, or applied in another database.
    pub fn write(&mut self, nodes: &mut [Client], count: usize) {
        for _ in 0..count {
            let random = &mut self.random;
            let (db, other, tag) = (random.below(DATABASES), random.below(DATABASES), random.pick(self.tags));
            let (number, field) = (random.below(3), random.below(LARGE_ELEMENTS));
            let kind = random.pick(&["s", "s", "s", "h", "l"]);
            let key = format!("{{{tag}}}{kind}{number}");
            let line = match (random.below(20), kind) {
                (0, _) => format!("DEL {key}"),
                (1..=3, _) => format!("MOVE {key} {other}"),
                (4, _) => format!("COPY {key} {{{tag}}}{kind}0 DB {other} REPLACE"),
                (_, "h") => format!("HINCRBY {key} n{field} 1"),
                (_, "l") => format!("LPUSH {key} {field}"),
                _ => format!("APPEND {key} {field},"),
            };
            self.run(nodes, db, &line);
        }
    }

    /// Asserts that a node has exactly the model's data.
    pub fn check(&self, node: &Server, what: &str) {
        for db in 0..DATABASES {
            let mut client = in_database(node, db);
            client.must("READONLY");
            let (found, expected) = (contents(&mut client), contents(&mut in_database(&self.server, db)));
            let names = |all: &[(String, Vec<String>)]| all.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>();
            assert_eq!(names(&found), names(&expected), "{WRONG_DATA} {what}, database {db}");
            let wrong = found.iter().zip(&expected).find(|(found, expected)| found != expected);
            assert_eq!(wrong.map(|(found, _)| &found.0), None, "{WRONG_DATA} {what}, database {db}");
        }
    }
}

/// The keys of the selected database in order, each with its elements.
fn contents(client: &mut Client) -> Vec<(String, Vec<String>)> {
    let mut keys: Vec<String> = client.must("KEYS *").items().iter().map(|key| key.text()).collect();
    keys.sort();
    let mut value = |key: &str| match client.must(&format!("TYPE {key}")).text().as_str() {
        "hash" => {
            let reply = client.must(&format!("HGETALL {key}"));
            let mut pairs: Vec<String> =
                reply.items().chunks(2).map(|pair| format!("{} {}", pair[0], pair[1])).collect();
            pairs.sort();
            pairs
        }
        "list" => client.must(&format!("LRANGE {key} 0 -1")).items().iter().map(|element| element.text()).collect(),
        _ => vec![client.must(&format!("GET {key}")).text()],
    };
    keys.into_iter().map(|key| (key.clone(), value(&key))).collect()
}
