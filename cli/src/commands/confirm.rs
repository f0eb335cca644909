//! Asks before a severe action. The prompt states the consequence, which the node works out by a dry run.

use super::App;
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    values::sanitize,
};

/// A question to the user.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question<'a> {
    /// The consequence as far as it is known without the node, as the rest of a sentence that begins with "This".
    pub(super) effect: &'a str,
    /// What the user must type.
    pub(super) answer: &'a str,
    /// Whether `--yes` has answered it.
    pub(super) yes: bool,
}

impl Question<'_> {
    /// Sends a request once the user has confirmed its consequence. What the node would refuse is not asked about.
    pub(super) async fn send(
        self,
        app: &App,
        client: &Client,
        request: Request,
    ) -> Result<serde_json::Value, CliError> {
        self.about(app, client, &request).await?;
        client.call_or_empty(request).await
    }

    /// Asks about the consequence of a request, without sending it.
    pub(super) async fn about(
        self,
        app: &App,
        client: &Client,
        request: &Request,
    ) -> Result<(), CliError> {
        if self.is_answered(app) || !app.terminal.can_ask() {
            return self.ask(app);
        }
        match client.plan(request.clone()).await? {
            Some(plan) if !plan.changes => Ok(()),
            Some(plan) => Question {
                effect: &plan.effect,
                ..self
            }
            .ask(app),
            None => self.ask(app),
        }
    }

    /// Asks about the known consequence.
    pub(super) fn ask(self, app: &App) -> Result<(), CliError> {
        if self.is_answered(app) {
            return Ok(());
        }
        let (effect, answer) = (sanitize(self.effect, false), sanitize(self.answer, false));
        let refused =
            |what: &str| CliError::new(&explain::CONFIRM, Exit::Usage, what).repeat_with("--yes");
        if !app.terminal.can_ask() {
            return Err(refused("the command was not confirmed")
                .why(format!("this {effect}"))
                .why("there is no terminal to prompt on, or --no-input is set"));
        }
        let typed = app
            .terminal
            .ask(&format!("This {effect}. Type {answer} to confirm:"))?;
        if typed == answer {
            return Ok(());
        }
        Err(refused(&format!(
            "`{typed}` does not match `{answer}`; nothing was done"
        )))
    }

    fn is_answered(self, app: &App) -> bool {
        self.yes || app.global.is_dry_run
    }
}
