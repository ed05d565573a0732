//! What a node says of itself: whether it serves reads, takes writes and may be promoted, and if not, why.
//!
//! `engine::verdict` finds it with the gate's own rules. INFO, the metrics and the probes show it, and the tools read it
//! from INFO.

use super::leadership::Condition;

/// One of the three things that a [`Verdict`] answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    Reads,
    Writes,
    Promotion,
}

impl Question {
    pub const ALL: [Question; 3] = [Question::Reads, Question::Writes, Question::Promotion];

    /// The field of INFO and the metric that are 1 for yes, and the field with the [`Reason::code`].
    pub const fn fields(self) -> [&'static str; 2] {
        match self {
            Question::Reads => ["serves_reads", "serves_reads_reason"],
            Question::Writes => ["takes_writes", "takes_writes_reason"],
            Question::Promotion => ["may_be_promoted", "may_be_promoted_reason"],
        }
    }

    /// The value of the metrics' label `question`.
    pub const fn name(self) -> &'static str {
        match self {
            Question::Reads => "reads",
            Question::Writes => "writes",
            Question::Promotion => "promotion",
        }
    }

    /// What the node does if the answer is yes, and what if it is no. Both continue a sentence about the node.
    pub const fn phrases(self) -> [&'static str; 2] {
        match self {
            Question::Reads => ["serves reads", "serves no reads"],
            Question::Writes => ["takes writes", "takes no writes"],
            Question::Promotion => ["may be promoted", "may not be promoted"],
        }
    }
}

/// What a [`Reason`] means for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// The answer is no, because of the node's role or settings. Nothing is wrong.
    Intended,
    /// The answer is no: requests are refused, or held without a limit.
    Outage,
    /// The answer is still yes, but some requests wait.
    Delay,
}

impl Impact {
    /// The value of the metrics' label `impact`.
    pub const fn name(self) -> &'static str {
        match self {
            Impact::Intended => "intended",
            Impact::Outage => "outage",
            Impact::Delay => "delay",
        }
    }
}

macro_rules! reasons {
    ($($name:ident, $code:literal, $impact:ident, $text:literal;)*) => {
        /// Why a node does not do something. Of several reasons, a verdict names the first of this list.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason {
            $(#[doc = $text] $name,)*
        }

        impl Reason {
            pub const ALL: &[Reason] = &[$(Reason::$name,)*];

            /// The word for it in INFO and in the metrics.
            pub const fn code(self) -> &'static str {
                match self {
                    $(Reason::$name => $code,)*
                }
            }

            pub const fn impact(self) -> Impact {
                match self {
                    $(Reason::$name => Impact::$impact,)*
                }
            }

            /// A clause for the operator, whose subject is the node.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Reason::$name => $text,)*
                }
            }
        }
    };
}

reasons! {
    Witness, "witness", Intended, "it is a witness, which has no data";
    Primary, "primary", Intended, "it is a primary";
    Replica, "replica", Intended, "it is a replica";
    Blocked, "blocked", Outage, "one of its cores is blocked";
    BusyScript, "busy-script", Outage, "it runs a slow script";
    Loading, "loading", Outage, "it is loading its data";
    ShuttingDown, "shutting-down", Outage, "it is shutting down";
    NoSlots, "no-slots", Intended, "its shard has no slots";
    NotInSync, "not-in-sync", Outage, "it is no member of the in-sync set of its shard";
    Unconfirmed, "unconfirmed", Outage, "no majority of its group has confirmed it";
    ClusterDown, "cluster-down", Outage, "its cluster is down";
    LinkDown, "link-down", Outage, "it has no link to its primary, and replica-serve-stale-data is off";
    SaveFailed, "save-failed", Outage, "its last snapshot has failed";
    AofFailed, "aof-failed", Outage, "it cannot write its append-only file";
    TooFewReplicas, "too-few-replicas", Outage, "it has fewer replicas than min-replicas-to-write";
    Paused, "paused", Outage, "CLIENT PAUSE is in force";
    Handover, "handover", Outage, "it is handing over to a replica, or shutting down";
    CutOff, "cut-off", Outage, "it is cut off from the other nodes or has a stuck core, so a replica may take over";
    OutOfMemory, "out-of-memory", Outage, "it has reached maxmemory, and can evict nothing";
    SlowDisk, "slow-disk", Outage, "its disk does not finish a write or an fsync";
    AwaitsSet, "awaits-set", Outage, "its replies wait for the in-sync set";
    Halted, "halted", Outage, "it has halted at a command that it cannot apply";
    NoData, "no-data", Outage, "it has no data of its shard";
    Unsynchronised, "unsynchronised", Outage, "it has not synchronised with its primary";
    Outdated, "outdated", Outage, "it has been without a link for too long";
    NoFailover, "no-failover", Intended, "its settings forbid a failover to it";
    Migration, "migration", Delay, "it holds requests for slots that are moving";
    SlowReplica, "slow-replica", Delay, "it slows writers down for a slow replica";
}

impl Reason {
    /// The reason with this [`Reason::code`].
    pub fn parse(code: &str) -> Option<Reason> {
        Reason::ALL.iter().copied().find(|reason| reason.code() == code)
    }

    /// Why a replica whose data are in this condition may not be promoted.
    pub fn of_condition(condition: Condition) -> Option<Reason> {
        match condition {
            Condition::Missing => Some(Reason::NoData),
            Condition::Loading => Some(Reason::Loading),
            Condition::Halted => Some(Reason::Halted),
            Condition::Unsynchronised => Some(Reason::Unsynchronised),
            Condition::Outdated => Some(Reason::Outdated),
            Condition::Current => None,
        }
    }
}

/// The answers to all [`Question`]s. The default is yes to each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict([Option<Reason>; 3]);

impl Verdict {
    /// Whether the answer is yes.
    pub fn allows(self, question: Question) -> bool {
        self.reason(question).is_none_or(|reason| reason.impact() == Impact::Delay)
    }

    /// Why the answer is no, or why requests wait.
    pub fn reason(self, question: Question) -> Option<Reason> {
        self.0[question as usize]
    }

    /// Adds reasons for one question.
    pub fn add(&mut self, question: Question, reasons: impl IntoIterator<Item = Reason>) {
        self.0[question as usize] = reasons.into_iter().chain(self.reason(question)).min();
    }

    /// Adds a reason for both reads and writes.
    pub fn add_to_requests(&mut self, reason: Reason) {
        self.add(Question::Reads, [reason]);
        self.add(Question::Writes, [reason]);
    }

    /// Adds the reasons of another core.
    pub fn merge(&mut self, other: Verdict) {
        Question::ALL.into_iter().for_each(|question| self.add(question, other.reason(question)));
    }

    /// The answer in words that continue a sentence about the node, such as "takes no writes: it is a replica".
    pub fn describe(self, question: Question) -> String {
        let [yes, no] = question.phrases();
        match self.reason(question) {
            None => yes.to_owned(),
            Some(reason) if self.allows(question) => format!("{yes}, but {}", reason.text()),
            Some(reason) => format!("{no}: {}", reason.text()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_never_hides_a_reason_that_says_no() {
        assert!(Reason::ALL.is_sorted_by_key(|reason| reason.impact() == Impact::Delay));
        let mut verdict = Verdict::default();
        verdict.add(Question::Writes, [Reason::SlowReplica]);
        assert!(verdict.allows(Question::Writes));
        verdict.add_to_requests(Reason::Paused);
        assert_eq!(verdict.describe(Question::Writes), "takes no writes: CLIENT PAUSE is in force");
        assert!(!verdict.allows(Question::Reads) && verdict.allows(Question::Promotion));
    }

    #[test]
    fn the_manual_explains_every_reason() {
        let page = include_str!("../../docs/guides/monitoring.md");
        for reason in Reason::ALL {
            assert_eq!(Reason::parse(reason.code()), Some(*reason));
            assert!(page.contains(&format!("`{}`", reason.code())), "{reason:?}");
        }
    }
}
