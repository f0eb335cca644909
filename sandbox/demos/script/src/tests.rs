use std::time::Duration;

use caxton_sdk::Delivery;
use caxton_sdk::fake::{self, Node};

use super::*;

mod external;
mod tasks;

fn deliver(node: &Node, script: &str) -> Result<Vec<Outgoing>, Error> {
    node.deliver(
        &mut Script,
        fake::message("m", Performative::Request, script),
    )
}

fn output(node: &Node, script: &str) -> String {
    let reply = deliver(node, script).unwrap().pop().unwrap();
    String::from_utf8(reply.content).unwrap()
}

#[test]
fn keys_are_written_read_and_substituted() {
    let node = Node::default();
    node.set_env("BEFORE", "add n");
    let script = "add n\n\nset k a b\nappend k c\nget none\nspin 1\nsay $k $n x$n $\ntrap-unless k";
    assert_eq!(output(&node, script), "1\n2\n\na bc, 2 x$n $");
    assert_eq!(output(&node, r"say a\nb\\nc\\\nd\e"), "3\na\nb\\nc\\\nd\\e");
    assert_eq!(deliver(&node, "quiet\nsay a"), Ok(vec![]));
}

#[test]
fn query_is_a_script_if_the_environment_requests_it() {
    let node = Node::default();
    node.set_env("QUERIES", "run");
    let query = fake::message("m", Performative::Query, "say a");
    let reply = node.deliver(&mut Script, query).unwrap().pop().unwrap();
    assert_eq!(reply.content, b"a");
}

#[test]
fn script_continues_after_a_failed_call() {
    let node = Node::default();
    node.on_ask("echo", |request| {
        Ok(request.reply(Performative::Inform, request.content.clone()))
    });
    let script = "ask agent a\nask-once echo b\nask-within 5 echo c d";
    assert_eq!(
        output(&node, script),
        "error cycle: acme/agent → acme/agent\nb\nc d"
    );
    let asked = node.asked();
    assert_eq!(
        (asked[0].delivery, asked[1].reply_by),
        (Some(Delivery::AtMostOnce), Some(5))
    );
}

#[test]
fn timers_schedules_and_publications_run_their_scripts() {
    let node = Node::default();
    node.set_now(0);
    node.set_env("ON_SCHEDULE", "origin");
    let script = "after 20 a origin\nat 10 b origin\nmany 2 30 t origin\ncancel t0\ncancel t0\ntimers\norigin";
    assert_eq!(output(&node, script), "true\nfalse\na b t1\nmessage");
    assert_eq!(
        node.advance(Duration::from_millis(30), &mut Script),
        Ok(vec![])
    );
    for message in [node.schedule("daily"), node.publication("news", "origin")] {
        assert_eq!(node.deliver(&mut Script, message), Ok(vec![]));
    }
    let origins = "message,timer b,timer a,timer t1,schedule daily,topic news,";
    assert_eq!(output(&node, "get origins"), origins);
}

#[test]
fn messages_leave_in_the_order_of_their_commands() {
    let node = Node::default();
    let script = "subscribe a\nsubscribe b\nunsubscribe a\npart x\nsend sink y\npublish news z";
    let sent = deliver(&node, script).unwrap();
    let receivers: Vec<_> = sent.iter().map(|sent| &sent.receiver).collect();
    assert_eq!(
        receivers,
        ["acme/tester", "sink", "topic:news", "acme/tester"]
    );
    assert_eq!(sent[0].reply_with.as_deref(), Some("caxton:part"));
    assert_eq!(node.subscriptions(), ["b"]);
}

#[test]
fn other_performatives_and_answers_of_the_node_are_only_counted() {
    let node = Node::default();
    let mut answer = fake::message("m", Performative::Inform, "trap");
    answer.sender = "node".to_owned();
    for message in [answer, fake::message("m", Performative::Query, "trap")] {
        assert_eq!(node.deliver(&mut Script, message), Ok(vec![]));
    }
    assert_eq!(output(&node, "get other"), "2");
}

#[test]
fn errors_name_their_command() {
    let node = Node::default();
    assert_eq!(
        deliver(&node, "fail no"),
        Err(Error::Failed("no".to_owned()))
    );
    for (script, expected) in [("jump", "`jump`"), ("add", "`add`"), ("after x a b", "`x`")] {
        let failed = deliver(&node, script);
        assert!(
            matches!(failed, Err(Error::Invalid(text)) if text.contains(expected)),
            "{script}"
        );
    }
}

#[test]
#[should_panic(expected = "key `k` does not exist")]
fn missing_key_traps() {
    let _ = deliver(&Node::default(), "trap-unless k");
}

#[test]
fn migration_converts_each_value_once() {
    let node = Node::default();
    (0..250).for_each(|n| node.set_value(&format!("k{n}"), "a"));
    node.set_env("STATE_FORMAT", "2");
    assert!(matches!(
        node.migrate(&mut Script, 1),
        Err(Error::Failed(_))
    ));
    node.set_env("MIGRATE", "upper");
    assert_eq!(node.migrate(&mut Script, 1), Ok(3));
    assert!(
        node.keys()
            .iter()
            .all(|key| node.value(key).unwrap() == b"A!")
    );
}

#[test]
#[should_panic(expected = "`MIGRATE` is `trap`")]
fn migration_traps_even_without_keys() {
    let node = Node::default();
    node.set_env("STATE_FORMAT", "2");
    node.set_env("MIGRATE", "trap");
    let _ = node.migrate(&mut Script, 1);
}

#[test]
fn only_an_entity_deletes_itself() {
    let node = Node::default();
    let mut request = fake::message("m", Performative::Request, "add n\ndelete-entity");
    request.receiver += "/alice";
    assert_eq!(node.deliver(&mut Script, request).unwrap().len(), 1);
    assert!(node.entities().is_empty());
    assert!(deliver(&node, "delete-entity").is_err());
}
