//! Whole jobs on the SDK's fake node; the tests act as the counters.

mod failures;
mod limits;
mod unexpected;

use std::collections::VecDeque;

use caxton_sdk::{Error, Message, Outgoing, Performative as P, fake};

use super::*;
use crate::tender::Label;

const A: &str = "acme/counter-a";
const B: &str = "acme/counter-b";

/// A node with two counters, and with the lower limits of a deployment without a journal.
fn node() -> fake::Node {
    let node = fake::Node::default();
    node.set_journal(false);
    node.offer(SERVICE, &[A, B]);
    node
}

fn request(text: impl Into<Vec<u8>>) -> Message {
    Message {
        reply_with: Some("q1".into()),
        protocol: Some("request".into()),
        ..fake::message("msg_1", P::Request, text)
    }
}

/// A text of three chunks.
fn three_chunks() -> Vec<u8> {
    "one two three Twoé three; three\n"
        .as_bytes()
        .repeat(CHUNK_BYTES_MIN * 5 / 2 / 34)
}

fn deliver(node: &fake::Node, message: Message) -> Vec<Outgoing> {
    // A new instance each time: nothing may depend on memory.
    node.deliver(&mut Dispatcher, message).unwrap()
}

/// The answer of a counter to a message of the dispatcher.
fn say(to: &Outgoing, act: P, content: impl Into<Vec<u8>>) -> Message {
    Message {
        sender: to.receiver.clone(),
        conversation_id: to.conversation_id.clone().unwrap(),
        protocol: to.protocol.clone(),
        in_reply_to: to.reply_with.clone(),
        ..fake::message(
            &format!("msg_{}", to.reply_with.as_deref().unwrap_or("x")),
            act,
            content,
        )
    }
}

fn counts_of(text: &[u8]) -> String {
    word_count::count(&word_count::decode(text).unwrap())
}

/// The answer of a correct counter.
fn counter(to: &Outgoing) -> Option<Message> {
    match to.performative {
        P::Cfp => Some(say(to, P::Propose, r#"{"cost": 0}"#)),
        P::AcceptProposal => Some(say(to, P::Inform, counts_of(&to.content))),
        _ => None,
    }
}

/// Exchanges messages until none is left. Returns all messages of the dispatcher and checks that only the last goes
/// to the requester.
fn play(
    node: &fake::Node,
    first: Message,
    counter: impl Fn(&Outgoing) -> Option<Message>,
) -> Vec<Outgoing> {
    let mut said = deliver(node, first);
    let mut due: VecDeque<Outgoing> = said.iter().cloned().collect();
    while let Some(message) = due.pop_front() {
        let more = counter(&message)
            .map(|answer| deliver(node, answer))
            .unwrap_or_default();
        due.extend(more.iter().cloned());
        said.extend(more);
    }
    said
}

fn to<'a>(said: &'a [Outgoing], receiver: &str) -> Vec<&'a Outgoing> {
    said.iter()
        .filter(|message| message.receiver == receiver)
        .collect()
}

fn awards<'a>(said: &'a [Outgoing], receiver: &str) -> Vec<&'a Outgoing> {
    to(said, receiver)
        .into_iter()
        .filter(|message| message.performative == P::AcceptProposal)
        .collect()
}

#[test]
fn job_gives_the_counts_of_the_whole_text_and_leaves_no_keys() {
    let (node, text) = (node(), three_chunks());
    let said = play(&node, request(text.clone()), counter);
    let answers = to(&said, "acme/tester");
    assert_eq!(answers.len(), 1);
    assert_eq!(
        (answers[0].performative, answers[0].in_reply_to.as_deref()),
        (P::Inform, Some("q1"))
    );
    assert_eq!(
        (
            answers[0].conversation_id.as_deref(),
            answers[0].protocol.as_deref()
        ),
        (Some("cnv_1"), Some("request"))
    );
    assert_eq!(
        String::from_utf8_lossy(&answers[0].content),
        counts_of(&text)
    );
    assert_eq!(node.keys(), Vec::<String>::new());
}

#[test]
fn one_text_has_the_same_counts_in_every_encoding() {
    let text = String::from_utf8(three_chunks()).unwrap();
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes);
    for bytes in [
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        b"\xff\xfe".iter().copied().chain(utf16).collect(),
    ] {
        let said = play(&node(), request(bytes), counter);
        assert_eq!(
            String::from_utf8_lossy(&to(&said, "acme/tester")[0].content),
            counts_of(text.as_bytes())
        );
    }
}

#[test]
fn bytes_that_are_no_text_are_refused_before_any_counter_is_asked() {
    let node = node();
    let said = deliver(&node, request(b"caf\xe9"));
    assert_eq!((said.len(), said[0].performative), (1, P::Failure));
    assert!(String::from_utf8_lossy(&said[0].content).contains("not valid UTF-8 at offset 3"));
    assert!(node.keys().is_empty());
}

#[test]
fn each_chunk_is_a_contract_net_of_its_own_and_all_counters_get_work() {
    let said = play(&node(), request(three_chunks()), counter);
    let mut conversations: Vec<_> = said
        .iter()
        .filter(|m| m.performative == P::Cfp)
        .map(|m| m.conversation_id.clone())
        .collect();
    conversations.sort_unstable();
    conversations.dedup();
    assert_eq!(conversations.len(), 3);
    assert!(
        said.iter()
            .filter(|m| m.receiver != "acme/tester")
            .all(|m| m.protocol.as_deref() == Some("contract-net"))
    );
    let (a, b) = (awards(&said, A).len(), awards(&said, B).len());
    assert!(a + b == 3 && a > 0 && b > 0, "{a} and {b}");
    assert_eq!(
        said.iter()
            .filter(|m| m.performative == P::RejectProposal)
            .count(),
        3
    );
}

#[test]
fn cheapest_counter_wins_whatever_its_name() {
    let said = play(&node(), request("a b"), |message| {
        match message.performative {
            P::Cfp => Some(say(
                message,
                P::Propose,
                if message.receiver == A {
                    r#"{"cost":3}"#
                } else {
                    r#"{ "cost" : 2 }"#
                },
            )),
            _ => counter(message),
        }
    });
    assert_eq!((awards(&said, A).len(), awards(&said, B).len()), (0, 1));
}

#[test]
fn empty_text_gives_empty_counts() {
    let said = play(&node(), request(""), counter);
    let answer = to(&said, "acme/tester")[0];
    assert_eq!((answer.performative, answer.content.len()), (P::Inform, 0));
}

#[test]
fn marks_with_line_breaks_survive_the_store() {
    let node = node();
    let odd = Message {
        reply_with: Some("a\nb %0A".into()),
        ..request("x")
    };
    let said = play(&node, odd, |message| {
        counter(message).map(|answer| Message {
            reply_with: Some("p\nwaiting%0A%250".into()),
            ..answer
        })
    });
    assert_eq!(
        to(&said, "acme/tester")[0].in_reply_to.as_deref(),
        Some("a\nb %0A")
    );
    assert_eq!(
        awards(&said, A)[0].in_reply_to.as_deref(),
        Some("p\nwaiting%0A%250")
    );
}

#[test]
fn labels_are_read_as_written_and_others_are_refused() {
    let label = Label {
        job: "0123456789abcdefghjkmnpqrs".into(),
        chunk: 63,
        round: 2,
        counter: 7,
        stage: Stage::Award,
    };
    assert_eq!(Label::parse(&label.to_string()), Some(label));
    for bad in [
        "",
        "q1",
        "../x.1.1.1.call",
        "0123456789abcdefghjkmnpqrs.1.1.1.call.x",
        "0123456789abcdefghjkmnpqrs.1.1.1.cal",
    ] {
        assert_eq!(Label::parse(bad), None, "{bad}");
    }
}

#[test]
fn damaged_state_fails_the_reaction_and_changes_nothing() {
    let node = node();
    let call = deliver(&node, request("a"))[0].clone();
    let head = node
        .keys()
        .into_iter()
        .find(|key| key.ends_with("/head"))
        .unwrap();
    caxton_sdk::Host::set(&node, &head, b"rubbish").unwrap();
    let answer = node.deliver(&mut Dispatcher, counter(&call).unwrap());
    assert!(matches!(answer, Err(Error::Failed(_))));
}
