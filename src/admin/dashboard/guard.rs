//! Decides who may ask the dashboard.
//!
//! - A page of another site can point its own host name at the dashboard's address. So only known names are served.
//! - Such a page can also send requests without reading the response. So a POST must come from the dashboard's origin.
//! - With a password, the API wants the token that the login returns. It travels in a header: a browser would send a
//!   cookie to all other ports of the host, too.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};

use crate::admin::output::hex_text;
use crate::base::random;
use crate::http::header::{self, HeaderName};
use crate::http::{Method, Request, StatusCode};

/// An address with this many wrong passwords within [`FAILURE_WINDOW`] must wait for its end.
const FAILURES_MAX: u32 = 10;
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// While this many addresses have recent failures, all others must wait, too.
const FAILING_ADDRESSES_MAX: usize = 1024;

/// The status of a response, and a sentence that says what to do.
pub type Refusal = (StatusCode, String);

/// The rules, and the recent wrong passwords.
#[derive(Debug)]
pub struct Guard {
    /// In lower case.
    hosts: Vec<String>,
    /// `None` if no login is needed.
    password_digest: Option<[u8; 32]>,
    /// The same for all who have logged in, until the password changes.
    token: String,
    /// For each address: the time of its first failure, and the failures since.
    failures: BTreeMap<IpAddr, (Instant, u32)>,
}

impl Guard {
    /// `hosts` are served besides `localhost` and IP addresses.
    ///
    /// # Errors
    /// The system gives no random bytes.
    pub fn new(hosts: Vec<String>, password: Option<&[u8]>) -> io::Result<Guard> {
        Ok(Guard { hosts, password_digest: password.map(digest), token: secret()?, failures: BTreeMap::new() })
    }

    /// What a login returns. Whoever has it needs no password.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Checks the Host header, and for all but GET and HEAD the origin.
    ///
    /// # Errors
    /// The refusal.
    pub fn check_origin(&self, request: &Request) -> Result<(), Refusal> {
        let host = text_of(request, header::HOST).to_ascii_lowercase();
        if !self.serves(&host) {
            let advice = "This host name is not known. If it should be, start the dashboard with --allow-host NAME.";
            return Err((StatusCode::MISDIRECTED_REQUEST, advice.to_owned()));
        }
        let origin = text_of(request, header::ORIGIN).to_ascii_lowercase();
        let is_own = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://")) == Some(&host);
        if !is_own && ![Method::GET, Method::HEAD].contains(request.method()) {
            return Err((StatusCode::FORBIDDEN, "The Origin header must be that of the dashboard.".to_owned()));
        }
        Ok(())
    }

    fn serves(&self, host: &str) -> bool {
        let is_port = |port: &str| port.parse::<u16>().is_ok();
        let name = host.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(host, |(name, _)| name);
        let bracketed = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
        let is_address = name.parse::<Ipv4Addr>().is_ok() || bracketed.is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
        is_address || name == "localhost" || self.hosts.iter().any(|known| known == name || known == host)
    }

    /// Checks that the request has the token, if a login is needed.
    ///
    /// # Errors
    /// The refusal.
    pub fn check_token(&self, request: &Request) -> Result<(), Refusal> {
        let token = text_of(request, header::AUTHORIZATION).strip_prefix("Bearer ").unwrap_or_default();
        // Digests are compared, so that the time of the comparison tells nothing about the secret.
        if self.password_digest.is_some() && digest(token.as_bytes()) != digest(self.token.as_bytes()) {
            return Err((StatusCode::UNAUTHORIZED, "Log in first.".to_owned()));
        }
        Ok(())
    }

    /// Takes over the password of the page, which may have changed. Then all must log in again.
    ///
    /// # Errors
    /// The system gives no random bytes.
    pub fn follow_password(&mut self, password: &[u8]) -> io::Result<()> {
        if self.password_digest != Some(digest(password)) {
            (self.token, self.password_digest) = (secret()?, Some(digest(password)));
        }
        Ok(())
    }

    /// Returns the token for the right password.
    ///
    /// # Errors
    /// The password is wrong, or `peer` has tried too many.
    pub fn log_in(&mut self, password: &[u8], peer: IpAddr, now: Instant) -> Result<&str, Refusal> {
        self.begin_attempt(peer, now)?;
        if self.password_digest.is_some_and(|right| right != digest(password)) {
            return Err((StatusCode::UNAUTHORIZED, "The password is wrong.".to_owned()));
        }
        self.accept_attempt(peer);
        Ok(&self.token)
    }

    /// Counts an attempt to log in, to the page or to the nodes. It counts as wrong until [`Guard::accept_attempt`], so
    /// that attempts which run at the same time are limited too.
    ///
    /// # Errors
    /// `peer` has tried too many wrong passwords.
    pub fn begin_attempt(&mut self, peer: IpAddr, now: Instant) -> Result<(), Refusal> {
        self.failures.retain(|_, (first, count)| *count > 0 && now.duration_since(*first) < FAILURE_WINDOW);
        let is_barred = match self.failures.get(&peer) {
            Some((_, count)) => *count >= FAILURES_MAX,
            None => self.failures.len() >= FAILING_ADDRESSES_MAX,
        };
        if is_barred {
            return Err((StatusCode::TOO_MANY_REQUESTS, "Too many wrong passwords. Wait a minute.".to_owned()));
        }
        self.failures.entry(peer).or_insert((now, 0)).1 += 1;
        Ok(())
    }

    /// The password of an attempt was right.
    pub fn accept_attempt(&mut self, peer: IpAddr) {
        self.failures.entry(peer).and_modify(|(_, count)| *count = count.saturating_sub(1));
    }
}

/// Returns 128 random bits as hex digits.
///
/// # Errors
/// The system gives no random bytes.
pub fn secret() -> io::Result<String> {
    let mut bytes = [0; 16];
    random::fill_secret(&mut bytes).map(|()| hex_text(&bytes))
}

/// What is compared or looked up in place of a secret.
pub fn digest(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// The value of a header. Empty if it is missing, or no text.
pub fn text_of(request: &Request, name: HeaderName) -> &str {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: Method, headers: &[(&str, &str)]) -> Request {
        let builder =
            headers.iter().fold(hyper::Request::builder(), |builder, (name, value)| builder.header(*name, *value));
        builder.method(method).body(bytes::Bytes::new()).unwrap()
    }

    #[test]
    fn only_addresses_and_known_names_are_served() {
        let guard = Guard::new(vec!["ops.example".to_owned()], None).unwrap();
        let is_served = |host| guard.check_origin(&request(Method::GET, &[("host", host)])).is_ok();
        for host in ["localhost", "LocalHost:8379", "127.0.0.1:1", "[::1]:8379", "[::1]", "ops.example:443"] {
            assert!(is_served(host), "{host}");
        }
        for host in ["", "other.example", "localhost.example", "127.0.0.1.example:80", "ops.example.net", "localhost:x"]
        {
            assert!(!is_served(host), "{host}");
        }
    }

    #[test]
    fn a_post_needs_the_own_origin() {
        let guard = Guard::new(Vec::new(), None).unwrap();
        let passes =
            |origin| guard.check_origin(&request(Method::POST, &[("host", "localhost:1"), ("origin", origin)]));
        assert!(passes("http://localhost:1").is_ok() && passes("https://localhost:1").is_ok());
        for origin in ["", "null", "http://localhost:2", "http://localhost", "http://other.example"] {
            assert!(passes(origin).is_err(), "{origin}");
        }
    }

    #[test]
    fn wrong_passwords_bar_their_address_for_a_minute() {
        let mut guard = Guard::new(Vec::new(), Some(b"right")).unwrap();
        let (one, other, now) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]), Instant::now());
        for _ in 0..FAILURES_MAX {
            assert_eq!(guard.log_in(b"wrong", one, now).unwrap_err().0, StatusCode::UNAUTHORIZED);
        }
        assert_eq!(guard.log_in(b"right", one, now).unwrap_err().0, StatusCode::TOO_MANY_REQUESTS);
        assert!(guard.log_in(b"right", other, now).is_ok());
        let token = format!("Bearer {}", guard.log_in(b"right", one, now + FAILURE_WINDOW).unwrap());
        assert!(guard.check_token(&request(Method::GET, &[("authorization", &token)])).is_ok());
        assert!(guard.check_token(&request(Method::GET, &[("authorization", "Bearer right")])).is_err());
        assert!(guard.check_token(&request(Method::GET, &[])).is_err());
    }
}
