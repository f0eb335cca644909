//! Asks before a severe action. The prompt states the consequence, which the node works out by a dry run.

use unicode_width::UnicodeWidthStr as _;

use super::App;
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    render::wrapped,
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
        let plan = client.plan(request.clone()).await?;
        if !plan.changes {
            return Ok(());
        }
        Question {
            effect: &plan.effect,
            ..self
        }
        .ask(app)
    }

    /// Asks about the known consequence.
    pub(super) fn ask(self, app: &App) -> Result<(), CliError> {
        if self.is_answered(app) {
            return Ok(());
        }
        let (effect, answer) = (sanitize(self.effect, false), sanitize(self.answer, false));
        let refused = |what: &str| CliError::new(&explain::CONFIRM, Exit::Usage, what);
        if !app.terminal.can_ask() {
            return Err(refused("the command was not confirmed")
                .why(format!("this {effect}"))
                .why("there is no terminal to prompt on, or --no-input is set")
                .repeat_with("--yes"));
        }
        let room = app.terminal.err_width().unwrap_or(usize::MAX);
        let mut prompt = format!("This {effect}. Type {answer} to confirm:");
        if prompt.width() + answer.width() >= room {
            prompt = format!(
                "{}Type {answer} to confirm:",
                wrapped("", &format!("This {effect}."), room)
            );
        }
        let typed = app.terminal.ask(&prompt)?;
        // The node names an agent with its tenant.
        let is_in_full = typed.ends_with(&format!("/{answer}"))
            && effect.split([' ', ':']).any(|word| word == typed);
        if typed == answer || is_in_full {
            return Ok(());
        }
        let what = format!("`{typed}` does not match `{answer}`; nothing was done");
        Err(refused(&what).repeat_with("--dry-run"))
    }

    fn is_answered(self, app: &App) -> bool {
        self.yes || app.global.is_dry_run
    }
}
