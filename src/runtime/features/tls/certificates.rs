//! `tls-auto-reload-interval`: core 0 lets a thread read the files of certificates and keys again, and publishes them if
//! they have changed. Files that cannot be used leave the old ones in effect. Open connections keep their sessions.

use std::sync::mpsc::{Receiver, TryRecvError, channel};

use crate::config::Config;
use crate::engine::core::Publication;
use crate::runtime::features::Feature;
use crate::runtime::features::snapshots::snapshot_file::Retired;
use crate::runtime::process::allocator;
use crate::runtime::process::threads;
use crate::runtime::server::CoreServer;
use crate::tls::{self, Credentials, TlsError};

/// Core 0's state.
#[derive(Default)]
pub struct CertificatesDriver {
    /// When the last reading began, in monotonic milliseconds.
    begun_ms: u64,
    reading: Option<Reading>,
}

/// A thread that reads the files.
struct Reading {
    /// The settings and the credentials that were in effect when it began.
    config: Box<Config>,
    old: Credentials,
    result: Receiver<Result<Credentials, TlsError>>,
}

impl Feature for CertificatesDriver {
    type Message = std::convert::Infallible;

    fn tick(requests: &mut CoreServer) {
        let (config, own) = (&requests.core.config, &requests.features.certificates);
        let interval_ms = u64::from(config.tls_auto_reload_interval) * 1000;
        let is_wanted = interval_ms > 0 && requests.core.node.is_some() && tls::is_wanted(config);
        if own.reading.is_some() {
            finish(requests);
        } else if is_wanted && requests.now_ms() >= own.begun_ms + interval_ms {
            begin(requests);
        }
    }
}

fn begin(requests: &mut CoreServer) {
    requests.features.certificates.begun_ms = requests.now_ms();
    let ((sender, result), config) = (channel(), requests.core.config.clone());
    let read = move || {
        _ = sender.send(Credentials::load(&config));
        drop((sender, config));
        allocator::figures()
    };
    match threads::spawn("certificates", read) {
        Ok(thread) => {
            requests.retired_threads.push(Retired::of(thread));
            let (config, old) = (requests.core.config.clone(), requests.core.credentials().clone());
            requests.features.certificates.reading = Some(Reading { config, old, result });
        }
        Err(error) => tracing::warn!("Can't start the thread that reloads certificates: {error}"),
    }
}

fn finish(requests: &mut CoreServer) {
    let Some(reading) = requests.features.certificates.reading.take() else { return };
    match reading.result.try_recv() {
        Err(TryRecvError::Empty) => requests.features.certificates.reading = Some(reading),
        // CONFIG SET has come in between, and may have read newer files.
        _ if reading.config != requests.core.config || !reading.old.has_same_files(requests.core.credentials()) => {}
        Ok(Ok(new)) if reading.old.has_same_files(&new) => {}
        Ok(Ok(new)) => {
            requests.publish(vec![Publication::Tls(new)], None);
            tracing::info!("TLS certificates and keys reloaded");
        }
        Ok(Err(error)) => tracing::warn!("TLS certificates and keys not reloaded: {error}"),
        Err(TryRecvError::Disconnected) => unreachable!("the thread sends its result, or ends the process"),
    }
}
