//! CLUSTER MIGRATION IMPORT on the target: a thread asks the source to begin the move (core 0).

use super::export::link_settings;
use super::link::{Peer, Report, TargetAttempt};
use super::{moment, state_mut};
use crate::base::hex::HexId;
use crate::cluster::migration::State;
use crate::runtime::features::{FirstHost, retired};

/// Sends the source CLUSTER MIGRATESLOTS for the request of this name.
pub(super) fn ask_source(host: &mut impl FirstHost, name: HexId) {
    let request = host.node().migrations.requests().find(|job| job.name == name);
    let Some((ranges, Some(source), Some(target))) = request.map(|job| (job.ranges.clone(), job.source, job.target))
    else {
        return;
    };
    let mut words = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"].map(str::to_owned).to_vec();
    words.extend(ranges.iter().flat_map(|(first, last)| [first.to_string(), last.to_string()]));
    words.extend(["NODE", target.as_str(), "NAME", name.as_str()].map(str::to_owned));
    let settings = link_settings(host, Peer::Source, source, &words);
    match settings.and_then(|settings| TargetAttempt::begin(settings, host.waker())) {
        Ok(attempt) => state_mut(host).requests.push((name, attempt)),
        Err(why) => fail(host, name, &why),
    }
}

/// Takes the answers of sources. Returns true if there were any.
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    let attempts = state_mut(host).requests.iter();
    let answers: Vec<_> = attempts.filter_map(|(name, attempt)| Some((*name, attempt.outcome()?))).collect();
    let has_answers = !answers.is_empty();
    for (name, answer) in answers {
        let ended = state_mut(host).requests.extract_if(.., |(other, _)| *other == name);
        let threads: Vec<_> = ended.map(|(_, attempt)| attempt.thread.retire()).collect();
        retired::join_later(host, threads);
        // A source that has agreed makes a connection of its own.
        if let Report::Refused(why) | Report::Failed(why) = answer {
            fail(host, name, &why);
        }
    }
    has_answers
}

fn fail(host: &mut impl FirstHost, name: HexId, why: &str) {
    let now = moment(host);
    host.node_mut().migrations.end_request(now, &name, State::Failed, why);
}
