//! Flags change only the settings that they name.

use std::fs;

use caxton_api::types::{Agent, AgentSettings, Change, LimitInfo};
use caxton_capabilities::Address;

use super::{
    current::{is_lost, repeated, reported},
    *,
};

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

fn current() -> AgentSettings {
    AgentSettings {
        description: None,
        input_schema: None,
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
