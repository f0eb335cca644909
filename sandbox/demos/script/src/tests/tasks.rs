use caxton_sdk::{Completion, Response, Tool};

use super::*;

fn node() -> Node {
    let node = Node::default();
    node.on_ask("echo", |request| {
        Ok(request.reply(Performative::Inform, request.content.clone()))
    });
    node
}

fn run(node: &Node, script: &str) -> Result<String, Error> {
    let durable = Message {
        delivery: Delivery::AtLeastOnce,
        ..fake::message("m", Performative::Request, script)
    };
    let reply = node.deliver(&mut Script, durable)?.pop().unwrap();
    Ok(String::from_utf8(reply.content).unwrap())
}

#[test]
fn task_has_the_output_of_its_command() {
    let node = node();
    node.set_response("https://a.example/", Response::new(200, "a"));
    node.on_prompt("default", |_| Ok(Completion::new("b c")));
    node.on_tool(Tool::new("a/b", "", "{}"), |json| {
        Ok(json.to_owned().into())
    });
    let commands = [
        "nap 5",
        "ask-within 9 echo a",
        "ask nobody a",
        "fetch GET https://a.example/",
        "model default a",
        "model-stream default a",
        "tool a/b",
    ];
    let started = commands.map(|line| format!("start {line}\n")).concat() + "all";
    assert_eq!(
        run(&node, &started).unwrap(),
        run(&node, &commands.join("\n")).unwrap()
    );
}

#[test]
fn any_takes_the_earliest_task_that_was_not_dropped() {
    let node = node();
    node.resolve_after(Duration::from_millis(5), "paid", "12");
    let script = "start nap 9\nstart nap 1\nstart promise paid\ndrop 2\nany\nall";
    assert_eq!(run(&node, script).unwrap(), "12\nok");
    assert_eq!(
        run(&node, "start nap 9\nstart ask nobody a\nany\nall").unwrap(),
        run(&node, "ask nobody a\nnap 9").unwrap()
    );
    for script in ["drop 1", "start say a", "start", "into key"] {
        assert!(matches!(run(&node, script), Err(Error::Invalid(_))));
    }
}

#[test]
fn output_can_be_part_of_a_later_request() {
    let script = "into url promise-url paid\ninto id send-id echo a\nask echo [${url},${id}]${";
    assert_eq!(
        run(&node(), script).unwrap(),
        "[https://node.example/promises/m.paid,msg_sent1]${"
    );
}

#[test]
fn cancelled_script_compensates_and_returns_the_error() {
    let node = node();
    let script = "nap 9\nif-ok ask echo ship\nif-error ask echo undo\ncheck";
    assert_eq!(run(&node, script).unwrap(), "ok\nship");
    node.cancel_after(Duration::from_millis(1));
    assert!(run(&node, script).unwrap_err().is_cancelled());
    assert!(
        node.asked()
            .iter()
            .map(|request| &request.content)
            .eq([b"ship", b"undo"])
    );
}
