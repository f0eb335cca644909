//! Flags change only the settings that they name.

use std::fs;

use caxton_api::types::Accepts;

use super::*;

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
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

fn current() -> Deployment {
    Deployment {
        limits: BTreeMap::from([("cpu".to_owned(), 2_000), ("wall".to_owned(), 9_000)]),
        protocols: Some(words("request")),
        services: Some(words("money")),
        rights: Some(vec!["send acme/*".to_owned(), "send other/*".to_owned()]),
        accepts: Some(AcceptsChange {
            senders: Some(words("acme/*")),
            signed: Some(true),
            ..AcceptsChange::default()
        }),
        environment: Some(BTreeMap::from([
            ("REGION".to_owned(), "eu".to_owned()),
            ("LEVEL".to_owned(), "low".to_owned()),
        ])),
        idle_after_ms: Some(9),
        ..Deployment::default()
    }
}

/// The current settings with the changes of the flags.
fn applied(overrides: &Overrides) -> Result<Deployment, CliError> {
    overrides.with_entity_settings(merge(current(), overrides.patch()?)?)
}

#[test]
fn deployment_without_flags_names_no_setting() {
    let [sent, empty] = [Overrides::default().patch().unwrap(), Deployment::default()]
        .map(|deployment| serde_json::to_value(deployment).unwrap());
    assert_eq!(sent, empty);
}

#[test]
fn idle_time_also_applies_to_entities_unless_it_is_never() {
    for (text, entities, expected) in [
        (None, false, (Some(9), None)),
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
        let sent = applied(&overrides).unwrap();
        let of_entities = sent.entities.and_then(|settings| settings.idle_after_ms);
        assert_eq!((sent.idle_after_ms, of_entities), expected);
    }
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
    let sent = applied(&overrides).unwrap();
    let limits = sent.limits.into_iter().collect::<Vec<_>>();
    assert_eq!(
        limits,
        [("cpu".to_owned(), 3_000), ("wall".to_owned(), 9_000)]
    );
    assert_eq!(sent.services, Some(words("invoices ledger")));
    assert_eq!(sent.protocols, None);
    let accepts = Accepts::from(sent.accepts.unwrap());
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
        applied(&overrides).unwrap()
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
