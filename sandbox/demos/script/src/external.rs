//! The commands that reach outside the node: HTTP, secrets, models and tools. Their errors are output, so that the script
//! continues.

use std::time::Duration;

use caxton_sdk::{CallError, Completion, Context, Error, Prompt, PromptOptions, Request, Response};

use crate::commands::Arguments;
use crate::{memory, wasi};

mod tasks;

/// Bytes of a body in the output.
const SHOWN_BYTES_MAX: usize = 4_096;

type Lines = Vec<String>;
type Command<'a> = fn(&mut ExternalCommands<'a>, Arguments<'_>) -> Result<Lines, Failure>;

/// Runs these commands for one message.
pub(crate) struct ExternalCommands<'a> {
    ctx: &'a Context,
    /// The settings of the next request.
    pending: Settings,
    tasks: tasks::OpenTasks<'a>,
}

#[derive(Default)]
struct Settings {
    headers: Vec<(String, String)>,
    timeout: Option<Duration>,
    keeps_redirects: bool,
}

enum Failure {
    /// The line is malformed, which fails the reaction.
    Script(Error),
    /// The node answered with an error, which is the output.
    Call(CallError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Script(error)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl<'a> ExternalCommands<'a> {
    pub(crate) fn new(ctx: &'a Context) -> Self {
        Self {
            ctx,
            pending: Settings::default(),
            tasks: tasks::OpenTasks::default(),
        }
    }

    /// Runs a command and returns its output. `None` if it is not one of this file.
    pub(crate) fn execute(&mut self, args: &Arguments<'_>) -> Option<Result<Lines, Error>> {
        let command = args.command;
        let run = Self::find(command)?;
        let rest = self.insert_placeholders(args.rest);
        let result = rest.and_then(|rest| {
            let rest = &rest;
            run(self, Arguments { command, rest })
        });
        // A request uses up the settings, also if it was not made.
        let made = if command == "start" {
            args.rest.trim_start()
        } else {
            command
        };
        if made.starts_with("fetch") || made.starts_with("wasi") {
            self.pending = Settings::default();
        }
        Some(match result {
            Ok(lines) => Ok(lines),
            Err(Failure::Call(error)) => Ok(vec![error_line(&error)]),
            Err(Failure::Script(error)) => Err(error),
        })
    }

    fn find(command: &str) -> Option<Command<'a>> {
        Some(match command {
            "header" => Self::header,
            "timeout" => Self::timeout,
            "no-redirects" => Self::no_redirects,
            "fetch" => Self::fetch,
            "fetch-headers" => Self::fetch_headers,
            "fetch-times" => Self::fetch_times,
            "wasi" => Self::wasi,
            "wasi-all" => Self::wasi_all,
            "placeholder" => Self::placeholder,
            "secret" => Self::secret,
            "log" => Self::log,
            "log-secret" => Self::log_secret,
            "model" => Self::model,
            "model-stream" => Self::model_stream,
            "model-options" => Self::model_options,
            "embed" => Self::embed,
            "tools" => Self::tools,
            "tool" => Self::tool,
            "part-now" => Self::part_now,
            "scan-memory" => Self::scan_memory,
            "nap" | "promise" => Self::start_and_wait,
            "promise-url" => Self::promise_url,
            "start" => Self::start,
            "any" => Self::any,
            "all" => Self::all,
            "drop" => Self::drop_task,
            _ => return None,
        })
    }

    /// Replaces each `{{NAME}}`. Other braces stay, such as those of JSON.
    fn insert_placeholders(&self, mut text: &str) -> Result<String, Failure> {
        let is_name = |name: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            !name.is_empty() && name.chars().all(is_allowed)
        };
        let mut replaced = String::new();
        while let Some((before, behind)) = text.split_once("}}") {
            match before.rsplit_once("{{").filter(|(_, name)| is_name(name)) {
                Some((before, name)) => replaced.extend([before, &self.placeholder_of(name)?]),
                None => replaced.extend([before, "}}"]),
            }
            text = behind;
        }
        Ok(replaced + text)
    }

    fn placeholder_of(&self, name: &str) -> Result<String, CallError> {
        Ok(self.ctx.secret_placeholder(name)?)
    }

    fn value_of(&self, name: &str) -> Result<String, CallError> {
        Ok(String::from_utf8_lossy(&self.ctx.secret(name)?).into_owned())
    }

    fn request(&self, method: &str, url: &str) -> Request {
        let mut request = Request::new(method, url).follow_redirects(!self.pending.keeps_redirects);
        request.headers.clone_from(&self.pending.headers);
        match self.pending.timeout {
            Some(timeout) => request.timeout(timeout),
            None => request,
        }
    }

    /// `METHOD URL [BODY]`.
    fn read_request(&self, mut args: Arguments<'_>) -> Result<Request, Error> {
        Ok(self.request(args.word()?, args.word()?).body(args.text()))
    }

    fn header(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let header = (args.word()?.to_owned(), args.text());
        self.pending.headers.push(header);
        Ok(vec![])
    }

    fn timeout(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        self.pending.timeout = Some(Duration::from_millis(args.number()?));
        Ok(vec![])
    }

    fn no_redirects(&mut self, _: Arguments<'_>) -> Result<Lines, Failure> {
        self.pending.keeps_redirects = true;
        Ok(vec![])
    }

    fn fetch(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let result = self.ctx.fetch(self.read_request(args)?);
        Ok(vec![result_line(&result)])
    }

    fn fetch_headers(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let response = self.ctx.fetch(self.read_request(args)?)?;
        let mut lines = vec![response.status.to_string()];
        let headers = response.headers.iter();
        lines.extend(headers.map(|(name, value)| format!("{name}: {value}")));
        Ok(lines)
    }

    fn fetch_times(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let (count, request) = (args.number()?, self.read_request(args)?);
        let mut last = None;
        for _ in 0..count {
            last = Some(self.ctx.fetch(request.clone()));
        }
        Ok(last.iter().map(result_line).collect())
    }

    fn wasi(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let results = wasi::fetch_all(&[self.read_request(args)?]);
        Ok(results.iter().map(result_line).collect())
    }

    fn wasi_all(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let mut requests = vec![self.request("GET", args.word()?)];
        let more = args.rest.split_whitespace();
        requests.extend(more.map(|url| self.request("GET", url)));
        Ok(wasi::fetch_all(&requests).iter().map(result_line).collect())
    }

    fn placeholder(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        Ok(vec![self.placeholder_of(args.word()?)?])
    }

    fn secret(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        Ok(vec![self.value_of(args.word()?)?])
    }

    fn log(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        self.ctx.info(&args.text());
        Ok(vec![])
    }

    fn log_secret(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        self.ctx.info(&self.value_of(args.word()?)?);
        Ok(vec![])
    }

    fn model(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        Ok(completion_lines(&self.ctx.complete(&read_prompt(args)?)?))
    }

    fn model_stream(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let mut stream = self.ctx.stream(&read_prompt(args)?)?;
        for text in &mut stream {
            self.ctx.send_part(text?).map_err(CallError::from)?;
        }
        Ok(completion_lines(&stream.completion()?))
    }

    fn model_options(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let (choice, image) = (args.word()?, args.word()?);
        let options = PromptOptions::default().tool_choice(choice).image(0, image);
        self.ctx.with_options(&options.schema(args.rest.trim()));
        Ok(vec![])
    }

    fn embed(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let model = args.word()?;
        let texts: Vec<_> = args.rest.split_whitespace().map(str::to_owned).collect();
        let vectors = self.ctx.embed(model, &texts, None)?;
        // Thousandths, because the code that prints a float is large.
        #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
        let numbers =
            |vector: &Vec<f32>| Vec::from_iter(vector.iter().map(|one| (one * 1e3) as i32));
        Ok(vectors
            .iter()
            .map(|one| format!("{:?}", numbers(one)))
            .collect())
    }

    fn tools(&mut self, _: Arguments<'_>) -> Result<Lines, Failure> {
        let tools = self.ctx.tools().map_err(CallError::from)?.into_iter();
        let lines = tools.map(|tool| format!("{}: {}", tool.name, tool.description));
        Ok(lines.collect())
    }

    fn tool(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        let (name, json) = read_tool_call(args)?;
        let result = self.ctx.call_tool(name, json);
        Ok(vec![result.map_err(CallError::from)?])
    }

    fn part_now(&mut self, args: Arguments<'_>) -> Result<Lines, Failure> {
        self.ctx.send_part(args.text()).map_err(CallError::from)?;
        Ok(vec![])
    }

    fn scan_memory(&mut self, mut args: Arguments<'_>) -> Result<Lines, Failure> {
        let is_found = memory::contains(&memory::parse_hex(args.word()?)?)?;
        Ok(vec![if is_found { "found" } else { "absent" }.to_owned()])
    }
}

/// `MODEL TEXT`.
fn read_prompt(mut args: Arguments<'_>) -> Result<Prompt, Error> {
    Ok(Prompt::new(args.word()?).user(args.text()))
}

/// `NAME [JSON]`.
fn read_tool_call<'a>(mut args: Arguments<'a>) -> Result<(&'a str, &'a str), Error> {
    let name = args.word()?;
    // Verbatim, because JSON has its own escapes.
    let json = Some(args.rest.trim()).filter(|json| !json.is_empty());
    Ok((name, json.unwrap_or("{}")))
}

fn error_line(error: &CallError) -> String {
    if error.is_cancelled() && error.kind == "failed" {
        // The error of a blocking tool has this kind in its reason.
        return format!("error {}", error.reason);
    }
    format!("error {error}")
}

fn result_line(result: &Result<Response, CallError>) -> String {
    let Response { status, body, .. } = match result {
        Ok(response) => response,
        Err(error) => return error_line(error),
    };
    let shown = String::from_utf8_lossy(body.get(..SHOWN_BYTES_MAX).unwrap_or(body));
    if body.len() > SHOWN_BYTES_MAX {
        return format!("{status} {shown} … {} bytes", body.len());
    }
    format!("{status} {shown}")
}

fn completion_lines(completion: &Completion) -> Lines {
    let mut lines = vec![format!(
        "{} ({}, {}+{} tokens)",
        completion.text, completion.stop_reason, completion.input_tokens, completion.output_tokens
    )];
    let calls = completion.tool_calls.iter();
    lines.extend(calls.map(|call| format!("call {} {}", call.name, call.arguments)));
    lines
}
