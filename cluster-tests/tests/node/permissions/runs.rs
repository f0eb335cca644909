//! Who may see, cancel and resolve runs, and decide approvals. A missing run is unknown to every caller, so the tests here use
//! existing ones, and ask each node of a cluster.

use anyhow::{Context as _, Result};
use caxton_api::paths::{self, fill};
use caxton_cli::client::{Client, JSON, Request};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, until},
};
use serde_json::{Value, json};

use super::{
    callers::{Maker, call, text, with_key},
    table::{Allowed, NO_MESSAGE, Row, Target, row},
};
use crate::node::{
    binary,
    shell::{self, succeed, three_nodes},
};

pub(super) fn rows() -> Vec<Row> {
    let any = |method, path| row(method, path, Target::Whole, Allowed::Authenticated);
    let run = |method, path| any(method, path).parts(&[NO_MESSAGE]);
    let approval = |method, path| any(method, path).parts(&["msg_00000000000000000000000001.0"]);
    vec![
        any("GET", paths::RUNS),
        run("GET", paths::RUN),
        run("GET", paths::RUN_STREAM),
        run("POST", paths::RUN_CANCEL),
        run("POST", paths::RUN_PROMISE).body(r#"{"content": ""}"#),
        row("POST", paths::PROMISE, Target::Whole, Allowed::Anyone),
        any("GET", paths::APPROVALS),
        approval("GET", paths::APPROVAL),
        approval("POST", paths::APPROVAL_APPROVE),
        approval("POST", paths::APPROVAL_REFUSE),
    ]
}

/// Deploys `acme/job`, whose requests to `acme/bank` need two approvals.
pub(crate) async fn deploy_job(home: &Home) -> Result<()> {
    succeed(
        home,
        "caxton agent deploy demo:script --name acme/job --journal --entities && caxton agent deploy demo:script --name acme/bank",
    )?;
    let policy = r#"@id("bank") @approval @approvers("2") forbid (principal, action == Action::"send", resource == Agent::"acme/bank");"#;
    call(
        &home.client()?,
        "PUT",
        &fill(paths::POLICY, &["held"]),
        json!({ "text": policy }),
    )
    .await
    .map(drop)
}

/// Starts a run of an entity of that agent, and returns its id once it waits.
pub(crate) async fn waiting_run(
    home: &Home,
    sender: &Client,
    entity: &str,
    script: &str,
) -> Result<String> {
    let operator = Operator {
        client: sender.clone(),
    };
    let id = operator
        .send(
            &durable(&format!("acme/job/{entity}"), "request", script),
            None,
        )
        .await?
        .message;
    let state = succeed(
        home,
        &format!("caxton run wait {id} --until waiting --timeout 60s --jq .state"),
    )?;
    assert_eq!(state, "waiting");
    Ok(id)
}

/// A new key of an operator with this role, for one node.
async fn caller(
    home: &Home,
    node: &str,
    operator: &str,
    role: &str,
    more: Value,
) -> Result<Client> {
    let admin = &home.client()?;
    let maker = Maker {
        home,
        admin,
        callers: Vec::new(),
    };
    maker.operator(operator, &[role.to_owned()]).await?;
    let key = maker
        .key(&format!("{operator}-{node}"), operator, more)
        .await?;
    let client = with_key(&home.client_of(Some(node))?, Some(key))?;
    until("the key on its node", async || {
        Ok((ask(&client, paths::RUNS, "").await?.0 == 200).then_some(()))
    })
    .await?;
    Ok(client)
}

/// Posts the body, or gets the path if it is empty. Returns the status, and the response without its trace id.
async fn ask(client: &Client, path: &str, body: &str) -> Result<(u16, Value)> {
    let request = match body {
        "" => Request::get(path),
        body => Request::new("POST".parse()?, path).body(JSON, body.into()),
    };
    let response = client.send(request).await?;
    let status = response.status().as_u16();
    let mut body: Value =
        serde_json::from_slice(&client.bytes(response).await?).unwrap_or_default();
    if let Some(fields) = body.as_object_mut() {
        fields.remove("trace_id");
    }
    Ok((status, body))
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_approvals_and_promises_are_guarded_on_every_node() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        "caxton tenant create acme && caxton tenant create other",
    )?;
    deploy_job(&home).await?;
    let viewer = caller(&home, "node-2", "vera", "viewer@acme", Value::Null).await?;
    let stranger = caller(
        &home,
        "node-3",
        "otto",
        "project-manager@other",
        Value::Null,
    )
    .await?;
    Box::pin(runs(&home, &viewer, &stranger)).await?;
    Box::pin(approvals(&home, &viewer, &stranger)).await?;
    Box::pin(promise_urls(&home)).await
}

async fn runs(home: &Home, viewer: &Client, stranger: &Client) -> Result<()> {
    let (role, sends) = ("project-manager@acme", json!({"scopes": ["send acme/job"]}));
    let sender = caller(home, "node-2", "sam", role, sends.clone()).await?;
    let observer = caller(
        home,
        "node-3",
        "sam",
        role,
        json!({"scopes": ["observe acme/*"]}),
    )
    .await?;
    let neighbour = caller(home, "dev", "nina", role, sends).await?;
    let id = waiting_run(home, &sender, "a", "promise paid").await?;
    let [run, cancel, promise] =
        [paths::RUN, paths::RUN_CANCEL, paths::RUN_PROMISE].map(|path| fill(path, &[&id, "paid"]));
    let missing = ask(stranger, &fill(paths::RUN, &[NO_MESSAGE]), "")
        .await?
        .1
        .to_string();
    assert_eq!(
        ask(stranger, &run, "").await?.1.to_string(),
        missing.replace(NO_MESSAGE, &id)
    );
    assert_eq!(ask(stranger, paths::RUNS, "").await?.1["items"], json!([]));
    let value = r#"{"content": "120"}"#;
    for (client, path, body, status) in [
        (&neighbour, &run, "", 404),
        (&neighbour, &fill(paths::RUN_STREAM, &[&id]), "", 404),
        (&neighbour, &cancel, "{}", 404),
        (&observer, &cancel, "{}", 403),
        (viewer, &cancel, "{}", 403),
        (viewer, &promise, value, 403),
        (stranger, &promise, value, 404),
        (&sender, &cancel, r#"{"reason": "two\nlines"}"#, 422),
        (&sender, &format!("{promise}-not"), value, 204),
        (&sender, &promise, value, 204),
    ] {
        assert_eq!(ask(client, path, body).await?.0, status, "{path} {body}");
    }
    succeed(home, &format!("caxton run wait {id} --timeout 60s -o json"))?;
    assert_eq!(ask(&sender, &run, "").await?.1["result"]["content"], "120");
    let result = &ask(viewer, &run, "").await?.1["result"];
    assert!(
        result.is_object() && result["content"].is_null(),
        "{result}"
    );
    let stream = fill(paths::RUN_STREAM, &[&id]);
    for (client, status) in [(viewer, 403), (&sender, 200)] {
        assert_eq!(ask(client, &stream, "").await?.0, status);
    }
    assert_eq!(ask(&sender, &cancel, "{}").await?.0, 409);

    let later = waiting_run(home, &sender, "b", "promise paid\ncheck").await?;
    let first = ask(viewer, &format!("{}?limit=1", paths::RUNS), "")
        .await?
        .1;
    let rest = ask(
        viewer,
        &format!("{}?cursor={}", paths::RUNS, text(&first, "next")?),
        "",
    )
    .await?
    .1;
    assert_eq!(first["items"][0]["id"], later);
    assert_eq!(rest["items"][0]["id"], id);
    shell::run(home, &format!("caxton run wait {later} --timeout 100ms"))?.expect(7)?;
    assert_eq!(
        ask(&sender, &fill(paths::RUN_CANCEL, &[&later]), "{}")
            .await?
            .0,
        204
    );
    shell::run(
        home,
        &format!("caxton run wait {later} --timeout 60s -o json"),
    )?
    .expect(1)?;
    for (client, may_read_logs) in [(&sender, false), (viewer, true)] {
        assert_eq!(
            ask(client, &fill(paths::RUN, &[&later]), "").await?.1["reason"].is_string(),
            may_read_logs
        );
    }
    Ok(())
}

async fn approvals(home: &Home, viewer: &Client, stranger: &Client) -> Result<()> {
    let laptop = caller(home, "node-2", "ada", "project-manager@acme", Value::Null).await?;
    let phone = caller(home, "node-3", "ada", "project-manager@acme", Value::Null).await?;
    let run = waiting_run(home, &home.client()?, "c", "ask bank say 9\u{202e}01").await?;
    let id = succeed(home, "caxton approval list -o name")?;
    let [approval, approve] =
        [paths::APPROVAL, paths::APPROVAL_APPROVE].map(|path| fill(path, &[&id]));
    let other = json!({ "digest": format!("sha256:{}", "0".repeat(64)) }).to_string();
    assert_eq!(
        ask(viewer, paths::APPROVALS, "").await?.1["items"],
        json!([])
    );
    for (client, path, body, status) in [
        (viewer, &approval, "", 403),
        (viewer, &approve, "{}", 403),
        (stranger, &approve, "{}", 404),
        (&laptop, &approve, r#"{"digest": ""}"#, 422),
        (&laptop, &approve, other.as_str(), 409),
        (&laptop, &approve, "{}", 200),
        (&phone, &approve, "{}", 200),
    ] {
        assert_eq!(ask(client, path, body).await?.0, status, "{path} {body}");
    }
    shell::run(home, &format!("caxton approval approve {id}"))?.expect(2)?;
    let shown = succeed(home, &format!("caxton approval approve {run} --yes 2>&1"))?;
    assert!(shown.contains(r"say 9\u{202e}01"), "{shown}");
    assert_eq!(
        succeed(home, &format!("caxton run wait {run} --timeout 60s"))?,
        "9\u{202e}01"
    );
    Ok(())
}

async fn promise_urls(home: &Home) -> Result<()> {
    succeed(home, "caxton agent deploy demo:script --name acme/shop")?;
    let script = "into url promise-url paid\nask shop set url ${url}\npromise paid\npromise never";
    let run = waiting_run(home, &home.client()?, "d", script).await?;
    let url = succeed(
        home,
        "caxton message send --to acme/shop --content 'get url' --wait",
    )?;
    let path = &url[url.find("/promises/").context("no URL")?..];
    let secret = &path.rsplit('.').next().context("no secret")?[..32];
    let anybody = |node| with_key(&home.client_of(Some(node))?, None);
    for node in ["dev", "node-2", "node-3"] {
        // The last node is asked when the run has ended.
        if node == "node-3" {
            succeed(home, &format!("caxton run resolve {run} never --content x"))?;
            succeed(home, &format!("caxton run wait {run} --timeout 60s"))?;
        }
        let client = anybody(node)?;
        let unknown = ask(&client, "/promises/none", "1").await?;
        assert_eq!(unknown.0, 404);
        for wrong in [
            path.replace(secret, &"0".repeat(32)),
            path.replace(".paid.", ".never."),
            format!("{path}61"),
        ] {
            assert_eq!(ask(&client, &wrong, "1").await?, unknown);
        }
        assert_eq!(ask(&client, path, "1").await?.0, 204);
        assert_eq!(ask(&client, path, "2").await?.0, 409);
    }
    let client = anybody("dev")?;
    assert_eq!(
        ask(&client, path, &"1".repeat((256 << 10) + 1)).await?.0,
        413
    );
    succeed(home, "caxton tenant block acme --yes")?;
    until("the block on all nodes", async || {
        Ok((ask(&client, path, "1").await?.0 == 403).then_some(()))
    })
    .await?;
    let events = succeed(home, "find . -path '*/audit/*.log' -exec cat {} +")?;
    assert!(events.contains("promise-url") && !events.contains(secret));
    Ok(())
}
