//! Rate limits as a client sees them: the headers of responses, and quotas that do not affect each other.

use anyhow::{Context as _, Result};
use caxton_api::paths::{self, fill};
use caxton_cli::client::{Client, JSON, Request};
use serde_json::json;

use crate::node::{access::client_of, jwt::configured, permissions::callers::with_key};

/// Sends requests until one is answered with 429, at most `most`; returns the rate limit headers.
async fn request_until_limited(
    client: &Client,
    most: usize,
    request: impl Fn(usize) -> Request,
) -> Result<[String; 3]> {
    for nth in 0..most {
        let answer = client.send(request(nth)).await?;
        let header = |name: &str| {
            let value = answer
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };
        if answer.status() == 429 {
            return Ok(["ratelimit-policy", "ratelimit", "retry-after"].map(header));
        }
        let left = header("ratelimit");
        assert!(
            left.contains(";r="),
            "the response has no rate limit: {left}"
        );
    }
    anyhow::bail!("none of {most} requests was refused")
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limited_callers_receive_quota_and_retry_headers() -> Result<()> {
    let config = "security:\n  require_signed_deployment: false\napi:\n  limits:\n    operator_per_minute: 20\n    emergency_per_minute: 5\n    unknown_per_minute: 3\n    new_agents_per_hour: 2\n    messages_per_second: 1\nmetrics:\n  enabled: false\n";
    let (home, _node, admin) = configured(config)?;
    let check = |[policy, left, retry]: [String; 3], name: &str, quota: &str| {
        let expected = format!("\"{name}\";{quota}");
        assert!(policy.contains(&expected), "{expected}: {policy}");
        assert!(left.contains(&format!("\"{name}\";r=0")), "{left}");
        assert!(retry.parse::<u64>().is_ok_and(|s| s > 0), "{retry}");
    };
    let agent = |nth: usize| {
        let path = fill(paths::AGENT, &["default", &format!("agent-{nth}")]);
        let body = json!({ "program": "demo:echo" }).to_string();
        Request::new("PUT".parse().unwrap(), path).body(JSON, body.into_bytes())
    };
    check(
        request_until_limited(&admin, 5, agent).await?,
        "new-agents",
        "q=2;w=3600",
    );
    let message = |_: usize| {
        let body = json!({ "to": "agent-0", "performative": "inform", "content": "x" }).to_string();
        Request::new("POST".parse().unwrap(), paths::MESSAGES).body(JSON, body.into_bytes())
    };
    check(
        request_until_limited(&admin, 100, message).await?,
        "messages",
        "q=1;w=1",
    );
    let metrics = admin.send(Request::get(paths::METRICS)).await?;
    assert_eq!(metrics.status(), 404, "metrics are disabled");
    let nobody = with_key(&admin, None)?;
    let asks = |_: usize| Request::get(paths::WHOAMI);
    check(
        request_until_limited(&nobody, 10, asks).await?,
        "unknown",
        "q=3;w=60",
    );
    // Unauthenticated requests do not use up an operator's quota.
    let file = home.path().join("stolen.key");
    let file = file.to_str().context("a path that is not UTF-8")?;
    let create = ["apikey", "create", "monitoring", "--scope", "read node"];
    home.run(create.into_iter().chain(["--out", file]))?
        .expect(0)?;
    let stolen = client_of(&home, file)?;
    check(
        request_until_limited(&stolen, 60, asks).await?,
        "operator",
        "q=20;w=60",
    );
    // A stolen key does not use up the quota of the operator's other keys, nor that of emergency operations.
    let seen = admin.send(Request::get(paths::WHOAMI)).await?;
    assert_eq!(seen.status(), 200);
    check(
        request_until_limited(&admin, 60, asks).await?,
        "operator",
        "q=20;w=60",
    );
    home.run(["revoke", "key", "monitoring", "--reason", "stolen", "--yes"])?
        .expect(0)?;
    home.run([
        "agent",
        "freeze",
        "--all",
        "--reason",
        "a stolen key",
        "--yes",
    ])?
    .expect(0)?;
    Ok(())
}
