//! What these commands share: a name in a tenant, and how it is listed, read and deleted.

use caxton_api::paths;
use caxton_capabilities::Address;
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    args::Listing,
    client::{Client, Request},
    commands::{App, address, confirm::Question, report_done, suggest_named, watched},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes::{self, Shape},
};

/// Secrets, models, servers of tools or webhooks.
pub(super) struct Rows {
    /// The command.
    pub(super) noun: &'static str,
    pub(super) all: &'static str,
    pub(super) one: &'static str,
    pub(super) shape: &'static Shape,
}

/// The request for `path` with this name.
pub(super) fn request(method: Method, path: &str, name: &Address) -> Request {
    Request::new(
        method,
        paths::fill(path, &[name.tenant.as_str(), name.agent.as_str()]),
    )
}

/// The name of something that must be in the same tenant as `owner`. It is not repeated in errors: for `--secret` people paste
/// the value.
pub(super) fn beside(owner: &Address, flag: &str, text: &str) -> Result<String, CliError> {
    match address(owner.tenant.as_str(), text) {
        Ok(named) if named.tenant == owner.tenant => Ok(named.agent.to_string()),
        Ok(_) | Err(_) => {
            let what = format!("{flag} needs a name in the tenant `{}`", owner.tenant);
            Err(CliError::new(&explain::USAGE, Exit::Usage, what)
                .fix("a name has 3 to 64 of a-z, 0-9 and -"))
        }
    }
}

/// The value of `--secret`, of which an empty one removes the former secret.
pub(super) fn secret_beside(
    owner: &Address,
    text: Option<String>,
) -> Result<Option<String>, CliError> {
    match text {
        Some(text) if !text.is_empty() => beside(owner, "--secret", &text).map(Some),
        other => Ok(other),
    }
}

impl Rows {
    /// Reads `name` or `tenant/name`.
    pub(super) fn name(&self, client: &Client, text: &str) -> Result<Address, CliError> {
        address(&client.target().tenant, text).map_err(|_invalid| {
            let what = format!(
                "`{}` is not the name of a {}",
                crate::values::sanitize(text, false),
                self.noun
            );
            CliError::new(&explain::USAGE, Exit::Usage, what)
                .fix("use NAME or TENANT/NAME, each with 3 to 64 of a-z, 0-9 and -")
        })
    }

    /// Adds the nearest name to an error about one that does not exist.
    pub(super) async fn suggest(
        &self,
        client: &Client,
        name: &Address,
        error: CliError,
    ) -> CliError {
        if !error
            .why
            .iter()
            .chain([&error.what])
            .any(|text| text.contains(&format!("{} `{name}`", self.noun)))
        {
            return error;
        }
        suggest_named(
            client,
            self.all,
            &name.to_string(),
            error,
            &format!("caxton {} list", self.noun),
        )
        .await
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        client: &Client,
        name: &Address,
        request: Request,
    ) -> Result<T, CliError> {
        match client.call(request).await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(self.suggest(client, name, error).await),
        }
    }

    /// Lists those of all tenants, or of the one that `--tenant` names.
    pub(super) async fn list<T: DeserializeOwned + Serialize>(
        &self,
        app: &App,
        listing: Listing,
    ) -> Result<Exit, CliError> {
        let (client, request) = (
            app.client()?,
            Request::get(self.all).query_if("tenant", app.global.tenant.as_ref()),
        );
        watched(app, listing.watching, async |app| {
            let items: Vec<T> = client
                .list_limited(request.clone(), listing.paging.limit)
                .await?;
            app.terminal.list(self.shape, &items)
        })
        .await
    }

    pub(super) async fn delete(&self, app: &App, name: &str, yes: bool) -> Result<Exit, CliError> {
        let client = app.client()?;
        let (address, noun) = (self.name(&client, name)?, self.noun);
        let question = Question {
            effect: &format!("deletes {noun} {address}"),
            answer: name,
            yes,
        };
        if let Err(error) = question
            .send(app, &client, request(Method::DELETE, self.one, &address))
            .await
        {
            return Err(self.suggest(&client, &address, error).await);
        }
        report_done(
            app,
            &shapes::OUTCOME,
            &Value::Null,
            &format!("{noun} {address} deleted"),
        )?;
        let members: Vec<caxton_api::types::Member> = client
            .list(Request::get(paths::MEMBERS), usize::MAX)
            .await
            .unwrap_or_default();
        let absent = members
            .iter()
            .filter(|member| !member.is_own && !member.is_connected && member.state != "left");
        let absent: Vec<_> = absent.map(|member| member.name.as_str()).collect();
        if !absent.is_empty() {
            let text = format!(
                "  pending on  {}: they can use it until they are connected again",
                absent.join(", ")
            );
            app.terminal.hint(&crate::values::sanitize(&text, false));
        }
        Ok(Exit::Ok)
    }
}
