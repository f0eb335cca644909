use caxton_sdk::{CallError, Completion, Response, Tool, ToolResult};

use super::*;

/// A node with the secret `key`, and a server that answers with the `authorization` and the body that it receives.
fn connected() -> Node {
    let node = Node::default();
    node.set_secret("key", "s3cret", &["a.example"]);
    node.on_fetch("https://a.example/*", |request| {
        let authorization = request.header_value("authorization").unwrap_or("-");
        let body = [authorization.as_bytes(), b"|", &request.body].concat();
        Ok(Response::new(200, body).with_header("ETag", "7"))
    });
    node
}

#[test]
fn settings_apply_only_to_the_next_request() {
    let node = connected();
    let script = "header authorization Bearer {{key}}\ntimeout 50\nno-redirects\n\
        fetch-times 2 GET https://a.example/\nfetch POST https://a.example/ a b\nfetch-headers GET https://a.example/";
    let expected = "200 Bearer s3cret|\n200 -|a b\n200\netag: 7";
    assert_eq!(output(&node, script), expected);
    let requests = node.fetched().into_iter();
    let settings = requests.map(|made| (made.timeout_ms, made.follow_redirects));
    let (set, default) = ((Some(50), false), (None, true));
    assert_eq!(settings.collect::<Vec<_>>(), [set, set, default, default]);
}

#[test]
fn request_that_is_not_made_uses_up_the_settings() {
    let script = "header authorization a\nfetch GET https://a.example/{{none}}\nfetch GET https://a.example/";
    let expected = "error denied: the test has no secret `none`\n200 -|";
    assert_eq!(output(&connected(), script), expected);
}

#[test]
fn long_body_is_cut() {
    let node = Node::default();
    for (len, end) in [(4_096, ""), (4_097, " … 4097 bytes")] {
        node.set_response("https://*", Response::new(200, "a".repeat(len)));
        let expected = format!("200 {}{end}", "a".repeat(4_096));
        assert_eq!(output(&node, "fetch GET https://a.example/"), expected);
    }
}

#[test]
fn placeholders_replace_only_names_in_double_braces() {
    let node = connected();
    let placeholder = output(&node, "placeholder key");
    assert_eq!(
        output(&node, r#"log a{{key}}{{{key}}} {"a":{"b":{}}} {{ {{}}"#),
        ""
    );
    let expected = format!(
        r#"Level::Info: a{placeholder}{{{placeholder}}} {{"a":{{"b":{{}}}}}} {{{{ {{{{}}}}"#
    );
    assert_eq!(node.log(), [expected]);
    assert_eq!(output(&node, "say {{key}}"), "{{key}}");
}

#[test]
fn errors_are_output_and_the_script_continues() {
    let node = connected();
    let commands = [
        "fetch GET https://b.example/",
        "fetch-headers GET https://a.example/{{key}}",
        "header a {{none}}",
        "secret key",
        "log-secret key",
        "model m a",
        "model-stream m a",
        "tool a/b {}",
    ];
    let lines = output(&node, &commands.join("\n"));
    let denied = lines
        .lines()
        .filter(|line| line.starts_with("error denied: "));
    assert_eq!(denied.count(), commands.len(), "{lines}");
    node.on_prompt("m", |_| Err(CallError::new("quota", "0 tokens left")));
    assert_eq!(output(&node, "model m a"), "error quota: 0 tokens left");
}

#[test]
fn malformed_line_fails_the_reaction() {
    for script in [
        "fetch GET",
        "timeout x",
        "wasi-all",
        "scan-memory abc",
        "scan-memory +1",
    ] {
        let failed = deliver(&connected(), script);
        assert!(matches!(failed, Err(Error::Invalid(_))), "{script}");
    }
}

#[test]
fn raw_value_is_output_and_logged() {
    let node = connected();
    node.allow_raw_secret("key");
    assert_eq!(output(&node, "secret key\nlog-secret key"), "s3cret");
    assert_eq!(node.log(), ["Level::Info: s3cret"]);
}

#[test]
fn completion_is_output_with_its_calls_and_can_be_streamed() {
    let node = Node::default();
    node.on_prompt("m", |prompt| {
        let mut completion = Completion::new(&prompt.turns[0].text);
        (completion.input_tokens, completion.output_tokens) = (3, 5);
        Ok(completion.with_tool_call("1", "a/b", "{}"))
    });
    let expected = "x y (tool-calls, 3+5 tokens)\ncall a/b {}";
    assert_eq!(output(&node, "model m x y"), expected);
    assert_eq!(output(&node, "part-now a b\nmodel-stream m x y"), expected);
    assert_eq!(node.sent_parts(), ["a b", "x ", "y"]);
}

#[test]
fn tools_are_listed_and_get_their_json_verbatim() {
    let node = Node::default();
    let tool = Tool::new("a/b", "Says yes", "{}");
    node.on_tool(tool, |_| Ok(ToolResult::new("yes")));
    let expected = format!("a/b: Says yes\n{}", ToolResult::new("yes").json());
    assert_eq!(output(&node, "tools\ntool a/b"), expected);
    output(&node, r#"tool a/b {"a": "\n\\"}"#);
    let arguments: Vec<_> = node.called_tools().into_iter().map(|call| call.1).collect();
    assert_eq!(arguments, ["{}", r#"{"a": "\n\\"}"#]);
}
