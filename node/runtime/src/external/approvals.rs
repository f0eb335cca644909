//! Holds a call that a policy permits only with an approval.
//!
//! A call passes its rights and the policies first, so operators see no call that those deny. After its approval it passes them again, and
//! is compared with what they have seen.

use caxton_actors::{
    envelope::Delivery,
    gateway::{Refusal, RouteRequest},
    new_message::NewMessage,
    runs::{ApprovalState, HeldCall},
};
use caxton_capabilities::{
    Address, ApprovalTerms, CallFacts, Digest, ExternalKind, PolicyAction, Principal, Verified,
};
use caxton_egress::{CallFailure, FailureKind};

use super::{
    call::{Call, Caller},
    permit::Approval,
    service::External,
};

/// The size of a request that is stored for operators.
const HELD_BYTES_MAX: usize = 1 << 20;

/// The target of a call, and its whole request.
pub(super) type ShownCall = (String, Vec<u8>);

impl External {
    pub(crate) fn has_approval_rules(&self) -> bool {
        self.access.in_force().trust().has_approval_rules()
    }

    fn approval_terms(
        &self,
        agent: &Address,
        token: Option<&Verified>,
        facts: CallFacts<'_>,
    ) -> Option<ApprovalTerms> {
        let in_force = self.access.in_force();
        let trust = Some(in_force.trust()).filter(|trust| trust.has_approval_rules())?;
        let subjects = token
            .iter()
            .flat_map(|token| token.token().blocks())
            .filter_map(|block| block.terms().subject.clone());
        let behalf: Vec<Principal> = subjects
            .filter(|subject| subject.as_agent().is_some_and(|other| !other.covers(agent)))
            .collect();
        trust.approval_terms(agent, &behalf, facts, self.environment.now())
    }
}

/// The approval that a message of an agent needs.
pub(crate) fn terms_for_message(service: &External, message: &NewMessage) -> Option<ApprovalTerms> {
    let facts = CallFacts::Message {
        receiver: message.receiver.as_agent()?,
        performative: message.performative,
        content: &message.content,
    };
    service.approval_terms(
        message.sender.as_agent()?,
        message.authority.token.as_ref(),
        facts,
    )
}

impl Caller {
    pub(super) fn approval_terms(&self, facts: CallFacts<'_>) -> Option<ApprovalTerms> {
        self.node
            .external
            .approval_terms(&self.address, self.token.as_ref().ok(), facts)
    }

    /// The call as it must be held; `None` if it has the `approved` digest.
    pub(super) fn to_hold(
        &self,
        (target, content): ShownCall,
        terms: ApprovalTerms,
        approved: Option<Digest>,
    ) -> Result<Option<HeldCall>, CallFailure> {
        let masker = self.masker();
        let held = HeldCall::new(masker.text(&target), masker.bytes(&content), terms);
        let obstacle = match approved {
            Some(digest) if digest == held.digest => return Ok(None),
            Some(_) => "and has changed since it was approved",
            None if self.task.is_none() && self.is_remote => {
                "which only a run can wait for: send its message at-least-once"
            }
            None if self.task.is_none() => {
                "which only a run can wait for: deploy the agent with a journal, and send its message at-least-once"
            }
            None if content.len() > HELD_BYTES_MAX => {
                "and exceeds the 1 MiB that operators can be shown"
            }
            None => return Ok(Some(held)),
        };
        Err(FailureKind::Denied.because(format!("{} needs an approval, {obstacle}", held.target)))
    }

    /// Waits for the decision about a call that an earlier attempt has held, and returns the approved digest.
    ///
    /// SECURITY: it does not ask the policies, so a refusal stands also if its rule was removed since.
    pub(super) async fn earlier_approval(&self) -> Result<Option<Digest>, CallFailure> {
        if self.task.as_ref().is_some_and(|task| task.may_be_held()) {
            Box::pin(self.decision(None)).await
        } else {
            Ok(None)
        }
    }

    /// The same, after it has held a `new` call.
    pub(super) async fn decision(
        &self,
        new: Option<HeldCall>,
    ) -> Result<Option<Digest>, CallFailure> {
        let halted = || FailureKind::Failed.because("the attempt has ended");
        let (task, is_new) = (self.task.as_ref().ok_or_else(halted)?, new.is_some());
        if let Some(held) = new {
            self.log(&format!(
                "{} waits for an approval: caxton approval list",
                held.target
            ));
            task.hold(held).await.map_err(|_halted| halted())?;
        }
        let Some(approval) = task.approval().await.map_err(|_halted| halted())? else {
            return if is_new { Err(halted()) } else { Ok(None) };
        };
        let target = &approval.call.target;
        let reason = match (approval.state, approval.decisions.last()) {
            (ApprovalState::Approved, _) => return Ok(Some(approval.call.digest)),
            (ApprovalState::Refused, Some(last)) => match last.words.message() {
                "" => format!("an operator has refused {target}"),
                message => format!("an operator has refused {target}: {message}"),
            },
            (state, _) => format!("the approval of {target} is {state}"),
        };
        self.log(&reason);
        Err(FailureKind::Denied.because(reason))
    }

    /// Returns when a message may be sent; `true` if it has needed an approval.
    pub(super) async fn approve_message(&self, message: &NewMessage) -> Result<bool, CallFailure> {
        let approved = self.earlier_approval().await?;
        let Some(terms) = terms_for_message(&self.node.external, message) else {
            return Ok(false);
        };
        let target = format!("{} to {}", message.performative, message.receiver);
        if message.authority.delegated_token.is_some() {
            return Err(FailureKind::Denied.because(format!(
                "{target} needs an approval, and so cannot delegate authority"
            )));
        }
        let mut head = format!("content-type: {}\n", message.content_type);
        for (name, label) in [
            ("reply-with", &message.reply_with),
            ("in-reply-to", &message.in_reply_to),
        ] {
            head.extend(label.iter().flat_map(|label| [name, ": ", label, "\n"]));
        }
        if let Some(held) = self.to_hold(
            (target, [head.as_bytes(), b"\n", &message.content].concat()),
            terms,
            approved,
        )? {
            self.check_route(message)?;
            self.decision(Some(held)).await?;
        }
        Ok(true)
    }

    fn check_route(&self, message: &NewMessage) -> Result<(), CallFailure> {
        let request = RouteRequest {
            sender: &message.sender,
            receiver: &message.receiver,
            delivery: Delivery::AtLeastOnce,
            performative: message.performative,
            bytes: message.content.len(),
            conversation: message.conversation.or(Some(self.handled.conversation)),
            token: message.authority.token.as_ref(),
            is_signed: false,
            answers_call: false,
            is_reply: false,
        };
        match self.node.gateway.may_send(&request) {
            Err(refusal @ Refusal::Denied(_))
                if !self.node.gateway.is_caused_by_node(&request, &refusal) =>
            {
                Err(FailureKind::Denied.because(refusal.to_string()))
            }
            // Other refusals may end before the approval.
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

impl Call<'_> {
    /// Fails unless the call needs no approval, or has it. One that can be held is made again after its decision.
    pub(super) fn require_approval(
        &self,
        request: (PolicyAction, ExternalKind, &str),
        approval: Approval<'_>,
    ) -> Result<(), CallFailure> {
        let (facts, show) = match approval {
            Approval::None => return Ok(()),
            Approval::Holdable(facts, show) => (facts, Some(show)),
            Approval::Redirect(facts) => (facts, None),
        };
        let Some(terms) = self.caller.approval_terms(facts) else {
            return Ok(());
        };
        let rules = terms.rules.join(", ");
        let Some(show) = show else {
            return Err(self.deny(
                request,
                "the URL needs an approval: request it directly",
                &rules,
            ));
        };
        let held = self
            .caller
            .to_hold(show(), terms, self.approved)
            .map_err(|failure| self.deny(request, &failure.reason, &rules))?;
        if let Some(held) = held {
            self.held.get_or_init(|| held);
            return Err(FailureKind::Denied.because("the call needs an approval"));
        }
        self.caller.task.iter().for_each(|task| task.use_approval());
        Ok(())
    }
}
