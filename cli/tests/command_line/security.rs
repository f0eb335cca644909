//! Certificate authorities in a folder: `caxton security …` and `caxton cluster init`.

use std::{fs, os::unix::fs::PermissionsExt};

use crate::home::Home;

#[test]
fn documented_security_commands_create_an_authority_and_a_certificate() {
    let home = Home::new();
    for line in [
        "security init-ca --ca-cert ./ca.crt --ca-key ./ca.key",
        "security gen-cert --node-id node-1 --ca-cert ./ca.crt --ca-key ./ca.key --output ./certs/",
        "security renew-cert --before-expiry 30d",
    ] {
        let ran = home.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        let says_where = ran.err.contains("ca.key.passphrase");
        assert_eq!(says_where, line.contains("init-ca"), "{}", ran.err);
    }
    let mode = |file: &str| {
        let seen = fs::metadata(home.path().join(file)).unwrap();
        seen.permissions().mode() & 0o777
    };
    assert_eq!(mode("ca.key.passphrase"), 0o600);
    assert_eq!(mode("certs/node.key"), 0o600);
    assert!(home.path().join("certs/node.crt").exists());
    assert!(home.path().join("certs/ca.crt").exists());
    let shown = home.run(&["security", "show", "certs/node.crt", "-o", "json"]);
    assert!(shown.out.contains("/node/node-1"), "{shown:?}");
}

#[test]
fn no_passphrase_file_is_created_for_an_existing_authority() {
    let home = Home::new();
    home.write_passphrase();
    let made = home.run(&[
        "security",
        "init-ca",
        "--dir",
        "ca",
        "--passphrase-file",
        "phrase",
    ]);
    assert_eq!(made.code, 0, "{made:?}");
    let again = home.run(&["security", "init-ca", "--dir", "ca"]);
    assert_eq!(again.code, 5, "{again:?}");
    assert!(!home.path().join("ca.passphrase").exists());
}

#[test]
fn cluster_init_suggests_selecting_its_context() {
    let home = Home::with_absent_node();
    home.write_passphrase();
    let line = "cluster init --trust-domain acme.example --data data --node node-1 --passphrase-file phrase";
    let ran = home.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, 0, "{ran:?}");
    let select = "caxton context select acme.example";
    assert!(ran.err.contains(select), "{}", ran.err);
}

#[test]
fn show_refuses_a_wrong_passphrase_and_needs_none() {
    let home = Home::new();
    home.write_passphrase();
    let run = |line: &str| home.run(&line.split(' ').collect::<Vec<_>>());
    let made = run("security init-ca --dir ca --passphrase-file phrase");
    assert_eq!(made.code, 0, "{made:?}");
    let with_passphrase = "security show --dir ca --passphrase-file phrase";
    assert_eq!(run(with_passphrase).code, 0);
    fs::write(home.path().join("phrase"), "another long passphrase").unwrap();
    let refused = run(with_passphrase);
    assert!(
        refused.code != 0 && refused.err.contains("passphrase"),
        "{refused:?}"
    );
    assert_eq!(run("security show --dir ca").code, 0);
}
