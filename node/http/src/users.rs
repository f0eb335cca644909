//! What the end users of an application may do.
//!
//! All of them are one operator, whose roles and policies decide which agents they reach. This module keeps them apart: a user
//! only sends to the entities with the own id, and has idempotency keys of their own. No policy can widen that.

use caxton_api::{codes, operations::Operation, types::SendMessage};
use caxton_capabilities::{PolicyAction, Reason, ResourceId};

use crate::{
    extract::Caller,
    permit::RequestedAction,
    problem::{Answer, Failure},
};

fn refusal(detail: &str) -> Failure {
    Failure::new(codes::FORBIDDEN, detail)
        .reason(Reason::Scope)
        .remedy("use the credential of an operator")
}

/// Refuses the operations that are not for users, before their bodies are read.
pub(crate) fn check_operation(operation: Option<&Operation>, is_dry_run: bool) -> Answer<()> {
    if operation.is_some_and(|operation| operation.is_for_users) && !is_dry_run {
        return Ok(());
    }
    Err(refusal(
        "the token of an end user can only send messages, and follow or cancel their runs",
    ))
}

impl Caller {
    /// Whether the credential covers an action; that of an operator always does.
    pub(crate) fn is_within_own_entity(&self, requested: &RequestedAction) -> bool {
        self.user.is_none()
            || (requested.action == PolicyAction::Send
                && matches!(&requested.resource.id, ResourceId::Agent(address) if address.entity == self.user))
    }

    /// An idempotency key that no other user has. Neither part contains a zero byte.
    pub(crate) fn own_key(&self, key: String) -> String {
        match &self.user {
            Some(user) => format!("{user}\0{key}"),
            None => key,
        }
    }

    /// SECURITY: conversations and labels are shared by all users of the operator, and a program trusts some of them.
    pub(crate) fn check_message(&self, message: &SendMessage) -> Answer<()> {
        let SendMessage {
            conversation,
            protocol,
            reply_with,
            in_reply_to,
            signature,
            ..
        } = message;
        let is_plain = [conversation, protocol, reply_with, in_reply_to, signature]
            .iter()
            .all(|field| field.is_none())
            && matches!(
                message.performative.as_deref(),
                None | Some("request" | "query")
            )
            && !message.queue;
        if self.user.is_none() || is_plain {
            return Ok(());
        }
        Err(refusal(
            "an end user sends a `request` or `query`, without conversation, protocol, reply_with, in_reply_to, signature or queue",
        ))
    }
}
