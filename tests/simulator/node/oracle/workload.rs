//! Draws what the clients of one seed send.
//!
//! A workload is a row of *bursts*. In a burst all clients send a few requests at the same time. Then the node comes to
//! rest, and an observer asks for its state. So a difference shows in the burst that has caused it.

use sha1::{Digest, Sha1};
use slotcore::base::clock::{Clock, UnixMillis};
use slotcore::base::random::Random;
use slotcore::base::simulated::Environment;
use slotcore::base::slot::key_slot;
use slotcore::base::words::split_words;

use super::commands::{
    ALONE, ANYWHERE, FEATURES, Feature, LISTENING, LOADED_SCRIPT, SINGLE_KEY, SLOW_SCRIPT, SUBSCRIPTIONS,
    UNPROVEN_SCRIPT,
};

/// The client that only asks for the state of the node after each burst.
pub const OBSERVER: usize = 0;
/// If keys expire: the time from one burst to the next, and how long the node deletes expired keys before each.
const BURST_INTERVAL_MS: i64 = 100_000;
pub const EXPIRY_MS: u64 = 250;

/// What a client does.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Request(Vec<String>),
    /// Closes its sending side, and reads on.
    EndInput,
    /// Breaks the connection.
    Break,
    /// The timeout of this blocking request ends. Only histories have it.
    TimeOut(usize),
    /// Time passes until this burst is due, and keys expire. Only histories have it.
    AwaitBurst(usize),
    /// The deadline of this burst passes. Only histories have it.
    PassDeadline(usize),
}

/// One action of one client.
#[derive(Clone, Debug)]
pub struct Step {
    pub client: usize,
    pub action: Action,
    /// The client first waits for the replies to all its earlier requests.
    pub waits: bool,
}

#[derive(Default)]
pub struct Burst {
    /// The cores of the clients that connect before it. Clients are numbered in this order, and ids are one higher.
    pub new_clients: Vec<usize>,
    pub steps: Vec<Step>,
}

/// Which cores of the node work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// All of them at first. Clients may change that.
    SeveralCores,
    /// Core 0 has all slots and clients, and the others sleep.
    OneActiveCore,
    /// The node has no other core, so a failure is most likely a fault of the oracle.
    OneCore,
}

pub struct Workload {
    pub seed: u64,
    pub mode: Mode,
    pub cores_count: usize,
    pub is_cluster: bool,
    pub features: Vec<Feature>,
    /// The time at which every simulation starts.
    start: UnixMillis,
    pub bursts: Vec<Burst>,
}

/// A client that the generator still sends requests for.
#[derive(Clone, Copy)]
struct Seat {
    client: usize,
    /// It uses RESP2 and subscribes, so it can send little else.
    only_listens: bool,
    is_monitor: bool,
}

struct Generator {
    random: Random,
    workload: Workload,
    /// The hash tags of all keys.
    tags: Vec<String>,
    seats: Vec<Option<Seat>>,
    clients_count: usize,
    values_count: usize,
    /// The percentage of requests before which a client waits for its replies.
    waiting_percent: u64,
    /// Without cluster mode: the percentage of keys whose hash tag is drawn anew, and is not that of their request.
    foreign_percent: u64,
    burst: Burst,
}

impl Workload {
    pub fn draw(seed: u64, mode: Mode) -> Workload {
        let mut random = Random::new(seed);
        // Only a standalone node takes requests with keys of several slots.
        let is_cluster = random.below(3) == 0;
        // With few features, their rare combinations come often.
        let end = [100, 100, 200][random.below(3) as usize];
        let mut features: Vec<Feature> =
            FEATURES.iter().filter(|(_, percent)| random.below(end) < *percent).map(|(feature, _)| *feature).collect();
        let has = |features: &[Feature], feature| features.contains(&feature);
        if !ANYWHERE.iter().any(|(feature, _)| has(&features, *feature)) {
            features.push(Feature::Strings);
        }
        let has_deadlines = has(&features, Feature::Deadlines);
        if has_deadlines && !has(&features, Feature::Expiry) {
            features.push(Feature::Expiry);
        }
        let has_slow_scripts = has(&features, Feature::SlowScripts) && !has_deadlines;
        features.retain(|feature| match feature {
            Feature::SlowScripts | Feature::ScriptKill => has_slow_scripts,
            Feature::Relocation => is_cluster && mode == Mode::SeveralCores,
            Feature::Scaling => mode == Mode::SeveralCores,
            // The replay cannot delete expired keys alike: a pause or a slow script keeps them, and KEYS has no order.
            Feature::Pause | Feature::AllCores => !has_deadlines,
            _ => true,
        });
        let seats_count = [1, 2, 3, 3, 4, 5][random.below(6) as usize];
        let cores_count = if mode == Mode::OneCore { 1 } else { [2, 4, 8][(seed % 3) as usize] };
        let mut generator = Generator {
            tags: (0..[1, 2, 2, 3, 3, 4][random.below(6) as usize])
                .map(|_| format!("{{{}}}", random.below(1000)))
                .collect(),
            waiting_percent: [0, 20, 60][random.below(3) as usize],
            foreign_percent: [30, 100][random.below(2) as usize],
            random,
            workload: Workload {
                seed,
                mode,
                cores_count,
                is_cluster,
                features,
                start: start_time(),
                bursts: Vec::new(),
            },
            seats: vec![None; seats_count],
            clients_count: 0,
            values_count: 0,
            burst: Burst::default(),
        };
        generator.connect();
        if has_deadlines {
            generator.add(OBSERVER, "DEBUG SET-ACTIVE-EXPIRE 0", "");
            generator.workload.bursts.push(std::mem::take(&mut generator.burst));
        }
        (0..8).for_each(|_| generator.add_burst());
        generator.workload
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// If keys expire: when the node begins to delete them before this burst.
    pub fn due_time(&self, burst: usize) -> UnixMillis {
        self.start.plus(BURST_INTERVAL_MS * (burst as i64 + 1))
    }

    /// The last millisecond of the keys that expire during this burst.
    pub fn deadline(&self, burst: usize) -> UnixMillis {
        self.due_time(burst).plus(EXPIRY_MS as i64 + 2)
    }

    /// The directives of the node, one a line.
    pub fn directives(&self) -> String {
        let cluster = if self.is_cluster { "yes" } else { "no" };
        let events = if self.has(Feature::Notifications) { "KA" } else { "\"\"" };
        let active = if self.mode == Mode::OneActiveCore { "1" } else { "all" };
        format!(
            "cluster-enabled {cluster}\ndatabases 2\nbusy-reply-threshold 1\nnotify-keyspace-events {events}\n\
             active-cores {active}"
        )
    }
}

fn start_time() -> UnixMillis {
    let _environment = Environment::enter(0, 1);
    Clock::read().unix()
}

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn has(&self, feature: Feature) -> bool {
        self.workload.has(feature)
    }

    fn connect(&mut self) -> usize {
        let core = self.below(self.workload.cores_count);
        self.burst.new_clients.push(if self.workload.mode == Mode::OneActiveCore { 0 } else { core });
        self.clients_count += 1;
        self.clients_count - 1
    }

    fn add_burst(&mut self) {
        for place in 0..self.seats.len() {
            if self.seats[place].is_none() {
                self.seats[place] = Some(self.new_seat(place));
            }
        }
        if self.has(Feature::Scripts) && self.chance(60) {
            self.add_leaving_scripts();
        }
        let requests_max = 2 + 12 / self.seats.len();
        for (place, seat) in self.seats.clone().into_iter().flatten().enumerate() {
            (0..self.below(requests_max + 1)).for_each(|_| self.add_requests(seat));
            if self.has(Feature::Disconnects) && self.chance(20) {
                let end = self.pick(&[Action::EndInput, Action::Break, Action::Request(vec!["QUIT".to_owned()])]);
                self.push(seat.client, end);
                self.seats[place] = None;
            }
        }
        let killed = |seat: &mut Seat| {
            let kill = ["CLIENT", "KILL", "ID", &(seat.client + 1).to_string()].map(str::to_owned);
            self.burst.steps.iter().any(|step| step.action == Action::Request(kill.to_vec()))
        };
        self.seats.iter_mut().for_each(|seat| _ = seat.take_if(killed));
        self.workload.bursts.push(std::mem::take(&mut self.burst));
    }

    /// Lets a new script keep to its slot three times, in a burst of its own. Then it may leave, for several clients at once.
    fn add_leaving_scripts(&mut self) {
        let seats = self.seats.iter().flatten().filter(|seat| !seat.only_listens && !seat.is_monitor);
        let clients: Vec<usize> = seats.map(|seat| seat.client).take(3).collect();
        let script = format!("EVAL \"{UNPROVEN_SCRIPT} -- {}\" 1 $s", self.workload.bursts.len());
        let tag = self.pick(&self.tags.clone());
        (0..3).for_each(|_| self.add(clients[0], &format!("{script} $s $v"), &tag));
        self.workload.bursts.push(std::mem::take(&mut self.burst));
        if self.chance(50) {
            // Each call writes to its own key first, and then to that of the next one.
            let keys = self.tags.iter().cycle().skip(self.workload.bursts.len()).map(|tag| format!("{tag}s"));
            let keys: Vec<String> = keys.take(clients.len()).collect();
            for (place, client) in clients.iter().enumerate() {
                let (own, next) = (&keys[place], &keys[(place + 1) % keys.len()]);
                self.add(*client, &format!("{} {next} $v", script.replace("$s", own)), &tag);
            }
        }
        let call = &*format!("{script} $foreign $v");
        let requests: [&[&str]; 3] = [
            &[call, "GET $foreign"],
            &["APPEND $foreign $v", call, call, "GET $s"],
            &["MULTI", "RPUSH $l $v", call, "LPOP $l", call, "EXEC"],
        ];
        for client in clients.into_iter().take(1 + self.below(3)) {
            let tag = self.pick(&self.tags.clone());
            self.pick(&requests).iter().for_each(|template| self.add(client, template, &tag));
        }
    }

    fn new_seat(&mut self, place: usize) -> Seat {
        let client = self.connect();
        let is_resp3 = self.chance(if self.has(Feature::Tracking) { 80 } else { 50 });
        let is_monitor = place == 1 && self.has(Feature::Monitor);
        if is_resp3 {
            self.add(client, "HELLO 3", "");
        }
        if is_monitor {
            self.add(client, "MONITOR", "");
        } else if is_resp3 && self.has(Feature::Tracking) {
            let mode = self.pick(&["CLIENT TRACKING ON", "CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST"]);
            self.add(client, mode, "");
        }
        let only_listens = !is_resp3 && place > 0 && self.chance(40);
        if !is_monitor && (only_listens || is_resp3 && self.chance(50)) {
            self.template(&[SUBSCRIPTIONS]).inspect(|template| self.add(client, template, ""));
        }
        Seat { client, only_listens, is_monitor }
    }

    /// One of the templates whose feature is on.
    fn template(&mut self, tables: &[&[(Feature, &'static str)]]) -> Option<&'static str> {
        let rows = || tables.iter().copied().flatten();
        let mut features = self.workload.features.clone();
        features.retain(|feature| rows().any(|(other, _)| other == feature));
        let feature = (!features.is_empty()).then(|| self.pick(&features))?;
        Some(self.pick(&rows().filter(|(other, _)| *other == feature).collect::<Vec<_>>()).1)
    }

    /// Adds a request, or a transaction.
    fn add_requests(&mut self, seat: Seat) {
        let tag = self.pick(&self.tags.clone());
        let has_transactions = self.has(Feature::Transactions) || self.has(Feature::Watch);
        let template = if seat.is_monitor {
            self.chance(20).then_some("PING")
        } else if let Some(template) = self.template(&[LISTENING]).filter(|_| seat.only_listens || self.chance(6)) {
            Some(template)
        } else if has_transactions && self.chance(25) {
            return self.add_transaction(seat.client, &tag);
        } else {
            self.template(&[ANYWHERE, ALONE])
        };
        template.inspect(|template| self.add(seat.client, template, &tag));
    }

    fn add_transaction(&mut self, client: usize, tag: &str) {
        for _ in 0..if self.has(Feature::Watch) { self.below(3) } else { 0 } {
            let watched = self.pick(&self.tags.clone());
            self.add(client, "WATCH $s", &watched);
        }
        self.add(client, "MULTI", tag);
        let has_single_keys = self.chance(40);
        for _ in 0..1 + self.below(3) {
            let template = match self.below(10) {
                _ if has_single_keys => self.template(&[SINGLE_KEY]),
                0..3 if self.has(Feature::Watch) => Some("APPEND $s $v"),
                4..7 if self.has(Feature::Blocking) => Some("RPUSH $l $v"),
                3 if self.has(Feature::SlowScripts) && !self.has(Feature::ScriptKill) => {
                    Some("EVAL $slow 1 $s $slow_ms $v")
                }
                _ => self.template(&[ANYWHERE]),
            };
            template.inspect(|template| self.add(client, template, tag));
        }
        let end = if self.chance(92) { "EXEC" } else { "DISCARD" };
        self.add(client, end, tag);
        // What comes right behind a transaction must find its effects complete.
        if self.has(Feature::Blocking) && self.chance(50) {
            self.add(client, "LPOP $l", tag);
        }
    }

    fn add(&mut self, client: usize, template: &str, tag: &str) {
        let mut words = Vec::new();
        for word in split_words(template.as_bytes()).expect("a template has balanced quotes") {
            let word = String::from_utf8(word).expect("a template is text");
            let choice = self.pick(&word.split('|').collect::<Vec<_>>());
            // Without cluster mode, one request may have keys of any slots.
            let is_foreign = choice == "$foreign"
                || !self.workload.is_cluster && !tag.is_empty() && self.chance(self.foreign_percent);
            let tag = if is_foreign { &self.pick(&self.tags.clone()) } else { tag };
            words.push(self.fill(choice, tag));
        }
        self.push(client, Action::Request(words));
    }

    fn push(&mut self, client: usize, action: Action) {
        let waits = self.chance(self.waiting_percent);
        self.burst.steps.push(Step { client, action, waits });
    }

    fn fill(&mut self, word: &str, tag: &str) -> String {
        match word {
            "$s" | "$l" | "$h" | "$e" | "$z" | "$x" | "$p" | "$g" | "$a" => {
                format!("{tag}{}{}", &word[1..], self.pick(&["", "", "", "2"]))
            }
            "$foreign" => format!("{tag}s"),
            "$k" => format!("{tag}{}", self.pick(&["s", "s", "s2", "l", "l", "h", "z", "x"])),
            "$v" => {
                self.values_count += 1;
                format!("v{}", self.values_count)
            }
            "$n" => self.below(10).to_string(),
            "$m" => format!("m{}", self.below(3)),
            "$c" => format!("channel{}", self.below(2)),
            "$shard" => format!("{tag}channel"),
            "$id" => {
                let clients: Vec<usize> = self.seats.iter().flatten().map(|seat| seat.client).collect();
                (self.pick(&clients) + 1).to_string()
            }
            "$t" => self.pick(&["0", "0.005", "0.02", "0.05", "0.05"]).to_owned(),
            "$ms" => self.pick(&["0", "5", "20", "50", "50"]).to_owned(),
            "$deadline" => self.workload.deadline(self.workload.bursts.len() + 1).get().to_string(),
            "$slot" => key_slot(tag.as_bytes()).index().to_string(),
            "$count" => (1 + self.below(self.workload.cores_count)).to_string(),
            "$core" => self.below(self.workload.cores_count).to_string(),
            "$slow" => SLOW_SCRIPT.to_owned(),
            "$slow_ms" => self.pick(&["2", "5", "9"]).to_owned(),
            "$unproven" => UNPROVEN_SCRIPT.to_owned(),
            "$script" => LOADED_SCRIPT.to_owned(),
            "$digest" => Sha1::digest(LOADED_SCRIPT).iter().map(|byte| format!("{byte:02x}")).collect(),
            "$library" => format!(
                "#!lua name=library\nredis.register_function('version', function() return '{}' end)",
                self.fill("$v", tag)
            ),
            _ => word.to_owned(),
        }
    }
}
