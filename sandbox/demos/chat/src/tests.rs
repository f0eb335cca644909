//! The chat on the fake node.

use caxton_sdk::Completion;
use caxton_sdk::Performative::{Cancel, Query, Refuse, Request};
use caxton_sdk::fake::{self, Node};

use super::*;

/// A node whose model answers with the number of turns in the prompt.
fn node() -> Node {
    let node = Node::default();
    node.on_prompt("default", |prompt| {
        Ok(Completion::new(prompt.turns.len().to_string()))
    });
    node
}

fn send(node: &Node, id: &str, performative: Performative, text: &str) -> Result<String, Error> {
    let mut message = fake::message("m", performative, text);
    message.sender = "operator:ada".to_owned();
    message.receiver = format!("acme/chat/{id}");
    let reply = node.deliver(&mut Chat, message)?.remove(0);
    Ok(String::from_utf8(reply.content).unwrap())
}

#[test]
fn each_entity_has_its_history_until_a_cancel() {
    let node = node();
    for (id, text) in [("alice", "a"), ("bob", "x"), ("alice", "b"), ("alice", "c")] {
        send(&node, id, Request, text).unwrap();
    }
    let turns = node.prompted().pop().unwrap().turns;
    let texts: Vec<_> = turns.into_iter().map(|turn| turn.text).collect();
    assert_eq!(texts, ["a", "1", "b", "3", "c"]);
    assert_eq!(send(&node, "alice", Query, "").unwrap(), "6");
    send(&node, "alice", Cancel, "").unwrap();
    assert_eq!(node.entities(), ["bob"]);
}

#[test]
fn prompt_has_only_the_recent_turns() {
    let node = node();
    for (id, bytes, turns) in [("short", 1, "41"), ("long", 10 << 10, "7")] {
        for _ in 0..25 {
            send(&node, id, Request, &"a".repeat(bytes)).unwrap();
        }
        assert_eq!(send(&node, id, Request, "a").unwrap(), turns);
    }
}

#[test]
fn streamed_answer_is_stored() {
    let node = node();
    node.set_env("STREAM", "true");
    assert_eq!(send(&node, "alice", Request, "a").unwrap(), "");
    assert_eq!(node.sent_parts().len(), 1);
    assert_eq!(node.entity_value("alice", &turn_key(1)).unwrap(), b"1");
}

#[test]
fn bad_request_or_incomplete_answer_stores_nothing() {
    let node = Node::default();
    let mut cut = Completion::new("a");
    cut.stop_reason = "length".to_owned();
    node.set_completions("default", [cut, Completion::new("")]);
    for text in [" ", &"a".repeat((8 << 20) + 1), "a", "b"] {
        send(&node, "alice", Request, text).unwrap_err();
    }
    assert_eq!(node.prompted().len(), 2);
    assert!(node.entity_keys("alice").is_empty());
}

#[test]
fn agent_itself_refuses_with_the_address_of_an_entity() {
    let request = fake::message("m", Request, "a");
    let reply = node().deliver(&mut Chat, request).unwrap().remove(0);
    assert_eq!(reply.performative, Refuse);
    assert!(String::from_utf8_lossy(&reply.content).contains("`acme/agent/ID`"));
}
