//! Sends a deployment. Its signature covers all settings, so the node must first add those that the agent keeps.

use caxton_api::{
    codes,
    types::{Deployed, Deployment},
};
use caxton_capabilities::{Address, Reason, expand_right};

use super::settings::{Overrides, merge};
use crate::{client::Client, deployer, error::CliError, exit::Exit, explain};

/// Attempts to deploy while others deploy the same agent.
const ATTEMPTS_MAX: u32 = 5;

/// A deployment of one agent.
pub(super) struct Submission<'a> {
    pub(super) client: &'a Client,
    pub(super) agent: &'a Address,
    /// The imports of the program, if they are known.
    pub(super) imports: Option<Vec<String>>,
    pub(super) overrides: &'a Overrides,
}

impl Submission<'_> {
    /// Deploys with the settings of `base` and `request`, whatever the current version has.
    pub(super) async fn replace(
        &self,
        base: Deployment,
        request: Deployment,
    ) -> Result<Deployed, CliError> {
        let complete = self.overrides.with_entity_settings(merge(base, request)?)?;
        self.send(complete).await
    }

    /// Deploys with the settings of the current version, changed by `request`. If another client deploys the agent in between, this is
    /// repeated, so that no change is lost.
    pub(super) async fn update(&self, request: Deployment) -> Result<Deployed, CliError> {
        let is_mismatch = |error: &CliError| error.code == codes::VERSION_MISMATCH.code;
        // A new agent keeps nothing, so one request creates it.
        let as_new = merge(Deployment::default(), request.clone())?;
        if request.if_version.is_none()
            && let Ok(as_new) = self.overrides.with_entity_settings(as_new)
        {
            let if_version = Some(0);
            match self
                .send(Deployment {
                    if_version,
                    ..as_new
                })
                .await
            {
                Err(error) if is_mismatch(&error) => {}
                created => return created,
            }
        }
        // With --if-version, the caller decides what to do about another version.
        let mut attempts = request.if_version.map_or(ATTEMPTS_MAX, |_| 1);
        loop {
            attempts -= 1;
            match self.send_merged(&request).await {
                Err(error) if is_mismatch(&error) && attempts > 0 => {}
                Err(error)
                    if request.rights.is_none() && error.reason == Some(Reason::RightNotHeld) =>
                {
                    let fix = "name other rights than those of the current version with --right";
                    return Err(error.fix_first(fix));
                }
                deployed => return deployed,
            }
        }
    }

    /// Lets the node complete `request` in a dry run, and deploys the result.
    async fn send_merged(&self, request: &Deployment) -> Result<Deployed, CliError> {
        let draft = self.with_whole_rights(Deployment {
            dry_run: true,
            ..request.clone()
        });
        let planned = deployer::send(self.client, self.agent, &draft, None).await?;
        let merged = planned.deployment.ok_or_else(|| {
            let what = "the node did not report the settings that the agent keeps";
            CliError::new(&explain::INTERNAL, Exit::Failed, what)
        })?;
        // SECURITY: the node supplies only kept settings. The signature is for the caller's own program and changes.
        let complete = self.overrides.with_entity_settings(Deployment {
            if_version: merged.if_version,
            ..merge(*merged, request.clone())?
        })?;
        self.send(complete).await
    }

    async fn send(&self, complete: Deployment) -> Result<Deployed, CliError> {
        let (deployment, imports) = (self.with_whole_rights(complete), self.imports.clone());
        deployer::deploy(self.client, self.agent, &deployment, imports, None).await
    }

    fn with_whole_rights(&self, mut deployment: Deployment) -> Deployment {
        for right in deployment.rights.iter_mut().flatten() {
            *right = expand_right(right, &self.agent.tenant);
        }
        deployment
    }
}
