//! The side of TLS that connects.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::{env, fmt};

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;

use super::ciphers::{self, Choice};
use super::files::{Files, Identity};
use super::trust::Trust;
use super::verifier::ServerVerifier;
use super::{Session, TlsError};
use crate::config::Config;

/// Makes sessions with servers. Clones are cheap, and only clones are equal.
#[derive(Clone)]
pub struct Connector {
    client: Arc<ClientConfig>,
    /// The name to send instead of the host's.
    sni: Option<Arc<str>>,
}

/// What redis-cli's options of the same names say. An empty text is an option that is not given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// A PEM file of CAs. Without this and `cacertdir`, the CAs of the system count.
    pub cacert: String,
    /// A folder of CAs, prepared with `openssl rehash`.
    pub cacertdir: String,
    /// A PEM file with the chain to show.
    pub cert: String,
    /// A PEM file with the key of `cert`, not encrypted.
    pub key: String,
    /// Whether to take any certificate from a server.
    pub insecure: bool,
    /// The server name to send.
    pub sni: String,
}

impl Connector {
    /// Reads the files. Relative names begin at the working directory. Errors: a file cannot be read or understood.
    pub fn load(options: &ConnectorOptions) -> Result<Connector, TlsError> {
        let mut files = Files::on_disk("");
        let uses_system = options.cacert.is_empty() && options.cacertdir.is_empty() && !options.insecure;
        let trust =
            if uses_system { system_trust(&mut files) } else { files.trust(&options.cacert, &options.cacertdir)? };
        let identity = match options.cert.as_str() {
            "" => None,
            cert => Some(files.identity(("tls-cert-file", cert), ("tls-key-file", &options.key), "", &trust)?),
        };
        let trust = (!options.insecure).then(|| Arc::new(trust));
        let connector = Connector::new(&ciphers::choose("", "", "")?, trust, identity.as_ref())?;
        Ok(Connector { sni: (!options.sni.is_empty()).then(|| options.sni.as_str().into()), ..connector })
    }

    /// Connects as a node with this configuration would, and reads only the files for that. It shows no certificate if
    /// none is configured. Unless `checks_server`, it takes any certificate. Errors: those of
    /// [`super::Credentials::load`] about these files and the ciphers.
    pub fn of_node(config: &Config, checks_server: bool) -> Result<Connector, TlsError> {
        let mut files = Files::on_disk(&config.dir);
        let trust = files.trust(&config.tls_ca_cert_file, &config.tls_ca_cert_dir)?;
        let identity = match files.client_identity(config, &trust)? {
            None if !config.tls_cert_file.is_empty() => Some(files.server_identity(config, &trust)?),
            client => client,
        };
        let choice = ciphers::choose(&config.tls_protocols, &config.tls_ciphers, &config.tls_ciphersuites)?;
        Connector::new(&choice, checks_server.then(|| Arc::new(trust)), identity.as_ref())
    }

    /// Without `trust` it takes any certificate.
    pub(super) fn new(
        choice: &Choice,
        trust: Option<Arc<Trust>>,
        identity: Option<&Identity>,
    ) -> Result<Connector, TlsError> {
        let builder = ClientConfig::builder_with_provider(choice.provider.clone())
            .with_protocol_versions(&choice.versions)
            .map_err(|error| TlsError::new("tls-protocols", error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(trust, &choice.provider)));
        let mut client = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.signer.clone()),
            None => builder.with_no_client_auth(),
        };
        // Links between nodes are few and last long.
        client.resumption = Resumption::disabled();
        Ok(Connector { client: Arc::new(client), sni: None })
    }

    /// Whether it shows a certificate to a server that asks for one.
    pub fn has_certificate(&self) -> bool {
        self.client.client_auth_cert_resolver.has_certs()
    }

    /// A session with the server at `host`. If `host` is a name, it is sent as SNI. It is never compared with the
    /// certificate.
    pub fn connect(&self, host: &str) -> Session {
        // rustls sends no SNI for an address.
        let name = ServerName::try_from(self.sni.as_deref().unwrap_or(host).to_owned());
        Session::client(self.client.clone(), name.unwrap_or(Ipv4Addr::UNSPECIFIED.into()))
    }
}

/// The CAs that OpenSSL trusts by default: those of the system's bundle file and of its folder. SSL_CERT_FILE replaces
/// the file, and SSL_CERT_DIR, a list with colons, the folder.
fn system_trust(files: &mut Files<'_>) -> Trust {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let file = env::var(openssl_probe::ENV_CERT_FILE).ok();
    let file = file.or_else(|| openssl_probe::probe().cert_file.as_deref().map(text));
    let folders: Vec<String> = match env::var(openssl_probe::ENV_CERT_DIR) {
        Ok(list) => list.split(':').filter(|folder| !folder.is_empty()).map(str::to_owned).collect(),
        Err(_) => openssl_probe::candidate_cert_dirs().map(text).collect(),
    };
    files.system_trust(file, &folders)
}

impl PartialEq for Connector {
    fn eq(&self, other: &Connector) -> bool {
        Arc::ptr_eq(&self.client, &other.client)
    }
}

impl Eq for Connector {}

impl fmt::Debug for Connector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Connector").finish_non_exhaustive()
    }
}
