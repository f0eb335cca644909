//! `agent deploy` in a project: the project file, the build command and variables, up to the first request.

use std::fs;

use crate::home::{Home, Ran};

/// The exit code if the node is unreachable, which is after the build.
const UNREACHABLE: i32 = 6;

/// A home folder with a project.
fn project(file: &str) -> Home {
    let home = Home::with_absent_node();
    fs::create_dir_all(home.path().join("my-agent/src")).unwrap();
    fs::write(home.path().join("my-agent/caxton.toml"), file).unwrap();
    home
}

/// Runs a command in a folder below the home.
fn run_in(home: &Home, folder: &str, args: &[&str]) -> Ran {
    let mut command = home.command(args);
    Ran::of(
        command
            .current_dir(home.path().join(folder))
            .output()
            .unwrap(),
    )
}

#[test]
fn project_is_built_in_its_folder_from_every_folder_below() {
    let home = project(
        "program = 'my-agent.wasm'\nbuild = 'echo compiled && echo program > my-agent.wasm'\n",
    );
    let program = home.path().join("my-agent/my-agent.wasm");
    for (folder, args) in [
        ("my-agent", &["agent", "deploy"][..]),
        ("my-agent/src", &["agent", "deploy"]),
        (".", &["agent", "deploy", "my-agent"]),
        (".", &["agent", "deploy", "-v", "./my-agent/"]),
    ] {
        let ran = run_in(&home, folder, args);
        assert_eq!(ran.code, UNREACHABLE, "{folder} {args:?}: {ran:?}");
        assert_eq!(fs::read_to_string(&program).unwrap(), "program\n");
        let is_verbose = args.contains(&"-v");
        let is_shown = ran.err.lines().any(|line| line == "compiled");
        assert_eq!(is_shown, is_verbose, "{args:?}: {ran:?}");
        assert_eq!(ran.out, "");
        fs::remove_file(&program).unwrap();
    }
    let skipped = run_in(&home, "my-agent", &["agent", "deploy", "--no-build"]);
    assert_eq!(skipped.code, 2, "{skipped:?}");
    assert!(skipped.err.contains("my-agent.wasm"), "{skipped:?}");
}

#[test]
fn failed_build_shows_its_output_and_deploys_nothing() {
    let home = project("program = 'agent.wasm'\nbuild = 'echo app.c:3: typo; exit 3'\n");
    let ran = run_in(&home, "my-agent", &["agent", "deploy"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    for expected in [
        "  agent  echo app.c:3",
        "app.c:3: typo",
        "CX1021",
        "exit status: 3",
    ] {
        assert!(ran.err.contains(expected), "{expected}: {ran:?}");
    }
    let ran = run_in(&home, "my-agent", &["agent", "deploy", "-o", "json"]);
    let problem: serde_json::Value = serde_json::from_str(&ran.err).unwrap();
    assert!(problem.to_string().contains("app.c:3: typo"), "{problem}");
}

#[test]
fn problems_of_a_project_file_are_reported_with_their_lines_before_the_build() {
    let text = "# Größe\r\nprogram = 'agent.wasm'\r\nbuild = 'echo built'\r\nservces = ['a']\r\n";
    let marked = ["\u{feff}", text].concat();
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), marked.into_bytes(), utf16] {
        let home = project("");
        fs::write(home.path().join("my-agent/caxton.toml"), &bytes).unwrap();
        let ran = run_in(&home, "my-agent", &["agent", "deploy", "-v"]);
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(
            ran.err.contains("line 4: unknown field `servces`")
                && ran.err.contains("| servces = …\n          | ^\n"),
            "{ran:?}"
        );
        assert!(ran.err.contains("did you mean `services`?"), "{ran:?}");
        assert!(!ran.err.contains("built"), "{ran:?}");
    }
}

#[test]
fn deployment_without_target_needs_a_project() {
    let home = Home::with_absent_node();
    for args in [&["agent", "deploy"][..], &["agent", "dev"]] {
        let ran = home.run(args);
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.err.contains("caxton agent new"), "{ran:?}");
    }
    fs::create_dir(home.path().join("empty")).unwrap();
    let ran = home.run(&["agent", "deploy", "empty"]);
    assert!(ran.code == 2 && ran.err.contains("caxton.toml"), "{ran:?}");
}

#[test]
fn dev_without_a_node_names_the_command_that_starts_one() {
    let home = project("program = 'agent.wasm'\nbuild = 'echo built > built'\n");
    let ran = run_in(&home, "my-agent", &["agent", "dev"]);
    assert_eq!(ran.code, UNREACHABLE, "{ran:?}");
    assert!(ran.err.contains("caxton node start"), "{ran:?}");
    assert!(!home.path().join("my-agent/built").exists());
}

#[test]
fn secrets_and_invalid_variables_are_refused_before_any_request() {
    let home = project("program = 'demo:echo'\n");
    let secret = "postgres://app:hunter2@db/orders";
    let file = format!("REGION=eu\nDB={secret}\n");
    fs::write(home.path().join("eu.env"), file).unwrap();
    let flag = format!("DB={secret}");
    let in_project = format!("program = 'demo:echo'\n[environment]\nDB = '{secret}'\n");
    fs::write(home.path().join("my-agent/caxton.toml"), in_project).unwrap();
    for (args, expected) in [
        (&["demo:echo", "--env-file", "eu.env"][..], "eu.env:2: "),
        (&["demo:echo", "--env-file", "absent.env"], "absent.env"),
        (&["demo:echo", "--env", flag.as_str()], "`DB`"),
        (&["demo:echo", "--env", "hunter2"], "NAME=VALUE"),
        (&["my-agent"], "line 3: "),
    ] {
        let ran = home.run(&[&["agent", "deploy"], args].concat());
        assert_eq!(ran.code, 2, "{args:?}: {ran:?}");
        assert!(ran.err.contains(expected), "{args:?}: {ran:?}");
        assert!(!ran.err.contains("hunter2"), "{args:?}: {ran:?}");
    }
}
