//! Where the nodes send a client that asks for a key, from every node as the entry.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{Node, Value};

/// A `MOVED` to the slot's owner, and an `ASK` to the target of its move.
const REDIRECTIONS_MAX: usize = 2;

/// The replies of all nodes to some commands with one key each.
pub struct Routes<'r> {
    nodes: &'r [Node],
    commands: &'r [String],
    /// For each node and each command: the reply to the command alone, to `ASKING`, and to the command after it.
    replies: Vec<Vec<Value>>,
}

impl<'r> Routes<'r> {
    /// Sends each command to each node twice. So the commands must change nothing.
    ///
    /// # Errors
    /// A node does not answer.
    pub fn probe(nodes: &'r [Node], commands: &'r [String]) -> Result<Routes<'r>, String> {
        let pipeline: Vec<&str> = commands.iter().flat_map(|command| [command, "ASKING", command]).collect();
        let replies =
            nodes.iter().map(|node| node.try_ask_all(&pipeline).map_err(|_| format!("{node} does not answer")));
        Ok(Routes { nodes, commands, replies: replies.collect::<Result<_, _>>()? })
    }

    /// The final replies to the command with this index, one for each node as the entry.
    ///
    /// # Errors
    /// A client gets an error, or is redirected more than twice, in a circle, or to an address without a running member.
    pub fn follow(&self, command: usize) -> Result<Vec<&Value>, String> {
        (0..self.nodes.len()).map(|entry| self.follow_from(entry, command)).collect()
    }

    fn follow_from(&self, entry: usize, command: usize) -> Result<&Value, String> {
        let (mut at, mut is_asking) = (entry, false);
        let mut visited = BTreeSet::new();
        let mut way = self.commands[command].clone();
        while visited.insert((at, is_asking)) {
            let reply = &self.replies[at][3 * command + if is_asking { 2 } else { 0 }];
            way += &format!(", {} says {reply}", self.nodes[at]);
            let Value::Error(error) = reply else {
                let is_direct = visited.len() <= 1 + REDIRECTIONS_MAX;
                return is_direct.then_some(reply).ok_or_else(|| format!("a key needs too many redirections: {way}"));
            };
            let [code @ ("MOVED" | "ASK"), _, address] = error.split(' ').collect::<Vec<_>>()[..] else {
                return Err(format!("a key is not served: {way}"));
            };
            let address: SocketAddr = address.parse().map_err(|_| format!("a redirection has no address: {way}"))?;
            let next = self.nodes.iter().position(|node| node.host.ip() == address.ip());
            at = next.ok_or_else(|| format!("a redirection leads to no member: {way}"))?;
            is_asking = code == "ASK";
        }
        Err(format!("redirections run in a circle: {way}"))
    }
}

/// Whether every command is served from every node as the entry. See [`Routes`].
pub fn check_service(nodes: &[Node], commands: &[String]) -> Result<(), String> {
    let routes = Routes::probe(nodes, commands)?;
    (0..commands.len()).try_for_each(|command| routes.follow(command).map(drop))
}
