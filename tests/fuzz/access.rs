//! The checks for what decides who gets in: ACL rules, the `aclfile`, and TLS records.
//!
//! The check of TLS runs `openssl` once, to make a certificate.

use std::process::Command;
use std::sync::LazyLock;

use slotcore::acl::{Dialect, Notation, User, is_valid_name, read_line, write_line};
use slotcore::commands::ROWS;
use slotcore::config::Config;
use slotcore::engine::accounts::check_rule;
use slotcore::engine::accounts::rights::{Request, Rights};
use slotcore::engine::table;
use slotcore::resp::ArgsBuf;
use slotcore::tls::{Credentials, Peer, Session};

fn dialect() -> Dialect {
    ROWS.build_table_once();
    Config::default().dialect(check_rule)
}

/// A user that rules have made is read back from its line in both kinds of file.
fn assert_is_stored_whole(name: &[u8], user: &User) {
    for notation in [Notation::Configuration, Notation::AclFile] {
        let line = write_line(name, user, notation);
        let words = read_line(&line, notation);
        let read = User::new(dialect()).with_rules(&words[2..], dialect());
        assert!(!line.contains(&b'\n') && words[1] == name && read.as_ref() == Ok(user), "{}", line.escape_ascii());
    }
}

/// Rules, one in a line; then a NUL and the words of a request, one in a line.
pub fn acl_rules(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == 0).map(|part| part.split(|byte| *byte == b'\n').collect::<Vec<_>>());
    let Ok(user) = User::new(dialect()).with_rules(&parts.next().unwrap_or_default(), dialect()) else { return };
    assert_is_stored_whole(b"u", &user);
    let request: ArgsBuf = parts.next().unwrap_or_default().into_iter().collect();
    let args = request.as_args();
    let Some(command) = table::table().find_request(&args).filter(|id| id.spec().arity.accepts(args.len())) else {
        return;
    };
    let request = Request::new(command, args, 0, &Config::default());
    let verdict = Rights::compile(&user).check(&request);
    if let Err(denial) = verdict {
        assert!(denial.explanation(b"u", &request).starts_with(b"User u "));
    }
    // A further selector takes no right away.
    let wider = user.with_rules(&["(+get ~a)"], dialect()).expect("a selector");
    assert!(verdict.is_err() || Rights::compile(&wider).check(&request).is_ok());
}

/// The text of an `aclfile`.
pub fn aclfile(data: &[u8]) {
    for line in data.split(|byte| *byte == b'\n') {
        if let [_, name, rules @ ..] = read_line(line, Notation::AclFile).as_slice()
            && is_valid_name(name)
            && let Ok(user) = User::new(dialect()).with_rules(rules, dialect())
        {
            assert_is_stored_whole(name, &user);
        }
    }
}

/// For TLS 1.3 and for TLS 1.2. One certificate is authority, server and client.
static CREDENTIALS: LazyLock<[Credentials; 2]> = LazyLock::new(|| {
    let line = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=fuzz -keyout -";
    let pem = Command::new("openssl").args(line.split(' ')).output().expect("openssl runs").stdout;
    ["TLSv1.3", "TLSv1.2"].map(|version| {
        let config = Config { tls_protocols: version.to_owned(), tls_session_caching: false, ..Config::default() };
        Credentials::from_pem(&config, &pem, &pem, &pem).expect("a certificate with its key")
    })
});

/// The way from a client to the server, which cuts the bytes into pieces and changes one of them.
struct Line<'a> {
    cuts: std::iter::Cycle<std::slice::Iter<'a, u8>>,
    /// The place of the byte, counted over everything, and the bits that are turned.
    damage: (usize, u8),
    passed_bytes: usize,
    has_failed: bool,
}

impl Line<'_> {
    /// Returns the server's answer.
    fn pass(&mut self, mut bytes: Vec<u8>, server: &mut Session, plain: &mut Vec<u8>) -> Vec<u8> {
        if let Some(byte) = self.damage.0.checked_sub(self.passed_bytes).and_then(|at| bytes.get_mut(at)) {
            *byte ^= self.damage.1;
        }
        self.passed_bytes += bytes.len();
        let (mut rest, mut answer) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let length = self.cuts.next().map_or(rest.len(), |cut| (usize::from(*cut) + 1).pow(2).min(rest.len()));
            let (piece, after) = rest.split_at(length);
            let has_failed = server.open(piece, plain, &mut answer).is_err();
            assert!(has_failed || !self.has_failed, "a fault is for good");
            assert!(server.memory_bytes() < 512 << 10);
            (self.has_failed, rest) = (has_failed, after);
        }
        answer
    }
}

/// ```text
/// 0    bit 0: TLS 1.2; bit 1: the rest is what the peer sends, in place of a real client
/// 1,2  the place of a byte that is damaged
/// 3    the bits of it that are turned
/// 4..  the lengths of the pieces in which the bytes arrive
/// ```
pub fn tls_records(data: &[u8]) {
    let [flags, high, low, bits, cuts @ ..] = data else { return };
    let credentials = &CREDENTIALS[usize::from(flags & 1)];
    let (mut server, mut plain) = (credentials.accept(Peer::Client), Vec::new());
    let damage = (usize::from(u16::from_be_bytes([*high, *low])), *bits);
    let mut line = Line { cuts: cuts.iter().cycle(), damage, passed_bytes: 0, has_failed: false };
    if flags & 2 != 0 {
        line.pass(cuts.to_vec(), &mut server, &mut plain);
        return assert!(plain.is_empty() && !server.is_established());
    }
    let sent: Vec<u8> = (0..20_000u32).map(|at| (at % 251) as u8).collect();
    let (mut client, mut answer) = (credentials.connect("fuzz"), Vec::new());
    for _ in 0..3 {
        let mut wire = Vec::new();
        if client.open(&answer, &mut Vec::new(), &mut wire).is_err() {
            break;
        }
        answer = line.pass(wire, &mut server, &mut plain);
    }
    for piece in sent.chunks(17_000) {
        let mut wire = Vec::new();
        _ = client.seal(&[piece], &mut wire);
        line.pass(wire, &mut server, &mut plain);
    }
    assert!(sent.starts_with(&plain), "the server has read what was never sent");
    assert!(*bits != 0 || plain == sent, "the server has read {} bytes", plain.len());
}
