//! Contexts and API keys: selection, and secrets that are never shown.

use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::Value;

use crate::home::{Home, Ran};

#[test]
fn missing_context_error_suggests_starting_a_node() {
    let ran = Home::new().run(&["agent", "list"]);
    assert_eq!((ran.code, ran.out.as_str()), (2, ""));
    assert!(
        ran.err.starts_with("error[CX1004]: no node is selected\n"),
        "{}",
        ran.err
    );
    assert!(
        ran.err.contains("\n  fix   caxton node start\n"),
        "{}",
        ran.err
    );
    assert!(
        ran.err.ends_with("\n  more  caxton explain CX1004\n"),
        "{}",
        ran.err
    );
}

#[test]
fn context_add_suggests_selecting_the_new_context() {
    let home = Home::with_absent_node();
    let line = "context add there --server https://127.0.0.1:1 --ca-file ca.pem --api-key-file key";
    let ran = home.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, 0, "{ran:?}");
    let select = "caxton context select there";
    assert!(ran.err.contains(select), "{}", ran.err);
}

#[test]
fn api_key_file_readable_by_others_is_refused() {
    let home = Home::with_absent_node();
    let line = "context add there --server https://127.0.0.1:1 --ca-file ca.pem --api-key-file key";
    fs::set_permissions(home.path().join("key"), fs::Permissions::from_mode(0o644)).unwrap();
    for line in [line, "whoami --api-key-file key"] {
        let ran = home.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(!ran.err.contains("cxk_secret"), "{}", ran.err);
        assert!(ran.err.contains("chmod 600 key"), "{}", ran.err);
    }
}

#[test]
fn context_commands_never_show_the_key() {
    let home = Home::with_absent_node();
    let ran = home.run(&["context", "list"]);
    assert!(
        ran.out.contains("*  here"),
        "the first is current: {}",
        ran.out
    );
    assert_eq!(home.run(&["context", "list", "-o", "name"]).out, "here\n");
    for format in ["table", "wide", "json", "yaml", "ndjson"] {
        let ran = home.run(&["context", "show", "-o", format]);
        assert_eq!(ran.code, 0);
        assert!(
            ran.out.contains("https://127.0.0.1"),
            "{format}: {}",
            ran.out
        );
        assert!(!ran.out.contains("cxk_secret"), "{format}: {}", ran.out);
    }
    let list: Value =
        serde_json::from_str(&home.run(&["context", "list", "-o", "json"]).out).unwrap();
    assert_eq!(
        (&list["kind"], &list["apiVersion"]),
        (&"ContextList".into(), &"caxton/v1".into())
    );
    assert_eq!(home.run(&["context", "use", "here"]).code, 0);
    let ran = home.run(&["context", "select", "hero"]);
    assert_eq!(ran.code, 3);
    assert!(ran.err.contains("did you mean `here`?"), "{}", ran.err);
}

#[test]
fn api_key_with_quotation_marks_is_rejected() {
    let home = Home::with_absent_node();
    let mut command = home.command(&["whoami"]);
    let quoted = Ran::of(command.env("CAXTON_API_KEY", "'cxk_1'").output().unwrap());
    assert_eq!(quoted.code, 2);
    assert!(quoted.err.contains("quotation mark"), "{}", quoted.err);
}

#[test]
fn failed_apikey_create_leaves_no_file() {
    let home = Home::with_absent_node();
    let create = ["apikey", "create", "laptop", "--out", "laptop.key"];
    let ran = home.run(&create);
    assert_eq!((ran.code, ran.out.as_str()), (6, ""), "{}", ran.err);
    let file = home.path().join("laptop.key");
    assert!(!file.exists());
    fs::write(&file, "cxk_other\n").unwrap();
    assert_eq!(home.run(&create).code, 2, "before the request");
    assert_eq!(fs::read_to_string(&file).unwrap(), "cxk_other\n");
}
