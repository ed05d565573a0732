//! The table of the paths below `/api/`, each with the right that it needs. `gate` checks that right, and `server`
//! carries the action out.
//!
//! | In a path | Stands for |
//! |---|---|
//! | `NODE` | The id of a node in the snapshot |
//! | `SECOND` | The first second of the history that is wanted |
//! | `DATABASE` | The number of a database |
//! | `WHO` | The primaries that are to have slots: `serving` or `all` |

/// What a request needs. Each right but [`Right::Anyone`] includes the password of the page, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Anyone,
    /// The response has no value of a key. The dashboard's own account asks the nodes.
    Watch,
    /// `--allow-data`.
    LogInToNodes,
    /// `--allow-data`, and a login to the nodes, whose account asks them.
    ReadData,
    /// [`Right::ReadData`] and `--allow-changes`.
    ChangeData,
    /// `--allow-changes`. With `--allow-data` the user's account asks the nodes, and else the dashboard's.
    ChangeCluster,
    /// `--allow-changes`. The request brings the account that asks the nodes.
    ChangeWithAccount,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Returns the token of the page, for the password in the body.
    LogIn,
    /// Returns the snapshot, and the history of the total or of a node.
    State,
    Slots,
    Clients,
    SlowLog,
    SlowLogWithArguments,
    Stalls,
    LargestKeys,
    HottestKeys,
    /// Returns the plan for a `changes::Wish`, or for an even cluster of `WHO`.
    Plan,
    /// Starts the plan whose id is in the `Wish`. With `WHO`, the body is that id.
    MoveSlots,
    Failover,
    RemoveNode,
    /// The only action that connects to an address which a request names.
    AddNode,
    /// Returns the token for an `Account`. It comes back in the header `X-Account`.
    LogInToNodes,
    LogOutOfNodes,
    Keys,
    Value,
    Edit,
    DeleteKeys,
    Memory,
    /// Returns what `value-compression` would save.
    Compression,
    Indexes,
    Query,
    Console,
    Help,
}

/// Method, path, right and action. Without `NODE`, a question goes to all nodes, or to all primaries.
pub const ROUTES: &[(&str, &str, Right, Action)] = &[
    ("POST", "login", Right::Anyone, Action::LogIn),
    ("GET", "state/SECOND", Right::Watch, Action::State),
    ("GET", "state/SECOND/NODE", Right::Watch, Action::State),
    ("GET", "slots/NODE", Right::Watch, Action::Slots),
    ("GET", "clients/NODE", Right::Watch, Action::Clients),
    ("GET", "slow-log", Right::Watch, Action::SlowLog),
    ("GET", "slow-log/NODE", Right::Watch, Action::SlowLog),
    ("GET", "stalls", Right::Watch, Action::Stalls),
    ("POST", "largest-keys", Right::Watch, Action::LargestKeys),
    ("POST", "largest-keys/NODE", Right::Watch, Action::LargestKeys),
    ("POST", "hottest-keys", Right::Watch, Action::HottestKeys),
    ("POST", "hottest-keys/NODE", Right::Watch, Action::HottestKeys),
    ("POST", "plan", Right::ChangeCluster, Action::Plan),
    ("POST", "plan/WHO", Right::ChangeCluster, Action::Plan),
    ("POST", "move-slots", Right::ChangeCluster, Action::MoveSlots),
    ("POST", "rebalance/WHO", Right::ChangeCluster, Action::MoveSlots),
    ("POST", "failover/NODE", Right::ChangeCluster, Action::Failover),
    ("POST", "remove-node/NODE", Right::ChangeCluster, Action::RemoveNode),
    ("POST", "add-node", Right::ChangeWithAccount, Action::AddNode),
    ("POST", "data/login", Right::LogInToNodes, Action::LogInToNodes),
    ("POST", "data/logout", Right::LogInToNodes, Action::LogOutOfNodes),
    ("GET", "data/slow-log", Right::ReadData, Action::SlowLogWithArguments),
    ("GET", "data/slow-log/NODE", Right::ReadData, Action::SlowLogWithArguments),
    ("POST", "data/DATABASE/keys", Right::ReadData, Action::Keys),
    ("POST", "data/DATABASE/value", Right::ReadData, Action::Value),
    ("POST", "data/DATABASE/memory", Right::ReadData, Action::Memory),
    ("POST", "data/DATABASE/compression", Right::ReadData, Action::Compression),
    ("POST", "data/DATABASE/indexes", Right::ReadData, Action::Indexes),
    ("POST", "data/DATABASE/query", Right::ReadData, Action::Query),
    ("POST", "data/DATABASE/help", Right::ReadData, Action::Help),
    // Only the node can tell whether a line writes, so `data::limits` checks `--allow-changes` for it.
    ("POST", "data/DATABASE/console", Right::ReadData, Action::Console),
    ("POST", "data/DATABASE/edit", Right::ChangeData, Action::Edit),
    ("POST", "data/DATABASE/delete-keys", Right::ChangeData, Action::DeleteKeys),
];

/// The variable parts of a path. Numbers that it lacks are 0.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Parameters<'a> {
    pub node: Option<&'a str>,
    pub second: u64,
    pub database: u64,
    /// Whether `WHO` includes primaries without slots.
    pub use_empty: Option<bool>,
}

/// Returns the row of [`ROUTES`] for a request, with the parameters in its `path`.
pub fn find<'a>(method: &str, path: &'a str) -> Option<(Right, Action, Parameters<'a>)> {
    let mut routes = ROUTES.iter().filter(|(own_method, ..)| *own_method == method);
    routes.find_map(|(_, pattern, right, action)| Some((*right, *action, parameters(pattern, path)?)))
}

/// `None` if `path` does not fit `pattern`.
fn parameters<'a>(pattern: &str, path: &'a str) -> Option<Parameters<'a>> {
    let mut found = Parameters::default();
    let mut parts = path.split('/');
    for expected in pattern.split('/') {
        match (expected, parts.next()?) {
            ("NODE", id) => found.node = Some(id),
            ("SECOND", number) => found.second = number.parse().ok()?,
            ("DATABASE", number) => found.database = number.parse().ok()?,
            ("WHO", who) => found.use_empty = Some(matches!(who, "serving" | "all").then_some(who == "all")?),
            (expected, part) if expected == part => {}
            _ => return None,
        }
    }
    parts.next().is_none().then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_another_and_wrong_parameters_fit_none() {
        for (method, pattern, right, action) in ROUTES {
            let path = pattern.replace("SECOND", "1").replace("DATABASE", "2").replace("WHO", "all");
            let found = find(method, &path).map(|(right, action, _)| (right, action));
            assert_eq!(found, Some((*right, *action)), "{pattern}");
        }
        let expected = Parameters { node: Some("a:1"), second: 7, ..Parameters::default() };
        assert_eq!(find("GET", "state/7/a:1").unwrap().2, expected);
        for path in ["plan/some", "data/x/keys", "data/0/keys/more", "failover", "state/0"] {
            assert!(find("POST", path).is_none(), "{path}");
        }
    }
}
