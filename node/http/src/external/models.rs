//! Language models: add, change, list and delete, with what was used of them today.

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use caxton_access::state::{Budget, ModelRow, Provider};
use caxton_api::types::{Model, ModelBudget, ModelBudgetChange, ModelUse, NewModel, Page};
use caxton_capabilities::{Address, ExternalKind, Name};
use caxton_egress::{FailureKind, models::check_fields};
use serde_json::{Map, Value};

use super::rows::{
    SETTING_BYTES_MAX, check_bound, delete, found, list, of_server, permit_write, refuse_changed,
    request_headers, secret_words, server, usable_secret,
};
use crate::{
    access::change_record,
    app::App,
    call::Call,
    convert::rfc3339_ms,
    extract::name,
    plan::{Edit, Plan},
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

fn current(call: &Call) -> Answer<Json<Model>> {
    let (node, access, name) = (call.node()?, call.context.access(), &call.address("model")?);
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

pub(crate) async fn list_models(call: &Call) -> Answer<Json<Page<Model>>> {
    list(
        call,
        (KIND, &call.context.access().models),
        |node, name, row| shape(node, name, row),
    )
}

pub(crate) async fn get_model(call: &Call) -> Answer<Json<Model>> {
    current(call)
}

pub(crate) async fn set_model(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (address, new): (_, NewModel) = (call.address("model")?, call.body()?);
    let access = context.access();
    let before = access.models.get(&address);
    let (node, event) = permit_write(call, (KIND, &address), before.is_some()).await?;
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
        context,
        caller,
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
            usable_secret(context, caller, &access, (&address.tenant, secret)).await?;
        check_bound(
            (&name, row),
            to.origin(),
            headers.secret_header(provider.key_header()),
        )?;
    }
    let budget = |change: Option<ModelBudgetChange>, before: Option<Budget>| {
        let (change, before) = (change.unwrap_or_default(), before.unwrap_or_default());
        Budget {
            calls: change.calls.unwrap_or(before.calls),
            tokens: change.tokens.unwrap_or(before.tokens),
        }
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
        changed: change_record(node, None)?,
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
    let checked = tokio::time::timeout(
        CHECK_TIMEOUT,
        node.external.check_destination(&address.tenant, &to),
    )
    .await;
    if let Ok(Err(failure)) = checked
        && failure.kind == FailureKind::Denied
    {
        return Err(of_server(&failure).remedy(
            "add `ADDRESS@TENANT` to `egress.allow_private` on each node, and restart it",
        ));
    }
    let effect = format!(
        "sets model {address} to `{}` of {provider} at {}, with {}",
        row.model,
        to.origin(),
        secret_words(row.secret.as_ref())
    );
    let before = before.cloned();
    let edit = Edit::new(effect, move |access| {
        refuse_changed((KIND, &address), &access.models, before.as_ref())?;
        access.models.insert(address, row);
        Ok(())
    });
    Ok(edit.event(event).respond(|| current(call)))
}

pub(crate) async fn delete_model(call: &Call) -> Answer<Plan<'_>> {
    delete(call, KIND, |access| &mut access.models)
}
