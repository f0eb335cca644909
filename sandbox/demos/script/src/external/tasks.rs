//! The commands that start tasks and wait for them.

use std::time::Duration;

use caxton_sdk::tasks::{self, Awaitable, Promise, Task, TextStream};
use caxton_sdk::{CallError, Completion, Context, Error, Message, Response, ToolResult};

use super::{
    ExternalCommands, Failure, Lines, completion_lines, error_line, read_prompt, read_tool_call,
    result_line,
};
use crate::commands::Arguments;

#[derive(Default)]
pub(super) struct OpenTasks<'a> {
    /// The tasks of `start`, with their numbers.
    started: Vec<(u64, Started<'a>)>,
    starts: u64,
    /// The promises that only `promise-url` has started, with their names.
    unawaited: Vec<(String, Promise<'a>)>,
}

enum Started<'a> {
    Ask(Task<'a, Message>),
    Fetch(Task<'a, Response>),
    Model(Task<'a, Completion>),
    ModelStream(TextStream<'a>),
    Tool(Task<'a, ToolResult>),
    Nap(Task<'a, ()>),
    Promise(String, Promise<'a>),
}

impl<'a> Started<'a> {
    fn awaitable(&self) -> &dyn Awaitable<'a> {
        match self {
            Self::Ask(task) => task,
            Self::Fetch(task) => task,
            Self::Model(task) => task,
            Self::ModelStream(stream) => stream,
            Self::Tool(task) => task,
            Self::Nap(task) => task,
            Self::Promise(_, promise) => promise,
        }
    }

    fn wait(self, ctx: &Context) -> Result<Lines, CallError> {
        Ok(match self {
            Self::Ask(task) => vec![task.wait()?.text().into_owned()],
            Self::Fetch(task) => vec![result_line(&task.wait())],
            Self::Model(task) => completion_lines(&task.wait()?),
            Self::ModelStream(mut stream) => {
                for text in &mut stream {
                    ctx.send_part(text?)?;
                }
                completion_lines(&stream.completion()?)
            }
            Self::Tool(task) => vec![task.wait()?.json().to_owned()],
            Self::Nap(task) => task.wait().map(|()| vec!["ok".to_owned()])?,
            Self::Promise(_, promise) => vec![String::from_utf8_lossy(&promise.wait()?).into()],
        })
    }
}

impl<'a> ExternalCommands<'a> {
    fn start_command(&mut self, mut args: Arguments<'_>) -> Result<Started<'a>, Error> {
        let tasks = self.ctx.tasks();
        Ok(match args.command {
            "ask" | "ask-once" | "ask-within" => Started::Ask(tasks.ask_with(args.request()?)),
            "fetch" => Started::Fetch(tasks.fetch(self.read_request(args)?)),
            "model" => Started::Model(tasks.complete(&read_prompt(args)?)),
            "model-stream" => Started::ModelStream(tasks.stream(&read_prompt(args)?)),
            "tool" => {
                let (name, json) = read_tool_call(args)?;
                Started::Tool(tasks.call_tool(name, json))
            }
            "nap" => Started::Nap(tasks.sleep(Duration::from_millis(args.number()?))),
            "promise" => {
                let name = args.word()?;
                Started::Promise(name.to_owned(), self.take_promise(name))
            }
            other => return Err(Error::Invalid(format!("command `{other}` is not a task"))),
        })
    }

    /// Starts a promise, unless `promise-url` has.
    fn take_promise(&mut self, name: &str) -> Promise<'a> {
        let unawaited = &mut self.tasks.unawaited;
        match unawaited.iter().position(|(known, _)| known == name) {
            Some(position) => unawaited.remove(position).1,
            None => self.ctx.tasks().promise(name),
        }
    }

    pub(super) fn start_and_wait(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        Ok(self.start_command(args)?.wait(self.ctx)?)
    }

    pub(super) fn promise_url(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let name = args.word()?;
        for (_, task) in &self.tasks.started {
            if let Started::Promise(known, promise) = task
                && known == name
            {
                return Ok(vec![promise.url()?]);
            }
        }
        let promise = self.take_promise(name);
        let url = promise.url()?;
        self.tasks.unawaited.push((name.to_owned(), promise));
        Ok(vec![url])
    }

    pub(super) fn start(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let task = self.start_command(args.nested()?)?;
        self.tasks.starts += 1;
        self.tasks.started.push((self.tasks.starts, task));
        Ok(vec![])
    }

    pub(super) fn any(&mut self, _: Arguments<'_>) -> Result<Lines, Failure> {
        let started = &mut self.tasks.started;
        let open: Vec<_> = started.iter().map(|(_, task)| task.awaitable()).collect();
        // A failed task is removed too, so that its error is output only once.
        let position = tasks::first(&open)
            .or_else(|error| open.iter().position(|task| task.is_ready()).ok_or(error))?;
        Ok(started.remove(position).1.wait(self.ctx)?)
    }

    pub(super) fn all(&mut self, _: Arguments<'_>) -> Result<Lines, Failure> {
        let mut lines = Lines::new();
        for (_, task) in self.tasks.started.drain(..) {
            let result = task.wait(self.ctx);
            lines.extend(result.unwrap_or_else(|error| vec![error_line(&error)]));
        }
        Ok(lines)
    }

    pub(super) fn drop_task(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let dropped = args.number()?;
        if !(1..=self.tasks.starts).contains(&dropped) {
            return Err(Error::Invalid(format!("unknown task {dropped}")).into());
        }
        self.tasks.started.retain(|(number, _)| *number != dropped);
        Ok(vec![])
    }
}
