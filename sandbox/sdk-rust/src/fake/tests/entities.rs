//! Entities on the fake node.

use super::*;

fn to(id: &str) -> Message {
    Message {
        receiver: format!("acme/agent/{id}"),
        ..request()
    }
}

fn counts(_: &Message, ctx: &Context) -> Result<Vec<Outgoing>, Error> {
    let before = ctx.kv().get("n")?.unwrap_or_default();
    ctx.kv().set("n", [&before[..], b"I"].concat())?;
    Ok(vec![])
}

fn deletes(_: &Message, ctx: &Context) -> Result<Vec<Outgoing>, Error> {
    ctx.delete_entity()?;
    ctx.kv().set("late", "")?;
    Ok(vec![Outgoing::new(Performative::Inform, "audit", "")])
}

#[test]
fn id_is_the_rest_of_an_address() {
    let mut message = to("a/b:ü");
    assert_eq!(
        (message.entity(), request().entity()),
        (Some("a/b:ü"), None)
    );
    assert_eq!(message.sender_entity(), None);
    for agent in ["chat", "acme/chat", "acme/chat/x/y"] {
        assert_eq!(message.entity_address(agent, "bob"), "acme/chat/bob");
    }
    message.sender = "other/chat/bob".to_owned();
    assert_eq!(message.sender_entity(), Some("bob"));
}

#[test]
fn ids_are_checked_as_on_a_node() {
    let (node, longest, long) = (Node::default(), "é".repeat(128), "é".repeat(129));
    let good = ["a", "a b/c:@\"", "**", &longest].map(|id| (id, true));
    let bad = ["", "*", " a", "a\u{a0}", "a\nb", "a\u{202e}b", &long].map(|id| (id, false));
    for (id, is_valid) in good.into_iter().chain(bad) {
        let inform = Outgoing::new(Performative::Inform, &to(id).receiver, "");
        let sent = react_to(&node, request(), |_, _| Ok(vec![inform.clone()]));
        assert_eq!(sent.is_ok(), is_valid, "{id:?}");
        assert_eq!(react_to(&node, to(id), counts).is_ok(), is_valid, "{id:?}");
    }
}

#[test]
fn entity_has_its_own_keys_until_it_deletes_itself() {
    let node = Node::default();
    for message in [to("a"), to("b"), to("a"), request()] {
        react_to(&node, message, counts).unwrap();
    }
    let fails = |message: &Message, ctx: &Context| {
        deletes(message, ctx).and(Err(Error::Failed(String::new())))
    };
    react_to(&node, to("a"), fails).unwrap_err();
    assert_eq!(node.entity_keys("a"), ["n"]);
    assert_eq!(node.entity_value("a", "n").unwrap(), b"II");
    assert_eq!(react_to(&node, to("a"), deletes).unwrap().len(), 1);
    assert_eq!(node.entities(), ["b"]);
    let refused = react_to(&node, request(), deletes);
    assert!(matches!(refused, Err(Error::Invalid(_))));
    assert_eq!(node.value("n").unwrap(), b"I");
}

#[test]
fn entity_whose_first_reaction_fails_is_not_kept() {
    let node = Node::default();
    react_to(&node, to("a"), |_, _| Err(Error::Failed(String::new()))).unwrap_err();
    assert!(node.entities().is_empty());
}

#[test]
fn entity_has_its_own_conversations() {
    let node = Node::default();
    node.declare("request");
    react_to(&node, to("a"), counts).unwrap();
    react_to(&node, to("b"), deletes).unwrap();
    react_to(&node, to("b"), counts).unwrap();
    react_to(&node, to("a"), counts).unwrap_err();
}

#[test]
fn migration_covers_entities_and_cannot_delete_them() {
    struct Second;
    impl Agent for Second {
        fn handle(&mut self, _: Message, _: &mut Context) -> Result<Vec<Outgoing>, Error> {
            Ok(vec![])
        }
        fn state_format(&self, _: &Context) -> u32 {
            2
        }
        fn migrate(
            &mut self,
            _: u32,
            _: Option<&str>,
            ctx: &mut Context,
        ) -> Result<Option<String>, Error> {
            assert!(matches!(ctx.delete_entity(), Err(Error::Denied(_))));
            counts(&request(), ctx).map(|_| None)
        }
    }
    let node = Node::default();
    node.set_entity_value("a", "n", "I");
    assert_eq!(node.migrate(&mut Second, 1), Ok(2));
    assert_eq!(node.entity_value("a", "n").unwrap(), b"II");
}

#[cfg(feature = "calls")]
#[test]
fn entity_has_its_own_subscriptions_until_it_deletes_itself() {
    let (node, ids) = (Node::default(), ["a", "b", "c"]);
    node.declare_topic("news");
    let subscribes = |_: &Message, ctx: &Context| ctx.subscribe("news").map(|()| vec![]);
    let unsubscribes = |_: &Message, ctx: &Context| ctx.unsubscribe("news").map(|()| vec![]);
    let fails = |message: &Message, ctx: &Context| {
        unsubscribes(message, ctx).and(Err(Error::Failed(String::new())))
    };
    for id in ids {
        react_to(&node, to(id), subscribes).unwrap();
    }
    react_to(&node, to("a"), fails).unwrap_err();
    react_to(&node, to("b"), unsubscribes).unwrap();
    react_to(&node, to("c"), deletes).unwrap();
    let topics = ids.map(|id| node.entity_subscriptions(id).concat());
    assert_eq!(topics, ["news", "", ""]);
    assert_eq!(node.subscriptions(), ["news"]);
}

#[cfg(feature = "calls")]
#[test]
fn entities_have_timers_and_calls() {
    let (node, second) = (Node::default(), std::time::Duration::from_secs(1));
    node.on_ask("agent", |request| {
        Ok(request.reply(Performative::Inform, ""))
    });
    let does = |message: &Message, ctx: &Context| {
        assert_eq!(
            ctx.ask("acme/agent/urn:7", "")?.sender_entity(),
            Some("urn:7")
        );
        assert_eq!(ctx.ask(&message.receiver, "").unwrap_err().kind, "cycle");
        ctx.after(second, "tick", "").map(|()| vec![])
    };
    for id in ["a", "b"] {
        react_to(&node, to(id), does).unwrap();
    }
    react_to(&node, to("b"), deletes).unwrap();
    assert_eq!((node.timers().len(), node.entity_timers("a").len()), (0, 1));
    node.advance(second, &mut Doing(counts)).unwrap();
    assert_eq!(node.entities(), ["a"]);
    assert_eq!(node.entity_keys("a"), ["n"]);
}
