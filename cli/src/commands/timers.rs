//! `caxton agent timers …`: the schedules and pending timers of an agent.

use caxton_api::{paths, types::Timer};
use caxton_capabilities::Reason;
use reqwest::Method;
use serde_json::Value;

use super::{App, confirm::Question, entity, report_done, suggest_agent, watched};
use crate::{args::TimerCommand, error::CliError, exit::Exit, render::shapes, values::shell_word};

pub(super) async fn run(app: &App, command: TimerCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        TimerCommand::List {
            agent,
            prefix,
            paging,
            watching,
        } => {
            let request = entity::request(&client, Method::GET, &agent.name, paths::AGENT_TIMERS)?
                .query_if("prefix", prefix);
            watched(app, watching, async |app| {
                match client
                    .list_limited::<Timer>(request.clone(), paging.limit)
                    .await
                {
                    Ok(timers) => app.terminal.list(&shapes::TIMER, &timers),
                    Err(error) => Err(suggest_agent(&client, &agent.name, error).await),
                }
            })
            .await
        }
        TimerCommand::Cancel { agent, timer, yes } => {
            let effect = format!("cancels timer `{timer}` of agent {}", agent.name);
            let question = Question {
                effect: &effect,
                answer: &timer,
                yes,
            };
            let request =
                entity::request(&client, Method::DELETE, &agent.name, paths::AGENT_TIMERS)?
                    .query("name", &timer);
            match question.send(app, &client, request).await {
                Err(error) if error.reason == Some(Reason::UnknownTimer) => {
                    return Err(error.command(format!(
                        "caxton agent timers list {}",
                        shell_word(&agent.name)
                    )));
                }
                Err(error) => return Err(suggest_agent(&client, &agent.name, error).await),
                Ok(_) => {}
            }
            report_done(
                app,
                &shapes::OUTCOME,
                &Value::Null,
                &format!("{timer} cancelled"),
            )?;
            Ok(Exit::Ok)
        }
    }
}
