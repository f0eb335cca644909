//! The key that signs deployments and messages, and its registration.
//!
//! It is the one in `CAXTON_DEPLOYER_KEY`, or else in a file that the first use creates. If a node does not know the key, the command
//! registers it, which only an administrator may do. An operator has few places for keys, so a machine without a context and
//! without that file, such as the runner of a pipeline, creates none: it derives one from its API key.

use std::{fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path};

use aws_lc_rs::{hmac, rand};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use caxton_api::{
    codes, paths,
    types::{NewDeployerKey, Operator, Whoami},
};
use caxton_capabilities::{IssuerKey, Principal};
use reqwest::Method;
use zeroize::Zeroizing;

use super::invalid;
use crate::{
    client::{Client, Request},
    context::Secret,
    error::CliError,
    exit::Exit,
    explain,
};

/// The file of the key, in the folder of the contexts.
pub const KEY_FILE: &str = "deployer.key";
/// The environment variable with the contents of such a file.
pub const KEY_VARIABLE: &str = "CAXTON_DEPLOYER_KEY";
/// The prefix of the file's contents, the same as for any issuer key.
const PREFIX: &str = "cxis1.";
const GIVE_A_KEY: &str = "create a key with `caxton token keygen issuer --out ci.key`, have an administrator run \
    `caxton operator key NAME --add ci.key.pub`, and put the contents of ci.key into CAXTON_DEPLOYER_KEY";

/// The user's key.
pub(crate) struct Signer {
    key: IssuerKey,
    /// What the user can do if they cannot register it.
    fix: String,
}

impl Signer {
    /// Loads the key of the user. `None` if the client signs nothing.
    pub(crate) fn of(client: &Client) -> Result<Option<Self>, CliError> {
        let Some(source) = &client.target().deployer_key else {
            return Ok(None);
        };
        let unusable =
            |what: String| CliError::new(&explain::INPUT, Exit::Usage, what).fix(GIVE_A_KEY);
        let ask = |file: &dyn std::fmt::Display| {
            format!("ask an administrator: caxton operator key NAME --add {file}")
        };
        let (key, fix) = if let Some(text) = &source.variable {
            let key = parse(text.expose())
                .ok_or_else(|| unusable(format!("{KEY_VARIABLE} contains no deployer key")))?;
            (
                key,
                format!(
                    "{}, with the public half of {KEY_VARIABLE}",
                    ask(&"FILE.pub")
                ),
            )
        } else if source.is_transient && !source.file.exists() {
            let key = client.target().api_key.as_ref().and_then(derived);
            (
                key.ok_or_else(|| unusable("this machine has no key to sign with".to_owned()))?,
                GIVE_A_KEY.to_owned(),
            )
        } else {
            (
                key(&source.file)?,
                ask(&source.file.with_extension("key.pub").display()),
            )
        };
        Ok(Some(Self { key, fix }))
    }

    pub(crate) const fn key(&self) -> &IssuerKey {
        &self.key
    }

    /// The caller, as authenticated by the node.
    pub(crate) async fn caller(&self, client: &Client) -> Result<Principal, CliError> {
        let who: Whoami = client.call(Request::get(paths::WHOAMI)).await?;
        let caller = who.principal.parse();
        caller.map_err(|error| invalid("the name of the caller", &error))
    }

    /// Sends something signed. If the node does not know the key, registers the key and sends again.
    pub(crate) async fn known<T>(
        &self,
        client: &Client,
        send: impl AsyncFn() -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let error = match send().await {
            Err(error) if error.code == codes::UNKNOWN_DEPLOYER.code => error,
            answer => return answer,
        };
        if let Err(refused) = introduce(client, &self.key).await {
            let mut error = error.why(refused.what);
            error.why.extend(refused.why);
            // Another refusal than a denial, such as that of one key too many, is not for an administrator to overrule.
            return Err(if refused.exit == Exit::Denied {
                error.fix(&self.fix)
            } else {
                error.fix(
                    "delete a key that is not used any more: caxton operator key NAME --delete ID",
                )
            });
        }
        send().await
    }
}

/// Registers the public key as a deployer key of the caller.
async fn introduce(client: &Client, key: &IssuerKey) -> Result<(), CliError> {
    let who: Whoami = client.call(Request::get(paths::WHOAMI)).await?;
    let name = who.principal.trim_start_matches("operator:").to_owned();
    let path = paths::fill(paths::DEPLOYER_KEYS, &[&name]);
    let new = NewDeployerKey {
        public_key: key.public().to_string(),
    };
    let request = Request::new(Method::POST, path).json(&new)?;
    let _known: Operator = client.call(request).await?;
    Ok(())
}

/// Loads the user's deployer key. Creates the file first if it does not exist.
fn key(file: &Path) -> Result<IssuerKey, CliError> {
    if !file.exists() {
        make(file)?;
    }
    let text = Zeroizing::new(crate::context::read_secret_text(file)?);
    parse(&text).ok_or_else(|| {
        let what = format!("`{}` contains no deployer key", file.display());
        CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("move the file away: the next deployment creates a new key")
    })
}

fn parse(text: &str) -> Option<IssuerKey> {
    let secret = Zeroizing::new(
        URL_SAFE_NO_PAD
            .decode(text.trim().strip_prefix(PREFIX)?)
            .ok()?,
    );
    IssuerKey::from_secret(secret.as_slice().try_into().ok()?).ok()
}

/// The key that follows from an API key, and so is the same on every machine.
fn derived(api_key: &Secret) -> Option<IssuerKey> {
    // Other credentials change with each use.
    let api_key = Some(api_key.expose()).filter(|text| text.starts_with("cxk1_"))?;
    let secret = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA512, api_key.as_bytes()),
        b"caxton deployer key 1",
    );
    IssuerKey::from_secret(secret.as_ref().try_into().ok()?).ok()
}

/// Creates a key. If two commands do so at the same time, both use the key of the first.
fn make(file: &Path) -> Result<(), CliError> {
    let mut secret = Zeroizing::new([0; 64]);
    let no_entropy = |_error| {
        CliError::new(
            &explain::INTERNAL,
            Exit::Failed,
            "the system provides no random bytes",
        )
    };
    rand::fill(&mut *secret).map_err(no_entropy)?;
    let key =
        IssuerKey::from_secret(&secret).map_err(|error| invalid("the deployer's key", &error))?;
    let text = Zeroizing::new(format!("{PREFIX}{}\n", URL_SAFE_NO_PAD.encode(*secret)));
    let cannot = |error: std::io::Error| {
        let what = format!("`{}` cannot be written", file.display());
        CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
    };
    let parent = file.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(parent).map_err(cannot)?;
    let draft = tempfile_beside(file);
    let write = |path: &Path, bytes: &[u8], mode: u32| {
        let mut options = fs::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write(&draft, text.as_bytes(), 0o600).map_err(cannot)?;
    let linked = fs::hard_link(&draft, file);
    let _draft = fs::remove_file(&draft);
    match linked {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(cannot(error)),
        Ok(()) => {
            let public = format!("{}\n", key.public());
            let beside = file.with_extension("key.pub");
            let _stale = fs::remove_file(&beside);
            write(&beside, public.as_bytes(), 0o644).map_err(cannot)
        }
    }
}

fn tempfile_beside(file: &Path) -> std::path::PathBuf {
    file.with_extension(format!("{}.draft", std::process::id()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn deployer_key_is_created_once_with_mode_0600_and_a_public_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("caxton").join(KEY_FILE);
        let id = key(&file).unwrap().public().id();
        assert_eq!(key(&file).unwrap().public().id(), id);
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let public = fs::read_to_string(file.with_extension("key.pub")).unwrap();
        let public: caxton_capabilities::IssuerPublic = public.trim().parse().unwrap();
        assert_eq!(public.id(), id);
        let left: Vec<_> = fs::read_dir(file.parent().unwrap()).unwrap().collect();
        assert_eq!(left.len(), 2, "{left:?}");
    }

    #[test]
    fn exposed_and_malformed_deployer_keys_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(KEY_FILE);
        key(&file).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(key(&file).is_err());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&file, "cxis1.AAAA\n").unwrap();
        assert!(key(&file).unwrap_err().what.contains("no deployer key"));
    }

    #[test]
    fn only_an_api_key_yields_a_key_and_always_the_same() {
        let id = |text: &str| derived(&Secret::new(text)).map(|key| key.public().id());
        assert!(id("cxk1_one").is_some() && id("cxk1_one") == id("cxk1_one"));
        assert_ne!(id("cxk1_one"), id("cxk1_two"));
        assert_eq!((id("eyJhbGciOi.e30.c2ln"), id("cxs1_token")), (None, None));
    }
}
