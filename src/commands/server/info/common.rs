//! The figures of INFO that are the same on all cores, so that one core can give them.

use crate::base::consumers::ByConsumer;
use crate::base::guards::GuardSet;
use crate::engine::core::Core;
use crate::engine::relocation::Layout;
use crate::engine::stalls::Stalls;
use crate::engine::subscriptions::Kind;
use crate::tls::{self, CertificateFacts, Which};

/// A copy of what every core knows about the node.
#[derive(Clone, Debug)]
pub struct CommonFigures {
    pub functions_count: usize,
    pub libraries_count: usize,
    /// Bytes of the code of all libraries.
    pub libraries_bytes: u64,
    pub channels_count: usize,
    pub patterns_count: usize,
    pub shard_channels_count: usize,
    pub tracking_prefixes_count: usize,
    pub stalls: Stalls,
    /// The stalls of this core, and after the merge those of all cores.
    pub present_stalls: GuardSet,
    pub work: WorkFigures,
    pub layout: Layout,
    pub active_cores_reason: &'static str,
    /// The certificates in use, each with its purpose: `server`, `client` or `ca`.
    pub certificates: Vec<(&'static str, CertificateFacts)>,
    /// Slots of this node, or of its primary, by the core that owns them. Empty until [`CommonFigures::count_slots`].
    pub slots_by_core: Vec<u32>,
}

/// The memory beside the data.
#[derive(Clone, Debug)]
pub struct WorkFigures {
    /// What `maxmemory-work` allows now, and what the container or machine has room for.
    pub budget_bytes: usize,
    pub room_bytes: usize,
    /// What each consumer holds.
    pub holdings: ByConsumer<u64>,
}

impl CommonFigures {
    pub fn of(core: &Core) -> CommonFigures {
        let credentials = core.view.tls.as_ref().filter(|_| tls::is_wanted(&core.view.config));
        let certificates = [("server", Which::Server), ("client", Which::Client), ("ca", Which::Ca)]
            .into_iter()
            .filter_map(|(name, which)| Some((name, credentials?.facts(which)?)));
        CommonFigures {
            functions_count: core.scripting.libraries().functions_count(),
            libraries_count: core.scripting.libraries().count(),
            libraries_bytes: core.scripting.libraries().code_bytes() as u64,
            channels_count: core.clients.subscriptions.names_count(Kind::Channel),
            patterns_count: core.clients.subscriptions.names_count(Kind::Pattern),
            shard_channels_count: core.clients.subscriptions.names_count(Kind::Shard),
            tracking_prefixes_count: core.clients.caching.prefixes.prefixes_count(),
            stalls: core.stalls,
            present_stalls: core.stalls.present(&core.view, &core.time.clock, &core.keyspace),
            work: WorkFigures {
                budget_bytes: core.memory.work.shown_bytes(),
                room_bytes: core.memory.room_bytes(),
                holdings: core.memory.holdings(),
            },
            layout: Layout::present(&core.view),
            active_cores_reason: core.view.active_cores_reason,
            certificates: certificates.collect(),
            slots_by_core: Vec::new(),
        }
    }

    /// Fills `slots_by_core`. This visits every slot.
    pub fn count_slots(&mut self, core: &Core) {
        self.slots_by_core = core.view.cluster.count_own_slots(&core.view.owners, core.view.facts.cores_count);
    }
}
