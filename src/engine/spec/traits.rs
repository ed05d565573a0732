//! What the node must know of single commands beyond their flags and keys. A row lists its traits, so that no other
//! code compares the name of a command. COMMAND does not show them.

use super::CommandSpec;

/// A fact that holds for few commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    /// MULTI: later commands are queued.
    BeginsTransaction,
    /// EXEC: it runs the queued commands.
    RunsTransaction,
    /// In a transaction, it runs or is refused at once.
    NeverQueued,
    /// It begins to watch its keys.
    Watches,
    /// It is of use only on a connection that lasts, and none of its flags shows that.
    SetsUpConnection,
    /// The node closes the connection after the reply.
    ClosesConnection,
    /// It ends all modes of the connection.
    ResetsConnection,
    /// It makes its client a monitor.
    Monitors,
    /// It subscribes to the channels that its arguments name.
    Subscribes,
    /// Those arguments are patterns.
    TakesPatterns,
    /// A subscribed client may send it in RESP2, although it changes no subscription.
    AllowedWhileSubscribed,
    /// A replica may send it over the link that carries the stream.
    AllowedOnReplicaLink,
    /// Like the flag `ALLOW_BUSY` at the gate, but COMMAND does not show it.
    NeverBusy,
    /// Clients use it to check the node, so it fails while writes cannot be saved.
    ChecksHealth,
    /// It changes nothing, although it lacks the flag `READONLY`.
    OnlyReports,
    /// INFO: its arguments name sections, and some of them count keys.
    ReportsSections,
    /// DEBUG: it may show any key, or give a feature an order.
    Debugs,
    /// Its client counts as blocked while the node shuts down.
    EndsNode,
    /// It may make the node a primary or a replica.
    ChangesRole,
    /// In the stream of a primary, it may tell a replica to take over.
    TakesOver,
    /// In the stream of a primary, it says which slots are open.
    SetsSlotState,
    /// It sends its keys to another node.
    MovesKeys,
    /// Nodes tell each other of a slot migration with it.
    MigrationProtocol,
    /// It names no key, but needs the keys of all cores.
    NeedsAllKeys,
    /// It drops all keys of one database, or of all.
    Flushes,
    /// Its first argument is the database of the later commands.
    SelectsDatabase,
    /// It uses the databases of its two arguments, and not the selected one.
    SwapsDatabases,
    /// It changes keys in every database.
    UsesAllDatabases,
    /// With STATUS behind its name, it uses no database.
    HasStatusForm,
    /// Its first argument is the code of the script that it runs.
    CarriesScript,
    /// Its first argument is the name of the function that it runs.
    CallsFunction,
    /// It adds a script to the cache.
    LoadsScript,
    /// It adds or replaces functions.
    LoadsFunctions,
    /// Its reply shows the libraries of functions.
    ShowsFunctions,
    /// It removes members of a set or a sorted set. If its last argument is a number, that says how many.
    PopsCount,
    /// Its arguments do not bound how many elements it changes, or it moves a value to where others can change them.
    ChangesAnyElements,
    /// It changes functions or search indexes, and no key.
    ChangesDefinitions,
    /// It queries the search index that its first argument names. The core of its client may have a view of that.
    QueriesIndex,
    /// It gives its client a fieldset (`fieldsets`).
    PreparesFieldset,
    /// It removes one fieldset of its client.
    DiscardsFieldset,
    /// It removes all fieldsets of its client.
    DiscardsAllFieldsets,
    /// The log says who has run it (`audit`). It flushes, or changes settings, users, roles or slots.
    Audited,
    /// All arguments behind its name are secrets (`redact`).
    SecretArguments,
    /// Its option AUTH has a user and a password.
    SecretLogin,
    /// Its options AUTH and AUTH2 have the login at another node.
    SecretTargetLogin,
    /// Its arguments are directives with values, of which some are secrets.
    SecretDirectives,
}

impl CommandSpec {
    /// Whether the row lists this trait.
    #[inline]
    pub fn has(&self, wanted: Trait) -> bool {
        #[expect(clippy::manual_contains, reason = "`contains` is slower for lists that are nearly always empty")]
        self.traits.iter().any(|own| *own == wanted)
    }
}
