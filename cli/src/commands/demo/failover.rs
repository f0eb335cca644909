//! `caxton demo --nodes 3 FILE`: agents on three nodes count the parts of a text, and one node is killed while they work.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use caxton_api::{
    paths,
    types::{Agent, SendMessage, Sent},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;
use serde_json::json;
use tokio::{sync::Notify, time::Instant};

use super::{ANSWER_TIMEOUT, cluster, deploy};
use crate::{
    client::{Client, Request},
    commands::App,
    context::DEFAULT_TENANT,
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::{micros, millis},
};

/// The programs of the counters. Three nodes on one machine would compile those with an interpreter for half a minute.
const COUNTERS: [&str; 3] = ["counter-rust", "counter-c", "counter-rust"];

/// The number of parts, unless the text is too short or too long for that.
const PARTS: usize = 90;
const PART_BYTES_MAX: usize = 128 << 10;

/// Requests in progress: some of them are lost with the node, and repeated by the cluster.
const AT_ONCE: usize = 9;

/// Parts of about this size that end with white space, so that no word is cut.
fn split(text: &str) -> Vec<&str> {
    let (bytes, mut rest, mut parts) = (
        text.len().div_ceil(PARTS).min(PART_BYTES_MAX),
        text,
        Vec::new(),
    );
    while !rest.is_empty() {
        let end = rest
            .bytes()
            .skip(bytes)
            .position(|byte| byte.is_ascii_whitespace())
            .map_or(rest.len(), |found| bytes + found + 1);
        let (part, behind) = rest.split_at(end);
        parts.push(part);
        rest = behind;
    }
    parts
}

/// Adds up the lines `COUNT WORD` of all answers.
fn merge(answers: &[String]) -> String {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for (count, word) in answers
        .iter()
        .flat_map(|answer| answer.lines())
        .filter_map(|line| line.trim_start().split_once(' '))
    {
        *counts.entry(word).or_default() += count.parse::<u64>().unwrap_or(0);
    }
    counts
        .iter()
        .map(|(word, count)| format!("{count:>7} {word}\n"))
        .collect()
}

/// Has a counter count a part, by a durable request. Returns the counts, and how long they took.
async fn count(client: &Client, number: usize, part: &str) -> Result<(String, Duration), CliError> {
    let message = SendMessage {
        to: format!("{DEFAULT_TENANT}/counter-{}", 1 + number % COUNTERS.len()),
        content: Some(part.to_owned()),
        content_type: Some("text/plain".into()),
        delivery: Some("at-least-once".into()),
        wait_ms: Some(millis(ANSWER_TIMEOUT)),
        ..SendMessage::default()
    };
    let begun = Instant::now();
    let sent: Sent = client
        .call(
            Request::new(Method::POST, paths::MESSAGES)
                .json(&message)?
                .timeout(2 * ANSWER_TIMEOUT),
        )
        .await?;
    match sent.answer {
        Some(answer) if answer.performative == "inform" => {
            Ok((answer.content.unwrap_or_default(), begun.elapsed()))
        }
        answer => Err(CliError::new(
            &explain::AGENT_SAID_NO,
            Exit::Failed,
            format!("{} did not count its part", message.to),
        )
        .why(answer.and_then(|answer| answer.content).unwrap_or_default())),
    }
}

pub(super) async fn run(app: &App, text: &str) -> Result<Exit, CliError> {
    let progress = app.terminal.progress();
    let [first, second, victim] = cluster::start(&progress, &[]).await?;
    let client = &first.client;
    for (number, program) in (1..).zip(COUNTERS) {
        let Agent { name, node, .. } = deploy(client, program, &format!("counter-{number}"), true)
            .await?
            .agent;
        progress.done(&format!(
            "✓ {name} (demo:{program}) runs on {node}, with copies on the others"
        ));
    }
    cluster::until_healthy(client).await?;
    let killed = victim.name;

    let (parts, done, third) = (split(text), AtomicUsize::new(0), Notify::new());
    let counting = stream::iter(parts.iter().enumerate()).map(async |(number, part)| {
        let counted = count(client, number, part).await?;
        if done.fetch_add(1, Ordering::Relaxed) + 1 == parts.len().div_ceil(3) {
            third.notify_one();
        }
        Ok::<_, CliError>(counted)
    });
    let killing = async {
        if !parts.is_empty() {
            third.notified().await;
        }
        let done = done.load(Ordering::Relaxed);
        victim.node.kill().await?;
        progress.done(&format!(
            "✗ kill -9 {killed}, after {done} of {} parts",
            parts.len()
        ));
        Ok(())
    };
    progress.step("  counting …");
    let (counted, ()) = tokio::try_join!(
        counting.buffer_unordered(AT_ONCE).try_collect::<Vec<_>>(),
        killing
    )?;
    let (answers, times): (Vec<_>, Vec<_>) = counted.into_iter().unzip();
    let longest = micros(millis(times.into_iter().max().unwrap_or_default()) * 1_000);
    let agents: Vec<Agent> = client.list(Request::get(paths::AGENTS), usize::MAX).await?;
    let places: Vec<String> = agents
        .iter()
        .map(|agent| format!("{} on {}", agent.name, agent.node))
        .collect();
    progress.done(&format!(
        "✓ all {} parts counted; the slowest waited {longest}",
        parts.len()
    ));
    progress.done(&format!("✓ now {}", places.join(", ")));
    drop(progress);
    cluster::stop([first, second]).await?;

    let counts = merge(&answers);
    if app.terminal.format.is_human() {
        app.terminal.raw(counts.as_bytes())?;
    } else {
        app.terminal.item(&shapes::OUTCOME, &json!({ "outcome": "counted", "killed": killed, "parts": parts.len(), "counts": counts }))?;
    }
    cluster::hint_next(app);
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_contain_whole_words_and_the_whole_text() {
        let text = "größe naïve words ".repeat(100);
        let parts = split(&text);
        assert!(parts.len() > 50 && parts.iter().all(|part| part.ends_with(' ')));
        assert_eq!(parts.concat(), text);
        assert_eq!((split(""), split("word")), (vec![], vec!["word"]));
    }

    #[test]
    fn counts_of_all_parts_are_added() {
        assert_eq!(
            merge(&["      1 a\n      2 b\n".into(), "     10 a\n".into()]),
            "     11 a\n      2 b\n"
        );
    }
}
