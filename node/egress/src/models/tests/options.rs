//! Images, formats, the choice of tools, and embeddings in the protocol of each provider.

use super::*;

fn body_of(request: &str) -> Value {
    serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// The body of the request, or why there was none.
async fn sent(provider: Provider, options: Options) -> Result<Value, CallFailure> {
    let server = Server::start(|_| {
        response(
            "400 Bad Request",
            "content-type: application/json\r\n",
            "{}",
        )
    })
    .await;
    let mut prompt = Prompt {
        options,
        ..prompt()
    };
    prompt.turns[1].images.push(Image {
        media_type: "image/png".to_owned(),
        base64: "AAAA".to_owned(),
    });
    prompt.check()?;
    let failure = complete(&client(), &model(provider, &server), prompt)
        .await
        .unwrap_err();
    server
        .requests()
        .first()
        .map(|request| body_of(request))
        .ok_or(failure)
}

#[tokio::test]
async fn options_and_images_are_sent_in_the_form_of_each_provider() {
    let (schema, url) = (json!({ "type": "object" }), "data:image/png;base64,AAAA");
    let format = Format::Schema {
        name: "sum".to_owned(),
        schema: schema.clone(),
        is_strict: true,
    };
    let forced = Options {
        tool_choice: ToolChoice::Tool("math/add".to_owned()),
        has_single_call: true,
        format: format.clone(),
        ..Options::default()
    };
    let stopped = Options {
        tool_choice: ToolChoice::None,
        format,
        stop: vec![".".to_owned()],
        top_p: Some(0.5),
        ..Options::default()
    };
    for (provider, options, expected) in [
        (
            Provider::OpenAi,
            &forced,
            json!({
                "/tool_choice": { "type": "function", "function": { "name": "math__add" } },
                "/parallel_tool_calls": false,
                "/response_format": { "type": "json_schema", "json_schema": { "name": "sum", "schema": schema, "strict": true } },
                "/messages/1/content": [{ "type": "image_url", "image_url": { "url": url } }, { "type": "text", "text": "Add" }],
            }),
        ),
        (
            Provider::OpenAi,
            &stopped,
            json!({ "/tool_choice": "none", "/stop": ["."], "/top_p": 0.5, "/parallel_tool_calls": null }),
        ),
        (
            Provider::OpenAiResponses,
            &forced,
            json!({
                "/tool_choice": { "type": "function", "name": "math__add" },
                "/text/format": { "type": "json_schema", "name": "sum", "schema": schema, "strict": true },
                "/input/1/content": [{ "type": "input_image", "image_url": url, "detail": "auto" }, { "type": "input_text", "text": "Add" }],
            }),
        ),
        (
            Provider::Anthropic,
            &forced,
            json!({
                "/tool_choice": { "type": "tool", "name": "math__add", "disable_parallel_tool_use": true },
                "/output_config/format": { "type": "json_schema", "schema": schema },
                "/messages/0/content/0": { "type": "image", "source": { "type": "base64", "media_type": "image/png", "data": "AAAA" } },
            }),
        ),
        (
            Provider::Anthropic,
            &stopped,
            json!({ "/tool_choice": { "type": "none" }, "/stop_sequences": ["."], "/top_p": 0.5 }),
        ),
        (
            Provider::Ollama,
            &stopped,
            json!({ "/tools": null, "/format": schema, "/options/stop": ["."], "/messages/1/images": ["AAAA"] }),
        ),
    ] {
        let body = sent(provider, options.clone()).await.unwrap();
        for (pointer, value) in expected.as_object().unwrap() {
            assert_eq!(
                body.pointer(pointer).unwrap_or(&Value::Null),
                value,
                "{provider:?} {pointer}"
            );
        }
    }
}

#[tokio::test]
async fn option_that_a_provider_would_ignore_is_refused() {
    let usual = Options::default;
    for (provider, options, expected) in [
        (
            Provider::OpenAiResponses,
            Options {
                stop: vec![".".to_owned()],
                ..usual()
            },
            "stop sequences",
        ),
        (
            Provider::Anthropic,
            Options {
                format: Format::Json,
                ..usual()
            },
            "needs a schema",
        ),
        (
            Provider::Ollama,
            Options {
                tool_choice: ToolChoice::Required,
                ..usual()
            },
            "cannot demand",
        ),
        (
            Provider::OpenAi,
            Options {
                tool_choice: ToolChoice::Tool("other".to_owned()),
                ..usual()
            },
            "needs that tool",
        ),
    ] {
        let failure = sent(provider, options).await.unwrap_err();
        assert!(failure.reason.contains(expected), "{failure}");
    }
}

#[tokio::test]
async fn embeddings_are_in_the_order_of_their_texts_and_complete() {
    let unordered = r#"{"data": [{"index": 1, "embedding": [2]}, {"index": 0, "embedding": [1]}], "usage": {"prompt_tokens": 7}}"#;
    for (provider, answer, dimensions, expected) in [
        (
            Provider::OpenAi,
            unordered,
            Some(1),
            Ok("POST /v1/embeddings "),
        ),
        (
            Provider::Ollama,
            r#"{"embeddings": [[1], [2]], "prompt_eval_count": 7}"#,
            None,
            Ok("POST /api/embed "),
        ),
        (
            Provider::OpenAi,
            unordered,
            Some(2),
            Err("ignored `dimensions`"),
        ),
        (
            Provider::Ollama,
            r#"{"embeddings": [[1]]}"#,
            None,
            Err("a vector for each text"),
        ),
        (Provider::Anthropic, "", None, Err("has no embeddings")),
    ] {
        let server = Server::start(move |_| {
            response("200 OK", "content-type: application/json\r\n", answer)
        })
        .await;
        let texts = ["a", "b"].map(str::to_owned);
        let result = model(provider, &server)
            .embed(
                &client(),
                (&texts, dimensions),
                "key",
                (&Arc::default(), 1_000),
            )
            .await;
        match expected {
            Ok(line) => {
                assert_eq!(
                    result,
                    Ok(Embeddings {
                        vectors: vec![vec![1.0], vec![2.0]],
                        input_tokens: Some(7)
                    })
                );
                let request = server.requests().remove(0);
                assert!(request.starts_with(line), "{request}");
                assert_eq!(body_of(&request)["input"], json!(texts));
            }
            Err(reason) => assert!(result.unwrap_err().reason.contains(reason)),
        }
    }
}
