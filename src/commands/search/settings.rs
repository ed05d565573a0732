//! FT.CONFIG: the settings of search under the names that Redis Stack has for them.

use crate::commands::server::config;
use crate::config::Config;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::resp::{Args, ArgsBuf, RespVersion};
use crate::search::words::parse_unsigned;

/// One option.
struct Setting {
    name: &'static str,
    description: &'static str,
    value: Value,
}

enum Value {
    /// The name of a directive, and its value.
    Directive(&'static str, fn(&Config) -> u64),
    /// What a node always does. SET takes any value, so that applications which raise Redis's limits go on.
    Fixed(&'static str),
}

const fn fixed(name: &'static str, value: &'static str, description: &'static str) -> Setting {
    Setting { name, description, value: Value::Fixed(value) }
}

const SETTINGS: &[Setting] = &[
    Setting {
        name: "TIMEOUT",
        description: "The time limit of a query in milliseconds",
        value: Value::Directive("search-timeout", |config| config.search_timeout),
    },
    Setting {
        name: "DEFAULT_DIALECT",
        description: "The dialect of a query that names none",
        value: Value::Directive("search-default-dialect", |config| config.search_default_dialect.into()),
    },
    fixed("ON_TIMEOUT", "fail", "What a query does at its time limit"),
    fixed("MINPREFIX", "1", "The fewest letters of a prefix"),
    fixed("MINSTEMLEN", "4", "The fewest bytes of a word with a stem"),
    fixed("MIN_PHONETIC_TERM_LEN", "3", "The fewest bytes of a word with a sound"),
    fixed("MAXEXPANSIONS", "unlimited", "The most words that a prefix stands for"),
    fixed("MAXPREFIXEXPANSIONS", "unlimited", "The most words that a prefix stands for"),
    fixed("MAXSEARCHRESULTS", "1000000", "The most results of FT.SEARCH"),
    fixed("MAXAGGREGATERESULTS", "unlimited", "The most results of FT.AGGREGATE"),
    fixed("CURSOR_MAX_IDLE", "300000", "For how many milliseconds a cursor is kept at most"),
    fixed("MULTI_TEXT_SLOP", "100", "The positions between two texts of a document"),
];

/// FT.CONFIG GET option, or with `describes` FT.CONFIG HELP [option].
pub fn get(cx: &mut FirstContext<'_>, args: &Args<'_>, describes: bool) -> CommandResult {
    let is_meant = |setting: &&Setting| args.get(2).is_none_or(|name| name == b"*" || is_word(name, setting.name));
    let count = SETTINGS.iter().filter(is_meant).count();
    let is_v3 = cx.reply.version() == RespVersion::V3;
    if is_v3 {
        cx.reply.map(count)
    } else {
        cx.reply.array(count)
    }
    for Setting { name, description, value } in SETTINGS.iter().filter(is_meant) {
        (!is_v3).then(|| cx.reply.array(if describes { 5 } else { 2 }));
        cx.reply.simple(name);
        if describes {
            is_v3.then(|| cx.reply.map(2));
            ["Description", description, "Value"].into_iter().for_each(|text| cx.reply.simple(text));
        }
        match value {
            Value::Directive(_, read) => cx.reply.bulk(read(&cx.core.view.config).to_string().as_bytes()),
            Value::Fixed(text) => cx.reply.bulk(text.as_bytes()),
        }
    }
    Ok(())
}

/// FT.CONFIG SET option value.
pub fn set(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let setting = SETTINGS.iter().find(|setting| is_word(&args[2], setting.name));
    let setting = setting.ok_or(CommandError::text_static("Invalid option"))?;
    let value = args.get(3).ok_or(CommandError::text_static("Expected an argument, but none provided"))?;
    if args.len() > 4 {
        return Err(CommandError::WrongArity("ft.config|set".into()));
    }
    let Value::Directive(directive, _) = setting.value else {
        cx.reply.ok();
        return Ok(());
    };
    parse_unsigned(value).ok_or(CommandError::text_static("Could not convert argument to expected type"))?;
    config::set(cx, &ArgsBuf::from_iter([b"CONFIG", &b"SET"[..], directive.as_bytes(), value]).as_args())
}
