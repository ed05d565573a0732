//! Which keys a script may use, as far as its source tells.
//!
//! A script that has written cannot be undone, and cannot wait for another core that runs such a script too. So it must
//! be known before a script begins whether it needs more than its declared keys. The proof here accepts the usual way to
//! write a script: each command is a literal, and each key is `KEYS[...]` or a local variable with that value. Any doubt
//! gives [`Reach::Unknown`]. The keys of each call are still checked when it runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::core::Core;
use crate::engine::spec::{CommandSpec, Group, Keys, Run};
use crate::engine::table::table;
use crate::resp::Args;
use crate::script::tokens::Token::{self, Symbol, Text, Word};
use crate::script::tokens::tokens;

/// The proof takes quadratic time at worst, so it is not tried for longer scripts.
const PROVEN_TOKENS_MAX: usize = 2048;
/// With these, a script can reach `redis` or `KEYS` without naming them.
const REFLECTION: [&[u8]; 5] = [b"_G", b"getfenv", b"setfenv", b"load", b"loadstring"];

/// What is known about the keys of a script. A run can only lead to a later variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// The source proves that it uses only the keys that the request declares.
    DeclaredKeys,
    Unknown,
    /// In cluster mode: it has run, and has kept to the slot of its declared keys so far.
    OwnSlot,
    /// It names a command about the whole node, or has used other slots.
    WholeNode,
}

impl Reach {
    /// Takes what a run has shown, if that is a later variant. Returns whether it was.
    pub(super) fn raise_to(&mut self, seen: Reach) -> bool {
        let is_later = *self < seen;
        *self = seen.max(*self);
        is_later
    }

    /// Reads the source of a script, without its shebang.
    pub fn of_source(source: &[u8]) -> Reach {
        let (mut first, mut last) = (Vec::new(), [Symbol(b""); 2]);
        for token in tokens(source) {
            if let ([Word(function), Symbol(b"(")], Text(name)) = (last, token)
                && function.ends_with(b"call")
                && table().find(name).is_some_and(|command| is_about_node(command.spec()))
            {
                return Reach::WholeNode;
            }
            last = [last[1], token];
            first.extend((first.len() <= PROVEN_TOKENS_MAX).then_some(token));
        }
        let is_proven = first.len() <= PROVEN_TOKENS_MAX && uses_only_declared_keys(&first);
        if is_proven { Reach::DeclaredKeys } else { Reach::Unknown }
    }
}

impl Core {
    /// Whether this is a script that gets all keys, whichever it declares.
    #[inline]
    pub fn is_roaming_script(&self, spec: &CommandSpec, args: &Args<'_>) -> bool {
        spec.runs_script()
            && self.facts.cores_count > 1
            && match self.scripting.reach_of(spec, args) {
                Some(Reach::DeclaredKeys) => false,
                Some(Reach::WholeNode) => true,
                _ if !self.cluster.enabled => true,
                // Scripts for clusters keep to their slot as a rule. The first run shows whether this one does. That is not
                // worth moving all slots for, unless the script has no slot.
                Some(Reach::Unknown) => self.may_borrow() || args.get(2) == Some(b"0"),
                Some(Reach::OwnSlot) => false,
                // Its transaction may load it.
                None => self.may_borrow(),
            }
    }
}

fn is_about_node(spec: &CommandSpec) -> bool {
    matches!(spec.run, Run::OnEveryCore { .. } | Run::OnFirstCore(_)) && spec.group != Group::PubSub
}

fn uses_only_declared_keys(tokens: &[Token<'_>]) -> bool {
    let variables = key_variables(tokens);
    let is_key = |argument: &[Token<'_>]| match argument {
        [Word(name)] => variables.contains(name),
        _ => after_declared_key(argument).is_some_and(<[Token<'_>]>::is_empty),
    };
    // The names that `local name = redis.call` has given.
    let mut aliases = BTreeSet::new();
    (0..tokens.len()).all(|at| match tokens.split_at(at) {
        (before, [Word(b"redis" | b"server"), Symbol(b"."), Word(b"call" | b"pcall"), rest @ ..]) => match before {
            [.., Word(b"local"), Word(name), Symbol(b"=")] if ends_expression(rest) => aliases.insert(*name),
            _ => is_call_with_keys(rest, is_key),
        },
        (_, [Word(b"redis" | b"server"), rest @ ..]) => matches!(rest, [Symbol(b"."), ..]),
        ([.., Symbol(b"#")] | [.., Word(b"unpack" | b"ipairs" | b"pairs"), Symbol(b"(")], [Word(b"KEYS"), ..]) => true,
        (_, from @ [Word(b"KEYS"), ..]) => after_declared_key(from).is_some_and(|rest| !is_assigned(rest)),
        (_, [Word(name), rest @ ..]) if aliases.contains(name) => is_call_with_keys(rest, is_key),
        (_, [Word(name), ..]) => !REFLECTION.contains(name),
        _ => true,
    })
}

/// Whether `tokens` begin with the arguments of `redis.call` in parentheses, and `is_key` accepts all keys among them.
fn is_call_with_keys(tokens: &[Token<'_>], is_key: impl Fn(&[Token<'_>]) -> bool) -> bool {
    let ([Symbol(b"("), ..], Some(rest)) = (tokens, after_brackets(tokens)) else { return false };
    let (inside, mut depth) = (&tokens[1..tokens.len() - rest.len() - 1], 0);
    let is_comma = |token: &Token<'_>| {
        depth += nesting(token);
        depth == 0 && *token == Symbol(b",")
    };
    let arguments: Vec<&[Token<'_>]> = inside.split(is_comma).collect();
    let [Text(name)] = arguments[0] else { return false };
    let Some(spec) = table().find(name).map(|command| command.spec()) else { return false };
    let mut positions = match (spec.run, spec.keys) {
        (Run::Anywhere(_) | Run::OnConnection(_), Keys::None) => return true,
        (_, Keys::None) if spec.is_publish() => return true,
        (Run::OnKeys(_), Keys::At(at, _)) => at..at + 1,
        (Run::OnKeys(_), Keys::Pair(at, ..)) => at..at + 2,
        (Run::OnKeys(_), Keys::Range { first: 1, .. } | Keys::Into(1, _)) => 1..arguments.len(),
        _ => return false,
    };
    // The body of a function may have commas that separate no arguments.
    !inside.contains(&Word(b"function")) && positions.all(|at| arguments.get(at).is_some_and(|one| is_key(one)))
}

/// The names that get a value only by `local name = KEYS[...]`, in whatever scope.
fn key_variables<'s>(tokens: &[Token<'s>]) -> BTreeSet<&'s [u8]> {
    let mut is_key: BTreeMap<&[u8], bool> = BTreeMap::new();
    let mut bind = |name: &'s [u8], to_key: bool| *is_key.entry(name).or_insert(true) &= to_key;
    let mut rest = tokens;
    while let [first, after @ ..] = rest {
        rest = after;
        match *first {
            Word(b"function") => {
                for token in rest.iter().take_while(|token| **token != Symbol(b")")) {
                    if let Word(name) = token {
                        bind(name, false);
                    }
                }
            }
            Word(keyword @ (b"local" | b"for")) if rest.first() != Some(&Word(b"function")) => {
                let names = take_names(&mut rest);
                let mut values = rest.strip_prefix(&[Symbol(b"=")]).filter(|_| keyword == b"local");
                for name in names {
                    let after = values.and_then(after_declared_key).filter(|after| ends_expression(after));
                    bind(name, after.is_some());
                    values = after.and_then(|after| after.strip_prefix(&[Symbol(b",")]));
                }
            }
            Word(name) if is_assigned(rest) => bind(name, false),
            _ => {}
        }
    }
    is_key.into_iter().filter_map(|(name, is_key)| is_key.then_some(name)).collect()
}

/// Removes names that commas separate from the start of `tokens`.
fn take_names<'s>(tokens: &mut &[Token<'s>]) -> Vec<&'s [u8]> {
    let mut names = Vec::new();
    while let [Word(name), rest @ ..] = *tokens {
        names.push(*name);
        *tokens = rest;
        let [Symbol(b","), rest @ ..] = rest else { break };
        *tokens = rest;
    }
    names
}

/// Whether the variable before `rest` may stand on the left of an assignment.
fn is_assigned(mut rest: &[Token<'_>]) -> bool {
    if rest.first() != Some(&Symbol(b",")) {
        return rest.first() == Some(&Symbol(b"="));
    }
    loop {
        rest = match rest {
            [Symbol(b"," | b"." | b":"), Word(_), after @ ..] | [Symbol(b",") | Text(_), after @ ..] => after,
            [Symbol(b"(" | b"[" | b"{"), ..] => after_brackets(rest).unwrap_or_default(),
            _ => return rest.first() == Some(&Symbol(b"=")),
        };
    }
}

fn ends_expression(rest: &[Token<'_>]) -> bool {
    match rest.first() {
        Some(Word(b"and" | b"or")) => false,
        next => matches!(next, None | Some(Word(_) | Symbol(b"," | b";"))),
    }
}

/// What follows `KEYS[...]`, if `tokens` begin with that.
fn after_declared_key<'t, 's>(tokens: &'t [Token<'s>]) -> Option<&'t [Token<'s>]> {
    matches!(tokens, [Word(b"KEYS"), Symbol(b"["), ..]).then(|| after_brackets(&tokens[1..]))?
}

/// What follows the bracket that closes the first token.
fn after_brackets<'t, 's>(tokens: &'t [Token<'s>]) -> Option<&'t [Token<'s>]> {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += nesting(token);
        depth == 0
    });
    end.map(|end| &tokens[end + 1..])
}

fn nesting(token: &Token<'_>) -> i32 {
    i32::from(matches!(token, Symbol(b"(" | b"[" | b"{"))) - i32::from(matches!(token, Symbol(b")" | b"]" | b"}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(expected: Reach, sources: &[&str]) {
        for source in sources {
            assert_eq!(Reach::of_source(source.as_bytes()), expected, "{source}");
        }
    }

    #[test]
    fn usual_scripts_are_proven() {
        check(
            Reach::DeclaredKeys,
            &[
                "return 1",
                "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end",
                "local key = KEYS[1]\nlocal n = redis.call(\"INCR\", key) redis.pcall('expire', key, ARGV[1]) return n",
                "local a, b, n = KEYS[1], KEYS[2], 5; return server.call('smove', a, b, n)",
                "local rcall = redis.call for i = 1, #KEYS do rcall('hset', KEYS[i], unpack(ARGV)) end",
                "redis.call('publish', 'news', redis.call('time')[1]) return redis.status_reply('redis.call(x)')",
                "-- redis.call('get', 'a')\n--[==[ ]] redis.call('scan', 0) ]==] return [[redis]] .. '\\'_G'",
            ],
        );
    }

    #[test]
    fn every_way_to_another_key_is_a_doubt() {
        check(
            Reach::Unknown,
            &[
                "redis.call('get', 'a')",
                "redis.call('get', KEYS[1] .. ':a')",
                "redis.call(ARGV[1], KEYS[1])",
                "redis.call('get' .. 'del', KEYS[1])",
                "redis.call('del', KEYS[1], unpack(ARGV))",
                "redis.call('rename', KEYS[1], ARGV[1])",
                "redis.call('sort', KEYS[1], 'by', 'w*')",
                "redis['call']('get', 'a')",
                "pcall(redis.call, 'get', 'a')",
                "local r = redis r.call('get', 'a')",
                "local c = redis.call local d = c d('get', 'a')",
                "local c = redis.call\n('get', 'a')",
                "_G['red' .. 'is'].call('get', 'a')",
                "KEYS[1] = 'a' redis.call('get', KEYS[1])",
                "local t = {} KEYS[1], t.x[1] = 'a', 1 redis.call('get', KEYS[1])",
                "table.insert(KEYS, 'a') redis.call('get', KEYS[2])",
                "local KEYS = ARGV redis.call('get', KEYS[1])",
                "local k = KEYS[1] or 'a' redis.call('get', k)",
                "local k = KEYS[1]:lower() redis.call('get', k)",
                "local k = KEYS[1] k = k .. 'a' redis.call('get', k)",
                "local k, n = KEYS[1] k, n = 'a', 1 redis.call('get', k)",
                "local n, k = KEYS[1], 'a' redis.call('get', k)",
                "local k = KEYS[1] for _, k in ipairs(ARGV) do redis.call('get', k) end",
                "local k = KEYS[1] local function f(k) return redis.call('get', k) end",
                "-- a comment\rredis.call('get', 'a')",
            ],
        );
    }

    #[test]
    fn commands_about_the_node_are_found_under_any_alias() {
        check(Reach::WholeNode, &["return redis.call('dbsize')", "local rcall = redis.call rcall(\"SCAN\", 0)"]);
    }

    #[test]
    fn a_script_that_is_cut_anywhere_is_not_proven_with_a_foreign_key() {
        let source = b"redis.call('get', ARGV[1]) local a, b = KEYS[1], [=[x]=] --[[ y ]] redis.call('del', a, '\\'')";
        assert!(("redis.call".len()..source.len()).all(|end| Reach::of_source(&source[..end]) == Reach::Unknown));
    }
}
