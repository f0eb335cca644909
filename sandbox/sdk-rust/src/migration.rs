//! The messages about the format of a program's keys: its answer to the health probe, and the steps of a migration.
//!
//! A step is a request of the node with the content `{"from":1,"to":2}`, followed by a line feed and the cursor in each
//! later step. The reply is `agree` with the next cursor, or `inform` at the end. None of this applies to format 1,
//! to which nothing migrates.

use crate::{Agent, Context, Error, HEALTH_CONTENT_TYPE, Message, Outgoing, Performative};

/// The content type of the steps of a migration. The SDK passes them to [`Agent::migrate`].
pub const MIGRATE_CONTENT_TYPE: &str = "application/vnd.caxton.migrate+json";

const CURSOR_BYTES_MAX: usize = 1_024;

/// The declared format, if it is not 1 and the message is a health probe or a step of a migration.
pub(crate) fn format_for(agent: &impl Agent, message: &Message, ctx: &Context) -> Option<u32> {
    let is_probe = message.content_type == HEALTH_CONTENT_TYPE && !message.is_answer();
    // SECURITY: Any agent can send this content type, but only the node may start a migration.
    let is_step = message.content_type == MIGRATE_CONTENT_TYPE
        && message.performative == Performative::Request
        && message.sender == "node";
    let format = (is_probe || is_step).then(|| agent.state_format(ctx));
    format.filter(|format| *format != 1)
}

/// Answers such a message for a program that declares `format`.
pub(crate) fn react(
    agent: &mut impl Agent,
    format: u32,
    message: Message,
    ctx: &mut Context,
) -> Result<Vec<Outgoing>, Error> {
    let answer = if message.content_type == HEALTH_CONTENT_TYPE {
        let status = format!(r#"{{"status":"ok","state_format":{format}}}"#);
        message.reply(Performative::Inform, status)
    } else {
        step(agent, &message, ctx)?
    };
    Ok(vec![answer.content_type(&message.content_type)])
}

fn step(agent: &mut impl Agent, message: &Message, ctx: &mut Context) -> Result<Outgoing, Error> {
    let text = message.text();
    let (from, cursor) = parse(&text)
        .ok_or_else(|| Error::Invalid("the migration request is malformed".to_owned()))?;
    match agent.migrate(from, cursor, ctx)? {
        None => Ok(message.reply(Performative::Inform, "")),
        Some(next) if (1..=CURSOR_BYTES_MAX).contains(&next.len()) => {
            Ok(message.reply(Performative::Agree, next))
        }
        Some(next) => Err(Error::Failed(format!(
            "`migrate` returned a cursor of {} bytes, allowed are 1 to {CURSOR_BYTES_MAX}",
            next.len()
        ))),
    }
}

/// The stored format and the cursor.
fn parse(text: &str) -> Option<(u32, Option<&str>)> {
    let (from, rest) = text.strip_prefix(r#"{"from":"#)?.split_once(',')?;
    let cursor = rest.split_once('\n').map(|(_, cursor)| cursor);
    Some((from.parse().ok()?, cursor))
}
