use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::{
    CallFailure, Destination, FailureKind,
    testing::{Server, client, masker, response, secret},
    tools::Description,
};

mod incomplete;
mod options;
mod reasoning;

const KEY: &str = "sk-0123456789";

fn turn(role: Role, text: &str) -> Turn {
    Turn::new(role, text.to_owned())
}

fn call(id: &str, arguments: &str) -> ToolCall {
    ToolCall {
        id: id.to_owned(),
        name: "math/add".to_owned(),
        arguments: arguments.to_owned(),
    }
}

fn prompt() -> Prompt {
    let input_schema = json!({ "type": "object" });
    Prompt {
        turns: vec![
            turn(Role::System, "Be brief"),
            turn(Role::User, "Add"),
            Turn {
                tool_calls: vec![call("c1", r#"{"a":1}"#)],
                ..turn(Role::Assistant, "")
            },
            Turn {
                tool_call_id: Some("c1".to_owned()),
                ..turn(Role::Tool, "1")
            },
        ],
        tools: vec![Description {
            name: "math/add".to_owned(),
            description: "Adds".to_owned(),
            input_schema,
        }],
        tokens_max: 9,
        temperature: None,
        options: Options::default(),
    }
}

/// The request that the server has received, and the pieces with the completion.
async fn generate(
    provider: Provider,
    answer: String,
) -> (String, Result<(Vec<String>, Completion), CallFailure>) {
    let server = Server::start(move |_| answer.clone()).await;
    let result = complete(&client(), &model(provider, &server), prompt()).await;
    (server.requests().remove(0), result)
}

fn model(provider: Provider, server: &Server) -> Model {
    Model {
        provider,
        base: Destination::parse(&server.url("")).unwrap(),
        name: "small".to_owned(),
        key: Some(secret(KEY)),
        masker: masker(KEY),
        headers: crate::ServerHeaders::default(),
        fields: serde_json::Map::new(),
    }
}

async fn complete(
    client: &crate::Client,
    model: &Model,
    prompt: Prompt,
) -> Result<(Vec<String>, Completion), CallFailure> {
    let mut generation = model
        .generate(client, prompt, true, "key-1", (&Arc::default(), 1_000))
        .await?;
    let mut pieces = Vec::new();
    while let Some(piece) = generation.next().await? {
        pieces.push(piece);
    }
    Ok((pieces, generation.finish()?))
}

fn events(documents: &[Value]) -> String {
    let events: String = documents
        .iter()
        .map(|document| format!("data: {document}\r\n\r\n"))
        .collect();
    response(
        "200 OK",
        "content-type: text/event-stream\r\n",
        &format!(": comment\n\n{events}"),
    )
}

fn whole(document: &Value) -> String {
    response(
        "200 OK",
        "content-type: application/json\r\n",
        &format!("{document:#}"),
    )
}

fn body(request: &str) -> Value {
    serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn delta(delta: &Value) -> Value {
    json!({ "choices": [{ "delta": delta, "finish_reason": null }] })
}

/// Checks the streamed and the whole form of one completion, and returns the request.
async fn check(provider: Provider, streamed: String, at_once: &Value, id: &str) -> String {
    let expected = Completion {
        text: "I add ".to_owned(),
        tool_calls: vec![call(id, r#"{"a":2}"#)],
        stop_reason: "tool-calls".to_owned(),
        input_tokens: Some(7),
        output_tokens: Some(3),
    };
    let (request, result) = generate(provider, streamed).await;
    assert_eq!(
        result.unwrap(),
        (vec!["I ".to_owned(), "add ".to_owned()], expected.clone())
    );
    assert_eq!(
        generate(provider, whole(at_once)).await.1.unwrap().1,
        expected
    );
    request
}

#[tokio::test]
async fn openai_completes_with_text_and_tool_calls() {
    let usage = json!({ "prompt_tokens": 7, "completion_tokens": 3 });
    let streamed = events(&[
        delta(&json!({ "role": "assistant", "content": "I " })),
        delta(&json!({ "content": "add " })),
        delta(
            &json!({ "tool_calls": [{ "index": 0, "id": "c2", "function": { "name": "math__add", "arguments": "{\"a\"" } }] }),
        ),
        delta(&json!({ "tool_calls": [{ "index": 0, "function": { "arguments": ":2}" } }] })),
        json!({ "choices": [{ "delta": {}, "finish_reason": "tool_calls" }] }),
        json!({ "choices": [], "usage": usage }),
    ]);
    let calls =
        json!([{ "id": "c2", "function": { "name": "math__add", "arguments": "{\"a\":2}" } }]);
    let at_once = json!({ "choices": [{ "message": { "content": "I add ", "tool_calls": calls } }], "usage": usage });
    let request = check(Provider::OpenAi, streamed, &at_once, "c2").await;
    assert!(
        request.starts_with("POST /v1/chat/completions ")
            && request.contains(&format!("authorization: Bearer {KEY}"))
    );
    let body = body(&request);
    assert_eq!(
        body["messages"][2]["tool_calls"][0]["function"],
        json!({ "name": "math__add", "arguments": "{\"a\":1}" })
    );
    assert_eq!(
        body["messages"][3],
        json!({ "role": "tool", "content": "1", "tool_call_id": "c1" })
    );
    assert_eq!(
        (&body["max_tokens"], body.get("temperature")),
        (&json!(9), None)
    );
}

#[tokio::test]
async fn openai_servers_may_send_blocks_and_calls_with_one_index() {
    let blocks =
        json!([{ "type": "thinking", "text": "hm" }, { "type": "text", "text": "I add " }]);
    let whole_call = |id, arguments| {
        delta(
            &json!({ "tool_calls": [{ "index": 0, "id": id, "function": { "name": "math__add", "arguments": arguments } }] }),
        )
    };
    let streamed = events(&[
        delta(&json!({ "content": blocks })),
        whole_call("c1", r#"{"a":1}"#),
        whole_call("c2", r#"{"a":2}"#),
        json!({ "choices": [{ "delta": {}, "finish_reason": "tool_calls" }] }),
    ]);
    let (_, completion) = generate(Provider::OpenAi, streamed).await.1.unwrap();
    assert_eq!(completion.text, "I add ");
    assert_eq!(
        completion.tool_calls,
        [call("c1", r#"{"a":1}"#), call("c2", r#"{"a":2}"#)]
    );
}

#[tokio::test]
async fn anthropic_completes_with_text_and_tool_calls() {
    let block = |index: u8, delta: Value| json!({ "type": "content_block_delta", "index": index, "delta": delta });
    let streamed = events(&[
        json!({ "type": "message_start", "message": { "usage": { "input_tokens": 5, "cache_read_input_tokens": 2, "output_tokens": 1 } } }),
        json!({ "type": "ping" }),
        block(0, json!({ "type": "text_delta", "text": "I " })),
        block(0, json!({ "type": "text_delta", "text": "add " })),
        json!({ "type": "content_block_start", "index": 1, "content_block": { "type": "tool_use", "id": "c2", "name": "math__add", "input": {} } }),
        block(
            1,
            json!({ "type": "input_json_delta", "partial_json": "{\"a\":2}" }),
        ),
        json!({ "type": "message_delta", "delta": { "stop_reason": "tool_use" }, "usage": { "output_tokens": 3 } }),
        json!({ "type": "message_stop" }),
    ]);
    let content = json!([{ "type": "text", "text": "I add " }, { "type": "tool_use", "id": "c2", "name": "math__add", "input": { "a": 2 } }]);
    let at_once = json!({ "type": "message", "content": content, "stop_reason": "tool_use", "usage": { "input_tokens": 7, "output_tokens": 3 } });
    let request = check(Provider::Anthropic, streamed, &at_once, "c2").await;
    assert!(
        request.starts_with("POST /v1/messages ") && request.contains(&format!("x-api-key: {KEY}"))
    );
    let body = body(&request);
    assert_eq!(body["system"], "Be brief");
    assert_eq!(
        body["messages"][1]["content"],
        json!([{ "type": "tool_use", "id": "c1", "name": "math__add", "input": { "a": 1 } }])
    );
    assert_eq!(
        body["messages"][2],
        json!({ "role": "user", "content": [{ "type": "tool_result", "tool_use_id": "c1", "content": "1" }] })
    );
}

#[tokio::test]
async fn ollama_completes_with_text_and_tool_calls() {
    let last = |text: &str| {
        let calls = json!([{ "function": { "name": "math__add", "arguments": { "a": 2 } } }]);
        json!({ "message": { "content": text, "tool_calls": calls }, "done": true, "done_reason": "stop", "prompt_eval_count": 7, "eval_count": 3 })
    };
    let lines = format!(
        "{}\n{}",
        json!({ "message": { "content": "I " }, "done": false }),
        last("add ")
    );
    let streamed = response("200 OK", "content-type: application/x-ndjson\r\n", &lines);
    let request = check(Provider::Ollama, streamed, &last("I add "), "call_2").await;
    assert!(request.starts_with("POST /api/chat "));
    assert_eq!(
        body(&request)["messages"][3],
        json!({ "role": "tool", "content": "1", "tool_name": "math__add" })
    );
    assert_eq!(body(&request)["truncate"], false);
    assert_eq!(body(&request)["options"], json!({ "num_predict": 9 }));
}

#[tokio::test]
async fn key_that_a_model_spreads_over_events_is_masked() {
    let mut documents: Vec<_> = KEY
        .chars()
        .map(|letter| delta(&json!({ "content": letter })))
        .collect();
    documents.push(json!({ "choices": [{ "finish_reason": "stop" }] }));
    let (pieces, completion) = generate(Provider::OpenAi, events(&documents))
        .await
        .1
        .unwrap();
    assert_eq!(
        (pieces.concat(), completion.text.as_str()),
        ("[masked]".to_owned(), "[masked]")
    );
}

#[tokio::test]
async fn errors_and_hostile_responses_have_their_kinds() {
    let wrong_key = format!(
        r#"{{"error": {{"message": "wrong key \u0073{}"}}}}"#,
        &KEY[1..]
    );
    let word = delta(&json!({ "content": "a word of some twenty bytes " }));
    for (answer, kind, reason) in [
        (
            response("401 No", "", &wrong_key),
            FailureKind::Denied,
            "401 Unauthorized: wrong key [masked]",
        ),
        (
            response("429 No", "retry-after: 7\r\n", "slow down"),
            FailureKind::Busy,
            "(retry-after: 7): slow down",
        ),
        (
            response("307 No", "location: /other\r\n", ""),
            FailureKind::Invalid,
            "307",
        ),
        (
            response("200 OK", "", "<html>"),
            FailureKind::Failed,
            "not JSON",
        ),
        (
            whole(&json!({ "unrelated": true })),
            FailureKind::Failed,
            "check the model's provider",
        ),
        (
            events(std::slice::from_ref(&word)),
            FailureKind::Failed,
            "ends before the completion",
        ),
        (
            events(&[json!({ "error": "overloaded" })]),
            FailureKind::Failed,
            "reports: overloaded",
        ),
        (events(&vec![word; 50]), FailureKind::TooLarge, "1000 bytes"),
        (
            format!(
                "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n{}",
                ":\n".repeat(5_000)
            ),
            FailureKind::TooLarge,
            "8000 bytes",
        ),
    ] {
        let failure = generate(Provider::OpenAi, answer).await.1.unwrap_err();
        assert!(
            failure.kind == kind && failure.reason.contains(reason),
            "{failure:?}"
        );
    }
}

#[tokio::test]
async fn every_provider_learns_that_a_tool_has_failed() {
    for (provider, expected) in [
        (Provider::Anthropic, r#""is_error":true"#),
        (Provider::OpenAi, r#""content":"Error: 1""#),
        (Provider::OpenAiResponses, r#""output":"Error: 1""#),
        (Provider::Ollama, r#""content":"Error: 1""#),
    ] {
        let server = Server::start(|_| String::new()).await;
        let mut prompt = prompt();
        prompt.turns[3].is_error = true;
        let _no_answer = complete(&client(), &model(provider, &server), prompt).await;
        let request = server.requests().remove(0);
        assert!(request.contains(expected), "{request}");
    }
}
