//! The tokens that an agent's runtime holds: the agent's own, and those that others delegated to it. Each can be
//! narrowed, delegated to another agent, or sealed to send a message with.

use std::sync::{Arc, PoisonError};

use caxton_capabilities::{
    Address, HolderPublic, Moment, Narrowing, Next, Principal, Refusal, Trust, Verified,
};

use super::{handle::Gateway, remote::issued_by_its_node};
use crate::ports::remote::delegates;

/// Cached delegated tokens: 5 MiB of the longest, 1 MiB of ordinary ones.
pub(super) const HANDED_ON_MAX: usize = 256;

impl Gateway {
    /// The open token of `agent`, as its runtime holds it.
    ///
    /// # Errors
    /// The agent has no token, or the token is not valid.
    pub fn own(&self, agent: &Address) -> Result<Verified, Refusal> {
        let port = self.0.routes.get(agent).ok_or(Refusal::NoToken)?;
        let trust = self.0.parts.trust.now();
        let own = port.tokens(trust.standing(), &*self.0.parts.authority, self.now())?;
        Ok(own.held.clone())
    }

    /// The token that was delegated to an agent with a message, from its bytes.
    ///
    /// # Errors
    /// The token is no longer valid.
    pub fn handed_on(&self, bytes: &[u8]) -> Result<Verified, Refusal> {
        let trust = self.trust();
        let (standing, now) = (trust.standing(), self.moment()?);
        let mut known = self
            .0
            .handed_on
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let token = known.verified(bytes, &standing.issuers, &standing.revoked, now)?;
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
        let holder = self.0.parts.authority.key(agent).public();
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
        let holder = elsewhere.unwrap_or_else(|| self.0.parts.authority.key(to).public());
        let part = self.extend(agent, held, to, Some(holder), less)?;
        if is_here {
            self.seal(to, &part)?;
        }
        let bytes: Arc<[u8]> = part.token().to_bytes().into();
        let trust = self.trust();
        let (issuers, revoked) = (&trust.standing().issuers, &trust.standing().revoked);
        let mut known = self
            .0
            .handed_on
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
        let authority = &self.0.parts.authority;
        let mut key = authority.key(agent);
        // Another node delegated the token.
        if held.token().holder() != Some(&key.public())
            && let Some(delegates) = delegates()
        {
            key = authority.key(&delegates);
        }
        let next = Next {
            subject: Principal::Agent(to.clone()),
            holder,
            less,
        };
        let trust = self.trust();
        Ok(held.extended(&key, next, &trust.standing().revoked, self.moment()?)?)
    }

    fn trust(&self) -> Arc<Trust> {
        self.0.parts.trust.latest()
    }

    fn moment(&self) -> Result<Moment, Refusal> {
        Moment::of(self.now()).ok_or(Refusal::NoToken)
    }
}
