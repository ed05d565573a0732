//! Nodes that find one another: `cluster-discovery dns:NAME[:PORT]` or `hosts:HOST:PORT,...`.
//!
//! A thread of the node that is an administrator of it: it looks at what the name resolves to, asks the nodes there what they know,
//! and does with CLUSTER commands what an operator would. The node itself does not know of it, and waits for it nowhere. Started
//! by `main` beside the cores. No part of `slotcore cluster`.
//!
//! **Forming.** There is a cluster when all slots are assigned in what the nodes that answer know, also to nodes that are away. Where
//! there is none, the node with the lowest address forms one: once the name has resolved to the same addresses three times in a
//! row, every one of them answers, there are enough for three primaries with their replicas, nobody has keys, and nobody knows nodes that are
//! not among them. First it gives every node a config epoch, in the order of their addresses, which a node accepts
//! once in its life: of two that form at the same time, because a node with a lower address has just come, one is refused and
//! gives up; and it finds slots assigned when it looks again. Then come the slots, then introductions. Who dies in
//! between goes on when it is started again, since the same addresses give the same plan.
//!
//! **Joining.** A node that is alone meets a member. `layout` plans what becomes of it, and `arranger` carries that out. A
//! node that somebody takes out of the cluster (CLUSTER RESET) stays out until it is started again.
//!
//! **Leaving.** A node whose container was removed has failed, and its address is gone. When that has lasted (`FORGET_AFTER`), and its slots are
//! another's, the member with the lowest address of those that know it lets all others forget it, and itself last, so that it repeats what
//! failed. Discovery promotes no replica: elections do, also if a new container has the address of the lost one. A node that
//! comes back later, with its data, is met again. A primary that is gone without a replica keeps its slots: nothing is given away
//! whose keys may come back.

mod arranger;
mod decide;
pub mod layout;
mod logins;
mod resolve;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

pub use arranger::obstacle;
use arranger::{Arranger, finish_leaving, replace_snapshot};
use decide::{Claim, Situation, Step, Told, decide, departed, is_irreplaceable, is_settled, is_well, serves_nothing};
pub use logins::Logins;
use resolve::Addresses;
pub use survey::{Access, LEAVING_DIRECTIVE, Peers, Profile};

use super::Failure;
use super::client::{Credentials, HostPort, Trouble};
use super::members::{Meeting, Member};
use super::topology::View;
use super::turns;
use super::{access, own_node};
use crate::acl::DEFAULT_USER;
use crate::admin::trees::CollectTree;
use crate::base::hex::HexId;
use crate::base::user_data;
use crate::config::{Config, Discovery};

/// Between two looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long another node may take with an answer.
const REPLY_LIMIT: Duration = Duration::from_secs(2);
/// For so long a node must have failed, with its address gone, before it is forgotten; at least, and in node timeouts.
const FORGET_AFTER: Duration = Duration::from_secs(15);
const FORGET_AFTER_TIMEOUTS: u64 = 4;
/// So much later does the member with the next higher address see to it.
const FORGET_STAGGER: Duration = Duration::from_secs(2);

/// What AUTH is answered where nobody is asked for a password.
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password";
/// A node that was taken out by an order is not let in again for so long.
const REMOVED_LIMIT: Duration = Duration::from_secs(60);
/// Random bytes of the node's own secret.
const SECRET_BYTES: usize = 32;

/// A node that has failed and is at none of the addresses.
struct Absence {
    since: Instant,
    /// The log has said that its slots are unserved.
    is_reported: bool,
}

/// A node's discovery, ready to run.
pub struct Discoverer {
    addresses: Addresses,
    arranger: Arranger,
    own_secret: Vec<u8>,
    logins: Logins,
    forget_after: Duration,
    /// The connection to this node.
    member: Option<Member>,
    /// Who answered at which address last.
    ids: BTreeMap<SocketAddr, HexId>,
    /// This node has known others since it was started.
    was_member: bool,
    /// At the last look, this node had slots or keys, or was a replica.
    had_data: bool,
    /// The other nodes that were well at the last look.
    well: Vec<HexId>,
    /// Nodes that were well when somebody took them out of the cluster, and since when.
    removed: Vec<(HexId, Instant)>,
    /// Since when nodes have been gone.
    gone: BTreeMap<HexId, Absence>,
    /// Nodes that refuse this one's login, and are in the log with that.
    refusing: BTreeSet<SocketAddr>,
    /// What the log was told last.
    said: String,
}

impl Discoverer {
    /// What the configuration asks for; `None`: nothing, or the node is in no cluster mode.
    /// The node takes a secret for a password that only this thread knows: its own may change at any time.
    pub fn new(config: &mut Config) -> Option<Discoverer> {
        let discovery =
            Discovery::parse(&config.cluster_discovery).ok().flatten().filter(|_| config.cluster_enabled)?;
        let timeouts = Duration::from_millis(config.cluster_node_timeout.saturating_mul(FORGET_AFTER_TIMEOUTS));
        let replicas = usize::try_from(config.cluster_discovery_replicas).unwrap_or(0);
        // CONFIG REWRITE may have stored it, but a node that is started again is meant to stay.
        config.cluster_discovery_leaving = false;
        config.own_secret = secret().unwrap_or_default();
        Some(Discoverer {
            own_secret: config.own_secret.clone(),
            addresses: Addresses::new(discovery),
            arranger: Arranger::new(replicas, FORGET_AFTER.max(timeouts)),
            logins: Logins::new(config),
            forget_after: FORGET_AFTER.max(timeouts),
            member: None,
            ids: BTreeMap::new(),
            was_member: false,
            had_data: false,
            well: Vec::new(),
            removed: Vec::new(),
            gone: BTreeMap::new(),
            refusing: BTreeSet::new(),
            said: String::new(),
        })
    }

    /// Looks and acts for as long as the node lives.
    pub fn run(mut self) {
        loop {
            std::thread::sleep(LOOK_INTERVAL);
            if let Err(line) = self.logins.refresh(self.member.as_mut().map(|member| &mut member.client)) {
                self.say(&line);
                continue;
            }
            if let Err(trouble) = self.look() {
                // The connection may be what is wrong: the next look makes another.
                self.member = None;
                self.say(&trouble.to_string());
            }
        }
    }

    /// One line for each change, not for each look.
    fn say(&mut self, line: &str) {
        if self.said != line {
            tracing::info!("Discovery: {}", user_data::peer_reply(line));
            line.clone_into(&mut self.said);
        }
    }

    fn look(&mut self) -> Result<(), Trouble> {
        let config = self.logins.config();
        self.addresses.look(if access::needs_tls(config) { config.tls_port } else { config.port });
        let mut member = match self.member.take() {
            Some(mut member) => member.refresh().map(|()| member)?,
            None => self.connect_to_own()?,
        };
        self.learn_password(&mut member)?;
        finish_leaving(&mut member)?;
        let mut others = self.ask(&member);
        let told: Vec<Told> = others.iter().map(|other| other.told.clone()).collect();
        let has_keys = member.keys_count()? > 0;
        let has_data = has_keys || member.myself().primary.is_some() || !member.myself().slots.is_empty();
        if std::mem::replace(&mut self.had_data, has_data) && !has_data {
            replace_snapshot(&mut member)?;
        }
        self.was_member |= member.view.settled().count() > 1;
        self.note_removed(&member.view);
        let refused = refused_newcomers(&mut member)?;
        let situation = Situation {
            me: &member.view,
            has_keys,
            resolved: self.addresses.now(),
            same_looks: self.addresses.same_looks(),
            told: &told,
            all_known: self.addresses.now().iter().all(|address| self.is_known_and_well(&member, address)),
            replicas: self.arranger.replicas(),
            was_member: self.was_member,
            removed: self.removed.iter().map(|(id, _)| *id).collect(),
            refused,
        };
        let (steps, is_settled) = (decide(&situation), is_settled(&situation));
        for step in steps {
            self.take(step, &mut member, &mut others)?;
        }
        self.tell_own_address(&mut member)?;
        self.note_departed(&member);
        self.forget(&mut member)?;
        if is_settled {
            let access = Access { found: &self.ids, credentials: &self.logins.others };
            self.arranger.arrange(&mut member, access).iter().for_each(|line| self.say(line));
        } else {
            self.arranger.pause();
        }
        self.member = Some(member);
        Ok(())
    }

    fn connect_to_own(&self) -> Result<Member, Trouble> {
        let connect = |credentials: &Credentials| {
            let credentials = Credentials { tls: self.logins.own_tls.clone(), ..credentials.clone() };
            Member::over(own_node::connect(&own_node::places(self.logins.config(), Path::new("")), &credentials)?)
        };
        if self.own_secret.is_empty() {
            return connect(&self.logins.others);
        }
        match connect(&Credentials { password: Some(self.own_secret.clone()), ..Credentials::default() }) {
            // AUTH may have been renamed: without it there is a way where nobody is asked for a password.
            Err(trouble) if trouble.is_unknown_command() || trouble.is_refusal(NO_PASSWORD) => {
                connect(&Credentials::default())
                    .map_err(|other| if other.is_refusal("NOAUTH") { trouble } else { other })
            }
            other => other,
        }
    }

    /// CONFIG SET may have changed the passwords since the last look. Where CONFIG has another name, those of the start count.
    fn learn_password(&mut self, member: &mut Member) -> Result<(), Trouble> {
        let mut password_in = |directive: &str| match member.client.ask(&["CONFIG", "GET", directive]) {
            Ok(reply) => Ok(reply.items().get(1).map(|value| value.bytes().to_vec()).filter(|value| !value.is_empty())),
            Err(trouble) if trouble.is_unknown_command() => Ok(None),
            Err(trouble) => Err(trouble),
        };
        // `requirepass` is empty, too, where a line of a user has the digest.
        let (requirepass, masterauth) = (password_in("requirepass")?, password_in("masterauth")?);
        let others = &mut self.logins.others;
        others.password = requirepass.or(others.password.take());
        // During a change of the password, a new node takes only the new one, which `masterauth` has first.
        if let Some(password) =
            masterauth.filter(|new| others.spare.is_some() || others.password.as_ref().is_some_and(|old| old != new))
        {
            others.spare =
                Some((others.spare.take().map_or_else(|| DEFAULT_USER.to_vec(), |(user, _)| user), password));
        }
        Ok(())
    }

    /// Asks every node that this one does not know, or does not reach; all of them while it is alone. Those that do not answer are
    /// asked again at the next look.
    fn ask(&mut self, me: &Member) -> Vec<Other> {
        let is_member = me.view.settled().count() > 1 && me.info.is_ok;
        let wanted: Vec<SocketAddr> = self.addresses.now().iter().copied().collect();
        let mut others = Vec::new();
        for address in wanted {
            if is_member && self.is_known_and_well(me, &address) {
                continue;
            }
            match Other::ask(address, &self.logins.others) {
                Ok(other) => {
                    self.ids.insert(address, other.told.view.myself().id);
                    self.refusing.remove(&address);
                    others.push(other);
                }
                Err(trouble) => {
                    self.ids.remove(&address);
                    // Waiting does not mend these.
                    let is_refused = ["NOPERM", "NOAUTH", "WRONGPASS"].iter().any(|code| trouble.is_refusal(code));
                    if (trouble.is_tls_refusal() || is_refused) && self.refusing.insert(address) {
                        tracing::warn!("Discovery: {}", user_data::peer_reply(&trouble.to_string()));
                    }
                }
            }
        }
        let now = self.addresses.now();
        self.ids.retain(|address, _| now.contains(address));
        self.refusing.retain(|address| now.contains(address));
        others
    }

    fn is_known_and_well(&self, me: &Member, address: &SocketAddr) -> bool {
        self.ids.get(address).and_then(|id| me.view.get(*id)).is_some_and(is_well)
    }

    fn take(&mut self, step: Step, member: &mut Member, others: &mut [Other]) -> Result<(), Trouble> {
        match step {
            Step::Wait(why) => self.say(&why),
            Step::Form(claims) => {
                self.say(&format!("{} nodes become a cluster", claims.len()));
                match reserve(others).and_then(|()| Ok(form(&claims, others)?)) {
                    Ok(()) => self.say("the cluster was formed"),
                    Err(why) => self.say(&format!("the cluster was not formed: {}", why.text())),
                }
            }
            Step::Meet(address) => {
                if let Some(other) = others.iter().find(|other| other.told.address == address) {
                    self.say(&format!("meeting {address}"));
                    member.meet(&other.meeting)?;
                }
            }
        }
        Ok(())
    }

    /// A node that was started again at another address still has the old one in its nodes.conf, and clients that ask it would
    /// be told that. Where nothing else is announced, it announces where it is found.
    fn tell_own_address(&mut self, member: &mut Member) -> Result<(), Trouble> {
        let id = member.id();
        let Some(ip) = self.ids.iter().find(|(_, there)| **there == id).map(|(address, _)| address.ip().to_string())
        else {
            return Ok(());
        };
        let known = member.myself().ip.clone();
        if known.is_empty() || known == ip || announced(member)?.is_none_or(|announced| !announced.is_empty()) {
            return Ok(());
        }
        self.say(&format!("this node is at {ip} now, no longer at {known}"));
        member.client.ask(&["CONFIG", "SET", "cluster-announce-ip", &ip]).map(drop)
    }

    /// A node that was well and is not known any more was taken out by an order (CLUSTER FORGET). It stays out as long as its ban.
    fn note_removed(&mut self, view: &View) {
        self.removed.retain(|(id, since)| since.elapsed() < REMOVED_LIMIT && view.get(*id).is_none());
        let removed = self.well.iter().filter(|id| view.get(**id).is_none());
        self.removed.extend(removed.map(|id| (*id, Instant::now())));
        self.well = view.settled().filter(|node| !node.is_myself && is_well(node)).map(|node| node.id).collect();
    }

    fn note_departed(&mut self, member: &Member) {
        let there: BTreeSet<HexId> = self.ids.values().copied().collect_tree();
        let departed = departed(&member.view, &there);
        self.gone.retain(|id, _| departed.contains(id));
        for id in departed {
            let absence = self.gone.entry(id).or_insert_with(|| Absence { since: Instant::now(), is_reported: false });
            if !absence.is_reported && is_irreplaceable(&member.view, id) {
                absence.is_reported = true;
                tracing::warn!(
                    "Discovery: the primary {id} is gone, and no replica can serve its slots. Start it again with its \
                     files. On Kubernetes, scale the StatefulSet back up if it was scaled down"
                );
            }
        }
    }

    /// Lets all members forget who has been gone for long. The lower a member's address, the sooner it does: the first that
    /// knows the lost node does it for all.
    fn forget(&mut self, member: &mut Member) -> Result<(), Trouble> {
        let well = self.addresses.now().iter().copied().filter(|address| self.is_known_and_well(member, address));
        let well: Vec<SocketAddr> = well.collect();
        let rank = well.iter().position(|address| self.ids.get(address) == Some(&member.id()));
        let Some(rank) = rank.and_then(|rank| u32::try_from(rank).ok()) else { return Ok(()) };
        let patience = self.forget_after.saturating_add(FORGET_STAGGER.saturating_mul(rank));
        let is_due = |id: &HexId, since: &Instant| since.elapsed() >= patience && serves_nothing(&member.view, *id);
        let due: Vec<HexId> =
            self.gone.iter().filter(|(id, gone)| is_due(id, &gone.since)).map(|(id, _)| *id).collect();
        for id in due {
            let others = well.iter().filter(|address| self.ids.get(address) != Some(&member.id()));
            let forget_at = |address| connect(&host_port(address), &self.logins.others)?.forget(id);
            let refused = others.filter(|address| forget_at(**address).is_err()).count();
            // While one still knows it, this node does, too, and tries again.
            if refused == 0 {
                self.say(&format!("{id} is gone and was forgotten"));
                member.forget(id)?;
            }
        }
        Ok(())
    }
}

/// Another node that answered, or this one at its address.
struct Other {
    told: Told,
    member: Member,
    /// The words of a CLUSTER MEET that leads there.
    meeting: Meeting,
}

impl Other {
    fn ask(address: SocketAddr, credentials: &Credentials) -> Result<Other, Trouble> {
        let mut member = connect(&host_port(address), credentials)?;
        let place = member.place()?;
        let has_keys = member.keys_count()? > 0;
        let announced = announced(&mut member)?.unwrap_or_default();
        let myself = member.myself();
        // What it announces is where its ports are meant to be reached, too.
        let ip = if announced.is_empty() { address.ip().to_string() } else { announced.clone() };
        let port = if announced.is_empty() { address.port() } else { myself.port };
        let bus_port = (!myself.has_usual_bus_port() || port != myself.port).then_some(myself.bus_port);
        let told = Told { address, place, view: member.view.clone(), has_keys, epoch: member.info.my_epoch };
        Ok(Other { told, member, meeting: Meeting { ip, port, bus_port } })
    }
}

fn connect(node: &HostPort, credentials: &Credentials) -> Result<Member, Trouble> {
    let mut member = Member::connect(node, credentials)?;
    member.client.wait_for_replies(REPLY_LIMIT);
    Ok(member)
}

fn host_port(address: SocketAddr) -> HostPort {
    HostPort { host: address.ip().to_string(), port: address.port() }
}

/// The node's cluster-announce-ip; `None` if CONFIG has another name there, so that it can be neither read nor set.
fn announced(member: &mut Member) -> Result<Option<String>, Trouble> {
    match member.client.setting("cluster-announce-ip") {
        Err(trouble) if trouble.is_unknown_command() => Ok(None),
        ip => ip.map(Some),
    }
}

/// Keeps administrators from the nodes that are to be a cluster, and looks whether they are still as they were when that was decided.
fn reserve(others: &mut [Other]) -> Result<(), Failure> {
    for other in others {
        turns::take(&mut other.member.client)?;
        other.member.refresh()?;
        if other.member.view != other.told.view || other.member.keys_count()? > 0 {
            return Err(Failure::line(format!("{} has changed meanwhile", other.told.address)));
        }
    }
    Ok(())
}

/// Epochs, slots, introductions. Every node gets its epoch before anyone gets slots.
fn form(claims: &[Claim], others: &mut [Other]) -> Result<(), Trouble> {
    let addresses = others.iter().map(|other| other.told.address);
    assert!(addresses.eq(claims.iter().map(|claim| claim.address)), "each node that has answered has a claim");
    for (epoch, other) in claims.iter().zip(&mut *others).filter_map(|(claim, other)| Some((claim.epoch?, other))) {
        other.member.client.ask(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch.to_string()])?;
    }
    for (slots, other) in claims.iter().zip(&mut *others).filter_map(|(claim, other)| Some((claim.slots?, other))) {
        super::create::add_slots(&mut other.member, slots)?;
    }
    // They are in the order of their addresses.
    let Some((lowest, rest)) = others.split_first_mut() else { return Ok(()) };
    rest.iter_mut().try_for_each(|other| {
        lowest.member.invite(&other.meeting)?;
        other.member.meet(&lowest.meeting)
    })
}

/// The IP addresses and bus ports of the nodes that have lately tried to join this one without the password.
fn refused_newcomers(member: &mut Member) -> Result<Vec<(String, u64)>, Trouble> {
    if member.info.refused_count.unwrap_or(0) == 0 {
        return Ok(Vec::new());
    }
    let refusals = member.client.info(&["cluster"])?.bus_refusals().into_iter();
    Ok(refusals.filter(|it| !it.is_by_peer && it.cause == "not-invited").map(|it| (it.ip, it.bus_port)).collect())
}

/// Letters that nobody can guess.
fn secret() -> std::io::Result<Vec<u8>> {
    let mut bytes = [0; SECRET_BYTES];
    crate::base::random::fill_secret(&mut bytes)?;
    Ok(bytes.iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).collect())
}
