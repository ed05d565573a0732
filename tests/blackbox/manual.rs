//! Checks the rights that the manual recommends. `tools/manual-test` runs its examples.

use crate::support::Server;

#[test]
fn the_reader_of_the_dashboards_guide_cannot_disturb_a_node() {
    let (_, rest) = include_str!("../../docs/guides/dashboard.md").split_once("reader needs").expect("the sentence");
    let rules = rest.split('`').nth(1).expect("the rules");
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must(&format!("ACL SETUSER reader on >word {rules}"));
    client.must("AUTH reader word");
    client.must("GET any");
    for line in ["CLIENT PAUSE 1", "CLIENT KILL TYPE normal", "CLIENT UNBLOCK 1", "CLIENT NO-EVICT on", "KEYS *"] {
        assert!(client.line(line).to_string().starts_with("-NOPERM"), "{line}");
    }
}
