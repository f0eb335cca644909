//! The settings of a deployment: those of the current version or of a project file, with the changes that flags name.

mod current;
mod journal;

use std::collections::BTreeMap;

use caxton_api::types::{Accepts, Deployment, EntitySettings, Schedule};
use caxton_capabilities::{Environment, environment::is_variable};

pub(super) use self::current::{Kept, deploy_keeping};
use self::journal::{check_journal, set_journal};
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

    /// The settings of `base` with these changes.
    ///
    /// # Errors
    /// The variables together are too many or too long.
    fn apply(&self, base: Deployment) -> Result<Deployment, CliError> {
        let mut limits = base.limits;
        limits.extend(self.limits.clone());
        if self.flags.journal || self.flags.no_journal {
            check_journal(&self.limits, self.flags.journal)?;
            set_journal(&mut limits, self.flags.journal);
        }
        let before = base.environment.filter(|_| !self.clears_environment);
        let mut environment = before.unwrap_or_default();
        environment.extend(self.environment.clone());
        let environment = Environment::try_new(environment)
            .map_err(|error| deployer::invalid("the environment", &error))?
            .into_variables();
        let flags = &self.flags;
        let accepts = base.accepts.unwrap_or_default();
        let rate = flags.accept_rate.clone().or(accepts.rate);
        let accepts = Accepts {
            senders: replaced(Some(accepts.senders), &flags.accept_from).unwrap_or_default(),
            performatives: replaced(Some(accepts.performatives), &flags.accept).unwrap_or_default(),
            rate: rate.filter(|rate| !rate.is_empty()),
            signed: accepts.signed || flags.accept_signed,
        };
        let given =
            |flag: &Option<String>, before| flag.clone().or(before).filter(|text| !text.is_empty());
        let description = given(&flags.description, base.description);
        let is_removed = flags.description.as_deref() == Some("");
        let input_schema = given(
            &flags.input_schema,
            base.input_schema.filter(|_| !is_removed),
        );
        Ok(Deployment {
            limits,
            protocols: replaced(base.protocols, &flags.protocols),
            services: replaced(base.services, &flags.services),
            topics: replaced(Some(base.topics), &flags.topics).unwrap_or_default(),
            schedules: self.schedules.clone().unwrap_or(base.schedules),
            entities: entities(base.entities, flags)?,
            idle_after_ms: flags.idle_after.or(base.idle_after_ms),
            description,
            input_schema,
            rights: replaced(base.rights, &flags.rights),
            accepts: (accepts != Accepts::default()).then_some(accepts),
            environment: (!environment.is_empty()).then_some(environment),
            ..Deployment::default()
        })
    }
}

/// The settings of entities, with those that flags change.
fn entities(
    before: Option<EntitySettings>,
    flags: &SettingFlags,
) -> Result<Option<EntitySettings>, CliError> {
    let enabled = before.or_else(|| flags.entities.then(EntitySettings::default));
    let Some(before) = enabled.filter(|_| !flags.no_entities) else {
        if flags.entities_max.is_some() || flags.expire_after.is_some() {
            let what = "--entities-max and --expire-after need an agent with entities";
            return Err(CliError::new(&explain::USAGE, Exit::Usage, what).repeat_with("--entities"));
        }
        return Ok(None);
    };
    Ok(Some(EntitySettings {
        max: flags.entities_max.or(before.max),
        idle_after_ms: flags
            .idle_after
            .filter(|ms| *ms > 0)
            .or(before.idle_after_ms),
        expire_after_ms: flags
            .expire_after
            .map_or(before.expire_after_ms, |Expiry(after)| after.map(millis)),
    }))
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

/// The list that flags name, or else the one before. A single empty value resets the list to its default.
fn replaced(before: Option<Vec<String>>, flags: &[String]) -> Option<Vec<String>> {
    if flags.is_empty() {
        return before;
    }
    let named: Vec<String> = flags
        .iter()
        .filter(|text| !text.is_empty())
        .cloned()
        .collect();
    (!named.is_empty()).then_some(named)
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

/// The settings of a project, with those that flags change.
///
/// # Errors
/// A limit is not valid, or there are too many variables.
pub(super) async fn of_project(
    app: &App,
    client: &Client,
    file: &ProjectFile,
    overrides: &Overrides,
) -> Result<Deployment, CliError> {
    let mut limits = resolved(app, client, &file.limits).await?;
    if let Some(has_journal) = file.journal {
        check_journal(&limits, has_journal)?;
        set_journal(&mut limits, has_journal);
    }
    overrides.apply(Deployment {
        limits,
        protocols: file.protocols.clone(),
        services: file.services.clone(),
        rights: file.rights.clone(),
        topics: file.topics.clone(),
        schedules: file.schedules.clone(),
        entities: file.entities,
        idle_after_ms: file.idle_after_ms,
        description: file.description.clone(),
        input_schema: file.input_schema.clone(),
        accepts: Some(file.accepts.clone()),
        environment: Some(file.environment.clone()),
        ..Deployment::default()
    })
}

#[cfg(test)]
mod tests;
