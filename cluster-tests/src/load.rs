//! Senders of numbered messages, and a check that the journal has each of them once and in order.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use caxton_api::{codes, paths, types::SendMessage};
use caxton_cli::client::Request;

use crate::operator::{Operator, durable, message, until};

/// Pause between two messages of a sender, so that the load does not end in `busy`.
const PAUSE: Duration = Duration::from_millis(3);

/// The acknowledged messages of one conversation.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    /// The id of the conversation.
    pub conversation: String,
    /// Number of acknowledged messages, whose contents are 0, 1, …
    pub count: u64,
    /// Whether the messages were durable.
    pub durable: bool,
    /// The trace of each message.
    pub traces: Vec<String>,
}

/// Sends 0, 1, 2, … to `agent` in one conversation until `enough` is set. A message that is answered with `busy` was
/// not accepted and is sent again.
///
/// # Errors
/// The node refuses a message for another reason, or changes the conversation.
pub async fn send_numbers(
    operator: &Operator,
    agent: &str,
    is_durable: bool,
    enough: &AtomicBool,
) -> Result<Acknowledged> {
    let mut conversation: Option<String> = None;
    let (mut count, mut traces) = (0_u64, Vec::new());
    while !enough.load(Ordering::Acquire) {
        let text = count.to_string();
        let one = if is_durable {
            durable(agent, "inform", &text)
        } else {
            message(agent, "inform", &text)
        };
        let one = SendMessage {
            conversation: conversation.clone(),
            ..one
        };
        match operator.send(&one, None).await {
            Ok(sent) => {
                ensure!(sent.durable == is_durable, "durable: {}", sent.durable);
                let known = conversation.get_or_insert_with(|| sent.conversation.clone());
                ensure!(
                    *known == sent.conversation,
                    "the node changed the conversation"
                );
                count += 1;
                traces.push(sent.trace);
            }
            Err(error) if error.code == codes::BUSY.code => {}
            Err(error) => bail!("number {count}: {error}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(Acknowledged {
        conversation: conversation.unwrap_or_default(),
        count,
        durable: is_durable,
        traces,
    })
}

/// Waits until the journal has all acknowledged messages, and checks that it has each number once and in order. Returns
/// the tags of the versions that handled them.
///
/// # Errors
/// A message is lost, duplicated or out of order.
pub async fn check_numbers(
    operator: &Operator,
    agent: &str,
    sent: &Acknowledged,
) -> Result<Vec<String>> {
    let expected: Vec<String> = (0..sent.count).map(|number| number.to_string()).collect();
    let lines = until("the journal has every number", async || {
        let lines = operator.lines(agent, &sent.conversation).await?;
        Ok((lines.len() >= expected.len()).then_some(lines))
    })
    .await;
    let lines = match lines {
        Ok(lines) => lines,
        Err(_late) => operator.lines(agent, &sent.conversation).await?,
    };
    let is_tag = |c: char| c.is_ascii_uppercase();
    let numbers: Vec<&str> = lines
        .iter()
        .map(|line| line.trim_end_matches(is_tag))
        .collect();
    if numbers != expected {
        let mut missing = expected.iter().zip(&sent.traces);
        let trace = match missing.find(|(number, _)| !numbers.contains(&number.as_str())) {
            Some((_, trace)) => {
                let request = Request::get(paths::fill(paths::TRACE, &[trace]));
                operator.client.call(request).await.unwrap_or_default()
            }
            None => serde_json::Value::Null,
        };
        bail!(
            "durable: {}; {} messages were acknowledged, the journal has {}: {}\nthe first missing one: {trace}",
            sent.durable,
            expected.len(),
            numbers.len(),
            numbers.join(" ")
        );
    }
    Ok(lines
        .iter()
        .map(|line| {
            line.trim_start_matches(|c: char| c.is_ascii_digit())
                .to_owned()
        })
        .collect())
}
