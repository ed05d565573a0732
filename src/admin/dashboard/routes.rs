//! The paths of the dashboard. Those below `/api/` are for the page alone, and may change with it.
//!
//! | Request | Response |
//! |---|---|
//! | `GET /api/state/SECOND[/NODE]` | The snapshot, and the history from that second on: the total, or that of a node |
//! | `GET /api/slots/NODE`, `slow-log`, `clients` | What `inspect` returns |
//! | `POST /api/largest-keys/NODE`, `hottest-keys` | What `sample` returns |
//! | `POST /api/plan/WHO`, `POST /api/rebalance/WHO` | The plan, or its start by its id in the body. `WHO` is `serving` or `all` primaries |
//! | `POST /api/failover/NODE` | The start |
//! | `POST /api/login` | The token, for the password in the body |
//!
//! `NODE` is the id of a node in the snapshot. The dashboard never connects to an address that a request names.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Instant;

use miniserde::{Serialize, json};
use tokio::sync::Semaphore;

use super::assets;
use super::changes::{self, Changes, Progress};
use super::guard::{Guard, Refusal};
use crate::admin::Failure;
use crate::admin::client::{Client, Trouble};
use crate::admin::monitor::model::{Point, Snapshot, Status};
use crate::admin::monitor::{Access, Monitor, UPDATE_INTERVAL, inspect, sample};
use crate::admin::output::Output;
use crate::http::{self, Request, Response, StatusCode};

/// Limits the load that open pages can put on the nodes. A question keeps its place even if its page has gone.
static QUESTIONS: Semaphore = Semaphore::const_new(16);

/// The state of the server. No borrow of it lasts over an `await`.
pub struct Dashboard {
    monitor: RefCell<Monitor>,
    guard: RefCell<Guard>,
    /// `None` without `--allow-changes`.
    changes: Option<RefCell<Changes>>,
}

#[derive(Serialize)]
struct State<'a> {
    snapshot: &'a Snapshot,
    history: Vec<&'a Point>,
    /// The newest second of the total history. If it decreases, the dashboard was restarted.
    second: u64,
    allows_changes: bool,
    change: Option<&'a Progress>,
}

impl Dashboard {
    /// Serves the model of `monitor` to those whom `guard` admits.
    pub fn new(monitor: Monitor, guard: Guard, allows_changes: bool) -> Dashboard {
        Dashboard { monitor: monitor.into(), guard: guard.into(), changes: allows_changes.then(RefCell::default) }
    }

    /// Takes in reports and progress for ever, so that there is a history when a page is opened.
    pub async fn keep_updated(self: Rc<Self>) {
        loop {
            self.monitor.borrow_mut().update();
            if let Some(changes) = &self.changes {
                changes.borrow_mut().progress();
            }
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    /// Answers one request.
    pub async fn respond(&self, request: Request) -> Response {
        self.route(&request).await.unwrap_or_else(|(status, reason)| http::text(status, &reason))
    }

    async fn route(&self, request: &Request) -> Result<Response, Refusal> {
        let not_found = || (StatusCode::NOT_FOUND, "There is no such page.".to_owned());
        self.guard.borrow().check_origin(request)?;
        let (method, path) = (request.method().as_str(), request.uri().path());
        let Some(path) = path.strip_prefix("/api/") else {
            return assets::find(path).filter(|_| matches!(method, "GET" | "HEAD")).ok_or_else(not_found);
        };
        if (method, path) == ("POST", "login") {
            let peer = request.extensions().get().map_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED), SocketAddr::ip);
            return self.guard.borrow_mut().log_in(request.body(), peer, Instant::now()).map(|token| reply(&token));
        }
        self.guard.borrow().check_token(request)?;
        match (method, path.split('/').collect::<Vec<_>>().as_slice()) {
            ("GET", ["state", second, node @ ..]) => {
                Ok(self.state(second.parse().map_err(|_| not_found())?, node.first().copied()))
            }
            ("GET", ["slots", node]) => self.ask(node, inspect::slot_heat).await,
            ("GET", ["slow-log", node]) => self.ask(node, inspect::slow_log).await,
            ("GET", ["clients", node]) => self.ask(node, inspect::clients).await,
            ("POST", ["largest-keys", node]) => self.ask(node, sample::largest_keys).await,
            ("POST", ["hottest-keys", node]) => self.ask(node, sample::hottest_keys).await,
            ("POST", ["plan", who @ ("serving" | "all")]) => {
                let (node, use_empty) = (self.changes().and_then(|_| self.working_node())?, *who == "all");
                on_other_thread(move || changes::preview(&node, use_empty)).await
            }
            ("POST", ["rebalance", who @ ("serving" | "all")]) => {
                let (node, use_empty, plan_id) = (self.working_node()?, *who == "all", request.body().clone());
                self.start("Rebalancing".to_owned(), move |output| {
                    changes::rebalance(&node, use_empty, &plan_id, output)
                })
            }
            ("POST", ["failover", id]) => {
                let (node, id) = (self.access(id)?, (*id).to_owned());
                self.start(format!("Failover to {}", node.address), move |output| {
                    changes::fail_over(&node, &id, output)
                })
            }
            _ => Err(not_found()),
        }
    }

    fn state(&self, since_second: u64, node_id: Option<&str>) -> Response {
        let mut monitor = self.monitor.borrow_mut();
        monitor.update();
        let mut changes = self.changes.as_ref().map(RefCell::borrow_mut);
        reply(&State {
            snapshot: monitor.snapshot(),
            history: monitor.history(node_id).filter(|point| point.second >= since_second).collect(),
            second: monitor.history(None).next_back().map_or(0, |point| point.second),
            allows_changes: changes.is_some(),
            change: changes.as_mut().and_then(|changes| changes.progress()),
        })
    }

    fn access(&self, node_id: &str) -> Result<Access, Refusal> {
        self.monitor
            .borrow()
            .access(node_id)
            .ok_or_else(|| (StatusCode::NOT_FOUND, "There is no such node.".to_owned()))
    }

    fn working_node(&self) -> Result<Access, Refusal> {
        let monitor = self.monitor.borrow();
        let node = monitor.snapshot().nodes().find(|node| node.status == Status::Up);
        node.and_then(|node| monitor.access(&node.id))
            .ok_or_else(|| (StatusCode::BAD_GATEWAY, "No node answers.".to_owned()))
    }

    async fn ask<T: Serialize + Send + 'static>(
        &self,
        node_id: &str,
        question: fn(&mut Client) -> Result<T, Trouble>,
    ) -> Result<Response, Refusal> {
        let node = self.access(node_id)?;
        on_other_thread(move || node.ask(question)).await
    }

    fn changes(&self) -> Result<&RefCell<Changes>, Refusal> {
        let refusal = || (StatusCode::FORBIDDEN, "The dashboard only reads. Start it with --allow-changes.".to_owned());
        self.changes.as_ref().ok_or_else(refusal)
    }

    fn start(
        &self,
        title: String,
        change: impl FnOnce(&mut Output) -> Result<(), Failure> + Send + 'static,
    ) -> Result<Response, Refusal> {
        let line = format!("{title} has begun.");
        match self.changes()?.borrow_mut().start(title, change) {
            Ok(true) => Output::new().line(&line),
            Ok(false) => return Err((StatusCode::CONFLICT, "Another change is running.".to_owned())),
            Err(error) => return Err((StatusCode::SERVICE_UNAVAILABLE, format!("No thread for the change: {error}"))),
        }
        Ok(reply(&()))
    }
}

/// Runs work that waits for nodes, and responds with its result.
async fn on_other_thread<T: Serialize + Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<Response, Refusal> {
    let busy = |_| (StatusCode::SERVICE_UNAVAILABLE, "Too many questions wait for nodes. Try again.".to_owned());
    let place = QUESTIONS.try_acquire().map_err(busy)?;
    match tokio::task::spawn_blocking(move || (work(), place).0).await {
        Ok(result) => result.map(|value| reply(&value)).map_err(|reason| (StatusCode::BAD_GATEWAY, reason)),
        Err(error) => Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
    }
}

fn reply(value: &impl Serialize) -> Response {
    http::response(StatusCode::OK, "application/json", json::to_string(value))
}
