//! A node's verdict, as the tools get it. slotcore states it in INFO. For Redis and Valkey it is
//! inferred from what they show, which misses some states, such as CLIENT PAUSE in Redis.

use std::time::Duration;

use super::info::Info;
use super::model::Judgement;
use crate::admin::client::{Client, Trouble, TroubleKind};
use crate::admin::reply::Reply;
use crate::admin::successor::copy_of;
use crate::admin::topology::View;
use crate::base::verdict::{Question, Reason, Verdict};

/// Asks a node for its verdict.
///
/// # Errors
/// The node does not answer, is a Sentinel, or refuses INFO for another reason than a slow script.
pub fn ask(client: &mut Client) -> Result<Verdict, Trouble> {
    let info = match client.info(&[]) {
        Ok(info) => info,
        Err(trouble) => return trouble.reply().and_then(of_refusal).map(|busy| busy.verdict).ok_or(trouble),
    };
    // Each further command needs a right that the user of a health check may lack.
    if let Some(verdict) = stated(&info) {
        return Ok(verdict);
    }
    let pong = client.raw(&[b"PING"])?;
    let view = info.is_set("cluster_enabled").then(|| client.view_at_once().ok()).flatten();
    Ok(Judge::default().judge(client, &pong, &info, view.as_ref())?.verdict)
}

/// The verdict of a node that has refused INFO with this error. `None` unless a slow script is the cause.
pub fn of_refusal(error: &str) -> Option<Judgement> {
    let mut verdict = Verdict::default();
    Question::ALL.into_iter().for_each(|question| verdict.add(question, [Reason::BusyScript]));
    error.starts_with("BUSY ").then_some(Judgement { verdict, is_inferred: false })
}

/// The verdict of a node that has not answered. `None` unless CLIENT PAUSE holds all requests. Such a node lets a request wait while it
/// refuses malformed ones at once, unlike a frozen or busy node. `connect` must not log in, since that would wait too.
pub fn of_silence(connect: impl Fn() -> Option<Client>) -> Option<Judgement> {
    const WAIT: Duration = Duration::from_millis(250);
    let (mut held, mut malformed) = (connect()?, connect()?);
    // HELLO needs no login, and no other core.
    held.raw(&[b"ECHO"]).ok()?;
    held.send_words(&[b"HELLO"]).ok()?;
    let is_paused = (0..2).all(|_| malformed.raw(&[b"ECHO"]).is_ok() && !held.hears_within(WAIT));
    let mut verdict = Verdict::default();
    verdict.add_to_requests(Reason::Paused);
    is_paused.then_some(Judgement { verdict, is_inferred: true })
}

/// Finds the verdicts of one node. It remembers which commands the node has refused, since each refusal is an entry in its
/// ACL LOG.
#[derive(Debug, Default)]
pub struct Judge {
    lacks_cluster_info: bool,
    lacks_config_get: bool,
}

/// What the inference needs beside PING and INFO. The default stands for what is not known.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) has_no_slots: bool,
    pub(super) is_cluster_down: bool,
    pub(super) allows_reads_when_down: bool,
    /// `min-replicas-to-write`.
    pub(super) replicas_min: u64,
}

impl Judge {
    /// The verdict of a node with these replies to PING, INFO and CLUSTER NODES.
    ///
    /// # Errors
    /// The node does not answer, or is a Sentinel.
    pub fn judge(
        &mut self,
        client: &mut Client,
        pong: &Reply,
        info: &Info,
        view: Option<&View>,
    ) -> Result<Judgement, Trouble> {
        if let Some(verdict) = stated(info) {
            return Ok(Judgement { verdict, is_inferred: false });
        }
        // A Sentinel shows none of the reasons below, so it would pass for a healthy primary.
        if ["redis_mode", "server_mode"].into_iter().any(|name| info.text(name) == "sentinel") {
            return Err(Trouble { node: client.name().to_owned(), kind: TroubleKind::Sentinel });
        }
        let has_no_slots = !info.is_replica() && view.is_some_and(|view| view.myself().slots.is_empty());
        let mut facts = Facts { has_no_slots, ..Facts::default() };
        if view.is_some() {
            facts.is_cluster_down = self.cluster_info(client)?.text("cluster_state") == "fail";
        }
        if facts.is_cluster_down {
            facts.allows_reads_when_down = self.setting(client, "cluster-allow-reads-when-down")? == "yes";
        }
        if info.number("min_slaves_good_slaves").is_some() {
            facts.replicas_min = self.setting(client, "min-replicas-to-write")?.parse().unwrap_or(0);
        }
        Ok(Judgement { verdict: inferred(pong.bytes(), info, &facts), is_inferred: true })
    }

    /// Asks for CLUSTER INFO. It has no fields if the node refuses it.
    ///
    /// # Errors
    /// The node does not answer.
    pub fn cluster_info(&mut self, client: &mut Client) -> Result<Info, Trouble> {
        if self.lacks_cluster_info {
            return Ok(Info::default());
        }
        let reply = client.raw(&[b"CLUSTER", b"INFO"])?;
        // BUSY and LOADING pass, so the next poll asks again.
        self.lacks_cluster_info =
            matches!(&reply, Reply::Error(text) if text.starts_with(b"ERR") || text.starts_with(b"NOPERM"));
        Ok(Info::parse(reply.bytes()))
    }

    /// The value of a directive. Empty if the node does not tell it.
    fn setting(&mut self, client: &mut Client, name: &str) -> Result<String, Trouble> {
        if self.lacks_config_get {
            return Ok(String::new());
        }
        let reply = client.raw(&[b"CONFIG", b"GET", name.as_bytes()])?;
        self.lacks_config_get = matches!(reply, Reply::Error(_));
        Ok(reply.field(name).map(Reply::text).unwrap_or_default())
    }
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

/// `pong` is the reply to PING.
pub(super) fn inferred(pong: &[u8], info: &Info, facts: &Facts) -> Verdict {
    let mut verdict = Verdict::default();
    let of_requests = [
        (info.is_set("loading"), Reason::Loading),
        (facts.has_no_slots, Reason::NoSlots),
        (facts.is_cluster_down && !facts.allows_reads_when_down, Reason::ClusterDown),
        (pong.starts_with(b"MASTERDOWN "), Reason::LinkDown),
    ];
    of_requests.into_iter().filter(|(applies, _)| *applies).for_each(|(_, reason)| verdict.add_to_requests(reason));
    let is_read_only = info.is_set("cluster_enabled") || info.text("slave_read_only") != "0";
    let counted =
        info.number("used_memory").unwrap_or(0).saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    let is_full = info.number("maxmemory").is_some_and(|limit| (1..counted).contains(&limit));
    let policy = info.text("maxmemory_policy");
    let can_evict = policy.starts_with("allkeys") || policy.starts_with("volatile") && info.keys_with_expiry() > 0;
    // The field exists only with min-replicas-to-write.
    let lacks_replicas = info.number("min_slaves_good_slaves").is_some_and(|good| good < facts.replicas_min.max(1));
    let is_paused = info.text("paused_actions") == "write";
    let is_client_pause = matches!(info.text("paused_reason"), "" | "client_pause");
    let of_writes = [
        (facts.is_cluster_down, Reason::ClusterDown),
        (info.is_replica() && is_read_only, Reason::Replica),
        (pong.starts_with(b"MISCONF ") && info.text("rdb_last_bgsave_status") == "err", Reason::SaveFailed),
        (pong.starts_with(b"MISCONF "), Reason::AofFailed),
        (!info.is_replica() && lacks_replicas, Reason::TooFewReplicas),
        (is_paused && is_client_pause, Reason::Paused),
        (is_paused || info.text("master_failover_state").starts_with(['w', 'f']), Reason::Handover),
        (is_full && !can_evict, Reason::OutOfMemory),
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
            ("PONG", "cluster_state:fail allows_reads:1", ["none", "cluster-down", "primary"]),
            ("PONG", "used_memory:9 maxmemory:8 maxmemory_policy:volatile-lru", ["none", "out-of-memory", "primary"]),
            ("PONG", "paused_actions:write paused_reason:client_pause", ["none", "paused", "primary"]),
            ("PONG", "paused_actions:write paused_reason:failover_in_progress", ["none", "handover", "primary"]),
            ("PONG", "min_slaves_good_slaves:1 replicas_min:2", ["none", "too-few-replicas", "primary"]),
            ("PONG", "min_slaves_good_slaves:0", ["none", "too-few-replicas", "primary"]),
            ("MISCONF x", "rdb_last_bgsave_status:err", ["none", "save-failed", "primary"]),
            ("PONG", linked, ["none", "replica", "none"]),
            ("MASTERDOWN x", "role:slave master_link_down_since_seconds:-1", ["link-down", "replica", "no-data"]),
        ] {
            let info = info(fields);
            let facts = Facts {
                has_no_slots: false,
                is_cluster_down: info.text("cluster_state") == "fail",
                allows_reads_when_down: info.is_set("allows_reads"),
                replicas_min: info.number("replicas_min").unwrap_or(0),
            };
            let verdict = inferred(pong.as_bytes(), &info, &facts);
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
