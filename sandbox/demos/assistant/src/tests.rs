use caxton_sdk::fake::{self, Node};
use caxton_sdk::{Role, Tool};

use super::*;

fn ask_as(node: &Node, sender: &str, content: &str) -> Result<String, Error> {
    let mut request = fake::message("m", Performative::Request, content);
    request.sender = sender.to_owned();
    let reply = node.deliver(&mut Assistant, request)?.remove(0);
    assert_eq!(reply.performative, Performative::Inform);
    Ok(String::from_utf8(reply.content).unwrap())
}

fn ask(node: &Node, content: &str) -> Result<String, Error> {
    ask_as(node, "operator:ada", content)
}

fn add_tool(node: &Node, name: &str, result: ToolResult) {
    node.on_tool(Tool::new(name, "", "{}"), move |_| Ok(result.clone()));
}

#[test]
fn question_and_text_reach_the_named_model() {
    let node = Node::default();
    node.set_env("MODEL", "small");
    node.on_prompt("small", |prompt| {
        assert_eq!(prompt.turns[0].role, Role::System);
        Ok(Completion::new(&prompt.turns[1].text))
    });
    let with_text = "<text>\na\n\nb\n</text>\n\nWho?";
    for (content, expected) in [
        ("Who?\n", "Who?"),
        ("42", "42"),
        ("Who?\n\n</text>", "<text>\n<\\/text>\n</text>\n\nWho?"),
        ("Who?\n\na\n\nb\n", with_text),
        ("Who?\r\n\r\na\r\n\r\nb", with_text),
        (r#"{"question": "Who?", "text": "a\n\nb"}"#, with_text),
        (r#"{"question": "Who?"}"#, "Who?"),
    ] {
        assert_eq!(ask(&node, content).unwrap(), expected);
    }
    assert!(node.sent_parts().is_empty());
}

#[test]
fn request_without_a_question_costs_no_tokens() {
    let node = Node::default();
    for content in [
        " ",
        "\n\na",
        r#"{"text": "a"}"#,
        r#"{"question": "a", "text": 1}"#,
    ] {
        let refused = ask(&node, content);
        assert!(matches!(refused, Err(Error::Invalid(_))), "{content}");
    }
    assert!(node.prompted().is_empty());
}

#[test]
fn results_and_errors_of_tools_go_back_to_the_model() {
    let node = Node::default();
    let structured = r#"{"content":[],"structuredContent":{"mm":3}}"#;
    add_tool(&node, "sky/now", ToolResult::new("rain"));
    add_tool(&node, "sky/past", ToolResult::error("no data"));
    add_tool(&node, "sky/sum", structured.to_owned().into());
    let calls = Completion::new("")
        .with_tool_call("1", "sky/now", r#"{"city":"Graz"}"#)
        .with_tool_call("2", "sky/past", "{}")
        .with_tool_call("3", "sky/sum", "{}")
        .with_tool_call("4", "bank/pay", "{}");
    node.set_completions("default", [calls.clone(), Completion::new("It rains.")]);
    assert_eq!(ask(&node, "Weather?").unwrap(), "It rains.");
    assert_eq!(node.called_tools()[0].1, r#"{"city":"Graz"}"#);
    let prompts = node.prompted();
    assert_eq!(prompts[0].tools.len(), 3);
    let expected = (prompts[0].clone().completion(&calls))
        .tool_result("1", "rain")
        .tool_result("2", "error: no data")
        .tool_result("3", structured)
        .tool_result("4", "error: denied: the test has no tool `bank/pay`");
    assert_eq!(prompts[1], expected);
}

#[test]
fn rounds_are_limited() {
    let node = Node::default();
    node.on_prompt("default", |_| {
        Ok(Completion::new("").with_tool_call("1", "sky/now", "{}"))
    });
    assert!(matches!(ask(&node, "Weather?"), Err(Error::Quota(_))));
    assert_eq!((node.called_tools().len(), node.prompted().len()), (8, 9));
}

#[test]
fn answer_is_streamed_to_an_operator_and_replied_to_an_agent() {
    let node = Node::default();
    node.set_env("STREAM", "true");
    let call = Completion::new("Looking.").with_tool_call("1", "sky/now", "{}");
    let answer = Completion::new("It rains.");
    node.set_completions("default", [call, answer.clone(), answer.clone(), answer]);
    assert_eq!(ask(&node, "Weather?").unwrap(), "");
    assert_eq!(node.sent_parts(), ["Looking.", "\n", "It ", "rains."]);
    for sender in ["acme/desk", "operator:hook-shop"] {
        assert_eq!(ask_as(&node, sender, "Weather?").unwrap(), "It rains.");
    }
    assert!(node.sent_parts().is_empty());
}

#[test]
fn error_of_the_model_keeps_its_kind_and_reason() {
    let node = Node::default();
    node.on_prompt("default", |_| Err(CallError::new("quota", "0 tokens left")));
    for stream in ["false", "true"] {
        node.set_env("STREAM", stream);
        let expected = Error::Failed("quota: 0 tokens left".to_owned());
        assert_eq!(ask(&node, "Weather?"), Err(expected));
    }
}

#[test]
fn incomplete_answer_is_an_error() {
    let node = Node::default();
    for (reason, text) in [
        ("length", "--max-tokens"),
        ("content_filter", "`content_filter`"),
    ] {
        let stop_reason = reason.to_owned();
        node.set_completions(
            "default",
            [Completion {
                stop_reason,
                ..Completion::new("It")
            }],
        );
        let error = ask(&node, "Weather?").unwrap_err();
        assert!(format!("{error:?}").contains(text), "{error:?}");
    }
}

#[test]
fn results_that_do_not_fit_into_the_prompt_are_errors_for_the_model() {
    let node = Node::default();
    add_tool(&node, "sky/all", ToolResult::new(&"x".repeat(300_000)));
    let calls = Completion::new("")
        .with_tool_call("1", "sky/all", "{}")
        .with_tool_call("2", "sky/all", "{}");
    node.set_completions("default", [calls, Completion::new("It rains.")]);
    ask(&node, "Weather?").unwrap();
    let turns = node.prompted().remove(1).turns;
    assert_eq!(turns[3].text.len(), 300_000);
    assert_eq!(
        turns[4].text,
        "error: the result has 300000 bytes, which is too large"
    );
}
