//! A chat with a language model. Each user has an entity, which stores the history.
//!
//! A turn is one text of the user or of the model, in the key `turn/N`. The user's have even numbers, and the key
//! `turns` counts all. The variables `MODEL` and `STREAM` are those of the demo `assistant`.

use caxton_sdk::{Agent, Context, Error, Message, Outgoing, Performative, Prompt};

/// Earlier turns in a prompt. Each costs one read of a key.
const HISTORY_TURNS_MAX: u64 = 40;
/// The text of these turns: about 8,000 tokens.
const HISTORY_BYTES_MAX: usize = 32 << 10;

/// Has no state in memory.
#[derive(Debug, Default)]
pub struct Chat;

impl Agent for Chat {
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        use Performative::{Cancel, Inform, Query, Refuse, Request};
        let content = match message.performative {
            Request | Query | Cancel if message.entity().is_none() => {
                let agent = &message.receiver;
                let reason = format!(
                    "each chat is an entity: deploy with `--entities` and send to `{agent}/ID`, such as `{agent}/alice`"
                );
                return Ok(vec![message.reply(Refuse, reason)]);
            }
            Request => answer(&message, ctx)?,
            Query => count_turns(ctx)?.to_string(),
            Cancel => {
                ctx.delete_entity()?;
                "deleted".to_owned()
            }
            _ => return Ok(message.not_understood("chat answers request, query and cancel")),
        };
        Ok(vec![message.reply(Inform, content)])
    }
}

/// Prompts the model and stores both turns. Returns the content of the reply, which is empty after parts.
fn answer(message: &Message, ctx: &Context) -> Result<String, Error> {
    let text = str::from_utf8(&message.content).unwrap_or_default();
    if text.trim_ascii().is_empty() {
        return Err(Error::Invalid(
            "the request has no text in UTF-8".to_owned(),
        ));
    }
    let turns = count_turns(ctx)?;
    // Before the prompt, so that a text that is too large for a key costs no tokens.
    ctx.kv().set(&turn_key(turns), text)?;
    let prompt = history(ctx, turns)?.user(text);
    // Only an operator receives immediate parts. An agent or a webhook needs the answer in the reply.
    let operator = message.sender.strip_prefix("operator:");
    let is_streamed = ctx.env("STREAM").as_deref() == Some("true")
        && operator.is_some_and(|name| !name.starts_with("hook-"));
    let completion = if is_streamed {
        let mut stream = ctx.stream(&prompt)?;
        for piece in &mut stream {
            ctx.send_part(piece?)?;
        }
        stream.completion()?
    } else {
        ctx.complete(&prompt)?
    };
    let reason = completion.stop_reason.as_str();
    // Some providers refuse a prompt with an empty turn, so storing one would end the chat.
    if completion.text.trim_ascii().is_empty()
        || matches!(reason, "length" | "content_filter" | "refusal")
    {
        let text = format!("the answer is incomplete: the model has stopped with `{reason}`");
        return Err(Error::Failed(text));
    }
    ctx.kv().set(&turn_key(turns + 1), &completion.text)?;
    ctx.kv().set("turns", (turns + 2).to_string())?;
    Ok(if is_streamed {
        String::new()
    } else {
        completion.text
    })
}

/// A prompt with the most recent turns that fit the limits. They are taken in pairs, so that the first is the user's.
fn history(ctx: &Context, turns: u64) -> Result<Prompt, Error> {
    let (mut pairs, mut bytes) = (Vec::new(), 0);
    for pair in (turns.saturating_sub(HISTORY_TURNS_MAX) / 2..turns / 2).rev() {
        let question = read(ctx, &turn_key(2 * pair))?;
        let answer = read(ctx, &turn_key(2 * pair + 1))?;
        bytes += question.len() + answer.len();
        if bytes > HISTORY_BYTES_MAX {
            break;
        }
        pairs.push((question, answer));
    }
    let mut prompt = Prompt::new(ctx.env("MODEL").as_deref().unwrap_or("default"));
    while let Some((question, answer)) = pairs.pop() {
        prompt = prompt.user(question).assistant(answer);
    }
    Ok(prompt)
}

/// With leading zeros, so that keys are listed in the order of the turns.
fn turn_key(number: u64) -> String {
    format!("turn/{number:08}")
}

fn count_turns(ctx: &Context) -> Result<u64, Error> {
    Ok(read(ctx, "turns")?.parse().unwrap_or(0))
}

/// Empty if the key does not exist.
fn read(ctx: &Context, key: &str) -> Result<String, Error> {
    let value = ctx.kv().get(key)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&value).into_owned())
}

caxton_sdk::agent!(Chat);

#[cfg(test)]
mod tests;
