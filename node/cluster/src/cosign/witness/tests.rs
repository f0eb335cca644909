//! Responses of a witness to logs that continue and to others.

use caxton_audit::{Event, KeyKind, Log, SignedCheckpoint, Timestamp};

use super::*;

const DOMAIN: &str = "acme.example";

fn origin(node: &str) -> Origin {
    Origin::of_node(DOMAIN, node).unwrap()
}

fn log_key(node: &str, seed: u8) -> AuditKey {
    AuditKey::from_seed(origin(node).as_str(), KeyKind::Log, &[seed; 32]).unwrap()
}

fn by() -> AuditKey {
    AuditKey::from_seed("acme.example/node/w/witness", KeyKind::Witness, &[9; 32]).unwrap()
}

fn append(log: &mut Log, lines: std::ops::Range<i64>) {
    let event = |at: i64| {
        let (at, kind) = (Timestamp::from_millis(at), EventType::NodeStarted);
        Event::new(at, kind, "node-1", "start", "node")
    };
    log.append(&lines.map(event).collect::<Vec<_>>()).unwrap();
}

/// A log with `lines` events, and its folder.
fn log(seed: u8, lines: std::ops::Range<i64>) -> (tempfile::TempDir, Log) {
    let folder = tempfile::tempdir().unwrap();
    let key = log_key("node-1", seed);
    let (mut log, _) = Log::open(folder.path(), &origin("node-1"), key).unwrap();
    append(&mut log, lines);
    (folder, log)
}

fn request(log: &Log, from: u64) -> CosignRequest {
    CosignRequest {
        key: log.verifier().to_string(),
        note: log.checkpoint().note(),
        from,
        proof: log.consistency(from, log.size()).unwrap(),
    }
}

/// Asks the witness in the name of `node`. A refusal must not change what was seen.
fn ask(seen: &mut Seen, node: &str, request: &CosignRequest) -> Result<CosignReply, CosignRefusal> {
    let before = seen.clone();
    let answer = seen.answer(&origin(node), request, &by(), 7);
    if !matches!(answer, Ok(CosignReply::Cosigned { .. })) {
        assert_eq!(*seen, before);
    }
    answer
}

fn is_cosigned(log: &Log, reply: Result<CosignReply, CosignRefusal>) -> bool {
    let Ok(CosignReply::Cosigned { line, key }) = reply else {
        return false;
    };
    let line = caxton_audit::NoteSignature::parse(&line).unwrap();
    let signed: &SignedCheckpoint = log.checkpoint();
    signed
        .with_cosignature(&line, &key.parse().unwrap())
        .is_some()
}

#[test]
fn continued_log_is_cosigned_with_a_consistency_proof() {
    let (_folder, mut log) = log(1, 0..3);
    let mut seen = Seen::default();
    let reply = ask(&mut seen, "node-1", &request(&log, 0));
    assert!(is_cosigned(&log, reply));
    append(&mut log, 3..8);
    let reply = ask(&mut seen, "node-1", &request(&log, 0));
    assert_eq!(
        reply,
        Ok(CosignReply::From(3)),
        "they have forgotten what was seen"
    );
    for from in [3, 8, 0] {
        let reply = ask(&mut seen, "node-1", &request(&log, from));
        assert!(is_cosigned(&log, reply), "also the same again");
    }
    let written = serde_json::to_vec(&seen).unwrap();
    assert_eq!(serde_json::from_slice::<Seen>(&written).unwrap(), seen);
}

#[test]
fn truncated_or_forked_log_is_a_contradiction() {
    let (_folder, mut whole) = log(1, 0..5);
    let mut seen = Seen::default();
    assert!(ask(&mut seen, "node-1", &request(&whole, 0)).is_ok());
    let (_cut_folder, cut) = log(1, 0..3);
    let (_fork_folder, mut fork) = log(1, 100..105);
    append(&mut whole, 5..6);
    let older = WitnessError::Older { seen: 5, size: 3 };
    let forked = WitnessError::Forked { size: 5 };
    for (log, expected) in [(&cut, older), (&fork, forked)] {
        let refusal = ask(&mut seen, "node-1", &request(log, 0)).unwrap_err();
        assert_eq!(refusal, CosignRefusal::Witness(expected));
        assert!(refusal.is_contradiction());
    }
    append(&mut fork, 105..106);
    assert_eq!(
        ask(&mut seen, "node-1", &request(&fork, 0)),
        Ok(CosignReply::From(5))
    );
    let refusal = ask(&mut seen, "node-1", &request(&fork, 5)).unwrap_err();
    assert_eq!(
        refusal,
        CosignRefusal::Witness(WitnessError::NotProven { seen: 5 })
    );
    assert!(refusal.is_contradiction(), "there is no such proof");
    assert!(is_cosigned(
        &whole,
        ask(&mut seen, "node-1", &request(&whole, 5))
    ));
}

#[test]
fn log_of_another_member_or_with_a_new_key_is_not_cosigned() {
    let (_folder, mine) = log(1, 0..3);
    let mut seen = Seen::default();
    let foreign = ask(&mut seen, "node-2", &request(&mine, 0)).unwrap_err();
    assert_eq!(
        foreign,
        CosignRefusal::Foreign(origin("node-1").to_string())
    );
    assert!(foreign.is_contradiction());
    assert!(ask(&mut seen, "node-1", &request(&mine, 0)).is_ok());
    let (_other_folder, other) = log(2, 0..4);
    let changed = ask(&mut seen, "node-1", &request(&other, 0)).unwrap_err();
    assert!(changed == CosignRefusal::OtherKey && changed.is_contradiction());
    // After the node is removed, another may use its name.
    seen.forget(&origin("node-1"));
    assert!(is_cosigned(
        &other,
        ask(&mut seen, "node-1", &request(&other, 0))
    ));
}

#[test]
fn malformed_cosign_request_is_refused_without_a_contradiction() {
    let (_folder, log) = log(1, 0..3);
    let good = request(&log, 0);
    let bad_key = CosignRequest {
        key: "no key".to_owned(),
        ..good.clone()
    };
    let long = CosignRequest {
        proof: vec![caxton_audit::empty_root(); PROOF_HASHES_MAX + 1],
        ..good.clone()
    };
    let unsigned = CosignRequest {
        note: good.note.replace("\n3\n", "\n4\n"),
        ..good
    };
    for request in [bad_key, long, unsigned] {
        let refusal = ask(&mut Seen::default(), "node-1", &request).unwrap_err();
        assert!(!refusal.is_contradiction(), "{refusal}");
    }
}

#[test]
fn same_contradiction_is_reported_once_an_hour() {
    let (mut reported, start) = (Reported::default(), Instant::now());
    let older = |size| CosignRefusal::Witness(WitnessError::Older { seen: 9, size });
    let cases = [
        ("node-1", older(3), 0, true),
        ("node-1", older(4), 3_599, false),
        ("node-1", CosignRefusal::OtherKey, 3_599, true),
        ("node-2", older(3), 3_599, true),
        ("node-1", older(5), 3_600, true),
    ];
    for (member, refusal, after_s, expected) in cases {
        let now = start + Duration::from_secs(after_s);
        assert_eq!(
            reported.is_due(member, &refusal, now),
            expected,
            "{refusal}"
        );
    }
    reported.forget("node-2");
    assert!(reported.is_due("node-2", &older(3), start), "another node");
}
