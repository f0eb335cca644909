use super::*;

#[test]
fn only_the_node_sends_timers_and_schedules() {
    let node = Node::default();
    node.set_now(1_709_251_199_999);
    let mut message = node.schedule("nightly");
    assert_eq!(
        (message.schedule(), message.timer()),
        (Some("nightly"), None)
    );
    assert_eq!(message.text(), "2024-02-29T23:59:59Z");
    message.sender = "acme/forger".to_owned();
    assert_eq!(message.schedule(), None);
    message.reply_with = Some("caxton:timer:a".to_owned());
    assert_eq!(message.timer(), None);
}

#[test]
fn publications_and_parts_are_outside_protocols() {
    let node = Node::default();
    node.declare("request");
    let sent = react_to(&node, request(), |message, ctx| {
        let refusal = Outgoing::new(Performative::Refuse, "topic:orders", "");
        let end = message.reply(Performative::Inform, "end");
        ctx.publish("orders.eu", "new")?;
        Ok(vec![message.part("a"), message.part("b"), refusal, end])
    });
    let sent = sent.unwrap();
    assert_eq!((sent.len(), node.log()), (5, vec![]));
    assert_eq!(node.published(), [sent[0].clone(), sent[3].clone()]);
    assert_eq!(sent[0].receiver, "topic:orders.eu");
    let labels = (
        sent[1].reply_with.as_deref(),
        sent[1].in_reply_to.as_deref(),
    );
    assert_eq!(labels, (Some("caxton:part"), Some("m1")));
    let mut copy = node.publication("orders", "");
    copy.performative = Performative::Refuse;
    let received = react_to(&node, copy, |message, _| {
        assert_eq!(message.topic(), Some("orders"));
        Ok(vec![])
    });
    assert_eq!(received, Ok(vec![]));
}

#[test]
fn malformed_topic_is_refused() {
    let node = Node::default();
    for topic in ["", "Orders", ".a", "a/b", &"a".repeat(65)] {
        let sent = react_to(&node, request(), |_, _| {
            Ok(vec![Outgoing::publication(topic, "")])
        });
        assert!(matches!(sent, Err(Error::Invalid(_))), "{topic}");
    }
}

#[cfg(feature = "calls")]
#[test]
fn subscriptions_are_idempotent_limited_and_rolled_back() {
    let node = Node::default();
    node.declare_topic("fixed");
    let sent = react_to(&node, request(), |_, ctx| {
        ["a", "a", "b"]
            .iter()
            .try_for_each(|topic| ctx.subscribe(topic))?;
        ctx.unsubscribe("b")?;
        assert!(matches!(ctx.unsubscribe("fixed"), Err(Error::Invalid(_))));
        assert!(matches!(ctx.subscribe("A"), Err(Error::Invalid(_))));
        Ok(vec![])
    });
    assert_eq!(sent, Ok(vec![]));
    let over = react_to(&node, request(), |_, ctx| {
        ctx.unsubscribe("a")?;
        (0..64).for_each(|n| ctx.subscribe(&format!("t{n}")).unwrap());
        ctx.subscribe("more").map(|()| vec![])
    });
    assert!(matches!(over, Err(Error::Quota(_))));
    assert_eq!(node.subscriptions(), ["a", "fixed"]);
}
