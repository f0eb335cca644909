//! The settings of a deployment: those of the current version or of a project file, with the changes that flags name.
//!
//! The API is declarative: an absent field means its default. So this command reads the settings of the current version and
//! sends them again. Only the idle time is kept by the node.

use std::collections::BTreeMap;

use caxton_api::{
    codes, paths,
    types::{
        Accepts, Agent, AgentSettings, Change, Deployed, Deployment, EntitySettings, LimitInfo,
        Schedule,
    },
};
use caxton_capabilities::{Address, Environment, Reason, environment::is_variable};

use super::{env_file, project_file::ProjectFile};
use crate::{
    args::{Deploy, Expiry, SettingFlags, TypedVariable},
    client::{Client, Request},
    commands::{App, limits, node::known_limits},
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    values::millis,
};

/// Attempts to deploy while others deploy the same agent.
const ATTEMPTS_MAX: u32 = 5;

/// The limit that gives an agent a journal, and its value unless the deployment names one.
const JOURNAL_LIMIT: &str = "journal_bytes";
const JOURNAL_BYTES: u64 = 32 << 20;

fn set_journal(limits: &mut BTreeMap<String, u64>, has_journal: bool) {
    let named = limits
        .get(JOURNAL_LIMIT)
        .copied()
        .filter(|bytes| *bytes > 0);
    let bytes = if has_journal {
        named.unwrap_or(JOURNAL_BYTES)
    } else {
        0
    };
    limits.insert(JOURNAL_LIMIT.to_owned(), bytes);
}

/// Refuses a limit that says the opposite of the switch beside it.
fn check_journal(limits: &BTreeMap<String, u64>, has_journal: bool) -> Result<(), CliError> {
    match limits.get(JOURNAL_LIMIT) {
        Some(bytes) if (*bytes > 0) != has_journal => {
            let switch = if has_journal { "on" } else { "off" };
            let what = format!(
                "the journal is turned {switch}, but the limit `{JOURNAL_LIMIT}` is {bytes}"
            );
            Err(CliError::new(&explain::INPUT, Exit::Usage, what)
                .fix("remove one of the two settings"))
        }
        Some(_) | None => Ok(()),
    }
}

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
        Ok(Deployment {
            limits,
            protocols: replaced(base.protocols, &flags.protocols),
            services: replaced(base.services, &flags.services),
            topics: replaced(Some(base.topics), &flags.topics).unwrap_or_default(),
            schedules: self.schedules.clone().unwrap_or(base.schedules),
            entities: entities(base.entities, flags)?,
            idle_after_ms: flags.idle_after.or(base.idle_after_ms),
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
        accepts: Some(file.accepts.clone()),
        environment: Some(file.environment.clone()),
        ..Deployment::default()
    })
}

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
fn repeated(settings: AgentSettings, agent: &Address) -> Deployment {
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
        environment: Some(settings.environment),
        ..Deployment::default()
    }
}

/// The settings that a node of an earlier release reports: no rights, no accepted messages, and every limit.
fn reported(agent: Agent, known: &[LimitInfo]) -> Deployment {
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
pub(super) struct Kept {
    pub(super) deployed: Deployed,
    /// Settings that were lost, because the previous version's are unknown.
    pub(super) lost: Vec<String>,
}

/// Deploys with the settings of the current version, changed by `overrides`; with `--reset`, with the default settings.
///
/// `deploy` sends the deployment. If another client deploys the agent in between, the settings are read again, so that no
/// change is lost.
///
/// # Errors
/// The settings are not valid or cannot be read, or `deploy` fails.
pub(super) async fn deploy_keeping(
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
fn is_lost(change: &Change, flags: &SettingFlags) -> bool {
    if change.field == "idle_after_ms"
        || (flags.no_entities && change.field.starts_with("entities."))
    {
        return false;
    }
    let is_reset = change.from.is_some() && change.to.is_none();
    let has_default_rights = change.field == "rights" && flags.rights.is_empty();
    change.field != "program" && (is_reset || (change.from.is_some() && has_default_rights))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn journal_has_the_default_size_unless_a_limit_names_one() {
        for (before, has_journal, after) in [
            (None, true, 32 << 20),
            (Some(0), true, 32 << 20),
            (Some(7), true, 7),
            (Some(7), false, 0),
        ] {
            let mut limits =
                BTreeMap::from_iter(before.map(|bytes| (JOURNAL_LIMIT.to_owned(), bytes)));
            set_journal(&mut limits, has_journal);
            assert_eq!(limits[JOURNAL_LIMIT], after);
        }
        let parsed = |line| {
            ProjectFile::parse(&format!("program = 'a'\n{line}"))
                .ok()
                .map(|file| file.journal)
        };
        assert_eq!(
            ["", "journal = true", "journal = 'yes'"].map(parsed),
            [Some(None), Some(Some(true)), None]
        );
    }

    #[test]
    fn last_word_of_a_schedule_is_its_zone_unless_it_is_a_weekday() {
        for (text, cron, time_zone) in [
            ("a=30 2 * * *", "30 2 * * *", "UTC"),
            (
                "a = 30 2 * * *  Europe/Vienna ",
                "30 2 * * *",
                "Europe/Vienna",
            ),
            ("a=0 9 * * MON-FRI", "0 9 * * MON-FRI", "UTC"),
            ("a=0 9 * * sat Singapore", "0 9 * * sat", "Singapore"),
            ("a=0 9 * * 5L", "0 9 * * 5L", "UTC"),
            ("a=@daily", "@daily", "UTC"),
            ("a=@daily Etc/GMT+1", "@daily", "Etc/GMT+1"),
        ] {
            let (name, found) = schedule(text).unwrap();
            assert_eq!(
                (&*name, &*found.cron, &*found.time_zone),
                ("a", cron, time_zone)
            );
        }
        assert_eq!(schedule("30 2 * * *").unwrap_err().exit, Exit::Usage);
    }

    fn current() -> AgentSettings {
        AgentSettings {
            limits: BTreeMap::from([("cpu".to_owned(), 2_000), ("wall".to_owned(), 9_000)]),
            protocols: words("request"),
            services: words("money"),
            rights: vec!["send acme/*".to_owned(), "send other/*".to_owned()],
            accepts: Some(Accepts {
                senders: words("acme/*"),
                signed: true,
                ..Accepts::default()
            }),
            environment: BTreeMap::from([
                ("REGION".to_owned(), "eu".to_owned()),
                ("LEVEL".to_owned(), "low".to_owned()),
            ]),
            schedules: BTreeMap::new(),
            topics: Vec::new(),
            entities: None,
        }
    }

    fn agent() -> Address {
        "acme/billing".parse().unwrap()
    }

    #[test]
    fn deployment_without_flags_repeats_the_current_settings() {
        let sent = Overrides::default()
            .apply(repeated(current(), &agent()))
            .unwrap();
        let current = current();
        assert_eq!(sent.limits, current.limits);
        assert_eq!(sent.protocols, Some(current.protocols));
        assert_eq!(sent.services, Some(current.services));
        assert_eq!(sent.rights, Some(current.rights));
        assert_eq!(sent.accepts, current.accepts);
        assert_eq!(sent.environment, Some(current.environment));
    }

    #[test]
    fn idle_time_also_applies_to_entities_unless_it_is_never() {
        for (text, entities, expected) in [
            (None, false, (None, None)),
            (Some("2s"), false, (Some(2_000), None)),
            (Some("2s"), true, (Some(2_000), Some(2_000))),
            (Some("never"), true, (Some(0), None)),
        ] {
            let flags = SettingFlags {
                idle_after: text.map(|text| SettingFlags::parse_idle_ms(text).unwrap()),
                entities,
                ..SettingFlags::default()
            };
            let overrides = Overrides::read(&flags).unwrap();
            let sent = overrides.apply(repeated(current(), &agent())).unwrap();
            let of_entities = sent.entities.and_then(|settings| settings.idle_after_ms);
            assert_eq!((sent.idle_after_ms, of_entities), expected);
        }
    }

    #[test]
    fn default_rights_are_not_repeated_by_name() {
        let settings = AgentSettings {
            rights: vec!["send acme/*".to_owned()],
            ..current()
        };
        assert_eq!(repeated(settings, &agent()).rights, None);
    }

    #[test]
    fn settings_that_an_earlier_release_reports_are_repeated() {
        // Such a node reports no `settings`, and every limit.
        let agent: Agent = serde_json::from_value(serde_json::json!({
            "id": "agt_1", "tenant": "acme", "name": "billing", "state": "running", "version": 4, "sequence": 9,
            "program": "sha256:a", "source": "billing.wasm", "owner": "operator:ann", "created_at": "", "deployed_at": "",
            "node": "node-1", "mailbox": 0, "mailbox_max": 1024, "handled": 0, "failed": 0, "instances": 0,
            "memory_bytes": 0, "cpu_us": 0, "services": ["money"], "protocols": ["request"],
            "limits": {"cpu": 2000, "wall": 5000},
        }))
        .unwrap();
        let limit = |name: &str, default: u64| LimitInfo {
            name: name.to_owned(),
            unit: "milliseconds".to_owned(),
            default,
            max: 60_000,
            doc: String::new(),
        };
        let known = [limit("cpu", 1_000), limit("wall", 5_000)];
        let sent = Overrides::default().apply(reported(agent, &known)).unwrap();
        assert_eq!(sent.limits, BTreeMap::from([("cpu".to_owned(), 2_000)]));
        assert_eq!(sent.services, Some(words("money")));
        assert_eq!(sent.protocols, Some(words("request")));
        assert_eq!((sent.rights, sent.accepts), (None, None));
    }

    #[test]
    fn flags_change_only_what_they_name() {
        let flags = SettingFlags {
            services: words("invoices ledger"),
            protocols: vec![String::new()],
            accept: words("request"),
            variables: vec!["LEVEL=high".to_owned().into()],
            ..SettingFlags::default()
        };
        let overrides = Overrides {
            limits: BTreeMap::from([("cpu".to_owned(), 3_000)]),
            ..Overrides::read(&flags).unwrap()
        };
        let sent = overrides.apply(repeated(current(), &agent())).unwrap();
        let limits = sent.limits.into_iter().collect::<Vec<_>>();
        assert_eq!(
            limits,
            [("cpu".to_owned(), 3_000), ("wall".to_owned(), 9_000)]
        );
        assert_eq!(sent.services, Some(words("invoices ledger")));
        assert_eq!(sent.protocols, None);
        let accepts = sent.accepts.unwrap();
        assert_eq!(accepts.senders, words("acme/*"));
        assert_eq!(accepts.performatives, words("request"));
        assert!(accepts.signed);
        let environment = sent.environment.unwrap();
        assert_eq!(environment["LEVEL"], "high");
        assert_eq!(environment["REGION"], "eu");
    }

    #[test]
    fn empty_variable_removes_those_of_the_version_before() {
        let sent = |variables: &[&str]| {
            let typed = |text: &&str| TypedVariable((*text).to_owned());
            let flags = SettingFlags {
                variables: variables.iter().map(typed).collect(),
                ..SettingFlags::default()
            };
            let overrides = Overrides::read(&flags).unwrap();
            overrides.apply(repeated(current(), &agent())).unwrap()
        };
        assert_eq!(sent(&[""]).environment, None);
        assert_eq!(sent(&[""]).services, Some(words("money")));
        let one = BTreeMap::from([("LEVEL".to_owned(), "high".to_owned())]);
        assert_eq!(sent(&["LEVEL=high", ""]).environment, Some(one));
    }

    #[test]
    fn typed_variables_replace_those_of_files() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("eu.env");
        fs::write(&file, "REGION=eu\nLEVEL=low\n").unwrap();
        let read = |variable: &str| {
            let flags = SettingFlags {
                variable_files: vec![file.clone()],
                variables: vec![variable.to_owned().into()],
                ..SettingFlags::default()
            };
            Overrides::read(&flags)
        };
        let overrides = read("LEVEL=a=b").unwrap();
        assert_eq!(overrides.environment["LEVEL"], "a=b");
        assert_eq!(overrides.environment["REGION"], "eu");
        for invalid in ["hunter2", "9=hunter2"] {
            let error = read(invalid).err().unwrap();
            assert_eq!(error.exit, Exit::Usage);
            assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
        }
    }

    #[test]
    fn only_settings_that_no_flag_names_are_lost() {
        let lost = |field: &str, to: Option<&str>, flags: &SettingFlags| {
            let change = Change {
                field: field.to_owned(),
                from: Some("before".to_owned()),
                to: to.map(str::to_owned),
            };
            is_lost(&change, flags)
        };
        let none = SettingFlags::default();
        assert!(lost("services", None, &none));
        assert!(!lost("idle_after_ms", None, &none));
        assert!(lost("rights", Some("send acme/*"), &none));
        assert!(!lost("program", Some("sha256:b"), &none));
        assert!(!lost("services", Some("money"), &none));
        let named = SettingFlags {
            rights: vec!["send acme/*".to_owned()],
            ..SettingFlags::default()
        };
        assert!(!lost("rights", Some("send acme/*"), &named));
    }
}
