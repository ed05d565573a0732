//! What a core logs and measures of single calls, and the thresholds from which it does.

use super::command_log::CommandLogs;
use super::hot_key_session::Session;
use super::latency::LatencyEvents;
use super::memory::{self, CHARGED_REPLY_BYTES_MIN, NOTED_REPLY_BYTES_MIN};
use super::slot_usage::SlotUsage;
use super::spec::Part;
use super::stall_watch::StallWatch;
use crate::config::Config;

/// What a core logs and measures of single calls.
pub struct Observations {
    /// What requests to this core's slots have cost, while this is measured.
    pub slot_usage: SlotUsage,
    pub command_logs: CommandLogs,
    /// The last session of HOTKEYS, until it is reset.
    pub(super) hot_keys: Option<Box<Session>>,
    pub latency: LatencyEvents,
    pub stall_watch: StallWatch,
    thresholds: Thresholds,
    /// Fetches the shares of INFO that all cores but the first so many have shown while they rest.
    resting_figures: Box<dyn Fn(usize) -> Part>,
}

/// What follows from the settings for each call.
#[derive(Default)]
pub struct Thresholds {
    /// Whether a limit of clients applies to a reply while it grows.
    pub limits_output: bool,
    /// Calls that take this long are reported: the lower threshold of the slow log and the latency monitor.
    pub slow_threshold_ns: u64,
    /// Calls with a reply of at least this size are observed (`execute::observe`). 0 while every call is measured.
    pub reply_bytes: usize,
    /// Requests of at least this size are logged.
    pub large_request_bytes: usize,
}

impl Observations {
    pub(super) fn new(resting_figures: Box<dyn Fn(usize) -> Part>) -> Observations {
        Observations {
            slot_usage: SlotUsage::default(),
            command_logs: CommandLogs::default(),
            hot_keys: None,
            latency: LatencyEvents::default(),
            stall_watch: StallWatch::default(),
            thresholds: Thresholds::default(),
            resting_figures,
        }
    }

    #[inline(always)]
    pub fn thresholds(&self) -> &Thresholds {
        &self.thresholds
    }

    /// The last session of HOTKEYS, until it is reset.
    pub fn hot_keys(&self) -> Option<&Session> {
        self.hot_keys.as_deref()
    }

    /// The shares of INFO that all cores but the first `working_count` have shown while they rest.
    pub fn resting_figures(&self, working_count: usize) -> Part {
        (self.resting_figures)(working_count)
    }

    /// Sets the thresholds above which a call or a request leaves the fast path, to be logged or measured.
    pub(super) fn update_thresholds(&mut self, config: &Config) {
        // Never reached, and small enough to be added to another size.
        const OFF: usize = usize::MAX / 4;
        let bytes = |setting: i64| usize::try_from(setting).map_or(OFF, |bytes| bytes.min(OFF));
        let measures_all =
            self.slot_usage.is_measured() || self.hot_keys().is_some_and(|session| session.ended.is_none());
        self.thresholds.slow_threshold_ns = slow_threshold_ns(config);
        self.stall_watch.configure(config);
        let charged_bytes = match memory::limits_clients(config) {
            true => CHARGED_REPLY_BYTES_MIN,
            false if memory::has_budget(config) => NOTED_REPLY_BYTES_MIN,
            false => OFF,
        };
        self.thresholds.limits_output =
            memory::limits_clients(config) || config.client_output_buffer_limit.normal.hard_bytes != 0;
        self.thresholds.reply_bytes =
            if measures_all { 0 } else { bytes(config.commandlog_reply_larger_than).min(charged_bytes) };
        self.thresholds.large_request_bytes = bytes(config.commandlog_request_larger_than);
    }
}

/// u64::MAX when neither the slow log nor the latency monitor wants anything.
fn slow_threshold_ns(config: &Config) -> u64 {
    let slow = u64::try_from(config.slowlog_log_slower_than).map_or(u64::MAX, |us| us.saturating_mul(1000));
    match config.latency_monitor_threshold {
        0 => slow,
        ms => slow.min(ms.saturating_mul(1_000_000)),
    }
}
