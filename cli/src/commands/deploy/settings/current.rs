//! Deploys with the settings of the current version.
//!
//! The API is declarative: an absent field means its default. So this command reads the settings of the current version and
//! sends them again. Only the idle time is kept by the node.

use caxton_api::{
    codes, paths,
    types::{Agent, AgentSettings, Change, Deployed, Deployment, LimitInfo},
};
use caxton_capabilities::{Address, Reason};

use super::Overrides;
use crate::{
    args::{Deploy, SettingFlags},
    client::{Client, Request},
    commands::node::known_limits,
    error::CliError,
    exit::Exit,
};

/// Attempts to deploy while others deploy the same agent.
const ATTEMPTS_MAX: u32 = 5;

/// The settings of an agent before the deployment.
enum Current {
    /// The agent does not exist, or the command ignores its settings.
    Default,
    /// The settings of this version.
    Version(u64, Box<AgentSettings>),
    /// Those settings of this version that a node of an earlier release reports.
    Reported(u64, Box<Deployment>),
    /// The caller may not read them.
    Unknown,
}

impl Current {
    async fn of(client: &Client, agent: &Address) -> Result<Self, CliError> {
        let parts = [agent.tenant.as_str(), agent.agent.as_str()];
        let request = Request::get(paths::fill(paths::AGENT, &parts));
        match client.call::<Agent>(request).await {
            Ok(Agent {
                version,
                settings: Some(settings),
                ..
            }) => Ok(Self::Version(version, Box::new(settings))),
            Ok(agent) => match known_limits(client).await {
                Ok(known) => {
                    let version = agent.version;
                    Ok(Self::Reported(version, Box::new(reported(agent, &known))))
                }
                Err(error) if error.exit == Exit::Denied => Ok(Self::Unknown),
                Err(error) => Err(error),
            },
            Err(error) if error.exit == Exit::NotFound => Ok(Self::Default),
            // Scripts whose key may only deploy go on working.
            Err(error) if error.exit == Exit::Denied => Ok(Self::Unknown),
            Err(error) => Err(error),
        }
    }
}

/// The settings of a version as a deployment that repeats them.
pub(super) fn repeated(settings: AgentSettings, agent: &Address) -> Deployment {
    let default_right = format!("send {}/*", agent.tenant);
    Deployment {
        limits: settings.limits,
        protocols: Some(settings.protocols),
        services: Some(settings.services),
        // The default needs no rights of the deployer, unlike the same right by name.
        rights: Some(settings.rights).filter(|rights| *rights != [default_right]),
        accepts: settings.accepts,
        topics: settings.topics,
        schedules: settings.schedules,
        entities: settings.entities,
        description: settings.description,
        input_schema: settings.input_schema,
        environment: Some(settings.environment),
        ..Deployment::default()
    }
}

/// The settings that a node of an earlier release reports: no rights, no accepted messages, and every limit.
pub(super) fn reported(agent: Agent, known: &[LimitInfo]) -> Deployment {
    let is_default = |name: &str, value: u64| {
        let mut known = known.iter();
        known.any(|limit| limit.name == name && limit.default == value)
    };
    let mut limits = agent.limits;
    limits.retain(|name, value| !is_default(name, *value));
    Deployment {
        limits,
        protocols: Some(agent.protocols),
        services: Some(agent.services),
        ..Deployment::default()
    }
}

/// The result of a deployment with the settings of the version before.
pub(crate) struct Kept {
    pub(crate) deployed: Deployed,
    /// Settings that were lost, because the previous version's are unknown.
    pub(crate) lost: Vec<String>,
}

/// Deploys with the settings of the current version, changed by `overrides`; with `--reset`, with the default settings.
///
/// `deploy` sends the deployment. If another client deploys the agent in between, the settings are read again, so that no
/// change is lost.
///
/// # Errors
/// The settings are not valid or cannot be read, or `deploy` fails.
pub(crate) async fn deploy_keeping(
    client: &Client,
    agent: &Address,
    args: &Deploy,
    overrides: &Overrides,
    deploy: impl AsyncFn(Deployment) -> Result<Deployed, CliError>,
) -> Result<Kept, CliError> {
    // With --if-version, the caller decides what to do about another version.
    let mut attempts = if args.if_version.is_some() {
        1
    } else {
        ATTEMPTS_MAX
    };
    loop {
        let current = if args.reset {
            Current::Default
        } else {
            Current::of(client, agent).await?
        };
        let is_unknown = matches!(current, Current::Unknown | Current::Reported(..));
        let (base, version) = match current {
            Current::Version(version, settings) => (repeated(*settings, agent), Some(version)),
            Current::Reported(version, settings) => (*settings, Some(version)),
            Current::Default | Current::Unknown => (Deployment::default(), None),
        };
        let keeps_rights = base.rights.is_some() && overrides.flags.rights.is_empty();
        let settings = Deployment {
            if_version: args.if_version.or(version),
            ..overrides.apply(base)?
        };
        match deploy(settings).await {
            Ok(deployed) => {
                let changes = deployed.changes.iter().filter(|_| is_unknown);
                let lost = changes.filter(|change| is_lost(change, &overrides.flags));
                let lost = lost.map(|change| change.field.clone()).collect();
                return Ok(Kept { deployed, lost });
            }
            Err(error) if error.code == codes::VERSION_MISMATCH.code && attempts > 1 => {
                attempts -= 1;
            }
            Err(error) => {
                if keeps_rights && error.reason == Some(Reason::RightNotHeld) {
                    let fix = "name other rights than those of the current version with --right";
                    return Err(error.fix_first(fix));
                }
                return Err(error);
            }
        }
    }
}

/// Whether a change removed a setting that no flag names.
pub(super) fn is_lost(change: &Change, flags: &SettingFlags) -> bool {
    if change.field == "idle_after_ms"
        || (flags.description.is_some() && change.field == "description")
        || (flags.input_schema.is_some() && change.field == "input_schema")
        || (flags.no_entities && change.field.starts_with("entities."))
    {
        return false;
    }
    let is_reset = change.from.is_some() && change.to.is_none();
    let has_default_rights = change.field == "rights" && flags.rights.is_empty();
    change.field != "program" && (is_reset || (change.from.is_some() && has_default_rights))
}
