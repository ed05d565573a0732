//! The HTTP server under `slotcore dashboard` and `metrics-port`: hyper on one thread, with limits on what a peer can
//! hold. It knows no routes. The caller's handler gets whole requests and returns whole responses.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

pub use hyper::{Method, StatusCode, header};

/// One more connection closes the oldest one, so that idle or slow peers cannot keep others out.
pub const CONNECTIONS_MAX: usize = 128;
/// A connection is closed if the head or the body of its next request takes longer.
const REQUEST_LIMIT: Duration = Duration::from_secs(75);
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The limit of [`serve`] for the body of a request.
const BODY_BYTES_MAX: usize = 16 << 10;
/// The pause after a failed accept, which usually means that the process is out of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A request with its whole body. Its extensions hold the `SocketAddr` of the peer.
pub type Request = hyper::Request<Bytes>;
/// A response with its whole body.
pub type Response = hyper::Response<Full<Bytes>>;

/// A handler behind a pointer, so that hyper's server is compiled once for all callers.
type Handler = Rc<dyn Fn(Request) -> Pin<Box<dyn Future<Output = Response>>>>;

/// Returns a response that is neither cached nor read as another type than `content_type`.
pub fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns a response of one line of plain text.
pub fn text(status: StatusCode, line: &str) -> Response {
    response(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

/// Serves HTTP/1 on `listeners` on the calling thread, until the process ends.
///
/// All calls of `handler` share this thread, so it must not block. It may use `tokio::task::spawn_local` and
/// `spawn_blocking`.
///
/// # Errors
/// The system refused an epoll instance or a listener. Errors of single connections only close these.
pub fn serve(listeners: Vec<TcpListener>, handler: impl AsyncFn(Request) -> Response + 'static) -> io::Result<!> {
    serve_beside(listeners, BODY_BYTES_MAX, async {}, handler)
}

/// Like [`serve`], with another limit for the body of a request. It also runs `background` on the same thread.
///
/// # Errors
/// Those of [`serve`].
pub fn serve_beside(
    listeners: Vec<TcpListener>,
    body_bytes_max: usize,
    background: impl Future<Output = ()> + 'static,
    handler: impl AsyncFn(Request) -> Response + 'static,
) -> io::Result<!> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let tasks = LocalSet::new();
    tasks.spawn_local(background);
    let handler = Rc::new(handler);
    let handler: Handler = Rc::new(move |request| {
        let handler = Rc::clone(&handler);
        Box::pin(async move { handler(request).await })
    });
    tasks.block_on(&runtime, accept_all(listeners, body_bytes_max, handler))
}

async fn accept_all(listeners: Vec<TcpListener>, body_bytes_max: usize, handler: Handler) -> io::Result<!> {
    let register = |listener: TcpListener| {
        listener.set_nonblocking(true)?;
        tokio::net::TcpListener::from_std(listener)
    };
    let listeners = listeners.into_iter().map(register).collect::<io::Result<Vec<_>>>()?;
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let accepted = poll_fn(|context| {
            listeners.iter().map(|listener| listener.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let Ok((stream, peer)) = accepted.await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        connections.push_back(spawn_local(serve_connection(stream, peer, body_bytes_max, Rc::clone(&handler))));
    }
}

async fn serve_connection(stream: TcpStream, peer: SocketAddr, body_bytes_max: usize, handler: Handler) {
    let service = service_fn(|request| async {
        Ok::<_, !>(match read_body(request, peer, body_bytes_max).await {
            Ok(request) => handler(request).await,
            Err(status) => text(status, "The body of the request is too long or incomplete."),
        })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_LIMIT).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    // An error means that the peer has gone or does not speak HTTP.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn read_body(
    request: hyper::Request<Incoming>,
    peer: SocketAddr,
    bytes_max: usize,
) -> Result<Request, StatusCode> {
    let (mut head, body) = request.into_parts();
    head.extensions.insert(peer);
    match tokio::time::timeout(REQUEST_LIMIT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(Request::from_parts(head, body.to_bytes())),
        Ok(Err(_)) => Err(StatusCode::PAYLOAD_TOO_LARGE),
        Err(_) => Err(StatusCode::REQUEST_TIMEOUT),
    }
}
