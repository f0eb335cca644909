//! What the routes of secrets, models, tools, databases and webhooks share: their paths, permissions, lists and changes.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use caxton_access::state::{Access, ChangeError, RequestHeaders, SecretRow, Table};
use caxton_api::{codes, queries::RowsQuery, types::Page};
use caxton_audit::EventType;
use caxton_capabilities::{
    Address, ExternalKind, Name, PolicyAction, ResourceId, TenantId, WebOrigin,
};
use caxton_egress::{CallFailure, Destination, FailureKind, names_credential};

use crate::{
    call::Call,
    extract::{Caller, name},
    page::{bad_cursor, limit, page, whole},
    permit::{HandlerContext, Permitted},
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

/// The longest URL of a model or a server of tools.
const URL_BYTES_MAX: usize = 1_024;
/// Bytes of the headers of a model or a server of tools, and of the fields of a model.
pub(super) const SETTING_BYTES_MAX: usize = 8_192;

pub(crate) fn resource(kind: ExternalKind, name: &Address) -> ResourceId {
    ResourceId::External(kind, name.tenant.clone(), name.agent.as_str().into())
}

pub(super) fn missing(kind: ExternalKind, name: &Address) -> ChangeError {
    ChangeError::Unknown {
        kind: kind.as_str(),
        name: name.to_string(),
    }
}

/// The row with this name.
pub(super) fn found<'a, R>(
    rows: &'a Table<Address, R>,
    kind: ExternalKind,
    name: &Address,
) -> Answer<&'a R> {
    rows.get(name)
        .ok_or_else(|| Failure::not_found(missing(kind, name).to_string()))
}

/// Refuses a change that was merged with an outdated row, because it would undo the change in between.
pub(super) fn refuse_changed<R: PartialEq>(
    (kind, name): (ExternalKind, &Address),
    rows: &Table<Address, R>,
    before: Option<&R>,
) -> Result<(), ChangeError> {
    if rows.get(name) == before {
        return Ok(());
    }
    Err(ChangeError::Changed {
        kind: kind.as_str(),
        name: name.to_string(),
    })
}

/// The rows that the caller may read.
pub(super) fn list<R, T>(
    call: &Call,
    (kind, rows): (ExternalKind, &Table<Address, R>),
    shape: impl Fn(&Permitted, &Address, &R) -> T,
) -> Answer<Json<Page<T>>> {
    let (node, query): (_, RowsQuery) = (call.node()?, call.query()?);
    let limit = limit(query.limit)?;
    let tenant: Option<TenantId> = query.tenant.map(|text| name("tenant", &text)).transpose()?;
    let after: Option<Address> = query
        .cursor
        .map(|text| text.parse())
        .transpose()
        .map_err(|_other| bad_cursor())?;
    let is_listed = |name: &Address| {
        tenant.as_ref().is_none_or(|tenant| name.tenant == *tenant)
            && after.as_ref().is_none_or(|after| name > after)
            && call
                .context
                .may_on(&call.caller, PolicyAction::Read, resource(kind, name))
    };
    let listed = rows
        .iter()
        .filter(|(name, _)| is_listed(name))
        .take(limit + 1);
    let Page { items, next, .. } = page(listed.collect(), limit, |(name, _)| name.to_string());
    let items = items.into_iter().map(|(name, row)| shape(node, name, row));
    Ok(Json(Page {
        next,
        ..whole(items.collect())
    }))
}

/// The permission to create a row or to replace one, and the type of its audit event.
pub(super) async fn permit_write<'a>(
    call: &'a Call,
    (kind, name): (ExternalKind, &Address),
    exists: bool,
) -> Answer<(&'a Permitted, EventType)> {
    let may = |action| {
        call.context
            .may_on(&call.caller, action, resource(kind, name))
    };
    // A caller who may do neither does not learn what exists.
    let (action, event) = if exists && (may(PolicyAction::Configure) || may(PolicyAction::Register))
    {
        (PolicyAction::Configure, EventType::AdminUpdated)
    } else {
        (PolicyAction::Register, EventType::AdminCreated)
    };
    let node = call.permit(action, resource(kind, name)).await?;
    if !exists {
        crate::access::tenants::admit(node, &name.tenant).await?;
    }
    Ok((node, event))
}

/// A secret that a model, tool or webhook of `tenant` is to use, if the caller may use it.
pub(super) async fn usable_secret<'a>(
    context: &HandlerContext,
    caller: &Caller,
    access: &'a Access,
    (tenant, secret): (&TenantId, &Name),
) -> Answer<(Address, &'a SecretRow)> {
    let name = Address::new(tenant.clone(), secret.clone());
    context
        .permit(
            caller,
            PolicyAction::Execute,
            resource(ExternalKind::Secret, &name),
        )
        .await?;
    let row = found(&access.secrets, ExternalKind::Secret, &name);
    let row = row.map_err(|failure| {
        failure
            .remedy("set the secret first: caxton secret set --help")
            .command("caxton secret list")
    })?;
    Ok((name, row))
}

/// The URL of a model or a server of tools, if the caller may send requests there.
pub(super) async fn server(
    context: &HandlerContext,
    caller: &Caller,
    tenant: &TenantId,
    url: &str,
) -> Answer<Destination> {
    if url.len() > URL_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "url: at most {URL_BYTES_MAX} bytes are permitted"
        )));
    }
    let to = Destination::parse(url.trim()).map_err(|failure| Failure::invalid(failure.reason))?;
    if to
        .url()
        .query_pairs()
        .any(|(name, _)| names_credential(&name))
    {
        return Err(Failure::invalid(
            "the query of the URL has a credential, which all who may list it could read",
        )
        .remedy("store the credential with `caxton secret set`, and name it with --secret"));
    }
    let origin = ResourceId::External(
        ExternalKind::Origin,
        tenant.clone(),
        to.origin().to_string().into(),
    );
    context.permit(caller, PolicyAction::Fetch, origin).await?;
    Ok(to)
}

/// The headers of a model or a server of tools. What is not given stays as it was.
pub(super) fn request_headers(
    plain: Option<BTreeMap<String, String>>,
    of_secret: Option<String>,
    before: Option<&RequestHeaders>,
) -> Answer<RequestHeaders> {
    let mut headers = before.cloned().unwrap_or_default();
    let lower = |name: &str| name.trim().to_ascii_lowercase();
    if let Some(plain) = plain {
        headers.plain = plain
            .iter()
            .map(|(name, value)| (lower(name), value.trim().to_owned()))
            .collect();
    }
    if let Some(name) = of_secret {
        headers.of_secret = Some(lower(&name)).filter(|name| !name.is_empty());
    }
    if serde_json::to_vec(&headers).map_or(0, |json| json.len()) > SETTING_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "headers: at most {SETTING_BYTES_MAX} bytes are permitted"
        )));
    }
    headers
        .parsed()
        .map_err(|failure| Failure::invalid(failure.reason))?;
    Ok(headers)
}

/// Refuses a secret that must not be sent to a server.
pub(super) fn check_bound(
    (name, row): (&Address, &SecretRow),
    origin: &WebOrigin,
    header: &str,
) -> Answer<()> {
    if row.binding.allows(origin, header) {
        return Ok(());
    }
    let (place, flag) = if row.binding.has_host(origin) {
        (
            format!("the header `{header}`"),
            format!("--header {header}"),
        )
    } else {
        (format!("`{origin}`"), format!("--host {origin}"))
    };
    Err(
        Failure::invalid(format!("secret `{name}` is not bound to {place}"))
            .remedy(
                "a secret gets its hosts and headers only together with its value: set it again",
            )
            .command(format!("caxton secret set {name} --stdin {flag}")),
    )
}

/// The secret of a model or tool, for a dry run and the audit log.
pub(super) fn secret_words(secret: Option<&Name>) -> String {
    secret.map_or_else(
        || "no secret".to_owned(),
        |secret| format!("secret `{secret}`"),
    )
}

/// A server has failed, or must not be connected to.
pub(super) fn of_server(failure: &CallFailure) -> Failure {
    let code = match failure.kind {
        FailureKind::Busy => codes::BUSY,
        FailureKind::Unreachable | FailureKind::NoReply => codes::NO_ANSWER,
        _ => codes::INVALID_VALUE,
    };
    let code = match failure.kind {
        FailureKind::Unreachable => codes::Code {
            title: "the server cannot be reached",
            ..code
        },
        _ => code,
    };
    Failure::new(code, &*failure.reason).remedy("check the server, its secret, and the settings `egress` and `tools` of the node that leads")
}

/// Deletes a row that nothing else refers to.
pub(super) fn delete<R: Clone + PartialEq + 'static>(
    call: &Call,
    kind: ExternalKind,
    rows: fn(&mut Access) -> &mut Table<Address, R>,
) -> Answer<Plan<'_>> {
    let name = call.address(kind.as_str())?;
    let effect = format!("deletes {kind} {name}");
    let change = move |access: &mut Access| {
        rows(access)
            .remove(&name)
            .ok_or_else(|| missing(kind, &name))
    };
    Ok(Edit::new(effect, change).respond(|| Ok(StatusCode::NO_CONTENT)))
}
