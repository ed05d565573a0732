//! Private keys in PEM files: PKCS#1, SEC1 and PKCS#8, plain or encrypted with a passphrase.

use std::num::NonZeroU32;
use std::sync::Arc;

use aws_lc_rs::{cipher, pbkdf2};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use md5::{Digest, Md5};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

use super::der::{self, INTEGER, OCTET_STRING, OID, Reader, SEQUENCE};
use super::pem;

const WRONG_PASSPHRASE: &str = "the passphrase is wrong, or the key is of a kind that is not supported";
const UNKNOWN_ENCRYPTION: &str = "this encryption is not supported; convert the key with openssl pkey -aes256";
const UNKNOWN_KEY: &str = "the key is not RSA (2048 to 8192 bits), ECDSA (P-256, P-384, P-521) or Ed25519";

/// Keeps a damaged file from stopping the node for minutes. OpenSSL writes 2048.
const MAX_ITERATIONS: u32 = 10_000_000;

const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
/// The identifiers of HMAC with a hash are this and one more byte.
const HMAC: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02";

/// A block cipher in CBC mode.
struct Cipher {
    name: &'static str,
    oid: &'static [u8],
    key_bytes: usize,
    /// `None` is Triple DES.
    aes: Option<&'static cipher::Algorithm>,
}

const CIPHERS: &[Cipher] = &[
    aes("AES-128-CBC", b"\x60\x86\x48\x01\x65\x03\x04\x01\x02", 16, &cipher::AES_128),
    aes("AES-192-CBC", b"\x60\x86\x48\x01\x65\x03\x04\x01\x16", 24, &cipher::AES_192),
    aes("AES-256-CBC", b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a", 32, &cipher::AES_256),
    Cipher { name: "DES-EDE3-CBC", oid: b"\x2a\x86\x48\x86\xf7\x0d\x03\x07", key_bytes: 24, aes: None },
];

const fn aes(name: &'static str, oid: &'static [u8], key_bytes: usize, aes: &'static cipher::Algorithm) -> Cipher {
    Cipher { name, oid, key_bytes, aes: Some(aes) }
}

/// The first private key of a PEM file. `passphrase` is empty if there is none.
/// Errors: a reason that tells nothing of the key or the passphrase.
pub fn load(file: &[u8], passphrase: &str) -> Result<Arc<dyn SigningKey>, &'static str> {
    let section = pem::sections(file)?.into_iter().find(|section| section.label.ends_with("PRIVATE KEY"));
    let section = section.ok_or("no private key in PEM format")?;
    let is_encrypted = section.encryption.is_some() || section.label == "ENCRYPTED PRIVATE KEY";
    let bytes = if !is_encrypted {
        section.bytes
    } else if passphrase.is_empty() {
        return Err("the key is encrypted, and no passphrase is set");
    } else {
        let locked = match &section.encryption {
            Some(header) => Locked::from_header(header, &section.bytes, passphrase),
            None => Locked::from_pkcs8(&section.bytes, passphrase),
        };
        locked.ok_or(UNKNOWN_ENCRYPTION)?.open().ok_or(WRONG_PASSPHRASE)?
    };
    let key = match section.label.as_str() {
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(bytes.into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(bytes.into()),
        _ => PrivateKeyDer::Pkcs8(bytes.into()),
    };
    let loader = rustls::crypto::aws_lc_rs::default_provider().key_provider;
    loader.load_private_key(key).map_err(|_| if is_encrypted { WRONG_PASSPHRASE } else { UNKNOWN_KEY })
}

/// An encrypted private key, with what should open it.
struct Locked<'a> {
    cipher: &'static Cipher,
    secret: Vec<u8>,
    iv: Vec<u8>,
    data: &'a [u8],
}

impl<'a> Locked<'a> {
    /// From `DEK-Info: CIPHER,IV`. Each 16 bytes of the secret are the MD5 of the 16 before, the passphrase, and the
    /// first 8 bytes of the IV.
    fn from_header(header: &str, data: &'a [u8], passphrase: &str) -> Option<Locked<'a>> {
        let (name, iv) = header.split_once(',')?;
        let cipher = CIPHERS.iter().find(|cipher| cipher.name.eq_ignore_ascii_case(name))?;
        let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
        let iv: Vec<u8> = iv.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
        let salt = iv.get(..8)?;
        let round =
            |before: &[u8]| Md5::new().chain_update(before).chain_update(passphrase).chain_update(salt).finalize();
        let mut secret = round(&[]).to_vec();
        secret.extend(round(&secret));
        secret.truncate(cipher.key_bytes);
        Some(Locked { cipher, secret, iv, data })
    }

    /// From PKCS#8 with PBES2 and PBKDF2 (RFC 8018, appendix A):
    ///
    /// ```text
    /// { { PBES2, { { PBKDF2, { salt, iterations, [key length], [{ HMAC }] } }, { cipher, IV } } }, data }
    /// ```
    fn from_pkcs8(bytes: &'a [u8], passphrase: &str) -> Option<Locked<'a>> {
        let mut all = Reader(der::only(bytes, SEQUENCE)?);
        let mut scheme = parameters_of(all.sequence()?, PBES2)?;
        let mut derivation = parameters_of(scheme.sequence()?, PBKDF2)?;
        let salt = derivation.take(OCTET_STRING)?;
        let iterations = der::number(derivation.take(INTEGER)?).filter(|count| *count <= MAX_ITERATIONS)?;
        let _key_length = derivation.take(INTEGER);
        let hash = match derivation.sequence() {
            None => pbkdf2::PBKDF2_HMAC_SHA1,
            Some(mut hmac) => match hmac.take(OID)?.strip_prefix(HMAC)? {
                [7] => pbkdf2::PBKDF2_HMAC_SHA1,
                [9] => pbkdf2::PBKDF2_HMAC_SHA256,
                [10] => pbkdf2::PBKDF2_HMAC_SHA384,
                [11] => pbkdf2::PBKDF2_HMAC_SHA512,
                _ => return None,
            },
        };
        let mut encryption = scheme.sequence()?;
        let oid = encryption.take(OID)?;
        let cipher = CIPHERS.iter().find(|cipher| cipher.oid == oid)?;
        let mut secret = vec![0; cipher.key_bytes];
        pbkdf2::derive(hash, NonZeroU32::new(iterations)?, salt, passphrase.as_bytes(), &mut secret);
        Some(Locked { cipher, secret, iv: encryption.take(OCTET_STRING)?.to_vec(), data: all.take(OCTET_STRING)? })
    }

    fn open(self) -> Option<Vec<u8>> {
        let mut data = self.data.to_vec();
        let length = match self.cipher.aes {
            Some(aes) => {
                let key = cipher::UnboundCipherKey::new(aes, &self.secret).ok()?;
                let iv = cipher::DecryptionContext::Iv128(self.iv.as_slice().try_into().ok()?);
                cipher::PaddedBlockDecryptingKey::cbc_pkcs7(key).ok()?.decrypt(&mut data, iv).ok()?.len()
            }
            None => {
                let des = cbc::Decryptor::<des::TdesEde3>::new_from_slices(&self.secret, &self.iv).ok()?;
                des.decrypt_padded::<Pkcs7>(&mut data).ok()?.len()
            }
        };
        data.truncate(length);
        Some(data)
    }
}

/// The parameters in `{ identifier, { parameters } }`, if the identifier is `oid`.
fn parameters_of<'a>(mut algorithm: Reader<'a>, oid: &[u8]) -> Option<Reader<'a>> {
    if algorithm.take(OID)? == oid { algorithm.sequence() } else { None }
}
