//! A node's verdict, as the tools get it. slotcore states it in INFO. For Redis, Valkey and earlier releases it is
//! inferred from what they show, which misses some states, such as CLIENT PAUSE in Redis.

use super::info::Info;
use super::model::Judgement;
use crate::admin::client::{Client, Trouble};
use crate::admin::reply::Reply;
use crate::admin::successor::copy_of;
use crate::base::verdict::{Question, Reason, Verdict};

/// Asks a node for its verdict.
///
/// # Errors
/// The node does not answer, or refuses INFO for another reason than a slow script.
pub fn ask(client: &mut Client) -> Result<Verdict, Trouble> {
    let pong = client.raw(&[b"PING"])?;
    match client.ask(&["INFO"]) {
        Ok(info) => Ok(judge(client, &pong, &Info::parse(info.bytes()), &mut true)?.verdict),
        Err(trouble) => trouble.reply().and_then(of_refusal).map(|busy| busy.verdict).ok_or(trouble),
    }
}

/// The verdict of a node that has refused INFO with this error. `None` unless a slow script is the cause.
pub fn of_refusal(error: &str) -> Option<Judgement> {
    let mut verdict = Verdict::default();
    Question::ALL.into_iter().for_each(|question| verdict.add(question, [Reason::BusyScript]));
    error.starts_with("BUSY ").then_some(Judgement { verdict, is_inferred: false })
}

/// The verdict of a node with these replies to PING and INFO. If that takes CLUSTER INFO, it is sent while `may_ask` is
/// true, which a refusal ends.
///
/// # Errors
/// The node does not answer.
pub fn judge(client: &mut Client, pong: &Reply, info: &Info, may_ask: &mut bool) -> Result<Judgement, Trouble> {
    if let Some(verdict) = stated(info) {
        return Ok(Judgement { verdict, is_inferred: false });
    }
    let mut cluster = Info::default();
    if *may_ask && info.is_set("cluster_enabled") && !info.is_set("loading") {
        match client.raw(&[b"CLUSTER", b"INFO"])? {
            Reply::Error(_) => *may_ask = false,
            reply => cluster = Info::parse(reply.bytes()),
        }
    }
    Ok(Judgement { verdict: inferred(pong.bytes(), info, &cluster), is_inferred: true })
}

/// `None` if the node states no verdict, or names a reason that only a later release knows.
pub(super) fn stated(info: &Info) -> Option<Verdict> {
    let mut verdict = Verdict::default();
    for question in Question::ALL {
        match info.text(question.fields()[1]) {
            "none" => {}
            code => verdict.add(question, [Reason::parse(code)?]),
        }
    }
    Some(verdict)
}

/// `pong` is the reply to PING, and `cluster` that to CLUSTER INFO.
pub(super) fn inferred(pong: &[u8], info: &Info, cluster: &Info) -> Verdict {
    let mut verdict = Verdict::default();
    let of_requests = [
        (info.is_set("loading"), Reason::Loading),
        (cluster.text("cluster_slots_assigned") == "0", Reason::NoSlots),
        (cluster.text("cluster_state") == "fail", Reason::ClusterDown),
        (pong.starts_with(b"MASTERDOWN "), Reason::LinkDown),
    ];
    of_requests.into_iter().filter(|(applies, _)| *applies).for_each(|(_, reason)| verdict.add_to_requests(reason));
    let is_read_only = info.is_set("cluster_enabled") || info.text("slave_read_only") != "0";
    let counted =
        info.number("used_memory").unwrap_or(0).saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    let is_full = info.number("maxmemory").is_some_and(|limit| (1..counted).contains(&limit));
    let of_writes = [
        (info.is_replica() && is_read_only, Reason::Replica),
        (pong.starts_with(b"MISCONF ") && info.text("rdb_last_bgsave_status") == "err", Reason::SaveFailed),
        (pong.starts_with(b"MISCONF "), Reason::AofFailed),
        // The field exists only with min-replicas-to-write.
        (!info.is_replica() && info.text("min_slaves_good_slaves") == "0", Reason::TooFewReplicas),
        (info.text("paused_actions") == "write", Reason::Paused),
        (info.text("master_failover_state").starts_with(['w', 'f']), Reason::Handover),
        (is_full && info.text("maxmemory_policy") == "noeviction", Reason::OutOfMemory),
    ];
    verdict.add(Question::Writes, of_writes.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)));
    let of_data = if info.is_replica() { Reason::of_condition(copy_of(info).condition) } else { Some(Reason::Primary) };
    verdict.add(Question::Promotion, of_data);
    let is_excluded = info.text("slave_priority") == "0" && !info.is_set("cluster_enabled");
    verdict.add(Question::Promotion, is_excluded.then_some(Reason::NoFailover));
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> Info {
        Info::parse(fields.replace(' ', "\r\n").as_bytes())
    }

    #[test]
    fn the_verdict_of_other_servers_is_inferred() {
        let linked = "role:slave master_link_status:up slave_repl_offset:9";
        for (pong, fields, expected) in [
            ("PONG", "role:master master_failover_state:no-failover", ["none", "none", "primary"]),
            ("PONG", "role:master cluster_state:fail", ["cluster-down", "cluster-down", "primary"]),
            ("PONG", "used_memory:9 maxmemory:8 maxmemory_policy:noeviction", ["none", "out-of-memory", "primary"]),
            ("PONG", "used_memory:9 maxmemory:8 maxmemory_policy:allkeys-lru", ["none", "none", "primary"]),
            ("PONG", "min_slaves_good_slaves:0", ["none", "too-few-replicas", "primary"]),
            ("MISCONF x", "rdb_last_bgsave_status:err", ["none", "save-failed", "primary"]),
            ("PONG", linked, ["none", "replica", "none"]),
            ("MASTERDOWN x", "role:slave master_link_down_since_seconds:-1", ["link-down", "replica", "no-data"]),
        ] {
            let verdict = inferred(pong.as_bytes(), &info(fields), &info(fields));
            assert_eq!(Question::ALL.map(|question| verdict.reason(question).map_or("none", Reason::code)), expected);
        }
    }

    #[test]
    fn a_reason_of_a_later_release_is_not_taken_for_yes() {
        let with = |code| {
            stated(&info(&format!("serves_reads_reason:none takes_writes_reason:{code} may_be_promoted_reason:none")))
        };
        assert_eq!(with("paused").unwrap().reason(Question::Writes), Some(Reason::Paused));
        assert_eq!(with("unheard-of"), None);
    }
}
