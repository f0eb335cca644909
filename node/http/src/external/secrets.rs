//! Secrets: set, list, rotate and delete. No response has a value.
//!
//! SECURITY: a binding is set only together with its value, so an operator cannot redirect a secret without knowing it.

use std::collections::BTreeSet;

use axum::{
    Json,
    http::{HeaderName, StatusCode},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_access::state::{Access, AwsSource, Binding, PreviousValue, SecretRow};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    codes,
    types::{NewSecret, Page, Secret, SecretRotation, SecretText},
};
use caxton_capabilities::{
    Address, Classification, ExternalKind, PolicyAction, WebOrigin, hex::hex,
};
use caxton_egress::SecretValue;
use caxton_runtime::external::{VALUE_BYTES_MAX, ValueError};
use zeroize::Zeroizing;

use super::rows::{found, list, missing, permit_write, resource};
use crate::{
    access::{change_record, names::agent_id},
    app::App,
    call::Call,
    convert::rfc3339_ms,
    extract::{name, shown},
    plan::{Done, Edit, Plan},
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Secret;
/// The headers in which APIs take credentials. Servers store and return others.
const HEADERS: [&str; 3] = ["authorization", "api-key", "x-api-key"];
/// Hosts, headers and commands of one secret, each.
const BOUND_MAX: usize = 32;
const GRACE_S: u64 = 86_400;
const GRACE_S_MAX: u64 = 30 * GRACE_S;

pub(super) fn shape(node: &App, access: &Access, name: &Address, row: &SecretRow) -> Secret {
    let now_ms = unix_ms(node.environment.now());
    let previous = row
        .previous
        .as_ref()
        .filter(|previous| previous.until_ms > now_ms);
    let aws_failure = node.external.aws_failure(name, row);
    // The grants of deleted agents are kept only for a restore.
    let is_valid = |grantee: &&String| {
        grantee.parse().ok().is_none_or(|grantee| {
            let agent = Address::new(name.tenant.clone(), grantee);
            access.is_granted(name, &agent.agent, agent_id(node, &agent))
        })
    };
    Secret {
        name: name.to_string(),
        classification: row.classification.to_string(),
        source: if row.sealed.is_some() {
            "stored"
        } else if row.aws.is_some() {
            "aws"
        } else {
            "directory"
        }
        .to_owned(),
        aws_id: row.aws.as_ref().map(|aws| aws.id.clone()),
        aws_field: row.aws.as_ref().and_then(|aws| aws.field.clone()),
        aws_failure: aws_failure.as_ref().map(|(failure, _)| failure.to_string()),
        state: if node.external.is_locked(row) {
            "locked"
        } else if node.external.is_missing(name, row) {
            "missing"
        } else if aws_failure.is_some() {
            "stale"
        } else if node.external.is_value_due(row) {
            "due"
        } else {
            "current"
        }
        .to_owned(),
        version: row.version,
        hosts: row.binding.hosts.iter().map(ToString::to_string).collect(),
        headers: row.binding.headers.iter().cloned().collect(),
        body: row.binding.body,
        commands: row
            .binding
            .commands
            .iter()
            .map(ToString::to_string)
            .collect(),
        databases: row.binding.databases.iter().cloned().collect(),
        agents: row.agents.iter().filter(is_valid).cloned().collect(),
        used_by: access.users_of(name),
        set_at: rfc3339_ms(row.set.at_ms),
        set_by: row.set.by.clone(),
        previous_until: previous.map(|previous| rfc3339_ms(previous.until_ms)),
        key: row.sealed.as_ref().map(|sealed| sealed.kek.clone()),
        sealed_at: row
            .sealed
            .as_ref()
            .map(|sealed| rfc3339_ms(sealed.sealed_ms)),
    }
}

/// The secret in the path, as it is now.
pub(super) fn current(call: &Call) -> Answer<Json<Secret>> {
    let (access, name) = (call.context.access(), call.address("secret")?);
    let row = found(&access.secrets, KIND, &name)?;
    Ok(Json(shape(call.node()?, &access, &name, row)))
}

pub(crate) async fn list_secrets(call: &Call) -> Answer<Json<Page<Secret>>> {
    let access = call.context.access();
    list(call, (KIND, &access.secrets), |node, name, row| {
        shape(node, &access, name, row)
    })
}

pub(crate) async fn get_secret(call: &Call) -> Answer<Json<Secret>> {
    current(call)
}

fn value(
    text: Option<SecretText>,
    encoded: Option<SecretText>,
) -> Answer<Option<Zeroizing<Vec<u8>>>> {
    match (text, encoded.map(|encoded| Zeroizing::new(encoded.0))) {
        (Some(text), None) => Ok(Some(text.0.into_bytes().into())),
        (None, Some(encoded)) => match STANDARD.decode(&*encoded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            // The error would quote a byte.
            Err(_invalid) => Err(Failure::invalid("`value_base64` is not base 64")),
        },
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Failure::invalid("give either `value` or `value_base64`")),
    }
}

fn check_length(value: &[u8], classification: Classification) -> Answer<()> {
    let detail = match value.len() {
        0 => "the value is empty".to_owned(),
        bytes if bytes > VALUE_BYTES_MAX => format!("a value has at most {VALUE_BYTES_MAX} bytes"),
        _ if value.trim_ascii().len() < SecretValue::MASKED_BYTES_MIN
            && classification != Classification::Public =>
        {
            format!(
                "a value of fewer than {} bytes cannot be masked: only a public secret can be so short",
                SecretValue::MASKED_BYTES_MIN
            )
        }
        _ => return Ok(()),
    };
    Err(Failure::invalid(detail))
}

/// Replaces a list of a binding, if the request has it.
fn replace<T: Ord>(
    own: &mut BTreeSet<T>,
    what: &str,
    texts: Option<Vec<String>>,
    parse: impl Fn(&str) -> Answer<T>,
) -> Answer<()> {
    let Some(texts) = texts else { return Ok(()) };
    if texts.len() > BOUND_MAX {
        return Err(Failure::invalid(format!(
            "{what}: at most {BOUND_MAX} are permitted"
        )));
    }
    *own = texts
        .iter()
        .map(|text| parse(text.trim()))
        .collect::<Answer<_>>()?;
    Ok(())
}

fn host(text: &str) -> Answer<WebOrigin> {
    let invalid = |reason: &dyn std::fmt::Display| {
        Failure::invalid(format!("host `{}`: {reason}", shown(text)))
    };
    let url = if text.contains("://") {
        text.to_owned()
    } else {
        format!("https://{text}")
    };
    let url = url.strip_suffix('/').unwrap_or(&url);
    if url.matches('/').count() > 2 {
        return Err(invalid(
            &"a secret is bound to a whole server; the agent's rights limit the paths",
        ));
    }
    let origin: WebOrigin = url.parse().map_err(|error| invalid(&error))?;
    // SECURITY: anybody can register a name below a top-level domain.
    if origin.is_pattern() && origin.to_string().matches('.').count() < 2 {
        return Err(invalid(
            &"a secret cannot be bound to all hosts; name a domain, as in `*.example.com`",
        ));
    }
    Ok(origin)
}

fn database_server(text: &str) -> Answer<String> {
    let url = text.parse::<caxton_databases::Location>();
    Ok(url
        .map_err(|reason| Failure::invalid(format!("databases: {reason}")))?
        .server())
}

fn header(text: &str) -> Answer<String> {
    let name = text.parse::<HeaderName>().ok().filter(|_| text.len() <= 64);
    name.map(|name| name.to_string())
        .ok_or_else(|| Failure::invalid(format!("`{}` is not the name of a header", shown(text))))
}

fn aws_source(id: Option<String>, field: Option<String>) -> Answer<Option<AwsSource>> {
    let Some(id) = id else {
        return field.map_or(Ok(None), |_| {
            Err(Failure::invalid("`aws_field` needs `from_aws`"))
        });
    };
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"/_+=.@-:!".contains(&byte);
    if !(1..=2_048).contains(&id.len()) || !id.bytes().all(is_part) {
        return Err(Failure::invalid(
            "`from_aws` is not the name or the ARN of a secret",
        ));
    }
    let is_field =
        |field: &String| (1..=256).contains(&field.len()) && !field.contains(char::is_control);
    if !field.iter().all(is_field) {
        return Err(Failure::invalid(
            "`aws_field` must have 1 to 256 bytes, and no control characters",
        ));
    }
    Ok(Some(AwsSource { id, field }))
}

fn unsealable(node: &App, error: &ValueError) -> Failure {
    Failure::new(
        codes::CONFLICT,
        format!(
            "node `{}`, which leads, cannot seal the secret: {error}",
            node.about.name
        ),
    )
    .remedy("give this node the cluster's key, or stop it so that another one leads; only if no node has that key, delete its secrets")
}

pub(crate) async fn set_secret(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (address, new): (_, NewSecret) = (call.address("secret")?, call.body()?);
    let (value, access) = (value(new.value, new.value_base64)?, context.access());
    let aws = aws_source(new.from_aws, new.aws_field)?;
    if [value.is_some(), new.from_directory, aws.is_some()]
        .map(u8::from)
        .iter()
        .sum::<u8>()
        != 1
    {
        return Err(Failure::invalid(
            "give one of `value`, `value_base64`, `from_directory` and `from_aws`",
        ));
    }
    let before = access.secrets.get(&address);
    let (node, event) = permit_write(call, (KIND, &address), before.is_some()).await?;
    if value.is_none() {
        context
            .permit(caller, PolicyAction::SecretRead, resource(KIND, &address))
            .await?;
    }
    let (set, classification) = (
        change_record(node, None)?,
        new.classification.as_deref().map(str::parse).transpose()?,
    );
    let first = || Binding {
        headers: HEADERS.map(str::to_owned).into(),
        ..Binding::default()
    };
    let mut binding = before.map_or_else(first, |row| row.binding.clone());
    replace(&mut binding.hosts, "hosts", new.hosts, host)?;
    replace(&mut binding.headers, "headers", new.headers, header)?;
    replace(&mut binding.commands, "commands", new.commands, |text| {
        name("command", text)
    })?;
    replace(
        &mut binding.databases,
        "databases",
        new.databases,
        database_server,
    )?;
    binding.body = new.body.unwrap_or(binding.body);
    let mut row = SecretRow {
        version: before.map_or(1, |row| row.version + 1),
        classification: classification
            .or(before.map(|row| row.classification))
            .unwrap_or(Classification::Confidential),
        binding,
        agents: before.map(|row| row.agents.clone()).unwrap_or_default(),
        salt: before.map_or_else(
            || hex(&node.environment.bytes::<16>()),
            |row| row.salt.clone(),
        ),
        sealed: None,
        aws,
        previous: None,
        changed_ms: set.at_ms,
        set,
    };
    match value {
        Some(value) => {
            check_length(&value, row.classification)?;
            node.external
                .check_sealing(&address)
                .map_err(|error| unsealable(node, &error))?;
            // Sealing can create the key that encrypts the keys of secrets.
            if !call.is_dry_run {
                let sealed = node.external.seal(&address, &row, value).await;
                row.sealed = Some(sealed.map_err(|error| unsealable(node, &error))?);
            }
        }
        None => {
            let unread = |error| {
                Failure::new(
                    codes::CONFLICT,
                    format!(
                        "node `{}`, which leads, cannot read the secret: {error}",
                        node.about.name
                    ),
                )
                .remedy("correct the value at its source, or the settings `secrets` of that node")
            };
            node.external
                .check_source(&address, &row)
                .await
                .map_err(unread)?;
        }
    }
    let hosts: Vec<String> = row.binding.hosts.iter().map(ToString::to_string).collect();
    let effect = format!(
        "sets version {} of the {} secret {address}, for the hosts [{}]",
        row.version,
        row.classification,
        hosts.join(", ")
    );
    let before = before.cloned();
    let edit = Edit::new(effect, move |access| {
        access.set_secret(&address, before.as_ref(), row)
    });
    Ok(edit.event(event).respond(|| current(call)))
}

pub(crate) async fn rotate_secret(call: &Call) -> Answer<Plan<'_>> {
    let (node, name, new): (_, _, SecretRotation) =
        (call.node()?, call.address("secret")?, call.body()?);
    let (value, grace_s) = (
        value(new.value, new.value_base64)?,
        new.grace_s.unwrap_or(GRACE_S),
    );
    if grace_s > GRACE_S_MAX {
        return Err(Failure::invalid(format!(
            "`grace_s` must be at most {GRACE_S_MAX}, which is 30 days"
        )));
    }
    let before = found(&call.context.access().secrets, KIND, &name)?.clone();
    let Some(sealed) = before.sealed.clone() else {
        let (source, remedy) = match before.aws {
            Some(_) => ("AWS Secrets Manager", "rotate it there"),
            None => ("a directory", "replace its file on each node"),
        };
        let detail = format!("secret `{name}` is read from {source}");
        return Err(Failure::new(codes::CONFLICT, detail).remedy(remedy));
    };
    value
        .iter()
        .try_for_each(|value| check_length(value, before.classification))?;
    let effect = match &value {
        Some(_) => format!(
            "sets version {} of secret {name}; the one before stays valid for {grace_s} s",
            before.version + 1
        ),
        None => format!("gives secret {name} a new data key"),
    };
    node.external
        .check_sealing(&name)
        .map_err(|error| unsealable(node, &error))?;
    Ok(Plan::new(effect.clone(), async move {
        let set = change_record(node, None)?;
        let row = match value {
            Some(value) => node
                .external
                .seal(&name, &before, value)
                .await
                .map(|next| SecretRow {
                    version: before.version + 1,
                    sealed: Some(next),
                    previous: (grace_s > 0).then(|| PreviousValue {
                        sealed,
                        until_ms: set.at_ms + 1_000 * grace_s,
                    }),
                    changed_ms: set.at_ms,
                    set,
                    ..before.clone()
                }),
            None => node.external.resealed(&name, &before).await,
        };
        let row = row.map_err(|error| unsealable(node, &error))?;
        let change = |access: &mut Access| access.set_secret(&name, Some(&before), row);
        call.edit(Edit::new(effect, change)).await?;
        Ok(Done::without_event(current(call)?))
    }))
}

pub(crate) async fn delete_secret(call: &Call) -> Answer<Plan<'_>> {
    let (access, name) = (call.context.access(), call.address("secret")?);
    let agents = found(&access.secrets, KIND, &name)?
        .agents
        .iter()
        .map(|agent| format!("agent {agent}"));
    let users: Vec<String> = agents.chain(access.users_of(&name)).collect();
    let effect = match users.as_slice() {
        [] => format!("deletes secret {name}"),
        users => format!(
            "deletes secret {name}, which is used by {}",
            users.join(", ")
        ),
    };
    let change = move |access: &mut Access| {
        access
            .secrets
            .remove(&name)
            .ok_or_else(|| missing(KIND, &name))
    };
    Ok(Edit::new(effect, change).respond(|| Ok(StatusCode::NO_CONTENT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_one_server_or_a_domain() {
        for (typed, origin) in [
            ("API.example.com", "https://api.example.com"),
            ("https://api.example.com/", "https://api.example.com"),
            ("*.example.com:8443", "https://*.example.com:8443"),
            ("http://127.0.0.1:80", "http://127.0.0.1"),
        ] {
            assert_eq!(host(typed).unwrap().to_string(), origin);
        }
        for typed in ["*", "*.com", "api.example.com/v1", "ftp://example.com", ""] {
            assert!(host(typed).is_err(), "{typed}");
        }
    }
}
