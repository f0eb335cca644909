//! Programs in worker processes: the same results as in the node's process, and a wall around one that has escaped.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test's helper fails like the test"
)]

use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{TestHost, compile, compiler, demo, engine, good, guest, message, start};
use caxton_sandbox::{
    Artifacts, Cgroup, Digest, Fault, Host, IsolatedInstance, IsolatedStart, Limits, Workers,
    WorkersConfig,
};
use caxton_testing::{Need, skip};
use rustix::process::{Pid, Signal, kill_process};

/// Its programs run native code by writing a log line.
const WORKER: &str = env!("CARGO_BIN_EXE_caxton-escaping-worker");

/// Writes the content of its message to its log.
const LOG_CONTENT: &str = "(call $log (i32.const 1) (i32.load offset=96 (local.get $m)) (i32.load offset=100 (local.get $m)))";

struct Cache;

impl Artifacts for Cache {
    fn read(
        &self,
        program: Digest,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, String>> + Send + '_>> {
        Box::pin(async move {
            Ok(compiler()
                .find_compiled(program)
                .await
                .unwrap()
                .unwrap()
                .read()
                .unwrap())
        })
    }
}

fn workers_in(cgroup: Option<Cgroup>) -> Workers {
    let config = WorkersConfig {
        exe: WORKER.into(),
        args: Vec::new(),
        cgroup,
    };
    Workers::new(config, engine().clone(), Arc::new(Cache))
}

pub(crate) fn workers() -> Workers {
    workers_in(None)
}

pub(crate) async fn isolated(
    workers: &Workers,
    tenant: &str,
    wasm: &[u8],
    limits: Limits,
) -> (IsolatedInstance, Arc<TestHost>) {
    let (compiled, host) = (compile(wasm).await.unwrap(), Arc::new(TestHost::default()));
    let start = IsolatedStart {
        tenant,
        program: compiled.digest,
        needs: compiled.needs,
        limits: Arc::new(limits),
        environment: Arc::default(),
        host: Arc::clone(&host) as Arc<dyn Host>,
    };
    (workers.start(start).await.unwrap(), host)
}

fn escaping() -> Vec<u8> {
    guest("", &format!("{LOG_CONTENT} i32.const 16"))
}

/// The result of an attempt by a program of `tenant`.
async fn attempt(workers: &Workers, tenant: &str, attempt: &str) -> Result<String, Fault> {
    let (instance, host) = isolated(workers, tenant, &escaping(), Limits::default()).await;
    instance.deliver(message(attempt.as_bytes())).await.result?;
    Ok(host.texts().remove(0))
}

async fn answers(instance: IsolatedInstance) -> IsolatedInstance {
    let delivered = instance.deliver(message(b"are you there?")).await;
    assert_eq!(delivered.result.unwrap().sent[0].1.content, b"hello");
    delivered.instance.unwrap()
}

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting)
        .await
        .unwrap();
}

fn exists(process: u32) -> bool {
    Path::new(&format!("/proc/{process}")).exists()
}

#[tokio::test]
async fn escaped_program_reaches_no_file_socket_process_or_other_tenant() {
    let (workers, folder) = (workers(), tempfile::tempdir().unwrap());
    let (file, new) = (folder.path().join("key"), folder.path().join("new"));
    std::fs::write(&file, "secret").unwrap();
    let address = attempt(&workers, "victim", "address").await.unwrap();
    let (victim, node) = (workers.process("victim").unwrap(), std::process::id());
    let is_root = rustix::process::geteuid().is_root();
    for (line, needs_root) in [
        (format!("read {}", file.display()), false),
        (format!("create {}", new.display()), false),
        (format!("read /proc/{node}/environ"), false),
        ("udp".to_owned(), false),
        ("tcp".to_owned(), false),
        ("unix".to_owned(), false),
        ("spawn".to_owned(), false),
        ("thread".to_owned(), false),
        ("map-code".to_owned(), false),
        (format!("signal {node}"), false),
        (format!("signal {victim}"), false),
        (format!("proc-mem {victim} {address}"), true),
        (format!("vm-read {victim} {address}"), true),
    ] {
        assert_eq!(
            attempt(&workers, "attacker", &line).await.unwrap(),
            "PermissionDenied",
            "{line}"
        );
        // The attempt itself is sound: it succeeds without the wall.
        if is_root || !needs_root {
            let unconfined = Command::new(WORKER)
                .args(["--unconfined", &line])
                .output()
                .unwrap();
            assert_eq!(
                String::from_utf8_lossy(&unconfined.stdout),
                "done",
                "{line}"
            );
        }
    }
    assert_eq!(
        attempt(&workers, "attacker", "environment").await.unwrap(),
        "0"
    );
}

#[tokio::test]
async fn programs_have_the_same_results_in_a_worker() {
    let workers = workers();
    let limits = Limits::checked([("cpu", 10_000), ("wall", 60_000)]).unwrap();
    let send = "(call $send (i32.const 1024) (i32.const 512))";
    let set =
        "(call $set (i32.const 2048) (i32.const 4) (i32.const 2080) (i32.const 5) (i32.const 512))";
    let long = "(loop $l (local.set $i (i32.add (local.get $i) (i32.const 1))) (br_if $l (i32.ne (local.get $i) (i32.const 50000000))))";
    let large = "word ".repeat(50_000);
    for (wasm, content) in [
        (
            guest("", &format!("{send} {set} {LOG_CONTENT} i32.const 48")),
            "text",
        ),
        (
            guest("", &format!("{long} {send} {LOG_CONTENT} i32.const 48")),
            "from the slow lane",
        ),
        (guest("", &format!("{send} i32.const 32")), "an error"),
        (guest("", &format!("{LOG_CONTENT} unreachable")), "a trap"),
        (
            guest("(func $deep (call $deep))", "(call $deep) i32.const 16"),
            "the stack",
        ),
        (
            guest("", "(i32.load (i32.const 900000))"),
            "outside the memory",
        ),
        (demo("echo"), &large),
        (demo("tally"), "apples"),
        (demo("counter-c"), "one two two"),
    ] {
        let (inside, inside_host) = start(&wasm, limits.clone()).await.unwrap();
        let (outside, outside_host) = isolated(&workers, "acme", &wasm, limits.clone()).await;
        let inside = inside.deliver(message(content.as_bytes())).await;
        let outside = outside.deliver(message(content.as_bytes())).await;
        assert_eq!(outside.result, inside.result);
        assert_eq!(outside.instance.is_some(), inside.instance.is_some());
        assert_eq!(outside.usage.memory_peak, inside.usage.memory_peak);
        assert_eq!(outside_host.texts(), inside_host.texts());
    }
}

#[tokio::test]
async fn endless_loop_is_ended_and_its_worker_continues() {
    let workers = workers();
    let neighbour = isolated(&workers, "acme", &good(), Limits::default())
        .await
        .0;
    let limits = Limits::checked([("cpu", 20), ("wall", 200)]).unwrap();
    let (spinning, _) = isolated(
        &workers,
        "acme",
        &guest("", "(loop $l (br $l)) i32.const 16"),
        limits,
    )
    .await;
    let process = workers.process("acme");
    let (delivered, _) = tokio::join!(spinning.deliver(message(b"")), answers(neighbour));
    assert!(
        matches!(delivered.result, Err(Fault::OutOfTime { .. })),
        "{delivered:?}"
    );
    assert_eq!(workers.process("acme"), process);
}

#[tokio::test]
async fn new_program_starts_a_second_worker_and_agents_move_after_their_message() {
    let workers = workers();
    // Logs, and then waits until the key `peer` exists.
    let waiting = format!(
        "{LOG_CONTENT} (loop $l (call $get (i32.const 2048) (i32.const 4) (i32.const 512))
           (local.set $i (i32.const 100000)) (loop $p (br_if $p (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))
           (br_if $l (i32.eqz (i32.load8_u (i32.const 516))))) i32.const 48"
    );
    let limits =
        Limits::checked([("cpu", 30_000), ("wall", 60_000), ("host_calls", 1_000_000)]).unwrap();
    compile(&good()).await.unwrap();
    let (busy, host) = isolated(&workers, "acme", &guest("", &waiting), limits).await;
    let first = workers.process("acme").unwrap();
    let deployment = async {
        until(|| !host.texts().is_empty()).await;
        let new = answers(
            isolated(&workers, "acme", &good(), Limits::default())
                .await
                .0,
        )
        .await;
        assert!(workers.process("acme").unwrap() != first && exists(first));
        host.store
            .lock()
            .unwrap()
            .insert("peer".to_owned(), Vec::new());
        new
    };
    let (busy, _new) = tokio::join!(answers(busy), deployment);
    let second = workers.process("acme");
    until(|| !exists(first)).await;
    answers(busy).await;
    assert_eq!(
        workers.process("acme"),
        second,
        "the second worker has both programs"
    );
}

#[tokio::test]
async fn lost_worker_affects_only_its_tenant() {
    let workers = workers();
    let other = isolated(&workers, "other", &good(), Limits::default())
        .await
        .0;
    let mut idle = isolated(&workers, "acme", &good(), Limits::default())
        .await
        .0;
    let others = workers.process("other");
    for (line, reason) in [
        ("forge", "a frame is too large"),
        ("hang", "it did not answer"),
        ("hang", "signal: 9"),
    ] {
        let limits = Limits::checked([("cpu", 1_000), ("wall", 2_000)]).unwrap();
        let (instance, _) = isolated(&workers, "acme", &escaping(), limits).await;
        let process = workers.process("acme").unwrap();
        let (delivered, ()) = tokio::join!(biased; instance.deliver(message(line.as_bytes())), async {
            if reason.starts_with("signal") {
                kill_process(Pid::from_raw(process.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
            }
        });
        let fault = delivered.result.unwrap_err();
        assert!(
            fault.kind() == "worker-lost" && fault.to_string().contains(reason),
            "{fault}"
        );
        assert!(!exists(process));
        idle = answers(idle).await;
    }
    answers(other).await;
    assert_eq!(workers.process("other"), others);
    workers.stop();
    assert_eq!(idle.deliver(message(b"")).await.result, Err(Fault::Stopped));
    until(|| !exists(others.unwrap())).await;
}

#[tokio::test]
async fn worker_ends_a_minute_after_its_last_instance() {
    let workers = workers();
    let instance = isolated(&workers, "acme", &good(), Limits::default())
        .await
        .0;
    let process = workers.process("acme").unwrap();
    let skip = async |seconds| {
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        tokio::time::resume();
    };
    skip(600).await;
    drop(answers(instance).await);
    skip(10).await;
    assert_eq!(workers.process("acme"), Some(process));
    skip(55).await;
    assert_eq!(workers.process("acme"), None);
    until(|| !exists(process)).await;
}

#[tokio::test]
async fn worker_beyond_the_memory_of_its_control_group_is_killed() {
    let ordinary = tempfile::tempdir().unwrap();
    Cgroup::open(ordinary.path(), 64 << 20).unwrap_err();
    let Some(parent) = ["/sys/fs/cgroup/memory", "/sys/fs/cgroup"]
        .into_iter()
        .find_map(|root| {
            let parent = tempfile::Builder::new()
                .prefix("caxton-test-")
                .tempdir_in(root)
                .ok()?;
            Cgroup::open(parent.path(), 64 << 20)
                .is_ok()
                .then(|| parent.keep())
        })
    else {
        return skip(Need::MemoryCgroup);
    };
    let workers = workers_in(Some(Cgroup::open(&parent, 64 << 20).unwrap()));
    let small = attempt(&workers, "acme", "allocate 8").await;
    let large = attempt(&workers, "acme", "allocate 128").await;
    // Fails while the group of the worker exists.
    std::fs::remove_dir(parent).unwrap();
    assert_eq!(small.unwrap(), (8 << 20).to_string());
    assert_eq!(large.unwrap_err().kind(), "worker-lost");
}
