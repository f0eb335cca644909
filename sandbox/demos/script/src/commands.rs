//! The commands of a script, one in each line.

use std::time::Duration;

use caxton_sdk::{Context, Delivery, Due, Error, Message, Outgoing, Performative};

use crate::external::ExternalCommands;

/// Runs the scripts of one message and collects their output.
pub(crate) struct Interpreter<'a> {
    message: &'a Message,
    ctx: &'a Context,
    external: ExternalCommands<'a>,
    output: Vec<String>,
    /// `KIND: REASON` of the first output that is an error.
    error: Option<String>,
    is_quiet: bool,
}

impl<'a> Interpreter<'a> {
    pub(crate) fn new(message: &'a Message, ctx: &'a Context) -> Self {
        Self {
            message,
            ctx,
            external: ExternalCommands::new(ctx),
            output: Vec::new(),
            error: None,
            is_quiet: false,
        }
    }

    /// Runs the lines in order, except blank ones, up to the first error.
    pub(crate) fn run(&mut self, script: &str) -> Result<(), Error> {
        let lines = script.lines().map(str::trim_start);
        for line in lines.filter(|line| !line.is_empty()) {
            let line = self.substitute(line)?;
            let output = self.run_command(Arguments::of(&line))?;
            self.output.extend(output);
        }
        Ok(())
    }

    fn run_command(&mut self, mut args: Arguments<'_>) -> Result<Vec<String>, Error> {
        let output = match args.command {
            "into" => {
                let key = args.word()?;
                let output = self.run_command(args.nested()?)?;
                self.ctx.kv().set(key, output.join("\n"))?;
                vec![]
            }
            "if-error" if self.error.is_none() => vec![],
            "if-ok" if self.error.is_some() => vec![],
            "if-error" | "if-ok" => self.run_command(args.nested()?)?,
            _ => match self.external.execute(&args) {
                Some(lines) => lines?,
                None => Vec::from_iter(self.execute(args)?),
            },
        };
        if let Some(error) = output.iter().find_map(|line| line.strip_prefix("error ")) {
            self.error.get_or_insert_with(|| error.to_owned());
        }
        Ok(output)
    }

    /// The output, if the message is a request or a query.
    pub(crate) fn reply(self) -> Option<Outgoing> {
        let is_wanted = self.message.performative != Performative::Inform && !self.is_quiet;
        is_wanted.then(|| {
            self.message
                .reply(Performative::Inform, self.output.join("\n"))
        })
    }

    /// Replaces each word `$KEY` and each `${KEY}` by the key's value, and `$random` by a random number.
    fn substitute(&self, line: &str) -> Result<String, Error> {
        let words = line.split(' ').map(|word| match word.strip_prefix('$') {
            _ if word.contains("${") => self.substitute_inside(word),
            None | Some("") => Ok(word.to_owned()),
            Some("random") => Ok(self.ctx.random().to_string()),
            Some(key) => read(self.ctx, key),
        });
        Ok(words.collect::<Result<Vec<_>, _>>()?.join(" "))
    }

    fn substitute_inside(&self, mut word: &str) -> Result<String, Error> {
        let mut replaced = String::new();
        while let Some((before, behind)) = word.split_once("${")
            && let Some((key, behind)) = behind.split_once('}')
        {
            replaced.extend([before, &read(self.ctx, key)?]);
            word = behind;
        }
        Ok(replaced + word)
    }

    /// Runs one command. Returns its output line, if it has one.
    fn execute(&mut self, mut args: Arguments<'_>) -> Result<Option<String>, Error> {
        let ctx = self.ctx;
        let output = match args.command {
            "say" => args.text(),
            "add" => increment(ctx, args.word()?)?.to_string(),
            "get" => read(ctx, args.word()?)?,
            "ask" | "ask-once" | "ask-within" => self.ask(args.request()?),
            "send-id" => ctx.send(args.message(Performative::Inform)?)?,
            "cancel" => ctx.cancel_timer(args.word()?)?.to_string(),
            "timers" => {
                let names = ctx.timers("")?.into_iter().map(|timer| timer.name);
                names.collect::<Vec<_>>().join(" ")
            }
            "origin" => {
                let origin = origin_of(self.message);
                append(ctx, "origins", &origin)?;
                origin
            }
            _ => return self.execute_without_output(args).map(|()| None),
        };
        Ok(Some(output))
    }

    fn execute_without_output(&mut self, mut args: Arguments<'_>) -> Result<(), Error> {
        let ctx = self.ctx;
        match args.command {
            "set" => ctx.kv().set(args.word()?, args.text())?,
            "append" => append(ctx, args.word()?, &args.text())?,
            "send" => drop(ctx.send(args.message(Performative::Inform)?)?),
            "after" => {
                let delay = Duration::from_millis(args.number()?);
                ctx.after(delay, args.word()?, args.text())?;
            }
            "at" => {
                let due = Due::AtMs(args.number()?);
                ctx.set_timer(args.word()?, due, "text/plain", args.text())?;
            }
            "many" => {
                let (count, delay) = (args.number()?, Duration::from_millis(args.number()?));
                let (prefix, text) = (args.word()?, args.text());
                (0..count).try_for_each(|n| ctx.after(delay, &format!("{prefix}{n}"), &text))?;
            }
            "publish" => drop(ctx.publish(args.word()?, args.text())?),
            "subscribe" => ctx.subscribe(args.word()?)?,
            "unsubscribe" => ctx.unsubscribe(args.word()?)?,
            "part" => drop(ctx.send(self.message.part(args.text()))?),
            "spin" => {
                for n in 0..args.number()?.saturating_mul(1_000_000) {
                    std::hint::black_box(n);
                }
            }
            "delete-entity" => ctx.delete_entity()?,
            "quiet" => self.is_quiet = true,
            "trap" => panic!("the script ran `trap`"),
            "trap-unless" => {
                let key = args.word()?;
                assert!(ctx.kv().get(key)?.is_some(), "key `{key}` does not exist");
            }
            "check" => return self.error.take().map(Error::Failed).map_or(Ok(()), Err),
            "fail" => return Err(Error::Failed(args.text())),
            unknown => return Err(Error::Invalid(format!("unknown command `{unknown}`"))),
        }
        Ok(())
    }

    fn ask(&self, request: Outgoing) -> String {
        match self.ctx.ask_with(request) {
            Ok(reply) => reply.text().into_owned(),
            Err(error) => format!("error {error}"),
        }
    }
}

/// A command and the part of its line that was not read yet.
pub(crate) struct Arguments<'a> {
    pub(crate) command: &'a str,
    pub(crate) rest: &'a str,
}

impl<'a> Arguments<'a> {
    fn of(line: &'a str) -> Self {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        Self { command, rest }
    }

    /// The rest of the line as a command.
    pub(crate) fn nested(mut self) -> Result<Self, Error> {
        self.command = self.word()?;
        Ok(self)
    }

    pub(crate) fn word(&mut self) -> Result<&'a str, Error> {
        let rest = self.rest.trim_start_matches(' ');
        let (word, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        if word.is_empty() {
            let text = format!("command `{}` needs more arguments", self.command);
            return Err(Error::Invalid(text));
        }
        self.rest = rest;
        Ok(word)
    }

    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let (command, word) = (self.command, self.word()?);
        let invalid = || format!("command `{command}` needs a number, not `{word}`");
        word.parse().ok().ok_or_else(|| Error::Invalid(invalid()))
    }

    /// The rest of the line, with a line feed for `\n` and one backslash for two.
    pub(crate) fn text(&self) -> String {
        let pieces = self.rest.split(r"\\");
        let pieces: Vec<_> = pieces.map(|piece| piece.replace(r"\n", "\n")).collect();
        pieces.join(r"\")
    }

    /// `AGENT TEXT`.
    fn message(&mut self, performative: Performative) -> Result<Outgoing, Error> {
        Ok(Outgoing::new(performative, self.word()?, self.text()))
    }

    /// The request of `ask`, `ask-once` or `ask-within`.
    pub(crate) fn request(&mut self) -> Result<Outgoing, Error> {
        Ok(match self.command {
            "ask-once" => self
                .message(Performative::Request)?
                .delivery(Delivery::AtMostOnce),
            "ask-within" => {
                let timeout = Duration::from_millis(self.number()?);
                self.message(Performative::Request)?.reply_within(timeout)
            }
            _ => self.message(Performative::Request)?,
        })
    }
}

fn origin_of(message: &Message) -> String {
    match (message.timer(), message.schedule(), message.topic()) {
        (Some(name), _, _) => format!("timer {name}"),
        (_, Some(name), _) => format!("schedule {name}"),
        (_, _, Some(name)) => format!("topic {name}"),
        _ => "message".to_owned(),
    }
}

/// The value of a key; empty if it does not exist.
pub(crate) fn read(ctx: &Context, key: &str) -> Result<String, Error> {
    let value = ctx.kv().get(key)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&value).into_owned())
}

/// Adds one to a key and returns the new count. A value that is not a number counts as zero.
pub(crate) fn increment(ctx: &Context, key: &str) -> Result<u64, Error> {
    let count = read(ctx, key)?.parse().unwrap_or(0_u64).saturating_add(1);
    ctx.kv().set(key, count.to_string())?;
    Ok(count)
}

fn append(ctx: &Context, key: &str, text: &str) -> Result<(), Error> {
    ctx.kv().set(key, read(ctx, key)? + text + ",")
}
