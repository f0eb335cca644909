//! The subscriptions of the agent and its entities.

use std::collections::BTreeSet;

use super::limits::{check_topic, within};
use super::{Node, State};
use crate::Error;

/// Subscriptions that a program makes, as on a node.
const TOPICS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Topics {
    of_deployment: BTreeSet<String>,
    of_program: BTreeSet<String>,
    /// `of_program` at the start of the reaction.
    before: BTreeSet<String>,
}

impl Node {
    /// Subscribes the agent as `topics` in `caxton.toml` does. The agent cannot unsubscribe.
    ///
    /// # Panics
    /// If the name is malformed.
    pub fn declare_topic(&self, topic: &str) {
        check_topic(topic).expect("a deployment has only well-formed topics");
        let topics = &mut self.state.borrow_mut().topics;
        topics.of_deployment.insert(topic.to_owned());
    }

    /// The agent's topics with those of the deployment, sorted.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<String> {
        let topics = &self.state.borrow().topics;
        let all = topics.of_deployment.union(&topics.of_program);
        all.cloned().collect()
    }

    /// The topics of an entity, sorted. Those of the deployment belong only to the agent itself.
    #[must_use]
    pub fn entity_subscriptions(&self, id: &str) -> Vec<String> {
        let state = self.state.borrow();
        let topics = state.entity_topics.get(id).into_iter();
        topics.flat_map(|own| &own.of_program).cloned().collect()
    }
}

impl State {
    /// The subscriptions of the running reaction: those of its entity, or of the agent itself.
    pub(super) fn own_topics(&mut self) -> &mut Topics {
        match &self.entities.current {
            Some(id) => self.entity_topics.entry(id.clone()).or_default(),
            None => &mut self.topics,
        }
    }
}

impl Topics {
    pub(super) fn begin(&mut self) {
        self.before.clone_from(&self.of_program);
    }

    pub(super) fn roll_back(&mut self) {
        self.of_program.clone_from(&self.before);
    }

    pub(super) fn subscribe(&mut self, topic: &str) -> Result<(), Error> {
        check_topic(topic)?;
        if !self.of_deployment.contains(topic) && !self.of_program.contains(topic) {
            within("topics", self.of_program.len() + 1, TOPICS_MAX)?;
            self.of_program.insert(topic.to_owned());
        }
        Ok(())
    }

    pub(super) fn unsubscribe(&mut self, topic: &str) -> Result<(), Error> {
        check_topic(topic)?;
        if self.of_deployment.contains(topic) {
            let text = format!("topic `{topic}` is a subscription of the deployment");
            return Err(Error::Invalid(text));
        }
        self.of_program.remove(topic);
        Ok(())
    }
}
