//! Gets the shares for one order, so that each key of the cluster is in exactly one of them.
//!
//! The primaries are asked for all slots that have no share yet: at first only those that are known to have slots. Two answers that claim the same slot are both dropped,
//! because one of the nodes has not learned of a move or a failover. The remaining slots are asked for again.

use super::port::{Member, Port, Round, Topology};
use super::wire::{Answer, Asker, Part, Question};
use super::{Order, Stop};
use crate::base::hex::HexId;
use crate::base::slot::{SlotSet, key_slot};
use crate::resp::ArgsBuf;
use crate::search::error::SearchError;
use crate::search::scan::{Coverage, Failure, Scope, Share};

/// How long slots are asked for again, and the longest pause between two rounds.
const PATIENCE_MS: u64 = 5000;
const PAUSE_MAX_MS: u64 = 50;
/// The bus has so long to name the new owner of a slot, before nodes without slots are asked too.
const SLOTLESS_AFTER_MS: u64 = 200;

/// What a coordinator in a cluster tells the other shards.
#[derive(Clone, Debug)]
pub struct ClusterCall {
    pub asker: Asker,
    pub command: ArgsBuf,
    /// This node is a replica that answers for its primary.
    pub reads_replica: bool,
}

/// One order for all keys of the node, or of the cluster.
pub(super) struct Gather<'a> {
    pub port: &'a Port,
    pub order: Order,
    pub part: Part,
    pub cluster: Option<&'a ClusterCall>,
}

/// The answer of one node. `None` stands for this one.
struct NodeShares {
    node: Option<HexId>,
    shares: Vec<Share>,
    coverage: Coverage,
}

/// The nodes that have given no answer in a round, with the reasons.
type Silent = Vec<(HexId, String)>;

impl Gather<'_> {
    pub async fn run(self) -> Result<Vec<Share>, Stop> {
        let Some(call) = self.cluster else {
            return own_shares(self.port, self.order).await;
        };
        let mut topology = self.port.topology().await;
        let mut remaining =
            topology.members.iter().fold(topology.own_slots.clone(), |slots, member| slots.with(&member.slots));
        let mut shares = Vec::new();
        let mut waited_ms = 0;
        loop {
            if topology.is_down {
                return Err(missing_shard(&topology, &remaining, &Vec::new()).into());
            }
            let scope = Scope { slots: remaining.clone(), moved: None };
            // A node without slots may hang. It is asked only if slots are missing, which it may have just got.
            let is_asked = |node: Option<&Member>| {
                waited_ms >= SLOTLESS_AFTER_MS || node.is_none_or(|node| !node.slots.is_empty())
            };
            let (answers, mut silent) = self.ask(call, &topology, scope, &is_asked).await?;
            for answer in without_overlaps(answers) {
                let searched = answer.coverage.searched.clone();
                let follow_up = answer.coverage.into_follow_up().filter(|_| self.order.needs_moved_keys());
                if let Some(scope) = follow_up {
                    let Some(moved) = self.follow_up(call, &topology, scope, answer.node, &mut silent).await? else {
                        continue;
                    };
                    shares.extend(moved);
                }
                remaining = remaining.without(&searched);
                shares.extend(answer.shares);
            }
            if remaining.is_empty() {
                return Ok(shares);
            }
            let is_needed = |id: &HexId| {
                topology.members.iter().any(|member| member.id == *id && member.slots.overlaps(&remaining))
            };
            if waited_ms >= PATIENCE_MS || silent.iter().any(|(id, reason)| is_needed(id) && is_lasting(reason)) {
                return Err(missing_shard(&topology, &remaining, &silent).into());
            }
            waited_ms += pause(self.port, waited_ms).await;
            topology = self.port.topology().await;
        }
    }

    /// Gets the shares for the keys that have left `source`. `None` if some may be in none of them.
    async fn follow_up(
        &self,
        call: &ClusterCall,
        topology: &Topology,
        mut scope: Scope,
        source: Option<HexId>,
        silent: &mut Silent,
    ) -> Result<Option<Vec<Share>>, Stop> {
        if let Some(keys) = scope.moved.as_mut().filter(|_| self.order.deletes()) {
            // While MIGRATE runs, a key is on both nodes.
            keys.counted.clear();
        }
        let open = scope.slots.clone();
        let missed: SlotSet = scope.moved.iter().flat_map(|keys| &keys.missed).map(|key| key_slot(key)).collect();
        let (answers, missing) = self.ask(call, topology, scope, &|node| node.map(|node| node.id) != source).await?;
        let searched = answers.iter().fold(SlotSet::new(), |all, answer| all.with(&answer.coverage.searched));
        // A slot may be left open without a node that imports it. But a node that has failed may be that node.
        let has_failing = topology.members.iter().any(|member| member.is_failing);
        let needed = if has_failing { missed.with(&open) } else { missed.without(&open) };
        let is_complete = missing.is_empty()
            && needed.without(&searched).is_empty()
            && answers.iter().all(|answer| answer.coverage.keys.missed.is_empty());
        silent.extend(missing);
        Ok(is_complete.then(|| answers.into_iter().flat_map(|answer| answer.shares).collect()))
    }

    /// Asks the nodes for which `is_asked` is true, where `None` stands for this one. One that has failed is not waited for.
    async fn ask(
        &self,
        call: &ClusterCall,
        topology: &Topology,
        scope: Scope,
        is_asked: &dyn Fn(Option<&Member>) -> bool,
    ) -> Result<(Vec<NodeShares>, Silent), Stop> {
        let is_wanted = |member: &&Member| {
            !(member.is_failing || call.reads_replica && member.is_own_primary) && is_asked(Some(member))
        };
        let members: Vec<Member> = topology.members.iter().filter(is_wanted).cloned().collect();
        let ids: Vec<HexId> = members.iter().map(|member| member.id).collect();
        let question = Question { asker: call.asker.clone(), part: self.part.clone(), scope };
        let request = if members.is_empty() { Vec::new() } else { question.to_request(call.command.as_args()) };
        // A primary that has become a replica meanwhile would claim the slots of its successor.
        let is_replaced = !call.reads_replica && topology.members.iter().any(|member| member.is_own_primary);
        let own = (is_asked(None) && !is_replaced).then(|| self.order.within(question.scope));
        let answers = self.port.round(Round { own, members, request, patience_ms: None }).await;
        let mut all = vec![NodeShares::new(None, accept(answers.own)?)];
        let mut silent = Vec::new();
        for (id, answer) in ids.into_iter().zip(answers.members) {
            match answer {
                Err(reason) => silent.push((id, reason)),
                Ok(bytes) => match Answer::decode(&bytes, self.port).await {
                    Some(Answer::Share(share)) => all.push(NodeShares::new(Some(id), vec![share])),
                    Some(Answer::CatalogsDiffer) => return Err(Stop::CatalogsDiffer),
                    Some(Answer::Refused(error)) => return Err(error.into()),
                    None => silent.push((id, "ERR its answer is damaged".to_owned())),
                },
            }
        }
        Ok((all, silent))
    }
}

impl NodeShares {
    fn new(node: Option<HexId>, mut shares: Vec<Share>) -> NodeShares {
        NodeShares { node, coverage: take_coverage(&mut shares), shares }
    }
}

/// Has the primary of this replica answer a command, and returns the reply. Waits for the end of a handover.
pub(super) async fn forward(port: &Port, call: ClusterCall) -> Result<Vec<u8>, Stop> {
    let question = Question { asker: call.asker, part: Part::Whole, scope: Scope::default() };
    let mut waited_ms = 0;
    loop {
        let Topology { own_slots, mut members, .. } = *port.topology().await;
        if !own_slots.is_empty() {
            return Err(Stop::Interrupted);
        }
        members.retain(|member| member.is_own_primary);
        let place = members.first().map_or("its primary".to_owned(), |member| {
            format!("{}:{} ({})", member.host, member.port, member.id.as_str())
        });
        let request = question.to_request(call.command.as_args());
        let answer = port.round(Round { members, request, ..Round::default() }).await.members.pop();
        // Only a command that has not run is sent again, because FT.CURSOR READ must not run twice.
        let has_not_run =
            answer.as_ref().is_none_or(|it| it.as_ref().is_ok_and(|reply| reply.starts_with(b"-TRYAGAIN")));
        if !has_not_run || waited_ms >= PATIENCE_MS {
            return answer.unwrap_or(Err("it is not known".to_owned())).map_err(|reason| {
                SearchError(format!("CLUSTERDOWN The shard of {place} gives no answer: {reason}")).into()
            });
        }
        waited_ms += pause(port, waited_ms).await;
    }
}

/// Sleeps before another round, and returns for how many milliseconds.
async fn pause(port: &Port, waited_ms: u64) -> u64 {
    let pause_ms = waited_ms.clamp(1, PAUSE_MAX_MS);
    port.sleep(pause_ms).await;
    pause_ms
}

/// Has this node's cores carry out an order.
pub(super) async fn own_shares(port: &Port, order: Order) -> Result<Vec<Share>, Stop> {
    accept(port.round(Round { own: Some(order), ..Round::default() }).await.own)
}

/// What the cores of one node have searched together.
pub(super) fn take_coverage(shares: &mut [Share]) -> Coverage {
    let mut coverage = Coverage::default();
    shares.iter_mut().filter_map(|share| share.coverage.take()).for_each(|other| coverage.add(*other));
    coverage
}

fn accept(results: Vec<Result<Share, Failure>>) -> Result<Vec<Share>, Stop> {
    let stop = |failure| if let Failure::Refused(error) = failure { Stop::Refused(error) } else { Stop::Interrupted };
    results.into_iter().map(|result| result.map_err(stop)).collect()
}

fn without_overlaps(mut answers: Vec<NodeShares>) -> Vec<NodeShares> {
    let mut claimed = SlotSet::new();
    let mut disputed = SlotSet::new();
    for NodeShares { coverage, .. } in &answers {
        disputed = disputed.with(&claimed.common(&coverage.searched));
        claimed = claimed.with(&coverage.searched);
    }
    answers.retain(|answer| !answer.coverage.searched.is_empty() && !answer.coverage.searched.overlaps(&disputed));
    answers
}

/// Whether a node will refuse again.
fn is_lasting(reason: &str) -> bool {
    ["ERR", "NOAUTH", "NOPERM", "WRONGPASS"].iter().any(|code| reason.starts_with(code))
}

/// The error for slots that have no share. It names the node that is most likely the cause.
fn missing_shard(topology: &Topology, remaining: &SlotSet, silent: &Silent) -> SearchError {
    let reason_of = |member: &Member| match silent.iter().find(|(id, _)| *id == member.id) {
        Some((_, reason)) => Some(reason.as_str()),
        None => member.is_failing.then_some("it has failed"),
    };
    let mut owners = topology.members.iter().filter(|member| member.slots.overlaps(remaining));
    let blamed = owners.clone().chain(&topology.members).find_map(|member| Some((member, reason_of(member)?)));
    let blamed = blamed
        .or_else(|| owners.next().filter(|_| !topology.is_down).map(|member| (member, "it does not serve its slots")));
    SearchError(match blamed {
        Some((Member { id, host, port, .. }, reason)) => {
            let code = if is_lasting(reason) { "ERR" } else { "CLUSTERDOWN" };
            format!("{code} The shard of {host}:{port} ({}) gives no answer: {reason}", id.as_str())
        }
        None => "CLUSTERDOWN The cluster is down".to_owned(),
    })
}
