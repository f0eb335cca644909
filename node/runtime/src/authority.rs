//! The authority under which an agent sends messages: its own token, an attenuated one, or one that the sender of the
//! current message delegated.
//!
//! An instance handles one message at a time, and its choice applies only to that message. The gateway checks the
//! rights, and that attenuation never adds any.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use caxton_actors::{envelope::Envelope, gateway::Gateway, ports::Authorship};
use caxton_capabilities::{
    Address, Caveats, ConversationId, Grant, MessageId, Moment, Narrowing, Performatives,
    Principal, Refusal, Rights, TenantId, Verified, expand_right,
};
use caxton_environment::Environment;
use caxton_sandbox::{self as sandbox, AgentError};
use caxton_store::history::logs::LineMessage;

use crate::messages::{Parsed, performative_of};

/// Calls per message. Each creates up to two keys and signatures, on the CPU time of the program.
const CALLS_MAX: u32 = 16;

/// Chooses the token for the messages of an agent.
pub(crate) struct SenderAuthority {
    agent: Address,
    gateway: Gateway,
    environment: Arc<Environment>,
    reacting: Mutex<Reacting>,
}

impl fmt::Debug for SenderAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SenderAuthority")
            .field("agent", &self.agent)
            .finish_non_exhaustive()
    }
}

/// The choices made while handling one message.
#[derive(Default)]
struct Reacting {
    /// The current message.
    handled: Option<Arc<Envelope>>,
    /// The token for further messages. `None`: the agent's own token, not attenuated.
    chosen: Option<Chosen>,
    is_narrowed: bool,
    is_for_sender: bool,
    /// Delegated tokens, by receiver.
    parts: BTreeMap<Address, Arc<[u8]>>,
    /// Admitted messages, in order. The sandbox limits their number.
    admitted: VecDeque<AdmittedMessage>,
    calls: u32,
}

/// A message that was admitted and is sent with the reaction.
pub(crate) struct AdmittedMessage {
    pub(crate) id: MessageId,
    /// Its fields, so that they are parsed once.
    pub(crate) parsed: Parsed,
    /// The authority with which it was admitted.
    pub(crate) authorship: Authorship,
    /// The subscribers, if it is a publication.
    pub(crate) subscribers: Vec<Address>,
}

struct Chosen {
    /// The token that can be attenuated further.
    held: Verified,
    /// The token that is attached to messages.
    sealed: Verified,
}

impl SenderAuthority {
    pub(crate) fn new(agent: Address, gateway: Gateway, environment: Arc<Environment>) -> Self {
        Self {
            agent,
            gateway,
            environment,
            reacting: Mutex::default(),
        }
    }

    /// Starts a message with the agent's own token. `None` ends the current message.
    pub(crate) fn begin(&self, handled: Option<Arc<Envelope>>) {
        *self.locked() = Reacting {
            handled,
            ..Reacting::default()
        };
    }

    /// The current message.
    pub(crate) fn handled(&self) -> Option<LineMessage> {
        let reacting = self.locked();
        reacting.handled.as_ref().map(|envelope| LineMessage {
            id: envelope.id,
            trace: envelope.trace.trace,
            entity: self.agent.entity.clone(),
        })
    }

    /// The same with its content.
    pub(crate) fn envelope(&self) -> Option<Arc<Envelope>> {
        self.locked().handled.clone()
    }

    /// The conversation of the current message.
    pub(crate) fn conversation(&self) -> Option<ConversationId> {
        self.locked().conversation()
    }

    /// The authority for a message to `receiver`.
    pub(crate) fn authorship(&self, receiver: &Principal) -> Authorship {
        let reacting = self.locked();
        let part = receiver.as_agent().and_then(|to| reacting.parts.get(to));
        Authorship {
            token: (reacting.chosen.as_ref()).map(|chosen| chosen.sealed.clone()),
            delegated_token: part.cloned(),
            budget: None,
        }
    }

    /// The sealed token for an external call.
    pub(crate) fn token(&self) -> Result<Verified, Refusal> {
        let chosen = self
            .locked()
            .chosen
            .as_ref()
            .map(|chosen| chosen.sealed.clone());
        chosen.map_or_else(|| self.gateway.own_sealed(&self.agent), Ok)
    }

    /// Keeps an admitted message for [`Self::take`].
    pub(crate) fn admitted(&self, message: AdmittedMessage) {
        self.locked().admitted.push_back(message);
    }

    /// The message that was admitted with this id. Fast for messages in the order in which they were admitted.
    pub(crate) fn take(&self, id: MessageId) -> Option<AdmittedMessage> {
        let mut reacting = self.locked();
        let mut admitted = reacting.admitted.iter();
        let place = admitted.position(|message| message.id == id)?;
        reacting.admitted.remove(place)
    }

    pub(crate) fn narrow(&self, limits: &sandbox::Narrowing) -> Result<(), AgentError> {
        let mut reacting = self.called()?;
        let less = less(
            limits,
            &self.agent.tenant,
            &reacting,
            self.environment.now(),
        )?;
        let held = self.held(&reacting)?;
        let held = self.gateway.narrow(&self.agent, &held, less);
        reacting.chosen = Some(self.chosen(held.map_err(denied)?)?);
        reacting.is_narrowed = true;
        Ok(())
    }

    pub(crate) fn delegate(
        &self,
        receiver: &str,
        limits: &sandbox::Narrowing,
    ) -> Result<(), AgentError> {
        let mut reacting = self.called()?;
        let to = Principal::parse_in(&self.agent.tenant, receiver)
            .map_err(|error| AgentError::Invalid(format!("receiver: {error}")))?;
        let to = to.as_agent().ok_or_else(|| {
            AgentError::Invalid(
                "receiver: only an agent can receive delegated authority".to_owned(),
            )
        })?;
        if to.tenant != self.agent.tenant {
            let text = "authority cannot be delegated to an agent of another tenant";
            return Err(AgentError::Denied(text.to_owned()));
        }
        let less = less(
            limits,
            &self.agent.tenant,
            &reacting,
            self.environment.now(),
        )?;
        let held = self.held(&reacting)?;
        let part = self.gateway.hand_on(&self.agent, &held, to, less);
        reacting.parts.insert(to.clone(), part.map_err(denied)?);
        Ok(())
    }

    pub(crate) fn act_for_sender(&self) -> Result<(), AgentError> {
        let mut reacting = self.called()?;
        if reacting.is_for_sender {
            return Ok(());
        }
        // SECURITY: a narrowed token must not be replaced by one that may have more rights.
        if reacting.is_narrowed {
            let text = "authority was narrowed: call act-for-sender before narrow";
            return Err(AgentError::Denied(text.to_owned()));
        }
        let handled = reacting.handled.as_ref();
        let part = handled.and_then(|envelope| envelope.delegated_token.clone());
        let part = part.ok_or_else(|| {
            AgentError::Denied("the sender of this message delegated no authority".to_owned())
        })?;
        let held = self.gateway.delegated_token(&part).map_err(denied)?;
        reacting.chosen = Some(self.chosen(held)?);
        reacting.is_for_sender = true;
        Ok(())
    }

    fn chosen(&self, held: Verified) -> Result<Chosen, AgentError> {
        let sealed = self.gateway.seal(&self.agent, &held).map_err(denied)?;
        Ok(Chosen { held, sealed })
    }

    fn held(&self, reacting: &Reacting) -> Result<Verified, AgentError> {
        match &reacting.chosen {
            Some(chosen) => Ok(chosen.held.clone()),
            None => self.gateway.own(&self.agent).map_err(denied),
        }
    }

    /// Counts a call and checks the limit.
    fn called(&self) -> Result<MutexGuard<'_, Reacting>, AgentError> {
        let mut reacting = self.locked();
        reacting.calls = reacting.calls.saturating_add(1);
        if reacting.calls > CALLS_MAX {
            return Err(AgentError::Quota(format!(
                "a reaction may change its authority at most {CALLS_MAX} times"
            )));
        }
        Ok(reacting)
    }

    fn locked(&self) -> MutexGuard<'_, Reacting> {
        self.reacting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reacting {
    fn conversation(&self) -> Option<ConversationId> {
        self.handled.as_ref().map(|envelope| envelope.conversation)
    }
}

/// Parses the attenuation that a program requests.
fn less(
    limits: &sandbox::Narrowing,
    tenant: &TenantId,
    reacting: &Reacting,
    now: SystemTime,
) -> Result<Narrowing, AgentError> {
    let rights = limits
        .rights
        .as_deref()
        .map(|texts| rights(texts, tenant))
        .transpose()?;
    let expires = limits.expires_in_ms.map(|ms| moment(now, ms)).transpose()?;
    let acts = limits.performatives.as_deref();
    let conversation = reacting.conversation().filter(|_| limits.conversation_only);
    Ok(Narrowing {
        rights,
        caveats: Caveats {
            expires,
            performatives: acts.map(performatives).transpose()?,
            bytes_max: limits.max_message_bytes,
            conversation,
            ..Caveats::default()
        },
    })
}

fn rights(texts: &[String], tenant: &TenantId) -> Result<Rights, AgentError> {
    let grants = texts
        .iter()
        .map(|text| expand_right(text, tenant).parse::<Grant>());
    let grants: Vec<Grant> = grants
        .collect::<Result<_, _>>()
        .map_err(|error| invalid("rights", &error))?;
    Rights::try_new(grants).map_err(|error| invalid("rights", &error))
}

fn moment(now: SystemTime, ms: u64) -> Result<Moment, AgentError> {
    let end = now.checked_add(Duration::from_millis(ms));
    let rounded_up = end.and_then(|end| end.checked_add(Duration::from_nanos(999_999_999)));
    let end = rounded_up.filter(|_| ms > 0).and_then(Moment::of);
    end.ok_or_else(|| {
        invalid(
            "expires-in-ms",
            &"must be at least 1, and end before the year 9999",
        )
    })
}

fn performatives(acts: &[sandbox::Performative]) -> Result<Performatives, AgentError> {
    Performatives::try_new(acts.iter().map(|act| performative_of(*act)))
        .map_err(|error| invalid("performatives", &error))
}

fn invalid(what: &str, why: &dyn fmt::Display) -> AgentError {
    AgentError::Invalid(format!("{what}: {why}"))
}

fn denied(refusal: Refusal) -> AgentError {
    AgentError::Denied(refusal.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn none() -> sandbox::Narrowing {
        sandbox::Narrowing {
            rights: None,
            expires_in_ms: None,
            performatives: None,
            max_message_bytes: None,
            conversation_only: false,
        }
    }

    fn at(ms: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
    }

    fn parsed(limits: &sandbox::Narrowing) -> Result<Narrowing, AgentError> {
        less(
            limits,
            &"acme".parse().unwrap(),
            &Reacting::default(),
            at(1_000_000_000_500),
        )
    }

    #[test]
    fn omitted_limits_change_nothing() {
        assert_eq!(parsed(&none()), Ok(Narrowing::default()));
    }

    #[test]
    fn expiry_is_rounded_up_to_a_valid_second() {
        let end = |ms| {
            let limits = sandbox::Narrowing {
                expires_in_ms: Some(ms),
                ..none()
            };
            let expires = parsed(&limits)?.caveats.expires;
            Ok::<_, AgentError>(expires.map(Moment::seconds))
        };
        assert_eq!(end(1), Ok(Some(1_000_000_001)));
        assert_eq!(end(500), Ok(Some(1_000_000_001)));
        assert_eq!(end(501), Ok(Some(1_000_000_002)));
        for ms in [0, u64::MAX] {
            assert!(matches!(end(ms), Err(AgentError::Invalid(_))), "{ms}");
        }
    }

    #[test]
    fn invalid_limits_are_reported_with_their_field() {
        let check = |limits: sandbox::Narrowing, field: &str| match parsed(&limits) {
            Err(AgentError::Invalid(text)) => assert!(text.starts_with(field), "{text}"),
            other => panic!("{other:?}"),
        };
        for texts in [vec![], vec!["send"], vec!["fly acme/*"]] {
            let rights = Some(texts.into_iter().map(str::to_owned).collect());
            check(sandbox::Narrowing { rights, ..none() }, "rights: ");
        }
        check(
            sandbox::Narrowing {
                performatives: Some(Vec::new()),
                ..none()
            },
            "performatives: ",
        );
    }

    #[test]
    fn rights_are_written_as_in_a_deployment() {
        let check = |text: &str| {
            let rights = Some(vec![text.to_owned()]);
            parsed(&sandbox::Narrowing { rights, ..none() }).unwrap()
        };
        assert_eq!(check("model chat"), check("model acme#chat"));
        assert_eq!(check("tool files/read"), check("tool acme#files/read"));
    }
}
