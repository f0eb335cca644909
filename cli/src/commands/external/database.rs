//! `caxton database …`.

use std::{collections::BTreeMap, fmt::Write as _, path::Path};

use caxton_api::{
    paths,
    resources::DATABASE,
    types::{Database, NamedStatement, NewDatabase, counted},
};
use reqwest::Method;

use super::{
    rows::{request, secret_beside},
    statements,
};
use crate::{
    args::{AddDatabase, DatabaseCommand},
    commands::{App, files, plain, watched},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::{millis, sanitize},
};

const FILE_BYTES_MAX: usize = 1 << 20;

pub(in crate::commands) async fn run(
    app: &App,
    command: DatabaseCommand,
) -> Result<Exit, CliError> {
    match command {
        DatabaseCommand::Add(args) => add(app, *args).await,
        DatabaseCommand::Show { name, watching } => {
            let client = app.client()?;
            let name = plain::name_in_tenant(&client, &DATABASE, &name)?;
            watched(app, watching, async |app| {
                let database: Database = plain::call(
                    &client,
                    &DATABASE,
                    &name,
                    request(Method::GET, paths::DATABASE, &name),
                )
                .await?;
                app.terminal
                    .item_as(&shapes::DATABASE, &database, |_| described(&database))
            })
            .await
        }
    }
}

fn read_statements(path: &Path) -> Result<BTreeMap<String, NamedStatement>, CliError> {
    let parsed = statements::parse(&files::read_text(path, FILE_BYTES_MAX)?);
    parsed.map_err(|reason| {
        CliError::new(
            &explain::USAGE,
            Exit::Usage,
            format!("{}: {reason}", path.display()),
        )
    })
}

async fn add(app: &App, args: AddDatabase) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &DATABASE, &args.name)?;
    let new = NewDatabase {
        url: args.url,
        secret: secret_beside(&name, args.secret)?,
        read_only: args.read_only,
        statements: args
            .statements
            .as_deref()
            .map(read_statements)
            .transpose()?,
        commands: (!args.commands.is_empty()).then(|| {
            args.commands
                .into_iter()
                .filter(|name| !name.is_empty())
                .collect()
        }),
        rows_max: args.max_rows,
        timeout_ms: args.call_timeout.map(millis),
        connections_max: args.max_connections,
        keep_results_s: args.keep_results.map(|time| time.as_secs()),
    };
    let database: Database = client
        .call(request(Method::PUT, paths::DATABASE, &name).json(&new)?)
        .await?;
    let mut done = format!("✓ database {name} set: {}", database.url);
    if database.read_only {
        done.push_str(", read-only");
    }
    if !database.statements.is_empty() || new.statements.is_some() {
        done.extend([", ", &counted(database.statements.len(), "named statement")]);
    }
    if !database.commands.is_empty() {
        done.extend([", only ", &database.commands.join(" ")]);
    }
    app.terminal.item_as(&shapes::DATABASE, &database, |_| {
        sanitize(&done, false) + "\n"
    })?;
    app.terminal.hint(&match &database.problem {
        Some(problem) => format!("  {}", sanitize(problem, false)),
        None => format!(
            "  to let an agent use it: caxton agent deploy … --right 'database {}'",
            name.agent
        ),
    });
    Ok(Exit::Ok)
}

fn described(database: &Database) -> String {
    let commands = match (database.engine.as_str(), database.commands.join(", ")) {
        ("redis", listed) if listed.is_empty() => "those for data".to_owned(),
        (_, listed) => listed,
    };
    let lines = [
        ("database", database.name.clone()),
        ("url", database.url.clone()),
        ("secret", database.secret.clone().unwrap_or_default()),
        (
            "access",
            if database.read_only {
                "read-only"
            } else {
                "read and write"
            }
            .to_owned(),
        ),
        ("commands", commands),
        (
            "limits",
            format!(
                "{} rows, {} ms, {} connections of each node",
                database.rows_max, database.timeout_ms, database.connections_max
            ),
        ),
        ("results", format!("kept for {} s", database.keep_results_s)),
        (
            "state",
            database
                .problem
                .clone()
                .unwrap_or_else(|| "the node can log in".to_owned()),
        ),
        (
            "changed",
            format!("{} by {}", database.changed_at, database.changed_by),
        ),
    ];
    let mut text = String::new();
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let _infallible = writeln!(text, "{name:<9} {}", sanitize(value, false));
    }
    // In the form of the file, so that it can be edited and added again.
    for (name, statement) in &database.statements {
        let heading = format!("-- name: {name}({})", statement.parameters.join(", "));
        let comments = statement
            .description
            .lines()
            .map(|line| format!("-- {line}"));
        text.push('\n');
        for line in [heading]
            .into_iter()
            .chain(comments)
            .chain(statement.sql.lines().map(str::to_owned))
        {
            let _infallible = writeln!(text, "{}", sanitize(&line, false));
        }
    }
    text
}
