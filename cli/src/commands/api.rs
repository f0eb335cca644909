//! `caxton api`: calls any path of the REST API with the context's credentials, for what no other command covers.

use std::path::Path;

use reqwest::{Method, StatusCode, header::CONTENT_TYPE};

use super::App;
use super::files::{self, BODY_BYTES_MAX};
use crate::{
    args::{Api, Method as Verb},
    client::{JSON, Request},
    error::CliError,
    exit::Exit,
    explain,
    node::text,
    render::document,
};

pub(super) async fn run(app: &App, args: Api) -> Result<Exit, CliError> {
    if !args.path.starts_with('/') {
        let what = format!("invalid API path `{}`", args.path);
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("start the path with a slash, as in /api/v1/agents; /api/v1/openapi.json lists all paths"));
    }
    let client = app.client()?;
    let method = match args.method {
        Verb::Get => Method::GET,
        Verb::Post => Method::POST,
        Verb::Put => Method::PUT,
        Verb::Delete => Method::DELETE,
    };
    let mut request = Request::new(method, args.path);
    if let Some(data) = &args.data {
        let mut body = body(app, data)?;
        // Some editors save JSON with a byte-order mark, which JSON does not allow.
        if args.content_type.contains("json")
            && let Ok(text) = text::decode(&body)
        {
            body = text.as_bytes().to_vec();
        }
        request = request.body(args.content_type, body);
    }
    let answer = client.succeed(request.endless()).await?;
    if answer.status() == StatusCode::NO_CONTENT {
        return Ok(Exit::Ok);
    }
    let content_type = answer.headers().get(CONTENT_TYPE);
    let is_json = content_type.is_some_and(|value| value.as_bytes().starts_with(JSON.as_bytes()));
    if app.terminal.filter.is_some() || (is_json && app.terminal.out_is_terminal()) {
        let body = client.bytes(answer).await?;
        let indented =
            serde_json::from_slice(&body).map(|value| document::json(&value).into_bytes());
        app.terminal.raw(&indented.unwrap_or(body))?;
        return Ok(Exit::Ok);
    }
    let mut answer = answer;
    // Without buffering, so that streams can be followed.
    while let Some(bytes) = answer.chunk().await.map_err(|error| {
        CliError::new(
            &explain::STREAM_ENDED,
            Exit::Failed,
            "the connection was lost during the response",
        )
        .because(&error)
    })? {
        app.terminal.raw_part(&bytes)?;
    }
    app.terminal.raw_end()?;
    Ok(Exit::Ok)
}

fn body(app: &App, data: &str) -> Result<Vec<u8>, CliError> {
    match data.strip_prefix('@') {
        _ if data == "-" => app.terminal.read_input(BODY_BYTES_MAX),
        Some(file) => files::read(Path::new(file), BODY_BYTES_MAX),
        None => Ok(data.as_bytes().to_vec()),
    }
}
