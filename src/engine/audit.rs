//! The lines of the log that say who has flushed, or changed settings, users, roles or slots.
//!
//! A row asks for them with [`Trait::Audited`]. The core that has run the command makes an [`AuditEntry`]. The core of
//! the client adds its address and name, and core 0 writes the line, or sums a flood up ([`AuditLog`]).
//! Nothing here is on the path of a command without that trait.

use std::collections::VecDeque;
use std::fmt::{self, Display, Formatter};

use super::accounts::Accounts;
use super::arguments::is_word;
use super::call::Caller;
use super::client::{Client, Endpoint};
use super::origin::Check;
use super::redact::redacted;
use super::spec::{CommandSpec, Trait};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::user_data;
use crate::base::words::quote_into;
use crate::resp::Args;

/// Each line begins with this.
pub const MARK: &str = "Audit:";
/// A line shows so many arguments, and so many bytes of an argument or a name.
const ARGUMENTS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 128;
/// In one window, a sender gets so many lines for each command. Further calls are summed up at its end.
const WINDOW_MS: i64 = 10_000;
const LINES_MAX: u32 = 10;
/// So many senders of one command are told apart. Further ones are told apart only by their users.
const SENDERS_MAX: usize = 32;
/// A core remembers so many clients that have gone while a request ran.
const DEPARTED_MAX: usize = 64;

/// One command that a client has run with success.
pub struct AuditEntry {
    pub client: ClientRef,
    /// `None` until the core of the client has had the entry.
    pub identity: Option<Identity>,
    spec: &'static CommandSpec,
    /// Those behind the name, shortened and without secrets.
    arguments: Vec<Vec<u8>>,
    omitted_count: usize,
    user: Vec<u8>,
    db: u16,
    is_from_script: bool,
}

impl AuditEntry {
    /// The entry for a call. `None` if it needs no line. It must be made before the handler runs, which may delete the user.
    pub fn of(spec: &'static CommandSpec, caller: &Caller, args: &Args<'_>, users: &Accounts) -> Option<Box<Self>> {
        let only_asks = || spec.has(Trait::HasStatusForm) && args.get(2).is_some_and(|word| is_word(word, "STATUS"));
        if !spec.has(Trait::Audited) || !caller.origin.applies(Check::Audit) || only_asks() {
            return None;
        }
        let covered = redacted(spec, args);
        let args = covered.as_ref().map_or(*args, |covered| covered.as_args());
        let name_words_count = 1 + usize::from(spec.sub_name().is_some());
        let arguments = Vec::from_iter(args.iter().skip(name_words_count).take(ARGUMENTS_MAX).map(shortened));
        Some(Box::new(AuditEntry {
            client: caller.client,
            identity: None,
            spec,
            omitted_count: args.len() - name_words_count - arguments.len(),
            arguments,
            user: shortened(&users.get(caller.user).name),
            db: caller.db,
            is_from_script: caller.origin.is_script(),
        }))
    }

    fn sender(&self) -> Sender {
        let Identity { address, name } = self.identity.clone().unwrap_or_default();
        let host = address.map(|address| match address {
            Endpoint::Tcp(address) => address.ip().to_string(),
            Endpoint::Unix(path) => path,
        });
        Sender { host, name, db: self.db }
    }
}

/// The node's own fields come first, and users' bytes are quoted. So no argument can pass for a field or a line.
impl Display for AuditEntry {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Identity { address, name } = self.identity.clone().unwrap_or_default();
        let address = address.map_or_else(|| "?".to_owned(), |address| address.to_string());
        let name = if name.is_empty() { String::new() } else { private(&name) };
        write!(out, "user={} addr={address} name={name} id={} db={}", private(&self.user), self.client.id, self.db)?;
        if self.is_from_script {
            out.write_str(" via=script")?;
        }
        // The name from `rename-command` may serve as a password, so this is the row's.
        write!(out, " cmd={}", self.spec.name.replace('|', " ").to_ascii_uppercase())?;
        for (at, argument) in self.arguments.iter().enumerate() {
            let is_value = self.spec.has(Trait::SecretDirectives) && at % 2 == 1;
            write!(out, " {}", if is_value { private(argument) } else { word(argument) })?;
        }
        if self.omitted_count > 0 {
            write!(out, " ... ({} more arguments)", self.omitted_count)?;
        }
        Ok(())
    }
}

/// What only the core of a client knows about it.
#[derive(Clone, Default)]
pub struct Identity {
    /// `None` if the client has gone, and is forgotten.
    address: Option<Endpoint>,
    name: Vec<u8>,
}

impl Identity {
    pub fn of(client: &Client) -> Identity {
        Identity { address: Some(client.peer.clone()), name: shortened(&client.name) }
    }
}

/// The last clients of one core that have gone while a request of theirs ran on another core.
#[derive(Default)]
pub struct Departed(VecDeque<(u64, Identity)>);

impl Departed {
    pub fn add(&mut self, client: &Client) {
        self.0.truncate(DEPARTED_MAX - 1);
        self.0.push_front((client.id, Identity::of(client)));
    }

    pub fn find(&self, client_id: u64) -> Option<Identity> {
        self.0.iter().find(|(id, _)| *id == client_id).map(|(_, identity)| identity.clone())
    }
}

/// Writes the lines on core 0. Each command of each sender has its own limit, so a flood hides no other one.
#[derive(Default)]
pub struct AuditLog {
    windows: Vec<Window>,
}

/// Tells the clients of one user apart. It has no port, because a tool may connect anew for each command.
#[derive(PartialEq, Eq)]
struct Sender {
    host: Option<String>,
    name: Vec<u8>,
    db: u16,
}

/// The recent calls of one command by one sender.
struct Window {
    command: &'static str,
    user: Vec<u8>,
    /// `None` for all senders beyond `SENDERS_MAX`.
    sender: Option<Sender>,
    begun: MonotonicMillis,
    lines_left: u32,
    /// The number of calls without a line, and the last of them.
    unwritten: Option<(u64, Box<AuditEntry>)>,
}

impl AuditLog {
    /// Writes the line of an entry, or counts it for the sum.
    pub fn add(&mut self, entry: Box<AuditEntry>, now: MonotonicMillis) {
        self.tick(now);
        let window = self.window_of(&entry, now);
        if window.lines_left > 0 {
            window.lines_left -= 1;
            tracing::info!("{MARK} {entry}");
        } else {
            let count = window.unwritten.take().map_or(0, |(count, _)| count);
            window.unwritten = Some((count + 1, entry));
        }
    }

    /// Ends the windows whose time is over. A flood that goes on gets only the sum of each further window.
    pub fn tick(&mut self, now: MonotonicMillis) {
        self.windows.retain_mut(|window| {
            if now.since(window.begun) < WINDOW_MS {
                return true;
            }
            window.begun = now;
            window.write_sum()
        });
    }

    fn window_of(&mut self, entry: &AuditEntry, now: MonotonicMillis) -> &mut Window {
        let command = entry.spec.name;
        let find = |sender: &Option<Sender>| {
            let is_own = |own: &Window| own.command == command && own.user == entry.user && own.sender == *sender;
            self.windows.iter().position(is_own)
        };
        let has_room = self.windows.iter().filter(|window| window.command == command).count() < SENDERS_MAX;
        let sender = Some(entry.sender());
        let sender = if has_room || find(&sender).is_some() { sender } else { None };
        let at = find(&sender).unwrap_or(self.windows.len());
        if at == self.windows.len() {
            let user = entry.user.clone();
            self.windows.push(Window { command, user, sender, begun: now, lines_left: LINES_MAX, unwritten: None });
        }
        &mut self.windows[at]
    }
}

/// A node that ends still writes its sums.
impl Drop for AuditLog {
    fn drop(&mut self) {
        self.windows.iter_mut().for_each(|window| _ = window.write_sum());
    }
}

impl Window {
    /// Returns false if there was nothing to sum up.
    fn write_sum(&mut self) -> bool {
        let Some((count, last)) = self.unwritten.take() else { return false };
        let senders = if self.sender.is_some() { "" } else { " from further clients" };
        tracing::info!("{MARK} {count} more{senders}, the last: {last}");
        true
    }
}

fn shortened(bytes: &[u8]) -> Vec<u8> {
    match bytes.split_at_checked(TEXT_BYTES_MAX) {
        Some((kept, [_, ..])) => [kept, b"..."].concat(),
        _ => bytes.to_vec(),
    }
}

/// Returns the bytes as one word of a line: in quotes and escaped, unless they are plain.
fn word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"\\=".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return user_data::text(bytes);
    }
    let mut quoted = Vec::new();
    quote_into(bytes, &mut quoted);
    user_data::text(&quoted)
}

/// Like [`word`], for what `hide-user-data-from-log` hides.
fn private(bytes: &[u8]) -> String {
    user_data::value(word(bytes).as_bytes())
}
