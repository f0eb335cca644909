//! Programs that import WASI: what they can use, and hostile ones, each of which is ended by its limit.
#![expect(clippy::unwrap_used, reason = "a test's helper fails like the test")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{
    TestHost, answers, deliver, deliver_flood, message, neighbour, program, wasi_guest,
};
use caxton_sandbox::{Delivered, Fault, Host, Level, Limits};

/// The imported functions, under short names.
const IMPORTS: &str = r#"
(import "wasi:clocks/monotonic-clock@0.2.9" "now" (func $now (result i64)))
(import "wasi:clocks/monotonic-clock@0.2.9" "subscribe-duration" (func $after (param i64) (result i32)))
(import "wasi:clocks/wall-clock@0.2.9" "now" (func $date (param i32)))
(import "wasi:random/random@0.2.9" "get-random-bytes" (func $random (param i64 i32)))
(import "wasi:cli/environment@0.2.9" "get-environment" (func $environment (param i32)))
(import "wasi:cli/exit@0.2.9" "exit" (func $exit (param i32)))
(import "wasi:cli/stdin@0.2.9" "get-stdin" (func $stdin (result i32)))
(import "wasi:cli/stdout@0.2.9" "get-stdout" (func $stdout (result i32)))
(import "wasi:cli/stderr@0.2.9" "get-stderr" (func $stderr (result i32)))
(import "wasi:cli/terminal-stdout@0.2.9" "get-terminal-stdout" (func $terminal (param i32)))
(import "wasi:io/poll@0.2.9" "[method]pollable.block" (func $block (param i32)))
(import "wasi:io/poll@0.2.9" "[method]pollable.ready" (func $ready (param i32) (result i32)))
(import "wasi:io/poll@0.2.9" "[resource-drop]pollable" (func $drop_pollable (param i32)))
(import "wasi:io/poll@0.2.9" "poll" (func $poll (param i32 i32 i32)))
(import "wasi:io/streams@0.2.9" "[method]input-stream.blocking-read" (func $read (param i32 i64 i32)))
(import "wasi:io/streams@0.2.9" "[method]output-stream.blocking-write-and-flush"
  (func $write (param i32 i32 i32 i32)))
(import "wasi:filesystem/preopens@0.2.9" "get-directories" (func $folders (param i32)))
(import "wasi:sockets/instance-network@0.2.9" "instance-network" (func $network (result i32)))
(import "wasi:sockets/ip-name-lookup@0.2.9" "resolve-addresses" (func $resolve (param i32 i32 i32 i32)))
(import "wasi:sockets/tcp-create-socket@0.2.9" "create-tcp-socket" (func $socket (param i32 i32)))
"#;

fn guest(items: &str, body: &str) -> Vec<u8> {
    wasi_guest(IMPORTS, items, body)
}

/// A loop of `times` rounds, then an empty answer.
fn repeat(times: u32, body: &str) -> String {
    format!(
        "(loop $again {body} (local.set $i (i32.add (local.get $i) (i32.const 1)))
           (br_if $again (i32.lt_u (local.get $i) (i32.const {times})))) (i32.const 16)"
    )
}

/// With a journal the host decides the time, and the clock of the test's host stands still.
const SYSTEM_CLOCK: (&str, u64) = ("journal_bytes", 0);

fn limits(changed: &[(&str, u64)]) -> Limits {
    Limits::checked(changed.iter().copied()).unwrap()
}

/// Starts a program with environment variables and delivers one message.
async fn deliver_in(
    variables: &[(&str, &str)],
    wasm: &[u8],
    limits: Limits,
) -> (Delivered, Arc<TestHost>) {
    let host = Arc::new(TestHost::default());
    let variables = variables.iter();
    let environment: BTreeMap<_, _> = variables
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let instance = program(wasm)
        .await
        .start(
            Arc::new(limits),
            Arc::new(environment),
            Arc::clone(&host) as Arc<dyn Host>,
        )
        .await;
    (instance.unwrap().deliver(message(b"hello")).await, host)
}

/// The fault of a hostile program, while another agent goes on.
async fn fault_of(wasm: &[u8], limits: Limits) -> Fault {
    let good = neighbour().await;
    let (delivered, _) = deliver(wasm, limits).await;
    assert!(delivered.instance.is_none(), "it must not be used again");
    answers(good).await;
    delivered.result.unwrap_err()
}

#[tokio::test]
async fn program_reads_the_date_and_can_sleep_within_its_wall_limit() {
    let body = "(call $date (i32.const 256))
        ;; After 2023, and the clock goes on while the program sleeps for 20 ms.
        (if (i64.lt_u (i64.load (i32.const 256)) (i64.const 1700000000)) (then unreachable))
        (i64.store (i32.const 280) (call $now))
        (call $block (call $after (i64.const 20000000)))
        (if (i64.lt_u (i64.sub (call $now) (i64.load (i32.const 280))) (i64.const 19000000)) (then unreachable))
        (i32.const 16)";
    let (delivered, _) = deliver(&guest("", body), limits(&[SYSTEM_CLOCK])).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    assert!(delivered.usage.wall >= Duration::from_millis(20));
    assert!(delivered.usage.cpu < Duration::from_millis(20));
    assert_eq!(delivered.usage.host_calls, 5);
}

#[tokio::test]
async fn random_numbers_differ_between_instances_and_messages() {
    let body = "(call $random (i64.const 32) (i32.const 256))
        (call $set (i32.const 2048) (i32.const 4) (i32.load (i32.const 256)) (i32.load (i32.const 260)) (i32.const 264))
        (i32.const 16)";
    let wasm = guest("", body);
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..3 {
        let (delivered, _) = deliver(&wasm, Limits::default()).await;
        let again = delivered.instance.unwrap().deliver(message(b"")).await;
        for reaction in [delivered.result, again.result] {
            let drawn = reaction.unwrap().writes.remove("peer").flatten().unwrap();
            assert_eq!(drawn.len(), 32);
            assert!(seen.insert(drawn), "a number came twice");
        }
    }
}

#[tokio::test]
async fn program_reads_only_the_variables_of_its_deployment() {
    // Writes the number of variables as a digit, then name and value of the first.
    let body = "(call $environment (i32.const 256))
        (i32.store8 (i32.const 300) (i32.add (i32.const 48) (i32.load (i32.const 260))))
        (call $write (call $stdout) (i32.const 300) (i32.const 1) (i32.const 264))
        (if (i32.load (i32.const 260)) (then
          (local.set $i (i32.load (i32.const 256)))
          (call $write (call $stdout) (i32.load (local.get $i)) (i32.load offset=4 (local.get $i)) (i32.const 264))
          (call $write (call $stdout)
            (i32.load offset=8 (local.get $i)) (i32.load offset=12 (local.get $i)) (i32.const 264))))
        (i32.const 16)";
    let wasm = guest("", body);
    assert!(std::env::vars().count() > 1, "the test has an environment");
    let (_, host) = deliver_in(&[], &wasm, Limits::default()).await;
    assert_eq!(host.texts(), ["0"]);
    let variables = [("CURRENCY", "=EUR"), ("ZONE", "north")];
    let (_, host) = deliver_in(&variables, &wasm, Limits::default()).await;
    assert_eq!(host.texts(), ["2CURRENCY=EUR"]);
}

#[tokio::test]
async fn output_is_logged_in_lines() {
    let items = r#"(data (i32.const 3072) "one\ntw") (data (i32.const 3088) "o\n\nthree")"#;
    let write = |stream: &str, at: u32, length: u32| {
        format!(
            "(call $write (call {stream}) (i32.const {at}) (i32.const {length}) (i32.const 256))"
        )
    };
    let body = [
        write("$stdout", 3072, 6),
        write("$stderr", 3072, 4),
        write("$stdout", 3088, 8),
        "(i32.const 16)".to_owned(),
    ];
    let (delivered, host) = deliver(&guest(items, &body.concat()), Limits::default()).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    let expected = [
        (Level::Info, "one"),
        (Level::Error, "one"),
        (Level::Info, "two"),
        (Level::Info, "three"),
    ];
    let expected = expected.map(|(level, text)| (level, text.to_owned()));
    assert_eq!(*host.lines.lock().unwrap(), expected);
}

#[tokio::test]
async fn input_files_and_sockets_are_closed() {
    let body = "(call $read (call $stdin) (i64.const 10) (i32.const 256))
        ;; err(closed)
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 256))) (then unreachable))
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 260))) (then unreachable))
        (call $terminal (i32.const 256))
        (if (i32.load8_u (i32.const 256)) (then unreachable))
        (i32.store (i32.const 260) (i32.const 9))
        (call $folders (i32.const 256))
        (if (i32.load (i32.const 260)) (then unreachable))
        ;; err(access-denied), twice
        (call $socket (i32.const 0) (i32.const 256))
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 256))) (then unreachable))
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 260))) (then unreachable))
        (i32.store (i32.const 256) (i32.const 0)) (i32.store (i32.const 260) (i32.const 0))
        (call $resolve (call $network) (i32.const 2048) (i32.const 4) (i32.const 256))
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 256))) (then unreachable))
        (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 260))) (then unreachable))
        (i32.const 16)";
    let (delivered, _) = deliver(&guest("", body), Limits::default()).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    assert_eq!(delivered.usage.host_calls, 7);
    let again = delivered.instance.unwrap().deliver(message(b"")).await;
    assert!(again.result.is_ok(), "{:?}", again.result);
}

#[tokio::test]
async fn exception_is_logged_and_kept_out_of_the_faults_text() {
    let items = r#"(data (i32.const 3072) "Traceback:\n  app.py, line 7\nKeyError: 'price'")"#;
    let write =
        "(call $write (call $stderr) (i32.const 3072) (i32.const 45) (i32.const 256)) unreachable";
    let few = limits(&[("log_lines_per_s", 1)]);
    let (delivered, host) = deliver(&guest(items, write), few).await;
    let fault = delivered.result.unwrap_err();
    let text = "Traceback:\n  app.py, line 7\nKeyError: 'price'";
    assert_eq!(fault.exception(), Some(text));
    assert!(!fault.to_string().contains("price"), "{fault}");
    let logged = host.texts();
    for line in text.lines() {
        let found = logged.iter().any(|logged| logged.contains(line.trim()));
        assert!(found, "{line}, although the rate limit is 1: {logged:?}");
    }
    // The next reaction of another instance has no part in it.
    let fault = fault_of(&guest("", "unreachable"), Limits::default()).await;
    assert_eq!(fault.exception(), None);
}

#[tokio::test]
async fn flood_before_a_trap_is_logged_in_few_short_lines() {
    let lines = format!("{}\\n", "a".repeat(19)).repeat(100);
    let items = format!("(data (i32.const 8192) \"{lines}\")");
    let write = "(call $write (call $stderr) (i32.const 8192) (i32.const 2000) (i32.const 256)) unreachable";
    let few = limits(&[("log_lines_per_s", 1), ("log_line_bytes", 16)]);
    let (delivered, host) = deliver(&guest(&items, write), few).await;
    assert_eq!(delivered.result.unwrap_err().kind(), "trap");
    let logged = host.texts();
    assert!((20..50).contains(&logged.len()), "{}", logged.len());
    let mut own = logged.iter().filter(|line| !line.ends_with("rate limit"));
    assert!(own.all(|line| line.len() <= 16), "{logged:?}");
}

#[tokio::test]
async fn trap_names_its_functions() {
    let items = "(func $price_of (param i32) (result i32) (if (local.get 0) (then unreachable)) (i32.const 16))
        (func $total (param i32) (result i32) (i32.add (i32.const 0) (call $price_of (local.get 0))))";
    let fault = fault_of(
        &guest(items, "(call $total (local.get $m))"),
        Limits::default(),
    )
    .await;
    let text = fault.to_string();
    assert!(text.contains("in `price_of`, called by `total`"), "{text}");
}

#[tokio::test]
async fn exit_ends_the_reaction_or_the_start_with_a_fault() {
    let fault = fault_of(
        &guest("", "(call $exit (i32.const 1)) (i32.const 16)"),
        Limits::default(),
    )
    .await;
    assert!(matches!(fault, Fault::Exit { status: 1, .. }), "{fault:?}");
    assert_eq!(fault.kind(), "exit");
    let wasm = guest(
        "(func $s (call $exit (i32.const 0))) (start $s)",
        "i32.const 16",
    );
    let fault = crate::common::start(&wasm, Limits::default())
        .await
        .unwrap_err();
    assert!(matches!(fault, Fault::Exit { status: 0, .. }), "{fault:?}");
}

#[tokio::test]
async fn endless_clock_reads_end_at_the_limit_of_host_calls() {
    let reads = "(loop $again (drop (call $now)) (br $again)) unreachable";
    let fault = fault_of(&guest("", reads), limits(&[("host_calls", 100)])).await;
    let expected = Fault::OverLimit {
        limit: "host_calls",
        value: 101,
        max: 100,
    };
    assert_eq!(fault, expected);
}

#[tokio::test]
async fn gigabytes_of_random_numbers_are_refused_and_use_up_processor_time() {
    let all = "(call $random (i64.const 0x100000000) (i32.const 256)) unreachable";
    let fault = fault_of(&guest("", all), Limits::default()).await;
    let is_refused = matches!(
        fault,
        Fault::OverLimit {
            limit: "copy_bytes",
            value: 0x1_0000_0000,
            ..
        }
    );
    assert!(is_refused, "{fault:?}");
    // A megabyte each time; the allocator of the program begins again.
    let parts = "(loop $again (call $random (i64.const 1048576) (i32.const 256))
        (global.set $heap (i32.const 65536)) (br $again)) unreachable";
    let quick = limits(&[("cpu", 20), ("host_calls", 1_000_000)]);
    let fault = fault_of(&guest("", parts), quick).await;
    assert!(
        matches!(fault, Fault::OutOfTime { limit: "cpu", .. }),
        "{fault:?}"
    );
}

#[tokio::test]
async fn flood_of_output_is_limited_like_log_lines() {
    // A quick build needs about the default `cpu` of a second for these two million lines.
    let few = limits(&[
        ("log_lines_per_s", 5),
        ("log_line_bytes", 100),
        ("cpu", 20_000),
        ("wall", 60_000),
    ]);
    // 4,096 newlines, each after one letter; then 4 MB without any.
    let fill =
        "(loop $fill (i32.store16 (i32.add (i32.const 8192) (local.get $i)) (i32.const 0x0a61))
          (local.set $i (i32.add (local.get $i) (i32.const 2)))
          (br_if $fill (i32.lt_u (local.get $i) (i32.const 4096)))) (local.set $i (i32.const 0))";
    let write = |at: u32| {
        format!("(call $write (call $stdout) (i32.const {at}) (i32.const 4096) (i32.const 256))")
    };
    let lines = format!("{fill} {}", repeat(900, &write(8192)));
    let (delivered, _) = deliver_flood(&guest("", &lines), few.clone()).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    let items = format!("(data (i32.const 8192) \"{}\")", "b".repeat(4096));
    let (delivered, host) = deliver(&guest(&items, &repeat(900, &write(8192))), few).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    assert_eq!(host.texts(), ["b".repeat(100)]);
    let much =
        "(call $write (call $stdout) (i32.const 0) (i32.const 4097) (i32.const 256)) unreachable";
    let fault = fault_of(&guest("", much), Limits::default()).await;
    assert!(fault.to_string().contains("WASI permits 4096"), "{fault}");
}

#[tokio::test]
async fn long_call_for_random_numbers_is_interrupted() {
    // 64 MiB take some 0.4 s without interruption.
    let all = "(call $random (i64.const 67108864) (i32.const 256)) unreachable";
    let quick = limits(&[("copy_bytes", 64 << 20), ("cpu", 10)]);
    let (delivered, _) = deliver(&guest("", all), quick).await;
    let fault = delivered.result.unwrap_err();
    assert!(
        matches!(fault, Fault::OutOfTime { limit: "cpu", .. }),
        "{fault:?}"
    );
    let cpu = delivered.usage.cpu;
    assert!(cpu < Duration::from_millis(100), "{cpu:?}");
}

#[tokio::test]
async fn pollables_are_as_coarse_as_the_clocks() {
    // A pause of one nanosecond ends when the clock advances, not before.
    let body = "(i64.store (i32.const 280) (call $now))
        (local.set $i (call $after (i64.const 1)))
        (loop $wait (br_if $wait (i32.eqz (call $ready (local.get $i)))))
        (if (i64.eq (call $now) (i64.load (i32.const 280))) (then unreachable))
        (i32.const 16)";
    let (delivered, _) = deliver(&guest("", body), limits(&[SYSTEM_CLOCK])).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
}

#[tokio::test]
async fn host_decides_the_time_only_with_a_journal() {
    let body = "(if (i64.ne (call $now) (i64.const 42)) (then unreachable)) (i32.const 16)";
    for bytes in [0, 1] {
        let (delivered, _) = deliver(&guest("", body), limits(&[("journal_bytes", bytes)])).await;
        assert_eq!(delivered.result.is_ok(), bytes > 0);
    }
}

#[tokio::test]
async fn pollables_are_limited_and_released() {
    let fault = fault_of(
        &guest("", &repeat(1_000, "(drop (call $after (i64.const 1)))")),
        Limits::default(),
    )
    .await;
    let is_limit = matches!(
        fault,
        Fault::OverLimit {
            limit: "pollables",
            ..
        }
    );
    assert!(is_limit, "{fault:?}");
    let released = "(call $drop_pollable (call $after (i64.const 1)))";
    let (delivered, _) = deliver(&guest("", &repeat(1_000, released)), Limits::default()).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    let none = "(call $poll (i32.const 0) (i32.const 0) (i32.const 256)) unreachable";
    let fault = fault_of(&guest("", none), Limits::default()).await;
    assert!(
        fault.to_string().contains("at least one pollable"),
        "{fault}"
    );
}

#[tokio::test]
async fn sleeping_program_is_ended_at_its_wall_limit() {
    let short = limits(&[("wall", 50), ("cpu", 50)]);
    for nanos in ["3600000000000", "-1"] {
        let sleep = format!("(call $block (call $after (i64.const {nanos})))");
        let (delivered, _) =
            deliver(&guest("", &format!("{sleep} unreachable")), short.clone()).await;
        let expected = Fault::OutOfTime {
            limit: "wall",
            max: Duration::from_millis(50),
        };
        assert_eq!(delivered.result, Err(expected.clone()));
        assert!(delivered.usage.wall >= Duration::from_millis(50));
        assert!(delivered.usage.cpu < Duration::from_millis(50));
        let in_start = guest(&format!("(func $s {sleep}) (start $s)"), "i32.const 16");
        let fault = crate::common::start(&in_start, short.clone())
            .await
            .unwrap_err();
        assert_eq!(fault, expected);
    }
}

#[tokio::test]
async fn attempt_that_catches_up_skips_only_the_sleeps_that_an_earlier_one_has_finished() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let sleep = format!("(call $block (call $after (i64.const {HOUR_NS}))) (i32.const 16)");
    let program = program(&guest("", &sleep)).await;
    for (ahead_ns, wall_ms) in [(HOUR_NS + 42, 10_000), (HOUR_NS / 2, 50), (0, 50)] {
        let host = Arc::new(TestHost {
            ahead_ns,
            ..TestHost::default()
        });
        let limits = Arc::new(limits(&[("wall", wall_ms), ("cpu", 50)]));
        let instance = program.start(limits, Arc::default(), host).await.unwrap();
        let result = instance.deliver(message(b"hello")).await.result;
        let has_slept = matches!(result, Err(Fault::OutOfTime { limit: "wall", .. }));
        assert_eq!(
            (result.is_ok(), has_slept),
            (ahead_ns > HOUR_NS, ahead_ns < HOUR_NS)
        );
    }
}

#[tokio::test]
async fn sleep_after_a_long_calculation_works_on_the_slow_lane() {
    // 5 ms of processor time move the reaction to the slow lane.
    let body = "(i64.store (i32.const 280) (call $now))
        (loop $busy (br_if $busy
          (i64.lt_u (i64.sub (call $now) (i64.load (i32.const 280))) (i64.const 5000000))))
        (call $block (call $after (i64.const 1000000))) (i32.const 16)";
    let many = limits(&[("host_calls", 1_000_000), SYSTEM_CLOCK]);
    let (delivered, _) = deliver(&guest("", body), many).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
}

#[tokio::test]
async fn environment_larger_than_one_copy_is_refused() {
    let small = limits(&[
        ("copy_bytes", 1024),
        ("message_bytes", 1024),
        ("kv_value_bytes", 1024),
    ]);
    let wasm = guest("", "(call $environment (i32.const 256)) (i32.const 16)");
    let value = "x".repeat(16 << 10);
    let (delivered, _) = deliver_in(&[("LARGE", &value)], &wasm, small).await;
    let is_refused = matches!(
        delivered.result,
        Err(Fault::OverLimit {
            limit: "copy_bytes",
            value: 16_389,
            ..
        })
    );
    assert!(is_refused, "{:?}", delivered.result);
    // The program's memory is used up by copies; the node keeps none.
    let again = "(loop $again (call $environment (i32.const 256)) (br $again)) unreachable";
    let (delivered, _) = deliver_in(
        &[("LARGE", &value)],
        &guest("", again),
        limits(&[("memory_bytes", 1 << 20)]),
    )
    .await;
    assert_eq!(delivered.result, Err(Fault::OutOfMemory { max: 1 << 20 }));
}
