//! Serves the files of the web console, which are a part of the program. `docs/operations/console.md` describes it for users.
//!
//! The files contain no data, so they need no login. The console reads all data from the public API, with the role of its user.

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;

/// A page may only load the console's own files and call its own node. It cannot pass a text to the HTML parser.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const INDEX: &str = "index.html";

macro_rules! embedded {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../console/", $name))),)*]
    };
}

/// The name and the content of each file.
const FILES: &[(&str, &str)] = embedded![
    "api.js",
    "app.js",
    "base.css",
    "chart.js",
    "cluster.js",
    "format.js",
    "icon.svg",
    "index.html",
    "pages.css",
    "pages/editor.js",
    "pages/login.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/replication.js",
    "pages/schema.js",
    "pages/sessions.js",
    "pages/settings.js",
    "pages/shards.js",
    "pages/statements.js",
    "plan.js",
    "sql.js",
    "ui.js",
    "vendor/LICENSES.txt",
    "vendor/hooks.js",
    "vendor/htm.js",
    "vendor/preact.js",
    "vendor/uplot.css",
    "vendor/uplot.js",
];

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8", // the licences
    }
}

/// Returns a route for each file. The redirects are relative, so a proxy may add a prefix to all paths.
pub(super) fn router() -> Router {
    let entrance = || get(|| async { Redirect::temporary("console/") });
    let router = Router::new().route("/", entrance()).route("/console", entrance());
    FILES.iter().fold(router, |router, &(name, content)| {
        let headers = [
            ("content-type", media_type(name)),
            ("content-security-policy", POLICY),
            ("cross-origin-resource-policy", "same-origin"),
            ("referrer-policy", "same-origin"),
        ];
        let path = format!("/console/{}", if name == INDEX { "" } else { name });
        router.route(&path, get(move || async move { (headers, content) }))
    })
}
