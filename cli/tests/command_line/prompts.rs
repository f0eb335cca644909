//! Confirmations, and signals that end a command.

use std::{
    io::{Read, Write},
    net::TcpListener,
    process::{Child, Command, Stdio},
};

use caxton_testing::needs;

use crate::home::Home;

#[test]
fn remove_commands_need_yes_without_a_terminal() {
    let home = Home::with_absent_node();
    let ran = home.run(&["agent", "delete", "billing"]);
    assert_eq!(ran.code, 2);
    assert!(
        ran.err.contains("CX1003") && ran.err.contains("--yes"),
        "{}",
        ran.err
    );
    assert_eq!(
        home.run(&["agent", "delete", "billing", "--yes"]).code,
        6,
        "the request is sent"
    );
    assert_eq!(home.run(&["context", "delete", "here"]).code, 2);
    assert_eq!(home.run(&["context", "delete", "here", "--yes"]).code, 0);
    assert_eq!(home.run(&["context", "delete", "here", "--yes"]).code, 3);
}

#[test]
fn revoke_and_block_commands_need_yes_without_a_terminal() {
    let home = Home::with_absent_node();
    for args in [
        &["revoke", "key", "laptop"][..],
        &["revoke", "token", "tok_00000000000000000000000001"],
        &["revoke", "operator", "ada"],
        &["revoke", "agent", "acme/billing"],
        &["revoke", "deployment", "acme/billing@3"],
        &["revoke", "key", "laptop"],
        &["revoke", "token", "tok_00000000000000000000000001"],
        &["tenant", "block", "acme"],
        &["policy", "delete", "messages"],
        &["agent", "freeze", "--all"],
        &["agent", "kv", "delete", "billing", "total"],
    ] {
        let ran = home.run(args);
        assert_eq!(ran.code, 2, "{args:?}: {}", ran.err);
        assert!(ran.err.contains("CX1003"), "{args:?}: {}", ran.err);
        let ran = home.run(&[args, &["--yes"]].concat());
        assert_eq!(ran.code, 6, "{args:?}: {}", ran.err);
    }
    // Undoing needs no confirmation, and neither does revoking a join token.
    for args in [
        &["tenant", "block", "acme", "--undo"][..],
        &["agent", "unfreeze"],
        &["revoke", "join-token", "jt_1"],
        &["agent", "reinstate", "billing"],
    ] {
        assert_eq!(home.run(args).code, 6, "{args:?}");
    }
}

/// Runs a command on its own terminal; keys go to its standard input.
fn on_a_terminal(home: &Home, line: &str) -> Child {
    let line = format!("exec {} {line}", env!("CARGO_BIN_EXE_caxton"));
    let mut command = Command::new("script");
    command
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .env("HOME", home.path())
        .env("SHELL", "/bin/sh")
        .current_dir(home.path());
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command.spawn().unwrap()
}

/// Reads the output up to `text`.
fn shown(child: &mut Child, text: &str) {
    let (mut seen, mut letter) = (Vec::new(), [0]);
    let stdout = child.stdout.as_mut().unwrap();
    // Byte by byte, because the rest is for the next call.
    while stdout.read_exact(&mut letter).is_ok() {
        seen.extend(letter);
        if seen.ends_with(text.as_bytes()) {
            return;
        }
    }
    panic!("no `{text}` in {}", String::from_utf8_lossy(&seen));
}

#[test]
fn ctrl_c_ends_every_prompt() {
    needs!(Script);
    let home = Home::with_absent_node();
    for (line, prompt) in [
        ("context delete here", "Type here to confirm:"),
        ("context delete here", "Type here to confirm:"),
    ] {
        // Several tries, to find a race between the prompt and the signal handler.
        for _ in 0..5 {
            let mut child = on_a_terminal(&home, line);
            shown(&mut child, prompt);
            // Nothing else is typed and the terminal stays open, so only Ctrl-C can end the command.
            child.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
            let mut rest = String::new();
            let out = child.stdout.as_mut().unwrap();
            out.read_to_string(&mut rest).unwrap();
            assert_eq!(child.wait().unwrap().code(), Some(130), "{line}: {rest}");
        }
    }
    assert_eq!(home.run(&["context", "list", "-o", "name"]).out, "here\n");
}

#[test]
fn sigint_exits_with_130() {
    // A listener that never answers keeps the command waiting.
    let home = Home::with_absent_node();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("https://{}", listener.local_addr().unwrap());
    let mut child = home
        .command(&["agent", "list", "--server", &server])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut connection, _) = listener.accept().unwrap();
    // After the first byte of the TLS handshake, the signal handler is installed.
    connection.read_exact(&mut [0]).unwrap();
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    connection.flush().unwrap();
}
