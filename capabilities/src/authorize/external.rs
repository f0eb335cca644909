//! Decides an agent's use of something outside the cluster: a URL, a model, a tool or a secret.

use std::{sync::Arc, time::SystemTime};

use super::{Refusal, Trust};
use crate::{
    allow::Request,
    id::{Address, ConversationId, Principal},
    moment::Moment,
    reason::Reason,
    request::{PolicyAction, PolicyContext, PolicyRequest, PolicyResource, ResourceId},
    right::Right,
    verify::Verified,
};

/// An agent that makes an external call, with the authority that it has chosen.
#[derive(Clone, Copy, Debug)]
pub struct ExternalCaller<'a> {
    /// The agent or entity.
    pub agent: &'a Address,
    /// Its sealed token.
    pub token: &'a Verified,
    /// The conversation of the message that it handles.
    pub conversation: Option<ConversationId>,
}

impl Trust {
    /// Checks that the caller's token allows `right`. Returns the agents on whose behalf it acts.
    ///
    /// # Errors
    /// The token does not allow it, or was revoked.
    pub fn token_allows(
        &self,
        caller: ExternalCaller<'_>,
        right: &Right,
        now: SystemTime,
    ) -> Result<Vec<Principal>, Refusal> {
        let presenter = Principal::Agent(caller.agent.clone());
        let request = Request {
            presenter: Some(&presenter),
            tenant: Some(&caller.agent.tenant),
            conversation: caller.conversation,
            ..Request::new(right, Moment::of(now).ok_or(Refusal::NoToken)?)
        };
        let allowed = caller.token.authorize(&request).map_err(Refusal::Token)?;
        if (self.snapshot.revoked).any_token(allowed.tokens().iter().copied()) {
            return Err(Refusal::Restricted(Reason::TokenRevoked));
        }
        Ok(allowed.behalf().cloned().collect())
    }

    /// Checks that policies permit `agent`, and each of `behalf`, to do `action` to `resource`. `classification` is that of a
    /// secret; other requests have the agent's.
    ///
    /// # Errors
    /// One of them is not permitted, or this copy is out of date.
    pub fn policies_permit(
        &self,
        agent: &Address,
        behalf: &[Principal],
        (action, resource): (PolicyAction, ResourceId),
        classification: Option<&str>,
        now: SystemTime,
    ) -> Result<(), Refusal> {
        let mut request = PolicyRequest {
            principal: self.snapshot.principal(&Principal::Agent(agent.clone())),
            action,
            resource: PolicyResource::new(resource),
            context: PolicyContext {
                classification: classification
                    .or_else(|| self.snapshot.sent_class(agent))
                    .map(Arc::from),
                ..PolicyContext::at(now)
            },
        };
        self.decide(&request, now)?;
        for principal in behalf {
            request.principal = self.snapshot.principal(principal);
            let decided = self.decide(&request, now);
            decided.map_err(|refusal| Refusal::Behalf(principal.clone(), Box::new(refusal)))?;
        }
        Ok(())
    }
}
