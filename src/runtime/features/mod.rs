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
pub mod key_moves;
pub mod loading;
pub mod migration;
mod pace;
pub mod relocation;
pub mod replication;
pub mod shutdown;
pub mod snapshots;
pub mod tls;
mod tracking;

use super::server::CoreServer;
use super::server::message::Message;
use aof::{files, recording};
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
    fn receive(_: &mut CoreServer, _from: CoreId, _: Self::Message) {}

    /// Does the periodic work, `hz` times a second.
    fn tick(_: &mut CoreServer) {}

    /// The time that `deadline_ms` has named may have come.
    fn time_out(_: &mut CoreServer) {}

    /// Does what has come and what is due, after the requests of a turn. Returns true if there was anything.
    fn attend(_: &mut CoreServer) -> bool {
        false
    }

    /// Does what must follow the work of all features.
    fn settle(_: &mut CoreServer) {}

    /// Reads the journal of this turn, which is emptied afterwards.
    fn end_turn(_: &mut CoreServer) {}

    /// A client of this core has gone.
    fn client_left(_: &mut CoreServer, _: &Client) {}

    /// Whether the next turn must follow at once.
    fn has_work(_: &CoreServer) -> bool {
        false
    }

    /// Whether the next turn must follow within a millisecond, even if nothing happens.
    fn naps(_: &CoreServer) -> bool {
        false
    }

    /// When `time_out` must be called, in monotonic milliseconds.
    fn deadline_ms(_: &CoreServer) -> Option<u64> {
        None
    }

    /// Does a slice of long work, after the replies of a turn have left. `is_asked` is true if new requests wait.
    fn work_between_turns(_: &mut CoreServer, _is_asked: bool) {}
}

/// Sends the messages of a feature. A message to the own core is handled at once.
pub trait Tell: Feature {
    fn wrap(message: Self::Message) -> FeatureMessage;

    fn tell(requests: &mut CoreServer, to: CoreId, message: Self::Message) {
        match to == requests.core.id {
            true => Self::receive(requests, to, message),
            false => requests.mesh.send(to, Message::Feature(Box::new(Self::wrap(message)))),
        }
    }

    fn tell_others(requests: &mut CoreServer, message: impl Fn() -> Self::Message) {
        requests.send_to_others(|| Message::Feature(Box::new(Self::wrap(message()))));
    }

    /// Tells the other cores first, and then this one.
    fn tell_all(requests: &mut CoreServer, message: impl Fn() -> Self::Message) {
        Self::tell_others(requests, &message);
        Self::receive(requests, requests.core.id, message());
    }
}

/// Makes the state and the messages of all features, and for each function of [`Feature`] one that calls them all.
macro_rules! features {
    ($($name:ident: $feature:ty,)*) => {
        /// One core's state of all features.
        #[derive(Default)]
        #[expect(dead_code, reason = "not every driver has a state")]
        pub struct Features {
            $(pub $name: $feature,)*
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

        $(impl Tell for $feature {
            fn wrap(message: Self::Message) -> FeatureMessage {
                FeatureMessage::$name(message)
            }
        })*

        pub fn receive(requests: &mut CoreServer, from: CoreId, message: FeatureMessage) {
            match message {
                $(FeatureMessage::$name(message) => <$feature>::receive(requests, from, message),)*
            }
        }

        pub fn tick(requests: &mut CoreServer) {
            $(<$feature>::tick(requests);)*
        }

        pub fn time_out(requests: &mut CoreServer) {
            $(<$feature>::time_out(requests);)*
        }

        #[inline]
        pub fn attend(requests: &mut CoreServer) -> bool {
            $(<$feature>::attend(requests))|*
        }

        #[inline]
        pub fn settle(requests: &mut CoreServer) {
            $(<$feature>::settle(requests);)*
        }

        #[inline]
        pub fn end_turn(requests: &mut CoreServer) {
            $(<$feature>::end_turn(requests);)*
        }

        pub fn client_left(requests: &mut CoreServer, client: &Client) {
            $(<$feature>::client_left(requests, client);)*
        }

        #[inline]
        pub fn has_work(requests: &CoreServer) -> bool {
            $(<$feature>::has_work(requests))||*
        }

        #[inline]
        pub fn naps(requests: &CoreServer) -> bool {
            $(<$feature>::naps(requests))||*
        }

        #[inline]
        pub fn deadline_ms(requests: &CoreServer) -> Option<u64> {
            [$(<$feature>::deadline_ms(requests),)*].into_iter().flatten().min()
        }

        #[inline]
        pub fn work_between_turns(requests: &mut CoreServer, is_asked: bool) {
            $(<$feature>::work_between_turns(requests, is_asked);)*
        }
    };
}

// In the order in which they have their turn.
features! {
    encryption: encryption::EncryptionDriver,
    certificates: certificates::CertificatesDriver,
    loading: loading::LoadingDriver,
    slow_scripts: super::server::standing::SlowScripts,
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
