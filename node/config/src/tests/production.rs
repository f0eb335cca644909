//! The defaults of a production node.

use super::Machine;
use crate::{Config, ConfigError, DefaultKeys, Flags, Isolation};

fn load(machine: Machine, settings: &str) -> Result<Config, ConfigError> {
    let machine = machine.write("etc/caxton/node.yaml", settings);
    let machine = machine.set("CAXTON_NODE_MODE", "production");
    Ok(machine.load(&Flags::default())?.config)
}

#[test]
fn production_node_has_the_safe_value_of_each_setting() {
    let machine = Machine::new().write("etc/caxton/secrets.key", "");
    let keys = DefaultKeys {
        data: Some(machine.path("etc/caxton/data.key")),
        secrets: Some(machine.path("etc/caxton/secrets.key")),
    };
    let config = load(machine, "").unwrap();
    assert_eq!(config.isolation, Isolation::Process);
    assert!(config.security.require_protection && config.backup.with_ca);
    assert!(!config.agents.create_tenants);
    assert_eq!(config.trace.content_bytes, 0);
    assert_eq!(config.encryption.key_file, keys.data);
    assert_eq!(config.secrets.key_file, keys.secrets);
    assert_eq!(config.default_keys, keys);
}

#[test]
fn giving_up_one_protection_must_be_confirmed_and_leaves_the_other() {
    for (setting, expected) in [
        ("isolation: none", (Isolation::None, true)),
        ("encryption: {key_file: none}", (Isolation::Process, false)),
    ] {
        let refused = load(Machine::new(), setting).unwrap_err().to_string();
        assert!(refused.contains("require_protection: false"), "{refused}");
        let confirmed = format!("{setting}\nsecurity: {{require_protection: false}}");
        let config = load(Machine::new(), &confirmed).unwrap();
        let is_encrypted = config.encryption.key_file.is_some();
        assert_eq!((config.isolation, is_encrypted), expected);
    }
}

#[test]
fn key_that_a_setting_names_is_not_a_default_one() {
    let settings = "encryption: {key: 'pkcs11:data'}\nsecrets: {key_file: /own.key}\n\
        keys: {pkcs11: {module: /module.so, token: caxton, pin_file: /pin}}";
    let config = load(Machine::new(), settings).unwrap();
    assert!(config.is_protected());
    assert_eq!(config.encryption.key_file, None);
    assert_eq!(config.default_keys, DefaultKeys::default());
}
