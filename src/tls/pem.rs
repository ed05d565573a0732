//! The sections of a PEM file (RFC 7468), also those that the reader of rustls passes over or refuses: encrypted keys
//! and sections with headers.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::base::text;

/// What stands between a `BEGIN` line and its `END` line.
pub struct Section {
    /// Such as `CERTIFICATE`.
    pub label: String,
    /// The value of the header `DEK-Info`, which an encrypted key of the old kind has.
    pub encryption: Option<String>,
    pub bytes: Vec<u8>,
}

/// All sections of a file. Text around them is ignored. Errors: a section has no end, or is not base64.
pub fn sections(file: &[u8]) -> Result<Vec<Section>, &'static str> {
    let lines: Vec<_> = text::lines(file).map(|line| String::from_utf8_lossy(text::trim(line))).collect();
    let mut lines = lines.iter().map(|line| &**line);
    let mut found = Vec::new();
    while let Some(label) = lines.find_map(|line| line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")) {
        let end = format!("-----END {label}-----");
        let (mut encryption, mut body) = (None, String::new());
        loop {
            let line = lines.next().ok_or("a PEM section has no end")?;
            match line.split_once(':') {
                _ if line == end => break,
                Some(("DEK-Info", value)) => encryption = Some(value.trim().to_owned()),
                Some(_) => {}
                None => body.push_str(line),
            }
        }
        found.push(Section { label: label.to_owned(), encryption, bytes: decode(&body)? });
    }
    Ok(found)
}

/// The certificates of a file, in its order. Errors: those of [`sections`], or there is none.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let found: Vec<_> = sections(file)?
        .into_iter()
        .filter(|section| matches!(section.label.as_str(), "CERTIFICATE" | "X509 CERTIFICATE"))
        .map(|section| CertificateDer::from(section.bytes))
        .collect();
    if found.is_empty() { Err("no certificate in PEM format") } else { Ok(found) }
}

/// rustls has a base64 decoder that is fit for secrets, but offers it only for the labels that it knows.
fn decode(base64: &str) -> Result<Vec<u8>, &'static str> {
    let section = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
    CertificateDer::from_pem_slice(section.as_bytes()).map(|der| der.to_vec()).map_err(|_| "a PEM section is damaged")
}
