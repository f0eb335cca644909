//! Operations on runs, promises and approvals.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{
    ApprovalGranted, ApprovalRefused, PromiseResolved, RunCancelled, RunEnded,
};
use caxton_capabilities::PolicyAction::{Approve, AuditRead, ContentRead, Read, Send, Stop};

use super::{
    Access, Content, LimitClass, List, Merge, Operation,
    row::{LAST_EVENT_ID, get, post, section},
};
use crate::{
    queries::{ApprovalsQuery, RunQuery, RunsQuery, StatementQuery},
    types::{
        Approval, CancelRun, NewDecision, NewRefusal, PromiseValue, ReplyEvent, Run, RunReceipt,
        StatementProof,
    },
};

pub const RUNS: &str = "/api/v1/runs";
pub const RUN: &str = "/api/v1/runs/{run}";
pub const RUN_STREAM: &str = "/api/v1/runs/{run}/stream";
pub const RUN_CANCEL: &str = "/api/v1/runs/{run}/cancel";
pub const RUN_PROMISE: &str = "/api/v1/runs/{run}/promises/{promise}";
pub const RUN_RECEIPT: &str = "/api/v1/runs/{run}/receipt";
pub const STATEMENT_PROOFS: &str = "/api/v1/tenants/{tenant}/statements/{statement}/proofs";
pub const PROMISE: &str = "/promises/{token}";
pub const APPROVALS: &str = "/api/v1/approvals";
pub const APPROVAL: &str = "/api/v1/approvals/{approval}";
pub const APPROVAL_APPROVE: &str = "/api/v1/approvals/{approval}/approve";
pub const APPROVAL_REFUSE: &str = "/api/v1/approvals/{approval}/refuse";

const NOT_SEARCHED: &str = "A node or partition that may have the run does not answer";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![section("runs", runs()), section("approvals", approvals())]
}

fn runs() -> Vec<Operation> {
    vec![
        get("list_runs", RUNS)
            .doc("Lists the runs that the caller may see, newest first, without queued ones.")
            .access(Access::Filtered(Read))
            .merged_list(List::Runs)
            .query::<RunsQuery>()
            .page::<Run>("A page of runs. An empty one can have `next` too"),
        get("get_run", RUN).for_users()
            .doc(
                "Shows a run with its steps and its result.\n\n\
                 Its sender needs only `send`. Others need `read`, and `content-read` for the \
                 content of the result.",
            )
            .access(Access::OneOf(&[Read, Send]))
            .merged(Merge::Run)
            // Applications ask for the results of their messages.
            .limit(LimitClass::Message)
            .query::<RunQuery>()
            .json::<Run>(200, "The run")
            .status(503, NOT_SEARCHED),
        get("get_run_receipt", RUN_RECEIPT)
            .doc(
                "Exports the receipt of an ended run, which can be verified offline.\n\n\
                 A role in the run's tenant suffices. If the audit log of the run's node lacks the \
                 end of the run, it is recorded now; `list_statement_proofs` searches the other logs.",
            )
            .access(Access::OneOf(&[AuditRead]))
            .records(&[RunEnded])
            .merged(Merge::Run)
            .json::<RunReceipt>(200, "The receipt")
            .status(
                409,
                "The run has not ended, or its steps are no longer stored",
            )
            .status(503, NOT_SEARCHED),
        get("list_statement_proofs", STATEMENT_PROOFS)
            .doc(
                "Searches the audit logs for the event with which a run has ended.\n\n\
                 Its proof can replace that of a receipt with `recorded_at_export`.",
            )
            .access(Access::OneOf(&[AuditRead]))
            .parameter(
                "statement",
                "SHA-256 of the statement, in hexadecimal digits",
            )
            .query::<StatementQuery>()
            .page::<StatementProof>("One proof, or none"),
        get("stream_run", RUN_STREAM).for_users()
            .doc(
                "Streams the parts of a run's reply, and then its result.\n\n\
                 Its sender needs only `send`. Events are named `reply`, and the last one has \
                 `sent`. An event `reset` says how many parts stay valid after the run was \
                 repeated. If the stream ends earlier, reconnect with `Last-Event-ID`.",
            )
            .access(Access::OneOf(&[ContentRead, Send]))
            .merged(Merge::Run)
            // Nodes request it for the streamed messages of their clients.
            .limit(LimitClass::Message)
            .parameter("Last-Event-ID", LAST_EVENT_ID)
            .stream::<ReplyEvent>("Server-sent events")
            .status(503, NOT_SEARCHED),
        post("cancel_run", RUN_CANCEL).for_users()
            .doc(
                "Cancels a run: its open calls fail, and its program can compensate.\n\n\
                 Its sender needs only `send`; others need `stop`.",
            )
            .access(Access::OneOf(&[Stop, Send]))
            .changes(&[RunCancelled])
            .merged(Merge::Run)
            .limit(LimitClass::Emergency)
            .optional_body::<CancelRun>()
            .status(204, "The cancellation is stored")
            .status(409, "The run has succeeded or failed")
            .status(503, NOT_SEARCHED),
        post("resolve_promise", RUN_PROMISE)
            .doc("Resolves a promise of a run.\n\nA value for a promise that the run has not started yet is kept until it does.")
            .access(Access::OneOf(&[Send]))
            .changes(&[PromiseResolved])
            .merged(Merge::Run)
            .body::<PromiseValue>()
            .status(204, "The value is stored")
            .status(409, "The promise has another value, or the run has ended without one")
            .status(503, NOT_SEARCHED),
        post("deliver_promise", PROMISE)
            .doc(
                "Resolves the promise that has this URL.\n\n\
                 The URL is the only credential. The request can be repeated with the same body, \
                 also after the run has ended.",
            )
            .access(Access::Public)
            .sends()
            .limit(LimitClass::Message)
            .parameter("token", "The secret end of the promise's URL")
            .raw_body(Content::Text("*/*"), "The value, at most 256 KiB")
            .status(204, "The value is stored")
            .status(403, "The tenant is blocked")
            .status(404, "The token is wrong, or the run has ended without this promise")
            .status(409, "The promise has another value")
            .status(429, "Too many requests")
            .status(503, NOT_SEARCHED),
    ]
}

fn approvals() -> Vec<Operation> {
    let decision = |id, path| {
        post(id, path)
            .access(Access::OneOf(&[Approve]))
            .merged(Merge::Run)
            .json::<Approval>(200, "The approval with this decision")
            .status(
                409,
                "The approval is not pending, has another digest, or needs another operator",
            )
            .status(503, NOT_SEARCHED)
    };
    vec![
        get("list_approvals", APPROVALS)
            .doc("Lists the pending approvals that the caller may decide, newest first.")
            .access(Access::Filtered(Approve))
            .merged_list(List::Approvals)
            .query::<ApprovalsQuery>()
            .page::<Approval>(
                "A page of approvals, without their contents. An empty one can have `next` too",
            ),
        get("get_approval", APPROVAL)
            .doc("Shows an approval with the exact content of the held call.")
            .access(Access::OneOf(&[Approve]))
            .merged(Merge::Run)
            .json::<Approval>(200, "The approval")
            .status(503, NOT_SEARCHED),
        decision("grant_approval", APPROVAL_APPROVE)
            .optional_body::<NewDecision>()
            .doc("Approves a held call. Each operator counts once, whichever credential they use.")
            .changes(&[ApprovalGranted]),
        decision("refuse_approval", APPROVAL_REFUSE)
            .optional_body::<NewRefusal>()
            .doc("Refuses a held call, which then fails as `denied`.")
            .changes(&[ApprovalRefused]),
    ]
}
