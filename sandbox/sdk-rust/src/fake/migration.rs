//! Runs a migration with the messages that a node sends during the trial of a new version.

use super::{Node, message};
use crate::{Agent, Context, Error, MIGRATE_CONTENT_TYPE, Message, Performative};

/// Ends the test of a migration whose cursor never reaches the end.
const STEPS_MAX: usize = 100_000;

impl Node {
    /// Runs all steps of [`Agent::migrate`] for keys of the format `from`, and returns their number. There are none if
    /// the agent declares that format. The keys of each entity are migrated after the agent's.
    ///
    /// # Errors
    /// The error of a step, or [`Error::Invalid`] if the agent declares a lower format. The keys are then unchanged. In
    /// a step, each call that changes something else than keys is [`Error::Denied`].
    pub fn migrate(&self, agent: &mut impl Agent, from: u32) -> Result<usize, Error> {
        let to = agent.state_format(&Context::with(self.clone()));
        if to < from {
            let text = format!("the program declares state format {to}, but the keys have {from}");
            return Err(Error::Invalid(text));
        }
        if to == from {
            return Ok(0);
        }
        let before = self.state.borrow().keys.clone();
        let entities_before = self.state.borrow().entities.keys.clone();
        self.state.borrow_mut().is_migrating = true;
        let formats = format!(r#"{{"from":{from},"to":{to}}}"#);
        let entities = entities_before.keys().map(|id| format!("acme/agent/{id}"));
        let receivers = std::iter::once("acme/agent".to_owned()).chain(entities);
        let steps: Result<usize, Error> = receivers
            .map(|receiver| self.run_steps(agent, &receiver, &formats))
            .sum();
        let state = &mut *self.state.borrow_mut();
        state.is_migrating = false;
        state.sent.clear();
        if steps.is_err() {
            state.keys = before;
            state.entities.keys = entities_before;
        }
        steps
    }

    fn run_steps(
        &self,
        agent: &mut impl Agent,
        receiver: &str,
        formats: &str,
    ) -> Result<usize, Error> {
        let mut content = formats.as_bytes().to_vec();
        for steps in 1..=STEPS_MAX {
            let id = self.state.borrow_mut().new_id();
            let step = Message {
                sender: "node".to_owned(),
                receiver: receiver.to_owned(),
                content_type: MIGRATE_CONTENT_TYPE.to_owned(),
                ..message(&id, Performative::Request, content)
            };
            let reply = self.deliver(agent, step)?.pop();
            match reply.filter(|reply| reply.content_type == MIGRATE_CONTENT_TYPE) {
                Some(reply) if reply.performative == Performative::Inform => return Ok(steps),
                Some(reply) if reply.performative == Performative::Agree => {
                    content = [formats.as_bytes(), b"\n", &reply.content].concat();
                }
                _ => return Err(Error::Failed("the program did not migrate".to_owned())),
            }
        }
        let text = format!("the migration did not end within {STEPS_MAX} steps");
        Err(Error::Failed(text))
    }
}
