//! One conversation in each protocol, and requests that are refused. `.ci/libraries` has the official clients.

use caxton_egress::models::{Format, ToolCall, ToolChoice};

use super::*;

fn parse(path: &str, body: Value) -> Result<ModelRequest, CallFailure> {
    let (url, body) = (
        format!("https://example.com/v1/{path}"),
        with(json!({ "model": "small" }), body),
    );
    ModelRequest::parse(
        ("POST", &url, body.to_string().as_bytes()),
        "1".to_owned(),
        7,
    )
}

fn prompt_of(path: &str, body: Value) -> Prompt {
    let Work::Complete(prompt) = parse(path, body).unwrap().work else {
        panic!("{path} has no prompt");
    };
    *prompt
}

#[test]
fn same_conversation_is_the_same_prompt_in_each_protocol() {
    let (schema, url, arguments) = (
        json!({ "type": "object" }),
        "data:image/png;base64,AAAA",
        r#"{"a":1}"#,
    );
    let chat = prompt_of(
        "chat/completions",
        json!({
            "messages": [
                { "role": "developer", "content": "Be brief" },
                { "role": "user", "content": [{ "type": "text", "text": "Add" }, { "type": "image_url", "image_url": { "url": url } }] },
                { "role": "assistant", "content": "Wait", "tool_calls": [{ "id": "c1", "function": { "name": "add", "arguments": arguments } }] },
                { "role": "tool", "tool_call_id": "c1", "content": "1" },
            ],
            "tools": [{ "type": "function", "function": { "name": "add", "parameters": schema } }],
            "tool_choice": { "type": "function", "function": { "name": "add" } },
            "response_format": { "type": "json_schema", "json_schema": { "schema": schema } },
            "parallel_tool_calls": false, "max_completion_tokens": 9, "n": 1, "logprobs": false, "user": "ada",
        }),
    );
    let responses = prompt_of(
        "responses",
        json!({
            "instructions": "Be brief",
            "input": [
                { "role": "user", "content": [{ "type": "input_text", "text": "Add" }, { "type": "input_image", "image_url": url }] },
                { "type": "item_reference", "id": "msg_1.text.V2FpdA" },
                { "type": "function_call", "call_id": "c1", "name": "add", "arguments": arguments },
                { "type": "function_call_output", "call_id": "c1", "output": "1" },
            ],
            "tools": [{ "type": "function", "name": "add", "parameters": schema }],
            "tool_choice": { "type": "function", "name": "add" },
            "text": { "format": { "type": "json_schema", "schema": schema } },
            "parallel_tool_calls": false, "max_output_tokens": 9,
        }),
    );
    let anthropic = prompt_of(
        "messages?beta=true",
        json!({
            "system": [{ "type": "text", "text": "Be brief" }],
            "messages": [
                { "role": "user", "content": [{ "type": "text", "text": "Add" }, { "type": "image", "source": { "type": "base64", "media_type": "image/png", "data": "AAAA" } }] },
                { "role": "assistant", "content": [{ "type": "text", "text": "Wait" }, { "type": "tool_use", "id": "c1", "name": "add", "input": { "a": 1 } }] },
                { "role": "user", "content": [{ "type": "tool_result", "tool_use_id": "c1", "content": "1" }] },
            ],
            "tools": [{ "name": "add", "input_schema": schema }],
            "tool_choice": { "type": "tool", "name": "add", "disable_parallel_tool_use": true },
            "output_config": { "format": { "type": "json_schema", "schema": schema } },
            "max_tokens": 9,
        }),
    );
    assert_eq!(chat.check(), Ok(()));
    assert_eq!(
        (
            chat.turns.len(),
            chat.turns[1].images.len(),
            chat.tokens_max
        ),
        (4, 1, 9)
    );
    assert_eq!(chat.options.tool_choice, ToolChoice::Tool("add".to_owned()));
    assert!(chat.options.has_single_call && matches!(chat.options.format, Format::Schema { .. }));
    assert_eq!(format!("{responses:?}"), format!("{chat:?}"));
    assert_eq!(format!("{anthropic:?}"), format!("{chat:?}"));
}

#[test]
fn failure_of_a_tool_stays_in_the_prompt() {
    let result =
        json!({ "type": "tool_result", "tool_use_id": "c1", "content": "1", "is_error": true });
    let body = json!({ "messages": [{ "role": "user", "content": [result] }], "max_tokens": 9 });
    assert!(prompt_of("messages", body).turns[0].is_error);
}

#[test]
fn request_that_the_node_cannot_follow_is_refused_with_its_cause() {
    let content = |part: Value| json!({ "messages": [{ "role": "user", "content": [part] }] });
    for (path, body, expected) in [
        ("files", json!({}), "other requests need a secret"),
        ("responses", json!({ "model": null }), "`model` is missing"),
        (
            "responses",
            json!({ "input": "a", "previous_response_id": "resp_1" }),
            "`previous_response_id`",
        ),
        (
            "responses",
            json!({ "input": "a", "tools": [{ "type": "web_search" }] }),
            "`web_search`",
        ),
        (
            "responses",
            json!({ "input": "a", "tools": [{ "type": "custom", "name": "a" }] }),
            "`custom`",
        ),
        (
            "responses",
            json!({ "input": [{ "type": "item_reference", "id": "msg_1" }] }),
            "stores no items",
        ),
        ("chat/completions", json!({ "n": 2 }), "`n`"),
        (
            "chat/completions",
            json!({ "max_tokens": -1 }),
            "`max_tokens` has the wrong type",
        ),
        (
            "chat/completions",
            json!({ "messages": vec![json!({ "role": "user" }); 4_097] }),
            "at most 4096",
        ),
        (
            "chat/completions",
            content(json!({ "type": "input_audio" })),
            "`input_audio`",
        ),
        (
            "chat/completions",
            content(
                json!({ "type": "image_url", "image_url": { "url": "https://example.com/a.png" } }),
            ),
            "must not fetch",
        ),
        (
            "messages",
            content(json!({ "type": "image", "source": { "type": "url" } })),
            "must not fetch",
        ),
        (
            "messages",
            json!({ "tools": [{ "type": "bash_20250124", "name": "bash" }] }),
            "`bash_20250124`",
        ),
        (
            "embeddings",
            json!({ "input": [[1, 2]] }),
            "tokens are not supported",
        ),
    ] {
        let failure = parse(path, body).unwrap_err();
        assert!(failure.reason.contains(expected), "{failure}");
    }
}

#[test]
fn only_the_exact_key_is_for_the_node() {
    let check = |name: &str, value: &str| is_for_node(&[(name.to_owned(), value.to_owned())]);
    assert!(check("Authorization", "Bearer caxton-models") && check("x-api-key", "caxton-models"));
    assert!(
        !check("authorization", "Bearer caxton-models2") && !check("user-agent", "caxton-models")
    );
}

#[test]
fn output_of_responses_is_valid_input() {
    let call = ToolCall {
        id: "c1".to_owned(),
        name: "add".to_owned(),
        arguments: "{}".to_owned(),
    };
    let completion = Completion {
        text: "ä\n".to_owned(),
        tool_calls: vec![call],
        ..Completion::default()
    };
    let body = parse("responses", json!({ "input": "a" }))
        .unwrap()
        .writer
        .finish(&completion);
    let output = &serde_json::from_str::<Value>(&body).unwrap()["output"];
    for input in [
        output.clone(),
        json!([{ "type": "item_reference", "id": output[0]["id"] }, output[1]]),
    ] {
        let turns = prompt_of("responses", json!({ "input": input })).turns;
        assert_eq!(
            (turns.len(), &turns[0].text, &turns[0].tool_calls),
            (1, &completion.text, &completion.tool_calls)
        );
    }
}

#[test]
fn streamed_message_keeps_its_id_and_is_valid_input() {
    let completion = Completion {
        text: "ä".to_owned(),
        ..Completion::default()
    };
    let mut writer = parse("responses", json!({ "input": "a", "stream": true }))
        .unwrap()
        .writer;
    let stream = responses::text_events(&mut writer, "ä") + &writer.finish(&completion);
    let events = stream
        .lines()
        .filter_map(|line| line.strip_prefix("data: "));
    let events: Vec<Value> = events
        .map(|data| serde_json::from_str(data).unwrap())
        .collect();
    let output = &events.last().unwrap()["response"]["output"];
    assert_eq!(events[1]["item"]["id"], output[0]["id"]);

    let reference = |index: usize| json!({ "type": "item_reference", "id": output[index]["id"] });
    for input in [
        output.clone(),
        json!([reference(0), reference(1)]),
        json!([output[0], reference(1)]),
    ] {
        let turns = prompt_of("responses", json!({ "input": input })).turns;
        assert_eq!((turns.len(), &turns[0].text), (1, &completion.text));
    }
    assert!(parse("responses", json!({ "input": [reference(0)] })).is_err());
}

#[test]
fn client_that_stores_nothing_gets_only_the_message() {
    let completion = Completion {
        text: "ä".to_owned(),
        ..Completion::default()
    };
    for stream in [false, true] {
        let request = json!({ "input": "a", "stream": stream, "store": false });
        let body = parse("responses", request)
            .unwrap()
            .writer
            .finish(&completion);
        assert!(body.contains(r#""id":"msg_1""#), "{body}");
        assert!(!body.contains(".text.") && !body.contains("rs_"), "{body}");
    }
}
