//! Actors of the supervision tree: list and restart.

use std::{cmp::Ordering, time::SystemTime};

use axum::{Json, http::StatusCode};
use caxton_actors::supervision::{ChildState, ChildStatus};
use caxton_api::{
    codes,
    queries::TreeQuery,
    types::{Actor, Page, counted},
};
use tokio::time::Instant;

use super::{
    call::Call,
    convert::{count, rfc3339},
    extract::shown,
    page::{limit, page},
    plan::{Done, Plan},
    problem::{Answer, Failure},
};
use crate::app::App;

/// Name of the root of the tree.
const ROOT: &str = "node";
/// Name of the supervisor of all agents.
const AGENTS: &str = "agents";

pub(crate) async fn list_node_actors(call: &Call) -> Answer<Json<Page<Actor>>> {
    let query: TreeQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let mut actors = tree(node);
    actors.retain(|actor| query.depth.is_none_or(|depth| actor.depth <= depth.into()));
    Ok(Json(page_of(actors, query.cursor.as_deref(), limit)))
}

fn page_of(mut actors: Vec<Actor>, after: Option<&str>, limit: usize) -> Page<Actor> {
    actors
        .retain(|actor| after.is_none_or(|after| by_tree(&actor.name, after) == Ordering::Greater));
    actors.truncate(limit + 1);
    page(actors, limit, |actor| actor.name.clone())
}

/// All actors, in the order of the tree.
fn tree(app: &App) -> Vec<Actor> {
    let root = Actor {
        name: ROOT.to_owned(),
        role: "supervisor".to_owned(),
        state: "running".to_owned(),
        depth: 0,
        restarts: 0,
        mailbox: 0,
        mailbox_max: 0,
        last_error: None,
        since: rfc3339(app.about.started),
    };
    let mut actors = vec![root];
    let (now, wall) = (Instant::now(), app.environment.now());
    flatten(&app.tree.root().status(), ROOT, 1, now, wall, &mut actors);
    actors.sort_by(|a, b| by_tree(&a.name, &b.name));
    actors
}

/// The order of the tree: names are compared part by part, so that children follow their supervisor.
fn by_tree(a: &str, b: &str) -> Ordering {
    a.split('/').cmp(b.split('/'))
}

fn flatten(
    children: &[ChildStatus],
    parent: &str,
    depth: u32,
    now: Instant,
    wall: SystemTime,
    into: &mut Vec<Actor>,
) {
    for child in children {
        let name = format!("{parent}/{}", child.name);
        let is_supervisor = child.kind == "supervisor";
        let lasting = now.saturating_duration_since(child.since);
        let mailbox = child
            .mailbox
            .map_or((0, 0), |mailbox| (mailbox.queued, mailbox.capacity));
        into.push(Actor {
            name: name.clone(),
            role: if is_supervisor {
                "supervisor"
            } else {
                "worker"
            }
            .to_owned(),
            state: state(child.state).to_owned(),
            depth,
            restarts: child.restarts,
            mailbox: count(mailbox.0),
            mailbox_max: count(mailbox.1),
            last_error: child.last_error.clone(),
            since: rfc3339(wall.checked_sub(lasting).unwrap_or(wall)),
        });
        flatten(
            &child.children,
            &name,
            depth.saturating_add(1),
            now,
            wall,
            into,
        );
    }
}

const fn state(state: ChildState) -> &'static str {
    match state {
        ChildState::Starting => "starting",
        ChildState::Running => "running",
        ChildState::Restarting { .. } => "restarting",
        ChildState::Stopping | ChildState::Stopped => "stopped",
        ChildState::Failed => "failed",
    }
}

pub(crate) async fn restart_actor(call: &Call) -> Answer<Plan<'_>> {
    let (node, name) = (call.node()?, call.text("actor"));
    let actor = tree(node).into_iter().find(|actor| actor.name == name);
    let actor =
        actor.ok_or_else(|| Failure::not_found(format!("unknown actor `{}`", shown(name))))?;
    let (is_agent, child) = split(name).ok_or_else(|| {
        let detail = "the root actor cannot be restarted on its own: restart the node";
        Failure::new(codes::CONFLICT, detail)
    })?;
    let waiting = counted(actor.mailbox, "message");
    let effect = format!("restarts actor {name}: {waiting} in its mailbox");
    Ok(Plan::new(effect.clone(), async move {
        if is_agent {
            node.tree.agents().restart_child(child).await?;
        } else {
            node.tree.root().restart_child(child).await?;
        }
        Ok(Done::new(effect, (StatusCode::ACCEPTED, Json(actor))))
    }))
}

/// Whether an actor is an agent's, and its name below its supervisor; none for the root.
fn split(name: &str) -> Option<(bool, &str)> {
    let child = name.strip_prefix(ROOT)?.strip_prefix('/')?;
    match child
        .strip_prefix(AGENTS)
        .and_then(|rest| rest.strip_prefix('/'))
    {
        Some(agent) => Some((true, agent)),
        None => Some((false, child)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_are_listed_after_their_supervisor() {
        let mut names = [
            "node/agents-x",
            "node/agents/acme/b",
            "node",
            "node/agents",
            "node/agents/acme-b/a",
        ];
        names.sort_by(|a, b| by_tree(a, b));
        assert_eq!(
            names,
            [
                "node",
                "node/agents",
                "node/agents/acme/b",
                "node/agents/acme-b/a",
                "node/agents-x"
            ]
        );
    }

    #[test]
    fn an_actor_name_contains_its_supervisor() {
        assert_eq!(split("node"), None);
        assert_eq!(split("node/gateway"), Some((false, "gateway")));
        assert_eq!(split("node/agents"), Some((false, "agents")));
        assert_eq!(
            split("node/agents/acme/billing"),
            Some((true, "acme/billing"))
        );
    }

    #[test]
    fn the_actor_tree_is_flattened_with_full_names_and_start_times() {
        let begun = Instant::now();
        let child = |name: &str, kind, children| ChildStatus {
            name: name.to_owned(),
            kind,
            state: ChildState::Running,
            restarts: 2,
            restarts_removed: 0,
            incarnation: 3,
            mailbox: None,
            last_error: None,
            since: begun,
            children,
        };
        let nested = vec![child("acme/one", "agent", vec![])];
        let mut actors = Vec::new();
        let wall = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(120);
        flatten(
            &[child("agents", "supervisor", nested)],
            ROOT,
            1,
            begun + std::time::Duration::from_secs(60),
            wall,
            &mut actors,
        );
        let shown: Vec<_> = actors
            .iter()
            .map(|actor| (actor.name.as_str(), actor.role.as_str(), actor.depth))
            .collect();
        assert_eq!(
            shown,
            [
                ("node/agents", "supervisor", 1),
                ("node/agents/acme/one", "worker", 2)
            ]
        );
        assert_eq!(actors[1].since, "1970-01-01T00:01:00.000000Z");
    }
}
