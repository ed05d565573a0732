//! Random queries, and how their replies compare with a plain scan.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::documents::{BUCKETS_COUNT, Hash, LONGITUDES_COUNT, NUMBERS_COUNT, TAGS_COUNT, WORDS, any_vector, id_of};
use super::world::World;
use crate::base::random::Random;
use crate::search::plan::QueryCommand;

/// What documents must meet. Vectors are compared with that of the query.
#[derive(Debug)]
enum Condition {
    All,
    Tags([u64; 2]),
    Numbers(RangeInclusive<u64>),
    /// Within so many degrees of a longitude.
    Area(u64, u64),
    Phrase(Vec<&'static str>),
    Prefix(&'static str),
    Within(u64),
    Not(Box<Condition>),
    And(Box<[Condition; 2]>),
    Or(Box<[Condition; 2]>),
}

/// What becomes of the matching documents.
#[derive(Clone, Copy, Debug)]
enum Shape {
    All,
    Sorted { is_descending: bool, first: usize, count: usize },
    Nearest(usize),
    Groups,
}

#[derive(Debug)]
pub struct Query {
    condition: Condition,
    /// The documents must also be within this distance.
    radius: Option<u64>,
    vector: [u8; 2],
    shape: Shape,
    has_content: bool,
}

impl Condition {
    fn any(random: &mut Random, depth: u64, has_vectors: bool) -> Condition {
        let word = |random: &mut Random| WORDS[random.below(WORDS.len() as u64) as usize];
        let inner = |random: &mut Random| Condition::any(random, depth - 1, has_vectors);
        match random.below(if depth > 0 { 12 } else { 6 }) {
            0 => Condition::Tags([(); 2].map(|()| random.below(TAGS_COUNT))),
            1 => Condition::Numbers(random.below(NUMBERS_COUNT / 2)..=random.below(NUMBERS_COUNT)),
            2 => Condition::Area(random.below(LONGITUDES_COUNT), random.below(3)),
            3 => Condition::Prefix(&word(random)[..2]),
            4 if has_vectors => Condition::Within(random.below(200)),
            4 | 5 => Condition::Phrase((0..=random.below(2)).map(|_| word(random)).collect()),
            6 | 7 => Condition::Not(Box::new(inner(random))),
            8 | 9 => Condition::And(Box::new([inner(random), inner(random)])),
            _ => Condition::Or(Box::new([inner(random), inner(random)])),
        }
    }

    fn text(&self) -> String {
        match self {
            Condition::All => "*".to_owned(),
            Condition::Tags([one, other]) => format!("@tag:{{t{one} | t{other}}}"),
            Condition::Numbers(range) => format!("@number:[{} {}]", range.start(), range.end()),
            Condition::Area(longitude, degrees) => format!("@place:[{longitude} 0 {} km]", 111 * degrees + 50),
            Condition::Phrase(words) if words.len() == 1 => words[0].to_owned(),
            Condition::Phrase(words) => format!("\"{}\"", words.join(" ")),
            Condition::Prefix(prefix) => format!("{prefix}*"),
            Condition::Within(radius) => format!("@vector:[VECTOR_RANGE {radius}.5 $near]"),
            Condition::Not(inner) => format!("(-({}))", inner.text()),
            Condition::And(both) => format!("(({}) ({}))", both[0].text(), both[1].text()),
            Condition::Or(both) => format!("(({}) | ({}))", both[0].text(), both[1].text()),
        }
    }

    fn holds(&self, hash: &Hash, vector: [u8; 2]) -> bool {
        match self {
            Condition::All => true,
            Condition::Tags(tags) => tags.contains(&hash.tag),
            Condition::Numbers(range) => hash.number.is_some_and(|number| range.contains(&number)),
            Condition::Area(longitude, degrees) => hash.longitude.abs_diff(*longitude) <= *degrees,
            Condition::Phrase(words) => hash.words.windows(words.len()).any(|window| window == words),
            Condition::Prefix(prefix) => hash.words.iter().any(|word| word.starts_with(prefix)),
            Condition::Within(radius) => hash.distance(vector).is_some_and(|distance| distance <= *radius),
            Condition::Not(inner) => !inner.holds(hash, vector),
            Condition::And(both) => both.iter().all(|inner| inner.holds(hash, vector)),
            Condition::Or(both) => both.iter().any(|inner| inner.holds(hash, vector)),
        }
    }
}

/// What the versions of one key allow a reply to say of it.
struct Verdict {
    must_match: bool,
    /// Where it stands in the order, at best and at worst.
    ranks: RangeInclusive<u64>,
}

impl Query {
    /// With several versions of a key, neither a later page nor a radius within NOT or OR can be judged. They need `is_quiet`.
    pub fn any(random: &mut Random, is_quiet: bool) -> Query {
        let is_all = random.below(6) == 0;
        let count = 1 + random.below(30) as usize;
        let first = if is_quiet { random.below(10) as usize } else { 0 };
        Query {
            condition: if is_all { Condition::All } else { Condition::any(random, 2, is_quiet) },
            radius: (!is_all && random.below(5) == 0).then(|| random.below(300)),
            vector: any_vector(random),
            shape: match random.below(4) {
                0 => Shape::All,
                1 => Shape::Sorted { is_descending: random.below(2) == 0, first, count },
                2 => Shape::Nearest(count),
                _ => Shape::Groups,
            },
            has_content: random.below(2) == 0,
        }
    }

    /// Asks the query, and compares the reply with the versions that the keys have had meanwhile.
    pub fn check(&self, world: &mut World) {
        let words = self.words();
        let command = if let Shape::Groups = self.shape { QueryCommand::Aggregate } else { QueryCommand::Search };
        let reply = world.query(command, &words);
        // On one node, only the versions of one moment count.
        let all_versions = world.viewed.take().map(|viewed| std::mem::replace(&mut world.versions, viewed));
        let verdicts = world.versions.iter().enumerate().filter_map(|(id, versions)| Some((id, self.judge(versions)?)));
        let result = match self.shape {
            Shape::Groups => check_groups(&reply, &verdicts.collect(), world),
            _ => self.check_hits(&reply, &verdicts.collect(), world),
        };
        all_versions.into_iter().for_each(|versions| world.versions = versions);
        result.unwrap_or_else(|why| panic!("{why}\n{words:?}\n{reply:?}"));
    }

    fn words(&self) -> Vec<String> {
        let mut text = self.condition.text();
        text.extend(self.radius.map(|radius| format!(" {}", Condition::Within(radius).text())));
        let content = if self.has_content { "RETURN 1 revision" } else { "NOCONTENT" };
        let options = match self.shape {
            Shape::All => format!("{content} LIMIT 0 10000"),
            Shape::Sorted { is_descending, first, count } => {
                format!("{content} SORTBY number {} LIMIT {first} {count}", if is_descending { "DESC" } else { "ASC" })
            }
            Shape::Nearest(count) => {
                text = format!("({text})=>[KNN {count} @vector $near]");
                format!("{content} LIMIT 0 10000")
            }
            Shape::Groups => "GROUPBY 1 @bucket REDUCE COUNT 0 AS count REDUCE SUM 1 @number AS sum".to_owned(),
        };
        let options = format!("{options} PARAMS 2 near {}", String::from_utf8_lossy(&self.vector));
        [text].into_iter().chain(options.split(' ').map(str::to_owned)).collect()
    }

    /// `None` if the key must not be a hit.
    fn judge(&self, versions: &[Option<Hash>]) -> Option<Verdict> {
        let holds = |hash: &Hash| self.condition.holds(hash, self.vector);
        let is_near = |hash: &Hash| self.radius.is_none_or(|radius| Condition::Within(radius).holds(hash, self.vector));
        let rank = |hash: &Hash| match self.shape {
            Shape::Sorted { is_descending: true, .. } => Some(hash.number.map_or(u64::MAX, |n| NUMBERS_COUNT - n)),
            Shape::Sorted { .. } => Some(hash.number.unwrap_or(u64::MAX)),
            Shape::Nearest(_) => hash.distance(self.vector),
            Shape::All | Shape::Groups => Some(0),
        };
        let hashes = versions.iter().flatten();
        let ranks = hashes.clone().filter_map(rank);
        let matches = |hash: &Hash| holds(hash) && is_near(hash) && rank(hash).is_some();
        let verdict = Verdict {
            must_match: versions.iter().all(|hash| hash.as_ref().is_some_and(matches)),
            ranks: ranks.clone().min()?..=ranks.max()?,
        };
        (hashes.clone().any(holds) && hashes.clone().any(is_near)).then_some(verdict)
    }

    fn check_hits(&self, reply: &[String], verdicts: &BTreeMap<usize, Verdict>, world: &World) -> Result<(), String> {
        let mut ids = BTreeSet::new();
        let mut ranks = Vec::new();
        for hit in reply[1..].chunks(if self.has_content { 3 } else { 1 }) {
            let id = id_of(hit[0].as_bytes());
            ranks.push(*verdicts.get(&id).ok_or(format!("{id} does not match"))?.ranks.start());
            ensure(ids.insert(id), format_args!("{id} is doubled"))?;
            let is_shown = |hash: &Hash| hash.revision.to_string() == hit[2] && self.condition.holds(hash, self.vector);
            let is_right = !self.has_content || world.versions[id].iter().flatten().any(is_shown);
            ensure(is_right, format_args!("{id} is shown with values that do not match"))?;
        }
        let (first, count) = match self.shape {
            Shape::Sorted { first, count, .. } => (first, count),
            Shape::Nearest(count) => (0, count),
            Shape::All | Shape::Groups => (0, usize::MAX),
        };
        ensure(ids.len() <= count, "there are too many hits")?;
        for (id, own) in verdicts.iter().filter(|(id, own)| first == 0 && own.must_match && !ids.contains(id)) {
            let rivals_count = verdicts.values().filter(|other| other.ranks.start() <= own.ranks.end()).count();
            ensure(rivals_count > count, format_args!("{id} is missing"))?;
        }
        let totals = verdicts.values().filter(|verdict| verdict.must_match).count()..=verdicts.len();
        let total = reply[0].parse().unwrap();
        let is_total_right = match self.shape {
            Shape::Sorted { .. } => totals.contains(&total),
            _ => total == ids.len(),
        };
        ensure(is_total_right, format_args!("the total must be in {totals:?}"))?;
        let mut expected: Vec<u64> = verdicts.values().map(|verdict| *verdict.ranks.start()).collect();
        expected.sort_unstable();
        let expected: Vec<u64> = expected.into_iter().skip(first).take(count).collect();
        // Words give scores, which order the nearest documents.
        if let Shape::Nearest(_) = self.shape {
            ranks.sort_unstable();
        }
        ensure(!is_unchanged(world) || ranks == expected, format_args!("the ranks are {ranks:?}, not {expected:?}"))
    }
}

fn check_groups(reply: &[String], verdicts: &BTreeMap<usize, Verdict>, world: &World) -> Result<(), String> {
    let group_of = |row: &[String]| (row[1].parse().unwrap(), (row[3].parse().unwrap(), row[5].parse().unwrap_or(0)));
    let groups: BTreeMap<usize, (usize, u64)> = reply[1..].chunks(6).map(group_of).collect();
    ensure(reply.len() == 1 + 6 * groups.len(), "a group is doubled")?;
    (0..BUCKETS_COUNT).try_for_each(|bucket| {
        let members = verdicts.iter().filter(|(id, _)| *id % BUCKETS_COUNT == bucket);
        let counts = members.clone().filter(|(_, verdict)| verdict.must_match).count()..=members.clone().count();
        let expected: u64 = members.filter_map(|(id, _)| world.versions[*id][0].as_ref()?.number).sum();
        let (count, sum) = groups.get(&bucket).copied().unwrap_or_default();
        ensure(counts.contains(&count), format_args!("the count of {bucket} must be in {counts:?}"))?;
        ensure(!is_unchanged(world) || sum == expected, format_args!("the sum of {bucket} must be {expected}"))
    })
}

fn is_unchanged(world: &World) -> bool {
    world.versions.iter().all(|versions| versions.len() == 1)
}

fn ensure(holds: bool, why: impl ToString) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| why.to_string())
}
