//! `caxton message publish` and `caxton message subscribe`.

use std::time::Duration;

use caxton_api::{
    paths,
    types::{Publication, Publish, Published, counted},
};
use caxton_capabilities::Topic;
use reqwest::Method;

use super::{App, logs, report_done, send};
use crate::{
    args::PublishArgs,
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::{document, shapes},
    values::{bytes, sanitize},
};

/// Time for 10,000 durable copies on a busy node.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(120);
/// Refused subscribers that an error names.
const NAMED_MAX: usize = 10;

fn path(client: &Client, path: &str, topic: &Topic) -> String {
    paths::fill(path, &[&client.target().tenant, topic.as_str()])
}

pub(super) async fn publish(app: &App, args: PublishArgs) -> Result<Exit, CliError> {
    let file = send::read_content(app, args.content_file.as_deref())?;
    let content = send::Content::of(args.content.as_deref(), file, args.content_type);
    let body = Publish {
        content: content.text,
        content_base64: content.base64,
        content_type: Some(content.media_type),
        delivery: args.delivery,
        classification: args.classification,
    };
    let client = app.client()?;
    let request = Request::new(
        Method::POST,
        path(&client, paths::TOPIC_MESSAGES, &args.topic),
    )
    .json(&body)?
    .header_if("idempotency-key", args.idempotency_key)
    .timeout(PUBLISHED_WITHIN);
    let published: Published = client.call(request).await?;
    let receiver = if published.has_entities {
        "subscriber"
    } else {
        "agent"
    };
    let done = format!(
        "published on {} to {}",
        args.topic,
        counted(published.accepted, receiver)
    );
    let has_failed = published.accepted == 0 && !published.refused.is_empty();
    if !(has_failed && app.terminal.format.is_human()) {
        let answer = document::value(&published)?;
        report_done(app, &shapes::PUBLISHED, &answer, &done)?;
    }
    if published.refused.is_empty() {
        if published.accepted == 0 {
            app.terminal.hint(&format!(
                "  no agent of tenant `{}` is subscribed to it, and nothing is kept for later subscribers",
                client.target().tenant
            ));
        }
        return Ok(Exit::Ok);
    }
    let what = format!(
        "{} did not receive the publication",
        counted(published.refused.len(), "subscriber")
    );
    let error = CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what)
        .fix("remove the cause; with the same --idempotency-key, a repetition reaches only the subscribers that have no copy yet");
    let named = published.refused.iter().take(NAMED_MAX);
    Err(named.fold(error, |error, copy| {
        error.why(format!("{}: {}", copy.agent, copy.reason))
    }))
}

pub(super) async fn subscribe(app: &App, topic: &Topic) -> Result<Exit, CliError> {
    let client = app.client()?;
    let events = client
        .stream(Request::get(path(&client, paths::TOPIC_STREAM, topic)))
        .await?;
    app.terminal
        .hint(&format!("subscribed to {topic}; stop with Ctrl-C"));
    logs::follow::<Publication>(&app.terminal, events, &shapes::PUBLICATION, line).await
}

fn line(publication: &Publication, wide: bool) -> String {
    let size = bytes(publication.bytes);
    let content = match &publication.content {
        Some(text) if u64::try_from(text.len()) == Ok(publication.bytes) => text.clone(),
        Some(start) => format!("{start}… ({size})"),
        None => format!("({}, {size})", publication.content_type),
    };
    let mut parts = vec![
        logs::time_of_day(&publication.at, wide),
        publication.sender.clone(),
    ];
    parts.extend(wide.then(|| publication.message.clone()));
    parts.push(content);
    sanitize(&parts.join("  "), false)
}
