//! Audit events for completed actions, in addition to the event for the policy decision.
//!
//! The decision is on disk before the action starts: an action that cannot be audited is refused, except in an
//! emergency. If the event for the completed action cannot be written, it waits in memory and nothing is undone.

use caxton_audit::{Ending, EventType};
use caxton_control::{
    access::{
        document::{Access, ChangeError},
        service::{Author, ChangeAccessError, Changed},
    },
    cluster::ca::Propagation,
};

use super::{
    access::operator, extract::Caller, permit::Permitted, problem::Answer, request_events,
};

/// The audit event for a change: its type and details.
#[derive(Clone, Debug)]
pub(super) struct ActionEvent<'a> {
    pub(super) kind: EventType,
    pub(super) words: &'a str,
    /// Whether new policies may lock out operators.
    pub(super) force: bool,
}

impl From<EventType> for ActionEvent<'_> {
    fn from(kind: EventType) -> Self {
        Self {
            kind,
            words: "",
            force: false,
        }
    }
}

impl Permitted<'_> {
    /// Changes the access document by
    /// [`AccessService::change`](caxton_control::access::service::AccessService::change), and records the change in
    /// the audit log. Changes without effect are not recorded.
    ///
    /// # Errors
    /// See [`ChangeAccessError`].
    ///
    /// # Cancel safety
    /// A dropped call may have made the change without recording it; the permission for it was recorded before.
    pub(super) async fn change<T>(
        &self,
        caller: &Caller,
        event: impl Into<ActionEvent<'_>>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Answer<(T, Propagation)> {
        let (by, ActionEvent { kind, words, force }) = (operator(self)?, event.into());
        let author = Author {
            operator: &by,
            force,
        };
        let done = self.access.change(author, change).await;
        let epoch = match &done {
            Ok(changed) => changed.epoch,
            // The change was made, but this node does not apply it yet.
            Err(ChangeAccessError::Late) => Some(self.access.in_force().access.epoch),
            Err(_) => None,
        };
        if let Some(epoch) = epoch {
            let between = if words.is_empty() { "" } else { ", " };
            let words = format!("{words}{between}epoch {epoch}");
            self.record_event(caller, kind, &words).await;
        }
        let Changed {
            answer, reached, ..
        } = done?;
        Ok((answer, reached))
    }

    /// Records a completed action in the audit log.
    pub(super) async fn record_event(&self, caller: &Caller, kind: EventType, words: &str) {
        let (name, now) = (&self.about.name, self.environment.now());
        let event = request_events::completed(caller, self.requested(), kind, name, now);
        let event = event.ended(Ending::Success, words);
        self.audit.record_or_queue(event).await;
    }
}
