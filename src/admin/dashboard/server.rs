//! Answers the requests of `routes`. An action reaches the nodes only with the account that `gate` has chosen for it.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;

use super::accounts::Account;
use super::assets;
use super::changes::{self, Changes, Newcomer, Progress, Wish};
use super::data::{self, Nodes, compression, console, edits, indexes, keys, memory, values};
use super::gate::{ACCOUNT_HEADER, Gate, needs_login};
use super::guard::{Refusal, text_of};
use super::routes::{self, Action, Parameters, Right};
use crate::admin::client::{Client, Credentials, Trouble};
use crate::admin::monitor::model::{Node, Point, Snapshot, Status};
use crate::admin::monitor::text::printable;
use crate::admin::monitor::{Access, Monitor, UPDATE_INTERVAL, hottest, inspect, sample};
use crate::admin::output::Output;
use crate::admin::{ConsoleUse, Failure, membership};
use crate::config::password_in;
use crate::http::{self, Request, Response, StatusCode};

/// Limits the load that open pages can put on the nodes. A question keeps its place even if its page has gone.
static QUESTIONS: Semaphore = Semaphore::const_new(16);
/// The same for the questions that go to all nodes. They wait for their places.
static QUESTIONS_TO_ALL: Semaphore = Semaphore::const_new(16);

/// The state of the server. No borrow of it lasts over an `await`.
pub struct Dashboard {
    monitor: RefCell<Monitor>,
    gate: RefCell<Gate>,
    changes: RefCell<Changes>,
    /// It is read again at each login.
    login_file: Option<PathBuf>,
    console_use_of: fn(&str) -> ConsoleUse,
}

/// A request that the gate has admitted.
struct Call<'a> {
    request: &'a Request,
    parameters: Parameters<'a>,
    /// What it logs in to nodes with.
    credentials: Credentials,
}

/// Asks one node, on another thread.
type Question = fn(&mut Client) -> Result<Json, Trouble>;
/// Waits for nodes, on another thread. It is boxed and returns text, so that tokio's task is compiled only once.
type Work = Box<dyn FnOnce() -> Result<Json, String> + Send>;
/// The body of a response.
type Json = String;

#[derive(Serialize)]
struct State<'a> {
    snapshot: &'a Snapshot,
    history: Vec<&'a Point>,
    /// The newest second of the total history. If it decreases, the dashboard was restarted.
    second: u64,
    allows_data: bool,
    allows_changes: bool,
    change: Option<&'a Progress>,
}

impl Dashboard {
    /// Serves the model of `monitor` to those whom `gate` admits.
    pub fn new(
        monitor: Monitor,
        gate: Gate,
        login_file: Option<PathBuf>,
        console_use_of: fn(&str) -> ConsoleUse,
    ) -> Dashboard {
        Dashboard {
            monitor: monitor.into(),
            gate: gate.into(),
            changes: RefCell::default(),
            login_file,
            console_use_of,
        }
    }

    /// Takes in reports and progress for ever, so that there is a history when a page is opened.
    pub async fn keep_updated(self: Rc<Self>) {
        loop {
            self.monitor.borrow_mut().update();
            self.changes.borrow_mut().progress();
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    /// Answers one request.
    pub async fn respond(&self, request: Request) -> Response {
        self.route(&request).await.unwrap_or_else(|(status, reason)| http::text(status, &reason))
    }

    async fn route(&self, request: &Request) -> Result<Response, Refusal> {
        self.gate.borrow().guard.check_origin(request)?;
        let (method, path) = (request.method().as_str(), request.uri().path());
        let Some(path) = path.strip_prefix("/api/") else {
            return assets::find(path).filter(|_| matches!(method, "GET" | "HEAD")).ok_or_else(not_found);
        };
        let (right, action, parameters) = routes::find(method, path).ok_or_else(not_found)?;
        let credentials = self.gate.borrow_mut().admit(right, request, self.monitor.borrow().credentials())?;
        let call = Call { request, parameters, credentials };
        if right == Right::ChangeCluster && self.gate.borrow().allows_data {
            self.check_login(&call).await?;
        }
        Ok(http::response(StatusCode::OK, "application/json", self.perform(action, &call).await?))
    }

    async fn perform(&self, action: Action, call: &Call<'_>) -> Result<Json, Refusal> {
        let request = call.request;
        let nodes = || Nodes::new(self.monitor.borrow().snapshot(), call.credentials.clone(), call.parameters.database);
        let is_primary = |node: &Node| !node.is_replica;
        match action {
            Action::LogIn => self.log_in(request),
            Action::State => Ok(self.state(call.parameters.second, call.parameters.node)),
            Action::Slots => self.ask(call, |_| true, |client| inspect::slot_heat(client).map(json)).await,
            Action::Clients => self.ask(call, |_| true, |client| inspect::clients(client).map(json)).await,
            Action::SlowLog => {
                self.ask(call, |_| true, |client| inspect::slow_log_without_values(client).map(json)).await
            }
            Action::SlowLogWithArguments => {
                self.ask(call, |_| true, |client| inspect::slow_log(client).map(json)).await
            }
            Action::Stalls => self.ask(call, inspect::has_stalls, |client| inspect::stalls(client).map(json)).await,
            Action::LargestKeys => self.ask(call, is_primary, |client| sample::largest_keys(client).map(json)).await,
            Action::HottestKeys => self.ask(call, |_| true, |client| hottest::hottest_keys(client).map(json)).await,
            Action::Plan => {
                let (node, wish) = (self.working_node(call)?, call.wish()?);
                on_other_thread(Box::new(move || changes::preview(&node, &wish).map(json))).await
            }
            Action::MoveSlots => {
                let (node, wish) = (self.working_node(call)?, call.wish()?);
                self.start(wish.title().to_owned(), move |output| changes::move_slots(&node, &wish, output))
            }
            Action::Failover => self.fail_over(call),
            Action::RemoveNode => {
                let id = call.parameters.node.unwrap_or_default().to_owned();
                let name = self.monitor.borrow().snapshot().node(&id).map(Node::address).ok_or_else(not_found)?;
                let node = self.working_node(call)?;
                // This refuses a node with slots, or with keys that no other has.
                let remove = move |output: &mut Output| {
                    membership::delete(&node.address, &id, &changes::settings(&node), output)
                };
                self.start(format!("Removing {name}"), remove)
            }
            Action::AddNode => {
                let new: Newcomer = body(request)?;
                let node = self.check_account(&new.account, call).await?;
                let title = format!("Adding {}", printable(new.address.as_bytes()));
                self.start(title, move |output| changes::add_node(&node, new, output))
            }
            Action::LogInToNodes => {
                let account = body(request)?;
                self.check_account(&account, call).await?;
                let token = self.gate.borrow_mut().accounts.add(account, Instant::now());
                token.map(json).map_err(internal_error)
            }
            Action::LogOutOfNodes => {
                self.gate.borrow_mut().accounts.remove(text_of(request, ACCOUNT_HEADER));
                Ok(json(()))
            }
            Action::Keys => with_nodes(nodes(), body(request)?, keys::search).await,
            Action::Value => with_nodes(nodes(), body(request)?, values::read).await,
            Action::Edit => with_nodes(nodes(), body(request)?, edits::apply).await,
            Action::DeleteKeys => with_nodes(nodes(), body(request)?, keys::delete).await,
            Action::Memory => with_nodes(nodes(), body(request)?, memory::measure).await,
            Action::Compression => with_nodes(nodes(), (), |nodes, ()| Ok(compression::estimate(nodes))).await,
            Action::Indexes => with_nodes(nodes(), (), |nodes, ()| indexes::list(nodes)).await,
            Action::Query => with_nodes(nodes(), body(request)?, indexes::query).await,
            Action::Console => {
                let allows_changes = self.gate.borrow().allows_changes;
                let use_of = self.console_use_of;
                with_nodes(nodes(), body(request)?, move |nodes, line| {
                    console::run(nodes, line, allows_changes, use_of)
                })
                .await
            }
            Action::Help => with_nodes(nodes(), (), |nodes, ()| console::help(nodes)).await,
        }
    }

    fn fail_over(&self, call: &Call<'_>) -> Result<Json, Refusal> {
        let id = call.parameters.node.unwrap_or_default().to_owned();
        let node = self.access(&id, call)?;
        let is_group = self.monitor.borrow().snapshot().group.is_some();
        self.start(format!("Failover to {}", node.address), move |output| match is_group {
            true => changes::fail_over_in_group(&node, output),
            false => changes::fail_over(&node, &id, output),
        })
    }

    fn log_in(&self, request: &Request) -> Result<Json, Refusal> {
        let guard = &mut self.gate.borrow_mut().guard;
        // While the file is being replaced, the last password holds.
        if let Some(Ok(Some(password))) = self.login_file.as_deref().map(password_in) {
            guard.follow_password(&password).map_err(internal_error)?;
        }
        guard.log_in(request.body(), peer_of(request), Instant::now()).map(json)
    }

    /// Lets a node judge an account that a user has typed. Returns the way to that node with it.
    async fn check_account(&self, account: &Account, call: &Call<'_>) -> Result<Access, Refusal> {
        let node = Access { credentials: account.credentials(&call.credentials), ..self.working_node(call)? };
        self.gate.borrow_mut().guard.begin_attempt(peer_of(call.request), Instant::now())?;
        let Access { address, credentials } = node.clone();
        let connect = move || Client::connect(&address, &credentials).map(|_| json(()));
        on_other_thread(Box::new(move || connect().map_err(|trouble| data::Error::from(trouble).0))).await?;
        self.gate.borrow_mut().guard.accept_attempt(peer_of(call.request));
        Ok(node)
    }

    /// Asks for a login before a change begins, if the nodes do not accept the account of `call`.
    async fn check_login(&self, call: &Call<'_>) -> Result<(), Refusal> {
        let node = self.working_node(call)?;
        let is_wrong = |trouble: Trouble| trouble.is_refusal("WRONGPASS");
        let is_refused = move || Ok(json(Client::connect(&node.address, &node.credentials).is_err_and(is_wrong)));
        if on_other_thread(Box::new(is_refused)).await? == json(true) { Err(needs_login()) } else { Ok(()) }
    }

    fn state(&self, since_second: u64, node_id: Option<&str>) -> Json {
        let mut monitor = self.monitor.borrow_mut();
        monitor.update();
        let gate = self.gate.borrow();
        let mut changes = self.changes.borrow_mut();
        json(State {
            snapshot: monitor.snapshot(),
            history: monitor.history(node_id).filter(|point| point.second >= since_second).collect(),
            second: monitor.history(None).next_back().map_or(0, |point| point.second),
            allows_data: gate.allows_data,
            allows_changes: gate.allows_changes,
            change: changes.progress(),
        })
    }

    /// The way to a node of the snapshot, with the account of `call`.
    fn access(&self, node_id: &str, call: &Call<'_>) -> Result<Access, Refusal> {
        let node = self.monitor.borrow().access(node_id);
        let node = node.ok_or_else(|| (StatusCode::NOT_FOUND, "There is no such node.".to_owned()))?;
        Ok(Access { credentials: call.credentials.clone(), ..node })
    }

    fn working_node(&self, call: &Call<'_>) -> Result<Access, Refusal> {
        let monitor = self.monitor.borrow();
        let node = monitor.snapshot().nodes().find(|node| node.status == Status::Up);
        self.access(&node.ok_or_else(|| (StatusCode::BAD_GATEWAY, "No node answers.".to_owned()))?.id, call)
    }

    /// Asks the node that the path names, or else all chosen nodes.
    async fn ask(&self, call: &Call<'_>, is_chosen: fn(&Node) -> bool, question: Question) -> Result<Json, Refusal> {
        let Some(id) = call.parameters.node else { return self.ask_all(call, is_chosen, question).await };
        let node = self.access(id, call)?;
        on_other_thread(Box::new(move || node.ask(question))).await
    }

    /// Asks the chosen nodes at the same time. One that the monitor does not reach is not waited for.
    async fn ask_all(
        &self,
        call: &Call<'_>,
        is_chosen: fn(&Node) -> bool,
        question: Question,
    ) -> Result<Json, Refusal> {
        let nodes: Vec<(String, Result<Access, String>)> = {
            let monitor = self.monitor.borrow();
            let access = |node: &Node| {
                let silent =
                    || node.problem.clone().unwrap_or_else(|| format!("{} has not answered yet", node.address()));
                self.access(&node.id, call).ok().filter(|_| node.stats.is_some()).ok_or_else(silent)
            };
            monitor
                .snapshot()
                .nodes()
                .filter(|node| is_chosen(node))
                .map(|node| (node.id.clone(), access(node)))
                .collect()
        };
        let _place = QUESTIONS.try_acquire().map_err(|_| too_busy())?;
        let mut running = Vec::new();
        for (id, access) in nodes {
            let place = QUESTIONS_TO_ALL.acquire().await.map_err(internal_error)?;
            running.push((id, spawn(Box::new(move || access?.ask(question)), place)));
        }
        let mut parts = Vec::new();
        for (node, task) in running {
            let result = task.await.map_err(internal_error)?;
            let answer = result.as_deref().unwrap_or("null");
            let problem = json(result.as_ref().err());
            parts.push(format!(r#"{{"node":{},"answer":{answer},"problem":{problem}}}"#, json(node)));
        }
        Ok(format!("[{}]", parts.join(",")))
    }

    fn start(
        &self,
        title: String,
        change: impl FnOnce(&mut Output) -> Result<(), Failure> + Send + 'static,
    ) -> Result<Json, Refusal> {
        let line = format!("{title} has begun.");
        match self.changes.borrow_mut().start(title, change) {
            Ok(true) => Output::new().line(&line),
            Ok(false) => return Err((StatusCode::CONFLICT, "Another change is running.".to_owned())),
            Err(error) => return Err((StatusCode::SERVICE_UNAVAILABLE, format!("No thread for the change: {error}"))),
        }
        Ok(json(()))
    }
}

impl Call<'_> {
    /// Which slots are to move.
    fn wish(&self) -> Result<Wish, Refusal> {
        match self.parameters.use_empty {
            Some(use_empty) => Ok(Wish::even(use_empty, &String::from_utf8_lossy(self.request.body()))),
            None => body(self.request),
        }
    }
}

/// Runs work that waits for nodes.
async fn on_other_thread(work: Work) -> Result<Json, Refusal> {
    let place = QUESTIONS.try_acquire().map_err(|_| too_busy())?;
    spawn(work, place).await.map_err(internal_error)?.map_err(|reason| (StatusCode::BAD_GATEWAY, reason))
}

/// Starts `work`, which keeps its `place` until it ends.
fn spawn(work: Work, place: SemaphorePermit<'static>) -> JoinHandle<Result<Json, String>> {
    tokio::task::spawn_blocking(move || (work(), place).0)
}

/// Runs a function of `data`, and responds with its result.
async fn with_nodes<A: Send + 'static, T: Serialize + Send + 'static>(
    mut nodes: Nodes,
    argument: A,
    work: impl FnOnce(&mut Nodes, A) -> Result<T, data::Error> + Send + 'static,
) -> Result<Json, Refusal> {
    on_other_thread(Box::new(move || work(&mut nodes, argument).map(json).map_err(|error| error.0))).await
}

/// The JSON in the body. An empty body counts as `null`.
fn body<T: DeserializeOwned>(request: &Request) -> Result<T, Refusal> {
    serde_json::from_slice(if request.body().is_empty() { b"null" } else { request.body() })
        .map_err(|_| (StatusCode::BAD_REQUEST, "The request is not understood. Load the page again.".to_owned()))
}

fn peer_of(request: &Request) -> IpAddr {
    request.extensions().get().map_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED), SocketAddr::ip)
}

fn not_found() -> Refusal {
    (StatusCode::NOT_FOUND, "There is no such page.".to_owned())
}

fn too_busy() -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, "Too many questions wait for nodes. Try again.".to_owned())
}

fn internal_error(error: impl ToString) -> Refusal {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

fn json(value: impl Serialize) -> Json {
    serde_json::to_string(&value).expect("numbers and texts are JSON")
}
