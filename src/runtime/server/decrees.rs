//! Decrees: values that core 0 publishes to all cores, in one order (see `mesh`).

use super::CoreServer;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::core::{Effect, Publication};
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::replication;
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::process::allocator;

/// Decrees that core 0 has sent, until every core has applied them.
pub struct Publishing {
    /// The reply that waits until then. `None` if no client waits.
    answer: Option<(ReplyScope, ReplyTarget, Box<ReplyBuffer>)>,
    missing: usize,
}

impl CoreServer {
    pub fn take_publications(&mut self) -> Vec<Publication> {
        let mut publications = Vec::new();
        let effects = std::mem::take(&mut self.core.effects);
        for effect in effects {
            match effect {
                Effect::Publish(publication) => publications.push(publication),
                other => self.core.effects.push(other),
            }
        }
        publications
    }

    /// Sends publications to every core. The reply leaves when all cores have them.
    pub fn publish(
        &mut self,
        publications: Vec<Publication>,
        answer: Option<(ReplyScope, ReplyTarget, Box<ReplyBuffer>)>,
    ) {
        assert!(self.core.id == CoreId::FIRST || publications.is_empty(), "only core 0 gives decrees their order");
        let others: Vec<CoreId> = self.mesh.others().collect();
        let missing = publications.len() * others.len();
        let ticket = (missing > 0).then(|| self.publishing.insert(Publishing { answer, missing }) as u32);
        for publication in publications {
            for (core, ticket) in others.iter().zip(std::iter::repeat(ticket)) {
                let ticket = ticket.expect("there are others");
                let (publication, counted_bytes) = allocator::measure(|| publication.clone());
                self.mesh.send(*core, Message::Publish { ticket, publication, counted_bytes });
            }
            self.take_published(publication);
        }
    }

    /// Like `publish`, with a reply that has recorded nothing. It is sent also if there are no other cores.
    pub fn publish_and_answer(&mut self, publications: Vec<Publication>, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        if self.mesh.others().next().is_some() {
            return self.publish(publications, Some((ReplyScope::new(&self.core, KeyScope::None), to, reply)));
        }
        self.publish(publications, None);
        self.answer(to, reply);
    }

    /// Publishes what work outside of a request has left as effects, and then carries out the other effects.
    pub fn publish_effects(&mut self) {
        let publications = self.take_publications();
        self.publish(publications, None);
        self.carry_out_effects();
    }

    /// Whether some core has not applied all decrees yet.
    pub fn is_publishing(&self) -> bool {
        !self.publishing.is_empty()
    }

    /// Applies a decree: takes over a value that core 0 has published.
    pub fn take_published(&mut self, publication: Publication) {
        if let Publication::Replication(view) = &publication {
            if view.role.is_replica() != self.core.replication.role.is_replica() {
                if view.role.is_replica() {
                    self.busy_script.forbid_writes(&mut self.core);
                }
                self.run_deferred();
            }
            // What this core has recorded in its old role belongs in the log, which may end for this core now.
            replication::log::feed(self);
        }
        self.core.apply(publication);
        self.mesh.count_decree();
    }

    /// Another core has applied a decree.
    pub fn published(&mut self, ticket: u32) {
        let waiting = &mut self.publishing[ticket as usize];
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some((scope, target, reply)) = self.publishing.remove(ticket as usize).answer
        {
            self.finish(scope, target, reply);
        }
    }
}
