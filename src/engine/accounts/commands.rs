//! The command rules of a selector, compiled to one flag per row of the command table.
//!
//! Rules use the commands' own names, whatever `rename-command` has made of them.

use crate::acl::{CommandRule, RuleFault, Selector};
use crate::engine::spec::{Flags, category};
use crate::engine::table::{CommandId, table};
use crate::resp::Args;

/// Commands of Redis 8.8 and Valkey 9.1 that rules may name whether or not this node has them, so that their files load.
const OPTIONAL: &str = "cluster|flushslot clusterscan delifeq delex digest increx msetex script|show hexpire hexpireat \
    hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl xackdel xcfgset xdelex \
    xidmprecord xnack";
/// The same for the categories of the modules that come with Redis 8, and the prefixes of their commands.
const ABSENT_CATEGORIES: &str = "@search";
const MODULE_PREFIXES: &str = "ft. _ft. search. json. ts. timeseries. bf. cf. cms. topk. tdigest.";

/// The commands that a selector allows.
pub struct AllowedCommands {
    /// By `CommandId`.
    rows: Box<[bool]>,
    /// Commands that are allowed with this first argument only, which is in lower case.
    first_arguments: Vec<(CommandId, Vec<u8>)>,
}

/// What a rule is about.
enum Subject<'a> {
    /// With its `@`.
    Category(&'static str),
    Command(CommandId),
    FirstArgument(CommandId, &'a [u8]),
    Absent,
}

/// Says whether the command or category of a rule exists.
///
/// # Errors
/// Redis's reason.
pub fn check_rule(rule: &CommandRule) -> Result<(), RuleFault> {
    subject(rule).map(|_| ())
}

fn subject(rule: &CommandRule) -> Result<Subject<'_>, RuleFault> {
    let name = rule.name.as_slice();
    let is_among = |names: &str| names.split(' ').any(|known| known.as_bytes() == name);
    if let Some(name) = name.strip_prefix(b"@") {
        let absent = is_among(ABSENT_CATEGORIES).then_some(Subject::Absent);
        return category(name).map(Subject::Category).or(absent).ok_or(RuleFault::UnknownCommand);
    }
    if let Some(command) = table().find_by_own_name(name) {
        return Ok(Subject::Command(command));
    }
    let is_of_module = MODULE_PREFIXES.split(' ').any(|prefix| name.starts_with(prefix.as_bytes()))
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(byte));
    if is_among(OPTIONAL) || is_of_module {
        return Ok(Subject::Absent);
    }
    let bar = name.iter().rposition(|byte| *byte == b'|').filter(|_| rule.allows).ok_or(RuleFault::UnknownCommand)?;
    let command = table().find_by_own_name(&name[..bar]).ok_or(RuleFault::UnknownCommand)?;
    match &name[bar + 1..] {
        _ if command.spec().sub_name().is_some() => Err(RuleFault::FirstArgumentOfSubcommand),
        b"" => Err(RuleFault::Syntax),
        _ if command.spec().run.is_container() => Err(RuleFault::UnknownCommand),
        argument => Ok(Subject::FirstArgument(command, argument)),
    }
}

impl AllowedCommands {
    /// # Panics
    /// A rule has not passed [`check_rule`].
    pub fn compile(selector: &Selector) -> AllowedCommands {
        let rows = vec![selector.allows_all_at_first; table().len()].into();
        let mut allowed = AllowedCommands { rows, first_arguments: Vec::new() };
        for rule in &selector.commands {
            match subject(rule).expect("rules are checked when they are read") {
                Subject::Category(name) => table().in_category(name).for_each(|id| allowed.set(id, rule.allows)),
                Subject::Command(command) => allowed.set(command, rule.allows),
                Subject::FirstArgument(command, argument) => allowed.first_arguments.push((command, argument.to_vec())),
                Subject::Absent => {}
            }
        }
        // No rule can keep a client from logging in as another user, or from leaving.
        table().rows().filter(|(_, row)| row.flags.has(Flags::NO_AUTH)).for_each(|(id, _)| allowed.set(id, true));
        allowed
    }

    /// Allows or forbids a command with its subcommands.
    fn set(&mut self, command: CommandId, allows: bool) {
        self.rows[command.index()] = allows;
        table().subcommands(command).for_each(|(sub, _)| self.rows[sub.index()] = allows);
        self.first_arguments.retain(|(other, _)| *other != command);
    }

    #[inline]
    pub fn contain(&self, command: CommandId, args: &Args<'_>) -> bool {
        let is_first = |argument: &[u8]| args.get(1).is_some_and(|first| first.eq_ignore_ascii_case(argument));
        self.rows[command.index()] || self.first_arguments.iter().any(|(id, first)| *id == command && is_first(first))
    }
}
