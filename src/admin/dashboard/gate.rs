//! The one place that checks the right of a request, and that chooses the account with which it asks the nodes.

use std::time::Instant;

use super::accounts::{Account, Accounts};
use super::guard::{Guard, Refusal, text_of};
use super::routes::Right;
use crate::admin::client::Credentials;
use crate::http::header::HeaderName;
use crate::http::{Request, StatusCode};

/// Has the token of a login to the nodes.
pub const ACCOUNT_HEADER: HeaderName = HeaderName::from_static("x-account");

/// The options of the command line that give rights, and the logins.
#[derive(Debug)]
pub struct Gate {
    pub allows_data: bool,
    pub allows_changes: bool,
    pub guard: Guard,
    pub accounts: Accounts,
}

impl Gate {
    /// Returns what the request logs in to nodes with. `own` is the dashboard's account.
    ///
    /// # Errors
    /// The request lacks `right`.
    pub fn admit(&mut self, right: Right, request: &Request, own: &Credentials) -> Result<Credentials, Refusal> {
        if right != Right::Anyone {
            self.guard.check_token(request)?;
        }
        let forbidden = |text: &str| Err((StatusCode::FORBIDDEN, text.to_owned()));
        if !self.allows_data && matches!(right, Right::LogInToNodes | Right::ReadData | Right::ChangeData) {
            return forbidden("Keys are not shown. Start the dashboard with --allow-data.");
        }
        if !self.allows_changes && matches!(right, Right::ChangeData | Right::ChangeCluster | Right::ChangeWithAccount)
        {
            return forbidden("The dashboard only reads. Start it with --allow-changes.");
        }
        let mut of_user = || {
            let account = self.accounts.find(text_of(request, ACCOUNT_HEADER), Instant::now());
            account.map(|account| account.credentials(own))
        };
        // What anyone who reaches the nodes may do: the default user, without a password.
        let anonymous = || Account::default().credentials(own);
        match right {
            Right::Anyone | Right::LogInToNodes | Right::ChangeWithAccount => Ok(anonymous()),
            Right::ReadData | Right::ChangeData => of_user().ok_or_else(needs_login),
            Right::ChangeCluster if self.allows_data => Ok(of_user().unwrap_or_else(anonymous)),
            Right::Watch | Right::ChangeCluster => Ok(own.clone()),
        }
    }
}

/// The refusal of a request without a login to the nodes.
pub fn needs_login() -> Refusal {
    (StatusCode::UNAUTHORIZED, "Log in to the nodes first. The view Keys has the form.".to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::routes::ROUTES;
    use super::*;

    /// For each route: the user that asks the nodes, or the status of the refusal.
    fn outcomes(allows_data: bool, allows_changes: bool, has_token: bool, has_login: bool) -> Vec<String> {
        let mut guard = Guard::new(Vec::new(), Some(b"word")).unwrap();
        let mut accounts = Accounts::default();
        let token = guard.log_in(b"word", [127, 0, 0, 1].into(), Instant::now()).unwrap().to_owned();
        let account = serde_json::from_str(r#"{"user":"reader","password":"x"}"#).unwrap();
        let login = accounts.add(account, Instant::now()).unwrap();
        let request = hyper::Request::builder()
            .header("authorization", if has_token { format!("Bearer {token}") } else { String::new() })
            .header(ACCOUNT_HEADER, if has_login { login } else { String::new() })
            .body(bytes::Bytes::new())
            .unwrap();
        let own = Credentials { user: Some(b"own".to_vec()), ..Credentials::default() };
        let mut gate = Gate { allows_data, allows_changes, guard, accounts };
        let outcome = |(_, _, right, _): &(_, _, Right, _)| match gate.admit(*right, &request, &own) {
            Ok(credentials) => String::from_utf8(credentials.user.unwrap()).unwrap(),
            Err((status, _)) => status.as_u16().to_string(),
        };
        ROUTES.iter().map(outcome).collect()
    }

    #[test]
    fn each_route_is_refused_or_gets_the_account_that_it_should() {
        // Without the page's token; without options; with changes; with data; with both; with both, but no login.
        let columns = [
            outcomes(true, true, false, true),
            outcomes(false, false, true, true),
            outcomes(false, true, true, true),
            outcomes(true, false, true, true),
            outcomes(true, true, true, true),
            outcomes(true, true, true, false),
        ];
        for (row, (_, path, ..)) in ROUTES.iter().enumerate() {
            let name: Vec<&str> = path.split('/').filter(|part| *part != part.to_uppercase()).collect();
            let expected = match name[..] {
                ["login"] => "default default default default default default",
                ["state" | "slots" | "clients" | "slow-log" | "stalls" | "largest-keys" | "hottest-keys"] => {
                    "401 own own own own own"
                }
                ["plan" | "move-slots" | "rebalance" | "failover" | "remove-node"] => "401 403 own 403 reader default",
                ["add-node"] => "401 403 default 403 default default",
                ["data", "login" | "logout"] => "401 403 403 default default default",
                ["data", "slow-log" | "keys" | "value" | "memory" | "indexes" | "query" | "help" | "console"] => {
                    "401 403 403 reader reader 401"
                }
                ["data", "compression"] => "401 403 403 reader reader 401",
                ["data", "edit" | "delete-keys"] => "401 403 403 403 reader 401",
                _ => panic!("this test does not say who may use {path}"),
            };
            assert_eq!(columns.each_ref().map(|column| column[row].as_str()).join(" "), expected, "{path}");
        }
    }
}
