//! Which crate may use which, and what the sources of a crate must not use.

use std::{fs, path::Path};

use crate::tidy::{ROOT, all_sources, code};

/// The folder of each crate, and the crates of this workspace that it may depend on. `cli` uses `node` from one file.
pub(crate) const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("capabilities", &[]),
    ("capabilities/policy", &["caxton-capabilities"]),
    ("sandbox", &["caxton-capabilities", "caxton-files"]),
    ("actors", &["caxton-capabilities"]),
    ("node/api", &["caxton-audit", "caxton-capabilities"]),
    ("node/pki", &[]),
    ("node/mesh", &["caxton-pki"]),
    ("node/pkcs11", &["caxton-pki"]),
    ("node/audit", &["caxton-capabilities", "caxton-files"]),
    ("node/jwt", &[]),
    ("node/files", &[]),
    (
        "node/config",
        &[
            "caxton-capabilities",
            "caxton-files",
            "caxton-jwt",
            "caxton-pki",
            "caxton-sandbox",
        ],
    ),
    (
        "node/store",
        &[
            "caxton-actors",
            "caxton-api",
            "caxton-capabilities",
            "caxton-files",
        ],
    ),
    ("node/egress", &["caxton-capabilities"]),
    ("node/consensus", &["caxton-files", "caxton-store"]),
    (
        "node/environment",
        &[
            "caxton-actors",
            "caxton-capabilities",
            "caxton-config",
            "caxton-egress",
            "caxton-files",
            "caxton-pki",
        ],
    ),
    (
        "node/metadata",
        &[
            "caxton-actors",
            "caxton-capabilities",
            "caxton-consensus",
            "caxton-environment",
            "caxton-files",
            "caxton-mesh",
            "caxton-store",
        ],
    ),
    (
        "node/audit/service",
        &[
            "caxton-actors",
            "caxton-audit",
            "caxton-capabilities",
            "caxton-config",
            "caxton-environment",
            "caxton-files",
            "caxton-mesh",
        ],
    ),
    (
        "node/keys",
        &[
            "caxton-aws",
            "caxton-capabilities",
            "caxton-config",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-pkcs11",
            "caxton-pki",
        ],
    ),
    (
        "node/aws",
        &[
            "caxton-capabilities",
            "caxton-config",
            "caxton-egress",
            "caxton-environment",
        ],
    ),
    (
        "node/backups",
        &[
            "caxton-actors",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-aws",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-environment",
            "caxton-files",
            "caxton-metadata",
            "caxton-partitions",
            "caxton-pki",
        ],
    ),
    ("node/databases", &["caxton-egress"]),
    (
        "node/mirror",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-databases",
            "caxton-devices",
            "caxton-egress",
            "caxton-environment",
            "caxton-metadata",
            "caxton-partitions",
            "caxton-store",
        ],
    ),
    (
        "node/ca",
        &[
            "caxton-api",
            "caxton-environment",
            "caxton-files",
            "caxton-keys",
            "caxton-pki",
        ],
    ),
    (
        "node/access",
        &[
            "caxton-actors",
            "caxton-api",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-capabilities",
            "caxton-config",
            "caxton-databases",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-jwt",
            "caxton-keys",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-pki",
            "caxton-policy",
        ],
    ),
    (
        "node/cluster",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-api",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-config",
            "caxton-environment",
            "caxton-files",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-pki",
            "caxton-store",
        ],
    ),
    (
        "node/runtime",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-aws",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-databases",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-keys",
            "caxton-metadata",
            "caxton-protocols",
            "caxton-sandbox",
            "caxton-store",
        ],
    ),
    (
        "node/partitions",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-consensus",
            "caxton-environment",
            "caxton-files",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-store",
        ],
    ),
    (
        "node/remote",
        &[
            "caxton-capabilities",
            "caxton-files",
            "caxton-mesh",
            "caxton-pkcs11",
            "caxton-pki",
        ],
    ),
    (
        "node/devices",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-environment",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-partitions",
            "caxton-pki",
            "caxton-remote",
            "caxton-runtime",
        ],
    ),
    (
        "node/console",
        &["caxton-api", "caxton-egress", "caxton-jwt"],
    ),
    (
        "node/protocols",
        &["caxton-api", "caxton-capabilities", "caxton-egress"],
    ),
    (
        "node/telemetry",
        &[
            "caxton-actors",
            "caxton-api",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-capabilities",
            "caxton-config",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-store",
        ],
    ),
    (
        "node/http",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-api",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-backups",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-console",
            "caxton-databases",
            "caxton-devices",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-jwt",
            "caxton-keys",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-mirror",
            "caxton-partitions",
            "caxton-pki",
            "caxton-policy",
            "caxton-protocols",
            "caxton-runtime",
            "caxton-sandbox",
            "caxton-store",
            "caxton-telemetry",
        ],
    ),
    (
        "node",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-api",
            "caxton-audit",
            "caxton-audit-service",
            "caxton-backups",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-config",
            "caxton-devices",
            "caxton-egress",
            "caxton-environment",
            "caxton-files",
            "caxton-http",
            "caxton-keys",
            "caxton-metadata",
            "caxton-mirror",
            "caxton-partitions",
            "caxton-pki",
            "caxton-remote",
            "caxton-runtime",
            "caxton-sandbox",
            "caxton-store",
            "caxton-telemetry",
        ],
    ),
    (
        "cli",
        &[
            "caxton-api",
            "caxton-audit",
            "caxton-capabilities",
            "caxton-node",
            "caxton-pki",
            "caxton-policy",
            "caxton-remote",
        ],
    ),
    (
        "cluster-tests",
        &[
            "caxton-api",
            "caxton-cli",
            "caxton-history",
            "caxton-node",
            "caxton-testing",
        ],
    ),
    ("cluster-tests/features", &[]),
    ("cluster-tests/history", &[]),
    (
        "cluster-tests/simulation",
        &[
            "caxton-access",
            "caxton-actors",
            "caxton-ca",
            "caxton-capabilities",
            "caxton-cluster",
            "caxton-consensus",
            "caxton-environment",
            "caxton-features",
            "caxton-mesh",
            "caxton-metadata",
            "caxton-partitions",
            "caxton-store",
        ],
    ),
    ("cluster-tests/testing", &[]),
];

const BELOW_API_AND_SANDBOX: &[&str] = &[
    "caxton_sandbox",
    "axum",
    "quinn",
    "chitchat",
    "wasmtime",
    "redb",
];

/// Crates, modules and functions that the sources of a folder must not use.
const FORBIDDEN_APIS: &[(&str, &[&str])] = &[
    (
        "capabilities/src",
        &[
            "tokio",
            "ractor",
            "std::fs",
            "std::net",
            "SystemTime::now",
            "Instant::now",
        ],
    ),
    (
        "capabilities/policy/src",
        &[
            "tokio",
            "std::fs",
            "TcpStream",
            "UdpSocket",
            "SystemTime::now",
            "Instant::now",
            "Timestamp::now",
            "ZonedDateTime::now",
            "TimeZone::get",
            "TimeZone::system",
        ],
    ),
    (
        "sandbox/src",
        &["caxton_actors", "caxton_node", "ractor", "quinn"],
    ),
    (
        "actors/src",
        &[
            "caxton_sandbox",
            "caxton_node",
            "wasmtime",
            "quinn",
            "chitchat",
            "axum",
        ],
    ),
    ("node/api/src", &["caxton_node", "axum", "tokio"]),
    (
        "node/pki/src",
        &[
            "tokio",
            "std::fs",
            "TcpStream",
            "UdpSocket",
            "SystemTime::now",
            "Instant::now",
        ],
    ),
    (
        "node/audit/src",
        &[
            "tokio",
            "TcpStream",
            "UdpSocket",
            "SystemTime::now",
            "Instant::now",
        ],
    ),
    (
        "node/jwt/src",
        &[
            "tokio",
            "std::fs",
            "TcpStream",
            "UdpSocket",
            "SystemTime",
            "Instant",
            "SystemRandom",
        ],
    ),
    (
        "node/mesh/src",
        &[
            "caxton_node",
            "caxton_actors",
            "caxton_sandbox",
            "std::fs",
            "SystemTime::now",
        ],
    ),
    (
        "node/files/src",
        &["tokio", "TcpStream", "UdpSocket", "SystemTime::now"],
    ),
    (
        "node/config/src",
        &["tokio", "axum", "TcpStream", "UdpSocket", "SystemTime::now"],
    ),
    (
        "node/store/src",
        &[
            "caxton_cluster",
            "caxton_metadata",
            "caxton_mesh",
            "axum",
            "quinn",
            "wasmtime",
        ],
    ),
    (
        "node/consensus/src",
        &[
            "caxton_cluster",
            "caxton_metadata",
            "caxton_http",
            "caxton_mesh",
            "caxton_sandbox",
            "axum",
            "quinn",
            "redb",
            "SystemTime::now",
        ],
    ),
    ("node/access/src", BELOW_API_AND_SANDBOX),
    ("node/audit/service/src", BELOW_API_AND_SANDBOX),
    ("node/aws/src", BELOW_API_AND_SANDBOX),
    ("node/backups/src", BELOW_API_AND_SANDBOX),
    ("node/databases/src", BELOW_API_AND_SANDBOX),
    ("node/mirror/src", BELOW_API_AND_SANDBOX),
    ("node/ca/src", BELOW_API_AND_SANDBOX),
    ("node/cluster/src", BELOW_API_AND_SANDBOX),
    ("node/environment/src", BELOW_API_AND_SANDBOX),
    ("node/keys/src", BELOW_API_AND_SANDBOX),
    ("node/metadata/src", BELOW_API_AND_SANDBOX),
    (
        "node/runtime/src",
        &["axum", "quinn", "chitchat", "wasmtime", "redb"],
    ),
    (
        "node/http/src",
        &["caxton_node", "quinn", "chitchat", "wasmtime", "redb"],
    ),
    (
        "node/remote/src",
        &["SystemTime::now", "axum", "wasmtime", "redb"],
    ),
    (
        "node/devices/src",
        &["SystemTime::now", "axum", "quinn", "wasmtime", "redb"],
    ),
    ("node/src", &["caxton_cli", "quinn", "chitchat", "redb"]),
    ("cli/src", &["caxton_actors", "caxton_sandbox"]),
];

#[test]
fn crates_depend_only_on_allowed_crates() {
    for (folder, allowed) in ALLOWED_DEPENDENCIES {
        let manifest = fs::read_to_string(Path::new(ROOT).join(folder).join("Cargo.toml")).unwrap();
        let normal = manifest.split("[dependencies]").nth(1).unwrap_or_default();
        let normal = normal.split("\n[").next().unwrap_or_default();
        for line in normal.lines().filter(|line| line.starts_with("caxton-")) {
            let used = line.split(['.', ' ', '=']).next().unwrap();
            assert!(
                allowed.contains(&used),
                "{folder} depends on {used}, which ALLOWED_DEPENDENCIES does not list"
            );
        }
    }
}

#[test]
fn crates_do_not_use_forbidden_apis() {
    for (folder, words) in FORBIDDEN_APIS {
        for path in all_sources(folder) {
            for (number, line) in code(&path) {
                for word in *words {
                    assert!(
                        !line.contains(word),
                        "{}:{number} uses {word}, which is forbidden in {folder}",
                        path.display()
                    );
                }
            }
        }
    }
}

/// A thread of tokio would run beside the simulation, in an order that no seed repeats.
#[test]
fn simulated_crates_block_through_one_function() {
    for folder in [
        "actors/src",
        "node/consensus/src",
        "node/metadata/src",
        "node/partitions/src",
        "node/store/src",
        "node/cluster/src/directory",
    ] {
        for path in all_sources(folder) {
            let has_own = code(&path)
                .iter()
                .any(|(_, line)| line.contains("task::spawn_blocking"));
            assert!(
                !has_own || path.ends_with("actors/src/blocking.rs"),
                "{} must use caxton_actors::blocking::spawn_blocking",
                path.display()
            );
        }
    }
}

#[test]
fn cli_uses_the_node_crate_in_one_file_only() {
    for path in all_sources("cli/src") {
        if !path.ends_with("cli/src/node.rs") {
            for (number, line) in code(&path) {
                assert!(
                    !line.contains("caxton_node"),
                    "{}:{number} uses the node crate",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn cores_use_neither_async_nor_clocks() {
    let mut cores = 0;
    for path in all_sources("actors/src") {
        let is_core = ["core.rs", "plan.rs"]
            .iter()
            .any(|name| path.ends_with(name));
        if !is_core && !path.to_string_lossy().contains("/plan/") {
            continue;
        }
        cores += 1;
        for (number, line) in code(&path) {
            if line.contains("#[cfg(test)]") {
                break;
            }
            for word in [
                "async ",
                ".await",
                "Instant::now",
                "SystemTime::now",
                "tokio::spawn",
            ] {
                assert!(
                    !line.replace(".awaited", "").contains(word),
                    "{}:{number} uses {word}, which is forbidden in a core",
                    path.display()
                );
            }
        }
    }
    assert!(cores >= 7, "{cores} cores");
}

#[test]
fn unsafe_code_is_forbidden_outside_the_sandbox() {
    for (folder, _) in ALLOWED_DEPENDENCIES {
        let root = fs::read_to_string(Path::new(ROOT).join(folder).join("src/lib.rs")).unwrap();
        let rule = if *folder == "sandbox" {
            "#![deny(unsafe_code)]"
        } else {
            "#![forbid(unsafe_code)]"
        };
        assert!(root.contains(rule), "{folder}/src/lib.rs lacks {rule}");
    }
}

#[test]
fn every_source_file_opens_with_module_documentation() {
    for (folder, _) in ALLOWED_DEPENDENCIES {
        for path in all_sources(&format!("{folder}/src")) {
            if path.ends_with("tests.rs") {
                continue; // The module under test has the documentation.
            }
            let text = fs::read_to_string(&path).unwrap();
            assert!(
                text.starts_with("//!"),
                "{} does not start with //!",
                path.display()
            );
        }
    }
}
