//! The filters of CLIENT LIST and CLIENT KILL: those of Redis 8 and Valkey 9.

use crate::base::clock::MonotonicMillis;
use crate::base::number::parse_i64;
use crate::engine::accounts::{Accounts, UserId};
use crate::engine::client::{Client, Endpoint};
use crate::engine::error::CommandError;
use crate::resp::Args;

/// The letters that FLAGS and CAPA accept, as in Valkey 9.1.
const FLAG_LETTERS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";
const CAPABILITY_LETTERS: &[u8] = b"r";

/// The command that filters. The two differ in the default of SKIPME, and in their errors about ids.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    List,
    Kill,
}

/// The kinds that TYPE names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientType {
    Normal,
    Replica,
    PubSub,
    Primary,
}

impl ClientType {
    fn parse(name: &[u8]) -> Result<ClientType, CommandError> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(ClientType::Normal),
            b"slave" | b"replica" => Ok(ClientType::Replica),
            b"pubsub" => Ok(ClientType::PubSub),
            b"master" | b"primary" => Ok(ClientType::Primary),
            _ => Err(CommandError::quoting("ERR Unknown client type '", name, "'")),
        }
    }

    /// A monitor is a normal client, as in Redis.
    fn of(client: &Client) -> ClientType {
        match client {
            Client { is_upstream: true, .. } => ClientType::Primary,
            Client { is_replica: true, .. } => ClientType::Replica,
            client if client.is_listening() => ClientType::PubSub,
            _ => ClientType::Normal,
        }
    }
}

/// One option with its value.
enum Condition<'a> {
    /// As they were given, and sorted.
    Ids(Vec<i64>, Vec<i64>),
    Type(ClientType),
    User(UserId),
    /// `None` if the text is no address, and so matches no client.
    Address(Option<Endpoint>),
    LocalAddress(Option<Endpoint>),
    Ip(&'a [u8]),
    Name(&'a [u8]),
    LibraryName(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Database(u16),
    /// The client has all of these letters.
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    /// At least so many seconds.
    Age(i64),
    Idle(i64),
}

impl Condition<'_> {
    fn holds(&self, client: &Client, now: MonotonicMillis) -> bool {
        let is_set_to = |own: &[u8], wanted: &[u8]| !own.is_empty() && own == wanted;
        let has_all = |own: &str, wanted: &[u8]| wanted.iter().all(|letter| own.as_bytes().contains(letter));
        match self {
            Condition::Ids(_, sorted) => sorted.binary_search(&client.id.cast_signed()).is_ok(),
            Condition::Type(kind) => *kind == ClientType::of(client),
            Condition::User(user) => *user == client.user,
            Condition::Address(address) => address.as_ref().is_some_and(|one| one.is_shown_like(&client.peer)),
            Condition::LocalAddress(address) => address.as_ref().is_some_and(|one| one.is_shown_like(&client.local)),
            Condition::Ip(ip) => client.host().as_bytes() == *ip,
            Condition::Name(name) => is_set_to(&client.name, name),
            Condition::LibraryName(name) => is_set_to(&client.library_name, name),
            Condition::LibraryVersion(version) => is_set_to(&client.library_version, version),
            Condition::Database(db) => *db == client.db,
            Condition::Flags(letters) => has_all(&client.flags_text(), letters),
            Condition::Capabilities(letters) => has_all(client.capabilities_text(), letters),
            Condition::Age(seconds) => now.seconds() - client.created.seconds() >= *seconds,
            Condition::Idle(seconds) => now.seconds() - client.last_interaction.seconds() >= *seconds,
        }
    }
}

/// Which clients a request means: those that every option matches. Of two options with one name, the last counts.
pub(super) struct Filter<'a> {
    /// Each with whether it is negated by `NOT-`.
    conditions: Vec<(Condition<'a>, bool)>,
    skips_caller: bool,
}

impl<'a> Filter<'a> {
    /// Reads the arguments after the subcommand. `databases` is the number of the node's databases.
    pub fn parse(
        args: &Args<'a>,
        purpose: Purpose,
        accounts: &Accounts,
        databases: u32,
    ) -> Result<Filter<'a>, CommandError> {
        if let (Purpose::Kill, 3, Some(address)) = (purpose, args.len(), args.get(2)) {
            // The old form, an address alone, may close the caller too.
            let condition = Condition::Address(Endpoint::shown_as(address));
            return Ok(Filter { conditions: vec![(condition, false)], skips_caller: false });
        }
        let mut filter = Filter { conditions: Vec::new(), skips_caller: purpose == Purpose::Kill };
        let mut at = 2;
        while let Some(name) = args.get(at) {
            let value = args.get(at + 1).ok_or(CommandError::Syntax)?;
            at += 2;
            let upper = name.to_ascii_uppercase();
            let (name, is_negated) = upper.strip_prefix(b"NOT-").map_or((&upper[..], false), |name| (name, true));
            let condition = match (name, is_negated) {
                (b"SKIPME", false) => {
                    filter.skips_caller = yes_or_no(value)?;
                    continue;
                }
                (b"ID", _) => {
                    let more_count = args.iter().skip(at).take_while(|word| parse_i64(word).is_some()).count();
                    let words = args.iter().skip(at - 1).take(1 + more_count);
                    at += more_count;
                    // A single word that follows is no option with a value, but a mistyped id.
                    let is_last_wrong = purpose == Purpose::List && at + 1 == args.len();
                    parse_ids(words.map(parse_i64).chain(is_last_wrong.then_some(None)), purpose)?
                }
                (b"TYPE", _) => Condition::Type(ClientType::parse(value)?),
                (b"USER", _) => {
                    let unknown = || CommandError::quoting("ERR No such user '", value, "'");
                    Condition::User(accounts.find(value).ok_or_else(unknown)?)
                }
                (b"ADDR", _) => Condition::Address(Endpoint::shown_as(value)),
                (b"LADDR", _) => Condition::LocalAddress(Endpoint::shown_as(value)),
                (b"IP", _) => {
                    Condition::Ip(value.strip_prefix(b"[").and_then(|ip| ip.strip_suffix(b"]")).unwrap_or(value))
                }
                (b"NAME", _) => Condition::Name(value),
                (b"LIB-NAME", _) => Condition::LibraryName(value),
                (b"LIB-VER", _) => Condition::LibraryVersion(value),
                (b"DB", _) => Condition::Database(database(value, is_negated, databases)?),
                (b"FLAGS", _) => Condition::Flags(letters(value, FLAG_LETTERS, "flags", is_negated)?),
                (b"CAPA", _) => Condition::Capabilities(letters(value, CAPABILITY_LETTERS, "capa", is_negated)?),
                (b"MAXAGE", false) => Condition::Age(seconds(value, "maxage")?),
                (b"IDLE", false) => Condition::Idle(seconds(value, "idle")?),
                _ => return Err(CommandError::Syntax),
            };
            let kind = (std::mem::discriminant(&condition), is_negated);
            filter.conditions.retain(|(other, is_negated)| (std::mem::discriminant(other), *is_negated) != kind);
            filter.conditions.push((condition, is_negated));
        }
        Ok(filter)
    }

    pub fn matches(&self, client: &Client, caller_id: u64, now: MonotonicMillis) -> bool {
        !(self.skips_caller && client.id == caller_id)
            && self.conditions.iter().all(|(condition, is_negated)| condition.holds(client, now) != *is_negated)
    }

    /// The ids of the option ID, in their order.
    pub fn ids(&self) -> Option<&[i64]> {
        self.conditions.iter().find_map(|condition| match condition {
            (Condition::Ids(ids, _), false) => Some(ids.as_slice()),
            _ => None,
        })
    }
}

fn parse_ids<'a>(ids: impl Iterator<Item = Option<i64>>, purpose: Purpose) -> Result<Condition<'a>, CommandError> {
    let ids: Option<Vec<i64>> = ids.map(|id| id.filter(|id| purpose == Purpose::List || *id > 0)).collect();
    let ids = ids.ok_or(CommandError::text_static(match purpose {
        Purpose::List => "ERR Invalid client ID",
        Purpose::Kill => "ERR client-id should be greater than 0",
    }))?;
    let mut sorted = ids.clone();
    sorted.sort_unstable();
    Ok(Condition::Ids(ids, sorted))
}

fn yes_or_no(word: &[u8]) -> Result<bool, CommandError> {
    match word.to_ascii_lowercase().as_slice() {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

fn number(value: &[u8], name: &str) -> Result<i64, CommandError> {
    parse_i64(value).ok_or_else(|| CommandError::formatted(format!("ERR {name} is not an integer or out of range")))
}

fn seconds(value: &[u8], name: &str) -> Result<i64, CommandError> {
    match number(value, name)? {
        seconds @ 1.. => Ok(seconds),
        _ => Err(CommandError::formatted(format!("ERR {name} should be greater than 0"))),
    }
}

fn database(value: &[u8], is_negated: bool, databases: u32) -> Result<u16, CommandError> {
    let name = if is_negated { "NOT-DB" } else { "DB" };
    let db = u16::try_from(number(value, name)?).ok().filter(|db| u32::from(*db) < databases);
    let last = databases.saturating_sub(1);
    db.ok_or_else(|| CommandError::formatted(format!("ERR {name} number should be between 0 and {last}")))
}

fn letters<'a>(value: &'a [u8], known: &[u8], name: &str, is_negated: bool) -> Result<&'a [u8], CommandError> {
    if value.iter().all(|letter| known.contains(letter)) {
        return Ok(value);
    }
    let filter = if is_negated { format!("NOT-{}", name.to_uppercase()) } else { "provided".to_owned() };
    Err(CommandError::quoting(&format!("ERR Unknown {name} found in the {filter} filter: "), value, ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    /// Whether the request means client 7, which is 10 seconds old and has been idle for 5.
    fn means(line: &str, caller_id: u64) -> Result<bool, String> {
        let endpoint = |port: u16| Endpoint::Tcp(([127, 0, 0, 1], port).into());
        let mut client = Client::new(7, 0, 9, endpoint(1000), endpoint(6379), MonotonicMillis(5_000));
        (client.last_interaction, client.name, client.db) = (MonotonicMillis(10_000), b"web".to_vec(), 2);
        client.routing.set_readonly(true);
        client.no_touch = true;
        let args = ArgsBuf::from_iter(["client"].into_iter().chain(line.split(' ')));
        let purpose = if line.starts_with("kill") { Purpose::Kill } else { Purpose::List };
        let accounts = Accounts::new(&[(b"default".to_vec(), crate::acl::User::unrestricted(b""))].into());
        let filter =
            Filter::parse(&args.as_args(), purpose, &accounts, 16).map_err(|error| error.text().into_owned())?;
        Ok(filter.matches(&client, caller_id, MonotonicMillis(15_000)))
    }

    #[test]
    fn each_option_and_its_negation_select_opposite_clients() {
        for (option, right, wrong) in [
            ("id", "9 7", "8 9"),
            ("type", "normal", "primary"),
            ("addr", "127.0.0.1:1000", "127.0.0.1:1001"),
            ("laddr", "127.0.0.1:6379", "127.0.0.1:1"),
            ("ip", "127.0.0.1", "127.0.0"),
            ("name", "web", "we"),
            ("db", "2", "0"),
            ("flags", "Tr", "rP"),
            ("capa", "", "r"),
        ] {
            for (prefix, value, expected) in
                [("", right, true), ("", wrong, false), ("not-", right, false), ("NOT-", wrong, true)]
            {
                let line = format!("kill {prefix}{option} {value} user default");
                assert_eq!(means(&line, 1), Ok(expected), "{line}");
            }
        }
    }

    #[test]
    fn all_options_must_match_and_the_last_of_a_name_counts() {
        for (line, expected) in [
            ("list", true),
            ("list maxage 10 idle 5", true),
            ("list maxage 11", false),
            ("list idle 6", false),
            ("list id 7 name other", false),
            ("list name other name web", true),
            ("list name web not-name web", false),
            ("list lib-name ", false),
            ("kill 127.0.0.1:1000", true),
            ("kill 127.0.0.1:1001", false),
        ] {
            assert_eq!(means(line, 1), Ok(expected), "{line}");
        }
    }

    #[test]
    fn only_kill_with_options_skips_the_caller_by_default() {
        for (line, expected) in [
            ("kill id 7", false),
            ("kill id 7 skipme no", true),
            ("kill 127.0.0.1:1000", true),
            ("list id 7", true),
            ("list skipme yes", false),
        ] {
            assert_eq!(means(line, 7), Ok(expected), "{line}");
        }
    }

    #[test]
    fn wrong_options_are_refused() {
        for (line, error) in [
            ("kill id 0", "ERR client-id should be greater than 0"),
            ("kill id 10 wrong_arg", "ERR syntax error"),
            ("list id x", "ERR Invalid client ID"),
            ("list id 1 x", "ERR Invalid client ID"),
            ("kill type x", "ERR Unknown client type 'x'"),
            ("kill user x", "ERR No such user 'x'"),
            ("kill skipme maybe", "ERR syntax error"),
            ("list not-idle 1", "ERR syntax error"),
            ("list maxage 0", "ERR maxage should be greater than 0"),
            ("list not-db 16", "ERR NOT-DB number should be between 0 and 15"),
            ("list flags Z", "ERR Unknown flags found in the provided filter: Z"),
        ] {
            assert_eq!(means(line, 1).unwrap_err(), error, "{line}");
        }
    }
}
