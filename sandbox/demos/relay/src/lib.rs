//! Passes every request to the agent `NEXT` and replies with the content of its reply. Benchmarks of calls use it.

use caxton_sdk::{Agent, Context, Error, Message, Outgoing, Performative};

/// Caches its environment variable.
#[derive(Debug, Default)]
pub struct Relay {
    next: Option<String>,
}

impl Agent for Relay {
    fn handle(&mut self, mut message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        if message.performative != Performative::Request {
            return Ok(message.not_understood("relay answers request"));
        }
        let next = self
            .next
            .get_or_insert_with(|| ctx.env("NEXT").unwrap_or_else(|| "echo".to_owned()));
        let content = std::mem::take(&mut message.content);
        let mut request = Outgoing::new(Performative::Request, next, content);
        request.content_type = std::mem::take(&mut message.content_type);
        let reply = ctx.ask_with(request)?;
        // A `refuse` or `failure` of the next agent stays one.
        let mut answer = message.reply(reply.performative, reply.content);
        answer.content_type = reply.content_type;
        Ok(vec![answer])
    }
}

caxton_sdk::agent!(Relay);

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_sdk::fake;

    #[test]
    fn reply_of_the_next_agent_is_returned() {
        let node = fake::Node::default();
        node.on_ask("echo", |request| {
            Ok(request.reply(Performative::Inform, request.content.repeat(2)))
        });
        let request = || fake::message("m", Performative::Request, "a");
        let sent = node.deliver(&mut Relay::default(), request()).unwrap();
        assert_eq!(
            (&*sent[0].content, &*sent[0].receiver),
            (&b"aa"[..], "acme/tester")
        );
        node.set_env("NEXT", "other");
        let failed = node.deliver(&mut Relay::default(), request());
        assert!(
            matches!(failed, Err(Error::Failed(text)) if text.starts_with("unknown-receiver: "))
        );
    }
}
