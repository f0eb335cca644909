//! Entities through the command line and the REST API.

use anyhow::{Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Deployment, SendMessage},
};
use caxton_cli::{client::Request, values::shell_word};
use caxton_cluster_tests::{
    Home,
    operator::{durable, message, until},
};
use serde_json::{Value, json};

use crate::binary;
use crate::node::{
    calls::{deploy_scripts, script, until_key},
    node,
    permissions::callers::{call, text, with_key},
    shell::{run, succeed, three_nodes},
};

const ADA: &str = "default/one/ada";
const BOB: &str = "default/one/bob";

/// A path of the agent `one`, with a query.
fn path(template: &str, query: &str) -> String {
    format!("{}?{query}", fill(template, &["default", "one"]))
}

/// The output of a command of `caxton`.
fn caxton(home: &Home, line: &str) -> Result<String> {
    succeed(home, &format!("caxton {line}"))
}

/// Runs a command that must end with this code, and print this text.
pub(super) fn expect(home: &Home, line: &str, code: i32, part: &str) -> Result<()> {
    let ran = run(home, &format!("caxton {line} 2>&1"))?;
    let printed = Vec::from_iter(ran.text().split_whitespace()).join(" ");
    ensure!(
        ran.code == code && printed.contains(part),
        "{line}: {}: {printed}",
        ran.code
    );
    Ok(())
}

/// One field of all items of a page.
fn fields(page: &Value, field: &str) -> Value {
    page["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_entities_are_kept_until_they_are_turned_off() -> Result<()> {
    let (home, _node, operator) = node()?;
    let deploy = "agent deploy demo:script --name one";
    expect(
        &home,
        &format!("{deploy} --expire-after 1s"),
        2,
        "need an agent with entities",
    )?;
    expect(
        &home,
        &format!("{deploy} --entities --entities-max 0"),
        2,
        "must be 1 to",
    )?;
    let project = "name = 'one'\nprogram = 'demo:script'\nentities = true\nentities_max = 1\nexpire_after = '1d'";
    std::fs::write(home.path().join("caxton.toml"), project)?;
    expect(&home, "agent deploy", 0, "--to default/one/alice")?;
    for (flags, code, part) in [
        ("--idle-after 2d", 2, "1ms to 1d"),
        ("--expire-after 1ms", 2, "1s to 3650d"),
        (
            "--expire-after 1h --dry-run",
            8,
            "deletes existing entities",
        ),
        ("--no-entities --dry-run", 8, "refuses messages"),
    ] {
        expect(&home, &format!("{deploy} {flags}"), code, part)?;
    }
    let longer = run(
        &home,
        &format!("caxton {deploy} --expire-after 2d --dry-run 2>&1"),
    )?;
    ensure!(longer.code == 8 && !longer.text().contains("warning"));
    let refusal = async |to| {
        let error = operator
            .send(&message(to, "inform", ""), None)
            .await
            .unwrap_err();
        (error.status, json!(error.reason))
    };
    caxton(&home, &format!("{deploy} --idle-after 1h"))?;
    assert_eq!(script(&operator, ADA, "add n").await?, "1");
    assert_eq!(refusal(BOB).await, (Some(409), json!("entity-limit")));
    let shown: Value = serde_json::from_str(&caxton(&home, "agent show one -o json")?)?;
    assert_eq!([&shown["entities"], &shown["active_entities"]], [1, 1]);
    let mut settings = shown["settings"].clone();
    assert_eq!(
        settings["entities"],
        json!({"max": 1, "idle_after_ms": 3_600_000, "expire_after_ms": 86_400_000})
    );
    settings["program"] = "demo:script".into();
    let again: Deployment = serde_json::from_value(settings)?;
    assert_eq!(operator.deploy("one", &again).await?.outcome, "unchanged");
    expect(
        &home,
        &format!("{deploy} --expire-after never"),
        0,
        "expire_after_ms: 1d 0h",
    )?;

    caxton(&home, &format!("{deploy} --no-entities"))?;
    assert_eq!(refusal(ADA).await, (Some(409), json!("no-entities")));
    expect(
        &home,
        "agent delete one --dry-run",
        0,
        "1 entity including all data",
    )?;
    expect(&home, "agent delete one", 2, "entit")?;
    caxton(&home, &format!("{deploy} --entities"))?;
    assert_eq!(script(&operator, ADA, "add n").await?, "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_of_entities_are_any_text() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--entities")?;
    let longest = "é".repeat(128);
    let ids = ["../a//b?c=%2F&d+e#f,g", "it's \"Zoë\" <猫@$HOME>", &longest];
    for id in ids {
        let address = format!("default/one/{id}");
        assert_eq!(script(&operator, &address, "add n\nlog hello").await?, "1");
        let word = shell_word(&address);
        for (line, output) in [
            ("message send --content 'add n' --wait --to ID", "2"),
            ("entity show ID --jq .id", id),
            ("agent kv get ID n", "2"),
            ("agent logs ID --jq '.items[].entity'", id),
            ("trace list --agent ID --jq '.items | length'", "2"),
        ] {
            assert_eq!(caxton(&home, &line.replace("ID", &word))?, output, "{line}");
        }
        expect(
            &home,
            &format!("agent kv get {word} none"),
            3,
            &format!("caxton agent kv list {word}"),
        )?;
    }
    assert_eq!(
        caxton(
            &home,
            "trace list --agent one --jq '[.items[] | select(.receiver != \"default/one\")] | length'"
        )?,
        "6"
    );
    let mut cursor = None;
    for id in ids {
        let request =
            Request::get(path(paths::AGENT_ENTITIES, "limit=1")).query_if("cursor", cursor);
        let page: Value = operator.client.call(request).await?;
        assert_eq!(fields(&page, "id"), json!([id]));
        cursor = text(&page, "next").ok();
    }
    assert_eq!(cursor, None);
    assert_eq!(
        caxton(&home, "entity list one --prefix ../ --jq '.items[].id'")?,
        ids[0]
    );
    for id in ["", "*", "a\nb", &format!("{longest}x")] {
        let sent = operator
            .send(&message(&format!("default/one/{id}"), "inform", ""), None)
            .await;
        assert_eq!(sent.unwrap_err().status, Some(422), "{id}");
        let keys = Request::get(path(paths::AGENT_KEYS, "limit=1")).query("entity", id);
        assert_eq!(operator.client.send(keys).await?.status(), 422, "{id}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_about_an_entity_leave_its_agent_and_other_entities_alone() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--entities --schedule 'yearly=0 0 1 1 *'")?;
    for address in ["one", ADA, BOB] {
        script(&operator, address, "add n\nat 4102444800000 far add n").await?;
    }
    assert_eq!(
        caxton(&home, &format!("agent timers list {ADA} -o name"))?,
        "far"
    );
    for (line, code, part) in [
        ("entity show ID --jq .timers", 0, "1"),
        ("entity show ID --jq .keys", 0, "1"),
        ("entity delete ID --dry-run", 0, "besides 1 stored key"),
        ("agent timers cancel ID far --dry-run", 0, "of entity"),
        ("agent timers cancel ID far --yes", 0, "cancelled"),
        ("agent timers cancel ID far --yes", 3, "unknown timer"),
        ("agent kv set ID n 41", 0, "set"),
        (
            "message send --to ID --content 'add n' --wait --sign --jq .answer.content",
            0,
            "42",
        ),
        ("agent kv delete ID n --yes", 0, "deleted"),
        ("agent stop ID", 2, "is an entity"),
        ("agent delete ID --yes", 2, "is an entity"),
        ("agent logs ID one", 2, "cannot be combined"),
        ("entity delete ID --all --yes", 2, "is an entity"),
        ("entity delete one --yes", 2, "--prefix or --all"),
        ("entity delete one --prefix '' --yes", 2, "--prefix"),
        ("message send --to one/ada --content x", 3, ADA),
        (
            "message send --to one/a@b --content x",
            2,
            "default/one/a@b",
        ),
        (
            "message send --to ID --content 'get n' --wait --trace",
            0,
            "→ default/one/ada",
        ),
        ("entity show one/ada", 2, ADA),
        (
            &format!("entity show ID{}", "a".repeat(254)),
            2,
            "invalid entity id",
        ),
        ("entity delete one --prefix=-x --dry-run", 0, "`-x`"),
        ("entity delete ID", 2, "not confirmed"),
        ("entity delete ID --dry-run", 0, "deletes entity"),
        ("entity delete ID --yes", 0, "deleted"),
        ("entity show ID", 3, "unknown entity"),
        ("agent kv set ID n 1", 3, "unknown entity"),
    ] {
        expect(&home, &line.replace("ID", ADA), code, part)?;
    }
    for query in ["limit=1", "prefix=", "all=false", "prefix=b&all=true"] {
        let request = Request::delete(path(paths::AGENT_ENTITIES, query));
        assert_eq!(
            operator.client.send(request).await?.status(),
            422,
            "{query}"
        );
    }
    for address in ["one", BOB] {
        assert_eq!(script(&operator, address, "get n\ntimers").await?, "1\nfar");
    }
    let keyed = |to| SendMessage {
        idempotency_key: Some("once".into()),
        ..durable(to, "request", "add n")
    };
    for _ in 0..2 {
        assert_eq!(operator.ask(keyed(ADA)).await?, "1");
    }
    assert_eq!(
        operator.send(&keyed(BOB), None).await.unwrap_err().status,
        Some(422)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_of_deleted_entities_can_be_replayed() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--entities")?;
    script(&operator, ADA, "set n 7").await?;
    caxton(&home, "agent stop one")?;
    let batch =
        json!({"messages": [durable(ADA, "inform", "add n"), durable(BOB, "inform", "add n")]});
    call(&operator.client, "POST", paths::MESSAGE_BATCHES, batch).await?;
    assert_eq!(
        caxton(&home, &format!("entity show {ADA} --jq .waiting"))?,
        "1"
    );
    expect(
        &home,
        "entity delete one --all --yes",
        0,
        "2 entities deleted",
    )?;
    until("dead letters", async || {
        Ok((operator.dead_letters().await?.len() == 2).then_some(()))
    })
    .await?;
    let receivers = |agent| {
        caxton(
            &home,
            &format!("message dead-letters list --agent {agent} --jq '.items[].receiver'"),
        )
    };
    assert_eq!(receivers(ADA)?, ADA);
    caxton(&home, "agent start one")?;
    caxton(
        &home,
        &format!("message dead-letters replay --agent {ADA} --yes"),
    )?;
    until_key(&operator, ADA, "n", "1").await?;
    assert_eq!(receivers("one")?, BOB);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_logs_and_deletions_leave_out_denied_entities() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--entities --idle-after 1h")?;
    for id in ["ada", "al", "amy", "bob"] {
        script(
            &operator,
            &format!("default/one/{id}"),
            &format!("log {id}\nsubscribe news"),
        )
        .await?;
    }
    script(&operator, "one", "log agent").await?;
    caxton(&home, "operator set staff --role administrator")?;
    let policy = r#"@id("not-al") forbid (principal == Operator::"staff", action in [Action::"read", Action::"logs", Action::"remove"], resource)
        when { context has entity && context.entity == "al" };"#;
    call(
        &operator.client,
        "PUT",
        &fill(paths::POLICY, &["hold"]),
        json!({"text": policy}),
    )
    .await?;
    let client = async |name: &str, scopes: &[&str]| {
        let key = json!({"name": name, "operator": "staff", "scopes": scopes});
        let key = call(&operator.client, "POST", paths::API_KEYS, key).await?;
        with_key(&operator.client, Some(text(&key, "key")?))
    };
    let (staff, ada) = (
        client("staff", &[]).await?,
        client("ada", &["observe default/one/ada"]).await?,
    );
    for log in [
        path(paths::AGENT_LOGS, "tail=9"),
        format!("{}?agent=one", paths::LOGS),
    ] {
        let lines = staff.call(Request::get(&log)).await?;
        assert_eq!(
            fields(&lines, "text"),
            json!(["ada", "amy", "bob", "agent"])
        );
        let page = staff.call(Request::get(&log).query("limit", 3)).await?;
        assert_eq!(fields(&page, "text"), json!(["ada", "amy", "bob"]));
        ensure!(page["next"].is_string(), "{page}");
        let of = |id| Request::get(&log).query_if("entity", id);
        assert_eq!(
            fields(&ada.call(of(Some("ada"))).await?, "text"),
            json!(["ada"])
        );
        for other in [None, Some("bob")] {
            assert_eq!(ada.send(of(other)).await?.status(), 403);
        }
    }
    let permitted = json!([ADA, "default/one/amy", BOB]);
    let load = Request::get(paths::LOAD)
        .query("entities", true)
        .query("order", "name");
    let load: Value = staff.call(load).await?;
    let active = json!({"items": load["items"][0]["entities"]});
    assert_eq!(fields(&active, "entity"), permitted);
    until("the permitted subscriptions", async || {
        let request = Request::get(fill(paths::ENTITY_SUBSCRIPTIONS, &["default"]));
        Ok((fields(&staff.call(request).await?, "entity") == permitted).then_some(()))
    })
    .await?;
    until("a publication to all entities", async || {
        let printed = caxton(&home, "message publish news --content quiet")?;
        Ok(printed.contains("to 4 subscribers").then_some(()))
    })
    .await?;
    let mut streams = Vec::new();
    for stream in [
        path(paths::AGENT_LOGS_STREAM, "tail=0"),
        format!("{}?agent=one&tail=0", paths::LOGS_STREAM),
        format!("{}?agents=one", paths::MESSAGES_STREAM),
    ] {
        streams.push(
            ada.stream(Request::get(stream).query("entity", "ada"))
                .await?,
        );
    }
    for address in ["one", BOB, ADA] {
        script(&operator, address, &format!("log {address}")).await?;
    }
    for mut stream in streams {
        let first = stream.next().await?.unwrap().data;
        ensure!(first.contains(ADA), "{first}");
    }

    let entities = async |method: &str, query: &str| {
        call(
            &staff,
            method,
            &path(paths::AGENT_ENTITIES, query),
            Value::Null,
        )
        .await
    };
    assert_eq!(
        fields(&entities("GET", "limit=2").await?, "id"),
        json!(["ada", "amy"])
    );
    expect(
        &home,
        "entity delete one --prefix a --dry-run",
        0,
        "deletes 3 entities",
    )?;
    assert_eq!(
        entities("DELETE", "prefix=a&limit=1").await?,
        json!({"deleted": 1, "denied": 0, "next": "ada"})
    );
    assert_eq!(
        entities("DELETE", "prefix=a&limit=1&cursor=ada").await?,
        json!({"deleted": 1, "denied": 1})
    );
    assert_eq!(
        caxton(&home, "entity list one --jq '.items[].id'")?,
        "al\nbob"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_that_misses_its_shards_fails_and_is_audited() -> Result<()> {
    let home = Home::new(binary())?;
    let [_first, second, third] = three_nodes(&home)?;
    let deploy = "caxton agent deploy demo:echo --pinned";
    succeed(&home, deploy)?;
    // Without a majority a pinned agent can change, but the directory accepts no shards.
    second.kill()?;
    third.kill()?;
    until("the loss of the leader", async || {
        let planned = run(&home, &format!("{deploy} --name other --dry-run"))?;
        Ok(planned
            .stderr
            .contains("no agent can be created")
            .then_some(()))
    })
    .await?;
    let failed = run(&home, &format!("{deploy} --entities"))?;
    ensure!(
        failed.code != 0 && failed.stderr.contains("is changed"),
        "{failed:?}"
    );
    let events = run(&home, "caxton audit list --type agent.updated -o ndjson")?;
    ensure!(
        events
            .text()
            .contains("version 2; agent `default/echo` is changed"),
        "{events:?}"
    );
    Ok(())
}
