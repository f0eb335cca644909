//! Completions that are cut off, broken off, or streamed in unusual parts.

use super::*;

#[tokio::test]
async fn completion_that_is_cut_off_has_no_tool_calls() {
    let function = json!({ "name": "math__add", "arguments": "" });
    let chat = |reason: &str| json!({ "choices": [{ "message": { "tool_calls": [{ "function": function }] }, "finish_reason": reason }] });
    let message = |reason: &str| json!({ "type": "message", "content": [{ "type": "tool_use", "name": "math__add", "input": {} }], "stop_reason": reason });
    let output = json!([{ "type": "function_call", "name": "math__add", "arguments": "" }]);
    for (provider, answer, reason) in [
        (Provider::OpenAi, chat("length"), "length"),
        (Provider::OpenAi, chat("SAFETY"), "content_filter"),
        (Provider::Anthropic, message("max_tokens"), "length"),
        (
            Provider::Anthropic,
            message("model_context_window_exceeded"),
            "length",
        ),
        (Provider::Anthropic, message("refusal"), "refusal"),
        (
            Provider::Ollama,
            json!({ "message": { "tool_calls": [{ "function": function }] }, "done": true, "done_reason": "length" }),
            "length",
        ),
        (
            Provider::OpenAiResponses,
            json!({ "output": output, "status": "incomplete", "incomplete_details": { "reason": "max_output_tokens" } }),
            "length",
        ),
    ] {
        let (_, completion) = generate(provider, whole(&answer)).await.1.unwrap();
        assert_eq!(
            (completion.stop_reason.as_str(), completion.tool_calls),
            (reason, Vec::new()),
            "{answer}"
        );
    }
    assert!(
        generate(Provider::OpenAi, whole(&chat("new_word")))
            .await
            .1
            .is_err()
    );
}

#[tokio::test]
async fn completion_that_its_server_breaks_off_fails() {
    let half = delta(&json!({ "content": "The refund is " }));
    let end = |reason: &str| json!({ "choices": [{ "delta": {}, "finish_reason": reason }] });
    let overloaded =
        json!({ "type": "error", "error": { "type": "overloaded_error", "message": "later" } });
    let unpaid = json!({ "error": { "type": "insufficient_quota", "message": "pay" } });
    for (answer, kind) in [
        (events(&[half.clone(), end("error")]), FailureKind::Failed),
        (
            events(&[half.clone(), end("insufficient_system_resource")]),
            FailureKind::Failed,
        ),
        (
            response(
                "200 OK",
                "content-type: text/event-stream\r\n",
                &format!("data: {half}\n\ndata: [DONE]\n\n"),
            ),
            FailureKind::Failed,
        ),
        (
            whole(
                &json!({ "choices": [{ "message": { "content": "The" }, "error": { "code": 502 } }] }),
            ),
            FailureKind::Failed,
        ),
        (
            events(&[half.clone(), overloaded.clone()]),
            FailureKind::Failed,
        ),
        (events(&[overloaded]), FailureKind::Busy),
        (
            response("429 No", "", &unpaid.to_string()),
            FailureKind::Quota,
        ),
    ] {
        assert_eq!(
            generate(Provider::OpenAi, answer.clone())
                .await
                .1
                .unwrap_err()
                .kind,
            kind,
            "{answer}"
        );
    }
}

#[tokio::test]
async fn streamed_parts_reach_their_calls_whatever_their_index() {
    const NAME: &str = "math__add";
    let (begin, one, two) = (r#"{"a":"#, "1}", "2}");
    let first_of = |id| (id, NAME, begin);
    let rest = |text| ("", "", text);
    let in_turn = [first_of("c1"), rest(one), first_of("c2"), rest(two)];
    for (indices, parts) in [
        ([None; 4], in_turn),
        ([Some(0); 4], in_turn),
        ([0, 1, 2, 3].map(Some), in_turn),
        (
            [Some(0); 4],
            [first_of(""), rest(one), first_of(""), rest(two)],
        ),
        (
            [0, 1, 0, 1].map(Some),
            [first_of("c1"), first_of("c1"), rest(one), rest(two)],
        ),
        (
            [None; 4],
            [
                first_of("c1"),
                first_of("c2"),
                ("c1", "", one),
                ("c2", NAME, two),
            ],
        ),
        (
            [0, 0, 1, 1].map(Some),
            [
                first_of("c1"),
                ("x", "", one),
                first_of("c2"),
                ("y", "", two),
            ],
        ),
    ] {
        let part = |(index, (id, name, arguments)): (Option<u8>, (&str, &str, &str))| {
            delta(
                &json!({ "tool_calls": [{ "index": index, "id": id, "function": { "name": name, "arguments": arguments } }] }),
            )
        };
        let mut documents: Vec<_> = indices.into_iter().zip(parts).map(part).collect();
        documents.push(json!({ "choices": [{ "finish_reason": "tool_calls" }] }));
        let calls = generate(Provider::OpenAi, events(&documents))
            .await
            .1
            .unwrap()
            .1
            .tool_calls;
        let arguments = Vec::from_iter(calls.iter().map(|call| call.arguments.as_str()));
        assert_eq!(
            arguments,
            [r#"{"a":1}"#, r#"{"a":2}"#],
            "{indices:?} {parts:?}"
        );
        assert_ne!(calls[0].id, calls[1].id);
    }
}
