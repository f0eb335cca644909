//! The compile child: compilation bombs, failures of the child and random bytes.
#![expect(clippy::unwrap_used, reason = "a test's helper fails like the test")]

mod cache;
mod refusals;

use std::time::{Duration, Instant};

use crate::common::{compile, compiler_in, good, guest};
use caxton_sandbox::{CompileError, CompileLimits, Compiler, CompilerConfig};

/// One function with 20,000 branches over 1,000 variables that are all live to its end: a megabyte that costs
/// a compiler much more than the second that the tests below allow, on any machine.
fn bomb() -> Vec<u8> {
    const VARIABLES: usize = 1_000;
    let branch = |n: usize| {
        let [a, b, c] = [n, n * 7 + 1, n * 13 + 5].map(|n| n % VARIABLES);
        format!(
            "(if (i32.eqz (local.get {a})) (then (local.set {b} (i32.add (local.get {c}) (local.get {a})))) \
             (else (local.set {c} (i32.mul (local.get {a}) (local.get {b})))))"
        )
    };
    let branches: String = (0..20_000).map(branch).collect();
    let sum: String = (0..VARIABLES)
        .map(|n| format!("(local.set 0 (i32.xor (local.get 0) (local.get {n})))"))
        .collect();
    let locals = "i32 ".repeat(VARIABLES - 1);
    guest(
        &format!(
            "(func (export \"bomb\") (param i32) (result i32) (local {locals}) {branches} {sum} (local.get 0))"
        ),
        "i32.const 16",
    )
}

#[expect(clippy::disallowed_methods, reason = "how long a real process takes")]
fn now() -> Instant {
    Instant::now()
}

#[tokio::test]
async fn compile_bomb_is_ended_by_its_processor_time() {
    let folder = tempfile::tempdir().unwrap();
    let limits = CompileLimits {
        cpu: Duration::from_secs(1),
        ..CompileLimits::default()
    };
    let compiler = compiler_in(folder.path(), limits);
    let begun = now();
    let error = compiler.compile(bomb().into()).await.unwrap_err();
    assert!(
        matches!(error, CompileError::TooExpensive { limit: "cpu", .. }),
        "{error:?}"
    );
    println!("bomb ended after {:?}", begun.elapsed());
    compiler.compile(good().into()).await.unwrap();
}

#[tokio::test]
async fn compile_bomb_is_ended_by_wall_time_and_by_memory() {
    let folder = tempfile::tempdir().unwrap();
    let limits = CompileLimits {
        wall: Duration::from_millis(300),
        ..CompileLimits::default()
    };
    let error = compiler_in(folder.path(), limits)
        .compile(bomb().into())
        .await
        .unwrap_err();
    assert!(
        matches!(error, CompileError::TooExpensive { limit: "wall", .. }),
        "{error:?}"
    );
    let limits = CompileLimits {
        address_space: 300 << 20,
        ..CompileLimits::default()
    };
    let error = compiler_in(folder.path(), limits)
        .compile(bomb().into())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            CompileError::TooExpensive {
                limit: "memory",
                ..
            }
        ),
        "{error:?}"
    );
}

#[tokio::test]
async fn too_large_compile_result_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let limits = CompileLimits {
        artifact_bytes_max: 0,
        ..CompileLimits::default()
    };
    // A megabyte for the report is allowed in addition, so the code must be larger than that.
    let many: String = (0..9_000)
        .map(|n| format!("(func (export \"f{n}\") (result i32) i32.const {n})"))
        .collect();
    let error = compiler_in(folder.path(), limits)
        .compile(guest(&many, "i32.const 16").into())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            CompileError::TooExpensive {
                limit: "result",
                ..
            }
        ),
        "{error:?}"
    );
}

fn compiler_that_runs(exe: &str, args: &[&str], folder: &std::path::Path) -> Compiler {
    Compiler::new(CompilerConfig {
        exe: exe.into(),
        args: args.iter().map(Into::into).collect(),
        cache: folder.to_owned(),
        cache_bytes_max: u64::MAX,
        at_once: 1,
        queue: 0,
        limits: CompileLimits {
            wall: Duration::from_secs(5),
            ..CompileLimits::default()
        },
    })
    .unwrap()
}

#[tokio::test]
async fn failure_of_the_compile_child_does_not_blame_the_program() {
    let folder = tempfile::tempdir().unwrap();
    for (exe, args) in [
        ("/bin/false", [].as_slice()),
        ("/bin/true", &[]),
        ("/bin/sh", &["-c", "echo CXCR and more; exit 0"]),
        ("/nonexistent", &[]),
    ] {
        let error = compiler_that_runs(exe, args, folder.path())
            .compile(good().into())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), "child-failed", "{exe}: {error:?}");
    }
}

#[tokio::test]
async fn compile_child_does_not_inherit_the_environment() {
    let folder = tempfile::tempdir().unwrap();
    // The shell adds its own variables (PWD, SHLVL, _). Cargo sets CARGO_MANIFEST_DIR for the tests.
    assert!(std::env::vars().any(|(name, _)| name == "CARGO_MANIFEST_DIR"));
    let says = compiler_that_runs(
        "/bin/sh",
        &["-c", "echo cargo=$CARGO_MANIFEST_DIR=path >&2; exit 3"],
        folder.path(),
    );
    let error = says.compile(good().into()).await.unwrap_err();
    assert!(
        matches!(&error, CompileError::ChildFailed { detail } if detail.contains("cargo==path")),
        "{error:?}"
    );
}

#[tokio::test]
async fn full_compile_queue_is_busy_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let endless = compiler_that_runs("/bin/sh", &["-c", "sleep 60"], folder.path());
    let other = guest("", "i32.const 32");
    // One of the two uses the only child, which never answers, so the other one ends first.
    let error = tokio::select! {
        first = endless.compile(good().into()) => first.unwrap_err(),
        second = endless.compile(other.into()) => second.unwrap_err(),
    };
    assert!(matches!(error, CompileError::Busy { .. }), "{error:?}");
}

/// Found by the test below: one changed letter in the component type makes the parser recurse without end.
#[tokio::test]
async fn stack_overflow_of_the_parser_ends_only_the_compile_child() {
    let mut wasm = good();
    let name = b"caxton:agent/handler@0.1.0".as_slice();
    let last = wasm
        .windows(name.len())
        .rposition(|part| part == name)
        .unwrap();
    wasm[last + 1] = b'0';
    let error = compile(&wasm).await.unwrap_err();
    assert!(
        matches!(error, CompileError::TooExpensive { limit: "stack", .. }),
        "{error:?}"
    );
    compile(&good()).await.unwrap();
}

/// Random bytes, and a real program with changed bytes: the child returns a refusal or an artifact and never crashes.
#[test]
fn any_bytes_are_compiled_or_refused() {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, TestRunner};

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let limits = CompileLimits {
        cpu: Duration::from_secs(5),
        ..CompileLimits::default()
    };
    let compiler = compiler_in(folder.path(), limits);
    let real = good();
    let length = real.len();
    let changed =
        proptest::collection::vec((0..length, any::<u8>()), 1..8).prop_map(move |changes| {
            let mut wasm = real.clone();
            for (at, byte) in changes {
                wasm[at] = byte;
            }
            wasm
        });
    let random = proptest::collection::vec(any::<u8>(), 0..400).prop_map(|tail| {
        let mut wasm = b"\0asm\x0d\0\x01\0".to_vec();
        wasm.extend(tail);
        wasm
    });
    let mut runner = TestRunner::new(Config::with_cases(150));
    let result = runner.run(&prop_oneof![changed, random], |wasm| {
        match runtime.block_on(compiler.compile(wasm.into())) {
            Ok(_) | Err(CompileError::Refused(_) | CompileError::TooExpensive { .. }) => Ok(()),
            Err(other) => Err(TestCaseError::fail(format!("{other:?}"))),
        }
    });
    result.unwrap();
}
