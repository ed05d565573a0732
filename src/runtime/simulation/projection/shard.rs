//! The nodes of a projection before it begins: a primary, and perhaps its replica.

use super::super::{Node, Options};
use super::Pipeline;
use super::link::Link;
use super::wire::Wire;

/// Nodes that run in one thread. All errors are one line.
pub struct Shard {
    /// The primary is the first.
    pub(super) nodes: Vec<Node>,
    pub(super) link: Option<Link>,
}

impl Shard {
    /// Starts a primary without a replica. With `tls-port`, all connections have TLS and the node's own certificate.
    ///
    /// # Errors
    /// Those of [`Node::start`].
    pub fn alone(options: &Options<'_>) -> Result<Shard, String> {
        Ok(Shard { nodes: vec![Node::start(options)?], link: None })
    }

    /// Also starts a replica with the same options. It applies and acknowledges the stream. There is no bus between them.
    ///
    /// # Errors
    /// Those of [`Node::start`], or the link cannot be made.
    pub fn with_replica(options: &Options<'_>) -> Result<Shard, String> {
        let mut primary = Node::start(options)?;
        let mut replica = Node::start_in(primary.environment.clone(), options)?;
        let link = Link::new(&mut primary, &mut replica)?;
        Ok(Shard { nodes: vec![primary, replica], link: Some(link) })
    }

    /// Runs requests on the primary, and lets the replica catch up.
    ///
    /// # Errors
    /// A request has got an error reply.
    pub fn fill(&mut self, pipelines: &[Pipeline]) -> Result<(), String> {
        let mut wire = Wire::plain(&mut self.nodes[0]);
        for pipeline in pipelines {
            let replies = wire.exchange(&mut self.nodes[0], &pipeline.bytes)?;
            if let Some(error) = replies.lines().find(|line| line.starts_with('-')) {
                return Err(error.to_owned());
            }
            while let Some(link) = self.link.as_mut().filter(|link| link.can_carry()) {
                link.carry()?;
                self.nodes.iter_mut().for_each(Node::settle);
            }
        }
        Ok(())
    }
}
