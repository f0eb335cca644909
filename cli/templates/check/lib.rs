//! What an agent gets from its node, for `check.sh`: time, random numbers, a variable, a logged panic, calls, timers,
//! topics and a migration.

use std::time::{Duration, UNIX_EPOCH};

use caxton_sdk::{Agent, Context, Error, Message, Outgoing, Performative};

#[derive(Default)]
struct Program;

fn price_of(item: &str) -> u32 {
    assert_eq!(item, "book", "no such price");
    12
}

/// The start of the year 2100.
const FAR_MS: u64 = 4_102_444_800_000;

fn result_of(ctx: &Context, receiver: &str) -> String {
    let result = ctx.ask(receiver, "ping");
    result.map_or_else(|error| error.kind, |reply| reply.text().into_owned())
}

fn set_timers(ctx: &Context) -> Result<&'static str, Error> {
    ctx.at(UNIX_EPOCH + Duration::from_millis(FAR_MS), "far", "")?;
    let is_listed = matches!(&*ctx.timers("far")?, [far] if far.due_ms == FAR_MS);
    ctx.after(Duration::from_millis(100), "near", "rang")?;
    ctx.subscribe("news-rust")?;
    let is_cancelled = ctx.cancel_timer("far")?;
    Ok(if is_listed && is_cancelled {
        "ok"
    } else {
        "wrong"
    })
}

fn record(ctx: &Context, event: &str) -> Result<(), Error> {
    ctx.kv().set(&format!("event/{event}"), "")
}

impl Agent for Program {
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        for (origin, name) in [("timer", message.timer()), ("topic", message.topic())] {
            if let Some(name) = name {
                record(ctx, &format!("{origin}:{name}:{}", message.text()))?;
                return Ok(vec![]);
            }
        }
        let answer = match &*message.text() {
            "calls" => ["echo", "nobody", &message.receiver]
                .map(|receiver| result_of(ctx, receiver))
                .join(" "),
            "timers" => set_timers(ctx)?.to_owned(),
            "publish" => {
                ctx.publish("news-rust", "read")?;
                ctx.send(message.part("one"))?;
                ctx.send(message.part("two"))?;
                "three".to_owned()
            }
            "events" => ctx.kv().keys("event/")?.join(" ").replace("event/", ""),
            "time" => (ctx.now() / 1_000).to_string(),
            "random" => ctx.random().to_string(),
            "variable" => ctx.env("GREETING").unwrap_or_default(),
            item => price_of(item).to_string(),
        };
        Ok(vec![message.reply(Performative::Inform, answer)])
    }

    fn state_format(&self, _: &Context) -> u32 {
        2
    }

    fn migrate(
        &mut self,
        from: u32,
        cursor: Option<&str>,
        ctx: &mut Context,
    ) -> Result<Option<String>, Error> {
        let Some(cursor) = cursor else {
            return Ok(Some("second-step".to_owned()));
        };
        let asked = ctx.kv().get("asked")?.unwrap_or_default();
        let asked = String::from_utf8_lossy(&asked);
        record(ctx, &format!("format:{from}:{cursor}:{asked}"))?;
        Ok(None)
    }
}

caxton_sdk::agent!(Program);
