//! `caxton token …`: join tokens, and the capability tokens of agents on a node; `capability` handles tokens in files.

mod capability;

use caxton_api::{
    paths,
    types::{CapabilityToken, DryRun, JoinToken, NewJoinToken},
};
use reqwest::Method;

use super::{App, listed, watched};
use crate::{
    args::{CreateToken, TokenCommand},
    client::Request,
    error::CliError,
    exit::Exit,
    render::shapes,
};

pub(super) async fn run(app: &App, command: TokenCommand) -> Result<Exit, CliError> {
    match command {
        TokenCommand::Create(args) => match &args.issuer_key_file {
            Some(_) if app.global.is_dry_run => {
                app.terminal
                    .dry_run(&DryRun::unchanged("a capability token is only printed"))?;
                Ok(Exit::Ok)
            }
            Some(key) => capability::create(app, &args, key),
            None => create(app, args).await,
        },
        TokenCommand::Keygen { kind, out } => capability::keygen(app, kind, &out),
        TokenCommand::Attenuate(args) => capability::attenuate(app, &args),
        TokenCommand::Show { token_file } => capability::show(app, &token_file),
        TokenCommand::Verify {
            token_file,
            issuer,
            domain,
        } => capability::check(app, &token_file, &issuer, &domain),
        TokenCommand::List {
            join: true,
            paging,
            watching,
        } => {
            let client = app.client()?;
            watched(app, watching, async |app| {
                let tokens: Vec<JoinToken> = client
                    .list_limited(Request::get(paths::JOIN_TOKENS), paging.limit)
                    .await?;
                app.terminal.list(&shapes::JOIN_TOKEN, &tokens)
            })
            .await
        }
        TokenCommand::List {
            paging, watching, ..
        } => {
            listed::<CapabilityToken>(
                app,
                paths::TOKENS,
                &shapes::CAPABILITY_TOKEN,
                paging,
                watching,
            )
            .await
        }
    }
}

/// Creates a join token. Prints only the token; in formats for programs, all fields.
async fn create(app: &App, args: CreateToken) -> Result<Exit, CliError> {
    let new = NewJoinToken {
        ttl_s: args.ttl.map(|ttl| ttl.as_secs()),
        lasting: args.lasting,
        uses: Some(args.uses.into()),
        hosts: args.hosts,
    };
    let request = Request::new(Method::POST, paths::JOIN_TOKENS).json(&new)?;
    let made: JoinToken = app.client()?.call(request).await?;
    if !app.terminal.format.is_human() {
        app.terminal.item(&shapes::JOIN_TOKEN, &made)?;
        return Ok(Exit::Ok);
    }
    app.terminal
        .line(made.token.as_deref().unwrap_or_default())?;
    let nodes = match args.uses {
        1 => "one node".to_owned(),
        several => format!("{several} nodes"),
    };
    let until = &made.expires_at;
    app.terminal.hint(&format!(
        "  valid for {nodes}, until {until}; secret, and shown only once\n  next  caxton node start --join HOST:PORT --token-stdin    on the new machine"
    ));
    Ok(Exit::Ok)
}
