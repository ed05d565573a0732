//! HIMPORT: whole hashes from their values alone. `engine::fieldsets` has the field names, and brings them to the key's core.
//!
//! Scripts cannot call these commands, because a script has no connection.

use super::data::hashes::limits;
use crate::engine::context::{Context, DataContext};
use crate::engine::fieldsets::{self, NO_SUCH_FIELDSET, VALUES_AT};
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::keyspace::hash::Hash;
use crate::resp::Args;

/// HIMPORT PREPARE fieldset-name field [field ...].
fn prepare(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    cx.client().fieldsets.prepare(&args[2], &args.skip(3))?;
    cx.reply.ok();
    Ok(())
}

/// HIMPORT DISCARD fieldset-name: 1 if it has existed.
fn discard(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let has_existed = cx.client().fieldsets.discard(&args[2]);
    cx.reply.integer(has_existed.into());
    Ok(())
}

/// HIMPORT DISCARDALL: how many fieldsets there were.
fn discard_all(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let count = cx.client().fieldsets.discard_all();
    cx.reply.integer(count as i64);
    Ok(())
}

/// HIMPORT SET key fieldset-name value [value ...]: replaces a hash and its expiry, but no other type. It is recorded as HSET, after a removal
/// of the old value, so that replicas and files need no fieldset.
fn set(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    // A request from a file or from another node has not been bound.
    if !cx.has_strict_arguments() {
        return Err(NO_SUCH_FIELDSET);
    }
    let names = fieldsets::names(args)?;
    let pairs = names.iter().copied().zip(args.iter().skip(VALUES_AT));
    let (key, limits) = (cx.key(&args[2]), limits(cx.config));
    let mut hset = vec![b"HSET", key.bytes];
    hset.extend(pairs.clone().flat_map(|(name, value)| [name, value]));
    let mut entry = cx.keyspace.write(cx.db(), key);
    let has_existed = entry.collection::<Hash>()?.is_some();
    let mut hash = Hash::default();
    hash.make_room(hset.iter().skip(2).copied(), limits);
    pairs.for_each(|(name, value)| _ = hash.set(name, value, limits));
    entry.set_collection(hash);
    entry.set_expiry(None);
    if has_existed {
        cx.journal_as_removal(key.bytes, true);
    }
    cx.journal_as(&hset);
    cx.notify_fields("hset", key.bytes, names);
    cx.reply.ok();
    Ok(())
}

fn help(cx: &mut DataContext<'_>, _: &Args<'_>) -> CommandResult {
    let lines = [
        "PREPARE <fieldset> <field> [<field> ...]",
        "    Give a name to a list of fields, for this connection.",
        "SET <key> <fieldset> <value> [<value> ...]",
        "    Create or replace the hash <key>, with the fields of <fieldset> and these values.",
        "DISCARD <fieldset>",
        "    Remove a fieldset.",
        "DISCARDALL",
        "    Remove all fieldsets of this connection.",
    ];
    cx.help("himport", &lines);
    Ok(())
}

const HIMPORT: CommandRow = CommandRow {
    name: "himport",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Hash,
    since: "8.10.0",
    summary: "A container for commands that import hashes with the same fields.",
    complexity: "Depends on subcommand.",
    syntax: "",
    run: Run::Container,
};

const USES_FIELDSETS: Flags = Flags::FIELDSETS.and(Flags::NOSCRIPT);

pub const COMMANDS: &[CommandRow] = &[
    HIMPORT,
    CommandRow {
        name: "himport|prepare",
        arity: Arity::AtLeast(4),
        flags: USES_FIELDSETS.and(Flags::DENYOOM),
        traits: &[Trait::PreparesFieldset],
        summary: "Gives a name to a list of hash fields, for this connection.",
        complexity: "O(N log N) for N fields",
        syntax: "fieldset-name field [field ...]",
        run: Run::OnConnection(prepare),
        ..HIMPORT
    },
    CommandRow {
        name: "himport|set",
        arity: Arity::AtLeast(5),
        flags: USES_FIELDSETS.and(Flags::WRITE).and(Flags::DENYOOM),
        keys: Keys::At(2, Access::WRITE),
        summary: "Creates or replaces a hash with the fields of a fieldset.",
        complexity: "O(N) for N fields",
        syntax: "key fieldset-name value [value ...]",
        run: Run::OnKeys(set),
        ..HIMPORT
    },
    CommandRow {
        name: "himport|discard",
        arity: Arity::Exactly(3),
        flags: USES_FIELDSETS,
        traits: &[Trait::DiscardsFieldset],
        summary: "Removes a fieldset of this connection.",
        complexity: "O(1)",
        syntax: "fieldset-name",
        run: Run::OnConnection(discard),
        ..HIMPORT
    },
    CommandRow {
        name: "himport|discardall",
        arity: Arity::Exactly(2),
        flags: USES_FIELDSETS,
        traits: &[Trait::DiscardsAllFieldsets],
        summary: "Removes all fieldsets of this connection.",
        complexity: "O(N) for N fieldsets",
        run: Run::OnConnection(discard_all),
        ..HIMPORT
    },
    CommandRow {
        name: "himport|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Returns helpful text about the different subcommands.",
        complexity: "O(1)",
        run: Run::Anywhere(help),
        ..HIMPORT
    },
];
