//! The part of `slotcore --help` that lists the tools. It is made from their grammar, so it lacks no option.

use clap::{Arg, Command};

use super::grammar;

/// Two lines for each tool, with its arguments and its purpose, and then the options that several tools share.
pub fn tools() -> String {
    let mut text: String = grammar::tools().get_subcommands().map(tool).collect();
    let login: Vec<String> = grammar::login().iter().map(argument).collect();
    text.push_str(&format!("\nLogin options: {}\n", login.join(" ")));
    text.push_str(
        "'slotcore TOOL --help' explains the options of a tool, and 'slotcore cluster help' lists its subcommands.\n",
    );
    text
}

fn tool(tool: &Command) -> String {
    let login = grammar::login();
    let takes = |shared: &Arg| tool.get_arguments().any(|own| own.get_id() == shared.get_id());
    let has_login = login.iter().all(takes);
    let is_listed = |own: &&Arg| {
        let is_shared = has_login && login.iter().any(|shared| shared.get_id() == own.get_id());
        !own.is_positional() && !own.is_hide_set() && own.get_id() != "help" && !is_shared
    };
    let mut words: Vec<String> = tool.get_arguments().filter(is_listed).map(argument).collect();
    words.extend(has_login.then(|| "[login options]".to_owned()));
    words.extend(tool.has_subcommands().then(|| "<subcommand>".to_owned()));
    words.extend(tool.get_positionals().map(argument));
    let about = tool.get_about().map(ToString::to_string).unwrap_or_default();
    format!("       slotcore {} {}\n           {about}\n", tool.get_name(), words.join(" "))
}

/// An argument as a usage line shows it, such as `[--timeout <seconds>]`.
fn argument(argument: &Arg) -> String {
    let name = argument.get_long().map(|long| match argument.get_short() {
        Some(short) => format!("-{short}|--{long}"),
        None => format!("--{long}"),
    });
    let value_name = argument.get_value_names().and_then(<[_]>::first);
    let value_name = value_name.map_or(argument.get_id().as_str(), |name| name.as_str());
    let value = argument.get_action().takes_values().then(|| format!("<{value_name}>"));
    let words = name.into_iter().chain(value).collect::<Vec<_>>().join(" ");
    if argument.is_required_set() { words } else { format!("[{words}]") }
}
