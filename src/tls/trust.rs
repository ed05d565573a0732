//! Whether a peer's certificate comes from one of our CAs, and is meant for what the peer does.
//!
//! webpki builds the chain, and checks signatures, times, extendedKeyUsage, and the constraints of intermediate CAs.
//! It differs from OpenSSL in three ways, which this file makes up for:
//!
//! - It refuses a peer's certificate of version 1, or one that is marked as a CA. So it gets a stand-in, which differs
//!   only in these marks. When it checks the stand-in's signature, the original bytes are checked instead. This
//!   stand-in is never a CA, so it cannot vouch for another certificate.
//! - It compares names byte by byte. So all stand-ins and roots have their names in canonical form (`name.rs`), and
//!   intermediate CAs get stand-ins too, which differ in nothing else.
//! - It ignores keyUsage and nsCertType, and takes from a root only name, key and name constraints. The rest is
//!   checked here.

use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::certificate::{Certificate, CertificateFacts, StandIn};

const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;
const KEY_CERT_SIGN: u8 = 0x04;

/// More intermediate CAs than webpki would follow.
const MAX_INTERMEDIATES: usize = 8;

/// A CA may come with its old and its new key.
const MAX_OF_ONE_NAME: usize = 2;

/// What a certificate must allow, for one side of a handshake.
pub struct Purpose {
    /// In extendedKeyUsage.
    oid: &'static [u8],
    /// One of these bits of keyUsage.
    key_usage: u8,
    /// This bit of nsCertType.
    netscape_type: u8,
}

/// The side that connects.
pub const CLIENT: Purpose = Purpose {
    oid: b"\x2b\x06\x01\x05\x05\x07\x03\x02",
    key_usage: DIGITAL_SIGNATURE | KEY_AGREEMENT,
    netscape_type: 0x80,
};

/// The side that accepts.
pub const SERVER: Purpose = Purpose {
    oid: b"\x2b\x06\x01\x05\x05\x07\x03\x01",
    key_usage: DIGITAL_SIGNATURE | KEY_ENCIPHERMENT | KEY_AGREEMENT,
    netscape_type: 0x40,
};

/// The certificates of `tls-ca-cert-file` and `tls-ca-cert-dir`. Without a root, it trusts nobody.
#[derive(Debug, Default)]
pub struct Trust {
    /// Those that name themselves as their issuer. As in OpenSSL, a chain must end in one of them.
    roots: Vec<CertificateDer<'static>>,
    /// `roots` for webpki, in the same order.
    anchors: Vec<TrustAnchor<'static>>,
    /// The others. They only fill gaps in a chain.
    intermediates: Vec<CertificateDer<'static>>,
    /// `intermediates` for webpki.
    stand_ins: Vec<StandIn>,
}

impl Trust {
    /// Adds a certificate. Errors: it is none.
    pub fn add(&mut self, der: CertificateDer<'static>) -> Result<(), &'static str> {
        const DAMAGED: &str = "a certificate is damaged";
        let certificate = Certificate::parse(&der).ok_or(DAMAGED)?;
        if certificate.is_self_issued() {
            let anchor = webpki::anchor_from_trusted_cert(&der).map_err(|_| DAMAGED)?.to_owned();
            self.anchors.push(TrustAnchor { subject: certificate.subject.canonical().into(), ..anchor });
            self.roots.push(der);
        } else {
            self.stand_ins.push(certificate.stand_in_as_ca());
            self.intermediates.push(der);
        }
        Ok(())
    }

    /// The facts of the certificate that expires first.
    pub fn facts(&self) -> Option<CertificateFacts> {
        let all = self.roots.iter().chain(&self.intermediates).filter_map(|der| Certificate::parse(der));
        all.map(|certificate| certificate.facts()).min_by_key(|facts| facts.not_after_s)
    }

    /// Appends to a chain of our own the intermediate CAs above it that are valid at `now_s`. OpenSSL does that too,
    /// so a peer may know only the root.
    pub fn complete(&self, chain: &mut Vec<CertificateDer<'static>>, now_s: u64) {
        while chain.len() < MAX_INTERMEDIATES {
            let Some(last) = chain.last().and_then(|der| Certificate::parse(der)) else { return };
            let is_issuer = |ca: Certificate<'_>| last.names_as_issuer(&ca) && ca.is_valid_at(now_s);
            match self.intermediates.iter().find(|der| Certificate::parse(der).is_some_and(is_issuer)) {
                Some(issuer) if !chain.contains(issuer) => chain.push(issuer.clone()),
                _ => return,
            }
        }
    }

    /// Checks the certificate `peer`, with the others that the peer has `sent`. It does not check that the peer has the
    /// key. Errors: why it is not trusted.
    pub fn verify(
        &self,
        peer: &[u8],
        sent: &[CertificateDer<'_>],
        purpose: &Purpose,
        now: UnixTime,
        algorithms: &[&'static dyn SignatureVerificationAlgorithm],
    ) -> Result<(), CertificateError> {
        let certificate = Certificate::parse(peer).ok_or(CertificateError::BadEncoding)?;
        if !has(certificate.key_usage, purpose.key_usage) || !has(certificate.netscape_type, purpose.netscape_type) {
            return Err(CertificateError::InvalidPurpose);
        }
        let stand_in = certificate.stand_in();
        let sent: Vec<StandIn> = worth_trying(sent).iter().map(Certificate::stand_in_as_ca).collect();
        let stand_ins: Vec<&StandIn> = [&stand_in].into_iter().chain(&self.stand_ins).chain(&sent).collect();
        let on_original = |inner| OnOriginal { inner, stand_ins: &stand_ins };
        let algorithms: Vec<_> = algorithms.iter().copied().map(on_original).collect();
        let algorithms: Vec<_> = algorithms.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let intermediates = self.stand_ins.iter().chain(&sent);
        let intermediates: Vec<_> = intermediates.map(|ca| CertificateDer::from(ca.whole.as_slice())).collect();
        let der = CertificateDer::from(stand_in.whole.as_slice());
        let end = EndEntityCert::try_from(&der).map_err(reason)?;
        let usage = KeyUsage::required_if_present(purpose.oid);
        let check = |path: &VerifiedPath<'_>| self.check_issuers(path, peer, purpose, now);
        end.verify_for_usage(&algorithms, &self.anchors, &intermediates, now, usage, None, Some(&check))
            .map(drop)
            .map_err(reason)
    }

    /// What webpki leaves out about the CAs of a chain. After an error it tries other chains.
    fn check_issuers(
        &self,
        path: &VerifiedPath<'_>,
        peer: &[u8],
        purpose: &Purpose,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        // As in RFC 5280, a CA's certificate for its own new key does not make the path longer.
        let mut path_length = 0;
        for intermediate in path.intermediate_certificates() {
            let der = intermediate.der();
            let ca = Certificate::parse(&der).filter(|ca| has(ca.key_usage, KEY_CERT_SIGN));
            path_length += u32::from(!ca.ok_or(webpki::Error::EndEntityUsedAsCa)?.is_self_issued());
        }
        // By address, since a renewed root has the name and the key of the old one.
        let root = self.anchors.iter().zip(&self.roots).find(|(anchor, _)| std::ptr::eq(*anchor, path.anchor()));
        let (_, der) = root.ok_or(webpki::Error::UnknownIssuer)?;
        if der.as_ref() == peer {
            // The peer's own certificate is trusted. It need not be a CA for that.
            return Ok(());
        }
        let root = Certificate::parse(der).ok_or(webpki::Error::BadDer)?;
        let is_ca = root.constraints.map_or(root.is_version_1 || root.key_usage.is_some(), |marks| marks.is_ca);
        if !is_ca || !has(root.key_usage, KEY_CERT_SIGN) {
            return Err(webpki::Error::EndEntityUsedAsCa);
        }
        let limit = root.constraints.and_then(|marks| marks.max_intermediates);
        if limit.is_some_and(|limit| path_length > limit) {
            return Err(webpki::Error::PathLenConstraintViolated);
        }
        if !root.is_valid_at(now.as_secs()) {
            return Err(webpki::Error::InvalidCertValidity);
        }
        if root.allows(purpose.oid) { Ok(()) } else { Err(webpki::Error::EmptyEkuExtension) }
    }
}

/// The CAs that a peer has sent, within limits. webpki tries every order of those with one name before it checks a
/// signature, so eight of them would take seconds.
fn worth_trying<'s>(sent: &'s [CertificateDer<'_>]) -> Vec<Certificate<'s>> {
    let mut kept: Vec<Certificate<'s>> = Vec::new();
    for ca in sent.iter().take(MAX_INTERMEDIATES).filter_map(|der| Certificate::parse(der)) {
        if kept.iter().filter(|other| other.subject == ca.subject).count() < MAX_OF_ONE_NAME {
            kept.push(ca);
        }
    }
    kept
}

/// Whether an extension with bits is absent, or has one of `wanted`.
fn has(bits: Option<u8>, wanted: u8) -> bool {
    bits.is_none_or(|bits| bits & wanted != 0)
}

/// The error from which rustls chooses the alert.
fn reason(error: webpki::Error) -> CertificateError {
    use webpki::Error::*;
    match error {
        CertExpired { .. } | InvalidCertValidity => CertificateError::Expired,
        CertNotValidYet { .. } => CertificateError::NotValidYet,
        UnknownIssuer => CertificateError::UnknownIssuer,
        InvalidSignatureForPublicKey => CertificateError::BadSignature,
        RequiredEkuNotFoundContext(_) | EmptyEkuExtension => CertificateError::InvalidPurpose,
        // Without the details, which would fill a kilobyte of the log.
        UnsupportedSignatureAlgorithmContext(_) | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            CertificateError::Other(rustls::OtherError(Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(
                "the signature algorithm is not supported",
            ))))
        }
        other => CertificateError::Other(rustls::OtherError(Arc::new(other))),
    }
}

/// A signature algorithm that checks the original when it is asked about a stand-in.
#[derive(Debug)]
struct OnOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    /// The peer's stand-in is first, and the first match counts. So the peer's own bytes are always checked, even if it
    /// sends another certificate with an equal stand-in: its CN, which can name a user, may differ in case.
    stand_ins: &'a [&'a StandIn],
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let stand_in = self.stand_ins.iter().find(|stand_in| stand_in.signed == message).ok_or(InvalidSignature)?;
        self.inner.verify_signature(key, &stand_in.original, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::pem;
    use crate::tls::tests::Folder;

    #[test]
    fn only_two_sent_authorities_of_one_name_are_tried() {
        let folder = Folder::new("worth-trying");
        let [ca, node] = ["ca.crt", "node.crt"].map(|file| pem::certificates(&folder.read(file)).unwrap().remove(0));
        let sent = [ca.clone(), b"damaged".to_vec().into(), ca.clone(), ca.clone(), node.clone()];
        let names: Vec<_> = worth_trying(&sent).iter().filter_map(|kept| kept.subject.common_name()).collect();
        assert_eq!(names, ["ca", "ca", "node"]);
    }
}
