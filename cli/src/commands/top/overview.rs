//! The figures of one view of `caxton top`.

use caxton_api::{
    paths,
    types::{AgentLoad, ClusterStatus, EntityLoad, Finding, LatencyBucket, LoadOrder, NodeLoad},
};
use jiff::Timestamp;
use serde::Serialize;

use crate::{
    client::{Client, Request},
    error::CliError,
    render::{document, table::plain},
};

/// More nodes than a cluster can have.
const NODES_MAX: usize = 10_000;

/// The agents to show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) tenant: Option<String>,
    /// A part of their addresses.
    pub(super) filter: String,
    /// Whether their entities are shown instead, whatever the filter.
    pub(super) has_entities: bool,
    pub(super) order: LoadOrder,
    /// Their maximum number.
    pub(super) agents: usize,
}

/// Whether an address, or a part of one, can only be that of an entity.
pub(super) fn is_entity(address: &str) -> bool {
    address.matches('/').count() > 1
}

impl Selection {
    fn is_of_entities(&self) -> bool {
        self.has_entities || is_entity(&self.filter)
    }

    /// The order, as the API and `--sort` name it.
    pub(super) fn order_word(&self) -> String {
        document::value(&self.order)
            .map(|word| plain(&word))
            .unwrap_or_default()
    }
}

/// The cluster at one time.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Overview {
    pub(super) at: Timestamp,
    /// None if the node is not in a cluster, or the caller may not read its state.
    pub(super) cluster: Option<String>,
    /// The state of the cluster; without one, `healthy` or `degraded` by the nodes.
    pub(super) state: String,
    /// The agents on all nodes that answered.
    pub(super) agents_total: u64,
    pub(super) messages_per_s: f64,
    pub(super) p99_us: Option<u64>,
    pub(super) dead_letters: Option<u64>,
    pub(super) problems: Vec<String>,
    pub(super) nodes: Vec<NodeRow>,
    /// The first agents in the selected order.
    pub(super) agents: Vec<AgentLoad>,
    /// The first active entities, if they are selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) entities: Option<Vec<EntityLoad>>,
}

/// A node; only its name and state are known if it did not answer.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct NodeRow {
    name: String,
    /// `ready`, `drained`, `not-ready` or `down`.
    pub(super) state: &'static str,
    agents: Option<u64>,
    messages_per_s: Option<f64>,
    p99_us: Option<u64>,
    memory_bytes: Option<u64>,
    dead_letters: Option<u64>,
}

impl Overview {
    /// The addresses in the table, of agents or of entities.
    pub(super) fn addresses(&self) -> Vec<&String> {
        match &self.entities {
            Some(entities) => entities.iter().map(|load| &load.entity).collect(),
            None => self.agents.iter().map(|load| &load.agent).collect(),
        }
    }

    pub(super) async fn fetch(client: &Client, selection: &Selection) -> Result<Self, CliError> {
        let request = Request::get(paths::LOAD)
            .query_if("tenant", selection.tenant.as_deref())
            .query("filter", &selection.filter)
            .query_if("entities", selection.is_of_entities().then_some(true))
            .query("order", selection.order_word())
            .query("agents", selection.agents);
        let listed = client.list_with_missing(request, NODES_MAX).await;
        let tenant = selection.tenant.as_deref();
        let (nodes, missing) =
            listed.map_err(|error| super::super::agent::suggest_tenant(error, tenant))?;
        // A caller who may read only a tenant would leave a denial in the audit log with each view.
        let status = match tenant {
            None => client
                .call::<ClusterStatus>(Request::get(paths::CLUSTER))
                .await
                .ok(),
            Some(_) => None,
        };
        let request = Request::get(paths::PROBLEMS).query_if("tenant", tenant);
        let problems = match client.list::<Finding>(request, NODES_MAX).await {
            Ok(found) => found.into_iter().map(|finding| finding.text).collect(),
            Err(error) => vec![format!("problems are not known: {}", error.what)],
        };
        Ok(Self {
            problems,
            ..Self::of(status.as_ref(), nodes, missing, selection)
        })
    }

    pub(super) fn of(
        status: Option<&ClusterStatus>,
        loads: Vec<NodeLoad>,
        missing: impl IntoIterator<Item = String>,
        selection: &Selection,
    ) -> Self {
        let down = |name| NodeRow {
            name,
            state: "down",
            ..NodeRow::default()
        };
        let mut nodes: Vec<NodeRow> = missing.into_iter().map(down).collect();
        nodes.extend(loads.iter().map(row));
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        let are_all_ready = nodes
            .iter()
            .all(|node| matches!(node.state, "ready" | "drained"));
        let of_nodes = if are_all_ready { "healthy" } else { "degraded" };
        let mut entities = Vec::from_iter(loads.iter().flat_map(|load| load.entities.clone()));
        selection.order.sort_entities(&mut entities);
        entities.truncate(selection.agents);
        let mut overview = Self {
            at: Timestamp::now(),
            cluster: status.map(|status| status.name.clone()),
            state: status.map_or(of_nodes, |status| &status.state).to_owned(),
            agents_total: loads
                .iter()
                .map(|load| load.agents)
                .fold(0, u64::saturating_add),
            messages_per_s: loads
                .iter()
                .fold(0.0, |sum, load| sum + load.messages_per_s),
            p99_us: LatencyBucket::p99_us(loads.iter().flat_map(|load| load.latencies.clone())),
            dead_letters: loads
                .iter()
                .filter_map(|load| load.dead_letters)
                .reduce(u64::saturating_add),
            problems: Vec::new(),
            nodes,
            agents: AgentLoad::of_cluster(loads),
            entities: selection.is_of_entities().then_some(entities),
        };
        selection.order.sort(&mut overview.agents);
        overview.agents.truncate(selection.agents);
        overview
    }
}

fn row(load: &NodeLoad) -> NodeRow {
    let has_failed = load.problems.iter().any(|check| check.status == "fail");
    NodeRow {
        name: load.name.clone(),
        state: match load.problems.iter().any(|check| check.name == "drain") {
            _ if has_failed => "not-ready",
            true => "drained",
            false => "ready",
        },
        agents: Some(load.agents),
        messages_per_s: Some(load.messages_per_s),
        p99_us: LatencyBucket::p99_us(load.latencies.iter().copied()),
        memory_bytes: load.memory_bytes,
        dead_letters: load.dead_letters,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// Two nodes with `agents` agents each, and one that is down.
    pub(in super::super) fn example(agents: u64) -> Overview {
        let node = |name: &str, up_to_us: u64, messages: u64| {
            let agent = |number: u64| {
                json!({
                    "agent": format!("acme/{name}-{number}"), "node": name, "state": "running", "mailbox": number * messages / 10,
                    "mailbox_max": 1_000, "messages_per_s": 2.5, "cpu_percent": 1.0, "memory_bytes": 1 << 20, "failed": 0, "failures_per_s": 0.0,
                })
            };
            let load = json!({
                "name": name, "agents": agents, "messages_per_s": 10.0, "dead_letters": 1, "problems": [],
                "latencies": [{ "up_to_us": up_to_us, "messages": messages }], "busiest": Vec::from_iter((1..=agents).map(agent)),
            });
            serde_json::from_value(load).unwrap()
        };
        let loads = vec![node("node-1", 100, 3_000), node("node-3", 9_000, 10)];
        let selection = Selection {
            agents: 100,
            ..Selection::default()
        };
        let problems = [
            "node-2 does not answer",
            "acme/node-1-2 is behind: 600 of 1000 messages wait",
        ];
        Overview {
            problems: problems.map(str::to_owned).into(),
            ..Overview::of(None, loads, ["node-2".to_owned()], &selection)
        }
    }

    #[test]
    fn figures_of_nodes_are_merged() {
        let overview = example(2);
        assert_eq!((overview.agents_total, overview.dead_letters), (4, Some(2)));
        assert_eq!(
            overview.p99_us,
            Some(100),
            "ten slow messages are less than a hundredth"
        );
        assert_eq!(overview.state, "degraded");
        let order: Vec<u64> = overview.agents.iter().map(|agent| agent.mailbox).collect();
        assert_eq!(order, [600, 300, 2, 1]);
    }
}
