//! Servers of tools: add, list, show and delete, and the approval of their descriptions.
//!
//! A description is an instruction for the models that read it. So agents get only those that an operator has approved, and the
//! document keeps their digests.

use std::collections::BTreeMap;

use axum::Json;
use caxton_access::state::{Access, OAuthClient, RequestHeaders, ToolRow, ToolServer};
use caxton_api::{
    codes,
    types::{self, NewToolServer, Page, Tool, ToolApproval, ToolServer as Shown, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, Digest, ExternalKind, Name, PolicyAction};
use caxton_egress::{CallFailure, Destination, FailureKind};
use caxton_runtime::external::Listing;

use super::rows::{
    check_bound, delete, found, list, of_server, permit_write, refuse_changed, request_headers,
    resource, secret_words, server, usable_secret,
};
use crate::{
    access::change_record,
    call::Call,
    convert::rfc3339_ms,
    extract::{Caller, name},
    permit::{HandlerContext, Permitted, RequestedAction},
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Tool;
/// Of the id and of the scopes of an OAuth client, which every node keeps in memory.
const OAUTH_TEXT_BYTES_MAX: usize = 1_024;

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
        oauth: row.oauth.clone().map(
            |OAuthClient {
                 token_url,
                 client_id,
                 scope,
             }| types::OAuthClient {
                token_url,
                client_id,
                scope,
            },
        ),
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
    call: &Call,
    node: &Permitted,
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
        // A row that is being set has just been permitted to use the present secret.
        let used = if access.tools.get(name) == Some(row) {
            access.secret_of(KIND, name, &address.agent)
        } else {
            access.secrets.get(address)
        };
        secret = Some((address, used.ok_or_else(deleted)?));
        call.record(
            EventType::ResourceRead,
            &format!("lists the tools with secret {address}"),
        )
        .await;
    }
    Box::pin(node.external.inspect(&name.tenant, row, secret)).await
}

pub(crate) async fn list_tools(call: &Call) -> Answer<Json<Page<Shown>>> {
    list(
        call,
        (KIND, &call.context.access().tools),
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
}

pub(crate) async fn get_tool(call: &Call) -> Answer<Json<Shown>> {
    let (context, caller) = (&call.context, &call.caller);
    let (node, name, access) = (call.node()?, call.address("tool")?, context.access());
    let row = found(&access.tools, KIND, &name)?;
    let listed = if context.may(
        caller,
        &RequestedAction::new(PolicyAction::Execute, resource(KIND, &name)),
    ) {
        inspect(call, node, &access, &name, row)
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
    context: &HandlerContext,
    caller: &Caller,
    address: &Address,
    new: NewToolServer,
) -> Answer<(
    ToolServer,
    Option<Name>,
    RequestHeaders,
    Option<OAuthClient>,
)> {
    let access = context.access();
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
            Some(usable_secret(context, caller, &access, (&address.tenant, secret)).await?)
        }
        None => None,
    };
    let oauth = match new.oauth {
        Some(oauth) => Some(oauth_client(oauth)?),
        None => before
            .and_then(|row| row.oauth.clone())
            .filter(|_| new.secret.is_none()),
    };
    if let Some(oauth) = &oauth {
        let usable = usable
            .as_ref()
            .filter(|_| new.url.is_some() && headers.of_secret.is_none());
        let (name, row) = usable.ok_or_else(|| {
            Failure::invalid("`oauth` needs `url` and `secret`, and no `secret_header`")
        })?;
        let to = server(context, caller, &address.tenant, &oauth.token_url).await?;
        check_bound((name, row), to.origin(), "authorization")
            .map_err(|failure| failure.finding("with OAuth the secret needs both hosts: that of the tools and that of the token endpoint".to_owned()))?;
    }
    let server = match (new.url, new.command) {
        (Some(url), None) => {
            let to = server(context, caller, &address.tenant, &url).await?;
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
    Ok((server, secret, headers, oauth))
}

fn oauth_client(
    types::OAuthClient {
        token_url,
        client_id,
        scope,
    }: types::OAuthClient,
) -> Answer<OAuthClient> {
    let is_valid = |text: &String| {
        (1..=OAUTH_TEXT_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
    };
    if !scope.iter().chain([&client_id]).all(is_valid) {
        return Err(Failure::invalid(format!(
            "`client_id` and `scope` must have 1 to {OAUTH_TEXT_BYTES_MAX} ASCII characters"
        )));
    }
    Ok(OAuthClient {
        token_url,
        client_id,
        scope,
    })
}

pub(crate) async fn set_tool(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (name, new): (_, NewToolServer) = (call.address("tool")?, call.body()?);
    let access = context.access();
    let before = access.tools.get(&name);
    let (node, event) = permit_write(call, (KIND, &name), before.is_some()).await?;
    let (server, secret, headers, oauth) = parsed(context, caller, &name, new).await?;
    let mut row = ToolRow {
        server,
        secret,
        headers,
        oauth,
        approved: BTreeMap::new(),
        changed: change_record(node, None)?,
    };
    let listing = inspect(call, node, &access, &name, &row)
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
    let before = before.cloned();
    let edit = Edit::new(effect, move |access| {
        refuse_changed((KIND, &name), &access.tools, before.as_ref())?;
        access.set_tool(&name, row)
    });
    Ok(edit.event(event).respond(|| Ok(Json(shown))))
}

pub(crate) async fn approve_tool(call: &Call) -> Answer<Plan<'_>> {
    let (node, name, approval): (_, _, ToolApproval) =
        (call.node()?, call.address("tool")?, call.body()?);
    let access = call.context.access();
    let before = found(&access.tools, KIND, &name)?;
    let listing = inspect(call, node, &access, &name, before)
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
        row.changed = change_record(node, None)?;
    }
    let shown = shape(&name, &row, Some(&listing));
    let before = before.clone();
    let change = move |access: &mut Access| {
        refuse_changed((KIND, &name), &access.tools, Some(&before))?;
        access.set_tool(&name, row)
    };
    Ok(Edit::new(effect, change).respond(|| Ok(Json(shown))))
}

pub(crate) async fn delete_tool(call: &Call) -> Answer<Plan<'_>> {
    delete(call, KIND, |access| &mut access.tools)
}
