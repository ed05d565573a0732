//! SENTINEL and INFO, with the fields of Redis's Sentinel that libraries and exporters read.

use super::{Context, Next, Refusal, texts, unknown_subcommand, word};
use crate::base::version::REDIS_VERSION;
use crate::cluster::announced::ClientKind;
use crate::cluster::group::{GroupProgress, GroupStatus, MemberHealth, MemberRole, MemberStatus};
use crate::resp::Reply;

const NO_SUCH_PRIMARY: &str = "ERR No such master with that name";
const HELP: &[&str] = &[
    "CKQUORUM <master-name>",
    "    Check that a majority of the group answers.",
    "FAILOVER <master-name>",
    "    Let the best replica take over.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Show the address of the master. Closes the connection while no majority answers.",
    "MASTER <master-name>",
    "    Describe the master.",
    "MASTERS",
    "    The same, in a list.",
    "MYID",
    "    Show this member's id.",
    "REPLICAS <master-name>",
    "    Describe the replicas.",
    "SENTINELS <master-name>",
    "    Describe the other members, as Sentinels.",
];

/// The fields of one instance.
type Fields = Vec<(&'static str, String)>;

/// Runs a subcommand of SENTINEL. Valkey's names with `primary` are accepted too.
pub(super) fn sentinel(
    status: &GroupStatus,
    kind: ClientKind,
    sub: &str,
    rest: &[&[u8]],
    reply: &mut Reply<'_>,
) -> Result<Next, Refusal> {
    let view = View { status, kind };
    let primary = |name: &[u8]| status.primary().filter(|_| name == status.name.as_bytes());
    let known = |name: &[u8]| primary(name).ok_or(NO_SUCH_PRIMARY);
    match (sub, rest) {
        ("myid", []) => reply.bulk(status.members[0].id.as_bytes()),
        ("help", []) => reply.help("SENTINEL", HELP),
        ("masters" | "primaries", []) => list(reply, status.primary().map(|primary| view.primary_fields(primary))),
        ("master" | "primary", [name]) => map(reply, &view.primary_fields(known(name)?)),
        ("replicas" | "slaves", [name]) => {
            let primary = known(name)?;
            list(reply, replicas(status).map(|replica| view.replica_fields(replica, primary)));
        }
        ("sentinels", [name]) => {
            known(name)?;
            list(reply, other_sentinels(status).map(|member| view.sentinel_fields(member)));
        }
        // A member that is cut off must not send clients to a primary that may have been replaced. It closes, so that they ask
        // the next one: Predis takes a nil for final, and ioredis can stop for good. During an election it names the old
        // primary, as Sentinel does.
        ("get-master-addr-by-name" | "get-primary-addr-by-name", [name]) => {
            match primary(name).map(|primary| view.endpoint(primary)) {
                Some(_) if status.progress == GroupProgress::NoMajority => return Ok(Next::Close),
                Some((host, port)) => texts(reply, &[host, &port.to_string()]),
                None => reply.null_array(),
            }
        }
        ("ckquorum", [name]) => {
            known(name)?;
            let count = status.reachable_count;
            if count < status.quorum() {
                return Err(format!(
                    "NOQUORUM {count} usable Sentinels. Not enough available Sentinels to reach the majority and \
                     authorize a failover"
                ));
            }
            reply.simple(&format!("OK {count} usable Sentinels. Quorum and failover authorization can be reached"));
        }
        ("failover", [name]) => return Ok(known(name).map(|_| Next::FailOver)?),
        ("config", [get, _, ..]) if word(get) == "get" => reply.map(0),
        ("monitor" | "remove" | "set" | "reset" | "config" | "flushconfig", _) => {
            return Err("ERR A failover group is set up by the directives of its members".to_owned());
        }
        _ => return Err(unknown_subcommand("SENTINEL", sub)),
    }
    Ok(Next::Request)
}

/// The text of INFO with these arguments.
pub(super) fn info(cx: &Context<'_>, kind: ClientKind, asked: &[&[u8]]) -> String {
    let (status, myself) = (cx.status, &cx.status.members[0]);
    let server = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nserver_name:slotcore\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\
         tcp_port:{}\r\nuptime_in_seconds:{}\r\n",
        myself.id, myself.sentinel_port, cx.uptime_s
    );
    let mut sentinel = format!(
        "# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\n\
         sentinel_running_scripts:0\r\nsentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n",
        status.primary().iter().count()
    );
    if let Some(primary) = status.primary() {
        let (host, port) = View { status, kind }.endpoint(primary);
        let state = match primary.health {
            MemberHealth::Failed => "odown",
            _ if status.serving_primary().is_none() => "sdown",
            _ => "ok",
        };
        let (replicas_count, sentinels_count) = (replicas(status).count(), other_sentinels(status).count() + 1);
        sentinel += &format!(
            "master0:name={},status={state},address={host}:{port},slaves={replicas_count},sentinels={sentinels_count}\r\n",
            status.name
        );
    }
    let is_asked = |section: &str| {
        asked.is_empty()
            || asked.iter().any(|one| [section, "all", "default", "everything"].contains(&word(one).as_str()))
    };
    let sections = [("server", server), ("sentinel", sentinel)].into_iter().filter(|(name, _)| is_asked(name));
    sections.map(|(_, text)| text).collect::<Vec<_>>().join("\r\n")
}

fn replicas(status: &GroupStatus) -> impl Iterator<Item = &MemberStatus> {
    let is_listed = |member: &&MemberStatus| member.is_announced && !member.address.ip.is_empty();
    status.members.iter().filter(|member| member.role == MemberRole::Replica).filter(is_listed)
}

fn other_sentinels(status: &GroupStatus) -> impl Iterator<Item = &MemberStatus> {
    status.members[1..].iter().filter(|member| member.sentinel_port != 0 && !member.address.ip.is_empty())
}

/// The group as one kind of client is told it.
struct View<'a> {
    status: &'a GroupStatus,
    kind: ClientKind,
}

impl View<'_> {
    fn endpoint<'m>(&self, member: &'m MemberStatus) -> (&'m str, u16) {
        let (host, port) = &member.endpoints[self.kind.index()];
        (host, *port)
    }

    fn common_fields(&self, member: &MemberStatus, name: String, port: u16, flags: String) -> Fields {
        vec![
            ("name", name),
            ("ip", self.endpoint(member).0.to_owned()),
            ("port", port.to_string()),
            ("runid", member.id.to_string()),
            ("flags", flags),
            ("down-after-milliseconds", self.status.node_timeout_ms.to_string()),
        ]
    }

    fn primary_fields(&self, primary: &MemberStatus) -> Fields {
        let status = self.status;
        let flags = match primary.health {
            MemberHealth::Failed => "s_down,o_down,master,disconnected",
            _ if status.serving_primary().is_none() => "s_down,master,disconnected",
            _ => "master",
        };
        let mut fields = self.common_fields(primary, status.name.clone(), self.endpoint(primary).1, flags.to_owned());
        fields.extend([
            ("role-reported", "master".to_owned()),
            ("config-epoch", status.epoch.to_string()),
            ("num-slaves", replicas(status).count().to_string()),
            ("num-other-sentinels", other_sentinels(status).count().to_string()),
            ("quorum", status.quorum().to_string()),
            // A new election begins after so long, and all replicas follow the new primary at once.
            ("failover-timeout", (4 * status.node_timeout_ms).to_string()),
            ("parallel-syncs", replicas(status).count().max(1).to_string()),
        ]);
        fields
    }

    fn replica_fields(&self, replica: &MemberStatus, primary: &MemberStatus) -> Fields {
        let ((host, port), (primary_host, primary_port)) = (self.endpoint(replica), self.endpoint(primary));
        let flags = flags("slave", !replica.is_down());
        let is_linked = !replica.is_down() && self.status.serving_primary().is_some();
        let mut fields = self.common_fields(replica, instance_name(host, port), port, flags);
        fields.extend([
            ("role-reported", "slave".to_owned()),
            ("master-link-status", if is_linked { "ok" } else { "err" }.to_owned()),
            ("master-host", primary_host.to_owned()),
            ("master-port", primary_port.to_string()),
            ("slave-priority", if replica.is_electable { "100" } else { "0" }.to_owned()),
            ("slave-repl-offset", replica.offset.to_string()),
            ("replica-announced", "1".to_owned()),
        ]);
        fields
    }

    fn sentinel_fields(&self, member: &MemberStatus) -> Fields {
        let flags = flags("sentinel", member.health == MemberHealth::Up);
        self.common_fields(member, member.id.to_string(), member.sentinel_port, flags)
    }
}

/// What Sentinel calls a replica.
pub(super) fn instance_name(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn flags(role: &str, is_up: bool) -> String {
    if is_up { role.to_owned() } else { format!("s_down,{role},disconnected") }
}

fn map(reply: &mut Reply<'_>, fields: &Fields) {
    reply.map(fields.len());
    fields.iter().flat_map(|(name, value)| [*name, value]).for_each(|text| reply.bulk(text.as_bytes()));
}

fn list(reply: &mut Reply<'_>, instances: impl IntoIterator<Item = Fields>) {
    let instances: Vec<Fields> = instances.into_iter().collect();
    reply.array(instances.len());
    instances.iter().for_each(|fields| map(reply, fields));
}
