//! Decides whether a call must wait for approval. Whether it is permitted at all is a separate decision.

use std::{iter::once, sync::Arc, time::SystemTime};

use super::Trust;
use crate::{
    approval::{ApprovalTerms, CallFacts},
    id::{Address, Principal},
    request::{
        ExternalKind, PolicyAction, PolicyContext, PolicyRequest, PolicyResource, ResourceId,
    },
};

impl Trust {
    /// Whether any call can need approval. Cheap enough for each message.
    #[must_use]
    pub fn has_approval_rules(&self) -> bool {
        self.policies.has_approval_rules()
    }

    /// The terms on which `agent` may make a call, if a rule holds it for that agent or for one of `behalf`.
    #[must_use]
    pub fn approval_terms(
        &self,
        agent: &Address,
        behalf: &[Principal],
        call: CallFacts<'_>,
        now: SystemTime,
    ) -> Option<ApprovalTerms> {
        if !self.has_approval_rules() {
            return None;
        }
        let external =
            |kind, name: &str| ResourceId::External(kind, agent.tenant.clone(), name.into());
        let mut context = PolicyContext::at(now);
        context.classification = self.snapshot.sent_class(agent).map(Arc::from);
        let (action, resource) = match call {
            CallFacts::Http { target, .. } => {
                let origin = target.origin.to_string();
                (PolicyAction::Fetch, external(ExternalKind::Origin, &origin))
            }
            CallFacts::Tool { name, .. } => {
                let server = name.split_once('/').map_or(name, |(server, _)| server);
                (PolicyAction::Execute, external(ExternalKind::Tool, server))
            }
            CallFacts::Database { name, .. } => {
                let database = name.split_once('/').map_or(name, |(database, _)| database);
                (
                    PolicyAction::Execute,
                    external(ExternalKind::Database, database),
                )
            }
            CallFacts::Model { name } => {
                (PolicyAction::Execute, external(ExternalKind::Model, name))
            }
            CallFacts::Message {
                receiver,
                performative,
                content,
            } => {
                context.performative = Some(Arc::from(performative.as_str()));
                context.size_bytes = Some(u32::try_from(content.len()).unwrap_or(u32::MAX));
                (PolicyAction::Send, ResourceId::Agent(receiver.clone()))
            }
        };
        let caller = Principal::Agent(agent.clone());
        let requests: Vec<_> = once(&caller)
            .chain(behalf)
            .map(|principal| PolicyRequest {
                principal: self.snapshot.principal(principal),
                action,
                resource: PolicyResource::new(resource.clone()),
                context: context.clone(),
            })
            .collect();
        self.policies.approval_terms(&requests, call)
    }
}
