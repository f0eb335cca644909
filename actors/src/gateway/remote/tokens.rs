//! Decides which tokens of another node's agents are valid here.

use caxton_capabilities::{
    Address, Principal, Reason, Refusal as WhyDenied, TokenRefused, Verified,
};

use crate::{
    gateway::{
        RouteRequest,
        core::{By, current},
    },
    ports::remote::RemoteAgents,
};

/// The tokens of a message from another node.
pub(in crate::gateway) struct ArrivedTokens<'a> {
    /// `None` outside a cluster, where this node is the only issuer.
    pub(super) agents: Option<&'a dyn RemoteAgents>,
    pub(super) token: Option<&'a Verified>,
    pub(super) own: Option<&'a Verified>,
}

impl ArrivedTokens<'_> {
    /// The token that the message is sent with, verified under the current issuers and revocations.
    pub(in crate::gateway) fn sent_with(
        &self,
        by: &By<'_>,
        route_request: &RouteRequest<'_>,
    ) -> Result<Verified, WhyDenied> {
        let (Principal::Agent(sender), Principal::Agent(_)) =
            (route_request.sender, route_request.receiver)
        else {
            return Err(WhyDenied::NoToken);
        };
        let valid = |token: Option<&Verified>| {
            let token = current(by, token.ok_or(WhyDenied::NoToken)?)?;
            match self.agents {
                Some(agents) => issued_by_its_node(agents, token),
                None => Ok(token),
            }
        };
        let (token, sender) = (valid(self.token)?, &*sender.without_entity());
        // SECURITY: an agent that acts on behalf of another also needs a valid token of its own.
        if token.issued_for() != Some(sender) && valid(self.own)?.issued_for() != Some(sender) {
            return Err(WhyDenied::NoToken);
        }
        Ok(token)
    }
}

/// The token, if the node that runs the agent that it was issued for has issued it.
///
/// SECURITY: without this check each node could issue tokens for the agents of all others.
pub(in crate::gateway) fn issued_by_its_node(
    agents: &dyn RemoteAgents,
    token: Verified,
) -> Result<Verified, WhyDenied> {
    let is_issuer = |agent: &Address| agents.is_issuer_of(agent, &token.issuer());
    if token.issued_for().is_some_and(is_issuer) {
        Ok(token)
    } else {
        Err(WhyDenied::Restricted(Reason::OtherIssuer))
    }
}

/// Whether a token was refused because of its issuer. The leader of a partition replaces such a token of its agent.
pub(in crate::gateway) fn is_about_issuer(why: &WhyDenied) -> bool {
    matches!(
        why,
        WhyDenied::TokenRefused(TokenRefused::UnknownIssuer(_))
            | WhyDenied::Restricted(Reason::OtherIssuer)
    )
}
