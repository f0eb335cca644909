//! Pages of runs and of pending approvals.

use std::sync::Arc;

use axum::Json;
use caxton_actors::runs::{ListPage, ListRange, RunState};
use caxton_api::{
    queries::{ApprovalsQuery, RunsQuery},
    types::{self, Page},
};
use caxton_capabilities::{Address, MessageId, Name, PolicyAction, ResourceId, TenantId};
use tokio::task::{JoinError, spawn_blocking};

use super::view;
use crate::{
    call::Call,
    entities::entity_id,
    extract::name,
    page::{bad_cursor, limit},
    problem::{Answer, Failure},
};

/// Names of an index that a node searches for one page. Each can cost a decision of the policy; 100,000 runs take five requests.
const NAMES_MAX: usize = 20_000;
/// Among the missing nodes of a page that may lack the items of a moving agent.
const MOVING: &str = "the partition of a moving agent";

pub(crate) async fn list_runs(call: &Call) -> Answer<Json<Page<types::Run>>> {
    let query: RunsQuery = call.query()?;
    let range = list_range(query.limit, query.cursor)?;
    let wanted: Option<RunState> = query.state.map(|text| name("state", &text)).transpose()?;
    if wanted == Some(RunState::Queued) {
        return Err(Failure::invalid(
            "queued runs are not listed; show one by its id",
        ));
    }
    let mut is_selected = selection(
        call,
        PolicyAction::Read,
        query.tenant,
        query.agent,
        query.entity,
    )?;
    let gateway = call.node()?.tree.gateway.clone();
    let read = spawn_blocking(move || {
        let is_wanted = |agent: &Address, state| {
            wanted.is_none_or(|wanted| wanted == state) && is_selected(agent)
        };
        gateway.list_runs(is_wanted, &range)
    });
    Ok(Json(page_of(read.await.map_err(interrupted)??, view::run)))
}

pub(crate) async fn list_approvals(call: &Call) -> Answer<Json<Page<types::Approval>>> {
    let query: ApprovalsQuery = call.query()?;
    let range = list_range(query.limit, query.cursor)?;
    let is_selected = selection(
        call,
        PolicyAction::Approve,
        query.tenant,
        query.agent,
        query.entity,
    )?;
    let gateway = call.node()?.tree.gateway.clone();
    let read = spawn_blocking(move || gateway.list_approvals(is_selected, &range));
    let found = read.await.map_err(interrupted)??;
    Ok(Json(page_of(found, view::approval)))
}

fn list_range(items_max: Option<usize>, after: Option<String>) -> Answer<ListRange> {
    Ok(ListRange {
        limit: limit(items_max)?,
        after: after.map(cursor).transpose()?,
        names_max: NAMES_MAX,
    })
}

fn page_of<T, U>(found: ListPage<T>, show: impl Fn(&T) -> U) -> Page<U> {
    Page {
        items: found.items.iter().map(show).collect(),
        next: found.next,
        missing_nodes: Vec::from_iter(found.is_incomplete.then(|| MOVING.to_owned())),
    }
}

pub(super) fn interrupted(error: JoinError) -> Failure {
    Failure::internal("reading the store was interrupted", &error)
}

/// Selects the addresses that match the filters and permit the action.
///
/// SECURITY: it is applied before a page is cut, so that no cursor names a hidden run.
fn selection(
    call: &Call,
    action: PolicyAction,
    tenant: Option<String>,
    agent: Option<String>,
    entity: Option<String>,
) -> Answer<impl FnMut(&Address) -> bool + Send + use<>> {
    let tenant: Option<TenantId> = tenant.map(|text| name("tenant", &text)).transpose()?;
    let agent: Option<Name> = agent.map(|text| name("agent", &text)).transpose()?;
    let entity = entity_id(entity.as_deref())?;
    let (context, caller) = (Arc::clone(&call.context), call.caller.clone());
    // Neighbouring runs often have the same agent.
    let mut last: Option<(Address, bool)> = None;
    Ok(move |address: &Address| {
        if let Some((known, is_selected)) = &last
            && known == address
        {
            return *is_selected;
        }
        let is_selected = tenant
            .as_ref()
            .is_none_or(|tenant| *tenant == address.tenant)
            && agent.as_ref().is_none_or(|agent| *agent == address.agent)
            && (entity.is_none() || entity == address.entity)
            && context.may_on(&caller, action, ResourceId::Agent(address.clone()));
        last = Some((address.clone(), is_selected));
        is_selected
    })
}

fn cursor(text: String) -> Answer<String> {
    let (time, id) = text.split_once('-').unwrap_or_default();
    let (run, step) = id.split_once('.').unwrap_or((id, "0000000000"));
    let is_valid = (time.len(), step.len()) == (16, 10)
        && time
            .bytes()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        && step.bytes().all(|digit| digit.is_ascii_digit())
        && run.parse::<MessageId>().is_ok();
    is_valid.then_some(text).ok_or_else(bad_cursor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_of_other_lists_are_refused() {
        let run = "fffffffffffffc17-msg_00000000000000000000000001";
        assert!(cursor(run.to_owned()).is_ok() && cursor(format!("{run}.0000000002")).is_ok());
        assert!(cursor(run.replace("01", "00")).is_ok(), "only a time");
        for other in ["", "17", &run[1..], &run[..20], &format!("{run}.2")] {
            assert!(cursor(other.to_owned()).is_err(), "{other}");
        }
    }
}
