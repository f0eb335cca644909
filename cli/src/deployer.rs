//! Signs deployments with the user's deployer key and sends them to a node.

mod signer;

use std::str::FromStr;

use caxton_api::{
    paths,
    types::{Deployed, Deployment, EntitySettings, Program},
};
use caxton_capabilities::{
    Address, Contents, IssuerKey, Manifest, Moment, Rights, Schedule, Triggers,
    environment::digests,
};
use jiff::Timestamp;
use reqwest::Method;

pub(crate) use self::signer::Signer;
pub use self::signer::{KEY_FILE, KEY_VARIABLE};
use crate::{
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    explain,
    node::{demo_digest, demo_imports},
};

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

fn parsed<T: FromStr<Err: std::error::Error>>(what: &str, text: &str) -> Result<T, CliError> {
    let named = || format!("the {what} `{}`", text.escape_debug());
    text.parse().map_err(|error| invalid(&named(), &error))
}

pub(crate) fn invalid(what: &str, error: &dyn std::error::Error) -> CliError {
    CliError::new(&explain::INPUT, Exit::Usage, format!("{what} is not valid")).because(error)
}

#[cfg(test)]
mod tests {
    use super::*;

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
