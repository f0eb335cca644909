//! Scripts, styles and the icon, which are part of the binary.

use std::sync::LazyLock;

use axum::response::{IntoResponse as _, Response};
use http::header;

use crate::sessions::hash;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const LICENCES: &str = concat!(
    "htmx\n\n",
    include_str!("../assets/vendor/htmx.LICENSE"),
    "\n\nuPlot\n\n",
    include_str!("../assets/vendor/uplot.LICENSE")
);

/// Name, media type and content.
static ASSETS: [(&str, &str, &str); 10] = [
    ("console.css", STYLE, include_str!("../assets/console.css")),
    ("console.js", SCRIPT, include_str!("../assets/console.js")),
    ("charts.js", SCRIPT, include_str!("../assets/charts.js")),
    ("proof.js", SCRIPT, include_str!("../assets/proof.js")),
    ("theme.js", SCRIPT, include_str!("../assets/theme.js")),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
    (
        "htmx.js",
        SCRIPT,
        include_str!("../assets/vendor/htmx.min.js"),
    ),
    (
        "uplot.js",
        SCRIPT,
        include_str!("../assets/vendor/uPlot.iife.min.js"),
    ),
    (
        "uplot.css",
        STYLE,
        include_str!("../assets/vendor/uPlot.min.css"),
    ),
    ("licences.txt", "text/plain; charset=utf-8", LICENCES),
];

/// The query of all addresses of assets: it changes with their content.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    hash(&String::from_iter(
        ASSETS.iter().map(|(.., content)| hash(content)),
    ))
    .chars()
    .take(12)
    .collect()
});

pub(crate) fn respond(name: &str, query: Option<&str>) -> Option<Response> {
    let (_, media_type, content) = ASSETS.iter().find(|(own, ..)| *own == name)?;
    // During an upgrade, a page of another node may ask for another version.
    let cache = if query == Some(VERSION.as_str()) {
        "max-age=31536000, immutable"
    } else {
        "no-cache"
    };
    Some(
        (
            [
                (header::CONTENT_TYPE, *media_type),
                (header::CACHE_CONTROL, cache),
            ],
            *content,
        )
            .into_response(),
    )
}
