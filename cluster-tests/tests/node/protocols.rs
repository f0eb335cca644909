//! Cards, and what the translations of other protocols share with the REST API. `.ci/clients` has their official clients.

use anyhow::{Context as _, Result};
use caxton_api::paths::{self, fill};
use caxton_cli::client::Request;
use serde_json::{Value, json};

use crate::node::{
    jwt::configured,
    permissions::callers::{call, text, with_key},
    shell::succeed,
};

#[tokio::test(flavor = "multi_thread")]
async fn card_is_kept_by_a_deployment_and_removed_by_an_empty_flag() -> Result<()> {
    let (home, _node, admin) = configured("")?;
    let schema = r#"{"type":"object"}"#;
    for (flags, expected) in [
        (
            &*format!("--description Repeats --input-schema '{schema}'"),
            json!([1, "Repeats", schema]),
        ),
        ("--env A=1", json!([2, "Repeats", schema])),
        ("--input-schema ''", json!([3, "Repeats", null])),
        (
            &format!("--input-schema '{schema}'"),
            json!([4, "Repeats", schema]),
        ),
        ("--description ''", json!([5, null, null])),
    ] {
        succeed(&home, &format!("caxton agent deploy demo:echo {flags}"))?;
        let card = call(
            &admin,
            "GET",
            &fill(paths::CARD, &["default", "echo"]),
            Value::Null,
        )
        .await?;
        assert_eq!(
            json!([card["version"], card["description"], card["input_schema"]]),
            expected,
            "{flags}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_protocol_reaches_only_the_agents_of_its_credential_within_its_trace() -> Result<()> {
    let (home, _node, admin) = configured("")?;
    succeed(
        &home,
        "for name in one two; do caxton agent deploy demo:echo --name $name --description Repeats || exit; done",
    )?;
    let key = call(
        &admin,
        "POST",
        paths::API_KEYS,
        json!({ "name": "shop", "scopes": ["send default/one"] }),
    )
    .await?;
    let shop = with_key(&admin, Some(text(&key, "key")?))?;
    let rpc = |method: &str, params: Value| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    for (path, body, pointer) in [
        (paths::OPENAI_MODELS, Value::Null, "/data"),
        (paths::MCP, rpc("tools/list", json!({})), "/result/tools"),
    ] {
        let listed = call(
            &shop,
            if body.is_null() { "GET" } else { "POST" },
            path,
            body,
        )
        .await?;
        assert_eq!(
            listed
                .pointer(pointer)
                .and_then(Value::as_array)
                .map(Vec::len),
            Some(1),
            "{listed}"
        );
    }
    assert_eq!(
        call(&shop, "GET", paths::A2A_ONLY_CARD, Value::Null).await?["name"],
        "one"
    );
    for agent in ["one", "two"] {
        let message = json!({ "message": { "messageId": "m", "parts": [{ "text": "ä\n" }] } });
        for (path, body, pointer) in [
            (
                paths::OPENAI_CHAT.to_owned(),
                json!({ "model": agent, "messages": [{ "role": "user", "content": "ä\n" }] }),
                "/choices/0/message/content",
            ),
            (
                paths::MCP.to_owned(),
                rpc(
                    "tools/call",
                    json!({ "name": agent, "arguments": { "message": "ä\n" } }),
                ),
                "/result/content/0/text",
            ),
            (
                fill(paths::A2A, &["default", agent]),
                rpc("SendMessage", message),
                "/result/task/artifacts/0/parts/0/text",
            ),
        ] {
            let response = shop
                .send(Request::new("POST".parse()?, path).json(&body)?)
                .await?;
            let trace = response.headers()["x-trace-id"].to_str()?.to_owned();
            let body: Value = serde_json::from_slice(&shop.bytes(response).await?)?;
            assert_eq!(
                body.pointer(pointer) == Some(&json!("ä\n")),
                agent == "one",
                "{body}"
            );
            if agent == "one" {
                let trace =
                    call(&admin, "GET", &fill(paths::TRACE, &[&trace]), Value::Null).await?;
                assert_eq!(trace["messages"][0]["receiver"], "default/one");
            }
        }
    }
    // The log has the first denial, and counts its repetitions.
    let denials = succeed(&home, "caxton audit list --type authorization.deny")?;
    assert!(denials.contains("default/two"), "{denials}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn users_of_one_model_never_share_a_state() -> Result<()> {
    let (home, _node, admin) = configured("")?;
    succeed(
        &home,
        r#"set -e; caxton agent deploy demo:script --name plain
        caxton agent deploy demo:script --name chat --entities --description Counts \
            --input-schema '{"type": "object", "properties": {"entity": {"type": ["string", "null"]}}}'"#,
    )?;
    let key = json!({ "name": "ada", "scopes": ["send default/chat/ada"] });
    let key = call(&admin, "POST", paths::API_KEYS, key).await?;
    let ada = with_key(&admin, Some(text(&key, "key")?))?;
    for (client, mut body, expected) in [
        (&admin, json!({ "model": "chat", "user": "ada" }), "1"),
        (&admin, json!({ "model": "chat", "user": "bob" }), "1"),
        (
            &admin,
            json!({ "model": "default/chat", "safety_identifier": "ada" }),
            "2",
        ),
        (
            &admin,
            json!({ "model": "default/chat/ada", "user": "bob" }),
            "3",
        ),
        (&ada, json!({ "model": "chat", "user": "ada" }), "4"),
        (&ada, json!({ "model": "chat", "user": "bob" }), "403"),
        (&ada, json!({ "model": "chat" }), "403"),
        (&admin, json!({ "model": "chat" }), "400"),
        (&admin, json!({ "model": "chat", "user": "" }), "400"),
        (&admin, json!({ "model": "plain", "user": "ada" }), "1"),
        (&admin, json!({ "model": "plain" }), "2"),
    ] {
        body["messages"] = json!([{ "role": "user", "content": "add turns" }]);
        let request = Request::new("POST".parse()?, paths::OPENAI_CHAT).json(&body)?;
        let response = client.send(request).await?;
        let status = response.status().as_u16().to_string();
        let reply: Value = serde_json::from_slice(&client.bytes(response).await?)?;
        let content = reply["choices"][0]["message"]["content"].as_str();
        assert_eq!(content.unwrap_or(&status), expected, "{body}: {reply}");
    }
    let params = json!({ "name": "chat", "arguments": { "entity": null } });
    let request = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    let result = call(&admin, "POST", paths::MCP, request).await?;
    assert!(result.to_string().contains("`entity` must be"), "{result}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_of_openais_paths_has_the_message_that_its_clients_show() -> Result<()> {
    let (_home, _node, admin) = configured("")?;
    let stranger = with_key(&admin, None)?;
    for (client, path, status, expected) in [
        (&stranger, paths::OPENAI_MODELS, 401, "API key"),
        (&admin, "/v1/responses", 404, "openai.chat(MODEL)"),
    ] {
        let response = client.send(Request::new("GET".parse()?, path)).await?;
        assert_eq!(response.status().as_u16(), status);
        let body: Value = serde_json::from_slice(&client.bytes(response).await?)?;
        assert!(
            text(&body["error"], "message")?.contains(expected),
            "{body}"
        );
        assert_eq!(body["status"], status);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_message_of_an_agent_without_a_journal_has_its_parts_once() -> Result<()> {
    let (home, _node, _admin) = configured("")?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name plain --no-journal --description Runs",
    )?;
    for (script, expected) in [
        ("part-now a\npart b", json!(["a", "b", ""])),
        ("part-now a\nsay c", json!(["a", "c"])),
        ("part-now a\nsay ab", json!(["ab"])),
    ] {
        let params = json!({ "message": { "messageId": script, "parts": [{ "text": script }] } });
        let rpc = json!({ "jsonrpc": "2.0", "id": 1, "method": "SendStreamingMessage", "params": params });
        let request = Request::new("POST".parse()?, fill(paths::A2A, &["default", "plain"]));
        let mut events = home.client()?.stream(request.json(&rpc)?).await?;
        let only: Value = serde_json::from_str(&events.next().await?.context("no event")?.data)?;
        let parts = only["result"]["message"]["parts"].as_array().into_iter();
        let texts = Value::from_iter(parts.flatten().map(|part| part["text"].clone()));
        assert_eq!(texts, expected, "{only}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_are_listed_by_page_and_filter_for_a_key_that_may_read() -> Result<()> {
    let (home, _node, admin) = configured("")?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name jobs --entities --description Runs",
    )?;
    let path = fill(paths::A2A, &["default", "jobs"]);
    let rpc = |method: &str, params: Value| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    for (entity, script) in [("a", "say one"), ("b", "fail two"), ("a", "say three")] {
        let message = json!({ "message": { "messageId": script, "contextId": entity, "parts": [{ "text": script }] } });
        call(&admin, "POST", &path, rpc("SendMessage", message)).await?;
    }
    let list = async |params: Value| call(&admin, "POST", &path, rpc("ListTasks", params)).await;
    let contexts = |page: &Value| {
        let tasks = page["result"]["tasks"].as_array().into_iter().flatten();
        String::from_iter(tasks.filter_map(|task| task["contextId"].as_str()))
    };
    for (params, expected) in [
        (json!({}), "aba"),
        (json!({ "contextId": "a" }), "aa"),
        (json!({ "status": "TASK_STATE_FAILED" }), "b"),
        (
            json!({ "statusTimestampAfter": "2999-01-01T00:00:00Z" }),
            "",
        ),
    ] {
        let page = list(params).await?;
        assert_eq!(contexts(&page), expected, "{page}");
        assert!(page["result"]["tasks"][0].get("artifacts").is_none());
    }
    let first = list(json!({ "pageSize": 2, "includeArtifacts": true })).await?;
    assert_eq!(
        first["result"]["tasks"][0]["artifacts"][0]["parts"][0]["text"],
        "three"
    );
    let rest = list(json!({ "pageToken": first["result"]["nextPageToken"] })).await?;
    assert_eq!([contexts(&first), contexts(&rest)], ["ab", "a"]);
    assert_eq!(
        list(json!({ "pageSize": 0 })).await?["error"]["code"],
        -32602
    );

    let key = json!({ "name": "shop", "scopes": ["send default/jobs"] });
    let key = call(&admin, "POST", paths::API_KEYS, key).await?;
    let shop = with_key(&admin, Some(text(&key, "key")?))?;
    let refused = call(&shop, "POST", &path, rpc("ListTasks", json!({}))).await?;
    assert_eq!(refused["error"]["code"], -32004, "{refused}");
    Ok(())
}
