//! Questions about access: what principals of the cluster may do, now and with a draft of a policy.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::{Agent, AgentSettings, AuditLine, Evaluated, Flow, PolicyDraft};

/// Whether a principal may do an action to a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AccessQuestion {
    /// `operator:NAME`, `tenant/agent` or `node`. It has its roles and groups in the cluster.
    pub principal: String,
    /// An action of policies, such as `deploy`.
    pub action: String,
    /// As in the audit log (`acme/billing`, `acme/*`, `cluster`), or with its kind (`agent:acme/billing`).
    pub resource: String,
    /// The operator who owns the resource. A node knows the owners of only those agents that it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_owner: Option<String>,
    /// IP address of the principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Time of the request; absent: now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
}

/// Questions about access. No action is carried out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AccessQuestions {
    /// The questions.
    #[cfg_attr(test, schema(max_items = 1000))]
    pub questions: Vec<AccessQuestion>,
    /// A document to evaluate too, as if it replaced the one with its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<PolicyDraft>,
}

/// The answers, in the order of the questions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AccessAnswers {
    /// The answers.
    pub answers: Vec<AccessAnswer>,
}

/// The answer to one question.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AccessAnswer {
    /// The decision by the policies and revocations in force; absent if the question is invalid. It lists the considered
    /// rules only if this is the only question.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_force: Option<Evaluated>,
    /// The decision with the draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drafted: Option<Evaluated>,
    /// Why the question is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl AccessAnswer {
    /// The decisions in force and with the draft, if their verdicts or their approval rules differ.
    #[must_use]
    pub fn change(&self) -> Option<(&Evaluated, &Evaluated)> {
        let both = self.in_force.as_ref().zip(self.drafted.as_ref());
        both.filter(|(now, drafted)| {
            (now.permitted, &now.held_by) != (drafted.permitted, &drafted.held_by)
        })
    }
}

/// `tenant/agent` of a principal or resource that is an agent or one of its entities.
fn agent_of(party: &str) -> Option<&str> {
    let name = party.trim_start_matches("agent:");
    let end = name
        .match_indices('/')
        .nth(1)
        .map_or(name.len(), |(at, _)| at);
    name.get(..end)
        .filter(|name| name.contains('/') && !name.contains(['*', '_', ':']))
}

impl AccessQuestion {
    /// The agent whose owner the answer may depend on.
    #[must_use]
    pub fn owned_agent(&self) -> Option<&str> {
        agent_of(self.resource.trim_start_matches("deployment:"))
            .filter(|_| self.principal.starts_with("operator:"))
    }

    /// The agents that the question names, the principal first.
    #[must_use]
    pub fn agents(&self) -> Vec<&str> {
        let names = [&self.principal, &self.resource].map(String::as_str);
        let mut names = Vec::from_iter(names.into_iter().filter_map(agent_of));
        names.dedup();
        names
    }

    /// What must hold besides the policies, for one of [`Self::agents`] and its settings; none if it is not deployed.
    #[must_use]
    pub fn conditions(&self, name: &str, settings: Option<&AgentSettings>) -> Vec<String> {
        let is = |party: &str| agent_of(party) == Some(name);
        let Some(settings) = settings else {
            let is_needed = is(&self.principal) || self.action != "deploy";
            return Vec::from_iter(is_needed.then(|| format!("no agent {name} is deployed")));
        };
        let mut conditions = Vec::new();
        if is(&self.principal) {
            let rights = settings.rights.join(", ");
            let rights = if rights.is_empty() { "none" } else { &rights };
            conditions.push(format!(
                "a right in the capability token of {name} must cover the request too; its rights: {rights}"
            ));
        }
        if let Some(accepts) = &settings.accepts
            && is(&self.resource)
            && self.action == "send"
        {
            conditions.push(format!("{name} accepts only {accepts}"));
        }
        conditions
    }
}

/// The distinct requests in audit events and traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The questions, the most frequent first.
    pub questions: Vec<AccessQuestion>,
    /// How often each was recorded.
    pub counts: Vec<u64>,
}

impl Recording {
    /// Most questions of one request.
    pub const QUESTIONS_MAX: usize = 1_000;

    /// The requests of decisions in `events`, and the messages that agents sent to each other in `flows`. Equal requests
    /// have the time of the last one. An event may be listed twice.
    #[must_use]
    pub fn of(events: &[AuditLine], flows: &[Flow]) -> Self {
        let mut seen: BTreeMap<AccessQuestion, (u64, Option<String>)> = BTreeMap::new();
        let mut counted = HashSet::new();
        for event in events
            .iter()
            .filter(|event| counted.insert((&event.node, event.sequence)))
        {
            if let Some(question) = question(event) {
                let (count, time) = seen.entry(question).or_default();
                *count += 1;
                *time = time.take().max(event.timestamp.clone());
            }
        }
        let is_of_agents = |flow: &&Flow| flow.sender.contains('/') && flow.receiver.contains('/');
        for flow in flows.iter().filter(is_of_agents) {
            let question = AccessQuestion {
                principal: flow.sender.clone(),
                action: "send".to_owned(),
                resource: flow.receiver.clone(),
                ..AccessQuestion::default()
            };
            // The audit log has some of the refused messages, too.
            let (count, _) = seen.entry(question).or_default();
            *count = flow.messages.max(*count);
        }
        let mut all = Vec::from_iter(seen);
        all.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        let timed = all
            .into_iter()
            .map(|(question, (count, time))| (AccessQuestion { time, ..question }, count));
        let (questions, counts) = timed.unzip();
        Self { questions, counts }
    }

    /// Whether an answer may depend on the owner of an agent.
    #[must_use]
    pub fn needs_owners(&self) -> bool {
        self.questions
            .iter()
            .any(|question| question.owned_agent().is_some())
    }

    /// Adds the owners of these agents to the questions about them.
    pub fn add_owners(&mut self, agents: &[Agent]) {
        let owners = agents.iter().filter_map(|agent| {
            Some((
                format!("{}/{}", agent.tenant, agent.name),
                agent.owner.strip_prefix("operator:")?,
            ))
        });
        let owners: HashMap<String, &str> = owners.collect();
        for question in &mut self.questions {
            if let Some(owner) = question.owned_agent().and_then(|agent| owners.get(agent)) {
                question.resource_owner = Some((*owner).to_owned());
            }
        }
    }
}

/// The request of a recorded decision, without its time.
fn question(event: &AuditLine) -> Option<AccessQuestion> {
    event
        .event_type
        .as_ref()
        .filter(|kind| kind.starts_with("authorization."))?;
    let action = event.action.as_ref()?;
    Some(AccessQuestion {
        // No policy applies to the local socket.
        principal: event
            .actor
            .clone()
            .filter(|actor| !actor.starts_with("local:"))?,
        action: action.trim_start_matches("message.").to_owned(),
        resource: event.resource.clone()?,
        address: event.address.clone(),
        ..AccessQuestion::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn question_about_an_entity_depends_on_its_agent() {
        for party in ["acme/chat", "agent:acme/chat/a", "acme/chat/urn:a_b/*"] {
            assert_eq!(agent_of(party), Some("acme/chat"));
        }
        for party in ["acme/*", "secret:acme/key", "acme/msg_1", "node"] {
            assert_eq!(agent_of(party), None);
        }
    }

    #[test]
    fn recording_has_each_request_once_with_its_count_and_last_time() {
        let event = |kind: &str, actor: &str, action: &str, time: &str| AuditLine {
            event_type: Some(kind.to_owned()),
            actor: Some(actor.to_owned()),
            action: Some(action.to_owned()),
            resource: Some("acme/two".to_owned()),
            timestamp: Some(time.to_owned()),
            sequence: time.parse().unwrap(),
            ..AuditLine::default()
        };
        let events = [
            event("authorization.allow", "operator:ada", "stop", "1"),
            event("authorization.deny", "operator:ada", "stop", "2"),
            event("agent.stopped", "operator:ada", "stop", "3"),
            event("authorization.allow", "local:0", "read", "4"),
            event("authorization.deny", "acme/one", "message.send", "5"),
        ];
        let flow = |sender: &str| Flow {
            sender: sender.to_owned(),
            receiver: "acme/two".to_owned(),
            messages: 7,
            ..Flow::default()
        };
        let recording = Recording::of(
            &[&events[..], &events[..1]].concat(),
            &[flow("acme/one"), flow("operator:ada")],
        );
        let asked = recording.questions.iter();
        let asked = Vec::from_iter(asked.map(|one| {
            (
                &*one.principal,
                &*one.action,
                one.time.as_deref(),
                one.owned_agent(),
            )
        }));
        assert_eq!(
            asked,
            [
                ("acme/one", "send", Some("5"), None),
                ("operator:ada", "stop", Some("2"), Some("acme/two"))
            ]
        );
        assert_eq!(recording.counts, [7, 2]);
    }
}
