//! `caxton tool …`. Descriptions come from the server, so they are shown whole, and only as text.

use std::{fmt::Write as _, time::Duration};

use caxton_api::{
    paths,
    resources::TOOL_SERVER,
    types::{NewToolServer, OAuthClient, Tool, ToolApproval, ToolServer, counted},
};
use caxton_capabilities::Address;
use reqwest::Method;

use super::{
    request_flags::{self, header_lines},
    rows::{request, secret_beside},
};
use crate::{
    args::ToolCommand,
    client::{Client, Request},
    commands::{App, confirm::Question, plain, watched},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::sanitize,
};

/// The node waits up to 30 s for a server.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(in crate::commands) async fn run(app: &App, command: ToolCommand) -> Result<Exit, CliError> {
    match command {
        ToolCommand::Add {
            name,
            url,
            command,
            secret,
            oauth_client_id,
            oauth_token_url,
            oauth_scope,
            headers,
        } => {
            let client = app.client()?;
            let name = plain::name_in_tenant(&client, &TOOL_SERVER, &name)?;
            let secret = secret_beside(&name, secret)?;
            let request = slow(Method::PUT, paths::TOOL, &name).json(&NewToolServer {
                url,
                command,
                secret,
                headers: request_flags::headers(&headers.headers)?,
                secret_header: headers.secret_header,
                oauth: oauth_client_id
                    .zip(oauth_token_url)
                    .map(|(client_id, token_url)| OAuthClient {
                        token_url,
                        client_id,
                        scope: oauth_scope,
                    }),
            })?;
            let server: ToolServer = client.call(request).await?;
            let done = format!(
                "✓ server {name} added with {}\n",
                counted(usable(&server).count(), "tool")
            );
            app.terminal.item_as(&shapes::TOOL_SERVER, &server, |_| {
                done.clone() + &listed(&server.tools, false)
            })?;
            app.terminal.hint(&format!(
                "  an agent needs the right: caxton agent deploy … --right 'tool {}/*'",
                name.agent
            ));
            hint_approval(app, &server);
            Ok(Exit::Ok)
        }
        ToolCommand::Show { name, watching } => {
            let client = app.client()?;
            let name = plain::name_in_tenant(&client, &TOOL_SERVER, &name)?;
            watched(app, watching, async |app| {
                let server = read(&client, &name).await?;
                app.terminal
                    .item_as(&shapes::TOOL_SERVER, &server, |_| described(&server))?;
                hint_approval(app, &server);
                Ok(())
            })
            .await
        }
        ToolCommand::Approve { name, yes } => approve(app, &name, yes).await,
    }
}

fn slow(method: Method, path: &str, name: &Address) -> Request {
    request(method, path, name).timeout(TIMEOUT)
}

async fn read(client: &Client, name: &Address) -> Result<ToolServer, CliError> {
    plain::call(
        client,
        &TOOL_SERVER,
        name,
        slow(Method::GET, paths::TOOL, name),
    )
    .await
}

fn usable(server: &ToolServer) -> impl Iterator<Item = &Tool> {
    server.tools.iter().filter(|tool| tool.problem.is_none())
}

fn unapproved(server: &ToolServer) -> Vec<Tool> {
    usable(server)
        .filter(|tool| tool.state != "approved")
        .cloned()
        .collect()
}

fn hint_approval(app: &App, server: &ToolServer) {
    if !unapproved(server).is_empty() {
        app.terminal.hint(&sanitize(
            &format!(
                "  agents cannot use new and changed tools until: caxton tool approve {}",
                server.name
            ),
            false,
        ));
    }
}

/// Characters that a terminal would not show are escaped: a model reads them.
fn visible(text: &str) -> String {
    let is_shown = |letter: char| letter.is_ascii() || letter.escape_debug().len() == 1;
    let escaped = text.chars().map(|letter| {
        if is_shown(letter) {
            letter.to_string()
        } else {
            letter.escape_unicode().to_string()
        }
    });
    sanitize(&escaped.collect::<String>(), true)
}

fn listed(tools: &[Tool], has_schemas: bool) -> String {
    let mut text = String::new();
    for tool in tools {
        // Writing into a string cannot fail.
        let _ = writeln!(
            text,
            "  {} ({})",
            sanitize(&tool.name, false),
            sanitize(&tool.state, false)
        );
        let texts = tool
            .problem
            .iter()
            .chain(&tool.description)
            .chain(tool.input_schema.iter().filter(|_| has_schemas));
        for line in texts.flat_map(|text| text.lines()) {
            let _ = writeln!(text, "      {}", visible(line));
        }
    }
    text
}

fn described(server: &ToolServer) -> String {
    let lines = [
        ("server", Some(&server.name)),
        ("url", server.url.as_ref()),
        ("command", server.command.as_ref()),
        ("secret", server.secret.as_ref()),
        ("revision", server.revision.as_ref()),
        ("problem", server.problem.as_ref()),
    ];
    let headers = header_lines(&server.headers, server.secret_header.as_ref());
    let lines = lines
        .into_iter()
        .chain(headers.iter().map(|(label, line)| (*label, Some(line))))
        .filter_map(|(label, value)| Some(format!("{label:<10}{}\n", sanitize(value?, false))));
    lines.collect::<String>() + "tools\n" + &listed(&server.tools, true)
}

async fn approve(app: &App, typed: &str, yes: bool) -> Result<Exit, CliError> {
    let client = app.client()?;
    let name = plain::name_in_tenant(&client, &TOOL_SERVER, typed)?;
    let server = read(&client, &name).await?;
    let Some(digest) = server.digest.clone() else {
        let failure = CliError::new(
            &explain::BAD_ANSWER,
            Exit::Failed,
            "the tools of the server cannot be listed",
        );
        return Err(failure
            .why(server.problem.unwrap_or_default())
            .fix("correct what the reason names: the server, its secret, or your permission to `execute` it"));
    };
    let changed = unapproved(&server);
    if !changed.is_empty() {
        app.terminal.hint(listed(&changed, true).trim_end());
        let effect = format!(
            "lets the models of agents read these descriptions of {}",
            counted(changed.len(), "tool")
        );
        Question {
            effect: &effect,
            answer: typed,
            yes,
        }
        .ask(app)?;
    }
    let server: ToolServer = client
        .call(slow(Method::POST, paths::TOOL_APPROVE, &name).json(&ToolApproval { digest })?)
        .await?;
    let done = format!(
        "✓ {} of {name} approved\n",
        counted(usable(&server).count(), "tool")
    );
    app.terminal
        .item_as(&shapes::TOOL_SERVER, &server, |_| done.clone())?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_instructions_in_a_description_are_shown() {
        assert_eq!(
            visible("Größe 大\u{200b}\u{e0041}"),
            r"Größe 大\u{200b}\u{e0041}"
        );
        assert!(!visible("\u{1b}[8mhidden").contains('\u{1b}'));
    }
}
