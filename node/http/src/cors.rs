//! Lets the pages of `api.allowed_origins` use the operations of end users (CORS, in the Fetch standard).
//!
//! No response allows credentials, so a browser adds neither its client certificate nor the console's cookie. A page has only
//! the token that it sends itself.

use axum::{
    extract::{MatchedPath, Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_api::operations;

use crate::permit::Shared;

/// What clients read to repeat a request or to report it.
const EXPOSED: HeaderValue = HeaderValue::from_static("retry-after, x-should-retry, x-trace-id");
/// How long a browser remembers a preflight, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("600");

pub(crate) async fn cors(State(context): Shared, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let origins = &context.config().api.allowed_origins.0;
    let origin = headers
        .get(header::ORIGIN)
        .filter(|origin| origin.to_str().is_ok_and(|origin| origins.contains(origin)));
    let preflight = headers
        .get(header::ACCESS_CONTROL_REQUEST_METHOD)
        .filter(|_| request.method() == Method::OPTIONS);
    let method = preflight.map_or(request.method().as_str(), |method| {
        method.to_str().unwrap_or_default()
    });
    let path = request
        .extensions()
        .get::<MatchedPath>()
        .map_or("", MatchedPath::as_str);
    let Some(origin) = origin
        .filter(|_| operations::find(method, path).is_some_and(|row| row.is_for_users))
        .cloned()
    else {
        return next.run(request).await;
    };
    let mut response = if preflight.is_some() {
        // The methods of these operations need no permission. Client libraries add headers of their own.
        let names = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        let names = names.map(|names| [(header::ACCESS_CONTROL_ALLOW_HEADERS, names)]);
        (
            StatusCode::NO_CONTENT,
            [(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE)],
            names,
            (),
        )
            .into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    response
}
