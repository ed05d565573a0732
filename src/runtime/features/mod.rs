//! The features that work beside the requests, and the hooks through which the turn loop runs them.
//!
//! A feature has two parts. Its *machine* decides. It lives outside of `runtime`, and has no socket, thread, file or
//! clock. Its *driver* is in a folder here, with the feature's sockets and threads. The driver gives the machine events
//! and facts, and carries out its actions.
//!
//! A driver is a set of functions over a [`Host`], which gives it the core's data, its own state and a list of services.
//! A function that needs the node's state takes a [`FirstHost`] instead, which exists only on core 0.
//!
//! Drivers have an order, which `tests/structure/drivers.rs` states. A driver may call those below it. It reaches those
//! above it only through `events`, and never sees another's state. `disk`, `replies` and `retired` serve all.
//!
//! A feature that is not in use sleeps ([`Feature::is_idle`]), and a pass of the loop skips its hooks.
//!
//! A new feature needs a driver that implements [`Feature`], a line in the table at the end of this file, and a place
//! in the order. Its long work is a job in `server::background`.

pub mod aof;
pub mod bus;
pub mod busy_script;
pub mod data_dir;
pub mod defragmentation;
pub mod disk;
mod events;
pub mod group;
pub mod host;
pub mod key_moves;
pub mod loading;
mod long_reads;
pub mod metrics;
pub mod migration;
pub mod packing;
pub mod relocation;
pub mod replication;
pub mod replies;
mod retired;
pub mod scaling;
pub mod search;
pub mod shutdown;
pub mod snapshots;
pub mod tls;

use aof::{manager, writer};
use host::{FirstHost, Host};
use tls::{certificates, encryption};

use crate::base::assertions::test_assert;
use crate::base::core_id::CoreId;
use crate::engine::client::Client;
use crate::runtime::io::backend::{Backend, Operation};

/// One core's state of a feature, and its hooks. Those from `begin_turn` to `after_turn` run in that order in
/// each pass of the loop.
pub trait Feature: Default {
    /// What the cores send each other about the feature.
    type Message;

    /// The memory that goes to the receiver with a message, if it is much. Only `INFO cores` shows it.
    fn counted_bytes(_: &Self::Message) -> i64 {
        0
    }

    /// The bytes that a message counts against the limit of its queue, if clients can cause such messages without end.
    fn queued_bytes(_: &Self::Message) -> usize {
        0
    }

    /// Handles a message of a core, which may be this one.
    fn receive(_: &mut impl Host, _from: CoreId, _: Self::Message) {}

    /// Handles a completion, if the operation is one of this feature. `result` is a number of bytes, or a negated error
    /// number.
    fn on_completion(_: &mut impl Host, _: &mut dyn Backend, _: Operation, _result: i32) {}

    /// Handles SIGINT or SIGTERM (core 0).
    fn on_signal(_: &mut impl Host, _is_interrupt: bool) {}

    /// Runs first in each tick, even with DEBUG PAUSE-CRON.
    fn begin_tick(_: &mut impl Host) {}

    /// Does the periodic work, `hz` times a second.
    fn tick(_: &mut impl Host) {}

    /// Whether a resting core must go on ticking. It does so anyway for some seconds after each message.
    fn needs_ticks(_: &impl Host) -> bool {
        false
    }

    /// Runs when a resting core stops ticking, and first when it wakes again.
    fn set_ticking(_: &mut impl Host, _is_ticking: bool) {}

    /// Handles the timer of `deadline_ms`. It may fire for another deadline.
    fn time_out(_: &mut impl Host) {}

    /// Forgets a client of this core that has gone.
    fn client_left(_: &mut impl Host, _: &Client) {}

    /// Whether nothing must be received from the client with this index.
    fn pauses_receiving(_: &impl Host, _index: u32) -> bool {
        false
    }

    /// How many sockets of this feature count against `maxclients` (core 0).
    fn sockets_count(_: &impl Host) -> u32 {
        0
    }

    /// Whether the hooks from `begin_turn` to `after_turn` have nothing to do, and nothing to report. Each tick asks this.
    /// If so, the feature sleeps: these hooks are skipped until its state is borrowed mutably, or a state update comes. So
    /// the answer may depend only on that state and on the core's view, which test builds assert in every pass.
    fn is_idle(_: &impl Host) -> bool {
        false
    }

    /// Runs when the clock of a turn is set, before any message or request.
    fn begin_turn(_: &mut impl Host) {}

    /// Does the work that is due, after the requests of a turn. Returns true if there was any.
    fn poll(_: &mut impl Host) -> bool {
        false
    }

    /// Does what must follow the `poll` of all features.
    fn after_poll(_: &mut impl Host) {}

    /// Reads the journal of this turn.
    fn end_turn(_: &mut impl Host) {}

    /// Starts to write the journal of this turn, and empties it. No reply or message of the turn has left yet.
    fn write_journal(_: &mut impl Host, _: &mut dyn Backend) {}

    /// Sends what the feature's sockets have collected, and starts the operations that they wait for.
    fn submit(_: &mut impl Host, _: &mut dyn Backend) {}

    /// Whether the next turn must follow at once.
    fn has_work(_: &impl Host) -> bool {
        false
    }

    /// Whether the next turn must follow within a millisecond, even if nothing happens.
    fn needs_short_timer(_: &impl Host) -> bool {
        false
    }

    /// Whether the next turn must follow when the sends of this one have completed.
    fn has_more_output(_: &impl Host) -> bool {
        false
    }

    /// When `time_out` must be called, in monotonic milliseconds.
    fn deadline_ms(_: &impl Host) -> Option<u64> {
        None
    }

    /// Runs when the replies of a turn have left, before the background jobs.
    fn after_turn(_: &mut impl Host) {}

    /// Runs after the core's last turn. From then on, only the completions of the disk reach `on_completion`.
    fn begin_stop(_: &mut impl Host, _: &mut dyn Backend) {}

    /// Whether the core must not stop yet. Until it may, `poll_stop` follows each wait.
    fn delays_stop(_: &impl Host) -> bool {
        false
    }

    fn poll_stop(_: &mut impl Host, _: &mut dyn Backend) {}

    /// Ends the feature, before the core sends its last replies.
    fn stop(_: &mut impl Host) {}

    /// Does what must follow the `stop` of all features.
    fn after_stop(_: &mut impl Host) {}
}

/// A feature that is in the table below. It has a state on each core, and sends messages to its peers on other cores.
pub trait Driver: Feature {
    fn of(features: &Features) -> &Self;

    fn of_mut(features: &mut Features) -> &mut Self;

    fn wrap(message: Self::Message) -> FeatureMessage;

    /// Sends a message to a core. A message to the own core is handled at once.
    fn send(host: &mut impl Host, to: CoreId, message: Self::Message) {
        match to == host.core().view.id {
            true => Self::receive(host, to, message),
            false => host.send(to, Self::wrap(message)),
        }
    }

    /// Like [`Driver::send`], for a message that must follow what this core has recorded.
    fn send_in_order(host: &mut impl Host, to: CoreId, message: Self::Message) {
        match to == host.core().view.id && !host.core().view.are_slots_spread() {
            true => Self::receive(host, to, message),
            false => host.send_in_order(to, Self::wrap(message)),
        }
    }

    /// Sends a message to all cores, behind the requests that this core has sent to each of them.
    fn send_behind_requests(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        if !host.core().view.are_slots_spread() {
            return Self::send_to_all(host, message);
        }
        let cores = (0..host.core().view.facts.cores_count).map(CoreId::new);
        host.multicast(cores.map(|to| (to, Self::wrap(message()))).collect());
    }

    fn send_to_others(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        let (own, cores_count) = (host.core().view.id, host.core().view.facts.cores_count);
        for to in (0..cores_count).map(CoreId::new).filter(|core| *core != own) {
            host.send(to, Self::wrap(message()));
        }
    }

    /// Like [`Driver::send_to_all`], without the resting cores.
    fn send_to_working(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        host.announce(|| Self::wrap(message()));
        Self::receive(host, host.core().view.id, message());
    }

    /// Sends to the other cores first, and then to this one.
    fn send_to_all(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        Self::send_to_others(host, &message);
        Self::receive(host, host.core().view.id, message());
    }
}

/// Makes the state and the messages of all features, and for each function of [`Feature`] one that calls them all.
macro_rules! features {
    ($($name:ident: $feature:ty,)*) => {
        /// One core's state of all features.
        #[derive(Default)]
        pub struct Features {
            $($name: $feature,)*
            /// A bit for each feature that sleeps, by its [`Number`].
            asleep: u32,
        }

        /// The place of a feature in the table.
        #[expect(non_camel_case_types, reason = "a variant has the name of its feature")]
        enum Number {
            $($name,)*
        }

        #[inline(always)]
        fn is_awake(host: &impl Host, number: Number) -> bool {
            host.parts().1.asleep & 1 << number as u32 == 0
        }

        /// Wakes all features, because the core's view has changed.
        pub fn wake_all(host: &mut impl Host) {
            host.parts_mut().1.asleep = 0;
        }

        /// A message about one feature.
        #[expect(non_camel_case_types, reason = "a variant has the name of its feature")]
        pub enum FeatureMessage {
            $($name(<$feature as Feature>::Message),)*
        }

        impl FeatureMessage {
            pub fn queued_bytes(&self) -> usize {
                match self {
                    $(FeatureMessage::$name(message) => <$feature>::queued_bytes(message),)*
                }
            }

            pub fn counted_bytes(&self) -> i64 {
                match self {
                    $(FeatureMessage::$name(message) => <$feature>::counted_bytes(message),)*
                }
            }
        }

        $(impl Driver for $feature {
            #[inline]
            fn of(features: &Features) -> &Self {
                &features.$name
            }

            #[inline]
            fn of_mut(features: &mut Features) -> &mut Self {
                features.asleep &= !(1 << Number::$name as u32);
                &mut features.$name
            }

            #[allow(unreachable_code, reason = "a feature without messages has the never type")]
            fn wrap(message: Self::Message) -> FeatureMessage {
                FeatureMessage::$name(message)
            }
        })*

        #[allow(unreachable_code, reason = "a feature without messages has the never type")]
        pub fn receive(host: &mut impl Host, from: CoreId, message: FeatureMessage) {
            match message {
                $(FeatureMessage::$name(message) => <$feature>::receive(host, from, message),)*
            }
        }

        pub fn on_completion(host: &mut impl Host, backend: &mut dyn Backend, operation: Operation, result: i32) {
            $(<$feature>::on_completion(host, backend, operation, result);)*
        }

        pub fn on_signal(host: &mut impl Host, is_interrupt: bool) {
            $(<$feature>::on_signal(host, is_interrupt);)*
        }

        pub fn begin_tick(host: &mut impl Host) {
            $(<$feature>::begin_tick(host);)*
        }

        pub fn tick(host: &mut impl Host) {
            $(<$feature>::tick(host);)*
            host.parts_mut().1.asleep = $(u32::from(<$feature>::is_idle(host)) << Number::$name as u32)|*;
        }

        pub fn needs_ticks(host: &impl Host) -> bool {
            $(<$feature>::needs_ticks(host))||*
        }

        pub fn set_ticking(host: &mut impl Host, is_ticking: bool) {
            $(<$feature>::set_ticking(host, is_ticking);)*
        }

        pub fn time_out(host: &mut impl Host) {
            $(<$feature>::time_out(host);)*
        }

        pub fn pauses_receiving(host: &impl Host, index: u32) -> bool {
            $(<$feature>::pauses_receiving(host, index))||*
        }

        pub fn sockets_count(host: &impl Host) -> u32 {
            0 $(+ <$feature>::sockets_count(host))*
        }

        #[inline(always)]
        pub fn begin_turn(host: &mut impl Host) {
            $(if is_awake(host, Number::$name) {
                <$feature>::begin_turn(host);
            })*
        }

        #[inline(always)]
        pub fn poll(host: &mut impl Host) -> bool {
            $((is_awake(host, Number::$name) && <$feature>::poll(host)))|*
        }

        #[inline(always)]
        pub fn after_poll(host: &mut impl Host) {
            $(if is_awake(host, Number::$name) {
                <$feature>::after_poll(host);
            })*
        }

        #[inline(always)]
        pub fn end_turn(host: &mut impl Host) {
            $(if is_awake(host, Number::$name) {
                <$feature>::end_turn(host);
            })*
        }

        #[inline(always)]
        pub fn write_journal(host: &mut impl Host, backend: &mut dyn Backend) {
            $(if is_awake(host, Number::$name) {
                <$feature>::write_journal(host, backend);
            })*
        }

        #[inline(always)]
        pub fn submit(host: &mut impl Host, backend: &mut dyn Backend) {
            $(if is_awake(host, Number::$name) {
                <$feature>::submit(host, backend);
            })*
        }

        pub fn client_left(host: &mut impl Host, client: &Client) {
            $(<$feature>::client_left(host, client);)*
        }

        #[inline(always)]
        pub fn has_work(host: &impl Host) -> bool {
            $(test_assert!(
                is_awake(host, Number::$name) || <$feature>::is_idle(host),
                "the feature {} sleeps, and is not idle",
                stringify!($name)
            );)*
            $(is_awake(host, Number::$name) && <$feature>::has_work(host))||*
        }

        #[inline(always)]
        pub fn needs_short_timer(host: &impl Host) -> bool {
            $(is_awake(host, Number::$name) && <$feature>::needs_short_timer(host))||*
        }

        #[inline(always)]
        pub fn has_more_output(host: &impl Host) -> bool {
            $(is_awake(host, Number::$name) && <$feature>::has_more_output(host))||*
        }

        #[inline(always)]
        pub fn deadline_ms(host: &impl Host) -> Option<u64> {
            let mut first_ms = None;
            $(if is_awake(host, Number::$name) && let Some(own_ms) = <$feature>::deadline_ms(host) {
                first_ms = Some(first_ms.map_or(own_ms, |other_ms| own_ms.min(other_ms)));
            })*
            first_ms
        }

        #[inline(always)]
        pub fn after_turn(host: &mut impl Host) {
            $(if is_awake(host, Number::$name) {
                <$feature>::after_turn(host);
            })*
        }

        pub fn begin_stop(host: &mut impl Host, backend: &mut dyn Backend) {
            $(<$feature>::begin_stop(host, backend);)*
        }

        pub fn delays_stop(host: &impl Host) -> bool {
            $(<$feature>::delays_stop(host))||*
        }

        pub fn poll_stop(host: &mut impl Host, backend: &mut dyn Backend) {
            $(<$feature>::poll_stop(host, backend);)*
        }

        pub fn stop(host: &mut impl Host) {
            $(<$feature>::stop(host);)*
            $(<$feature>::after_stop(host);)*
        }
    };
}

// In the order in which they have their turn.
features! {
    retired: retired::RetiredDriver,
    disk: disk::DiskDriver,
    encryption: encryption::EncryptionDriver,
    certificates: certificates::CertificatesDriver,
    loading: loading::LoadingDriver,
    busy_script: busy_script::BusyScriptDriver,
    snapshots: snapshots::SnapshotsDriver,
    aof_manager: manager::ManagerDriver,
    aof_writer: writer::WriterDriver,
    replication: replication::ReplicationDriver,
    shutdown: shutdown::ShutdownDriver,
    bus: bus::BusDriver,
    group: group::GroupDriver,
    migration: migration::MigrationDriver,
    key_moves: key_moves::KeyMovesDriver,
    search: search::SearchDriver,
    long_reads: long_reads::LongReadsDriver,
    scaling: scaling::ScalingDriver,
    relocation: relocation::RelocationDriver,
    defragmentation: defragmentation::DefragDriver,
    packing: packing::PackingDriver,
    metrics: metrics::MetricsDriver,
    // Last, because its `end_turn` may end the recording.
    aof_relay: aof::relay::RelayDriver,
}
