//! Begins and ends the sessions of HOTKEYS on one core. `hot_key_session` counts.

use super::core::Core;
use super::host::CpuTime;
use super::hot_key_session::{Options, Session};

fn process_cpu(core: &Core) -> CpuTime {
    core.node.as_ref().map_or_else(CpuTime::default, |node| node.host.cpu_times().process)
}

/// Whether a session runs.
pub fn is_active(core: &Core) -> bool {
    core.observed.hot_keys.as_ref().is_some_and(|session| session.ended.is_none())
}

/// Begins a session in place of the last one.
pub fn start(core: &mut Core, options: Options) {
    replace(core, Some(Session::new(options, core.time.clock.unix(), process_cpu(core))));
}

/// Replaces the session of this core, and returns the old one.
pub fn replace(core: &mut Core, session: Option<Session>) -> Option<Session> {
    let old = std::mem::replace(&mut core.observed.hot_keys, session.map(Box::new));
    core.observed.update_thresholds(&core.view.config);
    old.map(|old| *old)
}

/// Takes over what a core has counted that rests from now on.
pub fn add_counts(core: &mut Core, counted: Session) {
    if let Some(session) = &mut core.observed.hot_keys {
        session.add_counts(counted);
    }
}

/// Ends the session, and keeps its results. Returns false if none runs.
pub fn stop(core: &mut Core) -> bool {
    let (now, cpu) = (core.time.clock.unix(), process_cpu(core));
    let Some(session) = core.observed.hot_keys.as_mut().filter(|session| session.ended.is_none()) else { return false };
    (session.ended, session.process_cpu[1]) = (Some(now), cpu);
    core.observed.update_thresholds(&core.view.config);
    true
}

/// Ends the session if its DURATION is over. Called at each tick.
pub fn stop_if_due(core: &mut Core) {
    let Some(session) = core.observed.hot_keys.as_deref().filter(|session| session.ended.is_none()) else { return };
    if session.options.duration_s.is_some_and(|seconds| core.time.clock.unix().since(session.begun) >= seconds * 1000) {
        stop(core);
    }
}

/// A copy of this core's results so far.
pub fn results(core: &Core) -> Option<Session> {
    let mut session = core.observed.hot_keys.as_deref()?.clone();
    if session.ended.is_none() {
        session.process_cpu[1] = process_cpu(core);
    }
    Some(session)
}
