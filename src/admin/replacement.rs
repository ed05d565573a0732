//! `check --for-replacement`: whether slotcore can take over from a running Redis or Valkey. Changes nothing.
//!
//! It looks at each node's version and modules, at the commands in its statistics, and at the type of every key of the
//! primaries. Of each module type it reads one value, whose stored form may be newer than this release. Of a server that is
//! newer than the tested ones, it reads one value of each type and encoding. The statistics do not tell which options a command had.
//!
//! Neither DUMP nor FT.INFO shows how the rules of time series and search indexes are stored. So a server with those is asked for
//! a snapshot, and the node's own reader judges that. If it sends none, series are judged by the version of one DUMP and by TS.INFO.

use std::collections::BTreeMap;

use super::Failure;
use super::arguments::Settings;
use super::backup::trial::refusal_of_snapshot;
use super::client::{Client, Credentials, HostPort, Trouble};
use super::databases;
use super::indexes::peer::{self, Listing};
use super::members::Cluster;
use super::monitor::Info;
use super::monitor::text::printable;
use super::output::{Output, count};
use super::reply::Reply;
use crate::config::modules::BUILT_IN_MODULES;
use crate::config::{Config, RdbVersionCheck};
use crate::keyspace::ValueKind;
use crate::keyspace::modules::ModuleKind;
use crate::persistence::rdb::unsupported::{self, MODULE_RECORDS};
use crate::persistence::rdb::{LoadLimits, payload, series};

/// The newest releases that slotcore is tested with, as major and minor version. Later ones are judged by their values.
const NEWEST_TESTED: [(&str, (u64, u64)); 2] = [("Redis", (8, 8)), ("Valkey", (9, 1))];
/// Modules that are part of their server.
const VALKEY_MODULES: [&str; 1] = ["lua"];
const SCAN_COUNT: &str = "1000";

/// What is known about the release that a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Tested,
    Newer,
    Unknown,
}

impl Release {
    fn of(program: &str, version: &str) -> Release {
        let mut numbers = version.split('.').map(|number| number.parse::<u64>().ok());
        let own = numbers.next().flatten().zip(numbers.next().flatten());
        match own.zip(NEWEST_TESTED.iter().find(|(known, _)| *known == program)) {
            _ if program == "slotcore" => Release::Tested,
            Some((own, (_, newest))) if own <= *newest => Release::Tested,
            Some(_) => Release::Newer,
            None => Release::Unknown,
        }
    }
}

/// The verdicts so far. Each is printed at once, because the look at the keys can take long.
struct Report<'a> {
    output: &'a mut Output,
    errors_count: usize,
}

impl Report<'_> {
    fn verdict(&mut self, is_ok: bool, message: &str) {
        self.errors_count += usize::from(!is_ok);
        self.output.line(&format!("[{}] {message}", if is_ok { "OK" } else { "ERR" }));
    }
}

/// Prints the verdicts on a standalone server, or on all nodes of its cluster. `commands` are the names of slotcore's
/// commands, with `|` before a subcommand.
///
/// # Errors
/// A node does not answer or refuses a question, or a verdict is bad.
pub fn check(entry: &HostPort, commands: &[&str], settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    let mut client = Client::connect(entry, &settings.credentials)?;
    let (clients, missing) = if client.info(&["cluster"])?.is_set("cluster_enabled") {
        let Cluster { members, missing, .. } = Cluster::load(entry, settings, output)?;
        (members.into_iter().map(|member| member.client).collect(), missing)
    } else {
        (vec![client], Vec::new())
    };
    let mut report = Report { output, errors_count: 0 };
    for node in missing {
        report.verdict(false, &format!("{} was not checked: {}", node.name(), node.why));
    }
    for mut client in clients {
        check_node(&mut client, commands, &settings.credentials, &mut report)?;
    }
    match report.errors_count {
        0 => {
            report.verdict(true, "Nothing was found that slotcore cannot take over.");
            Ok(())
        }
        number => {
            Err(Failure::line(format!("{entry} cannot be replaced as it is: {}, see above", count(number, "error"))))
        }
    }
}

fn check_node(
    client: &mut Client,
    commands: &[&str],
    credentials: &Credentials,
    report: &mut Report<'_>,
) -> Result<(), Trouble> {
    let (name, facts) = (client.name().to_owned(), client.info(&["all"])?);
    let (program, version) = facts.server();
    let release = Release::of(program, version);
    let remark = match release {
        Release::Tested => ".",
        Release::Newer => ", which is newer than the tested releases. It is judged by samples of its values.",
        Release::Unknown => ", whose formats this release of slotcore does not know",
    };
    report.verdict(
        release != Release::Unknown,
        &format!("{name} runs {program} {}{remark}", printable(version.as_bytes())),
    );

    let indexes_count = check_modules(client, &facts, report)?;

    // Modules may spell their commands in upper case.
    let is_lacking = |command: &str| !commands.contains(&command) && !is_not_of_clients(command);
    let lacking = facts.called_commands().filter(|(command, _)| is_lacking(&command.to_ascii_lowercase()));
    let lacking: Vec<String> = lacking
        .map(|(command, calls)| format!("{} ({calls})", printable(command.to_uppercase().replace('|', " ").as_bytes())))
        .collect();
    match lacking.is_empty() {
        true => report.verdict(true, &format!("{name} has run only commands that slotcore has.")),
        false => report.verdict(false, &format!("{name} has run commands that slotcore lacks: {}", lacking.join(", "))),
    }

    if facts.is_set("cluster_enabled")
        && let Some(count @ 2..) = databases::configured(client)
    {
        report.output.warning(&format!("{name} has several databases; start slotcore with cluster-databases {count}"));
    }

    let mut samples = Samples::default();
    let series_count = if facts.is_replica() { 0 } else { check_types(client, &facts, release, &mut samples, report)? };
    let counts = [("search indexes", indexes_count), ("time series", series_count)].into_iter();
    let contents: Vec<_> =
        counts.filter(|(_, count)| *count > 0).map(|(noun, count)| format!("{noun} ({count})")).collect();
    let has_checked_primary = facts.is_replica() && facts.is_set("cluster_enabled");
    if contents.is_empty() || program == "slotcore" || has_checked_primary {
        return Ok(());
    }
    let subject = format!("{name} has {}", contents.join(" and "));
    let is_judged = check_snapshot(client, &subject, indexes_count, credentials, report)?;
    if !is_judged && samples.has_unknown_rule_form {
        check_rules(client, &facts, report)?;
    }
    Ok(())
}

/// Whether a command in lower case comes from an earlier run of this check, or from the search module of another node.
fn is_not_of_clients(command: &str) -> bool {
    let mut of_check = MODULE_RECORDS.iter().map(|record| record.listing[0]).chain(peer::COMMANDS);
    of_check.any(|own| own.eq_ignore_ascii_case(command))
        || ["_ft.", "ft._", "ft.internal_update"].iter().any(|start| command.starts_with(start))
}

/// Looks for data that modules keep beside the keys. A server that refuses MODULE shows its modules only through their
/// commands and types. Returns the number of search indexes.
fn check_modules(client: &mut Client, facts: &Info, report: &mut Report<'_>) -> Result<usize, Trouble> {
    let (name, modules) = (client.name().to_owned(), client.raw(&[b"MODULE", b"LIST"])?);
    let modules = modules.items().iter().filter_map(|module| module.field("name")).map(|name| printable(name.bytes()));
    let program = facts.server().0;
    let has_only_types = |module: &str| {
        BUILT_IN_MODULES.iter().any(|own| own.name == module)
            && MODULE_RECORDS.iter().all(|record| record.module != module)
    };
    let is_covered = |module: &str| program == "slotcore" || VALKEY_MODULES.contains(&module) || has_only_types(module);
    let mut indexes_count = 0;
    for module in modules.filter(|module| !is_covered(module)) {
        let Some(record) = MODULE_RECORDS.iter().find(|record| record.module == module) else {
            report.output.warning(&format!(
                "{name} has loaded the module {module}; slotcore loads no modules, and refuses a snapshot in which one \
                 has data beside its keys"
            ));
            continue;
        };
        let (noun, found_count) = (record.noun, client.ask(record.listing)?.items().len());
        match found_count {
            0 => report.verdict(true, &format!("{name} has loaded the module {module}, and has no {noun}.")),
            _ if module == "search" => indexes_count = found_count,
            _ => report.verdict(false, &format!("{name} has {noun} ({found_count}), which slotcore does not support")),
        }
    }
    Ok(indexes_count)
}

/// Names the search indexes that not even an import can create.
fn check_indexes(client: &mut Client, report: &mut Report<'_>) -> Result<(), Trouble> {
    let mut listing = Listing::default();
    listing.add_indexes(client)?;
    listing.problems.iter().for_each(|problem| report.verdict(false, &format!("On {}, {problem}", client.name())));
    Ok(())
}

/// Says whether a node loads the snapshot of a server that `subject` describes. If not, also what stands against an import.
/// Returns false if the server sends none and has no indexes, so that commands can tell.
fn check_snapshot(
    client: &mut Client,
    subject: &str,
    indexes_count: usize,
    credentials: &Credentials,
    report: &mut Report<'_>,
) -> Result<bool, Trouble> {
    // A certificate may name only the host.
    let host = client.name().rsplit_once(':').map_or("", |(host, _)| host);
    let node = HostPort { host: host.to_owned(), port: client.address().port() };
    let fault = match refusal_of_snapshot(&node, credentials) {
        Ok(None) => {
            report.verdict(true, &format!("{subject}, and a node loads its snapshot."));
            return Ok(true);
        }
        Ok(Some(refusal)) => format!("and a node refuses {refusal}"),
        Err(failure) if indexes_count == 0 => {
            report.output.warning(&format!("{subject}, which are judged without its snapshot: {}", failure.text()));
            return Ok(false);
        }
        Err(failure) => format!("which can only be judged by its snapshot: {}", failure.text()),
    };
    report.verdict(false, &format!("{subject}, {fault}"));
    check_indexes(client, report).map(|()| true)
}

/// Names the first time series with a compaction rule, on a server whose stored rules a node cannot read.
fn check_rules(client: &mut Client, facts: &Info, report: &mut Report<'_>) -> Result<(), Trouble> {
    let kind = ModuleKind::TimeSeries.info().name;
    for (db, _) in facts.databases() {
        client.select(db)?;
        let mut cursor = Some("0".to_owned());
        while let Some(place) = cursor {
            let reply = client.ask(&["SCAN", &place, "COUNT", SCAN_COUNT, "TYPE", kind])?;
            let keys = reply.items().get(1).map_or(&[][..], Reply::items);
            for (key, answer) in keys.iter().zip(ask_each(client, &[b"TS.INFO"], keys)?) {
                let has_gone = matches!(&answer, Reply::Error(text) if text.ends_with(b"does not exist"));
                if !has_gone
                    && client.accepted("TS.INFO", answer)?.field("rules").is_some_and(|rules| !rules.items().is_empty())
                {
                    let fault = "has compaction rules, which only 'slotcore cluster import' copies";
                    let key = printable(key.bytes());
                    report.verdict(false, &format!("On {}, the time series '{key}' {fault}", client.name()));
                    return Ok(());
                }
            }
            cursor = reply.items().first().map(Reply::text).filter(|next| next != "0");
        }
    }
    Ok(())
}

/// Whether a DUMP of the key is too short to hold its server up.
fn is_small(client: &mut Client, key: &[u8]) -> Result<bool, Trouble> {
    const SMALL_BYTES_MAX: u64 = 4 << 20;
    Ok(client.raw(&[b"MEMORY", b"USAGE", key])?.count().is_some_and(|bytes| bytes <= SMALL_BYTES_MAX))
}

/// The values of one server that have been read.
#[derive(Default)]
struct Samples {
    /// Their types and encodings.
    forms: Vec<(String, String)>,
    /// The types and encodings of values that were too large to read, or whose size the server did not tell.
    skipped: Vec<(String, String)>,
    /// One of them has an RDB version that a node reads only with `rdb-version-check relaxed`.
    has_later_version: bool,
    /// One of them is a time series of a version whose rules a node cannot read.
    has_unknown_rule_form: bool,
}

impl Samples {
    /// Reads the value of a key if it is the first small one of its type and encoding, and reports it if it cannot be loaded.
    fn take(
        &mut self,
        client: &mut Client,
        key: &[u8],
        form: (String, String),
        report: &mut Report<'_>,
    ) -> Result<(), Trouble> {
        if self.forms.contains(&form) {
            return Ok(());
        }
        if !is_small(client, key)? {
            if !self.skipped.contains(&form) {
                self.skipped.push(form);
            }
            return Ok(());
        }
        let reply = client.raw(&[b"DUMP", key])?;
        let reply = client.accepted("DUMP", reply)?;
        // The key may have gone.
        let Some((&kind, value)) = reply.bytes().split_first() else { return Ok(()) };
        self.forms.push(form);
        self.has_unknown_rule_form |= series::loads_only_without_rules(kind, value);
        let open = |check| payload::open_with(reply.bytes(), false, check);
        if open(RdbVersionCheck::Relaxed).is_ok_and(|sealed| sealed.value(&LoadLimits::of(&Config::default())).is_ok())
        {
            self.has_later_version |= open(RdbVersionCheck::Strict).is_err();
        } else {
            let what = unsupported::describe(kind, value).unwrap_or_else(|| "stored in an unknown form".to_owned());
            let fault = format!("the key '{}' is {what}, which is not supported", printable(key));
            report.verdict(false, &format!("On {}, {fault}", client.name()));
        }
        Ok(())
    }
}

fn is_supported(kind: &str) -> bool {
    ValueKind::all().any(|known| known.type_name() == kind)
}

/// Sends a command for each key, and returns the replies.
fn ask_each(client: &mut Client, command: &[&[u8]], keys: &[Reply]) -> Result<Vec<Reply>, Trouble> {
    client.pipeline(&Vec::from_iter(keys.iter().map(|key| [command, &[key.bytes()]].concat())))
}

/// Asks for the type of every key, and names one key of each type that is not supported. Returns the number of time series.
fn check_types(
    client: &mut Client,
    facts: &Info,
    release: Release,
    samples: &mut Samples,
    report: &mut Report<'_>,
) -> Result<usize, Trouble> {
    // For each type: the number of keys, and the first of them.
    let mut types: BTreeMap<String, (usize, String)> = BTreeMap::new();
    let is_newer = release == Release::Newer;
    for (db, _) in facts.databases() {
        client.select(db)?;
        let mut cursor = "0".to_owned();
        loop {
            let reply = client.ask(&["SCAN", &cursor, "COUNT", SCAN_COUNT])?;
            let keys = reply.items().get(1).map_or(&[][..], Reply::items);
            let kinds = ask_each(client, &[b"TYPE"], keys)?;
            let encodings = if is_newer { ask_each(client, &[b"OBJECT", b"ENCODING"], keys)? } else { Vec::new() };
            for (number, (key, kind)) in keys.iter().zip(kinds).enumerate() {
                let kind = printable(client.accepted("TYPE", kind)?.bytes());
                types.entry(kind.clone()).or_insert_with(|| (0, printable(key.bytes()))).0 += 1;
                if is_newer && is_supported(&kind) || ModuleKind::named(kind.as_bytes()).is_some() {
                    let encoding = encodings.get(number).map(Reply::text).unwrap_or_default();
                    samples.take(client, key.bytes(), (kind, encoding), report)?;
                }
            }
            cursor = reply.items().first().map_or_else(|| "0".to_owned(), Reply::text);
            if cursor == "0" {
                break;
            }
        }
    }
    // These keys have gone since SCAN named them.
    types.remove("none");
    let series_count = types.get(ModuleKind::TimeSeries.info().name).map_or(0, |(count, _)| *count);
    let (name, mut supported) = (client.name(), Vec::new());
    for (kind, (keys_count, example)) in types {
        if is_supported(&kind) {
            supported.push(format!("{kind} ({keys_count})"));
        } else {
            let keys = count(keys_count, "key");
            report.verdict(false, &format!("{name} has {keys} of the unsupported type {kind}, such as '{example}'"));
        }
    }
    if !supported.is_empty() {
        report.verdict(true, &format!("{name} has keys of these supported types: {}.", supported.join(", ")));
    }
    for (kind, encoding) in samples.skipped.iter().filter(|form| !samples.forms.contains(form)) {
        // A key that has gone has no encoding.
        if is_newer && !encoding.is_empty() {
            let fault = "was read: each is too large, or MEMORY USAGE is refused";
            report.verdict(false, &format!("On {name}, no {kind} with the encoding {encoding} {fault}"));
        }
    }
    if samples.has_later_version {
        report
            .output
            .warning(&format!("{name} writes a later RDB version; start slotcore with rdb-version-check relaxed"));
    }
    Ok(series_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_after_the_tested_ones_are_newer() {
        for (program, version, expected) in [
            ("Redis", "6.2.14", Release::Tested),
            ("Redis", "8.8.3", Release::Tested),
            ("Redis", "8.10.0", Release::Newer),
            ("Valkey", "9.1.0", Release::Tested),
            ("Valkey", "10.0.0", Release::Newer),
            ("unknown", "", Release::Unknown),
        ] {
            assert_eq!(Release::of(program, version), expected, "{program} {version}");
        }
    }
}
