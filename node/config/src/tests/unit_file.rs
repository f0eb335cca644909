//! `config/systemd/caxton.service`: start command, timeouts and hardening.

use std::{fs, process::Command};

use caxton_testing::needs;

use super::Machine;
use crate::{Flags, Origin, load::known_keys, resolve::variable, units::parse_duration};

const UNIT: &str = include_str!("../../../../config/systemd/caxton.service");

/// All values of a directive. Lines that start with `#` are comments.
fn values(name: &str) -> Vec<&'static str> {
    let line = |line: &'static str| line.split_once('=').filter(|(key, _)| *key == name);
    UNIT.lines()
        .filter_map(line)
        .map(|(_, value)| value)
        .collect()
}

#[track_caller]
fn check(name: &str, expected: &str) {
    assert_eq!(values(name), [expected], "{name}");
}

#[test]
fn unit_starts_the_node_and_waits_until_it_is_ready() {
    check("Type", "notify-reload");
    check("WatchdogSec", "30s");
    check(
        "ExecStart",
        "/usr/bin/caxton node start --config /etc/caxton/node.yaml",
    );
    check("WantedBy", "multi-user.target");
    check("Restart", "on-failure");
}

#[test]
fn stop_timeout_of_the_unit_exceeds_the_shutdown_grace() {
    check("KillSignal", "SIGTERM");
    let timeout = parse_duration(values("TimeoutStopSec")[0]).unwrap();
    let grace = Machine::new()
        .load(&Flags::default())
        .unwrap()
        .config
        .shutdown_grace;
    assert!(timeout > grace, "{timeout:?} is not longer than {grace:?}");
}

#[test]
fn unit_repeats_the_start_during_an_outage() {
    check("StartLimitIntervalSec", "0");
    check("RestartPreventExitStatus", "2 4");
}

#[test]
fn unit_is_hardened() {
    for (name, value) in [
        ("DynamicUser", "yes"),
        ("StateDirectory", "caxton"),
        ("StateDirectoryMode", "0700"),
        ("UMask", "0077"),
        ("ProtectSystem", "strict"),
        ("ProtectHome", "yes"),
        ("PrivateTmp", "yes"),
        ("PrivateDevices", "yes"),
        ("NoNewPrivileges", "yes"),
        ("CapabilityBoundingSet", ""),
        ("AmbientCapabilities", ""),
        ("RestrictNamespaces", "yes"),
        ("LimitNOFILE", "65536"),
        ("LimitCORE", "0"),
    ] {
        check(name, value);
    }
}

#[test]
fn unit_allows_compiled_programs_and_explains_why() {
    check("MemoryDenyWriteExecute", "no");
    let before = UNIT.split("\nMemoryDenyWriteExecute=").next().unwrap();
    let reason = before.rsplit("\n\n").next().unwrap();
    assert!(reason.contains("machine code"), "{reason}");
}

#[test]
fn unit_configures_a_production_node() {
    let mut machine = Machine::new()
        .set("CAXTON_API_TLS_CERTIFICATE", "/etc/caxton/tls/cert.pem")
        .set("CAXTON_API_TLS_KEY", "/etc/caxton/tls/key.pem");
    let known: Vec<String> = known_keys().iter().map(|key| variable(key)).collect();
    let settings = values("Environment");
    for setting in &settings {
        let (name, value) = setting.split_once('=').unwrap();
        assert!(known.contains(&name.to_owned()), "unknown setting {name}");
        machine = machine.set(name, value);
    }
    let loaded = machine.load(&Flags::default()).unwrap();
    assert_eq!(loaded.config.node.mode.to_string(), "production");
    assert_eq!(
        loaded.config.node.data.to_str(),
        Some("/var/lib/caxton"),
        "the unit's StateDirectory"
    );
    let given = loaded
        .origins
        .iter()
        .filter(|setting| matches!(setting.origin, Origin::Environment(_)));
    assert_eq!(given.count(), settings.len() + 2);
}

#[test]
fn systemd_accepts_the_unit_file() {
    needs!(SystemdAnalyze);
    let machine = Machine::new();
    let path = machine.path("caxton.service");
    // Neither the binary nor its manual is installed where tests run, so use a shell and no manual.
    let unit = UNIT
        .replace("/usr/bin/caxton", "/bin/sh")
        // As the drop-in for systemd before version 253 does.
        .replace("Type=notify-reload", "Type=notify")
        .replace("Documentation=man:caxton(1)\n", "");
    fs::write(&path, unit).unwrap();
    let mut command = Command::new("systemd-analyze");
    command.args(["verify", "--man=no"]).arg(&path);
    let output = command.output().unwrap();
    let output_text = String::from_utf8_lossy(&output.stderr);
    let ours: Vec<&str> = output_text
        .lines()
        .filter(|line| line.contains("caxton"))
        .collect();
    assert!(output.status.success() && ours.is_empty(), "{output_text}");
}

#[test]
fn service_reads_its_keys_from_credentials_and_stays_protected_with_others() {
    let names = ["data.key", "secrets.key"];
    assert_eq!(
        values("LoadCredential"),
        names.map(|name| format!("{name}:/etc/caxton/{name}"))
    );
    assert_eq!(
        values("SetCredential"),
        names.map(|name| format!("{name}:none"))
    );
    let key = "1".repeat(64);
    let named = "encryption: {key_file: /etc/caxton/data.key}\nsecrets: {key_file: /etc/caxton/secrets.key}";
    for (credential, settings, expected) in [
        ("none", "", "etc/caxton/data.key -"),
        (&key, "", "run/data.key run/secrets.key"),
        ("", "", "run/data.key run/secrets.key"),
        (
            &key,
            "encryption: {key_file: own.key}",
            "etc/caxton/own.key run/secrets.key",
        ),
        (&key, named, "run/data.key run/secrets.key"),
    ] {
        let machine = Machine::new()
            .write("run/data.key", credential)
            .write("run/secrets.key", credential)
            .write("etc/caxton/node.yaml", settings)
            .set("CAXTON_NODE_MODE", "production");
        let folder = machine.path("run");
        let machine = machine.set("CREDENTIALS_DIRECTORY", folder.to_str().unwrap());
        let config = machine.load(&Flags::default()).unwrap().config;
        assert!(
            config.is_protected() && config.security.require_protection,
            "{settings}"
        );
        let files = [config.encryption.key_file, config.secrets.key_file].map(|file| {
            let file = file.unwrap_or_else(|| machine.path("-"));
            file.strip_prefix(machine.path(""))
                .unwrap()
                .display()
                .to_string()
        });
        assert_eq!(files.join(" "), expected, "{settings}");
    }
}
