//! Programs that the compile child refuses, with the reason that their authors read.

use caxton_sandbox::{CompileError, CompileLimits, Refusal};

use crate::common::{HANDLE, compile, compiler_in, good, guest, guest_with, with_type};

async fn refusal(wasm: &[u8]) -> Refusal {
    match compile(wasm).await {
        Err(CompileError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

fn wat(text: &str) -> Vec<u8> {
    wat::parse_str(text).unwrap()
}

#[tokio::test]
async fn non_wasm_file_is_refused_with_its_kind() {
    assert_eq!(refusal(b"").await, Refusal::NotWasm);
    assert_eq!(refusal(b"#!/bin/sh").await, Refusal::NotWasm);
    assert_eq!(refusal(b"\x7fELF\x02\x01\x01").await, Refusal::Precompiled);
    assert!(matches!(
        refusal(b"\0asm\x01\0\0\0\xff").await,
        Refusal::Invalid { .. }
    ));
    assert!(matches!(refusal(b"\0asm").await, Refusal::Invalid { .. }));
    let compiled = compile(&good()).await.unwrap();
    let artifact = std::fs::read(compiled.artifact).unwrap();
    assert_eq!(
        refusal(&artifact).await,
        Refusal::NotWasm,
        "not even our own"
    );
    let at = artifact
        .windows(4)
        .position(|part| part == b"\x7fELF")
        .unwrap();
    assert_eq!(refusal(&artifact[at..]).await, Refusal::Precompiled);
}

#[tokio::test]
async fn core_module_without_a_component_type_is_refused_with_the_fix() {
    let refused = refusal(&wat("(module (memory 1))")).await;
    assert_eq!(refused, Refusal::CoreWithoutType);
    assert!(
        refused.to_string().contains("wasm-tools component new"),
        "{refused}"
    );
}

#[tokio::test]
async fn missing_handler_is_named() {
    let expected = Refusal::MissingExport {
        name: HANDLE.to_owned(),
    };
    assert_eq!(refusal(&wat("(component)")).await, expected);
    let no_handler = with_type(
        "(module (memory (export \"memory\") 1))",
        WORLD_WITHOUT_HANDLER,
    );
    assert_eq!(refusal(&no_handler).await, expected);
    let promised = with_type(
        "(module (memory (export \"memory\") 1))",
        include_str!("../../wit/agent.wit"),
    );
    assert_eq!(refusal(&promised).await, expected);
}

const WORLD_WITHOUT_HANDLER: &str = "package caxton:agent@0.1.0; world agent {}";

#[tokio::test]
async fn handler_with_the_wrong_type_is_refused() {
    let other = "package caxton:agent@0.1.0;
        interface handler { handle-message: func(message: u32) -> u32; }
        world agent { export handler; }";
    let text = format!(
        "(module (memory (export \"memory\") 1)
           (func (export \"{HANDLE}\") (param i32) (result i32) (local.get 0)))"
    );
    let refused = refusal(&with_type(&text, other)).await;
    assert!(
        matches!(&refused, Refusal::WrongExport { name, .. } if name == HANDLE),
        "{refused:?}"
    );
}

#[tokio::test]
async fn import_with_the_wrong_type_is_refused() {
    let other = include_str!("../../wit/agent.wit")
        .replace("find: func(service: string)", "find: func(service: u32)");
    let text = format!(
        "(module
           (import \"caxton:agent/messaging@0.1.0\" \"find\" (func $f (param i32 i32)))
           (memory (export \"memory\") 1)
           (func (export \"cabi_realloc\") (param i32 i32 i32 i32) (result i32) (i32.const 16))
           (func (export \"{HANDLE}\") (param i32) (result i32)
             (call $f (i32.const 0) (i32.const 0)) (i32.const 16)))"
    );
    let refused = refusal(&with_type(&text, &other)).await;
    assert!(
        matches!(&refused, Refusal::WrongImport { name, .. } if name == "caxton:agent/messaging@0.1.0"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn unknown_imports_are_named_with_a_fix() {
    let http = "(component (import \"wasi:http/incoming-handler@0.2.0\" (instance)))";
    let newer = "(component (import \"wasi:clocks/monotonic-clock@0.3.0\" (instance)))";
    let core = "(module (import \"wasi_unstable\" \"fd_write\"
        (func (param i32 i32 i32 i32) (result i32))))";
    let world = include_str!("../../wit/agent.wit");
    let undefined = format!(
        "(module
           (import \"env\" \"price_of\" (func))
           (memory (export \"memory\") 1)
           (func (export \"cabi_realloc\") (param i32 i32 i32 i32) (result i32) (i32.const 16))
           (func (export \"{HANDLE}\") (param i32) (result i32) (i32.const 16)))"
    );
    for (wasm, import, way_out) in [
        (
            wat(http),
            "wasi:http/incoming-handler@0.2.0",
            "HTTP servers are not available",
        ),
        (
            wat(newer),
            "wasi:clocks/monotonic-clock@0.3.0",
            "version 0.2",
        ),
        (wat(core), "wasi_unstable", "version 0.2"),
        (
            with_type(&undefined, world),
            "env.price_of",
            "unresolved C symbol",
        ),
        (
            wat("(component (import \"acme:db/rows\" (instance)))"),
            "acme:db/rows",
            "the interfaces of `caxton:agent@0.1.0`",
        ),
        (
            wat(
                "(component (import \"caxton:agent/sockets@0.1.0\" (instance (export \"open\" (func)))))",
            ),
            "caxton:agent/sockets@0.1.0",
            "caxton:agent@0.1.0",
        ),
    ] {
        let refused = refusal(&wasm).await;
        assert!(
            matches!(&refused, Refusal::UnknownImport { name, .. } if name == import),
            "{refused:?}"
        );
        assert!(refused.to_string().contains(way_out), "{refused}");
    }
}

#[tokio::test]
async fn function_that_wasi_does_not_have_is_refused() {
    let name = "wasi:clocks/monotonic-clock@0.2.99";
    let other = include_str!("../../wit/agent.wit")
        .replace("import log;", &format!("import log; import {name};"))
        + "package wasi:clocks@0.2.99 { interface monotonic-clock { stop: func(); } }";
    let text = format!(
        "(module
           (import \"{name}\" \"stop\" (func $stop))
           (memory (export \"memory\") 1)
           (func (export \"cabi_realloc\") (param i32 i32 i32 i32) (result i32) (i32.const 16))
           (func (export \"{HANDLE}\") (param i32) (result i32) (call $stop) (i32.const 16)))"
    );
    let refused = refusal(&with_type(&text, &other)).await;
    assert!(
        matches!(&refused, Refusal::WrongImport { name: refused, .. } if refused == name),
        "{refused:?}"
    );
}

#[tokio::test]
async fn program_that_needs_more_than_any_agent_gets_is_refused() {
    let instances: String = (0..200)
        .map(|_| "(core instance (instantiate 0))")
        .collect();
    let bomb = format!("(component (core module (memory 1)) {instances})");
    let memories = "(memory (export \"memory\") 1)".to_owned() + &"(memory 1)".repeat(8);
    for (wasm, what, value) in [
        (wat(&bomb), "core instances", 200),
        (guest_with(&memories, "", "i32.const 16"), "memories", 9),
        (
            guest("(table 65537 funcref)", "i32.const 16"),
            "table elements",
            65_537,
        ),
    ] {
        let refused = refusal(&wasm).await;
        assert!(
            matches!(&refused, Refusal::NeedsTooMuch { what: found, value: count, .. }
                if found == what && *count == value),
            "{what}: {refused:?}"
        );
    }
    let memory64 = "(memory (export \"memory\") 2) (memory i64 1099511627776)";
    let refused = refusal(&guest_with(memory64, "", "i32.const 16")).await;
    assert!(matches!(refused, Refusal::Invalid { .. }), "{refused:?}");
}

/// The engine is built without wasmtime's features `gc` and `threads`. Before wasmtime 48.0.9 a module of either
/// proposal could call a builtin that such a build lacks, which aborted the whole node.
#[tokio::test]
async fn programs_with_unsupported_proposals_are_refused() {
    let subtypes = "(type $open (sub (func))) (type $narrow (sub $open (func)))
        (table 1 funcref) (elem (i32.const 0) func $callee) (func $callee (type $narrow))";
    let call = "(call_indirect (type $open) (i32.const 0)) (i32.const 16)";
    let notify = "(drop (memory.atomic.notify (i32.const 0) (i32.const 1))) (i32.const 16)";
    let wait =
        "(drop (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const 1))) (i32.const 16)";
    let shared = "(memory (export \"memory\") 2) (memory 1 1 shared)";
    for (wasm, proposal) in [
        (guest(subtypes, call), "gc"),
        (guest("(type (struct (field i32)))", "i32.const 16"), "gc"),
        (guest("", notify), "threads"),
        (guest("", wait), "threads"),
        (guest_with(shared, "", "i32.const 16"), "threads"),
    ] {
        let refused = refusal(&wasm).await;
        assert!(
            matches!(&refused, Refusal::Invalid { .. }) && refused.to_string().contains(proposal),
            "{proposal}: {refused:?}"
        );
    }
}

#[tokio::test]
async fn too_large_program_is_refused_before_compilation() {
    let folder = tempfile::tempdir().unwrap();
    let limits = CompileLimits {
        wasm_bytes_max: 100,
        ..CompileLimits::default()
    };
    let error = compiler_in(folder.path(), limits)
        .compile(good().into())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            CompileError::Refused(Refusal::TooLarge { max: 100, .. })
        ),
        "{error:?}"
    );
}
