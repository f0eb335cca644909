//! Converts flags and a project file to the settings that a deployment names. The node keeps the others.

use std::collections::BTreeMap;

use caxton_api::types::{AcceptsChange, Deployment, EntitySettings, Schedule};
use caxton_capabilities::{Environment, environment::is_variable};

use super::{env_file, project_file::ProjectFile};
use crate::{
    args::{Expiry, SettingFlags, TypedVariable},
    client::Client,
    commands::{App, limits, node::known_limits},
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    values::millis,
};

/// The settings that flags name, all checked.
#[derive(Clone, Default)]
pub(crate) struct Overrides {
    limits: BTreeMap<String, u64>,
    environment: BTreeMap<String, String>,
    /// Whether the variables of the version before are removed: `--env ''`.
    clears_environment: bool,
    /// The schedules that replace those of the version before.
    schedules: Option<BTreeMap<String, Schedule>>,
    flags: SettingFlags,
}

impl Overrides {
    /// Reads the variables. The limits follow with [`Self::with_limits`], because only the node knows them.
    ///
    /// # Errors
    /// A file cannot be read, or a variable is not valid or contains a secret.
    pub(crate) fn read(flags: &SettingFlags) -> Result<Self, CliError> {
        let mut environment = BTreeMap::new();
        for file in &flags.variable_files {
            environment.extend(env_file::read(file)?);
        }
        let mut clears_environment = false;
        for TypedVariable(typed) in &flags.variables {
            if typed.is_empty() {
                clears_environment = true;
                continue;
            }
            let invalid = |why: String| {
                let what = "invalid variable in --env";
                CliError::new(&explain::INPUT, Exit::Usage, what).why(why)
            };
            // A text without a valid name may be a part of a secret, so it is not shown.
            let pair = typed.split_once('=').filter(|(name, _)| is_variable(name));
            let (name, value) = pair.ok_or_else(|| invalid("expected NAME=VALUE".to_owned()))?;
            env_file::check(name, value).map_err(invalid)?;
            environment.insert(name.to_owned(), value.to_owned());
        }
        let mut schedules = BTreeMap::new();
        for text in flags.schedules.iter().filter(|text| !text.is_empty()) {
            let (name, schedule) = schedule(text)?;
            let twice = format!("--schedule names `{name}` twice");
            if schedules.insert(name, schedule).is_some() {
                return Err(CliError::new(&explain::INPUT, Exit::Usage, twice));
            }
        }
        Ok(Self {
            schedules: (!flags.schedules.is_empty()).then_some(schedules),
            limits: BTreeMap::new(),
            environment,
            clears_environment,
            flags: flags.clone(),
        })
    }

    /// Converts the limits to the units of the node.
    ///
    /// # Errors
    /// As [`resolved`].
    pub(crate) async fn with_limits(
        mut self,
        app: &App,
        client: &Client,
    ) -> Result<Self, CliError> {
        let mut written = self.flags.limits.clone();
        let memory = self.flags.memory.clone();
        written.extend(memory.map(|size| ("memory".to_owned(), size)));
        self.limits = resolved(app, client, &written).await?;
        Ok(self)
    }

    /// The changes that the flags name, except the settings of entities.
    ///
    /// # Errors
    /// The variables are too many or too long.
    pub(super) fn patch(&self) -> Result<Deployment, CliError> {
        let flags = &self.flags;
        let environment = Environment::try_new(self.environment.clone())
            .map_err(|error| deployer::invalid("the environment", &error))?
            .into_variables();
        let mut unset = Unset::default();
        unset.when(self.clears_environment, "environment");
        unset.when(self.schedules.is_some(), "schedules");
        unset.when(flags.no_entities, "entities");
        let accepts = AcceptsChange {
            senders: unset.list("accepts.senders", &flags.accept_from),
            performatives: unset.list("accepts.performatives", &flags.accept),
            rate: unset.text("accepts.rate", flags.accept_rate.as_deref()),
            signed: flags.accept_signed.then_some(true),
        };
        Ok(Deployment {
            limits: self.limits.clone(),
            journal: (flags.journal || flags.no_journal).then_some(flags.journal),
            protocols: unset.list("protocols", &flags.protocols),
            services: unset.list("services", &flags.services),
            topics: unset.list("topics", &flags.topics),
            rights: unset.list("rights", &flags.rights),
            description: unset.text("description", flags.description.as_deref()),
            input_schema: unset.text("input_schema", flags.input_schema.as_deref()),
            schedules: self.schedules.clone().unwrap_or_default(),
            entities: flags.entities.then(EntitySettings::default),
            idle_after_ms: flags.idle_after,
            accepts: (accepts != AcceptsChange::default()).then_some(accepts),
            environment: (!environment.is_empty()).then_some(environment),
            unset: unset.0,
            ..Deployment::default()
        })
    }

    /// Adds the settings of entities to a complete deployment. They come last, because they must not turn entities on.
    ///
    /// # Errors
    /// Flags name such settings, and the deployment has no entities.
    pub(super) fn with_entity_settings(
        &self,
        complete: Deployment,
    ) -> Result<Deployment, CliError> {
        let flags = &self.flags;
        let Some(before) = complete.entities else {
            if flags.entities_max.is_some() || flags.expire_after.is_some() {
                let what = "--entities-max and --expire-after need an agent with entities";
                return Err(
                    CliError::new(&explain::USAGE, Exit::Usage, what).repeat_with("--entities")
                );
            }
            return Ok(complete);
        };
        let entities = Some(EntitySettings {
            max: flags.entities_max.or(before.max),
            idle_after_ms: (flags.idle_after.filter(|ms| *ms > 0)).or(before.idle_after_ms),
            expire_after_ms: (flags.expire_after)
                .map_or(before.expire_after_ms, |Expiry(after)| after.map(millis)),
        });
        Ok(Deployment {
            entities,
            ..complete
        })
    }
}

/// The settings that flags return to their defaults, by an empty value.
#[derive(Default)]
struct Unset(Vec<String>);

impl Unset {
    fn when(&mut self, is_unset: bool, setting: &str) {
        self.0.extend(is_unset.then(|| setting.to_owned()));
    }

    fn list(&mut self, setting: &str, flags: &[String]) -> Option<Vec<String>> {
        let named: Vec<String> = flags
            .iter()
            .filter(|text| !text.is_empty())
            .cloned()
            .collect();
        self.when(named.is_empty() && !flags.is_empty(), setting);
        (!named.is_empty()).then_some(named)
    }

    fn text(&mut self, setting: &str, flag: Option<&str>) -> Option<String> {
        self.when(flag == Some(""), setting);
        flag.filter(|text| !text.is_empty()).map(str::to_owned)
    }
}

/// [`Deployment::merge`], whose errors are those of the input.
pub(super) fn merge(base: Deployment, patch: Deployment) -> Result<Deployment, CliError> {
    base.merge(patch)
        .map_err(|why| CliError::new(&explain::INPUT, Exit::Usage, why))
}

/// Parses `NAME=CRON [ZONE]`. The node checks the expression and the zone.
fn schedule(text: &str) -> Result<(String, Schedule), CliError> {
    let (name, rest) = text.split_once('=').ok_or_else(|| {
        CliError::new(&explain::INPUT, Exit::Usage, "invalid schedule in --schedule")
            .why("expected NAME=CRON and optionally a time zone, such as 'nightly=30 2 * * * Europe/Vienna'")
    })?;
    // The last field of an expression is the weekday, which contains a letter only in a name or an `L`.
    let is_zone = |word: &str| {
        let first: String = word.chars().take_while(char::is_ascii_alphabetic).collect();
        let weekdays = ["sun", "mon", "tue", "wed", "thu", "fri", "sat", "l", ""];
        !weekdays.contains(&first.to_ascii_lowercase().as_str())
    };
    let split = rest
        .trim()
        .rsplit_once(' ')
        .filter(|(_, last)| is_zone(last));
    let (cron, time_zone) = split.unwrap_or((rest, "UTC"));
    let (cron, time_zone) = (cron.trim().to_owned(), time_zone.to_owned());
    Ok((name.trim().to_owned(), Schedule { cron, time_zone }))
}

/// Converts limits as written to the units of the node.
async fn resolved(
    app: &App,
    client: &Client,
    written: &[(String, String)],
) -> Result<BTreeMap<String, u64>, CliError> {
    if written.is_empty() {
        return Ok(BTreeMap::new());
    }
    let known = known_limits(client).await?;
    let resolved = limits::resolve(&known, written)?;
    limits::without_unit(&known, written).for_each(|warning| app.terminal.hint(&warning));
    Ok(resolved)
}

/// The settings of a project.
///
/// # Errors
/// A limit is not valid, or there are too many variables.
pub(super) async fn of_project(
    app: &App,
    client: &Client,
    file: &ProjectFile,
) -> Result<Deployment, CliError> {
    let environment = Environment::try_new(file.environment.clone())
        .map_err(|error| deployer::invalid("the environment", &error))?;
    let settings = Deployment {
        limits: resolved(app, client, &file.limits).await?,
        journal: file.journal,
        protocols: file.protocols.clone(),
        services: file.services.clone(),
        rights: file.rights.clone(),
        topics: Some(file.topics.clone()),
        schedules: file.schedules.clone(),
        entities: file.entities,
        idle_after_ms: file.idle_after_ms,
        description: file.description.clone(),
        input_schema: file.input_schema.clone(),
        accepts: Some(file.accepts.clone().into()),
        environment: Some(environment.into_variables()),
        ..Deployment::default()
    };
    merge(Deployment::default(), settings)
}

#[cfg(test)]
mod tests;
