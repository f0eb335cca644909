//! The cache of compiled programs: used again, checked, private and bounded.

use std::sync::Arc;

use caxton_sandbox::{CompileLimits, Digest};

use crate::common::{bounded_compiler_in, compiler_in, demo, engine, good};

#[tokio::test]
async fn program_is_compiled_once_and_then_cached() {
    let folder = tempfile::tempdir().unwrap();
    let compiler = compiler_in(folder.path(), CompileLimits::default());
    let wasm: Arc<[u8]> = good().into();
    assert!(
        compiler
            .find_compiled(Digest::of(&wasm))
            .await
            .unwrap()
            .is_none()
    );
    let first = compiler.compile(Arc::clone(&wasm)).await.unwrap();
    assert!(!first.cached);
    assert_eq!(first.digest, Digest::of(&wasm));
    assert_eq!(
        (first.needs.memories, first.needs.memory_min_bytes),
        (1, 128 << 10)
    );
    assert!(first.needs.core_instances >= 1);
    assert_eq!(first.confined.map(|confined| confined.seccomp), Some(true));
    let second = compiler.compile(Arc::clone(&wasm)).await.unwrap();
    assert!(second.cached);
    assert_eq!(
        (second.artifact, second.needs),
        (first.artifact, first.needs)
    );
    assert!(
        compiler
            .find_compiled(first.digest)
            .await
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn damaged_artifact_is_compiled_again() {
    let folder = tempfile::tempdir().unwrap();
    let compiler = compiler_in(folder.path(), CompileLimits::default());
    let wasm: Arc<[u8]> = good().into();
    let compiled = compiler.compile(Arc::clone(&wasm)).await.unwrap();
    let mut bytes = std::fs::read(&compiled.artifact).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x40;
    std::fs::write(&compiled.artifact, &bytes).unwrap();
    let error = engine().load(&compiled.artifact).unwrap_err();
    assert!(error.to_string().contains("is damaged"), "{error}");
    let again = compiler.compile(wasm).await.unwrap();
    assert!(!again.cached);
    engine().load(&again.artifact).unwrap();
}

#[tokio::test]
async fn program_cache_is_accessible_only_to_its_user() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let cache = folder.path().join("programs");
    std::fs::create_dir(&cache).unwrap();
    std::fs::set_permissions(&cache, std::fs::Permissions::from_mode(0o777)).unwrap();
    std::fs::write(cache.join("planted"), b"machine code").unwrap();
    std::fs::write(cache.join("torn.part"), b"half a program").unwrap();
    let compiler = compiler_in(&cache, CompileLimits::default());
    assert!(!cache.join("planted").exists());
    let compiled = compiler.compile(good().into()).await.unwrap();
    let mode = |path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(cache.clone()), 0o700);
    assert_eq!(mode(compiled.artifact), 0o600);
    assert_eq!(
        std::fs::read_dir(&cache).unwrap().count(),
        1,
        "no part is left"
    );
}

/// A small program with different bytes for each `number`.
fn numbered(number: usize) -> Vec<u8> {
    let mut wasm = demo("echo");
    // A custom section: its id, the length of what follows, a name of one byte, and content.
    wasm.extend([0, 3, 1, b'n', u8::try_from(number).unwrap()]);
    wasm
}

#[tokio::test]
async fn program_cache_is_bounded_and_evicted_programs_are_compiled_again() {
    let folder = tempfile::tempdir().unwrap();
    let one = compiler_in(folder.path(), CompileLimits::default())
        .compile(numbered(0).into())
        .await
        .unwrap();
    let size = std::fs::metadata(&one.artifact).unwrap().len();
    let compiler = bounded_compiler_in(folder.path(), size * 2 + size / 2);
    let found = compiler.find_compiled(one.digest).await.unwrap();
    assert!(
        found.is_some(),
        "programs within the limit survive a restart"
    );
    let mut digests = vec![one.digest];
    for number in 1..4 {
        let compiled = compiler.compile(numbered(number).into()).await.unwrap();
        assert!(
            compiled.artifact.exists(),
            "the newest program is never evicted"
        );
        digests.push(compiled.digest);
    }
    let mut kept = compiler.compiled().await.unwrap();
    let mut newest = digests.split_off(2);
    kept.sort_unstable();
    newest.sort_unstable();
    assert_eq!(kept, newest);
    let again = compiler.compile(numbered(0).into()).await.unwrap();
    assert!(!again.cached);
}

#[tokio::test]
async fn artifacts_of_another_version_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let foreign = folder.path().join(format!("{:064x}-{:016x}.caxton", 1, 2));
    std::fs::write(&foreign, b"code").unwrap();
    let notes = folder.path().join("notes.txt");
    std::fs::write(&notes, b"mine").unwrap();
    let _compiler = compiler_in(folder.path(), CompileLimits::default());
    assert!(!foreign.exists() && notes.exists());
}

fn with_argument(wasm: &[u8], text: &str) -> Arc<[u8]> {
    let content = format!("\x0fcaxton:argument{text}");
    let length = u8::try_from(content.len()).unwrap();
    [wasm, &[0, length], content.as_bytes()].concat().into()
}

#[tokio::test]
async fn programs_that_differ_only_in_their_argument_are_compiled_once() {
    let folder = tempfile::tempdir().unwrap();
    let compiler = compiler_in(folder.path(), CompileLimits::default());
    let compile = async |wasm: &[u8], text| {
        let wasm = with_argument(wasm, text);
        let compiled = compiler.compile(Arc::clone(&wasm)).await.unwrap();
        assert_eq!(
            engine().load(&compiled.artifact).unwrap().digest(),
            Digest::of(&wasm)
        );
        compiled
    };
    assert!(!compile(&good(), "one").await.cached);
    assert!(!compile(&demo("echo"), "one").await.cached);
    let second = compile(&good(), "two").await;
    assert!(second.cached);
    std::fs::write(&second.artifact, "damaged").unwrap();
    assert!(!compile(&good(), "three").await.cached);
}
