//! `tls-auto-reload-interval`: core 0 lets a thread read the files of certificates and keys again, and publishes them if
//! they have changed. Files that cannot be used leave the old ones in effect. Open connections keep their sessions.

use std::sync::mpsc::{Receiver, TryRecvError, channel};

use crate::config::Config;
use crate::engine::core::StateUpdate;
use crate::runtime::features::{Feature, FirstHost, Host, retired};
use crate::runtime::process::allocator;
use crate::runtime::process::threads;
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
    type Message = !;

    fn tick(host: &mut impl Host) {
        let Some(host) = &mut host.first() else { return };
        let (config, own) = (&host.core().view.config, host.state::<Self>());
        let interval_ms = u64::from(config.tls_auto_reload_interval) * 1000;
        let is_wanted = interval_ms > 0 && tls::is_wanted(config);
        if own.reading.is_some() {
            finish(host);
        } else if is_wanted && host.now_ms() >= own.begun_ms + interval_ms {
            begin(host);
        }
    }
}

fn begin(host: &mut impl Host) {
    host.state_mut::<CertificatesDriver>().begun_ms = host.now_ms();
    let ((sender, result), config) = (channel(), host.core().view.config.clone());
    let read = move || {
        _ = sender.send(Credentials::load(&config));
        drop((sender, config));
        allocator::figures()
    };
    match threads::spawn("certificates", read) {
        Ok(thread) => {
            retired::join_later(host, [thread]);
            let (config, old) = (host.core().view.config.clone(), host.core().view.credentials().clone());
            host.state_mut::<CertificatesDriver>().reading = Some(Reading { config, old, result });
        }
        Err(error) => tracing::warn!("Can't start the thread that reloads certificates: {error}"),
    }
}

fn finish(host: &mut impl FirstHost) {
    let Some(reading) = host.state_mut::<CertificatesDriver>().reading.take() else { return };
    match reading.result.try_recv() {
        Err(TryRecvError::Empty) => host.state_mut::<CertificatesDriver>().reading = Some(reading),
        // CONFIG SET has come in between, and may have read newer files.
        _ if reading.config != host.core().view.config
            || !reading.old.has_same_files(host.core().view.credentials()) => {}
        Ok(Ok(new)) if reading.old.has_same_files(&new) => {}
        Ok(Ok(new)) => {
            host.publish(vec![StateUpdate::Tls(new)], None);
            tracing::info!("TLS certificates and keys reloaded");
        }
        Ok(Err(error)) => tracing::warn!("TLS certificates and keys not reloaded: {error}"),
        Err(TryRecvError::Disconnected) => unreachable!("the thread sends its result, or ends the process"),
    }
}
