//! The addresses of nodes that are known by a host name.
//!
//! Each name is looked up by a thread of its own, so a resolver that hangs delays neither core 0 nor other names. An
//! answer is used for a second. A link that is opened later asks again, and so finds a node that has moved. While the
//! resolver fails or is slow, the last answer is used.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::thread::JoinHandle;

use super::dial;
use crate::base::hash::HashMap;
use crate::engine::memory::MemoryFigures;
use crate::runtime::process::{allocator, threads};

/// An answer is used without asking again for so long.
const FRESH_MS: u64 = 1000;
/// After a look-up has taken so long, the last answer is used.
const PATIENCE_MS: u64 = 300;
/// A name that no link has asked for is forgotten after so long.
const KEPT_MS: u64 = 600_000;
/// So many names are kept at most: more than a cluster has nodes.
const NAMES_MAX: usize = 4096;
/// The stack of a thread: what the resolver needs.
const STACK_BYTES: usize = 256 << 10;
const TOO_MANY: &str = "too many host names are in use";

/// What is known of a name.
#[derive(Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// At least one address, those of IPv4 first.
    Found(&'a [IpAddr]),
    /// The resolver's reason.
    Failed(&'a str),
    /// Ask again later.
    Pending,
}

/// Looks a name up, and may block.
type Resolver = fn(&str) -> io::Result<Vec<IpAddr>>;

/// The names that links have asked for. Times are monotonic milliseconds.
pub struct Names {
    names: HashMap<String, Name>,
    resolver: Resolver,
}

#[derive(Default)]
struct Name {
    /// Of the last look-up that has succeeded.
    addresses: Vec<IpAddr>,
    /// Why the last look-up has failed, if it has.
    failure: String,
    answered_ms: Option<u64>,
    asked_ms: u64,
    lookup: Option<Lookup>,
    /// By port: how many connections have failed. Each failure moves on to the next address.
    failures_counts: HashMap<u16, usize>,
}

struct Lookup {
    thread: JoinHandle<(Result<Vec<IpAddr>, String>, MemoryFigures)>,
    begun_ms: u64,
}

impl Default for Names {
    fn default() -> Names {
        let resolver = |name: &str| Ok(dial::look_up(name, 0)?.iter().map(SocketAddr::ip).collect());
        Names { names: HashMap::default(), resolver }
    }
}

impl Names {
    /// Returns what is known of `host`, and begins a look-up if that is too old. Never waits.
    pub fn resolve(&mut self, host: &str, now_ms: u64) -> Answer<'_> {
        let Some(name) = self.ask(host, now_ms) else { return Answer::Failed(TOO_MANY) };
        match &name.lookup {
            Some(lookup) if name.addresses.is_empty() || now_ms < lookup.begun_ms + PATIENCE_MS => Answer::Pending,
            None if name.addresses.is_empty() => Answer::Failed(&name.failure),
            _ => Answer::Found(&name.addresses),
        }
    }

    /// The same, but never with an old answer. That is for a caller that cannot tell who answers at an address, and that asks
    /// again at once while the look-up is pending.
    pub fn resolve_strictly(&mut self, host: &str, now_ms: u64) -> Answer<'_> {
        if let Some(name) = self.names.get_mut(host).filter(|name| now_ms >= name.asked_ms + FRESH_MS) {
            // Nobody has waited for this answer, so its age is not known.
            name.take_answer(now_ms);
            name.answered_ms = None;
        }
        match self.ask(host, now_ms) {
            None => Answer::Failed(TOO_MANY),
            Some(Name { lookup: Some(_), .. }) => Answer::Pending,
            Some(name) if name.failure.is_empty() => Answer::Found(&name.addresses),
            Some(name) => Answer::Failed(&name.failure),
        }
    }

    /// Begins a look-up if the last answer is too old. `None` if there is no room for another name.
    fn ask(&mut self, host: &str, now_ms: u64) -> Option<&Name> {
        if self.names.len() >= NAMES_MAX && !self.names.contains_key(host) {
            return None;
        }
        let name = self.names.entry(host.to_owned()).or_default();
        name.asked_ms = now_ms;
        name.take_answer(now_ms);
        if name.lookup.is_none() && name.answered_ms.is_none_or(|answered_ms| now_ms >= answered_ms + FRESH_MS) {
            match Lookup::begin(host.to_owned(), self.resolver, now_ms) {
                Ok(lookup) => name.lookup = Some(lookup),
                Err(error) => name.note(Err(format!("can't start a thread for the look-up: {error}")), now_ms),
            }
        }
        Some(name)
    }

    /// Chooses the address for a new link to an IP address or host name. `None` while the name is being looked up.
    ///
    /// # Errors
    /// The resolver's reason.
    pub fn address(&mut self, host: &str, port: u16, now_ms: u64) -> Result<Option<SocketAddr>, String> {
        if let Ok(ip) = host.parse() {
            return Ok(Some(SocketAddr::new(ip, port)));
        }
        let failures_count = self.names.get(host).and_then(|name| name.failures_counts.get(&port)).copied();
        match self.resolve(host, now_ms) {
            Answer::Found(ips) => Ok(Some(SocketAddr::new(ips[failures_count.unwrap_or(0) % ips.len()], port))),
            Answer::Failed(reason) => Err(reason.to_owned()),
            Answer::Pending => Ok(None),
        }
    }

    /// Notes that a link has failed, so that the next one tries another address of the name.
    pub fn note_failure(&mut self, host: &str, port: u16) {
        if let Some(name) = self.names.get_mut(host).filter(|name| name.addresses.len() > 1) {
            *name.failures_counts.entry(port).or_default() += 1;
        }
    }

    /// Takes the answers that have come, and forgets the names that are no longer used.
    pub fn tick(&mut self, now_ms: u64) {
        self.names.retain(|_, name| {
            name.take_answer(now_ms);
            name.lookup.is_some() || now_ms < name.asked_ms + KEPT_MS
        });
    }
}

impl Name {
    fn take_answer(&mut self, now_ms: u64) {
        let Some(lookup) = self.lookup.take_if(|lookup| lookup.thread.is_finished()) else { return };
        let (result, figures) = lookup.thread.join().expect("a panic ends the process");
        allocator::take_over(figures);
        self.note(result, now_ms);
    }

    fn note(&mut self, result: Result<Vec<IpAddr>, String>, now_ms: u64) {
        self.answered_ms = Some(now_ms);
        match result {
            Ok(addresses) if addresses.is_empty() => "the name has no address".clone_into(&mut self.failure),
            Ok(addresses) => {
                let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = addresses.into_iter().partition(IpAddr::is_ipv4);
                self.addresses = [v4, v6].concat();
                self.failure.clear();
            }
            Err(reason) => self.failure = reason,
        }
    }
}

impl Lookup {
    fn begin(host: String, resolver: Resolver, begun_ms: u64) -> io::Result<Lookup> {
        let thread = threads::spawn_with_stack("name", STACK_BYTES, move || {
            let result = resolver(&host).map_err(|error| error.to_string());
            drop(host);
            (result, allocator::figures())
        })?;
        Ok(Lookup { thread, begun_ms })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::sync::Mutex;

    use super::*;

    const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    /// The name `slow` hangs while this is locked.
    static SLOW: Mutex<()> = Mutex::new(());

    fn await_answer(names: &mut Names, host: &str, now_ms: u64) -> Result<Vec<IpAddr>, String> {
        loop {
            match names.resolve(host, now_ms) {
                Answer::Found(addresses) => return Ok(addresses.to_vec()),
                Answer::Failed(reason) => return Err(reason.to_owned()),
                Answer::Pending => std::thread::yield_now(),
            }
        }
    }

    #[test]
    fn an_old_answer_is_replaced_by_a_new_one_but_not_by_a_failure() {
        let mut names = Names { resolver: |_| Err(io::Error::other("unknown")), ..Names::default() };
        assert_eq!(await_answer(&mut names, "a", 0), Err("unknown".to_owned()));
        names.resolver = |_| Ok(vec![V6, V4]);
        assert_eq!(names.resolve("a", FRESH_MS - 1), Answer::Failed("unknown"));
        assert_eq!(await_answer(&mut names, "a", FRESH_MS), Ok(vec![V4, V6]));
        names.resolver = |_| Ok(vec![V6]);
        assert_eq!(await_answer(&mut names, "a", 2 * FRESH_MS), Ok(vec![V6]));
        names.resolver = |_| Err(io::Error::other("unknown"));
        assert_eq!(await_answer(&mut names, "a", 3 * FRESH_MS), Ok(vec![V6]));
    }

    #[test]
    fn a_strict_caller_gets_no_old_answer() {
        let mut names = Names { resolver: |_| Ok(vec![V4]), ..Names::default() };
        await_answer(&mut names, "a", 0).unwrap();
        assert_eq!(names.resolve_strictly("a", 1), Answer::Found(&[V4]));
        names.resolver = |_| Err(io::Error::other("unknown"));
        assert_eq!(names.resolve_strictly("a", 2 * FRESH_MS), Answer::Pending);
        assert_eq!(await_answer(&mut names, "a", 2 * FRESH_MS), Ok(vec![V4]));
        assert_eq!(names.resolve_strictly("a", 2 * FRESH_MS), Answer::Failed("unknown"));
    }

    #[test]
    fn a_failed_link_moves_on_to_the_next_address() {
        let mut names = Names { resolver: |_| Ok(vec![V4, V6]), ..Names::default() };
        await_answer(&mut names, "a", 0).unwrap();
        names.note_failure("a", 1);
        let mut ip_of = |host, port| names.address(host, port, 0).unwrap().unwrap().ip();
        assert_eq!([ip_of("a", 1), ip_of("a", 2), ip_of("::1", 1)], [V6, V4, V6]);
    }

    #[test]
    fn a_name_that_hangs_keeps_its_last_address_and_delays_no_other() {
        let resolver: Resolver = |name| {
            drop((name == "slow").then(|| SLOW.lock()));
            Ok(vec![V4])
        };
        let mut names = Names { resolver, ..Names::default() };
        assert_eq!(await_answer(&mut names, "slow", 0), Ok(vec![V4]));
        let _hangs = SLOW.lock();
        assert_eq!(names.resolve("slow", FRESH_MS), Answer::Pending);
        assert_eq!(await_answer(&mut names, "other", FRESH_MS), Ok(vec![V4]));
        assert_eq!(names.resolve("slow", FRESH_MS + PATIENCE_MS), Answer::Found(&[V4]));
    }
}
