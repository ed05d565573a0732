//! `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`: from OpenSSL's words to what rustls may speak.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::{self as provider, cipher_suite as suite, kx_group};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, Tls12CipherSuite};

use super::TlsError;
use crate::base::sorting::CompactSort;

/// Records that one side of a TLS 1.2 connection may send. TLS 1.2 cannot change its keys, so the connection ends then.
/// rustls allows 2^24 with AES-GCM, which a busy client uses up in minutes; OpenSSL has no limit. If all these records
/// are full (4 PB), an attacker's advantage is below 2^-32.
const MAX_TLS12_RECORDS: u64 = 1 << 38;

/// A cipher of TLS 1.2.
struct Cipher {
    suite: Tls12CipherSuite,
    /// Its name in OpenSSL, and the aliases that have it beside `COMMON_ALIASES`.
    words: &'static str,
}

const COMMON_ALIASES: &str = "ALL HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH";

/// In OpenSSL's order.
static CIPHERS: [Cipher; 6] = [
    cipher(
        suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-ECDSA-AES256-GCM-SHA384 aECDSA ECDSA AES AESGCM AES256 FIPS",
    ),
    cipher(suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AESGCM AES256 FIPS"),
    cipher(suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-ECDSA-CHACHA20-POLY1305 aECDSA ECDSA CHACHA20"),
    cipher(suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20"),
    cipher(
        suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-ECDSA-AES128-GCM-SHA256 aECDSA ECDSA AES AESGCM AES128 FIPS",
    ),
    cipher(suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AESGCM AES128 FIPS"),
];

/// Aliases and parts of names of the ciphers that only OpenSSL has. They tell such a cipher from a typing error.
const FOREIGN_WORDS: &str = "COMPLEMENTOFDEFAULT COMPLEMENTOFALL MEDIUM RSA kRSA DH DHE EDH kDHE kEDH ADH AECDH DSS aDSS \
    aNULL eNULL NULL PSK kPSK aPSK SRP SSLv3 TLSv1 TLSv1.0 AESCCM AESCCM8 CCM CCM8 GCM CBC CBC3 POLY1305 3DES DES RC4 SEED \
    IDEA CAMELLIA CAMELLIA128 CAMELLIA256 ARIA ARIA128 ARIA256 ARIAGCM MD5 SHA SHA1 SHA256 SHA384";

/// What sessions may speak.
pub struct Choice {
    pub provider: Arc<CryptoProvider>,
    /// Those for which `provider` has a cipher; at least one.
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

/// From the values of the three directives; an empty one means the default. A version that is left without a cipher is
/// not spoken. Errors: a value is not understood, or no version is left.
pub fn choose(protocols: &str, ciphers: &str, ciphersuites: &str) -> Result<Choice, TlsError> {
    let bad_ciphers = |why| TlsError::new("tls-ciphers", format!("Failed to configure ciphers: {ciphers}: {why}"));
    let bad_suites =
        |why| TlsError::new("tls-ciphersuites", format!("Failed to configure ciphersuites: {ciphersuites}: {why}"));
    let (wants_12, wants_13) = versions(protocols)?;
    let mut cipher_suites = tls13_suites(ciphersuites).map_err(bad_suites)?;
    cipher_suites.extend(tls12_ciphers(ciphers).map_err(bad_ciphers)?.into_iter().map(Cipher::supported));
    cipher_suites.retain(|suite| if suite.tls13().is_some() { wants_13 } else { wants_12 });
    let has_cipher =
        |version: &&SupportedProtocolVersion| cipher_suites.iter().any(|suite| suite.version() == *version);
    let versions: Vec<_> = [&TLS13, &TLS12].into_iter().filter(has_cipher).collect();
    if versions.is_empty() {
        return Err(match wants_12 {
            true => bad_ciphers("only ECDHE with AES-GCM or CHACHA20 is supported"),
            false => bad_suites("only AES-GCM and CHACHA20 are supported"),
        });
    }
    // X25519 comes before the NIST curves: a client then sends it along with the hybrid, and saves a round trip.
    let kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Ok(Choice {
        provider: Arc::new(CryptoProvider { cipher_suites, kx_groups, ..provider::default_provider() }),
        versions,
    })
}

/// Whether TLS 1.2 and TLS 1.3 are wanted.
fn versions(protocols: &str) -> Result<(bool, bool), TlsError> {
    let words: Vec<String> = protocols.split_whitespace().map(str::to_ascii_lowercase).collect();
    let has = |name| words.is_empty() || words.iter().any(|word| word == name);
    let reason = if words.iter().any(|word| !["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"].contains(&word.as_str())) {
        "Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
    } else if !has("tlsv1.2") && !has("tlsv1.3") {
        "Only 'TLSv1.2' and 'TLSv1.3' are supported."
    } else {
        return Ok((has("tlsv1.2"), has("tlsv1.3")));
    };
    Err(TlsError::new("tls-protocols", format!("Invalid tls-protocols specified. {reason}")))
}

fn tls13_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, &'static str> {
    let table = [
        ("TLS_AES_256_GCM_SHA384", Some(suite::TLS13_AES_256_GCM_SHA384)),
        ("TLS_CHACHA20_POLY1305_SHA256", Some(suite::TLS13_CHACHA20_POLY1305_SHA256)),
        ("TLS_AES_128_GCM_SHA256", Some(suite::TLS13_AES_128_GCM_SHA256)),
        ("TLS_AES_128_CCM_SHA256", None),
        ("TLS_AES_128_CCM_8_SHA256", None),
    ];
    let rows: Vec<_> = match list {
        "" => table.iter().collect(),
        _ => list.split(':').filter_map(|name| table.iter().find(|row| row.0 == name.trim())).collect(),
    };
    if rows.is_empty() { Err("no such ciphersuite") } else { Ok(rows.iter().filter_map(|row| row.1).collect()) }
}

/// Applies a list in the syntax of ciphers(1).
fn tls12_ciphers(list: &str) -> Result<Vec<&'static Cipher>, &'static str> {
    let rest = list.strip_prefix("DEFAULT").or(list.is_empty().then_some(""));
    let mut names_a_cipher = rest.is_some();
    // Each cipher that is not banned, and whether it is chosen.
    let mut order: Vec<(&Cipher, bool)> = CIPHERS.iter().map(|cipher| (cipher, rest.is_some())).collect();
    for item in items(rest.unwrap_or(list))? {
        let (sign, words) = item.split_at(usize::from(item.starts_with(['!', '-', '+', '@'])));
        let matches = |cipher: &Cipher| words.split('+').all(|word| cipher.answers_to(word));
        // The sorts are stable, and put `true` last.
        match (sign, words) {
            ("@", "STRENGTH") => {
                order.compact_sort_by_key(|(cipher, chosen)| (*chosen, *chosen && cipher.answers_to("AES128")))
            }
            ("@", "SECLEVEL=0" | "SECLEVEL=1" | "SECLEVEL=2") => {}
            ("@", _) => return Err("only @STRENGTH and @SECLEVEL=0 to 2 are supported"),
            ("!", _) => order.retain(|(cipher, _)| !matches(cipher)),
            ("+", _) => order.compact_sort_by_key(|(cipher, chosen)| *chosen && matches(cipher)),
            ("-", _) => {
                order.compact_sort_by_key(|(cipher, chosen)| !(*chosen && matches(cipher)));
                order.iter_mut().for_each(|(cipher, chosen)| *chosen &= !matches(cipher));
            }
            _ => {
                order.compact_sort_by_key(|(cipher, chosen)| !*chosen && matches(cipher));
                order.iter_mut().for_each(|(cipher, chosen)| *chosen |= matches(cipher));
                names_a_cipher |= words.split(['+', '-']).all(is_known);
            }
        }
    }
    let chosen: Vec<_> = order.into_iter().filter(|(_, chosen)| *chosen).map(|(cipher, _)| cipher).collect();
    if names_a_cipher || !chosen.is_empty() { Ok(chosen) } else { Err("no such cipher") }
}

/// The items of a list. `!` and `@` begin an item also without a separator. Any other stray character is an error,
/// since an item that is misread could be one that excludes a cipher.
fn items(list: &str) -> Result<Vec<String>, &'static str> {
    let spaced = list.replace('!', ":!").replace('@', ":@");
    let items: Vec<_> = spaced.split([':', ',', ';', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect();
    let is_word = |word: &str| {
        word.starts_with(|first: char| first.is_ascii_alphanumeric())
            && word.chars().all(|one| one.is_ascii_alphanumeric() || "-_.=".contains(one))
    };
    let is_item = |item: &String| item.strip_prefix(['!', '-', '+', '@']).unwrap_or(item).split('+').all(is_word);
    if items.iter().all(is_item) { Ok(items) } else { Err("the list is not in the syntax of OpenSSL") }
}

fn is_known(word: &str) -> bool {
    FOREIGN_WORDS.split(' ').any(|known| known == word) || CIPHERS.iter().any(|cipher| cipher.answers_to(word))
}

impl Cipher {
    /// Whether `word` is one of its aliases, its name in OpenSSL, or its name in the standard.
    fn answers_to(&self, word: &str) -> bool {
        self.words
            .split(' ')
            .chain(COMMON_ALIASES.split(' '))
            .chain(self.suite.common.suite.as_str())
            .any(|own| own == word)
    }

    fn supported(&'static self) -> SupportedCipherSuite {
        SupportedCipherSuite::Tls12(&self.suite)
    }
}

const fn cipher(suite: SupportedCipherSuite, words: &'static str) -> Cipher {
    let SupportedCipherSuite::Tls12(suite) = suite else { panic!("not a cipher of TLS 1.2") };
    let common = CipherSuiteCommon { confidentiality_limit: MAX_TLS12_RECORDS, ..suite.common };
    Cipher { suite: Tls12CipherSuite { common, ..*suite }, words }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn lists_choose_what_openssl_chooses() {
        let name = |cipher: &Cipher| cipher.words.split(' ').next().unwrap();
        let aliases = "ALL HIGH MEDIUM RSA aRSA kRSA ECDSA ECDH EECDH kECDHE DH AES AES128 AES256 AESGCM CHACHA20 SHA256 \
            SHA384 TLSv1.2 TLSv1 FIPS CBC COMPLEMENTOFDEFAULT EECDH+AESGCM aRSA+AES256 ECDHE-RSA-AES128-GCM-SHA256 nonsense";
        let aliases: Vec<_> = aliases.split(' ').collect();
        let mut lists: Vec<_> =
            aliases.iter().flat_map(|alias| [alias.to_string(), format!("DEFAULT:!{alias}")]).collect();
        lists.extend(["AES128:ALL:@STRENGTH", "HIGH!aRSA", "DEFAULT@SECLEVEL=1", "ALL,-AES AES128"].map(String::from));
        let mut random = crate::base::random::Random::new(1);
        let mut pick = |words: &[&'static str]| words[random.below(words.len() as u64) as usize];
        for _ in 0..60 {
            lists.push((0..6).map(|_| format!("{}{}:", pick(&["", "", "", "-", "+", "!"]), pick(&aliases))).collect());
        }
        for list in lists {
            let output = Command::new("openssl").args(["ciphers", "--", &list]).output().unwrap().stdout;
            let output = String::from_utf8(output).unwrap();
            let expected: Vec<_> =
                output.trim().split(':').filter(|one| CIPHERS.iter().any(|c| name(c) == *one)).collect();
            let chosen: Vec<_> = tls12_ciphers(&list).unwrap_or_default().into_iter().map(name).collect();
            assert_eq!(chosen, expected, "{list}");
        }
    }

    #[test]
    fn a_version_without_a_cipher_is_not_spoken() {
        let table = [
            ("", "", "", Ok(vec![&TLS13, &TLS12])),
            ("TLSv1 tlsv1.2", "", "", Ok(vec![&TLS12])),
            ("", "AES128-SHA256", "", Ok(vec![&TLS13])),
            ("", "", "TLS_AES_128_CCM_SHA256", Ok(vec![&TLS12])),
            ("TLSv1 TLSv1.1", "", "", Err("tls-protocols")),
            ("TLSv1.2 SSLv3", "", "", Err("tls-protocols")),
            ("TLSv1.2", "AES128-SHA256", "", Err("tls-ciphers")),
            ("", "nonsense", "", Err("tls-ciphers")),
            ("", "ALL:!AES128|AES256", "", Err("tls-ciphers")),
            ("", "ALL:@SECLEVEL=3", "", Err("tls-ciphers")),
            ("", "", "nonsense", Err("tls-ciphersuites")),
            ("TLSv1.3", "", "TLS_AES_128_CCM_SHA256", Err("tls-ciphersuites")),
        ];
        for (protocols, ciphers, suites, expected) in table {
            let chosen =
                choose(protocols, ciphers, suites).map(|choice| choice.versions).map_err(|error| error.directive);
            assert_eq!(chosen, expected, "{protocols} {ciphers} {suites}");
        }
    }
}
