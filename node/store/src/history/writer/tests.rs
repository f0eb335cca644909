//! Traces and logs across restarts, and their erasure.

use super::*;
use caxton_actors::{envelope::Step, ports::Hops as _};
use caxton_capabilities::{Address, Principal, TraceId};
use uuid::Uuid;

use crate::history::{Erasure, logs::LineMessage, record::tests::hop};

const BOUNDS: Bounds = Bounds {
    hop_bytes_max: 1 << 20,
    log_bytes_max: 1 << 20,
    hops_max: 1_000,
};

struct Node {
    ring: Arc<TraceRing>,
    logs: Logs,
    queue: Arc<Queue>,
    history: History,
}

fn agent(number: u128) -> AgentId {
    AgentId::from_uuid(Uuid::from_u128(number))
}

fn node(folder: &Path, bounds: Bounds) -> Node {
    let ring = Arc::new(TraceRing::new(100_000));
    let queue = Arc::<Queue>::default();
    let logs = Logs::kept(Arc::clone(&queue));
    let agents = HashSet::from([agent(1)]);
    let history = History::open(folder, bounds, &queue, &ring, &logs, &agents).unwrap();
    Node {
        ring,
        logs,
        queue,
        history,
    }
}

fn trace() -> TraceId {
    TraceId::from_u128(16).unwrap()
}

#[test]
fn traces_and_logs_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let before = node(folder.path(), BOUNDS);
    for number in 0..100 {
        before.ring.record(hop(16, number));
    }
    before.logs.write(
        &"acme".parse().unwrap(),
        agent(1),
        None,
        "then".into(),
        "info",
        "one\u{1b}",
    );
    before.logs.write(
        &"acme".parse().unwrap(),
        agent(2),
        None,
        String::new(),
        "info",
        "of another that is gone",
    );
    before.history.close();
    let after = node(folder.path(), BOUNDS);
    assert_eq!(after.ring.hops(trace()), before.ring.hops(trace()));
    let message = hop(16, 50).message.to_string();
    assert_eq!(
        after.ring.find(&message),
        crate::history::traces::Find::One(trace())
    );
    assert_eq!(after.ring.accepted(), 0, "accepted by the previous process");
    let lines = after.logs.tail(agent(1), None, 10);
    assert_eq!(lines.len(), 1);
    assert_eq!(
        (lines[0].sequence, lines[0].text.as_str()),
        (1, "one\\u{1b}")
    );
    assert!(after.logs.tail(agent(2), None, 10).is_empty());
    after.logs.write(
        &"acme".parse().unwrap(),
        agent(1),
        None,
        String::new(),
        "info",
        "two",
    );
    assert_eq!(after.logs.tail(agent(1), Some(1), 10)[0].sequence, 2);
}

#[test]
fn written_hops_survive_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let killed = node(folder.path(), BOUNDS);
    killed.ring.record(hop(16, 1));
    loop {
        let after = node(folder.path(), BOUNDS);
        if after.ring.hops(trace()).0.len() == 1 {
            break;
        }
    }
}

#[test]
fn hops_that_are_not_written_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), BOUNDS);
    let many = 20 * PART_HOPS_MAX as u64;
    for number in 0..many {
        node.ring.record(hop(16, number));
    }
    node.history.close();
    let in_memory = node.ring.hops(trace()).0.len() as u64;
    let again = self::node(
        folder.path(),
        Bounds {
            hops_max: 100_000,
            ..BOUNDS
        },
    );
    let on_disk = again.ring.hops(trace()).0.len() as u64;
    assert_eq!(on_disk + node.queue.losses().0, many);
    assert!(on_disk > 0 && in_memory > 0);
}

#[test]
fn only_the_newest_hops_are_loaded() {
    let folder = tempfile::tempdir().unwrap();
    let bounds = Bounds {
        hop_bytes_max: 20_000,
        hops_max: 10,
        ..BOUNDS
    };
    for round in 0..10 {
        let node = node(folder.path(), bounds);
        for number in 0..30 {
            node.ring.record(hop(16, round * 100 + number));
        }
    }
    let (hops, _) = node(folder.path(), bounds).ring.hops(trace());
    let times: Vec<u64> = hops.iter().map(|hop| hop.at_us).collect();
    assert_eq!(times, (920..930).collect::<Vec<_>>());
}

#[test]
fn damaged_file_does_not_prevent_the_start() {
    let folder = tempfile::tempdir().unwrap();
    for round in 0..2 {
        let node = node(folder.path(), BOUNDS);
        for number in 0..10 {
            node.ring.record(hop(16, round * 100 + number));
        }
    }
    let files = fs::read_dir(folder.path().join(FOLDER)).unwrap();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    let mut bytes = fs::read(&files[0]).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&files[0], bytes).unwrap();
    let (hops, _) = node(folder.path(), BOUNDS).ring.hops(trace());
    assert!(hops.len() > 10 && hops.len() < 20, "{}", hops.len());
}

#[test]
fn hops_that_the_disk_rejects_are_counted_and_stay_in_memory() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), BOUNDS);
    fs::remove_dir_all(folder.path().join(FOLDER)).unwrap();
    node.ring.record(hop(16, 1));
    node.history.close();
    assert_eq!(node.queue.losses(), (1, 0));
    assert_eq!(node.ring.hops(trace()).0.len(), 1, "the hop is in memory");
}

/// Records a message with its content and an error, and a line of its receiver, which all contain `text`.
fn record_message(node: &Node, share: Option<&str>, to: &str, at_us: u64, text: &str) {
    let (tenant, to) = (
        share.map(|share| share.parse().unwrap()),
        Address::parse_actor(to).unwrap(),
    );
    let mut accepted = hop(16, at_us);
    if let Step::Accepted { receiver, .. } = &mut accepted.step {
        *receiver = Principal::Agent(to.clone());
    }
    let content = Step::Content {
        content_type: "text/plain".into(),
        start: text.as_bytes().into(),
    };
    let reason = text.to_owned();
    for step in [
        accepted.step.clone(),
        content,
        Step::DeadLettered { reason },
    ] {
        node.ring.record(Hop {
            step,
            tenant: tenant.clone(),
            ..accepted.clone()
        });
    }
    let message = LineMessage {
        id: accepted.message,
        trace: accepted.trace,
        entity: to.entity.clone(),
    };
    let at = format!("1970-01-01T00:00:00.{at_us:06}Z");
    node.logs
        .write(&to.tenant, agent(1), Some(message), at, "info", text);
}

fn apply(node: &Node, erased: &Erased) {
    node.ring.apply(erased);
    node.logs.apply(erased);
    node.history.apply(erased).unwrap();
}

/// How often the files, the trace and the log have a text.
fn occurrences(folder: &Path, node: &Node, text: &str) -> [usize; 3] {
    let files = fs::read_dir(folder.join(FOLDER)).unwrap();
    let bytes = files.flat_map(|file| fs::read(file.unwrap().path()).unwrap());
    let has_text = |hop: &&Hop| match &hop.step {
        Step::Content { start, .. } => **start == *text.as_bytes(),
        Step::DeadLettered { reason } => reason == text,
        _ => false,
    };
    let lines = node.logs.tail(agent(1), None, 100);
    [
        String::from_utf8_lossy(&Vec::from_iter(bytes))
            .matches(text)
            .count(),
        node.ring.hops(trace()).0.iter().filter(has_text).count(),
        lines.iter().filter(|line| line.text == text).count(),
    ]
}

#[test]
fn erasure_of_an_entity_spares_its_neighbours_and_its_successor() {
    let folder = tempfile::tempdir().unwrap();
    let before = node(folder.path(), BOUNDS);
    // Version 0.2 had no shares, and a message from another tenant is in that one's.
    for (share, at_us) in [(None, 1), (Some("acme"), 2), (Some("bank"), 3)] {
        record_message(&before, share, "acme/chat/ada", at_us, "private");
    }
    before.history.close();
    let running = node(folder.path(), BOUNDS);
    record_message(&running, Some("acme"), "acme/chat/bob", 4, "neighbour");
    record_message(&running, Some("acme"), "acme/chat/ada", 5, "private");
    record_message(&running, Some("acme"), "acme/chat/ada", 7, "successor");
    let ada = Address::parse_actor("acme/chat/ada").unwrap();
    apply(
        &running,
        &Erased::contents(&[Erasure::new(ada, agent(1), 6)]),
    );
    record_message(&running, Some("acme"), "acme/chat/bob", 8, "afterwards");
    running.history.close();
    for node in [running, node(folder.path(), BOUNDS)] {
        assert_eq!(occurrences(folder.path(), &node, "private"), [0; 3]);
        for text in ["neighbour", "successor", "afterwards"] {
            assert_eq!(occurrences(folder.path(), &node, text), [3, 2, 1], "{text}");
        }
    }
}

#[test]
fn erasure_of_a_tenant_leaves_no_hop_of_its_messages() {
    let folder = tempfile::tempdir().unwrap();
    let running = node(folder.path(), BOUNDS);
    for (share, at_us) in [(None, 1), (Some("acme"), 2), (Some("bank"), 3)] {
        record_message(&running, share, "acme/chat", at_us, "private");
    }
    let mut own = hop(16, 4);
    own.step = Step::Answered;
    running.ring.record(Hop {
        tenant: "bank".parse().ok(),
        ..own.clone()
    });
    apply(&running, &Erased::tenant("acme".parse().unwrap()));
    running.history.close();
    for node in [running, node(folder.path(), BOUNDS)] {
        assert_eq!(occurrences(folder.path(), &node, "acme"), [0; 3]);
        assert_eq!(occurrences(folder.path(), &node, "private"), [0; 3]);
        assert_eq!(node.ring.hops(trace()).0, [own.clone()]);
    }
}
