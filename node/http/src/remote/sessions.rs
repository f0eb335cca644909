//! Sessions of remote agents: list and show. The service asks all nodes, so any node answers.

use axum::{Json, extract::State};
use caxton_api::{
    codes, paths,
    types::{Page, Posture, Problem, Session},
};
use caxton_capabilities::{Address, Name, PolicyAction, ResourceId, SessionId, TenantId};
use caxton_control::access::document::Access;
use caxton_devices::{SessionView, Sessions};
use serde::Deserialize;

use super::facts::{devices, groups_of};
use crate::{
    convert::{micros, rfc3339_ms, words},
    extract::{Caller, NoQuery, PathParam, QueryParams, name, shown},
    page::{bad_cursor, limit, page},
    permit::{HandlerContext, Shared},
    problem::{Answer, Failure},
};

/// States of a session.
const STATES: [&str; 3] = ["active", "suspended", "disconnected"];

/// Filters for sessions.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct SessionsQuery {
    /// Only sessions of this tenant.
    tenant: Option<String>,
    /// Only the session of this agent: `TENANT/AGENT`, or a name in `tenant` or else in `default`.
    agent: Option<String>,
    /// Only sessions of agents in this group.
    group: Option<String>,
    /// Only sessions in this state: `active`, `suspended` or `disconnected`.
    state: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// `next` of the previous page.
    cursor: Option<String>,
}

/// The parsed filters.
#[derive(Debug)]
struct Selection {
    tenant: Option<TenantId>,
    agent: Option<Address>,
    group: Option<Name>,
    state: Option<String>,
    after: Option<SessionId>,
}

impl Selection {
    fn parse(query: SessionsQuery) -> Answer<Self> {
        let tenant = query.tenant.as_deref().map(|text| name("tenant", text));
        let home = query.tenant.as_deref().unwrap_or("default");
        let agent = query.agent.map(|text| {
            if text.contains('/') {
                name("agent", &text)
            } else {
                Ok(Address::new(name("tenant", home)?, name("agent", &text)?))
            }
        });
        let group = query.group.as_deref().map(|text| name("group", text));
        if let Some(state) = query.state.as_deref().filter(|one| !STATES.contains(one)) {
            let (state, known) = (shown(state), STATES.join(", "));
            let detail = format!("unknown state `{state}`; expected one of {known}");
            return Err(Failure::invalid(detail));
        }
        let after = query.cursor.as_deref().map(str::parse);
        Ok(Self {
            tenant: tenant.transpose()?,
            agent: agent.transpose()?,
            group: group.transpose()?,
            state: query.state,
            after: after.transpose().map_err(|_error| bad_cursor())?,
        })
    }

    /// Whether a session passes the filters, except that of the agent, which the nodes apply.
    fn includes(&self, session: &SessionView, access: &Access) -> bool {
        let groups = access.groups.get(&session.agent);
        self.after.is_none_or(|after| session.id > after)
            && (self.tenant.as_ref()).is_none_or(|tenant| *tenant == session.agent.tenant)
            && (self.state.as_ref()).is_none_or(|state| state == session.state.as_str())
            && (self.group.as_ref()).is_none_or(|one| groups.is_some_and(|all| all.contains(one)))
    }
}

/// Lists the sessions of the remote agents that the caller may read.
#[utoipa::path(get, path = paths::SESSIONS, tag = "remote agents", params(SessionsQuery),
    responses((status = 200, description = "A page of sessions, by id", body = Page<Session>),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn list_sessions(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<SessionsQuery>,
) -> Answer<Json<Page<Session>>> {
    let limit = limit(query.limit)?;
    let selection = Selection::parse(query)?;
    let found = all_sessions(&plane, &caller, selection.agent.as_ref()).await?;
    let access = plane.access();
    let listed = (found.sessions.into_iter())
        .filter(|session| selection.includes(session, &access))
        .filter(|session| may(&plane, &caller, PolicyAction::Read, session))
        .take(limit + 1)
        .map(|session| shape(session, &access));
    Ok(Json(Page {
        missing_nodes: words(&found.missing_nodes),
        ..page(listed.collect(), limit, |session| session.id.clone())
    }))
}

/// Shows a session.
#[utoipa::path(get, path = paths::SESSION, tag = "remote agents",
    params(("id" = String, Path, description = "Id of the session")),
    responses((status = 200, description = "The session", body = Session),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn get_session(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
) -> Answer<Json<Session>> {
    let id = session_id(&text)?;
    let session = match find(&plane, &caller, PolicyAction::Read, id).await? {
        Found::Session(session) => session,
        Found::Unanswered(nodes) => return Err(unanswered(id, &nodes)),
    };
    plane
        .agent(&caller, PolicyAction::Read, &session.agent)
        .await?;
    Ok(Json(shape(*session, &plane.access())))
}

/// The result of the search for a session.
pub(super) enum Found {
    Session(Box<SessionView>),
    /// No node has it, except perhaps one of these, which did not answer.
    Unanswered(Vec<Name>),
}

pub(super) fn session_id(text: &str) -> Answer<SessionId> {
    text.parse().map_err(|_malformed| unknown(&shown(text)))
}

/// Finds a session for `action`, which is not yet permitted.
///
/// # Errors
/// The session does not exist. SECURITY: the error is the same if the caller may neither read its agent nor do `action`.
pub(super) async fn find(
    plane: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    id: SessionId,
) -> Answer<Found> {
    let all = all_sessions(plane, caller, None).await?;
    let found = all.sessions.into_iter().find(|session| {
        session.id == id
            && (may(plane, caller, action, session)
                || may(plane, caller, PolicyAction::Read, session))
    });
    match found {
        Some(session) => Ok(Found::Session(Box::new(session))),
        None if all.missing_nodes.is_empty() => Err(unknown(&id.to_string())),
        None => Ok(Found::Unanswered(all.missing_nodes)),
    }
}

async fn all_sessions(
    plane: &HandlerContext,
    caller: &Caller,
    agent: Option<&Address>,
) -> Answer<Sessions> {
    plane.refuse_when_stale(caller).await?;
    let node = plane.seen(caller);
    Ok(devices(&node)?.sessions(agent).await)
}

fn may(
    plane: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    session: &SessionView,
) -> bool {
    plane.may_on(caller, action, ResourceId::Agent(session.agent.clone()))
}

fn unknown(id: &str) -> Failure {
    Failure::not_found(format!("unknown session `{id}`: it may have ended"))
}

pub(super) fn unanswered(id: SessionId, nodes: &[Name]) -> Failure {
    let nodes = words(nodes).join(", ");
    let detail = format!("session `{id}` was not found, but these nodes did not answer: {nodes}");
    Failure::new(codes::NOT_READY, detail)
}

fn shape(session: SessionView, access: &Access) -> Session {
    Session {
        id: session.id.to_string(),
        agent: session.agent.to_string(),
        groups: groups_of(access, &session.agent),
        node: session.node.to_string(),
        state: session.state.as_str().to_owned(),
        address: session.address.to_string(),
        opened_at: rfc3339_ms(session.opened_ms),
        heartbeat_age_us: micros(session.heartbeat_age),
        heartbeat_us: session.heartbeat_took.map(micros),
        rtt_us: session.rtt.map(micros),
        posture: Posture {
            os: session.posture.os,
            version: session.posture.version,
            client: session.posture.client,
            disk_encrypted: session.posture.disk_encrypted,
            screen_lock: session.posture.screen_lock,
        },
        certificate_fingerprint: session.certificate,
        rule: session.rule,
        tunnel_address: session.tunnel_address.map(|address| address.to_string()),
        routes: session.routes,
        flows: session.flows,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_without_a_tenant_is_in_the_tenant_of_the_query() {
        let agent = |tenant: Option<&str>, agent: &str| {
            let query = SessionsQuery {
                tenant: tenant.map(str::to_owned),
                agent: Some(agent.to_owned()),
                ..SessionsQuery::default()
            };
            Selection::parse(query).unwrap().agent.unwrap().to_string()
        };
        assert_eq!(agent(None, "laptop"), "default/laptop");
        assert_eq!(agent(Some("acme"), "laptop"), "acme/laptop");
        assert_eq!(agent(None, "shop/laptop"), "shop/laptop");
    }

    #[test]
    fn unknown_states_and_foreign_cursors_are_refused() {
        for (state, cursor) in [(Some("running"), None), (None, Some("acme/one"))] {
            let query = SessionsQuery {
                state: state.map(str::to_owned),
                cursor: cursor.map(str::to_owned),
                ..SessionsQuery::default()
            };
            let refused = Selection::parse(query).unwrap_err();
            assert_eq!(refused.code(), codes::INVALID_VALUE);
        }
    }
}
