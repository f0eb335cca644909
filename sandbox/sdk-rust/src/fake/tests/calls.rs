use super::*;
use crate::CallError;

fn at_most_once() -> Message {
    Message {
        delivery: Delivery::AtMostOnce,
        ..request()
    }
}

/// A node whose `stock` replies with the number of its requests.
fn with_stock() -> Node {
    let (node, mut count) = (Node::default(), 0);
    node.on_ask("stock", move |request| {
        count += 1;
        Ok(request.reply(Performative::Inform, count.to_string()))
    });
    node
}

fn failure() -> Result<Vec<Outgoing>, Error> {
    Err(Error::Failed("no".to_owned()))
}

#[test]
fn responder_receives_the_stamped_request_and_its_refusal_is_a_reply() {
    let node = Node::default();
    node.on_ask("acme/stock", |request| {
        let addresses = (&*request.sender, &*request.receiver);
        assert_eq!(addresses, ("acme/agent", "acme/stock"));
        assert_eq!(request.delivery, Delivery::AtLeastOnce);
        Ok(request.reply(Performative::Refuse, request.content.clone()))
    });
    let sent = react_to(&node, request(), |_, ctx| {
        let reply = ctx.ask("stock", "book")?;
        assert_eq!((&*reply.sender, &*reply.text()), ("acme/stock", "book"));
        assert_eq!(reply.performative, Performative::Refuse);
        Ok(vec![])
    });
    assert_eq!((sent, node.asked().len()), (Ok(vec![]), 1));
}

#[test]
fn call_without_a_reply_fails_with_its_kind() {
    let node = Node::default();
    node.on_ask("slow", |request| Ok(request.part("soon")));
    node.on_ask("down", |_| Err(CallError::new("stopped", "for now")));
    for (receiver, expected) in [
        ("slow", "no-reply: "),
        ("down", "stopped: for now"),
        ("other", "unknown-receiver: "),
        ("agent", "cycle: acme/agent → acme/agent"),
        ("node", "invalid: "),
        ("topic:orders", "invalid: "),
        ("operator:root", "invalid: "),
        ("No Name", "invalid: "),
    ] {
        let sent = react_to(&node, request(), |_, ctx| {
            ctx.ask(receiver, "")?;
            Ok(vec![])
        });
        let is_expected = matches!(&sent, Err(Error::Failed(text)) if text.starts_with(expected));
        assert!(is_expected, "{receiver}: {sent:?}");
    }
    let asked: Vec<_> = node.asked().into_iter().map(|sent| sent.receiver).collect();
    assert_eq!(asked, ["slow", "down", "other"]);
}

#[test]
fn requests_and_messages_share_their_limit() {
    let node = with_stock();
    let sent = react_to(&node, request(), |message, ctx| {
        (0..100).try_for_each(|_| ctx.ask("stock", "").map(drop))?;
        assert_eq!(ctx.ask("stock", "").unwrap_err().kind, "quota");
        Ok(vec![message.reply(Performative::Inform, "")])
    });
    assert!(matches!(sent, Err(Error::Quota(text)) if text.contains("`outgoing_messages`")));
    assert_eq!(node.asked().len(), 100);
}

#[test]
fn repeated_reaction_gets_the_stored_replies_to_durable_requests_only() {
    let node = with_stock();
    let mut replies = Vec::new();
    let mut agent = Doing(|_: &Message, ctx: &Context| {
        let once = Outgoing::new(Performative::Request, "stock", "").delivery(Delivery::AtMostOnce);
        let both = [ctx.ask_with(once)?.content, ctx.ask("stock", "")?.content];
        replies.push(both.concat());
        if replies.len() == 1 {
            failure()
        } else {
            Ok(vec![])
        }
    });
    assert_eq!(node.deliver(&mut agent, request()), failure());
    assert_eq!(node.redeliver(&mut agent), Ok(vec![]));
    // The commit has dropped the stored reply.
    assert_eq!(node.deliver(&mut agent, request()), Ok(vec![]));
    assert_eq!(replies, [b"12", b"32", b"45"]);
}

#[test]
fn replies_are_not_stored_for_a_message_that_is_not_durable() {
    let node = with_stock();
    let ask = || Outgoing::new(Performative::Request, "stock", "").delivery(Delivery::AtLeastOnce);
    for _ in 0..2 {
        let sent = react_to(&node, at_most_once(), |_, ctx| {
            ctx.ask_with(ask())?;
            failure()
        });
        assert_eq!(sent, failure());
    }
    assert_eq!(node.asked().len(), 2);
}

#[test]
fn other_or_fewer_calls_diverge_even_if_the_agent_ignores_the_error() {
    let node = with_stock();
    let first = || Outgoing::new(Performative::Request, "stock", "book");
    let failed = react_to(&node, request(), |_, ctx| {
        ctx.ask_with(first())?;
        failure()
    });
    assert_eq!(failed, failure());
    let repeat = |request: Option<Outgoing>| {
        node.redeliver(&mut Doing(|_: &Message, ctx: &Context| {
            ctx.kv().set("k", "")?;
            let _ = request.clone().map(|request| ctx.ask_with(request));
            Ok(vec![])
        }))
    };
    for other in [
        None,
        Some(Outgoing::new(Performative::Request, "stock", "pen")),
        Some(Outgoing::new(Performative::Request, "store", "book")),
        Some(Outgoing::new(Performative::Query, "stock", "book")),
        Some(first().content_type("text/csv")),
        Some(first().conversation(&sub_conversation("cnv_1", "a"))),
    ] {
        assert!(
            matches!(repeat(other), Err(Error::Failed(text)) if text.starts_with("diverged: "))
        );
        assert!(node.keys().is_empty());
    }
    assert_eq!((repeat(Some(first())), node.asked().len()), (Ok(vec![]), 1));
}

#[test]
fn large_or_expired_request_is_above_a_quota_and_is_not_sent() {
    let node = with_stock();
    node.set_now(1_700_000_000_000);
    let due = |reply_by| Outgoing {
        reply_by: Some(reply_by),
        ..Outgoing::new(Performative::Request, "stock", "")
    };
    let large = Outgoing::new(Performative::Request, "stock", vec![0; 300_000]);
    let sent = react_to(&node, request(), |_, ctx| {
        for refused in [large.clone(), due(0), due(1_700_000_000_000)] {
            assert_eq!(ctx.ask_with(refused).unwrap_err().kind, "quota");
        }
        ctx.ask_with(due(1))?;
        Ok(vec![])
    });
    assert_eq!((sent, node.asked().len()), (Ok(vec![]), 1));
}

#[test]
fn refusal_or_timeout_is_stored_only_with_a_later_call() {
    for (kind, is_followed, is_stored) in [
        ("stopped", false, false),
        ("no-reply", false, false),
        ("stopped", true, true),
        ("agent-error", false, true),
    ] {
        let (node, mut errors) = (with_stock(), 0);
        let mut agent = Doing(|_: &Message, ctx: &Context| {
            errors += usize::from(ctx.ask("bank", "").is_err());
            if is_followed {
                ctx.ask("stock", "")?;
            }
            failure()
        });
        node.on_ask("bank", move |_| Err(CallError::new(kind, "")));
        assert_eq!(node.deliver(&mut agent, request()), failure());
        node.on_ask("bank", |asked| Ok(asked.reply(Performative::Inform, "")));
        assert_eq!(node.redeliver(&mut agent), failure());
        assert_eq!(errors, 1 + usize::from(is_stored), "{kind}");
    }
}

#[cfg(feature = "authority")]
#[test]
fn rule_of_the_test_denies_a_request() {
    let node = with_stock();
    node.decide(|_| Err(Error::Denied("no right".to_owned())));
    let sent = react_to(&node, request(), |_, ctx| {
        assert_eq!(
            ctx.ask("stock", ""),
            Err(CallError::new("denied", "no right"))
        );
        Ok(vec![])
    });
    assert_eq!((sent, node.asked()), (Ok(vec![]), vec![]));
}
