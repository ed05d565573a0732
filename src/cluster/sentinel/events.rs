//! Sentinel's events, found by comparing what a member knows with what it knew before.

use super::replies::instance_name;
use crate::cluster::announced::ClientKind;
use crate::cluster::group::{GroupStatus, MemberHealth, MemberRole, MemberStatus};

/// One message, on a channel such as `+switch-master`.
pub struct Event {
    pub channel: &'static str,
    /// In the order of [`ClientKind::ALL`].
    pub texts: [String; ClientKind::ALL.len()],
}

impl Event {
    fn new(channel: &'static str, text: impl Fn(usize) -> String) -> Event {
        Event { channel, texts: std::array::from_fn(text) }
    }
}

/// Finds the events of one member.
pub struct Watcher {
    /// The last primary that clients were sent to. They hear of a new one only when it takes writes.
    announced: Option<MemberStatus>,
}

impl Watcher {
    pub fn new(status: &GroupStatus) -> Watcher {
        Watcher { announced: status.primary().cloned() }
    }

    /// The events between two states of the group, in their order.
    pub fn events(&mut self, before: &GroupStatus, after: &GroupStatus) -> Vec<Event> {
        let mut events = Vec::new();
        if after.epoch > before.epoch {
            events.push(Event::new("+new-epoch", |_| after.epoch.to_string()));
        }
        if let Some(new) = after.serving_primary()
            && let Some(old) = self.announced.replace(new.clone()).filter(|old| old.endpoints != new.endpoints)
        {
            let text = |kind| format!("{} {} {}", after.name, address(&old, kind), address(new, kind));
            events.push(Event::new("+switch-master", text));
        }
        let Some(primary) = after.primary() else { return events };
        for member in &after.members {
            let old = before.members.iter().find(|old| old.id == member.id);
            let of_primary = |kind| format!("{} {}", after.name, address(primary, kind));
            let as_node = |kind: usize| match (member.role, &member.endpoints[kind]) {
                (MemberRole::Primary, _) => format!("master {}", of_primary(kind)),
                (_, (host, port)) => {
                    format!("slave {} {host} {port} @ {}", instance_name(host, *port), of_primary(kind))
                }
            };
            let as_sentinel = |kind: usize| {
                let (host, port) = (&member.endpoints[kind].0, member.sentinel_port);
                format!("sentinel {} {host} {port} @ {}", member.id, of_primary(kind))
            };
            let change = |holds: fn(&MemberStatus) -> bool, up, down| match (old.is_some_and(holds), holds(member)) {
                (false, true) => Some(down),
                (true, false) => Some(up),
                _ => None,
            };
            let suspicion = change(MemberStatus::is_down, "-sdown", "+sdown");
            let is_new_replica = member.role == MemberRole::Replica && old.is_none_or(|old| old.role != member.role);
            let failure = change(|member| member.health == MemberHealth::Failed, "-odown", "+odown");
            let failure = failure.filter(|_| member.role == MemberRole::Primary);
            let of_node = [is_new_replica.then_some("+slave"), suspicion, failure].into_iter().flatten();
            events.extend(of_node.filter(|_| member.role != MemberRole::Witness).map(|name| Event::new(name, as_node)));
            let is_new_sentinel = old.is_none_or(|old| old.sentinel_port == 0);
            let silence = change(|member| member.health != MemberHealth::Up, "-sdown", "+sdown");
            let of_sentinel = [is_new_sentinel.then_some("+sentinel"), silence].into_iter().flatten();
            events.extend(of_sentinel.filter(|_| member.sentinel_port != 0).map(|name| Event::new(name, as_sentinel)));
        }
        events
    }
}

/// The host and the port of a member for one kind of client, with a blank between them.
fn address(member: &MemberStatus, kind: usize) -> String {
    let (host, port) = &member.endpoints[kind];
    format!("{host} {port}")
}
