//! The screens, and which path shows which.

mod access;
pub(crate) mod account;
mod agent;
mod agents;
mod audit;
mod cluster;
mod conversations;
mod credentials;
mod entities;
mod history;
mod node;
mod resources;
pub(crate) mod runs;
mod trace;
mod trust;

use caxton_api::{
    codes,
    paths::{self, fill},
    types::{AgentLoad, Node, NodeLoad, Page as List},
};
use futures_util::future::{BoxFuture, FutureExt as _};

pub(crate) use self::cluster::other_nodes;
use crate::{
    actions,
    format::typed_address,
    request::url,
    view::{Page, agent_page},
    visit::{Fetched, Trouble, Visit, trouble},
};

/// The most items that the API returns at once.
const ALL: (&str, &str) = ("limit", "1000");

pub(crate) fn unknown() -> Trouble {
    trouble(codes::NOT_FOUND, "the console has no such page")
}

pub(crate) async fn page(visit: &Visit) -> Fetched<Page> {
    let segments = Vec::from_iter(visit.segments.iter().map(String::as_str));
    let page: BoxFuture<'_, Fetched<Page>> = match *segments.as_slice() {
        ["cluster"] => cluster::page(visit).boxed(),
        ["nodes", name] => node::page(visit, name).boxed(),
        ["agents"] => agents::busiest(visit).boxed(),
        ["all-agents"] => agents::all(visit).boxed(),
        ["agents", tenant, name] => agent::page(visit, tenant, name).boxed(),
        ["agents", tenant, name, "entity"] => entities::page(visit, tenant, name).boxed(),
        ["runs"] => runs::runs(visit).boxed(),
        ["runs", id] => runs::run(visit, id).boxed(),
        ["approvals"] => runs::approvals(visit).boxed(),
        ["approvals", id] => runs::approval(visit, id).boxed(),
        ["conversations"] => conversations::traffic(visit).boxed(),
        ["traces"] => conversations::traces(visit).boxed(),
        ["traces", id] => trace::page(visit, id).boxed(),
        ["dead-letters"] => conversations::dead_letters(visit).boxed(),
        ["dead-letters", id] => conversations::dead_letter(visit, id).boxed(),
        ["access"] => access::question(visit).boxed(),
        ["policies"] => access::policies(visit).boxed(),
        ["credentials"] => credentials::page(visit).boxed(),
        ["sessions"] => credentials::sessions(visit).boxed(),
        ["resources", noun] => resources::page(visit, noun).boxed(),
        ["quotas"] => resources::quotas(visit).boxed(),
        ["backups"] => resources::backups(visit).boxed(),
        ["emergency"] => credentials::emergency(visit).boxed(),
        ["audit"] => audit::timeline(visit).boxed(),
        ["alerts"] => audit::alerts(visit).boxed(),
        ["audit", node, sequence] => audit::event(visit, node, sequence).boxed(),
        ["trust"] => trust::page(visit).boxed(),
        ["actions", name] => actions::confirmation(visit, name).boxed(),
        ["account"] => return Ok(account::page(visit, None)),
        _ => return Err(unknown()),
    };
    page.await
}

/// The agents that have `id` as their name; without any, those whose name contains it.
async fn agents_like(visit: &Visit, id: &str) -> Vec<String> {
    let tenant = visit.home_tenant();
    let search = url(
        paths::LOAD,
        &[
            ("filter", id),
            ("tenant", tenant),
            ("order", "name"),
            ("agents", "1000"),
            ALL,
        ],
    );
    let loads = visit
        .get::<List<NodeLoad>>(&search)
        .await
        .unwrap_or_default();
    let mut found = Vec::from_iter(
        AgentLoad::of_cluster(loads.items)
            .into_iter()
            .map(|load| load.agent),
    );
    let is_exact =
        |agent: &String| *agent == id || agent.split_once('/').is_some_and(|(_, name)| name == id);
    if found.iter().any(is_exact) {
        found.retain(is_exact);
    }
    found
}

/// The path of the page that shows the field `id`; without one, of the first page.
pub(crate) async fn find(visit: &Visit) -> String {
    let (id, tenant) = (typed_address(visit.fields.get("id")), visit.home_tenant());
    if id.is_empty() {
        return if tenant.is_empty() {
            "/console/cluster"
        } else {
            "/console/agents"
        }
        .to_owned();
    }
    let trace = fill("/console/traces/{}", &[&id]);
    // An `agent-designer` may open a trace, but not search those of a tenant.
    let is_designer =
        matches!(visit.who.roles.as_slice(), [only] if only.starts_with("agent-designer"));
    if id.starts_with("cnv_") && !is_designer {
        return url("/console/traces", &[("conversation", &id)]);
    }
    if id.starts_with("msg_") && id.contains('.') {
        return fill("/console/approvals/{}", &[&id]);
    }
    if id.starts_with("msg_") || id.starts_with("cnv_") {
        return trace;
    }
    if tenant.is_empty()
        && let Ok(nodes) = visit.get::<List<Node>>(&url(paths::NODES, &[ALL])).await
        && (nodes.items.iter().any(|node| node.name == id) || nodes.missing_nodes.contains(&id))
    {
        return fill("/console/nodes/{}", &[&id]);
    }
    let found = agents_like(visit, &id).await;
    match found.as_slice() {
        [only] => fill("/console/agents/{}/{}", &Vec::from_iter(only.split('/'))),
        // An operator may be permitted to read an agent, but not to list it.
        [] if let Some(page) = agent_page(&id) => page,
        [] if id.len() >= 4 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => trace,
        _ => url("/console/agents", &[("filter", &id)]),
    }
}
