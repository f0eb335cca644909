//! Language models: add, change, list and delete, with what was used of them today.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{Model, ModelBudget, ModelUse, NewModel, Page, Problem},
};
use caxton_capabilities::{Address, ExternalKind, Name, PolicyAction};
use caxton_control::access::document::{Access, Budget, ModelRow, Provider};
use caxton_egress::{FailureKind, models::check_fields};
use serde_json::{Map, Value};

use super::rows::{
    RowPath, RowsQuery, SETTING_BYTES_MAX, check_bound, delete, found, list, of_server,
    permit_write, request_headers, resource, secret_words, server, usable_secret,
};
use crate::{
    access::change_record,
    app::App,
    convert::rfc3339_ms,
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, JsonBody, NoQuery, QueryParams, name},
    permit::Shared,
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Model;
const TOKENS: u64 = 4_096;
const TOKENS_MAX: u64 = 10_000_000;
const NAME_BYTES_MAX: usize = 256;
/// How long a name server may delay the check of a new model's address.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

const fn default_url(provider: Provider) -> &'static str {
    match provider {
        Provider::Openai | Provider::OpenaiResponses => "https://api.openai.com/v1",
        Provider::Anthropic => "https://api.anthropic.com",
        Provider::Ollama => "http://127.0.0.1:11434",
    }
}

/// The fields as a row has them.
fn fields(given: BTreeMap<String, Value>) -> Answer<String> {
    let fields = Map::from_iter(given);
    check_fields(&fields).map_err(|failure| Failure::invalid(failure.reason))?;
    let text = if fields.is_empty() {
        String::new()
    } else {
        Value::Object(fields).to_string()
    };
    if text.len() > SETTING_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "fields: at most {SETTING_BYTES_MAX} bytes are permitted"
        )));
    }
    Ok(text)
}

fn shape(node: &App, name: &Address, row: &ModelRow) -> Model {
    let budget = |Budget { calls, tokens }| ModelBudget { calls, tokens };
    let used = node.external.used_by_tenant(name);
    Model {
        name: name.to_string(),
        provider: row.provider.to_string(),
        url: row.url.clone(),
        model: row.model.clone(),
        secret: row.secret.as_ref().map(ToString::to_string),
        headers: row.headers.plain.clone(),
        secret_header: row.headers.of_secret.clone(),
        fields: row.parsed_fields().into_iter().collect(),
        max_tokens: row.tokens_max,
        tenant_budget: budget(row.tenant_budget),
        agent_budget: budget(row.agent_budget),
        calls_today: used.calls,
        tokens_today: used.tokens,
        agents: Vec::new(),
        changed_at: rfc3339_ms(row.changed.at_ms),
        changed_by: row.changed.by.clone(),
    }
}

fn current(node: &App, access: &Access, name: &Address) -> Answer<Json<Model>> {
    let agents = node.external.used_by_agents(name).into_iter();
    let agents = agents.map(|(agent, used)| ModelUse {
        agent,
        calls: used.calls,
        tokens: used.tokens,
    });
    Ok(Json(Model {
        agents: agents.collect(),
        ..shape(node, name, found(&access.models, KIND, name)?)
    }))
}

/// Lists the models that the caller may see.
#[utoipa::path(get, path = paths::MODELS, tag = "models", params(RowsQuery),
    responses((status = 200, description = "A page of models, by name", body = Page<Model>)))]
pub(crate) async fn list_models(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<RowsQuery>,
) -> Answer<Json<Page<Model>>> {
    list(
        &plane,
        &caller,
        query,
        (KIND, &plane.access().models),
        |node, name, row| shape(node, name, row),
    )
    .await
}

/// Shows a model, and what each agent has used of it today.
#[utoipa::path(get, path = paths::MODEL, tag = "models",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("model" = String, Path, description = "Name of the model")),
    responses((status = 200, description = "The model", body = Model)))]
pub(crate) async fn get_model(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    _none: NoQuery,
) -> Answer<Json<Model>> {
    let node = plane
        .permit(&caller, PolicyAction::Read, resource(KIND, &name))
        .await?;
    current(&node, &plane.access(), &name)
}

/// Adds a model, or changes its settings.
///
/// The caller must also be permitted to `fetch` from its server, and to `execute` its secret. The server is not called.
#[utoipa::path(put, path = paths::MODEL, tag = "models", request_body = NewModel,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("model" = String, Path, description = "Name of the model"), DryRunQuery),
    responses((status = 200, description = "The model", body = Model),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_model(
    State(plane): Shared,
    caller: Caller,
    RowPath(address): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewModel>,
) -> Answer<Outcome<Json<Model>>> {
    let access = plane.access();
    let before = access.models.get(&address);
    let (node, event) = permit_write(&plane, &caller, (KIND, &address), before.is_some()).await?;
    let provider = new
        .provider
        .as_deref()
        .map(str::parse)
        .transpose()?
        .or(before.map(|row| row.provider));
    let provider = provider.ok_or_else(|| {
        Failure::invalid(
            "a new model needs a provider: openai, openai-responses, anthropic or ollama",
        )
    })?;
    // SECURITY: the prompts for a local server must not leave for the new provider's own.
    if new.url.is_none() && before.is_some_and(|row| row.provider != provider) {
        return Err(Failure::invalid(format!(
            "another provider needs its `url` too; that of {provider} itself is {}",
            default_url(provider)
        )));
    }
    let kept_url = before.map(|row| row.url.as_str());
    let to = server(
        &plane,
        &caller,
        &address.tenant,
        new.url
            .as_deref()
            .or(kept_url)
            .unwrap_or(default_url(provider)),
    )
    .await?;
    let secret: Option<Name> = match new.secret.as_deref() {
        None => before.and_then(|row| row.secret.clone()),
        Some("") => None,
        Some(text) => Some(name("secret", text)?),
    };
    let headers = request_headers(
        new.headers,
        new.secret_header,
        before.map(|row| &row.headers),
    )?;
    if let Some(secret) = &secret {
        let (name, row) =
            usable_secret(&plane, &caller, &access, (&address.tenant, secret)).await?;
        check_bound(
            (&name, row),
            to.origin(),
            headers.secret_header(provider.key_header()),
        )?;
    }
    let budget = |new: Option<ModelBudget>, before: Option<Budget>| {
        new.map(|ModelBudget { calls, tokens }| Budget { calls, tokens })
            .or(before)
            .unwrap_or_default()
    };
    let row = ModelRow {
        provider,
        url: to.url().to_string(),
        model: new
            .model
            .or(before.map(|row| row.model.clone()))
            .unwrap_or_else(|| address.agent.to_string()),
        secret,
        headers,
        fields: new
            .fields
            .map(fields)
            .transpose()?
            .or(before.map(|row| row.fields.clone()))
            .unwrap_or_default(),
        tokens_max: new
            .max_tokens
            .or(before.map(|row| row.tokens_max))
            .unwrap_or(TOKENS),
        tenant_budget: budget(new.tenant_budget, before.map(|row| row.tenant_budget)),
        agent_budget: budget(new.agent_budget, before.map(|row| row.agent_budget)),
        changed: change_record(&node, None)?,
    };
    if !(1..=TOKENS_MAX).contains(&row.tokens_max) {
        return Err(Failure::invalid(format!(
            "`max_tokens` must be 1 to {TOKENS_MAX}"
        )));
    }
    if !(1..=NAME_BYTES_MAX).contains(&row.model.len())
        || !row.model.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return Err(Failure::invalid(format!(
            "`model` must have 1 to {NAME_BYTES_MAX} visible ASCII characters"
        )));
    }
    // Each call checks the address again, so a name that cannot be resolved now is accepted.
    let checked = tokio::time::timeout(CHECK_TIMEOUT, async {
        node.external.client(&address.tenant).check(&to).await
    })
    .await;
    if let Ok(Err(failure)) = checked
        && failure.kind == FailureKind::Denied
    {
        return Err(of_server(&failure)
            .remedy("add the address to `egress.allow_private` on each node, and restart it"));
    }
    let effect = format!(
        "sets model {address} to `{}` of {provider} at {}, with {}",
        row.model,
        to.origin(),
        secret_words(row.secret.as_ref())
    );
    let change = |access: &mut Access| access.set_model(&address, row);
    node.change_row(&caller, (event, effect), dry_run, change, |access| {
        current(&node, access, &address)
    })
    .await
}

/// Deletes a model.
#[utoipa::path(delete, path = paths::MODEL, tag = "models",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("model" = String, Path, description = "Name of the model"), DryRunQuery),
    responses((status = 204, description = "The model was deleted"),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn delete_model(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    delete(&plane, &caller, (KIND, &name), dry_run, |access| {
        &mut access.models
    })
    .await
}
