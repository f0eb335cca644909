//! Sessions of remote agents: list and show. The service asks all nodes, so any node answers.

use axum::Json;
use caxton_access::state::Access;
use caxton_api::{
    codes,
    queries::SessionsQuery,
    types::{Page, Posture, Session},
};
use caxton_capabilities::{Address, Name, PolicyAction, ResourceId, SessionId, TenantId};
use caxton_devices::SessionView;

use super::facts::{devices, groups_of};
use crate::{
    call::Call,
    convert::{micros, rfc3339_ms, words},
    extract::{Caller, name, shown},
    page::{bad_cursor, limit, page},
    permit::HandlerContext,
    problem::{Answer, Failure},
};

/// States of a session.
const STATES: [&str; 3] = ["active", "suspended", "disconnected"];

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

pub(crate) async fn list_sessions(call: &Call) -> Answer<Json<Page<Session>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: SessionsQuery = call.query()?;
    let limit = limit(query.limit)?;
    let selection = Selection::parse(query)?;
    let found = devices(call.node()?)?
        .sessions(selection.agent.as_ref())
        .await;
    let access = context.access();
    let listed = (found.sessions.into_iter())
        .filter(|session| selection.includes(session, &access))
        .filter(|session| may(context, caller, PolicyAction::Read, session))
        .take(limit + 1)
        .map(|session| shape(session, &access));
    Ok(Json(Page {
        missing_nodes: words(&found.missing_nodes),
        ..page(listed.collect(), limit, |session| session.id.clone())
    }))
}

pub(crate) async fn get_session(call: &Call) -> Answer<Json<Session>> {
    let (context, caller) = (&call.context, &call.caller);
    let text = call.text("id").to_owned();
    let id = session_id(&text)?;
    let session = match find(context, caller, PolicyAction::Read, id).await? {
        Found::Session(session) => session,
        Found::Unanswered(nodes) => return Err(unanswered(id, &nodes)),
    };
    context
        .agent(caller, PolicyAction::Read, &session.agent)
        .await?;
    Ok(Json(shape(*session, &context.access())))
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
    context: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    id: SessionId,
) -> Answer<Found> {
    context.refuse_when_stale(caller).await?;
    let all = devices(&context.seen(caller))?.sessions(None).await;
    let found = all.sessions.into_iter().find(|session| {
        session.id == id
            && (may(context, caller, action, session)
                || may(context, caller, PolicyAction::Read, session))
    });
    match found {
        Some(session) => Ok(Found::Session(Box::new(session))),
        None if all.missing_nodes.is_empty() => Err(unknown(&id.to_string())),
        None => Ok(Found::Unanswered(all.missing_nodes)),
    }
}

fn may(
    context: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    session: &SessionView,
) -> bool {
    context.may_on(caller, action, ResourceId::Agent(session.agent.clone()))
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
