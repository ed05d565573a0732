//! The files of the page, which are part of the program.

use crate::http::header::{self, HeaderValue};
use crate::http::{self, Response, StatusCode};

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The page loads only its own files, and no other page may frame it. Scripts cannot turn text into markup at all.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Path, content type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/account.js", SCRIPT, include_str!("page/account.js")),
    ("/activity.js", SCRIPT, include_str!("page/activity.js")),
    ("/api.js", SCRIPT, include_str!("page/api.js")),
    ("/app.js", SCRIPT, include_str!("page/app.js")),
    ("/changes.js", SCRIPT, include_str!("page/changes.js")),
    ("/charts.js", SCRIPT, include_str!("page/charts.js")),
    ("/compression.js", SCRIPT, include_str!("page/compression.js")),
    ("/console.js", SCRIPT, include_str!("page/console.js")),
    ("/details.js", SCRIPT, include_str!("page/details.js")),
    ("/dialog.js", SCRIPT, include_str!("page/dialog.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/format.js", SCRIPT, include_str!("page/format.js")),
    ("/heat.js", SCRIPT, include_str!("page/heat.js")),
    ("/indexes.js", SCRIPT, include_str!("page/indexes.js")),
    ("/key-dialogs.js", SCRIPT, include_str!("page/key-dialogs.js")),
    ("/keys.js", SCRIPT, include_str!("page/keys.js")),
    ("/memory.js", SCRIPT, include_str!("page/memory.js")),
    ("/node.js", SCRIPT, include_str!("page/node.js")),
    ("/overview.js", SCRIPT, include_str!("page/overview.js")),
    ("/parts.js", SCRIPT, include_str!("page/parts.js")),
    ("/slow-log.js", SCRIPT, include_str!("page/slow-log.js")),
    ("/plot.js", SCRIPT, include_str!("page/plot.js")),
    ("/value.js", SCRIPT, include_str!("page/value.js")),
];

/// Returns the file at `path`, if there is one.
pub fn find(path: &str) -> Option<Response> {
    let (_, content_type, content) = FILES.iter().find(|(known, ..)| *known == path)?;
    let mut response = http::response(StatusCode::OK, content_type, *content);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}
