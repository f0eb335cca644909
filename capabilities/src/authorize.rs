//! The single point of authorization: only [`Trust::authorize`] makes a [`Permit`], and only a permit delivers.

mod approvals;
mod external;
mod ways;

pub use external::ExternalCaller;

use std::{fmt, sync::Arc, time::SystemTime};

use crate::{
    allow::{Allowed, Request, TokenDenied},
    contact::ContactDeadline,
    extend::ExtendError,
    id::{ConversationId, Name, Principal, TokenId},
    moment::Moment,
    reason::Reason,
    request::{Policies, PolicyContext, PolicyRequest, RuleName, Ruling},
    right::{Resource, Right},
    snapshot::AccessSnapshot,
    verify::{TokenRefused, Verified},
};
use ways::Ways;

/// Everything that a decision depends on. Published by `auth`, read by everyone else. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trust {
    policies: Arc<dyn Policies>,
    snapshot: Arc<AccessSnapshot>,
    /// After this time the copy is out of date and denies everything.
    fresh_until: Option<SystemTime>,
    contact: ContactDeadline,
    /// SECURITY: new with each trust, so that no cached permit outlives the policies that it was decided under.
    ways: Arc<Ways>,
}

/// The facts of a message that policies may check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Said {
    /// The performative.
    pub performative: &'static str,
    /// Bytes of content.
    pub bytes: usize,
}

/// A message's facts besides sender and receiver: all that a policy or a caveat may check.
#[derive(Clone, Debug)]
pub struct Speech<'a> {
    /// The facts that policies may check.
    pub said: Said,
    /// The conversation it belongs to, if known yet.
    pub conversation: Option<ConversationId>,
    /// The token that the runtime attached, verified under [`Trust::snapshot`], or the reason why it is missing.
    pub token: Result<&'a Verified, Refusal>,
    /// Whether it is a reply. The runtime MUST pass it to the receiver's program only if that has written to the sender.
    pub is_reply: bool,
}

impl Trust {
    /// Trust in `policies` and `snapshot`, valid until `fresh_until` (`None`: this node is its own source).
    #[must_use]
    pub fn new(
        policies: Arc<dyn Policies>,
        snapshot: Arc<AccessSnapshot>,
        fresh_until: Option<SystemTime>,
    ) -> Self {
        Self {
            policies,
            snapshot,
            fresh_until,
            contact: ContactDeadline::default(),
            ways: Arc::new(Ways::new()),
        }
    }

    /// The same trust, which also ends when the node has had no contact to its cluster for too long.
    #[must_use]
    pub fn with_contact(self, contact: ContactDeadline) -> Self {
        Self { contact, ..self }
    }

    /// Grows with each change of policies or standing; decisions of another epoch must be made again.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.snapshot.epoch
    }

    /// Operators, revocations and issuers.
    #[must_use]
    pub const fn snapshot(&self) -> &Arc<AccessSnapshot> {
        &self.snapshot
    }

    /// The policies.
    #[must_use]
    pub const fn policies(&self) -> &Arc<dyn Policies> {
        &self.policies
    }

    /// The time after which this copy is out of date.
    #[must_use]
    pub const fn fresh_until(&self) -> Option<SystemTime> {
        self.fresh_until
    }

    /// Decides a request of an operator. Returns the rule that permits it.
    ///
    /// # Errors
    /// The request is denied, or this copy is out of date; final for this copy.
    pub fn decide(&self, request: &PolicyRequest, now: SystemTime) -> Result<RuleName, Refusal> {
        if let Some(reason) = self.is_stale(now) {
            return Err(Refusal::Restricted(reason));
        }
        if let Some(reason) = self.snapshot.refuses(&request.principal.id) {
            return Err(Refusal::Restricted(reason));
        }
        let rule = ruled(self.policies.decide(request))?;
        // SECURITY: after policies: only those who may reach a resource learn that it is blocked.
        match self.snapshot.refuses_request(request) {
            Some(reason) => Err(Refusal::Restricted(reason)),
            None => Ok(rule),
        }
    }

    /// Decides whether `principal` holds `right` at `now`, for a message where one is sent.
    ///
    /// An agent that sends to an agent needs both a policy that permits the message and a token that allows it; the reply to
    /// a call needs a valid token, but none of its rights. Answers reach an operator or the node only where a request is waiting, and
    /// need no token.
    ///
    /// # Errors
    /// The right is not held, or this copy is out of date; both are final for this copy.
    pub fn authorize(
        &self,
        principal: &Principal,
        right: Right,
        speech: Option<&Speech<'_>>,
        now: SystemTime,
    ) -> Result<Permit, Denied> {
        match self.looked_at(principal, &right, speech, now) {
            Ok((rule, allowed)) => Ok(Permit {
                principal: principal.clone(),
                right,
                rule,
                epoch: self.epoch(),
                allowed,
            }),
            Err(refusal) => Err(Denied {
                asked: right.to_string(),
                refusal,
            }),
        }
    }

    fn looked_at(
        &self,
        principal: &Principal,
        right: &Right,
        speech: Option<&Speech<'_>>,
        now: SystemTime,
    ) -> Result<(RuleName, Option<Allowed>), Refusal> {
        let rule = self.ruled_on(principal, right, speech.map(|speech| speech.said), now)?;
        let allowed = match (principal, &right.resource) {
            (Principal::Agent(_), Resource::Agent(_)) => {
                Some(allowed(principal, right, speech, now)?)
            }
            _ => None,
        };
        let behalf = allowed.iter().flat_map(Allowed::behalf);
        self.ruled_on_behalf(behalf, right, speech.map(|speech| speech.said), now)?;
        Ok((rule, allowed))
    }

    /// SECURITY: policies must also permit every agent on whose behalf the request is made. Delegation must not combine
    /// the token of one agent with the policies of another.
    fn ruled_on_behalf<'a>(
        &self,
        behalf: impl IntoIterator<Item = &'a Principal>,
        right: &Right,
        said: Option<Said>,
        now: SystemTime,
    ) -> Result<(), Refusal> {
        behalf.into_iter().try_for_each(|principal| {
            let ruled = self.ruled_on(principal, right, said, now);
            ruled
                .map(drop)
                .map_err(|refusal| Refusal::Behalf(principal.clone(), Box::new(refusal)))
        })
    }

    /// The rule that permits the request, unless the authority of a party was revoked.
    fn ruled_on(
        &self,
        principal: &Principal,
        right: &Right,
        said: Option<Said>,
        now: SystemTime,
    ) -> Result<RuleName, Refusal> {
        if let Some(reason) = self.is_stale(now) {
            return Err(Refusal::Restricted(reason));
        }
        // SECURITY: an entity shares the cached permits of its agent, but can be revoked without it.
        let is_revoked = |address| self.snapshot.is_revoked_entity(address);
        if !principal.as_agent().is_some_and(is_revoked)
            && !matches!(&right.resource, Resource::Agent(address) if is_revoked(address))
            && let Some(rule) = self.ways.get(principal, right)
        {
            return Ok(rule);
        }
        let mut request = PolicyRequest::of(principal, right, now).ok_or(Refusal::NoRule)?;
        request.principal = self.snapshot.principal(principal);
        if let Some(reason) = self.snapshot.refuses(&request.principal.id) {
            return Err(Refusal::Restricted(reason));
        }
        if let Some(said) = said {
            request.context = PolicyContext {
                performative: Some(Arc::from(said.performative)),
                size_bytes: Some(u32::try_from(said.bytes).unwrap_or(u32::MAX)),
                ..request.context
            };
        }
        let sender = principal.as_agent();
        let receiver = match &right.resource {
            Resource::Agent(address) => Some(address),
            _ => None,
        };
        let class = match sender {
            Some(agent) => self.snapshot.sent_class(agent),
            // What an operator or the node sends has the class of its receiver.
            None => receiver
                .and_then(|agent| self.snapshot.class(agent))
                .map(|class| class.holds.as_str()),
        };
        request.context.classification = class.map(Arc::from);
        let rule = ruled(self.policies.decide(&request))?;
        if let Some(reason) = self.snapshot.refuses_right(right) {
            return Err(Refusal::Restricted(reason));
        }
        if let (Some(sender), Some(receiver)) = (sender, receiver)
            && !self.snapshot.may_flow(sender, receiver)
        {
            return Err(Refusal::Restricted(Reason::Classified));
        }
        if !self.policies.looks_at_context(&request) {
            self.ways.put(principal, right, &rule);
        }
        Ok(rule)
    }

    /// Decides again about a message that was accepted before, under the current policies and revocations: neither its
    /// tokens nor the authority of anyone on whose behalf it was sent may have been revoked since.
    ///
    /// # Errors
    /// The message would be denied now.
    pub fn reaffirm(
        &self,
        principal: &Principal,
        right: Right,
        said: Said,
        tokens: &[TokenId],
        behalf: &[Principal],
        now: SystemTime,
    ) -> Result<(), Denied> {
        let decide = || {
            if self.snapshot.revoked.any_token(tokens.iter().copied()) {
                return Err(Refusal::Restricted(Reason::TokenRevoked));
            }
            self.ruled_on(principal, &right, Some(said), now)?;
            self.ruled_on_behalf(behalf, &right, Some(said), now)
        };
        decide().map_err(|refusal| Denied {
            asked: right.to_string(),
            refusal,
        })
    }

    /// Why this copy denies everything, if it does.
    ///
    /// SECURITY: a node that cannot receive changes stops trusting its last copy.
    #[must_use]
    pub fn is_stale(&self, now: SystemTime) -> Option<Reason> {
        if self.fresh_until.is_some_and(|until| now > until) {
            return Some(Reason::OutOfDate);
        }
        let is_isolated = self.contact.is_over(now);
        is_isolated.then_some(Reason::Isolated)
    }
}

fn ruled(ruling: Ruling) -> Result<RuleName, Refusal> {
    match ruling {
        Ruling::Permit(rules) => rules.first().cloned().ok_or(Refusal::NoRule),
        Ruling::Forbidden(rules) => Err(Refusal::Forbidden(rules)),
        Ruling::Undecided(rules) => Err(Refusal::Undecided(rules)),
        Ruling::NoRule => Err(Refusal::NoRule),
    }
}

fn allowed(
    principal: &Principal,
    right: &Right,
    speech: Option<&Speech<'_>>,
    now: SystemTime,
) -> Result<Allowed, Refusal> {
    let speech = speech.ok_or(Refusal::NoToken)?;
    let token = match &speech.token {
        Ok(token) => *token,
        Err(refusal) => return Err(refusal.clone()),
    };
    let tenant = match principal {
        Principal::Agent(address) => Some(&address.tenant),
        Principal::Operator(_) | Principal::Node => None,
    };
    let request = Request {
        presenter: Some(principal),
        tenant,
        performative: speech.said.performative.parse().ok(),
        bytes: u64::try_from(speech.said.bytes).ok(),
        conversation: speech.conversation,
        is_reply: speech.is_reply,
        // A clock outside all calendars allows nothing.
        ..Request::new(right, Moment::of(now).ok_or(Refusal::NoToken)?)
    };
    token.authorize(&request).map_err(Refusal::Token)
}

/// Proof that a right was held. Only [`Trust::authorize`] makes one.
#[derive(Clone, Debug)]
pub struct Permit {
    principal: Principal,
    right: Right,
    rule: RuleName,
    epoch: u64,
    allowed: Option<Allowed>,
}

impl Permit {
    /// The principal that holds the right.
    #[must_use]
    pub const fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The right that it permits.
    #[must_use]
    pub const fn right(&self) -> &Right {
        &self.right
    }

    /// The rule that permitted it.
    #[must_use]
    pub const fn rule(&self) -> &RuleName {
        &self.rule
    }

    /// The epoch of the trust that decided.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The token that allowed the request, if one was needed. Its rate limits are still to be counted.
    #[must_use]
    pub const fn allowed(&self) -> Option<&Allowed> {
        self.allowed.as_ref()
    }
}

/// Why a request is denied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// Whatever policies say: a party was revoked, blocked or frozen, or this node is out of date.
    Restricted(Reason),
    /// No rule permits the request.
    NoRule,
    /// Forbidden by these rules.
    Forbidden(Arc<[RuleName]>),
    /// These rules could not be evaluated.
    Undecided(Arc<[RuleName]>),
    /// The sender has no token, or the message lacks the facts to check one.
    NoToken,
    /// The sender's token is not valid.
    TokenRefused(TokenRefused),
    /// The sender's token does not allow the request.
    Token(TokenDenied),
    /// The sender's token cannot be extended as requested.
    Extend(ExtendError),
    /// An agent that delegated its authority is itself not permitted.
    Behalf(Principal, Box<Self>),
    /// The scopes of the credential do not cover the request.
    Scope,
    /// The request would grant more than the caller holds.
    Beyond,
    /// The operator who signed the manifest is not permitted to deploy it.
    Signer(Name),
    /// These rules hold the call for approval, and the caller cannot wait for it.
    NeedsApproval(Vec<String>),
}

impl Refusal {
    /// The reason as a value. Like the text for any caller, it does not reveal whether a rule exists.
    #[must_use]
    pub fn reason(&self) -> Reason {
        match self {
            Self::Restricted(reason) => *reason,
            Self::NoRule | Self::Forbidden(_) | Self::Undecided(_) | Self::NeedsApproval(_) => {
                Reason::Policy
            }
            Self::TokenRefused(
                TokenRefused::RevokedToken { .. } | TokenRefused::RevokedKey { .. },
            ) => Reason::TokenRevoked,
            Self::NoToken | Self::TokenRefused(_) | Self::Extend(_) => Reason::InvalidToken,
            Self::Token(_) => Reason::NoRight,
            Self::Behalf(_, refusal) => refusal.reason(),
            Self::Scope => Reason::Scope,
            Self::Beyond => Reason::RightNotHeld,
            Self::Signer(_) => Reason::SignerDenied,
        }
    }

    /// The reason with the names of rules: for the audit log, and for callers who may read policies.
    #[must_use]
    pub fn public_text(&self) -> String {
        match self {
            Self::Forbidden(rules) => Ruling::Forbidden(Arc::clone(rules)).public_text(),
            Self::Undecided(rules) => Ruling::Undecided(Arc::clone(rules)).public_text(),
            Self::NoRule => Ruling::NoRule.public_text(),
            Self::NeedsApproval(rules) => format!("{self} ({})", rules.join(", ")),
            Self::Behalf(principal, refusal) => {
                format!("on behalf of `{principal}`: {}", refusal.public_text())
            }
            other => other.to_string(),
        }
    }
}

/// The reason for any caller: it names no rule, and does not reveal whether one exists.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restricted(reason) => reason.fmt(f),
            Self::NoRule | Self::Forbidden(_) | Self::Undecided(_) | Self::Scope | Self::Beyond => {
                self.reason().fmt(f)
            }
            Self::NeedsApproval(_) => {
                f.write_str("the call needs approval, for which only a run with a journal can wait")
            }
            Self::NoToken => {
                f.write_str("the sender has no capability token: deploy the sender again")
            }
            Self::TokenRefused(refused) => write!(f, "the sender's capability token: {refused}"),
            Self::Token(denied) => write!(f, "the sender's capability token: {denied}"),
            Self::Extend(error) => write!(f, "the sender's capability token: {error}"),
            Self::Behalf(principal, refusal) => write!(f, "on behalf of `{principal}`: {refusal}"),
            Self::Signer(signer) => {
                write!(
                    f,
                    "operator `{signer}`, who signed the manifest, is not permitted either"
                )
            }
        }
    }
}

impl From<ExtendError> for Refusal {
    fn from(error: ExtendError) -> Self {
        Self::Extend(error)
    }
}

impl From<TokenRefused> for Refusal {
    fn from(refused: TokenRefused) -> Self {
        Self::TokenRefused(refused)
    }
}

/// The right is not held. This is a decision, not a failure.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("`{asked}` is not permitted: {refusal}")]
pub struct Denied {
    /// The right that was requested.
    pub asked: String,
    /// Why it is denied.
    pub refusal: Refusal,
}

impl Denied {
    /// The denial with the names of rules: for the audit log, and for callers who may read policies.
    #[must_use]
    pub fn public_text(&self) -> String {
        format!(
            "`{}` is not permitted: {}",
            self.asked,
            self.refusal.public_text()
        )
    }
}

#[cfg(test)]
mod tests;
