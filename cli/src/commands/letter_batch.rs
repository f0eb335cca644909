//! Actions on all dead letters that match: counts them, asks for confirmation, and repeats the request until all parts are
//! done.

use std::collections::BTreeSet;

use caxton_api::{
    paths::DEAD_LETTERS_REPLAY,
    types::{DeadLetter, DeadLetterBatch, DeadLetterSelection, counted},
};
use reqwest::Method;
use serde_json::json;

use super::{App, confirm::Question};
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::shapes,
};

/// An action on the selected dead letters.
pub(super) struct Batch {
    /// The path of the API for the action.
    pub(super) path: &'static str,
    /// The dead letters.
    pub(super) selection: DeadLetterSelection,
    /// The action, completed: `deleted`.
    pub(super) done: &'static str,
    /// The action, for the confirmation: `deletes`.
    pub(super) verb: &'static str,
}

impl Batch {
    /// Runs the action. Dead letters that arrive after they were counted are not affected.
    pub(super) async fn run(
        mut self,
        app: &App,
        client: &Client,
        dry_run: bool,
        yes: bool,
    ) -> Result<Exit, CliError> {
        self.selection.dry_run = true;
        let (counted, until) = self.repeat(client, |_| {}).await?;
        let count = counted.matched;
        let effect = format!("{} {}", self.verb, self.named(count)) + &self.warning(client).await?;
        if dry_run || count == 0 {
            let verb = if count == 1 { "matches" } else { "match" };
            let text = format!("{} {verb}; nothing was done", letters(count));
            report(app, &counted, &text, dry_run.then_some(effect))?;
            if count == 0 && self.selection.fault.is_some() {
                app.terminal
                    .hint("  caxton message dead-letters list shows the faults that exist");
            }
            return Ok(Exit::Ok);
        }
        Question {
            effect: &effect,
            answer: &count.to_string(),
            yes,
        }
        .ask(app)?;
        self.selection.dry_run = false;
        self.selection.until = Some(until);
        let progress = app.terminal.progress();
        let (done, _until) = self
            .repeat(client, |done| {
                if done < count {
                    progress.step(&format!("{done} of {count} {}", self.done));
                }
            })
            .await?;
        drop(progress);
        let text = format!("{} {}", letters(done.done), self.done);
        report(app, &done, &text, None)?;
        if done.done < count {
            let kept = letters(count - done.done);
            app.terminal.hint(&format!(
                "  {kept} unchanged: the agent does not exist, or they were handled meanwhile"
            ));
        }
        Ok(Exit::Ok)
    }

    /// What an operator must know before a replay of messages that have diverged; otherwise empty.
    async fn warning(&self, client: &Client) -> Result<String, CliError> {
        let fault = self.selection.fault.as_deref();
        if self.path != DEAD_LETTERS_REPLAY
            || fault.is_some_and(|fault| fault != DeadLetter::DIVERGED)
        {
            return Ok(String::new());
        }
        let selection = DeadLetterSelection {
            fault: Some(DeadLetter::DIVERGED.to_owned()),
            ..self.selection.clone()
        };
        let (counted, _until) = Self { selection, ..*self }.repeat(client, |_| {}).await?;
        Ok(match counted.matched {
            0 => String::new(),
            count => format!(" ({count} diverged: {})", DeadLetter::DIVERGED_REPLAY),
        })
    }

    /// Sends the request for each part. Returns the totals, and the time up to which dead letters were selected.
    async fn repeat(
        &self,
        client: &Client,
        step: impl Fn(u64),
    ) -> Result<(Totals, String), CliError> {
        let mut selection = self.selection.clone();
        let mut totals = Totals::default();
        loop {
            let request = Request::new(Method::POST, self.path).json(&selection)?;
            let part: DeadLetterBatch = client.call(request).await?;
            totals.matched += part.matched;
            totals.done += part.done;
            totals.missing_nodes.extend(part.missing_nodes);
            step(totals.done);
            match part.next {
                Some(next) => selection.cursor = Some(next),
                None => return Ok((totals, part.until)),
            }
        }
    }

    /// The number of dead letters with their receivers, because the tenant of the context does not limit a selection.
    fn named(&self, count: u64) -> String {
        let receivers = match (&self.selection.tenant, &self.selection.agent) {
            (Some(tenant), Some(agent)) => match &self.selection.entity {
                Some(id) => format!("{tenant}/{agent}/{id}"),
                None => format!("{tenant}/{agent}"),
            },
            (Some(tenant), None) => format!("tenant {tenant}"),
            (None, _) => "all tenants".to_owned(),
        };
        let condition = if self.path == DEAD_LETTERS_REPLAY {
            ", if their agents exist"
        } else {
            ""
        };
        format!("{} to {receivers}{condition}", letters(count))
    }
}

/// Writes the totals; `effect` is that of a dry run.
fn report(app: &App, totals: &Totals, text: &str, effect: Option<String>) -> Result<(), CliError> {
    let mut outcome = json!({ "outcome": text, "matched": totals.matched, "done": totals.done,
        "missing_nodes": totals.missing_nodes });
    let mut shown = format!("✓ {text}\n");
    if let Some((effect, fields)) = effect.zip(outcome.as_object_mut()) {
        shown = app.terminal.dry_run_text(&effect);
        let plan = [
            ("dry_run", true.into()),
            ("changes", (totals.matched > 0).into()),
            ("effect", effect.into()),
        ];
        fields.extend(plan.map(|(name, value)| (name.to_owned(), value)));
    }
    app.terminal
        .item_as(&shapes::OUTCOME, &outcome, |_| shown)?;
    app.terminal
        .require_all_nodes("the selection", &totals.missing_nodes)
}

#[derive(Default)]
struct Totals {
    matched: u64,
    done: u64,
    /// Nodes that did not answer: their dead letters are not included.
    missing_nodes: BTreeSet<String>,
}

fn letters(count: u64) -> String {
    counted(count, "dead letter")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_names_the_receivers() {
        let named = |tenant: Option<&str>, agent: Option<&str>, count| {
            let selection = DeadLetterSelection {
                tenant: tenant.map(str::to_owned),
                agent: agent.map(str::to_owned),
                ..DeadLetterSelection::default()
            };
            let batch = Batch {
                path: "",
                selection,
                done: "",
                verb: "",
            };
            batch.named(count)
        };
        assert_eq!(named(None, None, 2), "2 dead letters to all tenants");
        let of_tenant = named(Some("acme"), None, 1);
        assert_eq!(of_tenant, "1 dead letter to tenant acme");
        let of_agent = named(Some("acme"), Some("billing"), 1);
        assert_eq!(of_agent, "1 dead letter to acme/billing");
    }
}
