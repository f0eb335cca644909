//! `caxton apikey …`: API keys. A key is shown only once, when it is created.

use caxton_api::{
    paths,
    types::{ApiKey, NewApiKey, NewServiceToken, ServiceToken},
};
use reqwest::Method;
use zeroize::Zeroizing;

use super::{App, files::NewFile};
use crate::{
    args::{ApiKeyCommand, CreateApiKey},
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
    values::sanitize,
};

pub(super) async fn run(app: &App, command: ApiKeyCommand) -> Result<Exit, CliError> {
    match command {
        ApiKeyCommand::Create(args) => create(app, &args).await,
        ApiKeyCommand::Token { scopes } => service_token(app, scopes).await,
    }
}

async fn service_token(app: &App, scopes: Vec<String>) -> Result<Exit, CliError> {
    let request =
        Request::new(Method::POST, paths::SERVICE_TOKENS).json(&NewServiceToken { scopes })?;
    let made: ServiceToken = app.client()?.call(request).await?;
    (app.terminal).item_as(&shapes::SERVICE_TOKEN, &made, |_| {
        sanitize(&made.token, false) + "\n"
    })?;
    app.terminal.hint(&sanitize(
        &format!(
            "  valid until {}; secret, and shown only once",
            made.expires_at
        ),
        false,
    ));
    Ok(Exit::Ok)
}

async fn create(app: &App, args: &CreateApiKey) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request = Request::new(Method::POST, paths::API_KEYS).json(&new_key(args))?;
    // The file is created before the key, because the key is shown only once.
    let file = match &args.out {
        Some(path) => Some(NewFile::create(path, 0o600)?),
        None => None,
    };
    let made = match client.call::<ApiKey>(request).await {
        Ok(made) => made,
        Err(error) => {
            file.into_iter().for_each(NewFile::remove);
            return Err(error);
        }
    };
    let (key, rest) = split_key(made);
    let Some(key) = key else {
        file.into_iter().for_each(NewFile::remove);
        let what = "the node created a key but did not return it";
        return Err(CliError::new(&explain::BAD_ANSWER, Exit::Failed, what)
            .command(format!("caxton revoke key {}", args.name)));
    };
    if let (Some(file), Some(path)) = (file, &args.out) {
        let line = Zeroizing::new(format!("{}\n", *key));
        file.write(line.as_bytes()).map_err(|error| {
            error
                .fix("the key is lost: revoke it, and create another")
                .command(format!("caxton revoke key {}", args.name))
        })?;
        app.terminal.item(&shapes::API_KEY, &rest)?;
        app.terminal.hint(&usage(&path.display().to_string()));
    } else if app.terminal.format.is_human() {
        app.terminal.line(&sanitize(&key, false))?;
        app.terminal.hint(&summary(&rest));
    } else {
        let whole = ApiKey {
            key: Some(key.to_string()),
            ..rest
        };
        app.terminal.item(&shapes::API_KEY, &whole)?;
    }
    Ok(Exit::Ok)
}

fn new_key(args: &CreateApiKey) -> NewApiKey {
    NewApiKey {
        name: args.name.clone(),
        operator: args.operator.clone(),
        scopes: args.scopes.clone(),
        networks: args.networks.clone(),
        ttl_s: args.ttl.map(|ttl| ttl.as_secs()),
        lasting: args.lasting,
    }
}

/// Separates the key from the data that may be shown again.
fn split_key(mut made: ApiKey) -> (Option<Zeroizing<String>>, ApiKey) {
    let key = made.key.take().filter(|key| !key.is_empty());
    (key.map(Zeroizing::new), made)
}

fn summary(rest: &ApiKey) -> String {
    let ends = rest.expires_at.as_deref().unwrap_or("revoked");
    let scopes = if rest.scopes.is_empty() {
        "all rights of the operator".to_owned()
    } else {
        rest.scopes.join(", ")
    };
    let source = rest
        .ends_with
        .last()
        .map(|source| format!(", or the revocation of {source}"))
        .unwrap_or_default();
    let facts = format!(
        "  {} acts for {}: {scopes}; valid until {ends}{source}. The key is secret and shown only once",
        rest.name, rest.operator
    );
    format!("{}\n{}", sanitize(&facts, false), usage("FILE"))
}

/// The commands that use the key in a file.
fn usage(file: &str) -> String {
    format!(
        "  next  caxton context add NAME --server URL --ca-file PEM --api-key-file {file}\n  or    caxton whoami --api-key-file {file}"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::render::document;

    fn made() -> ApiKey {
        ApiKey {
            is_session: false,
            ends_with: Vec::new(),
            outlasts: Vec::new(),
            name: "laptop".to_owned(),
            credential: "key:laptop".to_owned(),
            operator: "ada".to_owned(),
            scopes: vec!["observe acme/*".to_owned()],
            networks: Vec::new(),
            state: "active".to_owned(),
            created_at: "2026-11-22T00:00:00Z".to_owned(),
            created_by: "admin".to_owned(),
            expires_at: Some("2027-02-20T00:00:00Z".to_owned()),
            key: Some("cxk_secret".to_owned()),
        }
    }

    #[test]
    fn summary_of_an_api_key_does_not_contain_the_key() {
        let (key, rest) = split_key(made());
        assert_eq!(key.unwrap().as_str(), "cxk_secret");
        let shown = format!("{}{}", document::value(&rest).unwrap(), summary(&rest));
        assert!(!shown.contains("cxk_secret"), "{shown}");
        assert!(
            shown.contains("laptop acts for ada: observe acme/*; valid until 2027-02-20"),
            "{shown}"
        );
    }

    #[test]
    fn empty_api_key_is_treated_as_missing() {
        let empty = ApiKey {
            key: Some(String::new()),
            ..made()
        };
        assert!(split_key(empty).0.is_none());
    }

    #[test]
    fn create_request_matches_the_flags() {
        let request = new_key(&CreateApiKey {
            name: "laptop".to_owned(),
            operator: None,
            scopes: vec!["run acme/*".to_owned()],
            networks: vec!["192.0.2.0/24".to_owned()],
            ttl: Some(Duration::from_secs(90)),
            lasting: false,
            out: None,
        });
        assert_eq!(
            document::value(&request).unwrap(),
            serde_json::json!({
                "name": "laptop", "scopes": ["run acme/*"], "networks": ["192.0.2.0/24"], "ttl_s": 90
            })
        );
    }
}
