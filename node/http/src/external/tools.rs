//! Servers of tools: add, list, show and delete, and the approval of their descriptions.
//!
//! A description is an instruction for the models that read it. So agents get only those that an operator has approved, and the
//! document keeps their digests.

use std::collections::BTreeMap;

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    codes, paths,
    types::{NewToolServer, Page, Problem, Tool, ToolApproval, ToolServer as Shown, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, Digest, ExternalKind, Name, PolicyAction};
use caxton_control::access::document::{Access, ChangeError, RequestHeaders, ToolRow, ToolServer};
use caxton_egress::{CallFailure, Destination, FailureKind};
use caxton_runtime::external::Listing;

use super::rows::{
    RowPath, RowsQuery, check_bound, delete, found, list, of_server, permit_write, request_headers,
    resource, secret_words, server, usable_secret,
};
use crate::{
    access::change_record,
    convert::rfc3339_ms,
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, JsonBody, NoQuery, QueryParams, name},
    permit::{HandlerContext, Permitted, RequestedAction, Shared},
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Tool;

fn digests(listing: &Listing) -> BTreeMap<String, String> {
    listing
        .tools
        .iter()
        .map(|(tool, digest)| (tool.name.clone(), digest.clone()))
        .collect()
}

fn digest(listing: &Listing) -> String {
    let all: String = listing
        .tools
        .iter()
        .map(|(_, digest)| digest.as_str())
        .collect();
    format!(
        "sha256:{}",
        caxton_capabilities::hex::hex(&Digest::of(all.as_bytes()).0)
    )
}

/// The server as it was approved, and with a listing also as it is now.
fn shape(name: &Address, row: &ToolRow, listing: Option<&Listing>) -> Shown {
    let unlisted = |name: &String| {
        let state = if listing.is_some() {
            "missing"
        } else {
            "approved"
        };
        (
            name.clone(),
            Tool {
                name: name.clone(),
                state: state.to_owned(),
                problem: None,
                description: None,
                input_schema: None,
            },
        )
    };
    let mut tools: BTreeMap<String, Tool> = row.approved.keys().map(unlisted).collect();
    for (tool, digest) in listing.iter().flat_map(|listing| listing.tools.iter()) {
        let state = row.approved.get(&tool.name).map_or("new", |approved| {
            if approved == digest {
                "approved"
            } else {
                "changed"
            }
        });
        let shown = Tool {
            name: tool.name.clone(),
            state: state.to_owned(),
            problem: None,
            description: Some(tool.description.clone()),
            input_schema: Some(tool.input_schema.to_string()),
        };
        tools.insert(tool.name.clone(), shown);
    }
    for (name, reason) in listing.iter().flat_map(|listing| listing.unusable.iter()) {
        let (name, tool) = unlisted(name);
        tools.insert(
            name,
            Tool {
                state: "unusable".to_owned(),
                problem: Some(reason.clone()),
                ..tool
            },
        );
    }
    let (url, command) = match &row.server {
        ToolServer::Url(url) => (Some(url.clone()), None),
        ToolServer::Command(entry) => (None, Some(entry.to_string())),
    };
    Shown {
        name: name.to_string(),
        url,
        command,
        secret: row.secret.as_ref().map(ToString::to_string),
        headers: row.headers.plain.clone(),
        secret_header: row.headers.of_secret.clone(),
        tools: tools.into_values().collect(),
        revision: listing.map(Listing::revision),
        digest: listing.map(digest),
        problem: None,
        changed_at: rfc3339_ms(row.changed.at_ms),
        changed_by: row.changed.by.clone(),
    }
}

/// Asks a server for its tools. The use of its secret is audited.
async fn inspect(
    node: &Permitted<'_>,
    caller: &Caller,
    access: &Access,
    name: &Address,
    row: &ToolRow,
) -> Result<Listing, CallFailure> {
    let address = row
        .secret
        .clone()
        .map(|secret| Address::new(name.tenant.clone(), secret));
    let mut secret = None;
    if let Some(address) = &address {
        let deleted = || FailureKind::NotFound.because(format!("secret `{address}` was deleted"));
        secret = Some((address, access.secrets.get(address).ok_or_else(deleted)?));
        node.record_event(
            caller,
            EventType::ResourceRead,
            &format!("lists the tools with secret {address}"),
        )
        .await;
    }
    Box::pin(node.external.inspect(&name.tenant, row, secret)).await
}

/// Lists the servers of tools that the caller may see, with their approved tools. No server is asked.
#[utoipa::path(get, path = paths::TOOLS, tag = "tools", params(RowsQuery),
    responses((status = 200, description = "A page of servers, by name", body = Page<Shown>)))]
pub(crate) async fn list_tools(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<RowsQuery>,
) -> Answer<Json<Page<Shown>>> {
    list(
        &plane,
        &caller,
        query,
        (KIND, &plane.access().tools),
        |node, name, row| {
            let (mut shown, changed) = (
                shape(name, row, None),
                node.external.changed_tools(name, row),
            );
            for tool in shown
                .tools
                .iter_mut()
                .filter(|tool| changed.contains(&tool.name))
            {
                "changed".clone_into(&mut tool.state);
            }
            shown
        },
    )
    .await
}

/// Shows a server with the tools that it lists now. Only a caller who may `execute` it makes the node ask it.
#[utoipa::path(get, path = paths::TOOL, tag = "tools",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("tool" = String, Path, description = "Name of the server of tools")),
    responses((status = 200, description = "The server", body = Shown)))]
pub(crate) async fn get_tool(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    _none: NoQuery,
) -> Answer<Json<Shown>> {
    let (node, access) = (
        plane
            .permit(&caller, PolicyAction::Read, resource(KIND, &name))
            .await?,
        plane.access(),
    );
    let row = found(&access.tools, KIND, &name)?;
    let listed = if plane.may(
        &caller,
        &RequestedAction::new(PolicyAction::Execute, resource(KIND, &name)),
    ) {
        inspect(&node, &caller, &access, &name, row)
            .await
            .map_err(|failure| failure.reason)
    } else {
        Err("the server was not asked: that needs the action `execute`".to_owned())
    };
    let shown = shape(&name, row, listed.as_ref().ok());
    Ok(Json(Shown {
        problem: listed.err(),
        ..shown
    }))
}

/// The server and the secret of a request, if the caller may use them together.
async fn parsed(
    plane: &HandlerContext,
    caller: &Caller,
    address: &Address,
    new: NewToolServer,
) -> Answer<(ToolServer, Option<Name>, RequestHeaders)> {
    let access = plane.access();
    let before = access.tools.get(address).filter(|_| new.url.is_some());
    let headers = request_headers(
        new.headers,
        new.secret_header,
        before.map(|row| &row.headers),
    )?;
    if new.command.is_some() && headers != RequestHeaders::default() {
        return Err(Failure::invalid("a command takes no headers"));
    }
    let secret: Option<Name> = match new.secret.as_deref() {
        None => access.tools.get(address).and_then(|row| row.secret.clone()),
        Some("") => None,
        Some(text) => Some(name("secret", text)?),
    };
    let usable = match &secret {
        Some(secret) => {
            Some(usable_secret(plane, caller, &access, (&address.tenant, secret)).await?)
        }
        None => None,
    };
    let server = match (new.url, new.command) {
        (Some(url), None) => {
            let to = server(plane, caller, &address.tenant, &url).await?;
            usable.iter().try_for_each(|(name, row)| {
                check_bound(
                    (name, row),
                    to.origin(),
                    headers.secret_header("authorization"),
                )
            })?;
            ToolServer::Url(to.url().to_string())
        }
        (None, Some(entry)) => {
            let remedy = "name an entry of `tools.commands` in the node's configuration file: the API cannot define commands";
            let entry: Name = name("command", &entry).map_err(|failure| failure.remedy(remedy))?;
            if let Some((name, _)) =
                usable.filter(|(_, row)| !row.binding.commands.contains(&entry))
            {
                return Err(Failure::invalid(format!(
                    "secret `{name}` is not bound to the command `{entry}`"
                ))
                .remedy("a secret gets its commands only together with its value: set it again")
                .command(format!(
                    "caxton secret set {name} --stdin --command {entry}"
                )));
            }
            ToolServer::Command(entry)
        }
        _ => return Err(Failure::invalid("give either `url` or `command`")),
    };
    Ok((server, secret, headers))
}

/// Adds a server of tools, and approves the descriptions that it has now.
///
/// Adding the same server again approves nothing. A command is an entry of the node's configuration file; the API cannot define one.
#[utoipa::path(put, path = paths::TOOL, tag = "tools", request_body = NewToolServer,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("tool" = String, Path, description = "Name of the server of tools"), DryRunQuery),
    responses((status = 200, description = "The server", body = Shown),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_tool(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewToolServer>,
) -> Answer<Outcome<Json<Shown>>> {
    let access = plane.access();
    let before = access.tools.get(&name);
    let (node, event) = permit_write(&plane, &caller, (KIND, &name), before.is_some()).await?;
    let (server, secret, headers) = parsed(&plane, &caller, &name, new).await?;
    let mut row = ToolRow {
        server,
        secret,
        headers,
        approved: BTreeMap::new(),
        changed: change_record(&node, None)?,
    };
    let listing = inspect(&node, &caller, &access, &name, &row)
        .await
        .map_err(|failure| of_server(&failure))?;
    row.approved = before
        .filter(|before| before.server == row.server)
        .map_or_else(|| digests(&listing), |before| before.approved.clone());
    let server = match &row.server {
        // The rest of a URL can contain a key.
        ToolServer::Url(url) => Destination::parse(url)
            .map_err(|failure| of_server(&failure))?
            .origin()
            .to_string(),
        ToolServer::Command(entry) => format!("command `{entry}`"),
    };
    let (effect, shown) = (
        format!(
            "sets the server of tools {name} to {server}, with {} and {}",
            counted(row.approved.len(), "tool"),
            secret_words(row.secret.as_ref())
        ),
        shape(&name, &row, Some(&listing)),
    );
    node.change_row(
        &caller,
        (event, effect),
        dry_run,
        |access| access.set_tool(&name, row),
        |_| Ok(Json(shown)),
    )
    .await
}

/// Approves the descriptions that a server has now, if they are still those that were shown.
#[utoipa::path(post, path = paths::TOOL_APPROVE, tag = "tools", request_body = ToolApproval,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("tool" = String, Path, description = "Name of the server of tools"), DryRunQuery),
    responses((status = 200, description = "The server", body = Shown),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn approve_tool(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(approval): JsonBody<ToolApproval>,
) -> Answer<Outcome<Json<Shown>>> {
    let (node, access) = (
        plane
            .permit(&caller, PolicyAction::Configure, resource(KIND, &name))
            .await?,
        plane.access(),
    );
    let before = found(&access.tools, KIND, &name)?;
    let listing = inspect(&node, &caller, &access, &name, before)
        .await
        .map_err(|failure| of_server(&failure))?;
    if approval.digest != digest(&listing) {
        return Err(Failure::new(
            codes::CONFLICT,
            "the server has changed its descriptions again",
        )
        .command(format!("caxton tool show {name}")));
    }
    let mut row = ToolRow {
        approved: digests(&listing),
        ..before.clone()
    };
    let changed = row
        .approved
        .iter()
        .filter(|(tool, digest)| before.approved.get(*tool) != Some(digest));
    let changed: Vec<&str> = changed.map(|(tool, _)| tool.as_str()).collect();
    let effect = format!(
        "approves the descriptions of {name}, with the new or changed tools [{}]",
        changed.join(", ")
    );
    if row != *before {
        row.changed = change_record(&node, None)?;
    }
    let shown = shape(&name, &row, Some(&listing));
    let change = |access: &mut Access| {
        if access.tools.get(&name) != Some(before) {
            return Err(ChangeError::Changed {
                kind: KIND.as_str(),
                name: name.to_string(),
            });
        }
        access.set_tool(&name, row)
    };
    node.change_row(
        &caller,
        (EventType::ResourceUpdated, effect),
        dry_run,
        change,
        |_| Ok(Json(shown)),
    )
    .await
}

/// Deletes a server of tools.
#[utoipa::path(delete, path = paths::TOOL, tag = "tools",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("tool" = String, Path, description = "Name of the server of tools"), DryRunQuery),
    responses((status = 204, description = "The server of tools was deleted"),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn delete_tool(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    delete(&plane, &caller, (KIND, &name), dry_run, |access| {
        &mut access.tools
    })
    .await
}
