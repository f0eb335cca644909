//! Agents with a real Redis.

use anyhow::Result;
use caxton_testing::needs;
use serde_json::json;

use super::{HOSTILE, commands, site_for, with_shop};
use crate::{database_servers::DatabaseServer, node::external::contains};

#[tokio::test(flavor = "multi_thread")]
async fn only_permitted_commands_are_sent_and_values_stay_data() -> Result<()> {
    needs!(Redis, OpenSsl);
    let server = DatabaseServer::redis().await?;
    let site = with_shop(&server, "").await?;
    let binary = json!({"base64": "/wA="});
    let sent = json!([
        ["set", HOSTILE, HOSTILE],
        ["RPUSH", "list", binary, 7],
        ["GET", HOSTILE],
        ["LRANGE", "list", 0, -1],
        ["GET", "none"],
        ["HGETALL", "none"]
    ]);
    assert_eq!(
        site.results("one", &commands(&sent)).await?,
        json!(["OK", 2, HOSTILE, [binary, "7"], null, []])
    );
    assert_eq!(
        site.results("one", &commands(&json!([["MGET", HOSTILE, "none"]])))
            .await?,
        json!([[HOSTILE, null]])
    );
    server.command(&["SETRANGE", "large", "9000000", "x"])?;
    for (sent, outcome) in [
        (json!([["INCR", "list"]]), "WRONGTYPE"),
        (json!([["GET", "list"]]), "WRONGTYPE"),
        (
            json!([["DEL", "list"], ["FLUSHALL"]]),
            "denied: `FLUSHALL` is not among the commands",
        ),
        (json!([["SELECT", 1]]), "denied"),
        (json!([["GET list"]]), "pass each argument on its own"),
        (json!([[]]), "invalid"),
        (json!([["GET", "large"]]), "too-large"),
    ] {
        site.fails(&commands(&sent), outcome).await?;
    }
    let longest: Vec<_> = ["RPUSH", "list"].into_iter().chain(["x"; 6_998]).collect();
    assert_eq!(
        site.results("one", &commands(&json!([longest]))).await?,
        json!([7_000])
    );
    site.refuses(
        "caxton database add shop --command get,select",
        "`SELECT` cannot be permitted",
    )?;
    site.refuses(
        "caxton database add shop --command llen,dbsiez",
        "the server has no command `DBSIEZ`",
    )?;
    site.sh("caxton database add shop --command llen,dbsize")?;
    site.fails(&commands(&json!([["GET", "none"]])), "denied")
        .await?;
    assert!(site.results("one", &commands(&json!([["DBSIZE"]]))).await?[0].is_number());
    site.sh("caxton database add shop --command '' --read-only")?;
    site.fails(&commands(&json!([["DEL", "list"]])), "read-only")
        .await?;
    assert_eq!(server.command(&["LLEN", "list"])?, "7000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn write_of_a_repeated_reaction_takes_effect_once() -> Result<()> {
    needs!(Redis, OpenSsl);
    let server = DatabaseServer::redis().await?;
    let site = site_for(&server, true).await?;
    site.add_database(
        "shop",
        &format!("rediss://app@{}/3", server.tls_address),
        "--keep-results 1h",
    )?;
    site.deploy("one", "--right 'database shop'")?;
    let (add, half) = (
        commands(&json!([["INCR", "sum"]])),
        commands(&json!([
            ["INCRBY", "sum", 10],
            ["LPOP", "sum"],
            ["INCR", "sum"]
        ])),
    );
    let output = site.repeated(&format!("{add}\n{add}\n{half}")).await?;
    for result in [r#""results":[1]"#, r#""results":[2]"#, "WRONGTYPE"] {
        contains(&output, result)?;
    }
    assert_eq!(server.command(&["-n", "3", "GET", "sum"])?, "12");
    let kept = server.command(&["-n", "3", "KEYS", "caxton:call:*-*"])?;
    assert_eq!(kept.lines().count(), 3);
    for key in kept.lines() {
        assert!(
            (3_000..=3_600).contains(&server.command(&["-n", "3", "TTL", key])?.parse::<i64>()?)
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_stalled_or_full_server_fails_calls_until_it_is_back() -> Result<()> {
    needs!(Redis, OpenSsl);
    let mut server = DatabaseServer::redis().await?;
    let site = with_shop(&server, "").await?;
    site.add_database("hasty", &server.url(), "--call-timeout 300ms")?;
    let add = commands(&json!([["INCR", "sum"]]));
    server.set_full(true)?;
    site.expect("one", &add, "OOM").await?;
    server.set_full(false)?;
    assert_eq!(site.results("one", &add).await?, json!([1]));
    server.signal("STOP")?;
    site.fails(&add.replace("shop/", "hasty/"), "no-reply")
        .await?;
    server.kill()?;
    site.fails(&add, "unreachable").await?;
    server.start().await?;
    assert_eq!(site.results("one", &add).await?, json!([2]));
    server.command(&["ACL", "SETUSER", "app", "-eval"])?;
    contains(&site.sh("caxton database show shop")?, "writes need `EVAL`")
}
