//! The calls of a program for the message that it has: `post` and `part`.
//!
//! A call belongs to one attempt. When that has ended, the message is *withdrawn*: the program's calls fail, and its `done` or `fail`
//! has no effect. So a handler that catches such an error cannot make it the result. The next attempt replays the journal.

use std::time::Duration;

use caxton_capabilities::MessageId;

use super::{Handler, Handling, Open, ProgramId, Switchboard};
use crate::protocol::{Attempt, Event, Request, WITHDRAWN, line};

pub(super) const DISCONNECTED: &str =
    "the connection was lost or the agent has moved, so the message is delivered again";

impl Switchboard {
    /// Makes a call for the message of `owner`. Its answers go to `program`.
    pub(in crate::device) fn call(
        &mut self,
        program: ProgramId,
        owner: ProgramId,
        mut request: Request,
        now: Duration,
    ) {
        let (Request::Post { r#ref, attempt, .. } | Request::Part { r#ref, attempt, .. }) =
            &mut request
        else {
            return;
        };
        let r#ref = std::mem::replace(r#ref, self.last_ref + 1);
        let mut all = self.handled.iter_mut();
        *attempt = match all.find(|(_, handling)| handling.program() == Some(owner)) {
            Some((id, Handling::By(handler))) => {
                handler.has_called = true;
                Some(Attempt {
                    id: *id,
                    number: handler.number,
                })
            }
            Some((_, Handling::Withdrawn(_, reason))) => {
                let error = Event::error(Some(r#ref), WITHDRAWN, reason);
                return self.tell(program, &error);
            }
            Some((_, Handling::Done(..))) | None => None,
        };
        let attempt = *attempt;
        self.enqueue(Open {
            attempt,
            // The node ends it, also if it waits for an approval.
            deadline: Some(Duration::MAX),
            ..Open::new(program, r#ref, &request, now)
        });
        if self.line_bytes_max.is_none() {
            self.withdraw_called(|_, handler| handler.is_durable, DISCONNECTED);
        }
    }

    pub(super) fn resume(&mut self, program: ProgramId, own: u64) {
        let mut all = self.open.iter();
        if let Some((&r#ref, _)) =
            all.find(|(_, open)| (open.program, open.r#ref) == (program, own))
        {
            self.send(line(&Request::Resume { r#ref }));
        }
    }

    /// Withdraws the chosen messages if their programs have made calls.
    pub(super) fn withdraw_called(
        &mut self,
        is_chosen: impl Fn(MessageId, &Handler) -> bool,
        reason: &str,
    ) {
        let chosen = self
            .handled
            .iter()
            .filter_map(|(id, handling)| match handling {
                Handling::By(handler) if handler.has_called && is_chosen(*id, handler) => {
                    Some(Attempt {
                        id: *id,
                        number: handler.number,
                    })
                }
                _ => None,
            });
        for attempt in chosen.collect::<Vec<_>>() {
            self.withdraw(attempt, reason);
        }
    }

    pub(super) fn withdraw(&mut self, attempt: Attempt, reason: &str) {
        let own = self.handled.iter_mut().find(|(id, handling)| {
            *id == attempt.id
                && matches!(handling, Handling::By(handler) if handler.number == attempt.number)
        });
        let Some((program, handling)) =
            own.and_then(|(_, handling)| Some((handling.program()?, handling)))
        else {
            return;
        };
        *handling = Handling::Withdrawn(program, reason.to_owned());
        self.tell(
            program,
            &Event::Withdrawn {
                attempt,
                reason: reason.to_owned(),
            },
        );
        let is_own = |_: &u64, open: &mut Open| open.attempt == Some(attempt);
        let mut calls: Vec<_> = self.open.extract_if(.., is_own).collect();
        calls.extend(self.waiting.extract_if(.., is_own));
        for (_, open) in calls {
            self.tell(
                open.program,
                &Event::error(Some(open.r#ref), WITHDRAWN, reason),
            );
        }
    }
}
