//! The running audit log of a node.

use caxton_audit::{Terms, verify};

use std::{collections::BTreeSet, fs};

use super::*;

const OWNER: Owner<'static> = Owner {
    id: "spiffe://acme.example/node/node-1",
    retention: Retention::DEFAULT,
};

fn event(environment: &Environment) -> Event {
    let kind = EventType::AuthorizationAllow;
    Event::new(now(environment), kind, "operator:ada", "deploy", "acme/one")
}

#[tokio::test]
async fn audit_log_is_verifiable_and_continues_after_a_restart() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let mut sizes = Vec::new();
    for _ in 0..2 {
        let audit = Audit::start(data.path(), &OWNER, &environment)
            .await
            .unwrap();
        let all = (0..50).map(|_| audit.record(event(&environment)));
        for recorded in futures_util::future::join_all(all).await {
            assert_eq!(recorded, Ok(()));
        }
        sizes.push(audit.checkpoint().checkpoint().size);
        let report = verify(audit.folder(), &Terms::new(audit.verifier())).unwrap();
        assert_eq!(
            (report.lines, report.findings.len()),
            (sizes.last().copied().unwrap(), 0)
        );
        audit.close().await;
        assert_eq!(
            audit.record(event(&environment)).await,
            Err(Unaudited::Closed)
        );
    }
    assert_eq!(sizes, [51, 102], "each start is an event");
}

#[tokio::test]
async fn flood_of_denials_is_recorded_as_two_audit_events() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    for _ in 0..100 {
        let refused = event(&environment).ended(Ending::Denied, "no rule permits this request");
        assert_eq!(audit.record(refused).await, Ok(()));
    }
    assert_eq!(
        audit.checkpoint().checkpoint().size,
        2,
        "its start, and one of the flood"
    );
    audit.close().await;
    assert_eq!(
        audit.checkpoint().checkpoint().size,
        3,
        "and how many there were"
    );
}

#[tokio::test]
async fn audit_log_of_another_node_is_rejected() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    audit.close().await;
    let other = Owner {
        id: "spiffe://acme.example/node/node-2",
        retention: Retention::DEFAULT,
    };
    assert!(
        Audit::start(data.path(), &other, &environment)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn dropped_audit_events_are_counted_and_do_not_block_callers() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    let pending = &audit.pending;
    let down = || audit.event(EventType::MemberDown, "see", "node-2");
    let refused = || event(&environment).ended(Ending::Denied, "no rule permits this request");
    while pending.enter(&refused()) {}
    assert!(pending.enter(&down()), "refusals have half of the room");
    while pending.enter(&down()) {}
    audit.append(refused());
    assert_eq!(audit.record(event(&environment)).await, Ok(()));
    audit.close().await;
    let text = fs::read_to_string(audit.folder().join(format!("segment-{:020}.log", 0))).unwrap();
    let missing = text.lines().filter_map(|line| {
        let (before, _) = line.split_once(" events are missing")?;
        before.rsplit_once('"')?.1.parse::<u64>().ok()
    });
    assert_eq!(
        missing.sum::<u64>(),
        3,
        "each loop ended with one, and one was recorded: {text}"
    );
    assert!(!text.contains("member_down"), "{text}");
}

#[tokio::test]
async fn audit_events_are_written_in_order_before_the_log_closes() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    // More than the queue of requests has room for.
    for member in 0..5_000 {
        audit.append(audit.event(EventType::MemberDown, "see", &format!("node-{member}")));
    }
    audit.close().await;
    let text = fs::read_to_string(audit.folder().join(format!("segment-{:020}.log", 0))).unwrap();
    let events = text.lines().filter(|line| line.contains("member_down"));
    let named = |(at, line): (usize, &str)| line.contains(&format!("\"node-{at}\""));
    assert_eq!(events.clone().count(), 5_000);
    assert!(events.enumerate().all(named), "{text}");
}

#[tokio::test]
async fn event_that_a_ledger_still_has_is_written_once() {
    use caxton_actors::runs::RunObserver as _;

    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    let events = runs::RunEvents(Arc::clone(&audit));
    let line = |kind, run| audit.event(kind, "run.end", run).to_line();
    let (written, lost) = (
        line(EventType::RunEnded, "run:1"),
        line(EventType::RunEnded, "run:2"),
    );
    let forged = line(EventType::AuthorizationAllow, "run:3");
    assert!(events.record(&written).await);
    for _ in 0..2 {
        let left = vec![written.clone(), lost.clone(), forged.clone()];
        assert!(events.record_missing(left).await);
    }
    let count = |line: &String| text(&audit).matches(line).count();
    assert_eq!([&written, &lost, &forged].map(count), [1, 1, 0]);
    audit.close().await;
}

/// The text of the log as it is on disk now.
fn text(audit: &Audit) -> String {
    fs::read_to_string(audit.folder().join(format!("segment-{:020}.log", 0))).unwrap()
}

fn message(environment: &Environment, number: u32) -> Event {
    let (kind, agent) = (
        EventType::AuthorizationAllow,
        format!("acme/agent-{number}"),
    );
    Event::new(now(environment), kind, "operator:ada", "send", &agent)
}

/// A log that writes the events of messages in the background. All of its events are on disk.
async fn in_the_background(data: &Path, environment: &Arc<Environment>) -> Arc<Audit> {
    let audit = Audit::start(data, &OWNER, environment).await.unwrap();
    let marked = async {
        while !audit.messages.is_accepting() {
            let first = message(environment, 0);
            audit.record_message(first).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), marked)
        .await
        .unwrap();
    audit.record(event(environment)).await.unwrap();
    audit
}

#[tokio::test]
async fn first_message_waits_for_its_audit_event() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    audit
        .record_message(message(&environment, 7))
        .await
        .unwrap();
    assert!(text(&audit).contains("acme/agent-7"));
    audit.close().await;
}

#[tokio::test]
async fn message_events_reach_the_disk_without_another_event() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = in_the_background(data.path(), &environment).await;
    let size = audit.checkpoint().checkpoint().size;
    let mut checkpoints = audit.checkpoint.clone();
    for number in 1..=100 {
        let event = message(&environment, number);
        audit.record_message(event).await.unwrap();
    }
    let written = checkpoints.wait_for(|newest| newest.checkpoint().size == size + 100);
    let written = tokio::time::timeout(Duration::from_secs(60), written).await;
    assert!(written.is_ok_and(|newest| newest.is_ok()));
    assert!(text(&audit).contains("acme/agent-100"));
    audit.close().await;
}

#[tokio::test]
async fn administrative_event_is_written_after_all_earlier_message_events() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = in_the_background(data.path(), &environment).await;
    // More than fit into a batch with other events.
    for number in 1..=3_500 {
        let event = message(&environment, number);
        audit.record_message(event).await.unwrap();
    }
    audit.record(event(&environment)).await.unwrap();
    let text = text(&audit);
    let place = |of: &str| text.rfind(of).unwrap_or_else(|| panic!("no {of}"));
    assert!(place("acme/agent-3500") < place("acme/one"));
    let agents = text
        .split('"')
        .filter(|word| word.starts_with("acme/agent-"));
    let agents: BTreeSet<&str> = agents.collect();
    assert_eq!(agents.len(), 3_501, "one is from the start");
    audit.close().await;
}

#[tokio::test]
async fn number_of_missing_events_is_written_after_earlier_message_events() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = in_the_background(data.path(), &environment).await;
    let size = audit.checkpoint().checkpoint().size;
    let mut checkpoints = audit.checkpoint.clone();
    let event = message(&environment, 5);
    audit.record_message(event).await.unwrap();
    audit.pending.add_missing(1);
    audit.notify(LogCommand::Wake);
    let written = checkpoints.wait_for(|newest| newest.checkpoint().size == size + 2);
    let written = tokio::time::timeout(Duration::from_secs(60), written).await;
    assert!(written.is_ok_and(|newest| newest.is_ok()));
    let text = text(&audit);
    let place = |of: &str| text.find(of).unwrap_or_else(|| panic!("no {of}"));
    assert!(place("acme/agent-5") < place("1 events are missing"));
    audit.close().await;
}

#[tokio::test]
async fn failed_log_becomes_writable_without_a_request() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    let mut checkpoints = audit.checkpoint.clone();
    audit.pending.set_failed(true);
    let written = checkpoints.wait_for(|newest| newest.checkpoint().size == 2);
    let written = tokio::time::timeout(Duration::from_secs(60), written).await;
    assert!(written.is_ok_and(|newest| newest.is_ok()));
    audit.close().await;
    assert!(!audit.pending.has_failed());
    assert_eq!(text(&audit).matches("audit.resume").count(), 1);
    let report = verify(audit.folder(), &Terms::new(audit.verifier())).unwrap();
    assert_eq!(report.findings.len(), 0);
}

/// The gaps that the log reports.
fn gaps(audit: &Audit) -> usize {
    text(audit).matches("administration.audit_gap").count()
}

#[tokio::test]
async fn crash_leaves_a_named_gap_and_a_clean_stop_does_not() {
    let (data, environment) = (tempfile::tempdir().unwrap(), Arc::new(Environment::new()));
    let audit = in_the_background(data.path(), &environment).await;
    // What is left behind by a crash before the event of the next message is written.
    let crashed = tempfile::tempdir().unwrap();
    copy(data.path(), crashed.path());
    let sent = message(&environment, 9);
    let at = sent.timestamp.to_string();
    audit.record_message(sent).await.unwrap();
    audit.close().await;

    let stopped = Audit::start(data.path(), &OWNER, &environment)
        .await
        .unwrap();
    assert!(gaps(&stopped) == 0 && text(&stopped).contains("acme/agent-9"));
    stopped.close().await;

    for _ in 0..2 {
        let restarted = Audit::start(crashed.path(), &OWNER, &environment)
            .await
            .unwrap();
        assert_eq!(gaps(&restarted), 1, "a gap is recorded once");
        let text = text(&restarted);
        assert!(!text.contains("acme/agent-9"));
        let (_, interval) = text.split_once("may be missing from ").unwrap();
        let (from, rest) = interval.split_once(" to ").unwrap();
        let (to, _) = rest.split_once('"').unwrap();
        assert!(from <= at.as_str() && at.as_str() <= to, "{at}: {interval}");
        restarted.close().await;
    }
}

/// Copies a folder.
fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), &target).unwrap();
        }
    }
}
