//! `caxton tenant …`: tenants, their quotas, and blocking and deleting them.

use std::{collections::BTreeMap, time::Duration};

use caxton_api::{
    codes, paths,
    resources::TENANT,
    types::{DryRun, Tenant, TenantSpec},
};
use reqwest::Method;
use serde_json::{Value, json};

use super::{App, agent::outcome, confirm::Question, plain, report_done};
use crate::{
    args::{GroupRole, QuotaFlags, TenantCommand},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    render::{document, shapes},
    values::sanitize,
};

/// How often, and how long, the command looks whether a tenant is gone.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOOKS_MAX: usize = 120;
/// After this many, it says what the deletion waits for.
const LOOKS_SILENT: usize = 5;

pub(super) async fn run(app: &App, command: TenantCommand) -> Result<Exit, CliError> {
    let client = app.client()?;
    match command {
        TenantCommand::Create { name, quota } => create(app, &client, &name, &quota).await?,
        TenantCommand::Quota { name, quota, none } => {
            bound(app, &client, &name, &quota, none).await?;
        }
        TenantCommand::Grant(role) => set_role(app, &client, &role, Method::PUT, "has").await?,
        TenantCommand::Revoke(role) => {
            set_role(app, &client, &role, Method::DELETE, "no longer has").await?
        }
        TenantCommand::Delete { name, yes } => delete(app, &client, &name, yes).await?,
        TenantCommand::Block { name, undo, yes } => {
            block(app, &client, &name, undo, yes).await?;
        }
    }
    Ok(Exit::Ok)
}

async fn set_role(
    app: &App,
    client: &Client,
    args: &GroupRole,
    method: Method,
    done: &str,
) -> Result<(), CliError> {
    let GroupRole { name, group, role } = args;
    let request = Request::new(
        method,
        paths::fill(paths::TENANT_ROLE, &[name, role, group]),
    );
    let answer = client.call_or_empty(request).await?;
    outcome(
        app,
        &answer,
        &sanitize(
            &format!("group {group} {done} the role {role}@{name}"),
            false,
        ),
    )
}

async fn look(client: &Client, name: &str) -> Result<Tenant, CliError> {
    let path = paths::fill(paths::TENANT, &[name]);
    client.call(Request::get(path)).await
}

/// Begins the deletion, and waits until it has ended.
async fn delete(app: &App, client: &Client, name: &str, yes: bool) -> Result<(), CliError> {
    let effect =
        format!("deletes tenant {name} with its agents, messages, dead letters and secrets");
    let request = Request::new(Method::DELETE, paths::fill(paths::TENANT, &[name]));
    Question {
        effect: &effect,
        answer: name,
        yes,
    }
    .send(app, client, request)
    .await?;
    let mut spinner = Some(app.terminal.spinner("erasing its data"));
    let mut waiting_for = None;
    for looks in 0..LOOKS_MAX {
        tokio::time::sleep(LOOK_EVERY).await;
        match look(client, name).await {
            Ok(tenant) if tenant.state == "deleting" => {
                if looks >= LOOKS_SILENT
                    && tenant.waiting_for != waiting_for
                    && let Some(cause) = tenant.waiting_for
                {
                    drop(spinner.take());
                    app.terminal
                        .hint(&format!("  waiting for {}", sanitize(&cause, false)));
                    waiting_for = Some(cause);
                }
            }
            Err(error) if error.exit != Exit::NotFound => return Err(error),
            Ok(_) | Err(_) => {
                drop(spinner);
                let document = json!({ "name": name, "state": "deleted" });
                return app.terminal.item_as(&shapes::OUTCOME, &document, |_| {
                    format!("✓ tenant {name} deleted\n")
                });
            }
        }
    }
    let what = format!("tenant {name} is not erased yet, and its deletion continues");
    let why = waiting_for.map_or_else(
        || "the log of the node that leads has the cause".to_owned(),
        |cause| format!("the deletion waits for {cause}"),
    );
    Err(
        CliError::new(&crate::explain::NO_ANSWER, Exit::TimedOut, what)
            .why(why)
            .command(format!("caxton tenant show {name}")),
    )
}

async fn put(client: &Client, name: &str, spec: &TenantSpec) -> Result<Value, CliError> {
    let path = paths::fill(paths::TENANT, &[name]);
    let request = Request::new(Method::PUT, path).json(spec)?;
    client.call_or_empty(request).await
}

/// Creates a tenant. The `PUT` of the API also changes existing tenants, so this checks first that there is none.
async fn create(
    app: &App,
    client: &Client,
    name: &str,
    quota: &QuotaFlags,
) -> Result<(), CliError> {
    let wanted = limits(quota);
    match look(client, name).await {
        // The node refuses that, with the reason.
        Ok(there) if there.state == "deleting" => {}
        Ok(there) if there.quota == wanted => {
            if app.global.is_dry_run {
                return app.terminal.dry_run(&DryRun::unchanged(&format!(
                    "tenant {name} exists with this quota"
                )));
            }
            return report_done(
                app,
                &shapes::TENANT,
                &document::value(&there)?,
                &format!("tenant {name} unchanged"),
            );
        }
        Ok(_there) => {
            let what = format!("tenant `{name}` already exists, with another quota");
            return Err(CliError::new(&codes::CONFLICT, Exit::Conflict, what)
                .command(format!("caxton tenant quota {name}")));
        }
        Err(error) if error.exit == Exit::NotFound => {}
        Err(error) => return Err(error),
    }
    let answer = put(client, name, &spec(wanted, true)).await?;
    report_done(
        app,
        &shapes::TENANT,
        &answer,
        &format!("tenant {name} created"),
    )
}

async fn bound(
    app: &App,
    client: &Client,
    name: &str,
    quota: &QuotaFlags,
    none: bool,
) -> Result<(), CliError> {
    let mut tenant = plain::get::<Tenant>(client, &TENANT, name).await?;
    let limits = limits(quota);
    if none || !limits.is_empty() {
        put(client, name, &spec(limits, none)).await?;
        tenant = look(client, name).await?;
    }
    let unbounded = tenant.quota.is_empty();
    let shown = json!({ "name": tenant.name, "quota": tenant.quota, "usage": tenant.usage });
    app.terminal.item(&shapes::TENANT_QUOTA, &shown)?;
    if unbounded {
        app.terminal.hint("  no quota: limited only by the node");
    }
    Ok(())
}

/// The values of the flags, with their names in the API.
fn given(quota: &QuotaFlags) -> [(&'static str, Option<u64>); 7] {
    [
        ("agents", quota.agents),
        ("memory_bytes", quota.memory),
        ("in_flight_bytes", quota.in_flight),
        ("storage_bytes", quota.storage),
        ("messages_per_s", quota.messages),
        ("cpu_ms_per_s", quota.cpu),
        ("secret_bytes", quota.secret_bytes),
    ]
}

/// The limits that the flags name.
fn limits(quota: &QuotaFlags) -> BTreeMap<String, u64> {
    let given = given(quota).into_iter();
    given
        .filter_map(|(name, most)| Some((name.to_owned(), most?)))
        .collect()
}

/// The request that sets these limits. The node keeps the others, unless these are to be the only ones.
fn spec(change: BTreeMap<String, u64>, removes_others: bool) -> TenantSpec {
    let quota = removes_others.then(BTreeMap::new);
    TenantSpec { quota, change }
}

async fn block(
    app: &App,
    client: &Client,
    name: &str,
    undo: bool,
    yes: bool,
) -> Result<(), CliError> {
    let (method, said) = if undo {
        (Method::DELETE, "unblocked")
    } else {
        (
            Method::POST,
            "blocked: its agents neither run, send nor receive",
        )
    };
    let request = Request::new(method, paths::fill(paths::TENANT_BLOCK, &[name]));
    let effect = format!("stops tenant {name}: its agents neither run, send nor receive");
    let question = Question {
        effect: &effect,
        answer: name,
        yes: yes || undo,
    };
    match question.send(app, client, request).await {
        Ok(answer) => report_done(
            app,
            &shapes::TENANT,
            &answer,
            &format!("tenant {name} {said}"),
        ),
        Err(error) => Err(plain::suggest(client, &TENANT, name, error).await),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown name would have no effect.
    #[test]
    fn quota_flags_match_names_of_the_api() {
        let api = include_str!("../../../node/api/src/types/access.rs");
        for (name, _) in given(&QuotaFlags::default()) {
            assert!(api.contains(&format!("`{name}`")), "{name}");
        }
    }
}
