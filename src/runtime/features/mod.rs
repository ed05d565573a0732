//! The features that work beside the requests, and what the turn loop knows about them.
//!
//! A feature has two parts. Its *machine* decides. It lives in the feature's folder below `runtime`, and has no socket,
//! thread, file or clock. Its *driver* is here. The driver gives the machine events and facts, and carries out its
//! actions.
//!
//! Machines do not know each other. Drivers call each other's public functions, and never see each other's state.
//!
//! A new feature needs a driver that implements [`Feature`], and one line in the table at the end of this file.

pub mod aof;
pub mod bus;
mod busy_script;
mod events;
pub mod host;
pub mod key_moves;
pub mod loading;
pub mod migration;
mod pace;
pub mod relocation;
pub mod replication;
pub mod replies;
mod retired;
pub mod shutdown;
pub mod snapshots;
pub mod tls;
mod tracking;

use aof::{files, recording};
use host::Host;
use tls::{certificates, encryption};

use crate::base::core_id::CoreId;
use crate::engine::client::Client;

/// One core's state of a feature, and what the core does for it. The functions are called in this order.
pub trait Feature: Default {
    /// What the cores tell each other about the feature.
    type Message;

    /// The memory that goes to the receiver with a message, if it is much. Only `INFO cores` shows it.
    fn counted_bytes(_: &Self::Message) -> i64 {
        0
    }

    /// Handles a message of a core, which may be this one.
    fn receive(_: &mut impl Host, _from: CoreId, _: Self::Message) {}

    /// Runs first in each tick, even with DEBUG PAUSE-CRON.
    fn begin_tick(_: &mut impl Host) {}

    /// Does the periodic work, `hz` times a second.
    fn tick(_: &mut impl Host) {}

    /// The time that `deadline_ms` has named may have come.
    fn time_out(_: &mut impl Host) {}

    /// Does what has come and what is due, after the requests of a turn. Returns true if there was anything.
    fn attend(_: &mut impl Host) -> bool {
        false
    }

    /// Does what must follow the work of all features.
    fn settle(_: &mut impl Host) {}

    /// Reads the journal of this turn, which is emptied afterwards.
    fn end_turn(_: &mut impl Host) {}

    /// A client of this core has gone.
    fn client_left(_: &mut impl Host, _: &Client) {}

    /// Whether the next turn must follow at once.
    fn has_work(_: &impl Host) -> bool {
        false
    }

    /// Whether the next turn must follow within a millisecond, even if nothing happens.
    fn naps(_: &impl Host) -> bool {
        false
    }

    /// When `time_out` must be called, in monotonic milliseconds.
    fn deadline_ms(_: &impl Host) -> Option<u64> {
        None
    }

    /// Does a slice of long work, after the replies of a turn have left. `is_asked` is true if new requests wait.
    fn work_between_turns(_: &mut impl Host, _is_asked: bool) {}
}

/// A feature that is in the table below. It has a state on each core, and sends messages to its peers on other cores.
pub trait Driver: Feature {
    fn of(features: &Features) -> &Self;

    fn of_mut(features: &mut Features) -> &mut Self;

    fn wrap(message: Self::Message) -> FeatureMessage;

    /// Sends a message to a core. A message to the own core is handled at once.
    fn send(host: &mut impl Host, to: CoreId, message: Self::Message) {
        match to == host.core().id {
            true => Self::receive(host, to, message),
            false => host.send(to, Self::wrap(message)),
        }
    }

    fn send_to_others(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        let (own, cores_count) = (host.core().id, host.core().facts.cores_count);
        for to in (0..cores_count).map(CoreId::new).filter(|core| *core != own) {
            host.send(to, Self::wrap(message()));
        }
    }

    /// Sends to the other cores first, and then to this one.
    fn send_to_all(host: &mut impl Host, message: impl Fn() -> Self::Message) {
        Self::send_to_others(host, &message);
        Self::receive(host, host.core().id, message());
    }
}

/// Makes the state and the messages of all features, and for each function of [`Feature`] one that calls them all.
macro_rules! features {
    ($($name:ident: $feature:ty,)*) => {
        /// One core's state of all features.
        #[derive(Default)]
        pub struct Features {
            $($name: $feature,)*
        }

        /// A message about one feature.
        #[expect(non_camel_case_types, reason = "a variant has the name of its feature")]
        pub enum FeatureMessage {
            $($name(<$feature as Feature>::Message),)*
        }

        impl FeatureMessage {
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
                &mut features.$name
            }

            fn wrap(message: Self::Message) -> FeatureMessage {
                FeatureMessage::$name(message)
            }
        })*

        pub fn receive(host: &mut impl Host, from: CoreId, message: FeatureMessage) {
            match message {
                $(FeatureMessage::$name(message) => <$feature>::receive(host, from, message),)*
            }
        }

        pub fn begin_tick(host: &mut impl Host) {
            $(<$feature>::begin_tick(host);)*
        }

        pub fn tick(host: &mut impl Host) {
            $(<$feature>::tick(host);)*
        }

        pub fn time_out(host: &mut impl Host) {
            $(<$feature>::time_out(host);)*
        }

        #[inline]
        pub fn attend(host: &mut impl Host) -> bool {
            $(<$feature>::attend(host))|*
        }

        #[inline]
        pub fn settle(host: &mut impl Host) {
            $(<$feature>::settle(host);)*
        }

        #[inline]
        pub fn end_turn(host: &mut impl Host) {
            $(<$feature>::end_turn(host);)*
        }

        pub fn client_left(host: &mut impl Host, client: &Client) {
            $(<$feature>::client_left(host, client);)*
        }

        #[inline]
        pub fn has_work(host: &impl Host) -> bool {
            $(<$feature>::has_work(host))||*
        }

        #[inline]
        pub fn naps(host: &impl Host) -> bool {
            $(<$feature>::naps(host))||*
        }

        #[inline]
        pub fn deadline_ms(host: &impl Host) -> Option<u64> {
            [$(<$feature>::deadline_ms(host),)*].into_iter().flatten().min()
        }

        #[inline]
        pub fn work_between_turns(host: &mut impl Host, is_asked: bool) {
            $(<$feature>::work_between_turns(host, is_asked);)*
        }
    };
}

// In the order in which they have their turn.
features! {
    retired: retired::RetiredDriver,
    encryption: encryption::EncryptionDriver,
    certificates: certificates::CertificatesDriver,
    loading: loading::LoadingDriver,
    busy_script: busy_script::BusyScriptDriver,
    snapshots: snapshots::SnapshotsDriver,
    files: files::FilesDriver,
    recording: recording::RecordingDriver,
    replication: replication::ReplicationDriver,
    shutdown: shutdown::ShutdownDriver,
    bus: bus::BusDriver,
    migration: migration::MigrationDriver,
    key_moves: key_moves::KeyMovesDriver,
    relocation: relocation::RelocationDriver,
    tracking: tracking::TrackingDriver,
}
