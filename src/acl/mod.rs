//! Users and their rules, as `ACL SETUSER`, `user` lines and the `aclfile` describe them.
//!
//! This is only what the rules say. It knows no command and checks no request: `engine::accounts` compiles a [`User`]
//! for that. The grammar and the error texts are those of Redis 7.2, and of Valkey 9.1 for databases.

mod lines;
mod password;
mod selector;
mod user;

use std::collections::BTreeMap;

pub use lines::{Notation, read_line, user_in, write_line};
pub use password::PasswordDigest;
pub use selector::{CommandRule, KeyPattern, KeyUse, Selector};
pub use user::{User, is_valid_name};

/// The user of clients that have not named one. It always exists.
pub const DEFAULT_USER: &[u8] = b"default";
/// The name under which a member of a group logs in with a ticket.
pub const MEMBER_USER: &[u8] = b"(member)";

/// Users by name.
pub type Users = BTreeMap<Vec<u8>, User>;

/// Says whether the command or category of a rule exists.
pub type CommandCheck = fn(&CommandRule) -> Result<(), RuleFault>;

/// What the meaning of rules depends on.
#[derive(Clone, Copy)]
pub struct Dialect {
    /// `acl-pubsub-default allchannels`: a new selector may use every channel.
    pub grants_channels: bool,
    pub check_command: CommandCheck,
}

impl Dialect {
    /// For rules that name their channels and whose commands have been checked before.
    pub const TRUSTING: Dialect = Dialect { grants_channels: false, check_command: |_| Ok(()) };
}

/// What is wrong with a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleFault {
    Syntax,
    UnknownCommand,
    FirstArgumentOfSubcommand,
    KeyAfterAllKeys,
    ChannelAfterAllChannels,
    NoSuchPassword,
    BadDigest,
    DatabaseOutOfRange,
    UnmatchedParenthesis,
}

impl RuleFault {
    /// Redis's text.
    pub fn text(self) -> &'static str {
        match self {
            RuleFault::Syntax => "Syntax error",
            RuleFault::UnknownCommand => "Unknown command or category name in ACL",
            RuleFault::FirstArgumentOfSubcommand => "Allowing first-arg of a subcommand is not supported",
            RuleFault::KeyAfterAllKeys => {
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
                 Try 'resetkeys' to start with an empty list of patterns"
            }
            RuleFault::ChannelAfterAllChannels => {
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
                 effect. Try 'resetchannels' to start with an empty list of channels"
            }
            RuleFault::NoSuchPassword => "The password you are trying to remove from the user does not exist",
            RuleFault::BadDigest => {
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
            }
            RuleFault::DatabaseOutOfRange => "The provided database ID is out of range",
            RuleFault::UnmatchedParenthesis => "Unmatched parenthesis in selector definition",
        }
    }
}

/// The first rule that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// As it was given, so it may contain a password.
    pub rule: Vec<u8>,
    pub fault: RuleFault,
}

impl RuleError {
    /// The rule, if a log may show it.
    pub fn harmless_rule(&self) -> Option<String> {
        let is_selector = self.rule.starts_with(b"(");
        (self.fault == RuleFault::UnknownCommand && !is_selector)
            .then(|| String::from_utf8_lossy(&self.rule).into_owned())
    }
}

/// Whether a name or pattern has a byte that would split it in a file.
fn has_blank(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, 0 | b' ' | b'\t'..=b'\r'))
}

#[cfg(test)]
mod tests;
