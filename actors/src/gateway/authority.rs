//! The tokens that an agent's runtime holds: the agent's own, and those that others delegated to it. Each can be
//! narrowed, delegated to another agent, or sealed to send a message with.

use std::sync::{Arc, PoisonError};

use caxton_capabilities::{
    Address, HolderKey, HolderPublic, KeyId, Moment, Narrowing, Next, Principal, Refusal, Token,
    TokenRefused, Trust, Verified,
};

use super::{Home, handle::Gateway, remote::issued_by_its_node};
use crate::ports::{AgentRecord, Desired, remote::delegates};

/// Cached delegated tokens: 5 MiB of the longest, 1 MiB of ordinary ones.
pub(super) const DELEGATED_TOKENS_MAX: usize = 256;

impl Gateway {
    /// The open token of `agent`, as its runtime holds it.
    ///
    /// # Errors
    /// The agent has no token, or the token is not valid.
    pub fn own(&self, agent: &Address) -> Result<Verified, Refusal> {
        let port = self.0.routes.get(agent).ok_or(Refusal::NoToken)?;
        let trust = self.0.parts.trust.now();
        let own = port.tokens(trust.snapshot(), self.now())?;
        Ok(own.held.clone())
    }

    /// The token that was delegated to an agent with a message, from its bytes.
    ///
    /// # Errors
    /// The token is no longer valid.
    pub fn delegated_token(&self, bytes: &[u8]) -> Result<Verified, Refusal> {
        let trust = self.trust();
        let (snapshot, now) = (trust.snapshot(), self.moment()?);
        let mut known = self
            .0
            .delegated_token
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let token = known.verified(bytes, &snapshot.issuers, &snapshot.revoked, now)?;
        drop(known);
        match self.others() {
            Some(others) => issued_by_its_node(&*others.agents, token),
            None => Ok(token),
        }
    }

    /// A narrowed version of a token that `agent` holds, also held by it.
    ///
    /// # Errors
    /// The token would be widened, or has no room for another block.
    pub fn narrow(
        &self,
        agent: &Address,
        held: &Verified,
        less: Narrowing,
    ) -> Result<Verified, Refusal> {
        let holder = self.key_of(agent).public();
        self.extend(agent, held, agent, Some(holder), less)
    }

    /// A token that `agent` holds, sealed to send a message with.
    ///
    /// # Errors
    /// The token has no room for another block, or is no longer valid.
    pub fn seal(&self, agent: &Address, held: &Verified) -> Result<Verified, Refusal> {
        self.extend(agent, held, agent, None, Narrowing::default())
    }

    /// Delegates a part of a token that `agent` holds to `to`. Returns bytes for a message; only the runtime of `to`
    /// can use them.
    ///
    /// # Errors
    /// The token would be widened, or has no room for the new block and the one that `to` sends with.
    pub fn hand_on(
        &self,
        agent: &Address,
        held: &Verified,
        to: &Address,
        less: Narrowing,
    ) -> Result<Arc<[u8]>, Refusal> {
        let elsewhere = match self.others() {
            Some(others) if self.0.routes.get(to).is_none() => others.agents.holder_of(to),
            Some(_) | None => None,
        };
        let is_here = elsewhere.is_none();
        let holder = elsewhere.unwrap_or_else(|| self.key_of(to).public());
        // SECURITY: an entity has its agent's token. The chain must name it, so that its policies and its revocation apply.
        let subject = held
            .token()
            .blocks()
            .last()
            .and_then(|block| block.terms().subject.as_ref());
        let is_unnamed =
            agent.entity.is_some() && subject.and_then(Principal::as_agent) != Some(agent);
        let named = is_unnamed
            .then(|| self.narrow(agent, held, Narrowing::default()))
            .transpose()?;
        let part = self.extend(
            agent,
            named.as_ref().unwrap_or(held),
            to,
            Some(holder),
            less,
        )?;
        if is_here {
            self.seal(to, &part)?;
        }
        let bytes: Arc<[u8]> = part.token().to_bytes().into();
        let trust = self.trust();
        let (issuers, revoked) = (&trust.snapshot().issuers, &trust.snapshot().revoked);
        let mut known = self
            .0
            .delegated_token
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        known.remember(&bytes, &part, issuers, revoked);
        Ok(bytes)
    }

    fn extend(
        &self,
        agent: &Address,
        held: &Verified,
        to: &Address,
        holder: Option<HolderPublic>,
        less: Narrowing,
    ) -> Result<Verified, Refusal> {
        let mut key = self.key_of(agent);
        // Another node delegated the token.
        if held.token().holder() != Some(&key.public())
            && let Some(delegates) = delegates()
        {
            key = self.0.parts.authority.key(&delegates);
        }
        let next = Next {
            subject: Principal::Agent(to.clone()),
            holder,
            less,
        };
        let trust = self.trust();
        Ok(held.extended(&key, next, &trust.snapshot().revoked, self.moment()?)?)
    }

    /// The key with which this node holds the tokens of `agent`. In a partition it is the same on each leader.
    fn key_of(&self, agent: &Address) -> HolderKey {
        match self.0.routes.get(agent) {
            Some(port) => port.home.authority.key(&port.address),
            None => self.0.parts.authority.key(&agent.without_entity()),
        }
    }

    /// Whether an agent in a partition needs a new token, because its own was issued for another home, or by a node that no
    /// longer has a copy.
    ///
    /// SECURITY: a revoked token is not replaced.
    pub(crate) fn is_foreign(&self, home: &Home, agent: &Address, token: &[u8]) -> bool {
        let (Some(partition), Some(others)) = (home.partition(), self.others()) else {
            return false;
        };
        let Ok(token) = Token::from_bytes(token) else {
            return false;
        };
        let is_held = token.holder() == Some(&home.authority.key(agent).public());
        // Not by the agent's entry: the directory can still have an agent that has just arrived in its former partition.
        let is_issued_by_copy =
            issuer_of(&token).is_some_and(|issuer| others.agents.is_issuer_in(partition, &issuer));
        let is_revoked = || self.trust().snapshot().revoked.any_token(token.ids());
        let is_usable = is_held && is_issued_by_copy;
        !is_usable && !is_revoked()
    }

    /// Gives an agent that arrives in a partition a token of this node, unless its own was revoked.
    ///
    /// # Errors
    /// No token could be issued; as a text for an operator.
    pub fn adopt_token(&self, home: &Home, record: &mut AgentRecord) -> Result<(), String> {
        let (agent, current) = (&record.address, record.current);
        if agent.shard.is_some() {
            // A restored shard waits for the new token of its agent: the messages of its entities would be refused.
            let token = record
                .current_version()
                .and_then(|version| Token::from_bytes(&version.token).ok());
            if token.is_some_and(|token| token.holder() != Some(&home.holder_of(agent))) {
                record.desired = Desired::Stopped;
            }
            return Ok(());
        }
        let mut versions = record.versions.iter_mut();
        if let Some(version) = versions.find(|version| version.number == current)
            && self.is_foreign(home, agent, &version.token)
        {
            version.token = home.authority.issue(agent, version)?;
        }
        Ok(())
    }

    /// Whether a message was denied only because this node has not replaced the token of its sender yet, or does not trust
    /// the issuers of the other members yet.
    pub(super) fn awaits_token(&self, sender: &Principal, why: &Refusal) -> bool {
        let port = sender.as_agent().and_then(|agent| self.0.routes.get(agent));
        let Some(port) = port.filter(|port| port.home.replaces_token_of(sender)) else {
            return false;
        };
        let version = port.version();
        let is_own = |issuer: &KeyId| {
            let token = Token::from_bytes(&version.token);
            let revoked = |token: &Token| self.trust().snapshot().revoked.any_token(token.ids());
            token.is_ok_and(|token| issuer_of(&token) == Some(*issuer) && !revoked(&token))
        };
        matches!(why, Refusal::TokenRefused(TokenRefused::UnknownIssuer(issuer)) if is_own(issuer))
    }

    fn trust(&self) -> Arc<Trust> {
        self.0.parts.trust.latest()
    }

    fn moment(&self) -> Result<Moment, Refusal> {
        Moment::of(self.now()).ok_or(Refusal::NoToken)
    }
}

fn issuer_of(token: &Token) -> Option<KeyId> {
    Some(token.blocks().next()?.origin()?.issuer)
}
