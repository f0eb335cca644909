//! `caxton agent subscriptions …`: the subscribers of each topic.

use caxton_api::{
    paths,
    types::{Agent, EntitySubscription},
};
use caxton_capabilities::{Reason, Topic};
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;

use super::{App, confirm::Question, entity, report_done, suggest_agent, watched};
use crate::{
    args::SubscriptionCommand, client::Request, error::CliError, exit::Exit, render::shapes,
};

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Subscription<'a> {
    topic: &'a str,
    /// The name of an agent, or the address of an entity.
    agent: &'a str,
    /// The state of the agent.
    state: &'a str,
}

pub(super) async fn run(app: &App, command: SubscriptionCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        SubscriptionCommand::List {
            topic,
            paging,
            watching,
        } => {
            let request = Request::get(paths::AGENTS).query("tenant", &client.target().tenant);
            let of_entities = Request::get(paths::fill(
                paths::ENTITY_SUBSCRIPTIONS,
                &[&client.target().tenant],
            ))
            .query_if("topic", topic.as_ref());
            watched(app, watching, async |app| {
                let agents: Vec<Agent> = client.list(request.clone(), usize::MAX).await?;
                let entities = client
                    .list(of_entities.clone(), paging.limit.saturating_add(1))
                    .await?;
                let mut found = subscriptions(&agents, &entities, topic.as_ref());
                if found.len() > paging.limit {
                    app.terminal.truncated_list();
                    found.truncate(paging.limit);
                }
                app.terminal.list(&shapes::SUBSCRIPTION, &found)
            })
            .await
        }
        SubscriptionCommand::Cancel { agent, topic, yes } => {
            let effect = format!(
                "cancels the subscription to topic `{topic}` of agent {}",
                agent.name
            );
            let question = Question {
                effect: &effect,
                answer: topic.as_str(),
                yes,
            };
            let request = entity::request(
                &client,
                Method::DELETE,
                &agent.name,
                paths::AGENT_SUBSCRIPTIONS,
            )?
            .query("topic", topic.as_str());
            match question.send(app, &client, request).await {
                Err(error) if error.reason == Some(Reason::UnknownSubscription) => {
                    return Err(error.command("caxton agent subscriptions list"));
                }
                Err(error) => return Err(suggest_agent(&client, &agent.name, error).await),
                Ok(_) => {}
            }
            let done = format!("{} unsubscribed from {topic}", agent.name);
            report_done(app, &shapes::OUTCOME, &Value::Null, &done)?;
            Ok(Exit::Ok)
        }
    }
}

/// Sorted by topic, then by agent.
fn subscriptions<'a>(
    agents: &'a [Agent],
    entities: &'a [EntitySubscription],
    only: Option<&Topic>,
) -> Vec<Subscription<'a>> {
    let all = agents.iter().flat_map(|agent| {
        agent.topics.iter().map(|topic| Subscription {
            topic,
            agent: &agent.name,
            state: &agent.state,
        })
    });
    let of_entities = entities.iter().filter_map(|one| {
        let name = one.entity.split('/').nth(1)?;
        Some(Subscription {
            topic: &one.topic,
            agent: &one.entity,
            state: &agents.iter().find(|agent| agent.name == name)?.state,
        })
    });
    let mut found: Vec<_> = all
        .chain(of_entities)
        .filter(|one| only.is_none_or(|topic| topic.as_str() == one.topic))
        .collect();
    found.sort_unstable();
    found
}
