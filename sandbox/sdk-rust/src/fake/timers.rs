//! The timers of the agent, which [`Node::advance`] delivers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::limits::{check_content_type, within};
use super::{Node, message};
use crate::{Agent, Delivery, Error, Message, Outgoing, Performative, Timer, labels};

/// A node's default limit.
const TIMERS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 100;
/// Timers that one call of the contract lists.
const PAGE_MAX: u32 = 1_000;
const DUE_MS_MAX: u64 = 253_402_207_200_000;

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// By entity, with `None` for the agent itself, and by name.
    by_entity: BTreeMap<Option<String>, BTreeMap<String, Pending>>,
    /// The entity of the running reaction.
    entity: Option<String>,
    /// The previous value for each change of the reaction.
    undo: Vec<(String, Option<Pending>)>,
    /// Timers that were ever set.
    count: u64,
    /// The receiver and the conversation of the message being handled.
    agent: String,
    conversation: String,
}

#[derive(Debug)]
struct Pending {
    due_ms: u64,
    message: Message,
}

impl Node {
    /// The timers that are set, sorted by name.
    #[must_use]
    pub fn timers(&self) -> Vec<Timer> {
        self.state.borrow().timers.list(&None).collect()
    }

    /// [`Node::timers`] of an entity.
    #[must_use]
    pub fn entity_timers(&self, id: &str) -> Vec<Timer> {
        self.state
            .borrow()
            .timers
            .list(&Some(id.to_owned()))
            .collect()
    }

    /// Moves the clock and delivers each timer at its time, also those of entities and those that these reactions set.
    /// Returns the messages of all reactions.
    ///
    /// # Errors
    /// The error of the first failed reaction. The clock stops at its timer, which [`Node::redeliver`] repeats.
    ///
    /// # Panics
    /// If timers keep setting timers without a delay, so that the clock cannot move.
    pub fn advance(
        &self,
        duration: Duration,
        agent: &mut impl Agent,
    ) -> Result<Vec<Outgoing>, Error> {
        let now_ms = || self.state.borrow().clock.now_ms;
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let end_ms = now_ms().saturating_add(ms);
        let (mut sent, mut simultaneous) = (Vec::new(), 0);
        loop {
            let Some(timer) = self.state.borrow_mut().timers.take_first(end_ms) else {
                break;
            };
            if timer.due_ms > now_ms() {
                self.set_now(timer.due_ms);
                simultaneous = 0;
            }
            simultaneous += 1;
            assert!(
                simultaneous <= 10 * TIMERS_MAX,
                "timers without a delay set each other without end"
            );
            sent.extend(self.deliver(agent, timer.message)?);
        }
        // A reaction may have slept beyond the end.
        self.set_now(end_ms.max(now_ms()));
        Ok(sent)
    }
}

impl Timers {
    pub(super) fn begin(&mut self, message: &Message) {
        self.undo.clear();
        self.entity = message.entity().map(str::to_owned);
        self.agent.clone_from(&message.receiver);
        self.conversation.clone_from(&message.conversation_id);
    }

    pub(super) fn roll_back(&mut self) {
        while let Some((name, previous)) = self.undo.pop() {
            match previous {
                Some(timer) => self.own().insert(name, timer),
                None => self.own().remove(&name),
            };
        }
    }

    pub(super) fn set(
        &mut self,
        name: &str,
        due_ms: u64,
        content_type: &str,
        content: &[u8],
    ) -> Result<(), Error> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            let text = "timer name: expected 1 to 100 bytes without control characters";
            return Err(Error::Invalid(text.to_owned()));
        }
        if due_ms > DUE_MS_MAX {
            let text = "a timer must be due before 30 December 9999, 22:00 UTC";
            return Err(Error::Invalid(text.to_owned()));
        }
        check_content_type(content_type)?;
        if !self.own().contains_key(name) {
            within("timers", self.own().len() + 1, TIMERS_MAX)?;
        }
        self.count += 1;
        let id = format!("msg_timer{}", self.count);
        let timer = Pending {
            due_ms,
            message: Message {
                sender: "node".to_owned(),
                receiver: self.agent.clone(),
                conversation_id: self.conversation.clone(),
                reply_with: Some([labels::TIMER, name].concat()),
                content_type: content_type.to_owned(),
                delivery: Delivery::AtLeastOnce,
                ..message(&id, Performative::Inform, content)
            },
        };
        let previous = self.own().insert(name.to_owned(), timer);
        self.undo.push((name.to_owned(), previous));
        Ok(())
    }

    pub(super) fn cancel(&mut self, name: &str) -> bool {
        let previous = self.own().remove(name);
        let existed = previous.is_some();
        self.undo.push((name.to_owned(), previous));
        existed
    }

    pub(super) fn page(&self, prefix: &str, start_after: Option<&str>, limit: u32) -> Vec<Timer> {
        let matching = self.list(&self.entity).filter(|Timer { name, .. }| {
            name.starts_with(prefix) && start_after.is_none_or(|start| name.as_str() > start)
        });
        matching.take(limit.min(PAGE_MAX) as usize).collect()
    }

    pub(super) fn cancel_all(&mut self) {
        self.by_entity.remove(&self.entity);
    }

    /// The timers of the running reaction, by name.
    fn own(&mut self) -> &mut BTreeMap<String, Pending> {
        self.by_entity.entry(self.entity.clone()).or_default()
    }

    fn list(&self, entity: &Option<String>) -> impl Iterator<Item = Timer> {
        let timers = self.by_entity.get(entity).into_iter().flatten();
        timers.map(|(name, timer)| Timer {
            name: name.clone(),
            due_ms: timer.due_ms,
        })
    }

    /// Removes the earliest timer, if it is due by this time; of several, the first by name.
    fn take_first(&mut self, end_ms: u64) -> Option<Pending> {
        let timers = self.by_entity.values().flatten();
        let due = timers.filter(|(_, timer)| timer.due_ms <= end_ms);
        let (name, timer) = due.min_by_key(|(name, timer)| (timer.due_ms, *name))?;
        let (name, entity) = (name.clone(), timer.message.entity().map(str::to_owned));
        self.by_entity.get_mut(&entity)?.remove(&name)
    }
}
