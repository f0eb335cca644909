//! Hostile programs: each is ended by its specific limit, and another agent on the same engine
//! answers before, during and after.
#![expect(clippy::unwrap_used, reason = "a test's helper fails like the test")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::{
    TestHost, answers, deliver, deliver_flood, good, guest, guest_with, message, neighbour,
    own_engine, program, start, start_in,
};
use caxton_sandbox::{Fault, Host, Level, Limits};

const LOOP: &str = "(loop $again (br $again)) unreachable";

/// Limits that a program reaches soon, except those of time: a slow machine must not end it for another reason.
fn small() -> Limits {
    Limits::checked([
        ("wall", 60_000),
        ("cpu", 30_000),
        ("memory_bytes", 1 << 20),
        ("table_elements", 100),
        ("host_calls", 100),
        ("recycle_at_memory_percent", 100),
    ])
    .unwrap()
}

fn little_cpu() -> Limits {
    Limits::checked([("wall", 60_000), ("cpu", 20), ("memory_bytes", 1 << 20)]).unwrap()
}

/// Delivers one message to a hostile program between two messages to a correct one.
async fn fault_of(wasm: &[u8], limits: Limits) -> Fault {
    let good = neighbour().await;
    let (delivered, _) = deliver(wasm, limits).await;
    assert!(delivered.instance.is_none(), "it must not be used again");
    assert!(!delivered.recycle);
    answers(good).await;
    delivered.result.unwrap_err()
}

async fn start_fault_of(wasm: &[u8], limits: Limits) -> Fault {
    let good = neighbour().await;
    let engine = own_engine();
    let fault = start_in(&engine, wasm, limits).await.unwrap_err();
    assert_eq!(engine.capacity().agents.used, 0, "nothing is left behind");
    answers(good).await;
    fault
}

#[expect(clippy::disallowed_methods, reason = "a deadline is real time")]
fn now() -> Instant {
    Instant::now()
}

#[tokio::test]
async fn endless_loop_is_ended_by_its_processor_time() {
    let fault = fault_of(&guest("", LOOP), little_cpu()).await;
    assert!(
        matches!(fault, Fault::OutOfTime { limit: "cpu", .. }),
        "{fault:?}"
    );
    assert_eq!(fault.kind(), "out-of-cpu-time");
}

#[tokio::test]
async fn waiting_for_a_core_does_not_count_as_wall() {
    let limits = Limits::checked([("wall", 50), ("cpu", 50)]).unwrap();
    // So many on two slow threads that none gets its 50 ms of processor time within 50 ms.
    let program = program(&guest("", LOOP)).await;
    let mut loops = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let host = Arc::new(TestHost::default());
        let instance = program
            .start(Arc::new(limits.clone()), Arc::default(), host)
            .await
            .unwrap();
        loops.spawn(instance.deliver(message(b"")));
    }
    for delivered in loops.join_all().await {
        let result = delivered.result;
        assert!(
            matches!(result, Err(Fault::OutOfTime { limit: "cpu", .. })),
            "{result:?}"
        );
    }
}

#[tokio::test]
async fn loop_of_bulk_operations_is_ended() {
    let fill = "(memory.fill (i32.const 0) (i32.const 0) (i32.const 65536))";
    for body in [fill, "(drop (memory.grow (i32.const 0)))"] {
        let wasm = guest("", &format!("(loop $again {body} (br $again)) unreachable"));
        let fault = fault_of(&wasm, little_cpu()).await;
        assert!(
            matches!(fault, Fault::OutOfTime { .. }),
            "{body}: {fault:?}"
        );
    }
}

#[tokio::test]
async fn start_function_has_the_same_limits() {
    let in_start = |body: &str| guest(&format!("(func $s {body}) (start $s)"), "i32.const 16");
    let fault = start_fault_of(&in_start(LOOP), little_cpu()).await;
    assert!(matches!(fault, Fault::OutOfTime { .. }), "{fault:?}");
    let fault = start_fault_of(&in_start("unreachable"), small()).await;
    assert!(matches!(fault, Fault::Trap { .. }), "{fault:?}");
    let fault = start_fault_of(&in_start("(call $s)"), small()).await;
    assert!(
        matches!(fault, Fault::Trap { ref code, .. } if code.contains("stack")),
        "{fault:?}"
    );
}

#[tokio::test]
async fn trap_ends_the_instance_and_is_named() {
    for (body, word) in [
        ("unreachable", "unreachable"),
        ("(i32.div_u (i32.const 1) (i32.const 0))", "divide by zero"),
        ("(i32.load (i32.const -4))", "out of bounds"),
    ] {
        let fault = fault_of(&guest("", body), small()).await;
        assert!(
            matches!(&fault, Fault::Trap { code, .. } if code.contains(word)),
            "{fault:?}"
        );
        assert_eq!(fault.kind(), "trap");
    }
}

#[tokio::test]
async fn endless_recursion_ends_at_the_programs_stack_limit() {
    let wasm = guest(
        "(func $deep (param i32) (result i32)
           (i32.add (i32.const 1) (call $deep (i32.add (local.get 0) (i32.const 1)))))",
        "(call $deep (i32.const 0))",
    );
    let fault = fault_of(&wasm, small()).await;
    assert!(
        matches!(&fault, Fault::Trap { code, .. } if code.contains("stack")),
        "{fault:?}"
    );
}

#[tokio::test]
async fn memory_growth_above_the_limit_is_refused_and_the_program_continues() {
    let grow = "(loop $again (br_if $again (i32.ne (i32.const -1) (memory.grow (i32.const 1)))))";
    let fault = fault_of(&guest("", &format!("{grow} unreachable")), small()).await;
    assert_eq!(fault, Fault::OutOfMemory { max: 1 << 20 });
    let (delivered, _) = deliver(&guest("", &format!("{grow} (i32.const 16)")), small()).await;
    assert!(delivered.result.is_ok());
    assert_eq!(
        delivered.usage.memory_peak,
        1 << 20,
        "to the last page and no further"
    );
    assert!(
        delivered.recycle && delivered.instance.is_none(),
        "a full instance is replaced"
    );
}

#[tokio::test]
async fn program_that_needs_too_much_memory_is_refused_at_start() {
    let wasm = guest_with("(memory (export \"memory\") 17)", "", "i32.const 16");
    let fault = start_fault_of(&wasm, small()).await;
    assert_eq!(fault, Fault::OutOfMemory { max: 1 << 20 });
    let two = "(memory (export \"memory\") 9) (memory 8)";
    let fault = start_fault_of(&guest_with(two, "", "i32.const 16"), small()).await;
    assert_eq!(
        fault,
        Fault::OutOfMemory { max: 1 << 20 },
        "all memories count together"
    );
}

#[tokio::test]
async fn table_growth_is_limited() {
    let wasm = guest(
        "(table $t 10 funcref)",
        "(if (i32.ne (i32.const 10) (table.grow $t (ref.null func) (i32.const 90))) (then unreachable))
         (if (i32.ne (i32.const -1) (table.grow $t (ref.null func) (i32.const 1))) (then unreachable))
         (i32.const 16)",
    );
    let (delivered, _) = deliver(&wasm, small()).await;
    assert!(delivered.result.is_ok(), "{:?}", delivered.result);
    let large = guest("(table $t 101 funcref)", "i32.const 16");
    let fault = start_fault_of(&large, small()).await;
    assert!(matches!(fault, Fault::Start { .. }), "{fault:?}");
}

#[tokio::test]
async fn flood_of_host_calls_is_ended_at_the_limit() {
    let call = "(call $get (i32.const 2048) (i32.const 4) (i32.const 256))";
    let wasm = guest("", &format!("(loop $again {call} (br $again)) unreachable"));
    let fault = fault_of(&wasm, small()).await;
    let expected = Fault::OverLimit {
        limit: "host_calls",
        value: 101,
        max: 100,
    };
    assert_eq!(fault, expected);
}

#[tokio::test]
async fn huge_reply_is_refused_without_a_copy() {
    // One message with 64 KiB of content from address 0, above a quota of 16 KiB.
    let body = "(i32.store (i32.const 1112) (i32.const 0))
                (i32.store (i32.const 1116) (i32.const 65536)) (i32.const 48)";
    let small = Limits::checked([
        ("copy_bytes", 16 << 10),
        ("message_bytes", 1 << 10),
        ("kv_value_bytes", 1 << 10),
    ]);
    let fault = fault_of(&guest("", body), small.unwrap()).await;
    assert!(
        matches!(
            fault,
            Fault::OverLimit {
                limit: "copy_bytes",
                ..
            }
        ),
        "{fault:?}"
    );
}

#[tokio::test]
async fn huge_message_does_not_reach_the_program() {
    let limits = Limits::checked([("message_bytes", 1 << 10)]).unwrap();
    let (instance, _) = start(&good(), limits).await.unwrap();
    let delivered = instance.deliver(message(&[0; 1 << 10])).await;
    let fault = delivered.result.unwrap_err();
    assert!(matches!(
        fault,
        Fault::OverLimit {
            limit: "message_bytes",
            max: 1024,
            ..
        }
    ));
    let instance = delivered.instance.expect("the program was not disturbed");
    assert_eq!(instance.handled(), 0);
    answers(instance).await;
}

#[tokio::test]
async fn message_that_does_not_fit_into_memory_ends_only_the_instance() {
    let grow = "(loop $again (br_if $again (i32.ne (i32.const -1) (memory.grow (i32.const 1)))))";
    // The memory is full from the start, and the allocator begins at its end.
    let wasm = guest(
        &format!("(func $s {grow} (global.set $heap (i32.const 0xf0000))) (start $s)"),
        "i32.const 16",
    );
    let good = neighbour().await;
    let (instance, _) = start(&wasm, small()).await.unwrap();
    let delivered = instance.deliver(message(&[0; 200 << 10])).await;
    assert_eq!(delivered.result, Err(Fault::OutOfMemory { max: 1 << 20 }));
    assert!(delivered.instance.is_none());
    answers(good).await;
}

#[tokio::test]
async fn flood_of_log_lines_is_limited_and_the_loss_is_reported() {
    let line = "(call $log (i32.const 2) (i32.const 0) (i32.const 4096))";
    let body = format!(
        "(loop $again {line} (local.set $i (i32.add (local.get $i) (i32.const 1)))
           (br_if $again (i32.lt_u (local.get $i) (i32.const 50)))) (i32.const 16)"
    );
    let limits = Limits::checked([("log_lines_per_s", 5), ("log_line_bytes", 100)]).unwrap();
    let (delivered, host) = deliver_flood(&guest("", &body), limits).await;
    let texts = host.texts();
    assert!(
        texts
            .iter()
            .all(|text| text.len() <= 100 && !text.contains('\0'))
    );
    assert_eq!(delivered.usage.host_calls, 50);
    let mut instance = delivered.instance.unwrap();
    // The next line is allowed after a fifth of a second of real time, at five lines a second.
    let begun = now();
    while host.lines.lock().unwrap().len() == texts.len() {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "no line after so long"
        );
        instance = instance.deliver(message(b"")).await.instance.unwrap();
    }
    let told = host.lines.lock().unwrap()[texts.len()].clone();
    assert!(
        told.0 == Level::Warn && told.1.contains("over the rate limit"),
        "{told:?}"
    );
}

#[tokio::test]
async fn error_before_a_trap_is_logged_above_the_rate_limit() {
    let items = r#"(data (i32.const 3072) "noisepanic")"#;
    let noise = "(call $log (i32.const 1) (i32.const 3072) (i32.const 5))".repeat(50);
    let body =
        format!("{noise} (call $log (i32.const 3) (i32.const 3077) (i32.const 5)) unreachable");
    let limits = Limits::checked([("log_lines_per_s", 1)]).unwrap();
    let (delivered, host) = deliver(&guest(items, &body), limits).await;
    assert_eq!(delivered.result.unwrap_err().kind(), "trap");
    let texts = host.texts();
    let lines = |text: &String| match text.strip_suffix(" log lines dropped: over the rate limit") {
        Some(dropped) => dropped.parse().unwrap(),
        None => 1,
    };
    assert_eq!(texts.iter().map(lines).sum::<u32>(), 51, "{texts:?}");
    assert!(texts.len() < 20 && texts.contains(&"panic".to_owned()));
}

#[tokio::test]
async fn flood_of_messages_gets_a_quota_error_and_earlier_ones_are_kept() {
    let limits = Limits::checked([("outgoing_messages", 10)]).unwrap();
    let body = "(loop $again (call $send (i32.const 1024) (i32.const 256))
                  (local.set $i (i32.add (local.get $i) (i32.const 1)))
                  (br_if $again (i32.lt_u (local.get $i) (i32.const 50))))
                ;; The last answer is err(quota): 1 at 256, 2 at 260.
                (if (i32.ne (i32.const 1) (i32.load8_u (i32.const 256))) (then unreachable))
                (if (i32.ne (i32.const 2) (i32.load8_u (i32.const 260))) (then unreachable))
                (i32.const 16)";
    let (delivered, host) = deliver(&guest("", body), limits.clone()).await;
    let ids: Vec<_> = delivered
        .result
        .unwrap()
        .sent
        .into_iter()
        .map(|(id, _)| id)
        .collect();
    assert_eq!(ids.len(), 10);
    assert_eq!((ids[0].as_str(), ids[9].as_str()), ("msg_1", "msg_10"));
    assert_eq!(*host.admitted.lock().unwrap(), 10);

    // Eleven returned messages: none is sent, and the instance stays usable.
    let returned = "(loop $again
          (memory.copy (i32.add (i32.const 8192) (i32.mul (local.get $i) (i32.const 104)))
                       (i32.const 1024) (i32.const 104))
          (local.set $i (i32.add (local.get $i) (i32.const 1)))
          (br_if $again (i32.lt_u (local.get $i) (i32.const 11))))
        (i32.store (i32.const 52) (i32.const 8192)) (i32.store (i32.const 56) (i32.const 11))
        (i32.const 48)";
    let (delivered, _) = deliver(&guest("", returned), limits).await;
    let fault = delivered.result.unwrap_err();
    assert!(
        matches!(
            fault,
            Fault::OverLimit {
                limit: "outgoing_messages",
                value: 11,
                max: 10
            }
        ),
        "{fault:?}"
    );
    assert!(delivered.instance.is_some());
}

#[tokio::test]
async fn flood_of_writes_is_refused_and_a_trap_discards_all() {
    let limits = Limits::checked([("kv_write_bytes", 64 << 10), ("host_calls", 1_000)]).unwrap();
    // The same 60 KiB under a new key of four bytes each time: the second write exceeds the quota.
    let set = "(i32.store (i32.const 4096) (i32.add (i32.const 0x41414141) (local.get $i)))
        (call $set (i32.const 4096) (i32.const 4) (i32.const 0) (i32.const 61440) (i32.const 256))";
    let body = |end: &str| {
        format!(
            "(loop $again {set} (local.set $i (i32.add (local.get $i) (i32.const 1)))
               (br_if $again (i32.lt_u (local.get $i) (i32.const 20)))) {end}"
        )
    };
    let (delivered, host) = deliver(&guest("", &body("(i32.const 16)")), limits.clone()).await;
    assert_eq!(delivered.result.unwrap().writes.len(), 1);
    assert!(
        host.store.lock().unwrap().is_empty(),
        "writing is the caller's part"
    );
    let fault = fault_of(&guest("", &body("unreachable")), limits).await;
    assert!(matches!(fault, Fault::Trap { .. }), "{fault:?}");
}

#[tokio::test]
async fn neighbour_is_served_while_other_tenants_spin() {
    let engine = own_engine();
    let good = start_in(&engine, &good(), Limits::default()).await;
    let mut good = answers(good.unwrap().0).await;
    // Longer than any machine takes for the answers: the busy programs spin until the test aborts them.
    let limits = Limits::checked([("wall", 60_000), ("cpu", 30_000)]).unwrap();
    let mut hogs = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let hog = start_in(&engine, &guest("", LOOP), limits.clone()).await;
        hogs.spawn(hog.unwrap().0.deliver(message(b"")));
    }
    // All start on this one thread. If they stayed there, each answer would wait a millisecond for each of them.
    let begun = now();
    let mut slowest = Duration::ZERO;
    for _ in 0..2_000 {
        let before = now();
        good = answers(good).await;
        slowest = slowest.max(before.elapsed());
        tokio::task::yield_now().await;
    }
    let took = begun.elapsed();
    assert!(
        hogs.try_join_next().is_none(),
        "after {took:?} the busy programs still spin"
    );
    println!("2,000 answers beside 8 hogs: {took:?}, slowest {slowest:?}");
    hogs.shutdown().await;
}

#[tokio::test]
async fn dropping_a_delivery_ends_the_instance_and_frees_its_slot() {
    let engine = own_engine();
    let started = start_in(&engine, &guest("", LOOP), Limits::default()).await;
    let (instance, _) = started.unwrap();
    assert_eq!(engine.capacity().agents.used, 1);
    let short = Duration::from_millis(20);
    assert!(
        tokio::time::timeout(short, instance.deliver(message(b"")))
            .await
            .is_err()
    );
    let begun = now();
    while engine.capacity().agents.used > 0 {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "the slot is not released"
        );
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn stopped_engine_ends_running_instances_and_refuses_new_ones() {
    let own = crate::common::engine_for(2, 1);
    let compiled = crate::common::compile(&guest("", LOOP)).await.unwrap();
    let program = own.load(&compiled.artifact).unwrap();
    let host: Arc<dyn Host> = Arc::new(TestHost::default());
    let limits = Arc::new(Limits::default());
    let instance = program
        .start(Arc::clone(&limits), Arc::default(), Arc::clone(&host))
        .await
        .unwrap();
    let stop = async {
        // The join polls the delivery first, so the program runs before the stop.
        tokio::task::yield_now().await;
        own.stop();
    };
    let (delivered, ()) = tokio::join!(instance.deliver(message(b"")), stop);
    assert_eq!(delivered.result, Err(Fault::Stopped));
    assert!(delivered.instance.is_none());
    assert_eq!(
        program
            .start(limits, Arc::default(), host)
            .await
            .unwrap_err(),
        Fault::Stopped
    );
}

#[tokio::test]
async fn full_engine_names_the_exhausted_resource_at_once() {
    let own = crate::common::engine_for(2, 1);
    let compiled = crate::common::compile(&good()).await.unwrap();
    let program = own.load(&compiled.artifact).unwrap();
    let host: Arc<dyn Host> = Arc::new(TestHost::default());
    let start = || {
        program.start(
            Arc::new(Limits::default()),
            Arc::default(),
            Arc::clone(&host),
        )
    };
    let first = start().await.unwrap();
    let _second = start().await.unwrap();
    let full = start().await.unwrap_err();
    assert_eq!(
        full,
        Fault::AtCapacity {
            what: "agents",
            max: 2
        }
    );
    drop(first);
    // A reservation outlasts its instances.
    let reservation = program.reserve().unwrap();
    for _ in 0..2 {
        let started = program.start_in(
            &reservation,
            Arc::default(),
            Arc::default(),
            Arc::clone(&host),
        );
        answers(started.await.unwrap()).await;
        assert_eq!(start().await.unwrap_err(), full);
    }
    drop(reservation);
    answers(start().await.unwrap()).await;
}
