//! End users with the tokens of an application, and their browsers.

use anyhow::Result;
use caxton_api::{
    operations::{self, Access},
    paths::{self, fill},
};
use caxton_cli::client::{Client, Request};
use caxton_cluster_tests::{Home, NodeProcess, operator::until};
use serde_json::{Value, json};

use crate::node::{
    jwt::{JWT, configured, login, user_token},
    permissions::callers::{text, with_key},
    shell::{run, succeed},
};

const USERS: &str = "  users: {issuer: 'https://idp.example', audiences: shop, operator: shop-users, keys_file: '{home}/keys.json'}\n";
const ORIGIN: &str = "https://shop.example";

/// The users' operator has every right, so that only the limits of users apply.
fn shop(api: &str) -> Result<(Home, NodeProcess, Client)> {
    let (home, node, admin) = configured(&format!("{JWT}{USERS}api: {{{api}}}\n"))?;
    succeed(
        &home,
        "caxton operator set shop-users --role administrator && caxton agent deploy demo:script --name chat --entities --journal",
    )?;
    Ok((home, node, admin))
}

async fn ask(client: &Client, method: &str, path: &str, body: &Value) -> Result<(u16, Value)> {
    let mut request = Request::new(method.parse()?, path);
    if !body.is_null() {
        request = request.json(body)?;
    }
    let response = client.send(request).await?;
    let status = response.status().as_u16();
    Ok((
        status,
        serde_json::from_slice(&client.bytes(response).await?).unwrap_or_default(),
    ))
}

fn message(entity: &str, content: &str, key: &str) -> Value {
    json!({ "to": format!("default/chat/{entity}"), "content": content, "idempotency_key": key, "wait_ms": 60_000 })
}

#[tokio::test(flavor = "multi_thread")]
async fn user_reaches_only_the_own_entity_and_its_runs() -> Result<()> {
    let (home, _node, admin) = shop("")?;
    // A subject can be the name of an operator.
    let [ada, other] =
        ["auth0|ada l", "admin"].map(|user| with_key(&admin, Some(user_token(user))).unwrap());
    let send =
        async |client: &Client, body: Value| ask(client, "POST", paths::MESSAGES, &body).await;
    let (_, first) = send(&ada, message("auth0|ada l", "say one", "key")).await?;
    let (_, second) = send(&other, message("admin", "say two", "key")).await?;
    assert_eq!(
        [&first["answer"]["content"], &second["answer"]["content"]],
        ["one", "two"]
    );
    for to in [
        "default/chat/admin",
        "default/chat",
        "default/chat/auth0|ada",
    ] {
        assert_eq!(
            send(&ada, json!({ "to": to, "content": "" })).await?.0,
            403,
            "{to}"
        );
        let completion = json!({ "model": to, "messages": [{ "role": "user", "content": "" }] });
        assert_eq!(
            ask(&ada, "POST", paths::OPENAI_CHAT, &completion).await?.0,
            if to == "default/chat" { 200 } else { 403 },
            "{to}"
        );
    }
    // The token decides the entity, whatever the request says.
    let turn = json!({ "role": "user", "content": "add turns" });
    let completion = json!({ "model": "chat", "user": "admin", "messages": [turn] });
    for (client, turns) in [(&ada, "1"), (&ada, "2"), (&other, "1")] {
        let (_, reply) = ask(client, "POST", paths::OPENAI_CHAT, &completion).await?;
        assert_eq!(reply["choices"][0]["message"]["content"], turns, "{reply}");
    }
    for (field, value) in [
        ("conversation", &first["conversation"]),
        ("reply_with", &json!("caxton:hook:a")),
        ("performative", &json!("inform")),
    ] {
        assert_eq!(
            send(
                &other,
                json!({ "to": "default/chat/admin", "content": "", field: value })
            )
            .await?
            .0,
            403,
            "{field}"
        );
    }
    let own = json!({ "to": "default/chat/admin", "content": "promise paid", "idempotency_key": "waits" });
    assert_eq!(
        ask(
            &other,
            "POST",
            &format!("{}?dry_run=true", paths::MESSAGES),
            &own
        )
        .await?
        .0,
        403
    );
    let id = text(&send(&other, own).await?.1, "message")?;
    succeed(&home, &format!("caxton run wait {id} --until waiting"))?;
    let (shown, cancel) = (fill(paths::RUN, &[&id]), fill(paths::RUN_CANCEL, &[&id]));
    assert_eq!(ask(&ada, "GET", &shown, &Value::Null).await?.0, 404);
    assert_eq!(ask(&ada, "POST", &cancel, &json!({})).await?.0, 404);
    let (_, waiting) = ask(&other, "GET", &shown, &Value::Null).await?;
    assert_eq!(
        [&waiting["state"], &waiting["steps"], &waiting["waits_for"]],
        [&json!("waiting"), &Value::Null, &Value::Null]
    );
    assert_eq!(
        ask(&other, "POST", &cancel, &json!({ "force": true }))
            .await?
            .0,
        422
    );
    assert_eq!(ask(&other, "POST", &cancel, &json!({})).await?.0, 204);
    for row in operations::all()
        .iter()
        .filter(|row| !row.is_for_users && row.access != Access::Public)
    {
        let path = fill(row.path, &[&id, "paid", "none"]);
        assert_eq!(
            ask(&other, row.method.as_str(), &path, &Value::Null)
                .await?
                .0,
            403,
            "{}",
            row.id
        );
    }
    assert!(
        succeed(&home, "caxton audit list --type authorization -o json")?
            .contains("user:auth0|ada l")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_revocations_and_the_rate_limit_apply_to_users() -> Result<()> {
    let (home, _node, admin) = shop("limits: {user_per_minute: 5}")?;
    let status = async |user: &str| {
        let client = with_key(&admin, Some(user_token(user)))?;
        let body = json!({ "to": format!("default/chat/{user}"), "content": "say hi" });
        anyhow::Ok(ask(&client, "POST", paths::MESSAGES, &body).await?.0)
    };
    until("the limit of one user", async || {
        Ok((status("eager").await? == 429).then_some(()))
    })
    .await?;
    assert_eq!((status("ada").await?, status("*").await?), (202, 401));
    succeed(
        &home,
        "caxton revoke agent default/chat/bob --reason abuse --yes",
    )?;
    assert_eq!((status("bob").await?, status("ada").await?), (403, 202));
    // The token has the group `staff`.
    let rule = r#"@id("staff") permit (principal in Group::"staff", action, resource);"#;
    std::fs::write(home.path().join("staff.cedar"), rule)?;
    succeed(
        &home,
        "caxton operator set shop-users --role viewer && caxton policy apply staff.cedar",
    )?;
    let (_, refusal) = ask(
        &with_key(&admin, Some(user_token("eve")))?,
        "POST",
        paths::MESSAGES,
        &message("eve", "", "key"),
    )
    .await?;
    assert!(
        refusal["detail"]
            .as_str()
            .is_some_and(|detail| detail.contains("is not permitted")),
        "{refusal}"
    );
    succeed(
        &home,
        "caxton revoke operator shop-users --reason leak --yes",
    )?;
    assert_eq!(status("ada").await?, 401);
    assert_eq!(
        ask(
            &with_key(&admin, Some(login("admin")))?,
            "GET",
            paths::AGENTS,
            &Value::Null
        )
        .await?
        .0,
        200
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_origins_may_use_only_the_operations_of_users() -> Result<()> {
    let (_home, _node, admin) = shop(&format!("allowed_origins: '{ORIGIN}'"))?;
    let browser = with_key(&admin, None)?;
    for (origin, method, path, expected) in [
        (ORIGIN, "OPTIONS", paths::REPLY_STREAM, (204, true)),
        (ORIGIN, "POST", paths::REPLY_STREAM, (401, true)),
        (ORIGIN, "OPTIONS", paths::API_KEYS, (401, false)),
        (
            "https://shop.example.org",
            "OPTIONS",
            paths::REPLY_STREAM,
            (401, false),
        ),
        ("null", "POST", paths::REPLY_STREAM, (401, false)),
    ] {
        let request = Request::new(method.parse()?, path)
            .header_if("origin", Some(origin.to_owned()))
            .header_if("access-control-request-method", Some("POST".to_owned()));
        let response = browser.send(request).await?;
        let allowed = response.headers().get("access-control-allow-origin");
        assert_eq!(
            (response.status().as_u16(), allowed.is_some()),
            expected,
            "{origin} {method} {path}"
        );
        assert!(
            allowed.is_none_or(|allowed| allowed == ORIGIN)
                && !response
                    .headers()
                    .contains_key("access-control-allow-credentials")
        );
        if method == "OPTIONS" && allowed.is_none() {
            let body = browser.bytes(response).await?;
            assert!(String::from_utf8_lossy(&body).contains("api.allowed_origins"));
        }
    }
    Ok(())
}

#[test]
fn users_and_operators_cannot_share_an_audience() -> Result<()> {
    let home = Home::new(crate::node::binary())?;
    for (users, expected) in [
        (
            USERS.replace("audiences: shop", "audiences: 'shop, caxton'"),
            "accept the same tokens",
        ),
        (
            USERS.replace("operator: shop-users, ", ""),
            "`auth.users.operator` is not the name of an operator",
        ),
        (
            "  users: {operator: shop-users}\n".to_owned(),
            "`auth.users.issuer` is missing",
        ),
    ] {
        std::fs::write(
            home.path().join("node.yaml"),
            format!("{JWT}{users}").replace("{home}", "."),
        )?;
        let ran = run(&home, "caxton config validate node.yaml")?;
        assert!(
            ran.code != 0 && ran.stderr.contains(expected),
            "{}",
            ran.stderr
        );
    }
    Ok(())
}
