//! The timers and subscriptions that a reaction changes. They are checked here, and committed with the reaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use caxton_actors::{
    envelope::{Envelope, is_content_type, is_label},
    gateway::AgentPort,
    ports::LedgerError,
    timers::{DUE_MS_MAX, Due, NewTimer, StoredTimers, TIMER_NAME_BYTES_MAX, TimerChanges},
};
use caxton_capabilities::{Topic, triggers::TOPICS_MAX};
use caxton_sandbox::{self as sandbox, AgentError, Timer};

use crate::messages::invalid;

/// The changes of the running reaction.
#[derive(Default)]
pub(crate) struct TriggerChanges {
    pub(crate) timers: TimerChanges,
    /// How they change the number of timers.
    added: i64,
    pub(crate) subscriptions: BTreeMap<Topic, bool>,
}

/// The committed timers, as one reaction sees them: without the one that it handles.
#[derive(Clone, Copy)]
pub(crate) struct Timers<'a> {
    pub(crate) stored: StoredTimers<'a>,
    pub(crate) handled: Option<&'a Envelope>,
    pub(crate) now_ms: u64,
}

impl Timers<'_> {
    fn contains(&self, name: &str) -> Result<bool, LedgerError> {
        self.stored
            .contains(name, self.handled.map(|message| message.id))
    }

    /// The name of the timer that is being handled, if it is still stored.
    fn ending(&self) -> Result<Option<&str>, LedgerError> {
        let Some(name) = self.handled.and_then(Envelope::timer) else {
            return Ok(None);
        };
        Ok((self.stored.contains(name, None)? && !self.contains(name)?).then_some(name))
    }
}

/// The outer error is a failure of the node.
type Checked<T> = Result<Result<T, AgentError>, LedgerError>;

impl TriggerChanges {
    fn contains(&self, timers: Timers<'_>, name: &str) -> Result<bool, LedgerError> {
        match self.timers.get(name) {
            Some(changed) => Ok(changed.is_some()),
            None => timers.contains(name),
        }
    }

    pub(crate) fn set(
        &mut self,
        timers: Timers<'_>,
        new: sandbox::NewTimer,
        most: u64,
    ) -> Checked<()> {
        let (due, due_ms) = match new.due {
            sandbox::Due::AfterMs(ms) => (Due::After(ms), timers.now_ms.saturating_add(ms)),
            sandbox::Due::AtMs(ms) => (Due::At(ms), ms),
        };
        if !is_name(&new.name) {
            let text = format!(
                "the name of a timer has 1 to {TIMER_NAME_BYTES_MAX} bytes without control characters"
            );
            return Ok(Err(invalid(&text)));
        }
        if !is_content_type(&new.content_type) {
            return Ok(Err(invalid("content-type: expected `type/subtype`")));
        }
        if due_ms > DUE_MS_MAX {
            return Ok(Err(invalid(
                "a timer must be due before 30 December 9999, 22:00 UTC",
            )));
        }
        if !self.contains(timers, &new.name)? {
            let stored = timers
                .stored
                .count()?
                .saturating_sub(timers.ending()?.is_some().into());
            if stored.saturating_add_signed(self.added) >= most {
                return Ok(Err(AgentError::Quota(format!(
                    "limit `timers` reached: {most}"
                ))));
            }
            self.added += 1;
        }
        let (content_type, content) = (new.content_type.into(), new.content.into());
        self.timers.insert(
            new.name,
            Some(NewTimer {
                due,
                content_type,
                content,
            }),
        );
        Ok(Ok(()))
    }

    pub(crate) fn cancel(&mut self, timers: Timers<'_>, name: &str) -> Result<bool, LedgerError> {
        let exists = is_name(name) && self.contains(timers, name)?;
        if exists {
            self.added -= 1;
            self.timers.insert(name.to_owned(), None);
        }
        Ok(exists)
    }

    pub(crate) fn list(
        &self,
        timers: Timers<'_>,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Timer>, LedgerError> {
        let start = (after.filter(|after| *after >= prefix))
            .map_or(Bound::Included(prefix), Bound::Excluded);
        let changed = self.timers.range::<str, _>((start, Bound::Unbounded));
        let set =
            (changed.take_while(|(name, _)| name.starts_with(prefix))).filter_map(|(name, new)| {
                let due_ms = match new.as_ref()?.due {
                    Due::After(ms) => timers.now_ms.saturating_add(ms),
                    Due::At(ms) => ms,
                };
                Some((name.clone(), due_ms))
            });
        let mut found: BTreeMap<String, u64> = set.take(limit).collect();
        let (ending, mut cursor, mut kept) = (timers.ending()?, after.map(str::to_owned), 0);
        while kept < limit {
            let page =
                timers
                    .stored
                    .list(prefix, cursor.as_deref(), limit.max(64), timers.now_ms)?;
            let Some((last, _)) = page.last() else { break };
            cursor = Some(last.clone());
            for (name, due_ms) in page {
                if !self.timers.contains_key(&name) && ending != Some(&name) {
                    found.insert(name, due_ms);
                    kept += 1;
                }
            }
        }
        let found = found.into_iter().take(limit);
        Ok(found.map(|(name, due_ms)| Timer { name, due_ms }).collect())
    }

    pub(crate) fn subscribe(
        &mut self,
        port: &AgentPort,
        topic: Topic,
        is_subscribed: bool,
    ) -> Result<(), AgentError> {
        let (version, committed) = (port.version(), port.subscribed());
        let none = BTreeSet::new();
        let declared = if port.address.entity.is_some() {
            &none
        } else {
            &version.triggers.topics
        };
        if declared.contains(&topic) {
            let fixed = || {
                invalid(&format!(
                    "topic `{topic}` belongs to the deployment: remove it there"
                ))
            };
            return is_subscribed.then_some(()).ok_or_else(fixed);
        }
        // Only differences are kept, so their number is bounded.
        if committed.contains(&topic) == is_subscribed && !self.subscriptions.contains_key(&topic) {
            return Ok(());
        }
        let added = self
            .subscriptions
            .values()
            .filter(|is_added| **is_added)
            .count();
        let count = declared.union(&committed).count() + 2 * added - self.subscriptions.len();
        if is_subscribed && self.subscriptions.get(&topic) != Some(&true) && count >= TOPICS_MAX {
            return Err(AgentError::Quota(format!(
                "an agent can subscribe to at most {TOPICS_MAX} topics"
            )));
        }
        if is_subscribed && !port.reserve_subscription(&topic) {
            return Err(AgentError::Quota("the entities of this agent have too many subscriptions: subscribe the agent, and send to them".to_owned()));
        }
        if committed.contains(&topic) == is_subscribed {
            self.subscriptions.remove(&topic);
        } else {
            self.subscriptions.insert(topic, is_subscribed);
        }
        Ok(())
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= TIMER_NAME_BYTES_MAX && is_label(name)
}
