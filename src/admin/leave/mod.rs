//! `slotcore leave`: takes the node of this machine out of its cluster for good, without losing a key.
//!
//! It sets `cluster-discovery-leaving` and waits. The coordinator of the cluster's discovery does the work: it moves the
//! node's slots, replaces it in its shard, and resets it. With `--statefulset` this is a pod's preStop hook, which
//! leaves only if the pod is being scaled away.

mod kubernetes;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ArgMatches;

use super::client::Credentials;
use super::discovery::{Access, LEAVING_DIRECTIVE, Logins, Peers, Profile, layout, obstacle};
use super::members::Member;
use super::output::{Output, count};
use super::{Failure, access, arguments, health, own_node};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// What to do if the node cannot leave.
const ADVICE: &str = "the node keeps its slots and data. If it is stopped now, keep its files and start it again: on \
                      Kubernetes, scale the StatefulSet back up";

/// Runs `slotcore leave`.
///
/// # Errors
/// The node does not answer, cannot leave, or has not left in time. It has lost nothing then.
pub fn run(given: &ArgMatches) -> Result<(), Failure> {
    let output = &mut Output::new();
    let limit = Duration::from_secs(given.get_one("timeout").copied().unwrap_or_default());
    let begun = Instant::now();
    if let Some(name) = given.get_one::<String>("statefulset")
        && !kubernetes::is_scaled_away(name).map_err(Failure::line)?
    {
        output.line("This pod is not being scaled away: its node stays in the cluster.");
        return Ok(());
    }
    let (mut node, credentials) = connect(given)?;
    if !has_left(&node) {
        if !Profile::ask(&mut node.client)?.resizes {
            return Err(Failure::line(format!(
                "{} needs cluster-discovery and cluster-discovery-resize yes to leave by itself; else move its slots \
                 away, and use 'slotcore cluster del-node'",
                node.name()
            )));
        }
        node.client.ask(&["CONFIG", "SET", LEAVING_DIRECTIVE, "yes"])?;
        output.begin("Leaving the cluster");
        wait(&mut node, &credentials, limit.saturating_sub(begun.elapsed()), output)?;
    }
    output.line(&format!("[OK] {} is part of no cluster, and can be stopped.", node.name()));
    Ok(())
}

/// Connects to the node of this machine, and returns how the other nodes are logged in to.
fn connect(given: &ArgMatches) -> Result<(Member, Credentials), Failure> {
    let mut config = health::own_configuration();
    let mut logins = Logins::new(&config);
    logins.refresh(None).map_err(Failure::line)?;
    let account = match given.contains_id("password") {
        true => arguments::account(given, None)?,
        false => health::accounts(given.get_one("user"), &config).map_err(Failure::line)?,
    };
    let (mut own_tls, mut others_tls) = (logins.own_tls, logins.others.tls);
    if let Some(options) = arguments::tls_options(given) {
        others_tls = access::connector(Some(&options), &config).map_err(Failure::line)?;
        own_tls.clone_from(&others_tls);
        if config.tls_port != 0 {
            config.port = config.tls_port;
        }
    }
    let own = Credentials { tls: own_tls, ..account.clone() };
    let node = Member::over(own_node::connect(&own_node::places(&config, config.dir.as_ref()), &own)?)?;
    Ok((node, Credentials { tls: others_tls, ..account }))
}

fn has_left(node: &Member) -> bool {
    node.view.settled().count() == 1 && node.myself().slots.is_empty()
}

fn wait(node: &mut Member, credentials: &Credentials, limit: Duration, output: &mut Output) -> Result<(), Failure> {
    let (begun, mut peers) = (Instant::now(), Peers::default());
    let access = Access { found: &BTreeMap::new(), credentials };
    loop {
        node.refresh()?;
        // The node's discovery clears the directive when it has finished what follows the reset.
        if has_left(node) && !Profile::ask(&mut node.client)?.is_leaving {
            return Ok(());
        }
        let survey = peers.survey(&node.view, access);
        let state = obstacle(&survey).unwrap_or_else(|| match node.myself().slots_count() {
            0 => "waiting until the other nodes no longer need this one".to_owned(),
            slots => format!("this node still serves {}", count(slots, "slot")),
        });
        let is_hopeless =
            !has_left(node) && survey.outage.is_none() && layout::check_remaining(survey.nodes.iter()).is_err();
        if is_hopeless || begun.elapsed() >= limit {
            return Err(Failure::Failed(vec![
                format!("{} has not left: {state}", node.name()),
                ADVICE.to_owned(),
                format!("while it runs, it goes on trying, until you send it CONFIG SET {LEAVING_DIRECTIVE} no"),
            ]));
        }
        output.progress(&state);
        std::thread::sleep(LOOK_INTERVAL);
    }
}
