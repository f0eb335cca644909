//! Calls, sleeps and promises that a reaction starts, and awaits later, with the feature `tasks`.
//!
//! ```
//! # use std::time::Duration;
//! # use caxton_sdk::{Context, Error, Request, tasks};
//! # fn order(ctx: &Context) -> Result<(), Error> {
//! let stock = ctx.tasks().ask("stock", "reserve book");
//! let price = ctx.tasks().fetch("https://shop.example.com/price");
//! let (stock, price) = (stock.wait()?, price.wait()?);
//!
//! let paid = ctx.tasks().promise("paid");
//! ctx.fetch(Request::post("https://bank.example.com/invoices").body(paid.url()?))?;
//! let reminder = ctx.tasks().sleep(Duration::from_secs(86_400));
//! if tasks::first(&[&paid, &reminder])? == 1 {
//!     ctx.ask("mail", "remind")?;
//! }
//! let receipt = paid.wait()?;
//! # Ok(()) }
//! ```
//!
//! A task starts at once. If the node refuses it, its wait returns the error. Dropping a task cancels it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(target_arch = "wasm32")]
use crate::External as _;
pub use crate::host::external::tasks::{Event, Work};
use crate::{
    CallError, Completion, Context, Due, Message, Outgoing, Performative, Prompt, Request,
    Response, ToolResult, whole_ms,
};

mod handle;
mod streams;

pub use handle::{Awaitable, first};
use handle::{Handle, error_of};
pub use streams::{BodyStream, TextStream};

impl Context {
    /// Starts [tasks](crate::tasks).
    #[must_use]
    pub fn tasks(&self) -> Tasks<'_> {
        Tasks { ctx: self }
    }
}

/// Starts tasks. At most 256 are open at a time, and 16 of them call servers, models or tools.
#[derive(Debug, Clone, Copy)]
pub struct Tasks<'a> {
    ctx: &'a Context,
}

impl<'a> Tasks<'a> {
    /// Starts [`Context::ask`]. A durable request of a durable message needs a journal.
    pub fn ask(self, receiver: &str, content: impl Into<Vec<u8>>) -> Task<'a, Message> {
        self.ask_with(Outgoing::new(Performative::Request, receiver, content))
    }

    /// Starts [`Context::ask_with`].
    pub fn ask_with(self, request: Outgoing) -> Task<'a, Message> {
        self.start(Work::Ask(request), |event| match event {
            Event::Reply(reply) => Ok(reply),
            other => Err(error_of(other)),
        })
    }

    /// Starts [`Context::fetch`].
    pub fn fetch(self, request: impl Into<Request>) -> Task<'a, Response> {
        self.start(Work::Fetch(request.into()), |event| match event {
            Event::Response(response) => Ok(response),
            other => Err(error_of(other)),
        })
    }

    /// Starts a request whose body arrives in pieces. Its timeout applies to each.
    pub fn fetch_stream(self, request: impl Into<Request>) -> BodyStream<'a> {
        BodyStream::new(Handle::start(self.ctx, Work::FetchStream(request.into())))
    }

    /// Starts [`Context::complete`].
    pub fn complete(self, prompt: &Prompt) -> Task<'a, Completion> {
        self.start(Work::Complete(prompt.clone()), completion_of)
    }

    /// Starts [`Context::stream`].
    pub fn stream(self, prompt: &Prompt) -> TextStream<'a> {
        TextStream::new(Handle::start(
            self.ctx,
            Work::CompleteStream(prompt.clone()),
        ))
    }

    /// Starts [`Context::call_tool`].
    pub fn call_tool(self, name: &str, arguments: &str) -> Task<'a, ToolResult> {
        let work = Work::CallTool((name.to_owned(), arguments.to_owned()));
        self.start(work, |event| match event {
            Event::ToolResult(json) => Ok(json.into()),
            other => Err(error_of(other)),
        })
    }

    /// Ends this long from now. Only a run may sleep longer than the limit `wait`.
    pub fn sleep(self, duration: Duration) -> Task<'a, ()> {
        self.start(Work::Sleep(Due::AfterMs(whole_ms(duration))), end_of)
    }

    /// [`Tasks::sleep`] until a point in time.
    pub fn sleep_until(self, time: impl Into<SystemTime>) -> Task<'a, ()> {
        let since = time.into().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.start(Work::Sleep(Due::AtMs(whole_ms(since))), end_of)
    }

    /// Ends with the value of `caxton run resolve`, or of a `POST` to [`Promise::url`]. Only in a run, which has one
    /// promise for each name: 1 to 64 of `A-Z a-z 0-9 _ -`.
    pub fn promise(self, name: &str) -> Promise<'a> {
        let task = self.start(Work::Promise(name.to_owned()), |event| match event {
            Event::Resolved(value) => Ok(value),
            other => Err(error_of(other)),
        });
        let name = name.to_owned();
        Promise { task, name }
    }

    fn start<T>(self, work: Work, result_of: fn(Event) -> Result<T, CallError>) -> Task<'a, T> {
        let handle = Handle::start(self.ctx, work);
        Task { handle, result_of }
    }
}

fn completion_of(event: Event) -> Result<Completion, CallError> {
    match event {
        Event::Completion(completion) => Ok(completion),
        other => Err(error_of(other)),
    }
}

fn end_of(event: Event) -> Result<(), CallError> {
    match event {
        Event::End => Ok(()),
        other => Err(error_of(other)),
    }
}

/// A task that ends with a `T`.
#[derive(Debug)]
#[must_use = "dropping a task cancels it"]
pub struct Task<'a, T> {
    handle: Handle<'a>,
    result_of: fn(Event) -> Result<T, CallError>,
}

impl<T> Task<'_, T> {
    /// Waits for the result.
    ///
    /// # Errors
    /// Those of the blocking function, and see [`CallError::is_cancelled`].
    pub fn wait(self) -> Result<T, CallError> {
        (self.result_of)(self.handle.next_event())
    }

    /// Waits for the result. After the timeout it cancels the task, and returns `None`.
    ///
    /// # Errors
    /// Those of [`Task::wait`], also for the [`Tasks::sleep`] of the timeout.
    pub fn wait_within(self, timeout: Duration) -> Result<Option<T>, CallError> {
        let timeout = self.handle.ctx.tasks().sleep(timeout);
        match first(&[&self, &timeout])? {
            0 => self.wait().map(Some),
            _ => Ok(None),
        }
    }

    /// Ends the task. A request that has left may still have its effect.
    pub fn cancel(self) {}
}

impl<'a, T> Awaitable<'a> for Task<'a, T> {
    fn handle(&self) -> &Handle<'a> {
        &self.handle
    }
}

/// A task that ends with a value from outside the run.
#[derive(Debug)]
#[must_use = "dropping a task cancels it"]
pub struct Promise<'a> {
    task: Task<'a, Vec<u8>>,
    name: String,
}

impl Promise<'_> {
    /// The URL at which a `POST` resolves the promise. It needs no other credential, so keep it secret.
    ///
    /// # Errors
    /// The node has refused the promise.
    pub fn url(&self) -> Result<String, CallError> {
        self.task.handle.check_not_failed()?;
        self.task.handle.ctx.external().promise_url(&self.name)
    }

    /// Waits for the value.
    ///
    /// # Errors
    /// See [`Task::wait`].
    pub fn wait(self) -> Result<Vec<u8>, CallError> {
        self.task.wait()
    }

    /// Waits for the value; `None` after the timeout.
    ///
    /// # Errors
    /// See [`Task::wait_within`].
    pub fn wait_within(self, timeout: Duration) -> Result<Option<Vec<u8>>, CallError> {
        self.task.wait_within(timeout)
    }

    /// Ends the task.
    pub fn cancel(self) {}
}

impl<'a> Awaitable<'a> for Promise<'a> {
    fn handle(&self) -> &Handle<'a> {
        &self.task.handle
    }
}

/// For [`all`].
impl<'a> From<Promise<'a>> for Task<'a, Vec<u8>> {
    fn from(promise: Promise<'a>) -> Self {
        promise.task
    }
}

/// Waits for all tasks, and returns their results in the given order. Await tasks of different types one after the other.
///
/// # Errors
/// The earliest error. The other tasks are then cancelled.
pub fn all<'a, T>(tasks: impl IntoIterator<Item = Task<'a, T>>) -> Result<Vec<T>, CallError> {
    let tasks = Vec::from_iter(tasks);
    let mut open: Vec<&dyn Awaitable<'a>> = tasks.iter().map(|task| task as _).collect();
    while !open.is_empty() {
        open.remove(first(&open)?);
    }
    tasks.into_iter().map(Task::wait).collect()
}
