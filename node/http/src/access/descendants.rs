//! What the revocation of an operator, key or certificate means for the things that it has created.

use std::time::Duration;

use caxton_access::state::{Creation, CreationKind};
use caxton_api::{
    paths,
    types::{Agent, Consequences},
};
use caxton_capabilities::{Name, PolicyAction, ResourceId};
use tokio::time::timeout;

use crate::{
    agents,
    call::Call,
    convert::{self, rfc3339_ms},
    dry_run,
    permit::Permitted,
    problem::Answer,
};

/// Names in each list of a response.
const NAMED_MAX: usize = 1_000;
/// How long a revocation waits for the CA and for other nodes, which only complete its lists.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The things that a source has created.
#[derive(Clone)]
pub(crate) struct Descendants {
    source: Creation,
    /// The operator for whom the source acts, and since when.
    maker: Option<(Name, u64)>,
}

impl Descendants {
    /// Call it before the source is deleted.
    pub(crate) fn of(call: &Call, source: Creation) -> Self {
        let (access, name) = (call.context.access(), source.id.parse::<Name>().ok());
        let maker = match source.kind {
            CreationKind::Operator => name.map(|name| (name, 0)),
            CreationKind::Key => {
                let key = name.and_then(|name| access.keys.get(&name));
                // Each sign-out revokes the key of a session, and must not wait for other nodes.
                let key = key.filter(|key| key.login.is_none());
                key.map(|key| (key.operator.clone(), key.made.at_ms))
            }
            _ => None,
        };
        Self { source, maker }
    }

    /// The same for a certificate of this operator.
    pub(crate) fn of_certificate(serial: &caxton_pki::Serial, operator: Name) -> Self {
        Self {
            source: CreationKind::Certificate.named(serial),
            maker: Some((operator, 0)),
        }
    }

    /// Lists them. After the revocation itself, this also revokes the tokens with which nodes and devices join.
    pub(crate) async fn settle(&self, call: &Call) -> Answer<Consequences> {
        let node = call.node()?;
        let found = (call.context.access()).descendants(&self.source, node.environment.expiry_ms());
        let mut all = Consequences::default();
        let ended = found.ended.iter().map(|creation| (creation, true));
        for (creation, has_ended) in
            ended.chain(found.remaining.iter().map(|creation| (creation, false)))
        {
            let is_due = has_ended && !call.is_dry_run;
            let was_usable = match creation.kind {
                CreationKind::JoinToken => {
                    join_token(node, &creation.id, is_due, &mut all.remaining).await
                }
                CreationKind::EnrollmentToken => enrollment_token(node, &creation.id, is_due).await,
                CreationKind::Certificate => Some(
                    !call
                        .context
                        .credentials
                        .is_revoked_certificate(&creation.id),
                ),
                _ => Some(true),
            };
            let described = creation.described();
            match was_usable {
                Some(true) if has_ended => all.ended.push(described),
                Some(true) => all.remaining.push(described),
                Some(false) => {}
                None => all.remaining.push(format!(
                    "{described}, which cannot be revoked now: repeat the revocation"
                )),
            }
        }
        if let Some((operator, since_ms)) = &self.maker {
            all.remaining
                .extend(deployed_agents(call, operator, *since_ms).await?);
        }
        for list in [&mut all.ended, &mut all.remaining] {
            if let Some(more) = list.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
                list.truncate(NAMED_MAX);
                list.push(format!("{more} more"));
            }
        }
        Ok(all)
    }
}

/// Whether a join token could still be used; none if the CA cannot say, or cannot revoke it. Adds the nodes that joined with it.
async fn join_token(
    node: &Permitted,
    id: &str,
    is_due: bool,
    remaining: &mut Vec<String>,
) -> Option<bool> {
    let ca = timeout(LOOK_TIMEOUT, node.cluster.as_ref()?.authority.acting())
        .await
        .ok()??;
    let (roster, now_ms) = (ca.roster(), node.environment.expiry_ms());
    remaining.extend(roster.joined_with(id).map(|name| format!("node {name}")));
    let is_usable =
        (roster.tokens.get(id)).is_some_and(|row| row.uses_left > 0 && now_ms < row.expires_ms);
    if is_usable && is_due {
        ca.token_revoke(id).await.ok()?;
    }
    Some(is_usable)
}

/// The same for an enrolment token.
async fn enrollment_token(node: &Permitted, id: &str, is_due: bool) -> Option<bool> {
    let devices = node.devices.as_ref()?;
    let is_usable = (devices.tokens().into_iter())
        .any(|(known, row)| known == id && !row.is_revoked && row.uses < row.terms.uses_max);
    if is_usable && is_due {
        devices.revoke_token(id).await.ok()?;
    }
    Some(is_usable)
}

/// The agents whose current version an operator has deployed since this time. A version does not record the credential.
async fn deployed_agents(call: &Call, operator: &Name, since_ms: u64) -> Answer<Vec<String>> {
    let node = call.node()?;
    let may_list = (call.context).may_on(&call.caller, PolicyAction::Read, ResourceId::Node(None));
    if !may_list || dry_run::all_agents(node).is_empty() {
        return Ok(Vec::new());
    }
    let item =
        |record: &_| agents::is_deployed_by(record, operator).then(|| convert::agent(node, record));
    let own = timeout(
        LOOK_TIMEOUT,
        agents::select(node, None, None, NAMED_MAX, item),
    )
    .await;
    let mut is_complete = matches!(own, Ok(Ok(_)));
    let mut found = own.ok().and_then(Result::ok).unwrap_or_default();
    if let Some(forwarding) = &call.context.forwarding {
        let path = format!("{}?deployed_by={operator}&limit={NAMED_MAX}", paths::AGENTS);
        let others = timeout(LOOK_TIMEOUT, forwarding.gather::<Agent>(call, &path)).await;
        is_complete &= others
            .as_ref()
            .is_ok_and(|page| page.missing_nodes.is_empty());
        found.extend(others.into_iter().flat_map(|page| page.items));
    }
    let since = rfc3339_ms(since_ms);
    found.retain(|agent| agent.deployed_at >= since);
    let mut named = Vec::from_iter(
        found
            .iter()
            .map(|agent| format!("agent {}/{}", agent.tenant, agent.name)),
    );
    named.sort_unstable();
    named.dedup();
    if !is_complete {
        named.push(format!(
            "agents of operator {operator} on nodes that did not answer"
        ));
    }
    Ok(named)
}
