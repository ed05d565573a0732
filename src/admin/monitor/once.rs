//! The findings of one moment, for `slotcore cluster check` and `add-node`.
//!
//! It asks over the connections that `check` has. It opens no other and starts no thread, so a node that `check` has
//! left out costs no second wait. Findings that take time to see, such as the lag of a replica, do not show.

use std::collections::BTreeSet;

use super::findings;
use super::model::{Finding, Node, Shard, Snapshot};
use super::poller::{Outcome, REPLY_LIMIT, Report, Session};
use super::setup::SetupReader;
use super::text::is_host;
use super::tracker::Tracker;
use crate::admin::client::HostPort;
use crate::admin::members::Member;

/// Returns the findings for which `check` has no line, the most severe first. `entry` is the address by which
/// one of the `members` was reached. Their connections must not be used afterwards.
pub fn findings(entry: &HostPort, members: &mut [Member], tls_options: &str) -> Vec<Finding> {
    let mut tracker = Tracker::new(entry.clone(), tls_options.to_owned());
    let mut asked = BTreeSet::new();
    // Replies lead to further addresses. The tracker limits their number.
    loop {
        let new: Vec<HostPort> = tracker.addresses().filter(|address| !asked.contains(*address)).cloned().collect();
        if new.is_empty() {
            break;
        }
        for address in new {
            let name = address.to_string();
            let member = members.iter_mut().find(|member| member.name() == name);
            tracker.record(&address, member.map_or_else(|| Err(format!("{name} is left out").into()), poll));
            asked.insert(address);
        }
        tracker.refresh(0);
    }
    // Only the entry has been asked, and it has stopped answering.
    if !tracker.snapshot().is_cluster {
        return tracker.snapshot().findings.clone();
    }
    let ids: Vec<String> = members.iter().map(|member| member.id().to_string()).collect();
    findings::find_for_check(tracker.snapshot(), tls_options, &ids)
}

/// Returns the findings about users, functions and directives that differ between `members`. A node that refuses or does not
/// answer is left out. Their connections must not be used afterwards.
pub fn differences(members: &mut [Member], tls_options: &str) -> Vec<Finding> {
    let shard = |member: &mut Member| {
        let address = member.client.address();
        let named = member.name().rsplit_once(':').map(|(host, _)| host).filter(|host| is_host(host));
        let host = named.map_or_else(|| address.ip().to_string(), str::to_owned);
        let setup = poll(member).ok()?.setup;
        Some(Shard { primary: Node { host, port: address.port(), setup, ..Node::default() }, ..Shard::default() })
    };
    let snapshot = Snapshot { shards: members.iter_mut().filter_map(shard).collect(), ..Snapshot::default() };
    findings::find_differences(&snapshot, tls_options)
}

fn poll(member: &mut Member) -> Outcome {
    if member.client.is_broken() {
        return Err(format!("{} has stopped answering during the check", member.name()).into());
    }
    member.client.wait_for_replies(REPLY_LIMIT);
    let known = || Some(member.view.clone());
    let report = match Session::default().poll(&mut member.client, 0) {
        Ok(report) => Report { view: report.view.or_else(known), ..report },
        // The user may not run INFO, or it is renamed. That says nothing about the node's health.
        Err(trouble) if trouble.is_refusal("NOPERM") || trouble.is_unknown_command() => {
            Report { view: known(), ..Report::default() }
        }
        Err(trouble) => return Err(trouble.into()),
    };
    Ok(report.with_setup(&mut SetupReader::default(), &mut member.client))
}
