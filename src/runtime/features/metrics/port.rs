//! The thread that serves `metrics-port`, and its paths. It only reads the cores' snapshots.

use std::cell::RefCell;
use std::net::TcpListener;
use std::sync::Arc;

use super::Snapshots;
use crate::base::clock::monotonic_us;
use crate::base::verdict::Question;
use crate::engine::readiness::ProbeFailure;
use crate::http::header::{ALLOW, HeaderValue};
use crate::http::{self, Method, Request, Response, StatusCode};
use crate::metrics::{self, Exporter, NodeView};
use crate::runtime::process::threads;

const PATHS: &str = "This port of slotcore serves /metrics, /livez, /readyz, /reads and /writes.";

/// Starts the thread, which ends with the process. Returns where the cores must publish.
///
/// # Errors
/// One line: the system allows no more threads.
pub fn serve(listeners: Vec<TcpListener>, cores_count: usize) -> Result<Arc<Snapshots>, String> {
    for address in listeners.iter().flat_map(TcpListener::local_addr) {
        tracing::info!("Serving metrics at http://{address}/metrics");
    }
    let snapshots = Arc::new(Snapshots::new(cores_count));
    let shared = Arc::clone(&snapshots);
    let run = move || {
        let exporter = RefCell::new(Exporter::default());
        let Err(error) = http::serve(listeners, async move |request| answer(&request, &shared, &exporter));
        tracing::error!("Can't serve metrics-port: {error}");
    };
    threads::spawn("metrics", run).map_err(|error| format!("Can't start a thread: {error}"))?;
    Ok(snapshots)
}

fn answer(request: &Request, snapshots: &Snapshots, exporter: &RefCell<Exporter>) -> Response {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = http::text(StatusCode::METHOD_NOT_ALLOWED, "Only GET and HEAD are allowed.");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    let latest = snapshots.latest();
    let view = latest.as_ref().map(|latest| {
        NodeView::new(
            latest.iter().map(|published| &published.snapshot).collect(),
            snapshots.woken_us(),
            monotonic_us(),
        )
    });
    match (request.uri().path(), view.as_ref()) {
        ("/metrics", Some(view)) => {
            http::response(StatusCode::OK, Exporter::CONTENT_TYPE, exporter.borrow_mut().text(view))
        }
        ("/reads", Some(view)) => answer_question(view, Question::Reads),
        ("/writes", Some(view)) => answer_question(view, Question::Writes),
        ("/metrics" | "/reads" | "/writes", None) => probe("ready", Err(ProbeFailure::Starting)),
        ("/livez", view) => probe("alive", metrics::liveness(view)),
        ("/readyz", view) => probe("ready", metrics::readiness(view)),
        ("/", _) => http::text(StatusCode::OK, PATHS),
        _ => http::text(StatusCode::NOT_FOUND, PATHS),
    }
}

fn answer_question(view: &NodeView<'_>, question: Question) -> Response {
    let verdict = metrics::verdict(view);
    let status = if verdict.allows(question) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    http::text(status, &verdict.describe(question))
}

fn probe(state: &str, result: Result<(), ProbeFailure>) -> Response {
    match result {
        Ok(()) => http::text(StatusCode::OK, state),
        Err(failure) => http::text(StatusCode::SERVICE_UNAVAILABLE, &format!("not {state}: {failure}")),
    }
}
