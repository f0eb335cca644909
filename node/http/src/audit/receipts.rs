//! Receipts of runs. The node that has a run computes its statement, and proves it from its own log.
//!
//! After a failover the event of the run's end is in another log. The client then searches all logs with
//! [`list_statement_proofs`]. The run's node cannot do that for it: not every credential can be forwarded twice.

use std::{io, sync::Arc};

use axum::Json;
use caxton_actors::runs::FoundRun;
use caxton_api::{
    codes,
    paths::{self, fill},
    queries::StatementQuery,
    types::{Page, RunReceipt, StatementProof},
};
use caxton_audit::{
    inclusion,
    receipt::{Recorded, find, scan},
};
use caxton_audit_service::{Audit, receipt::statement, runs::end_event};
use caxton_capabilities::{Digest, MessageId, PolicyAction, ResourceId, TenantId};

use crate::{
    call::Call,
    extract::shown,
    page::whole,
    permit::RequestedAction,
    problem::{Answer, Failure},
};

/// Where the event of a statement is in a log.
#[derive(Clone, Copy)]
enum Search {
    /// Shortly after the end of its run, in milliseconds since the Unix epoch.
    EndedAt(u64),
    /// An export has just recorded it, at this line or later.
    ExportedFrom(u64),
}

/// Reading the events of a tenant.
fn reading(tenant: &TenantId) -> RequestedAction {
    let mut requested = RequestedAction::new(PolicyAction::AuditRead, ResourceId::AuditLog);
    requested.resource.of_tenant = Some(tenant.clone());
    requested
}

/// The run in the path, with the request's permit. A run that the caller may not see is unknown to them.
async fn permitted_run(call: &Call) -> Answer<FoundRun> {
    let (context, caller) = (&call.context, &call.caller);
    let id: MessageId = call.name("run")?;
    let unknown = || Failure::not_found(format!("unknown run `{id}`")).command("caxton run list");
    context.refuse_when_stale(caller).await?;
    let run = context
        .seen(caller)
        .tree
        .gateway
        .find_run(id)?
        .ok_or_else(unknown)?;
    let requested = reading(&run.record.receiver.tenant);
    let agent = ResourceId::Agent(run.record.receiver.clone());
    let is_visible =
        context.may(caller, &requested) || context.may_on(caller, PolicyAction::Read, agent);
    match call.permit_action(requested).await {
        Ok(_) => Ok(run),
        Err(failure) if is_visible => Err(failure),
        Err(_hidden) => Err(unknown()),
    }
}

pub(crate) async fn get_run_receipt(call: &Call) -> Answer<Json<RunReceipt>> {
    // INVARIANT: the event of the permit is written after those of runs that still wait for the disk, so the search sees them.
    let run = permitted_run(call).await?;
    let (audit, id) = (&call.node()?.audit, run.record.id);
    let (record, tenant) = (&run.record, &run.record.receiver.tenant);
    let Some(ended_ms) = record.ended_ms.filter(|_| record.state.has_ended()) else {
        let detail = format!(
            "run `{id}` is {}: only an ended run has a receipt",
            record.state
        );
        return Err(Failure::new(codes::CONFLICT, detail).command(format!("caxton run wait {id}")));
    };
    let details = run.details()?;
    // A replay or the retention of runs may have removed them since the record was read.
    if details.content.is_none() {
        return Err(Failure::new(
            codes::CONFLICT,
            format!("the steps of run `{id}` are no longer stored"),
        ));
    }
    let statement = statement(record, &details);
    let digest = Digest::of(statement.as_bytes());
    let mut proof = None;
    if !details.steps.is_empty() {
        proof = prove(audit, tenant, digest, Search::EndedAt(ended_ms)).await?;
    }
    let recorded_at_export = proof.is_none();
    if recorded_at_export {
        let from = audit.checkpoint().checkpoint().size;
        audit
            .record(end_event(audit, record, digest, Recorded::AtExport))
            .await?;
        proof = prove(audit, tenant, digest, Search::ExportedFrom(from)).await?;
    }
    let proof = proof.ok_or_else(|| {
        Failure::new(
            codes::INTERNAL,
            "the event of the receipt is not in the audit log",
        )
    })?;
    Ok(Json(RunReceipt {
        statement,
        recorded_at_export,
        proof,
    }))
}

pub(crate) async fn list_statement_proofs(call: &Call) -> Answer<Json<Page<StatementProof>>> {
    let tenant: TenantId = call.name("tenant")?;
    let node = call.permit_action(reading(&tenant)).await?;
    let StatementQuery { ended_ms } = call.query()?;
    if i64::try_from(ended_ms).is_err() {
        return Err(Failure::invalid("`ended_ms` must be below 2^63"));
    }
    let digits = call.text("statement");
    let digest = Digest::from_hex(digits).ok_or_else(|| {
        Failure::invalid(format!(
            "invalid hash `{}`; expected 64 lower-case hexadecimal digits",
            shown(digits)
        ))
    })?;
    let mut proof = prove(&node.audit, &tenant, digest, Search::EndedAt(ended_ms)).await?;
    if proof.is_none() && call.caller.origin.forwarded_by.is_none() {
        proof = ask_other_nodes(call, &tenant, digest, ended_ms).await;
    }
    Ok(Json(whole(Vec::from_iter(proof))))
}

async fn ask_other_nodes(
    call: &Call,
    tenant: &TenantId,
    statement: Digest,
    ended_ms: u64,
) -> Option<StatementProof> {
    let path = fill(
        paths::STATEMENT_PROOFS,
        &[tenant.as_str(), &statement.to_hex()],
    );
    call.context
        .forwarding
        .as_ref()?
        .gather(call, &format!("{path}?ended_ms={ended_ms}"))
        .await
        .items
        .pop()
}

/// The proof from this node's log, if that has the statement as one of this tenant.
async fn prove(
    audit: &Arc<Audit>,
    tenant: &TenantId,
    statement: Digest,
    search: Search,
) -> Answer<Option<StatementProof>> {
    let (audit, tenant) = (Arc::clone(audit), tenant.clone());
    let read = move || -> io::Result<_> {
        let (folder, signed) = (audit.folder(), audit.checkpoint());
        let size = signed.checkpoint().size;
        let found = match search {
            Search::EndedAt(ms) => find(
                folder,
                size,
                statement,
                i64::try_from(ms).unwrap_or(i64::MAX),
            ),
            Search::ExportedFrom(first) => {
                scan(folder, first..size, statement, Recorded::AtExport, i64::MAX)
            }
        };
        let found = found.map_err(io::Error::other)?;
        let found = found.filter(|(_, event)| {
            event
                .context
                .tenant
                .as_ref()
                .is_some_and(|own| own.as_str() == tenant.as_str())
        });
        let Some((sequence, event)) = found else {
            return Ok(None);
        };
        Ok(Some(StatementProof {
            line: event.to_line(),
            sequence,
            hashes: inclusion(folder, sequence, size)?
                .iter()
                .map(ToString::to_string)
                .collect(),
            note: signed.note(),
            key: audit.verifier().to_string(),
        }))
    };
    tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the audit log was interrupted", &error))?
        .map_err(|error| Failure::internal("the audit log cannot be read", &error))
}
