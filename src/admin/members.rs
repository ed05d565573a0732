//! Connections to the nodes of a cluster, each with what its node said last.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::client::{Client, Credentials, HostPort, Trouble, takes_connections};
use super::monitor::Info;
use super::output::{Output, count, keys, table};
use super::place::Place;
use super::reply::Reply;
use super::topology::{ClusterInfo, KnownNode, View, show_ranges};
use super::{Failure, arguments::Settings, databases, turns};
use crate::base::hex::HexId;
use crate::base::sorting::CompactSort;

/// As many characters of an id as tables show, and as many as name a node where they are unambiguous.
pub const SHORT_ID_LEN: usize = 8;
/// How long a node that is held for gone may take to show that it is not.
const SIGN_LIMIT: Duration = Duration::from_millis(500);

/// A node that answers.
#[derive(Debug)]
pub struct Member {
    pub client: Client,
    pub view: View,
    pub info: ClusterInfo,
    /// The node's end of the connection, behind whatever forwards it. Asked only of a node with an address for clients.
    local_ip: Option<IpAddr>,
}

impl Member {
    /// Connects and asks for the node's view.
    ///
    /// # Errors
    /// Those of `Client::connect`, and a node that is not in cluster mode.
    pub fn connect(node: &HostPort, credentials: &Credentials) -> Result<Member, Trouble> {
        Member::over(Client::connect(node, credentials)?)
    }

    /// The node behind a connection.
    ///
    /// # Errors
    /// It is gone, refuses, or is not in cluster mode.
    pub fn over(mut client: Client) -> Result<Member, Trouble> {
        let (view, info) = look(&mut client)?;
        let local_ip = if view.myself().client_address.is_some() { local_ip(&mut client)? } else { None };
        Ok(Member { client, view, info, local_ip })
    }

    /// Asks for the node's view again.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn refresh(&mut self) -> Result<(), Trouble> {
        self.client.renew()?;
        (self.view, self.info) = look(&mut self.client)?;
        Ok(())
    }

    pub fn name(&self) -> &str {
        self.client.name()
    }

    /// What the node says of itself.
    pub fn myself(&self) -> &KnownNode {
        self.view.myself()
    }

    pub fn id(&self) -> HexId {
        self.myself().id
    }

    pub fn is_primary(&self) -> bool {
        !self.myself().is_replica
    }

    /// Sends CLUSTER MEET for the node at the other end of `to`, whose CLUSTER NODES says where its bus is.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn meet(&mut self, to: &Meeting) -> Result<(), Trouble> {
        let ports: Vec<String> = [to.port].iter().chain(&to.bus_port).map(u16::to_string).collect();
        let words: Vec<&str> =
            ["CLUSTER", "MEET", &to.ip].into_iter().chain(ports.iter().map(String::as_str)).collect();
        self.client.ask(&words).map(drop)
    }

    /// Lets the node at `newcomer` in without the password, if this node asks for a proof.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn invite(&mut self, newcomer: &Meeting) -> Result<(), Trouble> {
        if self.info.refused_count.is_some() { self.meet(newcomer) } else { Ok(()) }
    }

    /// Sends CLUSTER FORGET. The node may have forgotten `id` already, in a run that was interrupted.
    ///
    /// # Errors
    /// The node is gone or refuses.
    pub fn forget(&mut self, id: HexId) -> Result<(), Trouble> {
        match self.client.ask(&["CLUSTER", "FORGET", id.as_str()]) {
            Err(trouble) if trouble.is_refusal("ERR Unknown node") => Ok(()),
            other => other.map(drop),
        }
    }

    /// The address by which other nodes know this one. That is the address of our connection, unless the node has
    /// another one for clients.
    fn own_address(&self) -> SocketAddr {
        let (ours, myself) = (self.client.address(), self.myself());
        if myself.client_address.is_none() {
            return ours;
        }
        // A node does not know its IP address before it has met another, and may name an old one after a restart.
        let direct = self.local_ip.filter(|ip| *ip == ours.ip() && !myself.is_client_address(ours));
        let ip = direct.or(myself.ip.parse().ok()).or(self.local_ip).unwrap_or(ours.ip());
        SocketAddr::new(ip, myself.port)
    }

    /// Asks for the node's zone and host. Where the node does not tell them, it has no zone and its IP address is
    /// the host.
    ///
    /// # Errors
    /// The node is gone.
    pub fn place(&mut self) -> Result<Place, Trouble> {
        let info = self.client.raw(&[b"INFO", b"server"])?.text();
        let zone = info.lines().find_map(|line| line.strip_prefix("availability_zone:")).unwrap_or_default();
        let host = match self.client.raw(&[b"CONFIG", b"GET", b"cluster-discovery-host"])?.items() {
            [_, host] if !host.bytes().is_empty() => host.text(),
            _ => Place::from(self.own_address().ip()).host,
        };
        Ok(Place { zone: zone.to_owned(), host })
    }

    /// Where other nodes meet this one.
    pub fn meeting(&self) -> Meeting {
        let address = self.own_address();
        // Redis 3 knows no third word.
        let bus_port = (!self.myself().has_usual_bus_port()).then_some(self.myself().bus_port);
        Meeting { ip: address.ip().to_canonical().to_string(), port: address.port(), bus_port }
    }

    /// Where other nodes reach this one with MIGRATE.
    pub fn address_for_nodes(&self, client: &mut Client) -> HostPort {
        HostPort { host: self.own_address().ip().to_canonical().to_string(), port: self.port_for_nodes(client) }
    }

    /// The port at which other nodes reach this one with MIGRATE: the TLS port with `tls-cluster yes`, and else the plain one.
    /// We may have come in at the other. If the node does not tell, it is the port that we use.
    fn port_for_nodes(&self, client: &mut Client) -> u16 {
        let ours = self.own_address().port();
        // The bus is 10000 above the cluster's port, unless it is set.
        if self.myself().has_usual_bus_port() {
            return ours;
        }
        let mut value = |name| Some(client.settings(name).ok()?.pop()?.1);
        let names = match (value("tls-cluster").as_deref(), self.client.is_encrypted()) {
            (Some("yes"), false) => ["cluster-announce-tls-port", "tls-port"],
            (Some("no"), true) => ["cluster-announce-port", "port"],
            _ => return ours,
        };
        names.into_iter().find_map(|name| value(name)?.parse().ok().filter(|port| *port != 0)).unwrap_or(ours)
    }

    /// `INFO replication`, without fields if the node refuses it.
    ///
    /// # Errors
    /// The node is gone.
    pub fn replication(&mut self) -> Result<Info, Trouble> {
        Ok(Info::parse(self.client.raw(&[b"INFO", b"replication"])?.bytes()))
    }

    /// How many keys the node has, in all databases.
    ///
    /// # Errors
    /// It is gone or refuses.
    pub fn keys_count(&mut self) -> Result<u64, Trouble> {
        databases::keys_count(&mut self.client)
    }

    /// Whether the node could join a cluster: no keys, no slots, no other nodes.
    ///
    /// # Errors
    /// What it has and how to be rid of it.
    pub fn must_be_empty(&mut self) -> Result<(), Failure> {
        // Other nodes may have taken long to answer.
        self.client.renew()?;
        let keys_count = self.keys_count()?;
        let others = self.view.nodes().len().saturating_sub(1);
        let has = if keys_count > 0 {
            format!("it has {}", keys(keys_count))
        } else if others > 0 {
            format!("it knows {}", count(others, "other node"))
        } else if self.myself().slots_count() > 0 {
            format!("it serves {}", count(self.myself().slots_count(), "slot"))
        } else {
            return Ok(());
        };
        let name = self.name();
        Err(Failure::line(format!(
            "{name} is not empty: {has}; if that can go, send it FLUSHALL and CLUSTER RESET HARD"
        )))
    }

    /// To be called just before this node is made part of a cluster: keeps other administrators from it, and looks again whether it is
    /// empty.
    ///
    /// # Errors
    /// It is not, or another administrator is at work there.
    pub fn reserve(&mut self) -> Result<(), Failure> {
        // A question may have been answered late.
        self.client.renew()?;
        turns::take(&mut self.client)?;
        self.refresh()?;
        self.must_be_empty()
    }
}

/// The words that CLUSTER MEET takes.
#[derive(Clone)]
pub struct Meeting {
    pub ip: String,
    pub port: u16,
    pub bus_port: Option<u16>,
}

fn look(client: &mut Client) -> Result<(View, ClusterInfo), Trouble> {
    let view = client.view()?;
    let info = client.ask(&["CLUSTER", "INFO"])?;
    Ok((view, ClusterInfo::parse(info.bytes())))
}

/// The IP address at which the node has accepted this connection. `None` if it refuses CLIENT INFO.
fn local_ip(client: &mut Client) -> Result<Option<IpAddr>, Trouble> {
    let line = client.raw(&[b"CLIENT", b"INFO"])?.text();
    let address = line.split(' ').find_map(|field| field.strip_prefix("laddr=")?.parse::<SocketAddr>().ok());
    Ok(address.map(|address| address.ip()))
}

/// A node of the cluster that is not there.
#[derive(Debug)]
pub struct Missing {
    pub node: KnownNode,
    /// The reason, as a line for the user.
    pub why: String,
}

impl Missing {
    /// Whether the node's process lives. A refusal is a sign of life, too: the node loads its data, or wants another password.
    pub fn is_alive(&self, credentials: &Credentials) -> bool {
        self.node.addresses(false).iter().any(|address| self.is_alive_at(address, credentials))
    }

    fn is_alive_at(&self, address: &HostPort, credentials: &Credentials) -> bool {
        let client = Client::connect_within(address, credentials, SIGN_LIMIT, SIGN_LIMIT);
        match client.and_then(|mut client| client.raw(&[b"CLUSTER", b"MYID"])) {
            // Another node may have the address by now.
            Ok(Reply::Bulk(id)) => id == self.node.id.as_str().as_bytes(),
            Ok(_) => true,
            Err(trouble) => {
                trouble.reply().is_some() || trouble.is_silence() || trouble.is_unheard() && self.accepts_on_bus()
            }
        }
    }

    /// Whether the node's host takes connections for the cluster bus. A stopped node's does, when clients have filled the other queue.
    fn accepts_on_bus(&self) -> bool {
        takes_connections(&HostPort { host: self.node.ip.clone(), port: self.node.bus_port }, SIGN_LIMIT)
    }

    /// The node's address as others know it.
    pub fn name(&self) -> String {
        format!("{}:{}", self.node.ip, self.node.port)
    }
}

/// A cluster as one of its nodes, the entry, knows it.
#[derive(Debug)]
pub struct Cluster {
    /// In the order of their addresses.
    pub members: Vec<Member>,
    pub missing: Vec<Missing>,
    entry: HexId,
}

impl Cluster {
    /// Connects to `entry` and to every node that it knows. Nodes that do not answer, or that the cluster holds for
    /// failed, are missing, with a warning.
    ///
    /// # Errors
    /// The entry does not answer or is not in cluster mode.
    pub fn load(entry: &HostPort, settings: &Settings, output: &mut Output) -> Result<Cluster, Failure> {
        let entry = Member::connect(entry, &settings.credentials)?;
        let others: Vec<KnownNode> = entry.view.settled().filter(|node| !node.is_myself).cloned().collect();
        let mut is_outside = entry.myself().is_client_address(entry.client.address());
        let mut cluster = Cluster { entry: entry.id(), members: vec![entry], missing: Vec::new() };
        for node in others {
            match connect_to(&node, &mut is_outside, &settings.credentials) {
                Ok(member) => cluster.members.push(member),
                Err(why) => cluster.missing.push(Missing { node, why }),
            }
        }
        cluster.members.compact_sort_by_key(|member| member.client.address());
        cluster.missing.iter().for_each(|missing| output.warning(&missing.why));
        Ok(cluster)
    }

    /// Lets every member say anew what it knows. Replicas that are gone are no members any more.
    ///
    /// # Errors
    /// A primary is gone, or a replica that has taken over.
    pub fn refresh(&mut self) -> Result<(), Failure> {
        let mut gone = Vec::new();
        for member in &mut self.members {
            match member.refresh() {
                Err(trouble) if !member.is_primary() => gone.push((member.id(), trouble)),
                other => other?,
            }
        }
        for (id, trouble) in gone {
            let is_primary = |member: &Member| member.view.get(id).is_some_and(|node| !node.is_replica);
            if id == self.entry || self.members.iter().any(is_primary) {
                return Err(trouble.into());
            }
            self.members.retain(|member| member.id() != id);
        }
        Ok(())
    }

    /// The node that the cluster was loaded from.
    pub fn entry(&mut self) -> &mut Member {
        self.member_mut(self.entry).expect("the entry is a member")
    }

    /// The node with this id, if it answers.
    pub fn member(&self, id: HexId) -> Option<&Member> {
        self.members.iter().find(|member| member.id() == id)
    }

    pub fn member_mut(&mut self, id: HexId) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| member.id() == id)
    }

    pub fn primaries(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_primary())
    }

    /// The address of a member, or else the id.
    pub fn name_of(&self, id: HexId) -> String {
        self.member(id).map_or(id.to_string(), |member| member.name().to_owned())
    }

    /// How many members replicate this node.
    pub fn replicas_count(&self, id: HexId) -> usize {
        self.members.iter().filter(|member| member.myself().primary == Some(id)).count()
    }

    /// The primary that a replica at `place` should follow, but not `without`. Those that serve slots come first, then
    /// those with the fewest replicas. If nodes have zones, the one that is farthest from `place` wins among these.
    ///
    /// # Errors
    /// There is none, or a member is gone.
    pub fn primary_for(&mut self, place: &Place, without: Option<HexId>) -> Result<&Member, Failure> {
        let places = self.members.iter_mut().map(Member::place).collect::<Result<Vec<_>, _>>()?;
        let has_zones = places.iter().chain([place]).any(|place| !place.zone.is_empty());
        let closeness = |is_meant: &dyn Fn(&Member) -> bool| -> u32 {
            let meant = self.members.iter().zip(&places).filter(|(member, _)| has_zones && is_meant(member));
            // The zone counts first, also where one address stands for several zones.
            meant.map(|(_, other)| 2 * u32::from(other.shares_zone(place)) + u32::from(other.host == place.host)).sum()
        };
        let candidates = self.primaries().filter(|member| Some(member.id()) != without);
        let rank = |primary: &&Member| {
            let id = primary.id();
            let to_primary = closeness(&|member| member.id() == id);
            let to_replicas = closeness(&|member| member.myself().primary == Some(id));
            (primary.myself().slots.is_empty(), self.replicas_count(id), to_primary, to_replicas)
        };
        candidates.min_by_key(rank).ok_or_else(|| Failure::line("no primary is left that could have a replica"))
    }

    /// The id that begins with `text`, of a member or a missing node.
    ///
    /// # Errors
    /// No node has it, or several do.
    pub fn find_id(&self, text: &str) -> Result<HexId, Failure> {
        let ids = self.members.iter().map(Member::id).chain(self.missing.iter().map(|missing| missing.node.id));
        let found: Vec<HexId> = ids.filter(|id| text.len() >= SHORT_ID_LEN && id.as_str().starts_with(text)).collect();
        match found.as_slice() {
            [id] => Ok(*id),
            [] => Err(Failure::line(format!(
                "no node of this cluster has the id {text}; 'slotcore cluster call' with CLUSTER MYID shows them"
            ))),
            _ => Err(Failure::line(format!("several nodes have ids that begin with {text}; give more of it"))),
        }
    }
}

/// Connects to the first of the node's addresses at which it answers. `is_outside` says which to try first, and is
/// turned if the other one answers, so that the next node is found without a wait.
fn connect_to(node: &KnownNode, is_outside: &mut bool, credentials: &Credentials) -> Result<Member, String> {
    let addresses = node.addresses(*is_outside);
    let Some((first, others)) = addresses.split_first() else {
        return Err(format!("the node {} is left out: its address is not known", node.id));
    };
    if node.has_failed {
        return Err(format!(
            "{first} is left out: the cluster holds it for failed; start it again, or remove it with del-node. \
             If it runs, see the refusals in its INFO cluster"
        ));
    }
    let connect = |address: &HostPort| match Member::connect(address, credentials) {
        Err(trouble) => Err(format!("a node is left out: {trouble}")),
        Ok(member) if member.id() == node.id => Ok(member),
        Ok(member) => Err(format!("{address} is left out: the node there is {} and not {}", member.id(), node.id)),
    };
    connect(first).or_else(|why| {
        let member = others.iter().find_map(|address| connect(address).ok()).ok_or(why)?;
        *is_outside = !*is_outside;
        Ok(member)
    })
}

/// The members as a table: primaries with their slots, replicas below.
pub fn nodes_table(members: &[Member]) -> String {
    let name_of = |id: Option<HexId>| members.iter().find(|member| Some(member.id()) == id).map_or("?", Member::name);
    let mut rows: Vec<Vec<String>> = Vec::new();
    for is_primary in [true, false] {
        for member in members.iter().filter(|member| member.is_primary() == is_primary) {
            let myself = member.myself();
            let replicas = members.iter().filter(|other| other.myself().primary == Some(myself.id)).count();
            let (role, slots, replicas) = if is_primary {
                ("primary".to_owned(), show_ranges(myself.slots.iter().copied()), replicas.to_string())
            } else {
                (format!("replica of {}", name_of(myself.primary)), "-".to_owned(), "-".to_owned())
            };
            rows.push(vec![member.name().to_owned(), role, short(myself.id), slots, replicas]);
        }
    }
    table(&["Node", "Role", "Id", "Slots", "Replicas"], &rows)
}

/// The first characters of an id.
pub fn short(id: HexId) -> String {
    id.as_str().chars().take(SHORT_ID_LEN).collect()
}
