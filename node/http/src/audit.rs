//! The audit log: its events, its signed head, and proofs of inclusion.

mod filter;
pub(super) mod receipts;
pub(super) mod stream;

use std::sync::Arc;

use axum::Json;
use caxton_api::{
    queries::AuditQuery,
    types::{AuditCosignature, AuditHead, AuditLine, AuditProof, AuditVerification, Page},
};
use caxton_audit::{Cosigned, Event, Line, Reader, Record, Text, inclusion};

use self::filter::{Conditions, Filter, Search};
use super::{
    call::Call,
    extract::shown,
    page::{limit, number, page},
    problem::{Answer, Failure},
};

pub(crate) async fn list_audit(call: &Call) -> Answer<Json<Page<AuditLine>>> {
    let query: AuditQuery = call.query()?;
    let limit = limit(query.limit)?;
    let after = query.cursor.as_deref().map(number).transpose()?;
    let AuditQuery {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
        since,
        until,
        ..
    } = query;
    let filter = Filter::parse(Conditions {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
        since,
        until,
    })?;
    let node = call.node()?;
    // A client that is gone ends the search.
    let cancelled = node.stop.child_token();
    let _cancel = cancelled.clone().drop_guard();
    let search = Search {
        audit: Arc::clone(&node.audit),
        filter,
        cancelled,
    };
    let tail = query.tail.map(u64::from);
    // Segments are read from disk, which blocks.
    let read = tokio::task::spawn_blocking(move || search.lines(after, tail, limit + 1));
    let lines = read
        .await
        .map_err(|error| Failure::internal("reading the audit log was interrupted", &error))?
        .map_err(|error| Failure::internal("the audit log cannot be read", &error))?;
    Ok(Json(page(lines, limit, |line| line.sequence.to_string())))
}

fn owned<const MAX: usize>(text: &Text<MAX>) -> String {
    text.as_str().to_owned()
}

fn shape(record: &Record) -> AuditLine {
    let (line, erased_by) = match &record.line {
        Line::Text(bytes) => (Some(String::from_utf8_lossy(bytes).into_owned()), None),
        Line::Erased { run, .. } => (None, Some(*run)),
    };
    let event = line
        .as_ref()
        .and_then(|line| Event::from_line(line.as_bytes()).ok());
    let context = event.as_ref().map(|event| &event.context);
    let text = |text: &dyn std::fmt::Display| text.to_string();
    AuditLine {
        sequence: record.sequence,
        node: None,
        leaf: record.line.leaf().to_string(),
        timestamp: event.as_ref().map(|event| text(&event.timestamp)),
        event_type: event
            .as_ref()
            .map(|event| event.event_type.as_str().to_owned()),
        actor: event.as_ref().map(|event| event.actor.as_str().to_owned()),
        action: (event.as_ref()).map(|event| event.verb_and_request().0.to_owned()),
        request: (event.as_ref()).and_then(|event| event.verb_and_request().1.map(str::to_owned)),
        details: (event.as_ref())
            .and_then(|event| serde_json::to_value(event.details.as_ref()?).ok()),
        resource: event
            .as_ref()
            .map(|event| event.resource.as_str().to_owned()),
        result: event
            .as_ref()
            .map(|event| event.outcome.result.as_str().to_owned()),
        reason: event
            .as_ref()
            .and_then(|event| event.outcome.reason.as_ref())
            .map(|reason| reason.as_str().to_owned()),
        reason_code: event.as_ref().and_then(|event| event.outcome.reason_code),
        rule: context.and_then(|context| context.rule.as_ref()).map(owned),
        credential: context
            .and_then(|context| context.credential_id.as_ref())
            .map(owned),
        address: context
            .and_then(|context| context.address.as_ref())
            .map(owned),
        trace: context
            .and_then(|context| context.trace_id.as_ref())
            .map(owned),
        line,
        erased_by,
    }
}

pub(crate) async fn get_audit_head(call: &Call) -> Answer<Json<AuditHead>> {
    let node = call.node()?;
    let audit = Arc::clone(&node.audit);
    let read = move || {
        let base = caxton_audit::Base::read(audit.folder())?;
        Cosigned::open(audit.folder(), audit.verifier()).map(|cosigned| (base, cosigned))
    };
    let (base, cosigned) = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the cosignatures was interrupted", &error))?
        .map_err(|error| Failure::internal("the cosignatures cannot be read", &error))?;
    let cosigned = cosigned.iter().map(|(witness, note)| AuditCosignature {
        witness: witness.to_owned(),
        size: note.checkpoint().size,
        note: note.note(),
    });
    let signed = node.audit.checkpoint();
    let checkpoint = signed.checkpoint();
    Ok(Json(AuditHead {
        origin: checkpoint.origin.to_string(),
        size: checkpoint.size,
        root: checkpoint.root.to_string(),
        note: signed.note(),
        key: node.audit.verifier().to_string(),
        folder: node.audit.folder().display().to_string(),
        witness_key: node.audit.witness().verifier().to_string(),
        cosigned: cosigned.collect(),
        deleted: base.first,
        verification: node.audit.verification().map(|found| AuditVerification {
            at: crate::convert::rfc3339(found.at),
            size: found.lines,
            finding: found.finding,
        }),
        peaks: base.peaks.iter().map(ToString::to_string).collect(),
    }))
}

pub(crate) async fn get_audit_proof(call: &Call) -> Answer<Json<AuditProof>> {
    let name = call.text("node").to_owned();
    let position = call.text("sequence").to_owned();
    let node = call.node()?;
    let (audit, signed) = (Arc::clone(&node.audit), node.audit.checkpoint());
    let size = signed.checkpoint().size;
    let unknown = || {
        Failure::not_found(format!(
            "unknown event `{}`: the log of this node has {size} events, from 0",
            shown(&position)
        ))
    };
    let sequence = number(&position)
        .ok()
        .filter(|sequence| *sequence < size)
        .ok_or_else(unknown)?;
    let deleted = || {
        Failure::not_found(format!(
            "event {sequence} was deleted at the end of its retention period"
        ))
    };
    let read = move || {
        let record =
            Reader::open(audit.folder(), sequence).and_then(|mut reader| reader.next(sequence + 1));
        Ok::<_, std::io::Error>((
            record.map_err(std::io::Error::other)?,
            inclusion(audit.folder(), sequence, size)?,
        ))
    };
    let (record, hashes) = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the audit log was interrupted", &error))?
        .map_err(|error| Failure::internal("the audit log cannot be read", &error))?;
    Ok(Json(AuditProof {
        event: AuditLine {
            node: Some(name),
            ..shape(&record.ok_or_else(deleted)?)
        },
        hashes: hashes.iter().map(ToString::to_string).collect(),
        note: signed.note(),
        key: node.audit.verifier().to_string(),
    }))
}
