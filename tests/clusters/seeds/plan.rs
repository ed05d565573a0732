//! What a seed turns on: settings, families of commands, clients, and events with their times.
//!
//! Each seed takes only some of each, so that rare combinations get their turn ("swarm testing"). Every part has a name
//! by which it can be dropped, and draws from a random stream of that name, so that the other parts stay as they were.

use std::time::Duration;

use super::clients::{SLOTS, family_names};
use super::events::{self, Event, Repertoire};
use super::history::Ending;
use super::{group, sync, topology};
use crate::linux::{Disk, Link};
use crate::random::Random;

/// Rows of settings that exclude each other: the chance in percent that one of a row is taken, then names and options.
pub type Settings = [(u64, &'static [(&'static str, &'static str)])];

/// Those of data lives.
const SETTINGS: &Settings = &[
    (67, &[("2-cores", "--cores 2"), ("4-cores", "--cores 4")]),
    (
        80,
        &[
            ("snapshots", "--save \"2 1\""),
            ("fsync-no", "--appendonly yes --appendfsync no"),
            ("fsync-everysec", "--appendonly yes --appendfsync everysec"),
            ("fsync-always", "--appendonly yes --appendfsync always"),
            ("fsync-always", "--appendonly yes --appendfsync always"),
        ],
    ),
    (
        70,
        &[("all-cores", "--active-cores all"), ("all-cores", "--active-cores all"), ("core-ports", "--core-ports yes")],
    ),
    (30, &[("long-timeout", "--cluster-node-timeout 2000")]),
    (30, &[("diskless-load", "--repl-diskless-load swapdb")]),
    (40, &[("sync-delay", "--repl-diskless-sync-delay 1")]),
    (40, &[("small-backlog", "--repl-backlog-size 16kb")]),
    (30, &[("frequent-rewrites", "--auto-aof-rewrite-min-size 4kb --auto-aof-rewrite-percentage 20")]),
    (50, &[("partial-coverage", "--cluster-require-full-coverage no")]),
    (15, &[("no-failover", "--cluster-replica-no-failover yes")]),
    (50, &[("always-valid", "--cluster-replica-validity-factor 0")]),
    (50, &[("handover", "--shutdown-on-sigterm failover")]),
    (30, &[("replica-ignores-disk", "--replica-ignore-disk-write-errors yes")]),
    (30, &[("lazy-free", "--lazyfree-lazy-user-del yes --lazyfree-lazy-expire yes --replica-lazy-flush yes")]),
    (
        30,
        &[(
            "large-encodings",
            "--hash-max-listpack-entries 2 --zset-max-listpack-entries 2 --list-max-listpack-size 2",
        )],
    ),
    (40, &[("compress-all", "--debug-compress-all yes")]),
    (40, &[("defragmentation", "--active-defrag-ignore-bytes 8")]),
    // These widen the moments in which a fault can meet something half done.
    (40, &[("slow-disks", "")]),
    (30, &[("slow-snapshots", "--rdb-key-save-delay 5000 --key-load-delay 1000")]),
    (30, &[("slow-core", "")]),
    (30, &[("slow-network", "")]),
    // Most requests and moves concern one slot.
    (65, &[("hot-slot", "")]),
    // The first client only reads, and more often. So it never waits behind a write.
    (30, &[("reader", "")]),
    // No fault lasts for a node timeout. So few replicas take over, and few losses have an excuse.
    (30, &[("brief-faults", "")]),
];

/// What all seeds have: time limits that fit a life of some seconds, and no snapshot that nobody has asked for.
const COMMON_OPTIONS: &str = "--repl-timeout 4 --repl-ping-replica-period 1 --shutdown-timeout 2 \
    --cluster-manual-failover-timeout 2000 --cluster-slot-migration-write-pause-timeout 2000 --rdb-del-sync-files yes";

/// The kinds of random lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Clients write during faults and correct operations. The checks account for every write.
    Data,
    /// The same with `replication-mode sync`. See [`sync`].
    Sync,
    /// A failover group in place of a cluster. See [`group`].
    Group,
    /// See [`topology`].
    Topology,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    None,
    Snapshots,
    FsyncNo,
    FsyncEverySecond,
    FsyncAlways,
}

impl Persistence {
    pub fn is_append_only(self) -> bool {
        !matches!(self, Persistence::None | Persistence::Snapshots)
    }

    /// Whether the manual promises that such an end of a node loses no acknowledged write.
    pub fn survives(self, ending: Ending) -> bool {
        match ending {
            Ending::Stop => self != Persistence::None,
            Ending::Kill => self.is_append_only(),
            Ending::PowerLoss => self == Persistence::FsyncAlways,
        }
    }
}

pub struct Plan {
    pub life: Life,
    seed: u64,
    /// Names and options.
    settings: Vec<(&'static str, &'static str)>,
    families: Vec<&'static str>,
    pub clients: Vec<String>,
    pub events: Vec<Event>,
}

impl Plan {
    /// The plan of `seed`, without the parts that `dropped` names with commas between them.
    pub fn draw(life: Life, seed: u64, dropped: &str) -> Plan {
        let is_kept = |name: &str| dropped.split(',').all(|other| other != name);
        let draw_setting = |(percent, row): &(u64, &[(&'static str, &'static str)])| {
            let mut random = stream(seed, row[0].0);
            random.chance(*percent).then(|| row[random.index(row.len())])
        };
        let rows = match life {
            Life::Data => SETTINGS.iter().collect(),
            // A replica that never takes over needs an operator.
            Life::Sync => SETTINGS.iter().filter(|(_, row)| row[0].0 != "no-failover").chain(sync::SETTINGS).collect(),
            Life::Group => {
                SETTINGS.iter().filter(|(_, row)| row[0].0 != "no-failover").chain(group::SETTINGS).collect()
            }
            Life::Topology => topology::SETTINGS.iter().collect::<Vec<_>>(),
        };
        let settings: Vec<_> = rows.into_iter().filter_map(draw_setting).collect();
        let (repertoire, clients_count) = match life {
            Life::Data => (Repertoire::of_data_lives(), 2 + stream(seed, "clients").below(4)),
            Life::Sync => (sync::repertoire(), 2 + stream(seed, "clients").below(4)),
            Life::Group => (group::repertoire(), 2 + stream(seed, "clients").below(4)),
            Life::Topology => (topology::repertoire(settings.iter().any(|(name, _)| *name == "lasting-cut")), 0),
        };
        let families = family_names().filter(|_| clients_count > 0);
        Plan {
            life,
            seed,
            settings: settings.into_iter().filter(|(name, _)| is_kept(name)).collect(),
            families: families.filter(|name| stream(seed, name).chance(50) && is_kept(name)).collect(),
            clients: (0..clients_count).map(|number| format!("client-{number}")).filter(|name| is_kept(name)).collect(),
            events: events::draw(&repertoire, &mut stream(seed, "events"))
                .into_iter()
                .filter(|event| is_kept(&event.name))
                .collect(),
        }
    }

    /// Everything that can still be dropped.
    pub fn part_names(&self) -> Vec<String> {
        let events = self.events.iter().map(|event| event.name.as_str());
        let settings = self.settings.iter().map(|(name, _)| *name);
        let clients = self.clients.iter().map(String::as_str);
        events.chain(self.families.iter().copied()).chain(settings).chain(clients).map(str::to_owned).collect()
    }

    /// The random numbers of the part with this name.
    pub fn stream(&self, name: &str) -> Random {
        stream(self.seed, name)
    }

    /// The slot for a request or a move.
    pub fn pick_slot(&self, random: &mut Random) -> u16 {
        let is_hot = self.has("hot-slot") && random.chance(85);
        SLOTS[if is_hot { self.stream("hot-slot-number").index(SLOTS.len()) } else { random.index(SLOTS.len()) }]
    }

    /// What disks are like between their faults.
    pub fn usual_disk(&self) -> Disk {
        let (write_delay_max, sync_delay_max) = (Duration::from_millis(2), Duration::from_millis(60));
        if self.has("slow-disks") {
            Disk { write_delay_max, sync_delay_max, ..Disk::default() }
        } else {
            Disk::default()
        }
    }

    /// What the links between nodes are like between their faults.
    pub fn usual_link(&self) -> Link {
        let delay_max = Duration::from_millis(8);
        if self.has("slow-network") { Link { delay_max, ..Link::default() } } else { Link::default() }
    }

    /// Whether a setting or a family of commands is on.
    pub fn has(&self, name: &str) -> bool {
        self.families.contains(&name) || self.settings.iter().any(|(own, _)| *own == name)
    }

    /// The command line of each node.
    pub fn options(&self) -> String {
        let own = match self.life {
            Life::Data | Life::Group => "",
            Life::Sync => sync::OPTIONS,
            Life::Topology => topology::OPTIONS,
        };
        self.settings.iter().fold(format!("{COMMON_OPTIONS} {own}"), |all, (_, options)| format!("{all} {options}"))
    }

    pub fn cores_count(&self) -> u64 {
        self.first_of(&[("2-cores", 2), ("4-cores", 4)]).unwrap_or(1)
    }

    pub fn node_timeout(&self) -> Duration {
        Duration::from_secs(if self.has("long-timeout") { 2 } else { 1 })
    }

    pub fn persistence(&self) -> Persistence {
        let kinds = [
            ("snapshots", Persistence::Snapshots),
            ("fsync-no", Persistence::FsyncNo),
            ("fsync-everysec", Persistence::FsyncEverySecond),
            ("fsync-always", Persistence::FsyncAlways),
        ];
        self.first_of(&kinds).unwrap_or(Persistence::None)
    }

    fn first_of<T: Copy>(&self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(name, _)| self.has(name)).map(|(_, value)| *value)
    }
}

fn stream(seed: u64, name: &str) -> Random {
    Random::new(name.bytes().fold(Random::new(seed).next(), |state, byte| Random::new(state ^ u64::from(byte)).next()))
}

/// Between `min` and `max`, with the same chance for each order of magnitude.
pub fn spread(random: &mut Random, min: Duration, max: Duration) -> Duration {
    let share = random.below(1001) as f64 / 1000.0;
    min.mul_f64(max.div_duration_f64(min).powf(share))
}
