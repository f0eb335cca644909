//! Changes of agents as a stream. While it is open, it compares the agents of this node once a second.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use axum::{extract::State, response::Response};
use caxton_actors::ports::Desired;
use caxton_api::{paths, types::AgentChange};
use caxton_capabilities::{Address, TenantId};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until};

use super::{
    app::App,
    extract::{Caller, QueryParams, name},
    permit::Shared,
    problem::Answer,
    streams::{self, Next, Source, StreamRights},
};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Selects agents.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangesQuery {
    /// Only agents of this tenant.
    tenant: Option<String>,
}

/// Streams changes of the state or the version of agents, on all nodes.
///
/// A change that is undone within a second may be missing. List the agents after opening the stream to know all of them.
#[utoipa::path(get, path = paths::AGENTS_STREAM, tag = "agents", params(ChangesQuery),
    responses((status = 200, description = "Server-sent events `agent`", body = AgentChange, content_type = "text/event-stream")))]
pub(super) async fn stream_agents(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<ChangesQuery>,
) -> Answer<Response> {
    let tenant = query
        .tenant
        .as_deref()
        .map(|text| name("tenant", text))
        .transpose()?;
    let node = plane.read_tenant(&caller, tenant.as_ref()).await?;
    let source = Changes {
        known: states(&node, tenant.as_ref()),
        app: Arc::clone(&node),
        tenant,
        due: Instant::now() + LOOK_EVERY,
        waiting: VecDeque::new(),
        sent: 0,
    };
    let rights = StreamRights {
        plane: Arc::clone(&plane),
        rights: vec![node.requested().clone()],
        caller,
    };
    Ok(streams::answer(
        source,
        rights,
        node.stop.clone(),
        plane.stream_slot()?,
    ))
}

/// The state and the version of each agent.
type States = HashMap<Address, (&'static str, u64)>;

fn states(app: &App, tenant: Option<&TenantId>) -> States {
    let ports = app.tree.gateway.routes().all().into_iter();
    let wanted = ports.filter(|port| tenant.is_none_or(|tenant| port.address.tenant == *tenant));
    let states = wanted.map(|port| {
        let state = match port.desired() {
            Desired::Stopped => "stopped",
            Desired::Running if port.is_up() => "running",
            Desired::Running => "down",
        };
        (port.address.clone(), (state, port.version().number))
    });
    states.collect()
}

struct Changes {
    app: Arc<App>,
    tenant: Option<TenantId>,
    known: States,
    due: Instant,
    waiting: VecDeque<AgentChange>,
    sent: u64,
}

impl Source for Changes {
    type Item = AgentChange;

    const EVENT: &'static str = "agent";

    fn id(number: u64, change: &AgentChange) -> String {
        format!("{}:{number}", change.node)
    }

    async fn next(&mut self) -> Next<AgentChange> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                self.sent += 1;
                return Next::Item(self.sent, change);
            }
            sleep_until(self.due).await;
            self.due = Instant::now() + LOOK_EVERY;
            let now = states(&self.app, self.tenant.as_ref());
            let changed = now
                .iter()
                .filter(|(agent, state)| self.known.get(agent) != Some(state));
            let gone = self
                .known
                .iter()
                .filter(|(agent, _)| !now.contains_key(agent));
            let all = changed
                .map(|(agent, state)| (agent, *state))
                .chain(gone.map(|(agent, (_, version))| (agent, ("gone", *version))));
            self.waiting
                .extend(all.map(|(agent, (state, version))| AgentChange {
                    agent: agent.to_string(),
                    node: self.app.about.name.to_string(),
                    state: state.to_owned(),
                    version,
                }));
            self.known = now;
        }
    }
}
