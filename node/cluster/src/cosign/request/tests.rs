//! Handling of a witness's responses.

use caxton_audit::{AuditKey, Checkpoint, Witness, empty_root};

use super::*;

const LOG: &str = "acme.example/node/node-1/audit";
const WITNESS: &str = "acme.example/node/node-2/witness";

fn checkpoint(key: &AuditKey, size: u64) -> SignedCheckpoint {
    let checkpoint = Checkpoint {
        origin: LOG.parse().unwrap(),
        size,
        root: empty_root(),
    };
    checkpoint.sign(key)
}

/// The response of the holder of `by` to a checkpoint.
fn reply(key: &AuditKey, signed: &SignedCheckpoint, by: &AuditKey) -> CosignReply {
    let note = signed.note();
    let line = Witness::default()
        .cosign(note.as_bytes(), &key.verifier(), &[], by, 7)
        .unwrap();
    CosignReply::Cosigned {
        line: line.to_line().trim_end().to_owned(),
        key: by.verifier().to_string(),
    }
}

#[test]
fn only_the_requested_cosignature_is_kept() {
    let key = AuditKey::from_seed(LOG, KeyKind::Log, &[1; 32]).unwrap();
    let by = AuditKey::from_seed(WITNESS, KeyKind::Witness, &[2; 32]).unwrap();
    let other = "acme.example/node/node-3/witness";
    let another = AuditKey::from_seed(other, KeyKind::Witness, &[3; 32]).unwrap();
    let (now, before) = (checkpoint(&key, 5), checkpoint(&key, 4));
    let kept = next(&now, WITNESS, reply(&key, &now, &by)).unwrap();
    let Next::Keep((line, verifier)) = kept else {
        panic!("{kept:?}");
    };
    assert!(now.with_cosignature(&line, &verifier).is_some());
    for answer in [reply(&key, &before, &by), reply(&key, &now, &another)] {
        let refused = next(&now, WITNESS, answer);
        assert!(matches!(refused, Err(AskError::NotCosigned)), "{refused:?}");
    }
}

#[test]
fn consistency_proof_starts_at_a_size_that_the_log_has() {
    let key = AuditKey::from_seed(LOG, KeyKind::Log, &[1; 32]).unwrap();
    let signed = checkpoint(&key, 5);
    let from = |size| next(&signed, WITNESS, CosignReply::From(size));
    assert!(matches!(from(5), Ok(Next::ProveFrom(5))));
    assert!(matches!(from(6), Err(AskError::Malformed)));
}
