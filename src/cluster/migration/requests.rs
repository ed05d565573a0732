//! Moves that this node has asked a source for (CLUSTER MIGRATION IMPORT), until the source connects.
//!
//! A request is a [`Job`] beside the list of jobs: it hides no slots and gets no events. When the source establishes the
//! move under the same name, an ordinary job replaces it. A request that has failed or was cancelled stays to be shown.

use super::{End, Job, Jobs, Limits, Moment, State};
use crate::base::hex::HexId;
use crate::base::slot::Slot;

/// How many requests that are over are kept.
const ENDED_MAX: usize = 32;

impl Jobs {
    /// The requests, the latest first.
    pub fn requests(&self) -> impl Iterator<Item = &Job> {
        self.requests.iter()
    }

    pub fn begin_request(&mut self, now: Moment, name: HexId, ranges: Vec<(Slot, Slot)>, source: HexId, target: HexId) {
        let mut request = Job::new(name, End::Import, ranges, State::Connecting, now);
        (request.source, request.target) = (Some(source), Some(target));
        self.requests.push_front(request);
        let mut ended_count = 0;
        self.requests.retain(|request| {
            ended_count += usize::from(request.state.is_over());
            !request.state.is_over() || ended_count <= ENDED_MAX
        });
    }

    /// Ends a request as `Failed` or `Cancelled`, if it still waits for its source.
    pub fn end_request(&mut self, now: Moment, name: &HexId, state: State, message: &str) {
        if let Some(request) = self.requests.iter_mut().find(|job| job.name == *name && !job.state.is_over()) {
            message.clone_into(&mut request.message);
            request.end_as(now, state);
        }
    }

    /// Fails the requests whose source has not connected within `repl-timeout`.
    pub fn expire_requests(&mut self, now: Moment, limits: &Limits) {
        let late = self.requests.iter().filter(|job| !job.state.is_over() && job.is_silent(now, limits));
        for name in late.map(|job| job.name).collect::<Vec<_>>() {
            let message = "The source has not connected. Check CLUSTER MIGRATION STATUS on the source";
            self.end_request(now, &name, State::Failed, message);
        }
    }

    /// Removes the request for a move that its source begins, if there is one. Returns false if that request is over,
    /// so that the move must be refused.
    pub fn accept_requested(&mut self, name: &HexId) -> bool {
        self.requests.retain(|job| job.name != *name || job.state.is_over());
        !self.requests.iter().any(|job| job.name == *name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { silence_ms: 1000, pause_below_bytes: None, pause_ms: 1 };

    fn at(ms: u64) -> Moment {
        Moment { ms, unix_s: 0 }
    }

    #[test]
    fn only_a_request_that_still_waits_lets_its_source_in() {
        let names = b"abcd".map(|digit| HexId::parse(&[digit; 40]).unwrap());
        let [late, cancelled, waiting, unasked] = names;
        let mut jobs = Jobs::default();
        for (name, ms) in [(late, 0), (cancelled, 500), (waiting, 500)] {
            jobs.begin_request(at(ms), name, vec![(Slot::new(1), Slot::new(2))], HexId::ZEROS, HexId::ZEROS);
        }
        assert!(jobs.hidden_slots().is_empty());
        jobs.end_request(at(600), &cancelled, State::Cancelled, "");
        jobs.expire_requests(at(1001), &LIMITS);
        assert_eq!(
            [late, cancelled, waiting, unasked].map(|name| jobs.accept_requested(&name)),
            [false, false, true, true]
        );
        assert_eq!(jobs.requests().map(|job| job.state).collect::<Vec<_>>(), [State::Cancelled, State::Failed]);
    }
}
