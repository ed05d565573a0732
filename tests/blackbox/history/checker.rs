//! Finds out whether transactions over lists could have run one after the other, each between its request and its reply.
//!
//! The method is that of Elle (Kingsbury and Alvaro, 2020). Each element is appended once, so a list tells the order of its appends, and a
//! read tells which of them it has seen. That gives arrows between transactions: "ran before". If they form a circle, no order explains the
//! history.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

/// One thing that a transaction has done with a list, by the list's number.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// With the length that the server has answered, if it has.
    Appended {
        list: usize,
        element: u64,
        length: Option<usize>,
    },
    Read {
        list: usize,
        elements: Vec<u64>,
    },
    /// All lists have gone. It is a transaction of its own.
    Flushed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ran,
    /// Nothing of it has run.
    Refused,
    /// The connection has ended before the reply.
    Unknown,
}

/// What one client has asked for at once.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The node that was asked.
    pub node: usize,
    pub began_ns: u64,
    pub ended_ns: u64,
    pub outcome: Outcome,
    pub steps: Vec<Step>,
}

impl Transaction {
    fn appended(&self) -> impl Iterator<Item = (usize, u64, Option<usize>)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Appended { list, element, length } => Some((*list, *element, *length)),
            Step::Read { .. } | Step::Flushed => None,
        })
    }

    fn read(&self) -> impl Iterator<Item = (usize, &[u64])> {
        self.steps.iter().filter_map(|step| match step {
            Step::Read { list, elements } => Some((*list, elements.as_slice())),
            Step::Appended { .. } | Step::Flushed => None,
        })
    }
}

/// Checks a history. `last` has each list as it is in the end.
///
/// One FLUSHALL at most ends the first life of all lists. What they were then is known from what was read and from the lengths that were
/// answered.
///
/// # Errors
/// What no order of the transactions explains.
pub fn check(history: &[Transaction], last: &[Vec<u64>]) -> Result<(), String> {
    let flush = history.iter().position(|one| one.steps == [Step::Flushed]);
    let (places, lives) = places_of_elements(history, last, flush.is_some())?;
    let mut graph = Graph::new(history, &places);
    for (number, transaction) in history.iter().enumerate() {
        let life = match life_of(transaction, &places, flush.is_some()) {
            Ok(life) => life,
            Err(()) => return Err(format!("sees lists before and after FLUSHALL: {transaction:?}")),
        };
        match (flush, life) {
            (Some(flush), Some(FIRST)) => graph.add(number, flush, "had run before"),
            (Some(flush), Some(LAST)) => graph.add(flush, number, "removed what was there before"),
            _ => {}
        }
        let Some(life) = life.filter(|_| transaction.outcome == Outcome::Ran) else { continue };
        for (list, elements) in transaction.read() {
            let known = &lives[life][list];
            if elements.iter().enumerate().any(|(at, element)| known.get(at) != Some(&Some(*element))) {
                return Err(format!("{transaction:?}\nreads what list {list} never was: {known:?}"));
            }
            if let Some(element) = elements.last() {
                graph.add(places[&(list, *element)].writer, number, "appended what it reads:");
            }
            if let Some(next) = known.get(elements.len()).copied().flatten() {
                graph.add(number, places[&(list, next)].writer, "did not see what it appends:");
            }
        }
    }
    for (list, elements) in lives.iter().flat_map(|lists| lists.iter().enumerate()) {
        let known: Vec<u64> = elements.iter().copied().flatten().collect();
        for pair in known.windows(2) {
            graph.add(places[&(list, pair[0])].writer, places[&(list, pair[1])].writer, "appended before");
        }
    }
    match graph.circle() {
        None => Ok(()),
        Some(circle) => Err(circle.iter().fold("these have run in a circle:".to_owned(), |text, (number, why)| {
            format!("{text}\n{:?} {why}", history[*number])
        })),
    }
}

/// The lives of the lists: until FLUSHALL, and to the end.
const FIRST: usize = 0;
const LAST: usize = 1;

/// Who has appended an element, and where it was.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Place {
    writer: usize,
    life: usize,
    at: usize,
}

type Places = HashMap<(usize, u64), Place>;

/// Each list in each life. Before FLUSHALL it may have had elements that nobody has seen.
type Lives = [Vec<Vec<Option<u64>>>; 2];

/// In which life of the lists a transaction has run, as far as that can be told.
fn life_of(transaction: &Transaction, places: &Places, is_flushed: bool) -> Result<Option<usize>, ()> {
    let appended = transaction.appended().map(|(list, element, _)| (list, element));
    let read = transaction.read().filter_map(|(list, elements)| Some((list, *elements.last()?)));
    let mut lives = appended.chain(read).filter_map(|key| places.get(&key)).map(|place| place.life);
    let first = lives.next();
    if lives.any(|life| Some(life) != first) {
        return Err(());
    }
    Ok(first.or((!is_flushed).then_some(LAST)))
}

/// Finds out who has appended each element. All that a transaction has appended must be there, or nothing if it did not run.
fn places_of_elements(history: &[Transaction], last: &[Vec<u64>], is_flushed: bool) -> Result<(Places, Lives), String> {
    let mut writers = HashMap::new();
    for (number, transaction) in history.iter().enumerate() {
        writers.extend(transaction.appended().map(|(list, element, _)| ((list, element), number)));
    }
    let mut places = Places::new();
    let mut lives: Lives = [vec![Vec::new(); last.len()], vec![Vec::new(); last.len()]];
    let mut note = |life: usize, list: usize, at: usize, element: u64| {
        let Some(writer) = writers.get(&(list, element)) else {
            return Err(format!("list {list} has {element}, which nobody has appended"));
        };
        let place = Place { writer: *writer, life, at };
        let known = &mut lives[life][list];
        known.resize(known.len().max(at + 1), None);
        let other = known[at].replace(element).filter(|other| *other != element);
        if other.is_some() || places.insert((list, element), place).is_some_and(|before| before != place) {
            return Err(format!("list {list} has {element} twice, or {other:?} in its place: {:?}", history[*writer]));
        }
        Ok(())
    };
    for (list, elements) in last.iter().enumerate() {
        elements.iter().enumerate().try_for_each(|(at, element)| note(LAST, list, at, *element))?;
    }
    let is_last: HashSet<(usize, u64)> =
        last.iter().enumerate().flat_map(|(list, elements)| elements.iter().map(move |one| (list, *one))).collect();
    for transaction in history.iter().filter(|one| is_flushed && one.outcome == Outcome::Ran) {
        for (list, elements) in
            transaction.read().filter(|(list, all)| all.iter().all(|one| !is_last.contains(&(*list, *one))))
        {
            elements.iter().enumerate().try_for_each(|(at, element)| note(FIRST, list, at, *element))?;
        }
        for (list, element, length) in transaction.appended().filter(|(list, one, _)| !is_last.contains(&(*list, *one)))
        {
            length.map_or(Ok(()), |length| note(FIRST, list, length - 1, element))?;
        }
    }
    for transaction in history {
        let is_there = |(list, element, length): (usize, u64, Option<usize>)| {
            let at = places.get(&(list, element)).map(|place| place.at + 1);
            at.is_some() && length.is_none_or(|length| at == Some(length))
        };
        let (mut there, mut count) = (0, 0);
        transaction.appended().for_each(|one| (there, count) = (there + usize::from(is_there(one)), count + 1));
        let is_right = match transaction.outcome {
            Outcome::Ran => there == count,
            Outcome::Refused => there == 0,
            // Nobody may have seen all that it has appended before FLUSHALL.
            Outcome::Unknown => is_flushed || there == 0 || there == count,
        };
        if !is_right {
            return Err(format!("{there} of {count} elements are where they belong: {transaction:?}"));
        }
    }
    Ok((places, lives))
}

/// The transactions that have run, then one node for each moment at which one has ended.
struct Graph {
    next: Vec<Vec<(usize, &'static str)>>,
    transactions_count: usize,
}

impl Graph {
    fn new(history: &[Transaction], places: &Places) -> Graph {
        let mut graph = Graph { next: vec![Vec::new(); history.len()], transactions_count: history.len() };
        let has_run: HashSet<usize> = places.values().map(|place| place.writer).collect();
        // The end of one comes before what begins later. With a chain of moments each needs two arrows only.
        let mut moments = BTreeMap::new();
        for (number, one) in history.iter().enumerate().filter(|(_, one)| one.outcome == Outcome::Ran) {
            moments.entry(one.ended_ns).or_insert_with(Vec::new).push(number);
        }
        for (place, ended) in moments.values().enumerate() {
            graph.next.push(Vec::new());
            let moment = history.len() + place;
            ended.iter().for_each(|number| graph.add(*number, moment, "ended before the beginning of"));
            if place > 0 {
                graph.add(moment - 1, moment, "");
            }
        }
        let ends: Vec<u64> = moments.into_keys().collect();
        for (number, one) in history.iter().enumerate() {
            let before = ends.partition_point(|ended_ns| *ended_ns < one.began_ns);
            if before > 0 && (one.outcome == Outcome::Ran || has_run.contains(&number)) {
                graph.add(history.len() + before - 1, number, "");
            }
        }
        graph
    }

    fn add(&mut self, from: usize, to: usize, why: &'static str) {
        if from != to {
            self.next[from].push((to, why));
        }
    }

    /// The shortest circle, if there is one: transactions, each with what leads to the next.
    fn circle(&self) -> Option<Vec<(usize, &'static str)>> {
        let mut missing = vec![0; self.next.len()];
        self.next.iter().flatten().for_each(|(to, _)| missing[*to] += 1);
        let mut free: Vec<usize> = (0..self.next.len()).filter(|node| missing[*node] == 0).collect();
        while let Some(node) = free.pop() {
            for (to, _) in &self.next[node] {
                missing[*to] -= 1;
                if missing[*to] == 0 {
                    free.push(*to);
                }
            }
        }
        let left = (0..self.transactions_count).filter(|node| missing[*node] > 0);
        left.filter_map(|node| self.way_back(node)).min_by_key(Vec::len)
    }

    fn way_back(&self, to: usize) -> Option<Vec<(usize, &'static str)>> {
        let mut came: HashMap<usize, (usize, &'static str)> = HashMap::new();
        let mut ahead = VecDeque::from([to]);
        while let Some(node) = ahead.pop_front() {
            for (next, why) in &self.next[node] {
                if came.contains_key(next) {
                    continue;
                }
                came.insert(*next, (node, why));
                ahead.push_back(*next);
            }
            if let Some((from, why)) = came.get(&to) {
                let mut way = vec![(*from, *why)];
                while way[way.len() - 1].0 != to {
                    way.push(came[&way[way.len() - 1].0]);
                }
                way.reverse();
                way.retain(|(node, _)| *node < self.transactions_count);
                return Some(way);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ran(began_ns: u64, ended_ns: u64, steps: &[Step]) -> Transaction {
        Transaction { node: 0, began_ns, ended_ns, outcome: Outcome::Ran, steps: steps.to_vec() }
    }

    fn append(list: usize, element: u64) -> Step {
        Step::Appended { list, element, length: None }
    }

    fn read(list: usize, elements: &[u64]) -> Step {
        Step::Read { list, elements: elements.to_vec() }
    }

    #[test]
    fn what_runs_at_the_same_time_may_have_any_order() {
        let history = [
            ran(0, 10, &[append(0, 1), read(1, &[])]),
            ran(0, 10, &[append(1, 2), read(0, &[1])]),
            ran(5, 20, &[read(0, &[1]), read(1, &[])]),
        ];
        assert_eq!(check(&history, &[vec![1], vec![2]]), Ok(()));
    }

    #[test]
    fn lists_begin_anew_after_a_flush() {
        let length = |list, element, length| Step::Appended { list, element, length: Some(length) };
        let history = |flushed_ns| {
            [
                ran(0, 1, &[length(0, 1, 1)]),
                ran(2, 3, &[length(0, 2, 2), length(1, 3, 1)]),
                ran(flushed_ns, flushed_ns + 1, &[Step::Flushed]),
                ran(6, 7, &[read(0, &[]), length(0, 4, 1)]),
            ]
        };
        assert_eq!(check(&history(4), &[vec![4], vec![]]).err(), None);
        assert!(check(&history(8), &[vec![4], vec![]]).is_err(), "it was flushed before");
        let half = ran(4, 5, &[read(0, &[1, 2]), read(1, &[])]);
        assert!(check(&[&history(4)[..], &[half]].concat(), &[vec![4], vec![]]).is_err(), "one list had gone");
        let both = ran(0, 9, &[read(0, &[1, 2]), read(0, &[4])]);
        assert!(check(&[&history(4)[..], &[both]].concat(), &[vec![4], vec![]]).is_err(), "before and after");
    }

    #[test]
    fn faults_are_found() {
        let cases = [
            ("write skew", vec![ran(0, 9, &[read(0, &[]), append(1, 1)]), ran(0, 9, &[read(1, &[]), append(0, 2)])]),
            (
                "a read of the past",
                vec![ran(0, 1, &[append(0, 2)]), ran(2, 3, &[append(1, 1)]), ran(4, 5, &[read(0, &[])])],
            ),
            (
                "half of a transaction",
                vec![ran(0, 9, &[append(0, 2), append(1, 1)]), ran(0, 9, &[read(0, &[2]), read(1, &[])])],
            ),
            ("a lost element", vec![ran(0, 1, &[append(0, 2), append(0, 3), append(1, 1)])]),
            ("an element that nobody has appended", vec![ran(0, 1, &[append(0, 2)])]),
            (
                "a refused one",
                vec![
                    ran(0, 1, &[append(0, 2)]),
                    Transaction { outcome: Outcome::Refused, ..ran(0, 1, &[append(1, 1)]) },
                ],
            ),
            (
                "a wrong length",
                vec![ran(0, 1, &[append(1, 1), Step::Appended { list: 0, element: 2, length: Some(2) }])],
            ),
        ];
        for (what, history) in cases {
            assert!(check(&history, &[vec![2], vec![1]]).is_err(), "{what}");
        }
    }
}
