//! Signs deployments with the user's deployer key and sends them to a node.
//!
//! The private key is created on first use, in the folder of the contexts, and never leaves this machine. If a node does not
//! know the public key, the command registers it; if the user may not do that, the error names the command for an
//! administrator.

use std::{fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path, str::FromStr};

use aws_lc_rs::rand;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use caxton_api::{
    codes, paths,
    types::{Deployed, Deployment, EntitySettings, NewDeployerKey, Operator, Program, Whoami},
};
use caxton_capabilities::{
    Address, Contents, IssuerKey, Manifest, Moment, Principal, Rights, Schedule, Triggers,
    environment::digests,
};
use jiff::Timestamp;
use reqwest::Method;
use zeroize::Zeroizing;

use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    node::{demo_digest, demo_imports},
};

/// The file of the key, in the folder of the contexts.
pub const KEY_FILE: &str = "deployer.key";
/// The prefix of the file's contents, the same as for any issuer key.
const PREFIX: &str = "cxis1.";

/// Longer than any `compile.wall_max`: the node ends the request itself.
pub(crate) const DEPLOY_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(80);

/// Signs `deployment` with the user's key and deploys the agent. The settings that it does not name get their defaults, because the
/// signature covers all. `imports` are those of the program, if they are known.
///
/// # Errors
/// The key cannot be read or created, or the node refuses the deployment.
pub async fn deploy(
    client: &Client,
    agent: &Address,
    deployment: &Deployment,
    imports: Option<Vec<String>>,
    timeout: Option<std::time::Duration>,
) -> Result<Deployed, CliError> {
    let deployment = &Deployment {
        reset: true,
        ..deployment.clone()
    };
    let Some(signer) = Signer::of(client)? else {
        return send(client, agent, deployment, timeout).await;
    };
    let imports = match imports {
        Some(imports) => imports,
        None => imports_of(client, agent, &deployment.program).await?,
    };
    let program = digest(&deployment.program)?;
    let signed = signed(signer.key(), agent, deployment, program, imports)?;
    signer
        .known(client, async || send(client, agent, &signed, timeout).await)
        .await
}

/// The user's key and its file.
pub(crate) struct Signer<'a> {
    key: IssuerKey,
    file: &'a Path,
}

impl<'a> Signer<'a> {
    /// Loads the key of the user, after creating it if there is none. `None` if the client uses no context.
    pub(crate) fn of(client: &'a Client) -> Result<Option<Self>, CliError> {
        let file = client.target().deployer_key.as_deref();
        file.map(|file| {
            Ok(Self {
                key: key(file)?,
                file,
            })
        })
        .transpose()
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
        introduce(client, &self.key).await.map_err(|refused| {
            let file = self.file.with_extension("key.pub");
            error.why(refused.what).fix(format!(
                "ask an administrator: caxton operator key NAME --add {}",
                file.display()
            ))
        })?;
        send().await
    }
}

/// [`deploy`] for an agent given as tenant and name.
///
/// # Errors
/// As [`deploy`], or a name is not valid.
pub async fn deploy_named(
    client: &Client,
    tenant: &str,
    agent: &str,
    deployment: &Deployment,
    imports: Option<Vec<String>>,
) -> Result<Deployed, CliError> {
    let tenant = tenant
        .parse()
        .map_err(|error| invalid("the tenant", &error))?;
    let agent = agent
        .parse()
        .map_err(|error| invalid("the agent", &error))?;
    deploy(
        client,
        &Address::new(tenant, agent),
        deployment,
        imports,
        None,
    )
    .await
}

/// Sends a deployment as it is.
pub(crate) async fn send(
    client: &Client,
    agent: &Address,
    deployment: &Deployment,
    timeout: Option<std::time::Duration>,
) -> Result<Deployed, CliError> {
    let parts = [agent.tenant.as_str(), agent.agent.as_str()];
    let request = Request::new(Method::PUT, paths::fill(paths::AGENT, &parts)).json(deployment)?;
    client
        .call(request.timeout(timeout.unwrap_or(DEPLOY_TIMEOUT)))
        .await
}

/// The imports of a program that is in this binary or already on the node.
async fn imports_of(
    client: &Client,
    agent: &Address,
    program: &str,
) -> Result<Vec<String>, CliError> {
    if let Some(known) = program.strip_prefix("demo:").and_then(demo_imports) {
        return Ok(known.iter().map(|name| (*name).to_owned()).collect());
    }
    let path = paths::fill(paths::PROGRAM, &[program]);
    let request = Request::get(path).query("tenant", agent.tenant.as_str());
    let program: Program = client.call(request).await?;
    Ok(program.imports)
}

fn triggers(deployment: &Deployment) -> Result<Triggers, CliError> {
    let schedules = deployment.schedules.iter().map(|(name, given)| {
        let (cron, time_zone) = (given.cron.clone(), given.time_zone.clone());
        Ok((parsed("schedule", name)?, Schedule { cron, time_zone }))
    });
    Ok(Triggers {
        schedules: schedules.collect::<Result<_, CliError>>()?,
        topics: (deployment.topics.iter().flatten())
            .map(|text| parsed("topic", text))
            .collect::<Result<_, _>>()?,
    })
}

/// The same deployment with a signed manifest.
fn signed(
    key: &IssuerKey,
    agent: &Address,
    deployment: &Deployment,
    program: [u8; 32],
    imports: Vec<String>,
) -> Result<Deployment, CliError> {
    let now = Timestamp::now();
    let number = u64::try_from(now.as_microsecond()).unwrap_or(1).max(1);
    let seconds = u64::try_from(now.as_second()).unwrap_or_default();
    let services = deployment.services.iter().flatten();
    let grants = deployment.rights.iter().flatten();
    let grants = grants.map(|text| parsed("right", text));
    let grants: Vec<_> = grants.collect::<Result<_, _>>()?;
    let contents = Contents {
        trust_domain: None,
        address: agent.clone(),
        program,
        number,
        limits: deployment.limits.clone(),
        imports: imports.into_iter().collect(),
        protocols: deployment.protocols.iter().flatten().cloned().collect(),
        services: services
            .map(|text| parsed("service", text))
            .collect::<Result<_, _>>()?,
        rights: if grants.is_empty() {
            None
        } else {
            Some(Rights::try_new(grants).map_err(|error| invalid("the rights", &error))?)
        },
        environment: deployment
            .environment
            .as_ref()
            .map(digests)
            .unwrap_or_default(),
        triggers: triggers(deployment)?.digest(),
        entities: deployment
            .entities
            .map(EntitySettings::terms)
            .transpose()
            .map_err(|why| CliError::new(&explain::INPUT, Exit::Usage, why))?,
        signed_at: Moment::from_seconds(seconds).ok_or_else(|| {
            CliError::new(
                &explain::INTERNAL,
                Exit::Failed,
                "the system clock is out of range",
            )
        })?,
    };
    let manifest =
        Manifest::try_new(contents).map_err(|error| invalid("the deployment", &error))?;
    let manifest = manifest
        .sign(key)
        .map_err(|error| invalid("the deployer's key", &error))?;
    Ok(Deployment {
        manifest: Some(manifest.to_text()),
        ..deployment.clone()
    })
}

/// SHA-256 of the program. The sample programs are the same in this binary and in the node.
fn digest(program: &str) -> Result<[u8; 32], CliError> {
    if let Some(digest) = parse(program) {
        return Ok(digest);
    }
    let demo = program.strip_prefix("demo:");
    demo.and_then(demo_digest).ok_or_else(|| {
        let what = format!("unknown program `{program}`");
        CliError::new(&explain::INPUT, Exit::Usage, what)
    })
}

fn parse(text: &str) -> Option<[u8; 32]> {
    let digits = text.strip_prefix("sha256:")?;
    let mut digest = [0; 32];
    if digits.len() != 64 || !digits.is_ascii() {
        return None;
    }
    for (at, byte) in digest.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(digest)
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

/// Loads the user's key, after creating it if there is none.
fn key(file: &Path) -> Result<IssuerKey, CliError> {
    if !file.exists() {
        make(file)?;
    }
    let text = Zeroizing::new(crate::context::read_secret_text(file)?);
    let bytes = text.trim().strip_prefix(PREFIX);
    let bytes = bytes.and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    let secret = Zeroizing::new(bytes.unwrap_or_default());
    let secret: Option<&[u8; 64]> = secret.as_slice().try_into().ok();
    let unusable = || {
        let what = format!("`{}` contains no deployer key", file.display());
        CliError::new(&explain::INPUT, Exit::Usage, what)
            .fix("move the file away: the next deployment creates a new key")
    };
    IssuerKey::from_secret(secret.ok_or_else(unusable)?).map_err(|_weak| unusable())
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

fn parsed<T: FromStr<Err: std::error::Error>>(what: &str, text: &str) -> Result<T, CliError> {
    let named = || format!("the {what} `{}`", text.escape_debug());
    text.parse().map_err(|error| invalid(&named(), &error))
}

pub(crate) fn invalid(what: &str, error: &dyn std::error::Error) -> CliError {
    CliError::new(&explain::INPUT, Exit::Usage, format!("{what} is not valid")).because(error)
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
    fn digests_have_64_hexadecimal_digits() {
        assert!(parse(&format!("sha256:{}", "a1".repeat(32))).is_some());
        for text in [
            "demo:echo",
            "sha256:",
            &format!("sha256:{}", "é".repeat(32)),
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
