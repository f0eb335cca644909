use super::*;
use crate::sub_conversation;

#[cfg(feature = "calls")]
mod calls;
#[cfg(feature = "databases")]
mod databases;
mod entities;
mod http;
mod migration;
mod models;
#[cfg(feature = "tasks")]
mod tasks;
#[cfg(feature = "calls")]
mod timers;
mod tools;
mod topics;

/// An agent that runs a closure of the test.
struct Doing<F>(F);

impl<F: FnMut(&Message, &Context) -> Result<Vec<Outgoing>, Error>> Agent for Doing<F> {
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
        (self.0)(&message, ctx)
    }
}

fn react_to(
    node: &Node,
    message: Message,
    does: impl FnMut(&Message, &Context) -> Result<Vec<Outgoing>, Error>,
) -> Result<Vec<Outgoing>, Error> {
    node.deliver(&mut Doing(does), message)
}

fn request() -> Message {
    message("m1", Performative::Request, "")
}

fn call() -> Message {
    Message {
        protocol: Some("contract-net".to_owned()),
        ..message("m1", Performative::Cfp, "")
    }
}

#[test]
fn message_in_another_conversation_inherits_no_protocol() {
    let node = Node::default();
    node.declare("contract-net");
    let sent = react_to(&node, call(), |message, _| {
        let apart = message.sub_conversation("audit");
        Ok(vec![
            Outgoing::new(Performative::Inform, "sink", "a").conversation(&apart),
            Outgoing::new(Performative::Inform, "sink", "b"),
            message.reply(Performative::Propose, "c"),
        ])
    });
    let texts: Vec<_> = sent.unwrap().into_iter().map(|sent| sent.content).collect();
    assert_eq!(texts, [b"a", b"b", b"c"]);
    assert!(node.log().is_empty());
}

#[test]
fn illegal_performative_is_refused_and_logged() {
    let node = Node::default();
    node.declare("contract-net");
    let sent = react_to(&node, call(), |message, ctx| {
        ctx.kv().set("called", "")?;
        Ok(vec![message.reply(Performative::Inform, "too early")])
    });
    assert_eq!(sent, Ok(vec![]));
    let log = "Node: inform to acme/tester was refused: illegal-act: \
        `inform` is illegal in state `called` of protocol `contract-net`";
    assert_eq!(
        (node.log(), node.keys()),
        (vec![log.to_owned()], vec!["called".to_owned()])
    );
    // The conversation is still open, so the agent does not receive a second call.
    let again = react_to(&node, call(), |_, _| unreachable!());
    assert!(matches!(again, Err(Error::Invalid(text)) if text.contains("`cfp` is illegal")));
}

#[test]
fn answer_without_protocol_is_legal_only_outside_open_conversations() {
    let node = Node::default();
    node.declare("request");
    let refuses = |message: &Message, _: &Context| {
        Ok(vec![
            message.reply(Performative::Refuse, "no").no_protocol(),
        ])
    };
    let subscribe = || message("m1", Performative::Subscribe, "");
    assert_eq!(react_to(&node, subscribe(), refuses).unwrap().len(), 1);
    let request = || message("m2", Performative::Request, "");
    let proposes = |message: &Message, _: &Context| {
        Ok(vec![message.reply(Performative::Propose, "").no_protocol()])
    };
    assert_eq!(react_to(&node, request(), proposes), Ok(vec![]));
}

#[test]
fn message_above_a_limit_or_with_a_bad_field_is_refused() {
    let node = Node::default();
    let out = |receiver: &str, bytes| Outgoing::new(Performative::Inform, receiver, vec![0; bytes]);
    let to = || out("sink", 0);
    for (wrong, expected) in [
        (out("sink", 257 << 10), "`message_bytes`"),
        (out("No Name", 0), "receiver"),
        (to().conversation("mine"), "conversation-id"),
        (to().protocol("fipa"), "protocol"),
        (to().content_type("text"), "content-type"),
        (to().reply_with("a\nb"), "reply-with"),
    ] {
        let mut error = None;
        let sent = react_to(&node, message("m", Performative::Request, ""), |_, ctx| {
            error = ctx.send(wrong.clone()).err();
            Ok(vec![wrong.clone()])
        });
        assert_eq!(sent, Err(error.unwrap()));
        assert!(
            matches!(sent, Err(Error::Quota(text) | Error::Invalid(text)) if text.contains(expected))
        );
        assert!(node.sent().is_empty());
    }
    let fitting = to().conversation(&sub_conversation("cnv_1", "a"));
    let request = || message("m", Performative::Request, "");
    let sent = react_to(&node, request(), |_, _| Ok(vec![fitting.clone(); 100]));
    assert_eq!(sent.unwrap().len(), 100);
    let too_many = react_to(&node, request(), |_, _| Ok(vec![to(); 101]));
    assert!(matches!(too_many, Err(Error::Quota(text)) if text.contains("`outgoing_messages`")));
}

#[cfg(feature = "wasi")]
#[test]
fn clock_randomness_and_environment_are_those_of_the_test() {
    let node = Node::default();
    node.set_env("GREETING", "hello");
    node.set_now(5);
    let request = message("m", Performative::Request, "");
    react_to(&node, request, |_, ctx| {
        assert_eq!(
            (ctx.env("GREETING").as_deref(), ctx.env("OTHER")),
            (Some("hello"), None)
        );
        assert_eq!(ctx.now(), 5);
        assert_ne!(ctx.random(), ctx.random());
        assert_eq!(ctx.random_bytes(11).len(), 11);
        Ok(vec![])
    })
    .unwrap();
}

#[test]
fn message_is_durable_unless_it_is_a_query() {
    let delivery = |performative| message("m", performative, "").delivery;
    assert_eq!(delivery(Performative::Request), Delivery::AtLeastOnce);
    assert_eq!(delivery(Performative::Query), Delivery::AtMostOnce);
}

#[test]
fn last_write_of_each_key_counts_towards_the_limit_of_a_reaction() {
    let node = Node::default();
    node.set_journal(false);
    let writes = |keys: usize| {
        react_to(&node, message("m", Performative::Request, ""), |_, ctx| {
            for n in 0..40 {
                ctx.kv().set(&format!("m{}", n % keys), vec![0; 60_000])?;
            }
            Ok(vec![])
        })
    };
    let text = "limit `kv_write_bytes` exceeded: 1080044, allowed are 1048576";
    assert_eq!(writes(18), Err(Error::Quota(text.to_owned())));
    assert!(node.keys().is_empty());
    assert_eq!(writes(17), Ok(vec![]));
}

#[test]
fn too_many_calls_fail_the_reaction_even_if_the_agent_ignores_the_error() {
    let node = Node::default();
    node.set_journal(false);
    let reads = |calls: usize| {
        let request = message("m", Performative::Request, "");
        react_to(&node, request, |message, ctx| {
            ctx.info("reading");
            (1..calls).for_each(|_| drop(ctx.kv().get("k")));
            Ok(vec![message.reply(Performative::Inform, "")])
        })
    };
    let text = "limit `host_calls` exceeded: 10001, allowed are 10000";
    assert_eq!(reads(10_500), Err(Error::Quota(text.to_owned())));
    assert_eq!(reads(10_000).unwrap().len(), 1);
}

#[cfg(feature = "wasi")]
#[test]
fn random_bytes_are_one_call() {
    let node = Node::default();
    let sent = react_to(&node, call(), |_, ctx| {
        assert_eq!(ctx.random_bytes(100_000).len(), 100_000);
        Ok(vec![])
    });
    assert_eq!(sent, Ok(vec![]));
}

#[test]
fn failed_reaction_ends_its_conversation() {
    let node = Node::default();
    node.declare("contract-net");
    let proposes =
        |message: &Message, _: &Context| Ok(vec![message.reply(Performative::Propose, "")]);
    let failure = Err(Error::Failed("no".to_owned()));
    for failing in [Performative::AcceptProposal, Performative::Cancel] {
        assert_eq!(react_to(&node, call(), proposes).unwrap().len(), 1);
        let failed = react_to(&node, message("m2", failing, ""), |_, _| failure.clone());
        assert_eq!(failed, failure);
    }
}
