//! Runs the text of each message as a script, to try what a program can do from the command line.
//!
//! `../README.md` lists the commands and the environment variables. This file chooses the scripts of a message, and
//! `commands.rs` and `external.rs` run them.

use caxton_sdk::{Agent, Context, Error, Message, Outgoing, Performative};

mod commands;
mod external;
mod memory;
mod wasi;

use commands::Interpreter;

/// Keys that one step of a migration converts.
const STEP_KEYS_MAX: usize = 100;

/// Has no state in memory.
#[derive(Debug, Default)]
pub struct Script;

impl Agent for Script {
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        let Some(script) = script_of(&message, ctx) else {
            commands::increment(ctx, "other")?;
            return Ok(vec![]);
        };
        let mut interpreter = Interpreter::new(&message, ctx);
        interpreter.run(&ctx.env("BEFORE").unwrap_or_default())?;
        interpreter.run(&script)?;
        Ok(interpreter.reply().into_iter().collect())
    }

    fn state_format(&self, ctx: &Context) -> u32 {
        ctx.env("STATE_FORMAT").map_or(1, |format| {
            format.parse().expect("`STATE_FORMAT` is a number")
        })
    }

    fn migrate(
        &mut self,
        from: u32,
        cursor: Option<&str>,
        ctx: &mut Context,
    ) -> Result<Option<String>, Error> {
        match ctx.env("MIGRATE").as_deref() {
            Some("upper") => convert(ctx, cursor),
            // The first step succeeds, so that the copy of the keys has changed when the migration fails.
            Some("trap") if cursor.is_none() => {
                Ok(convert(ctx, None)?.or_else(|| Some("end".to_owned())))
            }
            Some("trap") => panic!("`MIGRATE` is `trap`"),
            Some(other) => Err(Error::Invalid(format!(
                "unknown `MIGRATE` `{other}`; expected `upper` or `trap`"
            ))),
            // The error of a program without this function.
            None => Err(Error::Failed(format!(
                "the program declares state format {}, but has no `migrate` for keys of format {from}",
                self.state_format(ctx)
            ))),
        }
    }
}

/// `None` for a message that is only counted.
fn script_of(message: &Message, ctx: &Context) -> Option<String> {
    if message.schedule().is_some() {
        return Some(ctx.env("ON_SCHEDULE").unwrap_or_default());
    }
    let is_node_answer = message.sender == "node" && message.timer().is_none();
    let has_script = match message.performative {
        Performative::Request | Performative::Inform => true,
        Performative::Query => ctx.env("QUERIES").as_deref() == Some("run"),
        _ => false,
    };
    (has_script && !is_node_answer).then(|| message.text().into_owned())
}

/// Converts the values of the next keys to upper case and appends `!`. Returns the last key, if more may follow.
fn convert(ctx: &Context, cursor: Option<&str>) -> Result<Option<String>, Error> {
    let mut keys = ctx.kv().page("", cursor, STEP_KEYS_MAX as u32)?;
    for key in &keys {
        let value = commands::read(ctx, key)?;
        ctx.kv().set(key, value.to_uppercase() + "!")?;
    }
    let is_full = keys.len() == STEP_KEYS_MAX;
    Ok(keys.pop().filter(|_| is_full))
}

caxton_sdk::agent!(Script);

#[cfg(test)]
mod tests;
