//! Databases of agents: add, list, show and delete.

use axum::Json;
use caxton_access::state::{Access, DatabaseRow};
use caxton_api::types::{self, Database, NewDatabase, Page, counted};
use caxton_audit::EventType;
use caxton_capabilities::{Address, ExternalKind, Name, PolicyAction};
use caxton_databases::{Location, NamedStatement, Parameter, Settings};
use caxton_egress::{CallFailure, FailureKind};

use super::rows::{
    delete, found, list, of_server, permit_write, refuse_changed, resource, secret_words,
    usable_secret,
};
use crate::{
    access::change_record,
    call::Call,
    convert::rfc3339_ms,
    extract::name,
    permit::Permitted,
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Database;

fn listed(name: &Address, row: &DatabaseRow) -> Database {
    let settings = &row.settings;
    Database {
        name: name.to_string(),
        engine: settings.url.engine.as_str().to_owned(),
        url: settings.url.to_string(),
        secret: row.secret.as_ref().map(ToString::to_string),
        read_only: settings.read_only,
        statement_names: settings.statements.keys().cloned().collect(),
        commands: settings.commands.iter().cloned().collect(),
        rows_max: settings.rows_max,
        timeout_ms: settings.timeout_ms,
        connections_max: settings.connections_max,
        keep_results_s: settings.keep_results_s,
        changed_at: rfc3339_ms(row.changed.at_ms),
        changed_by: row.changed.by.clone(),
        ..Database::default()
    }
}

fn shown(name: &Address, row: &DatabaseRow, problem: Option<String>) -> Database {
    let statement = |(name, statement): (&String, &NamedStatement)| {
        let shown = types::NamedStatement {
            description: statement.description.clone(),
            sql: statement.sql.clone(),
            parameters: statement
                .parameters
                .iter()
                .map(|one| one.name.clone())
                .collect(),
        };
        (name.clone(), shown)
    };
    Database {
        statements: row.settings.statements.iter().map(statement).collect(),
        problem,
        ..listed(name, row)
    }
}

/// Logs in to the server. The use of its secret is audited.
async fn inspect(
    call: &Call,
    node: &Permitted,
    access: &Access,
    name: &Address,
    row: &DatabaseRow,
    may_write: bool,
) -> Result<(Settings, Option<String>), CallFailure> {
    let address = row
        .secret
        .clone()
        .map(|secret| Address::new(name.tenant.clone(), secret));
    let mut secret = None;
    if let Some(address) = &address {
        let deleted = || FailureKind::NotFound.because(format!("secret `{address}` was deleted"));
        // A row that is being set has just been permitted to use the present secret.
        let used = if access.databases.get(name) == Some(row) {
            access.secret_of(KIND, name, &address.agent)
        } else {
            access.secrets.get(address)
        };
        secret = Some((address, used.ok_or_else(deleted)?));
        call.record(
            EventType::ResourceRead,
            &format!("logs in with secret {address}"),
        )
        .await;
    }
    let settings = Settings {
        read_only: row.settings.read_only || !may_write,
        ..row.settings.clone()
    };
    Box::pin(
        node.external
            .inspect_database(&name.tenant, settings, secret),
    )
    .await
}

pub(crate) async fn list_databases(call: &Call) -> Answer<Json<Page<Database>>> {
    list(
        call,
        (KIND, &call.context.access().databases),
        |_, name, row| listed(name, row),
    )
}

pub(crate) async fn get_database(call: &Call) -> Answer<Json<Database>> {
    let (node, name, access) = (
        call.node()?,
        call.address("database")?,
        call.context.access(),
    );
    let row = found(&access.databases, KIND, &name)?;
    let problem = if call
        .context
        .may_on(&call.caller, PolicyAction::Execute, resource(KIND, &name))
    {
        let inspected = inspect(call, node, &access, &name, row, true).await;
        inspected.map_or_else(|failure| Some(failure.reason), |(_, obstacle)| obstacle)
    } else {
        Some("the server was not asked: that needs the action `execute`".to_owned())
    };
    Ok(Json(shown(&name, row, problem)))
}

fn changed(before: Option<&Settings>, new: NewDatabase) -> Result<Settings, String> {
    let url: Option<Location> = new.url.map(|url| url.parse()).transpose()?;
    let mut settings = match (before.cloned(), url) {
        (Some(before), Some(url)) if before.url.engine == url.engine => Settings { url, ..before },
        (_, Some(url)) => Settings::new(url),
        (Some(before), None) => before,
        (None, None) => return Err("a new database needs a URL".to_owned()),
    };
    if let Some(statements) = new.statements {
        let statement = |(
            name,
            types::NamedStatement {
                description,
                sql,
                parameters,
            },
        )| {
            // The server infers the types.
            let parameters = parameters.into_iter().map(|name| Parameter {
                name,
                type_name: String::new(),
            });
            (
                name,
                NamedStatement {
                    description,
                    sql,
                    parameters: parameters.collect(),
                },
            )
        };
        settings.statements = statements.into_iter().map(statement).collect();
    }
    if let Some(commands) = new.commands {
        settings.commands = commands
            .iter()
            .map(|name| name.trim().to_ascii_uppercase())
            .collect();
    }
    settings.read_only = new.read_only.unwrap_or(settings.read_only);
    settings.rows_max = new.rows_max.unwrap_or(settings.rows_max);
    settings.timeout_ms = new.timeout_ms.unwrap_or(settings.timeout_ms);
    settings.connections_max = new.connections_max.unwrap_or(settings.connections_max);
    settings.keep_results_s = new.keep_results_s.unwrap_or(settings.keep_results_s);
    settings.check().map(|()| settings)
}

pub(crate) async fn set_database(call: &Call) -> Answer<Plan<'_>> {
    let (address, mut new): (_, NewDatabase) = (call.address("database")?, call.body()?);
    let access = call.context.access();
    let before = access.databases.get(&address);
    let (node, event) = permit_write(call, (KIND, &address), before.is_some()).await?;
    let secret: Option<Name> = match new.secret.take().as_deref() {
        None => before.and_then(|row| row.secret.clone()),
        Some("") => None,
        Some(text) => Some(name("secret", text)?),
    };
    let settings = changed(before.map(|row| &row.settings), new).map_err(Failure::invalid)?;
    let server = settings.url.server();
    if let Some(secret) = &secret {
        let (secret, row) = usable_secret(
            &call.context,
            &call.caller,
            &access,
            (&address.tenant, secret),
        )
        .await?;
        if !row.binding.databases.contains(&server) {
            return Err(
                Failure::invalid(format!("secret `{secret}` is not bound to `{server}`"))
                    .remedy(
                        "set the secret again, with this server: a binding also says whether it has TLS",
                    )
                    .command(format!(
                        "caxton secret set {secret} --stdin --database '{server}'"
                    )),
            );
        }
    }
    let mut row = DatabaseRow {
        settings,
        secret,
        changed: change_record(node, None)?,
    };
    // A dry run creates no table.
    let inspected = inspect(call, node, &access, &address, &row, !call.is_dry_run).await;
    let (inspected, obstacle) = inspected.map_err(|failure| {
        of_server(&failure).remedy(if failure.kind == FailureKind::Invalid {
            "correct the statement or the database, as the reason says"
        } else {
            "check the server, the URL, the secret, and the settings `egress` of the node that leads"
        })
    })?;
    row.settings.statements = inspected.statements;
    let effect = format!(
        "sets the {}database {address} to {}, with {} and {}",
        if row.settings.read_only {
            "read-only "
        } else {
            ""
        },
        row.settings.url,
        counted(row.settings.statements.len(), "named statement"),
        secret_words(row.secret.as_ref())
    );
    let shown = shown(&address, &row, obstacle);
    let before = before.cloned();
    let edit = Edit::new(effect, move |access| {
        refuse_changed((KIND, &address), &access.databases, before.as_ref())?;
        access.set_database(&address, row)
    });
    Ok(edit.event(event).respond(|| Ok(Json(shown))))
}

pub(crate) async fn delete_database(call: &Call) -> Answer<Plan<'_>> {
    delete(call, KIND, |access| &mut access.databases)
}
