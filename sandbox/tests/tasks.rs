//! The interface `tasks` and suspensions, in the node's process and in a worker.
#![expect(clippy::unwrap_used, reason = "a test's helper fails like the test")]

use caxton_sandbox::{CallError, ExternalEvent, Fault, Limits, SUSPENDED};

use crate::common::{compile, guest_of, message, start};
use crate::worker::{isolated, workers};

const IMPORTS: &str = r#"
(import "caxton:agent/tasks@0.1.0" "start" (func $start (param i32 i32)))
(import "caxton:agent/tasks@0.1.0" "wait-any" (func $wait (param i32 i32 i32)))
(import "caxton:agent/calls@0.1.0" "ask" (func $ask (param i32 i32)))
"#;

/// Starts an `ask` of the message at 1024, and waits for it. The result is at 8192.
const START_AND_WAIT: &str = "(call $start (i32.const 1016) (i32.const 4096))
    (call $wait (i32.const 4100) (i32.const 1) (i32.const 8192))";
/// The addresses of the first text of that result's error, and of its event.
const ERROR: u32 = 8200;
const EVENT: u32 = 8216;

fn durable_guest(imports: &str, body: &str) -> Vec<u8> {
    let body = format!("{body} i32.const 16");
    guest_of(
        "durable-agent",
        imports,
        r#"(memory (export "memory") 2)"#,
        "",
        &body,
    )
}

/// Runs `body`, and logs the text at `address`. `expected` is that text, or `None` for a suspension.
async fn check(body: &str, address: u32, event: ExternalEvent, expected: Option<&str>) {
    let body = format!(
        "{body} (call $log (i32.const 1) (i32.load (i32.const {address})) (i32.load offset=4 (i32.const {address})))"
    );
    let (wasm, workers) = (durable_guest(IMPORTS, &body), workers());
    let (local, local_host) = start(&wasm, Limits::default()).await.unwrap();
    let (remote, remote_host) = isolated(&workers, "acme", &wasm, Limits::default()).await;
    local_host.event.set(event.clone()).unwrap();
    remote_host.event.set(event).unwrap();
    let local = local.deliver(message(b"")).await.map(drop);
    let remote = remote.deliver(message(b"")).await.map(drop);
    for (delivered, host) in [(local, local_host), (remote, remote_host)] {
        assert_eq!(
            delivered.result.err(),
            expected.is_none().then_some(Fault::Suspended)
        );
        assert_eq!(host.texts(), Vec::from_iter(expected));
        assert_eq!(delivered.instance.is_some(), expected.is_some());
        assert!(delivered.usage.host_calls > 0 && delivered.usage.memory_peak > 0);
    }
}

#[tokio::test]
async fn task_ends_with_its_event_unless_a_reply_is_too_large() {
    let reply = |bytes| ExternalEvent::Reply(Box::new(message(&vec![0; bytes])));
    for (event, text) in [
        (reply(1), "msg_1"),
        (reply(Limits::default().message_bytes), "reply-refused"),
        (ExternalEvent::Resolved(b"paid".to_vec()), "paid"),
        (
            ExternalEvent::Failed(CallError::new("cancelled", "")),
            "cancelled",
        ),
    ] {
        check(START_AND_WAIT, EVENT, event, Some(text)).await;
    }
}

#[tokio::test]
async fn suspension_ends_the_reaction_without_a_log_line() {
    for body in [
        START_AND_WAIT,
        "(call $ask (i32.const 1024) (i32.const 8192))",
    ] {
        let event = ExternalEvent::Failed(CallError::new(SUSPENDED, ""));
        check(body, EVENT, event, None).await;
    }
}

#[tokio::test]
async fn wait_for_no_task_or_too_many_is_invalid() {
    for count in [0, 257] {
        let body = format!("(call $wait (i32.const 4100) (i32.const {count}) (i32.const 8192))");
        check(&body, ERROR, ExternalEvent::End, Some("invalid")).await;
    }
}

#[tokio::test]
async fn tasks_count_as_imports_of_the_interfaces_that_they_call() {
    // This function needs no type of another interface.
    let cancel = r#"(import "caxton:agent/tasks@0.1.0" "cancel" (func (param i32)))"#;
    for functions in [cancel, IMPORTS] {
        let imports = compile(&durable_guest(functions, ""))
            .await
            .unwrap()
            .imports;
        for name in ["tasks", "calls", "http", "models", "tools"] {
            let name = format!("caxton:agent/{name}@0.1.0");
            assert_eq!(
                imports.iter().filter(|one| **one == name).count(),
                1,
                "{name}"
            );
        }
    }
}
