//! CLIENT: what a client says of itself, and what is known of all of them.
//!
//! A client lies on the core of its connection, so LIST, KILL and PAUSE ask every core. The data are in `client`; the rows are
//! here, `settings` is about the client itself, and `filter` selects the clients for `listing` and `killing`.

mod filter;
mod killing;
pub(super) mod listing;
mod pausing;
mod settings;
pub mod tracking;
pub mod unblocking;

use killing::{kill_merge, kill_part};
use listing::{list_merge, list_part};
use pausing::{pause_part, unpause_part};
use settings::{capabilities, get_name, id, import_source, info, no_evict, no_touch, reply, set_info, set_name};

use crate::commands::answer_ok;
use crate::engine::context::Context;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::Args;

const ANY_TIME: Flags = Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE);
/// Client libraries send these commands when they connect. A client must get that far to kill a slow script.
const SETUP: Flags = ANY_TIME.and(Flags::ALLOW_BUSY);
const ADMIN: Flags = ANY_TIME.and(Flags::ADMIN);
const CLIENT: CommandRow = CommandRow {
    name: "client",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Connection,
    since: "2.4.0",
    summary: "Commands about client connections.",
    complexity: "Depends on subcommand.",
    syntax: "",
    run: Run::Container,
};

/// A sub-command without arguments that only reads its own client.
const SUB: CommandRow = CommandRow { arity: Arity::Exactly(2), flags: ANY_TIME, complexity: "O(1)", ..CLIENT };

pub const COMMANDS: &[CommandRow] = &[
    CLIENT,
    CommandRow {
        name: "client|id",
        flags: SETUP,
        traits: &[Trait::OnlyReports],
        since: "5.0.0",
        summary: "Answers the connection's number, which is never given twice.",
        run: Run::OnConnection(id),
        ..SUB
    },
    CommandRow {
        name: "client|info",
        traits: &[Trait::OnlyReports],
        since: "6.2.0",
        summary: "Answers the connection's line of CLIENT LIST.",
        run: Run::OnConnection(info),
        ..SUB
    },
    CommandRow {
        name: "client|list",
        arity: Arity::AtLeast(2),
        flags: ADMIN,
        traits: &[Trait::OnlyReports],
        summary: "Answers a line for each connection.",
        complexity: "O(N) where N is the number of client connections",
        syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]] [USER username] \
                 [ADDR addr] [LADDR laddr] [SKIPME <YES | NO>] \
                 [NAME name] [IP ip] [DB db] [FLAGS flags] [CAPA capa] [LIB-NAME lib-name] \
                 [LIB-VER lib-ver] [MAXAGE maxage] [IDLE idle] [NOT-ID client-id [client-id ...]] \
                 [NOT-TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] [NOT-USER username] \
                 [NOT-ADDR addr] [NOT-LADDR laddr] [NOT-NAME name] [NOT-IP ip] [NOT-DB db] \
                 [NOT-FLAGS flags] [NOT-CAPA capa] [NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver]",
        run: Run::OnEveryCore { part: list_part, merge: list_merge },
        ..SUB
    },
    CommandRow {
        name: "client|kill",
        arity: Arity::AtLeast(3),
        flags: ADMIN.and(Flags::AT_BARRIER),
        summary: "Closes connections.",
        complexity: "O(N) where N is the number of client connections",
        syntax: "<ip:port | <[ID client-id [client-id ...]] | [TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] \
                 | [USER username] | [ADDR addr] | [LADDR laddr] | [SKIPME <YES | NO>] \
                 | [NAME name] | [IP ip] | [DB db] | [FLAGS flags] | [CAPA capa] | [LIB-NAME lib-name] \
                 | [LIB-VER lib-ver] | [MAXAGE maxage] | [IDLE idle] | [NOT-ID client-id [client-id ...]] \
                 | [NOT-TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] | [NOT-USER username] \
                 | [NOT-ADDR addr] | [NOT-LADDR laddr] | [NOT-NAME name] | [NOT-IP ip] | [NOT-DB db] \
                 | [NOT-FLAGS flags] | [NOT-CAPA capa] | [NOT-LIB-NAME lib-name] | [NOT-LIB-VER lib-ver]> ...>",
        run: Run::OnEveryCore { part: kill_part, merge: kill_merge },
        ..SUB
    },
    CommandRow {
        name: "client|setname",
        arity: Arity::Exactly(3),
        flags: SETUP,
        traits: &[Trait::SetsUpConnection],
        since: "2.6.9",
        summary: "Names the connection.",
        syntax: "connection-name",
        run: Run::OnConnection(set_name),
        ..SUB
    },
    CommandRow {
        name: "client|getname",
        flags: SETUP,
        since: "2.6.9",
        summary: "Answers the connection's name.",
        run: Run::OnConnection(get_name),
        ..SUB
    },
    CommandRow {
        name: "client|setinfo",
        arity: Arity::Exactly(4),
        flags: SETUP,
        traits: &[Trait::SetsUpConnection],
        since: "7.2.0",
        summary: "Says which library the client uses.",
        syntax: "<LIB-NAME libname | LIB-VER libver>",
        run: Run::OnConnection(set_info),
        ..SUB
    },
    CommandRow {
        name: "client|reply",
        flags: SETUP.and(Flags::UNORDERED),
        arity: Arity::Exactly(3),
        traits: &[Trait::SetsUpConnection],
        since: "3.2.0",
        summary: "Switches replies to this connection off and on.",
        syntax: "<ON | OFF | SKIP | BOUNDED>",
        run: Run::OnConnection(reply),
        ..SUB
    },
    CommandRow {
        name: "client|pause",
        arity: Arity::AtLeast(3),
        flags: ADMIN.and(Flags::AT_BARRIER).and(Flags::ANNOUNCED),
        since: "3.0.0",
        summary: "Lets clients wait for a time, all of them or those that write.",
        syntax: "timeout [WRITE | ALL]",
        run: Run::OnEveryCore { part: pause_part, merge: answer_ok },
        ..SUB
    },
    CommandRow {
        name: "client|unpause",
        flags: ADMIN.and(Flags::ANNOUNCED),
        since: "6.2.0",
        summary: "Ends a pause.",
        complexity: "O(N) where N is the number of clients that wait",
        run: Run::OnEveryCore { part: unpause_part, merge: answer_ok },
        ..SUB
    },
    CommandRow {
        name: "client|no-evict",
        arity: Arity::Exactly(3),
        flags: SETUP.and(Flags::ADMIN),
        traits: &[Trait::SetsUpConnection],
        since: "7.0.0",
        summary: "Spares the connection when client memory runs short.",
        syntax: "<ON | OFF>",
        run: Run::OnConnection(no_evict),
        ..SUB
    },
    CommandRow {
        name: "client|no-touch",
        arity: Arity::Exactly(3),
        flags: SETUP,
        traits: &[Trait::SetsUpConnection],
        since: "7.2.0",
        summary: "Lets the connection's commands leave the access times of keys alone.",
        syntax: "<ON | OFF>",
        run: Run::OnConnection(no_touch),
        ..SUB
    },
    CommandRow {
        name: "client|capa",
        arity: Arity::AtLeast(3),
        flags: ANY_TIME.and(Flags::ALLOW_BUSY),
        since: "8.0.0",
        summary: "Says what the client can handle, such as redirections to the primary.",
        syntax: "capability [capability ...]",
        run: Run::OnConnection(capabilities),
        ..SUB
    },
    CommandRow {
        name: "client|import-source",
        arity: Arity::Exactly(3),
        since: "8.1.0",
        summary: "Lets the connection see expired keys in import mode.",
        syntax: "<ON | OFF>",
        run: Run::OnConnection(import_source),
        ..SUB
    },
    CommandRow {
        name: "client|help",
        flags: Flags::LOADING.and(Flags::STALE),
        since: "5.0.0",
        summary: "Lists the sub-commands.",
        run: Run::OnConnection(help),
        ..SUB
    },
];

fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "CLIENT",
        &[
            "CAPA <capability> [<capability> ...]",
            "    With REDIRECT, a replica outside of a cluster sends this connection to its primary.",
            "GETNAME",
            "    Answer the connection's name.",
            "ID",
            "    Answer the connection's number.",
            "IMPORT-SOURCE (ON|OFF)",
            "    Let this connection see expired keys while import-mode is on.",
            "INFO",
            "    Answer the connection's line of LIST.",
            "KILL <ip:port>",
            "    Close the connection from <ip:port>.",
            "KILL <option> <value> [<option> <value> [...]]",
            "    Close the connections that all options match:",
            "    * ID <client-id> [<client-id> ...]",
            "    * ADDR (<ip:port>|<unixsocket>:0)",
            "    * LADDR (<ip:port>|<unixsocket>:0)",
            "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
            "    * USER <username>",
            "    * NAME <name>, LIB-NAME <name>, LIB-VER <version>, IP <ip>, DB <number>",
            "    * FLAGS <letters>, CAPA <letters>: it has all of these letters.",
            "    * NOT- before any option above: the opposite.",
            "    * MAXAGE <seconds>, IDLE <seconds>: it is at least so old, or idle for so long.",
            "    * SKIPME (YES|NO): spare this connection (default: yes).",
            "LIST [<option> <value> [...]]",
            "    Answer a line for each connection that all options match. They are those of KILL.",
            "NO-EVICT (ON|OFF)",
            "    Spare the connection when client memory runs short.",
            "NO-TOUCH (ON|OFF)",
            "    Leave the access times of keys alone.",
            "PAUSE <timeout> [WRITE|ALL]",
            "    Let clients wait for <timeout> milliseconds.",
            "REPLY (ON|OFF|SKIP|BOUNDED)",
            "    Switch replies to this connection off and on. With BOUNDED, reads fail at about 1 MiB.",
            "SETINFO <option> <value>",
            "    Describe the client. Options are:",
            "    * LIB-NAME: the name of its library.",
            "    * LIB-VER: the version of its library.",
            "SETNAME <name>",
            "    Name the connection.",
            "UNPAUSE",
            "    End a pause.",
        ],
    );
    Ok(())
}
