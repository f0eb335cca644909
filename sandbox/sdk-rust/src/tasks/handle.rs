//! What tasks of all types share. A wait for several tasks receives an event of one, whose handle keeps it until it is read.

use std::cell::{Cell, RefCell};

use super::{Event, Work};
#[cfg(target_arch = "wasm32")]
use crate::External as _;
use crate::bindings::caxton::agent::calls;
use crate::{CallError, Context};

/// A task, promise or stream, for [`first`].
pub trait Awaitable<'a> {
    #[doc(hidden)]
    fn handle(&self) -> &Handle<'a>;

    /// Whether a wait has received its result, its error or its next piece, which can then be read without waiting.
    fn is_ready(&self) -> bool {
        let handle = self.handle();
        handle.id.get().is_none() || handle.unread.borrow().is_some()
    }
}

#[derive(Debug)]
pub struct Handle<'a> {
    pub(super) ctx: &'a Context,
    /// `None` once the task has ended on the node.
    id: Cell<Option<u32>>,
    unread: RefCell<Option<Event>>,
}

impl<'a> Handle<'a> {
    pub(super) fn start(ctx: &'a Context, work: Work) -> Self {
        let started = ctx.external().start_task(work);
        Self {
            ctx,
            id: Cell::new(started.as_ref().ok().copied()),
            unread: RefCell::new(started.err().map(Event::from)),
        }
    }

    /// Waits for the next event. After the last one it is `End`.
    pub(super) fn next_event(&self) -> Event {
        match first_ready(&[self]) {
            Ok(_) => self.unread.take().unwrap_or(Event::End),
            Err(error) => error.into(),
        }
    }

    pub(super) fn check_not_failed(&self) -> Result<(), CallError> {
        match &*self.unread.borrow() {
            Some(Event::Failed(error)) => Err(error.clone().into()),
            _ => Ok(()),
        }
    }

    fn receive(&self, event: Event) {
        if !matches!(event, Event::Head(_) | Event::Data(_) | Event::Text(_)) {
            self.id.set(None);
        }
        self.unread.replace(Some(event));
    }
}

impl<'a> Awaitable<'a> for Handle<'a> {
    fn handle(&self) -> &Self {
        self
    }
}

impl Drop for Handle<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id.get() {
            self.ctx.external().cancel_task(id);
        }
    }
}

/// Waits until one of the tasks has ended, or a stream has its head or a piece, and returns its position. Its
/// result can then be read without waiting. The others continue.
///
/// # Errors
/// The error of that task, also after a cancellation; [`Awaitable::is_ready`] finds the task. `invalid` unless there are
/// 1 to 256 tasks.
pub fn first(tasks: &[&dyn Awaitable<'_>]) -> Result<usize, CallError> {
    let position = first_ready(tasks)?;
    tasks[position].handle().check_not_failed()?;
    Ok(position)
}

/// As [`first`], but also returns the position of a task that has failed.
fn first_ready(tasks: &[&dyn Awaitable<'_>]) -> Result<usize, CallError> {
    let handles = || tasks.iter().map(|task| task.handle());
    if let Some(position) = handles().position(Handle::is_ready) {
        return Ok(position);
    }
    let no_task = || CallError::new("invalid", "a wait needs an open task");
    let ctx = handles().next().ok_or_else(no_task)?.ctx;
    let ids: Vec<u32> = handles().filter_map(|handle| handle.id.get()).collect();
    let (id, event) = ctx.external().wait_any(&ids)?;
    let found = handles()
        .enumerate()
        .find(|(_, handle)| handle.id.get() == Some(id));
    let (position, handle) = found.ok_or_else(no_task)?;
    handle.receive(event);
    Ok(position)
}

/// The error of a task that has this event instead of the expected one.
pub(super) fn error_of(event: Event) -> CallError {
    match event {
        Event::Failed(error) => error.into(),
        _ => CallError::new("invalid", "the task has an event of another kind"),
    }
}

impl From<CallError> for Event {
    fn from(CallError { kind, reason }: CallError) -> Self {
        Self::Failed(calls::CallError { kind, reason })
    }
}

impl From<calls::CallError> for CallError {
    fn from(calls::CallError { kind, reason }: calls::CallError) -> Self {
        Self { kind, reason }
    }
}
