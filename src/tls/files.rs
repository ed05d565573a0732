//! Reads the files that the `tls-*` directives name, and makes of them our identities and the CAs that we trust.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::certificate::{Certificate, CertificateFacts};
use super::trust::Trust;
use super::{TlsError, key, now_s, pem};
use crate::base::folder::reason;
use crate::base::sorting::CompactSort;
use crate::base::text;
use crate::config::Config;

/// Far more than all public CAs in one file. It ends the reading of something like `/dev/zero`.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// A directive, and the name of a file that is its value.
pub type Named<'a> = (&'static str, &'a str);

/// Where files come from, and the digest of all that were read.
pub struct Files<'a> {
    /// What relative names begin at.
    folder: &'a Path,
    /// Names and contents that stand for the file system.
    memory: Option<&'a [(&'a str, &'a [u8])]>,
    digest: Context,
}

/// A chain of our own with its private key.
#[derive(Clone)]
pub struct Identity {
    pub signer: Arc<SingleCertAndKey>,
    pub facts: CertificateFacts,
}

impl<'a> Files<'a> {
    /// Reads from the file system. Relative names begin at `folder`.
    pub fn on_disk(folder: &'a str) -> Files<'a> {
        Files { folder: Path::new(folder), memory: None, digest: Context::new(&SHA256) }
    }

    /// Reads only from `files`, which are names and contents.
    pub fn in_memory(files: &'a [(&'a str, &'a [u8])]) -> Files<'a> {
        Files { memory: Some(files), ..Files::on_disk("") }
    }

    /// The SHA-256 of all that was read.
    pub fn digest(self) -> Vec<u8> {
        self.digest.finish().as_ref().to_vec()
    }

    /// Loads a chain and its key. `trust` supplies intermediate CAs if the file has only one certificate.
    /// Errors: a file cannot be read or understood, or the key belongs to another certificate.
    pub fn identity(
        &mut self,
        chain: Named<'_>,
        key: Named<'_>,
        passphrase: &str,
        trust: &Trust,
    ) -> Result<Identity, TlsError> {
        let bad_chain = |why: &str| TlsError::new(chain.0, format!("Failed to load certificate: {}: {why}", chain.1));
        let bad_key = |why: &str| TlsError::new(key.0, format!("Failed to load private key: {}: {why}", key.1));
        let mut chain = pem::certificates(&self.read(chain.1).map_err(|why| bad_chain(&why))?).map_err(bad_chain)?;
        let parsed: Option<Vec<_>> = chain.iter().map(|der| Certificate::parse(der)).collect();
        let own = parsed.and_then(|all| all.into_iter().next()).ok_or_else(|| bad_chain("a certificate is damaged"))?;
        let key = key::load(&self.read(key.1).map_err(|why| bad_key(&why))?, passphrase).map_err(bad_key)?;
        if key.public_key().is_none_or(|public| public.as_ref() != own.public_key) {
            return Err(bad_key("the key does not match the certificate"));
        }
        let facts = own.facts();
        if chain.len() == 1 {
            trust.complete(&mut chain, now_s());
        }
        Ok(Identity { signer: Arc::new(CertifiedKey::new(chain, key).into()), facts })
    }

    /// [`Files::identity`] of `tls-cert-file`.
    pub fn server_identity(&mut self, config: &Config, trust: &Trust) -> Result<Identity, TlsError> {
        let (chain, key) = (&config.tls_cert_file, &config.tls_key_file);
        self.identity(("tls-cert-file", chain), ("tls-key-file", key), &config.tls_key_file_pass, trust)
    }

    /// [`Files::identity`] of `tls-client-cert-file`. Half a pair is none, as in Redis: CONFIG SET may bring the other
    /// half next.
    pub fn client_identity(&mut self, config: &Config, trust: &Trust) -> Result<Option<Identity>, TlsError> {
        let (chain, key) = (&config.tls_client_cert_file, &config.tls_client_key_file);
        if chain.is_empty() || key.is_empty() {
            return Ok(None);
        }
        let passphrase = &config.tls_client_key_file_pass;
        self.identity(("tls-client-cert-file", chain), ("tls-client-key-file", key), passphrase, trust).map(Some)
    }

    /// Loads the CAs of `file` and `folder`, of which each may be empty. As in OpenSSL, only those files of the folder
    /// count that have a name from `openssl rehash`. Errors: something cannot be read or understood.
    pub fn trust(&mut self, file: &str, folder: &str) -> Result<Trust, TlsError> {
        let bad = |directive, name: &str, why: &str| {
            TlsError::new(directive, format!("Failed to configure CA certificate(s) file/directory: {name}: {why}"))
        };
        let mut trust = Trust::default();
        if !file.is_empty() {
            self.add_to(&mut trust, file).map_err(|why| bad("tls-ca-cert-file", file, &why))?;
        }
        if !folder.is_empty() {
            for name in self.hashed_names(folder).map_err(|error| bad("tls-ca-cert-dir", folder, &reason(&error)))? {
                self.add_to(&mut trust, &name).map_err(|why| bad("tls-ca-cert-dir", &name, &why))?;
            }
        }
        Ok(trust)
    }

    /// Loads the CAs of the system from a bundle `file` and from `folders`. Like OpenSSL, it skips files and
    /// certificates that it cannot read: one of hundreds must not make all others useless.
    pub fn system_trust(&mut self, file: Option<String>, folders: &[String]) -> Trust {
        let in_folders: Vec<_> = folders.iter().flat_map(|folder| self.hashed_names(folder)).flatten().collect();
        let contents = file.into_iter().chain(in_folders).flat_map(|name| self.read(&name));
        let mut certificates: Vec<_> = contents.flat_map(|contents| pem::certificates(&contents)).flatten().collect();
        // The bundle and the folder usually have the same CAs.
        certificates.compact_sort_by(|one, other| one.as_ref().cmp(other.as_ref()));
        certificates.dedup();
        let mut trust = Trust::default();
        certificates.into_iter().for_each(|der| _ = trust.add(der));
        trust
    }

    /// Checks that `name` has DH parameters. No cipher of ours uses them. Errors: it has none, or cannot be read.
    pub fn check_dh_parameters(&mut self, name: &str) -> Result<(), TlsError> {
        let bad = |reason| TlsError::new("tls-dh-params-file", reason);
        let file = self.read(name).map_err(|why| bad(format!("Failed to load {name}: {why}")))?;
        match pem::sections(&file) {
            Ok(sections) if sections.iter().any(|section| section.label.ends_with("DH PARAMETERS")) => Ok(()),
            _ => Err(bad(format!("{name}: failed to read DH params."))),
        }
    }

    fn add_to(&mut self, trust: &mut Trust, name: &str) -> Result<(), String> {
        Ok(pem::certificates(&self.read(name)?)?.into_iter().try_for_each(|der| trust.add(der))?)
    }

    /// The files of `folder` with names like `5ed36f99.0`, sorted. A link that leads nowhere is left out.
    fn hashed_names(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.folder.join(folder))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some((hash, number)) = name.split_once('.') else { continue };
            let is_hash = hash.len() == 8 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            if is_hash && number.parse::<u32>().is_ok() && entry.path().exists() {
                names.push(format!("{folder}/{name}"));
            }
        }
        names.compact_sort();
        Ok(names)
    }

    /// The file's text in UTF-8.
    fn read(&mut self, name: &str) -> Result<Vec<u8>, String> {
        let contents = match self.memory {
            Some(files) => files.iter().find(|file| file.0 == name).ok_or("no such file")?.1.to_vec(),
            None => text::read_bytes(&self.folder.join(name), MAX_FILE_BYTES).map_err(|error| reason(&error))?,
        };
        self.digest.update(&contents.len().to_be_bytes());
        self.digest.update(&contents);
        // NUL bytes do no harm beside a block of PEM.
        let has_block = memchr::memmem::find(&contents, b"-----BEGIN").is_some();
        let text = if has_block { text::to_utf8(&contents) } else { text::decode(&contents) };
        Ok(text.map_err(|reason| format!("not in PEM format: {reason}"))?.into_owned())
    }
}
