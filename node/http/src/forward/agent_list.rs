//! The lists of agents and of their cards while a partition is handed over: for some milliseconds neither node has its agents, so
//! the nodes are asked again.

use std::{collections::HashSet, time::Duration};

use axum::{
    body::{Body, to_bytes},
    extract::{Query, Request},
    middleware::Next,
    response::Response,
};
use caxton_api::{
    codes,
    operations::{List, Merge},
    types::Page,
};
use caxton_capabilities::{Address, TenantId};
use serde::Deserialize;
use tokio::time::sleep;

use super::{everywhere::RESPONSE_BYTES_MAX, forwarding::Forwarding, merge::agent_key};
use crate::problem::{Answer, Failure};

/// The pauses before the nodes are asked again. An agent that is being deployed is missing for longer.
const PAUSES_MS: [u64; 3] = [50, 100, 200];

/// The parameters that select agents.
#[derive(Debug, Deserialize)]
struct Selection {
    tenant: Option<TenantId>,
    state: Option<String>,
    deployed_by: Option<String>,
    cursor: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Listed {
    tenant: String,
    name: String,
}

impl Forwarding {
    /// The agents or cards of all nodes. `is_listed` says which agents of the directory belong in the list.
    pub(super) async fn list_agents(
        &self,
        list: List,
        is_listed: impl Fn(&Address) -> bool,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        let selection = Query::<Selection>::try_from_uri(request.uri()).ok();
        // The directory does not have the states and deployers of agents.
        let selection = selection
            .filter(|selection| selection.state.is_none() && selection.deployed_by.is_none());
        let Some(Query(selection)) = selection else {
            return self.ask_all(Merge::List(list), request, next).await;
        };
        let ((head, _), mut pauses) = (request.into_parts(), PAUSES_MS.into_iter());
        loop {
            let request = Request::from_parts(head.clone(), Body::empty());
            let asked = self.ask_all(Merge::List(list), request, next.clone());
            let (head, body) = asked.await?.into_parts();
            let body = to_bytes(body, RESPONSE_BYTES_MAX).await;
            let body =
                body.map_err(|error| Failure::internal("the response cannot be merged", &error))?;
            let page = serde_json::from_slice::<Page<Listed>>(&body).ok();
            let page = page.filter(|page| list == List::Cards || page.missing_nodes.is_empty());
            let gap = page.as_ref().map_or_else(Vec::new, |page| {
                let mut agents = self.locations().agents_of(selection.tenant.as_ref());
                retain_omitted(&mut agents, page, selection.cursor.as_deref());
                agents.retain(&is_listed);
                agents
            });
            let silent = page.map(|page| page.missing_nodes).unwrap_or_default();
            if list == List::Cards {
                self.refuse_failover(&gap, !silent.is_empty())?;
            }
            let has_gap = !gap.is_empty() && silent.is_empty();
            match pauses.next().filter(|_| has_gap) {
                Some(pause) => sleep(Duration::from_millis(pause)).await,
                None if has_gap => {
                    let mut head = head;
                    head.headers.remove(http::header::CONTENT_LENGTH);
                    let body = self
                        .with_missing_leaders(list, &body, &gap)
                        .map_or(body, Into::into);
                    return Ok(Response::from_parts(head, body.into()));
                }
                None => return Ok(Response::from_parts(head, body.into())),
            }
        }
    }

    /// Clients keep a list of cards, and their protocols cannot say that it is incomplete. So it fails if agents of a partition are
    /// `omitted` because that has no leader, or a node has not answered. A new leader may have been asked just before its election.
    fn refuse_failover(&self, omitted: &[Address], lacks_node: bool) -> Answer<()> {
        let mut placed = omitted
            .iter()
            .filter_map(|agent| self.locations().partition_of(agent));
        match placed.find(|(_, id)| lacks_node || self.locations().running_leader_of(*id).is_none())
        {
            Some((_, id)) => Err(Failure::new(
                codes::NOT_READY,
                format!("the agents of partition {id} cannot be listed during its failover"),
            )),
            None => Ok(()),
        }
    }

    /// The page with the partitions without a leader among the missing nodes. All nodes have answered, but none for them.
    /// A list of cards also names those whose new leader has not yet started the agents, because its clients keep it.
    fn with_missing_leaders(&self, list: List, page: &[u8], gap: &[Address]) -> Option<Vec<u8>> {
        let mut page: Page<serde_json::Value> = serde_json::from_slice(page).ok()?;
        let placed = gap
            .iter()
            .filter_map(|agent| self.locations().partition_of(agent));
        let stopped =
            placed.filter(|(all, id)| list == List::Cards || all.service.leader_of(*id).is_none());
        let stopped: std::collections::BTreeSet<_> = stopped.map(|(_, id)| id).collect();
        page.missing_nodes = stopped
            .iter()
            .map(|id| format!("the leader of partition {id}"))
            .collect();
        serde_json::to_vec(&page).ok()
    }
}

/// Keeps the `agents` that belong on the page behind `cursor`, and are not on it.
fn retain_omitted(agents: &mut Vec<impl ToString>, page: &Page<Listed>, cursor: Option<&str>) {
    let key = |agent: &Listed| agent_key(&format!("{}/{}", agent.tenant, agent.name));
    let listed: HashSet<String> = page.items.iter().map(key).collect();
    let (after, last) = (cursor.map(agent_key), page.next.as_deref().map(agent_key));
    agents.retain(|agent| {
        let agent = agent_key(&agent.to_string());
        after.as_ref().is_none_or(|after| agent > *after)
            && last.as_ref().is_none_or(|last| agent <= *last)
            && !listed.contains(&agent)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_agents_between_the_cursors_are_expected() {
        let listed = |name: &str| Listed {
            tenant: "acme".to_owned(),
            name: name.to_owned(),
        };
        let cases = [
            (None, None, "acme/b", false),
            (None, None, "acme/c", true),
            (None, None, "acme/a", true),
            (Some("acme/a"), None, "acme/a", false),
            (None, None, "acme-2/a", true),
            (None, Some("acme/d"), "acme-2/a", false),
            (Some("acme/a"), Some("acme/d"), "acme/c", true),
        ];
        for (cursor, next, agent, expected) in cases {
            let page = Page {
                items: vec![listed("b"), listed("d")],
                next: next.map(str::to_owned),
                ..Page::default()
            };
            let mut agents = vec![agent];
            retain_omitted(&mut agents, &page, cursor);
            let found = !agents.is_empty();
            assert_eq!(found, expected, "{cursor:?} {next:?} {agent}");
        }
    }
}
